//! Counts the instructions and allocations of one request on three real nodes, with callgrind.
//!
//! Unlike rates, the counts do not depend on what else the machine does. One client sends one request at a
//! time to the first node, while the clocks of the nodes almost stand still. Work that a write leaves to the
//! next checkpoint is counted when the nodes stop. Instructions of the kernel are not counted.

mod callgrind;
mod profile;

use std::{path::Path, time::Duration};

use anyhow::{Context, ensure};
use test_support::cluster::Cluster;
use tokio::time::timeout;

use crate::{
    client::{BATCH, Client, Operation, Outcome, Target},
    echo::Echo,
    keys,
    ringd::{self, NODES},
};
use callgrind::{Callgrind, wait_until_idle};
use profile::{Cost, Counts, PARTS};

/// Keys in the table before the count.
const STORED: u64 = 64 * BATCH;
const SINGLE_REQUESTS: u64 = 400;
const BATCH_REQUESTS: u64 = 16;
/// An eighth as many requests go first, so that connections are open and buffers have their size.
const WARM_UP_DIVISOR: u64 = 8;
/// The timeouts of the nodes do not fire while their clocks are slow.
const RESPONSE_TIME: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Row {
    Get,
    BatchGet,
    Put,
    PutNew,
    Create,
    Increment,
    BatchPut,
}

impl Row {
    /// The reads come first, so that they find their keys in the table, not among recent writes.
    const ALL: [Self; 7] = [
        Self::Get,
        Self::BatchGet,
        Self::Put,
        Self::PutNew,
        Self::Create,
        Self::Increment,
        Self::BatchPut,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::BatchGet => "key of batch/get",
            Self::Put => "PUT",
            Self::PutNew => "PUT of a new key",
            Self::Create => "conditional create",
            Self::Increment => "GET and If-Match PUT",
            Self::BatchPut => "new key of batch/put",
        }
    }

    /// The number of requests, and of keys in each.
    fn size(self) -> (u64, u64) {
        match self {
            Self::Get | Self::Put | Self::PutNew | Self::Create | Self::Increment => {
                (SINGLE_REQUESTS, 1)
            }
            Self::BatchGet | Self::BatchPut => (BATCH_REQUESTS, BATCH),
        }
    }

    fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::BatchGet)
    }

    fn operation(self, n: u64) -> Operation {
        let batch = |first| keys::stored_range(first + n * BATCH, BATCH);
        match self {
            Self::Get => Operation::Get(keys::stored(n)),
            Self::BatchGet => Operation::GetAll(batch(0)),
            Self::Put => Operation::Put(keys::stored(n)),
            Self::PutNew => Operation::Put(keys::stored(STORED + n)),
            Self::Create => Operation::Create(format!("created-{n}")),
            // the warm-up creates all counters
            Self::Increment => Operation::Increment(format!(
                "counter-{}",
                n % (SINGLE_REQUESTS / WARM_UP_DIVISOR)
            )),
            Self::BatchPut => Operation::PutAll(batch(2 * STORED)),
        }
    }
}

/// The cost of one key.
struct Counted {
    row: Row,
    coordinator: Counts,
    /// The other two nodes together.
    replicas: Counts,
    /// Of all nodes, at the checkpoint.
    deferred: Cost,
}

impl Counted {
    fn total(&self) -> Cost {
        let costs = [
            self.coordinator.total(),
            self.replicas.total(),
            self.deferred,
        ];
        Cost {
            instructions: costs.iter().map(|cost| cost.instructions).sum(),
            allocations: costs.iter().map(|cost| cost.allocations).sum(),
        }
    }
}

pub async fn run(programs: &[&Path], value_bytes: usize) -> anyhow::Result<()> {
    let mut all = Vec::new();
    for program in programs {
        let rows = count_nodes(program, value_bytes).await?;
        println!("{}\n", program.display());
        rows.iter().for_each(print_parts);
        all.push(rows);
    }
    print_totals(&all[0], all.get(1).map(Vec::as_slice));
    if cfg!(debug_assertions) {
        println!("without the bare axum echo: it is part of this program, which is not optimised");
        return Ok(());
    }
    for counted in count_echo(value_bytes).await? {
        let name = format!("bare axum echo, {}", counted.row.name());
        println!("{name:<24}{}", columns(counted.total()));
    }
    Ok(())
}

async fn count_nodes(ringd: &Path, value_bytes: usize) -> anyhow::Result<Vec<Counted>> {
    let callgrind = Callgrind::prepare().await?;
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    // history is on, and covers none of the keys
    cluster.set_env("RINGD_HISTORY_PREFIXES", "config/");
    cluster.form(NODES).await;
    keys::preload(&ringd::target_of(&cluster), STORED, value_bytes).await?;
    // replicas beyond the quorum may still be writing
    read_everywhere(&ringd::target_of(&cluster)).await?;
    ringd::stop(&mut cluster).await?;

    for node in &mut cluster.nodes {
        node.add_wrapper(callgrind.wrapper());
    }
    ringd::start_again(&mut cluster).await;
    let target = ringd::target_of(&cluster);
    // fills the caches
    read_everywhere(&target).await?;
    let mut rows = count_rows(&callgrind, &target, &Row::ALL, value_bytes).await?;

    ringd::stop(&mut cluster).await?;
    let writes = Row::ALL.into_iter().filter(|row| row.is_write());
    let written = writes.map(Row::size);
    let written = written.map(|(requests, keys)| (requests + requests / WARM_UP_DIVISOR) * keys);
    let written: u64 = written.sum();
    let mut deferred = Counts::default();
    for pid in target.pids {
        deferred.add(&callgrind.read(pid)?, 1.0 / written as f64);
    }
    for counted in rows.iter_mut().filter(|counted| counted.row.is_write()) {
        counted.deferred = deferred.storage_threads;
    }
    Ok(rows)
}

async fn count_echo(value_bytes: usize) -> anyhow::Result<Vec<Counted>> {
    let callgrind = Callgrind::prepare().await?;
    let echo = Echo::start(&callgrind.wrapper()).await?;
    let rows = [Row::Get, Row::Put];
    count_rows(&callgrind, &echo.target(), &rows, value_bytes).await
}

async fn read_everywhere(target: &Target) -> anyhow::Result<()> {
    let mut client = Client::connect(target, 0, 0).await?;
    for first in (0..STORED / BATCH).map(|n| n * BATCH) {
        let read = Operation::GetAllEverywhere(keys::stored_range(first, BATCH));
        let outcome = client.send(&read).await?;
        ensure!(outcome == Outcome::Done, "a stored key cannot be read");
    }
    Ok(())
}

async fn count_rows(
    callgrind: &Callgrind,
    target: &Target,
    rows: &[Row],
    value_bytes: usize,
) -> anyhow::Result<Vec<Counted>> {
    let pids = &target.pids;
    let mut client = Client::connect(target, 0, value_bytes).await?;
    callgrind.slow_clocks()?;
    callgrind.begin(pids).await?;
    let mut all = Vec::new();
    for &row in rows {
        let (requests, keys) = row.size();
        let warm_up = requests / WARM_UP_DIVISOR;
        for n in 0..warm_up + requests {
            if n == warm_up {
                callgrind.zero(pids).await?;
            }
            let outcome = timeout(RESPONSE_TIME, client.send(&row.operation(n))).await;
            let outcome = outcome.with_context(|| format!("no response to a {}", row.name()))??;
            ensure!(outcome == Outcome::Done, "a {} failed", row.name());
            wait_until_idle(pids)?;
        }
        let (mut coordinator, mut replicas) = (Counts::default(), Counts::default());
        for (at, counts) in callgrind.take(pids).await?.iter().enumerate() {
            let sum = if at == 0 {
                &mut coordinator
            } else {
                &mut replicas
            };
            sum.add(counts, 1.0 / (requests * keys) as f64);
        }
        all.push(Counted {
            row,
            coordinator,
            replicas,
            deferred: Cost::default(),
        });
    }
    callgrind.release_clocks()?;
    Ok(all)
}

fn columns(cost: Cost) -> String {
    format!("{:>14.0}{:>13.1}", cost.instructions, cost.allocations)
}

fn print_parts(counted: &Counted) {
    let (first, others) = (&counted.coordinator, &counted.replicas);
    let line = |name: &str, first, others| {
        println!("  {name:<22}{}{}", columns(first), columns(others));
    };
    let heads = format!("{:>14}{:>13}", "instructions", "allocations");
    println!("{:<24}{:>27}{:>27}", "", "coordinator", "other two nodes");
    println!("{:<24}{heads}{heads}", counted.row.name());
    for (at, (name, _)) in PARTS.iter().enumerate() {
        line(name, first.parts[at], others.parts[at]);
    }
    line("all parts", first.total(), others.total());
    if counted.row.is_write() {
        let name = "on storage threads";
        line(name, first.storage_threads, others.storage_threads);
        let deferred = columns(counted.deferred);
        println!("  {:<22}{deferred}   (all nodes)", "and at the checkpoint");
    }
    println!();
}

fn print_totals(rows: &[Counted], against: Option<&[Counted]>) {
    let heads = format!("{:>14}{:>13}", "instructions", "allocations");
    let more = against.map(|_| format!("{:>14}{:>13}{:>8}{:>8}", "other binary", "", "ratios", ""));
    println!("{:<24}{heads}{}", "all nodes", more.unwrap_or_default());
    for (at, counted) in rows.iter().enumerate() {
        let total = counted.total();
        let other = against.map(|rows| {
            let other = rows[at].total();
            format!(
                "{}{:>8.3}{:>8.3}",
                columns(other),
                total.instructions / other.instructions,
                total.allocations / other.allocations
            )
        });
        let (name, other) = (counted.row.name(), other.unwrap_or_default());
        println!("{name:<24}{}{other}", columns(total));
    }
}
