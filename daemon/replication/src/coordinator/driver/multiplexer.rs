//! Carries the requests of several keys in one message for each replica, and hands each key its answers. Pure.
//!
//! Each key has a state machine of its own, and cannot tell that there are others: it gets the answers to its own
//! requests, and none to a request that it has dropped. The keys are those of a client's batch or of a group, or just one.

use std::{collections::VecDeque, mem::discriminant};

use ringd_base::failpoints::broken;
use ringmaster_shared::{clock::Hlc, id::NodeId, key::Key};

use crate::coordinator::protocol::messages::{ReplicaFailure, ReplicaRequest, ReplicaResponse};

/// Where the keys of a multiplexer come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Each key is a client's request: see [`groups`](crate::coordinator::combining::groups).
    SingleRequests,
    /// All keys are of one client's batch.
    Batch,
    Background,
}

/// The next input for the state machine of a key.
#[derive(Debug, Clone, PartialEq)]
pub enum Input {
    Response(NodeId, ReplicaResponse),
    Failed(NodeId, ReplicaFailure),
    /// A replica does not answer this read or ballot in a message of several keys. The key continues alone.
    Skipped,
    /// A later topology was adopted. Names the replica that refused the old epoch, if it did nothing.
    TopologyChanged(Option<NodeId>),
    /// Responses are late: send hedged requests.
    Late,
    Deadline,
}

/// A key by its index, and its serial number at the time of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ticket {
    at: usize,
    serial: u32,
}

/// Where a message went, and which keys wait for its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    pub to: NodeId,
    pub is_commit: bool,
    tickets: Vec<Ticket>,
}

impl Envelope {
    /// A replica answers a commit as it does a write, or skips the key.
    fn interpret(&self, input: Input) -> Input {
        use ReplicaResponse::{Committed, NotCommitted, Overtaken, Stored};

        match input {
            _ if !self.is_commit => input,
            Input::Response(from, Stored | Overtaken | Committed) => {
                Input::Response(from, Committed)
            }
            _ => Input::Response(self.to.clone(), NotCommitted),
        }
    }
}

/// Requests of one kind to one replica.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    pub envelope: Envelope,
    pub issued: Hlc,
    /// In the order of the tickets; never empty.
    pub requests: Vec<(Key, ReplicaRequest)>,
}

impl Message {
    fn has_records(&self) -> bool {
        matches!(self.requests[0].1, ReplicaRequest::Store(_))
    }
}

#[derive(Debug, Clone)]
struct KeyState {
    key: Key,
    /// The coordinator's clock at the start of the attempt, before it read what it may write.
    issued: Hlc,
    /// Rises whenever the key drops its pending requests.
    serial: u32,
}

#[derive(Debug, Clone)]
pub struct Multiplexer {
    keys: Vec<KeyState>,
    unsent: Vec<Message>,
    /// Records stay unsent, so that later ones share their message and their sync.
    pub holds_records: bool,
    inputs: VecDeque<(Ticket, Input)>,
}

impl Multiplexer {
    pub fn new(keys: impl IntoIterator<Item = Key>, issued: Hlc) -> Self {
        let state = |key| KeyState {
            key,
            issued,
            serial: 0,
        };
        Self {
            keys: keys.into_iter().map(state).collect(),
            unsent: Vec::new(),
            holds_records: false,
            inputs: VecDeque::new(),
        }
    }

    /// A multiplexer for one of the keys, which continues its attempt.
    pub fn only(&self, at: usize) -> Self {
        Self::new([self.key(at).clone()], self.keys[at].issued)
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.keys.iter().map(|state| &state.key)
    }

    pub fn key(&self, at: usize) -> &Key {
        &self.keys[at].key
    }

    /// Adds requests of a key to the next messages.
    pub fn ask(&mut self, at: usize, requests: Vec<(NodeId, ReplicaRequest)>) {
        let KeyState {
            key,
            issued,
            serial,
        } = &self.keys[at];
        let ticket = Ticket {
            at,
            serial: *serial,
        };
        for (to, request) in requests {
            let fits = |message: &&mut Message| {
                discriminant(&message.requests[0].1) == discriminant(&request)
                    // only records are judged by it
                    && (request.is_read() || message.issued == *issued)
                    && message.envelope.to == to
                    // a small write, such as a renewal, may keep a large value
                    && !(request.is_large() || message.requests[0].1.is_large())
                    // so the messages of a single key have one request each
                    && message.envelope.tickets.last().is_some_and(|last| last.at != at)
            };
            if let Some(message) = self.unsent.iter_mut().find(fits) {
                message.envelope.tickets.push(ticket);
                message.requests.push((key.clone(), request));
                continue;
            }
            let tickets = vec![ticket];
            let is_commit = matches!(request, ReplicaRequest::Commit { .. });
            self.unsent.push(Message {
                envelope: Envelope {
                    to,
                    is_commit,
                    tickets,
                },
                issued: *issued,
                requests: vec![(key.clone(), request)],
            });
        }
    }

    /// The key gets no answers to its earlier requests.
    pub fn drop_pending(&mut self, at: usize) {
        self.keys[at].serial += 1;
    }

    /// As [`Self::drop_pending`], for a new attempt.
    pub fn begin_again(&mut self, at: usize, issued: Hlc) {
        self.drop_pending(at);
        self.keys[at].issued = issued;
    }

    /// The messages to send, once all inputs were taken.
    pub fn take_messages(&mut self) -> Vec<Message> {
        if self.holds_records {
            return self
                .unsent
                .extract_if(.., |message| !message.has_records())
                .collect();
        }
        std::mem::take(&mut self.unsent)
    }

    pub fn has_messages(&self) -> bool {
        self.unsent
            .iter()
            .any(|message| !(self.holds_records && message.has_records()))
    }

    /// Whether any key still waits for the answer to this message.
    pub fn awaits(&self, envelope: &Envelope) -> bool {
        envelope.tickets.iter().any(|t| self.is_current(*t))
    }

    fn is_current(&self, ticket: Ticket) -> bool {
        self.keys[ticket.at].serial == ticket.serial || broken("batch-serials")
    }

    /// Takes the answer to a message: one input for each of its requests.
    pub fn answered(&mut self, envelope: &Envelope, inputs: impl IntoIterator<Item = Input>) {
        let first = self.inputs.len();
        let tickets = envelope.tickets.iter().copied();
        let inputs = inputs.into_iter().map(|input| envelope.interpret(input));
        self.inputs.extend(tickets.zip(inputs));
        if broken("batch-answers") {
            for at in first..self.inputs.len() {
                self.inputs[at].1 = self.inputs[first].1.clone();
            }
        }
    }

    /// Drops all pending requests, and lets each key continue under a later topology. The replica of `refused` did
    /// nothing about that message, but it may have served others.
    pub fn change_topology(&mut self, refused: Option<&Envelope>) {
        let mut refusers = vec![None; self.keys.len()];
        if let Some(Envelope { to, tickets, .. }) = refused {
            for ticket in tickets.iter().filter(|t| self.is_current(**t)) {
                refusers[ticket.at] = Some(to.clone());
            }
        }
        self.unsent.clear();
        for (at, refuser) in refusers.into_iter().enumerate() {
            self.drop_pending(at);
            self.notify(at, Input::TopologyChanged(refuser));
        }
    }

    /// For [`Input::Late`] and [`Input::Deadline`].
    pub fn notify_all(&mut self, input: &Input) {
        for at in 0..self.keys.len() {
            self.notify(at, input.clone());
        }
    }

    fn notify(&mut self, at: usize, input: Input) {
        let serial = self.keys[at].serial;
        self.inputs.push_back((Ticket { at, serial }, input));
    }

    /// The next input, and the index of its key.
    pub fn next_input(&mut self) -> Option<(usize, Input)> {
        loop {
            let (ticket, input) = self.inputs.pop_front()?;
            if self.is_current(ticket) {
                return Some((ticket.at, input));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::{id, key};

    fn three_keys() -> Multiplexer {
        Multiplexer::new(["x", "y", "z"].map(key), Hlc(1))
    }

    fn ask(multiplexer: &mut Multiplexer, at: usize, to: &str, request: ReplicaRequest) {
        multiplexer.ask(at, vec![(id(to), request)]);
    }

    #[test]
    fn a_message_has_one_replica_one_kind_and_its_records_one_timestamp() {
        let mut multiplexer = three_keys();
        multiplexer.begin_again(2, Hlc(2));
        for at in 0..3 {
            ask(
                &mut multiplexer,
                at,
                "a",
                ReplicaRequest::Store(Arc::default()),
            );
            ask(&mut multiplexer, at, "b", ReplicaRequest::Record);
        }
        ask(&mut multiplexer, 0, "b", ReplicaRequest::Version);
        let messages = multiplexer.take_messages();
        let shape = |m: &Message| (m.envelope.to.to_string(), m.issued.0, m.requests.len());
        let shapes: Vec<_> = messages.iter().map(shape).collect();
        let expected = [("a", 1, 2), ("b", 1, 3), ("a", 2, 1), ("b", 1, 1)];
        assert_eq!(shapes, expected.map(|(to, t, n)| (to.to_owned(), t, n)));
    }

    #[test]
    fn held_records_share_a_message_and_delay_no_query() {
        let mut multiplexer = three_keys();
        multiplexer.holds_records = true;
        for at in 0..2 {
            ask(
                &mut multiplexer,
                at,
                "a",
                ReplicaRequest::Store(Arc::default()),
            );
            assert!(!multiplexer.has_messages());
            ask(&mut multiplexer, 2, "a", ReplicaRequest::Version);
            assert_eq!(multiplexer.take_messages().len(), 1);
        }
        multiplexer.holds_records = false;
        assert_eq!(multiplexer.take_messages()[0].requests.len(), 2);
    }

    #[test]
    fn a_refusal_of_the_epoch_counts_only_for_the_keys_that_wait_for_it() {
        let mut multiplexer = three_keys();
        ask(&mut multiplexer, 0, "a", ReplicaRequest::Version);
        ask(&mut multiplexer, 1, "a", ReplicaRequest::Version);
        let refused = multiplexer.take_messages().remove(0).envelope;
        // this key has gone on, and the replica may have stored its record
        multiplexer.drop_pending(1);
        multiplexer.change_topology(Some(&refused));
        let inputs: Vec<_> = std::iter::from_fn(|| multiplexer.next_input()).collect();
        let refusers = [Some(id("a")), None, None].map(Input::TopologyChanged);
        assert_eq!(inputs, refusers.into_iter().enumerate().collect::<Vec<_>>());
        assert!(!multiplexer.awaits(&refused));
    }
}
