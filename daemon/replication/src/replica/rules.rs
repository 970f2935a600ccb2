//! What a replica decides about one key, apart from its [promises](crate::promises). Pure.

use ringd_base::failpoints::broken;
use ringd_rpc::frames::TombstoneState;
use ringmaster_shared::{
    clock::Hlc,
    proposal::{Proposal, WriteBallot},
    version::VersionVector,
};

use crate::rounds;

/// Refuses a proposal whose round the stored record has decided, and names the ballot to outbid.
pub fn check_undecided(proposal: &Proposal, stored: &VersionVector) -> Result<(), WriteBallot> {
    if proposal.is_decided_in(stored) && !broken("decided-round") {
        let (round, tie) = (stored.decided(), 0);
        return Err(WriteBallot { round, tie });
    }
    Ok(())
}

/// Whether a commit of this ballot stores the open proposal. A rival may have bid the same round.
pub fn is_committed(open: &Proposal, ballot: WriteBallot) -> bool {
    open.ballot == ballot || (broken("commit-ballot") && open.ballot.round == ballot.round)
}

/// Whether a read-only replica refuses a proposal. If it has promised the ballot, the coordinator either knows of the
/// full disk and must finish this proposal before it deletes, or began before the disk filled up.
pub fn needs_space(proposal: &Proposal, is_new_ballot: bool) -> bool {
    !proposal.record.is_deleted() && (is_new_ballot || broken("read-only-proposal"))
}

/// Whether a query needs the promised round, besides the timestamp of the stored record.
pub fn reports_round(promised: u64, stored: Hlc) -> bool {
    rounds::least_timestamp(promised) > stored && !broken("round-in-query")
}

/// Whether an election that has this replica's promise may hide a write with this timestamp, without having seen it.
pub fn is_overtaken(written: Hlc, promised: u64, are_promises_lost: bool) -> bool {
    let is_unknown = are_promises_lost && !broken("lost-cutoffs");
    (is_unknown || written < rounds::cutoff(promised)) && !broken("overtaken")
}

/// Whether a proposal that is copied from another replica takes the place of this replica's own.
pub fn replaces(copied: &Proposal, own: Option<&Proposal>) -> bool {
    own.is_none_or(|own| own.ballot < copied.ballot)
}

/// What a member has of a key whose tombstone the collector wants to remove.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyFacts {
    pub is_replica: bool,
    /// Of the stored record.
    pub fingerprint: Option<u64>,
    pub has_proposal: bool,
    pub has_hint: bool,
    /// The member is coordinating a write of the key.
    pub is_writing: bool,
}

impl KeyFacts {
    /// The answer about the tombstone with this fingerprint.
    pub fn tombstone_state(self, tombstone: u64) -> TombstoneState {
        // a running write learns from the tombstone that it has won, and must not be proposed again
        if self.has_hint || (self.is_writing && !broken("gc-despite-write")) {
            TombstoneState::Hinted
        } else if !self.is_replica {
            TombstoneState::Gone
        } else if may_drop_tombstone(self.has_proposal) && self.fingerprint == Some(tombstone) {
            TombstoneState::Holds
        } else {
            TombstoneState::Differs
        }
    }
}

/// An open proposal may be of a write that the tombstone covers, and would then be stored again.
pub fn may_drop_tombstone(has_proposal: bool) -> bool {
    !has_proposal || broken("gc-despite-proposal")
}
