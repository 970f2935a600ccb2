//! The simulated cluster: its nodes, its clock and the messages between them.
//!
//! One thread, one clock of milliseconds. A run is determined by its [`Parameters`]: all random
//! numbers come from the seed, and nothing is iterated in the order of a hash.

use rand::{SeedableRng, rngs::SmallRng};

use super::{
    chaos::Fault,
    checks::{Checks, Violation},
    connections::Call,
    counters::Counters,
    evaluation::Noted,
    event_queue::EventQueue,
    holds::{Hold, Stretch},
    keys::Order,
    names::{self, NodeIndex, Place},
    network::{Link, Network},
    nodes::{Condition, Node},
    wiring::{Letter, Wiring},
};
use crate::{GossipConfig, claim::Now, swim::Output};

const UNIX_MS: u64 = 1_780_000_000_000;
/// Packets that the socket of a stalled node buffers; about what 208 KiB hold.
const SOCKET_PACKETS: usize = 256;
/// Interval of the checks that walk over everything.
const WALK_MS: u64 = 1_000;

/// All that determines a run.
#[derive(Debug, Clone)]
pub struct Parameters {
    pub seed: u64,
    pub nodes: usize,
    pub config: GossipConfig,
    /// Every node is given the addresses of the first so many.
    pub seeds: usize,
    pub link: Link,
    pub wiring: Wiring,
    /// Every other process of a node speaks one more protocol version, as in upgrades and
    /// rollbacks.
    pub mixed: bool,
    /// Nodes move, new ones join, and addresses are reused.
    pub roams: bool,
    /// How long faults occur.
    pub chaos_ms: u64,
    /// The seeds are down in the quiet period, unless nodes moved or joined.
    pub ends_without_seeds: bool,
    /// Checks every change of every list.
    pub checked: bool,
    /// Only this share of one kind of fault occurs, to test that its absence is detected.
    pub rarer: Option<(Fault, f64)>,
    /// Gives the nodes settings that the checks do not know, to test that they notice.
    pub misconfigure: fn(&mut GossipConfig),
}

impl Parameters {
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            config: GossipConfig::default(),
            seeds: 1,
            link: Link::JITTERY,
            wiring: Wiring::Plain,
            mixed: true,
            roams: true,
            chaos_ms: 60_000,
            ends_without_seeds: false,
            checked: true,
            rarer: None,
            misconfigure: |_| (),
        }
    }
}

pub enum Event {
    Wake(NodeIndex),
    Arrival(Arrival),
    /// A hold ends, unless it was replaced or ended before.
    Release(NodeIndex, u32),
    /// An overloaded node is held up again.
    BlockAgain(NodeIndex, Stretch),
    /// The timeout of a push/pull, unless that has ended.
    ExchangeOver(NodeIndex, Place, u64),
    /// A node that kept a connection open to another tries to connect again.
    Reconnect(NodeIndex, NodeIndex),
    /// The operator's next order about keys reaches a node.
    Order(NodeIndex),
}

/// What reaches an address.
pub struct Arrival {
    pub(super) from: Place,
    pub(super) to: Place,
    pub(super) what: What,
}

impl Arrival {
    pub fn udp(from: Place, to: Place, letter: Letter) -> Self {
        let what = What::Udp(letter);
        Self { from, to, what }
    }
}

pub enum What {
    Udp(Letter),
    Tcp(Box<Call>),
}

/// What a core was doing when it produced its outputs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    Ticking,
    Answering,
}

pub struct World {
    pub parameters: Parameters,
    pub now: u64,
    pub rng: SmallRng,
    pub nodes: Vec<Node>,
    /// The last node at each address; it may be down.
    pub occupants: Vec<Option<NodeIndex>>,
    pub network: Network,
    pub counters: Counters,
    pub checks: Checks,
    /// The first violation, if one is expected; otherwise a violation panics.
    pub violation: Option<Violation>,
    pub violation_expected: bool,
    /// If set, collects all changes that involve a status other than alive.
    pub noted: Option<Vec<Noted>>,
    /// Pairs (observer, other) of running nodes in which the observer considers the other alive, in
    /// its present generation.
    pub right_pairs: usize,
    pub(super) event_queue: EventQueue<Event>,
    pub(super) orders: Vec<Order>,
    pub(super) trace: u64,
    pub(super) next_walk_ms: u64,
    _panic_note: PanicNote,
}

/// Names the run if anything panics in it, be it in a core.
struct PanicNote {
    seed: u64,
    nodes: usize,
}

impl Drop for PanicNote {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the run had seed {} and {} nodes at first",
                self.seed, self.nodes
            );
        }
    }
}

impl World {
    pub fn new(parameters: Parameters) -> Self {
        let n = parameters.nodes;
        let mut world = Self::empty(parameters);
        for _ in 0..n {
            let contacts = world.seed_addresses();
            world.join(0, &contacts);
        }
        world
    }

    /// Without any nodes.
    pub fn empty(parameters: Parameters) -> Self {
        let config = &parameters.config;
        let checks = Checks::new(ms(config.probe_interval) * u64::from(config.suspicion_mult));
        Self {
            now: 0,
            rng: SmallRng::seed_from_u64(parameters.seed),
            nodes: Vec::with_capacity(parameters.nodes),
            occupants: Vec::new(),
            network: Network::new(parameters.link.clone()),
            counters: Counters::default(),
            checks,
            violation: None,
            violation_expected: false,
            noted: None,
            right_pairs: 0,
            event_queue: EventQueue::new(),
            orders: Vec::new(),
            trace: 0,
            next_walk_ms: 0,
            _panic_note: PanicNote {
                seed: parameters.seed,
                nodes: parameters.nodes,
            },
            parameters,
        }
    }

    pub fn time(&self) -> Now {
        Now {
            ms: self.now,
            unix_ms: UNIX_MS + self.now,
        }
    }

    /// Digest of all changes, events and packets, in order.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    pub fn run_until(&mut self, end_ms: u64) {
        while self.violation.is_none() {
            let Some((at, event)) = self.event_queue.pop(end_ms) else {
                break;
            };
            self.now = at;
            self.perform(event);
            if self.parameters.checked && self.now >= self.next_walk_ms {
                self.next_walk_ms = self.now + WALK_MS;
                self.walk();
            }
        }
        self.now = end_ms;
    }

    pub fn run_for(&mut self, ms: u64) {
        self.run_until(self.now + ms);
    }

    pub fn schedule(&mut self, delay_ms: u64, event: Event) {
        self.event_queue.push(self.now + delay_ms, event);
    }

    pub(super) fn perform(&mut self, event: Event) {
        match event {
            Event::Wake(idx) => self.wake(idx),
            Event::Arrival(arrival) => self.arrive(arrival),
            Event::Release(idx, holds) => {
                if self.nodes[idx].holds == holds {
                    self.release(idx);
                }
            }
            Event::BlockAgain(idx, stretch) => self.block_again(idx, stretch),
            Event::ExchangeOver(idx, place, number) => self.exchange_over(idx, place, number),
            Event::Reconnect(idx, to) => self.reconnect(idx, to),
            Event::Order(idx) => self.order_arrives(idx),
        }
    }

    pub(super) fn runs(&self, idx: NodeIndex) -> bool {
        match self.nodes[idx].condition {
            Condition::Up => true,
            Condition::Stopped | Condition::Left => !self.nodes[idx].core.is_silent(),
            Condition::Crashed => false,
        }
    }

    pub(super) fn wake(&mut self, idx: NodeIndex) {
        if self.nodes[idx].wake_ms != self.now {
            return;
        }
        self.nodes[idx].wake_ms = u64::MAX;
        if self.runs(idx) && self.nodes[idx].hold != Some(Hold::Paused) {
            self.tick(idx);
        }
    }

    pub(super) fn tick(&mut self, idx: NodeIndex) {
        let now = self.time();
        if self.nodes[idx].core.next_wake() <= now.ms {
            self.nodes[idx].core.tick(now);
        }
        self.after_step(idx, Doing::Ticking);
    }

    pub(super) fn arrive(&mut self, arrival: Arrival) {
        let Some(to) = self.occupants.get(arrival.to).copied().flatten() else {
            self.counters.unheard += 1;
            return;
        };
        if !self.runs(to) {
            self.counters.unheard += 1;
            self.refuse(to, &arrival);
        } else if self.nodes[to].hold.is_none() {
            self.take_in(to, arrival);
        } else if self.nodes[to].waiting.len() < SOCKET_PACKETS {
            self.counters.waited += 1;
            self.nodes[to].waiting.push_back(arrival);
        } else {
            self.counters.overflowed += 1;
        }
    }

    pub(super) fn take_in(&mut self, idx: NodeIndex, arrival: Arrival) {
        let letter = match arrival.what {
            What::Tcp(call) => return self.take_call(idx, arrival.from, *call),
            What::Udp(letter) => letter,
        };
        let Some(packet) = self.open_letter(idx, arrival.from, letter) else {
            return;
        };
        self.counters.delivered += 1;
        let (now, source) = (self.time(), names::socket(arrival.from));
        self.nodes[idx].core.handle(now, source, packet);
        self.after_step(idx, Doing::Answering);
    }

    /// The operator gave the node an order.
    pub fn after_word(&mut self, idx: NodeIndex) {
        self.after_step(idx, Doing::Answering);
    }

    /// Carries out the node's outputs, checks what it did and schedules its next wake-up.
    pub(super) fn after_step(&mut self, idx: NodeIndex, doing: Doing) {
        let outputs = self.nodes[idx].core.take_outputs();
        if self.parameters.checked {
            self.judge_own_word(idx, outputs.len());
        }
        self.judge_changes(idx);
        let blocked = self.nodes[idx].hold == Some(Hold::Blocked);
        for output in outputs {
            if let Output::Happened(event) = output {
                self.note_event(idx, &event);
                continue;
            }
            if self.parameters.checked && doing == Doing::Ticking {
                self.note_probe(idx, &output);
            }
            if blocked {
                self.nodes[idx].unsent.push(output);
            } else {
                self.emit(idx, output);
            }
        }
        let node = &mut self.nodes[idx];
        let next = node.core.next_wake().max(self.now);
        if next < node.wake_ms && next != u64::MAX {
            node.wake_ms = next;
            self.event_queue.push(next, Event::Wake(idx));
        }
    }
}

pub fn ms(duration: std::time::Duration) -> u64 {
    duration.as_millis() as u64
}
