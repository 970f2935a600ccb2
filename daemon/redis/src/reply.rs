//! Replies, and their encoding in RESP2 and RESP3.

use std::{borrow::Cow, fmt::Display, io::Write};

use bytes::Bytes;

use crate::{
    error::Refusal,
    number::{EXACT_DIGITS, format_number},
};

/// By [`Reply::size`].
pub const REPLY_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Resp2 = 2,
    Resp3 = 3,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Status(Cow<'static, str>),
    /// Its first word is the code.
    Error(String),
    /// An error that Redis would not have returned, so the operator has to learn of it.
    Unsupported(Box<Refusal>),
    Integer(i64),
    Double(f64),
    Bulk(Bytes),
    Null,
    /// Of a transaction whose watched key has changed.
    NullArray,
    Array(Vec<Reply>),
    /// Names and values in turn.
    Map(Vec<Reply>),
    /// Members and scores in turn. RESP3 has an array for each pair.
    Pairs(Vec<Reply>),
}

impl Reply {
    pub const OK: Self = Self::status("OK");

    pub const fn status(text: &'static str) -> Self {
        Self::Status(Cow::Borrowed(text))
    }

    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(text.into().into())
    }

    pub fn array(items: impl IntoIterator<Item = Self>) -> Self {
        Self::Array(items.into_iter().collect())
    }

    pub fn count(count: impl Into<usize>) -> Self {
        Self::Integer((count.into() as u64).cast_signed())
    }

    /// About the bytes that it takes, in memory or encoded.
    pub fn size(&self) -> usize {
        let content = match self {
            Self::Bulk(bytes) => bytes.len(),
            Self::Status(text) => text.len(),
            Self::Error(text) => text.len(),
            Self::Unsupported(refusal) => refusal.text.len(),
            Self::Array(items) | Self::Map(items) | Self::Pairs(items) => {
                items.iter().map(Self::size).sum()
            }
            Self::Integer(_) | Self::Double(_) | Self::Null | Self::NullArray => 0,
        };
        size_of::<Self>() + content
    }

    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        use Protocol::{Resp2, Resp3};
        let mut aggregate = |kind, count, items: &[Self]| {
            line(out, kind, count);
            for item in items {
                item.encode(protocol, out);
            }
        };
        // a line break from a client's input would begin another reply
        let one_line = |text: &str| text.replace(char::is_control, " ");
        match (self, protocol) {
            (Self::Status(Cow::Borrowed(text)), _) => line(out, '+', text),
            (Self::Status(text), _) => line(out, '+', one_line(text)),
            (Self::Error(text), _) => line(out, '-', one_line(text)),
            (Self::Unsupported(refusal), _) => line(out, '-', one_line(&refusal.text)),
            (Self::Integer(number), _) => line(out, ':', number),
            (Self::Double(number), Resp2) => {
                bulk(out, format_number(*number, EXACT_DIGITS).as_bytes());
            }
            (Self::Double(number), Resp3) => line(out, ',', format_number(*number, EXACT_DIGITS)),
            (Self::Bulk(bytes), _) => bulk(out, bytes),
            (Self::Null, Resp2) => line(out, '$', -1),
            (Self::NullArray, Resp2) => line(out, '*', -1),
            (Self::Null | Self::NullArray, Resp3) => line(out, '_', ""),
            (Self::Array(items), _) | (Self::Map(items) | Self::Pairs(items), Resp2) => {
                aggregate('*', items.len(), items);
            }
            (Self::Map(items), Resp3) => aggregate('%', items.len() / 2, items),
            (Self::Pairs(items), Resp3) => {
                aggregate('*', items.len() / 2, &[]);
                for pair in items.chunks(2) {
                    aggregate('*', 2, pair);
                }
            }
        }
    }
}

fn line(out: &mut Vec<u8>, kind: char, content: impl Display) {
    // writing to memory cannot fail
    let _ = write!(out, "{kind}{content}\r\n");
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    line(out, '$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}
