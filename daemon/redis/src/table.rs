//! The table of commands (`docs/adr/0013-redis-port.md`).

use bytes::Bytes;

use crate::error::{Error, Refusal, Result, shown};

/// Only the size of the request limits them.
const ANY: usize = usize::MAX;

/// Libraries send these when they connect, and work without them.
const TRIED: [&str; 6] = [
    "CLIENT", "CLUSTER", "COMMAND", "CONFIG", "READONLY", "SENTINEL",
];

/// Each name, with its least and most arguments.
pub const COMMANDS: &[(&str, usize, usize)] = &[
    ("GET", 1, 1),
    ("STRLEN", 1, 1),
    ("TYPE", 1, 1),
    ("TTL", 1, 1),
    ("PTTL", 1, 1),
    ("EXPIRETIME", 1, 1),
    ("PEXPIRETIME", 1, 1),
    ("GETRANGE", 3, 3),
    ("SET", 2, ANY),
    ("GETSET", 2, 2),
    ("SETNX", 2, 2),
    ("SETEX", 3, 3),
    ("PSETEX", 3, 3),
    ("GETDEL", 1, 1),
    ("DELEX", 1, ANY),
    ("INCR", 1, 1),
    ("DECR", 1, 1),
    ("INCRBY", 2, 2),
    ("DECRBY", 2, 2),
    ("INCRBYFLOAT", 2, 2),
    ("EXPIREAT", 2, ANY),
    ("PEXPIREAT", 2, ANY),
    ("EXPIRE", 2, ANY),
    ("PEXPIRE", 2, ANY),
    ("PERSIST", 1, 1),
    ("GETEX", 1, ANY),
    ("MGET", 1, ANY),
    ("EXISTS", 1, ANY),
    ("DEL", 1, ANY),
    ("UNLINK", 1, ANY),
    ("MSET", 2, ANY),
    ("MSETNX", 2, ANY),
    ("RENAME", 2, 2),
    ("SCAN", 1, ANY),
    ("KEYS", 1, 1),
    ("DBSIZE", 0, 0),
    ("WATCH", 1, ANY),
    ("UNWATCH", 0, 0),
    ("MULTI", 0, 0),
    ("EXEC", 0, 0),
    ("DISCARD", 0, 0),
    ("EVAL", 2, ANY),
    ("EVALSHA", 2, ANY),
    ("HGET", 2, 2),
    ("HMGET", 2, ANY),
    ("HGETALL", 1, 1),
    ("HKEYS", 1, 1),
    ("HVALS", 1, 1),
    ("HLEN", 1, 1),
    ("HEXISTS", 2, 2),
    ("HSET", 3, ANY),
    ("HMSET", 3, ANY),
    ("HSETNX", 3, 3),
    ("HDEL", 2, ANY),
    ("HINCRBY", 3, 3),
    ("HINCRBYFLOAT", 3, 3),
    ("ZCARD", 1, 1),
    ("ZCOUNT", 3, 3),
    ("ZSCORE", 2, 2),
    ("ZRANK", 2, 2),
    ("ZREVRANK", 2, 2),
    ("ZRANGE", 3, ANY),
    ("ZREVRANGE", 3, ANY),
    ("ZRANGEBYSCORE", 3, ANY),
    ("ZREVRANGEBYSCORE", 3, ANY),
    ("ZADD", 3, ANY),
    ("ZINCRBY", 3, 3),
    ("ZREM", 2, ANY),
    ("ZREMRANGEBYRANK", 3, 3),
    ("ZREMRANGEBYSCORE", 3, 3),
    ("TIME", 0, 0),
    ("HELLO", 0, ANY),
    ("AUTH", 1, ANY),
    ("PING", 0, ANY),
    ("ECHO", 1, 1),
    ("QUIT", 0, ANY),
    ("SELECT", 0, ANY),
    ("INFO", 0, ANY),
    ("CLIENT", 1, ANY),
    ("SCRIPT", 1, ANY),
];

/// The name as the table spells it, and as many arguments as the table allows.
pub fn look_up(words: &[Bytes]) -> Result<(&'static str, &[Bytes])> {
    let (given, arguments) = words.split_first().ok_or_else(Error::syntax)?;
    let is_given = |(name, ..): &&(&str, _, _)| given.eq_ignore_ascii_case(name.as_bytes());
    let Some(&(name, least, most)) = COMMANDS.iter().find(is_given) else {
        return Err(unknown_command(given, arguments));
    };
    if !(least..=most).contains(&arguments.len()) {
        return Err(Error::arity(name));
    }
    Ok((name, arguments))
}

/// A library that configures keyspace notifications does not work without them.
fn unknown_command(name: &[u8], arguments: &[Bytes]) -> Error {
    let mut error = unknown(None, name);
    if let (Error::Unsupported(refusal), [_, setting, ..]) = (&mut error, arguments)
        && keyword(setting) == "NOTIFY-KEYSPACE-EVENTS"
    {
        refusal.lacks = Some("keyspace notifications".to_owned());
    }
    error
}

/// Of a command, or of the subcommand of `parent`. Libraries recognise the first words, and then do without it.
pub fn unknown(parent: Option<&str>, word: &[u8]) -> Error {
    let (kind, name) = (parent.map_or("command", |_| "subcommand"), keyword(word));
    let is_tried = TRIED.contains(&parent.unwrap_or(&name));
    Error::Unsupported(Box::new(Refusal {
        text: format!(
            "ERR unknown {kind} '{}': ringd does not support it (docs/using/redis.md)",
            shown(word)
        ),
        lacks: (!is_tried)
            .then(|| parent.map_or(name.clone(), |parent| format!("{parent} {name}"))),
    }))
}

/// An option or a subcommand, in upper case.
pub fn keyword(word: &[u8]) -> String {
    shown(word).to_ascii_uppercase()
}
