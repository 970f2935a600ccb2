//! The recipes with keys that expire, while their processes are killed or paused.

use std::{fs, path::Path};

use anyhow::Context;
use ringmaster_shared::api::data::ReadResponse;
use rustix::process::{Signal, kill_process};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{bash, wait},
    holder::{pid, reaches},
    markdown::blocks_in,
    program::Program,
    wait::{GENEROUS, eventually, holds, same},
};

const PAGE: &str = include_str!("../../../docs/using/recipes.md");

/// Runs a script in `dir`, with its output in the file `log`.
fn start(cluster: &Cluster, dir: &Path, script: &str, log: &str) -> Program {
    let mut shell = bash(cluster, script);
    let shell = shell.env("TTL", "4").current_dir(dir);
    Program::start_group(shell.as_std_mut(), &dir.join(log))
}

#[tokio::test]
async fn a_session_lasts_while_it_is_used() {
    let mut cluster = Cluster::start(1).await;
    let functions = blocks_in(PAGE, "Web sessions")[0];
    let node = format!("http://{}", cluster.nodes[0].address());
    let run = async |cluster: &Cluster, ttl: u32, call: &str| {
        let mut shell = bash(cluster, &format!("{functions}\n{call}"));
        let shell = shell.env("N", &node).env("TTL", ttl.to_string()).spawn();
        let ended = wait(shell.expect("bash starts")).await;
        (
            ended.code.expect("an exit code"),
            ended.out.trim().to_owned(),
        )
    };
    let (_, brief) = run(&cluster, 1, "log_in bob").await;
    let (_, id) = run(&cluster, 1000, r#"log_in 'ann "a"'"#).await;
    let user_of = format!("user_of {id}");
    let (api, path) = (cluster.api(0), format!("/api/v1/data/session:{id}"));
    let deadline = async || {
        api.get::<ReadResponse>(&path)
            .await
            .expect("read")
            .expires_at
    };
    let first = deadline().await;
    // with the longer time to live, less than half of it is left
    for (ttl, is_renewed) in [(1000, false), (3000, true)] {
        assert_eq!(
            run(&cluster, ttl, &user_of).await,
            (0, r#"ann "a""#.to_owned())
        );
        assert_eq!(deadline().await > first, is_renewed);
    }
    let (renewed, set_field) = (deadline().await, format!("set_field {id} theme dark"));
    assert_eq!(run(&cluster, 1000, &set_field).await.0, 0);
    let changed = api.value(&format!("session:{id}")).await.expect("read");
    assert_eq!(changed, Some(json!({"user": "ann \"a\"", "theme": "dark"})));
    assert_eq!(deadline().await, renewed);
    assert_eq!(run(&cluster, 1000, &format!("log_out {id}")).await.0, 0);
    assert_eq!(run(&cluster, 1000, &set_field).await.0, 1);
    assert_eq!(run(&cluster, 1000, &user_of).await.0, 1);
    assert_eq!(run(&cluster, 1000, "user_of ../status").await.0, 1);
    assert_eq!(brief.len(), 32);
    eventually("the expiry", GENEROUS, async || {
        same(
            "the session",
            &api.value(&format!("session:{brief}")).await?,
            &None,
        )
    })
    .await;
    cluster.nodes[0].kill9();
    assert_eq!(run(&cluster, 1000, &user_of).await.0, 2);
}

#[tokio::test]
async fn the_ledger_refuses_a_leader_that_was_paused() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let recipe = blocks_in(PAGE, "Leader election with a fencing token").concat();
    let ledger = || fs::read_to_string(dir.path().join("ledger")).unwrap_or_default();
    let fences = || -> Vec<u64> {
        let fence = |line: &str| line.split(' ').next()?.parse().ok();
        ledger().lines().filter_map(fence).collect()
    };
    let first = start(&cluster, dir.path(), &recipe, "first.log");
    let command = eventually("a leader", GENEROUS, async || {
        Ok(pid(ledger()
            .split_whitespace()
            .last()
            .context("no entry")?))
    })
    .await;
    let _second = start(&cluster, dir.path(), &recipe, "second.log");

    // its whole machine pauses, between two entries
    let parent = |process| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
        pid(status
            .lines()
            .find_map(|line| line.strip_prefix("PPid:"))
            .expect("a parent"))
    };
    let (guard, holder) = (parent(command), parent(parent(command)));
    for process in [guard, holder, command] {
        kill_process(process, Signal::STOP).expect("sent");
    }
    eventually("the next leader", GENEROUS, async || {
        holds(fences().last() > fences().first(), ledger())
    })
    .await;
    kill_process(command, Signal::CONT).expect("sent");
    reaches(command, None).await;
    kill_process(guard, Signal::KILL).expect("sent");
    assert!(first.output().contains("refused"), "{}", first.output());
    assert!(fences().is_sorted(), "{}", ledger());
}
