//! Everyday work, each job through the interface that people use for it, compared with etcd or durable Valkey.

mod rig;
mod rows;

use std::time::{Duration, Instant};

use clap::ValueEnum;

pub use self::rig::Rig;
use self::rows::{Row, Side};
use crate::{
    load::{Load, cpu_seconds},
    rates,
    steady::rest,
    workload::Kind,
};

/// Short jobs are repeated until a turn has taken so long.
const TURN: Duration = Duration::from_millis(150);
const CLIENTS: usize = 4;

#[derive(clap::Args)]
#[group(skip)]
pub struct Settings {
    /// Only time everyday work, with this number of keys under the large prefix.
    #[arg(long, value_name = "KEYS")]
    pub everyday: Option<u64>,
    /// Only these jobs, comma separated.
    #[arg(long, value_delimiter = ',', requires = "everyday")]
    jobs: Vec<Row>,
    /// The number of ringd nodes for --everyday.
    #[arg(long, default_value_t = 3, requires = "everyday")]
    nodes: usize,
    /// Also measure the rate that single requests keep beside each job on the large prefix.
    #[arg(long, requires = "everyday")]
    beside: bool,
}

pub async fn run(settings: &Settings, rates: &rates::Settings, rig: &Rig) -> anyhow::Result<()> {
    println!(
        "{:20} {:>10} {:>10} {:>10} {:>7} {:>13}",
        "job", "ms", "CPU ms", "peer, ms", "ratio", "clients keep"
    );
    let is_wanted = |row: &&Row| settings.jobs.is_empty() || settings.jobs.contains(row);
    for &row in Row::value_variants().iter().filter(is_wanted) {
        let (mut ours, mut cpu, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rates.turns {
            let (seconds, used) = turn(rig, row, Side::Ringd).await?;
            ours.push(seconds);
            cpu.push(used);
            if row.has_peer(rig) {
                theirs.push(turn(rig, row, Side::Peer).await?.0);
            }
        }
        let (ours, cpu, theirs) = (median(ours), median(cpu), median(theirs));
        let name = row.to_possible_value().unwrap_or_default();
        let (name, ratio) = (name.get_name(), theirs / ours);
        print!(
            "{name:20} {:10.2} {:10.2} {:10.2} {ratio:7.2}",
            ours * 1e3,
            cpu * 1e3,
            theirs * 1e3
        );
        if settings.beside && row.is_large() {
            print!(" {:11.0} %", 100.0 * kept_rate(rig, row, rates).await?);
        }
        println!();
    }
    Ok(())
}

/// The median seconds of one job, and the mean CPU seconds of the `ringd` nodes for one.
async fn turn(rig: &Rig, row: Row, side: Side) -> anyhow::Result<(f64, f64)> {
    let is_prepared = row.prepare(rig, side).await?;
    if is_prepared {
        rest(&rig.target(side)?).await;
    }
    let pids = rig.target(Side::Ringd)?.pids;
    let (began, cpu, mut seconds) = (Instant::now(), cpu_seconds(&pids), Vec::new());
    while seconds.is_empty() || (!is_prepared && began.elapsed() < TURN) {
        seconds.push(row.run(rig, side).await?.as_secs_f64());
    }
    let cpu = (cpu_seconds(&pids) - cpu) / seconds.len() as f64;
    Ok((median(seconds), cpu))
}

/// The rate of single requests beside the job, divided by their rate before it.
async fn kept_rate(rig: &Rig, row: Row, rates: &rates::Settings) -> anyhow::Result<f64> {
    let (target, length) = (rig.target(Side::Ringd)?, Duration::from_secs(rates.seconds));
    let clients = Load {
        connections: CLIENTS,
        value_bytes: 100,
        preloaded: 0,
    };
    clients.write_own_keys(&target).await?;
    let is_prepared = row.prepare(rig, Side::Ringd).await?;
    rest(&target).await;
    let alone = clients.run(&target, Kind::Mixed, length).await?;
    let jobs = async {
        let began = Instant::now();
        row.run(rig, Side::Ringd).await?;
        while !is_prepared && began.elapsed() < length {
            row.run(rig, Side::Ringd).await?;
        }
        Ok(())
    };
    let (beside, ()) = clients.run_during(&target, Kind::Mixed, jobs).await?;
    Ok(beside.per_second() / alone.per_second())
}

/// Not a number if there are no samples.
fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples.get(samples.len() / 2).copied().unwrap_or(f64::NAN)
}
