//! Real service registries: Consul, etcd and a DNS server.
//!
//! Each uses free ports on localhost and a temporary directory, and stops when dropped.

use std::{
    fs::File,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use tempfile::TempDir;

use super::{
    port::free_port,
    process::{command, require},
};

pub struct Registry {
    scheme: &'static str,
    /// Port for clients.
    pub port: u16,
    program: &'static str,
    arguments: Vec<String>,
    dir: TempDir,
    child: Option<Child>,
}

/// A Consul agent in development mode, which keeps its data in memory. `settings` is HCL.
pub fn consul(settings: &str) -> Registry {
    let port = free_port();
    consul_agent(
        port,
        [format!("-http-port={port}"), format!("-hcl={settings}")],
    )
}

/// Like [`consul`], with HTTPS only.
pub fn consul_https(files: &Certificates) -> Registry {
    let port = free_port();
    let pair = format!(
        r#"cert_file = "{}" key_file = "{}""#,
        files.certificate.display(),
        files.key.display()
    );
    let ports = format!("ports {{ http = -1 https = {port} }}");
    consul_agent(port, [format!("-hcl={pair}"), format!("-hcl={ports}")])
}

fn consul_agent(port: u16, more: [String; 2]) -> Registry {
    let mut arguments = vec![
        "agent".into(),
        "-dev".into(),
        "-bind=127.0.0.1".into(),
        format!("-server-port={}", free_port()),
        format!("-serf-lan-port={}", free_port()),
        "-serf-wan-port=-1".into(),
        "-dns-port=-1".into(),
        "-grpc-port=-1".into(),
        "-hcl=disable_update_check = true".into(),
    ];
    arguments.extend(more);
    Registry::start("consul", "consul", port, arguments)
}

/// A single etcd member; with certificates, HTTPS only. Tests may use `etcdctl` on it.
pub fn etcd(files: Option<&Certificates>) -> Registry {
    require("etcdctl");
    let port = free_port();
    let peer = format!("http://127.0.0.1:{}", free_port());
    let scheme = files.map_or("http", |_| "https");
    let client = format!("{scheme}://127.0.0.1:{port}");
    let mut arguments = vec![
        "--data-dir=data".into(),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ];
    if let Some(files) = files {
        arguments.push(format!("--cert-file={}", files.certificate.display()));
        arguments.push(format!("--key-file={}", files.key.display()));
    }
    Registry::start("etcd", "etcd", port, arguments)
}

/// A DNS server for names below `test.` only. `records` are flags of dnsmasq.
pub fn dns(records: &[&str]) -> Registry {
    dns_at("127.0.0.1", free_port(), records)
}

/// Like [`dns`], at a given address: programs that use `/etc/resolv.conf` need port 53.
pub fn dns_at(address: &str, port: u16, records: &[&str]) -> Registry {
    let mut arguments: Vec<String> = [
        "--keep-in-foreground",
        "--conf-file=/dev/null",
        "--pid-file",
        "--user=root",
        "--bind-interfaces",
        "--no-resolv",
        "--no-hosts",
        "--local=/test/",
        "--log-facility=-",
    ]
    .map(String::from)
    .into();
    arguments.push(format!("--listen-address={address}"));
    arguments.push(format!("--port={port}"));
    arguments.extend(records.iter().map(ToString::to_string));
    Registry::start("dns", "dnsmasq", port, arguments)
}

impl Registry {
    fn start(
        scheme: &'static str,
        program: &'static str,
        port: u16,
        arguments: Vec<String>,
    ) -> Self {
        let mut registry = Self {
            scheme,
            port,
            program,
            arguments,
            dir: tempfile::tempdir().expect("a temporary directory"),
            child: None,
        };
        require(program);
        if let Err(error) = registry.spawn() {
            panic!("{program} does not start: {error}");
        }
        registry
    }

    fn spawn(&mut self) -> std::io::Result<()> {
        let log = File::create(self.dir.path().join("output.log"))?;
        let child = command(self.program)
            .args(&self.arguments)
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        self.child = Some(child);
        Ok(())
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The value of `--discovery-service` for the cluster `name`.
    pub fn service(&self, name: &str) -> String {
        format!("{}://{}/{name}", self.scheme, self.address())
    }

    /// SIGKILL. Connections are refused afterwards.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("the process can be killed");
            child.wait().expect("the process can be waited for");
        }
    }

    /// Starts it without its data, after [`Self::kill`].
    pub fn start_empty(&mut self) {
        assert!(self.child.is_none(), "{} runs", self.program);
        let removed = std::fs::remove_dir_all(self.dir.path().join("data"));
        assert!(removed.is_ok() || removed.is_err_and(|e| e.kind() == ErrorKind::NotFound));
        self.spawn().expect("it started before");
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = std::fs::read(self.dir.path().join("output.log")).unwrap_or_default();
            let log = String::from_utf8_lossy(&log).into_owned();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(30)..];
            eprintln!("--- {}\n{}", self.program, tail.join("\n"));
        }
    }
}

/// Files of a CA and a server certificate for 127.0.0.1.
pub struct Certificates {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Creates the files in `directory` with Consul's tool.
pub fn certificates(dir: &Path) -> Certificates {
    require("consul");
    for arguments in [
        &["tls", "ca", "create"][..],
        &["tls", "cert", "create", "-server"],
    ] {
        let made = command("consul")
            .args(arguments)
            .current_dir(dir)
            .output()
            .expect("consul runs");
        assert!(made.status.success(), "{made:?}");
    }
    Certificates {
        ca: dir.join("consul-agent-ca.pem"),
        certificate: dir.join("dc1-server-consul-0.pem"),
        key: dir.join("dc1-server-consul-0-key.pem"),
    }
}
