//! What clients notice of the restarts that the console orders.

use std::fs;

use serde_json::{Value, json};
use test_support::{
    binaries::{binaries, install},
    callers::{Caller, Calls, during},
    cluster::Cluster,
    command::{endpoints, succeeds},
    redis::Resp,
    released::LATEST,
    restarts::{KEYS, restarted_with_data},
    wait::{GENEROUS, eventually, same},
};

const ALL: [Caller; 3] = [Caller::Curl, Caller::KeptAlive, Caller::Redis];
const CLEAN: [&str; 5] = ["restart", "--clean", "--yes", "-o", "json"];

async fn restart_under_load(cluster: &Cluster) -> (Calls, Value) {
    let mut report = Value::Null;
    let restart = async { report = succeeds(&endpoints(cluster), &CLEAN).await.json() };
    (during(cluster, &ALL, restart).await, report)
}

fn replaced_processes(cluster: &Cluster) -> Vec<usize> {
    let logs = cluster.nodes.iter().map(test_support::node::Node::log);
    logs.map(|log| log.matches("the store is closed").count())
        .collect()
}

#[tokio::test]
async fn a_clean_restart_fails_no_request_and_keeps_connections() {
    let mut cluster = Cluster::start_with_redis(3).await;
    cluster.seed_keys(KEYS).await;
    for _ in 0..3 {
        let before = cluster.statuses().await;
        // the long polls of a watch wait in every replica's store
        let _watch = cluster.api(0).synced_stream("key=quiet").await;
        let (calls, report) = restart_under_load(&cluster).await;
        assert!(calls.failures.is_empty() && calls.closed == 0, "{calls:#?}");
        assert_eq!(report["writes_refused_ms"], 0, "{report}");
        assert!(
            report["longest_write_wait_ms"].as_u64() > Some(0),
            "{report}"
        );
        restarted_with_data(&mut cluster, &before).await;
    }
    assert_eq!(replaced_processes(&cluster), [0; 3]);
}

/// The control of the test above.
#[tokio::test]
async fn a_task_that_outlives_its_generation_forces_a_new_process() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_BREAK", "old-task");
    cluster.form(1).await;
    let mut report = Value::Null;
    // on a busy machine the console takes the node for lost, so the exit code varies
    let restart = async {
        report = test_support::command::ringmaster(&endpoints(&cluster), &CLEAN)
            .await
            .json();
    };
    let calls = during(&cluster, &ALL, restart).await;
    assert!(!calls.failures.is_empty());
    assert!(
        report["ok"] == false || report["writes_refused_ms"].as_u64() > Some(0),
        "{report}"
    );
    cluster.nodes[0].serves().await;
    assert!(
        cluster.nodes[0]
            .log()
            .contains("a task of the old generation")
    );
    assert_eq!(replaced_processes(&cluster), [1]);
}

#[tokio::test]
async fn limits_scripts_and_locks_survive_a_clean_restart() {
    let cluster = Cluster::start_with_redis(3).await;
    let all = endpoints(&cluster);
    succeeds(&all, &["limit", "add", "--prefix", "flood:", "--rate", "0"]).await;
    let is_blocked = async || {
        for api in cluster.apis() {
            same("status", &api.put("flood:1", &json!(1)).await?.status, &429)?;
        }
        Ok(())
    };
    eventually("all nodes have the limit", GENEROUS, is_blocked).await;
    let mut redis = cluster.redis(0).await;
    let loaded = redis
        .send(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"])
        .await
        .expect("a reply");

    let console = binaries().ringmaster.display().to_string();
    let at = all.join(",");
    let under_lock = [
        "lock", "k", "--", &console, "-e", &at, "restart", "--clean", "--yes",
    ];
    succeeds(&all, &under_lock).await;
    is_blocked().await.expect("still blocked");
    let run = format!("EVALSHA {} 1 n", loaded.text().expect("a digest"));
    assert_eq!(redis.call(&run).await, Resp::Integer(1));
}

#[tokio::test]
async fn the_plan_names_each_reason_for_a_new_process() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_CONFIG", &file.path().display().to_string());
    let program = cluster.install(&binaries().ringd);
    cluster.form(1).await;
    let (all, lock) = (endpoints(&cluster), cluster.data_dir(0).join("store/lock"));
    let configure = |text| fs::write(&file, text).expect("written");
    let restart = async |flags: &[&str], words: &str, replaced: usize| {
        let plan = succeeds(&all, &[&CLEAN[..2], flags].concat()).await.out;
        assert!(plan.contains(words), "{words}: {plan}");
        let report = succeeds(&all, &[&CLEAN, flags].concat()).await.json();
        assert_eq!(report["writes_refused_ms"] == 0, replaced == 0, "{report}");
        assert_eq!(replaced_processes(&cluster), [replaced], "{words}");
    };
    configure("# only a comment");
    restart(&[], "requests wait", 0).await;
    // `deploy` changes these after a machine was replaced, or the number of replicas
    configure("seed_nodes = \"127.0.0.1:1\"\nreplication_factor = 5");
    restart(&[], "requests wait", 0).await;
    configure("[limits]\nrequests = 256");
    restart(&[], "the settings have changed on node-1", 1).await;
    install(&binaries().ringd, &program);
    restart(&[], "the binary has changed on node-1", 2).await;
    fs::remove_file(lock).expect("removed");
    restart(
        &[],
        "the data directory was removed or replaced on node-1",
        3,
    )
    .await;
    restart(&["--processes"], "--processes asks for it", 4).await;
}

#[tokio::test]
async fn a_new_process_refuses_no_connection() {
    let mut cluster = Cluster::empty();
    let program = cluster.install(&binaries().ringd);
    cluster.form(3).await;
    let all = endpoints(&cluster);
    let calls = during(&cluster, &ALL[..2], async {
        succeeds(&all, &["restart", "node-2", "--yes"]).await;
        succeeds(&all, &["wait", "--members", "3"]).await;
        install(&binaries().ringd, &program);
        succeeds(&all, &["restart", "--rolling", "--yes"]).await;
    })
    .await;
    assert!(calls.failures.is_empty(), "{calls:#?}");
    let calls = during(&cluster, &[Caller::Curl], async {
        succeeds(&all, &["restart", "--clean", "--processes", "--yes"]).await;
    })
    .await;
    let has_response = |failure: &String| failure.contains("\"code\"");
    assert!(calls.failures.iter().all(has_response), "{calls:#?}");
}

#[tokio::test]
#[ignore = "needs the latest release"]
async fn a_clean_restart_upgrades_from_the_latest_release_and_rolls_back() {
    let (old, new) = (LATEST.programs().ringd, &binaries().ringd);
    let mut cluster = Cluster::empty();
    cluster.form(2).await;
    let program = cluster.install(&old);
    cluster.add(&cluster.first_seed()).await;
    cluster.agree().await;
    cluster.seed_keys(KEYS).await;
    for next in [new, &old] {
        install(next, &program);
        let before = cluster.statuses().await;
        during(&cluster, &[Caller::Curl], async {
            let done = succeeds(&endpoints(&cluster), &CLEAN[..3]).await;
            assert!(
                done.out.contains("the binary has changed on node-3"),
                "{done:?}"
            );
        })
        .await;
        restarted_with_data(&mut cluster, &before).await;
    }
    assert_eq!(replaced_processes(&cluster), [0, 0, 2]);
}

/// Threads, descriptors and resident KiB of all nodes.
fn resources(cluster: &Cluster) -> [usize; 3] {
    let of_all = |count: &dyn Fn(u32) -> usize| {
        cluster
            .nodes
            .iter()
            .filter_map(test_support::node::Node::pid)
            .map(count)
            .sum()
    };
    let entries = |pid, name| {
        fs::read_dir(format!("/proc/{pid}/{name}"))
            .expect("it runs")
            .count()
    };
    let resident = |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:");
        words.nth(1).expect("a size").parse().expect("a number")
    };
    [
        of_all(&|pid| entries(pid, "task")),
        of_all(&|pid| entries(pid, "fd")),
        of_all(&resident),
    ]
}

#[tokio::test]
#[ignore = "long run"]
async fn long_run_a_hundred_clean_restarts_leak_nothing() {
    let mut cluster = Cluster::empty().with_redis();
    // otherwise half of the resident memory is free, and only cached by the allocator
    cluster.set_env("MIMALLOC_PURGE_DELAY", "0");
    cluster.form(3).await;
    let mut samples = Vec::new();
    // the first ones fill the bounded history of events
    for round in 0..200 {
        let (calls, _) = restart_under_load(&cluster).await;
        assert!(calls.failures.is_empty(), "restart {round}: {calls:#?}");
        samples.push(resources(&cluster));
    }
    assert_eq!(replaced_processes(&cluster), [0; 3]);
    for (n, name) in ["threads", "descriptors", "KiB"].into_iter().enumerate() {
        let least =
            |part: &[[usize; 3]]| part.iter().map(|sample| sample[n]).min().expect("samples");
        let (before, after) = (least(&samples[80..100]), least(&samples[180..]));
        println!("{name}: {before}, then {after}");
        assert!(after <= before * 5 / 4, "{name}: {before}, then {after}");
    }
}
