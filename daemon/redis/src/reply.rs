//! Replies, and their encoding in RESP2 and RESP3.

use std::{fmt::Display, io::Write};

use bytes::Bytes;

/// By [`Reply::size`].
pub const REPLY_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Resp2 = 2,
    Resp3 = 3,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Status(&'static str),
    /// Its first word is the code.
    Error(String),
    Integer(i64),
    Bulk(Bytes),
    Null,
    Array(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
}

impl Reply {
    pub const OK: Self = Self::Status("OK");

    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(text.into().into())
    }

    /// About the bytes that it takes, in memory or encoded.
    pub fn size(&self) -> usize {
        let content = match self {
            Self::Bulk(bytes) => bytes.len(),
            Self::Error(text) => text.len(),
            Self::Array(items) => items.iter().map(Self::size).sum(),
            Self::Map(fields) => fields.iter().map(|(_, value)| value.size()).sum(),
            Self::Status(_) | Self::Integer(_) | Self::Null => 0,
        };
        size_of::<Self>() + content
    }

    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        match (self, protocol) {
            (Self::Status(text), _) => line(out, '+', text),
            // a line break from a client's input would begin another reply
            (Self::Error(text), _) => line(out, '-', text.replace(char::is_control, " ")),
            (Self::Integer(number), _) => line(out, ':', number),
            (Self::Bulk(bytes), _) => bulk(out, bytes),
            (Self::Null, Protocol::Resp2) => line(out, '$', -1),
            (Self::Null, Protocol::Resp3) => line(out, '_', ""),
            (Self::Array(items), _) => {
                line(out, '*', items.len());
                for item in items {
                    item.encode(protocol, out);
                }
            }
            (Self::Map(fields), _) => {
                match protocol {
                    Protocol::Resp2 => line(out, '*', 2 * fields.len()),
                    Protocol::Resp3 => line(out, '%', fields.len()),
                }
                for (name, value) in fields {
                    bulk(out, name.as_bytes());
                    value.encode(protocol, out);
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
