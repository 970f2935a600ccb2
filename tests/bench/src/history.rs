//! What key history costs: the rate of covered writes, queries of full journals, and large reverts.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::Value;
use test_support::{cluster::Cluster, process};
use tokio::time::sleep;

use crate::{
    client::{Client, Operation},
    keys,
    load::{Figures, Load, memory_mb},
    ringd::{self, NODES},
    workload::Kind,
};

const ROUNDS: usize = 8;
const ROUND: Duration = Duration::from_secs(2);
const REVERTS: [u64; 2] = [10_000, 100_000];
/// Keys between two looks at the size of the journals.
const FILL_STEP: u64 = 32_768;
const BUSY_KEYS: u64 = 50;
const BUSY_BYTES: &str = "640MiB";

async fn cluster(ringd: &Path, prefix: &str) -> Cluster {
    form(Cluster::empty(), ringd, prefix).await
}

async fn is_full(cluster: &Cluster) -> bool {
    let statuses = cluster.statuses().await;
    statuses
        .iter()
        .all(|status| status.storage.journals[0].full)
}

async fn form(mut cluster: Cluster, ringd: &Path, prefix: &str) -> Cluster {
    cluster.set_program(ringd);
    cluster.set_env("RINGD_HISTORY_PREFIXES", prefix);
    cluster.form(NODES).await;
    cluster
}

pub async fn run(ringd: &Path, value_bytes: usize) -> anyhow::Result<()> {
    rates(ringd, value_bytes).await?;
    query(ringd, value_bytes).await?;
    busy_keys(ringd, value_bytes).await?;
    let (changed, small, large) = (
        revert(ringd, REVERTS[0], value_bytes, false).await?,
        revert(ringd, REVERTS[0], value_bytes, true).await?,
        revert(ringd, REVERTS[1], value_bytes, true).await?,
    );
    println!(
        "deleted keys return at {:.2} times the rate of changed ones",
        changed.0 / small.0
    );
    println!(
        "the larger revert takes {:.1} times as long, and {:.2} times the memory",
        large.0 / small.0,
        large.1 / small.1
    );
    Ok(())
}

/// Two clusters take turns.
async fn rates(ringd: &Path, value_bytes: usize) -> anyhow::Result<()> {
    let clusters = [cluster(ringd, "other/").await, cluster(ringd, "*").await];
    for connections in [1, 16, 64] {
        let load = Load {
            connections,
            value_bytes,
            preloaded: 0,
        };
        let mut sums = [Figures::default(), Figures::default()];
        for turn in (0..ROUNDS).flat_map(|round| [round % 2, 1 - round % 2]) {
            sums[turn].add(
                load.run(&ringd::target_of(&clusters[turn]), Kind::Put, ROUND)
                    .await?,
            );
        }
        let [plain, covered] = sums.map(|sum| sum.per_second());
        println!(
            "PUT at {connections:>2} connections: {covered:.0}/s covered, {plain:.0}/s not, ratio {:.2}",
            covered / plain
        );
    }
    Ok(())
}

async fn query(ringd: &Path, value_bytes: usize) -> anyhow::Result<()> {
    let cluster = cluster(ringd, "*").await;
    let (target, mut written) = (ringd::target_of(&cluster), 0);
    while !is_full(&cluster).await {
        keys::in_batches(
            &target,
            written..written + FILL_STEP,
            value_bytes,
            Operation::PutAll,
        )
        .await?;
        written += FILL_STEP;
    }
    let path = format!(
        "/api/v1/versions?key={}&values=true",
        keys::stored(written - 1)
    );
    for turn in ["first", "second"] {
        let began = Instant::now();
        let found: Value = cluster.api(0).get(&path).await?;
        ensure!(
            found["keys"][0]["versions"][0]["clients"][0].is_object(),
            "{found}"
        );
        println!(
            "{turn} history of a key, with full journals after {written} writes: {:.3} s",
            began.elapsed().as_secs_f64()
        );
    }
    Ok(())
}

/// The console's queries of a large journal that a few keys have filled.
async fn busy_keys(ringd: &Path, value_bytes: usize) -> anyhow::Result<()> {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_BYTES", BUSY_BYTES);
    let cluster = form(cluster, ringd, "user:").await;
    let target = ringd::target_of(&cluster);
    let write = async |node: usize| {
        let mut client = Client::connect(&target, node, value_bytes).await?;
        let batch = Operation::PutAll(keys::stored_range(0, BUSY_KEYS));
        while !is_full(&cluster).await {
            for _ in 0..100 {
                client.send_until_done(&batch).await?;
            }
        }
        anyhow::Ok(())
    };
    try_join_all((0..NODES).map(write)).await?;
    let pids: Vec<u32> = cluster
        .nodes
        .iter()
        .filter_map(test_support::node::Node::pid)
        .collect();
    for pid in &pids {
        // resets the peak
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    }
    let peak = |pid: &u32| memory_mb(*pid, "VmHWM").unwrap_or_default();
    let before: Vec<f64> = pids.iter().map(peak).collect();
    for line in [
        "history --since 5m",
        "history --since 5m",
        "history --since 5m --diff",
        "revert --to 5m --incomplete",
        "revert --to 30s",
    ] {
        let (began, plans) = (Instant::now(), tempfile::tempdir()?);
        let ended = process::async_command(ringd.with_file_name("ringmaster"))
            .args(line.split(' '))
            .args(["--prefix=user:", "--endpoint", &cluster.nodes[0].address()])
            .env("TMPDIR", plans.path())
            .output()
            .await?;
        let added = pids
            .iter()
            .zip(&before)
            .map(|(pid, before)| peak(pid) - before);
        let is_whole = ended.status.success()
            && !String::from_utf8_lossy(&ended.stderr).contains("did not answer");
        println!(
            "`{line}`, with {BUSY_BYTES} of {BUSY_KEYS} keys: {:.2} s, {:.0} MB more on a node{}",
            began.elapsed().as_secs_f64(),
            added.fold(0.0, f64::max),
            if is_whole { "" } else { "; it failed" }
        );
    }
    Ok(())
}

/// Of a deleted or changed prefix: its seconds, and the peak memory of the console in MB.
async fn revert(
    ringd: &Path,
    count: u64,
    value_bytes: usize,
    deletes: bool,
) -> anyhow::Result<(f64, f64)> {
    let cluster = cluster(ringd, "*").await;
    let (target, api) = (ringd::target_of(&cluster), cluster.api(0));
    keys::preload(&target, count, value_bytes).await?;
    let last: Value = api
        .get("/api/v1/versions?prefix=&latest=true&limit=1")
        .await?;
    let time = last["keys"][0]["versions"][0]["at"]
        .as_str()
        .unwrap_or_default();
    if deletes {
        keys::delete(&target, count).await?;
    } else {
        keys::preload(&target, count, value_bytes + 1).await?;
    }
    let began = Instant::now();
    let mut console = process::command(ringd.with_file_name("ringmaster"))
        .args([
            "revert",
            "--prefix=*",
            "--yes",
            "--output=json",
            "--to",
            time,
            "--endpoint",
            &cluster.nodes[0].address(),
        ])
        .stdout(Stdio::null())
        .spawn()?;
    let mut memory = 0.0;
    while console.try_wait()?.is_none() {
        memory = memory_mb(console.id(), "VmHWM").unwrap_or(memory);
        sleep(Duration::from_millis(20)).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    let keys = cluster
        .statuses()
        .await
        .iter()
        .map(|status| status.storage.key_count)
        .max();
    ensure!(
        console.wait()?.success() && keys == Some(count),
        "the revert has left {keys:?} keys"
    );
    let kind = if deletes { "deleted" } else { "changed" };
    println!("revert of {count} {kind} keys: {seconds:.1} s, {memory:.0} MB in the console");
    Ok((seconds, memory))
}
