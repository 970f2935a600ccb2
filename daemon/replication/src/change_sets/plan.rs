//! The plan of a change set: a line for each key, in parts that never change. Pure.
//!
//! A part is stored as the postcard encoding of its lines, and the plan's keys as their sorted hashes.

use std::ops::Range;

use bytes::Bytes;
use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::change_sets::{KEYS_MAX, KeyCounts, PLAN_BYTES_MAX},
    clock::Hlc,
    key::Key,
    version::{Record, Value, VersionVector},
};
use serde::{Deserialize, Serialize};

use super::{ChangeSetError, Result};
use crate::coordinator::value_of;

/// What a client wants for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub key: Key,
    /// The version that the client has compared.
    pub context: VersionVector,
    /// `None` deletes the key.
    pub new: Option<Value>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub write: Write,
    /// The value that a revert restores.
    pub old: Option<Value>,
}

/// What is left to do for a line, by a quorum read of its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Write it, if the key still has this version.
    Write(VersionVector),
    Done,
    /// A client has changed the key.
    Skip,
}

impl Line {
    pub fn bytes(&self) -> usize {
        let values = self.old.iter().chain(&self.write.new);
        self.write.key.as_str().len() + values.map(Value::len).sum::<usize>()
    }

    /// What its write adds to a store.
    pub fn new_bytes(&self) -> usize {
        let new = self.write.new.as_ref();
        new.map_or(0, |new| self.write.key.as_str().len() + new.len())
    }

    /// Tombstone GC may have removed tombstones up to `collected` from some replicas, which changes the version of an
    /// absent key although no client has written it.
    pub fn verdict(&self, found: &Record, collected: Hlc, now_ms: u64) -> Verdict {
        let Write { context, new, .. } = &self.write;
        if found.matches(context) {
            return Verdict::Write(context.clone());
        }
        let unexpired = new
            .as_ref()
            .filter(|new| new.deadline().is_none_or(|deadline| deadline > now_ms));
        let is_new = |found: &Value| new.as_ref().is_some_and(|new| is_same(found, new));
        let is_untouched = || {
            let mut tombstones = found.siblings.iter();
            self.old.is_none() && tombstones.all(|s| s.hlc <= collected || context.covers(&s.dot))
        };
        match value_of(found) {
            Some(found) if is_new(found) => Verdict::Done,
            None if unexpired.is_none() => Verdict::Done,
            None if is_untouched() && !broken("set-gc") => Verdict::Write(found.clock.clone()),
            _ => Verdict::Skip,
        }
    }

    pub fn count_as_done(&self, counts: &mut KeyCounts) {
        match (&self.old, &self.write.new) {
            (_, None) => counts.deleted += 1,
            (None, _) => counts.added += 1,
            _ => counts.replaced += 1,
        }
    }
}

/// A renewal may have moved the deadline.
fn is_same(found: &Value, planned: &Value) -> bool {
    (found.value_type(), found.bytes()) == (planned.value_type(), planned.bytes())
        && found.deadline().is_some() == planned.deadline().is_some()
}

/// The outline of a committed plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub parts: u32,
    pub keys: u64,
    pub bytes: u64,
    /// No other part has a new value.
    pub puts: Range<u32>,
    /// No other part has a delete.
    pub deletes: Range<u32>,
}

/// The puts of one part, or its deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub part: u32,
    pub deletes: bool,
}

impl Manifest {
    /// Adds the next part.
    pub fn add(&mut self, lines: &[Line]) -> Result<()> {
        for line in lines {
            let range = match line.write.new {
                Some(_) => &mut self.puts,
                None => &mut self.deletes,
            };
            let start = if range.end == 0 {
                self.parts
            } else {
                range.start
            };
            *range = start..self.parts + 1;
            self.keys += 1;
            self.bytes += line.bytes() as u64;
        }
        self.parts += 1;
        if self.keys > KEYS_MAX || self.bytes > PLAN_BYTES_MAX {
            return Err(ChangeSetError::TooLarge(format!(
                "a change set has at most {KEYS_MAX} keys, and {} GiB of keys with their old and new values",
                PLAN_BYTES_MAX >> 30
            )));
        }
        Ok(())
    }

    /// All puts come before the first delete, so that plain reads never miss a renamed key under both names.
    pub fn steps(&self) -> impl Iterator<Item = Step> + use<> {
        let steps =
            |parts: &Range<u32>, deletes| parts.clone().map(move |part| Step { part, deletes });
        steps(&self.puts, false).chain(steps(&self.deletes, true))
    }
}

/// The keys of a plan, and a few others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlanKeys(Vec<u32>);

impl PlanKeys {
    pub fn hash(key: &Key) -> u32 {
        key.hash() as u32
    }

    pub fn of_hashes(mut hashes: Vec<u32>) -> Self {
        hashes.sort_unstable();
        Self(hashes)
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.0.binary_search(&Self::hash(key)).is_ok()
    }

    pub fn encode(&self) -> Bytes {
        self.0.iter().flat_map(|hash| hash.to_le_bytes()).collect()
    }

    pub fn decode(bytes: &[u8]) -> Self {
        let (hashes, _) = bytes.as_chunks();
        Self(hashes.iter().copied().map(u32::from_le_bytes).collect())
    }
}

#[cfg(test)]
mod tests;
