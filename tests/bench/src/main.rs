//! Benchmark of a local cluster, compared with a plain HTTP server, etcd and Valkey.
//!
//! ```text
//! cargo build --profile dist --bins && cargo run --profile dist -p bench
//! ```
//!
//! Starts three `ringd` nodes, a minimal axum echo server, and three etcd nodes, if `etcd` is in
//! `PATH` (Debian package `etcd-server`) or given by a flag. All use the same disk and get the same
//! load, in turns with a changing order, so that background load affects all alike. In both stores,
//! writes are on a majority of disks before the response, and reads are linearizable. etcd is asked
//! over gRPC, as its own clients do, and over its JSON gateway. Durable Valkey takes part likewise.
//!
//! Also prints the time until the nodes agree, the time until a killed node is marked dead, and the
//! resident memory. On a busy machine, only the ratios and the CPU time per request are meaningful.
//!
//! Flags run other benchmarks instead: see `counts.rs`, `backup.rs`, `deletes.rs`, `deploys.rs`, `distance.rs`, `everyday.rs`,
//! `flood.rs`, `history.rs`, `gossip.rs`, `refusals.rs`, `slow_disk.rs`, `steady.rs`, `sync.rs` and `watch.rs`.

#![expect(
    clippy::disallowed_methods,
    reason = "its programs may be tuned through the environment"
)]

mod access;
mod backup;
mod client;
mod counts;
mod deletes;
mod deploys;
mod distance;
mod echo;
mod etcd;
mod everyday;
mod failures;
mod flood;
mod gossip;
mod history;
mod keys;
mod load;
mod program;
mod rates;
mod refusals;
mod resp;
mod ringd;
mod slow_disk;
mod steady;
mod sync;
mod valkey;
mod watch;
mod workload;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use clap::Parser;

use client::Target;
use distance::delays::Delays;
use etcd::Etcd;
use rates::Role;
use ringd::Ringd;
use valkey::Valkey;

/// That of `ringd`, so that the echo server differs from a node only in its work.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmark of a three-node local cluster.
#[derive(Parser)]
struct Args {
    #[command(flatten)]
    rates: rates::Settings,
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
    /// The valkey-server binary. Default: the one in PATH.
    #[arg(long)]
    valkey: Option<PathBuf>,
    /// Only count the instructions and allocations of single requests and batches; needs valgrind.
    #[arg(long)]
    counts: bool,
    /// Only measure small writes while this number of connections write large values.
    #[arg(long)]
    flood: Option<usize>,
    /// Only measure reads and writes while this number of connections send requests that are refused.
    #[arg(long, value_name = "CONNECTIONS", conflicts_with = "flood")]
    refusals: Option<usize>,
    /// Only save and restore this number of keys.
    #[arg(long, value_name = "KEYS")]
    backup: Option<u64>,
    /// Only restore this number of keys, with each ringd and the ringmaster beside it.
    #[arg(long, value_name = "KEYS")]
    restore: Option<u64>,
    /// Only sync this number of keys between two prefixes, and a tenth of them.
    #[arg(long, value_name = "KEYS")]
    sync: Option<u64>,
    /// Only sync and revert this number of keys, with each ringd and the ringmaster beside it.
    #[arg(long, value_name = "KEYS")]
    deploys: Option<usize>,
    /// Only write and delete this number of keys, and wait for tombstone GC.
    #[arg(long, value_name = "KEYS")]
    deletes: Option<u64>,
    /// Only measure what key history costs.
    #[arg(long)]
    history: bool,
    /// The grace period of tombstones for --deletes.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    grace_seconds: u64,
    /// Only measure the time from a write to its event, with 1 and with 1,000 watchers.
    #[arg(long)]
    watch: bool,
    /// Only measure writers beside a stalled watcher, 10,000 watchers, and a watch of this number of keys.
    #[arg(long, value_name = "KEYS")]
    watch_limits: Option<u64>,
    /// Run the echo server on this port (used internally).
    #[arg(long, hide = true)]
    echo_server: Option<u16>,
    /// Only measure reads while each sync of one node takes 0.8 s; needs strace.
    #[arg(long)]
    slow_disk: bool,
    #[command(flatten)]
    distance: distance::Settings,
    #[command(flatten)]
    everyday: everyday::Settings,
    #[command(flatten)]
    gossip: gossip::Settings,
    #[command(flatten)]
    steady: steady::Settings,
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
    let programs = [&ringd].into_iter().chain(&args.against);
    let programs: Vec<&Path> = programs.map(PathBuf::as_path).collect();
    for program in &programs {
        anyhow::ensure!(
            program.is_file(),
            "no daemon at {}; build it first: cargo build --profile dist --bins",
            program.display()
        );
        program::print_version(program).await?;
    }
    if args.gossip.gossip {
        return gossip::run(&args.gossip, &ringd).await;
    }
    let value_bytes = args.rates.value_bytes;
    if args.counts {
        return counts::run(&programs, value_bytes).await;
    }
    if let Some(keys) = args.steady.steady {
        let etcd = find_etcd(&args).await?;
        return steady::run(&args.steady, keys, value_bytes, &programs, etcd.as_deref()).await;
    }
    if args.slow_disk {
        return slow_disk::run(&ringd).await;
    }
    if let Some(round_trip) = args.distance.distance {
        let etcd = find_etcd(&args).await?;
        return distance::run(
            &args.distance,
            round_trip,
            &args.rates,
            (&ringd, etcd.as_deref()),
        )
        .await;
    }
    let dir = tempfile::tempdir()?;
    if let Some(connections) = args.flood.or(args.refusals) {
        return beside_flood(&args, &ringd, connections).await;
    }
    if let Some(keys) = args.everyday.everyday {
        let peers = (find_etcd(&args).await?, find_valkey(&args).await?);
        let rig = everyday::Rig::start(
            &args.everyday,
            (keys, value_bytes),
            &ringd,
            peers,
            dir.path(),
        );
        return everyday::run(&args.everyday, &args.rates, &rig.await?).await;
    }
    if let Some(keys) = args.backup {
        let turn = Duration::from_secs(args.rates.seconds);
        return backup::run(keys, value_bytes, turn, &ringd, dir.path()).await;
    }
    if let Some(keys) = args.restore {
        return backup::compare_restores(keys, value_bytes, &programs, dir.path()).await;
    }
    if let Some(keys) = args.sync {
        return sync::run(keys, value_bytes, &ringd, dir.path()).await;
    }
    if let Some(keys) = args.deploys {
        return deploys::run(keys, &programs, dir.path()).await;
    }
    let grace = Duration::from_secs(args.grace_seconds);
    if let Some(keys) = args.deletes {
        for program in programs {
            deletes::run(keys, value_bytes, grace, program).await?;
        }
        return Ok(());
    }
    if args.history {
        return history::run(&ringd, value_bytes).await;
    }
    if args.watch {
        return compare_watches(&args, &ringd, dir.path()).await;
    }
    if let Some(keys) = args.watch_limits {
        watch::allow_many_connections()?;
        let cluster = Ringd::start(&ringd).await?;
        let length = Duration::from_secs(args.rates.seconds);
        return watch::limits::run(&cluster.target(), keys, value_bytes, length).await;
    }
    if args.rates.redis {
        return compare_redis(&args, &ringd, dir.path()).await;
    }
    compare_rates(&args, &ringd, dir.path()).await
}

async fn compare_redis(args: &Args, ringd: &Path, dir: &Path) -> anyhow::Result<()> {
    let cluster = Ringd::start_with_redis(ringd).await?;
    let mut targets = vec![
        (Role::Variant, cluster.redis_target()),
        (Role::Other, cluster.target()),
    ];
    let mut peers = Vec::new();
    if let Some(path) = find_valkey(args).await? {
        peers.push((Role::Valkey, Valkey::start(&path, dir).await?));
        peers.push((
            Role::Variant,
            Valkey::start_with_defaults(&path, dir).await?,
        ));
    }
    targets.extend(peers.iter().map(|(role, peer)| (*role, peer.target())));
    rates::run(&args.rates, &targets).await
}

async fn compare_watches(args: &Args, ringd: &Path, dir: &Path) -> anyhow::Result<()> {
    watch::allow_many_connections()?;
    let cluster = Ringd::start(ringd).await?;
    let other = start_other(args).await?;
    let etcd = start_etcd(args, dir).await?;
    let mut targets = vec![cluster.target()];
    targets.extend(other.as_ref().map(other_target));
    targets.extend(etcd.as_ref().map(Etcd::members));
    watch::run(&targets, args.rates.turns as usize, args.rates.value_bytes).await
}

async fn compare_rates(args: &Args, ringd: &Path, dir: &Path) -> anyhow::Result<()> {
    let mut cluster = Ringd::start(ringd).await?;
    println!(
        "three nodes agree {:.2} s after the last was started\n",
        cluster.agreed_after_s
    );
    let other = start_other(args).await?;
    let etcd = start_etcd(args, dir).await?;
    let valkey = start_valkey(args, dir).await?;
    let mut targets = vec![(Role::Ringd, cluster.target())];
    targets.extend(other.iter().map(|other| (Role::Other, other_target(other))));
    targets.extend(etcd.iter().map(|etcd| (Role::Etcd, etcd.target())));
    targets.extend(valkey.iter().map(|valkey| (Role::Valkey, valkey.target())));
    if args.rates.only.is_empty() {
        let echo = echo::Echo::start(&[]).await.context("the echo server")?;
        let secure = Ringd::start_secure(ringd).await?;
        targets.extend(etcd.iter().map(|etcd| (Role::Variant, etcd.gateway())));
        targets.push((Role::Variant, secure.target()));
        targets.push((Role::Echo, echo.target()));
        rates::run(&args.rates, &targets).await?;
    } else {
        rates::run(&args.rates, &targets).await?;
    }

    let mut processes = cluster.processes();
    processes.extend(etcd.iter().flat_map(Etcd::processes));
    for (name, pid) in processes {
        let resident = load::memory_mb(pid, "VmRSS").unwrap_or(0.0);
        println!("{name}: {resident:.0} MB resident");
    }
    drop((etcd, valkey));
    let noticed = cluster.kill_last_and_wait().await?;
    println!("killed node marked dead by both others after {noticed:.1} s");
    Ok(())
}

async fn start_other(args: &Args) -> anyhow::Result<Option<Ringd>> {
    match &args.against {
        Some(path) => Ok(Some(Ringd::start(path).await?)),
        None => Ok(None),
    }
}

fn other_target(cluster: &Ringd) -> Target {
    Target {
        name: "ringd, the other binary".into(),
        ..cluster.target()
    }
}

async fn beside_flood(args: &Args, ringd: &Path, connections: usize) -> anyhow::Result<()> {
    let cluster = Ringd::start(ringd).await?;
    let other = start_other(args).await?;
    let mut targets = vec![cluster.target()];
    targets.extend(other.as_ref().map(other_target));
    let (turns, turn) = (args.rates.turns, args.rates.turn());
    if args.refusals.is_some() {
        refusals::run(&targets, connections, turns, turn).await
    } else {
        flood::run(&targets, connections, turns, turn).await
    }
}

async fn find_etcd(args: &Args) -> anyhow::Result<Option<PathBuf>> {
    if args.no_etcd {
        return Ok(None);
    }
    let found = args.etcd.clone().or_else(|| program::in_path("etcd"));
    let Some(path) = found else {
        println!("without etcd: none is in PATH (Debian: apt-get install etcd-server)");
        return Ok(None);
    };
    program::print_version(&path).await?;
    Ok(Some(path))
}

async fn start_etcd(args: &Args, dir: &Path) -> anyhow::Result<Option<Etcd>> {
    let Some(path) = find_etcd(args).await? else {
        return Ok(None);
    };
    Ok(Some(
        Etcd::start(&path, dir, Delays::default())
            .await
            .context("etcd")?,
    ))
}

async fn find_valkey(args: &Args) -> anyhow::Result<Option<PathBuf>> {
    let found = args
        .valkey
        .clone()
        .or_else(|| program::in_path("valkey-server"));
    let Some(path) = found else {
        println!("without Valkey: no valkey-server is in PATH");
        return Ok(None);
    };
    program::print_version(&path).await?;
    Ok(Some(path))
}

async fn start_valkey(args: &Args, dir: &Path) -> anyhow::Result<Option<Valkey>> {
    let Some(path) = find_valkey(args).await? else {
        return Ok(None);
    };
    Ok(Some(Valkey::start(&path, dir).await.context("Valkey")?))
}
