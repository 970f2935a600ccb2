//! Network namespaces for nodes, connected by a bridge. Links can drop all packets or only UDP, in
//! one direction or both.
//!
//! The test process is on the bridge and always reaches every node. Needs root, `ip` and `tc`;
//! otherwise [`Network::create`] logs why tests are skipped. All names contain the process ID.
//! Dropping the [`Network`] deletes everything, also after an incomplete setup.

use std::{
    ffi::OsStr,
    process::{Command, Stdio},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use reqwest::Client;
use tempfile::TempDir;

use super::{
    client::{Api, http},
    cluster::agreement,
    machine::{Place, beside_others},
    node::Node,
    skip::skipped,
    wait::{GENEROUS, eventually, same},
};

/// All nodes listen on the same port, each at its own address.
const PORT: u16 = 8080;
/// Last part of the test's own address.
const OWN_HOST: usize = 254;
/// The interface inside a namespace.
const INSIDE: &str = "eth0";
/// Dropped packets go to this interface, whose peer is unused.
const VOID: &str = "void";
const LOG_TAIL: usize = 60;

static CREATED: AtomicUsize = AtomicUsize::new(0);

/// Packets affected by a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    All,
    Udp,
    /// UDP, and TCP connections that the sender opens. Those that the receiver opens work.
    Unsolicited,
}

impl Traffic {
    /// What `tc` has to match, one rule each.
    fn matches(self) -> &'static [&'static str] {
        const UDP: &str = " match ip protocol 17 0xff";
        // SYN without ACK
        const OPENING: &str = " match ip protocol 6 0xff match u8 0x02 0x12 at 33";
        match self {
            Self::All => &[""],
            Self::Udp => &[UDP],
            Self::Unsolicited => &[UDP, OPENING],
        }
    }
}

/// Namespaces on one bridge.
pub struct Network {
    /// Part of all names.
    tag: String,
    subnet: usize,
    hosts: Vec<Host>,
    _place: Arc<Place>,
}

/// One namespace.
struct Host {
    /// Last part of its address.
    number: usize,
    /// Addresses with blackhole routes.
    blackholes: Vec<String>,
}

impl Network {
    /// Creates a bridge without hosts. Returns `None` and logs the reason if that is not possible.
    pub async fn create() -> Option<Self> {
        static POSSIBLE: OnceLock<Result<(), String>> = OnceLock::new();
        let place = beside_others().await;
        match POSSIBLE.get_or_init(check_support) {
            Ok(()) => Some(Self::on_a_free_subnet(place)),
            Err(why) => {
                skipped(&format!("no network namespaces here: {why}"));
                None
            }
        }
    }

    fn on_a_free_subnet(place: Arc<Place>) -> Self {
        // two networks must not choose the same subnet
        static CHOOSING: Mutex<()> = Mutex::new(());
        let _choosing = CHOOSING.lock().unwrap_or_else(PoisonError::into_inner);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let first = std::process::id() as usize + number;
        let taken = |subnet: &usize| {
            let range = format!("10.77.{subnet}.0/24");
            let found = ip(["-o", "-4", "address", "show", "to", &range]);
            !found.expect("addresses can be listed").is_empty()
        };
        let subnet = (0..256).map(|n| (first + n) % 256).find(|s| !taken(s));
        let network = Self {
            tag: format!("{}n{}", std::process::id(), number % 100),
            subnet: subnet.expect("a free subnet in 10.77.0.0/16"),
            hosts: Vec::new(),
            _place: place,
        };
        let (bridge, own) = (network.bridge(), network.address_of(OWN_HOST));
        must(ip(["link", "add", "name", &bridge, "type", "bridge"]));
        must(ip(["address", "add", &format!("{own}/24"), "dev", &bridge]));
        must(ip(["link", "set", &bridge, "up"]));
        network
    }

    fn bridge(&self) -> String {
        format!("rb{}", self.tag)
    }

    fn namespace(&self, host: usize) -> String {
        format!("ringd-test-{}h{host}", self.tag)
    }

    /// Interface on the bridge's end of a host's link.
    fn host_link(&self, host: usize) -> String {
        format!("rl{}h{host}", self.tag)
    }

    fn address_of(&self, number: usize) -> String {
        format!("10.77.{}.{number}", self.subnet)
    }

    pub fn address(&self, host: usize) -> String {
        self.address_of(self.hosts[host].number)
    }

    /// Adds a namespace to the bridge and returns its index.
    pub fn add_host(&mut self) -> usize {
        let host = self.hosts.len();
        self.hosts.push(Host {
            number: host + 1,
            blackholes: Vec::new(),
        });
        let (namespace, link) = (self.namespace(host), self.host_link(host));
        must(ip(["netns", "add", &namespace]));
        let pair = ["link", "add", "name", &link, "type", "veth", "peer", "name"];
        let pair = pair.into_iter().chain([INSIDE, "netns", &namespace]);
        must(ip(pair));
        must(ip(["link", "set", &link, "master", &self.bridge(), "up"]));
        let own = format!("{}/24", self.address(host));
        for inside in [
            "link set lo up",
            &format!("address add {own} dev {INSIDE}"),
            &format!("link set {INSIDE} up"),
            &format!("link add name {VOID} type veth peer name {VOID}-end"),
            &format!("link set {VOID} up"),
            &format!("link set {VOID}-end up"),
        ] {
            must(self.ip_inside(host, inside));
        }
        must(self.tc_inside(host, &format!("qdisc add dev {INSIDE} clsact")));
        host
    }

    fn ip_inside(&self, host: usize, words: &str) -> Result<String, String> {
        let namespace = self.namespace(host);
        ip(["-n", &namespace].into_iter().chain(words.split(' ')))
    }

    fn tc_inside(&self, host: usize, words: &str) -> Result<String, String> {
        let namespace = self.namespace(host);
        let words = ["-n", &namespace].into_iter().chain(words.split(' '));
        run("tc", words)
    }

    /// Command prefix that runs a program inside the namespace, with `exec`.
    pub fn wrapper(&self, host: usize) -> Vec<String> {
        let words = ["ip", "netns", "exec", &self.namespace(host)];
        words.map(str::to_owned).to_vec()
    }

    /// Silently drops packets from `from` to `to`.
    pub fn drop_packets(&self, from: usize, to: usize, what: Traffic) {
        let source = self.address(from);
        for packets in what.matches() {
            must(self.tc_inside(
                to,
                &format!(
                    "filter add dev {INSIDE} ingress protocol ip pref 10 u32 \
                     match ip src {source}/32{packets} action mirred egress redirect dev {VOID}"
                ),
            ));
        }
    }

    /// Drops packets in both directions.
    pub fn cut(&self, a: usize, b: usize, what: Traffic) {
        self.drop_packets(a, b, what);
        self.drop_packets(b, a, what);
    }

    /// Disconnects a host from all others, but not from the test.
    pub fn isolate(&self, host: usize, what: Traffic) {
        for other in (0..self.hosts.len()).filter(|other| *other != host) {
            self.cut(host, other, what);
        }
    }

    /// Like [`Self::isolate`], but senders get an error at once: blackhole routes on both sides.
    pub fn reject(&mut self, host: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != host) {
            for (at, of) in [(host, other), (other, host)] {
                let address = self.address(of);
                must(self.ip_inside(at, &format!("route add blackhole {address}/32")));
                self.hosts[at].blackholes.push(address);
            }
        }
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        for host in 0..self.hosts.len() {
            must(self.tc_inside(host, &format!("filter delete dev {INSIDE} ingress")));
            for address in std::mem::take(&mut self.hosts[host].blackholes) {
                must(self.ip_inside(host, &format!("route delete blackhole {address}/32")));
            }
        }
    }

    /// Changes the address of a host.
    pub fn move_host(&mut self, host: usize) {
        let before = self.address(host);
        self.hosts[host].number += 100;
        let after = self.address(host);
        // in this order: the kernel deletes secondary addresses together with the first one
        must(self.ip_inside(host, &format!("address delete {before}/24 dev {INSIDE}")));
        must(self.ip_inside(host, &format!("address add {after}/24 dev {INSIDE}")));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // continue after errors; the names contain this process's ID
        for host in 0..self.hosts.len() {
            let _ = ip(["link", "delete", &self.host_link(host)]);
            let _ = ip(["netns", "delete", &self.namespace(host)]);
        }
        let _ = ip(["link", "delete", &self.bridge()]);
    }
}

/// Tries everything needed in a temporary namespace.
fn check_support() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("this needs root".into());
    }
    let namespace = format!("ringd-test-{}-check", std::process::id());
    ip(["netns", "add", &namespace])?;
    let inside = |program, words: &str| {
        let words = ["-n", &namespace].into_iter().chain(words.split(' '));
        run(program, words).map(drop)
    };
    let filter = "filter add dev one ingress protocol ip pref 10 u32 match ip src 10.77.0.1/32 \
                  match ip protocol 17 0xff action mirred egress redirect dev two";
    let made = inside("ip", "link add name joint type bridge")
        .and_then(|()| inside("ip", "link add name one type veth peer name two"))
        .and_then(|()| inside("tc", "qdisc add dev one clsact"))
        .and_then(|()| inside("tc", filter));
    ip(["netns", "delete", &namespace])?;
    made
}

fn ip<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    run("ip", words)
}

/// Returns the output, or an error in one line.
fn run<'a>(program: &str, words: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(words).stdin(Stdio::null());
    let output = command
        .output()
        .map_err(|e| format!("{program} cannot be started: {e}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    let error = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
    Err(format!("{program} {}: {}", words.join(" "), error.trim()))
}

fn must(result: Result<String, String>) {
    if let Err(why) = result {
        panic!("{why}");
    }
}

/// Prefix of a command that runs before most others.
const PREFERRED: [&str; 3] = ["nice", "-n", "-15"];

/// A cluster with each node in its own namespace. Nodes and namespaces have the same indexes.
pub struct Cluster {
    // first, so that processes end before their namespaces are deleted
    pub nodes: Vec<Node>,
    pub network: Network,
    http: Client,
    root: TempDir,
    environment: Vec<(String, String)>,
    is_preferred: bool,
}

impl Cluster {
    /// Without nodes; `None` if namespaces are not available.
    pub async fn empty() -> Option<Self> {
        Some(Self {
            nodes: Vec::new(),
            network: Network::create().await?,
            http: http(),
            root: tempfile::tempdir().expect("a temporary directory"),
            environment: Vec::new(),
            is_preferred: false,
        })
    }

    /// Starts `count` nodes and waits until they agree. All others join through the first one at
    /// once.
    pub async fn start(count: usize) -> Option<Self> {
        Self::start_with(count, &[]).await
    }

    /// Like [`Self::start`], with additional environment variables.
    pub async fn start_with(count: usize, environment: &[(&str, &str)]) -> Option<Self> {
        let mut cluster = Self::empty().await?;
        cluster.form(count, environment).await;
        Some(cluster)
    }

    /// Like [`Self::start_with`], with nodes that the processor serves first: no other test makes them late.
    pub async fn start_preferred(count: usize, environment: &[(&str, &str)]) -> Option<Self> {
        let mut cluster = Self::empty().await?;
        cluster.is_preferred = true;
        cluster.form(count, environment).await;
        Some(cluster)
    }

    async fn form(&mut self, count: usize, environment: &[(&str, &str)]) {
        let own = environment.iter();
        self.environment = own.map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let first = self.add();
        self.run(first, &[]).await;
        let seeds = self.seeds(&[first]);
        for _ in 1..count {
            let node = self.add();
            self.launch(node, &seeds);
        }
        for node in 1..count {
            self.responds(node).await;
        }
        self.agree().await;
    }

    /// Adds a host and a node that is not started. Returns the index.
    pub fn add(&mut self) -> usize {
        let host = self.network.add_host();
        let node = self.node_at(host, &format!("node-{}", host + 1), "");
        self.nodes.push(node);
        host
    }

    /// A node on this host, with its data below `directory`.
    fn node_at(&self, host: usize, id: &str, dir: &str) -> Node {
        let mut node = Node::new(id, &self.root.path().join(dir));
        node.port = PORT;
        let mut wrapper = self.network.wrapper(host);
        if self.is_preferred {
            wrapper.splice(..0, PREFERRED.map(str::to_owned));
        }
        node.set_wrapper(wrapper);
        for (name, value) in &self.environment {
            node.set_env(name, value);
        }
        node
    }

    /// Starts a node of a new cluster at the address of a stopped node. Not part of
    /// [`Self::nodes`].
    pub async fn run_foreign_node(&self, host: usize, id: &str) -> Node {
        let mut node = self.node_at(host, id, &format!("foreign-{id}"));
        let address = self.network.address(host);
        node.start(&[
            format!("--bind={address}"),
            format!("--advertise={address}:{PORT}"),
        ]);
        let api = self.api(host);
        eventually("the foreign node responds", GENEROUS, async || {
            let status = api.status().await.map_err(|e| format!("{e:#}"))?;
            same("node ID", &status.node.id.as_str(), &id)?;
            let founded = !status.cluster.cluster_id.is_empty();
            founded.then_some(()).ok_or("no cluster yet".to_owned())
        })
        .await;
        node
    }

    /// Starts the node, without waiting for it.
    pub fn launch(&mut self, index: usize, flags: &[String]) {
        let address = self.network.address(index);
        let mut all = vec![
            format!("--bind={address}"),
            format!("--advertise={address}:{PORT}"),
        ];
        all.extend_from_slice(flags);
        self.nodes[index].start(&all);
    }

    /// Starts the node and waits until it responds.
    pub async fn run(&mut self, index: usize, flags: &[String]) {
        self.launch(index, flags);
        self.responds(index).await;
    }

    async fn responds(&mut self, index: usize) {
        let api = self.api(index);
        let node = &mut self.nodes[index];
        eventually("the node responds", GENEROUS, async || {
            assert!(node.is_running(), "{} exited", node.id);
            api.status().await.map_err(|e| format!("{e:#}"))
        })
        .await;
    }

    /// `host:port` of a node.
    pub fn address(&self, index: usize) -> String {
        format!("{}:{PORT}", self.network.address(index))
    }

    /// The flag that names these nodes as seeds.
    pub fn seeds(&self, of: &[usize]) -> Vec<String> {
        let addresses: Vec<String> = of.iter().map(|i| self.address(*i)).collect();
        vec![format!("--seed-nodes={}", addresses.join(","))]
    }

    pub fn api(&self, index: usize) -> Api {
        Api::at(self.http.clone(), &self.address(index))
    }

    /// IDs and clients of all nodes.
    pub fn apis(&self) -> Vec<(String, Api)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.map(|(i, n)| (n.id.clone(), self.api(i))).collect()
    }

    /// Waits until all nodes serve and agree; see [`agreement`].
    pub async fn agree(&self) {
        let apis: Vec<Api> = self.apis().into_iter().map(|(_, api)| api).collect();
        let what = format!("{} nodes agree", apis.len());
        eventually(&what, GENEROUS, async || agreement(&apis).await).await;
    }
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
            eprintln!("--- {}\n{}", node.id, tail.join("\n"));
        }
    }
}
