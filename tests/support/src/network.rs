//! Network namespaces for nodes, connected by a bridge. Links can drop all packets or some kinds, in
//! one direction or both, and can delay them.
//!
//! The test process is on the bridge and always reaches every node. Needs root, `ip` and `tc`.
//! The namespaces are inside those of the test process (`tests/isolate`), and end with it.

use std::{
    ffi::OsStr,
    process::{Child, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use crate::process::{self, require_root};

/// Last part of the test's own address.
const OWN_HOST: usize = 254;
/// The interface inside a namespace.
const INSIDE: &str = "eth0";
/// Dropped packets go to this interface, whose peer is unused.
const VOID: &str = "void";
/// Delayed packets pass through this interface, because not every kernel has `netem`.
const DELAY_LINE: &str = "delay";

static CREATED: AtomicUsize = AtomicUsize::new(0);

/// Packets affected by a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    All,
    Udp,
    Tcp,
    /// Packets of 1280 bytes or more, as on a link whose MTU is smaller than the hosts assume.
    Large,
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
            Self::Tcp => &[" match ip protocol 6 0xff"],
            // bits of the total length, because `tc` cannot compare numbers
            Self::Large => &[
                " match u16 0x0500 0x0500 at 2",
                " match u16 0x0600 0x0600 at 2",
                " match u16 0x0800 0x0800 at 2",
                " match u16 0x1000 0x1000 at 2",
                " match u16 0x2000 0x2000 at 2",
                " match u16 0x4000 0x4000 at 2",
                " match u16 0x8000 0x8000 at 2",
            ],
            Self::Unsolicited => &[UDP, OPENING],
        }
    }
}

/// Namespaces on one bridge.
pub struct Network {
    /// Also a part of all names.
    subnet: usize,
    hosts: Vec<Host>,
    /// Between two hosts.
    round_trip: Duration,
}

/// One namespace.
struct Host {
    /// Last part of its address.
    number: usize,
    /// Addresses with blackhole routes.
    blackholes: Vec<String>,
    /// Ends when this is dropped, which closes its input.
    delay_line: Option<Child>,
}

impl Network {
    /// Creates a bridge without hosts.
    pub fn create() -> Self {
        require_root();
        let network = Self {
            subnet: CREATED.fetch_add(1, Ordering::Relaxed),
            hosts: Vec::new(),
            round_trip: Duration::ZERO,
        };
        let (bridge, own) = (network.bridge(), network.address_of(OWN_HOST));
        must(ip(["link", "add", "name", &bridge, "type", "bridge"]));
        // otherwise it takes the lowest address of its ports, and a new host makes the ARP entries of the others stale
        must(ip(["link", "set", &bridge, "address", "02:00:00:00:00:01"]));
        must(ip(["address", "add", &format!("{own}/24"), "dev", &bridge]));
        must(ip(["link", "set", &bridge, "up"]));
        network
    }

    /// Hosts that are added later have this distance from each other, but none from the test. Needs Python.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    fn bridge(&self) -> String {
        format!("rb{}", self.subnet)
    }

    fn namespace(&self, host: usize) -> String {
        format!("ringd-test-{}h{host}", self.subnet)
    }

    /// Interface on the bridge's end of a host's link.
    fn host_link(&self, host: usize) -> String {
        format!("rl{}h{host}", self.subnet)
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
            delay_line: None,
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
        if !self.round_trip.is_zero() {
            self.hosts[host].delay_line = Some(self.start_delay_line(host));
            self.divert_to_delay_line(host);
        }
        host
    }

    fn start_delay_line(&self, host: usize) -> Child {
        must(self.ip_inside(host, &format!("tuntap add mode tun name {DELAY_LINE}")));
        must(self.ip_inside(host, &format!("link set {DELAY_LINE} up")));
        let seconds = (self.round_trip / 2).as_secs_f64().to_string();
        let script = include_str!("network/delay_line.py");
        process::command("ip")
            .args(["netns", "exec", &self.namespace(host)])
            .args(["python3", "-c", script, DELAY_LINE, &seconds])
            .stdin(Stdio::piped())
            .spawn()
            .expect("ip starts")
    }

    /// These filters come after those that drop packets.
    fn divert_to_delay_line(&self, host: usize) {
        let own = self.address_of(OWN_HOST);
        for rule in [
            format!("pref 20 u32 match ip src {own}/32 classid 1:1"),
            format!("pref 30 u32 match u32 0 0 action mirred egress redirect dev {DELAY_LINE}"),
        ] {
            let filter = format!("filter add dev {INSIDE} ingress protocol ip {rule}");
            must(self.tc_inside(host, &filter));
        }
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
            if self.hosts[host].delay_line.is_some() {
                self.divert_to_delay_line(host);
            }
            for address in std::mem::take(&mut self.hosts[host].blackholes) {
                must(self.ip_inside(host, &format!("route delete blackhole {address}/32")));
            }
        }
    }

    /// Changes the address of a host.
    pub fn move_host(&mut self, host: usize) {
        self.renumber(&[(host, self.hosts[host].number + 100)]);
    }

    /// Gives each host the address with this last part. At first, host 0 has 1, and so on.
    pub fn renumber(&mut self, hosts: &[(usize, usize)]) {
        for &(host, number) in hosts {
            let before = self.address(host);
            self.hosts[host].number = number;
            let after = self.address(host);
            // in this order: the kernel deletes secondary addresses together with the first one
            must(self.ip_inside(host, &format!("address delete {before}/24 dev {INSIDE}")));
            must(self.ip_inside(host, &format!("address add {after}/24 dev {INSIDE}")));
        }
        // an address may have belonged to another host
        for host in 0..self.hosts.len() {
            must(self.ip_inside(host, &format!("neighbour flush dev {INSIDE}")));
        }
        must(ip(["neighbour", "flush", "dev", &self.bridge()]));
    }
}

fn ip<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    run("ip", words)
}

/// Returns the output, or an error in one line.
fn run<'a>(program: &str, words: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    let mut command = process::command(program);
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
