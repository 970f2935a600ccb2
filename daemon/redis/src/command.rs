//! What each command does to one key.

mod parse;

use bytes::Bytes;

pub use self::parse::{Parsed, parse};
use crate::{
    entry::Entry,
    error::{Error, Result},
    reply::Reply,
    table::integer,
};

#[derive(Debug, Clone)]
pub enum Command {
    Get,
    /// For one key of an `MGET`.
    GetEach,
    Exists,
    Length,
    Type,
    TimeLeft {
        unit_ms: u64,
    },
    Set(Set),
    Increment(i64),
    Delete,
    GetAndDelete,
    Expire {
        after_ms: i64,
        only_if: ExpireIf,
    },
    Persist,
    /// Redis reports an invalid time only for a key that exists.
    GetAndExpire(Result<Lifetime>),
}

#[derive(Debug, Clone)]
pub struct Set {
    pub value: Bytes,
    pub lifetime: Lifetime,
    /// `XX` or `NX`: whether the key must exist.
    pub if_exists: Option<bool>,
    pub replies: SetReply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetReply {
    Status,
    OldValue,
    Count,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    Unlimited,
    Unchanged,
    Millis(u64),
}

/// The options `NX`, `XX`, `GT` and `LT`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExpireIf {
    has_no_deadline: bool,
    has_deadline: bool,
    is_later: bool,
    is_earlier: bool,
}

impl Lifetime {
    fn deadline(self, before: Option<u64>, now: u64) -> Option<u64> {
        match self {
            Self::Unlimited => None,
            Self::Unchanged => before,
            Self::Millis(ttl) => Some(now + ttl),
        }
    }
}

impl ExpireIf {
    fn allows(self, before: Option<u64>, deadline: u64) -> bool {
        (!self.has_no_deadline || before.is_none())
            && (!self.has_deadline || before.is_some())
            && (!self.is_later || before.is_some_and(|before| deadline > before))
            && (!self.is_earlier || before.is_none_or(|before| deadline < before))
    }
}

impl Command {
    pub fn only_reads(&self) -> bool {
        use Command::{Exists, Get, GetEach, Length, TimeLeft, Type};
        matches!(
            self,
            Get | GetEach | Exists | Length | Type | TimeLeft { .. }
        )
    }

    pub fn may_store_value(&self) -> bool {
        !self.only_reads() && !matches!(self, Self::Delete | Self::GetAndDelete)
    }

    pub fn may_set_deadline(&self) -> bool {
        match self {
            Self::Set(Set { lifetime, .. }) | Self::GetAndExpire(Ok(lifetime)) => {
                matches!(lifetime, Lifetime::Millis(_))
            }
            other => matches!(other, Self::Expire { .. }),
        }
    }

    /// The command's reply, from one for each of its keys.
    pub fn combine(&self, mut replies: Vec<Reply>) -> Reply {
        match self {
            Self::GetEach => Reply::Array(replies),
            Self::Exists | Self::Delete => Reply::Integer(
                replies
                    .iter()
                    .map(|reply| i64::from(*reply == count(true)))
                    .sum(),
            ),
            _ => replies.pop().unwrap_or(Reply::Null),
        }
    }

    /// As [`Self::apply`], for a command that names the key so many times.
    pub fn apply_repeatedly(
        &self,
        times: usize,
        entry: &mut Option<Entry>,
        now: u64,
    ) -> Result<Reply> {
        let replies = (0..times).map(|_| self.apply(entry, now));
        Ok(self.combine(replies.collect::<Result<_>>()?))
    }

    /// After an error, the entry is unchanged.
    pub fn apply(&self, entry: &mut Option<Entry>, now: u64) -> Result<Reply> {
        Ok(match (self, entry.as_mut()) {
            (Self::Get | Self::GetEach, _) | (Self::GetAndExpire(_), None) => {
                content(entry.as_ref())
            }
            (Self::Exists, held) => count(held.is_some()),
            (Self::Length | Self::Expire { .. } | Self::Persist, None) => Reply::Integer(0),
            (Self::Length, Some(held)) => {
                Reply::Integer((held.content().len() as u64).cast_signed())
            }
            (Self::Type, held) => Reply::Status(held.map_or("none", |_| "string")),
            (Self::TimeLeft { .. }, None) => Reply::Integer(-2),
            (Self::TimeLeft { unit_ms }, Some(held)) => {
                let rounded = |at: u64| (at.saturating_sub(now) + unit_ms / 2) / unit_ms;
                Reply::Integer(held.deadline.map_or(-1, |at| rounded(at).cast_signed()))
            }
            (Self::Set(set), _) => set.apply(entry, now),
            (Self::Increment(amount), held) => {
                let deadline = held.as_ref().and_then(|held| held.deadline);
                let before = held.map_or(Ok(0), |held| integer(held.content()))?;
                let overflow = || Error::invalid("increment or decrement would overflow");
                let sum = before.checked_add(*amount).ok_or_else(overflow)?;
                *entry = Some(Entry::new(sum.to_string().into(), deadline));
                Reply::Integer(sum)
            }
            (Self::Delete, _) => count(entry.take().is_some()),
            (Self::GetAndDelete, _) => content(entry.take().as_ref()),
            (Self::Expire { after_ms, only_if }, Some(held)) => {
                let deadline = now.saturating_add_signed(*after_ms);
                let is_allowed = only_if.allows(held.deadline, deadline);
                if is_allowed {
                    held.deadline = Some(deadline);
                    entry.take_if(|_| deadline <= now);
                }
                count(is_allowed)
            }
            (Self::Persist, Some(held)) => count(held.deadline.take().is_some()),
            (Self::GetAndExpire(lifetime), Some(held)) => {
                held.deadline = lifetime.clone()?.deadline(held.deadline, now);
                content(Some(held))
            }
        })
    }
}

impl Set {
    /// Whether neither its effect nor its reply depends on the key's value.
    pub fn is_plain(&self) -> bool {
        self.if_exists.is_none()
            && self.replies == SetReply::Status
            && self.lifetime != Lifetime::Unchanged
    }

    fn apply(&self, entry: &mut Option<Entry>, now: u64) -> Reply {
        let is_allowed = self.if_exists.is_none_or(|must| must == entry.is_some());
        let reply = match self.replies {
            SetReply::Status if is_allowed => Reply::OK,
            SetReply::Status => Reply::Null,
            SetReply::OldValue => content(entry.as_ref()),
            SetReply::Count => count(is_allowed),
        };
        if is_allowed {
            let before = entry.as_ref().and_then(|held| held.deadline);
            *entry = Some(Entry::new(
                self.value.clone(),
                self.lifetime.deadline(before, now),
            ));
        }
        reply
    }
}

fn content(entry: Option<&Entry>) -> Reply {
    entry.map_or(Reply::Null, |held| Reply::Bulk(held.content().clone()))
}

fn count(is_one: bool) -> Reply {
    Reply::Integer(is_one.into())
}
