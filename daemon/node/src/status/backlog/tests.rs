use test_base::ids::id;

use super::*;

const GRACE_S: u64 = 600;

fn idle() -> Work {
    Work {
        grace: Duration::from_secs(GRACE_S),
        alive: [id("a"), id("b")].into(),
        ..Work::default()
    }
}

/// Samples every two seconds; returns each stalled backlog with its second.
fn run(seconds: u64, mut change: impl FnMut(u64, &mut Work)) -> Vec<(u64, StalledBacklog)> {
    let (mut backlogs, mut work, began) = (Backlogs::default(), idle(), Instant::now());
    let mut stalled = Vec::new();
    for second in (0..=seconds).step_by(2) {
        change(second, &mut work);
        backlogs.observe(began + Duration::from_secs(second), &work);
        stalled.extend(backlogs.stalled().into_iter().map(|b| (second, b)));
    }
    stalled
}

/// The seconds in which hints with these counts are stalled.
fn hints(seconds: u64, count: fn(u64) -> u64) -> Vec<u64> {
    let stalled = run(seconds, |s, work| work.hints = [(id("b"), count(s))].into());
    stalled.into_iter().map(|(second, _)| second).collect()
}

#[test]
fn hints_are_stalled_until_they_shrink() {
    assert_eq!(hints(24, |_| 1), [20, 22, 24]);
    assert_eq!(
        hints(60, |s| if s < 24 { 50 + s } else { 80 - s }),
        [20, 22]
    );
    let stalled = run(20, |s, work| work.hints = [(id("b"), 5 + s)].into());
    let want = StalledBacklog {
        kind: BacklogKind::Hints,
        node_id: Some(id("b")),
        count: 25,
        was: 5,
        seconds: 20,
    };
    assert_eq!(stalled, [(20, want)]);
}

#[test]
fn hints_that_are_delivered_are_not_stalled() {
    assert!(hints(90, |s| if s == 0 { 1 } else { 9_000 - s }).is_empty());
    assert!(hints(90, |s| s % 16).is_empty());
}

#[test]
fn the_time_in_which_a_member_is_down_does_not_count() {
    let stalled = run(120, |second, work| {
        work.hints = [(id("c"), 7)].into();
        if second == 100 {
            work.alive.insert(id("c"));
        }
    });
    assert_eq!(stalled[0].0, 120);
}

#[test]
fn a_pause_of_this_process_does_not_count() {
    let (mut backlogs, mut work, began) = (Backlogs::default(), idle(), Instant::now());
    work.hints.insert(id("b"), 7);
    backlogs.observe(began, &work);
    backlogs.observe(began + Duration::from_secs(3_600), &work);
    assert_eq!(backlogs.stalled(), []);
}

#[test]
fn dirty_partitions_wait_for_anti_entropy_and_for_ring_changes() {
    let stalled = run(400, |second, work| {
        work.dirty = [(id("b"), 3)].into();
        work.is_ring_changing = second < 100;
    });
    assert_eq!(stalled[0].0, 400);
    assert_eq!(stalled[0].1.kind, BacklogKind::DirtyPartitions);
}

/// Deletes at these rates a second, and a collector that has time for `BATCH` tombstones in each grace period and
/// drops them in the next.
fn deleting(rate: fn(u64) -> u64, is_member_missing: bool) -> Vec<(u64, StalledBacklog)> {
    const BATCH: u64 = 60_000;
    let (mut deleted, mut old, mut taken) = (0, 0, 0);
    run(20 * GRACE_S, |second, work| {
        deleted += 2 * rate(second);
        if second % (GRACE_S + 10) == 0 {
            work.collected += taken;
            taken = BATCH.min(old - work.collected);
            work.is_collector_behind = taken == BATCH;
            old = deleted;
        }
        work.tombstones = deleted - work.collected;
        work.is_member_missing = is_member_missing;
    })
}

#[test]
fn tombstones_are_stalled_while_deletes_outrun_the_collector() {
    let stalled = deleting(|_| 250, false);
    let (first, backlog) = &stalled[0];
    assert!((4 * GRACE_S..5 * GRACE_S).contains(first), "{first}");
    assert_eq!(backlog.kind, BacklogKind::Tombstones);
    assert!(backlog.count <= 250 * (first - GRACE_S), "only due ones");
    let all = (20 * GRACE_S - first) / 2 + 1;
    assert_eq!(stalled.len() as u64, all, "without interruption");
    assert_eq!(deleting(|_| 250, true), [], "another finding says why");
}

#[test]
fn tombstones_that_the_collector_keeps_up_with_are_no_backlog() {
    assert_eq!(deleting(|_| 80, false), []);
    assert_eq!(deleting(|s| s / 200, false), [], "a load that rises");
    let burst = |s| if s < GRACE_S / 2 { 5_000 } else { 10 };
    assert_eq!(deleting(burst, false), []);
}
