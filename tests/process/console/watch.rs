//! `ringmaster watch`: its lines, its command, and how it ends.

use std::fs;

use ringmaster_client::Client;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{Ended, bash, endpoints, ringmaster, signal, spawn, wait},
    holder::Holder,
    wait::GENEROUS,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout},
    time::timeout,
};

struct Watching {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watching {
    fn start(cluster: &Cluster, args: &[&str]) -> Self {
        let mut process = spawn(&endpoints(cluster), &[&["watch"], args].concat());
        let lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        Self { process, lines }
    }

    async fn line(&mut self) -> Option<String> {
        let line = timeout(GENEROUS, self.lines.next_line()).await;
        line.expect("in time").expect("readable")
    }

    async fn prints(&mut self, lines: &[&str]) {
        for line in lines {
            assert_eq!(self.line().await.as_deref(), Some(*line));
        }
    }

    /// Expects these last lines.
    async fn end(mut self, by: Signal, lines: &[&str]) -> Ended {
        signal(&self.process, by);
        self.prints(lines).await;
        assert_eq!(self.line().await, None);
        wait(self.process).await
    }
}

#[tokio::test]
async fn exactly_the_changes_are_printed_across_the_death_of_the_node() {
    let mut cluster = Cluster::start(3).await;
    let client = Client::new(&endpoints(&cluster)[2..]).expect("a client");
    client.put("c/same", "\u{9b}31m").await.expect("written");
    let mut watching = Watching::start(&cluster, &["--prefix", "c/"]);
    watching.prints(&["put\tc/same\t\"\\u009b31m\""]).await;
    client
        .put("c/a\nb", &json!({"n": 1}))
        .await
        .expect("written");
    watching.prints(&["put\t\"c/a\\nb\"\t{\"n\":1}"]).await;

    signal(&watching.process, Signal::STOP);
    cluster.nodes[0].kill9();
    client.delete("c/a\nb").await.expect("deleted");
    client.put("c/new", &2).await.expect("written");
    signal(&watching.process, Signal::CONT);
    let mut missed = [watching.line().await, watching.line().await].map(Option::unwrap_or_default);
    missed.sort();
    assert_eq!(missed, ["delete\t\"c/a\\nb\"", "put\tc/new\t2"]);
    client.delete("c/new").await.expect("deleted");
    watching.prints(&["delete\tc/new"]).await;
    assert_eq!(watching.end(Signal::INT, &[]).await.code, Some(130));
}

#[tokio::test]
async fn events_are_json_lines_and_an_outage_is_reported() {
    let mut cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let mut watching = Watching::start(&cluster, &["k", "--keys-only", "--output", "json"]);
    let mut next = async |kind: &str| {
        let line = watching.line().await.expect("a line");
        let event: Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(event["type"], kind, "{event}");
        event
    };
    next("synced").await;
    let context = client.put("k", &1).await.expect("written");
    let put = json!({"type": "put", "key": "k", "context": context});
    assert_eq!(next("put").await, put);
    next("synced").await;
    cluster.nodes[0].kill9();
    next("stale").await;
    let unreachable = ringmaster(client.endpoints(), &["watch", "k"]).await;
    assert_eq!(unreachable.code, Some(3), "{unreachable:?}");
    cluster.nodes[0].start(&[]);
    next("synced").await;
    let ended = watching.end(Signal::TERM, &[]).await;
    let messages: Vec<&str> = ended.err.lines().collect();
    assert!(
        matches!(messages[..], [stale, "ringmaster: the watch is current"] if stale.contains("stale")),
        "{ended:?}"
    );
    assert_eq!(ended.code, Some(143));
}

#[tokio::test]
async fn a_command_gets_each_change_until_it_succeeds_and_is_awaited_after_a_signal() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let dir = tempfile::tempdir().expect("a directory");
    let code = dir.path().join("code");
    let end_run = |with: &str| fs::write(&code, with).expect("written");
    // prints the changed keys, and ends with the exit code that the test provides
    let script = r#"trap 'echo cleaned up; exit' TERM
        echo run $(cut -d '"' -f 8)
        until [ -s "$0" ]; do sleep 0.02; done
        code=$(cat "$0"); rm "$0"; exit "$code""#;
    let path = code.to_str().expect("UTF-8");
    let mut watching = Watching::start(&cluster, &["--prefix", "", "--", "sh", "-c", script, path]);
    watching.prints(&["run"]).await;
    client.put("b", &1).await.expect("written");
    end_run("0");
    watching.prints(&["run b"]).await;
    client.put("a", &1).await.expect("written");
    end_run("7");
    // the failed run may be repeated before the change arrives
    while let Some(line) = watching.line().await.filter(|line| line != "run a b") {
        assert_eq!(line, "run b");
        end_run("7");
    }
    client.delete("b").await.expect("deleted");
    end_run("0");
    watching.prints(&["run b"]).await;
    let ended = watching.end(Signal::TERM, &["cleaned up"]).await;
    assert_eq!(ended.code, Some(143));
    assert!(
        ended.err.contains("sh failed (exit status: 7)"),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_key_with_keys_below_it_gets_a_hint() {
    let cluster = Cluster::start(1).await;
    cluster.write(0, "config%2Fapp", &json!(1), GENEROUS).await;
    for key in ["config/", "config"] {
        let mut watch = Holder::shell(&cluster, &format!("exec ringmaster watch {key} 2>&1"));
        let hint = watch.line().await;
        assert!(hint.ends_with("use --prefix config/"), "{hint}");
    }
}

#[tokio::test]
async fn neither_a_pipe_nor_a_command_that_reads_nothing_holds_the_watch() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let client = Client::new(&all).expect("a client");
    client.put("small", &1).await.expect("written");
    for (script, code, out) in [
        ("ringmaster watch small | head -1", 0, "put\tsmall\t1\n"),
        ("ringmaster watch small > /dev/full", 1, ""),
        ("ringmaster watch small -- no-such-command", 127, ""),
        ("ringmaster watch ''", 2, ""),
    ] {
        let shell = bash(&cluster, &format!("set -o pipefail; {script}")).spawn();
        let ended = wait(shell.expect("a shell")).await;
        assert_eq!(
            (ended.code, ended.out.as_str()),
            (Some(code), out),
            "{ended:?}"
        );
    }

    // more than a pipe holds
    let large = "x".repeat(500_000);
    client.put("large", &large).await.expect("written");
    let mut deaf = Watching::start(&cluster, &["large", "--", "echo", "ran"]);
    deaf.prints(&["ran"]).await;
    client.delete("large").await.expect("deleted");
    deaf.prints(&["ran"]).await;
    assert_eq!(deaf.end(Signal::HUP, &[]).await.code, Some(129));

    client.put("large", &large).await.expect("written");
    let mut unread = Watching::start(&cluster, &["large"]);
    unread.lines.get_mut().fill_buf().await.expect("it prints");
    signal(&unread.process, Signal::TERM);
    assert_eq!(wait(unread.process).await.code, Some(143));
}
