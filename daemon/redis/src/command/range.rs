//! The ranges of a sorted set and of a string, as positions in ascending order.

use std::ops::Range as Positions;

use bytes::Bytes;
use ringmaster_shared::collection::{Pair, score_of};

use crate::{
    error::{Error, Result},
    number::{integer, parse_number},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum By {
    Rank,
    Score,
    Member,
}

#[derive(Debug, Clone)]
pub enum Range {
    /// Both included; a negative rank counts from the end.
    Ranks(i64, i64),
    Between(Bound, Bound),
}

/// A place between two elements.
#[derive(Debug, Clone)]
pub enum Bound {
    Start,
    End,
    Score { score: f64, is_after: bool },
    Member { member: Bytes, is_after: bool },
}

impl Range {
    pub fn parse(by: By, min: &Bytes, max: &Bytes) -> Result<Self> {
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            By::Score => Self::Between(Bound::score(min, false)?, Bound::score(max, true)?),
            By::Member => Self::Between(Bound::member(min, false)?, Bound::member(max, true)?),
        })
    }

    /// With `is_reversed`, rank 0 is the last element.
    pub fn positions(&self, pairs: &[Pair<'_>], is_reversed: bool) -> Positions<usize> {
        let length = pairs.len();
        let (start, end) = match self {
            Self::Ranks(first, last) => {
                let start = position(*first, 0, length);
                let end = position(*last, 1, length);
                if is_reversed {
                    (length - end, length - start)
                } else {
                    (start, end)
                }
            }
            Self::Between(min, max) => (min.position(pairs), max.position(pairs)),
        };
        start..end.max(start)
    }
}

/// Of `GETRANGE`, for which an end before the string is its first byte.
pub fn of_string(first: i64, last: i64, length: usize) -> Positions<usize> {
    if last < 0 && first < 0 && first > last {
        return 0..0;
    }
    let start = position(first, 0, length);
    start..position(last, 1, length).max(length.min(1)).max(start)
}

/// The position `offset` after an index, within the length.
fn position(index: i64, offset: i64, length: usize) -> usize {
    let length = (length as u64).cast_signed();
    let from_start = if index < 0 { index + length } else { index };
    from_start
        .saturating_add(offset)
        .clamp(0, length)
        .unsigned_abs() as usize
}

impl Bound {
    fn score(word: &[u8], is_max: bool) -> Result<Self> {
        let digits = word.strip_prefix(b"(");
        let is_after = is_max == digits.is_none();
        let score = match digits.unwrap_or(word) {
            [] => Some(0.0),
            [.., last] if last.is_ascii_whitespace() => None,
            digits => parse_number(digits).filter(|score| !score.is_nan()),
        };
        let score = score.ok_or_else(|| Error::invalid("min or max is not a float"))?;
        Ok(Self::Score { score, is_after })
    }

    fn member(word: &Bytes, is_max: bool) -> Result<Self> {
        match word[..] {
            [b'-'] => Ok(Self::Start),
            [b'+'] => Ok(Self::End),
            [kind @ (b'(' | b'['), ..] => Ok(Self::Member {
                member: word.slice(1..),
                is_after: is_max == (kind == b'['),
            }),
            _ => Err(Error::invalid("min or max not valid string range item")),
        }
    }

    fn position(&self, pairs: &[Pair<'_>]) -> usize {
        pairs.partition_point(|&(name, value)| match self {
            Self::Start => false,
            Self::End => true,
            Self::Score {
                score,
                is_after: true,
            } => score_of(value) <= *score,
            Self::Score { score, .. } => score_of(value) < *score,
            Self::Member {
                member,
                is_after: true,
            } => name <= &member[..],
            Self::Member { member, .. } => name < &member[..],
        })
    }
}
