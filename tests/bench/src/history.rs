//! What key history costs: the rate of covered writes, a query of full journals, and large reverts.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::ensure;
use serde_json::Value;
use test_support::{cluster::Cluster, process};
use tokio::time::sleep;

use crate::{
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

async fn cluster(ringd: &Path, prefix: &str) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    cluster.set_env("RINGD_HISTORY_PREFIXES", prefix);
    cluster.form(NODES).await;
    cluster
}

pub async fn run(ringd: &Path, value_bytes: usize) -> anyhow::Result<()> {
    rates(ringd, value_bytes).await?;
    query(ringd, value_bytes).await?;
    let (small, large) = (
        revert(ringd, REVERTS[0], value_bytes).await?,
        revert(ringd, REVERTS[1], value_bytes).await?,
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
    while !cluster
        .statuses()
        .await
        .iter()
        .all(|status| status.storage.journals[0].full)
    {
        keys::in_batches(
            &target,
            written..written + FILL_STEP,
            value_bytes,
            crate::client::Operation::PutAll,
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

/// Of a deleted prefix: its seconds, and the peak memory of the console in MB.
async fn revert(ringd: &Path, count: u64, value_bytes: usize) -> anyhow::Result<(f64, f64)> {
    let cluster = cluster(ringd, "*").await;
    let (target, api) = (ringd::target_of(&cluster), cluster.api(0));
    keys::preload(&target, count, value_bytes).await?;
    let last: Value = api
        .get("/api/v1/versions?prefix=&latest=true&limit=1")
        .await?;
    let time = last["keys"][0]["versions"][0]["at"]
        .as_str()
        .unwrap_or_default();
    keys::delete(&target, count).await?;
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
    println!("revert of {count} keys: {seconds:.1} s, {memory:.0} MB in the console");
    Ok((seconds, memory))
}
