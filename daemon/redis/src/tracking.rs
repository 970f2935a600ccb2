//! Client-side caching, for the clients that turn it on when they connect.
//!
//! A node does not learn of the writes that others coordinate, so no client may keep a reply. Redis may invalidate a
//! key at any time, and this port does so directly after each reply that the client has asked to cache. It always names the
//! keys, because libraries take an invalidation without keys for a flush of the server.
//!
//! That is safe only if the client stores the reply before it handles the invalidation. Lettuce stores it later, in the
//! caller's thread, and keeps it forever. So a cached read is refused, except in the forms of rueidis and valkey-go.

use std::mem::take;

use bytes::Bytes;

use crate::{
    error::{Error, Result},
    keyspace::Keyspace,
    reply::{Protocol, Reply},
    session::Work,
    table::keyword,
};

/// A push message, up to its array of keys.
const INVALIDATE: &[u8] = b">2\r\n$10\r\ninvalidate\r\n";
/// The `LIB-NAME` of rueidis and valkey-go. They read inside `MULTI`, except with `ToStaticTTL`.
const SAFE_LIBRARIES: [&str; 2] = ["rueidis", "valkey"];

#[derive(Debug, Default)]
pub struct Tracking {
    is_on: bool,
    /// The client caches the reply of its next command or transaction.
    caches_next: bool,
    /// The keys of the running command, if the client caches its reply.
    cached_keys: Vec<Reply>,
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
    pub fn note_command(
        &mut self,
        name: &str,
        work: Option<&Work>,
        library: &str,
        keyspace: &Keyspace,
    ) -> Result<()> {
        let is_cached = name != "CLIENT" && take(&mut self.caches_next);
        let (true, Some(Work::Job(job))) = (is_cached && self.is_on, work) else {
            return Ok(());
        };
        let is_lone_read = name != "EXEC" && !job.is_write() && !job.keys.is_empty();
        if is_lone_read && !SAFE_LIBRARIES.contains(&library) {
            return Err(Error::lacking(
                "client-side caching of a read outside MULTI",
            ));
        }
        let names = job.keys.iter().map(|key| keyspace.name_of(key));
        self.cached_keys = names.map(Reply::text).collect();
        Ok(())
    }

    /// Follows the encoding of each reply.
    pub fn invalidate(&mut self, protocol: Protocol, out: &mut Vec<u8>) {
        let keys = take(&mut self.cached_keys);
        if !keys.is_empty() && protocol == Protocol::Resp3 {
            out.extend_from_slice(INVALIDATE);
            Reply::Array(keys).encode(protocol, out);
        }
    }
}
