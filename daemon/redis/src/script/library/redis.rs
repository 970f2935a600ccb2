//! The library `redis`, and the conversions between replies and values. Scripts see the replies of RESP2.

use bytes::Bytes;

use super::{Arguments, Builtin, Library, Values};
use crate::{
    command,
    environment::check_limit,
    error::{Error, Result},
    handshake::REDIS_VERSION,
    number::{EXACT_DIGITS, format_number},
    reply::Reply,
    script::{NESTING_MAX, interpreter::Interpreter, sha1_hex, table::Table, value::Lua},
    table::look_up,
};

pub static REDIS: Library = Library {
    name: "redis",
    functions: &[
        Builtin("call", |lua, given| {
            let reply = command(lua, given)?;
            Ok(vec![from_reply(lua, reply)?])
        }),
        Builtin("pcall", |lua, given| {
            let reply = command(lua, given).or_else(Error::into_reply)?;
            Ok(vec![from_reply(lua, reply)?])
        }),
        Builtin("status_reply", |lua, given| {
            Ok(vec![with_field(lua, "ok", given.string(0)?)?])
        }),
        Builtin("error_reply", error_reply),
        Builtin("sha1hex", |_, given| {
            Ok(vec![Lua::text(sha1_hex(&given.string(0)?))])
        }),
        // only the resulting value is ever replicated
        Builtin("replicate_commands", |_, _| Ok(vec![Lua::Boolean(true)])),
        // a script may run several times for one call, so it gets no place in the log
        Builtin("log", |_, _| Ok(Vec::new())),
    ],
    constants: &[
        ("LOG_DEBUG", || Lua::count(0)),
        ("LOG_VERBOSE", || Lua::count(1)),
        ("LOG_NOTICE", || Lua::count(2)),
        ("LOG_WARNING", || Lua::count(3)),
        ("REPL_NONE", || Lua::count(0)),
        ("REPL_AOF", || Lua::count(1)),
        ("REPL_REPLICA", || Lua::count(2)),
        ("REPL_SLAVE", || Lua::count(2)),
        ("REPL_ALL", || Lua::count(3)),
        ("REDIS_VERSION_NUM", || Lua::count(0x07_00_00)),
        ("REDIS_VERSION", || Lua::text(REDIS_VERSION)),
    ],
    lacking: &[
        "acl_check_cmd",
        "breakpoint",
        "debug",
        "set_repl",
        "setresp",
    ],
};

fn command(lua: &mut Interpreter<'_>, given: &Arguments) -> Result<Reply> {
    let word = |value: &Lua| {
        value
            .to_bytes(EXACT_DIGITS)
            .ok_or_else(|| value.misuse("call a command with"))
    };
    let words: Vec<Bytes> = given.values.iter().map(word).collect::<Result<_>>()?;
    let (name, arguments) = look_up(&words)?;
    let (step, keys) = command::parse(name, arguments, &lua.environment.keyspace, lua.call.nonce)?;
    if keys.iter().any(|key| Some(key) != lua.call.key.as_ref()) {
        return Err(Error::lacking("scripts that use another key than KEYS[1]"));
    }
    step.apply(lua.environment)
}

/// A message of one word gets the code `ERR`.
fn error_reply(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let text = given.string(0)?;
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
    Ok(vec![with_field(lua, "err", [code, text].concat().into())?])
}

fn with_field(lua: &mut Interpreter<'_>, name: &'static str, text: Bytes) -> Result<Lua> {
    let mut table = Table::default();
    table.set(Lua::text(name), Lua::String(text))?;
    Ok(lua.new_table(table))
}

fn field(lua: &mut Interpreter<'_>, value: &Lua, name: &'static str) -> Result<Option<String>> {
    let (Lua::Table(_), Ok(Lua::String(text))) = (value, lua.index(value, &Lua::text(name))) else {
        return Ok(None);
    };
    lua.environment.count_bytes(text.len())?;
    Ok(Some(String::from_utf8_lossy(&text).into_owned()))
}

/// Of a table with the field `err`.
pub fn error_of(lua: &mut Interpreter<'_>, value: &Lua) -> Option<Error> {
    field(lua, value, "err").map_or_else(Some, |text| text.map(Error::Invalid))
}

fn from_reply(lua: &mut Interpreter<'_>, reply: Reply) -> Result<Lua> {
    lua.environment.count_steps(1)?;
    Ok(match reply {
        Reply::Integer(number) => Lua::Number(number as f64),
        Reply::Double(number) => Lua::text(format_number(number, EXACT_DIGITS)),
        Reply::Bulk(bytes) => Lua::String(bytes),
        Reply::Null | Reply::NullArray => Lua::Boolean(false),
        Reply::Status(text) => with_field(lua, "ok", text.into_owned().into())?,
        Reply::Error(text) => with_field(lua, "err", text.into())?,
        Reply::Unsupported(refusal) => return Err(Error::Unsupported(refusal)),
        Reply::Array(items) | Reply::Map(items) | Reply::Pairs(items) => {
            let items = items.into_iter().map(|item| from_reply(lua, item));
            let items: Vec<_> = items.collect::<Result<_>>()?;
            lua.new_table(items.into())
        }
    })
}

pub fn to_reply(lua: &mut Interpreter<'_>, value: &Lua, depth: usize) -> Result<Reply> {
    lua.environment.count_steps(1)?;
    check_limit(depth, NESTING_MAX, "levels of nesting")?;
    if let Some(text) = field(lua, value, "err")? {
        return Ok(Reply::Error(text));
    }
    if let Some(text) = field(lua, value, "ok")? {
        return Ok(Reply::Status(text.into()));
    }
    Ok(match value {
        Lua::Nil | Lua::Boolean(false) | Lua::Closure(_) | Lua::Builtin(_) | Lua::Lacking(_) => {
            Reply::Null
        }
        Lua::Boolean(true) => Reply::Integer(1),
        Lua::Number(number) => Reply::Integer(*number as i64),
        Lua::String(bytes) => Reply::Bulk(bytes.clone()),
        Lua::Table(_) | Lua::Library(_) => {
            for name in ["double", "map", "set", "big_number", "verbatim_string"] {
                if lua.index(value, &Lua::text(name))? != Lua::Nil {
                    return Err(Error::lacking(format!(
                        "the field '{name}' in the reply of a script"
                    )));
                }
            }
            let mut items = Vec::new();
            loop {
                match lua.index(value, &Lua::count(items.len() + 1))? {
                    Lua::Nil => break Reply::Array(items),
                    item => items.push(to_reply(lua, &item, depth + 1)?),
                }
            }
        }
    })
}
