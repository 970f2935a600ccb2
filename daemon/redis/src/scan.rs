//! The arguments of `SCAN`, its pages, and its glob patterns. A match takes one step for each byte of the key.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use ringmaster_shared::{id::PartitionId, key::KEY_MAX_BYTES};

use crate::{
    error::{Error, Result, shown},
    reply::Reply,
    table::{integer, keyword},
};

const COUNT_DEFAULT: usize = 10;
/// `COUNT` is a hint, so a larger one is no error.
const COUNT_MAX: i64 = 1000;
/// One bit of a `u128` for each, and one for the end.
const ELEMENTS_MAX: u32 = 127;

#[derive(Debug)]
pub struct Scan {
    /// The first partition to read.
    pub cursor: PartitionId,
    /// The page should read about so many keys with the prefix.
    pub count: usize,
    /// The literal beginning of the pattern.
    pub prefix: String,
    /// For the rest of a key; `None` if another type than strings is wanted.
    rest: Option<Box<Glob>>,
}

impl Scan {
    pub(crate) fn parse(cursor: &[u8], options: &[Bytes]) -> Result<Self> {
        let cursor = shown(cursor)
            .parse()
            .map_err(|_| Error::invalid("invalid cursor"))?;
        let (mut pattern, mut count, mut wants_strings) = (&b"*"[..], COUNT_DEFAULT, true);
        for pair in options.chunks(2) {
            match (keyword(&pair[0]).as_str(), pair.get(1)) {
                ("MATCH", Some(given)) => pattern = given,
                ("COUNT", Some(given)) => match integer(given)? {
                    given @ 1.. => count = given.min(COUNT_MAX).unsigned_abs() as usize,
                    _ => return Err(Error::syntax()),
                },
                ("TYPE", Some(given)) => wants_strings = keyword(given) == "STRING",
                _ => return Err(Error::syntax()),
            }
        }
        let (prefix, rest) = split(pattern).ok_or_else(|| {
            Error::unsupported(format!(
                "ringd supports only patterns of up to {KEY_MAX_BYTES} bytes of UTF-8, and {ELEMENTS_MAX} after the first wildcard"
            ))
        })?;
        let rest = wants_strings.then(|| Box::new(rest));
        Ok(Self {
            cursor,
            count,
            prefix,
            rest,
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

    /// The reply for a page that has ended before the partition `next`.
    pub fn reply(keys: Vec<Reply>, next: PartitionId, count: PartitionId) -> Reply {
        let cursor = if next < count { next } else { 0 };
        Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)])
    }

    pub fn matches(&self, key: &str) -> bool {
        let both = key.strip_prefix(&self.prefix).zip(self.rest.as_ref());
        both.is_some_and(|(rest, glob)| glob.matches(rest.as_bytes()))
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
