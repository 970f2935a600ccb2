//! Two nodes with watches, their replicas and watchers, and the messages between them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rand::{Rng, rngs::StdRng};
use ringd_rpc::frames::KeyFilter;
use ringd_storage::Changes;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    topology::Access,
    version::{Record, Sibling},
};

use super::{
    history::History,
    replicas::{NAMES, Replicas},
    watcher::{Client, Connection},
};
use crate::{
    coordinator::{
        Needs, ReadDone, ReadMachine,
        round::{FailureKind, Reach, ReplicaRequest, ReplicaResponse, RoundStep},
    },
    testing::{dot_of, fails, id, key, number},
    watch::{
        Content, Event, Form, ScanReason, Scope, Subject, Time, WatchLimits,
        contents::Found,
        machine::{Action, Machine, Next, PollTicket, ReadTicket, ScanTicket, Sizes},
    },
};

const SIZES: Sizes = Sizes {
    page: 2,
    backlog: 3,
    evictable: 1,
    batch: 2,
    reading: 4,
};

#[derive(Clone)]
pub struct Write {
    pub key: Key,
    pub record: Record,
}

pub enum Body {
    Store(Write),
    Poll(PollTicket, Arc<KeyFilter>),
    Polled(PollTicket, Result<Changes, String>),
    Scan(ScanTicket, Vec<PartitionId>, String, Option<Key>, usize),
    Scanned(ScanTicket, Result<Vec<(Key, u64)>, String>),
    Ask(u64, ReplicaRequest),
    Answer(u64, Option<ReplicaResponse>),
}

pub struct Message {
    pub node: usize,
    pub replica: NodeId,
    pub body: Body,
    /// Random schedules delay some messages.
    not_before: Option<Time>,
}

struct Read {
    ticket: ReadTicket,
    machine: ReadMachine,
    epoch: Epoch,
    began: Time,
}

pub struct World {
    pub replicas: Replicas,
    pub watchers: Vec<Client>,
    pub violation: Option<String>,
    nodes: [Machine; 2],
    now: Time,
    history: History,
    messages: Vec<Message>,
    reads: BTreeMap<u64, Read>,
    last_read: u64,
    /// Changes, `Synced`, resumes without a reset, and `Stale`.
    events: [u64; 4],
}

impl World {
    pub fn new() -> Self {
        let replicas = Replicas::new();
        let limits = WatchLimits {
            watchers: 100,
            bytes: 1 << 20,
        };
        Self {
            nodes: [0, 1].map(|_| Machine::new(replicas.topology.clone(), limits, SIZES)),
            replicas,
            watchers: Vec::new(),
            violation: None,
            now: Time::from_secs(1),
            history: History::default(),
            messages: Vec::new(),
            reads: BTreeMap::new(),
            last_read: 0,
            events: [0; 4],
        }
    }

    pub fn counts(&mut self) -> impl Iterator<Item = u64> {
        let backlog = |node: &mut Machine| node.stats().scans.get(&ScanReason::Backlog).copied();
        let scans = self.nodes.iter_mut().filter_map(backlog).sum();
        self.events.into_iter().chain([scans])
    }

    fn tick(&mut self) -> Time {
        self.now += Duration::from_micros(1);
        self.now
    }

    fn node(&mut self, node: usize) -> &mut Machine {
        let now = self.tick();
        self.nodes[node].set_time(now);
        &mut self.nodes[node]
    }

    pub fn pass(&mut self, time: Duration) {
        self.now += time;
        for node in 0..2 {
            if self.nodes[node].due().is_some_and(|due| due <= self.now) {
                self.act(node);
            }
        }
    }

    fn send(&mut self, node: usize, replica: &NodeId, body: Body) {
        self.messages.push(Message {
            node,
            replica: replica.clone(),
            body,
            not_before: None,
        });
    }

    // ---- writers

    /// A write that no replica has yet. Its vector covers only what is stored or on its way.
    pub fn begin(&mut self, name: &str, has_value: bool) -> Write {
        let (key, now) = (key(name), self.tick());
        let n = self.history.begin(&key, has_value, now);
        let stored = self
            .replicas
            .all
            .values()
            .filter_map(|r| r.records.get(&key));
        let sent = self.stores_of(&key).map(|write| &write.record);
        let base = stored
            .chain(sent)
            .fold(Record::default(), |all, r| all.merge(r));
        let sibling = Sibling {
            dot: dot_of("writer", n, 1),
            hlc: Hlc(n),
            value: has_value.then(|| number(n)),
        };
        let record = Record::after_write(&base, &base.clock, sibling);
        Write { key, record }
    }

    fn stores_of(&self, key: &Key) -> impl Iterator<Item = &Write> {
        self.messages
            .iter()
            .filter_map(move |message| match &message.body {
                Body::Store(write) if write.key == *key => Some(write),
                _ => None,
            })
    }

    pub fn send_store(&mut self, write: &Write, replica: &str) {
        if self.replicas.of(&write.key).contains(&id(replica)) {
            self.send(0, &id(replica), Body::Store(write.clone()));
        }
    }

    pub fn store(&mut self, write: &Write, replica: &str) {
        if self.replicas.of(&write.key).contains(&id(replica)) && self.replicas.get(replica).is_up {
            self.replicas.get(replica).store(&write.key, &write.record);
            self.note_stable(&write.key);
        }
    }

    fn note_stable(&mut self, key: &Key) {
        let now = self.tick();
        let is_stable = |number| self.replicas.is_stable(key, number);
        self.history.note_stable(key, is_stable, now);
    }

    pub fn change_ring(&mut self, place: usize) {
        self.replicas.change_ring(place);
        for key in self.history.keys().cloned().collect::<Vec<_>>() {
            self.note_stable(&key);
        }
    }

    /// Drops the tombstone of the key on these replicas, if all replicas have it and no write is on its way.
    pub fn collect(&mut self, name: &str, on: &[&str]) {
        let (key, now) = (key(name), self.tick());
        let held = |id: &NodeId| self.replicas.all[id].records.get(&key);
        let records: Vec<_> = self.replicas.of(&key).iter().map(held).collect();
        let is_tombstone =
            |r: Option<&Record>| r.is_some_and(Record::is_deleted) && r == records[0];
        if records.iter().copied().all(is_tombstone)
            && self.stores_of(&key).next().is_none()
            && self.replicas.topology.transition.is_none()
        {
            for replica in on {
                self.replicas.get(replica).records.remove(&key);
            }
            for replica in self.replicas.all.values_mut() {
                replica.gc_watermark = now;
            }
        }
    }

    // ---- watchers

    pub fn add_watcher(&mut self, scope: Scope, has_state: bool) {
        self.watchers.push(Client::new(Subject {
            scope,
            form: Form::Event { has_values: true },
            has_state,
        }));
    }

    pub fn connect(&mut self, watcher: usize, node: usize) {
        self.disconnect(watcher);
        let Client {
            subject, digest, ..
        } = &self.watchers[watcher];
        let (subject, digest) = (subject.clone(), *digest);
        let position = self
            .node(node)
            .join(subject, digest)
            .expect("within the limits");
        self.watchers[watcher].connection = Some(Connection {
            node,
            position,
            since: self.now,
            waits_until: Time::ZERO,
            events: 0,
        });
        self.act(node);
    }

    pub fn disconnect(&mut self, watcher: usize) {
        if let Some(connection) = self.watchers[watcher].connection.take() {
            self.node(connection.node).leave(&connection.position);
            self.act(connection.node);
        }
    }

    pub fn read_events(&mut self, watcher: usize, most: usize) {
        let Some(mut connection) = self.watchers[watcher].connection.take() else {
            return;
        };
        for _ in 0..most {
            let event = match self.node(connection.node).next(&mut connection.position) {
                Next::Event(event) => event,
                Next::Wait(until) => {
                    connection.waits_until = until;
                    break;
                }
            };
            if let Err(why) = self.check(watcher, &connection, event) {
                self.violation
                    .get_or_insert(format!("watcher {watcher}: {why}"));
            }
            (connection.events, connection.waits_until) = (connection.events + 1, Time::ZERO);
        }
        self.watchers[watcher].connection = Some(connection);
    }

    fn check(
        &mut self,
        watcher: usize,
        connection: &Connection,
        event: Event,
    ) -> Result<(), String> {
        let client = &mut self.watchers[watcher];
        // without state, a new watcher also waits for a failure of which it is not notified
        let may_be_late = matches!(event, Event::Stale(_)) || !client.subject.has_state;
        if self.now < connection.waits_until && !may_be_late {
            return Err(format!("not woken for {event:?}"));
        }
        match event {
            Event::Reset => client.reset(self.now),
            Event::Changed(state) => {
                self.events[0] += 1;
                let Content::Encoded(bytes) = &state.content else {
                    panic!("a stream has events");
                };
                let (key, record) = postcard::from_bytes(bytes).expect("encoded here");
                client.changed(&key, &record, &self.history)?;
            }
            Event::Synced { digest, age } => {
                self.events[1] += 1;
                self.events[2] += u64::from(connection.events == 0);
                let up_to = connection.since.max(self.now.saturating_sub(age));
                client.synced(digest, up_to, &self.history)?;
            }
            Event::Stale(_) => self.events[3] += 1,
            Event::TooLarge => panic!("a few keys fit"),
        }
        Ok(())
    }

    // ---- nodes

    fn act(&mut self, node: usize) {
        for action in self.node(node).actions() {
            match action {
                Action::Poll { ticket, filter } => {
                    self.send(node, &ticket.replica.clone(), Body::Poll(ticket, filter));
                }
                Action::Scan {
                    ticket,
                    partitions,
                    prefix,
                    after,
                    limit,
                } => {
                    let replica = ticket.replica.clone();
                    let scan = Body::Scan(ticket, partitions, prefix, after, limit);
                    self.send(node, &replica, scan);
                }
                Action::Read(tickets) => {
                    for ticket in tickets {
                        self.begin_read(node, ticket);
                    }
                }
                Action::Free(_) => {}
            }
        }
        while let Some(woken) = self.nodes[node].next_woken() {
            let connections = self
                .watchers
                .iter_mut()
                .filter_map(|w| w.connection.as_mut());
            for connection in connections.filter(|c| c.node == node && c.position.watcher == woken)
            {
                connection.waits_until = Time::ZERO;
            }
        }
    }

    /// Like the coordinator, it reads at the latest epoch, also if the machine is behind.
    fn begin_read(&mut self, node: usize, ticket: ReadTicket) {
        let topology = self.replicas.topology.clone();
        let partition = topology.partition_of(ticket.key());
        let needs = Needs {
            read: topology.requirement(partition, Access::Read),
            write: topology.requirement(partition, Access::Write),
        };
        let reach = Reach {
            order: NAMES.iter().rev().map(|name| id(name)).collect(),
            ..Reach::default()
        };
        let needs = needs.including(&ticket.replica);
        let (machine, step) = ReadMachine::start(Consistency::Quorum, needs, &reach);
        self.last_read += 1;
        let read = Read {
            ticket,
            machine,
            epoch: topology.epoch,
            began: self.now,
        };
        self.reads.insert(self.last_read, read);
        self.step_read(node, self.last_read, step);
    }

    fn step_read(&mut self, node: usize, read: u64, step: RoundStep<ReadDone>) {
        let done = match step {
            RoundStep::Ask(asks) => {
                for (replica, request) in asks {
                    self.send(node, &replica, Body::Ask(read, request));
                }
                return;
            }
            RoundStep::Done(done) => Ok(done),
            RoundStep::Failed(failure) => Err(format!("{failure:?}")),
            _ => return,
        };
        let Read { ticket, .. } = self.reads.remove(&read).expect("running");
        let result = done.map(|done| {
            let event = postcard::to_stdvec(&(ticket.key(), &*done.record)).expect("encodes");
            let content = Content::Encoded(event.into());
            (Found::new(&done.record, content), done.responded)
        });
        self.node(node).read_ended(&ticket, result);
    }

    // ---- messages

    /// A held poll waits for news, or for the end of its hold.
    fn is_ready(&mut self, at: usize) -> bool {
        let Body::Poll(ticket, filter) = &self.messages[at].body else {
            return true;
        };
        let Ok(replica) = self.replicas.serving_watches(&ticket.replica, ticket.epoch) else {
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
                let serving = self.replicas.serving_watches(&replica, ticket.epoch);
                let result = serving.map(|replica| replica.changes(ticket.poll.cursor, &filter));
                Body::Polled(ticket, result)
            }
            Body::Scan(ticket, partitions, prefix, after, limit) => {
                let serves = self
                    .replicas
                    .serving_watches(&replica, ticket.epoch)
                    .map(drop);
                let mut page = self
                    .replicas
                    .scan(&replica, &partitions, &prefix, after.as_ref());
                page.truncate(limit);
                Body::Scanned(ticket, serves.map(|()| page))
            }
            Body::Ask(read, request) => {
                Body::Answer(read, self.serve_read(&replica, read, request))
            }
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
        let read = self.reads.get(&read)?;
        let key = read.ticket.key().clone();
        self.replicas.of(&key).contains(id).then_some(())?;
        let replica = self.replicas.serving(id, read.epoch).ok()?;
        let ReplicaRequest::Store(record) = request else {
            return Some(ReplicaResponse::Record(replica.records.get(&key).cloned()));
        };
        (read.began > replica.gc_watermark).then(|| replica.store(&key, &record))?;
        self.note_stable(&key);
        Some(ReplicaResponse::Stored)
    }

    fn receive(&mut self, node: usize, replica: &NodeId, answer: Body) {
        let has_failed = matches!(answer, Body::Polled(_, Err(_)));
        match answer {
            Body::Polled(ticket, result) => self.node(node).poll_ended(&ticket, result),
            Body::Scanned(ticket, result) => self.node(node).scan_ended(&ticket, result),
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

    /// Delivers the picked messages, and lets all watchers read, for so long.
    pub fn run(&mut self, time: Duration, picks: impl Fn(&Message) -> bool) {
        let until = self.now + time;
        while self.now < until {
            self.deliver_all(&picks);
            for watcher in 0..self.watchers.len() {
                self.read_events(watcher, usize::MAX);
            }
            self.pass(Duration::from_millis(200));
        }
    }

    /// Goes on without faults, with one replica down or none. Each watcher must get a `Synced` that promises all writes.
    pub fn finish(&mut self, down: Option<&str>) {
        for name in NAMES {
            let replica = self.replicas.get(name);
            if !replica.is_up {
                replica.restart();
            }
            replica.is_up = Some(name) != down;
        }
        for watcher in 0..self.watchers.len() {
            if self.watchers[watcher].connection.is_none() {
                self.connect(watcher, 0);
            }
        }
        self.run(Duration::from_secs(2), |_| true);
        let calm = self.now;
        self.run(Duration::from_secs(10), |_| true);
        if let Some(watcher) = self.watchers.iter().position(|w| w.synced_up_to < calm) {
            self.violation
                .get_or_insert(format!("watcher {watcher}: never current"));
        }
    }
}
