//! Writes keys, deletes all of them, and follows the tombstones, the memory and the disk space of the nodes.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use test_support::cluster::Cluster;
use tokio::time::sleep;

use crate::{
    keys,
    load::memory_mb,
    ringd::{self, NODES},
};

/// The run ends after this many grace periods, also with tombstones left.
const GRACE_PERIODS_MAX: u32 = 6;
const POLL: Duration = Duration::from_millis(500);

pub async fn run(
    count: u64,
    value_bytes: usize,
    grace: Duration,
    program: &Path,
) -> anyhow::Result<()> {
    let seconds = grace.as_secs();
    println!(
        "{}: {count} keys, grace period {seconds} s\n{:<24} {:>8} {:>11} {:>9} {:>16}",
        program.display(),
        "most on one node",
        "seconds",
        "tombstones",
        "disk, MB",
        "peak memory, MB"
    );
    let mut cluster = cluster_with_grace(program, grace).await;
    let target = ringd::target_of(&cluster);
    let began = Instant::now();
    print_state("empty", began, &cluster).await?;
    keys::preload(&target, count, value_bytes).await?;
    print_state("written", began, &cluster).await?;
    keys::delete(&target, count).await?;
    let deleted = Instant::now();
    print_state("deleted", began, &cluster).await?;

    while tombstones(&cluster).await? > 0 && deleted.elapsed() < grace * GRACE_PERIODS_MAX {
        sleep(POLL).await;
    }
    let periods = deleted.elapsed().div_duration_f64(grace);
    let left = print_state("after tombstone GC", began, &cluster).await?;
    sleep(grace).await;
    print_state("a grace period later", began, &cluster).await?;
    ringd::stop(&mut cluster).await?;
    ringd::start_again(&mut cluster).await;
    print_state("restarted", began, &cluster).await?;
    match left {
        0 => println!("the tombstones are gone {periods:.1} grace periods after the last delete\n"),
        _ => println!("{left} tombstones are left after {periods:.1} grace periods\n"),
    }
    Ok(())
}

async fn cluster_with_grace(program: &Path, grace: Duration) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_program(program);
    cluster.set_env(
        "RINGD_STORAGE_TOMBSTONE_GRACE",
        &format!("{}s", grace.as_secs()),
    );
    cluster.form(NODES).await;
    cluster
}

/// Of the node that has most.
pub async fn tombstones(cluster: &Cluster) -> anyhow::Result<u64> {
    let mut most = 0;
    for api in cluster.apis() {
        most = most.max(api.status().await?.storage.tombstones);
    }
    Ok(most)
}

/// Returns the number of tombstones.
async fn print_state(name: &str, began: Instant, cluster: &Cluster) -> anyhow::Result<u64> {
    let tombstones = tombstones(cluster).await?;
    let nodes = || cluster.nodes.iter();
    let disk = nodes().map(|node| disk_bytes(&node.data_dir())).max();
    let memory = nodes().filter_map(|node| memory_mb(node.pid()?, "VmHWM"));
    println!(
        "{name:<24} {:>8.0} {tombstones:>11} {:>9.0} {:>16.0}",
        began.elapsed().as_secs_f64(),
        disk.unwrap_or(0) as f64 / 1e6,
        memory.fold(0.0, f64::max),
    );
    Ok(tombstones)
}

/// Allocated blocks, as `du` counts them. The node may remove files during the count.
fn disk_bytes(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |file| file.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}
