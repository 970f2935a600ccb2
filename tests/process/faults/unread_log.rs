//! If the program that reads a node's log stops reading, log lines are lost, but the node
//! continues.

use std::{
    fs::File,
    io::{ErrorKind, Read, Write},
    net::TcpListener,
    path::Path,
};

use reqwest::Method;
use rustix::fs::{CWD, FileType, Mode, OFlags};
use serde_json::json;
use test_support::{
    binaries::binaries,
    client::Api,
    cluster::Cluster,
    port::free_port,
    process,
    wait::{GENEROUS, eventually, same},
};

/// A full named pipe, which is read only on request.
struct FullPipe {
    both_ends: File,
    read: Vec<u8>,
}

impl FullPipe {
    fn at(path: &Path) -> Self {
        let mode = Mode::RUSR | Mode::WUSR;
        rustix::fs::mknodat(CWD, path, FileType::Fifo, mode, 0).expect("a named pipe");
        // both ends at once, so that opening one does not wait for the other
        let flags = OFlags::RDWR | OFlags::NONBLOCK;
        let both = rustix::fs::open(path, flags, Mode::empty()).expect("it opens");
        let mut pipe = Self {
            both_ends: File::from(both),
            read: Vec::new(),
        };
        pipe.fill();
        pipe
    }

    fn fill(&mut self) {
        while self.both_ends.write(b"\n").is_ok() {}
    }

    /// Reads the available data. Returns whether the data so far contains `text`.
    fn has(&mut self, text: &str) -> bool {
        let end = self.both_ends.read_to_end(&mut self.read);
        let end = end.expect_err("no end of file, because the write end is open");
        assert_eq!(end.kind(), ErrorKind::WouldBlock);
        String::from_utf8_lossy(&self.read).contains(text)
    }
}

/// Sends harmless requests, which are logged with their reason, until log lines are dropped.
async fn overflow_log_buffer(api: &Api) {
    const REQUESTS_MAX: usize = 10_000;
    let body = json!({ "reason": "\u{1f4dc}".repeat(200) });
    for n in 0..REQUESTS_MAX {
        let path = "/api/v1/admin/resume";
        let reply = api.send(Method::POST, path, Some(&body)).await;
        assert_eq!(reply.expect("response").status, 200);
        // the metrics take longer than the request
        if n % 50 > 0 {
            continue;
        }
        let metrics = api.send(Method::GET, "/metrics", None).await;
        let metrics = metrics.expect("response").text();
        let mut lines = metrics.lines();
        let dropped = lines.find_map(|line| line.strip_prefix("ringd_log_dropped_lines_total "));
        if dropped.expect("the metric") != "0" {
            return;
        }
    }
    panic!("no line was dropped after {REQUESTS_MAX} requests");
}

#[tokio::test]
async fn a_log_that_is_not_read_does_not_stall_the_node() {
    let mut cluster = Cluster::start(2).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let mut pipe = FullPipe::at(&path);
    let unread = format!(r#"exec "$0" "$@" > '{}' 2>&1"#, path.display());
    let shell = vec!["sh".to_owned(), "-c".to_owned(), unread];
    let seeds = cluster.seed(0);
    let node = cluster.add_wrapped(&seeds, shell, &[]).await;
    cluster.agree().await;

    // a restart works although the last log lines cannot be written
    let api = cluster.api(node);
    api.restart().await;
    cluster.agree().await;

    cluster.nodes[1].kill9();
    cluster.sees_alive(0, 2).await;
    cluster.sees_alive(node, 2).await;
    cluster.write(node, "key", &json!(1), GENEROUS).await;

    overflow_log_buffer(&api).await;
    eventually("the log continues", GENEROUS, async || {
        same(
            "the gap is reported",
            &pipe.has("log lines are missing"),
            &true,
        )
    })
    .await;
    assert!(pipe.has("MEMBER_DEAD"), "earlier lines must be in the log");
    pipe.fill();
    assert!(cluster.nodes[node].stop().await.success());
}

#[test]
fn a_failed_start_exits_although_its_message_is_not_read() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let _pipe = FullPipe::at(&path);
    let output = || File::options().write(true).open(&path).expect("it opens");
    let taken = TcpListener::bind(("127.0.0.1", free_port())).expect("free");
    let port = taken.local_addr().expect("bound").port();
    let mut command = process::command("timeout");
    command.arg("60").arg(&binaries().ringd);
    command
        .arg("--node-id=node-1")
        .arg(format!("--port={port}"));
    command.arg(format!("--data-dir={}", dir.path().join("data").display()));
    let ended = command.stdout(output()).stderr(output()).status();
    assert_eq!(ended.expect("it starts").code(), Some(1));
}
