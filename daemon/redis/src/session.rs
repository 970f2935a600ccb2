//! The state of one connection, and what each request asks of the node.
//!
//! After a refused `SELECT` or `WATCH`, the commands that rely on it are refused too.

use std::{
    collections::BTreeMap,
    mem::take,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::{Bytes, BytesMut};
use ringmaster_shared::{clock::Now, key::Key, version::Revision};

use crate::{
    command,
    decoder::{Decoder, size_of_request},
    error::{Error, Result},
    handshake::{self, Counts, Handshake, Identity},
    keyspace::{Abilities, Keyspace},
    program::{Body, Job, Nonce, Program, Rename, Step},
    reply::Reply,
    scan::Scan,
    script::Scripts,
    table,
    transaction::{Transaction, Watch},
};

/// Of a request, and of a transaction.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
const BYTES_BEFORE_LOGIN_MAX: usize = 4 << 10;

/// What the sessions of a node share.
pub struct Port {
    identity: Identity,
    value_bytes_max: usize,
    scripts: Arc<Scripts>,
    counts: Counts,
    nonces: AtomicU64,
}

impl Port {
    /// `seed` keeps the random numbers of scripts apart between nodes.
    pub fn new(
        identity: Identity,
        value_bytes_max: usize,
        scripts: Arc<Scripts>,
        seed: u32,
    ) -> Self {
        Self {
            identity,
            value_bytes_max,
            scripts,
            counts: Counts::default(),
            nonces: AtomicU64::new(u64::from(seed) << 16),
        }
    }
}

/// The node's judgement of a client.
pub trait Login {
    /// Returns whether the node accepts this token. If not, an earlier one stays in use.
    fn log_in(&mut self, token: &str) -> bool;

    /// Whether the client may send commands.
    fn is_logged_in(&self) -> bool;
}

#[derive(Debug)]
pub enum Action {
    Reply(Reply),
    /// A program without a key, whose reply needs the cluster's time.
    WithTime(Arc<Program>),
    /// Reply `OK`, and close the connection.
    Quit,
    Work(Work),
}

/// A command that needs the cluster.
#[derive(Debug)]
pub enum Work {
    Job(Job),
    /// `MSET`, whose keys are distinct.
    SetEach(Vec<Job>),
    Rename(Rename),
    /// Read the key, and pass its revision to [`Session::watch`].
    Watch(Key),
    Scan(Scan),
}

impl Work {
    pub fn is_write(&self) -> bool {
        match self {
            Self::Job(job) => job.is_write(),
            Self::SetEach(_) | Self::Rename(_) => true,
            Self::Watch(_) | Self::Scan(_) => false,
        }
    }

    /// Its keys, or the prefix of a scan.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let prefix = match self {
            Self::Scan(scan) => Some(scan.prefix.as_str()),
            _ => None,
        };
        self.keys().map(Key::as_str).chain(prefix)
    }

    /// A scan names none.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let (jobs, others): (&[Job], _) = match self {
            Self::Job(job) => (std::slice::from_ref(job), [None, None]),
            Self::SetEach(jobs) => (jobs, [None, None]),
            Self::Rename(rename) => (&[], [Some(&rename.from), Some(&rename.to)]),
            Self::Watch(key) => (&[], [Some(key), None]),
            Self::Scan(_) => (&[], [None, None]),
        };
        jobs.iter()
            .flat_map(|job| &job.keys)
            .chain(others.into_iter().flatten())
    }
}

pub struct Session<'a> {
    port: &'a Port,
    handshake: Handshake,
    keyspace: Keyspace,
    watch: Watch,
    transaction: Option<Transaction>,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.port.counts.closed.fetch_add(1, Relaxed);
    }
}

impl<'a> Session<'a> {
    pub fn new(port: &'a Port) -> Self {
        Self {
            port,
            handshake: Handshake::new(port.counts.opened.fetch_add(1, Relaxed) + 1),
            keyspace: Keyspace {
                abilities: Abilities::default(),
                selected: Some(0),
                value_bytes_max: port.value_bytes_max,
            },
            watch: Watch::Nothing,
            transaction: None,
        }
    }

    /// Appends a reply in the client's protocol, and any message that follows it.
    pub fn encode(&mut self, reply: &Reply, out: &mut Vec<u8>) {
        let protocol = self.handshake.protocol;
        reply.encode(protocol, out);
        self.handshake.tracking.invalidate(protocol, out);
    }

    /// The name that the client has given itself, or that of its library.
    pub fn client_name(&self) -> &str {
        self.handshake.client_name()
    }

    /// Of the queued commands.
    pub fn held_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.bytes)
    }

    /// Whether the last command was meant for another database than the one that it would get with these abilities.
    pub fn has_moved(&self, abilities: Abilities) -> bool {
        let current = Keyspace {
            abilities,
            ..self.keyspace
        };
        current.database() != self.keyspace.database()
    }

    pub fn watch(&mut self, key: Key, revision: Revision) {
        self.watch = Watch::Key(key, revision);
    }

    /// The words of the next request; `None` if it needs more input. After an error, the connection has to close.
    pub fn decode(
        decoder: &mut Decoder,
        input: &mut BytesMut,
        login: &impl Login,
    ) -> std::result::Result<Option<Vec<Bytes>>, Reply> {
        let Err(refusal) = handshake::require_login(login) else {
            return decoder.decode(input, REQUEST_BYTES_MAX);
        };
        let words = decoder.decode(input, BYTES_BEFORE_LOGIN_MAX);
        words.map_err(|error| {
            if decoder.is_too_large() {
                refusal.into()
            } else {
                error
            }
        })
    }

    /// Also returns the command's name, from a fixed set.
    pub fn handle(
        &mut self,
        words: &[Bytes],
        login: &mut impl Login,
        abilities: Abilities,
    ) -> (&'static str, Action) {
        self.port.counts.commands.fetch_add(1, Relaxed);
        self.keyspace.abilities = abilities;
        let (name, mut result) = match table::look_up(words) {
            Ok((name, arguments)) => (name, self.dispatch(name, arguments, login)),
            Err(error) => ("OTHER", Err(error)),
        };
        if let Some(open) = &mut self.transaction {
            open.is_discarded |= result.is_err();
        } else {
            let work = match &result {
                Ok(Action::Work(work)) => Some(work),
                _ => None,
            };
            let (tracking, library) = (&mut self.handshake.tracking, &self.handshake.library);
            let noted = tracking.note_command(name, work, library, &self.keyspace);
            result = noted.and(result);
        }
        let action = match result {
            Ok(Action::Work(Work::Job(job))) if job.keys.is_empty() => {
                if job.program.may_read_time() {
                    Action::WithTime(job.program)
                } else {
                    Action::Reply(job.program.reply(None, Now::exactly(0)))
                }
            }
            result => result.unwrap_or_else(|error| Action::Reply(error.into())),
        };
        (name, action)
    }

    fn dispatch(
        &mut self,
        name: &str,
        arguments: &[Bytes],
        login: &mut impl Login,
    ) -> Result<Action> {
        let ended = self
            .transaction
            .take_if(|_| matches!(name, "EXEC" | "DISCARD"));
        if !matches!(name, "AUTH" | "HELLO" | "QUIT") {
            handshake::require_login(login)?;
        }
        let bytes = size_of_request(arguments);
        let reply = match (name, arguments, &mut self.transaction) {
            ("QUIT", ..) => return Ok(Action::Quit),
            ("EXEC" | "DISCARD", ..) => match ended {
                None => return Err(Error::invalid(format!("{name} without MULTI"))),
                Some(ended) if name == "EXEC" => return self.execute(ended),
                Some(_) => Reply::OK,
            },
            ("MULTI", _, Some(_)) => Error::invalid("MULTI calls can not be nested").into(),
            ("WATCH", _, Some(_)) => Error::invalid("WATCH inside MULTI is not allowed").into(),
            ("UNWATCH", _, Some(open)) => {
                open.queue(Ok((Step::Reply(Reply::OK), Vec::new())), bytes)?
            }
            ("SELECT", _, Some(open)) => open.select(arguments, bytes)?,
            (_, _, Some(open)) => {
                open.queue(self.port.step(name, arguments, &open.keyspace), bytes)?
            }
            ("MULTI", ..) => {
                self.transaction = Some(Transaction::new(take(&mut self.watch), self.keyspace));
                Reply::OK
            }
            ("WATCH", ..) => return self.begin_watch(arguments),
            ("UNWATCH", ..) => {
                self.watch = Watch::Nothing;
                Reply::OK
            }
            ("SELECT", ..) => self.keyspace.select(arguments).map(|()| Reply::OK)?,
            ("HELLO", ..) => self.handshake.hello(arguments, login)?,
            ("AUTH", ..) => handshake::auth(arguments, login)?,
            ("CLIENT", [subcommand, rest @ ..], _) => self.handshake.client(subcommand, rest)?,
            ("INFO", ..) => self.port.identity.info(&self.port.counts),
            ("SCRIPT", [subcommand, rest @ ..], _) => {
                self.port.scripts.command(subcommand, rest)?
            }
            _ => return self.work(name, arguments).map(Action::Work),
        };
        Ok(Action::Reply(reply))
    }

    fn work(&self, name: &str, arguments: &[Bytes]) -> Result<Work> {
        let keyspace = self.keyspace;
        Ok(match (name, arguments) {
            ("SCAN" | "KEYS" | "DBSIZE", _) => Work::Scan(Scan::parse(name, arguments, keyspace)?),
            ("RENAME", [from, to]) => Work::Rename(Rename {
                from: keyspace.key(from)?,
                to: keyspace.key(to)?,
                keyspace,
            }),
            ("MSET", _) if arguments.len().is_multiple_of(2) => {
                let mut last = BTreeMap::new();
                for pair in arguments.chunks(2) {
                    last.insert(&pair[0], self.job(name, pair)?);
                }
                Work::SetEach(last.into_values().collect())
            }
            _ => Work::Job(self.job(name, arguments)?),
        })
    }

    fn job(&self, name: &str, arguments: &[Bytes]) -> Result<Job> {
        let (step, keys) = self.port.step(name, arguments, &self.keyspace)?;
        Ok(Job::new(
            Body::Single(step),
            keys,
            self.keyspace,
            size_of_request(arguments),
        ))
    }

    fn execute(&mut self, transaction: Transaction) -> Result<Action> {
        if transaction.keyspace.selected != self.keyspace.selected {
            self.keyspace.selected = transaction
                .keyspace
                .selected
                .filter(|_| !transaction.is_discarded);
        }
        transaction.into_job().map(Work::Job).map(Action::Work)
    }

    fn begin_watch(&mut self, words: &[Bytes]) -> Result<Action> {
        let before = std::mem::replace(&mut self.watch, Watch::Failed);
        let key = self.keyspace.key(&words[0])?;
        let is_second = matches!(&before, Watch::Key(watched, _) if *watched != key);
        if is_second || words.iter().any(|word| *word != words[0]) {
            return Err(Error::lacking("WATCH of more than one key"));
        }
        if matches!(before, Watch::Key(..)) {
            self.watch = before;
            return Ok(Action::Reply(Reply::OK));
        }
        Ok(Action::Work(Work::Watch(key)))
    }

    /// `None` unless the next request is complete, valid, and a command or script.
    pub(crate) fn next_job(&self, input: &mut BytesMut) -> Option<(&'static str, Job)> {
        let words = Decoder::default().decode(input, REQUEST_BYTES_MAX).ok()??;
        let (name, arguments) = table::look_up(&words).ok()?;
        Some((name, self.job(name, arguments).ok()?))
    }

    /// For the requests that were taken from the input without [`Self::handle`].
    pub fn count_commands(&self, count: usize) {
        self.port.counts.commands.fetch_add(count as u64, Relaxed);
    }
}

impl Port {
    fn step(
        &self,
        name: &str,
        arguments: &[Bytes],
        keyspace: &Keyspace,
    ) -> Result<(Step, Vec<Key>)> {
        let nonce = Nonce(self.nonces.fetch_add(1, Relaxed));
        if let ("EVAL" | "EVALSHA", [script, words @ ..]) = (name, arguments) {
            let call = self
                .scripts
                .call(name == "EVAL", script, words, keyspace, nonce)?;
            let keys = call.key.iter().cloned().collect();
            return Ok((Step::Script(call), keys));
        }
        command::parse(name, arguments, keyspace, nonce)
    }
}
