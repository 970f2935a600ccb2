//! Records the operations of clients and checks them.

use std::{
    collections::{BTreeMap, HashSet},
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use linearizability::{Action, Operation, Timing, Violation, check};
use ringmaster_shared::id::ClusterId;
use tokio::sync::OnceCell;

use crate::{
    checks::{
        Check, Report,
        cover::Cover,
        ended::FinalState,
        record::{History, Op, OpKind, Outcome},
        run_checks, siblings,
        watches::Watch,
    },
    client::Api,
};

/// The timestamps of a new process begin somewhat ahead of its clock.
const SKEW_OF_A_RESTART: Duration = Duration::from_millis(50);

/// Shared by all clients of a test.
pub struct Recorder {
    began: Instant,
    history: Mutex<History>,
    two_clocks: Mutex<Vec<Range<Duration>>>,
    skew: Mutex<Duration>,
    /// Set after the first response of a node.
    cluster: OnceCell<ClusterId>,
}

/// Number of recorded operations. Tests check that there were enough.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub reads: usize,
    pub writes: usize,
    pub unknown: usize,
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new()
    }
}

impl Recorder {
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            history: Mutex::default(),
            two_clocks: Mutex::default(),
            skew: Mutex::new(SKEW_OF_A_RESTART),
            cluster: OnceCell::new(),
        }
    }

    /// From now on, timestamps may be so far ahead of a clock.
    pub fn allow_skew(&self, skew: Duration) {
        let mut allowed = self.skew.lock().unwrap_or_else(PoisonError::into_inner);
        *allowed = skew.max(*allowed);
    }

    pub fn skew(&self) -> Duration {
        *self.skew.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cluster ID, which is needed to decode contexts; `None` until a node responds.
    pub async fn cluster(&self, api: &Api) -> Option<&ClusterId> {
        let cluster = self.cluster.get_or_try_init(|| async {
            let status = api.status().await.map_err(drop)?;
            ClusterId::new(&status.cluster.cluster_id).map_err(drop)
        });
        cluster.await.ok()
    }

    /// The result of [`Self::cluster`] so far.
    pub fn known_cluster(&self) -> Option<&ClusterId> {
        self.cluster.get()
    }

    /// The current time of the recording.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A time of the recording, by the clock of this machine.
    pub fn wall_time(&self, at: u64) -> SystemTime {
        SystemTime::now() - Duration::from_nanos(self.now() - at)
    }

    pub fn writes(&self) -> Vec<Op> {
        let history = self.history();
        let writes = history.ops.iter().filter(|op| op.write().is_some());
        writes.cloned().collect()
    }

    pub fn add(&self, op: Op) {
        self.history().ops.push(op);
    }

    pub fn add_watch(&self, watch: Watch) {
        self.history().watches.push(watch);
    }

    /// Records that all nodes are dead now.
    pub fn all_killed(&self) {
        let now = self.now();
        self.history().all_killed.push(now);
    }

    /// Records that a clock is wrong while only two nodes may be reachable, so that keys may expire late.
    pub fn two_clocks_begin(&self) {
        self.two_clocks().push(self.began.elapsed()..Duration::MAX);
    }

    /// Records that this ends after `delay`.
    pub fn two_clocks_end(&self, delay: Duration) {
        let end = self.began.elapsed() + delay;
        for time in self.two_clocks().iter_mut() {
            time.end = time.end.min(end);
        }
    }

    pub fn times_of_two_clocks(&self) -> Vec<Range<Duration>> {
        self.two_clocks().clone()
    }

    fn two_clocks(&self) -> MutexGuard<'_, Vec<Range<Duration>>> {
        self.two_clocks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a write to one of these keys was acknowledged.
    pub fn is_written(&self, keys: &[String]) -> bool {
        let history = self.history();
        let acknowledged = |op: &Op| op.write().is_some() && matches!(op.outcome, Outcome::Done(_));
        history
            .ops
            .iter()
            .any(|op| acknowledged(op) && keys.contains(&op.key))
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All keys with operations.
    pub fn keys(&self) -> Vec<String> {
        let history = self.history();
        let keys: HashSet<&String> = history.ops.iter().map(|op| &op.key).collect();
        let mut keys: Vec<String> = keys.into_iter().cloned().collect();
        keys.sort();
        keys
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for op in &self.history().ops {
            match (&op.kind, op.outcome) {
                (OpKind::Read(_), _) => counts.reads += 1,
                (OpKind::Write(_), Outcome::Done(_)) => counts.writes += 1,
                (OpKind::Write(_), Outcome::Unknown) => counts.unknown += 1,
                (OpKind::Write(_), Outcome::Refused) => {}
            }
        }
        counts
    }

    /// Checks that each key is linearizable as a register, and that no write has a superseded
    /// version as a sibling. Returns the number of operations checked for linearizability.
    pub fn verify(&self) -> Result<usize, Violation> {
        let history = self.history();
        let checked = linearizable(&history)?;
        let verdict = siblings::check(&Cover::of(&history), &FinalState::default());
        match verdict.examples.into_iter().next() {
            Some(explanation) => Err(Violation { explanation, at: 0 }),
            None => Ok(checked),
        }
    }

    /// Panics unless [`Self::verify`] passes, on more than this many reads and writes.
    pub fn assert_linearizable(&self, reads: usize, writes: usize) {
        if let Err(violation) = self.verify() {
            panic!("{}", violation.explanation);
        }
        let counts = self.counts();
        eprintln!("{counts:?}");
        assert!(counts.reads > reads && counts.writes > writes, "{counts:?}");
    }

    /// Runs all checks with the final state of the cluster.
    pub fn run_checks(&self, end: &FinalState) -> Report {
        run_checks(&self.history(), end)
    }

    /// Panics unless all checks pass, including linearizability, and each of `needed` examined
    /// something. Returns the number of operations checked for linearizability.
    pub fn must_hold(&self, end: &FinalState, needed: &[Check]) -> usize {
        let counts = self.counts();
        let report = self.run_checks(end);
        let checked = match self.verify() {
            Ok(checked) => checked,
            Err(violation) => panic!("{}\n{counts:?}\n{report}", violation.explanation),
        };
        eprintln!("{counts:?}, {checked} checked for linearizability\n{report}");
        report.must_hold(needed);
        checked
    }
}

/// Checks the keys without deletes, and returns the number of their operations. With deletes, the search
/// is exponential in the overlapping writes, which only the clients of mixed keys limit.
fn linearizable(history: &History) -> Result<usize, Violation> {
    let mut by_key: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    let mut deleted: HashSet<&str> = HashSet::new();
    for op in &history.ops {
        if op.write().is_some_and(|w| w.deletes) {
            deleted.insert(&op.key);
        }
        if let Some(operation) = operation(op) {
            by_key.entry(&op.key).or_default().push(operation);
        }
    }
    let mut checked = 0;
    for (key, operations) in by_key.iter().filter(|(key, _)| !deleted.contains(*key)) {
        checked += operations.len();
        check(operations).map_err(|violation| Violation {
            at: violation.at,
            explanation: format!("key {key}: {}", violation.explanation),
        })?;
    }
    Ok(checked)
}

/// Converts to a register operation; `None` for a rejected write.
fn operation(op: &Op) -> Option<Operation> {
    let action = match &op.kind {
        OpKind::Write(write) if op.outcome != Outcome::Refused => Action::Write(write.id),
        OpKind::Write(_) => return None,
        OpKind::Read(seen) => {
            let winner = seen.values.first().copied();
            Action::Read(winner.filter(|_| seen.found))
        }
    };
    Some(Operation {
        client: format!("client {} at {}", op.client, op.node),
        action,
        called: op.called,
        returned: op.ended(),
        timing: Timing::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::made_up::{put, read};

    #[test]
    fn siblings_must_be_concurrent() {
        for (found, fine) in [(&[][..], true), (&[("a", 1)], false)] {
            let recorder = Recorder::new();
            recorder.add(put(1, 0, 5, "a", 1, &[]));
            recorder.add(put(2, 2, 9, "b", 1, found));
            recorder.add(read(&[2, 1], &[("a", 1), ("b", 1)], 10, 11));
            assert_eq!(recorder.verify().is_ok(), fine, "{found:?}");
        }
    }

    #[test]
    fn deleted_keys_are_not_checked_for_linearizability() {
        let recorder = Recorder::new();
        let of_key = |key: &str, deletes: bool| {
            let mut op = put(recorder.keys().len() as u64 + 1, 0, 5, "a", 1, &[]);
            key.clone_into(&mut op.key);
            if let OpKind::Write(write) = &mut op.kind {
                write.deletes = deletes;
            }
            op
        };
        recorder.add(of_key("deleted", true));
        assert_eq!(linearizable(&recorder.history()).ok(), Some(0));
        recorder.add(of_key("kept", false));
        assert_eq!(linearizable(&recorder.history()).ok(), Some(1));
    }

    #[test]
    fn keys_are_checked_separately() {
        let recorder = Recorder::new();
        recorder.add(put(1, 0, 1, "a", 1, &[]));
        let mut stale = read(&[1], &[("a", 1)], 2, 3);
        "other".clone_into(&mut stale.key);
        recorder.add(stale);
        let explanation = recorder
            .verify()
            .expect_err("a value of another key")
            .explanation;
        assert!(explanation.contains("key other"), "{explanation}");
        let counts = Counts {
            reads: 1,
            writes: 1,
            unknown: 0,
        };
        assert_eq!(recorder.counts(), counts);
        assert_eq!(recorder.keys(), ["k", "other"]);
    }
}
