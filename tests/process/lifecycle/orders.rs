//! Signals and admin requests: a second signal, a signal during a restart, a restart with a new or
//! missing binary, a request whose client disconnects, two processes with one ID, and kills during
//! a join.

use std::{
    collections::HashSet,
    fs,
    os::unix::fs::PermissionsExt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::bail;
use base64::Engine;
use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{api::keys::KeysResponse, event::EventCode, member::Lifecycle};
use rustix::process::{Signal, kill_process};
use serde_json::json;
use test_support::{
    binaries::{binaries, install},
    cluster::Cluster,
    lifecycle::PATIENT,
    node::Node,
    pty::Controlling,
    raw::start_incomplete_request,
    trace,
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::task::JoinSet;

/// Signals in quick succession count as one. This separates them.
async fn separate_signals() {
    tokio::time::sleep(Duration::from_millis(300)).await;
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
        let _open_request = start_incomplete_request(&cluster.nodes[1]).await;
        let pid = api.pid().await;
        kill_process(pid, first).expect("the signal is sent");
        api.becomes(Lifecycle::Draining).await;
        separate_signals().await;
        kill_process(pid, second).expect("the signal is sent");
        cluster.nodes[1].exits_with(code).await;
        cluster.nodes[1].start(&[]);
        cluster.agree().await;
        cluster.reads(1, "before", &json!(1)).await;
        cluster.reads(0, "before", &json!(1)).await;
    }
}

/// A node that is signalled during a restart request must not start again.
#[tokio::test]
async fn a_signal_during_a_restart_stops_the_node() {
    let mut cluster = Cluster::empty();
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
        let open_request = start_incomplete_request(&cluster.nodes[0]).await;
        let path = format!("/api/v1/admin/{action}");
        let reply = api.send(Method::POST, &path, None).await;
        assert_eq!(reply.expect("response").status, 202);
        api.becomes(Lifecycle::Draining).await;
        api.signal(sent).await;
        let line = format!("node-1 does not start again: {reason}");
        cluster.nodes[0].prints(&line).await;
        if sent == Signal::HUP {
            // the shell and the kernel both send SIGHUP
            separate_signals().await;
            api.signal(sent).await;
        }
        drop(open_request);
        cluster.nodes[0].exits_with(0).await;
        let log = cluster.nodes[0].log();
        let starts = cluster.nodes[0].logged(EventCode::NodeStarted);
        assert_eq!(starts.len(), index + 1, "{log}");
        assert!(!log.contains("waiting for an order to start"), "{log}");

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
        let mut cluster = Cluster::empty();
        cluster.add_wrapped(&[], wrapper, &[]).await;
        cluster.agree().await;
        let api = cluster.api(0);
        api.signal(Signal::HUP).await;
        api.signal(Signal::TERM).await;
        // if SIGHUP counted, SIGTERM would be the second signal and change the exit code
        cluster.nodes[0].exits_with(0).await;
        let log = cluster.nodes[0].log();
        assert!(
            log.contains("SIGTERM") && !log.contains("terminal was closed"),
            "{log}"
        );
    }
}

#[tokio::test]
async fn a_restart_uses_the_new_binary() {
    let mut cluster = Cluster::empty();
    let program = cluster.install(&binaries().ringd);
    cluster.add(&[]).await;
    let (node, api) = (&cluster.nodes[0], cluster.api(0));
    node.serves().await;
    let put = api.put("kept", &json!("across restarts")).await;
    assert_eq!(put.expect("response").status, 200);

    install(&binaries().ringd, &program);
    let first = api.begin_restart().await;
    let second = node.restarted(&first).await;
    assert_eq!(second.pid, first.pid);
    if let Ok(image) = fs::read_link(format!("/proc/{}/exe", second.pid)) {
        let want = program.canonicalize().expect("it is there");
        assert_eq!(image, want, "the process still uses the old file");
    }
    let value = api.value("kept").await.expect("response");
    assert_eq!(value, Some(json!("across restarts")));
}

/// A mistyped `--node-id`: the node waits while the other one restarts, and exits in the end.
#[tokio::test]
async fn a_node_with_the_id_of_another_does_not_take_its_place() {
    let mut cluster = Cluster::start(3).await;
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let mut mistyped = Node::new("node-2", elsewhere.path());
    mistyped.start(&cluster.seed(0));

    mistyped.prints("[ID_IN_USE]").await;
    assert!(cluster.nodes[1].stop().await.success());
    mistyped.prints("[MAY_RETURN]").await;
    cluster.nodes[1].start(&[]);
    cluster.agree().await;
    mistyped.exits_with(2).await;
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
    successor.prints("[ID_IN_USE]").await;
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

/// Uses `strace` to delay disk syncs of one node.
#[tokio::test]
#[ignore = "needs strace"]
async fn a_key_change_completes_after_its_client_disconnects() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("key");
    fs::write(&file, gossip_key(1)).expect("written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("set");
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_GOSSIP_KEYRING_FILE", &file.display().to_string());
    // delays the node that receives the request when it writes its new keyring
    let written = cluster.data_dir(0).join("keyring.tmp");
    let wrapper = trace::with_slow_syncs(&written);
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
        holds(
            written.exists() || !node.logged(EventCode::KeyringChanged).is_empty(),
            node.log(),
        )
    })
    .await;
    client.abort();
    eventually("both nodes have the new key", GENEROUS, async || {
        let shown: KeysResponse = api.get("/api/v1/gossip/keys").await?;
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
            n => bail!("{n} of {want}"),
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
            let node = api.status().await?.node;
            let waiting = node.waiting_for.unwrap_or_default();
            holds(
                waiting.contains(waits_for) || node.lifecycle == Lifecycle::Serving,
                waiting,
            )
        })
        .await;
        cluster.nodes[fourth].kill9();
        writers.at_least(30).await;
        cluster.run(fourth, &seed).await;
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
