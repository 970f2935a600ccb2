//! The pending replica requests of one operation. There are at most as many as the key has
//! replicas, so all are polled whenever one wakes.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use ringmaster_shared::id::NodeId;
use tokio::time::Instant;

use super::round::ReplicaResponse;
use crate::replica_client::AskError;

type CallOutcome = Result<ReplicaResponse, AskError>;

/// A response; its request was sent at `since`.
pub struct Answer {
    pub replica: NodeId,
    pub is_read: bool,
    pub since: Instant,
    pub outcome: CallOutcome,
}

struct Call {
    replica: NodeId,
    is_read: bool,
    since: Instant,
    future: BoxFuture<'static, CallOutcome>,
}

#[derive(Default)]
pub struct Calls {
    ready: VecDeque<(NodeId, CallOutcome)>,
    pending: Vec<Call>,
}

impl Calls {
    pub fn add(&mut self, replica: NodeId, is_read: bool, future: BoxFuture<'static, CallOutcome>) {
        self.pending.push(Call {
            replica,
            is_read,
            since: Instant::now(),
            future,
        });
    }

    /// Adds a response that is available at once.
    pub fn settled(&mut self, replica: NodeId, outcome: CallOutcome) {
        self.ready.push_back((replica, outcome));
    }

    pub fn clear(&mut self) {
        self.ready.clear();
        self.pending.clear();
    }

    pub fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.pending.is_empty()
    }

    /// Takes a response that was added by [`Self::settled`].
    pub fn take_settled(&mut self) -> Option<(NodeId, CallOutcome)> {
        self.ready.pop_front()
    }

    /// Replicas with a pending request.
    pub fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.pending.iter().map(|call| &call.replica)
    }

    /// Whether a response is awaited, and only from these replicas.
    pub fn waits_only_for(&self, replicas: &BTreeSet<NodeId>) -> bool {
        let waits = self.ready.is_empty() && !self.pending.is_empty();
        waits && self.replicas().all(|id| replicas.contains(id))
    }

    /// Replicas with a pending read.
    pub fn reads(&self) -> impl Iterator<Item = &NodeId> {
        let reads = self.pending.iter().filter(|call| call.is_read);
        reads.map(|call| &call.replica)
    }

    /// Waits for the next response; `None` when no request is pending. Cancel-safe.
    pub async fn next(&mut self) -> Option<Answer> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        for at in 0..self.pending.len() {
            if let Poll::Ready(outcome) = self.pending[at].future.as_mut().poll(cx) {
                let call = self.pending.swap_remove(at);
                return Poll::Ready(Some(Answer {
                    replica: call.replica,
                    is_read: call.is_read,
                    since: call.since,
                    outcome,
                }));
            }
        }
        if self.pending.is_empty() {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;
    use crate::testing::id;

    #[tokio::test]
    async fn responses_arrive_in_order_of_completion() {
        let mut calls = Calls::default();
        assert!(calls.next().await.is_none());
        let mut senders = Vec::new();
        for name in ["a", "b", "c"] {
            let (sender, receiver) = oneshot::channel::<()>();
            senders.push(sender);
            let future = async move {
                let _ = receiver.await;
                Ok(ReplicaResponse::Stored)
            };
            calls.add(id(name), name != "c", Box::pin(future));
        }
        assert!(calls.next().now_or_never().is_none());
        assert!(calls.reads().eq([&id("a"), &id("b")]));
        senders.remove(1).send(()).expect("awaited");
        let answer = calls.next().await.expect("pending");
        assert_eq!((answer.replica, answer.is_read), (id("b"), true));
        assert!(calls.next().now_or_never().is_none());
        calls.settled(id("x"), Ok(ReplicaResponse::Stored));
        assert!(
            calls
                .take_settled()
                .is_some_and(|(replica, _)| replica == id("x"))
        );
        calls.clear();
        assert!(calls.is_empty() && calls.next().await.is_none());
    }
}
