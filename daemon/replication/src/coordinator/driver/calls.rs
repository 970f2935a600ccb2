//! The pending messages of one operation. They are few, so all are polled whenever one wakes.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, MaybeDone},
};
use ringmaster_shared::id::NodeId;
use tokio::time::Instant;

use super::multiplexer::{Envelope, Input};
use crate::replica_client::AskError;

/// An input for each key of the message, or the error of all.
pub type CallOutcome = Result<Vec<Input>, AskError>;

pub struct Answer {
    pub envelope: Envelope,
    /// How long another node took, if that says how fast it is.
    pub took: Option<Duration>,
    pub outcome: CallOutcome,
}

struct Call {
    envelope: Envelope,
    /// When the message was sent, if its time is measured.
    since: Option<Instant>,
    took: Option<Duration>,
    future: MaybeDone<BoxFuture<'static, CallOutcome>>,
}

impl Call {
    fn is_done(&mut self, cx: &mut Context<'_>) -> bool {
        let is_done = self.future.poll_unpin(cx).is_ready();
        if is_done && let Some(since) = self.since.take() {
            self.took = Some(since.elapsed());
        }
        is_done
    }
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
            since: is_measured.then(Instant::now),
            took: None,
            future: MaybeDone::Future(future),
        });
    }

    /// Keeps an answer for [`Self::next`].
    pub fn add_answer(&mut self, answer: Answer) {
        self.pending.push(Call {
            envelope: answer.envelope,
            since: None,
            took: answer.took,
            future: MaybeDone::Done(answer.outcome),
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

    /// Other nodes with a pending request whose time is measured.
    pub fn measured(&self) -> impl Iterator<Item = &NodeId> {
        let measured = self.pending.iter().filter(|call| call.since.is_some());
        measured.map(|call| &call.envelope.to)
    }

    /// Lets the calls run while other work waits, and keeps their answers for [`Self::next`].
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let poll = |cx: &mut Context<'_>| {
            let done = work.as_mut().poll(cx);
            if done.is_pending() {
                for call in &mut self.pending {
                    call.is_done(cx);
                }
            }
            done
        };
        poll_fn(poll).await
    }

    /// Waits for the next response; `None` when no request is pending. Cancel-safe.
    pub async fn next(&mut self) -> Option<Answer> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        if self.pending.is_empty() {
            return Poll::Ready(None);
        }
        let Some(at) = self.pending.iter_mut().position(|call| call.is_done(cx)) else {
            return Poll::Pending;
        };
        let mut call = self.pending.remove(at);
        let outcome = Pin::new(&mut call.future).take_output();
        Poll::Ready(outcome.map(|outcome| Answer {
            envelope: call.envelope,
            took: call.took,
            outcome,
        }))
    }
}
