//! The state of one connection, and what each request asks of the node.
//!
//! A transaction with a refused command runs none of its commands.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ringmaster_shared::key::Key;

use crate::{
    command::{self, Parsed},
    decoder::{Decoder, size_of_request},
    error::{Error, Result},
    handshake::{self, Handshake, Identity},
    program::{Body, Job, Program, Step},
    reply::{Protocol, Reply},
    scan::Scan,
    script::Scripts,
    table::{self, keyword},
};

/// Of a request, and of a transaction.
const REQUEST_BYTES_MAX: usize = 16 << 20;
const BYTES_BEFORE_LOGIN_MAX: usize = 4 << 10;
const QUEUED_MAX: usize = 256;

/// What the sessions of a node share.
pub struct Port {
    identity: Identity,
    value_bytes_max: usize,
    scripts: Scripts,
}

impl Port {
    pub fn new(identity: Identity, value_bytes_max: usize) -> Self {
        let scripts = Scripts::default();
        Self {
            identity,
            value_bytes_max,
            scripts,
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
    Run(Job),
    Scan(Scan),
    /// Reply `OK`, and close the connection.
    Quit,
}

pub struct Session<'a> {
    port: &'a Port,
    handshake: Handshake,
    transaction: Option<Transaction>,
}

#[derive(Default)]
struct Transaction {
    steps: Vec<Step>,
    key: Option<Key>,
    bytes: usize,
    is_discarded: bool,
}

impl<'a> Session<'a> {
    pub fn new(port: &'a Port) -> Self {
        Self {
            port,
            handshake: Handshake::default(),
            transaction: None,
        }
    }

    pub fn protocol(&self) -> Protocol {
        self.handshake.protocol
    }

    /// The name that the client has given itself, or that of its library.
    pub fn client_name(&self) -> &str {
        self.handshake.client_name()
    }

    /// Of the queued commands.
    pub fn held_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.bytes)
    }

    pub fn request_bytes_max(login: &impl Login) -> usize {
        if login.is_logged_in() {
            REQUEST_BYTES_MAX
        } else {
            BYTES_BEFORE_LOGIN_MAX
        }
    }

    /// Also returns the command's name, from a fixed set.
    pub fn handle(&mut self, words: &[Bytes], login: &mut impl Login) -> (&'static str, Action) {
        let (name, result) = match table::look_up(words) {
            Ok((name, arguments)) => (name, self.dispatch(name, arguments, login)),
            Err(error) => ("OTHER", Err(error)),
        };
        if let (Err(_), Some(open)) = (&result, &mut self.transaction) {
            open.is_discarded = true;
        }
        (
            name,
            result.unwrap_or_else(|error| Action::Reply(error.into())),
        )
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
                Some(ended) if name == "EXEC" => return ended.into_action(self.port),
                Some(_) => Reply::OK,
            },
            ("MULTI", _, Some(_)) => Error::invalid("MULTI calls can not be nested").into(),
            ("MULTI", ..) => {
                self.transaction = Some(Transaction::default());
                Reply::OK
            }
            (_, _, Some(open)) => open.queue(self.port.step(name, arguments), bytes)?,
            ("HELLO", ..) => self.handshake.hello(arguments, login)?,
            ("AUTH", ..) => handshake::auth(arguments, login)?,
            ("CLIENT", [subcommand, rest @ ..], _) => self.handshake.client(subcommand, rest)?,
            ("INFO", ..) => self.port.identity.info(),
            ("SCRIPT", [subcommand, rest @ ..], _) => match (keyword(subcommand).as_str(), rest) {
                ("LOAD", [source]) => Reply::text(self.port.scripts.load(source)?.digest.as_str()),
                ("LOAD", _) => return Err(Error::arity("script|load")),
                _ => return Err(table::unknown("subcommand", subcommand)),
            },
            ("SCAN", [cursor, options @ ..], _) => {
                return Scan::parse(cursor, options).map(Action::Scan);
            }
            _ => {
                let (step, keys) = self.port.step(name, arguments)?;
                return Ok(self.port.action(Body::Single(step), keys, bytes));
            }
        };
        Ok(Action::Reply(reply))
    }
}

impl Port {
    /// `None` unless the next request is complete, valid, and a command or script with keys.
    pub(crate) fn next_job(&self, input: &mut BytesMut) -> Option<(&'static str, Job)> {
        let words = Decoder::default().decode(input, REQUEST_BYTES_MAX).ok()??;
        let (name, arguments) = table::look_up(&words).ok()?;
        let (step, keys) = self
            .step(name, arguments)
            .ok()
            .filter(|(_, keys)| !keys.is_empty())?;
        match self.action(Body::Single(step), keys, size_of_request(arguments)) {
            Action::Run(job) => Some((name, job)),
            _ => None,
        }
    }

    fn step(&self, name: &str, arguments: &[Bytes]) -> Result<(Step, Vec<Key>)> {
        if let ("EVAL" | "EVALSHA", [script, key_count, words @ ..]) = (name, arguments) {
            let call = self
                .scripts
                .call(name == "EVAL", script, key_count, words)?;
            let keys = call.key.iter().cloned().collect();
            return Ok((Step::Script(call), keys));
        }
        Ok(
            match command::parse(name, arguments, self.value_bytes_max)? {
                Parsed::Reply(reply) => (Step::Reply(reply), Vec::new()),
                Parsed::OnKeys(command, keys) => (Step::Command(command, keys.len()), keys),
            },
        )
    }

    fn action(&self, body: Body, keys: Vec<Key>, bytes: usize) -> Action {
        let value_bytes_max = self.value_bytes_max;
        let program = Program {
            body,
            value_bytes_max,
        };
        if keys.is_empty() {
            // without a key, nothing depends on the time
            return Action::Reply(program.reply(None, 0));
        }
        let program = Arc::new(program);
        Action::Run(Job {
            keys,
            program,
            bytes,
        })
    }
}

impl Transaction {
    fn queue(&mut self, parsed: Result<(Step, Vec<Key>)>, mut bytes: usize) -> Result<Reply> {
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
            return Err(Error::unsupported(format!(
                "ringd does not support more than {QUEUED_MAX} commands or {REQUEST_BYTES_MAX} bytes in a transaction"
            )));
        }
        self.steps.push(step);
        self.bytes += bytes;
        Ok(Reply::Status("QUEUED"))
    }

    fn into_action(self, port: &Port) -> Result<Action> {
        if self.is_discarded {
            let why = "EXECABORT Transaction discarded because of previous errors.";
            return Err(Error::Invalid(why.into()));
        }
        let keys = self.key.into_iter().collect();
        Ok(port.action(Body::Transaction(self.steps), keys, self.bytes))
    }
}
