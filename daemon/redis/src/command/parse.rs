//! Parses the commands that may also run in a transaction or script. Of several faults, it reports the one that
//! Redis does.

use std::mem::discriminant;

use bytes::Bytes;
use ringmaster_shared::key::Key;

use super::{
    Command, Set, SetReply,
    condition::Condition,
    hash::HashCommand,
    lifetime::{ExpireIf, Lifetime, unit_ms},
    sorted_set::SortedSetCommand,
};
use crate::{
    error::{Error, Result},
    keyspace::Keyspace,
    number::{Amount, float, integer},
    program::{Nonce, Step},
    reply::Reply,
    table::keyword,
};

/// Also returns the keys that the command names. `name` and `arguments` come from [`look_up`](crate::table::look_up).
pub fn parse(
    name: &str,
    arguments: &[Bytes],
    keyspace: &Keyspace,
    nonce: Nonce,
) -> Result<(Step, Vec<Key>)> {
    let reply = match (name, arguments) {
        ("PING", []) => Reply::status("PONG"),
        ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
        ("PING", _) => return Err(Error::arity(name)),
        ("TIME", _) => return Ok((Step::Time(nonce), Vec::new())),
        ("SELECT", _) => {
            let mut next = *keyspace;
            next.select(arguments)?;
            if next.database() != keyspace.database() {
                return Err(Error::lacking("SELECT of another database in a script"));
            }
            Reply::OK
        }
        _ => return on_keys(name, arguments, keyspace),
    };
    Ok((Step::Reply(reply), Vec::new()))
}

fn on_keys(name: &str, arguments: &[Bytes], keyspace: &Keyspace) -> Result<(Step, Vec<Key>)> {
    let (command, keys) = match (name, arguments) {
        ("MGET", _) => (Command::GetEach, arguments.len()),
        ("EXISTS", _) => (Command::Exists, arguments.len()),
        ("DEL" | "UNLINK", _) => (Command::Delete, arguments.len()),
        ("MSET" | "MSETNX", _) if arguments.len() % 2 == 1 => return Err(Error::arity(name)),
        ("MSETNX", [_, _, _, ..]) => {
            return Err(Error::lacking("MSETNX of several keys"));
        }
        ("MSET", [_, _, _, ..]) | ("RENAME", _) => return Err(Error::second_key()),
        _ => (on_one_key(name, arguments.get(1..).unwrap_or_default())?, 1),
    };
    if let Command::Set(set) = &command {
        keyspace.check_size(set.value.len())?;
    }
    let keys = arguments.iter().take(keys).map(|word| keyspace.key(word));
    let keys: Vec<Key> = keys.collect::<Result<_>>()?;
    Ok((Step::Command(command, keys.len()), keys))
}

fn on_one_key(name: &str, after_key: &[Bytes]) -> Result<Command> {
    let set = |value: &Bytes, lifetime, condition, replies| {
        let value = value.clone();
        Command::Set(Set {
            value,
            lifetime,
            condition,
            replies,
        })
    };
    let increment = |amount| Command::Increment(Amount::Integer(amount));
    let unit_ms = unit_ms(name);
    Ok(match (name, after_key) {
        ("GET", _) | ("GETEX", []) => Command::Get,
        ("GETRANGE", [start, end]) => Command::GetRange(integer(start)?, integer(end)?),
        ("STRLEN", _) => Command::Length,
        ("TYPE", _) => Command::Type,
        ("TTL" | "PTTL", _) => Command::TimeLeft { unit_ms },
        ("EXPIRETIME" | "PEXPIRETIME", _) => Command::Deadline { unit_ms },
        ("SET" | "MSET", [value, words @ ..]) => {
            let options = Options::parse(name, words)?;
            set(value, options.lifetime?, options.condition, options.replies)
        }
        ("SETNX" | "MSETNX", [value]) => set(
            value,
            Lifetime::Unlimited,
            Some(Condition::Absent),
            SetReply::Count,
        ),
        ("GETSET", [value]) => set(value, Lifetime::Unlimited, None, SetReply::OldValue),
        ("SETEX" | "PSETEX", [time, value]) => set(
            value,
            Lifetime::parse(name, name, time)?,
            None,
            SetReply::Status,
        ),
        ("DELEX", []) => Command::Delete,
        ("DELEX", [option, value]) => {
            let condition = Condition::comparison(name, &keyword(option), value)?;
            let why = "Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE";
            Command::DeleteIf(condition.ok_or_else(|| Error::invalid(why)))
        }
        ("DELEX", _) => return Err(Error::arity(name)),
        ("GETDEL", _) => Command::GetAndDelete,
        ("INCR", _) => increment(1),
        ("DECR", _) => increment(-1),
        ("INCRBY", [amount]) => increment(integer(amount)?),
        ("DECRBY", [amount]) => {
            let negated = integer(amount)?.checked_neg();
            increment(negated.ok_or_else(|| Error::invalid("decrement would overflow"))?)
        }
        ("INCRBYFLOAT", [amount]) => Command::Increment(Amount::Float(float(amount)?)),
        ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", [time, words @ ..]) => {
            let only_if = ExpireIf::parse(words)?;
            Command::Expire(Lifetime::parse(name, name, time)?, only_if)
        }
        ("PERSIST", _) => Command::Persist,
        ("GETEX", words) => Command::GetAndExpire(Options::parse(name, words)?.lifetime),
        _ if name.starts_with('H') && name != "HELLO" => {
            Command::Hash(HashCommand::parse(name, after_key)?)
        }
        _ if name.starts_with('Z') => Command::SortedSet(SortedSetCommand::parse(name, after_key)?),
        _ => {
            return Err(Error::lacking(format!("{name} in a transaction or script")));
        }
    })
}

/// Of `SET` and `GETEX`.
struct Options {
    lifetime: Result<Lifetime>,
    condition: Option<Condition>,
    replies: SetReply,
}

impl Options {
    fn parse(name: &str, mut words: &[Bytes]) -> Result<Self> {
        let mut options = Self {
            lifetime: Ok(Lifetime::Unlimited),
            condition: None,
            replies: SetReply::Status,
        };
        // an option may be repeated, but excludes the others of its kind
        let mut lifetime_option = None;
        while let Some(word) = words.split_off_first() {
            let option = keyword(word);
            let mut argument = || words.split_off_first().ok_or_else(Error::syntax);
            match (name, option.as_str()) {
                ("SET", "NX") => options.require(Some(Condition::Absent))?,
                ("SET", "XX") => options.require(Some(Condition::Present))?,
                ("SET", _) if option.starts_with("IF") => {
                    options.require(Condition::comparison(name, &option, argument()?)?)?;
                }
                ("SET", "GET") => options.replies = SetReply::OldValue,
                _ if *lifetime_option.get_or_insert_with(|| option.clone()) != option => {
                    return Err(Error::syntax());
                }
                (_, form @ ("EX" | "PX" | "EXAT" | "PXAT")) => {
                    options.lifetime = Lifetime::parse(name, form, argument()?);
                }
                ("SET", "KEEPTTL") => options.lifetime = Ok(Lifetime::Unchanged),
                ("GETEX", "PERSIST") => {}
                _ => return Err(Error::syntax()),
            }
        }
        Ok(options)
    }

    fn require(&mut self, condition: Option<Condition>) -> Result<()> {
        let condition = condition.ok_or_else(Error::syntax)?;
        let kind = discriminant(&condition);
        match self.condition.replace(condition) {
            Some(other) if discriminant(&other) != kind => Err(Error::syntax()),
            _ => Ok(()),
        }
    }
}
