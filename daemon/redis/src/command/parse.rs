//! Parses the commands that may also run in a transaction or script. Of several faults, it reports the one that
//! Redis does.

use bytes::Bytes;
use ringmaster_shared::{api::expiry::TTL_MAX, key::Key};

use super::{Command, ExpireIf, Lifetime, Set, SetReply};
use crate::{
    error::{Error, Result, shown},
    reply::Reply,
    table::{integer, key, keyword},
};

const SECOND: i64 = 1000;
const MILLISECOND: i64 = 1;

pub enum Parsed {
    /// The command needs no key.
    Reply(Reply),
    OnKeys(Command, Vec<Key>),
}

/// `name` and `arguments` come from [`look_up`](crate::table::look_up).
pub fn parse(name: &str, arguments: &[Bytes], value_bytes_max: usize) -> Result<Parsed> {
    let reply = match (name, arguments) {
        ("PING", []) => Reply::Status("PONG"),
        ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
        ("PING", _) => return Err(Error::arity(name)),
        ("SELECT", [number]) if integer(number)? == 0 => Reply::OK,
        ("SELECT", _) => {
            return Err(Error::unsupported(
                "DB index is out of range: ringd supports only database 0",
            ));
        }
        _ => return on_keys(name, arguments, value_bytes_max),
    };
    Ok(Parsed::Reply(reply))
}

fn on_keys(name: &str, arguments: &[Bytes], value_bytes_max: usize) -> Result<Parsed> {
    let (command, keys) = match name {
        "MGET" => (Command::GetEach, arguments.len()),
        "EXISTS" => (Command::Exists, arguments.len()),
        "DEL" | "UNLINK" => (Command::Delete, arguments.len()),
        _ => (on_one_key(name, arguments.get(1..).unwrap_or_default())?, 1),
    };
    if let Command::Set(Set { value, .. }) = &command
        && value.len() > value_bytes_max
    {
        let bytes = value.len();
        return Err(Error::unsupported(format!(
            "the value has {bytes} bytes, {value_bytes_max} are allowed"
        )));
    }
    let keys = arguments.iter().take(keys).map(|word| key(word));
    Ok(Parsed::OnKeys(command, keys.collect::<Result<_>>()?))
}

fn on_one_key(name: &str, after_key: &[Bytes]) -> Result<Command> {
    let set = |value: &Bytes, lifetime, if_exists, replies| {
        let value = value.clone();
        Command::Set(Set {
            value,
            lifetime,
            if_exists,
            replies,
        })
    };
    let unit = if name.starts_with('P') {
        MILLISECOND
    } else {
        SECOND
    };
    Ok(match (name, after_key) {
        ("GET", _) | ("GETEX", []) => Command::Get,
        ("STRLEN", _) => Command::Length,
        ("TYPE", _) => Command::Type,
        ("TTL" | "PTTL", _) => Command::TimeLeft {
            unit_ms: unit.unsigned_abs(),
        },
        ("SET", [value, words @ ..]) => {
            let options = Options::parse(name, words)?;
            set(value, options.lifetime?, options.if_exists, options.replies)
        }
        ("SETNX", [value]) => set(value, Lifetime::Unlimited, Some(false), SetReply::Count),
        ("SETEX" | "PSETEX", [time, value]) => {
            set(value, lifetime(name, time, unit)?, None, SetReply::Status)
        }
        ("GETDEL", _) => Command::GetAndDelete,
        ("INCR", _) => Command::Increment(1),
        ("DECR", _) => Command::Increment(-1),
        ("INCRBY", [amount]) => Command::Increment(integer(amount)?),
        ("DECRBY", [amount]) => {
            let negated = integer(amount)?.checked_neg();
            Command::Increment(negated.ok_or_else(|| Error::invalid("decrement would overflow"))?)
        }
        ("EXPIRE" | "PEXPIRE", [time, words @ ..]) => Command::Expire {
            only_if: expire_if(words)?,
            after_ms: millis(name, time, unit)?,
        },
        ("PERSIST", _) => Command::Persist,
        ("GETEX", words) => Command::GetAndExpire(Options::parse(name, words)?.lifetime),
        _ => {
            return Err(Error::unsupported(format!(
                "ringd does not support {name} in a transaction or script"
            )));
        }
    })
}

/// Of `SET` and `GETEX`.
struct Options {
    lifetime: Result<Lifetime>,
    if_exists: Option<bool>,
    replies: SetReply,
}

impl Options {
    fn parse(name: &str, mut words: &[Bytes]) -> Result<Self> {
        let mut options = Self {
            lifetime: Ok(Lifetime::Unlimited),
            if_exists: None,
            replies: SetReply::Status,
        };
        // an option may be repeated, but excludes the others of its kind
        let mut lifetime_option = None;
        while let Some(word) = words.split_off_first() {
            let option = keyword(word);
            let mut time = || words.split_off_first().ok_or_else(Error::syntax);
            match (name, option.as_str()) {
                ("SET", "NX") if options.if_exists != Some(true) => options.if_exists = Some(false),
                ("SET", "XX") if options.if_exists != Some(false) => options.if_exists = Some(true),
                ("SET", "GET") => options.replies = SetReply::OldValue,
                (_, "EXAT" | "PXAT" | "IFEQ" | "IFNE" | "IFDEQ" | "IFDNE") => {
                    return Err(Error::unsupported(format!(
                        "ringd does not support the option {option} of {name}"
                    )));
                }
                _ if *lifetime_option.get_or_insert_with(|| option.clone()) != option => {
                    return Err(Error::syntax());
                }
                (_, "EX") => options.lifetime = lifetime(name, time()?, SECOND),
                (_, "PX") => options.lifetime = lifetime(name, time()?, MILLISECOND),
                ("SET", "KEEPTTL") => options.lifetime = Ok(Lifetime::Unchanged),
                ("GETEX", "PERSIST") => {}
                _ => return Err(Error::syntax()),
            }
        }
        Ok(options)
    }
}

fn expire_if(words: &[Bytes]) -> Result<ExpireIf> {
    let mut only_if = ExpireIf::default();
    for word in words {
        match keyword(word).as_str() {
            "NX" => only_if.has_no_deadline = true,
            "XX" => only_if.has_deadline = true,
            "GT" => only_if.is_later = true,
            "LT" => only_if.is_earlier = true,
            _ => {
                return Err(Error::invalid(format!(
                    "Unsupported option {}",
                    shown(word)
                )));
            }
        }
    }
    let needs_deadline = only_if.has_deadline || only_if.is_later || only_if.is_earlier;
    let conflict = if only_if.has_no_deadline && needs_deadline {
        "NX and XX, GT or LT"
    } else if only_if.is_later && only_if.is_earlier {
        "GT and LT"
    } else {
        return Ok(only_if);
    };
    Err(Error::invalid(format!(
        "{conflict} options at the same time are not compatible"
    )))
}

fn lifetime(name: &str, time: &[u8], unit: i64) -> Result<Lifetime> {
    match millis(name, time, unit)? {
        ttl @ 1.. => Ok(Lifetime::Millis(ttl.unsigned_abs())),
        _ => Err(invalid_time(name)),
    }
}

fn millis(name: &str, time: &[u8], unit: i64) -> Result<i64> {
    // in Redis, the deadline would overflow
    let millis = integer(time)?
        .checked_mul(unit)
        .filter(|ms| *ms < i64::MAX / 2);
    let millis = millis.ok_or_else(|| invalid_time(name))?;
    if u128::try_from(millis).is_ok_and(|ms| ms > TTL_MAX.as_millis()) {
        return Err(Error::unsupported(
            "ringd does not support a TTL of more than ten years",
        ));
    }
    Ok(millis)
}

fn invalid_time(name: &str) -> Error {
    Error::invalid(format!(
        "invalid expire time in '{}' command",
        name.to_ascii_lowercase()
    ))
}
