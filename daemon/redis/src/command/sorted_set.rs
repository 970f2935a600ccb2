//! The commands on a sorted set.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringmaster_shared::collection::{CollectionKind::SortedSet, Pair, by_score, score_of};

use super::{
    hash::{positions, remove},
    range::{By, Range},
};
use crate::{
    environment::Environment,
    error::{Error, Result},
    number::{float, integer},
    reply::Reply,
    table::keyword,
};

#[derive(Debug, Clone)]
pub enum SortedSetCommand {
    Length,
    Count(Range),
    Score(Bytes),
    Rank { member: Bytes, is_reversed: bool },
    List(Listing),
    Add(Add),
    Remove(Vec<Bytes>),
    RemoveRange(Range),
}

/// `ZRANGE` and its older forms.
#[derive(Debug, Clone)]
pub struct Listing {
    range: Range,
    is_reversed: bool,
    with_scores: bool,
    skip: usize,
    take: usize,
}

/// `ZADD` and `ZINCRBY`.
#[derive(Debug, Clone, Default)]
pub struct Add {
    members: Vec<(f64, Bytes)>,
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl SortedSetCommand {
    pub fn parse(name: &str, after_key: &[Bytes]) -> Result<Self> {
        Ok(match (name, after_key) {
            ("ZCARD", _) => Self::Length,
            ("ZCOUNT", [min, max]) => Self::Count(Range::parse(By::Score, min, max)?),
            ("ZSCORE", [member]) => Self::Score(member.clone()),
            ("ZRANK" | "ZREVRANK", [member]) => Self::Rank {
                member: member.clone(),
                is_reversed: name == "ZREVRANK",
            },
            ("ZADD" | "ZINCRBY", words) => Self::Add(Add::parse(words, name == "ZINCRBY")?),
            ("ZREM", members) => Self::Remove(members.to_vec()),
            ("ZREMRANGEBYRANK", [min, max]) => Self::RemoveRange(Range::parse(By::Rank, min, max)?),
            ("ZREMRANGEBYSCORE", [min, max]) => {
                Self::RemoveRange(Range::parse(By::Score, min, max)?)
            }
            (_, [from, to, options @ ..]) => Self::List(Listing::parse(name, from, to, options)?),
            _ => return Err(Error::arity(name)),
        })
    }

    pub fn only_reads(&self) -> bool {
        !matches!(self, Self::Add(_) | Self::Remove(_) | Self::RemoveRange(_))
    }

    pub fn apply(&self, environment: &mut Environment) -> Result<Reply> {
        let stored = environment.collection(SortedSet)?;
        let mut pairs = environment.decode(&stored)?;
        let rank = |member: &Bytes| pairs.iter().position(|(name, _)| name == member);
        let removed = match self {
            Self::Length => return Ok(Reply::count(pairs.len())),
            Self::Count(range) => return Ok(Reply::count(range.positions(&pairs, false).len())),
            Self::Score(member) => {
                let score = |at: usize| Reply::Double(score_of(pairs[at].1));
                return Ok(rank(member).map_or(Reply::Null, score));
            }
            Self::Rank {
                member,
                is_reversed,
            } => {
                let counted = |at| {
                    if *is_reversed {
                        pairs.len() - 1 - at
                    } else {
                        at
                    }
                };
                return Ok(rank(member).map(counted).map_or(Reply::Null, Reply::count));
            }
            Self::List(listing) => return Ok(listing.reply(&stored, &pairs)),
            Self::Add(add) => return add.apply(pairs, environment),
            Self::Remove(members) => remove(&mut pairs, members),
            Self::RemoveRange(range) => pairs.drain(range.positions(&pairs, false)).len(),
        };
        if removed > 0 {
            environment.store(SortedSet, &pairs)?;
        }
        Ok(Reply::count(removed))
    }
}

impl Listing {
    fn parse(name: &str, from: &Bytes, to: &Bytes, mut options: &[Bytes]) -> Result<Self> {
        let by_score = name.ends_with("BYSCORE");
        let mut by = if by_score { By::Score } else { By::Rank };
        let (mut is_reversed, mut with_scores) = (name.starts_with("ZREV"), false);
        let (mut skip, mut take) = (0, -1);
        while let Some(option) = options.split_off_first() {
            match (name, keyword(option).as_str(), options) {
                (_, "WITHSCORES", _) => with_scores = true,
                (_, "LIMIT", [offset, count, rest @ ..]) => {
                    (skip, take, options) = (integer(offset)?, integer(count)?, rest);
                }
                ("ZRANGE", "REV", _) if !is_reversed => is_reversed = true,
                ("ZRANGE", "BYSCORE", _) if by == By::Rank => by = By::Score,
                ("ZRANGE", "BYLEX", _) if by == By::Rank => by = By::Member,
                _ => return Err(Error::syntax()),
            }
        }
        let conflict = |why| Err(Error::invalid(format!("syntax error, {why}")));
        let range = match by {
            By::Rank if take != -1 => {
                return conflict(
                    "LIMIT is only supported in combination with either BYSCORE or BYLEX",
                );
            }
            By::Member if with_scores => {
                return conflict("WITHSCORES not supported in combination with BYLEX");
            }
            By::Score | By::Member if is_reversed => Range::parse(by, to, from)?,
            _ => Range::parse(by, from, to)?,
        };
        // a negative offset skips all elements, and a negative count takes all
        let or_all = |count: i64| usize::try_from(count).unwrap_or(usize::MAX);
        Ok(Self {
            range,
            is_reversed,
            with_scores,
            skip: if by == By::Rank { 0 } else { or_all(skip) },
            take: or_all(take),
        })
    }

    fn reply(&self, stored: &Bytes, pairs: &[Pair<'_>]) -> Reply {
        let mut found = pairs[self.range.positions(pairs, self.is_reversed)].to_vec();
        if self.is_reversed {
            found.reverse();
        }
        let found = found.into_iter().skip(self.skip).take(self.take);
        let bulk = |member| Reply::Bulk(stored.slice_ref(member));
        if self.with_scores {
            let both = |(member, score)| [bulk(member), Reply::Double(score_of(score))];
            Reply::Pairs(found.flat_map(both).collect())
        } else {
            Reply::array(found.map(|(member, _)| bulk(member)))
        }
    }
}

impl Add {
    fn parse(mut words: &[Bytes], increments: bool) -> Result<Self> {
        let mut add = Self {
            increments,
            ..Self::default()
        };
        while let [option, rest @ ..] = words {
            match keyword(option).as_str() {
                "NX" => add.only_new = true,
                "XX" => add.only_existing = true,
                "GT" => add.only_greater = true,
                "LT" => add.only_less = true,
                "CH" => add.counts_changes = true,
                "INCR" => add.increments = true,
                _ => break,
            }
            words = rest;
        }
        let (members @ [_, ..], []) = words.as_chunks() else {
            return Err(Error::syntax());
        };
        let exclusive = [add.only_new, add.only_greater, add.only_less];
        let conflict = if add.only_new && add.only_existing {
            "XX and NX options at the same time are not compatible"
        } else if exclusive.iter().filter(|is_given| **is_given).count() > 1 {
            "GT, LT, and/or NX options at the same time are not compatible"
        } else if add.increments && members.len() > 1 {
            "INCR option supports a single increment-element pair"
        } else {
            let member = |[score, name]: &[Bytes; 2]| Ok((float(score)?, name.clone()));
            add.members = members.iter().map(member).collect::<Result<_>>()?;
            return Ok(add);
        };
        Err(Error::invalid(conflict))
    }

    /// The member's next score, unless an option forbids the change.
    fn score(&self, given: f64, before: Option<f64>) -> Result<Option<f64>> {
        let Some(before) = before else {
            return Ok(Some(given).filter(|_| !self.only_existing));
        };
        let score = if self.increments {
            before + given
        } else {
            given
        };
        if score.is_nan() && !self.only_new {
            return Err(Error::invalid("resulting score is not a number (NaN)"));
        }
        let is_refused = self.only_new
            || (self.only_greater && score <= before)
            || (self.only_less && score >= before);
        Ok(Some(score).filter(|_| !is_refused))
    }

    fn apply(&self, pairs: Vec<Pair<'_>>, environment: &mut Environment) -> Result<Reply> {
        let found = positions(&pairs, self.members.iter().map(|(_, member)| member));
        let mut changed = BTreeMap::<&[u8], [u8; 8]>::new();
        let (mut counted, mut last) = (0_usize, None);
        for (given, member) in &self.members {
            let stored = || found[&member[..]].map(|at| pairs[at].1);
            let before = changed
                .get(&member[..])
                .map(|score| &score[..])
                .or_else(stored);
            let before = before.map(score_of);
            last = self.score(*given, before)?;
            if let Some(score) = last.filter(|_| last != before) {
                counted += usize::from(before.is_none() || self.counts_changes);
                // adding 0 turns -0 into 0, as Redis stores it
                changed.insert(member, (score + 0.0).to_le_bytes());
            }
        }
        if !changed.is_empty() {
            let mut pairs: Vec<Pair<'_>> = pairs;
            if found.values().any(Option::is_some) {
                pairs.retain(|(member, _)| !changed.contains_key(member));
            }
            pairs.extend(changed.iter().map(|(member, score)| (*member, &score[..])));
            pairs.sort_by(by_score);
            environment.store(SortedSet, &pairs)?;
        }
        if self.increments {
            return Ok(last.map_or(Reply::Null, Reply::Double));
        }
        Ok(Reply::count(counted))
    }
}
