//! K21 to K23: a key is one linearizable register with expiry, whichever kinds of requests meet on it.
//!
//! A failed plain write takes no effect after a write that began [`LIFE`] later.
//!
//! The checks use no version vectors, so they hold across tombstone GC and cluster merges. They need quorum
//! requests, values that are never written twice, and at most one wrong clock.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};

use linearizability::{
    Action, Bounded, Effect, Expect, Life, Operation, Order, Step, Timing, check_with_life,
};

use super::{
    Report,
    verdict::{Check, Verdict},
    watches::{Event, Received, View, Watch},
};

/// The sequence of the writes with a fencing token. Those of the watchers follow.
const FENCES: usize = 0;
const NANOS_PER_MS: u64 = 1_000_000;
/// After a restart, cutoffs are up to 2.5 s ahead of their 4 s.
pub const LIFE: Life = Life {
    shortest: 1500 * NANOS_PER_MS,
    longest: 5000 * NANOS_PER_MS,
};

#[derive(Debug, Clone, Default)]
pub struct History {
    pub keys: BTreeMap<String, Vec<Op>>,
    pub watches: Vec<Watch>,
}

/// A request that showed the state of its key, or may have changed it. Times are as in [`Operation`].
#[derive(Debug, Clone)]
pub struct Op {
    pub client: String,
    pub step: Step,
    pub called: u64,
    pub returned: Option<u64>,
    pub timing: Timing,
    /// It is an acknowledged conditional write.
    pub needs_fence: bool,
    /// Not that of a renewal, which may repeat.
    pub fence: Option<u64>,
}

impl Op {
    fn operation(&self, order: Option<Order>) -> Operation {
        Operation {
            client: self.client.clone(),
            action: Action::Step(Step {
                order: order.or(self.step.order),
                ..self.step
            }),
            timing: self.timing,
            called: self.called,
            returned: self.returned,
        }
    }

    fn fenced(&self) -> Operation {
        let sequence = FENCES;
        self.operation(self.fence.map(|position| Order { sequence, position }))
    }
}

/// A key counts as one violation. K22 and K23 examine only the keys that pass K21.
pub fn run_checks(history: &History) -> Report {
    let mut requests = Verdict::new(Check::MixedRequests);
    let mut fences = Verdict::new(Check::MixedFences);
    let mut watches = Verdict::new(Check::MixedWatches);
    // K21 has their violations
    let mut failed = Verdict::new(Check::OutlivedWrites);
    let mut excuses = Verdict::new(Check::ExcusedReads);
    let mut reads = watched_reads(history);
    for (key, ops) in &history.keys {
        let check = |operations: &[Operation]| {
            check_with_life(operations, LIFE)
                .map_err(|violation| format!("key {key}: {}", violation.explanation))
        };
        let events = reads.remove(key.as_str()).unwrap_or_default();
        let mut operations: Vec<_> = ops.iter().map(|op| op.operation(None)).collect();
        let checked = check(&operations);
        requests.examine_together(ops.len(), checked.clone().err());
        let Ok(Bounded { outlived, excused }) = checked else {
            continue;
        };
        failed.examine_together(outlived, None);
        excuses.examine_together(excused, None);

        let with_tokens: Vec<_> = ops.iter().map(Op::fenced).collect();
        let wrong = missing_or_repeated_fence(key, ops).or_else(|| check(&with_tokens).err());
        fences.examine_together(ops.iter().filter(|op| op.fence.is_some()).count(), wrong);

        let count = events.len();
        operations.extend(events);
        watches.examine_together(count, check(&operations).err());
    }
    for key in reads.keys() {
        watches.examine(Some(format!("a watcher got {key}, which no client wrote")));
    }
    Report(vec![requests, failed, excuses, fences, watches])
}

fn missing_or_repeated_fence(key: &str, ops: &[Op]) -> Option<String> {
    let mut seen = HashSet::new();
    let wrong = ops
        .iter()
        .find(|op| op.fence.map_or(op.needs_fence, |fence| !seen.insert(fence)))?;
    Some(format!(
        "key {key}: no fencing token of its own:\n  {}",
        wrong.fenced()
    ))
}

/// The events of all watchers as reads, by key.
fn watched_reads(history: &History) -> HashMap<String, Vec<Operation>> {
    let ops = history.keys.values().flatten();
    let written: HashMap<u64, u64> = ops
        .filter_map(|op| Some((op.step.effect.value()?, op.called)))
        .collect();
    let mut reads: HashMap<String, Vec<Operation>> = HashMap::new();
    for (watch, sequence) in history.watches.iter().zip(FENCES + 1..) {
        let mut replay = Replay {
            sequence,
            keys: HashMap::new(),
            synced: None,
            reads: &mut reads,
        };
        replay.run(&watch.events, &written);
        for key in history.keys.keys().filter(|key| watch.scope.contains(key)) {
            replay.confirm(key);
        }
    }
    reads
}

/// Turns the events of one watcher into a sequence of reads.
struct Replay<'a> {
    sequence: usize,
    keys: HashMap<String, Known>,
    /// The latest one.
    synced: Option<Synced>,
    reads: &'a mut HashMap<String, Vec<Operation>>,
}

/// What a watcher has of a key.
#[derive(Clone, Copy, Default)]
struct Known {
    value: Option<u64>,
    /// The number of the event that brought it.
    event: usize,
    /// The watcher's next read of the key takes effect after this time.
    since: u64,
}

#[derive(Clone, Copy)]
struct Synced {
    event: usize,
    /// The watcher has each write that was acknowledged before this time.
    promised: u64,
    at: u64,
}

impl Replay<'_> {
    /// `written` has the time at which the write of each value began.
    fn run(&mut self, events: &[Received], written: &HashMap<u64, u64>) {
        let mut view = View::default();
        // a node can be paused before it sends an event, so only its contents show how recent it is
        let (mut requested, mut sent_after) = (0, 0);
        for (number, Received { at, event }) in events.iter().enumerate() {
            for key in view.apply(event) {
                self.receive(&key, None, number, (0, *at));
            }
            match event {
                Event::Requested { .. } => (requested, sent_after) = (*at, *at),
                Event::Put { key, seen } => {
                    let value = seen.values[0];
                    let begun = written.get(&value).map_or(0, |begun| *begun.min(at));
                    sent_after = sent_after.max(begun);
                    self.receive(key, Some(value), number, (begun, *at));
                }
                Event::Synced { age_ms } => {
                    // the age is rounded
                    let age = (age_ms + 1).saturating_mul(NANOS_PER_MS);
                    self.synced = Some(Synced {
                        event: number,
                        promised: requested.max(sent_after.saturating_sub(age)),
                        at: *at,
                    });
                }
                Event::Reset | Event::Delete { .. } => {}
            }
        }
    }

    fn receive(&mut self, key: &str, value: Option<u64>, event: usize, times: (u64, u64)) {
        if self.keys.get(key).is_some_and(|known| known.value == value) {
            return;
        }
        self.confirm(key);
        let known = self.keys.entry(key.to_owned()).or_default();
        (known.value, known.event) = (value, event);
        self.read(key, "event", times);
    }

    /// Adds the read that the latest `synced` promised, if the watcher already had its current value then.
    fn confirm(&mut self, key: &str) {
        let event = self.keys.get(key).map_or(0, |known| known.event);
        if let Some(synced) = self.synced.filter(|synced| synced.event >= event) {
            self.read(key, "synced", (synced.promised, synced.at));
        }
    }

    fn read(&mut self, key: &str, cause: &str, (called, returned): (u64, u64)) {
        let known = self.keys.entry(key.to_owned()).or_default();
        // the sequence implies it, and a short interval keeps the search small
        known.since = known.since.max(called);
        let reads = self.reads.entry(key.to_owned()).or_default();
        let order = Some(Order {
            sequence: self.sequence,
            position: reads.len() as u64,
        });
        let step = Step::new(Expect::exactly(known.value), Effect::None);
        reads.push(Operation {
            client: format!("{cause} of watcher {}", self.sequence),
            action: Action::Step(Step { order, ..step }),
            called: known.since,
            returned: Some(returned),
            timing: Timing::default(),
        });
    }
}
