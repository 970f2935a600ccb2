//! Measures the clients under deadlines, with many callers of one lock, and with a large live map.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ringmaster_client::Client;
use serde_json::json;
use test_support::{cluster::Cluster, command::endpoints, wait::GENEROUS};
use tokio::time::sleep;

use crate::{
    cases::open,
    driver::{self, ALL, Handle, Language},
};

/// Starts a call every 50 ms for 13 s. Returns how many of the 200 after the third second have met their deadline.
async fn served_in_time(client: &Handle, op: &str, deadline: Duration) -> usize {
    let calls = (0..260).map(async |number| {
        sleep(Duration::from_millis(50 * number)).await;
        let key = format!("{}-{deadline:?}", client.name());
        let reply = client.send(op, json!({"key": key})).within(deadline).await;
        reply.is_ok_and(|reply| reply != "cancelled")
    });
    let served = join_all(calls).await;
    served[60..].iter().filter(|is_served| **is_served).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time"]
async fn long_run_calls_with_a_deadline_succeed_beside_a_hung_node() {
    let mut least = usize::MAX;
    // synchronous calls cannot be cancelled
    for language in [Language::Rust, Language::Asyncio, Language::Node] {
        let (mut cluster, driver) = (Cluster::start(3).await, driver::start(language));
        let mut loads = Vec::new();
        for (op, millis) in [("get", 300), ("get", 800), ("put", 300), ("put", 800)] {
            let client = open(&driver, &endpoints(&cluster), json!({})).await;
            client.ok(op, json!({"key": "first"})).await;
            loads.push((client, op, Duration::from_millis(millis)));
        }
        cluster.nodes[0].pause();
        let counts = loads.iter().map(async |(client, op, deadline)| {
            let served = served_in_time(client, op, *deadline).await;
            eprintln!("{language:?}: {served} of 200 calls of {op} within {deadline:?}");
            served
        });
        least = join_all(counts).await.into_iter().fold(least, usize::min);
    }
    assert!(least >= 198);
}

async fn reserve(client: &Handle) {
    let lock = client.create("lock", json!({"key": "lock", "ttl": 30}));
    let (lock, stock) = (lock.await, json!({"key": "stock"}));
    client.ok("get", stock.clone()).await;
    client.ok("put", stock).await;
    lock.ask("release").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time"]
async fn long_run_callers_of_one_lock_take_little_longer_than_in_sequence() {
    let (cluster, mut most) = (Cluster::start(3).await, 0.0);
    for driver in ALL.map(driver::start) {
        let client = open(&driver, &endpoints(&cluster), json!({})).await;
        let began = Instant::now();
        for _ in 0..200 {
            reserve(&client).await;
        }
        let (in_sequence, began) = (began.elapsed(), Instant::now());
        join_all((0..200).map(|_| reserve(&client))).await;
        let ratio = began.elapsed().div_duration_f64(in_sequence);
        let name = driver.name();
        eprintln!("{name}: 200 callers take {ratio:.2} times their {in_sequence:.1?} in sequence");
        most = ratio.max(most);
    }
    assert!(most <= 1.5);
}

/// The CPU time of a driver for one change below this prefix. That of the Rust driver includes the writer.
async fn cost_of_a_change(driver: &Handle, writer: &Client, prefix: &str) -> f64 {
    let client = open(driver, writer.endpoints(), json!({})).await;
    let map = client.create("live_map", json!({"key": prefix})).await;
    let cpu_time = async || driver.ask("cpu_time").await.as_f64().expect("seconds");
    let before = cpu_time().await;
    for value in 0..500 {
        let key = format!("{prefix}0");
        writer.put(&key, &value).await.expect("written");
        // a node sends the changes of a short time as one
        sleep(Duration::from_millis(10)).await;
    }
    let cost = (cpu_time().await - before) / 500.0;
    map.ask("release").await;
    cost
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time"]
async fn long_run_a_change_costs_a_large_map_little_more_than_a_small_one() {
    let cluster = Cluster::start(1).await;
    let writer = Client::builder(endpoints(&cluster)).retry_for(GENEROUS);
    let writer = writer.build().expect("a client");
    for (prefix, keys) in [("small/", 2_000), ("large/", 20_000)] {
        let entries = (0..keys).map(|number| (format!("{prefix}{number}"), number));
        assert!(writer.put_many(entries).await.iter().all(Result::is_ok));
    }
    let mut most = 0.0;
    for driver in [Language::Rust, Language::Python, Language::Node].map(driver::start) {
        let small = cost_of_a_change(&driver, &writer, "small/").await;
        let ratio = cost_of_a_change(&driver, &writer, "large/").await / small;
        let (name, micros) = (driver.name(), small * 1e6);
        eprintln!("{name}: with 20,000 keys, a change costs {ratio:.2} times its {micros:.0} µs");
        most = ratio.max(most);
    }
    assert!(most <= 2.0);
}
