//! K11 to K15: the promises of a watch, checked on the events that watchers recorded.
//!
//! A `delete` has no context. So the checks look for a recorded delete that can explain it.
//! They compare version vectors, and so need a history that is shorter than the grace period of tombstones.

#[cfg(test)]
mod tests;
mod view;

use std::collections::HashMap;

pub use self::view::{Event, Received, Scope, View, Watch};
use super::{
    cover::{Cover, KeyOps, Written},
    dots::unexplained,
    ended::FinalState,
    record::{History, Seen},
    verdict::{Check, Verdict},
};

const NANOS_PER_MS: u64 = 1_000_000;

struct Verdicts {
    order: Verdict,
    values: Verdict,
    quorum: Verdict,
    synced: Verdict,
    end: Verdict,
}

pub fn check(covers: &Cover, history: &History, end: &FinalState) -> [Verdict; 5] {
    let mut verdicts = Verdicts {
        order: Verdict::new(Check::WatchOrder),
        values: Verdict::new(Check::WatchedValues),
        quorum: Verdict::new(Check::WatchedOnQuorum),
        synced: Verdict::new(Check::WatchSynced),
        end: Verdict::new(Check::WatchConverges),
    };
    for watch in &history.watches {
        Replay::new(covers, &watch.scope).run(&watch.events, end, &mut verdicts);
    }
    let v = verdicts;
    [v.order, v.values, v.quorum, v.synced, v.end]
}

/// What a watcher had of a key before its next event.
struct Before<'a> {
    /// Its latest state with a value.
    seen: Seen,
    /// If the key has been absent since: the deletes that can explain that.
    deletes: Option<Vec<&'a Written<'a>>>,
}

/// Goes through the events of one watcher.
struct Replay<'a> {
    covers: &'a Cover<'a>,
    scope: &'a Scope,
    view: View,
    before: HashMap<String, Before<'a>>,
    /// Acknowledged writes that no `synced` has covered yet, the earliest last.
    uncovered: Vec<&'a Written<'a>>,
    node: &'a str,
    requested: u64,
    /// The node sent its next event after this time: an earlier event of the stream had a value whose write began then.
    /// The time of arrival would not do, because a node can be paused before it sends an event that is ready.
    sent_after: u64,
}

impl<'a> Replay<'a> {
    fn new(covers: &'a Cover<'a>, scope: &'a Scope) -> Self {
        let keys = covers.keys.iter().filter(|(key, _)| scope.contains(key));
        let writes = keys.flat_map(|(_, key_ops)| &key_ops.writes);
        let mut uncovered: Vec<_> = writes.filter(|w| w.is_acknowledged()).collect();
        uncovered.sort_by_key(|w| std::cmp::Reverse(w.op.ended()));
        Self {
            covers,
            scope,
            view: View::default(),
            before: HashMap::new(),
            uncovered,
            node: "",
            requested: 0,
            sent_after: 0,
        }
    }

    fn run(mut self, events: &'a [Received], end: &FinalState, verdicts: &mut Verdicts) {
        for Received { at, event } in events {
            for key in self.view.apply(event) {
                self.removed(&key, *at, &mut verdicts.order);
            }
            match event {
                Event::Requested { node } => {
                    (self.node, self.requested, self.sent_after) = (node, *at, *at);
                }
                Event::Put { key, seen } => self.put(key, seen, *at, verdicts),
                Event::Synced { age_ms } => self.synced(*age_ms, *at, &mut verdicts.synced),
                Event::Reset | Event::Delete { .. } => {}
            }
        }
        for difference in self.view.differences(self.scope, end) {
            let violation =
                difference.map(|what| format!("{} at {}: {what}", self.scope, self.node));
            verdicts.end.examine(violation);
        }
    }

    fn describe(&self, at: u64, what: &str) -> String {
        let ms = |nanos: u64| nanos as f64 / NANOS_PER_MS as f64;
        let (scope, node, requested) = (self.scope, self.node, ms(self.requested));
        format!(
            "{:.3} ms, {scope} at {node} since {requested:.3} ms: {what}",
            ms(at)
        )
    }

    /// The deletes of the key that had begun at this time.
    fn deletes(&self, key: &str, at: u64) -> impl Iterator<Item = &'a Written<'a>> + use<'a> {
        let writes = self.covers.keys.get(key).map_or(&[][..], |ops| &ops.writes);
        writes
            .iter()
            .filter(move |w| w.write.deletes && w.op.called < at)
    }

    fn put(&mut self, key: &str, seen: &Seen, at: u64, verdicts: &mut Verdicts) {
        let none = KeyOps::default();
        let key_ops = self.covers.keys.get(key).unwrap_or(&none);
        let writes = seen.values.iter().filter_map(|id| key_ops.by_id(*id));
        let begun = writes.map(|w| w.op.called).max().unwrap_or(0);
        self.sent_after = self.sent_after.max(begun);
        let wrong = if !self.scope.contains(key) {
            Some(format!("{key} is not watched"))
        } else if begun > at {
            Some(format!("{key}: {:?} came before its write", seen.values))
        } else {
            unexplained(key, key_ops, seen)
        };
        let wrong = wrong.map(|what| self.describe(at, &what));
        verdicts.values.examine(wrong);

        if let Some((op, read)) = key_ops.reads_after(at).first() {
            let is_older = !read.clock.dominates(&seen.clock);
            let what = || {
                format!(
                    "got {:?}, which this later read lacks:\n  {op}",
                    seen.values
                )
            };
            let wrong = is_older.then(|| self.describe(at, &what()));
            verdicts.quorum.examine(wrong);
        }

        let now = Before {
            seen: seen.clone(),
            deletes: None,
        };
        if let Some(before) = self.before.insert(key.to_owned(), now) {
            let wrong =
                older(&before, seen).map(|what| self.describe(at, &format!("{key}: {what}")));
            verdicts.order.examine(wrong);
        }
    }

    /// The key had a value, and is absent from this time on.
    fn removed(&mut self, key: &str, at: u64, verdict: &mut Verdict) {
        let (begun, key_ops) = (self.deletes(key, at), self.covers.keys.get(key));
        let (Some(before), Some(key_ops)) = (self.before.get_mut(key), key_ops) else {
            return;
        };
        let may_win = |delete: &&Written| !is_superseded_in(&before.seen, delete, key_ops);
        let deletes: Vec<_> = begun.filter(may_win).collect();
        let values = &before.seen.values;
        let what = format!("{key}: absent after {values:?}, without a newer delete");
        let is_wrong = deletes.is_empty();
        before.deletes = (!is_wrong).then_some(deletes);
        verdict.examine(is_wrong.then(|| self.describe(at, &what)));
    }

    /// Examines each write once, at the first `synced` that promises it. K11 shows that it stays.
    fn synced(&mut self, age_ms: u64, at: u64, verdict: &mut Verdict) {
        // the age is rounded
        let age = (age_ms + 1).saturating_mul(NANOS_PER_MS);
        let promised = self.requested.max(self.sent_after.saturating_sub(age));
        while let Some(write) = self.uncovered.pop_if(|w| w.op.ended() < Some(promised)) {
            let key = &write.op.key;
            let seen = self.view.get(key);
            let has_it = match (seen, write.dot()) {
                (Some(seen), Some(dot)) => seen.clock.covers(dot),
                (Some(seen), None) => {
                    let successor = self.covers.keys[key.as_str()].first_successor(write, None);
                    write.is_shown_by(seen) || successor.is_some_and(|by| by.op.called < at)
                }
                (None, _) => self
                    .deletes(key, at)
                    .any(|delete| !supersedes(write, delete)),
            };
            verdict.examine((!has_it).then(|| {
                let values = seen.map(|seen| &seen.values);
                let what = format!("synced, {age_ms} ms old, with {values:?} and without:");
                format!("{}\n  {}", self.describe(at, &what), write.op)
            }));
        }
    }
}

fn supersedes(by: &Written, gone: &Written) -> bool {
    by.may_cover(gone) && by.must_cover(gone)
}

/// Whether the delete was superseded in this state, so that no later state can be absent because of it.
fn is_superseded_in(seen: &Seen, delete: &Written, key_ops: &KeyOps) -> bool {
    // a tombstone among the siblings wins once the values beside it are superseded
    if seen.tombstones > 0 {
        return false;
    }
    let mut values = seen.values.iter().filter_map(|id| key_ops.by_id(*id));
    match delete.dot() {
        Some(dot) => seen.clock.covers(dot),
        None => values.any(|value| supersedes(value, delete)),
    }
}

/// Describes how `now` is older than what the watcher had, if it is.
fn older(before: &Before, now: &Seen) -> Option<String> {
    let (was, is) = (&before.seen.values, &now.values);
    if !now.clock.dominates(&before.seen.clock) {
        return Some(format!("{is:?} after the newer {was:?}"));
    }
    let is_known = |delete: &&Written| delete.dot().is_none_or(|dot| now.clock.covers(dot));
    let follows = before.deletes.as_ref()?.iter().any(is_known) && now.clock != before.seen.clock;
    (!follows).then(|| format!("{is:?} is older than the delete that followed {was:?}"))
}
