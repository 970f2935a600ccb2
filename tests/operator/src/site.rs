//! The machines of one story. Each has a network namespace, a name, a binary and a config file.
//!
//! The console has a namespace of its own. The test reaches every machine by its IP address, whatever is cut.

use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use ringmaster_shared::{api::ring::ClusterResponse, member::Lifecycle};
use rustix::process::Signal;
use test_support::{
    binaries::install,
    client::{Api, http},
    network::{Network, Traffic},
    process,
    program::Program,
};

use crate::Programs;

pub const PORT: u16 = 8081;
/// The namespace of the console; those of the machines follow.
const CONSOLE_HOST: usize = 0;
const ANSWER_TIME: Duration = Duration::from_secs(3);
pub const POLL: Duration = Duration::from_millis(200);

pub struct Machine {
    pub id: String,
    /// Its name in DNS.
    pub name: String,
    pub dir: PathBuf,
    pub seeds: Vec<String>,
    /// As in the config file. The process may still listen at [`PORT`].
    pub port: u16,
    /// Further lines of the config file.
    pub settings: Vec<&'static str>,
    pub is_paused: bool,
    /// No client writes to it.
    pub is_unused: bool,
    /// It has lost its data directory, and has not recovered since.
    pub lacks_data: bool,
    /// It has started from an older copy, and no node reports when it has caught up.
    pub may_be_behind: bool,
    process: Option<Program>,
}

impl Machine {
    pub fn binary(&self) -> PathBuf {
        self.dir.join("ringd")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join(format!("data-{}", self.id))
    }

    pub fn write_config(&self) {
        let Self {
            id,
            name,
            port,
            seeds,
            ..
        } = self;
        let (data_dir, settings) = (self.data_dir(), self.settings.join("\n"));
        let text = format!(
            "node_id = \"{id}\"\nbind = \"0.0.0.0\"\nport = {port}\nadvertise = \"{name}:{port}\"\n\
             data_dir = \"{}\"\nseed_nodes = {seeds:?}\n{settings}\n\
             limits.background_share = 100\nstorage.segment_bytes = 1048576\nstorage.reserve_bytes = 1048576\nstorage.tombstone_grace = \"10s\"\n",
            data_dir.display()
        );
        fs::write(self.dir.join("ringd.toml"), text).expect("written");
    }

    pub fn has_process(&mut self) -> bool {
        self.process.as_mut().is_some_and(Program::is_running)
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Program::pid)
    }

    pub fn runs(&mut self) -> bool {
        self.has_process() && !self.is_paused
    }

    pub fn signal(&mut self, signal: Signal) {
        if self.has_process() {
            self.process
                .iter()
                .for_each(|process| process.signal(signal));
            self.is_paused = signal == Signal::STOP || (self.is_paused && signal != Signal::CONT);
        }
    }

    pub fn kill(&mut self) {
        (self.process, self.is_paused) = (None, false);
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// The last line of its log.
    pub fn last_words(&self) -> String {
        self.log().lines().last().unwrap_or_default().to_owned()
    }
}

/// What stands between the machines.
#[derive(Default)]
pub struct Obstacles {
    pub cuts: Vec<(usize, usize)>,
    /// The nodes cannot resolve the names of these machines.
    pub unresolved: Vec<usize>,
    /// The console reaches only this machine.
    pub tunnel: Option<usize>,
    /// The console does not reach these machines.
    pub firewalled: Vec<usize>,
}

impl Obstacles {
    /// Whether the console does not reach this machine.
    pub fn hides(&self, n: usize) -> bool {
        self.firewalled.contains(&n) || self.tunnel.is_some_and(|only| only != n)
    }
}

/// The view of each machine that answers, by its number.
pub struct Views(pub Vec<Option<ClusterResponse>>);

impl Views {
    pub fn of(&self, machine: usize) -> Option<&ClusterResponse> {
        self.0.get(machine)?.as_ref()
    }

    pub fn all(&self) -> impl Iterator<Item = (usize, &ClusterResponse)> {
        (0..self.0.len()).filter_map(|n| Some((n, self.of(n)?)))
    }

    pub fn lifecycle(&self, machine: usize) -> Option<Lifecycle> {
        Some(self.of(machine)?.status.node.lifecycle)
    }

    pub fn serving(&self) -> impl Iterator<Item = (usize, &ClusterResponse)> {
        self.all()
            .filter(|(_, view)| view.status.node.lifecycle == Lifecycle::Serving)
    }
}

pub struct Site {
    pub programs: Programs,
    pub root: PathBuf,
    pub machines: Vec<Machine>,
    pub obstacles: Obstacles,
    pub network: Network,
    /// The port at which each machine has last answered.
    ports: Vec<u16>,
    http: reqwest::Client,
}

impl Site {
    /// Needs namespaces of its own, because it mounts over `root` and `/etc/hosts`.
    pub fn new(programs: Programs, root: &Path) -> Self {
        let mut network = Network::create();
        network.add_host();
        run(process::command("mount")
            .args(["-t", "tmpfs", "-o", "size=8g", "tmpfs"])
            .arg(root));
        let hosts = root.join("hosts");
        fs::write(&hosts, "").expect("written");
        run(process::command("mount")
            .arg("--bind")
            .arg(hosts)
            .arg("/etc/hosts"));
        Self {
            programs,
            root: root.to_owned(),
            machines: Vec::new(),
            obstacles: Obstacles::default(),
            network,
            ports: Vec::new(),
            http: http(),
        }
    }

    /// A new machine with its config file; its node does not run yet.
    pub fn add(&mut self, seeds: Vec<String>, settings: Vec<&'static str>) -> usize {
        let number = self.network.add_host();
        let machine = Machine {
            id: format!("node-{number}"),
            name: format!("host-{number}"),
            dir: self.root.join(format!("machine-{number}")),
            seeds,
            port: PORT,
            settings,
            is_paused: false,
            is_unused: false,
            lacks_data: false,
            may_be_behind: false,
            process: None,
        };
        fs::create_dir(&machine.dir).expect("created");
        install(&self.programs.ringd, &machine.binary());
        machine.write_config();
        self.machines.push(machine);
        self.ports.push(PORT);
        self.apply_obstacles();
        self.machines.len() - 1
    }

    /// Starts the node with its config file, as its service would.
    pub fn start(&mut self, n: usize) {
        let machine = &self.machines[n];
        let config = format!("--config={}", machine.dir.join("ringd.toml").display());
        self.start_with(n, &[machine.binary().display().to_string(), config]);
    }

    pub fn start_with(&mut self, n: usize, words: &[String]) {
        let mut command = self.command_on(n + 1);
        // a variable, because an older binary would refuse the key in its config file
        command.env("RINGD_HISTORY_PREFIXES", "*");
        let machine = &mut self.machines[n];
        machine.kill();
        machine.process = Some(Program::start(
            command.args(words),
            &machine.dir.join("log"),
        ));
    }

    fn command_on(&self, host: usize) -> Command {
        let wrapper = self.network.wrapper(host);
        let mut command = process::command(&wrapper[0]);
        command.args(&wrapper[1..]).current_dir(&self.root);
        command
    }

    /// The console on the operator's workstation, with every machine that was not removed as an endpoint.
    pub fn console(&self, endpoints: &[String]) -> Command {
        let mut command = self.command_on(CONSOLE_HOST);
        command
            .args([
                "sh",
                "-c",
                "mount --bind console-hosts /etc/hosts && exec \"$@\"",
                "sh",
            ])
            .arg(&self.programs.ringmaster)
            .env("RINGMASTER_ENDPOINTS", endpoints.join(","));
        command
    }

    pub fn ip(&self, n: usize) -> String {
        self.network.address(n + 1)
    }

    pub fn address(&self, n: usize) -> String {
        format!("{}:{}", self.machines[n].name, self.ports[n])
    }

    pub fn endpoints(&self) -> Vec<String> {
        match self.obstacles.tunnel {
            Some(n) => vec![format!("{}:{}", self.ip(n), self.ports[n])],
            None => (0..self.machines.len()).map(|n| self.address(n)).collect(),
        }
    }

    pub fn api(&self, n: usize) -> Api {
        let address = format!("{}:{}", self.ip(n), self.ports[n]);
        Api::at(self.http.clone(), &address).impatient(ANSWER_TIME)
    }

    /// Makes the network and DNS agree with [`Self::obstacles`].
    pub fn apply_obstacles(&mut self) {
        self.network.heal();
        let to_console = self
            .obstacles
            .firewalled
            .iter()
            .map(|n| (n + 1, CONSOLE_HOST));
        for (a, b) in self
            .obstacles
            .cuts
            .iter()
            .map(|(a, b)| (a + 1, b + 1))
            .chain(to_console)
        {
            self.network.cut(a, b, Traffic::All);
        }
        let hosts = |resolves: &dyn Fn(usize) -> bool| {
            let mut text = "127.0.0.1 localhost\n".to_owned();
            for n in (0..self.machines.len()).filter(|n| resolves(*n)) {
                writeln!(text, "{} {}", self.ip(n), self.machines[n].name).expect("a string");
            }
            text
        };
        overwrite(
            &self.root.join("hosts"),
            &hosts(&|n| !self.obstacles.unresolved.contains(&n)),
        );
        overwrite(
            &self.root.join("console-hosts"),
            &hosts(&|_| self.obstacles.tunnel.is_none()),
        );
    }

    pub async fn views(&mut self) -> Views {
        let runs: Vec<bool> = self.machines.iter_mut().map(Machine::runs).collect();
        let ask = async |n: usize| {
            let mut ports = vec![self.machines[n].port, self.ports[n], PORT];
            ports.dedup();
            for port in ports.into_iter().filter(|_| runs[n]) {
                let api = Api::at(self.http.clone(), &format!("{}:{port}", self.ip(n)));
                if let Ok(view) = api.impatient(ANSWER_TIME).get("/api/v1/cluster").await {
                    return (port, Some(view));
                }
            }
            (self.ports[n], None)
        };
        let (ports, views) = join_all((0..runs.len()).map(ask)).await.into_iter().unzip();
        self.ports = ports;
        Views(views)
    }

    /// Whether the condition came to hold within so many seconds.
    pub async fn until(&mut self, seconds: u64, holds: impl Fn(&mut Self, &Views) -> bool) -> bool {
        let began = Instant::now();
        loop {
            let views = self.views().await;
            if holds(self, &views) {
                return true;
            }
            if began.elapsed().as_secs() >= seconds {
                return false;
            }
            tokio::time::sleep(POLL.max(began.elapsed() / 10)).await;
        }
    }
}

/// Keeps the file, which is mounted, and never leaves it empty for a reader.
fn overwrite(path: &Path, text: &str) {
    let file = fs::OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .open(path);
    let padded = format!("{text:\n<512}");
    std::io::Write::write_all(&mut file.expect("opened"), padded.as_bytes()).expect("written");
}

pub fn run(command: &mut Command) {
    assert!(
        command.status().expect("it starts").success(),
        "{command:?} failed"
    );
}
