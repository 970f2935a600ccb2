//! `ringmaster demo`: a temporary cluster that stops with the console and deletes its data.

use std::{fs, path::PathBuf};

use ringmaster_shared::api::{figures::FiguresResponse, membership::MembersResponse};
use rustix::process::{Pid, Signal, test_kill_process};
use test_support::{
    binaries::{binaries, install, write_program},
    client::{Api, http},
    command::{self, LONG},
    dashboard::{COLUMNS, ROWS, connected_to, is_well, quits},
    process,
    pty::Terminal,
    wait::{GENEROUS, eventually, holds},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
    time::timeout,
};

fn api(endpoint: &str) -> Api {
    let port = endpoint
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    Api::new(http(), port.expect("host:port"))
}

async fn all_gone(pids: &[Pid]) {
    eventually("the nodes have exited", GENEROUS, async || {
        let left: Vec<&Pid> = pids
            .iter()
            .filter(|pid| test_kill_process(**pid).is_ok())
            .collect();
        holds(left.is_empty(), format!("{left:?} still run"))
    })
    .await;
}

/// A running demo without dashboard.
struct Running {
    program: Child,
    endpoints: Vec<String>,
    dir: PathBuf,
    /// The printed `redis-cli` command.
    redis: String,
    pids: Vec<Pid>,
}

impl Running {
    async fn start(more: &[&str]) -> Self {
        binaries();
        let args: Vec<&str> = ["demo", "--no-console"]
            .iter()
            .chain(more)
            .copied()
            .collect();
        let mut program = command::spawn(&[], &args);
        let stdout = program.stdout.take().expect("piped");
        let mut lines = BufReader::new(stdout).lines();
        let (mut endpoints, mut dir) = (Vec::new(), None);
        let redis = loop {
            let line = timeout(LONG, lines.next_line()).await;
            let line = line.expect("output").expect("readable");
            let Some(line) = line else {
                panic!("it ended early: {:?}", command::wait(program).await);
            };
            if let Some(list) = line.strip_prefix("ready: ") {
                endpoints = list.split_whitespace().map(str::to_owned).collect();
            }
            if let Some(path) = line.strip_prefix("data and logs: ") {
                dir = Some(PathBuf::from(path));
            }
            if let Some(command) = line.strip_prefix("Redis port: ") {
                break command.to_owned();
            }
        };
        let mut pids = Vec::new();
        for endpoint in &endpoints {
            pids.push(api(endpoint).pid().await);
        }
        Self {
            program,
            endpoints,
            dir: dir.expect("set above"),
            redis,
            pids,
        }
    }

    /// Sends SIGINT and waits until everything has exited.
    async fn stop(self) {
        command::interrupt(&self.program);
        let ended = command::wait(self.program).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        all_gone(&self.pids).await;
    }
}

#[tokio::test]
async fn without_dashboard_it_runs_until_sigint() {
    let demo = Running::start(&[]).await;
    assert_eq!(demo.endpoints.len(), 3);
    assert!(demo.dir.is_dir());
    for endpoint in &demo.endpoints {
        let members = api(endpoint).members().await.expect("response");
        assert_eq!(members.alive_members, 3);
    }
    let put = command::ringmaster(&demo.endpoints, &["put", "demo", "works"]).await;
    assert_eq!(put.code, Some(0), "{put:?}");
    let check = command::ringmaster(&demo.endpoints, &["check"]).await;
    assert_eq!(check.code, Some(0), "{check:?}");
    let root = tempfile::tempdir().expect("a temporary directory");
    let saved = root.path().to_str().expect("UTF-8");
    let backup = command::ringmaster(&demo.endpoints, &["backup", saved]).await;
    assert_eq!(backup.code, Some(0), "{backup:?}");
    let dir = demo.dir.clone();
    demo.stop().await;
    assert!(!dir.exists(), "{} was left behind", dir.display());

    let demo = Running::start(&["--nodes=1", "--from", saved]).await;
    let get = command::ringmaster(&demo.endpoints, &["get", "demo"]).await;
    assert_eq!(
        (get.code, get.out.as_str()),
        (Some(0), "works\n"),
        "{get:?}"
    );
    demo.stop().await;
}

/// The second demo finds the usual ports taken.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn each_demo_prints_a_redis_command_that_reaches_it() {
    process::require("redis-cli");
    let first = Running::start(&["--nodes=1"]).await;
    let second = Running::start(&["--nodes=2"]).await;
    for demo in [second, first] {
        let line = format!("{} SET greeting hello", demo.redis);
        let set = process::command("sh").args(["-c", &line]).output();
        let get = command::ringmaster(&demo.endpoints, &["get", "greeting"]).await;
        assert_eq!(get.out, "hello\n", "{set:?} {get:?}");
        demo.stop().await;
    }
}

#[tokio::test]
async fn other_signals_leave_nothing_behind_either() {
    for signal in [Signal::HUP, Signal::USR1] {
        let demo = Running::start(&["--nodes=1"]).await;
        command::signal(&demo.program, signal);
        assert_eq!(
            command::wait(demo.program).await.code,
            Some(0),
            "{signal:?}"
        );
        all_gone(&demo.pids).await;
        assert!(!demo.dir.exists(), "{signal:?}");
    }
}

/// Waits until the node has coordinated reads and writes in the last ten seconds.
async fn has_load(endpoint: &str) {
    eventually("the node has load", GENEROUS, async || {
        let members = api(endpoint).members().await?;
        let load = members.cluster_members[&members.current_node].load;
        holds(
            load.puts_per_s > 0 && load.gets_per_s > 0,
            format!("{load:?}"),
        )
    })
    .await;
}

#[tokio::test]
async fn a_busy_demo_has_examples_and_a_load_that_outlives_a_kill_and_a_restart() {
    let demo = Running::start(&["--busy"]).await;
    let (first, third) = (api(&demo.endpoints[0]), api(&demo.endpoints[2]));
    has_load(&demo.endpoints[2]).await;
    let flags = third.status().await.expect("response").node.start_flags;
    third.signal(Signal::KILL).await;
    eventually("all examples and two locks are stored", LONG, async || {
        let figures: FiguresResponse = first.get("/api/v1/figures").await?;
        holds(figures.keys == Some(1_002), format!("{:?}", figures.keys))
    })
    .await;
    let limits = first
        .value("config%2Fprod%2Fapi%2Flimits")
        .await
        .expect("read");
    assert_eq!(limits.expect("stored")["timeout_ms"], 1_500);

    // as the doctor suggests
    let mut by_hand = process::async_command(&binaries().ringd)
        .args(flags)
        .arg(format!("--seed-node={}", demo.endpoints[0]))
        .stdout(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("it starts");
    has_load(&demo.endpoints[2]).await;
    command::succeeds(&demo.endpoints, &["wait"]).await;
    command::succeeds(&demo.endpoints, &["restart", "--clean", "--yes"]).await;
    for endpoint in &demo.endpoints {
        has_load(endpoint).await;
    }
    demo.stop().await;
    let ended = timeout(LONG, by_hand.wait()).await;
    assert!(ended.expect("it stops too").expect("a child").success());
}

#[tokio::test]
async fn a_busy_demo_holds_a_lock_and_leaves_none_for_the_next_run() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flag = format!("--data-dir={}", dir.path().display());
    let demo = Running::start(&[&flag, "--nodes=1", "--busy"]).await;
    eventually("a worker leads", GENEROUS, async || {
        let claim = api(&demo.endpoints[0]).value("lock:leader").await?;
        holds(claim.is_some(), "no holder".to_owned())
    })
    .await;
    demo.stop().await;
    let demo = Running::start(&[&flag, "--nodes=1"]).await;
    // a lock that was not released in time expires
    eventually("the lock is free", GENEROUS, async || {
        let claim = api(&demo.endpoints[0]).value("lock:leader").await?;
        holds(claim.is_none(), format!("{claim:?}"))
    })
    .await;
    demo.stop().await;
}

#[tokio::test]
async fn a_given_data_directory_is_kept() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = root.path().join("mine");
    let flag = format!("--data-dir={}", dir.display());
    let demo = Running::start(&[&flag, "--nodes=2"]).await;
    assert_eq!(demo.endpoints.len(), 2);
    let put = command::ringmaster(&demo.endpoints, &["put", "kept", "yes"]).await;
    assert_eq!(put.code, Some(0), "{put:?}");
    demo.stop().await;
    assert!(dir.is_dir(), "the data directory must stay");
    let demo = Running::start(&[&flag, "--nodes=2"]).await;
    let get = command::ringmaster(&demo.endpoints, &["get", "kept"]).await;
    assert_eq!((get.code, get.out.as_str()), (Some(0), "yes\n"), "{get:?}");
    demo.stop().await;
}

/// In place of `ringd`: before the first node-1 starts, a node of another cluster takes its port.
const OVERTAKEN: &str = r#"#!/usr/bin/env bash
cd "$(dirname "$0")"
if [[ $1 == --node-id=node-1 && ! -e stranger.pid ]]; then
  setsid ./ringd "$1" "$2" --data-dir=stranger --exit-with-parent <&0 >stranger.log 2>&1 &
  echo $! >stranger.pid
  until curl -sf "localhost:${2#--port=}/readyz" || ! kill -0 $!; do sleep 0.02; done
fi
exec ./ringd "$@"
"#;

/// As when two demos start at the same time, and both find the same ports free.
#[tokio::test]
async fn a_node_that_takes_the_first_port_is_left_alone() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let script = root.path().join("overtaken");
    write_program(OVERTAKEN, &script);
    std::os::unix::fs::symlink(&binaries().ringd, root.path().join("ringd")).expect("linked");
    let flag = format!("--ringd={}", script.display());
    let demo = Running::start(&[&flag, "--nodes=2"]).await;
    let read = |name| fs::read_to_string(root.path().join(name)).expect("written");
    let stranger = read("stranger.pid").trim().parse().ok();
    let stranger = stranger.and_then(Pid::from_raw).expect("a process id");
    assert!(!demo.pids.contains(&stranger), "it is not of the demo");
    demo.stop().await;
    all_gone(&[stranger]).await;
    let log = read("stranger.log");
    assert!(!log.contains("node-2"), "{log}");
}

#[tokio::test]
async fn nodes_exit_when_the_demo_is_killed() {
    let mut demo = Running::start(&["--nodes=2"]).await;
    // also after a restart, which replaces the process image
    let (pid_before, first) = (demo.pids[0], api(&demo.endpoints[0]));
    first.restart().await;
    assert_eq!(
        api(&demo.endpoints[0]).pid().await,
        pid_before,
        "the same process"
    );
    demo.program.kill().await.expect("it can be killed");
    all_gone(&demo.pids).await;
    // the killed demo could not delete it
    let _ = fs::remove_dir_all(&demo.dir);
}

#[tokio::test]
async fn nodes_exit_with_the_dashboard() {
    let mut console = Terminal::spawn(&binaries().ringmaster, &["demo"], ROWS, COLUMNS);
    let seen = console.wait_for("three nodes", LONG, |s| is_well(s, 3));
    let endpoint = connected_to(&seen).expect("an endpoint");
    let members: MembersResponse = api(&endpoint).members().await.expect("response");
    let mut pids = Vec::new();
    for member in members.cluster_members.values() {
        pids.push(api(&member.address).pid().await);
    }
    assert_eq!(pids.len(), 3);
    quits(&mut console);
    all_gone(&pids).await;
}

#[tokio::test]
async fn a_missing_daemon_is_reported_with_instructions() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let copy = root.path().join("ringmaster");
    install(&binaries().ringmaster, &copy);
    let output = process::async_command(&copy)
        .args(["demo", "--no-console"])
        .env("PATH", "/nowhere")
        .output();
    let output = output.await.expect("it starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(
        error.contains("copy the ringd") && !error.contains("cargo"),
        "{error}"
    );
}
