//! The migration of old data directories keeps an operation that was under way, and survives a crash.
//!
//! The archives `format-5-in-*.tar.xz` were written by the binary of 0.4.0 (e7772f5). They have the keys of the other
//! archives up to `counter`. All their nodes were killed with SIGKILL at these moments:
//!
//! - `ring-change`: node-4, a candidate with `--join=manual`, was paused with SIGSTOP before its join was applied.
//!   The three members had committed the step `filling`, and had then taken the writes of `missed:*`.
//! - `vote`: the same join without a pause, while strace delayed each sync of the members by 50 ms.
//!   node-1 and node-3 had accepted its first epoch in `identity.json`, and no node had committed it.
//! - `merge`: node-3 was a cluster of its own with `user:*` and `counter`, and was restarted with `--adopt`.
//!   It had pushed about 60 keys to node-1 and node-2, whose syncs strace delayed by 60 ms.

use std::fs;

use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};

use super::released_data::{
    check_cluster, check_counter, identity_file, start, take_lock, unpack_nodes,
};

/// Asserts that `identity.json` of this node has a value at the JSON pointer.
fn assert_recorded(cluster: &Cluster, node: usize, pointer: &str) {
    let file = identity_file(&cluster.nodes[node]).expect("an identity");
    let found = file["identity"].pointer(pointer);
    assert!(found.is_some_and(|value| !value.is_null()), "no {pointer}");
}

/// Starts all nodes, of which the last one gets `flag`, and waits until all are members.
async fn completes(mut cluster: Cluster, flag: &str) {
    let last = cluster.nodes.len() - 1;
    (0..last).for_each(|node| start(&mut cluster, node, &[]));
    start(&mut cluster, last, &[flag]);
    for api in cluster.apis() {
        eventually("all nodes are members", GENEROUS, async || {
            let ring = api.ring().await?;
            let has_ended = ring.nodes.len() == last + 1 && ring.transition.is_none();
            holds(has_ended, format!("{:?}", ring.nodes))
        })
        .await;
    }
    check_cluster(&mut cluster).await;
    check_counter(&cluster.api(last)).await;
}

#[tokio::test]
async fn an_open_ring_change_ends() {
    let cluster = unpack_nodes("format-5-in-ring-change.tar.xz");
    assert_recorded(&cluster, 0, "/topology/transition");
    completes(cluster, "--join=manual").await;
}

/// A majority has accepted the join, so every later ballot must commit it. Nothing else admits the candidate.
#[tokio::test]
async fn an_accepted_vote_is_committed() {
    let cluster = unpack_nodes("format-5-in-vote.tar.xz");
    assert_recorded(&cluster, 0, "/acceptor/accepted");
    assert_recorded(&cluster, 2, "/acceptor/accepted");
    completes(cluster, "--join=manual").await;
}

#[tokio::test]
async fn a_cluster_merge_ends() {
    let cluster = unpack_nodes("format-5-in-merge.tar.xz");
    assert_recorded(&cluster, 2, "/adopting/pushing");
    completes(cluster, "--adopt").await;
}

async fn is_migrated(cluster: &Cluster, node: usize) {
    eventually("identity.json is migrated", GENEROUS, async || {
        let format = identity_file(&cluster.nodes[node])?["format"].take();
        holds(format.as_u64() >= Some(6), format!("format {format}"))
    })
    .await;
}

fn kill_all(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.kill9();
    }
}

/// The migration is one atomic replacement of `identity.json` on each node, and one later epoch.
async fn survives_crashes(archive: &str) {
    let mut cluster = unpack_nodes(archive);

    // node-1 crashes after its replacement, without a quorum
    start(&mut cluster, 0, &[]);
    is_migrated(&cluster, 0).await;
    kill_all(&mut cluster);

    // node-2 has crashed while it wrote the new file
    let migrated = fs::read(cluster.data_dir(0).join("identity.json")).expect("readable");
    let partial = &migrated[..migrated.trim_ascii_end().len() / 2];
    fs::write(cluster.data_dir(1).join("identity.json.tmp"), partial).expect("written");

    // both crash as soon as they are a quorum, before or while they commit the epoch
    (0..2).for_each(|node| start(&mut cluster, node, &[]));
    cluster.sees_quorum(0, true).await;
    kill_all(&mut cluster);

    // they crash after acknowledged writes, of which node-3 knows nothing in its old format
    (0..2).for_each(|node| start(&mut cluster, node, &[]));
    cluster.write(0, "between", &json!(1), GENEROUS).await;
    let mut attempts = 0..;
    let lock = eventually("a lock is taken", GENEROUS, async || {
        // an attempt with an unknown outcome may have taken its key
        let key = format!("early-lock:{}", attempts.next().expect("endless"));
        take_lock(&cluster.api(1), &key).await.map(|_| key)
    })
    .await;
    kill_all(&mut cluster);

    // all crash after the replacement on node-3
    (0..3).for_each(|node| start(&mut cluster, node, &[]));
    is_migrated(&cluster, 2).await;
    kill_all(&mut cluster);

    (0..3).for_each(|node| start(&mut cluster, node, &[]));
    check_cluster(&mut cluster).await;
    cluster.reads(2, "between", &json!(1)).await;
    let path = format!("/api/v1/data/{lock}");
    let held: Value = cluster.api(2).get(&path).await.expect("the lock");
    assert!(held["ttl"].is_number(), "{held}");
}

/// This format has no IDs of data directories.
#[tokio::test]
async fn crashes_during_the_migration_of_format_1_lose_nothing() {
    survives_crashes("format-1.tar.xz").await;
}

#[tokio::test]
async fn crashes_during_the_migration_of_format_5_lose_nothing() {
    survives_crashes("format-5.tar.xz").await;
}
