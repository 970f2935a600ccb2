//! The pending messages of one operation. They are few, so all are polled whenever one wakes.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use ringmaster_shared::id::NodeId;
use tokio::time::Instant;

use super::multiplexer::{Envelope, Input};
use crate::replica_client::AskError;

/// An input for each key of the message, or the error of all.
pub type CallOutcome = Result<Vec<Input>, AskError>;

pub struct Answer {
    pub envelope: Envelope,
    /// When the message was sent, if it has reads of single requests for another node.
    pub read_since: Option<Instant>,
    pub outcome: CallOutcome,
}

struct Call {
    envelope: Envelope,
    read_since: Option<Instant>,
    future: BoxFuture<'static, CallOutcome>,
}

#[derive(Default)]
pub struct Calls {
    pending: Vec<Call>,
}

impl Calls {
    pub fn add(
        &mut self,
        envelope: Envelope,
        is_measured: bool,
        future: BoxFuture<'static, CallOutcome>,
    ) {
        self.pending.push(Call {
            envelope,
            read_since: is_measured.then(Instant::now),
            future,
        });
    }

    /// Cancels the calls that `is_awaited` does not pick.
    pub fn retain(&mut self, is_awaited: impl Fn(&Envelope) -> bool) {
        self.pending.retain(|call| is_awaited(&call.envelope));
    }

    pub fn clear(&mut self) {
        self.pending.clear();
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Replicas with a pending request.
    pub fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.pending.iter().map(|call| &call.envelope.to)
    }

    /// Whether a response is awaited, and only from these replicas.
    pub fn waits_only_for(&self, replicas: &BTreeSet<NodeId>) -> bool {
        !self.pending.is_empty() && self.replicas().all(|id| replicas.contains(id))
    }

    /// Other nodes with a pending read of a single request.
    pub fn reads(&self) -> impl Iterator<Item = &NodeId> {
        let reads = self.pending.iter().filter(|call| call.read_since.is_some());
        reads.map(|call| &call.envelope.to)
    }

    /// Waits for the next response; `None` when no request is pending. Cancel-safe.
    pub async fn next(&mut self) -> Option<Answer> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        for at in 0..self.pending.len() {
            if let Poll::Ready(outcome) = self.pending[at].future.as_mut().poll(cx) {
                let call = self.pending.remove(at);
                return Poll::Ready(Some(Answer {
                    envelope: call.envelope,
                    read_since: call.read_since,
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
    use ringmaster_shared::clock::Hlc;
    use tokio::sync::oneshot;

    use super::*;
    use crate::{
        coordinator::{driver::multiplexer::Multiplexer, protocol::messages::ReplicaRequest},
        testing::{id, key},
    };

    #[tokio::test]
    async fn responses_arrive_in_order_of_completion() {
        let mut calls = Calls::default();
        assert!(calls.next().await.is_none());
        let mut multiplexer = Multiplexer::new([key("k")], Hlc(1));
        let asks = ["a", "b", "c"].map(|name| (id(name), ReplicaRequest::Version));
        multiplexer.ask(0, asks.into());
        let mut senders = Vec::new();
        for message in multiplexer.take_messages() {
            let (sender, receiver) = oneshot::channel::<()>();
            senders.push(sender);
            let future = async move {
                let _ = receiver.await;
                Ok(Vec::new())
            };
            let is_read = message.envelope.to != id("c");
            calls.add(message.envelope, is_read, Box::pin(future));
        }
        assert!(calls.next().now_or_never().is_none());
        assert!(calls.reads().eq([&id("a"), &id("b")]));
        senders.remove(1).send(()).expect("awaited");
        let answer = calls.next().await.expect("pending");
        assert_eq!(answer.envelope.to, id("b"));
        assert!(answer.read_since.is_some());
        assert!(calls.next().now_or_never().is_none());
        calls.retain(|envelope| envelope.to == id("c"));
        assert!(senders[0].is_closed() && !senders[1].is_closed());
        calls.clear();
        assert!(calls.is_empty() && calls.next().await.is_none());
    }
}
