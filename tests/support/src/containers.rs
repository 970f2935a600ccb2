//! What a container engine gives to nodes: a network namespace and a host name each, and a DNS server.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{
    network::Network,
    process::{self, require},
    program::Program,
    wait::{GENEROUS, eventually, holds},
};

/// `ip netns exec` has made a mount namespace, so the mounts end with the process.
const ENTER: &str = r#"hostname "$1" && mount --bind "$2" /etc/resolv.conf && mount --bind "$3" /etc/hosts && shift 3 && exec "$@""#;

pub struct Containers {
    dns: Program,
    pub network: Network,
    /// The addresses of each name in DNS.
    records: BTreeMap<String, Vec<String>>,
    dir: TempDir,
}

impl Containers {
    /// Hosts `0..count`, and one more for the DNS server.
    pub async fn create(count: usize) -> Self {
        require("dnsmasq");
        let mut network = Network::create();
        for _ in 0..=count {
            network.add_host();
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let resolver = format!("nameserver {}\n", network.address(count));
        fs::write(dir.path().join("resolv.conf"), resolver).expect("written");
        fs::write(dir.path().join("records"), "").expect("written");
        let wrapper = network.wrapper(count);
        let mut dnsmasq = process::command(&wrapper[0]);
        dnsmasq
            .args(&wrapper[1..])
            .args(["dnsmasq", "--no-daemon", "--conf-file=/dev/null"])
            .args(["--no-resolv", "--no-hosts", "--local=/#/"])
            .arg(format!("--addn-hosts={}/records", dir.path().display()));
        let dns = Program::start(&mut dnsmasq, &dir.path().join("dns.log"));
        // SIGHUP would end it before that
        eventually("dnsmasq reads its records", GENEROUS, async || {
            holds(dns.output().contains("/records"), dns.output())
        })
        .await;
        Self {
            dns,
            network,
            records: BTreeMap::new(),
            dir,
        }
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Lets a name resolve to the present addresses of these hosts. Without hosts, the name does not exist.
    pub fn publish(&mut self, name: &str, hosts: &[usize]) {
        let addresses = hosts.iter().map(|host| self.network.address(*host));
        self.records.insert(name.to_owned(), addresses.collect());
        let mut text = String::new();
        for (name, addresses) in &self.records {
            for address in addresses {
                writeln!(text, "{address} {name}").expect("written");
            }
        }
        // dnsmasq may be reading the file
        fs::write(self.path("records.new"), text).expect("written");
        fs::rename(self.path("records.new"), self.path("records")).expect("renamed");
        self.dns.signal(Signal::HUP);
    }

    /// A command that runs `program` on a host. The host knows its own `name` without DNS, as containers do.
    pub fn command(&self, host: usize, name: &str, program: impl AsRef<OsStr>) -> Command {
        let short = name.split('.').next().unwrap_or(name);
        let (hosts, address) = (
            self.path(&format!("{short}.hosts")),
            self.network.address(host),
        );
        let own = format!("127.0.0.1 localhost\n{address} {name} {short}\n");
        fs::write(&hosts, own).expect("written");
        let wrapper = self.network.wrapper(host);
        let mut command = process::command(&wrapper[0]);
        command
            .args(&wrapper[1..])
            .args(["unshare", "--uts", "sh", "-c", ENTER, "sh", short])
            .args([self.path("resolv.conf"), hosts])
            .arg(program);
        command
    }
}
