//! The values of a script, with the operators and conversions of Lua 5.1. Tables cannot be changed.

use std::{cmp::Ordering, sync::Arc};

use bytes::Bytes;

use crate::{
    error::{Error, Result},
    reply::Reply,
};

/// Significant digits of a number in a string.
const CONCAT_DIGITS: i32 = 14;
/// The same for the argument of a command.
pub const ARGUMENT_DIGITS: i32 = 17;

#[derive(Debug, Clone, Default)]
pub enum Lua {
    #[default]
    Nil,
    Boolean(bool),
    Number(f64),
    String(Bytes),
    List(Arc<[Lua]>),
    /// A status or an error, as a table with the field `ok` or `err`.
    Reply(Arc<Reply>),
}

#[derive(Debug, Clone, Copy)]
pub enum Operator {
    Index,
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
            Self::Index => left.index(right)?,
            Self::Concat => {
                let text = |value: &Lua| {
                    value
                        .to_bytes(CONCAT_DIGITS)
                        .ok_or_else(|| value.misuse("concatenate"))
                };
                Lua::String([text(left)?, text(right)?].concat().into())
            }
            Self::Equal => Lua::Boolean(left.equals(right)),
            Self::Unequal => Lua::Boolean(!left.equals(right)),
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
    pub fn is_true(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::List(_) | Self::Reply(_) => "table",
        }
    }

    pub fn misuse(&self, action: &str) -> Error {
        Error::invalid(format!(
            "script: attempt to {action} a {} value",
            self.type_name()
        ))
    }

    fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nil, Self::Nil) => true,
            (Self::Boolean(a), Self::Boolean(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a.eq(b),
            (Self::String(a), Self::String(b)) => a == b,
            (Self::List(a), Self::List(b)) => Arc::ptr_eq(a, b),
            (Self::Reply(a), Self::Reply(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    fn index(&self, index: &Self) -> Result<Self> {
        Ok(match (self, index) {
            (Self::List(items), Self::Number(at)) if at.fract() == 0.0 && *at >= 1.0 => {
                let item = usize::try_from(*at as i64)
                    .ok()
                    .and_then(|at| items.get(at - 1));
                item.cloned().unwrap_or_default()
            }
            (Self::Reply(reply), Self::String(field)) => match (&**reply, &field[..]) {
                (Reply::Status(text), b"ok") => Self::String(Bytes::from(*text)),
                (Reply::Error(text), b"err") => Self::String(text.clone().into()),
                _ => Self::Nil,
            },
            (Self::List(_) | Self::Reply(_) | Self::String(_), _) => Self::Nil,
            _ => return Err(self.misuse("index")),
        })
    }

    pub fn length(&self) -> Result<usize> {
        match self {
            Self::String(bytes) => Ok(bytes.len()),
            Self::List(items) => Ok(items
                .iter()
                .rposition(|item| !matches!(item, Self::Nil))
                .map_or(0, |last| last + 1)),
            Self::Reply(_) => Ok(0),
            _ => Err(self.misuse("get length of")),
        }
    }

    /// Those of a table, up to the first `nil`.
    pub fn items(&self) -> Result<impl Iterator<Item = &Self>> {
        let items: &[Self] = match self {
            Self::List(items) => items,
            Self::Reply(_) => &[],
            _ => return Err(self.misuse("iterate over")),
        };
        Ok(items.iter().take_while(|item| !matches!(item, Self::Nil)))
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

    pub fn to_bytes(&self, digits: i32) -> Option<Bytes> {
        match self {
            Self::String(bytes) => Some(bytes.clone()),
            Self::Number(number) => Some(format_number(*number, digits).into()),
            _ => None,
        }
    }
}

impl From<Reply> for Lua {
    fn from(reply: Reply) -> Self {
        match reply {
            Reply::Integer(number) => Self::Number(number as f64),
            Reply::Bulk(bytes) => Self::String(bytes),
            Reply::Null => Self::Boolean(false),
            Reply::Array(items) => Self::List(items.into_iter().map(Self::from).collect()),
            other => Self::Reply(Arc::new(other)),
        }
    }
}

pub fn parse_number(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text.trim_ascii()).ok()?;
    match text.split_once(['x', 'X']) {
        Some((zero @ ("0" | "+0" | "-0"), hex)) if !hex.starts_with('+') => {
            let magnitude = u128::from_str_radix(hex, 16).ok()? as f64;
            Some(if zero == "-0" { -magnitude } else { magnitude })
        }
        _ => text.parse().ok(),
    }
}

/// As `%g` of C does with this precision.
fn format_number(number: f64, digits: i32) -> String {
    let decimals = |exponent: i32| (digits - 1 - exponent).unsigned_abs() as usize;
    let scientific = format!("{number:.*e}", decimals(0));
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..digits).contains(&exponent) {
        without_trailing_zeros(&format!("{number:.*}", decimals(exponent))).to_owned()
    } else {
        format!("{}e{exponent:+03}", without_trailing_zeros(mantissa))
    }
}

fn without_trailing_zeros(decimal: &str) -> &str {
    if decimal.contains('.') {
        decimal.trim_end_matches('0').trim_end_matches('.')
    } else {
        decimal
    }
}
