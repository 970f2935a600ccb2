//! What each kind of connection gets on the one port.

use std::{
    fs,
    io::Write,
    process::{Child, Stdio},
};

use reqwest::Method;
use test_support::{
    access::AccessFiles,
    client::{Api, http},
    cluster::Cluster,
    node::Node,
    port::free_port,
    process::{self, require},
};

/// A node's first request. Without the identity of a node, the answer to one that may ask is 400.
const UPGRADE: &str = "GET /internal/peer HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: ringmaster-peer/1\r\n\r\n";

/// The status of the answer to a node's request, or what `openssl` printed.
fn asks_as_node(files: &AccessFiles, port: u16, certificate: Option<&str>) -> Result<u16, String> {
    let mut command = process::command("openssl");
    command.args(["s_client", "-quiet", "-alpn", "ringmaster-node", "-connect"]);
    command.arg(format!("localhost:{port}"));
    command.arg("-CAfile").arg(files.path("certs/ca.crt"));
    if let Some(dir) = certificate {
        command
            .arg("-cert")
            .arg(files.path(&format!("{dir}/tls.crt")));
        command
            .arg("-key")
            .arg(files.path(&format!("{dir}/tls.key")));
    }
    let piped = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut client = piped.spawn().expect("openssl starts");
    let mut input = client.stdin.take().expect("piped");
    // the node may have closed the connection
    let _ = input.write_all(UPGRADE.as_bytes());
    let ended = client.wait_with_output().expect("it ends");
    drop(input);
    let answer = String::from_utf8_lossy(&ended.stdout).into_owned();
    let status = answer
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    status.ok_or_else(|| String::from_utf8_lossy(&ended.stderr).into_owned())
}

/// A certificate of the same CA for another purpose.
fn issue_other(files: &AccessFiles) {
    fs::create_dir(files.path("other")).expect("created");
    let made = process::command("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
        ])
        .args([
            "-subj",
            "/CN=web",
            "-addext",
            "subjectAltName=DNS:web.example",
            "-days",
            "2",
        ])
        .args(["-CA", "certs/ca.crt", "-CAkey", "certs/ca.key"])
        .args(["-keyout", "other/tls.key", "-out", "other/tls.crt"])
        .current_dir(files.path(""))
        .output();
    let made = made.expect("openssl starts");
    assert!(made.status.success(), "{made:?}");
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn each_connection_may_use_its_own_paths() {
    require("openssl");
    let files = AccessFiles::create(1);
    issue_other(&files);
    let cluster = Cluster::start_secure(1, &files).await;
    let port = cluster.nodes[0].port;

    let get = async |api: &Api, path| api.send(Method::GET, path, None).await.expect("response");
    let open = Api::new(http(), port);
    for (path, status) in [("/healthz", 200), ("/readyz", 200), ("/api/v1/status", 403)] {
        assert_eq!(
            get(&open, path).await.status,
            status,
            "{path} in plain HTTP"
        );
    }
    let client = cluster.api(0);
    assert_eq!(get(&client, "/api/v1/status").await.status, 200);
    let refused = get(&client, "/internal/peer").await.error();
    assert!(refused.error.contains("only nodes"), "{}", refused.error);

    assert_eq!(asks_as_node(&files, port, Some("certs/node-1")), Ok(400));
    for certificate in [None, Some("other")] {
        let why = asks_as_node(&files, port, certificate).expect_err("refused");
        assert!(why.contains("alert"), "{certificate:?}: {why}");
    }
    let log = cluster.nodes[0].log();
    assert!(log.contains("refused a node at"), "{log}");
}

/// `openssl s_server` with a certificate that another CA issued for a node; killed when dropped.
struct Impostor(Child);

impl Impostor {
    fn start(files: &AccessFiles, port: u16) -> Self {
        let server = process::command("openssl")
            .args([
                "s_server",
                "-alpn",
                "ringmaster-node",
                "-accept",
                &port.to_string(),
            ])
            .args([
                "-cert",
                "theirs/node-1/tls.crt",
                "-key",
                "theirs/node-1/tls.key",
            ])
            .current_dir(files.path(""))
            // it ends with its input
            .stdin(Stdio::piped())
            .stdout(fs::File::create(files.path("received")).expect("a file"))
            .stderr(Stdio::null())
            .spawn();
        Self(server.expect("openssl starts"))
    }
}

impl Drop for Impostor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_relay_that_decrypts_gets_nothing() {
    require("openssl");
    let files = AccessFiles::create(1);
    files.issue("theirs", 1);
    let port = free_port();
    let _relay = Impostor::start(&files, port);
    let root = tempfile::tempdir().expect("a directory");
    let mut node = Node::new("node-1", root.path());
    node.enforce_access(&files, 1);
    node.start(&[format!("--seed-node=127.0.0.1:{port}")]);
    node.prints("no CA of ca.crt issued").await;
    let received = fs::read_to_string(files.path("received")).expect("its output");
    assert!(!received.contains("x-ring-node"), "{received}");
}
