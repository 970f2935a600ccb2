//! Requests across zones, compared with etcd: their sequential steps, their times, and the rate of one Redis connection.

pub mod delays;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures_util::future::try_join_all;
use test_support::redis::Redis;

use self::delays::Delays;
use crate::{
    client::{Protocol, Target},
    etcd::Etcd,
    keys,
    load::{Figures, Load},
    ringd::Ringd,
    workload::{KEYS_PER_CONNECTION, Kind},
};

const KINDS: [Kind; 4] = [Kind::GetAny, Kind::Put, Kind::Ttl, Kind::Create];
const TARGETS: [&str; 5] = [
    "ringd",
    "one distant",
    "one dead",
    "etcd leader",
    "etcd follower",
];
/// So long that all other work of a request takes less than one step.
const COUNTED_STEP: Duration = Duration::from_millis(40);
/// Added to the round trip of the distant replica. A request that waited for it would count five more steps.
const FURTHER: Duration = Duration::from_millis(200);
const COUNTING_TIME: Duration = Duration::from_secs(1);
const PIPELINE: usize = 32;

#[derive(clap::Args)]
#[group(skip)]
pub struct Settings {
    /// Only measure with a round trip of this many milliseconds between the nodes; needs strace.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub distance: Option<Duration>,
    /// Milliseconds that --distance adds to each sync.
    #[arg(long, value_name = "MS", default_value = "1.5", value_parser = milliseconds)]
    sync_delay: Duration,
}

fn milliseconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? / 1000.0)?)
}

pub async fn run(
    settings: &Settings,
    round_trip: Duration,
    rates: &crate::rates::Settings,
    programs: (&Path, Option<&Path>),
) -> anyhow::Result<()> {
    let (zero, step_ms) = (Duration::ZERO, COUNTED_STEP.as_secs_f64() * 1000.0);
    let count = async |round_trip, sync| {
        lone_requests(programs, Delays { round_trip, sync }, 1, COUNTING_TIME).await
    };
    let (trips, syncs) = (
        count(COUNTED_STEP, zero).await?,
        count(zero, COUNTED_STEP).await?,
    );
    let steps = |figures: &Figures| (figures.percentile_ms(0) / step_ms).floor();
    print_table("round trips + syncs", &trips, |kind, target| {
        format!(
            "{} + {}",
            steps(&trips[kind][target]),
            steps(&syncs[kind][target])
        )
    });

    let delays = Delays {
        round_trip,
        sync: settings.sync_delay,
    };
    let times = lone_requests(programs, delays, rates.turns, rates.turn()).await?;
    print_table("p50 ms (ringd's to it)", &times, |kind, target| {
        let p50 = |target: usize| times[kind][target].percentile_ms(50);
        format!("{:.2} ({:.2})", p50(target), p50(0) / p50(target))
    });
    pipelines(programs.0, delays, rates).await
}

fn print_table(title: &str, figures: &[Vec<Figures>], cell: impl Fn(usize, usize) -> String) {
    let row = |name: &str, cell: &dyn Fn(usize) -> String| {
        let cells: Vec<_> = (0..figures[0].len())
            .map(|at| format!("{:>16}", cell(at)))
            .collect();
        println!("{name:<28}{}", cells.concat());
    };
    row(title, &|target| TARGETS[target].to_owned());
    for (at, kind) in KINDS.into_iter().enumerate() {
        row(kind.name(Protocol::Ring), &|target| cell(at, target));
    }
    println!();
}

/// The figures of one connection to new clusters, by kind and target.
async fn lone_requests(
    (ringd, etcd): (&Path, Option<&Path>),
    delays: Delays,
    turns: u32,
    turn: Duration,
) -> anyhow::Result<Vec<Vec<Figures>>> {
    let start = async |last_further| Ringd::start_distant(ringd, delays, last_further).await;
    let (even, with_distant) = (start(Duration::ZERO).await?, start(FURTHER).await?);
    let mut with_dead = start(Duration::ZERO).await?;
    with_dead.kill_last_and_wait().await?;
    let dir = tempfile::tempdir()?;
    let etcd = match etcd {
        Some(path) => Some(Etcd::start(path, dir.path(), delays).await?),
        None => None,
    };
    let mut targets = [&even, &with_distant, &with_dead]
        .map(Ringd::first_node)
        .to_vec();
    for members in etcd.iter().map(Etcd::members) {
        let through = |at: usize| Target {
            addresses: vec![members.addresses[at].clone()],
            ..members.clone()
        };
        targets.extend([through(0), through(1)]);
    }
    let load = Load {
        connections: 1,
        value_bytes: 100,
        preloaded: 1,
    };
    for target in &targets {
        keys::preload(target, load.preloaded, load.value_bytes).await?;
    }
    let mut all = Vec::new();
    for kind in KINDS {
        let mut figures = vec![Figures::default(); targets.len()];
        for at in (0..turns).flat_map(|_| 0..targets.len()) {
            let run = load.run(&targets[at], kind, turn).await?;
            ensure!(
                run.failed.count() == 0,
                "{}: {} requests failed",
                TARGETS[at],
                run.failed
            );
            figures[at].add(run);
        }
        all.push(figures);
    }
    Ok(all)
}

async fn pipelines(
    ringd: &Path,
    delays: Delays,
    rates: &crate::rates::Settings,
) -> anyhow::Result<()> {
    let cluster = Ringd::start_distant(ringd, delays, Duration::ZERO).await?;
    let address = &cluster.redis_target().addresses[0];
    println!(
        "{:<28}{:>16}{:>16}{:>16}",
        "per s, with redis_overlap", "-c 1 -P 32", "-c 32", "ratio"
    );
    for command in ["SET k:# 1 EX 3600", "GET k:#", "INCR n:#"] {
        let (mut pipelined, mut parallel) = (0.0, 0.0);
        for _ in 0..rates.turns {
            let rate = |first, depth| rate(address, command, first, depth, rates.turn());
            pipelined += rate(0, PIPELINE).await?;
            let connections = (0..PIPELINE as u64).map(|n| rate(n * KEYS_PER_CONNECTION, 1));
            parallel += try_join_all(connections).await?.into_iter().sum::<f64>();
        }
        let [one, many] = [pipelined, parallel].map(|sum| sum / f64::from(rates.turns));
        println!("{command:<28}{one:>16.0}{many:>16.0}{:>16.2}", one / many);
    }
    Ok(())
}

/// Of one connection that sends `depth` commands at once. Each has the number of a key instead of `#`.
async fn rate(
    address: &str,
    command: &str,
    first: u64,
    depth: usize,
    length: Duration,
) -> anyhow::Result<f64> {
    let mut redis = Redis::connect(address).await?;
    let mut keys = (first..first + KEYS_PER_CONNECTION).cycle();
    let (began, mut done) = (Instant::now(), 0);
    while began.elapsed() < length {
        let line = |key: u64| command.replace('#', &key.to_string()) + "\r\n";
        let lines: String = keys.by_ref().take(depth).map(line).collect();
        redis.write(lines.as_bytes()).await?;
        for _ in 0..depth {
            let reply = redis.read().await?;
            ensure!(!reply.is_error(""), "{command}: {reply:?}");
        }
        done += depth;
    }
    Ok(done as f64 / began.elapsed().as_secs_f64())
}
