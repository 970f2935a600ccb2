//! A cluster of three local etcd nodes for comparison, on the same disk.

pub mod grpc;

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use base64::{Engine, engine::general_purpose::STANDARD};
use http_body_util::Full;
use hyper::{Method, Request, body::Bytes};
use serde_json::{Value, json};
use test_support::port::free_port;
use tokio::process::{Child, Command};

use crate::{
    client::{Operation, Protocol, Target},
    distance::delays::Delays,
};

const NODES: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Killed when dropped.
pub struct Etcd {
    nodes: Vec<(String, u16, Child)>,
    leader: String,
}

impl Etcd {
    /// Starts three members with data below `directory` and waits for a leader.
    pub async fn start(etcd: &Path, dir: &Path, delays: Delays) -> anyhow::Result<Self> {
        let ports: Vec<u16> = (0..2 * NODES).map(|_| free_port()).collect();
        let (clients, peers) = ports.split_at(NODES);
        let relays = peers.iter().map(|port| delays.relay(*port));
        let relays: Vec<u16> = relays.collect::<Result<_, _>>()?;
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let names: Vec<String> = (1..=NODES).map(|n| format!("etcd-{n}")).collect();
        let cluster: Vec<String> = names
            .iter()
            .zip(&relays)
            .map(|(name, port)| format!("{name}={}", url(port)))
            .collect();
        let mut nodes = Vec::new();
        let words = [delays.wrapper(), vec![etcd.display().to_string()]].concat();
        for ((name, client), (peer, relay)) in
            names.iter().zip(clients).zip(peers.iter().zip(&relays))
        {
            let child = Command::new(&words[0])
                .args(&words[1..])
                .args(["--name", name, "--initial-cluster-state", "new"])
                .args(["--data-dir", &dir.join(name).display().to_string()])
                .args(["--listen-client-urls", &url(client)])
                .args(["--advertise-client-urls", &url(client)])
                .args(["--listen-peer-urls", &url(peer)])
                .args(["--initial-advertise-peer-urls", &url(relay)])
                .args(["--initial-cluster", &cluster.join(",")])
                .args(["--log-level", "error"])
                // etcd keeps every revision, and refuses writes beyond 2 GiB by default
                .args(["--quota-backend-bytes", "8589934592"])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .spawn()
                .with_context(|| format!("cannot start {}", etcd.display()))?;
            nodes.push((name.clone(), *client, child));
        }
        let leader = find_leader(clients).await?;
        Ok(Self { nodes, leader })
    }

    /// Requests go to the leader, where etcd is fastest.
    pub fn target(&self) -> Target {
        Target {
            access: None,
            name: "etcd, gRPC".into(),
            addresses: vec![self.leader.clone()],
            protocol: Protocol::Etcd,
            pids: self.nodes.iter().filter_map(|n| n.2.id()).collect(),
        }
    }

    /// All members, the leader first.
    pub fn members(&self) -> Target {
        let mut target = self.target();
        let all = self.nodes.iter().map(|n| format!("127.0.0.1:{}", n.1));
        target.addresses.extend(all.filter(|a| *a != self.leader));
        target
    }

    pub fn gateway(&self) -> Target {
        Target {
            name: "etcd, JSON gateway".into(),
            protocol: Protocol::EtcdJson,
            ..self.target()
        }
    }

    pub fn processes(&self) -> Vec<(String, u32)> {
        let pid = |(name, _, child): &(String, u16, Child)| Some((name.clone(), child.id()?));
        self.nodes.iter().filter_map(pid).collect()
    }
}

async fn find_leader(ports: &[u16]) -> anyhow::Result<String> {
    let http = reqwest::Client::builder().no_proxy().build()?;
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        for port in ports {
            let request = http
                .post(format!("http://127.0.0.1:{port}/v3/maintenance/status"))
                .json(&json!({}))
                .timeout(Duration::from_secs(2))
                .send();
            let Ok(response) = request.await else {
                continue;
            };
            let Ok(status) = response.json::<Value>().await else {
                continue;
            };
            let leader = &status["leader"];
            if leader.is_string() && *leader == status["header"]["member_id"] {
                return Ok(format!("127.0.0.1:{port}"));
            }
        }
        tokio::time::sleep(POLL).await;
    }
    bail!("etcd has no leader after {} s", DEADLINE.as_secs())
}

/// A request to the v3 JSON gateway. Reads are linearizable by default.
pub fn request(
    address: &str,
    operation: &Operation,
    value: &str,
) -> anyhow::Result<Request<Full<Bytes>>> {
    let (path, body) = match operation {
        Operation::Get(key) => {
            let key = STANDARD.encode(key);
            ("/v3/kv/range", format!("{{\"key\":\"{key}\"}}"))
        }
        Operation::Put(key) => {
            let (key, value) = (STANDARD.encode(key), STANDARD.encode(value));
            let body = format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
            ("/v3/kv/put", body)
        }
        _ => bail!("this operation is not measured for the JSON gateway"),
    };
    let request = Request::builder()
        .method(Method::POST)
        .uri(path)
        .header("host", address)
        .header("content-type", "application/json");
    Ok(request.body(Full::new(Bytes::from(body)))?)
}
