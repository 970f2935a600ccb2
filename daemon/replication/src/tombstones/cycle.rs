//! One cycle of tombstone GC in one partition: two passes through it, a page at a time. Pure.
//!
//! The first pass checks every tombstone and fixes one GC watermark for all. The second, at least a grace
//! period later, checks those again that the first confirmed, and drops them.
//!
//! A cycle keeps no keys between its passes, only hashes of *runs* of consecutive confirmed tombstones.
//! The second pass takes a run only if it finds it unchanged. The more tombstones, the longer the runs, so
//! the memory is bounded and the number of tombstones is not.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
};

use ringmaster_shared::{clock::Hlc, id::NodeId, key::Key};

use super::rules::{CheckResult, Keys};

/// Runs for which a cycle plans. With fewer tombstones, each is a run of its own.
pub const RUNS_PLANNED: u32 = 15_000;
/// Runs that a cycle keeps, in 128 KiB. The margin covers their random lengths.
const RUNS_MAX: usize = 16_384;
/// Tombstones in a run.
const RUN_LENGTH_MAX: usize = 256;

type Run = [(Key, u64)];

/// What the first pass leaves for the second.
#[derive(Debug, Clone)]
pub struct Cycle {
    /// The latest stamp of the tombstones that it takes.
    until: Hlc,
    /// The mean number of tombstones in a run.
    run_length: u64,
    /// Hashes of the confirmed runs; sorted after the first pass.
    runs: Vec<u64>,
    /// The highest that a page of the first pass needs.
    watermark: Hlc,
    /// The longest grace period of all members in the first pass. A node that loses its store starts
    /// with a watermark a quarter of *its own* grace period ago. That must not be below this one, so
    /// a shorter period here would drop the tombstones too early.
    grace_ms: u64,
}

impl Cycle {
    /// Whether the second pass may begin: the watermark is half a grace period old on the wall clock,
    /// so that no running operation was issued below it.
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.watermark.unix_ms().saturating_add(self.grace_ms / 2) <= now_ms
    }

    /// Keys decide where a run ends, not positions. So a key that is written between the passes
    /// changes its own run, and shifts no other.
    fn split<'a>(&self, keys: &'a Run) -> impl Iterator<Item = &'a Run> + use<'a> {
        let (until, length) = (self.until, self.run_length);
        keys.split_inclusive(move |(key, _)| hash(until, key).is_multiple_of(length))
            .flat_map(|run| run.chunks(RUN_LENGTH_MAX))
    }

    fn has_confirmed(&self, run: &Run) -> bool {
        self.runs.binary_search(&hash(self.until, run)).is_ok()
    }
}

/// Salted, so that each cycle has other runs.
fn hash(salt: Hlc, value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (salt.0, value).hash(&mut hasher);
    hasher.finish()
}

/// The members that did not confirm tombstones, and the number of those tombstones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Blocked {
    pub members: BTreeSet<NodeId>,
    pub tombstones: u64,
}

/// A page that the replicas may drop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Droppable {
    pub keys: Keys,
    pub watermark: Hlc,
}

/// When a check began, on this node's clock, and how long it took.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub began: Hlc,
    pub took_ms: u64,
}

/// How a pass ended.
#[derive(Debug)]
pub enum Outcome {
    /// The first pass confirmed tombstones.
    Confirmed(Cycle),
    /// The first pass failed, or confirmed none of the tombstones that it found.
    Unconfirmed,
    /// The first pass found no tombstone.
    NothingFound,
    /// The second pass is over, and with it the cycle.
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Scanning,
    Complete,
    Aborted,
}

/// One pass through a partition. Until it [is over](Self::is_over), the caller scans a page, hands it to
/// [`Self::scanned`], checks the tombstones that this returns, and hands the result to [`Self::checked`].
#[derive(Debug)]
pub struct Pass {
    cycle: Cycle,
    is_second: bool,
    progress: Progress,
    /// The last key scanned.
    after: Option<Key>,
    /// The last run scanned, which may continue in the next page.
    open_run: Keys,
    /// Upper bound of the tombstones in the partition.
    tombstones: u32,
    has_checked: bool,
    blocked: Blocked,
}

impl Pass {
    /// Begins a cycle for the tombstones with stamps up to `until`; `grace_ms` is this node's.
    pub fn first(until: Hlc, grace_ms: u64, tombstones: u32) -> Self {
        let cycle = Cycle {
            until,
            run_length: tombstones.div_ceil(RUNS_PLANNED).max(1).into(),
            runs: Vec::new(),
            watermark: Hlc::default(),
            grace_ms,
        };
        Self {
            is_second: false,
            ..Self::second(cycle, tombstones)
        }
    }

    pub fn second(cycle: Cycle, tombstones: u32) -> Self {
        Self {
            cycle,
            is_second: true,
            progress: Progress::Scanning,
            after: None,
            open_run: Keys::new(),
            tombstones,
            has_checked: false,
            blocked: Blocked::default(),
        }
    }

    pub fn is_second(&self) -> bool {
        self.is_second
    }

    /// Whether a second pass will follow.
    pub fn begins_cycle(&self) -> bool {
        !self.is_second && !self.cycle.runs.is_empty()
    }

    pub fn is_over(&self) -> bool {
        self.progress != Progress::Scanning
    }

    /// The next page has the tombstones after this key, with stamps up to this one.
    pub fn position(&self) -> (Option<Key>, Hlc) {
        (self.after.clone(), self.cycle.until)
    }

    /// Takes a page, and the key after which the next begins. Returns the tombstones to check.
    pub fn scanned(&mut self, found: Keys, next: Option<Key>) -> Keys {
        let mut keys = std::mem::take(&mut self.open_run);
        keys.extend(found);
        if next.is_some() {
            let open = self.cycle.split(&keys).last().map_or(0, Run::len);
            self.open_run = keys.split_off(keys.len() - open);
        } else {
            self.progress = Progress::Complete;
        }
        self.after = next;
        if !self.is_second {
            return keys;
        }
        // an old tombstone may have arrived after the first pass, and the watermark does not cover it
        let runs = self.cycle.split(&keys);
        let confirmed = runs.filter(|run| self.cycle.has_confirmed(run));
        confirmed.flatten().cloned().collect()
    }

    /// Takes the result of a check of `asked` tombstones. In the second pass, returns those to drop.
    pub fn checked(
        &mut self,
        asked: usize,
        result: CheckResult,
        timing: Timing,
    ) -> Option<Droppable> {
        self.has_checked = true;
        self.blocked.members.extend(result.blockers.iter().cloned());
        self.blocked.tombstones += asked.saturating_sub(result.confirmed.len()) as u64;
        if result.has_failed {
            // all other pages would fail as well
            self.blocked.tombstones = self.tombstones.into();
            self.abort();
        }
        if result.confirmed.is_empty() {
            return None;
        }
        if !self.is_second {
            self.remember(&result, timing);
            return None;
        }
        if result.grace_ms > self.cycle.grace_ms {
            self.abort();
            return None;
        }
        Some(Droppable {
            keys: result.confirmed,
            watermark: self.cycle.watermark,
        })
    }

    /// A slow check is discarded: operations that a member began after its answer could be above the
    /// watermark.
    fn remember(&mut self, result: &CheckResult, timing: Timing) {
        let cycle = &mut self.cycle;
        let grace_ms = cycle.grace_ms.max(result.grace_ms);
        if timing.took_ms > grace_ms / 4 {
            return;
        }
        let clock = timing.began.max(result.clock);
        let watermark = Hlc::from_parts(clock.unix_ms().saturating_add(grace_ms / 2), u16::MAX);
        cycle.watermark = cycle.watermark.max(watermark);
        cycle.grace_ms = grace_ms;
        let (until, room) = (cycle.until, RUNS_MAX - cycle.runs.len());
        for run in cycle.split(&result.confirmed).take(room) {
            cycle.runs.push(hash(until, run));
        }
        if cycle.runs.len() == RUNS_MAX {
            self.abort();
        }
    }

    /// Leaves the rest of the partition to the next cycle.
    pub fn abort(&mut self) {
        self.progress = Progress::Aborted;
    }

    pub fn end(mut self) -> (Outcome, Blocked) {
        let outcome = if self.is_second {
            Outcome::Finished
        } else if !self.cycle.runs.is_empty() {
            self.cycle.runs.sort_unstable();
            Outcome::Confirmed(self.cycle)
        } else if self.has_checked || self.progress == Progress::Aborted {
            Outcome::Unconfirmed
        } else {
            Outcome::NothingFound
        };
        (outcome, self.blocked)
    }
}
