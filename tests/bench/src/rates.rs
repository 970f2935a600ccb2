//! Measures each kind of load on all targets in turns, and prints the table.

use std::time::Duration;

use clap::ValueEnum;

use crate::{
    client::{Protocol, Target},
    keys,
    load::{Figures, Load},
    workload::Kind,
};

/// Load before each measurement, not measured.
const WARM_UP: Duration = Duration::from_millis(500);
/// Of the single writes with which a key of a batch is compared.
const SINGLE_WRITERS: usize = 64;

#[derive(clap::Args)]
#[group(skip)]
pub struct Settings {
    /// Seconds per measurement, over all turns.
    #[arg(long, default_value_t = 4)]
    pub seconds: u64,
    /// Turns per measurement.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Numbers of connections for put, create, get, ttl, incr and incr-hot, comma separated.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    connections: Vec<usize>,
    /// Size of the values in bytes.
    #[arg(long, default_value_t = 100)]
    pub value_bytes: usize,
    /// Only these rows, comma separated, and without the echo server, TLS and etcd's JSON gateway.
    #[arg(long, value_delimiter = ',', value_name = "ROWS")]
    pub only: Vec<Kind>,
    /// Only compare the Redis port with HTTP ("other"), with durable Valkey and with its defaults.
    #[arg(long, conflicts_with = "against")]
    pub redis: bool,
    /// Send all clients to one ringd node, instead of spreading them over the three.
    #[arg(long)]
    one_node: bool,
    /// Keys that each cluster gets first; YCSB reads and writes them.
    #[arg(long, value_name = "KEYS", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    preload: u64,
}

/// What a target is in the comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Ringd,
    /// The binary of `--against`, or HTTP with `--redis`.
    Other,
    Etcd,
    Valkey,
    Echo,
    /// Another way to ask a cluster; only for single requests.
    Variant,
}

impl Settings {
    pub fn turn(&self) -> Duration {
        Duration::from_secs(self.seconds) / self.turns
    }

    fn is_chosen(&self, kind: Kind) -> bool {
        let is_available = match kind {
            Kind::Put | Kind::Get | Kind::Ttl => true,
            Kind::Incr | Kind::IncrHot => self.redis,
            _ => !self.redis,
        };
        is_available && (self.only.is_empty() || self.only.contains(&kind))
    }

    fn load(&self, connections: usize) -> Load {
        Load {
            connections,
            value_bytes: self.value_bytes,
            preloaded: self.preload,
        }
    }

    /// Indexes of `count` targets, each once in every turn, in a changing order.
    fn order(&self, count: usize) -> impl Iterator<Item = usize> {
        let turns = 0..self.turns as usize;
        turns.flat_map(move |first| (0..count).map(move |n| (first + n) % count))
    }
}

pub async fn run(settings: &Settings, targets: &[(Role, Target)]) -> anyhow::Result<()> {
    let mut targets = targets.to_vec();
    if settings.one_node {
        println!("all clients use one node");
        for (_, target) in &mut targets {
            target.addresses.truncate(1);
        }
    }
    let targets = targets.as_slice();
    for (_, target) in taking_part(targets, Kind::Batch) {
        keys::preload(&target, settings.preload, settings.value_bytes).await?;
    }
    println!(
        "{:<40} {:>5} {:>8} {:>7} {:>7} {:>6} {:>7} {:>7} {:>7} {:>7} {:>9} {:>8}",
        "",
        "conns",
        "per s",
        "p50 ms",
        "p99 ms",
        "failed",
        "cpu us",
        "wakeups",
        "of echo",
        "of etcd",
        "of Valkey",
        "of other"
    );
    let is_chosen = |kind: &&Kind| settings.is_chosen(**kind);
    for &kind in Kind::value_variants().iter().filter(is_chosen) {
        let fixed = kind.connections().map(|connections| vec![connections]);
        for connections in fixed.unwrap_or_else(|| settings.connections.clone()) {
            let mut targets = taking_part(targets, kind);
            // a lone writer waits for a timer of Valkey's replicas, which is not a cost
            targets.retain(|(role, _)| *role != Role::Valkey || connections > 1);
            let load = settings.load(connections);
            if kind == Kind::Batch {
                batches(settings, &load, &targets).await?;
            } else {
                let all = measure(settings, &load, &targets, kind).await?;
                print_rows(&load, &targets, kind, &all);
            }
        }
    }
    Ok(())
}

fn taking_part(targets: &[(Role, Target)], kind: Kind) -> Vec<(Role, Target)> {
    let takes_part = |(role, target): &&(Role, Target)| match kind {
        Kind::Put | Kind::Get => true,
        Kind::Ttl if target.protocol.is_resp() => true,
        Kind::Incr | Kind::IncrHot => target.protocol.is_resp(),
        Kind::Create => matches!(target.protocol, Protocol::Ring | Protocol::Etcd),
        _ => !matches!(role, Role::Echo | Role::Variant | Role::Valkey),
    };
    targets.iter().filter(takes_part).cloned().collect()
}

async fn measure(
    settings: &Settings,
    load: &Load,
    targets: &[(Role, Target)],
    kind: Kind,
) -> anyhow::Result<Vec<Figures>> {
    for (_, target) in targets {
        if kind == Kind::Get {
            load.write_own_keys(target).await?;
        }
        load.run(target, kind, WARM_UP).await?;
    }
    let mut all = vec![Figures::default(); targets.len()];
    for at in settings.order(targets.len()) {
        all[at].add(load.run(&targets[at].1, kind, settings.turn()).await?);
    }
    Ok(all)
}

/// The batches, what a key costs in them, and what a client of single writes notices of them.
async fn batches(
    settings: &Settings,
    load: &Load,
    targets: &[(Role, Target)],
) -> anyhow::Result<()> {
    let singles = measure(settings, &settings.load(SINGLE_WRITERS), targets, Kind::Put).await?;
    let batches = measure(settings, load, targets, Kind::Batch).await?;
    print_rows(load, targets, Kind::Batch, &batches);
    for (((_, target), batch), single) in targets.iter().zip(&batches).zip(&singles) {
        let (key, write) = (batch.cpu_us(), single.cpu_us());
        println!(
            "{}: a key of a batch takes {key:.1} us, {:.2} of a PUT at {SINGLE_WRITERS} connections ({write:.0} us)",
            target.name,
            key / write
        );
    }

    let (one, turn) = (settings.load(1), settings.turn());
    let mut all = vec![[(); 3].map(|()| Figures::default()); targets.len()];
    for at in settings.order(targets.len()) {
        let (target, [alone, beside, batches]) = (&targets[at].1, &mut all[at]);
        alone.add(one.run(target, Kind::Put, turn).await?);
        let both = tokio::try_join!(
            one.run(target, Kind::Put, turn),
            load.run(target, Kind::Batch, turn)
        )?;
        beside.add(both.0);
        batches.add(both.1);
    }
    for ((_, target), [alone, beside, batches]) in targets.iter().zip(&all) {
        let (p99_alone, p99_beside) = (alone.percentile_ms(99), beside.percentile_ms(99));
        println!(
            "{}: PUT of one client, p99 {p99_alone:.2} ms alone, {p99_beside:.2} ms ({:.1} times) beside {:.0} keys/s in batches; {} writes, {} failed",
            target.name,
            p99_beside / p99_alone,
            batches.per_second(),
            beside.done,
            beside.failed,
        );
    }
    println!();
    Ok(())
}

fn print_rows(load: &Load, targets: &[(Role, Target)], kind: Kind, all: &[Figures]) {
    for ((_, target), figures) in targets.iter().zip(all) {
        let rate = figures.per_second();
        let of = |wanted: Role| {
            let at = targets.iter().position(|(role, _)| *role == wanted);
            at.map_or_else(String::new, |at| {
                format!("{:.2}", rate / all[at].per_second())
            })
        };
        let conflicts = match figures.conflicts {
            0 => String::new(),
            n => format!("  {:.1} conflicts each", n as f64 / figures.done as f64),
        };
        println!(
            "{:<40} {:>5} {rate:>8.0} {:>7.2} {:>7.2} {:>6} {:>7.0} {:>7.1} {:>7} {:>7} {:>9} {:>8}{conflicts}{}",
            format!("{} {}", target.name, kind.name(target.protocol)),
            load.connections,
            figures.percentile_ms(50),
            figures.percentile_ms(99),
            figures.failed.count(),
            figures.cpu_us(),
            figures.wakeups(),
            of(Role::Echo),
            of(Role::Etcd),
            of(Role::Valkey),
            of(Role::Other),
            figures.failed.note(),
        );
    }
    println!();
}
