//! An update is a write whose value is a function of the one that it replaces. Pure.
//!
//! It runs as a conditional write whose condition is that the function changes something. The election applies the
//! function to the record that its promises returned, so it sees renewals too. An update that changes nothing is a
//! quorum read.
//!
//! The updates that wait for one key form a [`Chain`], which is one write.

use super::readings::Time;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use ringd_base::failpoints::broken;
use ringmaster_shared::clock::Now;
use ringmaster_shared::version::{Record, Revision, Value};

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
    /// The key's next value, and whether that counts as written even if it equals the old one. Pure, because each ballot
    /// may call it.
    fn apply(&self, held: Option<&Value>, now: Now) -> (Option<Value>, bool);

    fn scope(&self) -> Scope;

    /// Whether a deadline may count from `now`, which then needs fresh readings of the clocks.
    fn may_set_deadline(&self) -> bool;

    /// The update is skipped unless the key still has this revision.
    fn watched(&self) -> Option<&Revision> {
        None
    }
}

/// What an update finds in a record: the value of its winner.
pub fn value_of(record: &Record) -> Option<&Value> {
    record.winner()?.value.as_ref()
}

/// What a [`Chain`] does with one value.
#[derive(Debug, PartialEq)]
pub struct Evaluation {
    /// Read after the value was found. So its deadline does not count from a later moment.
    pub now: Now,
    /// The value that each update finds, and then the one that the last leaves.
    pub values: Vec<Option<Value>>,
    /// The positions of the updates whose watched revision has passed.
    pub skipped: Vec<usize>,
    /// Of the record, if an update watches it.
    revision: Option<Revision>,
    /// Only a stored write ends the life of a failed one.
    must_store: bool,
}

/// Updates that take effect directly after each other. Only the last value is stored.
pub struct Chain {
    updates: Vec<Arc<dyn Update>>,
    pub scope: Scope,
    /// An estimate, in Unix milliseconds.
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    /// What fresh readings add to that.
    correction: AtomicI64,
    uncertainty_ms: AtomicU64,
    /// The steps of an election mostly find the same value.
    latest: Mutex<Option<Arc<Evaluation>>>,
}

impl Chain {
    pub fn new(
        updates: Vec<Arc<dyn Update>>,
        clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Arc<Self> {
        let scope = updates.iter().map(|update| update.scope()).max();
        Arc::new(Self {
            scope: scope.unwrap_or(Scope::Store),
            updates,
            clock: Box::new(clock),
            correction: AtomicI64::new(0),
            uncertainty_ms: AtomicU64::new(0),
            latest: Mutex::default(),
        })
    }

    pub fn may_set_deadline(&self) -> bool {
        self.updates.iter().any(|update| update.may_set_deadline())
    }

    /// An evaluation by the estimate stays only if that was right, to the millisecond and not early.
    pub fn set_time(
        &self,
        Time {
            earlier,
            later: now,
        }: Time,
    ) {
        self.uncertainty_ms
            .store(now.saturating_sub(earlier), Relaxed);
        let correction = now.cast_signed() - (self.clock)().cast_signed();
        self.correction.store(correction, Relaxed);
        let is_wrong = |known: &mut Arc<Evaluation>| {
            !(now..=now + 1).contains(&known.now.ms) || known.now.earliest() > earlier + 1
        };
        self.latest.lock().take_if(is_wrong);
    }

    pub fn evaluate(&self, held: &Record) -> Arc<Evaluation> {
        let mut latest = self.latest.lock();
        let is_watched = self.updates.iter().any(|update| update.watched().is_some());
        let revision = is_watched.then(|| held.revision());
        latest.take_if(|known| {
            known.values[0].as_ref() != value_of(held) || known.revision != revision
        });
        let evaluation = latest.get_or_insert_with(|| {
            let now = Now {
                ms: (self.clock)().saturating_add_signed(self.correction.load(Relaxed)),
                uncertainty_ms: self.uncertainty_ms.load(Relaxed),
            };
            let mut values = vec![value_of(held).cloned()];
            let (mut must_store, mut is_touched, mut skipped) = (false, false, Vec::new());
            for (at, update) in self.updates.iter().enumerate() {
                let has_passed = |watched| is_touched || Some(watched) != revision.as_ref();
                if update.watched().is_some_and(has_passed) && !broken("watched-revision") {
                    skipped.push(at);
                    values.push(values[at].clone());
                    continue;
                }
                let (value, is_written) = update.apply(values[at].as_ref(), now);
                is_touched |= is_watched && (is_written || value != values[at]);
                values.push(value);
                must_store |= is_written;
            }
            Arc::new(Evaluation {
                now,
                values,
                skipped,
                revision,
                must_store,
            })
        });
        Arc::clone(evaluation)
    }

    pub fn value_after(&self, held: &Record) -> Option<Value> {
        self.evaluate(held).values[self.updates.len()].clone()
    }

    /// A delete also removes the values of siblings that have lost.
    pub fn changes(&self, held: &Record) -> bool {
        let evaluation = self.evaluate(held);
        let after = &evaluation.values[self.updates.len()];
        let clears = after.is_none() && self.scope != Scope::Store && !broken("losing-values");
        evaluation.must_store || after.as_ref() != value_of(held) || (clears && !held.is_deleted())
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.updates.fmt(f)
    }
}

/// Functions cannot be compared, so a chain equals only itself.
impl PartialEq for Chain {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Chain {}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use ringd_base::failpoints::while_broken;

    use super::*;
    use crate::testing::record;

    #[test]
    fn the_time_is_read_again_for_a_value_that_another_write_has_left() {
        let ticks = AtomicU64::new(1);
        let chain = Chain::new(Vec::new(), move || ticks.fetch_add(1, Relaxed));
        let (first, later) = (record("a", 1, 1), record("a", 2, 2));
        let times = [&first, &first, &later].map(|held| chain.evaluate(held).now.ms);
        assert_eq!(times, [1, 1, 2]);
    }

    /// Stores the value that it finds again.
    #[derive(Debug)]
    struct Touch(Option<Revision>);

    impl Update for Touch {
        fn apply(&self, held: Option<&Value>, _: Now) -> (Option<Value>, bool) {
            (held.cloned(), true)
        }

        fn scope(&self) -> Scope {
            Scope::Store
        }

        fn may_set_deadline(&self) -> bool {
            false
        }

        fn watched(&self) -> Option<&Revision> {
            self.0.as_ref()
        }
    }

    #[test]
    fn any_write_of_an_equal_value_skips_a_watching_update() {
        let watched = record("a", 1, 1);
        let mut rewritten = record("b", 1, 2);
        rewritten.siblings[0].value = value_of(&watched).cloned();
        let touch = |watches: bool| Arc::new(Touch(watches.then(|| watched.revision()))) as _;
        let alone = Chain::new(vec![touch(true)], || 0);
        assert_eq!(
            [&watched, &rewritten].map(|held| alone.changes(held)),
            [true, false]
        );
        let together = Chain::new(vec![touch(true), touch(true), touch(false)], || 0);
        assert_eq!(together.evaluate(&watched).skipped, [1]);
        let unguarded = Chain::new(vec![touch(true)], || 0);
        assert!(while_broken("watched-revision", || unguarded.changes(&rewritten)));
    }
}
