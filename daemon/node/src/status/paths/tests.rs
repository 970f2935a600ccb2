use std::sync::Arc;

use crate::fixtures::gossip::member_view;
use ringmaster_shared::member::{Lifecycle, MemberStatus};
use test_base::ids::id;

use super::*;

/// Paths with a clock, whose probes end at once.
struct Bench {
    paths: Paths,
    members: Vec<MemberView>,
    now: Instant,
}

impl Bench {
    /// After the first probes of `b` and `c`.
    fn new() -> Self {
        let alive = |name| member_view(name, MemberStatus::Alive, Lifecycle::Serving);
        let mut bench = Self {
            paths: Paths::default(),
            members: vec![alive("b"), alive("c")],
            now: Instant::now(),
        };
        assert_eq!(bench.round(&[], &[]), "bc");
        bench
    }

    /// A second later; returns the members that were probed.
    fn round(&mut self, requests_fail: &[&str], failing: &[&str]) -> String {
        self.now += Duration::from_secs(1);
        let requests_fail = requests_fail.iter().map(|name| id(name)).collect();
        let others: Vec<_> = self.members.iter().collect();
        let due = self.paths.take_due(&others, &requests_fail, self.now);
        for (id, generation) in &due {
            let fails = failing.contains(&id.as_str());
            let result = if fails { Err(blocked()) } else { Ok(()) };
            let now = (self.now, Timestamp::UNIX_EPOCH);
            self.paths.record((id, *generation), result, now);
            self.paths.finished(id, *generation);
        }
        due.iter().map(|(id, _)| id.as_str()).collect()
    }

    fn cause(&self) -> Option<PathFault> {
        let failed = self.paths.failed(&self.members);
        failed.get(&id("b")).map(|failed| failed.failure.cause)
    }
}

fn blocked() -> ProbeFailure {
    ProbeFailure {
        cause: PathFault::Blocked,
        why: "no answer".to_owned(),
        pooled: Pooled::None,
    }
}

#[test]
fn an_idle_node_probes_only_while_it_is_watched() {
    let mut bench = Bench::new();
    let minute = |bench: &mut Bench| (0..60).map(|_| bench.round(&[], &[])).collect::<String>();
    assert_eq!(minute(&mut bench), "");
    bench.paths.watch(bench.now);
    assert_eq!(minute(&mut bench), "bcbc");
}

#[test]
fn a_path_in_trouble_is_probed_until_it_works() {
    let mut bench = Bench::new();
    assert_eq!(bench.round(&["b"], &["b"]), "b");
    assert_eq!(bench.cause(), Some(PathFault::Blocked));
    assert_eq!(bench.round(&[], &["b"]), "b");
    assert_eq!(bench.round(&[], &[]), "b");
    assert_eq!((bench.cause(), &*bench.round(&[], &[])), (None, ""));
}

#[test]
fn only_the_first_success_after_a_failure_is_a_recovery() {
    let mut bench = Bench::new();
    let (generation, now) = (
        bench.members[0].state.generation,
        (bench.now, Timestamp::UNIX_EPOCH),
    );
    let results = [Ok(()), Err(blocked()), Ok(()), Ok(())];
    let recovered = results.map(|result| bench.paths.record((&id("b"), generation), result, now));
    assert_eq!(recovered, [false, false, true, false]);
}

#[test]
fn a_path_that_fails_again_and_again_has_to_work_for_a_while() {
    let mut bench = Bench::new();
    for want in [None, None, Some(PathFault::Intermittent)] {
        bench.round(&["b"], &["b"]);
        bench.round(&[], &[]);
        assert_eq!(bench.cause(), want);
    }
    let rounds = (1..60).find(|_| {
        bench.round(&[], &[]);
        bench.cause().is_none()
    });
    assert_eq!(rounds, Some(HOLD_DOWN.as_secs() - 1));
}

#[test]
fn a_failure_outlasts_an_absence_but_not_the_process() {
    let mut bench = Bench::new();
    bench.round(&["b"], &["b"]);
    Arc::make_mut(&mut bench.members[0].state).status = MemberStatus::Dead;
    assert_eq!(bench.round(&["b"], &[]), "", "gossip has marked it dead");
    let state = Arc::make_mut(&mut bench.members[0].state);
    state.status = MemberStatus::Alive;
    let earlier = state.generation;
    assert_eq!(bench.cause(), Some(PathFault::Blocked));
    Arc::make_mut(&mut bench.members[0].state).generation += 1;
    assert_eq!(bench.cause(), None);
    assert_eq!(bench.round(&[], &[]), "b");
    let now = (bench.now, Timestamp::UNIX_EPOCH);
    bench.paths.record((&id("b"), earlier), Err(blocked()), now);
    assert_eq!(
        bench.cause(),
        None,
        "that probe went to the earlier process"
    );
}

#[test]
fn of_an_absent_member_only_a_refused_certificate_is_noted() {
    let mut bench = Bench::new();
    Arc::make_mut(&mut bench.members[0].state).status = MemberStatus::Stopped;
    for (cause, want) in [
        (PathFault::Tls, Some(PathFault::Tls)),
        (PathFault::Refused, None),
    ] {
        let due = (0..10).find_map(|_| {
            bench.round(&[], &[]);
            bench.paths.take_absent(bench.now)
        });
        assert_eq!(
            (due, bench.paths.take_absent(bench.now)),
            (Some(id("b")), None)
        );
        let failure = ProbeFailure { cause, ..blocked() };
        bench
            .paths
            .record_absent(&id("b"), Err(failure), Timestamp::UNIX_EPOCH);
        assert_eq!(bench.cause(), want);
    }
}

#[test]
fn probes_in_flight_are_bounded_and_not_repeated() {
    let alive = |n| member_view(&format!("n{n}"), MemberStatus::Alive, Lifecycle::Serving);
    let members: Vec<_> = (0..40).map(alive).collect();
    let (others, mut paths) = (Vec::from_iter(&members), Paths::default());
    let first = paths.take_due(&others, &HashSet::new(), Instant::now());
    assert_eq!(first.len(), AT_ONCE);
    assert_eq!(paths.take_due(&others, &HashSet::new(), Instant::now()), []);
}
