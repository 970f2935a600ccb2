//! Why a write may be refused: the client's condition, and the limit on siblings of one key.

use ringd_base::failpoints::broken;
use ringd_rpc::frames::FRAME_BYTES_MAX;
use ringmaster_shared::version::{Presence, Record, Value, VersionVector};

use super::super::{WriteRequest, round::OperationFailure};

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
    /// As `Absent`, but with a [final query](super::final_query) in place of an election. So it can run in a batch.
    AbsentWithoutElection,
    Present,
    /// A read would return exactly this version.
    Exactly(VersionVector),
}

impl Condition {
    pub fn holds(&self, clock: &VersionVector, present: bool) -> bool {
        match self {
            Self::Always => true,
            Self::Absent | Self::AbsentWithoutElection => !present,
            Self::Present => present,
            Self::Exactly(wanted) => clock.is_same_version(wanted),
        }
    }

    /// Whether at most one of several writes with this condition may succeed.
    pub fn excludes_others(&self) -> bool {
        self.needs_election() || *self == Self::AbsentWithoutElection
    }

    /// Whether a write with this condition holds an election, if the cluster does.
    pub fn needs_election(&self) -> bool {
        matches!(self, Self::Absent | Self::Exactly(_))
    }
}

impl WriteRequest {
    /// Why this write is refused for a key that holds `held`, if it is. `held` may lack its siblings.
    pub fn refusal(&self, held: &Record, presence: Presence) -> Option<OperationFailure> {
        if let Some(deadline) = presence.deadline()
            && self.condition != Condition::Always
            && self.time.is_none_or(|now| deadline <= now)
            && !broken("conditions-look")
        {
            return Some(OperationFailure::MayBeDue { deadline });
        }
        let (clock, present) = (&held.clock, presence.has_value());
        if !self.condition.holds(clock, present) {
            let clock = clock.clone();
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
