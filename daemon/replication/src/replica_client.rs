//! Sends one request to one replica, with epoch checks and retries. The coordinator and repair
//! share it.
//!
//! - Requests to this node never use the network.
//! - A replica at an earlier epoch gets the current topology, then the same request again.
//! - All requests are idempotent (reads and merges), so a lost connection is retried until the
//!   deadline.
//! - A batch is sent once. If its connection is lost, or the replica is at an earlier epoch, its keys get single requests.

mod batches;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringd_base::backoff::Backoff;
use ringd_gossip::MemberView;
use ringd_rpc::{
    UnexpectedResponse,
    frames::{RefusalCode, Request, Response},
    peers::{Class, PeerError},
};
use ringmaster_shared::{
    id::{Epoch, NodeId},
    topology::Topology,
};
use tokio::time::Instant;

use crate::{
    coordinator::protocol::messages::{FailureKind, ReplicaFailure},
    network::{Call, Network},
    replica::LocalReplica,
    traffic::{Traffic, wire_bytes},
};

pub use self::batches::KeyResponses;

/// Attempts per request, after a lost connection or a stale topology.
const TRIES: u32 = 3;
const BACKOFF: Backoff = Backoff::from_millis(30, 1_920);
/// How long writes avoid a replica that reported that its disk is nearly full.
const READ_ONLY_FOR: Duration = Duration::from_secs(1);

pub struct ReplicaClient {
    /// Serves the requests to this node itself.
    local: LocalReplica,
    pub network: Arc<dyn Network>,
    /// The traffic of repair.
    pub meter: Mutex<Traffic>,
    /// Replicas that reported that their disk is nearly full, and when.
    read_only: Mutex<HashMap<NodeId, Instant>>,
}

#[derive(Debug, Clone)]
pub enum AskError {
    /// The replica is at a later epoch: adopt its topology and start over. `did_nothing` is false
    /// when an earlier attempt may have reached the replica.
    Newer {
        topology: Box<Topology>,
        did_nothing: bool,
    },
    Failed(ReplicaFailure),
}

impl AskError {
    pub fn failed(kind: FailureKind, why: impl Into<String>) -> Self {
        Self::Failed(ReplicaFailure {
            kind,
            why: why.into(),
        })
    }

    /// The replica's store failed, perhaps on a single damaged record of many.
    pub fn is_storage_error(&self) -> bool {
        matches!(self, Self::Failed(failure) if failure.kind == FailureKind::Storage)
    }

    /// The replica's disk is nearly full. Of many records it has stored the deletes, if there was space.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Self::Failed(failure) if failure.kind == FailureKind::ReadOnly)
    }

    pub fn why(&self) -> String {
        match self {
            Self::Newer { topology, .. } => format!("is at the later epoch {}", topology.epoch),
            Self::Failed(failure) => failure.why.clone(),
        }
    }
}

impl From<UnexpectedResponse> for AskError {
    fn from(error: UnexpectedResponse) -> Self {
        Self::failed(FailureKind::Unknown, error)
    }
}

impl From<AskError> for String {
    fn from(error: AskError) -> Self {
        error.why()
    }
}

impl ReplicaClient {
    pub fn new(local: LocalReplica, network: Arc<dyn Network>) -> Self {
        Self {
            local,
            network,
            meter: Mutex::default(),
            read_only: Mutex::default(),
        }
    }

    /// [`Self::ask`] for repair: with a timeout of its own, and with its traffic counted.
    pub async fn ask_for_repair(
        &self,
        to: &NodeId,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, AskError> {
        let sent = wire_bytes(&request);
        let deadline = Instant::now() + timeout;
        let answer = self.ask(to, Class::Bulk, epoch, request, deadline).await;
        if to != &self.local.node_id {
            let received = answer.as_ref().map_or(0, wire_bytes);
            self.meter.lock().add(sent, received);
        }
        answer
    }

    /// Reads from the local store without waiting.
    pub fn read_here(&self, epoch: Epoch, request: &Request) -> Result<Response, AskError> {
        match self.local.read_now(epoch, request) {
            Some(response) => classify(response),
            None => Err(AskError::failed(FailureKind::NotDone, "not a read")),
        }
    }

    /// Sends one request to one replica. `epoch` is 0 where it does not matter.
    pub async fn ask(
        &self,
        to: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        deadline: Instant,
    ) -> Result<Response, AskError> {
        let asking = self.ask_without_timer(to, class, epoch, request, deadline);
        if to == &self.local.node_id {
            return asking.await;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let late = |_| AskError::failed(FailureKind::Unknown, no_answer(left));
        tokio::time::timeout_at(deadline, asking)
            .await
            .map_err(late)?
    }

    /// As [`Self::ask`], for a caller that stops waiting by itself.
    pub async fn ask_without_timer(
        &self,
        to: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        deadline: Instant,
    ) -> Result<Response, AskError> {
        if to == &self.local.node_id {
            // boxed, because its state would enlarge the futures of all remote requests
            let response = Box::pin(self.local.serve(epoch, request)).await;
            return self.classify(response);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let first = match self.network.call(to, class, epoch, &request, left).await {
            Ok(response) if !matches!(response, Response::EpochAhead { .. }) => {
                return self.classify(response);
            }
            other => other,
        };
        // rare, so boxed: its state would enlarge the future of every request
        Box::pin(self.retry(first, to, class, epoch, request, deadline)).await
    }

    /// Handles a failed or epoch-refused first attempt: retries where that is safe.
    async fn retry(
        &self,
        first: Result<Response, PeerError>,
        to: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        deadline: Instant,
    ) -> Result<Response, AskError> {
        let mut may_have_arrived = false;
        let mut tries = 1;
        let mut last = first;
        loop {
            match last {
                Ok(Response::EpochAhead { .. }) if tries < TRIES => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    self.push_topology(to, left).await;
                }
                Ok(response) => {
                    let sorted = self.classify(response);
                    return sorted.map_err(|error| error.after(may_have_arrived));
                }
                Err(error) => {
                    may_have_arrived |= may_arrive(&error);
                    let again = matches!(error, PeerError::Lost { .. }) || error.is_unreachable();
                    if !again || tries >= TRIES {
                        let kind = kind_after(may_have_arrived);
                        return Err(AskError::failed(kind, reason_of(&error)));
                    }
                }
            }
            let until = Instant::now() + BACKOFF.jittered(tries - 1);
            tokio::time::sleep_until(until.min(deadline)).await;
            tries += 1;
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let kind = kind_after(may_have_arrived);
                return Err(AskError::failed(kind, "no answer in time"));
            }
            let call = self.network.call(to, class, epoch, &request, left);
            last = within(to, deadline, left, call).await;
        }
    }

    /// Separates answers from failures. After a stale refusal the clock moves past the GC
    /// watermark, so that the next attempt is issued above it.
    fn classify(&self, response: Response) -> Result<Response, AskError> {
        if let Response::Stale { gc_watermark } = response
            && !gc_watermark.exceeds_max_drift(self.local.identity.least_time_ms())
        {
            self.local.clock.witness(gc_watermark);
        }
        classify(response)
    }

    /// Sends the current topology to a replica at an earlier epoch.
    async fn push_topology(&self, to: &NodeId, timeout: Duration) {
        let Some(topology) = self.local.topology.current() else {
            return;
        };
        let push = Request::PushTopology {
            topology: (*topology).clone(),
        };
        let deadline = Instant::now() + timeout;
        let call = self.network.call(to, Class::Control, 0, &push, timeout);
        if let Err(error) = within(to, deadline, timeout, call).await {
            tracing::debug!(node = %to, "could not push the topology: {error}");
        }
    }

    /// Adopts a newer topology that a replica returned. `Ok` once this node is at its epoch or a
    /// later one.
    pub async fn adopt(&self, topology: Topology, deadline: Instant) -> Result<(), String> {
        let known = |epoch| {
            self.local
                .topology
                .current()
                .is_some_and(|t| t.epoch >= epoch)
        };
        let epoch = topology.epoch;
        if known(epoch) {
            return Ok(());
        }
        let adopted = self.local.topology.adopt(topology);
        match tokio::time::timeout_at(deadline, adopted).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("cannot adopt epoch {epoch}: {error}")),
            // the topology is current once saved; only requests of earlier epochs are still running
            Err(_) if known(epoch) => Ok(()),
            Err(_) => Err(format!("adopting epoch {epoch} timed out")),
        }
    }

    pub fn member(&self, id: &NodeId) -> Option<MemberView> {
        let members = self.network.members();
        members.iter().find(|m| &m.state.id == id).cloned()
    }

    /// Whether requests to this other node are worth sending.
    pub fn is_reachable(&self, id: &NodeId) -> bool {
        self.member(id)
            .is_some_and(|m| super::reach::is_reachable(&m))
    }

    /// Records that this replica reported that its disk is nearly full.
    pub fn note_read_only(&self, id: &NodeId) {
        let mut refused = self.read_only.lock();
        refused.insert(id.clone(), Instant::now());
    }

    /// Replicas that were read-only within `READ_ONLY_FOR`. A write that counts on
    /// them would reach only the other replicas and end with an unknown outcome.
    pub fn recently_read_only(&self) -> Vec<NodeId> {
        let mut refused = self.read_only.lock();
        refused.retain(|_, at| at.elapsed() < READ_ONLY_FOR);
        refused.keys().cloned().collect()
    }
}

impl AskError {
    /// A refusal says nothing about an earlier attempt that may have reached the replica.
    fn after(self, may_have_arrived: bool) -> Self {
        match self {
            Self::Failed(failure)
                if may_have_arrived
                    && matches!(
                        failure.kind,
                        FailureKind::NotDone | FailureKind::ReadOnly | FailureKind::Stale
                    ) =>
            {
                Self::failed(FailureKind::Unknown, failure.why)
            }
            Self::Newer { topology, .. } => Self::Newer {
                topology,
                did_nothing: !may_have_arrived,
            },
            other @ Self::Failed(_) => other,
        }
    }
}

/// Awaits a call until `deadline`; a [`Call`] has no timeout of its own.
async fn within(
    to: &NodeId,
    deadline: Instant,
    waited: Duration,
    call: Call,
) -> Result<Response, PeerError> {
    let answer = tokio::time::timeout_at(deadline, call).await;
    answer.unwrap_or_else(|_| {
        Err(PeerError::Timeout {
            address: to.to_string(),
            waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX),
        })
    })
}

fn classify(response: Response) -> Result<Response, AskError> {
    match response {
        Response::EpochBehind { topology } => Err(AskError::Newer {
            topology: Box::new(topology),
            did_nothing: true,
        }),
        Response::EpochAhead { epoch } => Err(AskError::failed(
            FailureKind::NotDone,
            format!("is still at the earlier epoch {epoch}"),
        )),
        Response::Stale { .. } => Err(AskError::failed(
            FailureKind::Stale,
            "the operation was issued before the GC watermark of the partition",
        )),
        Response::Refused { code, reason } => {
            let kind = match code {
                RefusalCode::Recovering => FailureKind::Recovering,
                RefusalCode::ReadOnly => FailureKind::ReadOnly,
                // the write may be in the log although the store failed
                RefusalCode::Storage => FailureKind::Storage,
                _ => FailureKind::NotDone,
            };
            Err(AskError::failed(kind, reason))
        }
        answer => Ok(answer),
    }
}

fn kind_after(may_have_arrived: bool) -> FailureKind {
    if may_have_arrived {
        FailureKind::Unknown
    } else {
        FailureKind::NotDone
    }
}

fn may_arrive(error: &PeerError) -> bool {
    !matches!(
        error,
        PeerError::UnknownAddress { .. }
            | PeerError::Unreachable { .. }
            | PeerError::SetBack { .. }
            | PeerError::Refused { .. }
            | PeerError::Tls { .. }
            | PeerError::WrongCluster { .. }
            | PeerError::WrongNode { .. }
            | PeerError::Full { .. }
    )
}

fn no_answer(waited: Duration) -> String {
    format!("no answer within {} ms", waited.as_millis())
}

/// The reason without the address; the caller puts the node's name in front.
fn reason_of(error: &PeerError) -> String {
    match error {
        PeerError::Timeout { waited_ms, .. } => no_answer(Duration::from_millis(*waited_ms)),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::clock::Hlc;

    use super::*;

    #[test]
    fn refusals_map_to_failure_kinds() {
        let cases = [
            (RefusalCode::Recovering, FailureKind::Recovering),
            (RefusalCode::ReadOnly, FailureKind::ReadOnly),
            (RefusalCode::Storage, FailureKind::Storage),
            (RefusalCode::NotReplica, FailureKind::NotDone),
            (RefusalCode::NotServing, FailureKind::NotDone),
        ];
        for (code, kind) in cases {
            let response = Response::Refused {
                code,
                reason: "x".into(),
            };
            let Err(AskError::Failed(failure)) = classify(response) else {
                panic!("{code:?} is a failure");
            };
            assert_eq!(failure.kind, kind, "{code:?}");
        }
        let stale = classify(Response::Stale {
            gc_watermark: Hlc(7),
        });
        assert!(matches!(
            stale,
            Err(AskError::Failed(f)) if f.kind == FailureKind::Stale
        ));
        for kind in [
            FailureKind::NotDone,
            FailureKind::ReadOnly,
            FailureKind::Stale,
        ] {
            let earlier = AskError::failed(kind, "x").after(true);
            assert!(matches!(
                earlier,
                AskError::Failed(f) if f.kind == FailureKind::Unknown
            ));
        }
    }
}
