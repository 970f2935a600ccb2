//! An update is a write whose value is a function of the one that it replaces. Pure.
//!
//! It runs as a conditional write whose condition is that the function changes something. The election applies the
//! function to the record that its promises returned, so it sees renewals too. An update that changes nothing is a
//! quorum read.
//!
//! The updates that wait for one key form a [`Chain`], which is one write.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;
use ringd_base::failpoints::broken;
use ringmaster_shared::version::{Record, Value};

/// The most that an update can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// It deletes, and reports only whether there was a value.
    BareDelete,
    /// It stores no value, so full disks take it.
    Delete,
    Store,
}

/// What a client does to one key.
pub trait Update: fmt::Debug + Send + Sync {
    /// The key's next value. Pure, because each ballot may call it. `now` is in Unix milliseconds.
    fn apply(&self, held: Option<&Value>, now: u64) -> Option<Value>;

    fn scope(&self) -> Scope;

    /// Whether a deadline may count from `now`, which then needs fresh readings of the clocks.
    fn may_set_deadline(&self) -> bool;
}

/// What an update finds in a record: the value of its winner.
pub fn value_of(record: &Record) -> Option<&Value> {
    record.winner()?.value.as_ref()
}

/// Updates that take effect directly after each other. Only the last value is stored.
pub struct Chain {
    updates: Vec<Arc<dyn Update>>,
    pub scope: Scope,
    pub now: u64,
    /// The latest result of [`Self::values`]: the steps of an election mostly find the same value.
    latest: Mutex<Arc<[Option<Value>]>>,
}

impl Chain {
    pub fn new(updates: Vec<Arc<dyn Update>>, now: u64) -> Arc<Self> {
        let latest = Mutex::default();
        let scope = updates.iter().map(|update| update.scope()).max();
        Arc::new(Self {
            scope: scope.unwrap_or(Scope::Store),
            updates,
            now,
            latest,
        })
    }

    /// The value that each update finds, and then the one that the last leaves.
    pub fn values(&self, held: Option<&Value>) -> Arc<[Option<Value>]> {
        let mut latest = self.latest.lock();
        if latest.first().map(Option::as_ref) != Some(held) {
            let mut values = vec![held.cloned()];
            for (at, update) in self.updates.iter().enumerate() {
                values.push(update.apply(values[at].as_ref(), self.now));
            }
            *latest = values.into();
        }
        Arc::clone(&latest)
    }

    pub fn value_after(&self, held: &Record) -> Option<Value> {
        self.values(value_of(held))[self.updates.len()].clone()
    }

    /// A delete also removes the values of siblings that have lost.
    pub fn changes(&self, held: &Record) -> bool {
        let after = self.value_after(held);
        let clears = after.is_none() && self.scope != Scope::Store && !broken("losing-values");
        after.as_ref() != value_of(held) || (clears && !held.is_deleted())
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.updates, self.now)
    }
}

/// Functions cannot be compared, so a chain equals only itself.
impl PartialEq for Chain {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Chain {}
