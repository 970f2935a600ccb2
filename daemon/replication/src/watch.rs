//! Watches of keys and prefixes. Replicas report which keys changed; this node reads those keys with a quorum, and
//! keeps the results in one cache for all watchers of a subject.
//!
//! - A watcher gets only what a quorum read returned, and never an older state of a key after a newer one, also if it
//!   comes from another node.
//! - At [`Event::Synced`] it has every write that was acknowledged before it joined, or more than `age` ago.
//! - No write waits for a watcher, and a slow watcher skips states.
//! - At [`Event::Synced`], a watcher of a prefix and its state has all of a change set, or nothing of it.
//!
//! `machine` and its parts decide without I/O; `driver` sends their requests. `docs/design/watch.md` has the rules.

mod cache;
mod contents;
mod driver;
mod gate;
mod index;
mod link;
mod machine;
mod memory;
mod position;
mod replica_sets;
#[cfg(test)]
#[path = "../tests/watch_simulation/mod.rs"]
mod simulation;
mod source;
mod turns;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use ringd_base::plural::plural;
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    key::{Key, is_hidden},
};
use thiserror::Error;

pub use self::driver::{Encode, Watcher, Watches};
use self::memory::Charge;
use crate::coordinator::{ReadOutcome, names_with_reasons};

/// Prefixes that have watchers on one node.
pub const PREFIXES_MAX: usize = 1024;

/// Since the start of the machine. It rises with each input, so it also orders them; zero is before all of them.
type Time = Duration;
/// The position of a key in the table of a replica.
type Place = (PartitionId, Key);
type CacheId = u64;
type WatcherId = u64;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Scope {
    Key(Key),
    Prefix(String),
}

impl Scope {
    pub fn text(&self) -> &str {
        match self {
            Self::Key(key) => key.as_str(),
            Self::Prefix(prefix) => prefix,
        }
    }

    pub fn is_key(&self) -> bool {
        matches!(self, Self::Key(_))
    }

    fn contains(&self, key: &Key) -> bool {
        match self {
            Self::Key(own) => own == key,
            Self::Prefix(prefix) => key.as_str().starts_with(prefix) && !is_hidden(key.as_str()),
        }
    }
}

/// What a cache keeps of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Form {
    /// [`Content::Encoded`], for streams.
    Event { has_values: bool },
    /// [`Content::Read`], for blocking reads.
    Read,
}

/// Watchers with the same subject share a cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Subject {
    pub scope: Scope,
    pub form: Form,
    /// The cache has all keys of the scope. Otherwise it has only the latest changes, and each gap is a reset.
    pub has_state: bool,
}

#[derive(Debug)]
pub enum Content {
    Encoded(Bytes),
    Read(ReadOutcome),
}

/// The result of a quorum read, shared by all watchers of a cache.
#[derive(Debug)]
pub struct KeyState {
    pub content: Content,
    charge: Charge,
}

/// Identifies the keys with a value and their versions. Equal on all nodes.
pub type Digest = u128;

#[derive(Debug, Clone)]
pub enum Event {
    /// All keys with a value follow, if the subject has state.
    Reset,
    Changed(Arc<KeyState>),
    Synced {
        /// `None` if the keys have changed again while a slow watcher caught up.
        digest: Option<Digest>,
        age: Duration,
    },
    Stale(Lag),
    /// A new watcher waits for the end of a change set.
    Waiting,
    /// The cache was the largest when the memory ran out. The last event.
    TooLarge,
}

/// Why a watcher gets no [`Event::Synced`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lag {
    NoQuorum {
        partitions: usize,
        missing: BTreeMap<NodeId, String>,
    },
    /// Scans or reads are unfinished.
    Reading {
        is_loading: bool,
        last_error: Option<String>,
    },
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum {
                partitions,
                missing,
            } => {
                let partitions = plural(*partitions, "partition");
                let missing = names_with_reasons(missing);
                write!(f, "no quorum for {partitions}; missing: {missing}")
            }
            Self::Reading {
                is_loading,
                last_error,
            } => {
                f.write_str(if *is_loading {
                    "the node is still reading the watched keys"
                } else {
                    "the node has fallen behind the changes of the watched keys"
                })?;
                let mut last_error = last_error.iter();
                last_error.try_for_each(|error| write!(f, "; last error: {error}"))
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct WatchLimits {
    pub watchers: usize,
    pub bytes: usize,
    pub read_timeout: Duration,
}

/// The limit that a new watcher would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum WatchRefusal {
    #[error("this node has {0} watchers (limits.watchers); try another node")]
    Watchers(usize),
    #[error(
        "this node watches {PREFIXES_MAX} different prefixes; try another node, or a shorter prefix"
    )]
    Prefixes,
    #[error("the memory for watches is used up (limits.watch_bytes); try another node")]
    Memory,
}

/// Why a replica is scanned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScanReason {
    /// A new cache.
    Load,
    Epoch,
    /// The replica restarted, or its change buffer overflowed.
    Gap,
    /// The reads fell behind the changes.
    Backlog,
}

impl ScanReason {
    pub const ALL: [Self; 4] = [Self::Load, Self::Epoch, Self::Gap, Self::Backlog];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Epoch => "epoch",
            Self::Gap => "gap",
            Self::Backlog => "backlog",
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct WatchStats {
    pub streams: usize,
    pub blocking_reads: usize,
    pub caches: usize,
    pub bytes: usize,
    /// Of the cache that is furthest behind.
    pub age: Duration,
    pub events: u64,
    pub reads: u64,
    pub resets: u64,
    pub scans: BTreeMap<ScanReason, u64>,
}
