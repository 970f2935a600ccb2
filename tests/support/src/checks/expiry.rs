//! K16 to K20: the promises of `docs/design/expiry.md`, checked with the clock of the clients alone.
//!
//! The checks need quorum requests, values that are never written twice, and at most one wrong clock.
//! A key has its values one after the other: a lock by `If-None-Match`, and a session by one plain write after the first.

mod record;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

pub use self::record::{Action, Event, History, Op, Saw};
use super::{
    Report,
    verdict::{Check, Verdict},
};

/// Deadlines are whole milliseconds of the wall clock, and the history has the monotonic one.
const ROUNDING: Duration = Duration::from_millis(5);
/// How long after its deadline a value may be found.
const LATE_MAX: Duration = Duration::from_secs(1);

pub fn run_checks(history: &History) -> Report {
    let mut early = Verdict::new(Check::NeverEarly);
    let mut late = Verdict::new(Check::NeverLate);
    let mut returns = Verdict::new(Check::GoneForGood);
    let mut fences = Verdict::new(Check::Fences);
    let (watched, deletes) = check_watcher(history);
    let mut by_key: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in history.ops.iter().chain(&deletes) {
        by_key.entry(&op.key).or_default().push(op);
    }
    for ops in by_key.values() {
        let values: Vec<Value> = ops.iter().filter_map(|op| Value::of(op, ops)).collect();
        for value in &values {
            value.check_early(ops, &mut early);
        }
        for op in ops {
            check_late(op, &values, history, &mut late);
            check_returns(op, &values, &mut returns);
        }
        check_fences(ops, &mut fences);
    }
    Report(vec![early, late, returns, fences, watched])
}

/// What the history shows of one written value.
struct Value<'a> {
    id: u64,
    /// Its write and its renewals, with their `ttl`.
    grants: Vec<(&'a Op, Option<Duration>)>,
    /// When a client first knew that a quorum has it.
    stored: Option<Duration>,
    /// When the first delete or overwrite of it was sent.
    replaced: Option<Duration>,
    /// The first answer which shows that it is gone.
    gone: Option<&'a Op>,
}

impl<'a> Value<'a> {
    fn of(write: &'a Op, ops: &[&'a Op]) -> Option<Self> {
        let Action::Write { value: id, ttl } = write.action else {
            return None;
        };
        let ops = || ops.iter().copied();
        let renewals = ops().filter_map(|op| match op.action {
            Action::Renew { value, ttl } if value == id => Some((op, Some(ttl))),
            _ => None,
        });
        let finds = ops().filter(|op| op.saw == Some(Saw::Value(id)));
        let acknowledged = write.is_acknowledged.then_some(write);
        let stored = finds.chain(acknowledged).map(|op| op.returned).min();
        let shows_gone = |op: &&Op| {
            let is_missed = op.misses(id) && stored.is_some_and(|stored| stored < op.called);
            is_missed || op.is_acknowledged && op.replaces(id)
        };
        Some(Self {
            id,
            grants: std::iter::once((write, ttl)).chain(renewals).collect(),
            stored,
            replaced: ops().filter(|op| op.replaces(id)).map(|op| op.called).min(),
            gone: ops().filter(shows_gone).min_by_key(|op| op.returned),
        })
    }

    fn write(&self) -> &'a Op {
        self.grants[0].0
    }

    /// K16, for each answer that lacks the value although no client had begun to replace it.
    fn check_early(&self, ops: &[&Op], verdict: &mut Verdict) {
        let end =
            |(op, ttl): &(&Op, Option<Duration>)| ttl.map_or(Duration::MAX, |t| op.called + t);
        // a write that was found counts also without its acknowledgement
        let renewals = self.grants[1..].iter().filter(|(op, _)| op.is_acknowledged);
        let longest = renewals.max_by_key(|grant| end(grant));
        let longest = longest.filter(|renewal| end(renewal) > end(&self.grants[0]));
        let longest = longest.unwrap_or(&self.grants[0]);
        for op in ops.iter().filter(|op| op.misses(self.id)) {
            let is_stored = self.stored.is_some_and(|stored| stored < op.called);
            if is_stored && self.replaced.is_none_or(|sent| sent > op.returned) {
                let is_early = op.returned + ROUNDING < end(longest);
                verdict
                    .examine(is_early.then(|| format!("{op}\n  within the ttl of {}", longest.0)));
            }
        }
    }

    /// Whether each deadline that the value can have had passed over a second before `op` began.
    fn is_overdue(&self, op: &Op, history: &History) -> bool {
        let may_count =
            |(grant, _): &&(&Op, _)| !std::ptr::eq(*grant, op) && grant.called < op.returned;
        self.grants.iter().filter(may_count).all(|(grant, ttl)| {
            let is_known = grant.is_acknowledged && !history.may_be_late(grant);
            is_known && ttl.is_some_and(|ttl| grant.returned + ttl + LATE_MAX < op.called)
        })
    }
}

/// The values that `op` may have found, or would have found if they were still there.
fn candidates<'a, 'v>(op: &'a Op, values: &'a [Value<'v>]) -> Vec<&'a Value<'v>> {
    let is_meant = |value: &&Value| match op.saw {
        Some(Saw::Value(id)) => value.id == id,
        _ => !std::ptr::eq(value.write(), op) && value.write().called < op.returned,
    };
    values.iter().filter(is_meant).collect()
}

/// K17, for each answer that can only have found an overdue value.
fn check_late(op: &Op, values: &[Value], history: &History, verdict: &mut Verdict) {
    if op.saw.is_none() || history.may_be_late(op) {
        return;
    }
    let meant = candidates(op, values);
    if let Some(last) = meant.last()
        && meant.iter().all(|value| value.is_overdue(op, history))
    {
        let describe = || format!("{op}\n  after the deadline of {}", last.write());
        verdict.examine(op.finds().then(describe));
    }
}

/// K18, for each answer that can only have found a value that a client had seen gone.
fn check_returns(op: &Op, values: &[Value], verdict: &mut Verdict) {
    if op.saw.is_none() {
        return;
    }
    let meant = candidates(op, values);
    let gone = meant
        .iter()
        .map(|value| value.gone.filter(|gone| gone.returned < op.called));
    match gone.collect::<Option<Vec<&Op>>>().as_deref() {
        Some([.., last]) => verdict.examine(op.finds().then(|| format!("{op}\n  after {last}"))),
        Some([]) if op.finds() => verdict.examine(Some(format!("{op}\n  was never written"))),
        _ => {}
    }
}

/// K19. In the order of their numbers, the grants of one holder are consecutive, and none ends before its predecessor began.
fn check_fences(ops: &[&Op], verdict: &mut Verdict) {
    let mut fenced: Vec<&Op> = ops
        .iter()
        .copied()
        .filter(|op| op.fence.is_some())
        .collect();
    fenced.sort_by_key(|op| op.fence);
    let mut former = Vec::new();
    for (at, op) in fenced.iter().enumerate().skip(1) {
        let before = fenced[at - 1];
        let is_new_holder = before.action.value() != op.action.value();
        former.extend(is_new_holder.then(|| before.action.value()));
        let is_same = op.fence == before.fence;
        let later = fenced[..at].iter().find(|lower| lower.called > op.returned);
        let wrong = if is_same && (is_new_holder || before.returned < op.called) {
            Some(format!("{op}\n  has the number of {before}"))
        } else if former.contains(&op.action.value()) {
            Some(format!(
                "{op}\n  has a higher number than its successor {before}"
            ))
        } else {
            later.map(|later| format!("{op}\n  has a higher number than the later {later}"))
        };
        verdict.examine(wrong);
    }
}

/// K20. Also returns each delete of a value as an answer that lacks it, for the other checks.
fn check_watcher(history: &History) -> (Verdict, Vec<Op>) {
    let mut verdict = Verdict::new(Check::WatchedExpiries);
    let mut deletes = Vec::new();
    let mut view: BTreeMap<&str, u64> = BTreeMap::new();
    for (at, event) in &history.events {
        match event {
            Event::Put {
                key,
                value,
                is_repeated,
            } => {
                view.insert(key, *value);
                let describe = || format!("{at:.3?}: {key} = {value} came again without a change");
                verdict.examine(is_repeated.then(describe));
            }
            Event::Delete { key } => deletes.extend(view.remove(key.as_str()).map(|value| Op {
                key: key.clone(),
                node: "the watcher".into(),
                action: Action::Read,
                saw: Some(Saw::Not(value)),
                is_acknowledged: true,
                fence: None,
                called: *at,
                returned: *at,
            })),
        }
    }
    for op in &history.ops {
        if let Action::Write {
            value,
            ttl: Some(_),
        } = op.action
        {
            let stays = view.get(op.key.as_str()) == Some(&value);
            verdict.examine(stays.then(|| format!("the watcher got no delete after {op}")));
        }
    }
    (verdict, deletes)
}
