//! nginx in front of a node, with its usual settings for web sockets.

use std::fs;

use reqwest::Method;
use test_support::{
    access::AccessFiles,
    client::{Api, http},
    cluster::Cluster,
    port::free_port,
    process::{self, require},
    program::Program,
    wait::{GENEROUS, eventually, same},
};

fn nginx(files: &AccessFiles, port: u16, node: u16) -> String {
    let dir = files.path("").display().to_string();
    format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; error_log {dir}/nginx.log;
        events {{}}
        http {{
            access_log off;
            client_body_temp_path {dir}/body; proxy_temp_path {dir}/proxy;
            fastcgi_temp_path {dir}/f; uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
            map $http_upgrade $connection_upgrade {{ default upgrade; '' close; }}
            server {{
                listen 127.0.0.1:{port};
                location / {{
                    proxy_pass https://127.0.0.1:{node};
                    proxy_ssl_verify on;
                    proxy_ssl_trusted_certificate {dir}/certs/ca.crt;
                    proxy_ssl_name node.ringd.internal;
                    proxy_http_version 1.1;
                    proxy_set_header Upgrade $http_upgrade;
                    proxy_set_header Connection $connection_upgrade;
                }}
            }}
        }}"
    )
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_proxy_passes_on_clients_but_no_nodes() {
    require("nginx");
    let files = AccessFiles::create(1);
    let cluster = Cluster::start_secure(1, &files).await;
    let port = free_port();
    let config = files.path("nginx.conf");
    fs::write(&config, nginx(&files, port, cluster.nodes[0].port)).expect("written");
    let log = files.path("output.log");
    let _nginx = Program::start(process::command("nginx").arg("-c").arg(config), &log);

    let api = Api::new(http(), port);
    let token = fs::read_to_string(files.path("admin.token")).expect("the token");
    let authorization = format!("Bearer {}", token.trim());
    let authorized = [("authorization", authorization.as_str())];
    let get = async |path: &str, headers: &[(&str, &str)]| {
        let reply = api.send_with(Method::GET, path, headers, None).await;
        reply.map(|reply| reply.status)
    };
    eventually("nginx answers", GENEROUS, async || {
        same("status", &get("/api/v1/status", &authorized).await?, &200)
    })
    .await;
    assert_eq!(get("/api/v1/status", &[]).await.expect("response"), 401);
    let mut upgrade = authorized.to_vec();
    upgrade.extend([("connection", "upgrade"), ("sec-websocket-version", "13")]);
    upgrade.push(("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="));
    let mut feed = upgrade.clone();
    feed.push(("upgrade", "websocket"));
    assert_eq!(get("/ws", &feed).await.expect("response"), 101);
    let mut node = upgrade;
    node.extend([("upgrade", "ringmaster-peer/1"), ("x-ring-node", "node-2")]);
    node.push(("x-ring-generation", "1"));
    assert_eq!(get("/internal/peer", &node).await.expect("response"), 403);
}
