//! The threads of a node: as many for requests as `limits.threads` says, and one for gossip.

use std::fs;

use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};

/// How often each thread with this name has gone to sleep.
fn sleeps_of(pid: u32, name: &str) -> Vec<u64> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs");
    let sleeps = |status: String| {
        let field = |label| status.lines().find_map(|line| line.strip_prefix(label));
        let sleeps = field("voluntary_ctxt_switches:\t")?.parse().ok();
        sleeps.filter(|_| field("Name:\t") == Some(name))
    };
    tasks
        .filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok())
        .filter_map(sleeps)
        .collect()
}

#[tokio::test]
async fn gossip_runs_beside_the_configured_request_threads() {
    let cluster = Cluster::start_with(2, &[("RINGD_LIMITS_THREADS", "40")]).await;
    let pid = cluster.nodes[0].pid().expect("the node runs");
    // the main thread and those for blocking work have the same name
    assert!(sleeps_of(pid, "ringd").len() > 40);

    // a thread without tasks would never wake up
    let sleeps = || {
        sleeps_of(pid, "gossip")
            .into_iter()
            .max()
            .expect("a thread")
    };
    let before = sleeps();
    eventually("probes wake the gossip thread", GENEROUS, async || {
        holds(sleeps() >= before + 5, "it sleeps")
    })
    .await;
}
