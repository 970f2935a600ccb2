//! Load generator: keep-alive connections that each send one request at a time.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use tokio::{sync::watch, task::JoinSet, time::sleep};

use crate::{
    client::{Client, Operation, Outcome, Protocol, Target},
    failures::Failures,
    workload::{KEYS_PER_CONNECTION, Kind, Workload, own_key},
};

pub struct Load {
    pub connections: usize,
    pub value_bytes: usize,
    /// Number of keys that [`crate::keys::preload`] has written.
    pub preloaded: u64,
}

/// Results of one or more runs of one kind against one target.
#[derive(Clone, Default)]
pub struct Figures {
    /// Latencies of the successful operations.
    samples: Vec<Duration>,
    pub seconds: f64,
    cpu_seconds: f64,
    wakeups: u64,
    /// Of the whole machine.
    ticks: u64,
    stolen_ticks: u64,
    /// Keys of the successful operations.
    pub done: usize,
    pub conflicts: usize,
    pub failed: Failures,
}

impl Figures {
    pub fn add(&mut self, mut other: Figures) {
        self.samples.append(&mut other.samples);
        self.seconds += other.seconds;
        self.cpu_seconds += other.cpu_seconds;
        self.wakeups += other.wakeups;
        self.ticks += other.ticks;
        self.stolen_ticks += other.stolen_ticks;
        self.done += other.done;
        self.conflicts += other.conflicts;
        self.failed.add(&other.failed);
    }

    /// Adds a successful operation on this many keys.
    pub fn record(&mut self, latency: Duration, keys: usize) {
        self.samples.push(latency);
        self.done += keys;
    }

    pub fn per_second(&self) -> f64 {
        self.done as f64 / self.seconds.max(f64::MIN_POSITIVE)
    }

    /// The share of the machine's CPU time that its hypervisor gave to others.
    pub fn steal_percent(&self) -> f64 {
        100.0 * self.stolen_ticks as f64 / self.ticks.max(1) as f64
    }

    pub fn percentile_ms(&self, percent: usize) -> f64 {
        let mut samples = self.samples.clone();
        samples.sort_unstable();
        let sample = samples.get(samples.len().saturating_sub(1) * percent / 100);
        sample.map_or(0.0, |d| d.as_secs_f64() * 1000.0)
    }

    /// CPU time per key in microseconds, user and system, of all processes of the target.
    /// Unlike the other results, it is meaningful on a busy machine.
    pub fn cpu_us(&self) -> f64 {
        self.cpu_seconds * 1e6 / self.done.max(1) as f64
    }

    /// How often a thread of the target slept and woke again, per key.
    pub fn wakeups(&self) -> f64 {
        self.wakeups as f64 / self.done.max(1) as f64
    }
}

impl Load {
    pub async fn run(
        &self,
        target: &Target,
        kind: Kind,
        duration: Duration,
    ) -> anyhow::Result<Figures> {
        let wait = async {
            sleep(duration).await;
            Ok(())
        };
        Ok(self.run_during(target, kind, wait).await?.0)
    }

    /// Runs until `work` ends, and also returns its result.
    pub async fn run_during<T>(
        &self,
        target: &Target,
        kind: Kind,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(Figures, T)> {
        let workload = Workload::new(kind, self.preloaded)?;
        let connect = |n| Client::connect(target, n, self.value_bytes);
        let clients = try_join_all((0..self.connections).map(connect)).await?;
        let mut workers = JoinSet::new();
        let (cpu, woken) = (cpu_seconds(&target.pids), wakeups(&target.pids));
        let (began, ticks) = (Instant::now(), machine_ticks());
        let (stop, is_over) = watch::channel(false);
        for (n, client) in clients.into_iter().enumerate() {
            let operations = workload.clone().operations(n);
            workers.spawn(send_until(
                is_over.clone(),
                client,
                operations,
                target.protocol,
            ));
        }
        let result = work.await?;
        stop.send_replace(true);
        let results = workers.join_all().await;
        let ticks_after = machine_ticks();
        let mut figures = Figures {
            seconds: began.elapsed().as_secs_f64(),
            cpu_seconds: cpu_seconds(&target.pids) - cpu,
            wakeups: wakeups(&target.pids).saturating_sub(woken),
            ticks: ticks_after.0.saturating_sub(ticks.0),
            stolen_ticks: ticks_after.1.saturating_sub(ticks.1),
            ..Figures::default()
        };
        for result in results {
            figures.add(result?);
        }
        // the last writes to durable Valkey are not counted
        if matches!(kind, Kind::Counter | Kind::IncrHot) && target.protocol != Protocol::Valkey {
            let value = connect(0).await?.counter(&workload.counter_key()).await?;
            let (done, failed) = (figures.done as u64, figures.failed.count() as u64);
            ensure!(
                (done..=done + failed).contains(&value),
                "{}: the counter is at {value} after {done} increments and {failed} unknown outcomes",
                target.name
            );
        }
        Ok((figures, result))
    }

    /// Writes the keys that [`Kind::Get`] reads.
    pub async fn write_own_keys(&self, target: &Target) -> anyhow::Result<()> {
        let write = async |connection| {
            let mut client = Client::connect(target, connection, self.value_bytes).await?;
            let keys = (0..KEYS_PER_CONNECTION).map(|n| own_key(connection, n));
            if target.protocol == Protocol::Valkey {
                return client
                    .send_until_done(&Operation::PutAll(keys.collect()))
                    .await;
            }
            for key in keys {
                client.send_until_done(&Operation::Put(key)).await?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..self.connections).map(write)).await?;
        Ok(())
    }
}

async fn send_until(
    mut is_over: watch::Receiver<bool>,
    mut client: Client,
    operations: impl Iterator<Item = Operation>,
    protocol: Protocol,
) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    for operation in operations {
        let began = Instant::now();
        if *is_over.borrow() {
            break;
        }
        let response = client.send(&operation);
        let outcome = if protocol == Protocol::Valkey {
            // with no write behind it, the last one waits up to a second for a timer of the replicas
            tokio::select! {
                outcome = response => outcome,
                _ = is_over.changed() => break,
            }
        } else {
            response.await
        };
        match outcome? {
            Outcome::Done => figures.record(began.elapsed(), operation.keys()),
            Outcome::Conflict => figures.conflicts += 1,
            Outcome::Failed(code) => figures.failed.record(code),
        }
    }
    Ok(figures)
}

/// All CPU time of the machine so far, and its `steal` part.
fn machine_ticks() -> (u64, u64) {
    /// The later columns are included in the first.
    const STEAL: usize = 7;
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let columns = stat.split_whitespace().skip(1).take(STEAL + 1);
    let ticks: Vec<u64> = columns.filter_map(|column| column.parse().ok()).collect();
    (ticks.iter().sum(), ticks.get(STEAL).copied().unwrap_or(0))
}

/// CPU time of the processes so far, in seconds.
pub fn cpu_seconds(pids: &[u32]) -> f64 {
    /// `USER_HZ`, which is 100 on all common Linux systems.
    const TICKS_PER_SECOND: f64 = 100.0;
    let ticks = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // the process name may contain anything, so count from its closing bracket
        let fields = stat.rsplit_once(')')?.1.split_whitespace();
        let times = fields.skip(11).take(2);
        Some(times.filter_map(|t| t.parse::<f64>().ok()).sum::<f64>())
    };
    pids.iter().filter_map(ticks).sum::<f64>() / TICKS_PER_SECOND
}

/// The voluntary context switches so far, of all threads that the processes have now.
fn wakeups(pids: &[u32]) -> u64 {
    let tasks = |pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok();
    let of_task = |task: std::fs::DirEntry| {
        let status = std::fs::read_to_string(task.path().join("status")).ok()?;
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        count.trim().parse::<u64>().ok()
    };
    let all = pids.iter().filter_map(tasks).flatten().flatten();
    all.filter_map(of_task).sum()
}

/// `VmRSS`, the resident memory of a process, or `VmHWM`, its peak.
pub fn memory_mb(pid: u32, field: &str) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(field))?;
    let kib: f64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib / 1024.0)
}
