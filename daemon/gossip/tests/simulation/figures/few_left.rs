//! How soon a node detects that it is cut off, and how soon it is known that many died at once:
//! cases in which hardly any member is left to confirm a suspicion.

use rand::{Rng, seq::index};
use ringmaster_shared::member::MemberStatus;

use super::{
    detection::{Crashes, Figures},
    false_positives::of_one_blocked,
    formed, median_and_99th, table,
};
use crate::{
    GossipConfig,
    simulation::{names::NodeIndex, nodes::Condition},
    swim::suspicion_timeout,
};

/// Longer than any run takes.
const PATIENCE_MS: u64 = 600_000;

/// Milliseconds, one entry for each node that was cut off.
#[derive(Default)]
struct CutOff {
    /// Until it marked more than half of the cluster dead.
    majority: Vec<u64>,
    /// Until it marked all others dead.
    all: Vec<u64>,
}

fn cut_off(seed: u64, n: usize, sum: &mut CutOff) {
    let mut world = formed(seed, n);
    let idx = world.rng.random_range(0..n);
    let pause = world.rng.random_range(0..2_000);
    world.run_for(pause);
    world.noted = Some(Vec::new());
    let (place, start) = (world.nodes[idx].place, world.now);
    world.network.group(place, 1);
    let mut deaths: Vec<u64> = Vec::new();
    while deaths.len() < n - 1 && world.now < start + PATIENCE_MS {
        world.run_for(1_000);
        let noted = world.noted.replace(Vec::new()).unwrap_or_default();
        let own = noted
            .iter()
            .filter(|noted| noted.observer == idx && noted.change.after.1 == MemberStatus::Dead);
        deaths.extend(own.map(|noted| noted.at_ms - start));
    }
    assert_eq!(
        deaths.len(),
        n - 1,
        "seed {seed}: it marks all of them dead"
    );
    sum.majority.push(deaths[n / 2]);
    sum.all.push(deaths[n - 2]);
}

fn cut_off_of(n: usize, worlds: u64) -> CutOff {
    let mut sum = CutOff::default();
    for seed in 0..worlds {
        cut_off(seed, n, &mut sum);
    }
    sum
}

/// Kills `killed` of `n` nodes at once. Returns how long it took until all survivors knew of all.
fn kill(seed: u64, n: usize, killed: usize, figures: &mut Figures) -> u64 {
    let mut world = formed(seed, n);
    let pause = world.rng.random_range(0..2_000);
    world.run_for(pause);
    world.noted = Some(Vec::new());
    let mut watch = Crashes::default();
    for victim in index::sample(&mut world.rng, n, killed) {
        watch.crash(&mut world, victim);
    }
    let up = |w: &NodeIndex| world.nodes[*w].condition == Condition::Up;
    let survivors: Vec<NodeIndex> = (0..n).filter(up).collect();
    let end = world.now + PATIENCE_MS;
    while world.now < end && !watch.all_known(&survivors) {
        world.run_for(500);
        watch.take(&world.noted.replace(Vec::new()).unwrap_or_default());
    }
    let before = figures.all_dead.len();
    watch.figures(&survivors, figures);
    let times = figures.all_dead[before..].iter();
    assert_eq!(times.len(), killed, "seed {seed}: all are detected");
    times.max().copied().unwrap_or(0)
}

fn killed_at_once(n: usize, killed: usize, worlds: u64) -> (Figures, Vec<u64>) {
    let mut figures = Figures::default();
    let last = (0..worlds).map(|seed| kill(seed, n, killed, &mut figures));
    let last = last.collect();
    (figures, last)
}

#[test]
#[ignore = "half a minute; prints two tables of docs/design/benchmarks.md"]
fn manual_run_where_few_are_left() {
    let shortest = |n| {
        let least = suspicion_timeout(&GossipConfig::default(), n);
        format!("{:.1}", least.as_secs_f64())
    };
    let mut rows = Vec::new();
    for (n, worlds) in [(3, 300), (4, 300), (5, 300), (7, 200), (10, 200), (20, 100)] {
        let mut sum = cut_off_of(n, worlds);
        rows.push(vec![
            n.to_string(),
            worlds.to_string(),
            shortest(n),
            median_and_99th(&mut sum.majority),
            median_and_99th(&mut sum.all),
        ]);
    }
    let head = [
        "N",
        "runs",
        "least",
        "majority marked dead",
        "all marked dead",
    ];
    println!(
        "\nOne node is cut off from all, seconds until it knows, median / 99th:\n\n{}",
        table(&head, &rows)
    );
    let mut rows = Vec::new();
    for (n, killed, worlds) in [
        (3, 1, 300),
        (4, 2, 300),
        (5, 3, 300),
        (8, 4, 200),
        (10, 8, 200),
        (16, 8, 100),
    ] {
        let (mut figures, mut last) = killed_at_once(n, killed, worlds);
        rows.push(vec![
            format!("{killed} of {n}"),
            worlds.to_string(),
            shortest(n),
            median_and_99th(&mut figures.first_dead),
            median_and_99th(&mut last),
        ]);
    }
    let head = [
        "killed",
        "runs",
        "least",
        "first marked dead",
        "all dead everywhere",
    ];
    println!(
        "\nSeveral are killed at once, seconds until the others know, median / 99th:\n\n{}",
        table(&head, &rows)
    );
}

/// The price of short suspicions: a blocked member marks as many others dead as one that is cut
/// off, and spreads that when the block ends.
#[test]
#[ignore = "half a minute; prints a table of docs/design/benchmarks.md"]
fn manual_run_false_positives_where_few_are_left() {
    let row = |n: usize| {
        let (at_healthy, at_all) = of_one_blocked(n);
        vec![n.to_string(), format!("{at_healthy} / {at_all}")]
    };
    let rows: Vec<_> = [3, 4, 5, 7, 10, 20].map(row).into();
    println!(
        "\nFalse positives at healthy members / at all, one blocked:\n\n{}",
        table(&["N", "deaths"], &rows)
    );
}

/// What the tables have to keep to, at sizes that take no time.
#[test]
fn small_clusters_detect_failures_soon() {
    for n in [4, 5] {
        let config = GossipConfig::default();
        let least = suspicion_timeout(&config, n).as_millis() as u64;
        let mut sum = cut_off_of(n, 10);
        // each other member is probed once or twice, ever more slowly; then the last suspicion runs
        // for the shortest timeout, without any wait for confirmations
        let others = n as u64 - 1;
        let longest = others.min(u64::from(config.awareness_max)) * 1_000;
        let bound = 2 * others * longest + least;
        let all = super::percentile(&mut sum.all, 99).expect("some");
        assert!(all <= bound, "{n}: {all} ms");
    }
    let (mut figures, mut last) = killed_at_once(4, 2, 20);
    let found = super::percentile(&mut figures.first_suspected, 99).expect("some");
    let all = super::percentile(&mut last, 99).expect("some");
    // the second suspicion gets the shortest timeout, and cuts the first one to it
    assert!(all <= found + 4_000 + 1_000, "{found} and {all} ms");
}
