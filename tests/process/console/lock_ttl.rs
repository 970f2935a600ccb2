//! `ringmaster lock --ttl`: the lock frees itself, and its command has ended by then.

use std::fs;

use ringmaster_shared::api::data::ReadResponse;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn, succeeds, wait},
    holder::{Holder, pid, reaches, state},
    wait::{GENEROUS, eventually, holds},
};

/// Short enough to wait for, and long enough for the renewals on a busy machine.
const TTL: &str = "5s";
/// Where only a kill may end the command.
const LONG_TTL: &str = "1h";
/// Prints its fencing token, the guard, itself, a child, and a daemon that has left its session. All outlive SIGTERM.
const STUBBORN: &str = "trap '' TERM HUP; echo $RINGMASTER_FENCE; echo $PPID; echo $$; sleep 1000 & echo $!; \
                        (setsid sh -c 'echo $$; exec sleep 1000' &); trap 'echo TERM' TERM; echo ready; \
                        until wait; do :; done";

struct Job {
    holder: Holder,
    fence: u64,
    guard: Pid,
    /// The command first.
    processes: Vec<Pid>,
}

impl Job {
    async fn start(cluster: &Cluster, ttl: &str) -> Self {
        let mut holder = Holder::with_ttl(cluster, ttl, STUBBORN);
        let fence = holder.line().await.parse().expect("a fencing token");
        let guard = pid(&holder.line().await);
        let mut processes = Vec::new();
        // the daemon prints at any time
        for _ in 0..4 {
            let line = holder.line().await;
            processes.extend((line != "ready").then(|| pid(&line)));
        }
        Self {
            holder,
            fence,
            guard,
            processes,
        }
    }

    async fn ends(&self) {
        for &process in &self.processes {
            reaches(process, None).await;
        }
    }

    /// The next holder finds none of these processes, and has a greater fencing token.
    async fn is_succeeded(&self, cluster: &Cluster) {
        let files = self.processes.iter().map(|p| format!("/proc/{p}/cmdline"));
        let files = files.collect::<Vec<_>>().join(" ");
        let script = format!("cat {files} 2>/dev/null; echo $RINGMASTER_FENCE");
        let args = ["lock", "k", "--ttl", LONG_TTL, "--", "sh", "-c", &script];
        let next = succeeds(&endpoints(cluster), &args).await;
        let fence = next.out.trim().parse::<u64>();
        assert!(fence.is_ok_and(|fence| fence > self.fence), "{next:?}");
    }
}

async fn read(cluster: &Cluster) -> anyhow::Result<ReadResponse> {
    cluster.api(1).get("/api/v1/data/k").await
}

fn kill(process: Pid, signal: Signal) {
    kill_process(process, signal).expect("sent");
}

#[tokio::test]
async fn commands_take_turns_with_growing_fencing_numbers() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("log").display().to_string();
    let script = format!("echo begin $RINGMASTER_FENCE >> {file}; sleep 0.05; echo end >> {file}");
    let start = |n: usize| {
        let mut all = all.clone();
        all.rotate_left(n % 3);
        // locks with and without a time to live exclude each other
        let ttl: &[&str] = if n < 4 { &["--ttl", LONG_TTL] } else { &[] };
        spawn(
            &all,
            &[&["lock", "k"], ttl, &["--", "sh", "-c", &script]].concat(),
        )
    };
    for command in (0..6).map(start).collect::<Vec<_>>() {
        let ended = wait(command).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let log = fs::read_to_string(&file).expect("written");
    let words = log.split_whitespace();
    let (fences, steps): (Vec<_>, Vec<_>) = words.partition(|word| word.parse::<u64>().is_ok());
    assert_eq!(steps, ["begin", "end"].repeat(6));
    let fences: Vec<u64> = fences.iter().flat_map(|fence| fence.parse()).collect();
    assert!(
        fences.len() == 4 && fences.is_sorted_by(|a, b| a < b),
        "{log}"
    );
    assert_eq!(cluster.api(0).value("k").await.expect("a quorum"), None);

    // the guard's pipe does not reach the command
    let descriptors = async |ttl: &[&str]| {
        let args = [&["lock", "k"], ttl, &["--", "ls", "/proc/self/fd"]].concat();
        succeeds(&all, &args).await.out
    };
    assert_eq!(
        descriptors(&["--ttl", LONG_TTL]).await,
        descriptors(&[]).await
    );
    for (command, code) in [
        (&["sh", "-c", "exit 7"][..], 7),
        (&["no-such-command"], 127),
    ] {
        let args = [&["lock", "k", "--ttl", LONG_TTL, "--"], command].concat();
        let ended = ringmaster(&all, &args).await;
        assert_eq!(ended.code, Some(code), "{ended:?}");
    }
}

#[tokio::test]
async fn the_lock_outlasts_its_ttl_and_a_node_but_not_kill_9_of_its_holder() {
    let mut cluster = Cluster::start(3).await;
    let job = Job::start(&cluster, TTL).await;
    let first = read(&cluster).await.expect("locked");
    // the holder's first endpoint
    cluster.nodes[0].kill9();
    eventually("the first deadline has passed", GENEROUS, async || {
        let now = read(&cluster).await?;
        assert_eq!(now.context, first.context);
        let moved = now.expires_at.zip(first.expires_at);
        let moved = moved.map(|(now, first)| now.duration_since(first).as_secs_f64());
        holds(moved > Some(5.0), format!("moved by {moved:?}"))
    })
    .await;
    assert!(job.processes.iter().all(|&p| state(p).is_some()));

    kill(job.holder.pid(), Signal::KILL);
    job.ends().await;
    let left = read(&cluster).await;
    assert!(!left.is_ok_and(|left| left.ttl.is_none_or(|ttl| ttl > 5.1)));
    job.is_succeeded(&cluster).await;
}

#[tokio::test]
async fn the_command_dies_with_its_holder_its_guard_or_both() {
    let cluster = Cluster::start(1).await;
    let job = Job::start(&cluster, LONG_TTL).await;
    kill(job.guard, Signal::KILL);
    job.ends().await;
    assert_eq!(wait(job.holder.child).await.code, Some(137));
    assert_eq!(cluster.api(0).value("k").await.expect("a quorum"), None);

    let job = Job::start(&cluster, LONG_TTL).await;
    kill(job.holder.pid(), Signal::KILL);
    job.ends().await;
    let ended = wait(job.holder.child).await;
    assert!(ended.err.contains("the lock expires"), "{ended:?}");
    let args = ["lock", "k", "--timeout", "0", "--", "true"];
    let late = ringmaster(&endpoints(&cluster), &args).await;
    assert_eq!(late.code, Some(4), "{late:?}");
    assert!(!late.err.contains("ringmaster del"), "{late:?}");
    succeeds(&endpoints(&cluster), &["del", "k"]).await;

    // stopped first, so that neither can act on the other's death
    let job = Job::start(&cluster, LONG_TTL).await;
    for process in [job.holder.pid(), job.guard] {
        kill(process, Signal::STOP);
        reaches(process, Some('T')).await;
    }
    kill(job.guard, Signal::KILL);
    kill(job.holder.pid(), Signal::KILL);
    reaches(job.processes[0], None).await;
    for &child in &job.processes[1..] {
        kill(child, Signal::KILL);
    }
}

#[tokio::test]
async fn the_command_of_a_stopped_holder_ends_before_the_next_one_starts() {
    let cluster = Cluster::start(1).await;
    let mut job = Job::start(&cluster, TTL).await;
    kill(job.holder.pid(), Signal::STOP);
    job.is_succeeded(&cluster).await;
    assert_eq!(job.holder.line().await, "TERM");
    kill(job.holder.pid(), Signal::CONT);
    let ended = wait(job.holder.child).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(!ended.err.contains("another client"), "{ended:?}");
}

#[tokio::test]
async fn an_outage_ends_the_command() {
    let mut cluster = Cluster::start(1).await;
    let mut job = Job::start(&cluster, TTL).await;
    cluster.nodes[0].pause();
    assert_eq!(job.holder.line().await, "TERM");
    job.ends().await;
    let ended = wait(job.holder.child).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("not renewed in time"), "{ended:?}");
}

#[tokio::test]
async fn a_signal_does_not_wait_for_the_release_in_an_outage() {
    let mut cluster = Cluster::start(1).await;
    let mut holder = Holder::with_ttl(&cluster, LONG_TTL, "echo ready; exec sleep 1000");
    assert_eq!(holder.line().await, "ready");
    cluster.nodes[0].pause();
    kill(holder.pid(), Signal::TERM);
    let ended = wait(holder.child).await;
    assert_eq!(ended.code, Some(143), "{ended:?}");
    assert!(ended.err.contains("stopped trying"), "{ended:?}");
}

#[tokio::test]
async fn a_lock_that_another_client_takes_ends_the_command() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    for (theft, left) in [
        (&["del", "k"][..], None),
        (&["put", "k", "7"], Some(json!(7))),
    ] {
        let mut job = Job::start(&cluster, TTL).await;
        succeeds(&all, theft).await;
        assert_eq!(job.holder.line().await, "TERM");
        job.ends().await;
        let ended = wait(job.holder.child).await;
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.err.contains("deleted or replaced"), "{ended:?}");
        assert_eq!(cluster.api(0).value("k").await.expect("a quorum"), left);
    }

    // before the next renewal, by the command itself
    let theft = "ringmaster del k";
    succeeds(&all, &["del", "k"]).await;
    let ended = wait(Holder::with_ttl(&cluster, LONG_TTL, theft).child).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("another client released k"), "{ended:?}");
    assert!(!ended.err.contains("RINGMASTER_FENCE"), "{ended:?}");
}
