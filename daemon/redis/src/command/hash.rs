//! The commands on a hash. Each passes over the fields once, however many it names.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringmaster_shared::collection::{CollectionKind::Hash, Pair};

use super::sum_reply;
use crate::{
    environment::Environment,
    error::{Error, Result},
    number::{Amount, float, integer},
    reply::Reply,
};

#[derive(Debug, Clone)]
pub enum HashCommand {
    Get(Bytes),
    GetEach(Vec<Bytes>),
    GetAll,
    Fields,
    Values,
    Length,
    Exists(Bytes),
    /// Fields and values in turn.
    Set {
        words: Vec<Bytes>,
        replies_ok: bool,
    },
    SetIfAbsent(Bytes, Bytes),
    Delete(Vec<Bytes>),
    Increment(Bytes, Amount),
}

/// The position of each of these names, if it has one.
pub fn positions<'a>(
    pairs: &[Pair<'_>],
    names: impl Iterator<Item = &'a Bytes>,
) -> BTreeMap<&'a [u8], Option<usize>> {
    let mut found: BTreeMap<_, _> = names.map(|name| (&name[..], None)).collect();
    for (at, (name, _)) in pairs.iter().enumerate() {
        if let Some(position) = found.get_mut(*name) {
            *position = Some(at);
        }
    }
    found
}

/// Returns how many there were.
pub fn remove(pairs: &mut Vec<Pair<'_>>, names: &[Bytes]) -> usize {
    let (before, removed) = (pairs.len(), positions(&[], names.iter()));
    pairs.retain(|(name, _)| !removed.contains_key(name));
    before - pairs.len()
}

impl HashCommand {
    pub fn parse(name: &str, after_key: &[Bytes]) -> Result<Self> {
        Ok(match (name, after_key) {
            ("HGET", [field]) => Self::Get(field.clone()),
            ("HMGET", fields) => Self::GetEach(fields.to_vec()),
            ("HGETALL", _) => Self::GetAll,
            ("HKEYS", _) => Self::Fields,
            ("HVALS", _) => Self::Values,
            ("HLEN", _) => Self::Length,
            ("HEXISTS", [field]) => Self::Exists(field.clone()),
            ("HSET" | "HMSET", words) if words.len() % 2 == 0 => Self::Set {
                words: words.to_vec(),
                replies_ok: name == "HMSET",
            },
            ("HSETNX", [field, value]) => Self::SetIfAbsent(field.clone(), value.clone()),
            ("HDEL", fields) => Self::Delete(fields.to_vec()),
            ("HINCRBY", [field, amount]) => {
                Self::Increment(field.clone(), Amount::Integer(integer(amount)?))
            }
            ("HINCRBYFLOAT", [field, amount]) => {
                Self::Increment(field.clone(), Amount::Float(float(amount)?))
            }
            _ => return Err(Error::arity(name)),
        })
    }

    pub fn only_reads(&self) -> bool {
        !matches!(
            self,
            Self::Set { .. } | Self::SetIfAbsent(..) | Self::Delete(_) | Self::Increment(..)
        )
    }

    pub fn apply(&self, environment: &mut Environment) -> Result<Reply> {
        let stored = environment.collection(Hash)?;
        let mut pairs = environment.decode(&stored)?;
        let bulk = |word: &[u8]| Reply::Bulk(stored.slice_ref(word));
        let value = |at: Option<usize>| at.map_or(Reply::Null, |at| bulk(pairs[at].1));
        let position = |field: &Bytes| pairs.iter().position(|(name, _)| name == field);
        let sum;
        let reply = match self {
            Self::Get(field) => return Ok(value(position(field))),
            Self::GetEach(fields) => {
                let found = positions(&pairs, fields.iter());
                return Ok(Reply::array(fields.iter().map(|f| value(found[&f[..]]))));
            }
            Self::GetAll => {
                let words = pairs.iter().flat_map(|(field, value)| [field, value]);
                return Ok(Reply::Map(words.map(|word| bulk(word)).collect()));
            }
            Self::Fields => return Ok(Reply::array(pairs.iter().map(|pair| bulk(pair.0)))),
            Self::Values => return Ok(Reply::array(pairs.iter().map(|pair| bulk(pair.1)))),
            Self::Length => return Ok(Reply::count(pairs.len())),
            Self::Exists(field) => return Ok(Reply::count(position(field).is_some())),
            Self::Set { words, replies_ok } => {
                let (before, mut found) = (pairs.len(), positions(&pairs, words.iter().step_by(2)));
                for [field, value] in words.as_chunks().0 {
                    let at = found.entry(field).or_default();
                    *at = Some(put(&mut pairs, *at, (field, value)));
                }
                if *replies_ok {
                    Reply::OK
                } else {
                    Reply::count(pairs.len() - before)
                }
            }
            Self::SetIfAbsent(field, _) if position(field).is_some() => {
                return Ok(Reply::Integer(0));
            }
            Self::SetIfAbsent(field, value) => {
                pairs.push((field, value));
                Reply::Integer(1)
            }
            Self::Delete(fields) => match remove(&mut pairs, fields) {
                0 => return Ok(Reply::Integer(0)),
                removed => Reply::count(removed),
            },
            Self::Increment(field, amount) => {
                let at = position(field);
                let not_a_number = |_| match amount {
                    Amount::Integer(_) => Error::invalid("hash value is not an integer"),
                    Amount::Float(_) => Error::invalid("hash value is not a float"),
                };
                sum = Bytes::from(amount.add_to(at.map_or(b"0", |at| pairs[at].1), not_a_number)?);
                put(&mut pairs, at, (field, &sum));
                sum_reply(*amount, sum.clone())?
            }
        };
        environment.store(Hash, &pairs)?;
        Ok(reply)
    }
}

/// Replaces the pair at a position, or appends it. Returns its position.
fn put<'a>(pairs: &mut Vec<Pair<'a>>, at: Option<usize>, pair: Pair<'a>) -> usize {
    let at = at.unwrap_or(pairs.len());
    match pairs.get_mut(at) {
        Some(old) => *old = pair,
        None => pairs.push(pair),
    }
    at
}
