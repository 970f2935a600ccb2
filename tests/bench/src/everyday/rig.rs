//! The clusters of the everyday jobs with their keys, and the programs that ask them.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use test_support::{cluster::Cluster, node::Node};
use tokio::process::Command;

use super::{Settings, rows::Side};
use crate::{
    client::{BATCH, Client, Operation, Target},
    distance::delays::Delays,
    etcd::Etcd,
    ringd::target_of,
    steady::rest,
    valkey::Valkey,
};

pub const SMALL: &str = "small/";
pub const SMALL_KEYS: u64 = 50;
pub const LARGE: &str = "large/";
/// The most that one transaction of etcd takes by default.
const TRANSACTION_BYTES: usize = 1024 * 1024;

pub struct Rig {
    /// Under [`LARGE`].
    pub keys: u64,
    pub value_bytes: usize,
    pub dir: PathBuf,
    cluster: Cluster,
    console: PathBuf,
    /// With the path of its binary.
    etcd: Option<(Etcd, PathBuf)>,
    valkey: Option<Valkey>,
    /// Of the prefix that the last job has written or deleted.
    generation: Cell<u64>,
}

impl Rig {
    pub async fn start(
        settings: &Settings,
        (keys, value_bytes): (u64, usize),
        ringd: &Path,
        (etcd, valkey): (Option<PathBuf>, Option<PathBuf>),
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let mut cluster = Cluster::empty().with_redis();
        cluster.set_program(ringd);
        cluster.form(settings.nodes).await;
        let mut rig = Self {
            keys,
            value_bytes,
            dir: dir.to_owned(),
            cluster,
            console: ringd.with_file_name("ringmaster"),
            etcd: None,
            valkey: None,
            generation: Cell::new(0),
        };
        let mut targets = vec![rig.target(Side::Ringd)?];
        if let Some(path) = etcd {
            let etcd = Etcd::start(&path, dir, Delays::default()).await?;
            targets.push(rig.etcd.insert((etcd, path)).0.target());
        }
        if let Some(path) = valkey {
            let valkey = Valkey::start(&path, dir).await?;
            targets.push(rig.valkey.insert(valkey).target());
        }
        for target in &targets {
            rig.write(target, LARGE, keys).await?;
            rig.write(target, SMALL, SMALL_KEYS).await?;
        }
        for target in &targets {
            rest(target).await;
        }
        Ok(rig)
    }

    pub fn has_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    pub fn has_valkey(&self) -> bool {
        self.valkey.is_some()
    }

    /// The peer is etcd.
    pub fn target(&self, side: Side) -> anyhow::Result<Target> {
        Ok(match side {
            Side::Ringd => target_of(&self.cluster),
            Side::Peer => self.etcd.as_ref().context("no etcd")?.0.target(),
        })
    }

    pub fn address(&self, side: Side) -> anyhow::Result<String> {
        Ok(self.target(side)?.addresses.swap_remove(0))
    }

    /// A prefix that has no keys yet.
    pub fn next_prefix(&self) -> String {
        self.generation.set(self.generation.get() + 1);
        self.last_prefix()
    }

    pub fn last_prefix(&self) -> String {
        format!("run-{}/", self.generation.get())
    }

    /// Writes in batches or transactions, on one connection.
    pub async fn write(&self, target: &Target, prefix: &str, count: u64) -> anyhow::Result<()> {
        let mut client = Client::connect(target, 0, self.value_bytes).await?;
        let keys: Vec<String> = (0..count).map(|n| key(prefix, n)).collect();
        let at_once = (TRANSACTION_BYTES / self.value_bytes.max(1)).clamp(1, BATCH as usize);
        for batch in keys.chunks(at_once) {
            client
                .send_until_done(&Operation::PutAll(batch.to_vec()))
                .await?;
        }
        Ok(())
    }

    /// The console, or the `etcdctl` beside etcd.
    pub fn tool(&self, side: Side) -> anyhow::Result<Command> {
        let mut command = match side {
            Side::Ringd => Command::new(&self.console),
            Side::Peer => Command::new(
                self.etcd
                    .as_ref()
                    .context("no etcd")?
                    .1
                    .with_file_name("etcdctl"),
            ),
        };
        match side {
            Side::Ringd => command.args(["-e", &self.address(side)?]),
            Side::Peer => command.args([
                "--command-timeout=300s",
                "--endpoints",
                &self.address(side)?,
            ]),
        };
        command.env("HOME", &self.dir);
        Ok(command)
    }

    /// Of the Redis port, or of Valkey.
    pub fn redis_address(&self, side: Side) -> String {
        match (side, &self.valkey) {
            (Side::Peer, Some(valkey)) => valkey.target().addresses.swap_remove(0),
            _ => Node::redis_address(&self.cluster.nodes[0]),
        }
    }
}

pub fn key(prefix: &str, n: u64) -> String {
    format!("{prefix}{n:07}")
}

/// Runs a program that must succeed and print at least so many lines. Returns its time and its output.
pub async fn timed(command: &mut Command, lines: u64) -> anyhow::Result<(Duration, String)> {
    let began = Instant::now();
    let output = command.stdin(Stdio::null()).output().await;
    let took = began.elapsed();
    let output = output.with_context(|| format!("cannot start {:?}", command.as_std()))?;
    let printed = String::from_utf8(output.stdout)?;
    ensure!(
        output.status.success() && printed.lines().count() as u64 >= lines,
        "{:?}: {}, after {} lines: {}",
        command.as_std(),
        output.status,
        printed.lines().count(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok((took, printed))
}
