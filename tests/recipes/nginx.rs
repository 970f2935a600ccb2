//! The load balancer of the deploy page, while nodes are down, paused, drained and restarted.

use std::{fs, process::Command};

use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    client::Api,
    cluster::Cluster,
    command::{endpoints, spawn, succeeds, wait},
    dashboard::{COLUMNS, ROWS, connected_to, quits},
    markdown::fenced,
    port::free_port,
    program::Program,
    pty::Terminal,
    skip::missing,
    wait::{GENEROUS, eventually},
};

const PAGE: &str = include_str!("../../docs/operations/deploy.md");

struct Balanced {
    _nginx: Program,
    port: u16,
    api: Api,
    cluster: Cluster,
    files: AccessFiles,
}

/// The settings of the page for these nodes, within the least that nginx needs around them.
fn settings(cluster: &Cluster, dir: &str, port: u16) -> String {
    let printed = fenced(PAGE, "Load balancer", "nginx")[0];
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
    /// `None` skips the test.
    async fn start(count: usize) -> Option<Self> {
        if missing("nginx") {
            return None;
        }
        let files = AccessFiles::create(count);
        let mut cluster = Cluster::empty().await;
        cluster.set_env("RINGD_ALLOWED_HOSTS", "ring");
        cluster.form_secure(count, &files).await;
        let (port, config) = (free_port(), files.path("nginx.conf"));
        let dir = files.path("").display().to_string();
        fs::write(&config, settings(&cluster, &dir, port)).expect("written");
        let mut command = Command::new("nginx");
        let nginx = Program::start(command.arg("-c").arg(config), &files.path("nginx.log"));
        let api = Api::secure_at(files.admin(), &format!("127.0.0.1:{port}"));
        eventually("nginx answers", GENEROUS, async || api.status().await).await;
        Some(Self {
            _nginx: nginx,
            port,
            api,
            cluster,
            files,
        })
    }
}

/// The keys that can be read, whether they exist or not.
async fn readable(api: &Api) -> Vec<usize> {
    let mut keys = Vec::new();
    for key in 0..60 {
        let reply = api.read(&format!("key-{key}")).await.expect("response");
        keys.extend((reply.status == 404).then_some(key));
    }
    keys
}

#[tokio::test]
async fn two_nodes_down_cost_no_more_keys_than_without_nginx() {
    let Some(mut site) = Balanced::start(5).await else {
        return;
    };
    for down in [3, 4] {
        site.cluster.nodes[down].kill9();
    }
    for (up, down) in (0..3).flat_map(|up| [(up, "node-4"), (up, "node-5")]) {
        site.cluster.sees_dead(up, down).await;
    }
    let direct = readable(&site.cluster.api(0)).await;
    assert!((1..60).contains(&direct.len()), "some keys have a quorum");
    assert_eq!(readable(&site.api).await, direct);
}

#[tokio::test]
async fn a_paused_node_delays_requests_but_no_write_is_repeated() {
    let Some(mut site) = Balanced::start(3).await else {
        return;
    };
    // so that nginx keeps a connection to each node
    readable(&site.api).await;
    site.cluster.nodes[2].pause();
    let (keys, value): (Vec<_>, _) = ((0..12).map(|n| format!("key-{n}")).collect(), json!(1));
    // the client times out long before the default of nginx
    let replies = join_all(keys.iter().map(|key| site.api.put(key, &value))).await;
    let statuses = replies.into_iter().map(|r| r.expect("response").status);
    let failed: Vec<u16> = statuses.filter(|status| *status != 200).collect();
    assert_eq!(failed, [504], "only the write on the open connection");
    let tries = fs::read_to_string(site.files.path("tries.log")).expect("the log");
    let writes: Vec<&str> = tries
        .lines()
        .filter_map(|l| l.strip_prefix("PUT "))
        .collect();
    assert!(writes.iter().any(|w| w.starts_with("-, ")), "{writes:?}");
    for write in writes {
        let connections = write.split(", ").filter(|time| *time != "-");
        assert_eq!(connections.count(), 1, "sent to several nodes: {write}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_a_console_work_while_nodes_drain_and_restart() {
    let Some(site) = Balanced::start(3).await else {
        return;
    };
    let path = |name| site.files.path(name).display().to_string();
    let (ca, token) = (path("certs/ca.crt"), path("admin.token"));
    let login = ["--ca-file", &ca, "--token-file", &token];
    let balancer = format!("localhost:{}", site.port);
    let flags = [&login[..], &["--endpoint", &balancer]].concat();
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags, ROWS, COLUMNS);
    console.wait_for("the feed through nginx", GENEROUS, |screen| {
        connected_to(screen).as_ref() == Some(&balancer)
    });
    quits(&mut console);

    let mut written = 0;
    let mut write = async || {
        written += 1;
        let reply = site.api.put("key", &json!(written)).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    // through nginx, the console learns the addresses of the nodes, and sends its orders there
    let balancer = [balancer];
    succeeds(&balancer, &[&["drain", "node-2"], &login[..]].concat()).await;
    for _ in &site.cluster.nodes {
        write().await;
    }
    succeeds(&balancer, &[&["resume", "node-2"], &login[..]].concat()).await;
    let restart = [&["restart", "--rolling", "--yes"], &login[..]].concat();
    let mut restart = spawn(&endpoints(&site.cluster), &restart);
    while restart.try_wait().expect("its status").is_none() {
        write().await;
    }
    let ended = wait(restart).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
}
