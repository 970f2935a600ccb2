//! Whatever needs every member names those that it has missed, and the console waits for the node's own answer.

use futures_util::future::join_all;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
};

use super::history::{cluster, words};

/// Each subcommand that asks every member, and its exit code without one.
const FOR_ALL_MEMBERS: [(&str, i32); 21] = [
    ("history c:k --purge --yes", 1),
    ("history c:k --purge --keep-current --yes", 1),
    ("limit add --agent a --rate 1", 0),
    ("limit list", 0),
    ("limit remove --agent a", 0),
    ("limit list", 0),
    ("top --once", 0),
    ("top --at 1s", 0),
    ("du", 0),
    ("events --limit 0", 0),
    ("logs --limit 0", 1),
    ("jobs", 1),
    ("jobs --share 50", 1),
    ("repair", 1),
    ("repair --wait", 1),
    ("keyring list", 1),
    ("replicas 1 --yes", 4),
    ("start", 1),
    ("members", 1),
    ("check", 1),
    ("doctor", 1),
];

#[tokio::test]
async fn a_member_that_gossip_has_forgotten_is_named() {
    let mut cluster = cluster().await;
    for node in (0..3).rev() {
        cluster.nodes[node].stop().await;
    }
    cluster.run(0, &[]).await;
    cluster.run(1, &cluster.seed(0)).await;
    cluster.sees_quorum(0, true).await;
    let known: serde_json::Value = cluster
        .api(0)
        .get("/gossip/members")
        .await
        .expect("members");
    assert!(known["cluster_members"]["node-3"].is_null(), "{known}");
    let mut silent = Vec::new();
    for (line, code) in FOR_ALL_MEMBERS {
        let ended = ringmaster(&endpoints(&cluster)[..1], &words(line)).await;
        if ended.code != Some(code)
            || !(ended.out.contains("node-3") || ended.err.contains("node-3"))
        {
            silent.push((line, ended));
        }
    }
    assert!(silent.is_empty(), "{silent:#?}");
}

/// Each subcommand whose node waits for other nodes.
const WAITING: [&str; 20] = [
    "get c:k",
    "get c:k c:other",
    "put c:put 1",
    "renew c:k --ttl 1h",
    "del c:del --output json",
    "del --prefix c:",
    "list",
    "list --locks",
    "list --values",
    "history c:k",
    "history --prefix c:",
    "history c:k --since 1s",
    "revert c:k",
    "revert --prefix c: --to 1s",
    "top --once",
    "du",
    "limit list",
    "limit add --agent a --rate 1",
    "keyring list",
    "ring plan rebalance",
];

#[tokio::test]
async fn the_console_outlasts_the_wait_of_the_node() {
    // the node waits longer than any fixed timeout of the console, and keeps the paused nodes alive
    let settings = [
        ("RINGD_HISTORY_PREFIXES", "c:"),
        ("RINGD_LIMITS_REQUEST_TIMEOUT", "17s"),
        ("RINGD_GOSSIP_PROBE_INTERVAL", "60s"),
    ];
    let mut cluster = Cluster::start_with(3, &settings).await;
    let first = &endpoints(&cluster)[..1];
    succeeds(first, &words("put c:k 1 --consistency all")).await;
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    let ask = async |line: &'static str| (line, ringmaster(first, &words(line)).await);
    let mut early = join_all(WAITING.map(ask)).await;
    let timeout = format!("{}: no answer", first[0]);
    early
        .retain(|(_, ended)| ended.err.contains("does not answer") || ended.err.contains(&timeout));
    assert!(early.is_empty(), "{early:#?}");
}
