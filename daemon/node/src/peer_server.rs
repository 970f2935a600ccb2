//! The server for other nodes. [`ringd_rpc::accept`] checks the handshake and carries the frames;
//! `dispatch` routes requests to gossip, topology and replica.
//!
//! Nodes of other clusters, and of other copies of this one, are refused, and every request gets exactly one response.

mod dispatch;
mod formation;
#[cfg(test)]
mod gossip_tests;
pub mod reachability_check;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use axum::{extract::Request as HttpRequest, http::HeaderMap, response::Response as HttpResponse};
use ringd_base::events::Events;
use ringd_gossip::{GossipHandle, encryption::Encryption};
use ringd_replication::replica::LocalReplica;
use ringd_rpc::{
    accept::{
        accept,
        handshake::{self, Handshake},
    },
    lineage::ForkGuard,
    peers::handshake::{HEADER_NODE, HEADER_TARGET},
    tls::Tls,
    written::{Written, WrittenMarks},
};
use ringmaster_shared::{api::health::ProcessInfo, id::NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::dispatch::Dispatch;
use crate::{Node, SharedNode};

pub use self::formation::FormationParts;

/// Everything needed to answer other nodes.
pub struct PeerServer {
    /// Shared with the coordinator.
    pub replica: LocalReplica,
    /// The gossip keys, if encryption is on; a joining node must hold one.
    pub encryption: Option<Encryption>,
    pub events: Events,
    /// What other members have written.
    pub marks: Arc<WrittenMarks>,
    /// Refuses other copies of the cluster; `None` only in tests.
    pub forks: Option<ForkGuard>,
    /// `None` until this node has a cluster. Connections from before that stay open.
    pub gossip: watch::Receiver<Option<GossipHandle>>,
    pub formation: FormationParts,
    /// How this process was started.
    pub process: Arc<ProcessInfo>,
    /// For its figures and usage. Weak, so that an idle connection does not keep a stopped node alive.
    pub node: Weak<Node>,
    /// The certificates to connect with.
    pub tls: Option<Tls>,
    pub stop: CancellationToken,
}

impl PeerServer {
    /// For one connection. `None` until other nodes can connect.
    pub fn of(node: &SharedNode) -> Option<Arc<Self>> {
        let stage = node.stage();
        let opened = stage.opened()?;
        Some(Arc::new(Self {
            replica: opened.replica.clone(),
            marks: opened.peers.marks(),
            forks: opened.peers.fork_guard(),
            process: Arc::new(node.facts.process()),
            node: Arc::downgrade(node),
            encryption: node.encryption.clone(),
            events: node.events.clone(),
            gossip: opened.gossip_started.clone(),
            formation: FormationParts {
                seeds: node.seeds.clone(),
                arrived: opened.arrived.clone(),
            },
            tls: node.access.tls.clone(),
            stop: node.stop.clone(),
        }))
    }

    fn gossip(&self) -> Option<GossipHandle> {
        self.gossip.borrow().clone()
    }

    /// Handles `GET /internal/peer` with `Upgrade: ringmaster-peer/1`: checks cluster and target,
    /// then serves frames until the connection ends or `stop`.
    #[expect(clippy::unused_async, reason = "called as an axum handler")]
    pub async fn upgrade(self: Arc<Self>, request: HttpRequest) -> HttpResponse {
        let caller = handshake::caller(request.headers()).ok();
        let (identity, lsn) = (&self.replica.identity, self.replica.store.last_lsn());
        let handshake = Handshake {
            node_id: self.replica.node_id.clone(),
            cluster: self.replica.identity.cluster_id(),
            directory: self.replica.identity.directory(),
            ring: self.replica.topology.current(),
            written: Written::of(identity, lsn, caller.as_ref().map(|c| &c.node_id)),
            marks: Arc::clone(&self.marks),
            forks: self.forks.clone(),
            process: Some(Arc::clone(&self.process)),
        };
        // gossip sees no message of a node that is refused here, so count it here
        if let (Some(gossip), Some((caller_id, theirs))) = (
            self.gossip(),
            handshake.caller_of_other_cluster(request.headers()),
        ) {
            gossip.report_foreign_node(&caller_id, &theirs);
        }
        let stop = self.stop.child_token();
        let dialled_by = dialled_by(request.headers());
        let accepted = || {
            if let (Some(node), Some(member)) = (self.node.upgrade(), dialled_by) {
                node.observed.reached.lock().connected(member);
            }
            Dispatch(self)
        };
        accept(&handshake, request, accepted, stop)
    }
}

/// The member that dialled this very node. A caller without a target may have dialled the previous owner of this
/// IP address.
fn dialled_by(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(HEADER_TARGET)?;
    NodeId::new(headers.get(HEADER_NODE)?.to_str().ok()?).ok()
}
