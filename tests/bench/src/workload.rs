//! The kinds of load, and the operations that one connection sends for each.

use std::sync::Arc;

use clap::ValueEnum;
use rand::{Rng, SeedableRng, distr::weighted::WeightedIndex, rngs::StdRng};

use crate::{
    client::{BATCH, Lease, Operation, Protocol},
    keys,
};

/// Keys that each connection uses in turn.
pub const KEYS_PER_CONNECTION: u64 = 500;
/// The skew of YCSB: the key of rank r is drawn with a weight of 1 / r^0.99.
const ZIPF_EXPONENT: f64 = 0.99;

/// In the order of measurement. Batches come last, because they leave the stores at different sizes.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Each connection overwrites its own keys.
    Put,
    /// Writes of new keys, on the condition that the key has no value.
    Create,
    /// Each connection reads its own keys.
    Get,
    /// As put, with a time to live; etcd grants a lease for each write.
    Ttl,
    /// The same; etcd attaches all keys of a connection to one lease.
    TtlShared,
    /// All connections write one key.
    Hot,
    /// All connections increment one counter by compare-and-set.
    Counter,
    /// With --redis: each connection sends INCR for its own keys.
    Incr,
    /// With --redis: all connections send INCR for one key.
    IncrHot,
    /// Half reads and half writes, of zipfian keys.
    YcsbA,
    /// The same with 95 % reads.
    YcsbB,
    /// Batches of 128 new keys, and one client of single writes beside them.
    Batch,
    /// Half reads and half writes of the connection's own keys.
    #[value(skip)]
    Mixed,
    /// Reads of the preloaded keys, drawn evenly.
    #[value(skip)]
    GetAny,
}

impl Kind {
    pub fn name(self, protocol: Protocol) -> &'static str {
        match self {
            Self::Put if protocol.is_resp() => "SET",
            Self::Ttl if protocol.is_resp() => "SET EX",
            Self::Put => "PUT",
            Self::Create => "PUT if absent",
            Self::Get | Self::GetAny => "GET",
            Self::Mixed => "GET and PUT",
            Self::Ttl => "PUT with ttl, a lease each",
            Self::TtlShared => "PUT with ttl, shared lease",
            Self::Hot => "PUT of one key",
            Self::Counter => "counter",
            Self::Incr => "INCR of many keys",
            Self::IncrHot => "INCR of one key",
            Self::YcsbA => "YCSB A",
            Self::YcsbB => "YCSB B",
            Self::Batch => "keys in batches",
        }
    }

    /// `None`: each number of `--connections`.
    pub fn connections(self) -> Option<usize> {
        match self {
            Self::Put
            | Self::Create
            | Self::Get
            | Self::Ttl
            | Self::Incr
            | Self::IncrHot
            | Self::Mixed
            | Self::GetAny => None,
            Self::TtlShared | Self::Hot | Self::YcsbA | Self::YcsbB => Some(64),
            Self::Counter => Some(16),
            Self::Batch => Some(8),
        }
    }
}

/// The operations of one run.
#[derive(Clone)]
pub struct Workload {
    kind: Kind,
    /// Makes new keys differ from those of earlier runs.
    run: u32,
    preloaded: u64,
    /// Of the preloaded keys; only YCSB has more than one.
    ranks: Arc<WeightedIndex<f64>>,
}

impl Workload {
    pub fn new(kind: Kind, preloaded: u64) -> anyhow::Result<Self> {
        let is_ycsb = matches!(kind, Kind::YcsbA | Kind::YcsbB);
        let ranks = 1..=if is_ycsb { preloaded } else { 1 };
        let weights = ranks.map(|rank| (rank as f64).powf(-ZIPF_EXPONENT));
        Ok(Self {
            kind,
            run: rand::random(),
            preloaded,
            ranks: Arc::new(WeightedIndex::new(weights)?),
        })
    }

    pub fn counter_key(&self) -> String {
        format!("counter-{}", self.run)
    }

    /// Without end. Each target gets the same sequence of YCSB.
    pub fn operations(self, connection: usize) -> impl Iterator<Item = Operation> {
        let mut random = StdRng::seed_from_u64(connection as u64);
        let first_new: u64 = rand::random_range(1 << 40..1 << 62);
        (0..).map(move |n| match self.kind {
            Kind::Mixed if random.random_bool(0.5) => Operation::Get(own_key(connection, n)),
            Kind::Put | Kind::Mixed => Operation::Put(own_key(connection, n)),
            // not the seeded sequence, whose keys the warm-up would have cached
            Kind::GetAny => Operation::Get(keys::stored(rand::random_range(0..self.preloaded))),
            Kind::Create => Operation::Create(format!("new-{}-{connection}-{n}", self.run)),
            Kind::Get => Operation::Get(own_key(connection, n)),
            Kind::Ttl => Operation::PutExpiring(expiring_key(connection, n), Lease::Own),
            Kind::TtlShared => Operation::PutExpiring(expiring_key(connection, n), Lease::Shared),
            Kind::Hot => Operation::Put("hot".into()),
            Kind::Incr => Operation::Increment(format!("count-{}", own_key(connection, n))),
            Kind::Counter | Kind::IncrHot => Operation::Increment(self.counter_key()),
            Kind::YcsbA => self.ycsb(&mut random, 0.5),
            Kind::YcsbB => self.ycsb(&mut random, 0.95),
            Kind::Batch => Operation::PutAll(keys::stored_range(first_new + n * BATCH, BATCH)),
        })
    }

    fn ycsb(&self, random: &mut StdRng, reads: f64) -> Operation {
        let key = keys::stored(random.sample(&*self.ranks) as u64);
        if random.random_bool(reads) {
            Operation::Get(key)
        } else {
            Operation::Put(key)
        }
    }
}

fn expiring_key(connection: usize, n: u64) -> String {
    format!("lease-{connection}-{}", n % KEYS_PER_CONNECTION)
}

pub fn own_key(connection: usize, n: u64) -> String {
    format!("bench-{connection}-{}", n % KEYS_PER_CONNECTION)
}
