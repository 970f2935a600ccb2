//! Decides which of several conditional writes of a key wins, before any of them is stored: Paxos on the
//! key's own replicas. Pure; [`operation`](super::operation) runs its ballots one after the other.
//!
//! 1. `Prepare` asks a write quorum to promise a ballot. The answers tell what is stored and proposed.
//! 2. An open proposal is finished first, the one with the highest ballot: it may have won already.
//! 3. Otherwise the condition is evaluated, and the write is proposed to all replicas. Once a write quorum
//!    has accepted it, it has won, and it is stored like any other write.
//!
//! An [expiry or a renewal](super::in_place) takes the place of the write in step 3.
//!
//! **One write for each version.** A stored record has only a round in which a write quorum accepted it, or a
//! record that it covers. A ballot counts only if it is later than the round of the record that it builds on. So a
//! proposal up to the round of a stored record has won or lost, wherever a copy of it is. This also holds after
//! tombstone GC has removed the record, because replicas remember their promises.
//!
//! **Directly after its base.** The record inherits the anchor of the winner among the promised records. So a plain
//! write that the promises missed ranks below that base, or above the record. The anchor is at least the
//! [cutoff](crate::rounds::cutoff) of the first proposal, so an old write that failed does not return to outrank it.
//!
//! **The same record again.** A write that was outbid may still win, because another coordinator can
//! finish it. So it stays the same record. Its dot in a version vector tells that it has won; its round or a
//! later one without the dot, that it has lost. Tombstone GC keeps this evidence while the write runs.

mod ballot;
mod promised;

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    proposal::WriteBallot,
    version::{Dot, Record, VersionVector},
};

pub use self::ballot::Ballot;
use super::{
    in_place::InPlace, readings::Time, request::WriteRequest, step::OperationFailure,
    update::Evaluation,
};

/// How a ballot has ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// The write has won: store this record, which covers it, and answer.
    Won(Arc<Record>),
    /// The write of another coordinator has won: store it, then begin again.
    Other(Arc<Record>),
    /// Begin again with a later round than this one.
    Outbid(WriteBallot),
    /// Nothing is open, and there is nothing to write.
    Idle,
}

/// What a stored version shows about the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Won,
    /// It was proposed, and may still win.
    Open,
    /// No proposal of it can win, so it may be refused, or get another record.
    NotProposed,
}

/// What a conditional write keeps from one ballot to the next.
#[derive(Debug, Clone)]
pub struct Election {
    /// `None`: only finishes what is open.
    request: Option<WriteRequest>,
    /// With this, `request` has only a condition.
    in_place: Option<InPlace>,
    /// The change in place was proposed.
    has_proposed: bool,
    own: Option<Own>,
}

/// The record of this write, while a replica may have accepted it.
#[derive(Debug, Clone)]
struct Own {
    /// With the round of its first proposal.
    record: Arc<Record>,
    dot: Dot,
    /// The round of its latest proposal.
    round: u64,
    /// How an update has computed it.
    found: Option<Arc<Evaluation>>,
}

impl Election {
    pub fn new(request: Option<WriteRequest>) -> Self {
        Self {
            request,
            in_place: None,
            has_proposed: false,
            own: None,
        }
    }

    pub fn in_place(request: WriteRequest, change: InPlace) -> Self {
        Self {
            in_place: Some(change),
            ..Self::new(Some(request))
        }
    }

    pub fn change_in_place(&self) -> Option<InPlace> {
        self.in_place
    }

    pub fn set_time(&mut self, time: Time) {
        let Some(request) = &mut self.request else {
            return;
        };
        request.set_time(time);
        if let (Some(InPlace::Renewal { deadline }), Some(ttl)) = (&mut self.in_place, request.ttl)
        {
            *deadline = time.later + ttl;
        }
    }

    /// Why the write or change is refused for a key that holds this, if it is.
    pub fn refusal(&self, held: &Record) -> Option<OperationFailure> {
        let of_request = self.request.as_ref()?.refusal(held);
        of_request.or_else(|| self.in_place?.refusal(held))
    }

    /// Judges the write by the version vector of a stored record, and forgets a record that has lost.
    pub fn fate(&mut self, stored: &VersionVector) -> Fate {
        match &self.own {
            Some(own) if stored.covers(&own.dot) && !broken("own-dot") => Fate::Won,
            Some(own) if own.round > stored.decided() && !broken("same-record") => Fate::Open,
            Some(_) if broken("lost-proposal") => Fate::Open,
            _ => {
                self.own = None;
                Fate::NotProposed
            }
        }
    }

    /// Whether the write may still win, or has.
    pub fn may_have_won(&self) -> bool {
        self.own.is_some()
    }

    /// Whether an error leaves the outcome unknown.
    pub fn may_take_effect(&self) -> bool {
        self.may_have_won() || self.has_proposed
    }

    /// The record of the write, as it was first proposed.
    pub fn own_record(&self) -> Option<Arc<Record>> {
        self.own.as_ref().map(|own| own.record.clone())
    }

    /// How the record of an update was computed.
    pub fn found(&self) -> Option<Arc<Evaluation>> {
        self.own.as_ref()?.found.clone()
    }

    /// The fencing token, once `stored` has won. A later proposal of a write may have the round of the next winner.
    pub fn fence(&self, stored: &Record) -> u64 {
        match &self.own {
            Some(own) if broken("first-round") => own.round,
            Some(own) => own.record.clock.decided(),
            None => stored.clock.decided(),
        }
    }

    fn is_in(&self, record: &Record) -> bool {
        self.own
            .as_ref()
            .is_some_and(|own| record.clock.covers(&own.dot))
    }
}

#[cfg(test)]
mod tests;
