//! Verifies the checks: in the same scenario, each must pass with correct nodes, and fail with
//! nodes that violate its property on purpose (`RINGD_BREAK`).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use test_support::{
    checks::{Check, Report, ended::FinalState},
    cluster::Cluster,
    history::Recorder,
    observer::{Change, Observer, wait_for_convergence},
    wait::GENEROUS,
};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};

/// Attempts at a scenario in which the violation depends on timing.
const ATTEMPTS: usize = 5;

async fn cluster(broken: Option<&str>) -> Cluster {
    let environment: Vec<(&str, &str)> = broken.iter().map(|w| ("RINGD_BREAK", *w)).collect();
    let mut cluster = Cluster::start_with(3, &environment).await;
    if let Some(word) = broken {
        let log = cluster.nodes[0].log();
        assert!(log.contains("BROKEN ON PURPOSE"), "{word}: {log}");
    }
    cluster.agree().await;
    cluster
}

/// The checks must have found the violation.
fn assert_detected(word: &str, report: &Report, checks: &[Check]) {
    eprintln!("{word}:\n{report}");
    for check in checks {
        assert!(
            report.has_violations(*check),
            "{check} did not detect {word}"
        );
    }
}

const WRITERS: usize = 24;
/// Acknowledged writes before the other nodes are paused.
const WRITES: u32 = 150;
/// More later acknowledgements than requests could be running at the pause.
const EARLY: u32 = 2 * WRITERS as u32;

/// Writes through node 1 while the others are paused, then kills all nodes and deletes the store of
/// node 1. Acknowledged writes must survive on the others.
async fn lose_one_replica(cluster: &mut Cluster, attempt: usize) -> (Arc<Recorder>, FinalState) {
    let recorder = Arc::new(Recorder::new());
    let acknowledged = Arc::new(Semaphore::new(0));
    let mut writers = JoinSet::new();
    let (name, api) = cluster.named_apis().swap_remove(0);
    for client in 0..WRITERS {
        let (recorder, acknowledged) = (recorder.clone(), acknowledged.clone());
        let (name, api) = (name.clone(), api.clone());
        writers.spawn(async move {
            let observer = Observer {
                recorder: &recorder,
                client,
            };
            for n in 0.. {
                let key = format!("copy-{attempt}-{client}-{n}");
                let done = observer.write(&name, &api, &key, Change::Put, None);
                if done.await.is_none() {
                    return;
                }
                acknowledged.add_permits(1);
            }
        });
    }
    let enough = acknowledged.acquire_many(WRITES).await;
    enough.expect("never closed").forget();
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    acknowledged.forget_permits(Semaphore::MAX_PERMITS);
    let refused = async {
        while let Some(ended) = writers.join_next().await {
            ended.expect("the writer does not panic");
        }
    };
    // either all writers fail for lack of a quorum, or the broken nodes acknowledge without one
    let writers_done = async {
        tokio::select! {
            () = refused => {}
            early = acknowledged.acquire_many(EARLY) => early.expect("never closed").forget(),
        }
    };
    timeout(GENEROUS, writers_done)
        .await
        .expect("the writers get responses");
    for node in &mut cluster.nodes {
        node.kill9();
    }
    recorder.all_killed();
    writers.join_all().await;
    cluster.nodes[0].delete_data("store");
    for node in &mut cluster.nodes {
        node.start(&[]);
    }
    cluster.agree().await;
    let keys = recorder.keys();
    let (name, api) = cluster.named_apis().swap_remove(1);
    for key in &keys {
        let client = key.split('-').nth(2).and_then(|c| c.parse().ok());
        let observer = Observer {
            recorder: &recorder,
            client: client.expect("its writer"),
        };
        let read = observer.read(&name, &api, key).await;
        assert!(read.is_some(), "{key} can be read");
    }
    let end = wait_for_convergence(&cluster.named_apis(), &keys, GENEROUS).await;
    (recorder, end)
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_acknowledgements_before_the_quorum_are_detected() {
    let checks = [Check::NothingLost, Check::Sessions, Check::Durability];
    let (recorder, end) = lose_one_replica(&mut cluster(None).await, 0).await;
    recorder.must_hold(&end, &checks);
    // also without the version query, so that a write needs no other node
    let mut broken = cluster(Some("early-ack,version-query")).await;
    for attempt in 0..ATTEMPTS {
        let (recorder, end) = lose_one_replica(&mut broken, attempt).await;
        let report = recorder.run_checks(&end);
        if report.has_violations(Check::NothingLost) || attempt + 1 == ATTEMPTS {
            assert_detected("early-ack", &report, &checks);
            return;
        }
    }
}

const KEYS: usize = 12;

/// Writes through node 3, deletes its data directory, and writes the same keys through it again.
async fn write_before_and_after_data_loss(cluster: &mut Cluster) -> (Recorder, FinalState) {
    let recorder = Recorder::new();
    let observer = Observer {
        recorder: &recorder,
        client: 0,
    };
    let (name, api) = cluster.named_apis().swap_remove(2);
    let (other, reader) = cluster.named_apis().swap_remove(0);
    let keys: Vec<String> = (0..KEYS).map(|n| format!("forget-{n}")).collect();
    for round in 0..2 {
        if round == 1 {
            cluster.nodes[2].kill9();
            cluster.nodes[2].delete_data("");
            let seed = cluster.seed(0);
            cluster.nodes[2].start(&seed);
            cluster.agree().await;
        }
        for key in &keys {
            let done = observer.write(&name, &api, key, Change::Put, None).await;
            assert!(done.is_some(), "{key} is written");
            observer.read(&other, &reader, key).await;
        }
    }
    let end = wait_for_convergence(&cluster.named_apis(), &keys, GENEROUS).await;
    (recorder, end)
}

#[tokio::test]
async fn a_reused_actor_after_data_loss_is_detected() {
    let checks = [Check::NoFalseDominance, Check::DotsAreUnique];
    let (recorder, end) = write_before_and_after_data_loss(&mut cluster(None).await).await;
    recorder.must_hold(&end, &checks);
    let (recorder, end) =
        write_before_and_after_data_loss(&mut cluster(Some("reuse-actor")).await).await;
    assert_detected("reuse-actor", &recorder.run_checks(&end), &checks);
}

/// Node 3 misses writes, and no client reads them.
async fn miss_writes(cluster: &mut Cluster, limit: Duration) -> (Recorder, FinalState) {
    let recorder = Recorder::new();
    let observer = Observer {
        recorder: &recorder,
        client: 0,
    };
    cluster.nodes[2].kill9();
    let (name, api) = cluster.named_apis().swap_remove(0);
    let keys: Vec<String> = (0..KEYS).map(|n| format!("missed-{n}")).collect();
    for key in &keys {
        observer.write(&name, &api, key, Change::Put, None).await;
    }
    cluster.nodes[2].start(&[]);
    cluster.agree().await;
    let end = wait_for_convergence(&cluster.named_apis(), &keys, limit).await;
    (recorder, end)
}

#[tokio::test]
async fn missing_repair_is_detected() {
    let mut correct = cluster(None).await;
    let began = Instant::now();
    let (recorder, end) = miss_writes(&mut correct, GENEROUS).await;
    let took = began.elapsed();
    recorder.must_hold(&end, &[Check::Convergence]);
    // the broken cluster gets twice the time that the correct one needed
    let mut broken = cluster(Some("no-repair,write-back")).await;
    let (recorder, end) = miss_writes(&mut broken, took * 2).await;
    assert_detected(
        "no-repair",
        &recorder.run_checks(&end),
        &[Check::Convergence],
    );
}

/// Writes and deletes with outdated contexts.
async fn use_old_contexts(cluster: &Cluster) -> (Recorder, FinalState) {
    let recorder = Recorder::new();
    let observer = Observer {
        recorder: &recorder,
        client: 0,
    };
    let all = cluster.named_apis();
    let keys: Vec<String> = (0..KEYS).map(|n| format!("stale-{n}")).collect();
    for (n, key) in keys.iter().enumerate() {
        let (name, api) = &all[n % 3];
        let (other, another) = &all[(n + 1) % 3];
        observer.write(name, api, key, Change::Put, None).await;
        let read = observer.read(other, another, key).await;
        let (_, context) = read.expect("readable");
        observer.write(name, api, key, Change::Put, None).await;
        let change = [Change::Put, Change::Delete][n % 2];
        let stale = observer.write(other, another, key, change, context.as_ref());
        assert!(stale.await.is_some(), "{key} is written");
        observer.read(name, api, key).await;
    }
    let end = wait_for_convergence(&all, &keys, GENEROUS).await;
    (recorder, end)
}

#[tokio::test]
async fn ignored_contexts_are_detected() {
    let checks = [Check::StaleContexts, Check::NoFalseDominance];
    let (recorder, end) = use_old_contexts(&cluster(None).await).await;
    recorder.must_hold(&end, &checks);
    let (recorder, end) = use_old_contexts(&cluster(Some("ignore-context")).await).await;
    assert_detected("ignore-context", &recorder.run_checks(&end), &checks);
}

/// Writes sequentially, then concurrently.
async fn write_in_sequence(cluster: &Cluster) -> (Recorder, FinalState) {
    let recorder = Recorder::new();
    let observer = Observer {
        recorder: &recorder,
        client: 0,
    };
    let all = cluster.named_apis();
    let keys: Vec<String> = (0..KEYS).map(|n| format!("after-{n}")).collect();
    let [(a, one), (b, two), (c, three)] = &all[..] else {
        panic!("three nodes");
    };
    for key in &keys {
        for (name, api) in &all {
            observer.write(name, api, key, Change::Put, None).await;
            observer.read(name, api, key).await;
        }
        // concurrent writes through different nodes may create siblings
        tokio::join!(
            observer.write(a, one, key, Change::Put, None),
            observer.write(b, two, key, Change::Put, None),
            observer.write(c, three, key, Change::Put, None),
        );
        observer.read(a, one, key).await;
    }
    let end = wait_for_convergence(&all, &keys, GENEROUS).await;
    (recorder, end)
}

#[tokio::test]
async fn superseded_siblings_are_detected() {
    let checks = [Check::SiblingsAreConcurrent, Check::NoResurrection];
    let (recorder, end) = write_in_sequence(&cluster(None).await).await;
    recorder.must_hold(&end, &checks);
    let (recorder, end) = write_in_sequence(&cluster(Some("keep-superseded")).await).await;
    assert_detected("keep-superseded", &recorder.run_checks(&end), &checks);
}
