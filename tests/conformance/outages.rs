//! Restarts fail no call, and a killed node fails only the calls in flight.

use std::{cell::Cell, time::Duration};

use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{endpoints, succeeds},
    wait::GENEROUS,
};
use tokio::time::{sleep, timeout};

use crate::{
    cases::open,
    driver::{self, ALL, Failure, Handle, Language},
};

/// Milliseconds between the calls of each client. At the slowest pace, a restart closes its idle connection.
const PACES: [u64; 3] = [10, 200, 1200];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_outlasts_restarts_and_a_kill() {
    outlast(&[Language::Rust]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn python_and_node_outlast_restarts_and_a_kill() {
    outlast(&ALL[1..]).await;
}

async fn outlast(languages: &[Language]) {
    let mut cluster = Cluster::start(3).await;
    let nodes = endpoints(&cluster);
    let drivers: Vec<_> = languages.iter().copied().map(driver::start).collect();
    // each node is the first choice of one client
    let mut clients = Vec::new();
    for driver in &drivers {
        for (first, pace) in PACES.into_iter().enumerate() {
            let order = [&nodes[first..], &nodes[..first]].concat();
            let client = open(driver, &order, json!({})).await;
            clients.push((client, pace));
        }
    }
    let mut unread = Vec::new();
    for driver in &drivers {
        let prefix = json!({"key": format!("{:?}-", driver.language)});
        let client = open(driver, &nodes, json!({})).await;
        let watch = client.create("watch", prefix).await;
        while watch.ask("next").await[0] != "synced" {}
        unread.push(watch);
    }
    let is_over = Cell::new(false);
    let load = clients.iter().map(async |(client, pace)| {
        let key = format!("{:?}-{pace}", client.language);
        for number in 1.. {
            let calls = use_key(client, &key, number).await;
            calls.unwrap_or_else(|failure| panic!("{key}: {failure:?}"));
            if is_over.get() {
                break;
            }
            sleep(Duration::from_millis(*pace)).await;
        }
    });
    let restarts = async {
        for kind in ["--clean", "--rolling"] {
            succeeds(&nodes, &["restart", kind, "--yes"]).await;
            cluster.all_agree().await;
        }
        is_over.set(true);
    };
    tokio::join!(join_all(load), restarts);
    for watch in &unread {
        catches_up(watch, &cluster).await;
    }

    let failures = calls_after_a_kill(&mut cluster, &drivers, &nodes).await;
    assert_eq!(failures, []);
}

/// Reads a watch that was not read during the restarts. No key may go back, and all must reach their last value.
async fn catches_up(watch: &Handle, cluster: &Cluster) {
    let keys = PACES.map(|pace| format!("{:?}-{pace}", watch.language));
    let last = cluster.api(0).values(&keys).await.expect("a batch");
    let mut seen: [Option<Value>; 3] = Default::default();
    let order = |value: &Option<Value>| {
        let items = value.as_ref().and_then(Value::as_array);
        items.map(|items| (items[0].as_u64(), items.len()))
    };
    let read = async {
        while seen[..] != last {
            let event = watch.ask("next").await;
            if let Some(index) = keys.iter().position(|key| event[1] == *key) {
                let before = std::mem::replace(&mut seen[index], event.get(2).cloned());
                assert!(
                    order(&seen[index]) >= order(&before),
                    "{event} after {before:?}"
                );
            }
        }
    };
    timeout(GENEROUS, read).await.expect("the last values");
}

async fn use_key(client: &Handle, key: &str, number: u64) -> Result<(), Failure> {
    let put = json!({"key": key, "value": [number]});
    client.call("put", put.clone()).await?;
    assert_eq!(client.call("append", put).await?, 2);
    Ok(())
}

/// Kills the first node while new clients of `nodes` are connected to it, and returns the errors of their next calls.
pub async fn calls_after_a_kill(
    cluster: &mut Cluster,
    drivers: &[Handle],
    nodes: &[String],
) -> Vec<Failure> {
    // with one endpoint, no retry can succeed
    let settings = json!({"retry_for": if nodes.len() > 1 { 60 } else { 0 }});
    let mut clients = Vec::new();
    for driver in drivers {
        let client = open(driver, nodes, settings.clone()).await;
        client.ok("get", json!({"key": "killed"})).await;
        clients.push(client);
    }
    cluster.nodes[0].kill9();
    let failures = join_all(clients.iter().map(async |client| {
        let key = format!("killed-{:?}", client.language);
        if client.language == Language::Rust {
            // a task of hyper notices the closed connection, and a write could overtake it
            client.call("get", json!({"key": key})).await?;
        }
        use_key(client, &key, 0).await
    }));
    failures.await.into_iter().filter_map(Result::err).collect()
}
