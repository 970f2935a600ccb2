//! Why a command fails, and what that means for its transaction or script.

use std::{borrow::Cow, fmt::Display};

use crate::reply::Reply;

/// An error repeats so many bytes of a client's word.
const SHOWN_BYTES_MAX: usize = 64;

/// Each has the text of its reply. Where Redis has the same error, it is Redis's text, because libraries match it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// Only this command fails.
    Invalid(String),
    /// Outside the table or beyond a limit: the whole transaction or script changes nothing.
    Unsupported(Box<Refusal>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub text: String,
    /// For the operator, and the same for each refusal of its kind: `LPUSH`. `None` for a command that libraries only
    /// try.
    pub lacks: Option<String>,
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub fn invalid(why: impl Display) -> Self {
        Self::Invalid(format!("ERR {why}"))
    }

    pub fn unsupported(lacks: impl Display, why: impl Display) -> Self {
        let (text, lacks) = (format!("ERR {why}"), Some(lacks.to_string()));
        Self::Unsupported(Box::new(Refusal { text, lacks }))
    }

    pub fn lacking(what: impl Display) -> Self {
        Self::unsupported(&what, format!("ringd does not support {what}"))
    }

    pub fn syntax() -> Self {
        Self::invalid("syntax error")
    }

    pub fn wrong_type() -> Self {
        Self::Invalid("WRONGTYPE Operation against a key holding the wrong kind of value".into())
    }

    pub fn arity(command: &str) -> Self {
        let command = command.to_ascii_lowercase();
        Self::invalid(format!("wrong number of arguments for '{command}' command"))
    }

    /// The reply of a command within a transaction or script, unless the error ends that.
    pub fn into_reply(self) -> Result<Reply> {
        match self {
            Self::Invalid(text) => Ok(Reply::Error(text)),
            Self::Unsupported(_) => Err(self),
        }
    }

    pub fn second_key() -> Self {
        Self::lacking("more than one key in a transaction or script")
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(text) => Self::Error(text),
            Error::Unsupported(refusal) => Self::Unsupported(refusal),
        }
    }
}

/// The beginning of a client's word, for a message.
pub fn shown(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)])
}
