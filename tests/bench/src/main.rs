//! Benchmark of a local cluster, compared with a plain HTTP server and etcd.
//!
//! ```text
//! cargo build --release && cargo run --release -p bench
//! ```
//!
//! Starts three `ringd` nodes, a minimal axum echo server, and three etcd nodes, if `etcd` is in
//! `PATH` (Debian package `etcd-server`) or given by a flag. All use the same disk and get the same
//! load, in turns with a changing order, so that background load affects all alike. In both stores,
//! writes are on a majority of disks before the response, and reads are linearizable. etcd is asked
//! over gRPC, as its own clients do, and over its JSON gateway.
//!
//! Also prints the time until the nodes agree, the time until a killed node is marked dead, and the
//! resident memory. On a busy machine, only the ratios and the CPU time per request are meaningful.
//!
//! `--gossip`, `--flood` and `--backup` run other benchmarks: see `gossip.rs`, `flood.rs` and `backup.rs`.

mod access;
mod backup;
mod echo;
mod etcd;
mod flood;
mod gossip;
mod load;
mod ringd;

use std::{path::PathBuf, time::Duration};

use anyhow::Context;
use clap::Parser;

use etcd::Etcd;
use load::{Figures, Kind, Load, Protocol, Target};
use ringd::Ringd;

/// Load before each measurement, not measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// Benchmark of a three-node local cluster.
#[derive(Parser)]
struct Args {
    /// Seconds per measurement, over all turns.
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// Turns per measurement.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    turns: u32,
    /// Numbers of connections, comma separated.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    connections: Vec<usize>,
    /// Size of the values in bytes.
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// The ringd binary. Default: the one next to this program.
    #[arg(long)]
    ringd: Option<PathBuf>,
    /// Another ringd binary to compare with, for example from before a change.
    #[arg(long)]
    against: Option<PathBuf>,
    /// The etcd binary. Default: the one in PATH.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Do not compare with etcd.
    #[arg(long, conflicts_with = "etcd")]
    no_etcd: bool,
    /// Only measure small writes while this number of connections write large values.
    #[arg(long)]
    flood: Option<usize>,
    /// Only save and restore this number of keys.
    #[arg(long, value_name = "KEYS")]
    backup: Option<u64>,
    /// Run the echo server on this port (used internally).
    #[arg(long, hide = true)]
    echo_server: Option<u16>,
    #[command(flatten)]
    gossip: gossip::Settings,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    test_support::client::provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("TLS is set up already"))?;
    if let Some(port) = args.echo_server {
        return echo::serve(port).await;
    }
    let ringd = match &args.ringd {
        Some(path) => path.clone(),
        None => std::env::current_exe()?.with_file_name("ringd"),
    };
    for program in [&ringd].into_iter().chain(&args.against) {
        anyhow::ensure!(
            program.is_file(),
            "no daemon at {}; build it first: cargo build --release",
            program.display()
        );
    }
    if args.gossip.gossip {
        return gossip::run(&args.gossip, &ringd).await;
    }
    let dir = tempfile::tempdir()?;
    if let Some(connections) = args.flood {
        return small_beside_large(&args, &ringd, connections).await;
    }
    if let Some(keys) = args.backup {
        let turn = Duration::from_secs(args.seconds);
        return backup::run(keys, args.value_bytes, turn, &ringd, dir.path()).await;
    }
    let echo = echo::Echo::start().await.context("the echo server")?;
    let mut cluster = Ringd::start(&ringd).await?;
    let secure = Ringd::start_secure(&ringd).await?;
    let other = match &args.against {
        Some(path) => Some(Ringd::start(path).await?),
        None => None,
    };
    let etcd = start_etcd(&args, dir.path()).await?;
    println!(
        "three nodes agree {:.2} s after the last was started\n",
        cluster.agreed_after_s
    );

    let mut targets = vec![echo.target(), cluster.target(), secure.target()];
    targets.extend(other.as_ref().map(other_target));
    targets.extend(etcd.iter().flat_map(Etcd::targets));
    table(&args, &targets).await?;

    let mut processes = cluster.processes();
    processes.extend(etcd.iter().flat_map(Etcd::processes));
    for (name, pid) in processes {
        println!("{name}: {:.0} MB resident", resident_mb(pid).unwrap_or(0.0));
    }
    drop(etcd);
    let noticed = cluster.kill_last_and_wait().await?;
    println!("killed node marked dead by both others after {noticed:.1} s");
    Ok(())
}

fn other_target(cluster: &Ringd) -> Target {
    Target {
        name: "ringd, the other binary".into(),
        ..cluster.target()
    }
}

async fn small_beside_large(
    args: &Args,
    ringd: &std::path::Path,
    connections: usize,
) -> anyhow::Result<()> {
    let cluster = Ringd::start(ringd).await?;
    let other = match &args.against {
        Some(path) => Some(Ringd::start(path).await?),
        None => None,
    };
    let mut targets = vec![cluster.target()];
    targets.extend(other.as_ref().map(other_target));
    let turn = Duration::from_secs(args.seconds) / args.turns;
    flood::run(&targets, connections, args.turns, turn).await
}

async fn start_etcd(args: &Args, dir: &std::path::Path) -> anyhow::Result<Option<Etcd>> {
    if args.no_etcd {
        return Ok(None);
    }
    let found = args.etcd.clone().or_else(etcd::in_path);
    let Some(path) = found else {
        println!("without etcd: none is in PATH (Debian: apt-get install etcd-server)");
        return Ok(None);
    };
    Ok(Some(Etcd::start(&path, dir).await.context("etcd")?))
}

/// Measures all targets and prints the results.
async fn table(args: &Args, targets: &[Target]) -> anyhow::Result<()> {
    println!(
        "{:<34} {:>5} {:>9} {:>8} {:>8} {:>7} {:>8} {:>8} {:>8}",
        "", "conns", "per s", "p50 ms", "p99 ms", "failed", "cpu us", "of echo", "of etcd"
    );
    for connections in &args.connections {
        let load = Load {
            connections: *connections,
            value_bytes: args.value_bytes,
        };
        for kind in [Kind::Put, Kind::Create, Kind::Get] {
            let is_known = |t: &&Target| kind != Kind::Create || t.protocol == Protocol::Ring;
            let targets: Vec<Target> = targets.iter().filter(is_known).cloned().collect();
            let all = measure(args, &load, &targets, kind).await?;
            let etcd = targets.iter().position(|t| t.protocol == Protocol::Etcd);
            for (target, figures) in targets.iter().zip(&all) {
                let what = format!("{} {}", target.name, kind.name());
                row(
                    &what,
                    *connections,
                    figures,
                    &all[0],
                    etcd.map(|at| &all[at]),
                );
            }
        }
        println!();
    }
    Ok(())
}

async fn measure(
    args: &Args,
    load: &Load,
    targets: &[Target],
    kind: Kind,
) -> anyhow::Result<Vec<Figures>> {
    for target in targets {
        if kind == Kind::Get {
            load.fill(target).await?;
        }
        load.run(target, kind, WARM_UP).await?;
    }
    let turn = Duration::from_secs(args.seconds) / args.turns;
    let mut all: Vec<Figures> = targets.iter().map(|_| Figures::default()).collect();
    for first in 0..args.turns as usize {
        for n in 0..targets.len() {
            let at = (first + n) % targets.len();
            all[at].add(load.run(&targets[at], kind, turn).await?);
        }
    }
    Ok(all)
}

fn row(what: &str, connections: usize, figures: &Figures, echo: &Figures, etcd: Option<&Figures>) {
    let rate = figures.per_second();
    let of = |other: &Figures| format!("{:.2}", rate / other.per_second().max(f64::MIN_POSITIVE));
    println!(
        "{what:<34} {connections:>5} {rate:>9.0} {:>8.2} {:>8.2} {:>7} {:>8.0} {:>8} {:>8}",
        figures.percentile_ms(50),
        figures.percentile_ms(99),
        figures.failed,
        figures.cpu_us(),
        of(echo),
        etcd.map_or_else(String::new, of),
    );
}

/// Resident memory of a process.
fn resident_mb(pid: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|l| l.starts_with("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib / 1024.0)
}
