//! The early commit, which saves an election one round trip.
//!
//! If the coordinator's replica and one peer are a write quorum, a proposal has won once both have accepted it. So after
//! its own vote the coordinator sends `Commit`, and a peer that has accepted that ballot stores its record. Disks hold
//! only what `Store` could have brought, and the ballot counts the same votes.
//!
//! There is none while the key's replicas change. A peer may then have copied the proposal although it has promised a
//! later ballot, and would take that copy for its vote.
//!
//! `Propose` and `Store` have the same answers. So a peer gets `Store` only after its vote, and only if its commit failed.

use ringd_base::failpoints::broken;
use ringmaster_shared::id::NodeId;

use super::{Phase, Step, WriteOperation};
use crate::coordinator::protocol::{
    messages::{ReplicaRequest, ReplicaResponse},
    quorum::Nodes,
};

/// The peers with a pending request, in a ballot that commits early.
#[derive(Debug, Clone, Default)]
pub struct Commits {
    voting: Nodes,
    committing: Nodes,
}

impl Commits {
    pub fn is_empty(&self) -> bool {
        self.voting.is_empty() && self.committing.is_empty()
    }

    pub fn awaits(&self, peer: &NodeId) -> bool {
        self.voting.contains(peer) || self.committing.contains(peer)
    }
}

impl WriteOperation {
    /// The coordinator's replica has answered, and the ballot waits for others.
    pub(super) fn commit_early(&mut self) -> Step {
        let (Phase::Ballot(ballot), Some(election)) = (&self.phase, &self.election) else {
            return Step::Wait;
        };
        let Some((ballot, votes)) = ballot.small_proposal_of(election) else {
            return Step::Wait;
        };
        let has_accepted = votes.responders().contains(&self.me) || broken("commit-after-vote");
        let is_quorum = |peer: &&NodeId| {
            let both = [self.me.clone(), (*peer).clone()];
            self.replicas.needs.write.is_met_by(&both) || broken("commit-quorum")
        };
        let committing: Nodes = votes.waiting().iter().filter(is_quorum).cloned().collect();
        let is_moving = self.replicas.needs.write.groups.len() > 1 && !broken("commit-in-change");
        if !has_accepted
            || is_moving
            || committing.is_empty()
            || ballot.round > self.replicas.commits_early_up_to
        {
            return Step::Wait;
        }
        let commit = |peer: &NodeId| (peer.clone(), ReplicaRequest::Commit { ballot });
        let requests = committing.iter().map(commit).collect();
        let voting = votes.waiting().into();
        self.commits = Commits { voting, committing };
        Step::Ask(requests)
    }

    /// Takes a response, or a failure as `None`. Returns nothing if that is for the running state machine.
    pub(super) fn follow_commit(
        &mut self,
        peer: &NodeId,
        response: Option<&ReplicaResponse>,
    ) -> Option<Step> {
        use ReplicaResponse::{Committed, NotCommitted, Stored};

        let is_vote = !matches!(response, Some(Committed | NotCommitted));
        let Commits { voting, committing } = &mut self.commits;
        let pending = if is_vote { voting } else { committing };
        pending.remove(pending.iter().position(|id| id == peer)?);
        let Phase::StoreOwn(machine) = &mut self.phase else {
            return (!is_vote).then_some(Step::Wait);
        };
        if is_vote && broken("late-vote") {
            return None;
        }
        let step = match response {
            _ if self.commits.awaits(peer) => return Some(Step::Wait),
            Some(Committed) => machine.on_response(peer, Stored),

            _ => machine.store_on(peer),
        };
        Some(self.after_write(step))
    }
}
