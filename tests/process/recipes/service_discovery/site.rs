//! The scripts, units and settings of the page on service discovery, around a real nginx, Prometheus and dnsmasq.
//!
//! Only paths and endpoints differ from the page. No systemd runs: [`Site::start_unit`] and a script stand in for it.

use std::{
    collections::BTreeSet, fs, net::Ipv4Addr, ops::RangeFrom, os::unix::fs::PermissionsExt,
    path::PathBuf, time::Duration,
};

use anyhow::{Context, ensure};
use reqwest::Method;
use serde_json::Value;
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    client::{Api, http},
    cluster::Cluster,
    command::{Ended, endpoints, ringmaster_with},
    markdown::{blocks_in, fenced},
    process::{self, require, require_root},
    program::Program,
    prometheus::Prometheus,
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{net::UdpSocket, time::timeout};

pub const PAGE: &str = include_str!("../../../../docs/using/service-discovery.md");
pub const REGISTER: &str = "Register an instance";
pub const PUBLISH: &str = "Publish the list";
const PROMETHEUS: &str = "127.0.0.1:9090";

/// Records each published list, and reloads the programs as their Debian units do.
const SYSTEMCTL: &str = r#"#!/bin/sh -e
test "$1" = try-reload-or-restart; shift
paste -sd ' ' web.list >> ../published
test ! -e ../reload-fails
for program; do test ! -e "../$program.pid" || kill -HUP "$(cat "../$program.pid")"; done"#;

/// Records the number of keys of each successful listing.
const RINGMASTER: &str = r#"#!/bin/sh -e
test "$1" = list || exec 'CONSOLE' "$@"
keys=$('CONSOLE' "$@")
printf '%s\n' "$keys" | grep -c . >> ../reads || true
printf '%s\n' "$keys""#;

/// A web server on port 8080 of `10.0.0.HOST`, and its `register-instance`.
pub struct Instance {
    pub server: Program,
    pub registrar: Program,
    /// While this file exists, the server returns 500.
    pub broken: PathBuf,
}

pub fn address(host: u8) -> String {
    format!("10.0.0.{host}:8080")
}

pub struct Site {
    pub publisher: Option<Program>,
    readers: Option<(Program, Program, Prometheus)>,
    endpoints: Vec<String>,
    nginx: Api,
    prometheus: Api,
    files: AccessFiles,
}

impl Site {
    /// A cluster with TLS and the tokens of the page, and the readers of a list that is still empty.
    pub async fn start(nodes: usize) -> (Cluster, Self) {
        require_root();
        for program in ["nginx", "prometheus", "dnsmasq"] {
            require(program);
        }
        let mut ip = process::command("ip");
        let added = ip.args(["address", "add", "10.0.0.1/24", "dev", "lo"]);
        assert!(added.status().expect("ip runs").success());

        let files = AccessFiles::create(nodes);
        for line in blocks_in(PAGE, "Connect the machines")[0].lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            files.add_token(words[3], &words[4..6]);
        }
        let cluster = Cluster::start_secure(nodes, &files).await;
        let mut site = Self {
            publisher: None,
            readers: None,
            endpoints: endpoints(&cluster),
            nginx: Api::at(http(), "127.0.0.1:80"),
            prometheus: Api::at(http(), PROMETHEUS),
            files,
        };
        site.install();
        site.start_publisher();
        site.publishes(&[]).await;
        site.start_readers().await;
        (cluster, site)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.files.path(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.path(name), text).expect("written");
        self.path(name)
    }

    /// The text with the paths of this site.
    fn local(&self, printed: &str) -> String {
        let path = |name| self.path(name).display().to_string();
        printed
            .replace("/usr/local/bin", &path("bin"))
            .replace("/var/lib/discovery", &path("lists"))
            .replace("/etc/discovery/", &path(""))
    }

    fn install(&self) {
        let console = RINGMASTER.replace("CONSOLE", &binaries().ringmaster.display().to_string());
        for dir in ["bin", "lists"] {
            fs::create_dir(self.path(dir)).expect("created");
        }
        for (name, script) in [
            ("bin/register-instance", blocks_in(PAGE, REGISTER)[0]),
            ("bin/publish-service", blocks_in(PAGE, PUBLISH)[0]),
            ("bin/systemctl", SYSTEMCTL),
            ("bin/ringmaster", &console),
        ] {
            let executable = fs::Permissions::from_mode(0o755);
            fs::set_permissions(self.write(name, script), executable).expect("executable");
        }
        self.write("ca.crt", &self.read("certs/ca.crt"));
        let environment = fenced(PAGE, "Connect the machines", "ini")[0].replace(
            "10.0.0.1:8081,10.0.0.2:8081,10.0.0.3:8081",
            &self.endpoints.join(","),
        );
        self.write("environment", &self.local(&environment));
    }

    /// Runs the command of a unit with its environment, credential and working directory.
    fn start_unit(&self, printed: &str, log: &str) -> Program {
        let unit = self.local(printed);
        let find = |name: &str| unit.lines().find_map(|line| line.strip_prefix(name));
        let field = |name: &str| find(name).unwrap_or_else(|| panic!("the unit lacks {name}"));
        let mut variables = fs::read_to_string(field("EnvironmentFile=")).expect("installed");
        variables += &field("Environment=").replace("%d/token", field("LoadCredential=token:"));
        let path = std::env::var("PATH").expect("set");
        let words: Vec<&str> = field("ExecStart=").split(' ').collect();
        let mut command = process::command(words[0]);
        command
            .args(&words[1..])
            .envs(variables.lines().filter_map(|line| line.split_once('=')))
            .env("PATH", format!("{}:{path}", self.path("bin").display()))
            .current_dir(find("WorkingDirectory=").unwrap_or("/"));
        Program::start_group(&mut command, &self.path(log))
    }

    pub fn start_publisher(&mut self) {
        let unit = fenced(PAGE, PUBLISH, "ini")[0].replace("%i", "web");
        self.publisher = Some(self.start_unit(&unit, "publisher.log"));
    }

    pub fn start_registrar(&self, host: u8) -> Program {
        let unit = fenced(PAGE, REGISTER, "ini")[0].replace(&address(7), &address(host));
        self.start_unit(&unit, &format!("registrar-{host}.log"))
    }

    pub fn start_instance(&self, host: u8) -> Instance {
        let broken = self.path(&format!("broken-{host}"));
        let server = format!(
            "server {{ listen {}; if (-e {}) {{ return 500; }} return 200; }}",
            address(host),
            broken.display()
        );
        Instance {
            server: self.start_nginx(&format!("web-{host}"), "master_process off;", &server),
            registrar: self.start_registrar(host),
            broken,
        }
    }

    fn start_nginx(&self, name: &str, main: &str, http: &str) -> Program {
        let base = self.path(name).display().to_string();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {base}-{kind};"))
            .concat();
        let config = format!(
            "daemon off; user root; pid {base}.pid; error_log stderr; {main}
            events {{}}
            http {{ access_log off; {temporary} {http} }}"
        );
        let config = self.write(&format!("{name}.conf"), &config);
        let log = self.path(&format!("{name}.log"));
        Program::start_group(process::command("nginx").arg("-c").arg(config), &log)
    }

    async fn start_readers(&mut self) {
        // without keep-alive, because a reload closes idle connections
        let proxy = format!(
            "add_header Tried $upstream_addr always; keepalive_timeout 0; {}",
            self.local(fenced(PAGE, "nginx", "nginx")[0])
        );
        let nginx = self.start_nginx("nginx", "", &proxy);

        let config = self.write("dnsmasq.conf", &self.local(fenced(PAGE, "DNS", "ini")[0]));
        let mut dnsmasq = process::command("dnsmasq");
        dnsmasq
            .args(["--keep-in-foreground", "--user=root", "--log-facility=-"])
            .args(["--no-resolv", "--no-hosts"])
            .arg(format!("--conf-file={}", config.display()))
            .arg(format!("--pid-file={}", self.path("dnsmasq.pid").display()));
        let dnsmasq = Program::start(&mut dnsmasq, &self.path("dnsmasq.log"));

        let jobs = self.local(fenced(PAGE, "Prometheus", "yaml")[0]);
        let command = process::command("prometheus");
        let prometheus = Prometheus::start(command, &self.path(""), PROMETHEUS, &jobs);
        self.readers = Some((nginx, dnsmasq, prometheus));

        eventually("nginx and dnsmasq respond", GENEROUS, async || {
            let reply = self.nginx.send(Method::GET, "/", None).await?;
            same("the status without instances", &reply.status, &502)?;
            same("the DNS response", &resolve().await?, &BTreeSet::new())
        })
        .await;
    }

    /// Runs the console with the operator's token.
    pub async fn ringmaster(&self, args: &[&str]) -> anyhow::Result<Ended> {
        let path = |name| self.path(name).display().to_string();
        let (ca, token) = (path("ca.crt"), path("admin.token"));
        let access = [
            ("RINGMASTER_CA_FILE", ca.as_str()),
            ("RINGMASTER_TOKEN_FILE", token.as_str()),
        ];
        let ended = ringmaster_with(&self.endpoints, args, &access).await;
        ensure!(ended.code == Some(0), "{args:?}: {ended:?}");
        Ok(ended)
    }

    /// Waits until the registry has so many keys, and returns them.
    pub async fn has_keys(&self, count: usize) -> Vec<String> {
        eventually("the keys of the registry", GENEROUS, async || {
            let listed = self.ringmaster(&["list", "services/web/"]).await?.out;
            holds(listed.lines().count() == count, &listed)?;
            Ok(listed.lines().map(str::to_owned).collect())
        })
        .await
    }

    /// Waits for so many more successful reads of `publish-service` whose number of keys is in the range.
    pub async fn await_reads(&self, count: usize, keys: RangeFrom<usize>) {
        let reads = || {
            let log = self.read("reads");
            let found = log.lines().filter_map(|line| line.parse().ok());
            found.filter(|found| keys.contains(found)).count()
        };
        let wanted = reads() + count;
        eventually("reads of the registry", GENEROUS, async || {
            holds(reads() >= wanted, format!("{} of {wanted}", reads()))
        })
        .await;
    }

    /// Waits until `publish-service` has published the result of so many new reads.
    pub async fn publisher_reads(&self, count: usize) {
        // one read may be running already, and the end of a read shows that the one before it is published
        self.await_reads(count + 2, 0..).await;
    }

    /// Waits until the latest reload was for these instances, whether it succeeded or not.
    pub async fn publishes(&self, hosts: &[u8]) {
        let addresses: Vec<String> = hosts.iter().copied().map(address).collect();
        eventually("a reload", GENEROUS, async || {
            let published = self.read("published");
            let latest = published.lines().last().context("none")?;
            same("the list", &latest, &addresses.join(" ").as_str())
        })
        .await;
    }

    /// Waits until [`Self::check_lists`] passes.
    pub async fn lists(&self, hosts: &[u8]) {
        eventually("the lists", GENEROUS, async || {
            self.check_lists(hosts).await
        })
        .await;
    }

    /// Checks that dnsmasq, Prometheus and nginx use exactly these instances, and that requests succeed.
    pub async fn check_lists(&self, hosts: &[u8]) -> anyhow::Result<()> {
        let ips = hosts.iter().map(|host| Ipv4Addr::new(10, 0, 0, *host));
        same("the DNS response", &resolve().await?, &ips.collect())?;

        let addresses: BTreeSet<String> = hosts.iter().copied().map(address).collect();
        let targets: Value = self.prometheus.get("/api/v1/targets").await?;
        let targets = targets["data"]["activeTargets"].as_array();
        let instance = |target: &Value| Some(target["labels"]["instance"].as_str()?.to_owned());
        let targets = targets.context("no targets")?.iter().filter_map(instance);
        same("the set of targets", &targets.collect(), &addresses)?;

        // requests cannot show a server that nginx skips after a failure
        let servers = addresses.iter().map(|at| format!("server {at};\n"));
        let servers: Vec<String> = servers.collect();
        same("web.conf", &self.read("lists/web.conf"), &servers.concat())?;
        let mut tried = BTreeSet::new();
        for _ in 0..2 * hosts.len() {
            let reply = self.nginx.send(Method::GET, "/", None).await?;
            same("the status", &reply.status, &200)?;
            tried.insert(reply.headers["tried"].to_str()?.to_owned());
        }
        same("the set of servers", &tried, &addresses)
    }
}

/// The A records of `web.internal`.
async fn resolve() -> anyhow::Result<BTreeSet<Ipv4Addr>> {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\x08internal\0\0\x01\0\x01";
    /// A record with a compressed name; the address is at its end.
    const RECORD: usize = 16;
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect("127.0.0.1:53").await?;
    socket.send(QUERY).await?;
    let mut response = [0; 512];
    let length = timeout(Duration::from_secs(15), socket.recv(&mut response)).await??;
    let records = response[QUERY.len()..length].chunks_exact(RECORD);
    let ip = |record: &[u8]| Ipv4Addr::new(record[12], record[13], record[14], record[15]);
    Ok(records.map(ip).collect())
}
