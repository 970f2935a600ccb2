//! What clients are promised, judged while a run goes on.
//!
//! A [`History`] keeps every linearization that is still possible, so runs with the same possibilities are one
//! state of the search.
//!
//! It is stricter than linearizability: a failed plain write takes no effect after a write that began [`LIFE`] later.
//! It is also weaker, in one case: see [`Hidden`].

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::version::Record;

use super::{
    client::{elements, visible, write_of},
    scenario::Function,
};

/// Numbers the operations of a scenario from 1; the first value of the key is of write 0.
pub type WriteId = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// The key is one linearizable compare-and-set register.
    Register,
    /// The same with plain writes. These leave siblings, so `If-Match` may fail although the value is unchanged.
    Mixed,
    /// As `Mixed`, and no read is [excused](Hidden).
    Strict,
    /// As `Mixed`, and no sibling has a value once an operation has returned.
    Emptied,
    /// As `Register`, and the fencing tokens grow from each winner to the next.
    Fenced,
    /// Every acknowledged element stays in the set.
    Set,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Requires {
    Nothing,
    Absent,
    Present,
    Version(Option<WriteId>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    Put,
    /// A put that keeps the deadline.
    Update,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Call {
    Read,
    Apply(Function),
    Write {
        requires: Requires,
        effect: Effect,
    },
    Renew {
        requires: Requires,
        deadline: u64,
    },
    /// It has no answer, and only lets values expire.
    Sweep,
}

/// The times of an operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Times {
    /// It must not find a value that is due by this.
    pub now: u64,
    /// Of its coordinator, in milliseconds.
    pub clock: u64,
    /// Of the value that it writes.
    pub deadline: Option<u64>,
}

/// What a history learns about an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Report {
    Called(Call, Times),
    /// The milliseconds of its timestamp.
    Stamped(u64),
    /// Just before it is acknowledged.
    Fence(u64),
    Returned(Outcome),
}

/// The version after an expiry, which no client of a scenario names.
const EXPIRED: WriteId = WriteId::MAX;
/// Milliseconds from the timestamp of a failed plain write until every write hides it.
pub const LIFE: u64 = 5000;
/// No election hides a younger one.
const LIFE_MIN: u64 = 4000;

impl Call {
    fn is_plain(self) -> bool {
        matches!(
            self,
            Self::Write {
                requires: Requires::Nothing,
                effect: Effect::Put | Effect::Delete,
            }
        )
    }

    /// Whether it hides failed writes of any age.
    fn hides_at_once(self) -> bool {
        let delete = Self::Write {
            requires: Requires::Present,
            effect: Effect::Delete,
        };
        self.is_plain() || self == delete || self == Self::Apply(Function::Del)
    }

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
    /// A renewal has taken effect, and is repeated because its coordinator does not know that.
    Repeating,
    Ended(Outcome),
    /// A plain write that can neither take effect nor succeed any more.
    Outlived,
}

/// The excused read: an old failed write is visible while elections run that have not seen it. The winner of one then
/// replaces the state from before that write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Hidden {
    /// Version, value and deadline.
    before: (Option<WriteId>, Option<WriteId>, Option<u64>),
    /// One bit for each.
    elections: u64,
}

/// One order in which the operations so far can have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Linearization {
    version: Option<WriteId>,
    value: Option<WriteId>,
    deadline: Option<u64>,
    /// For [`Promise::Fenced`]: the writes and renewals that have taken effect.
    winners: Vec<WriteId>,
    /// The operations that have not returned, and those with an unknown outcome.
    open: BTreeMap<WriteId, Progress>,
    hidden: Option<Hidden>,
}

impl Linearization {
    fn fits(&self, requires: Requires) -> bool {
        match requires {
            Requires::Nothing => true,
            Requires::Absent => self.value.is_none(),
            Requires::Present => self.value.is_some(),
            Requires::Version(version) => self.version == version,
        }
    }
}

#[derive(Debug, Clone)]
pub struct History {
    promise: Promise,
    calls: BTreeMap<WriteId, Call>,
    times: BTreeMap<WriteId, Times>,
    /// The latest time that any operation has found. No value may expire before its deadline has come by this.
    now: u64,
    /// The latest clock of any coordinator, which may have lifted the rounds of the others.
    clock: u64,
    fences: BTreeMap<WriteId, u64>,
    /// Of plain writes: the timestamp, and whether the write has failed.
    stamps: BTreeMap<WriteId, (u64, bool)>,
    /// For each operation: the failed writes that it hides if it writes.
    outlives: BTreeMap<WriteId, Vec<WriteId>>,
    has_answered: bool,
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
            version: initial.winner().map(|winner| write_of(&winner.dot)),
            value: visible(initial),
            deadline: initial.presence().deadline(),
            winners: Vec::new(),
            open: BTreeMap::new(),
            hidden: None,
        };
        Self {
            promise,
            calls: BTreeMap::new(),
            times: BTreeMap::new(),
            now: 0,
            clock: 0,
            fences: BTreeMap::new(),
            stamps: BTreeMap::new(),
            outlives: BTreeMap::new(),
            has_answered: false,
            possible: [first].into(),
            unknown: BTreeSet::new(),
            unknown_before: BTreeMap::new(),
            acknowledged: 0,
            without_effect: 0,
        }
    }

    pub fn take(&mut self, id: WriteId, report: Report) {
        match report {
            Report::Called(call, times) => self.call(id, call, times),
            Report::Stamped(ms) if self.calls.get(&id).is_some_and(|call| call.is_plain()) => {
                self.stamps.insert(id, (ms, false));
            }
            Report::Stamped(_) => {}
            Report::Fence(fence) => drop(self.fences.insert(id, fence)),
            Report::Returned(outcome) => self.returned(id, outcome),
        }
    }

    fn call(&mut self, id: WriteId, call: Call, times: Times) {
        if self.promise == Promise::Set {
            return;
        }
        self.now = self.now.max(times.now);
        self.clock = self.clock.max(times.clock);
        let mut left: Vec<_> = std::mem::take(&mut self.possible).into_iter().collect();
        if call != Call::Sweep {
            self.calls.insert(id, call);
            self.times.insert(id, times);
            let life = if call.hides_at_once() { 1 } else { LIFE };
            let stamps = self.stamps.iter();
            let old =
                stamps.filter(|(_, (ms, has_failed))| *has_failed && ms + life <= times.clock);
            self.outlives.insert(id, old.map(|(id, _)| *id).collect());
            for order in &mut left {
                order.open.insert(id, Progress::Called);
            }
        }
        if call.condition().is_some() {
            self.unknown_before.insert(id, self.unknown.clone());
        }
        while let Some(order) = left.pop() {
            if self.possible.insert(order.clone()) {
                for id in order.open.keys() {
                    left.extend(self.advance(&order, *id));
                    left.extend(self.renew_unnoticed(&order, *id));
                    left.extend(self.show_briefly(&order, *id));
                    left.extend(self.replace_hidden(&order, *id));
                }
                left.extend(self.expire(&order));
            }
        }
    }

    fn expire(&self, order: &Linearization) -> Option<Linearization> {
        order.deadline.filter(|deadline| *deadline <= self.now)?;
        Some(Linearization {
            version: Some(EXPIRED),
            value: None,
            deadline: None,
            ..order.clone()
        })
    }

    /// The order in which another coordinator has finished this renewal.
    fn renew_unnoticed(&self, order: &Linearization, id: WriteId) -> Option<Linearization> {
        let is_renewal = matches!(self.calls[&id], Call::Renew { .. });
        let mut next = self.advance(order, id).filter(|_| is_renewal)?;
        let progress = next.open.insert(id, Progress::Repeating);
        next.winners.clone_from(&order.winners);
        (progress == Some(Progress::Ended(Outcome::Acknowledged))).then_some(next)
    }

    /// The order in which this write is visible until a running election hides it.
    fn show_briefly(&self, order: &Linearization, id: WriteId) -> Option<Linearization> {
        let is_old = self.times[&id].clock + LIFE_MIN < self.clock;
        if self.promise == Promise::Strict || !self.calls[&id].is_plain() || !is_old {
            return None;
        }
        let is_electing = |(id, progress): &(&WriteId, &Progress)| {
            let call = self.calls[id];
            **progress == Progress::Called && call != Call::Read && !call.is_plain()
        };
        let elections = order.open.iter().filter(is_electing);
        let hidden = order.hidden.unwrap_or(Hidden {
            before: (order.version, order.value, order.deadline),
            elections: elections.map(|(id, _)| 1 << id).sum(),
        });
        let mut next = self.advance(order, id).filter(|_| hidden.elections != 0)?;
        next.open.insert(id, Progress::Outlived);
        next.hidden = Some(hidden);
        Some(next)
    }

    /// The order in which this election wins without having seen the write that is visible.
    fn replace_hidden(&self, order: &Linearization, id: WriteId) -> Option<Linearization> {
        let hidden = order.hidden.filter(|h| h.elections & (1 << id) != 0)?;
        let mut unseen = order.clone();
        (unseen.version, unseen.value, unseen.deadline) = hidden.before;
        self.advance(&unseen, id)
            .filter(|next| next.version == Some(id))
    }

    /// The order in which this operation takes the next step.
    fn advance(&self, order: &Linearization, id: WriteId) -> Option<Linearization> {
        let (mut next, call, times) = (order.clone(), self.calls[&id], self.times[&id]);
        let is_due = order.deadline.is_some_and(|deadline| deadline <= times.now);
        let looks = !call.is_plain();
        let progress = match (call, order.open[&id]) {
            (Call::Sweep, _) | (_, Progress::Ended(_) | Progress::Outlived) => return None,
            (_, Progress::Called | Progress::Repeating) if looks && is_due => return None,
            (Call::Read, _) => Progress::Ended(Outcome::Found(order.value)),
            (Call::Apply(function), _) => {
                match (function, order.value) {
                    (Function::Create, Some(_)) | (Function::Take | Function::Del, None) => {}
                    (Function::Take | Function::Del, Some(_)) => {
                        (next.version, next.value, next.deadline) = (Some(id), None, None);
                    }
                    _ => (next.version, next.value) = (Some(id), Some(id)),
                }
                Progress::Ended(function.outcome(order.value))
            }
            (Call::Renew { requires, deadline }, _)
                if order.fits(requires) && order.deadline.is_some() =>
            {
                next.deadline = order.deadline.max(Some(deadline));
                Progress::Ended(Outcome::Acknowledged)
            }
            (Call::Write { requires, effect }, _) if order.fits(requires) => {
                (next.version, next.value) = (Some(id), (effect != Effect::Delete).then_some(id));
                next.deadline = match effect {
                    Effect::Put => times.deadline,
                    Effect::Update => order.deadline,
                    Effect::Delete => None,
                };
                Progress::Ended(Outcome::Acknowledged)
            }
            (Call::Renew { .. } | Call::Write { .. }, _) => Progress::Ended(Outcome::Refused),
        };
        if self.promise == Promise::Fenced && progress == Progress::Ended(Outcome::Acknowledged) {
            next.winners.push(id);
        }
        if next.version == Some(id) {
            next.hidden = None;
            for old in &self.outlives[&id] {
                if next.open[old] == Progress::Called {
                    next.open.insert(*old, Progress::Outlived);
                }
            }
        }
        next.open.insert(id, progress);
        Some(next)
    }

    pub fn returned(&mut self, id: WriteId, outcome: Outcome) {
        let condition = self.calls.get(&id).and_then(|call| call.condition());
        let shows_nothing = matches!(self.promise, Promise::Mixed | Promise::Strict)
            && matches!(condition, Some(Requires::Version(_)));
        let outcome = match outcome {
            Outcome::Refused if shows_nothing => Outcome::NoEffect,
            outcome => outcome,
        };
        // a write with an unknown outcome takes no effect after a later success, or a refusal of the same write
        for earlier in self.unknown_before.remove(&id).unwrap_or_default() {
            let is_same = self.calls.get(&earlier).and_then(|call| call.condition()) == condition;
            let is_final = outcome == Outcome::Refused && is_same;
            if (outcome == Outcome::Acknowledged || is_final) && self.unknown.remove(&earlier) {
                self.close(earlier, |_| true);
            }
        }
        match outcome {
            Outcome::Unknown => {
                self.stamps.entry(id).and_modify(|stamp| stamp.1 = true);
                return self.unknown.extend(condition.map(|_| id));
            }
            Outcome::Acknowledged => self.acknowledged |= 1 << id,
            Outcome::Refused | Outcome::NoEffect => self.without_effect |= 1 << id,
            Outcome::Found(_) => self.has_answered = self.promise == Promise::Emptied,
        }
        self.close(id, |progress| match outcome {
            Outcome::NoEffect => progress == Progress::Called,
            outcome => progress == Progress::Ended(outcome),
        });
    }

    /// Keeps the orders in which the operation has come as far as `fits` says, and lets it take no further step.
    fn close(&mut self, id: WriteId, fits: impl Fn(Progress) -> bool) {
        self.calls.remove(&id);
        self.times.remove(&id);
        self.stamps.remove(&id);
        self.outlives.remove(&id);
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
        if self.has_answered && !record.is_deleted() {
            return Some("a value stays");
        }
        let values = record.siblings.iter().filter(|s| s.value.is_some());
        if self.promise == Promise::Register && values.count() > 1 {
            return Some("two conditional writes have replaced one version");
        }
        let fences_grow = |order: &Linearization| {
            let fences = order.winners.iter().filter_map(|id| self.fences.get(id));
            fences.is_sorted_by(|earlier, later| earlier < later)
        };
        if !self.possible.iter().any(fences_grow) {
            return Some("a fencing token does not grow");
        }
        let found = (visible(record), record.presence().deadline());
        let is_allowed = self
            .possible
            .iter()
            .any(|order| (order.value, order.deadline) == found);
        (!is_allowed).then_some("a read would not be linearizable")
    }
}

impl Function {
    /// What its client learns if it finds the value of this write.
    pub fn outcome(self, found: Option<WriteId>) -> Outcome {
        Outcome::Found(found.map(|write| if self == Self::Del { 0 } else { write }))
    }
}
