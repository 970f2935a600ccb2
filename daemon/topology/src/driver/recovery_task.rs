//! Automatic recovery of the vote and the data of a node that lost its data directory or its store.
//!
//! **Lost acceptor state.** The node asks the other voters until it knows the last epoch on which it may
//! have voted (the rule is in `acceptor_recovery`). It abstains through that epoch, so it has the other voters
//! commit the same topology again under the next epoch, and votes from there on. Otherwise voters that
//! lose their data directories one after the other would all abstain on one epoch, until no majority is
//! left. It also proposes when a voter reports an accepted value: either that value is committed, or
//! enough voters have accepted nothing and the next round succeeds.
//!
//! **Lost data.** The node commits a new epoch before it re-replicates. A write that it acknowledged
//! before the loss may still be in flight to the other replicas, and its coordinator counts that
//! acknowledgement. In the new epoch replicas are scanned only after all requests of the earlier epoch
//! have ended.
//!
//! **During a ring change.** The first step is committed again in the same way, because it may last for
//! hours and wait for this node's data. What other members have bootstrapped is kept. The second step
//! ends soon, so it is repeated only to list a new data directory, without which it might not end.
//!
//! **Replaced data directory.** The new epoch also lists the new directory; see `directories`. Then the node
//! asks the other replicas until it may acknowledge writes.
//!
//! This runs beside the driver, so that waiting here does not delay ring changes.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use futures_util::StreamExt;
use ringd_base::backoff::Backoff;
use ringd_rpc::frames::{RegisterReply, Request, Response};
use ringmaster_shared::{
    id::{Epoch, NodeId},
    topology::{Step, Topology},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    CALL_TIMEOUT, Environment, ask_each,
    ballots::{BallotOutcome, Proposing},
};
use crate::{
    TopologyHandle,
    acceptor_recovery::{AcceptorRecovery, RecoveryProgress, is_barred},
    directories,
    transition::Progress,
};

/// Between rounds of requests.
const ASK_BACKOFF: Backoff = Backoff::from_millis(200, 5_000);
/// Time without a topology change before a new epoch is proposed. Short, because until then another lost data
/// directory may cost the majority.
const RENEW_BACKOFF: Backoff = Backoff::from_millis(200, 2_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    /// Ask the other voters for the last epoch on which this node may have voted.
    Ask,
    /// Commit the same topology under a new epoch, with this data directory.
    Renew,
    /// Ask the other replicas whether they are at that epoch.
    Settle,
}

pub(super) struct RecoveryTask<A> {
    pub(super) handle: TopologyHandle,
    pub(super) environment: A,
    pub(super) stop: CancellationToken,
}

impl<A: Environment> RecoveryTask<A> {
    /// Runs until the topology handle is dropped.
    pub(super) async fn run(self) {
        let mut rings = self.handle.watch();
        let (mut rounds, mut current) = (0, None);
        loop {
            let ring = rings.borrow_and_update().clone();
            let task = ring.as_ref().and_then(|ring| self.task(ring));
            if task != current {
                (rounds, current) = (0, task);
            }
            let (Some(ring), Some(task)) = (ring, task) else {
                if rings.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let done = match task {
                Task::Ask => self.ask(&ring).await,
                Task::Settle => self.settle(&ring).await,
                Task::Renew => false,
            };
            if done {
                continue;
            }
            tokio::select! {
                changed = rings.changed() => match changed {
                    Ok(()) => {
                        rounds = 0;
                        continue;
                    }
                    Err(_) => return,
                },
                () = sleep(pause(task, rounds)) => rounds += 1,
            }
            if task == Task::Renew {
                self.decide_next(&ring).await;
            }
        }
    }

    fn task(&self, ring: &Topology) -> Option<Task> {
        let identity = &self.handle.inner.identity;
        if identity.acceptor_state_lost() {
            return Some(Task::Ask);
        }
        let is_voter = ring.voters().contains(identity.node_id());
        let barred = is_voter && is_barred(identity.abstains_through(), ring);
        let lost = identity.needs_refill()
            && ring.contains(identity.node_id())
            && ring.epoch <= identity.lost_through();
        if barred || lost || !self.handle.inner.is_listed(ring) {
            return Some(Task::Renew);
        }
        (!self.handle.may_acknowledge()).then_some(Task::Settle)
    }

    /// Asks the replicas that share partitions with this node; returns whether enough are at this epoch.
    async fn settle(&self, ring: &Topology) -> bool {
        let me = self.handle.inner.identity.node_id();
        let mut progress: BTreeMap<NodeId, Progress> = BTreeMap::new();
        let epoch = ring.epoch;
        let others = directories::neighbours(ring, me).into_iter().collect();
        let question = Request::TopologyProgress { epoch };
        let mut asked = ask_each(&self.environment, others, epoch, &question, CALL_TIMEOUT);
        while !directories::is_replacement_settled(ring, me, &progress) {
            let Some((id, answer)) = asked.next().await else {
                return false;
            };
            if let Ok(Response::Progress {
                settled_epoch: settled,
                filled,
            }) = answer
            {
                progress.insert(id, Progress { settled, filled });
            }
        }
        let settled = &self.handle.inner.replacement_settled;
        settled.store(true, Ordering::Release);
        true
    }

    /// One round of requests; returns whether its result was found and stored.
    async fn ask(&self, ring: &Topology) -> bool {
        let (heard, undecided) = self.hear(ring).await;
        match heard {
            RecoveryProgress::Through(epoch) => return self.store(epoch).await,
            RecoveryProgress::Later(later) => {
                self.handle.install_or_warn(later).await;
            }
            RecoveryProgress::More if undecided => self.decide_next(ring).await,
            RecoveryProgress::More => {}
        }
        false
    }

    /// Also returns whether a voter has accepted a value.
    async fn hear(&self, ring: &Topology) -> (RecoveryProgress, bool) {
        let me = self.handle.inner.identity.node_id().clone();
        let mut round = AcceptorRecovery::new(ring.clone(), me);
        let others = round.whom().cloned().collect();
        let (epoch, question) = (ring.epoch, Request::Register(round.question()));
        let mut asked = ask_each(&self.environment, others, epoch, &question, CALL_TIMEOUT);
        while let Some((id, answer)) = asked.next().await {
            let reply = match answer {
                Ok(Response::Register(reply)) => reply,
                Ok(Response::EpochBehind { topology }) => RegisterReply::Newer(topology),
                Ok(_) | Err(_) => continue,
            };
            let heard = round.on_reply(&id, reply);
            if heard != RecoveryProgress::More {
                return (heard, false);
            }
        }
        (RecoveryProgress::More, round.is_undecided())
    }

    async fn store(&self, through: Epoch) -> bool {
        let identity = self.handle.inner.identity.clone();
        let written = tokio::task::spawn_blocking(move || identity.limit_abstention(through)).await;
        let failed = match written {
            Ok(Ok(())) => {
                tracing::info!(
                    "recovered the topology history from the other voters: this node abstains \
                     through epoch {through} and votes from then on"
                );
                return true;
            }
            Ok(Err(why)) => format!("{why:#}"),
            Err(why) => why.to_string(),
        };
        tracing::error!(
            "cannot store the recovered topology history, so this node keeps abstaining: {failed}"
        );
        false
    }

    /// Commits the next epoch: a value that a voter has accepted, or else the same topology again.
    async fn decide_next(&self, ring: &Topology) {
        let step = ring.transition.as_ref().map(|change| change.step);
        if step == Some(Step::Dual) && self.handle.inner.is_listed(ring) {
            return;
        }
        let mut next = ring.clone();
        next.epoch += 1;
        if !ring.directories.is_empty() {
            let identity = &self.handle.inner.identity;
            let (me, own) = (identity.node_id().clone(), identity.directory());
            // with its address, by which the old directory learns whether its node was rebuilt elsewhere
            let members = self.environment.members();
            if let Some(gossip) = members.iter().find(|m| m.state.id == me)
                && let Some(entry) = next.members.iter_mut().find(|m| m.id == me)
            {
                entry.address.clone_from(&gossip.state.address);
            }
            next.directories.insert(me, own);
        }
        let proposing = Proposing {
            handle: self.handle.clone(),
            environment: self.environment.clone(),
            stop: self.stop.clone(),
        };
        match proposing.decide(ring, &next).await {
            BallotOutcome::Decided(decided) => tracing::info!(
                "committed epoch {}, because this node lost its data directory or its store",
                decided.epoch
            ),
            BallotOutcome::Superseded(later) => {
                self.handle.install_or_warn(*later).await;
            }
            outcome @ (BallotOutcome::Unreachable(_) | BallotOutcome::Contended) => {
                tracing::debug!(?outcome, epoch = next.epoch, "new epoch not committed yet");
            }
        }
    }
}

/// Before the next attempt, with jitter.
fn pause(task: Task, rounds: u32) -> Duration {
    match task {
        Task::Ask | Task::Settle => ASK_BACKOFF.jittered(rounds),
        Task::Renew => RENEW_BACKOFF.jittered(rounds),
    }
}
