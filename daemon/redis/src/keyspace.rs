//! Which stored key a client's key is, and what the cluster can store in it.

use bytes::Bytes;
use ringmaster_shared::{
    database::{self, RESERVED_PREFIX},
    key::{HIDDEN_PREFIX, KEY_MAX_BYTES, Key, is_hidden},
};

use crate::{
    error::{Error, Result},
    number::integer,
};

/// What the node knows of its cluster when a command begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Abilities {
    /// Otherwise every connection is in database 0.
    pub has_databases: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Keyspace {
    pub abilities: Abilities,
    /// The one that the client has last asked for; `None` if no cluster has it.
    pub selected: Option<u16>,
    pub value_bytes_max: usize,
}

impl Keyspace {
    /// Also a refused `SELECT` changes it, because many clients continue as if it had succeeded.
    pub fn select(&mut self, arguments: &[Bytes]) -> Result<()> {
        let number = match arguments {
            [number] => integer(number),
            _ => Err(Error::arity("SELECT")),
        };
        self.selected = number.clone().ok().and_then(|n| u16::try_from(n).ok());
        match (number?, self.abilities.has_databases) {
            (0, _) => Ok(()),
            (number, false) => Err(Error::unsupported(
                format!("database {number}"),
                "DB index is out of range: ringd supports only database 0",
            )),
            _ if self.selected.is_some() => Ok(()),
            _ => Err(Error::invalid("DB index is out of range")),
        }
    }

    pub fn database(&self) -> Result<u16> {
        if !self.abilities.has_databases {
            return Ok(0);
        }
        self.selected.ok_or_else(|| {
            Error::unsupported(
                "the database of the last SELECT",
                "the last SELECT has failed, or its transaction; select a database again",
            )
        })
    }

    pub fn prefix(&self) -> Result<String> {
        self.database().map(database::prefix)
    }

    /// Whether a stored key that has the [prefix](Self::prefix) belongs to another database.
    pub fn hides(&self, stored: &str) -> bool {
        self.abilities.has_databases
            && self.selected == Some(0)
            && stored.starts_with(RESERVED_PREFIX)
    }

    pub fn key(&self, word: &[u8]) -> Result<Key> {
        let prefix = self.prefix()?;
        let key = match str::from_utf8(word) {
            Ok(text) if self.hides(text) => {
                let what = format!("keys that begin with {RESERVED_PREFIX} in database 0");
                let why = format!(
                    "ringd does not support {what}; rename them, or select another database"
                );
                return Err(Error::unsupported(what, why));
            }
            Ok(text) if prefix.is_empty() && is_hidden(text) => {
                let what = format!("keys that begin with {HIDDEN_PREFIX}");
                let why = format!("{what} are reserved for ringd");
                return Err(Error::unsupported(what, why));
            }
            Ok(text) if prefix.is_empty() => Key::new(text).ok(),
            Ok(text) if !text.is_empty() => Key::new(&format!("{prefix}{text}")).ok(),
            _ => None,
        };
        key.ok_or_else(|| {
            let most = KEY_MAX_BYTES - prefix.len();
            Error::unsupported(
                "empty, long or binary keys",
                format!("ringd supports only keys of 1 to {most} bytes of UTF-8"),
            )
        })
    }

    /// What the clients of its database call a stored key.
    pub fn name_of<'a>(&self, key: &'a Key) -> &'a str {
        let numbered = key.as_str().strip_prefix(RESERVED_PREFIX);
        match numbered.and_then(|rest| rest.split_once(':')) {
            Some((_, name)) if self.abilities.has_databases => name,
            _ => key.as_str(),
        }
    }

    pub fn check_size(&self, bytes: usize) -> Result<()> {
        let most = self.value_bytes_max;
        if bytes > most {
            return Err(Error::unsupported(
                format!("values of more than {most} bytes"),
                format!("the value has {bytes} bytes, {most} are allowed"),
            ));
        }
        Ok(())
    }
}
