//! The rows that share one cluster with all the keys.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use ringmaster_shared::member::Lifecycle;
use test_support::{
    cluster::agreement,
    command::{endpoints, spawn_with},
};

use super::{
    Setup,
    job::{END_LIMIT, Job, WINDOW},
    outage,
    rig::{self, CLIENT_KEYS, LAST, Rig, wait_for},
};
use crate::{
    client::Target,
    distance::delays::Delays,
    etcd::Etcd,
    keys,
    load::{Figures, Load, memory_mb},
    ringd::NODES,
    workload::Kind,
};

const READERS: usize = 16;
/// So few that they stay in the cache.
const FEW_KEYS: u64 = 1000;
const WARM_UP: Duration = Duration::from_secs(5);
const WARM_UP_FEW: Duration = Duration::from_secs(1);
const READING: Duration = Duration::from_secs(4);

pub struct Large<'a> {
    rig: Rig<'a>,
    keys: u64,
    /// Also those that other rows have written before the ring grew.
    all_keys: u64,
    /// The highest peak of resident memory among the processes that have ended.
    peak_mb: f64,
}

impl<'a> Large<'a> {
    pub async fn load(setup: Setup<'a>, keys: u64) -> anyhow::Result<Self> {
        let rig = Rig::start(setup, &[]).await?;
        let (began, cpu) = (Instant::now(), rig.cpu_seconds());
        rig.write(NODES, 0..keys).await?;
        let seconds = began.elapsed().as_secs_f64();
        rig.rest().await;
        let cpu_us = (rig.cpu_seconds() - cpu) * 1e6 / keys as f64;
        let mut large = Self {
            rig,
            keys,
            all_keys: keys,
            peak_mb: 0.0,
        };
        large.note_peak();
        println!(
            "{keys} keys loaded in {seconds:.0} s: {cpu_us:.0} us of CPU time a key, peak memory {:.0} MiB",
            large.peak_mb
        );
        Ok(large)
    }

    pub async fn get(&self, etcd: Option<&Path>) -> anyhow::Result<()> {
        let (target, keys) = (self.rig.target(NODES), self.keys);
        let few = self.read(&target, FEW_KEYS, WARM_UP_FEW).await?;
        let all = self.read(&target, keys, WARM_UP).await?;
        let ratio = |other: &Figures| all.per_second() / other.per_second();
        println!(
            "GET of {keys} keys: {:.2} of GET of {FEW_KEYS}",
            ratio(&few)
        );
        let Some(program) = etcd else {
            return Ok(());
        };
        let dir = tempfile::tempdir()?;
        let etcd = Etcd::start(program, dir.path(), Delays::default())
            .await
            .context("etcd")?;
        keys::preload(&etcd.target(), keys, self.rig.setup.value_bytes).await?;
        rig::rest(&etcd.target()).await;
        let theirs = self.read(&etcd.target(), keys, WARM_UP).await?;
        println!("GET of {keys} keys: {:.2} times etcd", ratio(&theirs));
        Ok(())
    }

    async fn read(&self, target: &Target, keys: u64, warm_up: Duration) -> anyhow::Result<Figures> {
        let load = Load {
            connections: READERS,
            value_bytes: self.rig.setup.value_bytes,
            preloaded: keys,
        };
        load.run(target, Kind::GetAny, warm_up).await?;
        let figures = load.run(target, Kind::GetAny, READING).await?;
        println!(
            "  {}, {keys} keys: {:.0} GET/s, p99 {:.2} ms, {:.0} us of CPU time, {} failed, steal {:.0} %",
            target.name,
            figures.per_second(),
            figures.percentile_ms(99),
            figures.cpu_us(),
            figures.failed,
            figures.steal_percent(),
        );
        Ok(figures)
    }

    pub async fn restart(&mut self) -> anyhow::Result<()> {
        for which in ["first", "second"] {
            self.note_peak();
            let seconds = outage::of_clean_restart(&self.rig).await?.as_secs_f64();
            println!("outage of the {which} clean restart: {seconds:.2} s");
            self.rig.rest().await;
        }
        Ok(())
    }

    pub async fn backup(&self) -> anyhow::Result<()> {
        let (rig, dir) = (&self.rig, tempfile::tempdir()?);
        let job = Job::expect(rig, "backup", self.keys, NODES).await?;
        let ringmaster = rig.setup.ringd.with_file_name("ringmaster");
        let path = dir.path().join("backup").display().to_string();
        let mut child = spawn_with(
            &ringmaster,
            &endpoints(&rig.cluster),
            &["backup", &path],
            &[],
        );
        let (began, mut is_killed) = (Instant::now(), false);
        let has_ended = async || {
            // no later row needs the rest of the backup
            if !rig.setup.is_idle && !is_killed && began.elapsed() > WINDOW {
                child.kill().await?;
                is_killed = true;
            }
            let Some(status) = child.try_wait()? else {
                return Ok(false);
            };
            ensure!(is_killed || status.success(), "ringmaster backup: {status}");
            Ok(true)
        };
        job.follow(rig, async || Ok(true), has_ended).await
    }

    pub async fn re_replication(&mut self) -> anyhow::Result<()> {
        let job = Job::expect(&self.rig, "re-replication", self.keys, LAST).await?;
        self.note_peak();
        let node = &mut self.rig.cluster.nodes[LAST];
        node.kill9();
        node.delete_data("");
        self.rig.start_last().await;
        let rig = &self.rig;
        let has_started = async || Ok(rig.storage(LAST).await?.key_count > 0);
        let has_ended =
            async || {
                let status = rig.cluster.api(LAST).status().await?;
                Ok(status.node.lifecycle == Lifecycle::Serving
                    && status.storage.key_count >= self.keys)
            };
        job.follow(rig, has_started, has_ended).await
    }

    pub async fn join(&mut self) -> anyhow::Result<()> {
        self.rig.cluster.all_agree().await;
        let job = Job::expect(&self.rig, "join", self.keys, NODES).await?;
        let new = self.add_node().await?;
        let (rig, apis) = (&self.rig, self.rig.cluster.apis());
        let has_started = async || Ok(rig.storage(new).await?.key_count > 0);
        let has_ended = async || Ok(agreement(&apis).await.is_ok());
        job.follow(rig, has_started, has_ended).await
    }

    pub async fn replicas(&mut self) -> anyhow::Result<()> {
        const RAISED: usize = 5;
        while self.rig.cluster.nodes.len() < RAISED {
            self.add_node().await?;
        }
        let (rig, apis) = (&self.rig, self.rig.cluster.apis());
        let agree = async || Ok(agreement(&apis).await.is_ok());
        wait_for("five members", END_LIMIT, agree).await?;
        // they drop the partitions that have moved
        let have_dropped = async || {
            let stored = try_join_all((0..RAISED).map(|node| rig.storage(node))).await?;
            let stored: u64 = stored.iter().map(|storage| storage.key_count).sum();
            Ok(stored <= NODES as u64 * (self.all_keys + CLIENT_KEYS))
        };
        wait_for("three copies of each key", END_LIMIT, have_dropped).await?;
        rig.rest().await;
        let job = Job::expect(rig, "3 to 5 replicas", self.keys, RAISED).await?;
        let ringmaster = rig.setup.ringd.with_file_name("ringmaster");
        let arguments = ["replicas", "5", "--yes", "--timeout=1h"];
        let mut child = spawn_with(&ringmaster, &endpoints(&rig.cluster), &arguments, &[]);
        let has_started = async || Ok(apis[0].ring().await?.transition.is_some());
        let has_ended = async || {
            let status = child.try_wait()?;
            ensure!(
                status.is_none_or(|status| status.success()),
                "ringmaster replicas: {status:?}"
            );
            Ok(status.is_some())
        };
        job.with_lasting_cost()
            .follow(rig, has_started, has_ended)
            .await
    }

    pub async fn memory(&mut self) -> anyhow::Result<()> {
        self.note_peak();
        let api = self.rig.cluster.api(0);
        let limit = api.metric_sum("ringd_storage_cache_limit_bytes").await? / f64::from(1 << 20);
        println!(
            "peak resident memory of a node: {:.0} MiB; cache limit: {limit:.0} MiB",
            self.peak_mb
        );
        Ok(())
    }

    async fn add_node(&mut self) -> anyhow::Result<usize> {
        if self.rig.cluster.nodes.len() == NODES {
            self.all_keys = self.rig.storage(0).await?.key_count;
        }
        let seed = self.rig.cluster.seed(0);
        Ok(self.rig.cluster.add(&seed).await)
    }

    /// A restart resets the peak that the kernel reports.
    fn note_peak(&mut self) {
        let pids = self.rig.target(NODES).pids.into_iter();
        let peaks = pids.filter_map(|pid| memory_mb(pid, "VmHWM"));
        self.peak_mb = peaks.fold(self.peak_mb, f64::max);
    }
}
