//! Measures the time from the start of a write to its event at each watcher, beside etcd's watch over gRPC.
//!
//! Both stores get the same treatment. One client writes one key, at the first node or at etcd's leader.
//! Each watcher has a connection of its own, and the watchers are spread evenly over the three nodes.
//! A single watcher takes another node in each turn. A write begins once all watchers have the one before.

pub mod limits;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use ringmaster_shared::api::watch::WatchEvent;
use rustix::process::{Resource, getrlimit, setrlimit};
use test_support::{
    client::{Api, http},
    stream::Stream,
    wait::GENEROUS,
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    client::{Client, Operation, Outcome, Protocol, Target},
    etcd::grpc,
    load::{Figures, cpu_seconds},
};

const KEY: &str = "watched";
const WATCHERS: [usize; 2] = [1, 1000];
/// Before each write. Without one, a node of `ringd` delays events in order to send them together.
const PAUSES: [Duration; 2] = [Duration::from_millis(25), Duration::ZERO];
const WRITES_PER_TURN: usize = 200;
/// Writes before each turn, not measured.
const WARM_UP_WRITES: usize = 10;
/// Watchers that connect at the same time.
const CONNECTING: usize = 64;

/// Call it before the nodes start, which inherit the limit.
pub fn allow_many_connections() -> anyhow::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// The first address of each target is that of the writer.
pub async fn run(targets: &[Target], turns: usize, value_bytes: usize) -> anyhow::Result<()> {
    println!(
        "{:<26} {:>8} {:>9} {:>8} {:>8} {:>13} {:>13}",
        "from write to event",
        "watchers",
        "pause ms",
        "p50 ms",
        "p99 ms",
        "write p50 ms",
        "cpu ms/write"
    );
    for (watchers, pause) in WATCHERS.into_iter().flat_map(|n| PAUSES.map(|p| (n, p))) {
        let mut all = vec![Times::default(); targets.len()];
        for turn in 0..turns {
            for at in (0..targets.len()).map(|n| (turn + n) % targets.len()) {
                let mut group = Group::connect(&targets[at], watchers, turn, value_bytes).await?;
                group
                    .measure(WARM_UP_WRITES, pause, &mut Times::default())
                    .await?;
                group.measure(WRITES_PER_TURN, pause, &mut all[at]).await?;
            }
        }
        for (target, times) in targets.iter().zip(&all) {
            println!(
                "{:<26} {watchers:>8} {:>9} {:>8.2} {:>8.2} {:>13.2} {:>13.2}",
                target.name,
                pause.as_millis(),
                times.events.percentile_ms(50),
                times.events.percentile_ms(99),
                times.writes.percentile_ms(50),
                times.cpu_seconds * 1000.0 / times.writes.done as f64,
            );
        }
        if let Some(etcd) = targets.iter().position(|t| t.protocol == Protocol::Etcd) {
            let ratio = |p| all[0].events.percentile_ms(p) / all[etcd].events.percentile_ms(p);
            println!(
                "{:<45} {:>8.2} {:>8.2}\n",
                "  ringd / etcd",
                ratio(50),
                ratio(99)
            );
        }
    }
    Ok(())
}

#[derive(Clone, Default)]
struct Times {
    /// One for each write and watcher.
    events: Figures,
    writes: Figures,
    cpu_seconds: f64,
}

/// A writer, and the watchers of its key.
struct Group<'a> {
    target: &'a Target,
    writer: Client,
    value_bytes: usize,
    watchers: JoinSet<()>,
    /// Each value that a watcher got, and when.
    arrivals: mpsc::UnboundedReceiver<(Instant, anyhow::Result<String>)>,
}

impl<'a> Group<'a> {
    async fn connect(
        target: &'a Target,
        count: usize,
        first_node: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Self> {
        let addresses = target.addresses.iter().cycle().skip(first_node).take(count);
        let (sender, arrivals) = mpsc::unbounded_channel();
        let mut watchers = JoinSet::new();
        for mut watcher in connect_all(target.protocol, addresses, KEY).await? {
            let sender = sender.clone();
            watchers.spawn(async move {
                loop {
                    let value = watcher.next_value().await;
                    let has_failed = value.is_err();
                    if sender.send((Instant::now(), value)).is_err() || has_failed {
                        return;
                    }
                }
            });
        }
        Ok(Self {
            target,
            writer: Client::connect(target, 0, value_bytes).await?,
            value_bytes,
            watchers,
            arrivals,
        })
    }

    async fn measure(
        &mut self,
        writes: usize,
        pause: Duration,
        times: &mut Times,
    ) -> anyhow::Result<()> {
        let cpu = cpu_seconds(&self.target.pids);
        for _ in 0..writes {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let written = timeout(GENEROUS, self.write(times)).await;
            written.with_context(|| format!("{}: an event is missing", self.target.name))??;
        }
        times.cpu_seconds += cpu_seconds(&self.target.pids) - cpu;
        Ok(())
    }

    async fn write(&mut self, times: &mut Times) -> anyhow::Result<()> {
        let value = format!("{:x<1$}", rand::random::<u64>(), self.value_bytes);
        self.writer.value.clone_from(&value);
        let began = Instant::now();
        let outcome = self.writer.send(&Operation::Put(KEY.into())).await?;
        ensure!(
            outcome == Outcome::Done,
            "{}: a write failed",
            self.target.name
        );
        times.writes.record(began.elapsed(), 1);
        let mut missing = self.watchers.len();
        while missing > 0 {
            let (at, got) = self.arrivals.recv().await.context("no watcher is left")?;
            if got? == value {
                times.events.record(at - began, 1);
                missing -= 1;
            }
        }
        Ok(())
    }
}

enum Watcher {
    Ring(Stream),
    Etcd(Box<grpc::Watcher>),
}

/// One watcher of the key at each of the addresses, which may repeat.
async fn connect_all(
    protocol: Protocol,
    addresses: impl Iterator<Item = &String>,
    key: &str,
) -> anyhow::Result<Vec<Watcher>> {
    let (http, query) = (http(), format!("key={key}"));
    let connect = async |address: &String| {
        if protocol == Protocol::Etcd {
            let watcher = grpc::Client::connect(address).await?.watch(key).await?;
            return Ok(Watcher::Etcd(Box::new(watcher)));
        }
        let mut stream = Api::at(http.clone(), address).stream(&query, None).await?;
        stream.until_synced().await;
        anyhow::Ok(Watcher::Ring(stream))
    };
    let watchers = stream::iter(addresses).map(connect);
    watchers.buffer_unordered(CONNECTING).try_collect().await
}

impl Watcher {
    async fn next_value(&mut self) -> anyhow::Result<String> {
        match self {
            Self::Etcd(watcher) => watcher.next_value().await,
            Self::Ring(stream) => loop {
                match stream.next().await.context("the stream ended")? {
                    WatchEvent::Put { value, .. } => return Ok(value.context("no value")?.plain()),
                    WatchEvent::Error { error, .. } => bail!(error),
                    _ => {}
                }
            },
        }
    }
}
