//! The committed topology of this node, and the consensus on its successor.
//!
//! Invariants: the current topology is on disk; epochs only rise; an epoch has the same topology on
//! all nodes; acceptor state is synced before a reply is sent. Bootstrapping gained partitions is up
//! to replication, failure detection to gossip.
//!
//! - `register`: single-decree Paxos, pure
//! - `directories`: which data directory counts as which member, pure
//! - `acceptor_recovery`: when a voter that lost its acceptor state may vote again, pure
//! - `transition`: when to propose which step of a ring change, pure
//! - `steps`: the topologies of each step
//! - `plan`: what an operator's change would do; `change`: committing it
//! - `epoch_gate`: which epochs still have requests in flight
//! - `driver`: the task that polls, proposes and catches up

mod acceptor_recovery;
mod change;
mod directories;
mod driver;
mod epoch_event;
mod epoch_gate;
#[cfg(test)]
mod fixture;
pub mod plan;
mod register;
mod stale_data;
mod steps;
#[cfg(test)]
#[path = "../tests/cluster/mod.rs"]
mod tests;
mod transition;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::Context;
use futures_util::future::BoxFuture;
use ringd_base::{
    events::Events,
    failpoints::broken,
    identity::{AcceptorState, Ballot, IdentityStore, Successor},
};
use ringd_gossip::GossipHandle;
use ringd_rpc::{
    frames::{RegisterReply, RegisterRequest},
    peers::Peers,
};
use ringmaster_shared::{
    event::EventCode,
    id::{Epoch, PartitionId},
    topology::{Step, Topology},
};
use thiserror::Error;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use driver::ballots::Proposing;
use epoch_gate::EpochGate;
use register::Acceptor as _;

pub use change::RingChangeError;
pub use epoch_gate::EpochGuard;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EpochMismatch {
    /// Carries the later topology, to be sent to the caller.
    #[error("this node is at epoch {}", .0.epoch)]
    CallerBehind(Arc<Topology>),
    #[error("this node is at epoch {mine}, the request is for epoch {theirs}")]
    CallerAhead { mine: Epoch, theirs: Epoch },
    #[error("this node has no topology yet")]
    NoTopology,
}

/// Deletes stale data of partitions that this node is about to gain.
pub type BeforeGaining =
    Box<dyn Fn(Vec<PartitionId>) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync>;

/// Cheap handle.
#[derive(Clone)]
pub struct TopologyHandle {
    inner: Arc<Inner>,
}

struct Inner {
    identity: IdentityStore,
    events: Events,
    gate: EpochGate,
    current: watch::Sender<Option<Arc<Topology>>>,
    before_gaining: parking_lot::Mutex<Option<Arc<BeforeGaining>>>,
    /// Enough other replicas are at an epoch that lists this data directory; see `directories`.
    replacement_settled: AtomicBool,
    /// Serialises votes and epoch changes. The blocking thread that writes owns the lock guard, so a
    /// cancelled caller cannot let a later write overtake an earlier one.
    acceptor: Arc<Mutex<Option<AcceptorState>>>,
    /// The last ballot round of this process; held while proposing, so that each ballot is used once.
    /// The local acceptor does not replace it: one that abstains records no promise.
    proposing: Mutex<u64>,
    /// Set while the driver runs. It refers back to this struct, so it is cleared when the driver ends;
    /// otherwise the reference cycle would leak.
    proposer: parking_lot::Mutex<Option<Proposing<driver::LiveCluster>>>,
}

/// Clears the proposer when the driver ends, also by a panic.
struct ProposerGuard(TopologyHandle);

impl Drop for ProposerGuard {
    fn drop(&mut self) {
        *self.0.inner.proposer.lock() = None;
    }
}

impl TopologyHandle {
    /// Loads the topology and the acceptor state from the identity file.
    pub fn new(identity: IdentityStore, events: Events) -> anyhow::Result<Self> {
        let topology = identity.topology().map(Arc::new);
        if let Some(topology) = &topology {
            anyhow::ensure!(
                topology.is_well_formed()
                    && identity.cluster_id().as_ref() == Some(&topology.cluster_id),
                "the topology of epoch {} in the identity file is malformed or belongs to another cluster",
                topology.epoch
            );
        }
        let epoch = topology.as_ref().map_or(0, |t| t.epoch);
        let acceptor = identity.acceptor().filter(|a| a.base_epoch == epoch);
        let inner = Inner {
            gate: EpochGate::new(topology.clone()),
            current: watch::Sender::new(topology),
            before_gaining: parking_lot::Mutex::default(),
            replacement_settled: AtomicBool::new(false),
            acceptor: Arc::new(Mutex::new(acceptor)),
            proposing: Mutex::new(0),
            proposer: parking_lot::Mutex::default(),
            identity,
            events,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    pub fn current(&self) -> Option<Arc<Topology>> {
        self.inner.gate.current()
    }

    /// Sets the hook that has to complete before this node enters a topology in which it gains
    /// partitions. It replaces an earlier one.
    pub fn before_gaining(&self, prepare: BeforeGaining) {
        *self.inner.before_gaining.lock() = Some(Arc::new(prepare));
    }

    pub fn watch(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.inner.current.subscribe()
    }

    /// Checks the epoch of a request, and keeps later epochs from settling while the guard lives.
    pub fn guard(&self, epoch: Epoch) -> Result<EpochGuard, EpochMismatch> {
        self.inner.gate.guard(epoch)
    }

    /// Installs a committed topology if it is newer, and waits until no request of an earlier epoch
    /// is in flight. Returns whether it was newer.
    ///
    /// The caller must not hold a guard, and the cluster ID must be set.
    pub async fn adopt(&self, topology: Topology) -> anyhow::Result<bool> {
        let epoch = topology.epoch;
        if !self.install(topology).await? {
            return Ok(false);
        }
        self.until_settled(epoch).await;
        Ok(true)
    }

    /// Waits until no request of an epoch before this one is in flight.
    pub async fn until_settled(&self, epoch: Epoch) {
        let mut settled = self.inner.gate.watch_settled();
        // cannot fail: this handle keeps the sender alive
        let _ = settled.wait_for(|settled| *settled >= epoch).await;
    }

    /// The highest epoch for which no request of an earlier epoch is in flight.
    pub fn settled_epoch(&self) -> Epoch {
        self.inner.gate.settled()
    }

    /// The answer to `Request::TopologyProgress { epoch }`: the settled epoch, and whether this node
    /// has all its data, including the partitions it copies in the first step of a change at `epoch`.
    /// A data directory that is not listed has no progress: the listed one may start again.
    pub fn progress(&self, epoch: Epoch) -> (Epoch, bool) {
        let identity = &self.inner.identity;
        // before the ring: if `epoch` arrived between the two, the node would report it as settled and its data as lost
        let settled = self.settled_epoch();
        let ring = self.current();
        if ring
            .as_ref()
            .is_some_and(|ring| !self.inner.is_listed(ring))
        {
            return (0, false);
        }
        let ring = ring.filter(|ring| ring.epoch == epoch);
        let fills = ring.is_none_or(|ring| {
            let step = ring.transition.as_ref().map(|change| change.step);
            step == Some(Step::Filling)
                && !ring.partitions_to_bootstrap(identity.node_id()).is_empty()
        });
        let filled = !fills || identity.filled_epoch() >= epoch;
        (settled, filled && !identity.needs_refill())
    }

    /// The acceptor. Its state is synced before it replies.
    pub async fn register(&self, request: RegisterRequest) -> RegisterReply {
        if let RegisterRequest::Prepare { base, .. } | RegisterRequest::Recall { base } = &request
            && self.epoch() < base.epoch
            && let Err(why) = self.install(base.clone()).await
        {
            tracing::warn!(
                "refused the topology of epoch {} that came with a proposal: {why:#}",
                base.epoch
            );
        }
        let mut slot = Arc::clone(&self.inner.acceptor).lock_owned().await;
        let inner = Arc::clone(&self.inner);
        let reply = tokio::task::spawn_blocking(move || inner.respond(&mut slot, request));
        reply.await.unwrap_or_else(|why| {
            tracing::error!("the acceptor thread failed: {why}");
            RegisterReply::Behind {
                epoch: self.epoch(),
            }
        })
    }

    /// Whether this replica may acknowledge writes. One that lost its data directory may not before
    /// enough others know that the old directory no longer counts.
    pub fn may_acknowledge(&self) -> bool {
        let (identity, ring) = (&self.inner.identity, self.current());
        if ring
            .as_ref()
            .is_some_and(|ring| !self.inner.is_listed(ring))
        {
            return false;
        }
        if identity.abstains_through() == 0 {
            return true;
        }
        let is_settled =
            || !identity.needs_refill() || self.inner.replacement_settled.load(Ordering::Acquire);
        !identity.acceptor_state_lost() && (is_settled() || broken("directory-list"))
    }

    /// Why this node takes no writes or abstains from ring changes, if it lost its acceptor state.
    pub fn acceptor_state_lost(&self) -> Option<String> {
        let current = self.current()?;
        let identity = &self.inner.identity;
        let me = identity.node_id();
        if identity.acceptor_state_lost() && current.contains(me) {
            return Some(acceptor_recovery::waits_for(&current, me));
        }
        let barred = acceptor_recovery::is_barred(identity.abstains_through(), &current);
        (barred && current.voters().contains(me)).then(|| {
            format!(
                "{me} lost its data directory and its acceptor state; it abstains from ring changes until \
                 the other voters commit a new epoch, which happens automatically. Do not wipe \
                 another node before that"
            )
        })
    }

    /// Votes again as if this node had never voted. Unsafe if it had; the operator accepts that risk.
    pub async fn vote_again(&self) -> anyhow::Result<()> {
        let slot = Arc::clone(&self.inner.acceptor).lock_owned().await;
        let inner = Arc::clone(&self.inner);
        let written = tokio::task::spawn_blocking(move || {
            let written = inner.identity.vote_again();
            drop(slot);
            written
        });
        Ok(written.await??)
    }

    /// The highest ballot promised here for the successor of the current topology.
    async fn promised(&self) -> Option<Ballot> {
        let slot = self.inner.acceptor.lock().await;
        slot.as_ref().and_then(|a| a.promised.clone())
    }

    /// The task that drives ring changes and catches up with later epochs, until `stop`.
    pub fn driver(&self, parts: DriverParts) -> impl Future<Output = ()> + use<> {
        let environment = driver::LiveCluster {
            gossip: parts.gossip,
            peers: parts.peers,
        };
        let proposing = Proposing {
            handle: self.clone(),
            environment: environment.clone(),
            stop: parts.stop.clone(),
        };
        *self.inner.proposer.lock() = Some(proposing);
        let guard = ProposerGuard(self.clone());
        let driver = driver::Driver::new(self.clone(), environment, parts.stop);
        async move {
            let _guard = guard;
            driver.run().await;
        }
    }

    fn epoch(&self) -> Epoch {
        self.current().map_or(0, |t| t.epoch)
    }

    /// [`Self::install`] that logs a refusal; returns whether the topology was newer.
    async fn install_or_warn(&self, topology: Topology) -> bool {
        let epoch = topology.epoch;
        self.install(topology).await.unwrap_or_else(|why| {
            tracing::warn!("refused the topology of epoch {epoch}: {why:#}");
            false
        })
    }

    /// Like [`Self::adopt`], but does not wait for requests of earlier epochs.
    async fn install(&self, topology: Topology) -> anyhow::Result<bool> {
        let mut slot = Arc::clone(&self.inner.acceptor).lock_owned().await;
        let inner = Arc::clone(&self.inner);
        if let Some(successor) = inner.successor_in(&topology) {
            return inner.stay_behind(successor).await;
        }
        // under the lock, because the result depends on the current topology
        inner.drop_stale_data(&topology).await?;
        tokio::task::spawn_blocking(move || inner.install_locked(&mut slot, topology))
            .await
            .context("the thread that stores the topology failed")?
    }
}

impl Inner {
    fn is_listed(&self, ring: &Topology) -> bool {
        ring.lists(self.identity.node_id(), self.identity.directory())
    }

    /// The data directory that takes the place of this one in a later topology of this cluster.
    fn successor_in(&self, next: &Topology) -> Option<Successor> {
        let current = self.gate.current()?;
        let ours = current.cluster_id == next.cluster_id && next.is_well_formed();
        if !ours || next.epoch <= current.epoch {
            return None;
        }
        let own = self.identity.directory();
        directories::successor(&current, next, self.identity.node_id(), own)
    }

    /// Keeps an outdated data directory at its epoch, where it finds no quorum, until the node stops.
    async fn stay_behind(self: Arc<Self>, successor: Successor) -> anyhow::Result<bool> {
        if self.identity.successor().is_none() {
            let inner = Arc::clone(&self);
            let written = move || inner.identity.set_successor(successor);
            tokio::task::spawn_blocking(written).await??;
            self.current.send_modify(|_| {}); // for those who wait for a change
        }
        Ok(false)
    }

    async fn drop_stale_data(&self, next: &Topology) -> anyhow::Result<()> {
        let current = self.gate.current();
        let later = current.as_ref().is_none_or(|c| c.epoch < next.epoch);
        let ours = self.identity.cluster_id().as_ref() == Some(&next.cluster_id);
        let Some(prepare) = self.before_gaining.lock().clone() else {
            return Ok(());
        };
        // `install_locked` will refuse it
        if !(later && ours && next.is_well_formed()) {
            return Ok(());
        }
        let me = self.identity.node_id();
        let gained = stale_data::stale_partitions(current.as_deref(), next, me);
        if gained.is_empty() {
            return Ok(());
        }
        let prepared = prepare(gained).await;
        prepared.with_context(|| format!("cannot delete stale data before epoch {}", next.epoch))
    }

    /// The caller holds the acceptor's lock.
    fn install_locked(
        &self,
        acceptor: &mut Option<AcceptorState>,
        topology: Topology,
    ) -> anyhow::Result<bool> {
        let current = self.gate.current();
        if current.as_ref().is_some_and(|c| c.epoch > topology.epoch) {
            return Ok(false);
        }
        if let Some(current) = current.as_ref().filter(|c| c.epoch == topology.epoch) {
            if **current != topology {
                self.report_fork(&topology);
            }
            return Ok(false);
        }
        let me = self.identity.node_id();
        let filled = self.identity.filled_epoch();
        let lost = stale_data::partitions_without_data(current.as_deref(), &topology, me, filled);
        // a node that is already recovering has recorded the epoch of its loss, and recovers these
        // partitions too; both calls refuse malformed topologies and those of other clusters
        if lost.is_empty() || self.identity.needs_refill() {
            self.identity.save_topology(&topology)?;
        } else {
            self.identity.save_topology_of_lost_data(&topology)?;
            self.report_lost(&topology, lost.len());
        }
        *acceptor = None;
        let topology = Arc::new(topology);
        self.gate.enter(Arc::clone(&topology));
        self.current.send_replace(Some(topology));
        Ok(true)
    }

    fn report_lost(&self, topology: &Topology, partitions: usize) {
        let me = self.identity.node_id();
        let message = format!(
            "{me} has no data for {partitions} partitions that it holds at epoch {}; it probably lost \
             its data directory and was admitted by a node with an older topology. Its data is copied \
             back from the other replicas",
            topology.epoch
        );
        self.events
            .warn(EventCode::StorageRecovered, Some(me), message);
    }

    /// Consensus rules this out; keeping the local topology does the least harm.
    fn report_fork(&self, theirs: &Topology) {
        self.events.error(
            EventCode::RingFork,
            None,
            format!(
                "received a topology of epoch {} that differs from this node's; this is a bug or a \
                 copied data directory: compare the ring digests of all nodes",
                theirs.epoch
            ),
        );
    }

    /// The caller holds the acceptor's lock.
    fn respond(&self, slot: &mut Option<AcceptorState>, request: RegisterRequest) -> RegisterReply {
        let current = self.gate.current();
        let epoch = current.as_ref().map_or(0, |c| c.epoch);
        let Some(current) = current else {
            return RegisterReply::Behind { epoch };
        };
        let (base_epoch, sound) = match &request {
            RegisterRequest::Prepare { base, .. } | RegisterRequest::Recall { base } => {
                (base.epoch, *base == *current)
            }
            RegisterRequest::Accept {
                base_epoch, value, ..
            } => {
                let follows = value.epoch == base_epoch + 1;
                let ours = value.cluster_id == current.cluster_id && value.is_well_formed();
                (*base_epoch, follows && ours)
            }
        };
        if epoch > base_epoch {
            return RegisterReply::Newer((*current).clone());
        }
        if epoch < base_epoch || !sound {
            return RegisterReply::Behind { epoch };
        }

        let through = self.identity.abstains_through();
        // a non-voter has no acceptor state to lose
        let is_voter = current.voters().contains(self.identity.node_id());
        // 0: an operator accepted the risk
        let waits = through > 0 && !self.is_listed(&current);
        let through = if waits { Epoch::MAX } else { through };
        if is_voter && acceptor_recovery::is_barred(through, &current) {
            return RegisterReply::Behind { epoch: 0 };
        }

        let before = slot.clone().unwrap_or_else(|| AcceptorState::fresh(epoch));
        let mut state = before.clone();
        let reply = match request {
            RegisterRequest::Prepare { ballot, .. } => state.prepare(ballot),
            RegisterRequest::Accept { ballot, value, .. } => state.accept(ballot, value),
            RegisterRequest::Recall { .. } => {
                acceptor_recovery::answer(epoch, through, slot.as_ref())
            }
        };
        if state != before {
            if let Err(why) = self.identity.save_acceptor(&state) {
                tracing::error!(
                    "cannot sync the acceptor state, so this node does not vote: {why:#}"
                );
                return RegisterReply::Behind { epoch };
            }
            *slot = Some(state);
        }
        reply
    }
}

pub struct DriverParts {
    pub gossip: GossipHandle,
    pub peers: Peers,
    pub stop: CancellationToken,
}
