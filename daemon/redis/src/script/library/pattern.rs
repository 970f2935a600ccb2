//! The patterns of Lua, without `%b` and `%f`. A match backtracks, so each comparison counts as bytes that it reads.

use std::ops::Range;

use bytes::Bytes;

use crate::{
    environment::{Environment, check_limit},
    error::{Error, Result},
    script::{NESTING_MAX, value::Lua},
};

pub struct Pattern<'a> {
    items: &'a [u8],
    is_anchored: bool,
}

pub struct Found {
    pub range: Range<usize>,
    pub captures: Vec<Lua>,
}

impl Found {
    /// The captures, or else the whole match.
    pub fn values(&self, subject: &Bytes) -> Vec<Lua> {
        match self.captures[..] {
            [] => vec![Lua::String(subject.slice(self.range.clone()))],
            _ => self.captures.clone(),
        }
    }
}

fn malformed(why: &str) -> Error {
    Error::invalid(format!("script: malformed pattern ({why})"))
}

impl<'a> Pattern<'a> {
    pub fn new(pattern: &'a [u8]) -> Self {
        let after_anchor = pattern.strip_prefix(b"^");
        Self {
            items: after_anchor.unwrap_or(pattern),
            is_anchored: after_anchor.is_some(),
        }
    }

    pub fn unanchored(items: &'a [u8]) -> Self {
        let is_anchored = false;
        Self { items, is_anchored }
    }

    pub fn find(
        &self,
        subject: &Bytes,
        from: usize,
        environment: &mut Environment,
    ) -> Result<Option<Found>> {
        let mut matcher = Matcher {
            subject,
            captures: Vec::new(),
            environment,
        };
        let last = if self.is_anchored {
            from
        } else {
            subject.len()
        };
        for start in from..=last {
            if let Some(end) = matcher.matches(start, self.items, 0)? {
                let captures = matcher.captures.iter().map(|capture| match *capture {
                    Capture::Open(_) => Err(malformed("unfinished capture")),
                    Capture::Position(at) => Ok(Lua::count(at + 1)),
                    Capture::Closed(start, end) => Ok(Lua::String(subject.slice(start..end))),
                });
                let captures = captures.collect::<Result<_>>()?;
                return Ok(Some(Found {
                    range: start..end,
                    captures,
                }));
            }
        }
        Ok(None)
    }

    pub fn find_all(
        &self,
        subject: &Bytes,
        most: usize,
        environment: &mut Environment,
    ) -> Result<Vec<Found>> {
        let most = if self.is_anchored { most.min(1) } else { most };
        let (mut all, mut from) = (Vec::new(), 0);
        while all.len() < most
            && let Some(found) = self.find(subject, from, environment)?
        {
            environment.count_steps(1 + found.captures.len())?;
            from = found.range.end + usize::from(found.range.is_empty());
            all.push(found);
        }
        Ok(all)
    }
}

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Position(usize),
    Closed(usize, usize),
}

struct Matcher<'a> {
    subject: &'a [u8],
    captures: Vec<Capture>,
    environment: &'a mut Environment,
}

impl Matcher<'_> {
    /// The end of a match that begins at `at`. Without one, the captures are as before.
    fn matches(&mut self, mut at: usize, mut items: &[u8], depth: usize) -> Result<Option<usize>> {
        check_limit(depth, NESTING_MAX, "captures and repetitions of a pattern")?;
        loop {
            self.environment.count_bytes(1)?;
            let (class, rest) = match items {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b' | b'f' | b'0'..=b'9', ..] => {
                    return Err(Error::lacking("%b, %f and back references in patterns"));
                }
                _ => items.split_at(class_length(items)?),
            };
            let most = match rest.first() {
                Some(b'*' | b'+' | b'-') => usize::MAX,
                Some(b'?') => 1,
                _ if self.accepts(class, at)? => {
                    (at, items) = (at + 1, rest);
                    continue;
                }
                _ => return Ok(None),
            };
            return self.repeat(class, at, most, rest, depth + 1);
        }
    }

    /// `items` begin with the quantifier.
    fn repeat(
        &mut self,
        class: &[u8],
        at: usize,
        most: usize,
        items: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let (is_lazy, least, mut count) = (items[0] == b'-', usize::from(items[0] == b'+'), 0);
        loop {
            if is_lazy && let Some(end) = self.matches(at + count, &items[1..], depth)? {
                return Ok(Some(end));
            }
            if count == most || !self.accepts(class, at + count)? {
                break;
            }
            count += 1;
        }
        for count in (least..=count).rev().take_while(|_| !is_lazy) {
            if let Some(end) = self.matches(at + count, &items[1..], depth)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        capture: Capture,
        at: usize,
        items: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        self.captures.push(capture);
        let end = self.matches(at, items, depth + 1)?;
        self.captures.pop_if(|_| end.is_none());
        Ok(end)
    }

    fn close(&mut self, at: usize, items: &[u8], depth: usize) -> Result<Option<usize>> {
        let last_open = self
            .captures
            .iter()
            .enumerate()
            .rev()
            .find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                _ => None,
            });
        let (index, start) = last_open.ok_or_else(|| malformed("no capture is open"))?;
        self.captures[index] = Capture::Closed(start, at);
        let end = self.matches(at, items, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn accepts(&mut self, class: &[u8], at: usize) -> Result<bool> {
        self.environment.count_bytes(class.len())?;
        Ok(self.subject.get(at).is_some_and(|&byte| match class {
            [b'.'] => true,
            [b'%', letter] => is_in_class(*letter, byte),
            [b'[', b'^', set @ .., _] => !is_in_set(set, byte),
            [b'[', set @ .., _] => is_in_set(set, byte),
            _ => class == [byte],
        }))
    }
}

/// Of the first item, which matches one byte.
fn class_length(items: &[u8]) -> Result<usize> {
    let mut at = match items {
        [b'%'] => return Err(malformed("ends with '%'")),
        [b'%', ..] => return Ok(2),
        [b'[', b'^', ..] => 2,
        [b'[', ..] => 1,
        _ => return Ok(1),
    };
    loop {
        at += 1 + usize::from(items.get(at) == Some(&b'%'));
        if *items.get(at).ok_or_else(|| malformed("missing ']'"))? == b']' {
            return Ok(at + 1);
        }
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, rest) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_in_class(*letter, byte), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        if is_in {
            return true;
        }
        set = rest;
    }
}

/// A letter in upper case negates its class.
fn is_in_class(letter: u8, byte: u8) -> bool {
    let is_in = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 11,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_in != letter.is_ascii_uppercase()
}
