//! What the clients of one search do, and which faults it may inject.

use ringmaster_shared::{api::data::Consistency, version::Record};

use super::verdict::{Promise, WriteId};
use crate::{rounds, testing::record};

pub const CLIENTS_MAX: usize = 4;
/// For [`Faults::interruptions`].
pub const UNLIMITED: u8 = u8::MAX;

/// A version that the client has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Known {
    /// From before the run.
    First,
    /// From its last read or write.
    Last,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    Always,
    Absent,
    Present,
    /// The same, with an empty context.
    PresentAsSibling,
    Matches(Known),
}

/// What an update does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Replaces the value, and keeps its deadline.
    Swap,
    /// Stores a value if there is none.
    Create,
    /// Deletes the value if there is one.
    Take,
    /// The same, and reports only whether there was one.
    Del,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Read,
    /// Returns the value that it has found.
    Apply(Function),
    Put(When),
    /// A put that keeps the deadline.
    Update(When),
    Delete(When),
    /// Adds an element to the set of this version, and writes it with that context.
    Add(Known, Consistency),
    /// A plain write of another client. It is coalesced with the next operation, and its context is the last one.
    Superseded,
    /// What a replica does about an old proposal.
    Finish,
    /// Moves the deadline to this time.
    Renew(When, u64),
    /// What a replica does about a value that is due.
    Sweep,
}

/// The operations of one client, one after the other, through a coordinator of its own.
#[derive(Debug, Clone)]
pub struct Program {
    pub node: usize,
    pub ops: Vec<Op>,
    pub first_id: WriteId,
    /// For each operation; then it times out.
    pub ballots: u8,
    /// What the coordinator's clock makes it bid at least.
    pub least_round: u64,
    pub tie: u64,
    /// Milliseconds by which its timestamps are ahead.
    pub clock_lead: u64,
    /// Milliseconds after the first client. It may still run before that one, whose clock is then slow.
    pub later: u64,
    /// What two clocks tell its coordinator. A client with an earlier time is one that was paused.
    pub time: u64,
    /// Of the values that it writes.
    pub deadline: Option<u64>,
    pub reports_fences: bool,
    pub ring: Ring,
    pub initial: Record,
}

/// How the replicas of the key change in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ring {
    Stays,
    /// The key begins on replica 0 alone, and the other two join it.
    Grows,
    /// It ends on replica 0 alone.
    Shrinks,
}

/// How often each fault may occur in a run. Requests and answers may always be late or lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Other events come between two answers to the same requests of a coordinator.
    pub interruptions: u8,
    /// Of replicas.
    pub restarts: u8,
    /// Of coordinators.
    pub crashes: u8,
    pub timeouts: u8,
    /// The coordinator learns that a connection broke; its request may still arrive.
    pub broken_connections: u8,
    /// A replica loses its data directory.
    pub wipes: u8,
    /// Of a tombstone.
    pub collections: u8,
    /// The disk of a replica fills up.
    pub full_disks: u8,
    /// The ring [grows](Ring::Grows), unless the scenario [lowers its factor](Scenario::lowered_to_one).
    pub ring_changes: u8,
}

#[derive(Debug, Clone)]
pub struct Scenario {
    pub promise: Promise,
    pub initial: Record,
    pub programs: Vec<Program>,
    pub faults: Faults,
    /// So many replicas are read-only from the start.
    pub read_only: usize,
    /// So many have collected the tombstones of other keys, at the time when the run begins.
    pub with_watermark: usize,
    pub ring_shrinks: bool,
}

impl Scenario {
    pub fn absent(promise: Promise) -> Self {
        Self {
            promise,
            initial: Record::default(),
            programs: Vec::new(),
            faults: Faults::default(),
            read_only: 0,
            with_watermark: 0,
            ring_shrinks: false,
        }
    }

    pub fn present(promise: Promise) -> Self {
        Self {
            initial: record("first", 1, 1),
            ..Self::absent(promise)
        }
    }

    /// All replicas hold a tombstone, which may be collected.
    pub fn deleted(promise: Promise) -> Self {
        let mut scenario = Self::present(promise).with(|faults| faults.collections = 1);
        scenario.initial.siblings[0].value = None;
        scenario
    }

    /// Adds a client. All clocks are equal, and a later client has the higher ties. Its coordinator is no replica.
    pub fn client(mut self, ballots: u8, ops: &[Op]) -> Self {
        let before = self.programs.iter().map(|p| p.ops.len()).sum::<usize>();
        self.programs.push(Program {
            node: super::REPLICAS + self.programs.len(),
            ops: ops.to_vec(),
            first_id: before as WriteId + 1,
            ballots,
            least_round: 1,
            tie: self.programs.len() as u64,
            clock_lead: 0,
            later: 0,
            ring: Ring::Stays,
            time: 0,
            deadline: None,
            reports_fences: self.promise == Promise::Fenced,
            initial: self.initial.clone(),
        });
        self
    }

    fn last(&mut self) -> &mut Program {
        self.programs.last_mut().expect("a client")
    }

    /// The clock of the last client's coordinator is so many rounds ahead.
    pub fn ahead(mut self, rounds: u64) -> Self {
        self.last().least_round += rounds;
        self
    }

    /// The timestamps of the last client's coordinator are later than those of the others.
    pub fn with_fast_clock(mut self) -> Self {
        self.last().clock_lead = 1;
        self
    }

    /// The last client's clock shows so many milliseconds more, for its timestamps and its rounds.
    pub fn later(mut self, ms: u64) -> Self {
        self.last().later = ms;
        self.last().least_round = rounds::least(ms + 1, 0);
        self
    }

    /// The last client's coordinator finds this time.
    pub fn at(mut self, time: u64) -> Self {
        self.last().time = time;
        self
    }

    /// The last client's values have this deadline.
    pub fn writing_until(mut self, deadline: u64) -> Self {
        self.last().deadline = Some(deadline);
        self
    }

    /// The last client's coordinator is this replica.
    pub fn through(mut self, replica: usize) -> Self {
        self.last().node = replica;
        self
    }

    /// The replication factor goes from three to one.
    pub fn lowered_to_one(mut self) -> Self {
        self.ring_shrinks = true;
        self.with(|faults| faults.ring_changes = 1)
    }

    pub fn in_every_order(self) -> Self {
        self.with(|faults| faults.interruptions = UNLIMITED)
    }

    pub fn with(mut self, allow: impl FnOnce(&mut Faults)) -> Self {
        allow(&mut self.faults);
        self
    }
}
