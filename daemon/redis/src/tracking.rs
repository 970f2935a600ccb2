//! Client-side caching, for the clients that turn it on when they connect.
//!
//! A node does not learn of the writes that others coordinate, so no client may keep a reply. Redis may invalidate a
//! client's cache at any time, and this port does so directly after each reply that the client has asked to cache.

use std::mem::take;

use bytes::Bytes;

use crate::{
    error::{Error, Result},
    reply::Protocol,
    table::keyword,
};

/// A push message without keys empties the whole cache.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

#[derive(Debug, Default)]
pub struct Tracking {
    is_on: bool,
    /// The client caches the reply of its next command or transaction.
    caches_next: bool,
    /// The client caches the reply of the running command.
    caches_reply: bool,
}

impl Tracking {
    /// `CLIENT TRACKING`. In its other modes, clients rely on a notification of each change.
    pub fn switch(&mut self, state: &[u8], options: &[Bytes], protocol: Protocol) -> Result<()> {
        let has = |name: &str| options.iter().any(|option| keyword(option) == name);
        let is_opt_in = has("OPTIN") && options.len() == 1 + usize::from(has("NOLOOP"));
        self.is_on = match keyword(state).as_str() {
            "OFF" => false,
            "ON" if is_opt_in && protocol == Protocol::Resp3 => true,
            "ON" => return Err(Error::lacking("CLIENT TRACKING other than OPTIN in RESP3")),
            _ => return Err(Error::syntax()),
        };
        Ok(())
    }

    /// `CLIENT CACHING`.
    pub fn cache_next(&mut self, choice: &[u8]) -> Result<()> {
        match (self.is_on, keyword(choice).as_str()) {
            (false, _) => Err(Error::invalid(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
            )),
            (true, "YES") => {
                self.caches_next = true;
                Ok(())
            }
            (true, "NO") => Err(Error::invalid(
                "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            )),
            (true, _) => Err(Error::syntax()),
        }
    }

    /// For each command that leaves no transaction open. As in Redis, the choice outlasts any `CLIENT` command.
    pub fn note_command(&mut self, name: &str) {
        self.caches_reply = name != "CLIENT" && take(&mut self.caches_next);
    }

    /// Follows the encoding of each reply.
    pub fn invalidate(&mut self, protocol: Protocol, out: &mut Vec<u8>) {
        if take(&mut self.caches_reply) && protocol == Protocol::Resp3 {
            out.extend_from_slice(INVALIDATE_ALL);
        }
    }
}
