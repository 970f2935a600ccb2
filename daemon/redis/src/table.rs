//! The closed table of commands (`docs/adr/0013-redis-port.md`), and the types of their arguments.

use bytes::Bytes;
use ringmaster_shared::key::{KEY_MAX_BYTES, Key};

use crate::error::{Error, Result, shown};

const ARGUMENTS_MAX: usize = 10_000;
const ANY: usize = ARGUMENTS_MAX;

/// Each name, with its least and most arguments.
pub const COMMANDS: &[(&str, usize, usize)] = &[
    ("GET", 1, 1),
    ("STRLEN", 1, 1),
    ("TYPE", 1, 1),
    ("TTL", 1, 1),
    ("PTTL", 1, 1),
    ("SET", 2, ANY),
    ("SETNX", 2, 2),
    ("SETEX", 3, 3),
    ("PSETEX", 3, 3),
    ("GETDEL", 1, 1),
    ("INCR", 1, 1),
    ("DECR", 1, 1),
    ("INCRBY", 2, 2),
    ("DECRBY", 2, 2),
    ("EXPIRE", 2, ANY),
    ("PEXPIRE", 2, ANY),
    ("PERSIST", 1, 1),
    ("GETEX", 1, ANY),
    ("MGET", 1, ANY),
    ("EXISTS", 1, ANY),
    ("DEL", 1, ANY),
    ("UNLINK", 1, ANY),
    ("SCAN", 1, ANY),
    ("MULTI", 0, 0),
    ("EXEC", 0, 0),
    ("DISCARD", 0, 0),
    ("EVAL", 2, ANY),
    ("EVALSHA", 2, ANY),
    ("HELLO", 0, ANY),
    ("AUTH", 1, ANY),
    ("PING", 0, ANY),
    ("ECHO", 1, 1),
    ("QUIT", 0, ANY),
    ("SELECT", 1, 1),
    ("INFO", 0, ANY),
    ("CLIENT", 1, ANY),
    ("SCRIPT", 1, ANY),
];

/// The name as the table spells it, and as many arguments as the table allows.
pub fn look_up(words: &[Bytes]) -> Result<(&'static str, &[Bytes])> {
    let (given, arguments) = words.split_first().ok_or_else(Error::syntax)?;
    let is_given = |(name, ..): &&(&str, _, _)| given.eq_ignore_ascii_case(name.as_bytes());
    let Some(&(name, least, most)) = COMMANDS.iter().find(is_given) else {
        return Err(unknown("command", given));
    };
    if arguments.len() > ARGUMENTS_MAX {
        return Err(Error::unsupported(format!(
            "ringd does not support more than {ARGUMENTS_MAX} arguments"
        )));
    }
    if !(least..=most).contains(&arguments.len()) {
        return Err(Error::arity(name));
    }
    Ok((name, arguments))
}

/// Libraries recognise the first words, and then do without the command.
pub fn unknown(kind: &str, word: &[u8]) -> Error {
    Error::unsupported(format!(
        "unknown {kind} '{}': ringd does not support it (docs/using/redis.md)",
        shown(word)
    ))
}

/// An option or a subcommand, in upper case.
pub fn keyword(word: &[u8]) -> String {
    shown(word).to_ascii_uppercase()
}

/// Only the canonical spelling counts: no plus sign, spaces or leading zeros.
pub fn integer(word: &[u8]) -> Result<i64> {
    const DIGITS_MAX: usize = 20;
    let is_canonical = matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = (is_canonical && word.len() <= DIGITS_MAX).then(|| shown(word).parse().ok());
    number
        .flatten()
        .ok_or_else(|| Error::invalid("value is not an integer or out of range"))
}

pub fn key(word: &[u8]) -> Result<Key> {
    let key = str::from_utf8(word)
        .ok()
        .and_then(|text| Key::new(text).ok());
    key.ok_or_else(|| {
        Error::unsupported(format!(
            "ringd supports only keys of 1 to {KEY_MAX_BYTES} bytes of UTF-8"
        ))
    })
}
