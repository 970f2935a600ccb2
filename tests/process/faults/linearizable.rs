//! P2: each key is linearizable through all nodes, under faults. The check detects if one of the
//! two rounds of the protocol is missing.

use test_support::{
    campaign::{Faults, Injected, Plan, run},
    cluster::{Cluster, FAST_DETECTION},
};

/// Maximum campaigns until the violation must be detected.
const ATTEMPTS: u64 = 10;

#[tokio::test]
async fn linearizable_while_nodes_are_killed_and_paused() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let plan = Plan {
        keys: 4,
        writers: 4,
        readers: 6,
        faults: Faults::KillsAndPauses,
        until: Injected {
            kills: 3,
            pauses: 3,
            joins: 0,
        },
        seed: 1,
    };
    let (history, injected) = run(&mut cluster, "fault", plan).await;
    eprintln!("{injected:?}");
    history.assert_linearizable(200, 100);
    assert!(injected.kills > 0 && injected.pauses > 0, "{injected:?}");
    cluster.agree().await;
}

#[tokio::test]
async fn linearizable_while_nodes_join() {
    let mut cluster = Cluster::start(1).await;
    let plan = Plan {
        keys: 20,
        writers: 4,
        readers: 6,
        faults: Faults::Joins,
        until: Injected {
            joins: 4,
            ..Injected::default()
        },
        seed: 2,
    };
    let (history, injected) = run(&mut cluster, "grow", plan).await;
    history.assert_linearizable(200, 100);
    assert!(injected.joins > 1, "{injected:?}");
    cluster.agree().await;
}

/// Many readers on one key and short pauses, which reveal a missing round.
fn short_pauses(seed: u64) -> Plan {
    Plan {
        keys: 1,
        writers: 3,
        readers: 12,
        faults: Faults::Stutter,
        until: Injected {
            pauses: 25,
            ..Injected::default()
        },
        seed,
    }
}

#[tokio::test]
async fn linearizable_during_short_pauses() {
    let mut cluster = Cluster::start(3).await;
    for seed in 0..3 {
        let (history, injected) =
            run(&mut cluster, &format!("pauses-{seed}"), short_pauses(seed)).await;
        if let Err(violation) = history.verify() {
            panic!("{}", violation.explanation);
        }
        assert!(injected.pauses > 0 && history.counts().reads > 100);
    }
}

/// `RINGD_BREAK` skips a round.
async fn assert_detected(skipped: &str) {
    let mut cluster = Cluster::start_with(1, &[("RINGD_BREAK", skipped)]).await;
    // two replicas take each write late, so many reads fall between
    cluster.set_env("RINGD_BREAK", &format!("{skipped},slow-sync"));
    let seed = cluster.seed(0);
    for _ in 0..2 {
        cluster.add(&seed).await;
    }
    cluster.agree().await;
    for seed in 0..ATTEMPTS {
        let (history, _) = run(&mut cluster, &format!("broken-{seed}"), short_pauses(seed)).await;
        if let Err(violation) = history.verify() {
            eprintln!(
                "detected at attempt {}: {}",
                seed + 1,
                violation.explanation
            );
            return;
        }
    }
    panic!("{ATTEMPTS} campaigns did not detect the missing {skipped}");
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_a_missing_write_back_is_detected() {
    assert_detected("write-back").await;
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_a_missing_version_query_is_detected() {
    assert_detected("version-query").await;
}
