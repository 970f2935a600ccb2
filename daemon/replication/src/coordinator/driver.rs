//! Runs the state machines of reads and writes: sends their requests, feeds back the responses and
//! follows topology changes. One driver runs one key, or all keys of a [`Multiplexer`].
//!
//! Reads of the local store are answered at once. This file holds what both kinds of operation
//! share; their own steps, and the work left after the client has its answer, are in [`writing`]
//! and [`reading`]. Except for the locks of keys, no lock is held across an await.

pub mod actor_changes;
mod calls;
pub mod cluster_time;
pub mod gather;
mod latency;
pub mod multiplexer;
pub mod reading;
pub mod replica_selector;
mod sending;
mod wire;
pub mod writing;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep_until, timeout_at},
};

use self::{
    calls::{Answer, Calls},
    latency::HEDGE_MAX,
    multiplexer::{Envelope, Input, Multiplexer, Source},
    replica_selector::Quorums,
};
use super::{
    Inner, ReplicationError,
    protocol::{
        messages::{FailureKind, READ_ONLY, ReplicaFailure, ReplicaResponse},
        quorum::Reach,
        readings::Time,
        request::Needs,
        step::OperationFailure,
    },
};
use crate::{replica::weight, replica_client::AskError};

/// How long an operation still serves late replicas after the client has its answer.
const TAIL: Duration = Duration::from_secs(2);
/// Topology changes that one operation follows before it fails.
const TOPOLOGY_CHANGES_MAX: u32 = 16;

struct Driver {
    inner: Arc<Inner>,
    multiplexer: Multiplexer,
    source: Source,
    deadline: Instant,
    quorums: Arc<Quorums>,
    /// For the replicas of all keys. So the keys prefer the same ones, which saves messages.
    reach: Reach,
    calls: Calls,
    /// When to send hedged requests, if more replicas are left.
    hedge_at: Option<Instant>,
    topology_changes: u32,
    read_only: BTreeSet<NodeId>,
    /// Replicas that were late and have not answered since. The operation waits for each only once.
    silent: BTreeSet<NodeId>,
    /// Nothing has happened since the hedge timer fired.
    has_hedged: bool,
    /// It has asked for promises. These may wait for another election of the key.
    has_prepared: bool,
    /// The timestamp of the attempts that begin before the next wait. They share it, and so their messages.
    issued: Option<Hlc>,
}

impl Driver {
    fn new(
        inner: Arc<Inner>,
        keys: impl IntoIterator<Item = Key>,
        source: Source,
        deadline: Instant,
    ) -> Result<Self, ReplicationError> {
        let topology = inner.topology()?;
        let multiplexer = Multiplexer::new(keys, inner.ctx.issued());
        Ok(Self {
            reach: inner.reach(&topology, &multiplexer),
            quorums: inner.selector.quorums(topology),
            inner,
            multiplexer,
            source,
            deadline,
            calls: Calls::default(),
            hedge_at: None,
            topology_changes: 0,
            read_only: BTreeSet::new(),
            silent: BTreeSet::new(),
            has_hedged: false,
            has_prepared: false,
            issued: None,
        })
    }

    /// A driver for one of the keys, with what this one knows of the replicas. It has no pending requests.
    fn split_off(&self, at: usize) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            multiplexer: self.multiplexer.only(at),
            quorums: Arc::clone(&self.quorums),
            reach: self.reach.clone(),
            calls: Calls::default(),
            hedge_at: None,
            read_only: self.read_only.clone(),
            silent: self.silent.clone(),
            has_hedged: false,
            issued: None,
            ..*self
        }
    }

    fn is_single(&self) -> bool {
        self.multiplexer.keys().len() == 1
    }

    fn partition(&self, at: usize) -> PartitionId {
        self.quorums.topology.partition_of(self.multiplexer.key(at))
    }

    fn needs(&self, at: usize) -> Needs {
        self.quorums.needs[usize::from(self.partition(at))].clone()
    }

    /// Sends what the keys have asked for. Returns the answer to a single read of the local store.
    fn send_new(&mut self) -> Option<Answer> {
        self.issued = None;
        self.cancel_dropped();
        if self.multiplexer.has_messages() {
            (self.has_hedged, self.hedge_at) = (false, None);
        }
        self.send(self.deadline)
    }

    /// Sends what the keys have asked for, and asks for the time beside that. The answers wait for [`Self::exchange`].
    async fn ask_time(&mut self) -> Result<Time, ReplicationError> {
        if let Some(here) = self.send_new() {
            self.calls.add_answer(here);
        }
        self.calls.during(self.inner.ask_time(self.deadline)).await
    }

    /// Sends what the keys have asked for, and waits until the multiplexer has further inputs.
    async fn exchange(&mut self, can_hedge: bool) {
        let answer = if let Some(here) = self.send_new() {
            here
        } else {
            self.arm(can_hedge);
            let until = self.hedge_at.unwrap_or(self.deadline).min(self.deadline);
            tokio::select! {
                biased;
                Some(answer) = self.calls.next() => answer,
                () = sleep_until(until) => return self.time_is_up(until),
            }
        };
        self.silent.remove(&answer.envelope.to);
        self.has_hedged = false;
        self.record_latency(&answer);
        match answer.outcome {
            Ok(inputs) => self.answered(&answer.envelope, inputs),
            Err(AskError::Failed(failure)) => self.failed(&answer.envelope, failure),
            Err(AskError::Newer {
                topology,
                did_nothing,
            }) => {
                let refused = did_nothing.then_some(&answer.envelope);
                // rare, so boxed: its state would enlarge the future of every operation
                Box::pin(self.follow(*topology, refused)).await;
            }
        }
    }

    /// As [`Self::exchange`], after the client has its answer. `false`: there is nothing more to wait for.
    async fn exchange_in_tail(&mut self, until: Instant) -> bool {
        self.cancel_dropped();
        let answer = match self.send(until) {
            Some(here) => here,
            None if self.calls.is_empty() => return false,
            None => match timeout_at(until, self.calls.next()).await {
                Ok(Some(answer)) => answer,
                _ => return false,
            },
        };
        self.record_latency(&answer);
        match answer.outcome {
            Ok(inputs) => self.multiplexer.answered(&answer.envelope, inputs),
            Err(error) => {
                let (kind, why) = (FailureKind::Unknown, error.why());
                self.failed(&answer.envelope, ReplicaFailure { kind, why });
            }
        }
        true
    }

    /// A pending request to the local replica holds its epoch, and perhaps the key's promises.
    fn cancel_dropped(&mut self) {
        self.calls
            .retain(|envelope| self.multiplexer.awaits(envelope));
    }

    /// Starts the hedge timer, unless it runs.
    fn arm(&mut self, can_hedge: bool) {
        if !can_hedge || broken("hedging") {
            self.hedge_at = None;
        } else if !self.has_hedged && self.calls.waits_only_for(&self.silent) {
            self.hedge_at = Some(Instant::now());
        } else if self.hedge_at.is_none() {
            self.hedge_at = Some(Instant::now() + self.hedge_delay());
        }
    }

    fn hedge_delay(&self) -> Duration {
        let selector = &self.inner.selector;
        let asked: Vec<NodeId> = self.calls.measured().cloned().collect();
        if asked.is_empty() {
            return HEDGE_MAX + selector.distance();
        }
        let election = Duration::from_millis(self.inner.election_ms.load(Relaxed));
        selector.hedge_delay(&asked) + election.min(HEDGE_MAX) * u32::from(self.has_prepared)
    }

    fn answered(&mut self, envelope: &Envelope, inputs: Vec<Input>) {
        if inputs.iter().any(reports_full_disk) {
            self.note_read_only(&envelope.to);
        }
        self.multiplexer.answered(envelope, inputs);
    }

    fn failed(&mut self, envelope: &Envelope, failure: ReplicaFailure) {
        if failure.kind == FailureKind::ReadOnly {
            self.note_read_only(&envelope.to);
        }
        let input = Input::Failed(envelope.to.clone(), failure);
        self.multiplexer
            .answered(envelope, std::iter::repeat(input));
    }

    /// Adopts the later topology of a replica, and continues under it.
    async fn follow(&mut self, later: Topology, refused: Option<&Envelope>) {
        self.topology_changes += 1;
        if self.topology_changes > TOPOLOGY_CHANGES_MAX {
            return self.multiplexer.notify_all(&Input::Deadline);
        }
        // Pending requests to the local replica hold its epoch, and adopting the next one
        // waits for them.
        self.calls.clear();
        self.hedge_at = None;
        let adopted = self.inner.ctx.client.adopt(later, self.deadline).await;
        match adopted.and_then(|()| self.inner.topology().map_err(|e| e.to_string())) {
            Ok(topology) => {
                self.reach = self.inner.reach(&topology, &self.multiplexer);
                self.quorums = self.inner.selector.quorums(topology);
                self.multiplexer.change_topology(refused);
            }
            Err(why) => {
                tracing::warn!("operation failed: {why}");
                self.multiplexer.notify_all(&Input::Deadline);
            }
        }
    }

    /// Updates the latency estimate of the replica.
    fn record_latency(&self, answer: &Answer) {
        let (selector, replica) = (&self.inner.selector, &answer.envelope.to);
        match (answer.took, &answer.outcome) {
            // the replica may not have got the message
            (Some(_), Ok(inputs)) if inputs.first() == Some(&Input::Skipped) => {}
            (Some(took), Ok(_)) => selector.answered(replica, took),
            (Some(_), Err(AskError::Failed(_))) => selector.late(replica),
            _ => {}
        }
    }

    fn time_is_up(&mut self, until: Instant) {
        if until >= self.deadline {
            return self.multiplexer.notify_all(&Input::Deadline);
        }
        self.hedge_at = None;
        for replica in self.calls.measured() {
            self.inner.selector.late(replica);
        }
        self.silent.extend(self.calls.replicas().cloned());
        self.has_hedged = true;
        self.multiplexer.notify_all(&Input::Late);
    }

    /// Starts a new attempt of a key with a new `issued` timestamp, and drops its pending requests.
    fn begin_again(&mut self, at: usize) {
        let issued = self.issued.get_or_insert_with(|| self.inner.ctx.issued());
        self.multiplexer.begin_again(at, *issued);
    }

    fn note_read_only(&mut self, replica: &NodeId) {
        self.inner.ctx.client.note_read_only(replica);
        self.read_only.insert(replica.clone());
    }

    /// For writes of values: excludes replicas that were read-only a moment ago.
    fn avoid_read_only(&mut self) {
        for id in self.inner.ctx.client.recently_read_only() {
            let why = READ_ONLY.to_owned();
            self.reach.unreachable.entry(id.clone()).or_insert(why);
            self.read_only.insert(id);
        }
    }

    fn error(&self, at: usize, unmet: OperationFailure) -> ReplicationError {
        let partition = self.partition(at);
        match unmet {
            OperationFailure::Quorum {
                needed,
                available,
                missing,
            } if self.read_only.iter().any(|id| missing.contains_key(id)) => {
                ReplicationError::ReadOnly {
                    partition,
                    needed,
                    available,
                    missing,
                    is_read: false,
                }
            }
            unmet => unmet.of(partition),
        }
    }
}

fn reports_full_disk(input: &Input) -> bool {
    match input {
        Input::Response(_, response) => matches!(response, ReplicaResponse::ReadOnly { .. }),
        Input::Failed(_, failure) => failure.kind == FailureKind::ReadOnly,
        _ => false,
    }
}

impl OperationFailure {
    pub(super) fn of(self, partition: PartitionId) -> ReplicationError {
        match self {
            Self::Quorum {
                needed,
                available,
                missing,
            } => ReplicationError::QuorumNotMet {
                partition,
                needed,
                available,
                missing,
            },
            Self::Unanswered {
                needed,
                answered,
                missing,
                may_have_written,
            } => ReplicationError::Deadline {
                needed,
                answered,
                missing,
                may_have_written,
            },
            Self::Precondition { clock, present } => {
                ReplicationError::Precondition { clock, present }
            }
            Self::Contended => ReplicationError::TooBusy,
            Self::MayBeDue { deadline } => ReplicationError::MayBeDue { deadline },
            Self::NoDeadline => ReplicationError::NoDeadline,
            Self::Siblings { clock, count } => ReplicationError::Siblings { clock, count },
        }
    }
}

impl Inner {
    /// Which replicas of the keys can be asked, and in which order.
    fn reach(&self, topology: &Topology, multiplexer: &Multiplexer) -> Reach {
        let mut of_keys = multiplexer
            .keys()
            .map(|key| topology.all_replicas(topology.partition_of(key)));
        let mut replicas = of_keys.next().unwrap_or_default();
        while replicas.len() < topology.members.len()
            && let Some(more) = of_keys.next()
        {
            for id in more {
                if !replicas.contains(&id) {
                    replicas.push(id);
                }
            }
        }
        self.reach_of(replicas)
    }

    /// Which of these nodes can be asked, and in which order.
    pub fn reach_of(&self, replicas: Vec<NodeId>) -> Reach {
        let me = (self.ctx.me(), self.ctx.replica.lifecycle.get());
        let members = self.ctx.client.network.members();
        let mut reach = self.selector.reach(&members, me, replicas);
        if self.ctx.replica.store.is_stalled() {
            // each promise and read repair here would wait for the hedge timer
            reach.order.sort_by_key(|id| id == me.0);
        }
        reach
    }

    /// Reserves memory for these records after the client was answered; `None` at the limit.
    fn tail_room<'a>(
        &self,
        records: impl Iterator<Item = &'a Record>,
    ) -> Option<OwnedSemaphorePermit> {
        // the driver, and for each key its state machine
        let bytes: usize = records.map(|record| 2048 + weight(record)).sum();
        let kib = u32::try_from(14 + bytes / 1024).unwrap_or(u32::MAX);
        self.tails.clone().try_acquire_many_owned(kib).ok()
    }
}
