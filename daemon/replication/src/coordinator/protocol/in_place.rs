//! Expiry and renewal, the changes that keep the dots and timestamps of a record. Pure.
//!
//! Both are decided by an [election](super::election), on the record that its promises returned. They have no dot
//! that tells whether a proposal has won. Both are idempotent instead, so an outbid one begins again.

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    version::{Presence, Record},
};

use super::step::OperationFailure;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InPlace {
    /// Two clocks have reached `now`.
    Expiry {
        now: u64,
    },
    Renewal {
        deadline: u64,
    },
}

impl InPlace {
    /// Why the change is refused for this record, if it is.
    pub fn refusal(self, held: &Record) -> Option<OperationFailure> {
        match (self, held.presence()) {
            (Self::Expiry { .. }, _) | (Self::Renewal { .. }, Presence::Until(_)) => None,
            (Self::Renewal { .. }, Presence::Present) => Some(OperationFailure::NoDeadline),
            (Self::Renewal { .. }, Presence::Absent) => Some(OperationFailure::Precondition {
                clock: held.clock.clone(),
                present: false,
            }),
        }
    }

    /// The changed record; `None` if there is nothing to change.
    pub fn apply(self, held: &Record) -> Option<Record> {
        let mut changed = match self {
            Self::Expiry { .. } if broken("expiry-judges") => held.expired(u64::MAX),
            Self::Expiry { now } => held.expired(now),
            Self::Renewal { deadline } => held.renewed(deadline),
        }?;
        if broken("expiry-count") {
            changed.clock.clone_from(&held.clock);
        }
        if broken("expiry-tombstone") {
            changed.siblings.retain(|sibling| sibling.value.is_some());
        }
        if broken("in-place") {
            return as_new_write(&changed);
        }
        Some(changed)
    }
}

/// What a conditional delete or write would store. Only for a test of the checks.
fn as_new_write(changed: &Record) -> Option<Record> {
    let mut write = changed.winner()?.clone();
    write.dot.actor.epoch += 1;
    write.hlc = Hlc::from_parts(write.hlc.unix_ms() + 1000, 0);
    Some(Record::after_write(changed, &changed.clock, write))
}

/// How a read continues with the record that it has found.
#[derive(Debug, PartialEq, Eq)]
pub enum AfterRead {
    Answer,
    /// Answers with this record, which no replica has.
    Hide(Record),
    /// Answers with the result of an expiry. So a 404 rests on a tombstone that a quorum has.
    Expire,
}

impl AfterRead {
    pub fn of(found: &Record, consistency: Consistency, now: u64) -> Self {
        match found.hiding_due(now) {
            Some(_) if broken("reads-look") => Self::Answer,
            Some(hidden) if consistency == Consistency::One || broken("expiry-stored") => {
                Self::Hide(hidden)
            }
            Some(_) => Self::Expire,
            None => Self::Answer,
        }
    }
}
