//! A command, script or transaction as a pure function of one key's value and the time.

use std::sync::Arc;

use ringmaster_shared::{
    clock::Now,
    key::Key,
    version::{Revision, Value},
};

use crate::{
    command::{Command, Condition},
    entry::Entry,
    environment::Environment,
    error::{Error, Result},
    keyspace::Keyspace,
    reply::{REPLY_BYTES_MAX, Reply},
    script::Call,
};

/// A program to run on each of these keys, which are at least one.
#[derive(Debug, Clone)]
pub struct Job {
    pub keys: Vec<Key>,
    pub program: Arc<Program>,
    /// Of the requests from which it was made.
    pub bytes: usize,
}

/// It stores the new key with its deadline, and then deletes the old one.
#[derive(Debug)]
pub struct Rename {
    pub from: Key,
    pub to: Key,
    pub(crate) keyspace: Keyspace,
}

#[derive(Debug)]
pub struct Program {
    pub(crate) body: Body,
    pub(crate) keyspace: Keyspace,
}

#[derive(Debug)]
pub enum Body {
    Single(Step),
    /// With the revision that its key must still have.
    Transaction(Vec<Step>, Option<Revision>),
}

#[derive(Debug)]
pub enum Step {
    Reply(Reply),
    Time(Nonce),
    /// With the number of keys that it names.
    Command(Command, usize),
    Script(Call),
}

/// Differs between the consecutive commands of a node, and stays when a reply is computed again.
#[derive(Debug, Clone, Copy)]
pub struct Nonce(pub u64);

impl Nonce {
    /// The reply to `TIME`. The clock has milliseconds, and limiters use the microseconds to tell hits apart.
    pub fn time(self, now: u64) -> Reply {
        let parts = [now / 1000, now % 1000 * 1000 + self.0 % 1000];
        Reply::array(parts.map(|part| Reply::text(part.to_string())))
    }
}

impl Job {
    pub fn is_write(&self) -> bool {
        self.program.access() != Access::Read
    }

    /// Whether libraries renew or release their locks with its command, which has this name.
    pub fn may_keep_lock(&self, name: &str) -> bool {
        let compares = matches!(
            &self.program.body,
            Body::Single(Step::Command(Command::Set(set), _)) if matches!(set.condition, Some(Condition::Equal(_)))
        );
        let is_listed = matches!(
            name,
            "EVAL" | "EVALSHA" | "EXPIRE" | "PEXPIRE" | "DEL" | "DELEX"
        );
        self.keys.len() == 1 && (compares || is_listed)
    }

    pub(crate) fn new(body: Body, keys: Vec<Key>, keyspace: Keyspace, bytes: usize) -> Self {
        let program = Arc::new(Program { body, keyspace });
        Self {
            keys,
            program,
            bytes,
        }
    }
}

impl Rename {
    /// A transaction that deletes the old key, unless a client has written it since the copy was read.
    pub fn deletion(&self, copied: Revision) -> Job {
        let body = Body::Transaction(vec![Step::Command(Command::Delete, 1)], Some(copied));
        Job::new(body, vec![self.from.clone()], self.keyspace, 0)
    }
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

pub struct Outcome {
    /// What the key holds afterwards.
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

    /// Whether its only command is `DEL`, which shows nothing of the value. One that watches a revision does, so it
    /// must not hide a concurrent `SET`.
    pub fn is_bare_delete(&self) -> bool {
        self.watched().is_none() && !self.may_run(|command| !matches!(command, Command::Delete))
    }

    pub fn may_set_deadline(&self) -> bool {
        self.may_run(Command::may_set_deadline)
    }

    pub fn may_remove(&self) -> bool {
        self.may_run(Command::may_remove)
    }

    /// Of a single `SET` whose deadline counts from now, in milliseconds.
    pub fn ttl(&self) -> Option<u64> {
        match &self.body {
            Body::Single(Step::Command(Command::Set(set), _)) => set.ttl(),
            _ => None,
        }
    }

    pub fn watched(&self) -> Option<&Revision> {
        match &self.body {
            Body::Single(_) => None,
            Body::Transaction(_, watched) => watched.as_ref(),
        }
    }

    pub(crate) fn may_read_time(&self) -> bool {
        self.has_step(|step| matches!(step, Step::Time(_) | Step::Script(_)))
    }

    fn may_run(&self, is_meant: fn(&Command) -> bool) -> bool {
        self.has_step(|step| match step {
            Step::Reply(_) | Step::Time(_) => false,
            Step::Command(command, _) => is_meant(command),
            Step::Script(_) => true,
        })
    }

    fn has_step(&self, is_meant: impl Fn(&Step) -> bool) -> bool {
        match &self.body {
            Body::Single(step) => is_meant(step),
            Body::Transaction(steps, _) => steps.iter().any(is_meant),
        }
    }

    /// The reply for one key.
    pub fn reply(&self, held: Option<&Value>, now: Now) -> Reply {
        self.run(&mut self.environment(held, now))
            .unwrap_or_else(Reply::from)
    }

    pub fn outcome(&self, held: Option<&Value>, now: Now) -> Outcome {
        let mut environment = self.environment(held, now);
        let result = self.run(&mut environment);
        let of_scripts = environment.cost();
        let is_new = result.is_ok() && environment.entry.as_ref().is_some_and(|entry| entry.is_new);
        let stored = |entry: Entry| entry.into_value(self.keyspace.value_bytes_max);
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

    fn environment(&self, held: Option<&Value>, now: Now) -> Environment {
        Environment::new(held.map(Entry::of), now, self.keyspace)
    }

    /// After an error, the caller discards all effects.
    fn run(&self, environment: &mut Environment) -> Result<Reply> {
        let reply = match &self.body {
            Body::Single(Step::Command(command, _)) => command.apply(environment)?,
            Body::Single(step) => step.run(environment)?,
            Body::Transaction(steps, _) => {
                let replies = steps.iter().map(|step| step.run(environment));
                Reply::Array(replies.collect::<Result<_>>()?)
            }
        };
        if reply.size() > REPLY_BYTES_MAX {
            return Err(Error::lacking(format!(
                "a reply of more than {REPLY_BYTES_MAX} bytes"
            )));
        }
        Ok(reply)
    }
}

impl Step {
    pub fn apply(&self, environment: &mut Environment) -> Result<Reply> {
        match self {
            Self::Reply(reply) => Ok(reply.clone()),
            Self::Time(nonce) => Ok(nonce.time(environment.now.ms)),
            Self::Command(command, times) => command.apply_repeatedly(*times, environment),
            Self::Script(call) => call.run(environment),
        }
    }

    fn run(&self, environment: &mut Environment) -> Result<Reply> {
        self.apply(environment).or_else(Error::into_reply)
    }
}
