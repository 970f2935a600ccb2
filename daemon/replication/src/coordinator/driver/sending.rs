//! Sends the messages of a driver, and converts the responses for its state machines.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::BoxFuture;
use ringd_rpc::{UnexpectedResponse, frames::Response, peers::Class};
use ringmaster_shared::id::NodeId;
use tokio::time::Instant;

use super::{
    Driver,
    calls::{Answer, CallOutcome},
    multiplexer::{Input, Message, Source},
    wire::batch_request,
};
use crate::{
    coordinator::{
        Inner,
        protocol::messages::{FailureKind, ReplicaRequest, ReplicaResponse},
    },
    replica_client::{AskError, KeyResponses},
};

/// Requests time out this much later than their operation. Otherwise a silent replica could end it
/// with a refusal instead of a missed deadline.
const CALL_GRACE: Duration = Duration::from_millis(100);

impl Driver {
    /// Begins the calls for all new messages. Returns the answer to a single read of the local store.
    pub fn send(&mut self, deadline: Instant) -> Option<Answer> {
        let (epoch, deadline) = (self.quorums.topology.epoch, deadline + CALL_GRACE);
        let is_urgent = self.is_single() || self.source == Source::SingleRequests;
        let mut here = None;
        for message in self.multiplexer.take_messages() {
            let Message {
                envelope,
                issued,
                mut requests,
            } = message;
            let is_read = requests[0].1.is_read();
            let is_prepare = matches!(requests[0].1, ReplicaRequest::Prepare { .. });
            self.has_prepared |= is_prepare;
            let (inner, to) = (Arc::clone(&self.inner), envelope.to.clone());
            let is_local = to == *inner.ctx.me();
            let call: BoxFuture<'static, CallOutcome> = if self.is_single() && !envelope.is_commit {
                let (key, ask) = requests.remove(0);
                let class = class(&ask);
                let request = ask.into_wire(key, issued);
                if is_read && is_local && here.is_none() {
                    let response = inner.ctx.client.read_here(epoch, &request);
                    here = Some(Answer {
                        outcome: response.and_then(|response| inner.one_input(to, response)),
                        envelope,
                        took: None,
                    });
                    continue;
                }
                Box::pin(async move {
                    let answer = inner
                        .ctx
                        .client
                        .ask_without_timer(&to, class, epoch, request, deadline);
                    let response = answer.await?;
                    inner.one_input(to, response)
                })
            } else {
                let is_small = requests.iter().all(|(_, ask)| class(ask) == Class::Data);
                // batches leave the connection of single requests alone
                let class = if is_urgent && is_small {
                    Class::Data
                } else {
                    Class::Large
                };
                let request = batch_request(requests, issued, self.source);
                Box::pin(async move {
                    let client = &inner.ctx.client;
                    let answer = client.ask_batch(&to, class, epoch, request, deadline);
                    inner.inputs(&to, answer.await?)
                })
            };
            // syncs and batches say nothing about the time of a single read
            let is_measured = (is_read || is_prepare) && !is_local && is_urgent;
            self.calls.add(envelope, is_measured, call);
        }
        here
    }
}

impl Inner {
    fn one_input(&self, from: NodeId, response: Response) -> CallOutcome {
        let response = self.interpret(&from, response)?;
        Ok(vec![Input::Response(from, response)])
    }

    fn inputs(&self, from: &NodeId, responses: KeyResponses) -> CallOutcome {
        let input = |response: Option<Result<Response, AskError>>| {
            let Some(response) = response else {
                return Ok(Input::Skipped);
            };
            match response.and_then(|response| self.interpret(from, response)) {
                Ok(response) => Ok(Input::Response(from.clone(), response)),
                Err(AskError::Failed(failure)) => Ok(Input::Failed(from.clone(), failure)),
                // of single writes: the replica may have stored the other keys
                Err(AskError::Newer { topology, .. }) => Err(AskError::Newer {
                    topology,
                    did_nothing: false,
                }),
            }
        };
        responses.into_iter().map(input).collect()
    }

    /// Converts a response of `to` for the state machines.
    fn interpret(&self, to: &NodeId, response: Response) -> Result<ReplicaResponse, AskError> {
        let response = ReplicaResponse::from_wire(response).ok_or(UnexpectedResponse)?;
        if let ReplicaResponse::Outbid(promised) = &response {
            // also for this node's own promise: a ballot above it would be refused everywhere
            if self.ctx.replica.is_round_too_far_ahead(promised.round) {
                let why = "has promised a ballot more than a year in the future";
                // a repeated request may have been accepted before
                return Err(AskError::failed(FailureKind::Unknown, why));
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
            return Err(AskError::failed(FailureKind::NotDone, why));
        }
        let promised = response.promised_round();
        if promised > 0 && self.ctx.replica.is_round_too_far_ahead(promised) {
            // the others would refuse a timestamp that follows it
            return Ok(response.bare());
        }
        Ok(response)
    }

    pub fn ended_round(&self) -> u64 {
        self.ended_round.load(Relaxed)
    }
}

fn class(ask: &ReplicaRequest) -> Class {
    if ask.is_large() {
        Class::Large
    } else {
        Class::Data
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::clock::Hlc;
    use ringmaster_shared::version::{Actor, Dot, Record, Sibling, Value, VersionVector};

    use super::*;

    #[test]
    fn large_records_use_a_separate_connection() {
        let store = |bytes| {
            let actor = Actor {
                node: NodeId::new("a").expect("valid"),
                epoch: 1,
            };
            let sibling = Sibling::new(
                Dot { actor, counter: 1 },
                Hlc(1),
                Some(Value::Raw(vec![0; bytes].into())),
            );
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
