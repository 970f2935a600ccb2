//! The arguments of `SCAN`, `KEYS` and `DBSIZE`, their pages, and their glob patterns. A match takes one step for each
//! byte of the key.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use ringmaster_shared::{
    database::RESERVED_PREFIX, id::PartitionId, key::KEY_MAX_BYTES, version::Value,
};

use crate::{
    entry::type_name,
    error::{Error, Result, shown},
    keyspace::Keyspace,
    number::integer,
    reply::Reply,
    table::keyword,
};

const COUNT_DEFAULT: usize = 10;
/// `COUNT` is a hint, so a larger one is no error.
const COUNT_MAX: i64 = 1000;
/// The keys that `KEYS` and `DBSIZE` may read.
const WHOLE_MAX: usize = 100_000;
/// One bit of a `u128` for each, and one for the end.
const ELEMENTS_MAX: u32 = 127;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Replies {
    Page,
    AllKeys,
    Count,
}

#[derive(Debug)]
pub struct Scan {
    /// The first partition to read.
    pub cursor: PartitionId,
    /// The page should read about so many keys with the prefix.
    count: usize,
    /// That of the database, and then the literal beginning of the pattern.
    pub prefix: String,
    database_bytes: usize,
    /// For the rest of a key.
    rest: Box<Glob>,
    /// In lower case.
    wanted_type: Option<String>,
    replies: Replies,
    keyspace: Keyspace,
}

impl Scan {
    pub(crate) fn parse(name: &str, arguments: &[Bytes], keyspace: Keyspace) -> Result<Self> {
        let (mut cursor, mut pattern, mut count, mut wanted_type) =
            (0, &b"*"[..], usize::MAX, None);
        let replies = match (name, arguments) {
            ("SCAN", [given, options @ ..]) => {
                cursor = shown(given)
                    .parse()
                    .map_err(|_| Error::invalid("invalid cursor"))?;
                count = COUNT_DEFAULT;
                for pair in options.chunks(2) {
                    match (keyword(&pair[0]).as_str(), pair.get(1)) {
                        ("MATCH", Some(given)) => pattern = given,
                        ("COUNT", Some(given)) => match integer(given)? {
                            given @ 1.. => count = given.min(COUNT_MAX).unsigned_abs() as usize,
                            _ => return Err(Error::syntax()),
                        },
                        ("TYPE", Some(given)) => {
                            wanted_type = Some(shown(given).to_ascii_lowercase());
                        }
                        _ => return Err(Error::syntax()),
                    }
                }
                Replies::Page
            }
            (_, [given]) => {
                pattern = given;
                Replies::AllKeys
            }
            _ => Replies::Count,
        };
        let (literal, rest) = split(pattern).ok_or_else(|| {
            Error::unsupported("long or binary patterns", format!(
                "ringd supports only patterns of up to {KEY_MAX_BYTES} bytes of UTF-8, and {ELEMENTS_MAX} after the first wildcard"
            ))
        })?;
        let database = keyspace.prefix()?;
        Ok(Self {
            cursor,
            count,
            database_bytes: database.len(),
            prefix: database + &literal,
            rest: Box::new(rest),
            wanted_type,
            replies,
            keyspace,
        })
    }

    /// The partitions to list next, when those before `next` had `listed` keys; `None` ends the page. A page has whole
    /// partitions of the ring's `count`, and takes twice as many in each step.
    pub fn next_partitions(
        &self,
        next: PartitionId,
        listed: usize,
        count: PartitionId,
    ) -> Option<Range<PartitionId>> {
        let is_open = next < count && listed < self.count;
        is_open.then(|| next..next.saturating_add(next - self.cursor + 1).min(count))
    }

    /// The reply that ends a command which has read too many keys.
    pub fn refusal(&self, listed: usize) -> Option<Reply> {
        (self.replies != Replies::Page && listed > WHOLE_MAX).then(|| {
            Error::lacking(format!("KEYS and DBSIZE on more than {WHOLE_MAX} keys")).into()
        })
    }

    /// The reply for a page that has ended before the partition `next`.
    pub fn reply(&self, keys: Vec<Reply>, next: PartitionId, count: PartitionId) -> Reply {
        let cursor = if next < count { next } else { 0 };
        match self.replies {
            Replies::Page => {
                Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)])
            }
            Replies::AllKeys => Reply::Array(keys),
            Replies::Count => Reply::count(keys.len()),
        }
    }

    /// That of the other databases, if their keys are among those with [`Self::prefix`].
    pub fn hidden_prefix(&self) -> Option<&'static str> {
        let overlaps =
            RESERVED_PREFIX.starts_with(&self.prefix) || self.prefix.starts_with(RESERVED_PREFIX);
        (overlaps && self.keyspace.hides(RESERVED_PREFIX)).then_some(RESERVED_PREFIX)
    }

    pub fn matches(&self, stored: &str) -> bool {
        let rest = stored.strip_prefix(&self.prefix);
        !self.keyspace.hides(stored) && rest.is_some_and(|rest| self.rest.matches(rest.as_bytes()))
    }

    /// Whether the keys that match must also be read, because a listing has no types.
    pub fn needs_values(&self) -> bool {
        self.wanted_type.is_some()
    }

    pub fn wants(&self, value: &Value) -> bool {
        self.wanted_type.as_deref() == Some(type_name(Some(value.value_type())))
    }

    /// The item of the reply for a key that matches.
    pub fn item(&self, stored: &str) -> Reply {
        match self.replies {
            Replies::Count => Reply::Null,
            _ => Reply::text(&stored[self.database_bytes..]),
        }
    }
}

fn split(mut pattern: &[u8]) -> Option<(String, Glob)> {
    if pattern.len() > KEY_MAX_BYTES {
        return None;
    }
    let mut prefix = Vec::new();
    while pattern.first().is_some_and(|byte| !b"*?[".contains(byte)) {
        prefix.extend(literal(&mut pattern));
    }
    String::from_utf8(prefix).ok().zip(Glob::parse(pattern))
}

/// Takes one byte, which may be escaped.
fn literal(pattern: &mut &[u8]) -> Option<u8> {
    let ([b'\\', byte, rest @ ..] | [byte, rest @ ..]) = *pattern else {
        return None;
    };
    *pattern = rest;
    Some(*byte)
}

/// A shift-and automaton: bit n is the state in which n elements have matched.
#[derive(Debug)]
struct Glob {
    /// For each byte, the states that it advances.
    advances: [u128; 256],
    /// The states at a `*`, which every byte keeps.
    stars: u128,
    end: u128,
}

impl Glob {
    fn parse(mut pattern: &[u8]) -> Option<Self> {
        let mut glob = Self {
            advances: [0; 256],
            stars: 0,
            end: 1,
        };
        loop {
            pattern = match pattern {
                [] => return Some(glob),
                [b'*', rest @ ..] => {
                    glob.stars |= glob.end;
                    pattern = rest;
                    continue;
                }
                [b'?', rest @ ..] => {
                    glob.accept(0..=u8::MAX);
                    rest
                }
                [b'[', b'^', class @ ..] => {
                    let rest = glob.accept_class(class);
                    glob.advances = glob.advances.map(|states| states ^ glob.end);
                    rest
                }
                [b'[', class @ ..] => glob.accept_class(class),
                mut rest => {
                    let byte = literal(&mut rest)?;
                    glob.accept(byte..=byte);
                    rest
                }
            };
            glob.end = glob.end.checked_mul(2)?;
        }
    }

    fn accept(&mut self, bytes: RangeInclusive<u8>) {
        for byte in bytes {
            self.advances[usize::from(byte)] |= self.end;
        }
    }

    /// Returns what follows the class.
    fn accept_class<'a>(&mut self, mut class: &'a [u8]) -> &'a [u8] {
        loop {
            let (from, to, rest) = match class {
                [] => return class,
                [b']', rest @ ..] => return rest,
                [from, b'-', to, rest @ ..] if *from != b'\\' => (from, to, rest),
                [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (byte, byte, rest),
            };
            self.accept(*from.min(to)..=*from.max(to));
            class = rest;
        }
    }

    fn matches(&self, text: &[u8]) -> bool {
        let step = |states: u128, byte: &u8| {
            ((states & self.advances[usize::from(*byte)]) << 1) | (states & self.stars)
        };
        text.iter().fold(1, step) & self.end != 0
    }
}
