//! The commands with which a client and the node introduce themselves.

use bytes::Bytes;

use crate::{
    error::{Error, Result, shown},
    reply::{Protocol, Reply},
    session::Login,
    table::{integer, keyword, unknown},
};

/// The release whose replies the commands follow. Libraries choose their commands by it.
const REDIS_VERSION: &str = "7.0.0";
const NAME_BYTES_MAX: usize = 32;

/// What `INFO` reports of the node.
#[derive(Debug)]
pub struct Identity {
    pub node_id: String,
    pub version: &'static str,
}

impl Identity {
    pub(crate) fn info(&self) -> Reply {
        let Self { node_id, version } = self;
        Reply::text(format!(
            "# Server\r\nserver_name:ringd\r\nringd_version:{version}\r\nnode_id:{node_id}\r\n\
             redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\n\r\n\
             # Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n"
        ))
    }
}

/// What a client has chosen for its connection.
#[derive(Debug, Default)]
pub struct Handshake {
    pub protocol: Protocol,
    name: String,
    library: String,
}

impl Handshake {
    pub fn client_name(&self) -> &str {
        let given = [&self.name, &self.library]
            .into_iter()
            .find(|name| !name.is_empty());
        given.map_or("redis", String::as_str)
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
        Ok(Reply::Map(vec![
            ("server", Reply::text("ringd")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(protocol as i64)),
            ("id", Reply::Integer(0)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    pub fn client(&mut self, subcommand: &[u8], arguments: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), arguments) {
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
            (known @ ("SETNAME" | "SETINFO"), _) => {
                return Err(Error::arity(&format!("client|{known}")));
            }
            _ => return Err(unknown("subcommand", subcommand)),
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
        .take(NAME_BYTES_MAX)
        .map(|byte| char::from(*byte))
        .collect())
}
