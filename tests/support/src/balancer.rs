//! A cluster with TLS and a login behind a real nginx, with the settings of the manual.

use std::fs;

use crate::{
    access::AccessFiles,
    client::Api,
    cluster::Cluster,
    markdown::fenced,
    port::free_port,
    process::{self, require},
    program::Program,
    wait::{GENEROUS, eventually},
};

const PAGE: &str = include_str!("../../../docs/operations/load-balancer.md");

pub struct Balanced {
    _nginx: Program,
    pub port: u16,
    pub api: Api,
    pub cluster: Cluster,
    pub files: AccessFiles,
}

/// The settings of the page for these nodes, within the least that nginx needs around them.
fn settings(cluster: &Cluster, dir: &str, port: u16, more: &str) -> String {
    let printed = fenced(PAGE, "nginx", "nginx")[0];
    let line = |line: &str| match line {
        _ if line.contains("10.0.0.1:8081") => {
            let ports = cluster.nodes.iter().map(|node| node.port);
            let servers = ports.map(|p| line.replace("10.0.0.1:8081", &format!("127.0.0.1:{p}")));
            servers.collect::<Vec<_>>().join("\n")
        }
        _ if line.contains("10.0.0.") => String::new(),
        _ => line.to_owned(),
    };
    let recipe = printed.lines().map(line).collect::<Vec<_>>().join("\n");
    let recipe = recipe
        .replace("\nserver {", &format!("\nserver {{\n{more}"))
        .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
        .replace("/etc/nginx/ring-ca.crt", "certs/ca.crt")
        .replace("/etc/nginx/ring.crt", "certs/node-1/tls.crt")
        .replace("/etc/nginx/ring.key", "certs/node-1/tls.key");
    format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; error_log stderr;
        events {{}}
        http {{
            log_format tries '$request_method $upstream_connect_time';
            access_log {dir}/tries.log tries;
            client_body_temp_path {dir}/body; proxy_temp_path {dir}/proxy;
            fastcgi_temp_path {dir}/f; uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
            {recipe}
        }}"
    )
}

impl Balanced {
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, AccessFiles::create(count), "").await
    }

    /// With these files, and `more` lines in the `server` of nginx.
    pub async fn start_with(count: usize, files: AccessFiles, more: &str) -> Self {
        require("nginx");
        let mut cluster = Cluster::empty();
        cluster.set_env("RINGD_ALLOWED_HOSTS", "ring");
        cluster.form_secure(count, &files).await;
        let (port, config) = (free_port(), files.path("nginx.conf"));
        let dir = files.path("").display().to_string();
        fs::write(&config, settings(&cluster, &dir, port, more)).expect("written");
        let mut command = process::command("nginx");
        let nginx = Program::start(command.arg("-c").arg(config), &files.path("nginx.log"));
        let api = Api::secure_at(files.admin(), &format!("127.0.0.1:{port}"));
        eventually("nginx answers", GENEROUS, async || api.status().await).await;
        Self {
            _nginx: nginx,
            port,
            api,
            cluster,
            files,
        }
    }
}
