//! The global functions.

use super::{Arguments, Builtin, Library, Values, position, redis::error_of, table::items};
use crate::{
    error::{Error, Result},
    script::{
        interpreter::Interpreter,
        value::{Lua, STRING_DIGITS},
    },
};

pub static BASE: Library = Library {
    name: "_G",
    functions: &[
        Builtin("assert", assert),
        Builtin("error", error),
        Builtin("ipairs", |_, given| iterate(&NEXT_ITEM, given, position(0))),
        Builtin("next", next),
        Builtin("pairs", |_, given| iterate(&NEXT, given, Lua::Nil)),
        Builtin("pcall", protected_call),
        Builtin("select", select),
        Builtin("tonumber", to_number),
        Builtin("tostring", |_, given| Ok(vec![to_string(given.any(0)?)])),
        Builtin("type", |_, given| {
            Ok(vec![Lua::text(given.any(0)?.type_name())])
        }),
        Builtin("unpack", |lua, given| items(lua, given, 1)),
    ],
    constants: &[],
    lacking: &[],
};

static NEXT: Builtin = Builtin("next", next);
static NEXT_ITEM: Builtin = Builtin("ipairs", |lua, given| {
    let at = position(given.integer(1)? + 1);
    Ok(match lua.tables[given.table(0)?].get(&at) {
        Lua::Nil => Vec::new(),
        item => vec![at, item],
    })
});

fn iterate(next: &'static Builtin, given: &Arguments, start: Lua) -> Values {
    Ok(vec![Lua::Builtin(next), Lua::Table(given.table(0)?), start])
}

fn next(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let entries = lua.tables[given.table(0)?].after(given.get(1));
    for (key, value) in entries.ok_or_else(|| given.bad(1, "invalid key"))? {
        lua.environment.count_steps(1)?;
        if *value != Lua::Nil {
            return Ok(vec![key, value.clone()]);
        }
    }
    Ok(vec![Lua::Nil])
}

fn raised(lua: &mut Interpreter<'_>, value: &Lua) -> Error {
    if let Some(error) = error_of(lua, value) {
        return error;
    }
    lua.raised = Some(value.clone());
    let text = to_string(value).to_bytes(STRING_DIGITS).unwrap_or_default();
    Error::invalid(String::from_utf8_lossy(&text))
}

fn error(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let level = given.optional(1, Arguments::integer, 1)?;
    Err(match given.get(0) {
        // Lua makes a message of it
        number @ Lua::Number(_) if level > 0 => raised(lua, &to_string(number)),
        value => raised(lua, value),
    })
}

fn assert(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    if given.any(0)?.is_true() {
        return Ok(given.values.clone());
    }
    let why = given.optional(1, Arguments::string, "assertion failed!".into())?;
    Err(raised(lua, &Lua::String(why)))
}

/// It catches no limit and no missing function, because those must discard the script's effects.
fn protected_call(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    match lua.call(given.any(0)?, given.from(1).to_vec()) {
        Ok(values) => Ok([vec![Lua::Boolean(true)], values].concat()),
        Err(Error::Invalid(why)) => Ok(vec![
            Lua::Boolean(false),
            lua.raised.take().unwrap_or_else(|| Lua::text(why)),
        ]),
        Err(refusal) => Err(refusal),
    }
}

fn select(_: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let count = given.from(1).len();
    if *given.get(0) == Lua::text("#") {
        return Ok(vec![Lua::count(count)]);
    }
    let from = match given.integer(0)? as isize {
        from @ ..0 => (count + 1).checked_add_signed(from),
        from => Some(from.unsigned_abs()),
    };
    let from = from.filter(|from| *from > 0);
    Ok(given
        .from(from.ok_or_else(|| given.bad(0, "index out of range"))?)
        .to_vec())
}

fn to_number(_: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let number: Result<_> = match given.optional(1, Arguments::integer, 10)? {
        10 => Ok(given.any(0)?.to_number()),
        base @ 2..=36 => {
            let (text, base) = (given.string(0)?, base.unsigned_abs());
            let digits = match text.trim_ascii() {
                [b'0', b'x' | b'X', digits @ ..] if base == 16 => digits,
                digits => digits,
            };
            // C saturates too
            let append = |number: u64, digit: &u8| {
                let digit = char::from(*digit).to_digit(base as u32)?;
                Some(number.saturating_mul(base).saturating_add(digit.into()))
            };
            let number = digits
                .iter()
                .try_fold(0, append)
                .filter(|_| !digits.is_empty());
            Ok(number.map(|number| number as f64))
        }
        _ => Err(given.bad(1, "base out of range")),
    };
    Ok(vec![number?.map_or(Lua::Nil, Lua::Number)])
}

fn to_string(value: &Lua) -> Lua {
    match (value, value.to_bytes(STRING_DIGITS)) {
        (_, Some(text)) => Lua::String(text),
        (Lua::Nil, _) => Lua::text("nil"),
        (Lua::Boolean(truth), _) => Lua::text(truth.to_string()),
        (Lua::Table(at) | Lua::Closure(at), _) => {
            Lua::text(format!("{}: {at:#010x}", value.type_name()))
        }
        _ => Lua::text(format!("{}: builtin", value.type_name())),
    }
}
