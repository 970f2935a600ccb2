//! Decides when the collector passes through which partition. Pure.
//!
//! A partition has one cycle at a time, so its watermark rises at most once per grace period. A pass
//! reads all records of the partition, so one that achieves nothing is repeated less and less often.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
};

use super::cycle::{Blocked, Cycle, Outcome, Pass};

/// The first retry of an unconfirmed pass follows after this fraction of the grace period.
const RETRIES_A_GRACE: u64 = 128;
/// The longest pause after a pass that found nothing, in grace periods.
const IDLE_GRACES_MAX: u64 = 8;

#[derive(Debug)]
enum Stage {
    NoTombstones,
    Paused(Pause),
    /// Between the two passes.
    Confirmed(Cycle),
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    cause: Cause,
    since_ms: u64,
    length_ms: u64,
    /// The partition's count when the pause began.
    tombstones: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// More deletes often follow the first, and one cycle should take them all.
    FirstTombstone,
    Unconfirmed,
    /// The count includes young tombstones, and those with a sibling that has a value.
    NothingFound,
}

/// The partitions that this node collects.
#[derive(Debug, Default)]
pub struct Schedule {
    grace_ms: u64,
    epoch: Epoch,
    /// A partition without a stage may have tombstones of any age, and is due.
    stages: BTreeMap<PartitionId, Stage>,
    /// From the last pass through each partition.
    blocked: BTreeMap<PartitionId, Blocked>,
}

impl Schedule {
    pub fn new(grace_ms: u64) -> Self {
        Self {
            grace_ms,
            ..Self::default()
        }
    }

    /// Discards all cycles when the epoch changes: their checks prove nothing under another topology.
    pub fn enter(&mut self, epoch: Epoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.stages.clear();
            self.blocked.clear();
        }
    }

    /// Notes how many tombstones the partition has at most. Returns whether a pass is due.
    pub fn observe(&mut self, partition: PartitionId, tombstones: u32, now_ms: u64) -> bool {
        if tombstones == 0 {
            self.stages.insert(partition, Stage::NoTombstones);
            self.blocked.remove(&partition);
            return false;
        }
        match self.stages.get_mut(&partition) {
            None => true,
            Some(Stage::NoTombstones) => {
                self.pause(partition, Cause::FirstTombstone, tombstones, now_ms);
                false
            }
            Some(Stage::Paused(pause)) => {
                if pause.tombstones != tombstones {
                    pause.length_ms = pause.length_ms.min(self.grace_ms);
                }
                // a wall clock that is set back must not prolong the pause
                now_ms.abs_diff(pause.since_ms) >= pause.length_ms
            }
            Some(Stage::Confirmed(cycle)) => cycle.is_due(now_ms),
        }
    }

    /// Begins the pass that [`Self::observe`] found due.
    pub fn begin(&mut self, partition: PartitionId, tombstones: u32, now_ms: u64) -> Pass {
        if let Some(Stage::Confirmed(cycle)) = self.stages.get(&partition)
            && cycle.is_due(now_ms)
        {
            return Pass::second(cycle.clone(), tombstones);
        }
        // younger tombstones may still be on their way to a replica
        let until = Hlc::from_parts(now_ms.saturating_sub(self.grace_ms / 4), 0);
        Pass::first(until, self.grace_ms, tombstones)
    }

    /// Records a pass that is over; `tombstones` is the count with which it began.
    pub fn end(&mut self, partition: PartitionId, pass: Pass, tombstones: u32, now_ms: u64) {
        let (outcome, blocked) = pass.end();
        self.block(partition, blocked);
        match outcome {
            Outcome::Confirmed(cycle) => {
                self.stages.insert(partition, Stage::Confirmed(cycle));
            }
            Outcome::Finished => {
                self.stages.remove(&partition);
            }
            Outcome::Unconfirmed => self.pause(partition, Cause::Unconfirmed, tombstones, now_ms),
            Outcome::NothingFound => self.pause(partition, Cause::NothingFound, tombstones, now_ms),
        }
    }

    /// Each pause in a row with the same cause is twice as long.
    fn pause(&mut self, partition: PartitionId, cause: Cause, tombstones: u32, now_ms: u64) {
        let grace = self.grace_ms;
        let (shortest, longest) = match cause {
            Cause::FirstTombstone => (grace, grace),
            Cause::Unconfirmed => (grace / RETRIES_A_GRACE, grace),
            Cause::NothingFound => (grace, grace.saturating_mul(IDLE_GRACES_MAX)),
        };
        let length_ms = match self.stages.get(&partition) {
            Some(Stage::Paused(last))
                if last.cause == cause
                    && (cause == Cause::Unconfirmed || last.tombstones == tombstones) =>
            {
                last.length_ms.saturating_mul(2).min(longest)
            }
            _ => shortest,
        };
        let pause = Pause {
            cause,
            since_ms: now_ms,
            length_ms,
            tombstones,
        };
        self.stages.insert(partition, Stage::Paused(pause));
    }

    /// Records what the partition waits for, if anything.
    pub fn block(&mut self, partition: PartitionId, blocked: Blocked) {
        if blocked.members.is_empty() {
            self.blocked.remove(&partition);
        } else {
            self.blocked.insert(partition, blocked);
        }
    }

    /// The members that block collection, and the number of blocked tombstones.
    pub fn waiting(&self) -> (Vec<NodeId>, u64) {
        let all = self.blocked.values();
        let members: BTreeSet<&NodeId> = all.clone().flat_map(|b| &b.members).collect();
        let tombstones = all.map(|b| b.tombstones).sum();
        (members.into_iter().cloned().collect(), tombstones)
    }
}
