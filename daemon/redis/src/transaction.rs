//! The commands between `MULTI` and `EXEC`, and the key that they watch.
//!
//! A transaction runs none of its commands if one was refused, or if its `WATCH` has failed.

use bytes::Bytes;
use ringmaster_shared::{key::Key, version::Revision};

use crate::{
    error::{Error, Result},
    keyspace::Keyspace,
    program::{Body, Job, Step},
    reply::Reply,
    session::REQUEST_BYTES_MAX,
};

const QUEUED_MAX: usize = 256;

#[derive(Debug, Clone, Default)]
pub enum Watch {
    #[default]
    Nothing,
    Key(Key, Revision),
    /// Clients send `WATCH` and the transaction together, so they learn of a failure too late.
    Failed,
}

pub struct Transaction {
    steps: Vec<Step>,
    key: Option<Key>,
    watched: Option<Revision>,
    /// After the queued commands.
    pub keyspace: Keyspace,
    pub bytes: usize,
    pub is_discarded: bool,
}

impl Transaction {
    pub fn new(watch: Watch, keyspace: Keyspace) -> Self {
        let is_discarded = matches!(watch, Watch::Failed);
        let (key, watched) = match watch {
            Watch::Key(key, revision) => (Some(key), Some(revision)),
            Watch::Nothing | Watch::Failed => (None, None),
        };
        Self {
            steps: Vec::new(),
            key,
            watched,
            keyspace,
            bytes: 0,
            is_discarded,
        }
    }

    /// An append-only file has it between `MULTI` and the first write.
    pub fn select(&mut self, arguments: &[Bytes], bytes: usize) -> Result<Reply> {
        let before = self.keyspace.database();
        let mut selected = self.keyspace.select(arguments);
        if self.watched.is_some() && self.keyspace.database() != before {
            selected = Err(Error::lacking(
                "SELECT of another database after WATCH and MULTI",
            ));
        }
        self.queue(
            selected.map(|()| (Step::Reply(Reply::OK), Vec::new())),
            bytes,
        )
    }

    pub fn queue(&mut self, parsed: Result<(Step, Vec<Key>)>, mut bytes: usize) -> Result<Reply> {
        let (step, keys) = match parsed {
            Ok(parsed) => parsed,
            Err(error) => (Step::Reply(error.into_reply()?), Vec::new()),
        };
        if keys
            .iter()
            .any(|key| self.key.get_or_insert_with(|| key.clone()) != key)
        {
            return Err(Error::second_key());
        }
        if let Step::Script(call) = &step {
            // the transaction keeps the script, even if the node forgets it
            bytes += call.script.bytes;
        }
        if self.steps.len() == QUEUED_MAX || self.bytes + bytes > REQUEST_BYTES_MAX {
            return Err(Error::lacking(format!(
                "more than {QUEUED_MAX} commands or {REQUEST_BYTES_MAX} bytes in a transaction"
            )));
        }
        self.steps.push(step);
        self.bytes += bytes;
        Ok(Reply::status("QUEUED"))
    }

    pub fn into_job(self) -> Result<Job> {
        if self.is_discarded {
            let why = "EXECABORT Transaction discarded because of previous errors.";
            return Err(Error::Invalid(why.into()));
        }
        let body = Body::Transaction(self.steps, self.watched);
        Ok(Job::new(
            body,
            self.key.into_iter().collect(),
            self.keyspace,
            self.bytes,
        ))
    }
}
