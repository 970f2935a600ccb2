//! Commits an operator's change from any running member.
//!
//! `Ok` means that exactly this topology was committed and installed here. After
//! [`RingChangeError::NoMajority`] it may still be committed, because a voter may have accepted it.

use ringmaster_shared::{id::Epoch, topology::Topology};
use thiserror::Error;

use super::{
    TopologyHandle,
    driver::{ballots::BallotOutcome, no_majority},
};

/// Attempts while other members propose at the same time.
const TRIES: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RingChangeError {
    #[error("this node has not joined the ring yet")]
    NotRunning,
    /// Another successor of the same base was committed.
    #[error("another ring change was committed first, at epoch {now}")]
    Overtaken { now: Epoch },
    #[error("{0}; the change may still be committed, check the ring before you retry")]
    NoMajority(String),
}

impl TopologyHandle {
    /// Commits `next` as the successor of `base`.
    pub async fn change(&self, base: &Topology, next: &Topology) -> Result<Epoch, RingChangeError> {
        let proposing = self.inner.proposer.lock().clone();
        let proposing = proposing.ok_or(RingChangeError::NotRunning)?;
        for _ in 0..TRIES {
            match proposing.decide(base, next).await {
                BallotOutcome::Decided(decided) if *decided == *next => return Ok(next.epoch),
                BallotOutcome::Decided(other) => {
                    return Err(RingChangeError::Overtaken { now: other.epoch });
                }
                BallotOutcome::Superseded(later) if *later == *next => {
                    // another node's driver completed this proposal
                    if self.install(*later).await.is_ok() {
                        return Ok(next.epoch);
                    }
                }
                BallotOutcome::Superseded(later) => {
                    let now = later.epoch;
                    self.install_or_warn(*later).await;
                    return Err(RingChangeError::Overtaken { now });
                }
                BallotOutcome::Unreachable(abstain) => {
                    let why = no_majority(base, &abstain);
                    let why = format!("the ring cannot change: {why}");
                    return Err(RingChangeError::NoMajority(why));
                }
                BallotOutcome::Contended => {}
            }
        }
        let why = "other members are proposing at the same time".to_owned();
        Err(RingChangeError::NoMajority(why))
    }
}
