//! The values of a script, with the operators and conversions of Lua 5.1.
//!
//! A table or closure is a position in a list of the interpreter, which frees all of them when the run ends. So cycles
//! leak nothing, and no value depends on an address.

use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
};

use bytes::Bytes;

use super::library::{Builtin, Library};
use crate::{
    error::{Error, Result},
    number::{format_number, parse_number},
};

/// Significant digits of a number in a string.
pub const STRING_DIGITS: i32 = 14;

#[derive(Debug, Clone, Default, PartialEq)]
pub enum Lua {
    #[default]
    Nil,
    Boolean(bool),
    Number(f64),
    String(Bytes),
    Table(usize),
    Closure(usize),
    Builtin(&'static Builtin),
    Library(&'static Library),
    /// The name of a function that only Redis has.
    Lacking(&'static str),
}

/// Tables refuse NaN as a key.
impl Eq for Lua {}

impl Hash for Lua {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            // adding 0 turns -0 into 0, which it equals
            Self::Number(number) => (number + 0.0).to_bits().hash(state),
            Self::String(bytes) => bytes.hash(state),
            Self::Table(at) | Self::Closure(at) => at.hash(state),
            Self::Nil
            | Self::Boolean(_)
            | Self::Builtin(_)
            | Self::Library(_)
            | Self::Lacking(_) => {}
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Operator {
    Concat,
    Equal,
    Unequal,
    Order(fn(Ordering) -> bool),
    Arithmetic(fn(f64, f64) -> f64),
}

impl Operator {
    pub fn of(text: &[u8]) -> Option<Self> {
        Some(match text {
            b".." => Self::Concat,
            b"==" => Self::Equal,
            b"~=" => Self::Unequal,
            b"<" => Self::Order(Ordering::is_lt),
            b"<=" => Self::Order(Ordering::is_le),
            b">" => Self::Order(Ordering::is_gt),
            b">=" => Self::Order(Ordering::is_ge),
            b"+" => Self::Arithmetic(|a, b| a + b),
            b"-" => Self::Arithmetic(|a, b| a - b),
            b"*" => Self::Arithmetic(|a, b| a * b),
            b"/" => Self::Arithmetic(|a, b| a / b),
            b"%" => Self::Arithmetic(|a, b| a - (a / b).floor() * b),
            b"^" => Self::Arithmetic(f64::powf),
            _ => return None,
        })
    }

    pub fn apply(self, left: &Lua, right: &Lua) -> Result<Lua> {
        Ok(match self {
            Self::Concat => {
                let text = |value: &Lua| value.text_operand("concatenate");
                Lua::String([text(left)?, text(right)?].concat().into())
            }
            Self::Equal => Lua::Boolean(left == right),
            Self::Unequal => Lua::Boolean(left != right),
            Self::Order(holds) => Lua::Boolean(match (left, right) {
                (Lua::Number(a), Lua::Number(b)) => a.partial_cmp(b).is_some_and(holds),
                (Lua::String(a), Lua::String(b)) => holds(a.cmp(b)),
                _ => return Err(right.misuse(&format!("compare a {} with", left.type_name()))),
            }),
            Self::Arithmetic(compute) => Lua::Number(compute(left.operand()?, right.operand()?)),
        })
    }
}

impl Lua {
    pub fn text(text: impl Into<Bytes>) -> Self {
        Self::String(text.into())
    }

    pub fn count(count: usize) -> Self {
        Self::Number(count as f64)
    }

    pub fn is_true(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) | Self::Library(_) => "table",
            Self::Closure(_) | Self::Builtin(_) | Self::Lacking(_) => "function",
        }
    }

    pub fn misuse(&self, action: &str) -> Error {
        Error::invalid(format!(
            "script: attempt to {action} a {} value",
            self.type_name()
        ))
    }

    /// The bytes that an operation may read.
    pub fn size(&self) -> usize {
        match self {
            Self::String(bytes) => bytes.len(),
            _ => 0,
        }
    }

    pub fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::String(text) => parse_number(text),
            _ => None,
        }
    }

    pub fn operand(&self) -> Result<f64> {
        self.to_number()
            .ok_or_else(|| self.misuse("perform arithmetic on"))
    }

    /// `action` names the operation in the error.
    pub fn text_operand(&self, action: &str) -> Result<Bytes> {
        self.to_bytes(STRING_DIGITS)
            .ok_or_else(|| self.misuse(action))
    }

    pub fn to_bytes(&self, digits: i32) -> Option<Bytes> {
        match self {
            Self::String(bytes) => Some(bytes.clone()),
            Self::Number(number) => Some(format_number(*number, digits).into()),
            _ => None,
        }
    }
}
