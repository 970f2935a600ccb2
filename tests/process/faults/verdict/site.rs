//! Three nodes with TLS, each with its own network and disk, and the faults that can hit them.

use std::{
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread::JoinHandle,
    time::Duration,
};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::api::data::ReplicasResponse;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::{Cluster, id},
    command::{Ended, LONG, endpoints, ringmaster},
    disk::{MIB, SmallDisk},
    network::Traffic,
    pty::Terminal,
    wait::{eventually, holds},
};
use tokio::time::timeout;

pub const NODES: usize = 3;
/// The sizes of values: within a packet, beyond it, and so large that they have a connection of their own.
const SIZES: [usize; 3] = [10, 6_000, 70_000];
/// Only what is written takes memory.
const DISK_MIB: u64 = 8_000;
/// The free space that the nodes require.
const FULL_DISK_MIB: u64 = 2_000;
/// Longer than the request timeout of the nodes. A paused node never answers.
const PATIENCE: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Pause,
    /// Paused for 0.9 s of every 1.15 s.
    Stutter,
    TcpCut,
    UdpCut,
    /// Nothing passes between the node and the next one.
    OnePath,
    /// The next node receives no datagram from this one, and no new connection.
    OneWay,
    /// No datagram of the node arrives, and it can open no connection.
    Mute,
    Mtu,
    /// Restarted with the certificate of another CA.
    Certificate,
    FullDisk,
}

pub const FAULTS: [Fault; 11] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Stutter,
    Fault::TcpCut,
    Fault::UdpCut,
    Fault::OnePath,
    Fault::OneWay,
    Fault::Mute,
    Fault::Mtu,
    Fault::Certificate,
    Fault::FullDisk,
];

impl Fault {
    /// Whether a line of `status` has a finding that fits this fault.
    pub fn is_in(self, line: &str) -> bool {
        let codes: &[&str] = match self {
            Self::Kill | Self::Pause => &["MEMBER_DEAD"],
            Self::Stutter => &["NODE_SLOW", "NODE_UNSTABLE"],
            Self::TcpCut | Self::OnePath | Self::OneWay | Self::Mute => &["PATH_CUT"],
            Self::UdpCut => &["UDP_BLOCKED"],
            Self::Mtu => &["LARGE_MESSAGES_LOST"],
            Self::Certificate => &["HANDSHAKE_REFUSED"],
            Self::FullDisk => &["STORAGE_READ_ONLY"],
        };
        codes.iter().any(|code| line.contains(code))
    }
}

/// Whether a client of one node got all its requests served, small and large.
#[derive(Debug)]
pub struct Served {
    pub reads: bool,
    pub writes: bool,
    /// At least one request was served.
    pub some: bool,
    #[expect(dead_code, reason = "shown when the test fails")]
    errors: Vec<String>,
}

pub struct Site {
    // first, so that no signal goes to a process that has ended
    stutters: Vec<(usize, Stutter)>,
    cluster: Cluster,
    disks: Vec<SmallDisk>,
    files: AccessFiles,
    faults: Vec<(Fault, usize)>,
}

impl Site {
    pub async fn start() -> Self {
        let mut cluster = Cluster::empty_in_namespaces();
        cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "3s");
        for (name, bytes) in [
            ("RINGD_STORAGE_SEGMENT_BYTES", MIB / 4),
            ("RINGD_STORAGE_RESERVE_BYTES", 4 * MIB),
            ("RINGD_STORAGE_MIN_FREE_BYTES", FULL_DISK_MIB * MIB),
        ] {
            cluster.set_env(name, &bytes.to_string());
        }
        cluster.prepare(NODES);
        let files = AccessFiles::create(NODES);
        let name = |node| format!("{}={}", id(node), cluster.network().address(node));
        let names: Vec<String> = (0..NODES).map(name).collect();
        for dir in ["certs", "foreign"] {
            let mut create = vec!["cert", "create", "--dir", dir];
            create.extend(names.iter().map(String::as_str));
            files.ringmaster(&create);
        }
        let mut disks = Vec::new();
        for node in 0..NODES {
            disks.push(SmallDisk::mount(cluster.data_dir(node), DISK_MIB));
            cluster.nodes[node].enforce_access(&files, node + 1);
            let seed = if node == 0 {
                Vec::new()
            } else {
                cluster.seed(0)
            };
            cluster.run(node, &seed).await;
        }
        cluster.all_agree().await;
        let site = Self {
            stutters: Vec::new(),
            cluster,
            disks,
            files,
            faults: Vec::new(),
        };
        for size in SIZES {
            let path = format!("/api/v1/data/fixed-{size}?consistency=all");
            let (api, body) = (site.cluster.api(0), json!({ "value": "x".repeat(size) }));
            eventually("all replicas have the key", LONG, async || {
                let reply = api.send(Method::PUT, &path, Some(&body)).await?;
                holds(reply.status == 200, reply.text())
            })
            .await;
        }
        site
    }

    fn access(&self) -> [String; 2] {
        [("ca-file", "certs/ca.crt"), ("token-file", "admin.token")]
            .map(|(flag, file)| format!("--{flag}={}", self.files.path(file).display()))
    }

    pub async fn console(&self, args: &[&str]) -> Ended {
        let [ca, token] = self.access();
        ringmaster(&endpoints(&self.cluster), &[args, &[&ca, &token]].concat()).await
    }

    pub fn dashboard(&self) -> Terminal {
        let ([ca, token], all) = (self.access(), endpoints(&self.cluster).join(","));
        Terminal::spawn(&binaries().ringmaster, &["-e", &all, &ca, &token], 36, 160)
    }

    /// Whether a fault has ended or frozen the process, so that its clients use another node.
    pub fn is_down(&self, node: usize) -> bool {
        [Fault::Kill, Fault::Pause, Fault::Certificate]
            .iter()
            .any(|fault| self.faults.contains(&(*fault, node)))
    }

    /// Writes a new large key through each node, and returns the fewest stores that have one of them. Each node is
    /// asked about its own store. `None` if no write succeeds.
    pub async fn fewest_copies(&self) -> Option<usize> {
        let copies = async |through| {
            let (key, value) = (
                format!("new-{}", rand::random::<u64>()),
                json!("x".repeat(SIZES[1])),
            );
            let written = timeout(PATIENCE, self.cluster.api(through).put(&key, &value))
                .await
                .ok()?
                .ok()?;
            let path = format!("/api/v1/data/{key}/replicas");
            let has = async |node| {
                let reply = timeout(
                    PATIENCE,
                    self.cluster.api(node).send(Method::GET, &path, None),
                )
                .await
                .ok()?
                .ok()?;
                let all: ReplicasResponse = serde_json::from_str(&reply.text()).ok()?;
                all.replicas
                    .into_iter()
                    .find(|own| own.node_id == id(node) && own.present)
            };
            let stores = join_all((0..NODES).filter(|node| !self.is_down(*node)).map(has)).await;
            (written.status == 200).then(|| stores.iter().flatten().count())
        };
        join_all((0..NODES).filter(|node| !self.is_down(*node)).map(copies))
            .await
            .into_iter()
            .flatten()
            .min()
    }

    /// One client for each node.
    pub async fn clients(&self) -> Vec<Served> {
        let client = async |node| {
            let api = self.cluster.api(node);
            let request = async |size, is_write| {
                let reply = if is_write {
                    let (key, value) = (format!("k-{node}-{size}"), json!("x".repeat(size)));
                    timeout(PATIENCE, api.put(&key, &value)).await
                } else {
                    timeout(PATIENCE, api.read(&format!("fixed-{size}"))).await
                };
                match reply {
                    Ok(Ok(reply)) if reply.status == 200 => None,
                    Ok(Ok(reply)) => Some(reply.text()),
                    Ok(Err(error)) => Some(error.to_string()),
                    Err(_) => Some("no answer".to_owned()),
                }
            };
            let errors = async |is_write| {
                let errors = join_all(SIZES.map(|size| request(size, is_write))).await;
                errors.into_iter().flatten().collect::<Vec<_>>()
            };
            let (reads, writes) = tokio::join!(errors(false), errors(true));
            Served {
                reads: reads.is_empty(),
                writes: writes.is_empty(),
                some: reads.len() < SIZES.len(),
                errors: [reads, writes].concat(),
            }
        };
        join_all((0..NODES).map(client)).await
    }

    pub fn inject(&mut self, fault: Fault, node: usize) {
        self.faults.push((fault, node));
        let next = (node + 1) % NODES;
        match fault {
            Fault::Kill => self.kill(node),
            Fault::Pause => self.cluster.nodes[node].pause(),
            Fault::Stutter => {
                let pid = self.cluster.nodes[node].pid().expect("it runs");
                self.stutters.push((node, Stutter::begin(pid)));
            }
            Fault::TcpCut => self.cluster.network().isolate(node, Traffic::Tcp),
            Fault::UdpCut => self.cluster.network().isolate(node, Traffic::Udp),
            Fault::OnePath => self.cluster.network().cut(node, next, Traffic::All),
            Fault::OneWay => self
                .cluster
                .network()
                .drop_packets(node, next, Traffic::Unsolicited),
            Fault::Mute => {
                for other in (0..NODES).filter(|other| *other != node) {
                    self.cluster
                        .network()
                        .drop_packets(node, other, Traffic::Unsolicited);
                }
            }
            Fault::Mtu => self.cluster.network().isolate(node, Traffic::Large),
            Fault::Certificate => self.restart_with(node, "foreign"),
            Fault::FullDisk => self.disks[node].resize(FULL_DISK_MIB),
        }
    }

    /// Ends all faults, and waits until every client is served.
    pub async fn repair(&mut self) {
        self.stutters.clear();
        self.cluster.network().heal();
        for (fault, node) in std::mem::take(&mut self.faults) {
            match fault {
                Fault::Kill | Fault::Certificate => self.restart_with(node, "certs"),
                Fault::Pause if self.cluster.nodes[node].is_running() => {
                    self.cluster.nodes[node].resume();
                }
                Fault::FullDisk => self.disks[node].resize(DISK_MIB),
                _ => {}
            }
        }
        eventually("all replicas count again", LONG, async || {
            let quorum = self.console(&["quorum"]).await;
            holds(
                quorum.out.contains("256 with all replicas"),
                format!("{quorum:?}"),
            )?;
            for api in self.cluster.apis() {
                holds(
                    !api.status().await?.storage.read_only,
                    "a disk is still full",
                )?;
            }
            let served = self.clients().await;
            holds(
                served.iter().all(|s| s.reads && s.writes),
                format!("{served:?}"),
            )
        })
        .await;
    }

    fn kill(&mut self, node: usize) {
        self.stutters.retain(|(stutters, _)| *stutters != node);
        self.cluster.nodes[node].kill9();
    }

    fn restart_with(&mut self, node: usize, certificates: &str) {
        self.kill(node);
        let dir = self.files.path(&format!("{certificates}/{}", id(node)));
        let seed = self.cluster.seed((node + 1) % NODES);
        self.cluster.nodes[node].set_env("RINGD_TLS_DIR", &dir.display().to_string());
        self.cluster.nodes[node].start(&seed);
    }
}

/// Pauses a process again and again, until it is dropped.
struct Stutter(Option<(Sender<()>, JoinHandle<()>)>);

impl Stutter {
    fn begin(pid: u32) -> Self {
        let pid = Pid::from_raw(pid.cast_signed()).expect("a process");
        let (end, ended) = channel();
        let stutter = move || {
            let signal_for = |signal, ms| {
                kill_process(pid, signal).expect("the signal is sent");
                ended.recv_timeout(Duration::from_millis(ms)) == Err(RecvTimeoutError::Timeout)
            };
            while signal_for(Signal::STOP, 900) && signal_for(Signal::CONT, 250) {}
            signal_for(Signal::CONT, 0);
        };
        Self(Some((end, std::thread::spawn(stutter))))
    }
}

impl Drop for Stutter {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.0.take() {
            drop(end);
            let _ = thread.join();
        }
    }
}
