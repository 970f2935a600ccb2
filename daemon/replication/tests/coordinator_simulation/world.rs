//! The simulated cluster: nodes with clocks and stores, messages, operations and faults.

mod changes;
mod key_queue;
mod messages;
mod operations;
mod verdict;
mod writes;

use std::collections::{BTreeMap, VecDeque};

use linearizability::{Action, Operation, Timing};
use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    id::NodeId,
    version::{Dot, Record, VersionVector},
};

use super::replica::{Answer, REPLICAS, Refusal, Replica, needs, node_id};
use crate::coordinator::{
    combining::key_queue::places::{PlaceId, Places},
    protocol::{
        messages::{FailureKind, ReplicaRequest},
        operation::WriteOperation,
        quorum::Reach,
        read::{ReadDone, ReadMachine},
        request::Condition,
        step::MachineStep,
        unresolved::UnresolvedDots,
    },
};
use crate::{
    clock::first_of_process,
    coordinator::WriteRequest,
    testing::{dot_of, number},
};

const CLIENTS: usize = 4;
const OPERATIONS: usize = 8;
/// Timeout of an operation, in ticks; a message takes 1 to 30.
const PATIENCE: u64 = 300;
/// The longest time that a late record or proposal takes.
const LATE: u64 = 400;
/// Upper bound of the random hedge delay, in ticks: from before the first response can arrive to
/// after the last.
const HEDGE: u64 = 70;

/// Far longer than any run, in ticks.
const END: u64 = 200_000;

type OpId = usize;

enum Machine {
    Write(Box<WriteOperation>),
    Read(Box<ReadMachine>),
    /// It has not begun, or the coordinator crashed.
    Gone,
}

struct Op {
    client: usize,
    home: usize,
    machine: Machine,
    /// 0 for a read.
    value: u64,
    /// It writes a tombstone.
    deletes: bool,
    /// No client waits for it: a replica finishes an old proposal.
    finishes: bool,
    /// The epoch that its requests have.
    epoch: u64,
    invoked: u64,
    decided: bool,
    dot: Option<Dot>,
    /// The milliseconds of its timestamp.
    stamped: Option<u64>,
    /// The versions that the write knew and superseded.
    covered: VersionVector,
    acknowledged: bool,
    context: Option<VersionVector>,
    condition: Condition,
    /// Rises whenever the operation drops its pending requests.
    serial: u32,
    /// When the current attempt started.
    issued: u64,
    sharing: Sharing,
}

/// The role of a write in its place in the key's queue.
#[derive(Debug, Default, PartialEq, Eq)]
enum Sharing {
    #[default]
    None,
    /// It waits for the lock, and others may join it.
    Leads(PlaceId),
    /// Another write decides its outcome.
    Follows,
    /// It is stored, and supersedes these.
    Supersedes(Vec<OpId>),
}

enum Event {
    Begin {
        client: usize,
    },
    Asked {
        op: OpId,
        serial: u32,
        at: usize,
        ask: ReplicaRequest,
        issued: u64,
        epoch: u64,
    },
    Replied {
        op: OpId,
        serial: u32,
        from: usize,
        response: Answer,
    },
    /// The pause of a write that was outbid ends.
    Resume {
        op: OpId,
    },
    /// A replica finishes the proposal that it has held for long.
    Finish {
        replica: usize,
    },
    /// Tombstone GC checks the key on all replicas.
    Collect,
    /// A replica removes its tombstone, if it is still the same.
    Drop {
        replica: usize,
        /// The tombstone as all replicas held it.
        fingerprint: u64,
        epoch: u64,
        watermark: u64,
    },
    /// A replica loses its data and its promises, and gets a new epoch.
    Lose {
        replica: usize,
    },
    /// It copies the key from another replica.
    Refill {
        replica: usize,
        from: usize,
    },
    Late {
        op: OpId,
    },
    Deadline {
        op: OpId,
    },
    Crash {
        node: usize,
    },
    Recover {
        node: usize,
    },
    /// The replica raises its GC watermark and refuses writes issued before.
    Forget {
        replica: usize,
        watermark: u64,
    },
}

struct Node {
    id: NodeId,
    replica: Replica,
    up: bool,
    clock: Hlc,
    /// The bound of its timestamps on disk.
    clock_bound: u64,
    /// Added to the virtual time.
    skew: u64,
    actor_epoch: u64,
    counter: u64,
    unresolved: UnresolvedDots,
    /// The write that holds the key's lock, and those that wait for it.
    holder: Option<OpId>,
    queue: VecDeque<OpId>,
    places: Places<OpId>,
}

impl Node {
    fn new(index: usize, skew: u64) -> Self {
        Self {
            id: node_id(index),
            replica: Replica::default(),
            up: true,
            clock: Hlc(0),
            clock_bound: 0,
            skew,
            actor_epoch: 1,
            counter: 0,
            unresolved: UnresolvedDots::default(),
            holder: None,
            queue: VecDeque::new(),
            places: Places::default(),
        }
    }

    /// Its latest dot.
    fn dot(&self) -> Dot {
        dot_of(self.id.as_str(), self.actor_epoch, self.counter)
    }
}

/// Counts of events, to prove that the faults occurred.
#[derive(Debug, Default)]
pub struct Counters {
    pub lost: usize,
    pub crashes: usize,
    pub unknown: usize,
    pub refused: usize,
    pub repaired: usize,
    pub hedged: usize,
    /// Stale refusals, and the restarts after them.
    pub stale: usize,
    pub restarts: usize,
    pub acknowledged: usize,
    pub siblings: usize,
    /// Conditional writes: successful, and refused.
    pub conditional_writes: usize,
    pub false_conditions: usize,
    pub outbid: usize,
    /// Writes that another coordinator finished.
    pub finished: usize,
    pub collected: usize,
    pub losses: usize,
    pub equal_rounds: usize,
    pub late_writes: usize,
    /// Acknowledged writes that a later one of their place superseded.
    pub shared: usize,
}

pub struct Simulation {
    random: StdRng,
    now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    nodes: Vec<Node>,
    ops: Vec<Op>,
    left: Vec<usize>,
    contexts: Vec<Option<VersionVector>>,
    pub history: Vec<Operation>,
    /// Elected writes that ranked below a plain delete, and were collected with it.
    overruled: Vec<Dot>,
    loss: f64,
    /// The share of records and proposals that are late.
    lateness: f64,
    /// The operation that last asked for a promise of each round.
    bidders: BTreeMap<u64, OpId>,
    /// The contexts that clients got, each with the value that it stands for.
    versions: Vec<(VersionVector, Option<u64>)>,
    has_tombstone_gc: bool,
    /// Clients use only the last so many nodes.
    coordinators: usize,
    /// The longest time for which a client rests, and the delay of a stranded record. 0 without such outages.
    outage: u64,
    pub counters: Counters,
}

/// One more than the replicas: a coordinator that does not hold the key.
const NODES: usize = 4;

impl Simulation {
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let nodes = (0..NODES)
            .map(|n| Node::new(n, random.random_range(0..400)))
            .collect();
        let loss = [0.0, 0.05, 0.2][random.random_range(0..3)];
        let lateness = [0.0, 0.1, 0.3][random.random_range(0..3)];
        let mut simulation = Self {
            random,
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            nodes,
            ops: Vec::new(),
            left: vec![OPERATIONS; CLIENTS],
            contexts: vec![None; CLIENTS],
            history: Vec::new(),
            overruled: Vec::new(),
            loss,
            lateness,
            bidders: BTreeMap::new(),
            versions: Vec::new(),
            has_tombstone_gc: false,
            coordinators: NODES,
            outage: 0,
            counters: Counters::default(),
        };
        for client in 0..CLIENTS {
            simulation.within(60, Event::Begin { client });
        }
        for _ in 0..simulation.random.random_range(0..4) {
            let node = simulation.random.random_range(0..NODES);
            simulation.within(900, Event::Crash { node });
        }
        for _ in 0..simulation.random.random_range(0..6) {
            let watermark = simulation.random.random_range(30..900);
            for replica in 0..REPLICAS {
                let late = simulation.random.random_range(0..20);
                simulation.at(watermark + late, Event::Forget { replica, watermark });
            }
        }
        simulation.plan_finishing();
        simulation
    }

    /// With tombstone GC, and with replicas that lose their data.
    pub fn with_changes(seed: u64) -> Self {
        let mut simulation = Self::new(seed);
        simulation.has_tombstone_gc = true;
        simulation.plan_changes();
        simulation
    }

    /// With changes, and with twice as many clients on half as many coordinators.
    pub fn with_hot_key(seed: u64) -> Self {
        let mut simulation = Self::with_changes(seed);
        simulation.coordinators = NODES / 2;
        simulation.left = vec![OPERATIONS / 2; 2 * CLIENTS];
        simulation.contexts = vec![None; 2 * CLIENTS];
        for client in CLIENTS..2 * CLIENTS {
            simulation.within(60, Event::Begin { client });
        }
        simulation
    }

    /// With changes, and with records that arrive seconds after their write has failed. A tick is a millisecond.
    pub fn with_outages(seed: u64) -> Self {
        let mut simulation = Self::with_changes(seed);
        simulation.outage = 12_000;
        simulation
    }

    fn within(&mut self, ticks: u64, event: Event) {
        let at = self.now + self.random.random_range(1..=ticks);
        self.at(at, event);
    }

    fn at(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((at, self.sequence), event);
    }

    pub fn run(mut self) -> Self {
        while let Some(((at, _), event)) = self.events.pop_first() {
            assert!(at < END, "operations do not end");
            self.now = at;
            self.handle(event);
        }
        self
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Begin { client } => self.begin(client),
            Event::Asked {
                op,
                serial,
                at,
                ask,
                issued,
                epoch,
            } => self.serve((op, serial), at, ask, (issued, epoch)),
            Event::Replied {
                op,
                serial,
                from,
                response,
            } => {
                if self.ops[op].serial == serial {
                    self.reply(op, from, response);
                }
            }
            Event::Resume { op } => self.resume(op),
            Event::Finish { replica } => self.finish(replica),
            Event::Collect => self.collect(),
            Event::Drop {
                replica,
                fingerprint,
                epoch,
                watermark,
            } => self.forget(replica, (fingerprint, epoch), watermark),
            Event::Lose { replica } => self.lose(replica),
            Event::Refill { replica, from } => self.refill(replica, from),
            Event::Late { op } => self.late(op),
            Event::Deadline { op } => self.deadline(op),
            Event::Crash { node } => self.crash(node),
            Event::Forget { replica, watermark } => {
                let replica = &mut self.nodes[replica].replica;
                replica.watermark = replica.watermark.max(watermark);
            }
            Event::Recover { node } => {
                let node = &mut self.nodes[node];
                node.up = true;
                node.replica.restart();
                node.unresolved = UnresolvedDots::after_start(node.dot().actor, true);
                node.clock = first_of_process(self.now + node.skew, node.clock_bound);
            }
        }
    }

    /// Messages in flight are still delivered; the coordinator's state is lost.
    fn crash(&mut self, node: usize) {
        if !self.nodes[node].up {
            return;
        }
        self.counters.crashes += 1;
        self.nodes[node].up = false;
        self.nodes[node].queue.clear();
        self.nodes[node].holder = None;
        self.nodes[node].places = Places::default();
        for id in 0..self.ops.len() {
            let op = &mut self.ops[id];
            if op.home != node {
                continue;
            }
            op.machine = Machine::Gone;
            if !op.decided {
                let action = op.dot.is_some().then_some(Action::Write(op.value));
                self.counters.unknown += usize::from(action.is_some());
                self.decide(id, action, false);
            }
        }
        self.within(300, Event::Recover { node });
    }
}

fn request(op: &Op) -> WriteRequest {
    let request = request_for(op.value, op.condition.clone());
    WriteRequest {
        value: request.value.filter(|_| !op.deletes),
        context: op.context.clone(),
        ..request
    }
}

pub fn request_for(value: u64, condition: Condition) -> WriteRequest {
    WriteRequest {
        value: Some(number(value)),
        context: None,
        condition,
        consistency: Consistency::Quorum,
        key: crate::testing::key("k"),
        timeout: std::time::Duration::ZERO,
        time: None,
        authors: Vec::new(),
        abandonment: crate::coordinator::Abandonment::default(),
        keeps_deadline: false,
        ttl: None,
    }
}
