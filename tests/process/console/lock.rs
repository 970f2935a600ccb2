//! `ringmaster lock`: one command at a time, whatever happens to its holder.

use std::fs;

use anyhow::Context;
use rustix::process::Signal;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, signal, spawn, wait},
    wait::{GENEROUS, eventually, holds},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

/// Adds one line for the beginning and one for the end to a file.
fn script(file: &str) -> String {
    format!("echo begin >> {file}; sleep 0.2; echo end >> {file}")
}

#[tokio::test]
async fn one_command_runs_at_a_time() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("log").display().to_string();
    let script = script(&file);
    let commands: Vec<_> = (0..6)
        .map(|n| {
            // each through another node first
            let mut all = all.clone();
            all.rotate_left(n % 3);
            spawn(&all, &["lock", "nightly", "--", "sh", "-c", &script])
        })
        .collect();
    for command in commands {
        let ended = wait(command).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let log = fs::read_to_string(&file).expect("written");
    assert_eq!(log, "begin\nend\n".repeat(6));
    let left = ringmaster(&all, &["list", "--locks", "--output", "json"]).await;
    assert_eq!(left.json()["locks"].as_array().map(Vec::len), Some(0));

    // the exit code is that of the command
    let check = "test $RINGMASTER_LOCK = nightly && exit 7";
    for (command, code) in [(vec!["sh", "-c", check], 7), (vec!["no-such-command"], 127)] {
        let args = [vec!["lock", "nightly", "--"], command].concat();
        assert_eq!(ringmaster(&all, &args).await.code, Some(code), "{args:?}");
    }
    let refused = ringmaster(&all, &["lock", "", "--", "true"]).await;
    assert_eq!(refused.code, Some(2), "{refused:?}");
}

#[tokio::test]
async fn a_lost_lock_is_reported_and_a_signal_ends_the_command() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let go = dir.path().join("go").display().to_string();
    let until = format!("until [ -e {go} ]; do sleep 0.05; done");
    // knows one node only, and that one dies
    let one = [all[0].clone()];
    let holder = spawn(&one, &["lock", "k", "--", "sh", "-c", &until]);
    is_locked(&all).await;
    let mut waiter = spawn(&all, &["lock", "k", "--", "true"]);
    let stderr = waiter.stderr.take().expect("piped");
    let first = BufReader::new(stderr).lines().next_line().await;
    let first = first.expect("readable").expect("a line");
    assert!(first.contains("waiting for k, held by"), "{first}");
    signal(&waiter, Signal::TERM);
    assert_eq!(wait(waiter).await.code, Some(143));
    let deleted = ringmaster(&all, &["del", "k"]).await;
    assert_eq!(deleted.code, Some(0), "{deleted:?}");
    fs::write(&go, "").expect("written");
    let lost = wait(holder).await;
    assert_eq!(lost.code, Some(1), "{lost:?}");
    assert!(lost.err.contains("another client released k"), "{lost:?}");

    let holder = spawn(&one, &["lock", "k", "--", "sleep", "30"]);
    is_locked(&all).await;
    signal(&holder, Signal::TERM);
    assert_eq!(wait(holder).await.code, Some(143));
    let left = ringmaster(&all, &["get", "k"]).await;
    assert_eq!(left.code, Some(1), "{left:?}");
}

#[tokio::test]
async fn a_waiter_waits_in_a_blocking_read_and_moves_on_when_that_node_dies() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.write(0, "k", &json!("held"), GENEROUS).await;
    let waiter = spawn(&all[..1], &["lock", "k", "--", "true"]);
    cluster.api(0).counts_watchers(1).await;
    cluster.nodes[0].kill9();
    assert_eq!(ringmaster(&all, &["del", "k"]).await.code, Some(0));
    let ended = wait(waiter).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

/// A shell that is ended by a signal leaves the program that it runs behind.
#[tokio::test]
async fn what_a_command_leaves_behind_does_not_run_without_the_lock() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let go = dir.path().join("go").display().to_string();
    let stubborn =
        format!("sh -c 'trap \"\" TERM; echo ready; until [ -e {go} ]; do sleep 0.05; done'; true");
    let mut holder = spawn(&all, &["lock", "k", "--", "sh", "-c", &stubborn]);
    let mut out = BufReader::new(holder.stdout.take().expect("piped")).lines();
    assert_eq!(
        out.next_line().await.expect("readable").as_deref(),
        Some("ready")
    );
    let stderr = holder.stderr.take().expect("piped");
    signal(&holder, Signal::TERM);
    let mut lines = BufReader::new(stderr).lines();
    // what is left behind keeps the pipe open
    let first = timeout(GENEROUS, lines.next_line()).await;
    let first = first.expect("a report").expect("readable").expect("a line");
    assert!(first.contains("k stays locked"), "{first}");
    let late = ringmaster(&all, &["lock", "k", "--timeout", "1", "--", "true"]).await;
    assert_eq!(late.code, Some(4), "{late:?}");
    fs::write(&go, "").expect("written");
    assert_eq!(wait(holder).await.code, Some(143));

    // others get the signal, too
    let holder = spawn(&all, &["lock", "k", "--", "sh", "-c", "sleep 10000; true"]);
    is_locked(&all).await;
    signal(&holder, Signal::TERM);
    assert_eq!(wait(holder).await.code, Some(143));
    assert_eq!(ringmaster(&all, &["get", "k"]).await.code, Some(1));
}

#[tokio::test]
async fn a_claim_names_the_program_but_none_of_its_arguments() {
    let cluster = Cluster::start(1).await;
    let script = format!("{} get k", binaries().ringmaster.display());
    let all = endpoints(&cluster);
    let script = format!("{script} --endpoint {} # password", all[0]);
    let claim = ringmaster(&all, &["lock", "k", "--", "/bin/sh", "-c", &script]).await;
    assert_eq!(claim.json()["command"], "sh", "{claim:?}");
}

#[tokio::test]
async fn only_a_timeout_ends_the_wait_in_an_outage() {
    let mut cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    cluster.nodes[0].kill9();
    let mut waiter = spawn(&all, &["lock", "k", "--", "echo", "ran"]);
    let mut messages = BufReader::new(waiter.stderr.take().expect("piped")).lines();
    let first = messages.next_line().await.expect("readable");
    assert!(first.is_some_and(|first| first.contains("retrying")));
    let limited = ringmaster(&all, &["lock", "k", "--timeout", "1", "--", "true"]).await;
    assert_eq!(limited.code, Some(3), "{limited:?}");
    let seed = cluster.seed(0);
    cluster.nodes[0].start(&seed);
    let ended = wait(waiter).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "ran\n"), "{ended:?}");
}

#[tokio::test]
async fn a_lock_without_a_quorum_is_not_reported_as_held() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.nodes[1].kill9();
    cluster.nodes[2].pause();
    let attempt = async |timeout| {
        let args = ["lock", "k", "--ttl=30s", timeout, "--", "true"];
        let ended = ringmaster(&all[..1], &args).await;
        assert_eq!(ended.code, Some(3), "{timeout}: {ended:?}");
    };
    tokio::join!(attempt("--timeout=0"), attempt("--timeout=1"));
}

async fn is_locked(all: &[String]) {
    eventually("it is locked", GENEROUS, async || {
        let listed = ringmaster(all, &["list", "--locks", "--output", "json"]).await;
        holds(listed.json()["locks"][0].is_object(), &listed.out)
    })
    .await;
}

#[tokio::test]
async fn the_lock_of_a_killed_holder_stays_until_it_is_deleted() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    // ends after its parent
    let command = "while kill -0 $PPID; do sleep 0.1; done";
    let mut holder = spawn(&all, &["lock", "a b", "--", "sh", "-c", command]);
    let listed = eventually("the lock is listed", GENEROUS, async || {
        let listed = ringmaster(&all, &["list", "--locks"]).await;
        let has = listed.out.contains("a b");
        has.then_some(listed.out.clone()).context(listed.out)
    })
    .await;
    let pid = holder.id().expect("it runs").to_string();
    assert!(listed.contains(&pid), "{listed}");
    holder.kill().await.expect("killed");

    let late = ringmaster(&all, &["lock", "a b", "--timeout", "1", "--", "true"]).await;
    assert_eq!(late.code, Some(4), "{late:?}");
    assert!(
        late.err.contains("ringmaster del 'a b' --if-match "),
        "{late:?}"
    );
    assert_eq!(ringmaster(&all, &["del", "a b"]).await.code, Some(0));
    let next = ringmaster(&all, &["lock", "a b", "--", "true"]).await;
    assert_eq!(next.code, Some(0), "{next:?}");

    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    let late = ringmaster(&all, &["lock", "a b", "--timeout", "1", "--", "true"]).await;
    assert_eq!(late.code, Some(3), "{late:?}");
    assert!(!late.err.contains("still locked"), "{late:?}");
}
