//! Valkey for comparison: a durable primary with two replicas on the same disk, or one server with its defaults.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use test_support::port::free_port;
use tokio::process::{Child, Command};

use crate::{
    client::{Protocol, Target},
    resp::Client,
};

const NODES: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Killed when dropped.
pub struct Valkey {
    nodes: Vec<Child>,
    primary: String,
    name: &'static str,
    protocol: Protocol,
}

impl Valkey {
    /// Starts the servers with data below `dir`, and waits until both replicas sync writes.
    pub async fn start(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        let ports = [(); NODES].map(|()| free_port().to_string());
        let mut nodes = Vec::new();
        for (n, port) in ports.iter().enumerate() {
            let mut flags = vec!["--save", "", "--repl-diskless-sync-delay", "0"];
            flags.extend(["--appendonly", "yes", "--appendfsync", "always"]);
            if n > 0 {
                flags.extend(["--replicaof", "127.0.0.1", &ports[0]]);
            }
            nodes.push(spawn(program, dir, port, &flags)?);
        }
        let primary = format!("127.0.0.1:{}", ports[0]);
        wait_until(async || both_replicas_sync(&primary).await).await?;
        Ok(Self {
            nodes,
            primary,
            name: "Valkey, durable",
            protocol: Protocol::Valkey,
        })
    }

    /// It has no replica, and acknowledges writes from memory.
    pub async fn start_with_defaults(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        let port = free_port().to_string();
        let nodes = vec![spawn(program, dir, &port, &[])?];
        let (primary, protocol) = (format!("127.0.0.1:{port}"), Protocol::Resp);
        wait_until(async || Client::connect(&primary, protocol).await).await?;
        Ok(Self {
            nodes,
            primary,
            name: "Valkey, defaults",
            protocol,
        })
    }

    pub fn target(&self) -> Target {
        Target {
            name: self.name.into(),
            addresses: vec![self.primary.clone()],
            protocol: self.protocol,
            pids: self.nodes.iter().filter_map(Child::id).collect(),
            access: None,
        }
    }
}

fn spawn(program: &Path, dir: &Path, port: &str, flags: &[&str]) -> anyhow::Result<Child> {
    let dir = dir.join(format!("valkey-{port}"));
    std::fs::create_dir(&dir)?;
    Command::new(program)
        .args(["--bind", "127.0.0.1", "--port", port, "--dir"])
        .arg(dir)
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {}", program.display()))
}

async fn wait_until<T>(ready: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<()> {
    let began = Instant::now();
    while let Err(why) = ready().await {
        ensure!(began.elapsed() < DEADLINE, "not ready: {why:#}");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn both_replicas_sync(primary: &str) -> anyhow::Result<()> {
    let mut client = Client::connect(primary, Protocol::Valkey).await?;
    let commands: [&[&str]; 2] = [&["SET", "ready", "1"], &["WAITAOF", "1", "2", "2000"]];
    let replicas = client.write_durably(&commands).await?;
    ensure!(replicas == 2, "{replicas} replicas have synced a write");
    Ok(())
}
