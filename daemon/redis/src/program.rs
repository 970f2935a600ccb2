//! A command, script or transaction as a pure function of one key's value and the time.

use std::sync::Arc;

use ringmaster_shared::{key::Key, topology::Topology, version::Value};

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

/// How the coordinator runs a program on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    Read,
    PlainWrite,
    Update,
}

pub struct Outcome {
    pub value: Option<Value>,
    /// A command has set it, even if it equals the old value.
    pub is_new: bool,
    pub reply: Reply,
    /// About the bytes that the program has handled. Its time and memory grow with them.
    pub cost: usize,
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

    pub fn plan(&self, topology: Option<&Topology>) -> Plan {
        match self.access() {
            Access::Read => Plan::Read,
            // without anchors, plain writes and elections have no common order
            Access::Overwrite if topology.is_some_and(|t| t.accepts_anchors) => Plan::PlainWrite,
            Access::Overwrite | Access::Delete | Access::Update => Plan::Update,
        }
    }

    /// Whether its only command is `DEL`, which shows nothing of the value.
    pub fn is_bare_delete(&self) -> bool {
        !self.may_run(|command| !matches!(command, Command::Delete))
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
        self.outcome(held, now).value
    }

    /// The reply for one key.
    pub fn reply(&self, held: Option<&Value>, now: u64) -> Reply {
        self.run(&mut self.environment(held, now))
            .unwrap_or_else(Reply::from)
    }

    pub(crate) fn outcome(&self, held: Option<&Value>, now: u64) -> Outcome {
        let mut environment = self.environment(held, now);
        let result = self.run(&mut environment);
        let of_scripts = environment.cost();
        let is_new = result.is_ok() && environment.entry.as_ref().is_some_and(Entry::is_new);
        let stored = |entry: Entry| entry.into_value(self.value_bytes_max);
        let (value, reply) = match result {
            Ok(reply) => (environment.entry.map(stored), reply),
            Err(error) => (held.cloned(), error.into()),
        };
        let of_values = held.into_iter().chain(&value).map(Value::len).max();
        let cost = of_scripts + of_values.unwrap_or(0) + reply.size();
        Outcome {
            value,
            is_new,
            reply,
            cost,
        }
    }

    /// The reply of a job, from those for its keys.
    pub fn combine(&self, mut replies: Vec<Reply>) -> Reply {
        match &self.body {
            Body::Single(Step::Command(command, _)) => command.combine(replies),
            _ => replies.pop().unwrap_or(Reply::Null),
        }
    }

    fn environment(&self, held: Option<&Value>, now: u64) -> Environment {
        Environment::new(held.map(Entry::of), now, self.value_bytes_max)
    }

    /// After an error, the caller discards all effects.
    fn run(&self, environment: &mut Environment) -> Result<Reply> {
        let reply = match &self.body {
            Body::Single(Step::Command(command, _)) => {
                command.apply(&mut environment.entry, environment.now)?
            }
            Body::Single(step) => step.run(environment)?,
            Body::Transaction(steps) => {
                let replies = steps.iter().map(|step| step.run(environment));
                Reply::Array(replies.collect::<Result<_>>()?)
            }
        };
        if reply.size() > REPLY_BYTES_MAX {
            return Err(Error::unsupported(format!(
                "ringd does not support a reply of more than {REPLY_BYTES_MAX} bytes"
            )));
        }
        Ok(reply)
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
