use std::{cmp::Reverse, collections::BinaryHeap};

use proptest::prelude::*;

use super::*;

fn bounds() -> Bounds {
    Bounds {
        requests: 512,
        bytes: 256 * MIB,
        value_bytes: MIB,
        timeout: Duration::from_secs(5),
    }
}

/// A node with one disk: an operation takes a base time, and bytes go through one after another.
struct Disk {
    base: Duration,
    per_mib: Duration,
    per_operation: Duration,
    free_at: Duration,
}

impl Disk {
    fn ends(&mut self, now: Duration, bytes: usize) -> Duration {
        let begin = self.free_at.max(now);
        let share = bytes as f64 / MIB as f64;
        self.free_at = begin + self.per_mib.mul_f64(share) + self.per_operation;
        self.free_at + self.base
    }
}

#[derive(Debug, Default)]
struct Outcome {
    admitted: Vec<Duration>,
    refused: usize,
}

impl Outcome {
    fn percentile(&mut self, p: usize) -> Duration {
        self.admitted.sort();
        let last = self.admitted.len().saturating_sub(1);
        self.admitted
            .get(last * p / 100)
            .copied()
            .unwrap_or_default()
    }
}

/// Clients that send the next request at once after an answer, and a moment later after a refusal.
fn offered(clients: &[(usize, usize)], disk: &mut Disk, length: Duration) -> Vec<Outcome> {
    let mut controller = Controller::new(bounds());
    let mut outcomes: Vec<Outcome> = clients.iter().map(|_| Outcome::default()).collect();
    // (when, kind, began); an operation that begins has no start time yet
    let mut events = BinaryHeap::new();
    for (kind, (count, _)) in clients.iter().enumerate() {
        for n in 0..*count {
            let at = Duration::from_micros(n as u64 * 37);
            events.push(Reverse((at, kind, None::<Duration>)));
        }
    }
    while let Some(Reverse((now, kind, began))) = events.pop() {
        if now > length {
            break;
        }
        let bytes = clients[kind].1;
        let cost = Cost::of_bytes(bytes);
        if let Some(began) = began {
            let took = now.saturating_sub(began);
            controller.leave(cost, Some(took), now);
            // the controller may adapt during the first second
            if began > Duration::from_secs(1) {
                outcomes[kind].admitted.push(took);
            }
            events.push(Reverse((now + Duration::from_millis(1), kind, None)));
        } else if controller.enter(cost).is_ok() {
            let ends = disk.ends(now, bytes);
            events.push(Reverse((ends, kind, Some(now))));
        } else {
            outcomes[kind].refused += 1;
            events.push(Reverse((now + Duration::from_millis(50), kind, None)));
        }
    }
    outcomes
}

fn slow_disk() -> Disk {
    Disk {
        base: Duration::from_millis(5),
        per_mib: Duration::from_millis(80),
        per_operation: Duration::from_micros(50),
        free_at: Duration::ZERO,
    }
}

#[test]
fn large_values_past_capacity_are_refused_and_the_rest_stays_quick() {
    // 64 at once would take 64 x 80 ms: longer than the deadline of 5 s
    let mut all = offered(&[(64, MIB)], &mut slow_disk(), Duration::from_secs(30));
    let large = &mut all[0];
    assert!(large.refused > 100, "{}", large.refused);
    assert!(
        large.admitted.len() > 200,
        "the disk is kept busy: {}",
        large.admitted.len()
    );
    assert!(
        large.percentile(99) < Duration::from_secs(2),
        "{:?}",
        large.percentile(99)
    );
}

#[test]
fn large_values_give_way_to_small_ones() {
    let alone = offered(&[(8, 100)], &mut slow_disk(), Duration::from_secs(10))[0].percentile(50);
    let mut all = offered(
        &[(8, 100), (64, MIB)],
        &mut slow_disk(),
        Duration::from_secs(30),
    );
    let with_large = all[0].percentile(50);
    assert!(all[1].refused > 100 && all[1].admitted.len() > 100);
    // a disk that takes 80 ms for one value cannot do better than a few of these
    assert!(
        with_large < alone + Duration::from_millis(400),
        "{alone:?} {with_large:?}"
    );
}

#[test]
fn large_values_give_way_long_before_small_ones_are_late() {
    // three at once make a small one wait for 60 ms, far below what counts as late
    let disk = || Disk {
        base: Duration::from_millis(1),
        per_mib: Duration::from_millis(20),
        per_operation: Duration::from_micros(50),
        free_at: Duration::ZERO,
    };
    let crowd = [(6, 100), (64, MIB)];
    let mut all = offered(&crowd, &mut disk(), Duration::from_secs(30));
    let with_large = all[0].percentile(50);
    assert!(with_large < Duration::from_millis(80), "{with_large:?}");
    assert_eq!(all[0].refused, 0, "small operations are not the cause");
    assert!(all[1].admitted.len() > 300, "{}", all[1].admitted.len());
}

#[test]
fn what_fits_is_never_refused_and_limits_grow() {
    let quick = || Disk {
        base: Duration::from_millis(5),
        per_mib: Duration::from_millis(1),
        per_operation: Duration::from_micros(10),
        free_at: Duration::ZERO,
    };
    let all = offered(&[(100, 100)], &mut quick(), Duration::from_secs(5));
    assert_eq!(all[0].refused, 0);
    // above the first limit but within capacity: refusals soon stop
    let all = offered(&[(400, 100)], &mut quick(), Duration::from_secs(30));
    assert!(
        all[0].admitted.len() > 50 * all[0].refused,
        "{}",
        all[0].refused
    );
}

/// The refusals of 21 clients whose operations take 5 ms, apart from `slow` rounds of 400 ms in the middle.
fn refusals_around_slow_syncs(fast_before: usize, slow: usize) -> usize {
    let (mut controller, cost) = (Controller::new(bounds()), Cost::of_bytes(100));
    // a lone request shows how fast the idle node is
    controller.enter(cost).expect("room");
    controller.leave(cost, Some(Duration::from_millis(5)), WINDOW_MAX);
    let (mut now, mut refused) = (WINDOW_MAX * 5, 0);
    for (rounds, ms) in [(fast_before, 5), (slow, 400), (200, 5)] {
        for _ in 0..rounds {
            let admitted = (0..21).filter(|_| controller.enter(cost).is_ok()).count();
            let took = Duration::from_millis(ms);
            now += took;
            for _ in 0..admitted {
                controller.leave(cost, Some(took), now);
            }
            refused += 21 - admitted;
        }
    }
    refused
}

#[test]
fn one_slow_sync_is_no_overload() {
    // as the first round of a burst, and at each position in a window
    for fast_before in 0..50 {
        assert_eq!(refusals_around_slow_syncs(fast_before, 1), 0);
        assert!(refusals_around_slow_syncs(fast_before, 4) > 0);
    }
}

#[test]
fn each_lane_always_admits_one() {
    let tiny = Bounds {
        requests: 4,
        bytes: 1024,
        ..bounds()
    };
    let mut controller = Controller::new(tiny);
    let (small, large) = (Cost::of_bytes(10), Cost::of_bytes(MIB));
    assert_eq!(controller.enter(large), Ok(()));
    assert_eq!(
        controller.enter(large),
        Err(AdmissionRefusal::Large { limit: 1024 })
    );
    for _ in 0..3 {
        assert_eq!(controller.enter(small), Ok(()));
    }
    assert_eq!(
        controller.room(small),
        Err(AdmissionRefusal::Requests { limit: 4 })
    );
    controller.leave(large, None, Duration::ZERO);
    assert_eq!(controller.enter(large), Ok(()));
}

proptest! {
    /// For any operations and durations, limits stay within their bounds, and the use equals the
    /// admitted operations that have not ended.
    #[test]
    fn counts_are_exact_and_limits_bounded(
        steps in prop::collection::vec((any::<bool>(), 0_usize..3_000_000, 0_u64..9_000), 0..400),
    ) {
        let mut controller = Controller::new(bounds());
        let mut inside: Vec<Cost> = Vec::new();
        let mut now = Duration::ZERO;
        for (enter, bytes, ms) in steps {
            now += Duration::from_millis(ms / 20);
            if enter {
                let cost = Cost::of_bytes(bytes);
                let room = controller.room(cost);
                prop_assert_eq!(controller.enter(cost), room);
                if room.is_ok() {
                    inside.push(cost);
                }
            } else if !inside.is_empty() {
                let cost = inside.remove(bytes % inside.len());
                controller.leave(cost, Some(Duration::from_millis(ms)), now);
            }
            let load = controller.load();
            let used = |lane| inside.iter().filter(|c| c.lane == lane).map(|c| c.units).sum();
            prop_assert_eq!(load.requests, inside.len());
            prop_assert_eq!((load.small.0, load.large.0), (used(Lane::Small), used(Lane::Large)));
            prop_assert!((16..=512).contains(&load.small.1), "{:?}", load);
            prop_assert!((MIB..=256 * MIB).contains(&load.large.1), "{:?}", load);
        }
    }
}

#[test]
fn batches_leave_a_quarter_of_the_limit_to_single_operations() {
    let mut controller = Controller::new(Bounds {
        requests: 16,
        bytes: MIB,
        value_bytes: MIB,
        timeout: Duration::from_secs(5),
    });
    let (batch, single) = (Cost::of_batch(256, 0), Cost::of_bytes(1));
    assert_eq!(controller.enter(batch), Ok(()));
    assert!(controller.enter(Cost::of_batch(1, 0)).is_err());
    let admitted = (0..16).filter(|_| controller.enter(single).is_ok());
    assert_eq!(admitted.count(), 4);
    controller.leave(batch, None, Duration::ZERO);
    let admitted = (0..16).filter(|_| controller.enter(single).is_ok());
    assert_eq!(admitted.count(), 12);
}

/// The refusals of clients that take locks in four round trips, after a while with batches, whose keys count singly.
fn refusals_at(distance: Duration, clients: usize, is_known: bool) -> usize {
    let (mut controller, cost) = (Controller::new(bounds()), Cost::of_bytes(0));
    controller.set_distance(distance * u32::from(is_known));
    let (mut now, mut refused) = (Duration::ZERO, 0);
    for round in 0..100 {
        let (count, took) = if round < 50 {
            (8, distance / 4)
        } else {
            (clients, distance * 4)
        };
        let admitted = (0..count)
            .filter(|_| controller.enter(cost).is_ok())
            .count();
        now += took;
        for _ in 0..admitted {
            controller.leave(cost, Some(took), now);
        }
        refused += count - admitted;
    }
    refused
}

#[test]
fn distance_is_no_overload() {
    for (ms, clients) in [(40, 24), (40, 400), (150, 100)] {
        let distance = Duration::from_millis(ms);
        assert!(
            refusals_at(distance, clients, false) > 0,
            "{ms} ms, {clients}"
        );
        assert_eq!(
            refusals_at(distance, clients, true),
            0,
            "{ms} ms, {clients}"
        );
    }
}

#[test]
fn pipelines_leave_the_last_quarter_to_single_operations() {
    let (mut controller, cost) = (Controller::new(bounds()), Cost::of_bytes(0));
    while controller.spare_slots(0) > 0 {
        controller.enter(cost).expect("room");
    }
    assert_eq!(
        (0..100).filter(|_| controller.enter(cost).is_ok()).count(),
        32
    );
}
