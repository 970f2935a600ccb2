//! Access to the other nodes: the member list, and one request to one member. A trait, so that
//! tests can run a cluster of real stores in one process and inject network faults.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use ringd_gossip::{GossipHandle, Members};
use ringd_rpc::{
    frames::{Request, Response},
    peers::{self, Class, PeerError, Peers, Pending},
};
use ringmaster_shared::id::{Epoch, NodeId};
use tokio::sync::watch;

pub trait Network: Send + Sync + 'static {
    /// All members as gossip sees them, this node included.
    fn members(&self) -> Members;

    /// Notifies of changes to [`Self::members`].
    fn watch(&self) -> watch::Receiver<Members>;

    /// Sends one request to a member, without retries. Where possible the request is queued before
    /// this returns. The caller enforces the deadline; `timeout` is what the receiver learns of it.
    fn call(
        &self,
        node: &NodeId,
        class: Class,
        epoch: Epoch,
        request: &Request,
        timeout: Duration,
    ) -> Call;
}

/// A pending response.
pub enum Call {
    /// Over an open connection.
    Sent(Pending, Duration),
    /// Connects first, or has failed already.
    Boxed(BoxFuture<'static, Result<Response, PeerError>>),
}

impl Future for Call {
    type Output = Result<Response, PeerError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Sent(pending, timeout) => Pin::new(&mut *pending)
                .poll(cx)
                .map_err(|why| peers::fault(why, pending.address(), *timeout)),
            Self::Boxed(future) => future.as_mut().poll(cx),
        }
    }
}

/// The real network: gossip membership and peer connections.
pub struct LiveNetwork {
    pub gossip: GossipHandle,
    pub peers: Peers,
}

impl Network for LiveNetwork {
    fn members(&self) -> Members {
        self.gossip.members()
    }

    fn watch(&self) -> watch::Receiver<Members> {
        self.gossip.watch()
    }

    fn call(
        &self,
        node: &NodeId,
        class: Class,
        epoch: Epoch,
        request: &Request,
        timeout: Duration,
    ) -> Call {
        match self.peers.begin(node, class, epoch, request, timeout) {
            Some(Ok(pending)) => Call::Sent(pending, timeout),
            Some(Err(error)) => Call::Boxed(Box::pin(std::future::ready(Err(error)))),
            None => {
                let (peers, node, request) = (self.peers.clone(), node.clone(), request.clone());
                Call::Boxed(Box::pin(async move {
                    peers.call(&node, class, epoch, request, timeout).await
                }))
            }
        }
    }
}
