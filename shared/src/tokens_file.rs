//! The tokens file, which nodes read and the console extends: a table for each token, with its hash and its permissions.

use std::collections::HashMap;

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use thiserror::Error;
use toml::{Table, Value, value::Datetime};

pub use crate::rights::Rights;
use crate::summary::{fingerprint, set};

/// Far more than a cluster has clients.
const TOKENS_MAX: usize = 10_000;
const NAME_MAX: usize = 64;
/// The summary of more tokens names none of them, as it is part of every status.
pub const NAMED_MAX: usize = 32;
/// Each token begins with it, so that people and scanners recognise one.
pub const PREFIX: &str = "ringmaster_";

/// No message shows any of the file but names of clients: a token may be in the wrong place.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum TokensError {
    #[error("line {0} is not valid TOML")]
    Syntax(usize),
    #[error("it has no token: `ringmaster token create` adds one")]
    Empty,
    #[error("it has more than {TOKENS_MAX} tokens")]
    TooMany,
    #[error(
        "the name of a client is 1 to {NAME_MAX} letters, digits, '-', '_' or '.', and not its token"
    )]
    Name,
    #[error("[{name}]: {why}")]
    Table { name: String, why: &'static str },
    #[error("{0} and {1} have the same token")]
    Twice(String, String),
}

/// SHA-256 of a token.
pub type Hash = [u8; 32];

/// The content of one table.
#[derive(Debug)]
pub struct Entry {
    pub name: String,
    pub hash: Hash,
    pub rights: Rights,
    /// The first moment at which it is not valid.
    pub expires: Option<Timestamp>,
}

impl Entry {
    /// Of its hash, its rights and its expiry.
    pub fn fingerprint(&self) -> String {
        let expires = self.expires.map(|end| end.as_second().to_string());
        let mut parts = vec![self.hash.to_vec(), expires.unwrap_or_default().into_bytes()];
        parts.extend(self.rights.canonical().into_iter().map(String::into_bytes));
        // the lengths keep the parts apart
        let framed = parts.iter().flat_map(|part| {
            let length = (part.len() as u64).to_be_bytes();
            length.into_iter().chain(part.iter().copied())
        });
        fingerprint(&framed.collect::<Vec<_>>())
    }
}

/// `uniform.tokens` of a node with these tokens: equal for files that allow the same, however they are written.
///
/// It shows no token and no hash of one.
pub fn summary(entries: &[Entry]) -> String {
    let named = |entry: &Entry| format!("{}:{}", entry.name, entry.fingerprint());
    let summary = set(entries.iter().map(named));
    if entries.len() > NAMED_MAX {
        return format!("*:{}", fingerprint(summary.as_bytes()));
    }
    summary
}

/// The tables of a file, unchecked.
pub fn tables(text: &str) -> Result<Table, TokensError> {
    text.parse().map_err(|e: toml::de::Error| {
        let before = e.span().and_then(|span| text.get(..span.start));
        TokensError::Syntax(before.unwrap_or_default().matches('\n').count() + 1)
    })
}

/// The tokens of a file. It may have none.
pub fn parse(text: &str) -> Result<Vec<Entry>, TokensError> {
    let tables = tables(text)?;
    if tables.len() > TOKENS_MAX {
        return Err(TokensError::TooMany);
    }
    let (mut entries, mut names) = (Vec::new(), HashMap::new());
    for (name, table) in tables {
        if !is_name(&name) {
            return Err(TokensError::Name);
        }
        let entry = entry(&name, table).map_err(|why| TokensError::Table { name, why })?;
        if let Some(other) = names.insert(entry.hash, entry.name.clone()) {
            return Err(TokensError::Twice(other, entry.name));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn is_name(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=NAME_MAX).contains(&name.len()) && name.chars().all(fits) && !name.starts_with(PREFIX)
}

fn entry(name: &str, table: Value) -> Result<Entry, &'static str> {
    let Value::Table(table) = table else {
        return Err("it has to be a table");
    };
    let (mut sha256, mut rights, mut expires) = (None, Rights::default(), None);
    for (key, value) in table {
        match key.as_str() {
            "sha256" => {
                let hash = value.as_str().and_then(hash);
                sha256 = Some(hash.ok_or("sha256 has to be 64 hexadecimal digits")?);
            }
            "operate" => {
                rights.operate = value.as_bool().ok_or("operate has to be true or false")?;
            }
            "read" => {
                rights.read = prefixes(&value).ok_or("read has to be a list of prefixes")?;
            }
            "write" => {
                rights.write = prefixes(&value).ok_or("write has to be a list of prefixes")?;
            }
            "expires" => {
                let end = value.as_datetime().and_then(end_of_day);
                expires = Some(end.ok_or("expires has to be a date, such as 2027-06-30")?);
            }
            _ => return Err("it may have only sha256, operate, read, write and expires"),
        }
    }
    Ok(Entry {
        name: name.to_owned(),
        hash: sha256.ok_or("sha256 is missing")?,
        rights,
        expires,
    })
}

fn hash(text: &str) -> Option<Hash> {
    let mut hash = Hash::default();
    if text.len() != 2 * hash.len() || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
    }
    Some(hash)
}

fn prefixes(value: &Value) -> Option<Vec<String>> {
    let text = |prefix: &Value| prefix.as_str().map(str::to_owned);
    value.as_array()?.iter().map(text).collect()
}

/// Midnight (UTC) after the day.
fn end_of_day(day: &Datetime) -> Option<Timestamp> {
    let (Some(date), None, None) = (day.date, day.time, day.offset) else {
        return None;
    };
    let year = i16::try_from(date.year).ok()?;
    let date = Date::new(year, date.month.cast_signed(), date.day.cast_signed()).ok()?;
    let midnight = date.tomorrow().ok()?.to_zoned(TimeZone::UTC).ok()?;
    Some(midnight.timestamp())
}
