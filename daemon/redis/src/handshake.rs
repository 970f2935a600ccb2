//! The commands with which a client and the node introduce themselves.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use ringmaster_shared::api::limits::AGENT_BYTES_MAX;

use crate::{
    error::{Error, Result, shown},
    number::integer,
    reply::{Protocol, Reply},
    session::Login,
    table::{keyword, unknown},
    tracking::Tracking,
};

/// The release whose replies the commands follow. Libraries choose their commands by it.
pub const REDIS_VERSION: &str = "7.0.0";

/// The name of a client that has named neither itself nor its library.
pub const UNNAMED: &str = "redis";

/// What `INFO` reports of the node.
pub struct Identity {
    pub node_id: String,
    pub version: &'static str,
    /// Resident.
    pub memory_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// Of this port, since the node started.
#[derive(Default)]
pub struct Counts {
    pub opened: AtomicU64,
    pub closed: AtomicU64,
    pub commands: AtomicU64,
}

impl Identity {
    pub(crate) fn info(&self, counts: &Counts) -> Reply {
        let (node_id, version, memory) = (&self.node_id, self.version, (self.memory_bytes)());
        let [closed, opened, commands] =
            [&counts.closed, &counts.opened, &counts.commands].map(|n| n.load(Relaxed));
        let open = opened.saturating_sub(closed);
        Reply::text(format!(
            "# Server\r\nserver_name:ringd\r\nringd_version:{version}\r\nnode_id:{node_id}\r\n\
             redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\n\r\n\
             # Clients\r\nconnected_clients:{open}\r\nblocked_clients:0\r\n\r\n\
             # Memory\r\nused_memory:{memory}\r\n\r\n\
             # Persistence\r\nloading:0\r\n\r\n\
             # Stats\r\ntotal_connections_received:{opened}\r\ntotal_commands_processed:{commands}\r\n\r\n\
             # Replication\r\nrole:master\r\n"
        ))
    }
}

/// What a client has chosen for its connection.
#[derive(Debug, Default)]
pub struct Handshake {
    pub protocol: Protocol,
    pub tracking: Tracking,
    /// Unique on this node.
    id: i64,
    name: String,
    pub library: String,
}

impl Handshake {
    pub fn new(id: u64) -> Self {
        Self {
            id: id.cast_signed(),
            ..Self::default()
        }
    }

    pub fn client_name(&self) -> &str {
        let given = [&self.name, &self.library]
            .into_iter()
            .find(|name| !name.is_empty());
        given.map_or(UNNAMED, String::as_str)
    }

    pub fn hello(&mut self, mut arguments: &[Bytes], login: &mut impl Login) -> Result<Reply> {
        let protocol = match arguments.split_off_first().map(|word| integer(word)) {
            None => self.protocol,
            Some(Ok(2)) => Protocol::Resp2,
            Some(Ok(3)) => Protocol::Resp3,
            Some(Ok(_)) => {
                return Err(Error::Invalid(
                    "NOPROTO unsupported protocol version".into(),
                ));
            }
            Some(Err(_)) => {
                return Err(Error::invalid(
                    "Protocol version is not an integer or out of range",
                ));
            }
        };
        while let [option, rest @ ..] = arguments {
            arguments = match (keyword(option).as_str(), rest) {
                ("AUTH", [_, _, after @ ..]) => auth(&rest[..2], login).map(|_| after)?,
                ("SETNAME", [given, after @ ..]) => {
                    self.name = name(given)?;
                    after
                }
                _ => {
                    return Err(Error::invalid(format!(
                        "Syntax error in HELLO option '{}'",
                        shown(option)
                    )));
                }
            };
        }
        require_login(login)?;
        self.protocol = protocol;
        let fields = [
            ("server", Reply::text("ringd")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(protocol as i64)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        let words = fields
            .into_iter()
            .flat_map(|(name, value)| [Reply::text(name), value]);
        Ok(Reply::Map(words.collect()))
    }

    pub fn client(&mut self, subcommand: &[u8], arguments: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), arguments) {
            ("ID", []) => return Ok(Reply::Integer(self.id)),
            ("SETNAME", [given]) => self.name = name(given)?,
            ("SETINFO", [field, given]) => match keyword(field).as_str() {
                "LIB-NAME" => self.library = name(given)?,
                "LIB-VER" => {}
                _ => {
                    return Err(Error::invalid(format!(
                        "Unrecognized option '{}'",
                        shown(field)
                    )));
                }
            },
            ("TRACKING", [state, options @ ..]) => {
                self.tracking.switch(state, options, self.protocol)?;
            }
            ("CACHING", [choice]) => self.tracking.cache_next(choice)?,
            (known @ ("ID" | "SETNAME" | "SETINFO" | "TRACKING" | "CACHING"), _) => {
                return Err(Error::arity(&format!("client|{known}")));
            }
            _ => return Err(unknown(Some("CLIENT"), subcommand)),
        }
        Ok(Reply::OK)
    }
}

/// The password is a token, and the user name is ignored.
pub fn auth(arguments: &[Bytes], login: &mut impl Login) -> Result<Reply> {
    let ([token] | [_, token]) = arguments else {
        return Err(Error::syntax());
    };
    if login.log_in(&String::from_utf8_lossy(token)) {
        return Ok(Reply::OK);
    }
    let why = "WRONGPASS the token is unknown to this node, or has expired";
    Err(Error::Invalid(why.into()))
}

pub fn require_login(login: &impl Login) -> Result<()> {
    let why = "NOAUTH Authentication required: give a valid token as the password";
    login
        .is_logged_in()
        .then_some(())
        .ok_or_else(|| Error::Invalid(why.into()))
}

fn name(given: &[u8]) -> Result<String> {
    if !given.iter().all(u8::is_ascii_graphic) {
        return Err(Error::invalid(
            "Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    Ok(given
        .iter()
        .take(AGENT_BYTES_MAX)
        .map(|byte| char::from(*byte))
        .collect())
}
