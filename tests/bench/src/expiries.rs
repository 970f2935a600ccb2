//! Writes keys that are all due at once, and follows the sweep and tombstone GC while clients go on.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use jiff::Timestamp;
use test_support::cluster::Cluster;

use crate::{
    client::{Operation, Target},
    deletes::{GRACE_PERIODS_MAX, cluster_with_grace, tombstones},
    keys,
    load::{Figures, Load, memory_mb},
    ringd,
    workload::Kind,
};

/// The clients have keys of their own, which come first in the numbering.
const CLIENT_KEYS: u64 = 10_000;
/// Few enough to leave processor time to the sweep.
const CONNECTIONS: usize = 4;
/// Keys whose writing is timed to choose the deadline.
const SAMPLE_KEYS: u64 = 20_000;
/// The least time between the last write and the deadline.
const BEFORE: Duration = Duration::from_secs(10);
/// Of load between two looks at the nodes.
const TURN: Duration = Duration::from_secs(1);
/// The run fails if the sweep makes no progress for so long.
const STALLED: Duration = Duration::from_secs(60);

struct Run {
    cluster: Cluster,
    target: Target,
    load: Load,
}

pub async fn run(
    count: u64,
    value_bytes: usize,
    grace: Duration,
    program: &Path,
) -> anyhow::Result<()> {
    println!(
        "{}: {count} keys, grace period {} s, {CONNECTIONS} connections of YCSB A",
        program.display(),
        grace.as_secs()
    );
    let cluster = cluster_with_grace(program, grace).await;
    let run = Run {
        target: ringd::target_of(&cluster),
        cluster,
        load: Load {
            connections: CONNECTIONS,
            value_bytes,
            preloaded: CLIENT_KEYS,
        },
    };
    keys::preload(&run.target, CLIENT_KEYS, value_bytes).await?;
    let deadline = run.write_due_at_once(count).await?;
    println!(
        "{:<24} {:>8} {:>10} {:>7} {:>7} {:>6} {:>9} {:>11} {:>16}",
        "most on one node",
        "seconds",
        "clients/s",
        "p50 ms",
        "p99 ms",
        "failed",
        "expiring",
        "tombstones",
        "peak memory, MB"
    );
    run.stage("before the deadline", async || {
        Ok(Timestamp::now() + TURN >= deadline)
    })
    .await?;

    let (mut lag, mut fewest, mut progressed) = (0.0_f64, f64::MAX, Instant::now());
    let is_swept = async || {
        lag = lag.max(run.most("ringd_expiry_lag_seconds").await?);
        let left = run.most("ringd_storage_expiring_keys").await?;
        if left < fewest {
            (fewest, progressed) = (left, Instant::now());
        }
        ensure!(
            progressed.elapsed() < STALLED,
            "the sweep has stalled with {left} keys left"
        );
        Ok(left < 1.0)
    };
    run.stage("sweep", is_swept).await?;
    let (swept, seconds) = (
        Instant::now(),
        Timestamp::now().duration_since(deadline).as_secs_f64(),
    );

    let is_collected = async || {
        Ok(tombstones(&run.cluster).await? == 0 || swept.elapsed() > grace * GRACE_PERIODS_MAX)
    };
    run.stage("tombstone GC", is_collected).await?;
    let expired: f64 = run.of_each_node("ringd_expired_total").await?.iter().sum();
    println!(
        "{expired} expiries in {seconds:.0} s, {:.0} keys/s; the greatest lag was {lag:.0} s",
        count as f64 / seconds
    );
    let periods = swept.elapsed().div_duration_f64(grace);
    match tombstones(&run.cluster).await? {
        0 => println!("the tombstones are gone {periods:.1} grace periods after the sweep\n"),
        left => println!("{left} tombstones are left after {periods:.1} grace periods\n"),
    }
    Ok(())
}

impl Run {
    /// Returns their deadline. It allows four times the time that a sample suggests, because writes slow down as the table grows.
    async fn write_due_at_once(&self, count: u64) -> anyhow::Result<Timestamp> {
        let write = async |count: u64, deadline: Timestamp| {
            let numbers = CLIENT_KEYS..CLIENT_KEYS + count;
            let put = |keys| Operation::PutAllUntil(keys, deadline);
            keys::in_batches(&self.target, numbers, self.load.value_bytes, put).await
        };
        let (sample, began) = (count.min(SAMPLE_KEYS), Instant::now());
        write(sample, Timestamp::now() + Duration::from_secs(24 * 3600)).await?;
        let expected = began.elapsed().mul_f64(count as f64 / sample as f64);
        let deadline = Timestamp::now() + 4 * expected + BEFORE;
        write(count, deadline).await?;
        ensure!(
            Timestamp::now() < deadline,
            "the keys were due before all were written; run again on a quieter machine"
        );
        Ok(deadline)
    }

    /// Runs the clients until `is_over`, and prints their figures and the state at the end.
    async fn stage(
        &self,
        name: &str,
        mut is_over: impl AsyncFnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let (mut figures, began) = (Figures::default(), Instant::now());
        while !is_over().await? {
            figures.add(self.load.run(&self.target, Kind::YcsbA, TURN).await?);
        }
        let memory = self
            .target
            .pids
            .iter()
            .filter_map(|pid| memory_mb(*pid, "VmHWM"));
        println!(
            "{name:<24} {:>8.0} {:>10.0} {:>7.2} {:>7.2} {:>6} {:>9} {:>11} {:>16.0}",
            began.elapsed().as_secs_f64(),
            figures.per_second(),
            figures.percentile_ms(50),
            figures.percentile_ms(99),
            figures.failed,
            self.most("ringd_storage_expiring_keys").await?,
            tombstones(&self.cluster).await?,
            memory.fold(0.0, f64::max),
        );
        Ok(())
    }

    async fn of_each_node(&self, metric: &str) -> anyhow::Result<Vec<f64>> {
        let mut values = Vec::new();
        for api in self.cluster.apis() {
            values.push(api.metric_sum(metric).await?);
        }
        Ok(values)
    }

    async fn most(&self, metric: &str) -> anyhow::Result<f64> {
        Ok(self
            .of_each_node(metric)
            .await?
            .into_iter()
            .fold(0.0, f64::max))
    }
}
