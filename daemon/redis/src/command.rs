//! What each command does to one key.

mod condition;
mod hash;
mod lifetime;
mod parse;
mod range;
mod sorted_set;

use bytes::Bytes;

pub use self::{condition::Condition, parse::parse};
use self::{
    hash::HashCommand,
    lifetime::{ExpireIf, Lifetime},
    sorted_set::SortedSetCommand,
};
use crate::{
    entry::{Entry, type_name},
    environment::Environment,
    error::{Error, Result},
    number::{Amount, integer},
    reply::Reply,
};

#[derive(Debug, Clone)]
pub enum Command {
    Get,
    /// For one key of an `MGET`.
    GetEach,
    GetRange(i64, i64),
    Exists,
    Length,
    Type,
    TimeLeft {
        unit_ms: u64,
    },
    Deadline {
        unit_ms: u64,
    },
    Set(Set),
    Increment(Amount),
    Delete,
    /// Redis reports an invalid condition only for a string that exists.
    DeleteIf(Result<Condition>),
    GetAndDelete,
    Expire(Lifetime, ExpireIf),
    Persist,
    /// Redis reports an invalid time only for a key that exists.
    GetAndExpire(Result<Lifetime>),
    Hash(HashCommand),
    SortedSet(SortedSetCommand),
}

#[derive(Debug, Clone)]
pub struct Set {
    pub value: Bytes,
    pub lifetime: Lifetime,
    pub condition: Option<Condition>,
    pub replies: SetReply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetReply {
    Status,
    OldValue,
    Count,
}

impl Command {
    pub fn only_reads(&self) -> bool {
        match self {
            Self::Get
            | Self::GetEach
            | Self::GetRange(..)
            | Self::Exists
            | Self::Length
            | Self::Type
            | Self::TimeLeft { .. }
            | Self::Deadline { .. } => true,
            Self::Hash(command) => command.only_reads(),
            Self::SortedSet(command) => command.only_reads(),
            _ => false,
        }
    }

    pub fn may_store_value(&self) -> bool {
        !self.only_reads() && !matches!(self, Self::Delete | Self::DeleteIf(_) | Self::GetAndDelete)
    }

    /// Whether the key may lose its value, or elements of it.
    pub fn may_remove(&self) -> bool {
        match self {
            Self::Set(Set { lifetime, .. })
            | Self::GetAndExpire(Ok(lifetime))
            | Self::Expire(lifetime, _) => lifetime.may_have_passed(),
            Self::Delete
            | Self::DeleteIf(_)
            | Self::GetAndDelete
            | Self::Hash(HashCommand::Delete(_))
            | Self::SortedSet(SortedSetCommand::Remove(_) | SortedSetCommand::RemoveRange(_)) => {
                true
            }
            _ => false,
        }
    }

    pub fn may_set_deadline(&self) -> bool {
        match self {
            Self::Set(Set { lifetime, .. })
            | Self::GetAndExpire(Ok(lifetime))
            | Self::Expire(lifetime, _) => lifetime.needs_time(),
            _ => false,
        }
    }

    /// The command's reply, from one for each of its keys.
    pub fn combine(&self, mut replies: Vec<Reply>) -> Reply {
        match self {
            Self::GetEach => Reply::Array(replies),
            Self::Exists | Self::Delete => {
                Reply::count(replies.iter().filter(|r| **r == Reply::Integer(1)).count())
            }
            _ => replies.pop().unwrap_or(Reply::Null),
        }
    }

    /// As [`Self::apply`], for a command that names the key so many times.
    pub fn apply_repeatedly(&self, times: usize, environment: &mut Environment) -> Result<Reply> {
        environment.count_steps(times)?;
        let replies = (0..times).map(|_| self.apply(environment));
        Ok(self.combine(replies.collect::<Result<_>>()?))
    }

    /// After an error, the entry is unchanged.
    pub fn apply(&self, environment: &mut Environment) -> Result<Reply> {
        let (now, deadline) = (environment.now, environment.deadline());
        let exists = environment.entry.is_some();
        let in_units = |unit_ms: &u64, since: u64| {
            let rounded = |at: u64| (at.saturating_sub(since) + unit_ms / 2) / unit_ms;
            let without = if exists { -1 } else { -2 };
            Reply::Integer(deadline.map_or(without, |at| rounded(at).cast_signed()))
        };
        Ok(match self {
            Self::Get => bulk(environment.string()?),
            Self::GetEach => bulk(environment.string().unwrap_or_default()),
            Self::GetRange(start, end) => {
                let string = environment.string()?.cloned().unwrap_or_default();
                Reply::Bulk(string.slice(range::of_string(*start, *end, string.len())))
            }
            Self::Exists => Reply::count(exists),
            Self::Length => Reply::count(environment.string()?.map_or(0, Bytes::len)),
            Self::Type => {
                Reply::status(type_name(environment.entry.as_ref().map(Entry::value_type)))
            }
            Self::TimeLeft { unit_ms } => in_units(unit_ms, now.ms),
            Self::Deadline { unit_ms } => in_units(unit_ms, 0),
            Self::Set(set) => set.apply(environment)?,
            Self::Increment(amount) => {
                let before = environment.string()?.map_or(&b"0"[..], |text| text);
                let sum = Bytes::from(amount.add_to(before, |error| error)?);
                environment.entry = Some(Entry::new(sum.clone(), deadline));
                sum_reply(*amount, sum)?
            }
            Self::Delete => Reply::count(environment.entry.take().is_some()),
            Self::DeleteIf(condition) => {
                let why = "Key should be of string type if conditions are specified";
                environment.string().map_err(|_| Error::invalid(why))?;
                let is_met = exists && condition.clone()?.holds(environment)?;
                Reply::count(environment.entry.take_if(|_| is_met).is_some())
            }
            Self::GetAndDelete => {
                let reply = bulk(environment.string()?);
                environment.entry = None;
                reply
            }
            Self::Expire(lifetime, only_if) => {
                let next = lifetime.deadline(deadline, now)?;
                let is_allowed = exists && only_if.allows(deadline, next);
                if is_allowed {
                    set_deadline(environment, next);
                }
                Reply::count(is_allowed)
            }
            Self::Persist => {
                set_deadline(environment, None);
                Reply::count(deadline.is_some())
            }
            Self::GetAndExpire(lifetime) => {
                let reply = bulk(environment.string()?);
                if exists {
                    set_deadline(environment, lifetime.clone()?.deadline(deadline, now)?);
                }
                reply
            }
            Self::Hash(command) => command.apply(environment)?,
            Self::SortedSet(command) => command.apply(environment)?,
        })
    }
}

impl Set {
    /// In milliseconds, if its deadline counts from now.
    pub fn ttl(&self) -> Option<u64> {
        match self.lifetime {
            Lifetime::After(ms) => u64::try_from(ms).ok(),
            _ => None,
        }
    }

    /// Whether neither its effect nor its reply depends on the key's value.
    pub fn is_plain(&self) -> bool {
        self.condition.is_none()
            && self.replies == SetReply::Status
            && self.lifetime != Lifetime::Unchanged
    }

    fn apply(&self, environment: &mut Environment) -> Result<Reply> {
        let deadline = self
            .lifetime
            .deadline(environment.deadline(), environment.now)?;
        let is_allowed = match &self.condition {
            Some(condition) => condition.holds(environment)?,
            None => true,
        };
        let reply = match self.replies {
            SetReply::Status if is_allowed => Reply::OK,
            SetReply::Status => Reply::Null,
            SetReply::OldValue => bulk(environment.string()?),
            SetReply::Count => Reply::count(is_allowed),
        };
        if is_allowed {
            environment.entry = Some(Entry::new(self.value.clone(), deadline));
            if self.lifetime.needs_time() {
                set_deadline(environment, deadline);
            }
        }
        Ok(reply)
    }
}

/// A deadline that has passed deletes the key.
fn set_deadline(environment: &mut Environment, deadline: Option<u64>) {
    if deadline.is_some_and(|at| at <= environment.now.earliest()) {
        environment.entry = None;
    } else if let Some(entry) = &mut environment.entry {
        entry.deadline = deadline;
    }
}

fn bulk(string: Option<&Bytes>) -> Reply {
    string.cloned().map_or(Reply::Null, Reply::Bulk)
}

fn sum_reply(amount: Amount, sum: Bytes) -> Result<Reply> {
    Ok(match amount {
        Amount::Integer(_) => Reply::Integer(integer(&sum)?),
        Amount::Float(_) => Reply::Bulk(sum),
    })
}
