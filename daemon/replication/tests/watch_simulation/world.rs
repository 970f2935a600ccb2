//! Two nodes with watches, their replicas and watchers, and the messages between them.

mod change_sets;
mod messages;
mod writes;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ringd_rpc::frames::KeyFilter;
use ringd_storage::Changes;
use ringmaster_shared::{
    api::data::Consistency,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    topology::Access,
    version::Record,
};

use super::{
    history::History,
    replicas::{NAMES, Replicas},
    watcher::{Client, Connection},
};
use crate::{
    change_sets::{Plans, register::Register},
    coordinator::protocol::{
        messages::{ReplicaRequest, ReplicaResponse},
        quorum::Reach,
        read::{ReadDone, ReadMachine},
        request::Needs,
        step::MachineStep,
    },
    testing::id,
    watch::{
        Content, Event, Form, ScanReason, Scope, Subject, Time, WatchLimits,
        contents::Found,
        machine::{
            Action, Machine, Next, PollTicket, ReadTicket, RegisterTicket, ScanTicket, Sizes,
        },
    },
};

const SIZES: Sizes = Sizes {
    page: 2,
    backlog: 3,
    evictable: 1,
    evictable_bytes: 1 << 20,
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
    ReadRegister(RegisterTicket),
    RegisterRead(RegisterTicket, Result<(Arc<Register>, Plans), String>),
}

pub struct Message {
    pub node: usize,
    pub replica: NodeId,
    pub body: Body,
    /// Random schedules delay some messages.
    not_before: Option<Time>,
    /// Of the read to which it belongs.
    key: Option<Key>,
}

impl Message {
    pub fn is_read_of(&self, key: &Key) -> bool {
        self.key.as_ref() == Some(key)
    }
}

struct Read {
    ticket: ReadTicket,
    machine: ReadMachine,
    epoch: Epoch,
    began: Time,
    has_found_value: bool,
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
    register: Register,
    sets: Vec<change_sets::Set>,
    /// Otherwise a reading of the register takes no time.
    pub delays_register: bool,
    /// Readings lack the keys of the plans.
    pub loses_plans: bool,
    /// Changes, `Synced`, resumes without a reset, `Stale`, whole change sets at a `Synced`, and `Waiting`.
    events: [u64; 6],
}

impl World {
    pub fn new() -> Self {
        let replicas = Replicas::new();
        let limits = WatchLimits {
            watchers: 100,
            bytes: 1 << 20,
            read_timeout: Duration::from_secs(5),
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
            register: Register::default(),
            sets: Vec::new(),
            delays_register: false,
            loses_plans: false,
            events: [0; 6],
        }
    }

    pub fn counts(&mut self) -> impl Iterator<Item = u64> {
        let backlog = |node: &mut Machine| node.stats().scans.get(&ScanReason::Backlog).copied();
        let scans = self.nodes.iter_mut().filter_map(backlog).sum();
        self.events.into_iter().chain([scans])
    }

    pub fn caches(&mut self, node: usize) -> usize {
        self.nodes[node].stats().caches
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
        let key = match &body {
            Body::Ask(read, _) | Body::Answer(read, _) => self.reads.get(read),
            _ => None,
        };
        self.messages.push(Message {
            key: key.map(|read| read.ticket.key().clone()),
            node,
            replica: replica.clone(),
            body,
            not_before: None,
        });
    }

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
        let subject = &self.watchers[watcher].subject;
        let is_gated = subject.has_state && !subject.scope.is_key();
        let planned = match event {
            Event::Synced { age, .. } if is_gated => self.planned_at(self.now.saturating_sub(age)),
            _ => Vec::new(),
        };
        let client = &mut self.watchers[watcher];
        // without state, a new watcher also waits for a failure of which it is not notified
        let may_be_late =
            matches!(event, Event::Stale(_) | Event::Waiting) || !client.subject.has_state;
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
                client.synced(digest, up_to, (&planned, connection.since), &self.history)?;
                if is_gated {
                    self.events[4] += self.whole_sets(&self.watchers[watcher])?;
                }
            }
            Event::Stale(_) => self.events[3] += 1,
            Event::Waiting => self.events[5] += 1,
            Event::TooLarge => panic!("a few keys fit"),
        }
        Ok(())
    }

    fn act(&mut self, node: usize) {
        let mut has_input = false;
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
                Action::ReadRegister(ticket) if self.delays_register => {
                    self.send(node, &id("a"), Body::ReadRegister(ticket));
                }
                Action::ReadRegister(ticket) => {
                    let reading = Ok(self.reading());
                    self.node(node).reading_ended(&ticket, &reading);
                    has_input = true;
                }
                Action::Free(_) => {}
            }
        }
        if has_input {
            return self.act(node);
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
            has_found_value: false,
        };
        self.reads.insert(self.last_read, read);
        self.step_read(node, self.last_read, step);
    }

    fn step_read(&mut self, node: usize, read: u64, step: MachineStep<ReadDone>) {
        let done = match step {
            MachineStep::Ask(asks) => {
                for (replica, request) in asks {
                    self.send(node, &replica, Body::Ask(read, request));
                }
                return;
            }
            MachineStep::Done(done) => Ok(done),
            MachineStep::Failed(failure) => Err(format!("{failure:?}")),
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
            replica.is_up = true;
        }
        for set in self.applying() {
            self.complete(set);
        }
        if let Some(name) = down {
            self.replicas.get(name).is_up = false;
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
