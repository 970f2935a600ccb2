//! Data directories are copied to new machines, and the old machines start again.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};
use ringd_base::failpoints::while_broken;
use tokio::time::sleep;

use super::{simulated::Machines, *};

const OLD: [usize; 3] = [0, 1, 2];
/// After this time, every proposer has had its turn.
const ALL_TURNS: Duration = Duration::from_secs(40);

fn run<T>(test: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(test)
}

#[derive(Debug, Clone, Copy)]
struct Case {
    /// So many members move; the others are down meanwhile, and return with the old machines.
    moved: usize,
    commits_addresses: bool,
    /// Epochs that the old side commits before the sides meet.
    old_epochs: usize,
    old_writes: usize,
    restarts: bool,
}

fn cases() -> impl Iterator<Item = Case> {
    (0..48).map(|n| Case {
        moved: 2 + n % 2,
        commits_addresses: n / 2 % 2 == 0,
        old_writes: [1, 6][n / 4 % 2],
        restarts: n / 8 % 2 == 0,
        old_epochs: n / 16,
    })
}

/// Whether a record or a topology gets from one side to the other.
async fn sides_mix(case: Case) -> bool {
    let all = Machines::three().await;
    let mut new = Vec::new();
    for old in 0..case.moved {
        new.push(all.copy(old).await);
    }
    all.start(&new).await;
    all.gossip_among(&new);
    if case.commits_addresses {
        all.until_listed(&new).await;
    }
    assert!((0..3).all(|_| all.write(new[0])));

    all.start(&OLD).await;
    all.gossip_among(&OLD);
    assert!((0..case.old_writes).all(|_| all.write(OLD[0])));
    for epoch in 0..case.old_epochs {
        all.set_zone(OLD[0], &format!("zone-{epoch}"));
        all.until_listed(&OLD).await;
    }
    let both = [&OLD[..], &new].concat();
    if case.restarts {
        all.stop(&both);
        all.start(&both).await;
    }
    all.gossip_among(&both);
    if all.mixed().is_some() {
        return true;
    }
    sleep(ALL_TURNS).await;
    all.gossip_among(&both);

    let addresses = |machine| {
        let ring = all.ring(machine);
        let moved = ring.members[..case.moved].iter();
        moved
            .map(|m| m.address.starts_with("machine"))
            .collect::<Vec<_>>()
    };
    let keeps_its_ring = |side: &[usize], has_moved| {
        let listed = side.iter().flat_map(|machine| addresses(*machine));
        listed.into_iter().all(|is_new| is_new == has_moved)
    };
    let both_serve = all.write(OLD[0]) && all.write(new[0]);
    !(both_serve && keeps_its_ring(&OLD, false) && keeps_its_ring(&new, true))
        || all.mixed().is_some()
}

#[test]
fn diverged_copies_never_mix() {
    for case in cases() {
        assert!(!run(sides_mix(case)), "{case:?}");
    }
}

#[test]
fn without_the_rule_diverged_copies_mix() {
    for case in cases() {
        assert!(while_broken("forks", || run(sides_mix(case))), "{case:?}");
    }
}

/// Starts, stops, copies, partitions, gossip and writes in random order. With `old_machines`, a copied machine may start
/// again. Ends when copies have mixed.
async fn random_schedule(seed: u64, old_machines: bool) -> Machines {
    let (all, mut rng) = (Machines::three().await, StdRng::seed_from_u64(seed));
    let mut machines = OLD.to_vec();
    // forks are certain to be found only within the moves that a history keeps
    let mut moves_left = if old_machines { 3 } else { usize::MAX };
    for _ in 0..150 {
        machines.shuffle(&mut rng);
        let (one, other) = (machines[0], machines[1]);
        let may_move = moves_left > 0 && !all.is_running(one);
        match rng.random_range(0..12) {
            0..=2 if may_move && rng.random_bool(0.7) => {
                moves_left -= 1;
                machines.push(all.copy(one).await);
                if !old_machines {
                    machines.swap_remove(0);
                }
            }
            3 if may_move && !old_machines && !all.is_running(other) => {
                all.swap_addresses(one, other);
            }
            0..=3 if !all.is_running(one) => all.start(&[one]).await,
            4 if all.is_running(one) => all.stop(&[one]),
            5 => all.cut_off(&machines[..rng.random_range(0..3)]),
            6 => sleep(Duration::from_millis(rng.random_range(0..3000))).await,
            7..=9 => all.gossip_among(&[one, other]),
            _ => drop(all.write(one)),
        }
        if all.has_snapshot() || all.mixed().is_some() {
            break;
        }
    }
    machines.retain(|machine| all.is_running(*machine));
    all.stop(&machines);
    all
}

const SEEDS: u64 = 90;

#[test]
fn copies_never_mix_in_random_schedules() {
    let mut diverged = 0;
    for seed in 0..SEEDS {
        let all = run(random_schedule(seed, true));
        assert!(all.has_snapshot() || all.mixed().is_none(), "seed {seed}");
        diverged += usize::from(all.has_diverged());
    }
    assert!(diverged > 0, "no schedule had two copies with writes");
}

#[test]
fn without_the_rule_a_random_schedule_mixes_copies() {
    let mixes = |seed| run(random_schedule(seed, true)).mixed().is_some();
    assert!(while_broken("forks", || (0..SEEDS).any(mixes)));
}

#[test]
fn moves_are_never_refused_while_the_old_machines_stay_off() {
    for seed in 0..SEEDS / 3 {
        let all = run(random_schedule(seed, false));
        assert_eq!(
            (all.refusals(), all.has_diverged()),
            (0, false),
            "seed {seed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_missed_a_rolling_move_learns_of_it_from_any_other() {
    let all = Machines::three().await;
    let (a, b) = (all.copy(0).await, all.copy(1).await);
    all.start(&[a, 1]).await;
    all.until_listed(&[a, 1]).await;
    all.stop(&[a, 1]);
    all.start(&[1, 2]).await;
    all.gossip_among(&[1, 2]);
    all.stop(&[1]);

    all.start(&[0]).await;
    all.gossip_among(&[0, 2]);
    assert!(!all.write(0), "the old machine of `a` is refused");

    // `b` was copied before its last two starts
    all.start(&[a, b]).await;
    all.until_listed(&[2, b, a]).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_moves_there_and_back() {
    let all = Machines::three().await;
    let mut sides = vec![OLD];
    for _ in 0..2 {
        let from = sides[sides.len() - 1];
        let mut to = from;
        for (n, machine) in to.iter_mut().enumerate() {
            *machine = all.copy(from[n]).await;
            if sides.len() == 2 {
                all.swap_addresses(*machine, OLD[n]);
            }
        }
        all.start(&to).await;
        all.until_listed(&to).await;
        assert!(all.write(to[0]));
        all.stop(&to);
        sides.push(to);
    }
    assert_eq!(all.refusals(), 0);

    let (there, back) = (sides[1], sides[2]);
    for side in [back, there] {
        all.start(&side).await;
        all.gossip_among(&side);
        assert!(all.write(side[0]));
    }
    all.gossip_among(&[there, back].concat());
    assert_eq!((all.has_diverged(), all.mixed()), (true, None));
}
