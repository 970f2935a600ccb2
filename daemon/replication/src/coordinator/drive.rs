//! Runs the state machines of reads and writes: sends their requests, feeds back the responses and
//! follows topology changes.
//!
//! Reads of the local store are answered at once. This file holds what both kinds of operation
//! share; their own steps, and the work left after the client has its answer, are in [`writing`]
//! and [`reading`]. Except for the key's lock, no lock is held across an await.

mod reading;
mod writing;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ringd_base::{failpoints::broken, large::LARGE_BYTES};
use ringd_rpc::{UnexpectedResponse, frames::Response, peers::Class};
use ringmaster_shared::{
    clock::Hlc,
    id::{NodeId, PartitionId},
    key::Key,
    topology::{Access, Topology},
    version::Record,
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep_until},
};

use super::{
    Inner, ReplicationError,
    calls::{Answer, Calls},
    latency::HEDGE_MAX,
    round::{
        FailureKind, OperationFailure, READ_ONLY, Reach, ReplicaFailure, ReplicaRequest,
        ReplicaResponse,
    },
    write::Needs,
};
use crate::{replica::weight, replica_client::AskError};

pub use self::{
    reading::read,
    writing::{Reply, finish_proposal, write},
};

/// How long an operation still serves late replicas after the client has its answer.
const TAIL: Duration = Duration::from_secs(2);
/// Requests time out this much later than their operation. Otherwise a silent replica could end it
/// with a refusal instead of a missed deadline.
const CALL_GRACE: Duration = Duration::from_millis(100);
/// Topology changes that one operation follows before it fails.
const TOPOLOGY_CHANGES_MAX: u32 = 16;

/// The topology and the replica state that an attempt uses.
struct View {
    topology: Arc<Topology>,
    partition: PartitionId,
    reach: Reach,
}

impl View {
    fn needs(&self) -> Needs {
        Needs {
            read: self.topology.requirement(self.partition, Access::Read),
            write: self.topology.requirement(self.partition, Access::Write),
        }
    }
}

struct ClientOperation {
    inner: Arc<Inner>,
    key: Key,
    deadline: Instant,
    view: View,
    calls: Calls,
    /// When to send hedged requests, if more replicas are left.
    hedge_at: Option<Instant>,
    topology_changes: u32,
    read_only: BTreeSet<NodeId>,
    /// Replicas that were late and have not answered since. The operation waits for each only once.
    silent: BTreeSet<NodeId>,
    /// Nothing has happened since the hedge timer fired.
    has_hedged: bool,
    /// This node's clock at the start of the attempt, before it reads what it may write.
    issued: Hlc,
}

/// The next input for a state machine.
enum Input {
    Response(NodeId, ReplicaResponse),
    Failed(NodeId, ReplicaFailure),
    /// A later topology was adopted and `view` renewed. Names the replica that refused the old
    /// epoch, if it did nothing.
    TopologyChanged(Option<NodeId>),
    /// Responses are late: send hedged requests.
    Late,
    Deadline,
}

impl ClientOperation {
    fn new(inner: Arc<Inner>, key: Key, timeout: Duration) -> Result<Self, ReplicationError> {
        let view = inner.view(&key)?;
        let issued = inner.ctx.issued();
        Ok(Self {
            issued,
            inner,
            key,
            deadline: Instant::now() + timeout,
            view,
            calls: Calls::default(),
            hedge_at: None,
            topology_changes: 0,
            read_only: BTreeSet::new(),
            silent: BTreeSet::new(),
            has_hedged: false,
        })
    }

    fn send(&mut self, asks: Vec<(NodeId, ReplicaRequest)>, deadline: Instant) {
        let epoch = self.view.topology.epoch;
        for (to, ask) in asks {
            // promises may wait for other writes of the key, which says nothing about the replica
            let is_read = matches!(ask, ReplicaRequest::Version | ReplicaRequest::Record);
            let class = class(&ask);
            let request = ask.into_wire(&self.key, self.issued);
            if is_read && to == *self.inner.ctx.me() {
                let answer = self.inner.ctx.client.read_here(epoch, &request);
                let outcome = answer.and_then(|response| self.inner.interpret(&to, response));
                self.calls.settled(to, outcome);
                continue;
            }
            let (inner, replica) = (self.inner.clone(), to.clone());
            let deadline = deadline + CALL_GRACE;
            let call = async move {
                let answer = inner.ctx.client.ask(&to, class, epoch, request, deadline);
                inner.interpret(&to, answer.await?)
            };
            self.calls.add(replica, is_read, Box::pin(call));
        }
    }

    /// Starts the hedge timer; restarts it after requests were `sent`.
    fn arm(&mut self, can_hedge: bool, sent: bool) {
        self.has_hedged &= !sent;
        if !can_hedge || broken("hedging") {
            self.hedge_at = None;
        } else if !self.has_hedged && self.calls.waits_only_for(&self.silent) {
            self.hedge_at = Some(Instant::now());
        } else if sent || self.hedge_at.is_none() {
            let asked: Vec<NodeId> = self.calls.reads().cloned().collect();
            let patience = if asked.is_empty() {
                // latencies are measured on reads only, and syncs take longer
                HEDGE_MAX
            } else {
                self.inner.selector.hedge_delay(&asked)
            };
            self.hedge_at = Some(Instant::now() + patience);
        }
    }

    async fn next_input(&mut self) -> Result<Input, ReplicationError> {
        let (replica, outcome) = if let Some(here) = self.calls.take_settled() {
            here
        } else {
            let until = self.hedge_at.unwrap_or(self.deadline).min(self.deadline);
            tokio::select! {
                biased;
                Some(answer) = self.calls.next() => self.record_latency(answer),
                () = sleep_until(until) => return Ok(self.time_is_up(until)),
            }
        };
        self.silent.remove(&replica);
        self.has_hedged = false;
        match outcome {
            Ok(response) => {
                if matches!(response, ReplicaResponse::ReadOnly { .. }) {
                    self.note_read_only(&replica);
                }
                Ok(Input::Response(replica, response))
            }
            Err(AskError::Failed(failure)) => {
                if failure.kind == FailureKind::ReadOnly {
                    self.note_read_only(&replica);
                }
                Ok(Input::Failed(replica, failure))
            }
            Err(AskError::Newer {
                topology,
                did_nothing,
            }) => {
                self.topology_changes += 1;
                if self.topology_changes > TOPOLOGY_CHANGES_MAX {
                    return Ok(Input::Deadline);
                }
                // Pending requests to the local replica hold its epoch, and adopting the next one
                // waits for them.
                self.calls.clear();
                self.hedge_at = None;
                if let Err(why) = self.inner.ctx.client.adopt(*topology, self.deadline).await {
                    tracing::warn!("operation failed: {why}");
                    return Ok(Input::Deadline);
                }
                self.view = self.inner.view(&self.key)?;
                Ok(Input::TopologyChanged(did_nothing.then_some(replica)))
            }
        }
    }

    /// Updates the latency estimate of the replica.
    fn record_latency(&self, answer: Answer) -> (NodeId, Result<ReplicaResponse, AskError>) {
        if answer.is_read {
            match &answer.outcome {
                Ok(_) => self
                    .inner
                    .selector
                    .answered(&answer.replica, answer.since.elapsed()),
                Err(AskError::Failed(_)) => self.inner.selector.late(&answer.replica),
                Err(AskError::Newer { .. }) => {}
            }
        }
        (answer.replica, answer.outcome)
    }

    fn time_is_up(&mut self, until: Instant) -> Input {
        if until >= self.deadline {
            return Input::Deadline;
        }
        self.hedge_at = None;
        for replica in self.calls.reads() {
            self.inner.selector.late(replica);
        }
        self.silent.extend(self.calls.replicas().cloned());
        self.has_hedged = true;
        Input::Late
    }

    /// Starts a new attempt with a new `issued` timestamp and drops pending requests.
    fn begin_again(&mut self) {
        self.calls.clear();
        self.hedge_at = None;
        self.issued = self.inner.ctx.issued();
    }

    fn note_read_only(&mut self, replica: &NodeId) {
        self.inner.ctx.client.note_read_only(replica);
        self.read_only.insert(replica.clone());
    }

    /// For writes of a value: excludes replicas that were read-only a moment ago.
    fn avoid_read_only(&mut self, is_delete: bool) {
        if is_delete {
            return;
        }
        for id in self.inner.ctx.client.recently_read_only() {
            let why = READ_ONLY.to_owned();
            self.view.reach.unreachable.entry(id.clone()).or_insert(why);
            self.read_only.insert(id);
        }
    }

    fn error(&self, unmet: OperationFailure) -> ReplicationError {
        let partition = self.view.partition;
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

    fn replicas(&self) -> Vec<NodeId> {
        self.view.topology.replicas(self.view.partition)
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
            Self::NotAlone { clock } => ReplicationError::ConcurrentWrite { clock },
            Self::Siblings { clock, count } => ReplicationError::Siblings { clock, count },
        }
    }
}

impl Inner {
    /// The current topology and the reachable replicas of the key.
    fn view(&self, key: &Key) -> Result<View, ReplicationError> {
        let topology = self.topology()?;
        let partition = topology.partition_of(key);
        let replicas = topology.all_replicas(partition);
        let me = (self.ctx.me(), self.ctx.replica.lifecycle.get());
        let reach = self
            .selector
            .reach(&self.ctx.client.network.members(), me, replicas);
        Ok(View {
            topology,
            partition,
            reach,
        })
    }

    /// Reserves memory for `record` after the client was answered; `None` at the limit.
    fn tail_room(&self, record: Option<&Record>) -> Option<OwnedSemaphorePermit> {
        let kib = 16 + record.map_or(0, weight) / 1024;
        let kib = u32::try_from(kib).unwrap_or(u32::MAX);
        self.tails.clone().try_acquire_many_owned(kib).ok()
    }

    /// Converts a response of `to` for the state machines.
    fn interpret(&self, to: &NodeId, response: Response) -> Result<ReplicaResponse, AskError> {
        let failed = |kind, why: &str| {
            let why = why.to_owned();
            AskError::Failed(ReplicaFailure { kind, why })
        };
        let response = ReplicaResponse::from_wire(response).ok_or(UnexpectedResponse)?;
        if let ReplicaResponse::Outbid(promised) = &response {
            // also for this node's own promise: a ballot above it would be refused everywhere
            if self.ctx.replica.is_round_too_far_ahead(promised.round) {
                let why = "has promised a ballot more than a year in the future";
                // a repeated request may have been accepted before
                return Err(failed(FailureKind::Unknown, why));
            }
            if promised.ends_round() {
                self.ended_round.fetch_max(promised.round, Relaxed);
            }
        }
        if response
            .hlc()
            .is_some_and(|hlc| self.ctx.is_too_far_ahead(to, hlc))
        {
            let why = "holds a version stamped more than a year in the future";
            return Err(failed(FailureKind::NotDone, why));
        }
        Ok(response)
    }

    fn ended_round(&self) -> u64 {
        self.ended_round.load(Relaxed)
    }
}

fn class(ask: &ReplicaRequest) -> Class {
    match ask {
        ReplicaRequest::Store(record) | ReplicaRequest::Propose { record, .. }
            if weight(record) > LARGE_BYTES =>
        {
            Class::Large
        }
        _ => Class::Data,
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::version::{Actor, Dot, Sibling, Value, VersionVector};

    use super::*;

    #[test]
    fn large_records_use_a_separate_connection() {
        let store = |bytes| {
            let actor = Actor {
                node: NodeId::new("a").expect("valid"),
                epoch: 1,
            };
            let sibling = Sibling {
                dot: Dot { actor, counter: 1 },
                hlc: Hlc(1),
                value: Some(Value::Raw(vec![0; bytes].into())),
            };
            let nothing = (Record::default(), VersionVector::default());
            let record = Record::after_write(&nothing.0, &nothing.1, sibling);
            class(&ReplicaRequest::Store(Arc::new(record)))
        };
        assert_eq!(store(100), Class::Data);
        assert_eq!(store(1 << 20), Class::Large);
        assert_eq!(class(&ReplicaRequest::Version), Class::Data);
        assert_eq!(class(&ReplicaRequest::Record), Class::Data);
    }
}
