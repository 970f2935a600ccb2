//! A cluster of real nodes on localhost.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use reqwest::Client;
use ringmaster_shared::member::{Lifecycle, MemberStatus};
use tempfile::TempDir;

use super::{
    access::AccessFiles,
    binaries::install,
    client::{Api, http},
    machine::{Place, beside_others},
    node::Node,
    wait::{GENEROUS, eventually, same},
};

/// Attempts to find a port that no other process takes.
const PORT_ATTEMPTS: usize = 5;
/// Lines of each node's output shown when a test fails.
const LOG_TAIL: usize = 60;

/// Gossip settings that detect failures about four times faster than the defaults. Not for tests
/// that check that no healthy node is suspected: a busy machine causes false suspicions.
pub const FAST_DETECTION: [(&str, &str); 4] = [
    ("RINGD_GOSSIP_PROBE_INTERVAL", "250ms"),
    ("RINGD_GOSSIP_PROBE_TIMEOUT", "125ms"),
    ("RINGD_GOSSIP_INTERVAL", "100ms"),
    ("RINGD_GOSSIP_RECONNECT_INTERVAL", "1250ms"),
];
/// The same with the default suspicion timeout of 4 s. For tests in which no healthy node may be
/// marked dead, although some may be suspected.
pub const FAST_PROBES: [(&str, &str); 5] = [
    FAST_DETECTION[0],
    FAST_DETECTION[1],
    FAST_DETECTION[2],
    FAST_DETECTION[3],
    ("RINGD_GOSSIP_SUSPICION_MULT", "16"),
];

pub struct Cluster {
    pub nodes: Vec<Node>,
    http: Client,
    root: TempDir,
    environment: Vec<(String, String)>,
    /// Instead of the program under test.
    program: Option<PathBuf>,
    /// The nodes enforce access.
    is_secure: bool,
    _place: Arc<Place>,
}

impl Cluster {
    /// Without nodes.
    pub async fn empty() -> Self {
        Self {
            nodes: Vec::new(),
            http: http(),
            root: tempfile::tempdir().expect("a temporary directory"),
            environment: Vec::new(),
            program: None,
            is_secure: false,
            _place: beside_others().await,
        }
    }

    /// Starts `count` nodes and waits until they agree. All others join through the first one at
    /// once.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Like [`Self::start`], with additional environment variables.
    pub async fn start_with(count: usize, environment: &[(&str, &str)]) -> Self {
        let mut cluster = Self::empty().await;
        for (name, value) in environment {
            let pair = ((*name).to_owned(), (*value).to_owned());
            cluster.environment.push(pair);
        }
        cluster.form(count).await;
        cluster
    }

    /// Starts the first `count` nodes of an empty cluster, as [`Self::start`] does.
    pub async fn form(&mut self, count: usize) {
        self.add(&[]).await;
        let seed = self.seed(0);
        self.prepare(count - 1);
        for node in &mut self.nodes[1..] {
            node.start(&seed);
        }
        for i in 1..count {
            self.finish_start(i, &seed).await;
        }
        self.agree().await;
    }

    /// Starts `count` nodes that enforce access, and waits until they agree. The API is used as the
    /// operator.
    pub async fn start_secure(count: usize, files: &AccessFiles) -> Self {
        let mut cluster = Self::empty().await;
        cluster.enforces(files);
        for i in 0..count {
            let seeds = if i == 0 { vec![] } else { cluster.seed(0) };
            let environment = files.environment(i + 1);
            let environment: Vec<_> = environment.iter().map(|(k, v)| (&**k, &**v)).collect();
            cluster.add_wrapped(&seeds, Vec::new(), &environment).await;
        }
        cluster.agree().await;
        cluster
    }

    /// From now on the API is used with TLS, as the operator.
    pub fn enforces(&mut self, files: &AccessFiles) {
        (self.is_secure, self.http) = (true, files.admin());
    }

    /// Data directory of node `i`, which need not exist yet.
    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.root
            .path()
            .join(format!("node-{}", i + 1))
            .join("data")
    }

    /// Applies to nodes added later.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Copies this `ringd` to the path that nodes added later run, and returns the path.
    pub fn install(&mut self, ringd: &Path) -> PathBuf {
        let installed = self.root.path().join("ringd");
        install(ringd, &installed);
        self.set_program(&installed);
        installed
    }

    /// Nodes added later run this `ringd`.
    pub fn set_program(&mut self, ringd: &Path) {
        self.program = Some(ringd.to_owned());
    }

    /// The flag that names node `i` as a seed.
    pub fn seed(&self, i: usize) -> Vec<String> {
        vec![format!("--seed-node={}", self.nodes[i].address())]
    }

    /// Starts a new node (`node-1` is the first), waits until it responds, and returns its index.
    pub async fn add(&mut self, flags: &[String]) -> usize {
        self.add_wrapped(flags, Vec::new(), &[]).await
    }

    /// Like [`Self::add`], with a wrapper program and more environment; see [`Node::set_wrapper`].
    pub async fn add_wrapped(
        &mut self,
        flags: &[String],
        wrapper: Vec<String>,
        environment: &[(&str, &str)],
    ) -> usize {
        let index = self.nodes.len();
        let mut node = self.next_node();
        node.set_wrapper(wrapper);
        for (name, value) in environment {
            node.set_env(name, value);
        }
        node.start(flags);
        self.nodes.push(node);
        self.finish_start(index, flags).await;
        index
    }

    /// A node that is not started and not yet in the list.
    fn next_node(&self) -> Node {
        let name = format!("node-{}", self.nodes.len() + 1);
        let mut node = Node::new(&name, self.root.path());
        if let Some(program) = &self.program {
            node.set_program(program.clone());
        }
        for (name, value) in &self.environment {
            node.set_env(name, value);
        }
        node
    }

    /// Waits until a new node responds. Starts it again at another port if its port is taken.
    async fn finish_start(&mut self, index: usize, flags: &[String]) {
        for _ in 0..PORT_ATTEMPTS {
            if self.responds(index).await {
                return;
            }
            let node = &mut self.nodes[index];
            assert!(node.log().contains("use"), "{} exited", node.id);
            node.kill9();
            node.take_another_port();
            node.start(flags);
        }
        let name = &self.nodes[index].id;
        panic!("{name} found no port in {PORT_ATTEMPTS} attempts");
    }

    /// Adds `count` nodes without starting them.
    pub fn prepare(&mut self, count: usize) {
        for _ in 0..count {
            let node = self.next_node();
            self.nodes.push(node);
        }
    }

    /// Waits until the node responds; `false` if its process exited.
    pub async fn responds(&mut self, index: usize) -> bool {
        let api = self.api(index);
        let node = &mut self.nodes[index];
        eventually("the node responds", GENEROUS, async || {
            if node.ended().is_some() {
                return Ok(false);
            }
            match api.get::<serde_json::Value>("/api/v1/status").await {
                Ok(_) => Ok(true),
                Err(error) => Err(format!("{error:#}")),
            }
        })
        .await
    }

    pub fn api(&self, index: usize) -> Api {
        let (http, port) = (self.http.clone(), self.nodes[index].port);
        if self.is_secure {
            Api::secure(http, port)
        } else {
            Api::new(http, port)
        }
    }

    /// Indexes of the running nodes.
    pub fn running(&mut self) -> Vec<usize> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes
            .filter_map(|(i, node)| node.is_running().then_some(i))
            .collect()
    }

    /// Waits until the running nodes serve, consider only each other alive, and have the same ring
    /// without a running change. Every partition must have a quorum, or all replicas if all run.
    pub async fn agree(&mut self) {
        let running = self.running();
        let apis: Vec<Api> = running.iter().map(|i| self.api(*i)).collect();
        let what = format!("{} nodes agree", apis.len());
        eventually(&what, GENEROUS, async || agreement(&apis).await).await;
    }

    /// Waits until node `index` considers exactly `count` members alive.
    pub async fn sees_alive(&self, index: usize, count: usize) {
        let api = self.api(index);
        let what = format!("{} sees {count} alive", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let members = api.members().await.map_err(|e| format!("{e:#}"))?;
            same("alive_members", &members.alive_members, &count)
        })
        .await;
    }

    /// Waits until node `index` marks `node` dead, not only suspected.
    pub async fn sees_dead(&self, index: usize, node: &str) {
        let api = self.api(index);
        eventually("it is marked dead", GENEROUS, async || {
            let members = api.members().await.map_err(|e| format!("{e:#}"))?;
            let mut seen = members.cluster_members.values();
            let status = seen.find(|m| m.node_id.as_str() == node).map(|m| m.status);
            same("status", &status, &Some(MemberStatus::Dead))
        })
        .await;
    }

    /// Waits until node `index` reports a quorum for every partition, or not.
    pub async fn sees_quorum(&self, index: usize, want: bool) {
        let api = self.api(index);
        let what = format!("{}: quorum_available {want}", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let status = api.status().await.map_err(|e| format!("{e:#}"))?;
            same(
                "quorum_available",
                &status.replication.quorum_available,
                &want,
            )
        })
        .await;
    }

    /// Writes through node `index`, with retries until the write is acknowledged.
    pub async fn write(&self, index: usize, key: &str, value: &serde_json::Value, limit: Duration) {
        let api = self.api(index);
        let what = format!("a write of {key} through {}", self.nodes[index].id);
        eventually(&what, limit, async || {
            let reply = api.put(key, value).await.map_err(|e| e.to_string())?;
            same("status", &reply.status, &200).map_err(|e| format!("{e}: {}", reply.text()))
        })
        .await;
    }

    /// Waits until a read through node `index` returns `value`.
    pub async fn reads(&self, index: usize, key: &str, value: &serde_json::Value) {
        let api = self.api(index);
        let what = format!("a read of {key} through {}", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let found = api.value(key).await.map_err(|e| format!("{e:#}"))?;
            same("the value", &found.as_ref(), &Some(value))
        })
        .await;
    }
}

/// Checks that the node votes on ring changes.
pub async fn votes(api: &Api) -> Result<(), String> {
    let status = api.status().await.map_err(|e| format!("{e:#}"))?;
    let mut problems = status.cluster.problems.into_iter();
    match problems.find(|p| p.code == "VOTES_FORGOTTEN") {
        Some(problem) => Err(problem.message),
        None => Ok(()),
    }
}

/// Checks that all nodes serve, with the same members and the same ring without a running change.
pub async fn agreement(apis: &[Api]) -> Result<(), String> {
    let mut rings = Vec::new();
    for api in apis {
        let members = api.members().await.map_err(|e| format!("{e:#}"))?;
        let node = &members.current_node;
        same(
            &format!("alive_members at {node}"),
            &members.alive_members,
            &apis.len(),
        )?;
        for (id, member) in &members.cluster_members {
            if member.status == MemberStatus::Alive && member.lifecycle != Lifecycle::Serving {
                let lifecycle = member.lifecycle.as_str();
                return Err(format!("{node} sees {id} {lifecycle}"));
            }
        }
        let status = api.status().await.map_err(|e| format!("{e:#}"))?;
        let partitions = status.replication.partitions;
        same(
            &format!("partitions with a quorum at {node}"),
            &partitions.quorum,
            &partitions.total,
        )?;
        if partitions.total == 0 {
            return Err(format!("{node} has no ring"));
        }
        let ring = api.ring().await.map_err(|e| format!("{e:#}"))?;
        let complete = ring.ring.physical_nodes == apis.len();
        if complete && partitions.all_replicas != partitions.total {
            return Err(format!("{node} lacks replicas: {partitions:?}"));
        }
        if ring.transition.is_some() {
            return Err(format!("{node} has a running ring change"));
        }
        rings.push((ring.digest, status.cluster.cluster_id));
    }
    rings
        .windows(2)
        .try_for_each(|w| same("a ring", &w[0], &w[1]))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in &self.nodes {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
            eprintln!("--- {} ({})\n{}", node.id, node.address(), tail.join("\n"));
        }
    }
}
