//! Runs Paxos rounds over the network and distributes the committed topology.
//!
//! Invariants: a ballot is never used for two values (one proposal at a time, rising rounds, the
//! process generation in each ballot). A node that a topology removes installs it only after a majority
//! of the new voters has it.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rand::Rng;
use ringd_base::{backoff::Backoff, identity::Ballot};
use ringd_rpc::frames::{RegisterReply, RegisterRequest, Request, Response};
use ringmaster_shared::{id::NodeId, topology::Topology};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{CALL_TIMEOUT, Environment, ask_each};
use crate::{
    TopologyHandle,
    register::{Proposer, ProposerStep},
};

/// Rounds before the driver re-evaluates what to propose.
const ROUNDS: u32 = 5;
/// Doubled each round, with jitter, so that competing proposers get out of step.
const BACKOFF: Backoff = Backoff::from_millis(40, 1_280);
/// Attempts to push a committed topology to a member; after that it learns of it through gossip.
const PUSH_TRIES: u32 = 3;
const PUSH_AGAIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BallotOutcome {
    /// Committed and installed here. It may be a competing proposal.
    Decided(Box<Topology>),
    /// A node is at a later epoch than the base.
    Superseded(Box<Topology>),
    /// No majority of the voters votes; these respond but abstain.
    Unreachable(BTreeSet<NodeId>),
    /// Outbid by competing proposals in every round.
    Contended,
}

#[derive(Clone)]
pub(crate) struct Proposing<A> {
    pub(crate) handle: TopologyHandle,
    pub(crate) environment: A,
    pub(crate) stop: CancellationToken,
}

impl<A: Environment> Proposing<A> {
    fn me(&self) -> &NodeId {
        self.handle.inner.identity.node_id()
    }

    /// Proposes `next` as the successor of `base`.
    pub(crate) async fn decide(&self, base: &Topology, next: &Topology) -> BallotOutcome {
        // concurrent proposals of one node could use the same ballot
        let mut drawn = self.handle.inner.proposing.lock().await;
        let mut above = 0;
        for attempt in 0..ROUNDS {
            if let Some(current) = self.handle.current()
                && current.epoch > base.epoch
            {
                return BallotOutcome::Superseded(Box::new((*current).clone()));
            }
            match self.round(base, next, above, &mut drawn).await {
                ProposerStep::Decided(decided) => return self.enter(base, decided).await,
                ProposerStep::Superseded(later) => {
                    return BallotOutcome::Superseded(Box::new(later));
                }
                ProposerStep::Outbid(by) => above = by.round,
                ProposerStep::Unreachable(abstain) => return BallotOutcome::Unreachable(abstain),
                ProposerStep::Wait | ProposerStep::Send(_) => {}
            }
            sleep(backoff(attempt)).await;
        }
        BallotOutcome::Contended
    }

    /// One attempt with a fresh ballot.
    async fn round(
        &self,
        base: &Topology,
        next: &Topology,
        above: u64,
        drawn: &mut u64,
    ) -> ProposerStep {
        let me = self.me();
        let promised = self.handle.promised().await.map_or(0, |b| b.round);
        *drawn = above.max(promised).max(*drawn).saturating_add(1);
        let ballot = Ballot {
            round: *drawn,
            node: me.clone(),
            generation: self.handle.inner.identity.generation(),
        };
        let mut proposer = Proposer::new(base.clone(), next.clone(), ballot);
        let mut request = proposer.prepare();
        let mut step = match self.handle.register(request.clone()).await {
            reply if proposer.voters().contains(me) => proposer.on_reply(me, reply),
            RegisterReply::Promised { .. } => ProposerStep::Wait,
            RegisterReply::Rejected { promised } => ProposerStep::Outbid(promised),
            RegisterReply::Newer(topology) => ProposerStep::Superseded(topology),
            RegisterReply::Behind { .. }
            | RegisterReply::Accepted
            | RegisterReply::Recalled { .. } => proposer.unreachable(),
        };
        loop {
            if step == ProposerStep::Wait {
                step = self.ask_others(base, &mut proposer, &request).await;
            }
            let ProposerStep::Send(accept) = step else {
                return step;
            };
            request = accept;
            step = if proposer.voters().contains(me) {
                let reply = self.handle.register(request.clone()).await;
                proposer.on_reply(me, reply)
            } else {
                ProposerStep::Wait
            };
        }
    }

    /// Sends the request of one phase to the other voters until the proposer can proceed.
    async fn ask_others(
        &self,
        base: &Topology,
        proposer: &mut Proposer,
        request: &RegisterRequest,
    ) -> ProposerStep {
        let me = self.me();
        let others = proposer.voters().iter().filter(|id| *id != me);
        let others = others.cloned().collect();
        let (epoch, request) = (base.epoch, Request::Register(request.clone()));
        let mut asked = ask_each(&self.environment, others, epoch, &request, CALL_TIMEOUT);
        while let Some((id, answer)) = asked.next().await {
            let step = match answer {
                Ok(Response::Register(reply)) => proposer.on_reply(&id, reply),
                Ok(Response::EpochBehind { topology }) => {
                    proposer.on_reply(&id, RegisterReply::Newer(topology))
                }
                Ok(_) | Err(_) => proposer.on_lost(&id),
            };
            if step != ProposerStep::Wait {
                return step;
            }
        }
        proposer.unreachable()
    }

    /// Distributes and installs a committed topology.
    ///
    /// The push to the remaining members starts before this node installs it, so that a crash does not
    /// leave the only copy here. Leaving members get it last: they stop when they learn of it, and their
    /// votes may be needed to commit the same value again.
    async fn enter(&self, base: &Topology, decided: Topology) -> BallotOutcome {
        let me = self.me();
        let others = |of: &Topology| -> BTreeSet<NodeId> {
            let ids = of.members.iter().map(|m| m.id.clone());
            ids.filter(|id| id != me).collect()
        };
        let staying = others(&decided);
        let mut leaving = others(base);
        leaving.retain(|id| !decided.contains(id));
        if decided.contains(me) {
            self.push_in_background(staying, &decided);
        } else {
            let received = self.push(staying, &decided).await;
            let voters = decided.voters();
            let informed = voters.iter().filter(|id| received.contains(*id)).count();
            if informed < decided.voter_majority() {
                return BallotOutcome::Unreachable(BTreeSet::new());
            }
        }
        if let Err(why) = self.handle.install(decided.clone()).await {
            tracing::warn!(
                "cannot store the committed topology of epoch {}: {why:#}",
                decided.epoch
            );
            return BallotOutcome::Contended;
        }
        self.push_in_background(leaving, &decided);
        BallotOutcome::Decided(Box::new(decided))
    }

    fn push_in_background(&self, whom: BTreeSet<NodeId>, decided: &Topology) {
        if whom.is_empty() {
            return;
        }
        let (this, decided) = (self.clone(), decided.clone());
        tokio::spawn(async move {
            let stop = this.stop.clone();
            stop.run_until_cancelled(this.push(whom, &decided)).await;
        });
    }

    /// Pushes a committed topology; returns the members that acknowledged it.
    pub(crate) async fn push(
        &self,
        whom: BTreeSet<NodeId>,
        decided: &Topology,
    ) -> BTreeSet<NodeId> {
        let all: FuturesUnordered<_> = whom
            .into_iter()
            .map(|id| async {
                let took = push_to(&self.environment, &id, decided).await;
                took.then_some(id)
            })
            .collect();
        all.filter_map(std::future::ready).collect().await
    }
}

async fn push_to<A: Environment>(environment: &A, node: &NodeId, topology: &Topology) -> bool {
    for _ in 0..PUSH_TRIES {
        let request = Request::PushTopology {
            topology: topology.clone(),
        };
        match environment
            .call(node, topology.epoch, request, CALL_TIMEOUT)
            .await
        {
            Ok(Response::Done) => return true,
            Ok(_) => return false,
            Err(why) => tracing::debug!("cannot push epoch {} yet: {why}", topology.epoch),
        }
        sleep(PUSH_AGAIN).await;
    }
    false
}

pub(super) fn backoff(attempt: u32) -> Duration {
    let longest = BACKOFF.delay(attempt);
    longest.mul_f64(rand::rng().random_range(0.25..1.0))
}
