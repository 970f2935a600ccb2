//! Delivers, delays and loses the messages between nodes and replicas.

use std::time::Duration;

use rand::{Rng, rngs::StdRng};
use ringmaster_shared::id::NodeId;

use super::{Body, Message, World};
use crate::{
    coordinator::protocol::messages::{FailureKind, ReplicaRequest, ReplicaResponse},
    testing::fails,
};

impl World {
    /// A held poll waits for news, or for the end of its hold.
    fn is_ready(&mut self, at: usize) -> bool {
        let Body::Poll(ticket, filter) = &self.messages[at].body else {
            return true;
        };
        let Ok(replica) = self.replicas.serving(&ticket.replica, ticket.epoch) else {
            return true;
        };
        let changed = replica.changes(ticket.poll.cursor, filter).changed;
        changed.is_none_or(|keys| !keys.is_empty())
            || self.now >= ticket.poll.sent + ticket.poll.hold
    }

    /// Delivers a random message. One in ten is delayed for long.
    pub fn deliver_any(&mut self, rng: &mut StdRng) {
        for message in &mut self.messages {
            let most_ms = if rng.random_ratio(1, 10) { 600 } else { 5 };
            let delay = Duration::from_millis(rng.random_range(0..most_ms));
            message.not_before.get_or_insert(self.now + delay);
        }
        for _ in 0..3 {
            let is_due = |at: &usize| self.messages[*at].not_before <= Some(self.now);
            let mut ready: Vec<usize> = (0..self.messages.len()).filter(is_due).collect();
            ready.retain(|at| self.is_ready(*at));
            if !ready.is_empty() {
                self.deliver(ready[rng.random_range(0..ready.len())]);
            }
        }
    }

    pub fn lose_any(&mut self, rng: &mut StdRng) {
        if !self.messages.is_empty() {
            self.lose(rng.random_range(0..self.messages.len()));
        }
    }

    /// Delivers the picked messages in order, and those that they cause, until none is left.
    pub fn deliver_all(&mut self, picks: impl Fn(&Message) -> bool) {
        while let Some(at) =
            (0..self.messages.len()).find(|at| picks(&self.messages[*at]) && self.is_ready(*at))
        {
            self.deliver(at);
        }
    }

    pub fn lose_all(&mut self, picks: impl Fn(&Message) -> bool) {
        let picked: Vec<usize> = (0..self.messages.len())
            .filter(|at| picks(&self.messages[*at]))
            .collect();
        assert!(!picked.is_empty(), "the schedule has no such message");
        for at in picked.into_iter().rev() {
            self.lose(at);
        }
    }

    /// The sender times out.
    fn lose(&mut self, at: usize) {
        let Message {
            node,
            replica,
            body,
            ..
        } = self.messages.remove(at);
        let why = "lost".to_owned();
        let failure = match body {
            Body::Store(_) => return,
            Body::Poll(ticket, _) | Body::Polled(ticket, _) => Body::Polled(ticket, Err(why)),
            Body::Scan(ticket, ..) | Body::Scanned(ticket, _) => Body::Scanned(ticket, Err(why)),
            Body::Ask(read, _) | Body::Answer(read, _) => Body::Answer(read, None),
            Body::ReadRegister(ticket) | Body::RegisterRead(ticket, _) => {
                Body::RegisterRead(ticket, Err(why))
            }
        };
        self.send(node, &replica, failure);
    }

    fn deliver(&mut self, at: usize) {
        let Message {
            node,
            replica,
            body,
            ..
        } = self.messages.remove(at);
        let answer = match body {
            Body::Store(write) => return self.store(&write, replica.as_str()),
            Body::Poll(ticket, filter) => {
                let serving = self.replicas.serving(&replica, ticket.epoch);
                let result = serving.map(|replica| replica.changes(ticket.poll.cursor, &filter));
                Body::Polled(ticket, result)
            }
            Body::Scan(ticket, partitions, prefix, after, limit) => {
                let serves = self.replicas.serving(&replica, ticket.epoch).map(drop);
                let mut page = self
                    .replicas
                    .scan(&replica, &partitions, &prefix, after.as_ref());
                page.truncate(limit);
                Body::Scanned(ticket, serves.map(|()| page))
            }
            Body::Ask(read, request) => {
                Body::Answer(read, self.serve_read(&replica, read, request))
            }
            Body::ReadRegister(ticket) => Body::RegisterRead(ticket, Ok(self.reading())),
            answer => return self.receive(node, &replica, answer),
        };
        self.send(node, &replica, answer);
    }

    fn serve_read(
        &mut self,
        id: &NodeId,
        read: u64,
        request: ReplicaRequest,
    ) -> Option<ReplicaResponse> {
        let read = self.reads.get_mut(&read)?;
        let key = read.ticket.key().clone();
        self.replicas.of(&key).contains(id).then_some(())?;
        let replica = self.replicas.serving(id, read.epoch).ok()?;
        let has_outlasted_gc = read.began <= replica.gc_watermark;
        let ReplicaRequest::Store(record) = request else {
            let held = replica.records.get(&key).cloned();
            // GC is immediate here. A real read times out before a value that it has found is deleted and collected.
            if has_outlasted_gc && read.has_found_value && held.is_none() {
                return None;
            }
            read.has_found_value |= held.as_ref().is_some_and(|record| !record.is_deleted());
            return Some(ReplicaResponse::Record(held));
        };
        (!has_outlasted_gc).then(|| replica.store(&key, &record))?;
        self.note_stable(&key);
        Some(ReplicaResponse::Stored)
    }

    fn receive(&mut self, node: usize, replica: &NodeId, answer: Body) {
        let has_failed = matches!(answer, Body::Polled(_, Err(_)));
        match answer {
            Body::Polled(ticket, result) => self.node(node).poll_ended(&ticket, result),
            Body::Scanned(ticket, result) => self.node(node).scan_ended(&ticket, result),
            Body::RegisterRead(ticket, result) => self.node(node).reading_ended(&ticket, &result),
            Body::Answer(id, response) => {
                if let Some(read) = self.reads.get_mut(&id) {
                    let step = match response {
                        Some(response) => read.machine.on_response(replica, response),
                        None => read
                            .machine
                            .on_failure(replica, fails(FailureKind::Unknown)),
                    };
                    self.step_read(node, id, step);
                }
            }
            _ => panic!("a request"),
        }
        if has_failed {
            let topology = self.replicas.topology.clone();
            self.node(node).set_topology(topology);
        }
        self.act(node);
    }
}
