//! The functions that a script may call. Those of one library are a table in its module.
//!
//! The bytes of all arguments count as read. A function counts what it does beyond that before it does it.

mod base;
mod format;
mod math;
mod pattern;
mod redis;
mod string;
mod table;

use bytes::Bytes;

pub use self::{redis::to_reply, string::STRING};
use super::{
    interpreter::Interpreter,
    value::{Lua, STRING_DIGITS},
};
use crate::error::{Error, Result};

type Values = Result<Vec<Lua>>;
type Constant = (&'static str, fn() -> Lua);

/// A name and its function.
#[derive(Debug)]
pub struct Builtin(&'static str, fn(&mut Interpreter<'_>, &Arguments) -> Values);

#[derive(Debug)]
pub struct Library {
    name: &'static str,
    functions: &'static [Builtin],
    constants: &'static [Constant],
    /// Functions of Redis that exist here too, so that a script takes the same path, but that refuse each call.
    lacking: &'static [&'static str],
}

pub fn global(name: &[u8]) -> Option<Lua> {
    let mut libraries = [&math::MATH, &redis::REDIS, &STRING, &table::TABLE].into_iter();
    let library = libraries.find(|library| library.name.as_bytes() == name);
    library.map(Lua::Library).or_else(|| base::BASE.get(name))
}

impl Library {
    pub fn get(&self, name: &[u8]) -> Option<Lua> {
        let function = self.functions.iter().find(|f| f.0.as_bytes() == name);
        let constant = || self.constants.iter().find(|c| c.0.as_bytes() == name);
        let lacking = || self.lacking.iter().find(|known| known.as_bytes() == name);
        (function.map(Lua::Builtin))
            .or_else(|| constant().map(|c| c.1()))
            .or_else(|| lacking().map(|name| Lua::Lacking(name)))
    }
}

impl Builtin {
    pub fn call(&self, interpreter: &mut Interpreter<'_>, values: Vec<Lua>) -> Values {
        interpreter
            .environment
            .count_bytes(values.iter().map(Lua::size).sum())?;
        let function = self.0;
        self.1(interpreter, &Arguments { function, values })
    }
}

/// Each builtin and library exists once, so its address identifies it.
impl PartialEq for Builtin {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl PartialEq for Library {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// Of one call. The first has the position 0.
pub struct Arguments {
    function: &'static str,
    values: Vec<Lua>,
}

impl Arguments {
    fn get(&self, at: usize) -> &Lua {
        self.values.get(at).unwrap_or(&Lua::Nil)
    }

    fn from(&self, at: usize) -> &[Lua] {
        self.values.get(at..).unwrap_or_default()
    }

    fn bad(&self, at: usize, why: &str) -> Error {
        let (number, function) = (at + 1, self.function);
        Error::invalid(format!(
            "script: bad argument #{number} to '{function}' ({why})"
        ))
    }

    /// It may be `nil`, but not absent.
    fn any(&self, at: usize) -> Result<&Lua> {
        self.values
            .get(at)
            .ok_or_else(|| self.bad(at, "value expected"))
    }

    fn number(&self, at: usize) -> Result<f64> {
        self.get(at)
            .to_number()
            .ok_or_else(|| self.bad(at, "number expected"))
    }

    /// Within 32 bits, so that sums of positions cannot overflow.
    fn integer(&self, at: usize) -> Result<i64> {
        self.number(at).map(|number| i64::from(number as i32))
    }

    fn string(&self, at: usize) -> Result<Bytes> {
        let string = self.get(at).to_bytes(STRING_DIGITS);
        string.ok_or_else(|| self.bad(at, "string expected"))
    }

    fn table(&self, at: usize) -> Result<usize> {
        match self.get(at) {
            Lua::Table(table) => Ok(*table),
            _ => Err(self.bad(at, "table expected")),
        }
    }

    fn optional<T>(
        &self,
        at: usize,
        convert: fn(&Self, usize) -> Result<T>,
        default: T,
    ) -> Result<T> {
        match self.get(at) {
            Lua::Nil => Ok(default),
            _ => convert(self, at),
        }
    }
}

fn position(number: i64) -> Lua {
    Lua::Number(number as f64)
}
