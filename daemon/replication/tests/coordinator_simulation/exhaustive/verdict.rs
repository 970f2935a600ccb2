//! What clients are promised, judged while a run goes on.
//!
//! A [`History`] keeps every linearization that is still possible, so runs with the same possibilities are one
//! state of the search.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::version::Record;

use super::client::{elements, visible, write_of};

/// Numbers the operations of a scenario from 1; the first value of the key is of write 0.
pub type WriteId = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// The key is one linearizable compare-and-set register.
    Register,
    /// The same, but a conditional write is a check and a later write, with no other check in between.
    Mixed,
    /// Every acknowledged element stays in the set.
    Set,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Requires {
    Nothing,
    Absent,
    Version(Option<WriteId>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Call {
    Read,
    Write { requires: Requires, deletes: bool },
}

impl Call {
    fn condition(self) -> Option<Requires> {
        match self {
            Self::Write { requires, .. } if requires != Requires::Nothing => Some(requires),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    Acknowledged,
    /// The condition did not hold.
    Refused,
    Found(Option<WriteId>),
    /// An error that says that nothing was stored.
    NoEffect,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Called,
    /// Its condition held; it has not written yet.
    Checked,
    Ended(Outcome),
}

/// One order in which the operations so far can have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Linearization {
    version: Option<WriteId>,
    value: Option<WriteId>,
    /// The operations that have not returned, and those with an unknown outcome.
    open: BTreeMap<WriteId, Progress>,
}

#[derive(Debug, Clone)]
pub struct History {
    promise: Promise,
    calls: BTreeMap<WriteId, Call>,
    possible: BTreeSet<Linearization>,
    /// Conditional writes that have ended with an unknown outcome, and may still take effect.
    unknown: BTreeSet<WriteId>,
    /// For each running conditional write: those of them that had ended when it was called.
    unknown_before: BTreeMap<WriteId, BTreeSet<WriteId>>,
    acknowledged: u64,
    /// Writes whose clients were told that nothing was stored.
    without_effect: u64,
}

impl History {
    pub fn new(promise: Promise, initial: &Record) -> Self {
        let first = Linearization {
            version: visible(initial),
            value: visible(initial),
            open: BTreeMap::new(),
        };
        Self {
            promise,
            calls: BTreeMap::new(),
            possible: [first].into(),
            unknown: BTreeSet::new(),
            unknown_before: BTreeMap::new(),
            acknowledged: 0,
            without_effect: 0,
        }
    }

    pub fn call(&mut self, id: WriteId, call: Call) {
        if self.promise == Promise::Set {
            return;
        }
        self.calls.insert(id, call);
        if call.condition().is_some() {
            self.unknown_before.insert(id, self.unknown.clone());
        }
        let mut left: Vec<_> = std::mem::take(&mut self.possible).into_iter().collect();
        for order in &mut left {
            order.open.insert(id, Progress::Called);
        }
        while let Some(order) = left.pop() {
            if self.possible.insert(order.clone()) {
                left.extend(order.open.keys().filter_map(|id| self.advance(&order, *id)));
            }
        }
    }

    /// The order in which this operation takes the next step.
    fn advance(&self, order: &Linearization, id: WriteId) -> Option<Linearization> {
        let mut next = order.clone();
        let progress = match (self.calls[&id], order.open[&id]) {
            (_, Progress::Ended(_)) => return None,
            (Call::Read, _) => Progress::Ended(Outcome::Found(order.value)),
            (Call::Write { requires, deletes }, progress) => {
                let holds = match requires {
                    Requires::Nothing => true,
                    Requires::Absent => order.value.is_none(),
                    Requires::Version(version) => order.version == version,
                };
                let checks_first = self.promise == Promise::Mixed && requires != Requires::Nothing;
                if progress == Progress::Called && !holds {
                    Progress::Ended(Outcome::Refused)
                } else if progress == Progress::Called && checks_first {
                    let is_alone = order.open.values().all(|p| *p != Progress::Checked);
                    is_alone.then_some(Progress::Checked)?
                } else {
                    (next.version, next.value) = (Some(id), (!deletes).then_some(id));
                    Progress::Ended(Outcome::Acknowledged)
                }
            }
        };
        next.open.insert(id, progress);
        Some(next)
    }

    pub fn returned(&mut self, id: WriteId, outcome: Outcome) {
        let condition = self.calls.get(&id).and_then(|call| call.condition());
        // a write with an unknown outcome takes no effect after a later success, or a refusal of the same write
        for earlier in self.unknown_before.remove(&id).unwrap_or_default() {
            let is_same = self.calls.get(&earlier).and_then(|call| call.condition()) == condition;
            let is_final =
                outcome == Outcome::Refused && is_same && self.promise == Promise::Register;
            if (outcome == Outcome::Acknowledged || is_final) && self.unknown.remove(&earlier) {
                self.close(earlier, |progress| progress != Progress::Checked);
            }
        }
        match outcome {
            Outcome::Unknown => return self.unknown.extend(condition.map(|_| id)),
            Outcome::Acknowledged => self.acknowledged |= 1 << id,
            Outcome::Refused | Outcome::NoEffect => self.without_effect |= 1 << id,
            Outcome::Found(_) => {}
        }
        self.close(id, |progress| match outcome {
            Outcome::NoEffect => progress == Progress::Called,
            outcome => progress == Progress::Ended(outcome),
        });
    }

    /// Keeps the orders in which the operation has come as far as `fits` says, and lets it take no further step.
    fn close(&mut self, id: WriteId, fits: impl Fn(Progress) -> bool) {
        self.calls.remove(&id);
        let closed =
            |mut order: Linearization| order.open.remove(&id).is_none_or(&fits).then_some(order);
        let before = std::mem::take(&mut self.possible);
        self.possible = before.into_iter().filter_map(closed).collect();
    }

    /// The broken promise, if a quorum read would return this record at once.
    pub fn judge(&self, record: &Record) -> Option<&'static str> {
        let mut writes = record.siblings.iter().map(|s| write_of(&s.dot));
        if writes.any(|id| self.without_effect & (1 << id) != 0) {
            return Some("a write that was refused is stored");
        }
        if self.promise == Promise::Set {
            let lost = self.acknowledged & !elements(record);
            return (lost != 0).then_some("an acknowledged element is lost");
        }
        if self.possible.is_empty() {
            return Some("the answers are not linearizable");
        }
        let values = record.siblings.iter().filter(|s| s.value.is_some());
        if self.promise == Promise::Register && values.count() > 1 {
            return Some("two conditional writes have replaced one version");
        }
        let found = visible(record);
        let is_allowed = self.possible.iter().any(|order| order.value == found);
        (!is_allowed).then_some("a read would not be linearizable")
    }
}
