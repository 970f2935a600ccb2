//! `ringmaster demo`: a local cluster that stops with the console.
//!
//! The daemons are children in process groups of their own, so that Ctrl+C reaches only the console.
//! They are interrupted at the end, and killed if they ignore that. If this process is killed, they
//! stop as well, because their standard input is a pipe that closes with it.

mod apps;
pub mod daemon;
mod examples;
mod restarted;
mod traffic;

use std::{
    fs::File,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail, ensure};
use ringmaster_client::{
    Client,
    admin::{Access, Node},
};
use ringmaster_data::restore;
use ringmaster_ops::{
    cluster::Target,
    collect::{collector::ask_each, connect},
    format::plural,
    operations::procedure::{
        Gate,
        clean::gates::{agreed, seen_up},
    },
};
use ringmaster_shared::{api::versions::ALL_KEYS, id::NodeId};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, ChildStdin, Command};

use self::traffic::Traffic;
use crate::{
    cli::{
        args::{Common, DemoArgs},
        error::CliError,
        long_work::OBSERVER,
    },
    config::Settings,
    exit,
    output::{print_lines, report, to_stderr},
    signals::Signals,
    tui::runtime,
};

/// The first port of the operations guide; its ports are used if they are free.
const FIRST_PORT: u16 = 8081;
/// Not 6379, which belongs to the Redis that the user may start.
const FIRST_REDIS_PORT: u16 = 6381;
/// How long the nodes may take to agree on the members and the ring.
const START_DEADLINE: Duration = Duration::from_secs(60);
/// How long a daemon may take to exit after an interrupt.
const STOP_DEADLINE: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);
/// How often other ports are tried if a node exits.
const ATTEMPTS: u32 = 4;
/// See [`apps::deploy_badly`].
const BAD_DEPLOY: &str = "After 10 s, a deploy breaks four keys";

/// Starts the daemons, opens the console on them (or waits), stops them.
pub async fn run(common: &Common, args: DemoArgs) -> Result<ExitCode, CliError> {
    // from the start, so that no signal leaves the temporary directory behind
    let mut stops = Signals::stops().context("cannot catch signals")?;
    let nodes = plural(args.nodes.into(), "local node");
    to_stderr(format_args!("starting {nodes} ..."));
    let mut cluster = tokio::select! {
        started = DemoCluster::start(&args) => started.map_err(|error| CliError::failed(format!("{error:#}")))?,
        // dropping the cluster has killed its daemons
        _ = stops.next() => return Err(CliError::interrupted()),
    };
    let added = tokio::select! {
        added = add_data(&cluster, &args) => added,
        _ = stops.next() => Err(anyhow!("interrupted")),
    };
    let traffic = match added {
        Ok(traffic) => traffic,
        Err(error) => {
            report!("{error:#}");
            cluster.stop().await;
            return Ok(exit::FAILED.into());
        }
    };
    let redis = cluster.redis_line().await;
    let code = if args.no_console {
        let history = args
            .busy
            .then(|| format!("{BAD_DEPLOY}: see `ringmaster history --prefix config/prod/`"));
        wait(&cluster, redis.into_iter().chain(history), &mut stops).await
    } else {
        let mut common = common.clone();
        common.endpoints = cluster.endpoints();
        common.access = Access::default();
        common.cluster = None;
        let mut settings = Settings::new(&common, Vec::new());
        let lines = redis.into_iter().chain(
            args.busy
                .then(|| format!("{BAD_DEPLOY}: type :history config/prod/")),
        );
        settings.suggested_command = lines.reduce(|first, second| format!("{first}. {second}"));
        Box::pin(runtime::run(settings)).await
    };
    to_stderr(format_args!("stopping the nodes ..."));
    if let Some(traffic) = traffic {
        traffic.stop().await;
    }
    cluster.stop().await;
    Ok(code)
}

/// Loads the backup or starts the load, if the arguments name one.
async fn add_data(cluster: &DemoCluster, args: &DemoArgs) -> anyhow::Result<Option<Traffic>> {
    let endpoints = cluster.endpoints();
    let client = connect::client(&endpoints, &Access::default())?;
    if let Some(dir) = &args.from {
        let keys = restore::load(&client, dir, OBSERVER).await?;
        let keys = plural(keys as usize, "key");
        to_stderr(format_args!("loaded {keys} of {}", dir.display()));
    }
    if !args.busy {
        return Ok(None);
    }
    let status = client.node(&endpoints[0]).status().await?;
    Ok(Some(Traffic::start(&client, status.cluster.cluster_id)?))
}

/// Prints the endpoints and waits for an interrupt.
async fn wait(
    cluster: &DemoCluster,
    tips: impl Iterator<Item = String>,
    stops: &mut Signals,
) -> ExitCode {
    let endpoints = cluster.endpoints();
    print_lines([
        format!("ready: {}", endpoints.join(" ")),
        format!("data and logs: {}", cluster.dir.display()),
        format!(
            "console: ringmaster --endpoint {}",
            endpoints.join(" --endpoint ")
        ),
    ]);
    print_lines(tips);
    print_lines(["Ctrl+C stops the nodes".to_owned()]);
    stops.next().await;
    exit::OK.into()
}

/// A running local cluster.
pub struct DemoCluster {
    nodes: Vec<DemoNode>,
    /// The directory of data and logs.
    dir: PathBuf,
    /// Removes the directory when dropped.
    temporary: Option<TempDir>,
}

struct DemoNode {
    target: Target,
    child: Child,
    log: PathBuf,
    /// Closes when this process ends for any reason; the daemon then stops.
    _stdin: Option<ChildStdin>,
}

impl DemoCluster {
    /// Starts the daemons and waits until each sees all others serving.
    pub async fn start(args: &DemoArgs) -> anyhow::Result<Self> {
        let ringd = args.ringd.clone().map_or_else(daemon::find, Ok)?;
        let (dir, temporary) = if let Some(dir) = &args.data_dir {
            (dir.clone(), None)
        } else {
            let temporary = tempfile::Builder::new()
                .prefix("ringmaster-demo-")
                .tempdir()?;
            (temporary.path().to_owned(), Some(temporary))
        };
        std::fs::create_dir_all(&dir)
            .with_context(|| format!("cannot create the data directory {}", dir.display()))?;
        let mut cluster = Self {
            nodes: Vec::new(),
            dir,
            temporary,
        };
        let mut attempt = 1;
        loop {
            let ports = free_ports(FIRST_PORT, args.nodes, attempt == 1)?;
            let redis_ports = free_ports(FIRST_REDIS_PORT, args.nodes, attempt == 1)?;
            let ports: Vec<_> = ports.into_iter().zip(redis_ports).collect();
            let launched = cluster.launch(&ringd, &ports).await;
            if matches!(launched, Ok(None)) {
                return Ok(cluster);
            }
            cluster.stop().await;
            cluster.nodes.clear();
            // another program may have taken a port since it was checked
            if let Some(why) = launched?
                && attempt == ATTEMPTS
            {
                bail!(why);
            }
            attempt += 1;
        }
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|n| n.target.address.clone())
            .collect()
    }

    /// How to reach the first node's Redis port; `None` if its `ringd` has none.
    async fn redis_line(&self) -> Option<String> {
        let client = connect::client(&[], &Access::default()).ok()?;
        let first = client.node(&self.nodes.first()?.target.address);
        let flags = first.status().await.ok()?.node.start_flags;
        let port = flags.iter().find_map(|f| f.strip_prefix("--redis-port="))?;
        Some(format!("Redis port: redis-cli -p {port}"))
    }

    /// Waits until all nodes agree; `Some` with the reason if a node exited.
    async fn launch(
        &mut self,
        ringd: &Path,
        ports: &[(u16, u16)],
    ) -> anyhow::Result<Option<String>> {
        let client = connect::client(&[], &Access::default())?;
        let first = spawn(ringd, &self.dir, 1, ports[0], None)?;
        let (seed, group) = (first.target.clone(), first.child.id().and_then(to_pid));
        self.nodes.push(first);
        // a node of another cluster may have taken the port, and the others would join that one
        let is_ours = async || answers_from(&client, &seed, group).await;
        if let Some(why) = self.wait_until(is_ours).await? {
            return Ok(Some(why));
        }
        for (i, port) in ports.iter().enumerate().skip(1) {
            let node = spawn(ringd, &self.dir, i + 1, *port, Some(&seed.address))?;
            self.nodes.push(node);
        }
        let targets: Vec<Target> = self.nodes.iter().map(|n| n.target.clone()).collect();
        self.wait_until(async || all_agree(&client, &targets).await)
            .await
    }

    /// `Some` with the reason if a node exited before the gate was met.
    async fn wait_until(&mut self, gate: impl AsyncFn() -> Gate) -> anyhow::Result<Option<String>> {
        let deadline = Instant::now() + START_DEADLINE;
        loop {
            for node in &mut self.nodes {
                if let Some(status) = node.child.try_wait()? {
                    let last_line = last_line(&node.log);
                    let id = &node.target.id;
                    let why = format!("{id} exited during startup ({status}): {last_line}");
                    return Ok(Some(why));
                }
            }
            let why = match gate().await {
                Gate::Met(_) => return Ok(None),
                Gate::Waiting(why) | Gate::Working(why) | Gate::Failed(why) => why,
            };
            ensure!(
                Instant::now() < deadline,
                "the nodes did not agree within {} s: {why}; logs are in {}",
                START_DEADLINE.as_secs(),
                self.dir.display()
            );
            tokio::time::sleep(POLL).await;
        }
    }

    /// Stops all daemons; returns when they have exited.
    pub async fn stop(&mut self) {
        for pid in self.nodes.iter().filter_map(|n| to_pid(n.child.id()?)) {
            // the process may have exited already
            let _ = kill_process(pid, Signal::INT);
        }
        for node in &mut self.nodes {
            if tokio::time::timeout(STOP_DEADLINE, node.child.wait())
                .await
                .is_err()
            {
                // it ignored the interrupt
                let _ = node.child.kill().await;
            }
        }
        // a given directory stays, and another demo may be using it
        if self.temporary.is_some() {
            for node in &self.nodes {
                restarted::stop(&self.dir.join(node.target.id.as_str())).await;
            }
        }
    }
}

/// Whether the node that answers at this address runs in this process group. Its process need not be
/// the first of the group, because `--ringd` may name a script.
async fn answers_from(client: &Client, target: &Target, group: Option<Pid>) -> Gate {
    let pid = match client.node(&target.address).status().await {
        Ok(status) => to_pid(status.node.pid),
        Err(e) => return Gate::Waiting(e.to_string()),
    };
    let ids = pid.and_then(crate::process_ids::of);
    if ids.is_some_and(|ids| Pid::from_raw(ids.group) == group) {
        Gate::Met(String::new())
    } else {
        Gate::Waiting(format!("another node answers at {}", target.address))
    }
}

async fn all_agree(client: &Client, targets: &[Target]) -> Gate {
    let ids: Vec<NodeId> = targets.iter().map(|t| t.id.clone()).collect();
    let views = ask_each(client, targets, Node::members).await;
    match agreed(&ids, &[], &views) {
        Gate::Met(_) => {}
        waiting => return waiting,
    }
    match seen_up(&views) {
        Gate::Met(_) => ring_is_settled(client, targets).await,
        waiting => waiting,
    }
}

async fn ring_is_settled(client: &Client, targets: &[Target]) -> Gate {
    for target in targets {
        match client.node(&target.address).cluster().await {
            Err(e) => return Gate::Waiting(e.to_string()),
            Ok(v) if v.ring.transition.is_some() || v.ring.nodes.len() < targets.len() => {
                return Gate::Waiting(format!("the ring change is not finished on {}", target.id));
            }
            Ok(_) => {}
        }
    }
    Gate::Met(String::new())
}

fn to_pid(id: u32) -> Option<Pid> {
    i32::try_from(id).ok().and_then(Pid::from_raw)
}

fn spawn(
    ringd: &Path,
    dir: &Path,
    number: usize,
    (port, redis_port): (u16, u16),
    seed: Option<&str>,
) -> anyhow::Result<DemoNode> {
    let name = format!("node-{number}");
    let log = dir.join(format!("{name}.log"));
    let out = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
    let mut command = Command::new(ringd);
    command
        .arg(format!("--node-id={name}"))
        .arg(format!("--port={port}"))
        .arg(format!("--data-dir={}", dir.join(&name).display()))
        .arg("--exit-with-parent")
        .env("RINGD_REDIS_PORT", redis_port.to_string())
        .env("RINGD_HISTORY_PREFIXES", ALL_KEYS)
        .stdin(Stdio::piped())
        .stdout(out.try_clone()?)
        .stderr(out)
        .process_group(0)
        .kill_on_drop(true);
    match seed {
        Some(seed) => command.arg(format!("--seed-node={seed}")),
        None => command.env("RINGD_NEW_CLUSTER", "true"),
    };
    let mut child = command
        .spawn()
        .with_context(|| format!("cannot start the daemon {}", ringd.display()))?;
    let target = Target::new(NodeId::new(&name)?, "", format!("localhost:{port}"));
    // taken out, because `Child::wait` closes it
    let stdin = child.stdin.take();
    Ok(DemoNode {
        target,
        child,
        log,
        _stdin: stdin,
    })
}

/// The ports from `first` on if they are preferred and all free, else ports that the system assigns.
fn free_ports(first: u16, count: u8, prefer_first: bool) -> anyhow::Result<Vec<u16>> {
    let preferred: Vec<u16> = (0..u16::from(count))
        .map(|i| first.saturating_add(i))
        .collect();
    // a node uses its port for TCP and for UDP
    let free = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    if prefer_first && preferred.iter().all(free) {
        return Ok(preferred);
    }
    // bound at the same time, so that they differ
    let listeners = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<Result<Vec<_>, _>>()
        .context("no free ports")?;
    listeners
        .iter()
        .map(|l| Ok(l.local_addr()?.port()))
        .collect()
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let last = text.lines().rfind(|line| !line.trim().is_empty());
    last.unwrap_or("no output").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_a_port_is_taken_all_ports_change() {
        let held = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let taken = held.local_addr().expect("bound").port();
        let ports = free_ports(taken, 3, true).expect("ports");
        assert_eq!(ports.len(), 3);
        assert!(!ports.contains(&taken), "this test uses it");
        assert!(ports[0] != ports[1] && ports[1] != ports[2]);
    }

    #[tokio::test]
    async fn a_missing_or_failing_daemon_is_reported() {
        let dir = tempfile::tempdir().expect("temp dir");
        let args = |ringd: &str| DemoArgs {
            nodes: 1,
            busy: false,
            data_dir: Some(dir.path().to_owned()),
            from: None,
            ringd: Some(ringd.into()),
            no_console: true,
        };
        let Err(missing) = DemoCluster::start(&args("/no/such/ringd")).await else {
            panic!("there is no such daemon")
        };
        assert!(missing.to_string().contains("/no/such/ringd"), "{missing}");
        let Err(failing) = DemoCluster::start(&args("/bin/false")).await else {
            panic!("it cannot run")
        };
        assert!(
            failing.to_string().contains("node-1 exited during startup"),
            "{failing}"
        );
    }
}
