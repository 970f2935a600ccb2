//! What a key must hold for a `SET` or `DELEX` to take effect.

use bytes::Bytes;

use crate::{
    environment::Environment,
    error::{Error, Result},
};

#[derive(Debug, Clone)]
pub enum Condition {
    Absent,
    Present,
    Equal(Bytes),
    /// Also holds for a key without a value.
    Different(Bytes),
}

impl Condition {
    /// `None` if `option` is no comparison of the command `name`.
    pub fn comparison(name: &str, option: &str, value: &Bytes) -> Result<Option<Self>> {
        match option {
            "IFEQ" => Ok(Some(Self::Equal(value.clone()))),
            "IFNE" => Ok(Some(Self::Different(value.clone()))),
            "IFDEQ" | "IFDNE" => Err(Error::lacking(format!("the option {option} of {name}"))),
            _ => Ok(None),
        }
    }

    /// A comparison fails for a hash or sorted set.
    pub fn holds(&self, environment: &Environment) -> Result<bool> {
        Ok(match self {
            Self::Absent => environment.entry.is_none(),
            Self::Present => environment.entry.is_some(),
            Self::Equal(value) => environment.string()? == Some(value),
            Self::Different(value) => environment.string()? != Some(value),
        })
    }
}
