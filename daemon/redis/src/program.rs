//! A command, script or transaction as a pure function of one key's value and the time.

use std::sync::Arc;

use ringmaster_shared::{key::Key, version::Value};

use crate::{
    command::Command,
    entry::Entry,
    error::{Error, Result},
    reply::{REPLY_BYTES_MAX, Reply},
    script::{Call, Environment},
};

/// A program to run on each of these keys, which are at least one.
#[derive(Debug)]
pub struct Job {
    pub keys: Vec<Key>,
    pub program: Arc<Program>,
    /// Of the requests from which it was made.
    pub bytes: usize,
}

#[derive(Debug)]
pub struct Program {
    pub(crate) body: Body,
    pub(crate) value_bytes_max: usize,
}

#[derive(Debug)]
pub enum Body {
    Single(Step),
    Transaction(Vec<Step>),
}

#[derive(Debug)]
pub enum Step {
    Reply(Reply),
    /// With the number of keys that it names.
    Command(Command, usize),
    Script(Call),
}

/// What a program may do to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    /// Its result does not depend on the key's value, so it needs no election.
    Overwrite,
    Delete,
    Update,
}

impl Program {
    pub fn access(&self) -> Access {
        match &self.body {
            Body::Single(Step::Command(Command::Set(set), _)) if set.is_plain() => {
                Access::Overwrite
            }
            _ if self.may_run(Command::may_store_value) => Access::Update,
            _ if self.may_run(|command| !command.only_reads()) => Access::Delete,
            _ => Access::Read,
        }
    }

    pub fn may_set_deadline(&self) -> bool {
        self.may_run(Command::may_set_deadline)
    }

    fn may_run(&self, is_meant: fn(&Command) -> bool) -> bool {
        let may_run = |step: &Step| match step {
            Step::Reply(_) => false,
            Step::Command(command, _) => is_meant(command),
            Step::Script(_) => true,
        };
        match &self.body {
            Body::Single(step) => may_run(step),
            Body::Transaction(steps) => steps.iter().any(may_run),
        }
    }

    /// What the key holds afterwards. `now` is in Unix milliseconds.
    pub fn value_after(&self, held: Option<&Value>, now: u64) -> Option<Value> {
        match self.run(held, now) {
            Ok((entry, _)) => entry.map(|entry| entry.into_value(self.value_bytes_max)),
            Err(_) => held.cloned(),
        }
    }

    /// The reply for one key.
    pub fn reply(&self, held: Option<&Value>, now: u64) -> Reply {
        self.run(held, now)
            .map_or_else(Reply::from, |(_, reply)| reply)
    }

    /// The reply of a job, from those for its keys.
    pub fn combine(&self, mut replies: Vec<Reply>) -> Reply {
        match &self.body {
            Body::Single(Step::Command(command, _)) => command.combine(replies),
            _ => replies.pop().unwrap_or(Reply::Null),
        }
    }

    /// An error discards all effects.
    fn run(&self, held: Option<&Value>, now: u64) -> Result<(Option<Entry>, Reply)> {
        let mut environment = Environment::new(held.map(Entry::of), now, self.value_bytes_max);
        let reply = match &self.body {
            Body::Single(Step::Command(command, _)) => {
                command.apply(&mut environment.entry, now)?
            }
            Body::Single(step) => step.run(&mut environment)?,
            Body::Transaction(steps) => {
                let replies = steps.iter().map(|step| step.run(&mut environment));
                Reply::Array(replies.collect::<Result<_>>()?)
            }
        };
        if reply.size() > REPLY_BYTES_MAX {
            return Err(Error::unsupported(format!(
                "ringd does not support a reply of more than {REPLY_BYTES_MAX} bytes"
            )));
        }
        Ok((environment.entry, reply))
    }
}

impl Step {
    fn run(&self, environment: &mut Environment) -> Result<Reply> {
        let result = match self {
            Self::Reply(reply) => Ok(reply.clone()),
            Self::Command(command, times) => {
                command.apply_repeatedly(*times, &mut environment.entry, environment.now)
            }
            Self::Script(call) => call.run(environment),
        };
        result.or_else(Error::into_reply)
    }
}
