//! The TCP calls of gossip, as a trait so that the driver can be tested without connections.

use std::{future::Future, time::Duration};

use ringd_rpc::{
    frames::{RefusalCode, Request, Response},
    peers::{Fault, PeerError, Peers, Visit, fault},
};
use ringmaster_shared::id::{ClusterId, Generation, NodeId};
use tokio::time::Instant;

/// How often a connection that is only watched carries a ping, so that neither side closes it as
/// idle.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Timeout of opening such a connection, and of a ping over it.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Calls over TCP. Every call ends within its timeout, except [`Exchange::watch`].
pub trait Exchange: Clone + Send + Sync + 'static {
    /// A connection, reused for all messages of one exchange.
    type Visit: Send + 'static;

    /// Whether a handshake has shown that this process belongs to another copy of the cluster.
    fn has_forked(&self, _node: &NodeId, _generation: Generation) -> bool {
        false
    }

    /// The ID of the node that answers at the address.
    fn ping(
        &self,
        address: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<NodeId, PeerError>> + Send;

    /// Keeps a connection to `node` at the address open. Returns when it has ended; an error if it
    /// could not be opened, or another node answers there.
    fn watch(
        &self,
        node: &NodeId,
        address: &str,
    ) -> impl Future<Output = Result<(), PeerError>> + Send;

    /// Sends one message of an exchange to the node at the address and waits for the reply.
    /// `visit` is the connection of the previous message, if there was one.
    fn send(
        &self,
        visit: Option<Self::Visit>,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Reply<Self::Visit>, PeerError>> + Send;
}

/// The reply to a message.
pub struct Reply<V> {
    pub by: NodeId,
    /// The connection for the next message.
    pub visit: V,
    pub message: Served,
}

/// The response to a request of an exchange.
pub enum Served {
    Answer(Vec<u8>),
    Refused { code: RefusalCode, reason: String },
}

/// Calls over real connections. Checks the peer's `cluster` in case the peer did not.
#[derive(Clone)]
pub struct OverPeers {
    pub peers: Peers,
    pub cluster: ClusterId,
}

impl OverPeers {
    async fn visit(&self, address: &str, timeout: Duration) -> Result<Visit, PeerError> {
        let connecting = self.peers.visit(address, timeout);
        // `visit` observes the timeout, but name resolution may hang
        let limit = timeout + Duration::from_secs(1);
        let visit = tokio::time::timeout(limit, connecting).await;
        let visit = visit.map_err(|_| fault(Fault::Timeout, address, timeout))??;
        match &visit.peer().cluster_id {
            Some(theirs) if *theirs != self.cluster => Err(PeerError::WrongCluster {
                address: address.to_owned(),
                theirs: theirs.to_string(),
                ours: self.cluster.to_string(),
            }),
            _ => Ok(visit),
        }
    }
}

impl Exchange for OverPeers {
    type Visit = Visit;

    fn has_forked(&self, node: &NodeId, generation: Generation) -> bool {
        let forks = self.peers.fork_guard();
        forks.is_some_and(|forks| forks.refuses(node, generation))
    }

    async fn ping(&self, address: &str, timeout: Duration) -> Result<NodeId, PeerError> {
        let deadline = Instant::now() + timeout;
        let visit = self.visit(address, timeout).await?;
        let left = deadline - Instant::now();
        match visit.call(&Request::Ping, left).await? {
            Response::Pong => Ok(visit.peer().node_id.clone()),
            other => Err(unexpected(address, &other)),
        }
    }

    async fn watch(&self, node: &NodeId, address: &str) -> Result<(), PeerError> {
        let visit = self.visit(address, WATCH_TIMEOUT).await?;
        let found = &visit.peer().node_id;
        if found != node {
            return Err(PeerError::WrongNode {
                address: address.to_owned(),
                found: found.clone(),
                wanted: node.clone(),
            });
        }
        // fails when the connection has ended, and when the peer no longer answers
        while visit.call(&Request::Ping, WATCH_TIMEOUT).await.is_ok() {
            let _ = tokio::time::timeout(KEEP_ALIVE, visit.closed()).await;
        }
        Ok(())
    }

    async fn send(
        &self,
        visit: Option<Visit>,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> Result<Reply<Visit>, PeerError> {
        let deadline = Instant::now() + timeout;
        let visit = match visit {
            Some(visit) => visit,
            None => self.visit(address, timeout).await?,
        };
        let left = deadline - Instant::now();
        let message = match visit.call(&Request::Gossip { message }, left).await? {
            Response::Gossip { message } => Served::Answer(message),
            Response::Refused { code, reason } => Served::Refused { code, reason },
            other => return Err(unexpected(address, &other)),
        };
        let by = visit.peer().node_id.clone();
        Ok(Reply { by, visit, message })
    }
}

fn unexpected(address: &str, response: &Response) -> PeerError {
    let why = match response {
        Response::NotReady { reason } | Response::Refused { reason, .. } => reason.clone(),
        _ => "unexpected type of response".to_owned(),
    };
    PeerError::Protocol {
        address: address.to_owned(),
        why,
    }
}
