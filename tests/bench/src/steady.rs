//! What clients notice of background jobs and of a large store: the rows, and their order.

mod expiry;
mod job;
mod large;
mod outage;
mod rig;
mod small;

pub use self::rig::rest;

use std::path::Path;

use anyhow::ensure;
use clap::ValueEnum;

use large::Large;

/// The small jobs get this fraction of the keys.
const SMALL_DIVISOR: u64 = 10;

#[derive(clap::Args)]
#[group(skip)]
pub struct Settings {
    /// Only measure background jobs and a store with this number of keys.
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u64).range(1000..))]
    pub steady: Option<u64>,
    /// Only these rows of --steady, comma separated.
    #[arg(long, value_delimiter = ',', requires = "steady")]
    rows: Vec<Row>,
    /// Run the jobs of --steady without clients, and print their seconds and CPU time.
    #[arg(long, requires = "steady")]
    idle: bool,
}

/// In the order of measurement. The rows from `Get` on share one large cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Row {
    Expiry,
    ExpiryCpu,
    Watcher,
    Hints,
    AntiEntropy,
    TombstoneGc,
    Compaction,
    Get,
    Restart,
    Backup,
    ReReplication,
    Join,
    Replicas,
    Memory,
}

/// What all rows of one binary have in common.
#[derive(Clone, Copy)]
struct Setup<'a> {
    ringd: &'a Path,
    value_bytes: usize,
    is_idle: bool,
}

impl Settings {
    fn has(&self, row: Row) -> bool {
        if !self.rows.is_empty() {
            return self.rows.contains(&row);
        }
        !self.idle || !matches!(row, Row::ExpiryCpu | Row::Watcher | Row::Get | Row::Restart)
    }
}

/// A row that fails does not end the run, because the others take minutes to prepare.
pub async fn run(
    settings: &Settings,
    keys: u64,
    value_bytes: usize,
    programs: &[&Path],
    mut etcd: Option<&Path>,
) -> anyhow::Result<()> {
    let mut failures = 0;
    for ringd in programs {
        println!("\n{}: values of {value_bytes} bytes", ringd.display());
        let setup = Setup {
            ringd,
            value_bytes,
            is_idle: settings.idle,
        };
        job::print_header(setup);
        let mut large = None;
        for &row in Row::value_variants() {
            if !settings.has(row) {
                continue;
            }
            if row >= Row::Get && large.is_none() {
                large = Some(Large::load(setup, keys).await?);
            }
            let few = keys / SMALL_DIVISOR;
            let result = match (row, &mut large) {
                (Row::Expiry, _) => expiry::clients(setup, few).await,
                (Row::ExpiryCpu, _) => expiry::cpu(setup, few).await,
                (Row::Watcher, _) => expiry::watcher(setup, few).await,
                (Row::Hints, _) => small::hints(setup, few).await,
                (Row::AntiEntropy, _) => small::anti_entropy(setup, few).await,
                (Row::TombstoneGc, _) => small::tombstone_gc(setup, few).await,
                (Row::Compaction, _) => small::compaction(setup, few).await,
                (Row::Get, Some(large)) => large.get(etcd.take()).await,
                (Row::Restart, Some(large)) => large.restart().await,
                (Row::Backup, Some(large)) => large.backup().await,
                (Row::ReReplication, Some(large)) => large.re_replication().await,
                (Row::Join, Some(large)) => large.join().await,
                (Row::Replicas, Some(large)) => large.replicas().await,
                (Row::Memory, Some(large)) => large.memory().await,
                (_, None) => unreachable!("the large cluster was loaded above"),
            };
            if let (Err(why), Some(name)) = (result, row.to_possible_value()) {
                println!("{} failed: {why:#}", name.get_name());
                failures += 1;
            }
        }
    }
    ensure!(failures == 0, "{failures} rows failed");
    Ok(())
}
