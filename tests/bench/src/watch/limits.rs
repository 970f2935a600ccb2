//! Measures writers and the memory of a node, beside the watchers that cost most. All watchers are at the first node.

use std::{
    cell::Cell,
    iter,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use ringmaster_shared::api::watch::WatchEvent;
use test_support::{
    client::{Api, http},
    stream::NoStream,
};
use tokio::{task::JoinSet, time::sleep};

use super::connect_all;
use crate::{
    client::{Protocol, Target},
    keys,
    load::{Figures, Load, memory_mb},
    workload::{Kind, own_key},
};

const WRITERS: usize = 16;
const WATCHERS: usize = 10_000;
/// The writers run in slices of this length, until a row is complete.
const SLICE: Duration = Duration::from_secs(1);
const SAMPLE: Duration = Duration::from_millis(100);

struct Site<'a> {
    target: &'a Target,
    api: Api,
    load: Load,
    /// Of a row, at least.
    length: Duration,
}

pub async fn run(
    target: &Target,
    key_count: u64,
    value_bytes: usize,
    length: Duration,
) -> anyhow::Result<()> {
    let site = Site {
        target,
        api: Api::at(http(), &target.addresses[0]),
        load: Load {
            connections: WRITERS,
            value_bytes,
            preloaded: 0,
        },
        length,
    };
    site.load.write_own_keys(target).await?;
    println!(
        "{:<44} {:>8} {:>8} {:>8} {:>7} {:>12} {:>11}",
        format!("{WRITERS} writers, beside"),
        "PUT/s",
        "p50 ms",
        "p99 ms",
        "failed",
        "resident, MB",
        "caches, MB"
    );
    site.row("no watcher").await?;

    let stalled = site.api.synced_stream("prefix=bench-").await;
    site.row("a watcher of their keys that reads nothing")
        .await?;
    drop(stalled);

    for (key, name) in [
        ("idle".to_owned(), "another key"),
        (own_key(0, 0), "one of their keys"),
    ] {
        site.wait_until_unwatched().await?;
        let addresses = iter::repeat_n(&target.addresses[0], WATCHERS);
        let mut watchers = JoinSet::new();
        for mut watcher in connect_all(Protocol::Ring, addresses, &key).await? {
            watchers.spawn(async move { while watcher.next_value().await.is_ok() {} });
        }
        site.row(&format!("{WATCHERS} watchers of {name}")).await?;
        ensure!(watchers.try_join_next().is_none(), "a stream ended");
    }

    keys::preload(target, key_count, value_bytes).await?;
    site.wait_until_unwatched().await?;
    site.row(&format!("no watcher, with {key_count} more keys"))
        .await?;
    for option in ["values=true", "values=false", "initial=false"] {
        site.wait_until_unwatched().await?;
        let (name, query) = (
            format!("a watch of those, {option}"),
            format!("prefix=user:&{option}"),
        );
        let result = site.row_during(&name, site.first_load(&query)).await?;
        println!("  {result}");
    }
    Ok(())
}

impl Site<'_> {
    /// A node keeps a cache for some time after its last watcher, which would distort the next row.
    async fn wait_until_unwatched(&self) -> anyhow::Result<()> {
        while self.api.metric_sum("ringd_watch_caches").await? > 0.0 {
            sleep(SAMPLE).await;
        }
        Ok(())
    }

    /// Reads a stream up to its first `synced` or its error, and describes which it was.
    async fn first_load(&self, query: &str) -> anyhow::Result<String> {
        let (began, mut keys) = (Instant::now(), 0);
        let mut stream = match self.api.stream(query, None).await {
            Err(refusal @ NoStream::Refused(_)) => return Ok(refusal.to_string()),
            other => other?,
        };
        let end = loop {
            match stream.next().await.context("the stream ended")? {
                WatchEvent::Put { .. } => keys += 1,
                WatchEvent::Synced { .. } => break "synced".to_owned(),
                WatchEvent::Error { code, error } => break format!("{code:?}: {error}"),
                _ => {}
            }
        };
        let seconds = began.elapsed().as_secs_f64();
        Ok(format!("after {seconds:.1} s and {keys} keys: {end}"))
    }

    async fn row(&self, name: &str) -> anyhow::Result<()> {
        self.row_during(name, async { Ok(()) }).await
    }

    /// Runs the writers at least until `work` has ended, and prints their figures and the peaks of memory.
    async fn row_during<T>(
        &self,
        name: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let (began, has_ended) = (Instant::now(), Cell::new(false));
        let goes_on = || !has_ended.get() || began.elapsed() < self.length;
        let work = async { work.await.inspect(|_| has_ended.set(true)) };
        let write = async {
            let mut figures = Figures::default();
            while goes_on() {
                figures.add(self.load.run(self.target, Kind::Put, SLICE).await?);
            }
            Ok(figures)
        };
        let sample = async {
            let (mut resident, mut cached) = (0.0_f64, 0.0_f64);
            while goes_on() {
                resident = resident.max(memory_mb(self.target.pids[0], "VmRSS").unwrap_or(0.0));
                cached = cached.max(self.api.metric_sum("ringd_watch_cache_bytes").await?);
                sleep(SAMPLE).await;
            }
            Ok((resident, cached / f64::from(1 << 20)))
        };
        let (result, figures, (resident, cached)) = tokio::try_join!(work, write, sample)?;
        println!(
            "{name:<44} {:>8.0} {:>8.2} {:>8.2} {:>7} {resident:>12.0} {cached:>11.1}{}",
            figures.per_second(),
            figures.percentile_ms(50),
            figures.percentile_ms(99),
            figures.failed.count(),
            figures.failed.note(),
        );
        Ok(result)
    }
}
