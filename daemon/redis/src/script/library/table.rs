//! The library `table`.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Arguments, Builtin, Library, Values, position};
use crate::{
    error::Result,
    script::{
        interpreter::{Interpreter, first},
        value::{Lua, Operator},
    },
};

pub static TABLE: Library = Library {
    name: "table",
    functions: &[
        Builtin("concat", concat),
        Builtin("getn", |lua, given| Ok(vec![position(length(lua, given)?)])),
        Builtin("insert", insert),
        Builtin("maxn", largest_key),
        Builtin("remove", remove),
        Builtin("sort", sort),
    ],
    constants: &[],
    lacking: &["foreach", "foreachi", "setn"],
};

fn length(lua: &Interpreter<'_>, given: &Arguments) -> Result<i64> {
    Ok((lua.tables[given.table(0)?].length() as u64).cast_signed())
}

fn between(lua: &mut Interpreter<'_>, table: usize, from: i64, to: i64) -> Values {
    lua.environment
        .count_steps(usize::try_from(to - from + 1).unwrap_or(0))?;
    Ok((from..=to)
        .map(|at| lua.tables[table].get(&position(at)))
        .collect())
}

fn replace(lua: &mut Interpreter<'_>, table: usize, from: i64, items: Vec<Lua>) -> Result<()> {
    let mut items = (from..).zip(items);
    items.try_for_each(|(at, item)| lua.tables[table].set(position(at), item))
}

/// Of the first argument, between the optional positions in the argument `at` and the next.
pub fn items(lua: &mut Interpreter<'_>, given: &Arguments, at: usize) -> Values {
    let from = given.optional(at, Arguments::integer, 1)?;
    let to = given.optional(at + 1, Arguments::integer, length(lua, given)?)?;
    between(lua, given.table(0)?, from, to)
}

fn concat(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let separator = given.optional(1, Arguments::string, Bytes::new())?;
    let mut texts = Vec::new();
    for item in items(lua, given, 2)? {
        lua.environment.count_bytes(item.size() + separator.len())?;
        texts.push(item.text_operand("concatenate")?);
    }
    Ok(vec![Lua::text(texts.join(&separator[..]))])
}

fn insert(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let (table, length) = (given.table(0)?, length(lua, given)?);
    let (at, item) = match given.from(1) {
        [item] => (length + 1, item),
        [_, item] => (given.integer(1)?, item),
        _ => return Err(given.bad(1, "wrong number of arguments")),
    };
    let moved = between(lua, table, at, length)?;
    replace(lua, table, at, [vec![item.clone()], moved].concat())?;
    Ok(Vec::new())
}

fn remove(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let (table, length) = (given.table(0)?, length(lua, given)?);
    let at = given.optional(1, Arguments::integer, length)?;
    if !(1..=length).contains(&at) {
        return Ok(Vec::new());
    }
    let mut moved = between(lua, table, at, length)?;
    let removed = moved.remove(0);
    moved.push(Lua::Nil);
    replace(lua, table, at, moved)?;
    Ok(vec![removed])
}

fn largest_key(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let mut largest = 0.0_f64;
    for entry in lua.tables[given.table(0)?]
        .after(&Lua::Nil)
        .into_iter()
        .flatten()
    {
        lua.environment.count_steps(1)?;
        if let (Lua::Number(key), value) = entry
            && *value != Lua::Nil
        {
            largest = largest.max(key);
        }
    }
    Ok(vec![Lua::Number(largest)])
}

fn sort(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let table = given.table(0)?;
    let items = between(lua, table, 1, length(lua, given)?)?;
    let sorted = merge_sort(lua, items, given.get(1))?;
    replace(lua, table, 1, sorted).map(|()| Vec::new())
}

/// Unlike the sorts of the standard library, it takes a comparison that can fail or contradict itself.
fn merge_sort(lua: &mut Interpreter<'_>, mut items: Vec<Lua>, is_less: &Lua) -> Values {
    if items.len() < 2 {
        return Ok(items);
    }
    let second = items.split_off(items.len() / 2);
    let mut sorted = |half| lua.nested(|lua| merge_sort(lua, half, is_less));
    let mut left = sorted(items)?.into_iter().peekable();
    let mut right = sorted(second)?.into_iter().peekable();
    let mut sorted = Vec::new();
    while let (Some(a), Some(b)) = (left.peek(), right.peek()) {
        lua.environment.count_steps(1)?;
        lua.environment.count_bytes(a.size().min(b.size()))?;
        let is_right_first = match is_less {
            Lua::Nil => Operator::Order(Ordering::is_lt).apply(b, a)?,
            function => first(lua.call(function, vec![b.clone(), a.clone()])?),
        };
        sorted.extend(if is_right_first.is_true() {
            right.next()
        } else {
            left.next()
        });
    }
    Ok(sorted.into_iter().chain(left).chain(right).collect())
}
