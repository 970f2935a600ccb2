//! A cluster of real nodes, on localhost or each in its own network namespace.
//!
//! Nodes and namespaces have the same indexes. Dropping the cluster ends its processes and deletes their data.

mod agreement;
mod keys;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use ringmaster_shared::{api::health::StatusResponse, event::EventCode, id::NodeId};
use tempfile::TempDir;

use crate::{
    access::AccessFiles,
    binaries::install,
    client::Api,
    network::Network,
    node::{Node, copy_dir},
    port::free_port,
    redis::Redis,
    wait::{GENEROUS, eventually, holds, same},
};

pub use agreement::agreement;

/// Attempts to find a port that no other process takes.
const PORT_ATTEMPTS: usize = 5;
/// In namespaces, all nodes listen on the same port, each at its own address.
const NAMESPACE_PORT: u16 = 8080;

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
    // first, so that processes end before their data is deleted
    pub nodes: Vec<Node>,
    network: Option<Network>,
    root: TempDir,
    environment: Vec<(String, String)>,
    /// Instead of the program under test.
    program: Option<PathBuf>,
    /// Instead of both, for every second node.
    alternate_program: Option<PathBuf>,
    allows_wrong_clocks: bool,
    has_redis_ports: bool,
    /// Indexes of the nodes that are not members.
    retired: BTreeSet<usize>,
    /// Number of keys that [`Self::seed_keys`] wrote.
    seeded: usize,
    agreement_timeout: Duration,
}

/// The ID of the node with this index.
pub fn id(index: usize) -> NodeId {
    NodeId::new(&format!("node-{}", index + 1)).expect("a valid name")
}

impl Cluster {
    /// On localhost, without nodes.
    pub fn empty() -> Self {
        Self {
            nodes: Vec::new(),
            network: None,
            root: tempfile::tempdir().expect("a temporary directory"),
            environment: Vec::new(),
            program: None,
            alternate_program: None,
            allows_wrong_clocks: false,
            has_redis_ports: false,
            retired: BTreeSet::new(),
            seeded: 0,
            agreement_timeout: GENEROUS,
        }
    }

    /// Starts `count` nodes on localhost; see [`Self::form`].
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Like [`Self::start`], with additional environment variables.
    pub async fn start_with(count: usize, environment: &[(&str, &str)]) -> Self {
        Self::empty().formed(count, environment).await
    }

    /// Like [`Self::start`], with Redis ports.
    pub async fn start_with_redis(count: usize) -> Self {
        Self::empty().with_redis().formed(count, &[]).await
    }

    /// Nodes added later have a Redis port.
    #[must_use]
    pub fn with_redis(mut self) -> Self {
        self.has_redis_ports = true;
        self
    }

    /// Like [`Self::start_with`], with links that can be cut.
    pub async fn in_namespaces(count: usize, environment: &[(&str, &str)]) -> Self {
        let cluster = Self::empty_in_namespaces();
        cluster.formed(count, environment).await
    }

    /// Like [`Self::empty`], with links that can be cut.
    pub fn empty_in_namespaces() -> Self {
        let mut cluster = Self::empty();
        cluster.network = Some(Network::create());
        cluster
    }

    /// Starts `count` nodes for random faults. Some of these need a cluster in namespaces.
    pub async fn for_faults(mut self, count: usize) -> Self {
        self.allows_wrong_clocks = true;
        // several nodes may re-replicate one after the other
        self.agreement_timeout = 2 * GENEROUS;
        self.formed(count, &[]).await
    }

    /// Starts `count` nodes that enforce access, and waits until they agree. Their clients have the operator's token.
    pub async fn start_secure(count: usize, files: &AccessFiles) -> Self {
        let mut cluster = Self::empty();
        cluster.form_secure(count, files).await;
        cluster
    }

    /// [`Self::start_secure`] for a cluster without nodes.
    pub async fn form_secure(&mut self, count: usize, files: &AccessFiles) {
        for i in 0..count {
            let seeds = self.first_seed();
            self.prepare(1);
            self.nodes[i].enforce_access(files, i + 1);
            self.nodes[i].start(&seeds);
            self.finish_start(i, &seeds).await;
        }
        self.agree().await;
    }

    async fn formed(mut self, count: usize, environment: &[(&str, &str)]) -> Self {
        for (name, value) in environment {
            self.set_env(name, value);
        }
        self.form(count).await;
        self
    }

    /// Starts the first `count` nodes and waits until they agree. All others join through the first one at once.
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
        self.all_agree().await;
    }

    /// Data directory of node `i`, which need not exist yet.
    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.root.path().join(id(i).as_str()).join("data")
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

    /// Of the nodes added later, `node-2`, `node-4` and so on run this `ringd`.
    pub fn set_alternate_program(&mut self, ringd: &Path) {
        self.alternate_program = Some(ringd.to_owned());
    }

    /// The flag that names node `i` as a seed.
    pub fn seed(&self, i: usize) -> Vec<String> {
        vec![format!("--seed-node={}", self.nodes[i].address())]
    }

    /// The flags of the next node: none for the first, which is the seed of all later ones.
    pub fn first_seed(&self) -> Vec<String> {
        if self.nodes.is_empty() {
            Vec::new()
        } else {
            self.seed(0)
        }
    }

    /// The flag that names these nodes as seeds.
    pub fn seeds(&self, nodes: &[usize]) -> Vec<String> {
        let addresses: Vec<_> = nodes.iter().map(|i| self.nodes[*i].address()).collect();
        vec![format!("--seed-nodes={}", addresses.join(","))]
    }

    /// Adds `count` nodes without starting them, and returns the index of the first.
    pub fn prepare(&mut self, count: usize) -> usize {
        let first = self.nodes.len();
        for index in first..first + count {
            if let Some(network) = &mut self.network {
                assert_eq!(network.add_host(), index, "a host has no node");
            }
            let node = self.node_at(index, id(index).as_str(), self.root.path());
            self.nodes.push(node);
        }
        first
    }

    fn node_at(&self, host: usize, id: &str, root: &Path) -> Node {
        let mut node = Node::new(id, root);
        node.redis_port = self.has_redis_ports.then(free_port);
        let alternate = self.alternate_program.as_ref().filter(|_| host % 2 == 1);
        if let Some(program) = alternate.or(self.program.as_ref()) {
            node.set_program(program.clone());
        }
        for (name, value) in &self.environment {
            node.set_env(name, value);
        }
        if self.allows_wrong_clocks {
            node.allow_wrong_clock();
        }
        if let Some(network) = &self.network {
            node.set_ip(network.address(host));
            node.port = NAMESPACE_PORT;
            node.add_wrapper(network.wrapper(host));
        }
        node
    }

    /// Starts a new node (`node-1` is the first), waits until it responds, and returns its index.
    pub async fn add(&mut self, flags: &[String]) -> usize {
        self.add_wrapped(flags, Vec::new(), &[]).await
    }

    /// Like [`Self::add`], with a wrapper program and more environment; see [`Node::add_wrapper`].
    pub async fn add_wrapped(
        &mut self,
        flags: &[String],
        wrapper: Vec<String>,
        environment: &[(&str, &str)],
    ) -> usize {
        let index = self.prepare(1);
        let node = &mut self.nodes[index];
        node.add_wrapper(wrapper);
        for (name, value) in environment {
            node.set_env(name, value);
        }
        node.start(flags);
        self.finish_start(index, flags).await;
        index
    }

    /// Waits until a new node responds. Starts it again at another port if its port is taken.
    async fn finish_start(&mut self, index: usize, flags: &[String]) {
        let node = &mut self.nodes[index];
        for _ in 0..PORT_ATTEMPTS {
            if node.responds().await {
                return;
            }
            let is_port_taken = self.network.is_none() && node.log().contains("use");
            assert!(is_port_taken, "{} exited", node.id);
            node.kill9();
            node.take_another_port();
            node.start(flags);
        }
        panic!("{} found no port in {PORT_ATTEMPTS} attempts", node.id);
    }

    /// Starts a stopped node and waits until it responds.
    pub async fn run(&mut self, index: usize, flags: &[String]) {
        let node = &mut self.nodes[index];
        node.start(flags);
        assert!(node.responds().await, "{} exited", node.id);
    }

    /// Adds a node with the ID and a copy of the data directory of another. It is not started, and not a member.
    pub fn copy_of(&mut self, original: usize) -> usize {
        let copy = self.prepare(1);
        self.retired.insert(copy);
        self.nodes[copy].id = self.nodes[original].id.clone();
        copy_dir(
            &self.nodes[original].data_dir(),
            &self.nodes[copy].data_dir(),
        );
        copy
    }

    /// Starts `count` nodes that form another cluster, and returns their indexes. They are not members.
    pub async fn add_other_cluster(&mut self, count: usize) -> Vec<usize> {
        let mut nodes = vec![self.add(&[]).await];
        let seed = self.seed(nodes[0]);
        for _ in 1..count {
            nodes.push(self.add(&seed).await);
        }
        self.retired.extend(&nodes);
        self.agree_among(&nodes).await;
        nodes
    }

    /// Starts a stopped node of another cluster so that it merges into this one, and counts it as a member.
    pub fn start_merge(&mut self, index: usize) {
        let mut flags = self.seeds(&self.members());
        flags.push("--adopt".to_owned());
        self.nodes[index].start(&flags);
        self.retired.remove(&index);
    }

    /// Kills a node and removes it from [`Self::members`].
    pub fn retire(&mut self, index: usize) {
        self.nodes[index].kill9();
        self.retired.insert(index);
    }

    pub fn network(&mut self) -> &mut Network {
        self.network.as_mut().expect("the nodes run in namespaces")
    }

    /// Gives a stopped node another address.
    pub fn move_node(&mut self, index: usize) {
        self.network().move_host(index);
        let ip = self.network().address(index);
        self.nodes[index].set_ip(ip);
    }

    /// Starts a node without seeds in the namespace `host`, and waits until it is in a cluster. It is not part of
    /// [`Self::nodes`].
    pub async fn run_foreign_node(&self, host: usize, id: &str) -> Node {
        let mut node = self.node_at(host, id, &self.root.path().join("foreign"));
        node.start(&[]);
        let api = node.api();
        eventually("the foreign node responds", GENEROUS, async || {
            let status = api.status().await?;
            same("node ID", &status.node.id.as_str(), &id)?;
            holds(!status.cluster.cluster_id.is_empty(), "no cluster yet")
        })
        .await;
        node
    }

    /// Indexes of all nodes that are not retired, whether they run or not.
    pub fn members(&self) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|i| !self.retired.contains(i)).collect()
    }

    /// Indexes of the running nodes.
    pub fn running(&mut self) -> Vec<usize> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes
            .filter_map(|(i, node)| node.is_running().then_some(i))
            .collect()
    }

    pub fn api(&self, index: usize) -> Api {
        self.nodes[index].api()
    }

    /// Waits until the Redis port of a node accepts a connection.
    pub async fn redis(&self, index: usize) -> Redis {
        let api = self.api(index);
        eventually("the Redis port is open", GENEROUS, async || {
            api.redis().await
        })
        .await
    }

    /// Clients of all members.
    pub fn apis(&self) -> Vec<Api> {
        self.members().into_iter().map(|i| self.api(i)).collect()
    }

    /// IDs and clients of all members.
    pub fn named_apis(&self) -> Vec<(String, Api)> {
        let named = |i: usize| (self.nodes[i].id.clone(), self.api(i));
        self.members().into_iter().map(named).collect()
    }

    /// The status of each member.
    pub async fn statuses(&self) -> Vec<StatusResponse> {
        let mut all = Vec::new();
        for api in self.apis() {
            all.push(api.status().await.expect("response"));
        }
        all
    }

    /// Number of nodes that have founded a cluster.
    pub fn founders(&self) -> usize {
        let has_founded = |node: &&Node| !node.logged(EventCode::ClusterFounded).is_empty();
        self.nodes.iter().filter(has_founded).count()
    }
}
