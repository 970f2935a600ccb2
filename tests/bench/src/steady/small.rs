//! Provokes hint replay, anti-entropy, tombstone GC and compaction, each in a fresh cluster.

use super::{
    Setup,
    job::Job,
    rig::{CLIENT_KEYS, LAST, Rig},
};
use crate::{
    client::Operation,
    deletes::tombstones,
    keys,
    ringd::{self, NODES},
};

const HINT_BYTES: &str = "RINGD_STORAGE_HINT_BYTES";
/// All members must confirm a page of tombstones within a quarter of it.
const GRACE: &str = "6s";
/// Of the values whose deletion causes a compaction.
const BALLAST_VALUE_BYTES: usize = 4000;
/// What a record takes in the table beside its value, roughly.
const RECORD_BYTES: u64 = 150;
/// Above the least waste that a store compacts.
const BALLAST_BYTES_MIN: u64 = 24 << 20;

pub async fn hints(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let mut rig = Rig::start(setup, &[(HINT_BYTES, "1073741824")]).await?;
    let job = miss_writes(&mut rig, "hint replay", count).await?;
    let stored = pending_hints(&rig).await?;
    rig.start_last().await;
    let has_started = async || Ok(pending_hints(&rig).await? < stored);
    let has_ended = async || Ok(pending_hints(&rig).await? == 0);
    job.follow(&rig, has_started, has_ended).await
}

pub async fn anti_entropy(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let mut rig = Rig::start(setup, &[(HINT_BYTES, "0")]).await?;
    let job = miss_writes(&mut rig, "anti-entropy", count).await?;
    rig.start_last().await;
    let has_started = async || Ok(rig.storage(LAST).await?.key_count > CLIENT_KEYS);
    let has_ended = async || Ok(rig.storage(LAST).await?.key_count >= CLIENT_KEYS + count);
    job.follow(&rig, has_started, has_ended).await
}

/// Leaves the last node stopped.
async fn miss_writes(rig: &mut Rig<'_>, name: &'static str, count: u64) -> anyhow::Result<Job> {
    rig.rest().await;
    let job = Job::expect(rig, name, count, LAST).await?;
    rig.cluster.nodes[LAST].stop().await;
    rig.write(LAST, 0..count).await?;
    rig.rest().await;
    Ok(job)
}

async fn pending_hints(rig: &Rig<'_>) -> anyhow::Result<u64> {
    let mut sum = 0;
    for node in 0..LAST {
        sum += rig.storage(node).await?.hints_owed.values().sum::<u64>();
    }
    Ok(sum)
}

pub async fn tombstone_gc(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let mut rig = Rig::start(setup, &[]).await?;
    // tiny values, so that their deletion causes no compaction
    keys::preload(&rig.target(NODES), count, 1).await?;
    keys::delete(&rig.target(NODES), count).await?;
    rig.rest().await;
    let job = Job::expect(&rig, "tombstone GC", count, NODES).await?;
    let all = tombstones(&rig.cluster).await?;
    // with a short grace period from the start, the collection would overlap the deletes
    ringd::stop(&mut rig.cluster).await?;
    for node in &mut rig.cluster.nodes {
        node.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", GRACE);
    }
    ringd::start_again(&mut rig.cluster).await;
    // the clients get the second pass, because the pause between the passes would flatter their rate
    let has_started = async || Ok(setup.is_idle || tombstones(&rig.cluster).await? < all);
    let has_ended = async || Ok(tombstones(&rig.cluster).await? == 0);
    job.follow(&rig, has_started, has_ended).await
}

/// A compaction copies what is left, so `count` keys stay, and more than their size is deleted.
pub async fn compaction(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let rig = Rig::start(setup, &[]).await?;
    let live = (count + CLIENT_KEYS) * (setup.value_bytes as u64 + RECORD_BYTES);
    let ballast = count..count + (live * 3 / 2 + BALLAST_BYTES_MIN) / BALLAST_VALUE_BYTES as u64;
    let target = rig.target(NODES);
    rig.write(NODES, 0..count).await?;
    keys::in_batches(
        &target,
        ballast.clone(),
        BALLAST_VALUE_BYTES,
        Operation::PutAll,
    )
    .await?;
    rig.rest().await;
    let job = Job::expect(&rig, "compaction", count, NODES).await?;
    let (_, earlier) = compactions(&rig);
    keys::in_batches(&target, ballast, 0, Operation::DeleteAll).await?;
    let has_started = async || Ok(compactions(&rig).0 > earlier);
    let has_ended = async || {
        let (started, ended) = compactions(&rig);
        Ok(ended >= started)
    };
    job.follow(&rig, has_started, has_ended).await
}

/// How many have started and ended, on all nodes.
fn compactions(rig: &Rig<'_>) -> (usize, usize) {
    let logs: String = rig
        .cluster
        .nodes
        .iter()
        .map(test_support::node::Node::log)
        .collect();
    let count = |text| logs.matches(text).count();
    let ended = count("compacted the table") + count("compaction of the table aborted");
    (count("compacting the table"), ended)
}
