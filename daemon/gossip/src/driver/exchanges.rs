//! Push/pull exchanges, those that this node starts and those that it answers.

use std::time::Duration;

use ringd_rpc::{frames::RefusalCode, peers::PeerError};
use ringmaster_shared::id::NodeId;
use tokio::{sync::oneshot, time::Instant};

use super::{Done, Driver, LoopState};
use crate::{
    exchange::{Exchange, Reply, Served},
    reconcile::{Message, Next, PushPull, PushPullRequest},
    rejected::Rejected,
    wire::{Receiver, ResponseBinding},
};

/// Exchanges that this node runs at the same time.
const EXCHANGES_MAX: usize = 8;
/// For a whole exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// For an exchange that announces that this node stops. It must end before the stop times out.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(800);

/// The caller that waits for an exchange.
type Waiting = oneshot::Sender<Result<NodeId, PeerError>>;

/// An exchange that this node started.
pub(super) struct OutgoingExchange {
    pub address: String,
    asking: PushPull,
    binding: ResponseBinding,
    deadline: Instant,
    waiting: Option<Waiting>,
    /// It announces that this node stops.
    announces: bool,
    /// Size of the current request.
    asked_bytes: usize,
}

impl<E: Exchange> Driver<E> {
    pub(super) fn start_exchange(
        &mut self,
        state: &mut LoopState<E>,
        address: String,
        waiting: Option<Waiting>,
    ) {
        let busy = state.exchanging.len() >= EXCHANGES_MAX;
        let repeated = state.exchanging.contains(&address);
        if busy || repeated {
            match waiting {
                Some(waiting) => {
                    let _ = waiting.send(Err(PeerError::Full { address }));
                }
                None if !repeated => self.core.exchange_not_started(address),
                None => {}
            }
            return;
        }
        let announces = state.announcement.is_some();
        let timeout = if announces {
            ANNOUNCEMENT_TIMEOUT
        } else {
            EXCHANGE_TIMEOUT
        };
        let (asking, ask) = self.core.begin_exchange(rand::random());
        // chooses a key that the member can decrypt
        let there = self.core.member_at(&address).map(Receiver::Believed);
        let Some((message, binding)) = self.question(there, ask) else {
            return;
        };
        state.exchanging.insert(address.clone());
        if announces {
            state.leave_acks.asked();
        }
        let conversation = OutgoingExchange {
            address,
            asking,
            binding,
            deadline: Instant::now() + timeout,
            waiting,
            announces,
            asked_bytes: 0,
        };
        self.say(state, conversation, None, message);
    }

    fn question(
        &self,
        to: Option<Receiver<'_>>,
        ask: PushPullRequest,
    ) -> Option<(Vec<u8>, ResponseBinding)> {
        let message = Message {
            cluster: self.cluster.clone(),
            from: self.core.brief(),
            what: ask,
        };
        self.wire.ask(self.clock.now().ms, to, &message)
    }

    fn say(
        &self,
        state: &mut LoopState<E>,
        mut conversation: OutgoingExchange,
        visit: Option<E::Visit>,
        message: Vec<u8>,
    ) {
        conversation.asked_bytes = message.len();
        let exchange = self.exchange.clone();
        let left = conversation.deadline - Instant::now();
        state.jobs.spawn(async move {
            let address = &conversation.address;
            let said = exchange.send(visit, address, message, left).await;
            Done::Said {
                conversation: Box::new(conversation),
                said,
            }
        });
    }

    /// Handles the response to a request, or its failure.
    pub(super) fn go_on(
        &mut self,
        state: &mut LoopState<E>,
        mut conversation: OutgoingExchange,
        said: Result<Reply<E::Visit>, PeerError>,
    ) {
        let Reply { by, visit, message } = match said {
            Ok(reply) => reply,
            Err(error) => return self.end(state, conversation, Err(error)),
        };
        // counted only here, as nothing is sent if the node cannot be reached
        self.published.traffic.lock().exchange_bytes_sent += conversation.asked_bytes as u64;
        match self.take_reply(state, &mut conversation, &by, message) {
            Ok(Some(next)) => self.say(state, conversation, Some(visit), next),
            Ok(None) => self.end(state, conversation, Ok(by)),
            Err(error) => self.end(state, conversation, Err(error)),
        }
    }

    fn end(
        &mut self,
        state: &mut LoopState<E>,
        conversation: OutgoingExchange,
        result: Result<NodeId, PeerError>,
    ) {
        let OutgoingExchange {
            address,
            waiting,
            announces,
            ..
        } = conversation;
        state.exchanging.remove(&address);
        if announces {
            state.leave_acks.ended(result.as_ref().err());
        }
        let now = self.clock.now();
        match &result {
            Ok(by) => self.core.contact_answered(now, &address, by),
            Err(error) => {
                if let PeerError::WrongCluster { theirs, .. } = error {
                    self.core.contact_is_foreign(now, &address, theirs);
                    self.published.foreign.send_replace(Some(address.clone()));
                }
                self.core.contact_failed(now, &address, &error.to_string());
                tracing::debug!(%error, "exchange failed");
            }
        }
        if let Some(waiting) = waiting {
            // the caller must see the merged list when the reply arrives
            self.publish(state, true);
            let _ = waiting.send(result);
        }
    }

    /// The next request; `None` if the exchange is complete.
    fn take_reply(
        &mut self,
        state: &mut LoopState<E>,
        conversation: &mut OutgoingExchange,
        by: &NodeId,
        reply: Served,
    ) -> Result<Option<Vec<u8>>, PeerError> {
        let address = &conversation.address;
        let failed = |why: String| PeerError::Protocol {
            address: address.clone(),
            why,
        };
        let reply = match reply {
            Served::Answer(reply) => reply,
            Served::Refused { code, reason } => {
                self.core.count_rejected(Rejected::Refused);
                if code == RefusalCode::Keys {
                    let text = format!("{by} at {address} refuses gossip from this node: {reason}");
                    self.complain_of_keys(state, address, text);
                }
                return Err(failed(reason));
            }
        };
        self.published.traffic.lock().exchange_bytes_received += reply.len() as u64;
        let answer = match self.wire.read_answer(&conversation.binding, &reply) {
            Ok(answer) if answer.from.id == *by => answer,
            Ok(answer) => {
                self.core.count_rejected(Rejected::Unacceptable);
                return Err(failed(format!("{by} answered as {}", answer.from.id)));
            }
            Err(refusal) => {
                let why = refusal.text.clone();
                let whom = format!("{by} at {address}");
                self.refused(state, &whom, &refusal, || {
                    format!("dropped the response of {whom}")
                });
                return Err(failed(why));
            }
        };
        let now = self.clock.now();
        let asking = &mut conversation.asking;
        let next = self
            .core
            .take_answer(now, asking, &answer.from, answer.what);
        match next {
            Next::Ask(ask) => match self.question(Some(Receiver::Known(by)), ask) {
                Some((message, binding)) => {
                    conversation.binding = binding;
                    Ok(Some(message))
                }
                None => Ok(None),
            },
            Next::Done { equal } => {
                let mut traffic = self.published.traffic.lock();
                traffic.exchanges_equal += u64::from(equal);
                traffic.exchanges_differing += u64::from(!equal);
                Ok(None)
            }
            Next::InvalidResponse => {
                self.core.count_rejected(Rejected::Unacceptable);
                Err(failed("the response does not match the request".into()))
            }
        }
    }

    /// Answers a request of an exchange that another node started.
    pub(super) fn serve(
        &mut self,
        state: &mut LoopState<E>,
        from: &NodeId,
        message: &[u8],
    ) -> Served {
        self.published.traffic.lock().exchange_bytes_received += message.len() as u64;
        let refused = |code, reason: String| Served::Refused { code, reason };
        let now = self.clock.now();
        let asked = match self.wire.read_ask(now.unix_ms, message) {
            Ok(asked) => asked,
            Err(refusal) => {
                let reason = format!("the message is {}", refusal.text);
                let code = match refusal.why {
                    Rejected::Plaintext | Rejected::Undecryptable => RefusalCode::Keys,
                    Rejected::OtherCluster => RefusalCode::WrongCluster,
                    _ => RefusalCode::BadRequest,
                };
                let whom = from.to_string();
                self.refused(state, &whom, &refusal, || {
                    format!("dropped a request of {whom}")
                });
                return refused(code, reason);
            }
        };
        let Message {
            from: brief, what, ..
        } = asked.ask;
        let answer = if brief.id == *from {
            self.core.answer_exchange(now, &brief, what)
        } else {
            None
        };
        let Some(answer) = answer else {
            self.core.count_rejected(Rejected::Unacceptable);
            let reason = "the request is invalid".to_owned();
            return refused(RefusalCode::BadRequest, reason);
        };
        let answer = Message {
            cluster: self.cluster.clone(),
            from: self.core.brief(),
            what: answer,
        };
        match self.wire.answer(&asked.binding, &answer) {
            Some(bytes) => {
                self.published.traffic.lock().exchange_bytes_sent += bytes.len() as u64;
                Served::Answer(bytes)
            }
            None => refused(RefusalCode::BadRequest, "cannot encode the reply".into()),
        }
    }
}
