//! Why a write may be refused: the client's condition, and the limit on siblings of one key.

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringd_rpc::frames::FRAME_BYTES_MAX;
use ringmaster_shared::{
    api::data::Consistency,
    version::{Presence, Record, Value, VersionVector},
};

use super::WriteRequest;
use crate::coordinator::protocol::{step::OperationFailure, update::Chain};

/// Siblings from which on operators are warned.
pub const SIBLINGS_WARN: usize = 25;
/// Siblings that a write may leave.
pub const SIBLINGS_MAX: usize = 100;
/// Approximate size of a record that a write may leave, if it has siblings. Half a frame, so that
/// replicas that diverged can still be read and merged.
pub const SIBLING_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Always,
    /// The key has no value: never written, or deleted.
    Absent,
    Present,
    /// A read would return this version: see [`Record::matches`].
    Exactly(VersionVector),
    /// These updates change the value. The write stores their result.
    ChangedBy(Arc<Chain>),
}

impl Condition {
    pub fn holds(&self, held: &Record) -> bool {
        match self {
            Self::Exactly(tag) if !broken("exact-tag") => held.matches(tag),
            Self::ChangedBy(chain) => chain.changes(held),
            _ => self.holds_for(&held.clock, held.presence()),
        }
    }

    /// Whether it holds for every record with this version. A tag can also match a record with another one.
    pub fn holds_for(&self, clock: &VersionVector, presence: Presence) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => !presence.has_value(),
            Self::Present => presence.has_value(),
            Self::Exactly(tag) => clock.is_same_version(tag),
            Self::ChangedBy(_) => false,
        }
    }
}

impl WriteRequest {
    /// Whether the write depends on the key's value.
    pub fn depends_on_value(&self) -> bool {
        self.condition != Condition::Always
    }

    pub fn needs_election(&self) -> bool {
        if self.consistency == Consistency::One {
            return false;
        }
        match self.condition {
            Condition::Always => false,
            Condition::Present => !broken("present-election"),
            Condition::Absent | Condition::Exactly(_) | Condition::ChangedBy(_) => true,
        }
    }

    /// Whether this is an update that leaves `held` as it is. It then succeeds without a new record.
    pub fn changes_nothing(&self, held: &Record) -> bool {
        self.is_update() && !self.condition.holds(held)
    }

    /// Why this write is refused for a key that holds `held`, if it is.
    pub fn refusal(&self, held: &Record) -> Option<OperationFailure> {
        let (clock, presence) = (&held.clock, held.presence());
        if let Some(deadline) = presence.deadline()
            && self.depends_on_value()
            && self.time.is_none_or(|now| deadline <= now)
            && !broken("conditions-look")
        {
            return Some(OperationFailure::MayBeDue { deadline });
        }
        if !self.is_update() && !self.condition.holds(held) {
            let (clock, present) = (clock.clone(), presence.has_value());
            return Some(OperationFailure::Precondition { clock, present });
        }
        let covered = self.context.as_ref()?.limited_to(clock);
        let own = self.value.as_ref().map_or(0, Value::len);
        let count = too_many(held, &covered, own)?;
        let clock = clock.clone();
        Some(OperationFailure::Siblings { clock, count })
    }
}

/// The number of siblings that a write of `own` bytes superseding `covered` would leave, if that is
/// too many. Only writes are refused; merges between replicas may exceed the limit.
fn too_many(base: &Record, covered: &VersionVector, own: usize) -> Option<usize> {
    let left = base.siblings.iter().filter(|s| !covered.covers(&s.dot));
    let (mut count, mut bytes) = (0, own);
    for sibling in left {
        count += 1;
        bytes += sibling.value.as_ref().map_or(0, Value::len);
    }
    let too_large = count > 0 && bytes > SIBLING_BYTES_MAX;
    (count >= SIBLINGS_MAX || too_large).then_some(count)
}
