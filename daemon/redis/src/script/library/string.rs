//! The library `string`.

use bytes::Bytes;

use super::{
    Arguments, Builtin, Library, Values,
    format::format,
    pattern::{Found, Pattern},
};
use crate::{
    error::{Error, Result},
    script::{
        interpreter::{Closure, Interpreter, first},
        value::Lua,
    },
};

pub static STRING: Library = Library {
    name: "string",
    functions: &[
        Builtin("byte", |lua, given| {
            let from = given.optional(1, Arguments::integer, 1)?;
            let bytes = part(
                &given.string(0)?,
                from,
                given.optional(2, Arguments::integer, from)?,
            );
            lua.environment.count_steps(bytes.len())?;
            Ok(bytes
                .iter()
                .map(|byte| Lua::Number(f64::from(*byte)))
                .collect())
        }),
        Builtin("char", |_, given| {
            let byte =
                |at| u8::try_from(given.integer(at)?).map_err(|_| given.bad(at, "invalid value"));
            text(
                (0..given.values.len())
                    .map(byte)
                    .collect::<Result<Vec<_>>>()?,
            )
        }),
        Builtin("find", |lua, given| find(lua, given, true)),
        Builtin("format", format),
        Builtin("gmatch", match_all),
        Builtin("gsub", substitute),
        Builtin("len", |_, given| {
            Ok(vec![Lua::count(given.string(0)?.len())])
        }),
        Builtin("lower", |_, given| {
            text(given.string(0)?.to_ascii_lowercase())
        }),
        Builtin("match", |lua, given| find(lua, given, false)),
        Builtin("rep", |lua, given| {
            let (unit, times) = (
                given.string(0)?,
                usize::try_from(given.integer(1)?).unwrap_or(0),
            );
            lua.environment
                .count_bytes(unit.len().saturating_mul(times))?;
            text(unit.repeat(times))
        }),
        Builtin("reverse", |_, given| {
            text(given.string(0)?.iter().rev().copied().collect::<Vec<_>>())
        }),
        Builtin("sub", |_, given| {
            text(part(
                &given.string(0)?,
                given.integer(1)?,
                given.optional(2, Arguments::integer, -1)?,
            ))
        }),
        Builtin("upper", |_, given| {
            text(given.string(0)?.to_ascii_uppercase())
        }),
    ],
    constants: &[],
    lacking: &["dump", "gfind"],
};

#[expect(clippy::unnecessary_wraps, reason = "the result of a builtin")]
fn text(bytes: impl Into<Bytes>) -> Values {
    Ok(vec![Lua::text(bytes)])
}

/// The number of bytes up to this position, which counts from the end if it is negative.
fn up_to(position: i64, length: usize) -> usize {
    match usize::try_from(position) {
        Ok(position) => position,
        Err(_) => (length + 1).saturating_add_signed(position as isize),
    }
}

fn part(string: &Bytes, from: i64, to: i64) -> Bytes {
    let end = up_to(to, string.len()).min(string.len());
    string.slice(up_to(from, string.len()).saturating_sub(1).min(end)..end)
}

/// `find` returns the positions before the captures, and `match` only those.
fn find(lua: &mut Interpreter<'_>, given: &Arguments, has_positions: bool) -> Values {
    let (subject, pattern) = (given.string(0)?, given.string(1)?);
    let start = up_to(given.optional(2, Arguments::integer, 1)?, subject.len());
    let start = start.saturating_sub(1).min(subject.len());
    let is_plain =
        given.get(3).is_true() || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let found = if has_positions && is_plain {
        memchr::memmem::find(&subject[start..], &pattern).map(|at| Found {
            range: start + at..start + at + pattern.len(),
            captures: Vec::new(),
        })
    } else {
        Pattern::new(&pattern).find(&subject, start, lua.environment)?
    };
    Ok(match found {
        None => vec![Lua::Nil],
        Some(Found { range, captures }) if has_positions => [
            vec![Lua::count(range.start + 1), Lua::count(range.end)],
            captures,
        ]
        .concat(),
        Some(found) => found.values(&subject),
    })
}

fn match_all(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let (subject, pattern) = (given.string(0)?, given.string(1)?);
    let all = Pattern::unanchored(&pattern).find_all(&subject, usize::MAX, lua.environment)?;
    let all: Vec<_> = all.iter().map(|found| found.values(&subject)).collect();
    Ok(vec![lua.new_closure(Closure::Iterator(all.into_iter()))])
}

fn substitute(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let (subject, pattern) = (given.string(0)?, given.string(1)?);
    let most = usize::try_from(given.optional(3, Arguments::integer, i64::MAX)?).unwrap_or(0);
    let template = match given.get(2) {
        Lua::Table(_) | Lua::Closure(_) | Lua::Builtin(_) | Lua::Lacking(_) => None,
        _ => Some(given.string(2)?),
    };
    let all = Pattern::new(&pattern).find_all(&subject, most, lua.environment)?;
    let (mut result, mut copied) = (Vec::new(), 0);
    for found in &all {
        let (whole, values) = (
            Lua::String(subject.slice(found.range.clone())),
            found.values(&subject),
        );
        let parts = match (&template, given.get(2)) {
            (Some(template), _) => expand(lua, template, &whole, &values)?,
            (_, table @ Lua::Table(_)) => vec![lua.index(table, &values[0])?],
            (_, function) => vec![first(lua.call(function, values)?)],
        };
        result.extend_from_slice(&subject[copied..found.range.start]);
        copied = found.range.end;
        for part in &parts {
            let part = if part.is_true() { part } else { &whole };
            lua.environment.count_bytes(part.size())?;
            result.extend(part.text_operand("substitute")?);
        }
    }
    result.extend_from_slice(&subject[copied..]);
    Ok(vec![Lua::text(result), Lua::count(all.len())])
}

/// The parts of a replacement, in which `%0` is the whole match, and `%1` to `%9` are its captures.
fn expand(lua: &mut Interpreter<'_>, template: &Bytes, whole: &Lua, captures: &[Lua]) -> Values {
    let (mut parts, mut rest) = (Vec::new(), template.clone());
    while let Some(at) = memchr::memchr(b'%', &rest).filter(|at| at + 1 < rest.len()) {
        lua.environment.count_steps(1)?;
        parts.push(Lua::String(rest.split_to(at)));
        let escape = rest.split_to(2);
        parts.push(match escape[1] {
            b'0' => whole.clone(),
            digit @ b'1'..=b'9' => (captures.get(usize::from(digit - b'1')).cloned())
                .ok_or_else(|| Error::invalid("script: invalid capture index"))?,
            _ => Lua::String(escape.slice(1..)),
        });
    }
    parts.push(Lua::String(rest));
    Ok(parts)
}
