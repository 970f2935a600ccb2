//! The cluster of a row, and the ways to load it and to wait for it.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::ensure;
use ringmaster_shared::api::health::StorageStatus;
use test_support::cluster::Cluster;
use tokio::time::sleep;

use super::Setup;
use crate::{
    client::{Client, Operation, Target},
    keys,
    load::{Load, cpu_seconds},
    ringd::{self, NODES},
    workload::{KEYS_PER_CONNECTION, own_key},
};

/// The node that misses writes or is wiped.
pub const LAST: usize = NODES - 1;
const CONNECTIONS: usize = 4;
pub const CLIENT_KEYS: u64 = CONNECTIONS as u64 * KEYS_PER_CONNECTION;
const POLL: Duration = Duration::from_millis(100);
/// Servers are at rest if together they use less than `REST_CORES` for this long.
const REST: Duration = Duration::from_millis(400);
const REST_CORES: f64 = 0.15;
const REST_LIMIT: Duration = Duration::from_secs(30);

pub struct Rig<'a> {
    pub setup: Setup<'a>,
    pub cluster: Cluster,
}

impl<'a> Rig<'a> {
    /// Three nodes that have the keys of the clients.
    pub async fn start(setup: Setup<'a>, environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        let mut cluster = Cluster::empty();
        cluster.set_program(setup.ringd);
        for (name, value) in environment {
            cluster.set_env(name, value);
        }
        cluster.form(NODES).await;
        let rig = Self { setup, cluster };
        let mut client = Client::connect(&rig.target(NODES), 0, setup.value_bytes).await?;
        let own = |connection| (0..KEYS_PER_CONNECTION).map(move |n| own_key(connection, n));
        let keys: Vec<String> = (0..CONNECTIONS).flat_map(own).collect();
        for keys in keys.chunks(crate::client::BATCH as usize) {
            client
                .send_until_done(&Operation::PutAll(keys.to_vec()))
                .await?;
        }
        Ok(rig)
    }

    pub fn clients(&self) -> Load {
        Load {
            connections: CONNECTIONS,
            value_bytes: self.setup.value_bytes,
            preloaded: 0,
        }
    }

    /// Requests go to the first `nodes` nodes.
    pub fn target(&self, nodes: usize) -> Target {
        let mut target = ringd::target_of(&self.cluster);
        target.addresses.truncate(nodes);
        target
    }

    /// Writes in batches through the first `nodes` nodes.
    pub async fn write(&self, nodes: usize, numbers: Range<u64>) -> anyhow::Result<()> {
        let (target, bytes) = (self.target(nodes), self.setup.value_bytes);
        keys::in_batches(&target, numbers, bytes, Operation::PutAll).await
    }

    /// Of all nodes so far.
    pub fn cpu_seconds(&self) -> f64 {
        cpu_seconds(&self.target(NODES).pids)
    }

    pub async fn rest(&self) {
        rest(&self.target(NODES)).await;
    }

    pub async fn storage(&self, node: usize) -> anyhow::Result<StorageStatus> {
        Ok(self.cluster.api(node).status().await?.storage)
    }

    /// Starts the last node again, and waits until it responds.
    pub async fn start_last(&mut self) {
        let seed = self.cluster.seed(0);
        self.cluster.run(LAST, &seed).await;
    }
}

/// Waits for the work that follows a load or a job, such as checkpoints.
pub async fn rest(target: &Target) {
    let began = Instant::now();
    while began.elapsed() < REST_LIMIT {
        let cpu = cpu_seconds(&target.pids);
        sleep(REST).await;
        if cpu_seconds(&target.pids) - cpu < REST_CORES * REST.as_secs_f64() {
            return;
        }
    }
    println!("(the servers are still busy after {REST_LIMIT:?}, which affects the next figure)");
}

/// Polls until the condition holds. `false` if the limit came first.
pub async fn holds_within(
    limit: Duration,
    condition: &mut impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    let began = Instant::now();
    while !condition().await? {
        if began.elapsed() >= limit {
            return Ok(false);
        }
        sleep(POLL).await;
    }
    Ok(true)
}

pub async fn wait_for(
    what: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let holds = holds_within(limit, &mut condition).await?;
    ensure!(holds, "timed out after {limit:?} waiting for {what}");
    Ok(())
}
