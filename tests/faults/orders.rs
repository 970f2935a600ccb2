//! Signals and admin requests: a second signal, a signal during a restart, a restart with a new or
//! missing binary, a request whose client disconnects, two processes with one ID, and kills during
//! a join.

use std::{
    collections::HashSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base64::Engine;
use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{
    api::{
        health::{NodeStatus, StatusResponse},
        keys::KeysResponse,
    },
    member::Lifecycle,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::{
    binaries::{binaries, install},
    client::{Api, http},
    cluster::Cluster,
    node::{Node, free_port},
    pty::Controlling,
    skip::skipped,
    trace,
    wait::{GENEROUS, eventually, same},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, task::JoinSet};

/// Settings with which a node that stops waits for an incomplete request as long as a test needs.
pub const PATIENT: [(&str, &str); 2] = [
    ("RINGD_LIMITS_DRAIN_TIMEOUT", "600s"),
    ("RINGD_LIMITS_BODY_TIMEOUT", "600s"),
];

async fn pid(api: &Api) -> Pid {
    let status = api.status().await.expect("response");
    let pid = i32::try_from(status.node.pid).expect("a pid");
    Pid::from_raw(pid).expect("a pid")
}

pub async fn signal(api: &Api, signal: Signal) {
    kill_process(pid(api).await, signal).expect("the signal is sent");
}

/// Signals in quick succession count as one. This separates them.
async fn separate_signals() {
    tokio::time::sleep(Duration::from_millis(300)).await;
}

pub async fn drains(api: &Api) {
    eventually("it drains", GENEROUS, async || {
        let status = api.status().await.map_err(|e| e.to_string())?;
        same("lifecycle", &status.node.lifecycle, &Lifecycle::Draining)
    })
    .await;
}

/// Starts an incomplete request, which delays a graceful stop until the connection is dropped.
pub async fn start_incomplete_request(node: &Node, api: &Api) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port))
        .await
        .expect("it listens");
    let half = b"PUT /api/v1/data/half HTTP/1.1\r\nhost: h\r\n\
        content-type: application/json\r\ncontent-length: 12\r\n\r\n{\"val";
    stream.write_all(half).await.expect("sent");
    eventually("the incomplete request is running", GENEROUS, async || {
        let metrics = api.send(Method::GET, "/metrics", None).await;
        let metrics = metrics.map_err(|e| e.to_string())?.text();
        // the incomplete request and the query itself
        if metrics.contains("ringd_http_requests_in_flight 2") {
            Ok(())
        } else {
            Err("not counted yet".into())
        }
    })
    .await;
    stream
}

pub async fn exits_with(node: &mut Node, code: i32) {
    let what = format!("{} exits", node.id);
    let status = eventually(&what, GENEROUS, async || {
        node.ended().ok_or_else(|| "it runs".to_owned())
    })
    .await;
    assert_eq!(status.code(), Some(code), "{}", node.log());
}

#[tokio::test]
async fn a_second_signal_stops_a_node_at_once_without_data_loss() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(1, "before", &json!(1), GENEROUS).await;
    // 128 plus the number of the second signal
    for (first, second, code) in [
        (Signal::INT, Signal::INT, 130),
        (Signal::INT, Signal::TERM, 143),
    ] {
        let api = cluster.api(1);
        let _open_request = start_incomplete_request(&cluster.nodes[1], &api).await;
        let pid = pid(&api).await;
        kill_process(pid, first).expect("the signal is sent");
        drains(&api).await;
        separate_signals().await;
        kill_process(pid, second).expect("the signal is sent");
        exits_with(&mut cluster.nodes[1], code).await;
        cluster.nodes[1].kill9();
        cluster.nodes[1].start(&[]);
        cluster.agree().await;
        cluster.reads(1, "before", &json!(1)).await;
        cluster.reads(0, "before", &json!(1)).await;
    }
}

/// A node that is signalled during a restart request must not start again.
#[tokio::test]
async fn a_signal_during_a_restart_stops_the_node() {
    let mut cluster = Cluster::empty().await;
    let terminal = Controlling::open();
    let wrapper = terminal.wrapper();
    cluster.add_wrapped(&[], wrapper, &PATIENT).await;
    cluster.agree().await;
    cluster.write(0, "kept", &json!(1), GENEROUS).await;
    let cases = [
        ("restart", Signal::TERM, "SIGTERM"),
        ("standby", Signal::HUP, "the terminal was closed"),
        ("restart", Signal::INT, "Ctrl+C"),
    ];
    for (index, (action, sent, reason)) in cases.into_iter().enumerate() {
        let api = cluster.api(0);
        let open_request = start_incomplete_request(&cluster.nodes[0], &api).await;
        let path = format!("/api/v1/admin/{action}");
        let reply = api.send(Method::POST, &path, None).await;
        assert_eq!(reply.expect("response").status, 202);
        drains(&api).await;
        signal(&api, sent).await;
        let node = &cluster.nodes[0];
        let line = format!("node-1 does not start again: {reason}");
        eventually("the log has the reason", GENEROUS, async || {
            let log = node.log();
            if log.contains(&line) {
                Ok(())
            } else {
                Err(log)
            }
        })
        .await;
        if sent == Signal::HUP {
            // the shell and the kernel both send SIGHUP
            separate_signals().await;
            signal(&api, sent).await;
        }
        drop(open_request);
        exits_with(&mut cluster.nodes[0], 0).await;
        let log = cluster.nodes[0].log();
        assert_eq!(log.matches("node-1 runs at").count(), index + 1, "{log}");
        assert!(!log.contains("waiting for an order to start"), "{log}");
        // reaps the process, which has exited
        cluster.nodes[0].kill9();
        cluster.nodes[0].start(&[]);
        cluster.agree().await;
        cluster.reads(0, "kept", &json!(1)).await;
    }
}

/// `nohup` ignores SIGHUP, and supervisors start services without a terminal.
#[tokio::test]
async fn sighup_is_ignored_without_a_terminal() {
    let terminal = Controlling::open();
    let mut under_nohup = terminal.wrapper();
    let run = under_nohup.last_mut().expect("a script");
    *run = run.replace("--ctty", "--ctty nohup");
    let supervised = ["env", "--default-signal=HUP", "setsid"].map(String::from);
    for wrapper in [under_nohup, supervised.to_vec()] {
        let mut cluster = Cluster::empty().await;
        cluster.add_wrapped(&[], wrapper, &[]).await;
        cluster.agree().await;
        let api = cluster.api(0);
        signal(&api, Signal::HUP).await;
        signal(&api, Signal::TERM).await;
        // if SIGHUP counted, SIGTERM would be the second signal and change the exit code
        exits_with(&mut cluster.nodes[0], 0).await;
        let log = cluster.nodes[0].log();
        assert!(
            log.contains("SIGTERM") && !log.contains("terminal was closed"),
            "{log}"
        );
    }
}

/// A `ringd` process with its own copy of the binary.
struct CopiedNode {
    child: Child,
    binary: PathBuf,
    api: Api,
}

impl CopiedNode {
    fn start(root: &Path) -> Self {
        let binary = root.join("ringd");
        install(&binaries().ringd, &binary);
        let port = free_port();
        let output = fs::File::create(root.join("output.log")).expect("a file for the output");
        let child = Command::new(&binary)
            .args(["--node-id=node-1", &format!("--port={port}")])
            .arg(format!("--data-dir={}", root.join("data").display()))
            .stdin(Stdio::null())
            .stderr(output.try_clone().expect("a second handle"))
            .stdout(output)
            .spawn()
            .expect("ringd starts");
        let api = Api::new(http(), port);
        Self { child, binary, api }
    }

    async fn serves(&self, later_than: u64) -> NodeStatus {
        eventually("it serves after the restart", GENEROUS, async || {
            let status: StatusResponse = self.api.status().await.map_err(|e| e.to_string())?;
            if status.node.generation <= later_than {
                return Err(format!("generation {}", status.node.generation));
            }
            same("lifecycle", &status.node.lifecycle, &Lifecycle::Serving)?;
            Ok(status.node)
        })
        .await
    }

    async fn restart(&self, before: &NodeStatus) -> NodeStatus {
        let path = "/api/v1/admin/restart";
        let reply = self.api.send(Method::POST, path, None).await;
        assert_eq!(reply.expect("response").status, 202);
        self.serves(before.generation).await
    }

    /// The binary of the process according to the kernel.
    fn image(&self) -> Option<PathBuf> {
        fs::read_link(format!("/proc/{}/exe", self.child.id())).ok()
    }
}

impl Drop for CopiedNode {
    fn drop(&mut self) {
        // it may have ended
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn a_restart_uses_the_new_binary() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let node = CopiedNode::start(root.path());
    let first = node.serves(0).await;
    let put = node.api.put("kept", &json!("across restarts")).await;
    assert_eq!(put.expect("response").status, 200);

    install(&binaries().ringd, &node.binary);
    let second = node.restart(&first).await;
    assert_eq!(second.pid, first.pid);
    if let Some(image) = node.image() {
        let want = node.binary.canonicalize().expect("it is there");
        assert_eq!(image, want, "the process still uses the old file");
    }

    let value = node.api.value("kept").await.expect("response");
    assert_eq!(value, Some(json!("across restarts")));
}

/// A mistyped `--node-id`: the node waits while the other one restarts, and exits in the end.
#[tokio::test]
async fn a_node_with_the_id_of_another_does_not_take_its_place() {
    let mut cluster = Cluster::start(3).await;
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let mut mistyped = Node::new("node-2", elsewhere.path());
    mistyped.start(&cluster.seed(0));
    let says = async |node: &Node, code: &str| {
        eventually(&format!("it logs {code}"), GENEROUS, async || {
            let log = node.log();
            log.contains(code).then_some(()).ok_or(log)
        })
        .await;
    };
    says(&mistyped, "[ID_IN_USE]").await;
    assert!(cluster.nodes[1].stop().await.success());
    says(&mistyped, "[MAY_RETURN]").await;
    cluster.nodes[1].start(&[]);
    cluster.agree().await;
    exits_with(&mut mistyped, 2).await;
    cluster.agree().await;
}

/// Two nodes with the same ID would both acknowledge writes for one replica.
#[tokio::test]
async fn a_new_node_can_take_the_id_of_a_dead_node_only() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "kept", &json!(1), GENEROUS).await;
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let mut successor = Node::new("node-2", elsewhere.path());
    successor.start(&cluster.seed(0));
    eventually("it waits and logs the reason", GENEROUS, async || {
        let log = successor.log();
        if log.contains("node-2 is considered alive at") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    assert!(cluster.nodes[1].is_running());
    cluster.agree().await;
    cluster.nodes[1].kill9();
    std::mem::swap(&mut cluster.nodes[1], &mut successor);
    cluster.agree().await;
    cluster.reads(1, "kept", &json!(1)).await;
}

/// A gossip encryption key in base64.
fn gossip_key(byte: u8) -> String {
    base64::engine::general_purpose::STANDARD.encode([byte; 32])
}

/// Uses `strace` to delay disk syncs of one node. Skipped if it does not work.
#[tokio::test]
async fn a_key_change_completes_after_its_client_disconnects() {
    if let Some(why) = trace::impossible() {
        return skipped(&why);
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("key");
    fs::write(&file, gossip_key(1)).expect("written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("set");
    let mut cluster = Cluster::empty().await;
    cluster.set_env("RINGD_GOSSIP_KEYRING_FILE", &file.display().to_string());
    // delays the node that receives the request when it writes its new keyring
    let written = cluster.data_dir(0).join("keyring.tmp");
    let slowly = ["-D", "-f", "-qq", "-o", "/dev/null", "--trace=fsync", "-P"];
    let mut wrapper: Vec<String> = ["strace"]
        .into_iter()
        .chain(slowly)
        .map(Into::into)
        .collect();
    wrapper.push(written.display().to_string());
    wrapper.push("--inject=fsync:delay_enter=1000000".to_owned());
    cluster.add_wrapped(&[], wrapper, &[]).await;
    let seed = cluster.seed(0);
    cluster.add(&seed).await;
    cluster.agree().await;

    let api = cluster.api(0);
    let client = tokio::spawn({
        let (api, path) = (api.clone(), "/api/v1/gossip/keys");
        let body = json!({"operation": "install", "key": gossip_key(2)});
        async move { api.send(Method::POST, path, Some(&body)).await }
    });
    let node = &cluster.nodes[0];
    eventually("the node writes its keyring", GENEROUS, async || {
        if written.exists() || node.log().contains("was installed") {
            Ok(())
        } else {
            Err(node.log())
        }
    })
    .await;
    client.abort();
    eventually("both nodes have the new key", GENEROUS, async || {
        let shown: KeysResponse = api
            .get("/api/v1/gossip/keys")
            .await
            .map_err(|e| e.to_string())?;
        let rings = shown.nodes.iter().filter_map(|n| n.keyring.as_ref());
        let counts: Vec<usize> = rings.map(|ring| ring.keys.len()).collect();
        same("keys", &counts, &vec![2, 2])
    })
    .await;
    let line = "was installed, as requested through node-1";
    for node in &cluster.nodes {
        assert!(node.log().contains(line), "{}", node.log());
    }
}

/// Writes distinct keys through the first three nodes.
struct Writers {
    tasks: JoinSet<()>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<HashSet<String>>>,
}

impl Writers {
    fn start(cluster: &Cluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged: Arc<Mutex<HashSet<String>>> = Arc::default();
        let mut tasks = JoinSet::new();
        for writer in 0..3 {
            let api = cluster.api(writer);
            let (stop, acknowledged) = (stop.clone(), acknowledged.clone());
            tasks.spawn(async move {
                for i in 0_u32.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let key = format!("joining-{writer}-{i}");
                    let reply = api.put(&key, &json!(key)).await.expect("response");
                    if reply.status == 200 {
                        let mut all = acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
                        all.insert(key);
                    } else {
                        // other statuses must allow a retry
                        let may_retry = reply.headers.contains_key("retry-after");
                        assert!(may_retry || reply.status == 504, "{}", reply.text());
                    }
                }
            });
        }
        Self {
            tasks,
            stop,
            acknowledged,
        }
    }

    fn count(&self) -> usize {
        let all = self.acknowledged.lock();
        all.unwrap_or_else(PoisonError::into_inner).len()
    }

    async fn at_least(&self, more: usize) {
        let want = self.count() + more;
        eventually("more writes", GENEROUS, async || match self.count() {
            n if n >= want => Ok(()),
            n => Err(format!("{n} of {want}")),
        })
        .await;
    }

    async fn stop(mut self) -> HashSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no writer panicked");
        }
        let mut all = self.acknowledged.lock();
        std::mem::take(all.as_mut().expect("no writer panicked"))
    }
}

#[tokio::test]
async fn kills_during_joins_and_concurrent_joins_lose_no_write() {
    let mut cluster = Cluster::start(3).await;
    let writers = Writers::start(&cluster);
    writers.at_least(100).await;
    let seed = cluster.seed(1);
    let fourth = cluster.add(&seed).await;
    for waits_for in ["admit this node", "copied to it"] {
        let api = cluster.api(fourth);
        // it may be past this point already; then the kill comes a little later
        eventually("the join reaches this point", GENEROUS, async || {
            let node = api.status().await.map_err(|e| e.to_string())?.node;
            let waiting = node.waiting_for.unwrap_or_default();
            if waiting.contains(waits_for) || node.lifecycle == Lifecycle::Serving {
                Ok(())
            } else {
                Err(waiting)
            }
        })
        .await;
        cluster.nodes[fourth].kill9();
        writers.at_least(30).await;
        cluster.nodes[fourth].start(&seed);
        assert!(cluster.responds(fourth).await);
    }
    cluster.add(&seed).await;
    let through_the_joiner = cluster.seed(fourth);
    cluster.add(&through_the_joiner).await;
    cluster.agree().await;
    writers.at_least(30).await;
    let acknowledged = writers.stop().await;
    let count = cluster.nodes.len();
    let check = async |index: usize| {
        let api = cluster.api(index);
        for key in acknowledged.iter().skip(index).step_by(count) {
            let value = api.value(key).await.expect("response");
            assert_eq!(value, Some(json!(key)), "an acknowledged write is lost");
        }
    };
    join_all((0..count).map(&check)).await;
}
