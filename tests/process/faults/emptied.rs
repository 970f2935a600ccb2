//! Losses of data directories that need a decision of the operator.
//!
//! If two of three replicas lose their data, neither can re-replicate from the other. Both wait
//! until the operator accepts the loss; then the data of the third replica is served again. If the
//! only member of a ring loses its data, no other node knows whether that ring was the latest.

use anyhow::Context;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::ringmaster,
    wait::{GENEROUS, eventually, same},
};

const KEYS: usize = 40;

fn key(n: usize) -> String {
    format!("kept-{n}")
}

/// Checks that the node waits for a decision with this problem code, and returns the message.
async fn needs_decision(cluster: &Cluster, node: usize, code: &str) -> anyhow::Result<String> {
    let status = cluster.api(node).status().await?;
    let problems = status.cluster.problems;
    let found = problems.iter().find(|p| p.code == code);
    let found = found.with_context(|| format!("{:?} {problems:?}", status.node.lifecycle))?;
    same("lifecycle", &status.node.lifecycle, &Lifecycle::Recovering)?;
    Ok(found.message.clone())
}

#[tokio::test]
async fn two_wiped_replicas_wait_until_the_loss_is_accepted() {
    let mut cluster = Cluster::start(3).await;
    for n in 0..KEYS {
        cluster.write(0, &key(n), &json!(n), GENEROUS).await;
    }
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].kill9();
        cluster.nodes[node].delete_data("");
    }
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    for node in [1, 2] {
        let what = "it waits for a decision";
        let why = eventually(what, GENEROUS, async || {
            needs_decision(&cluster, node, "REFILL_BLOCKED").await
        })
        .await;
        assert!(why.contains("ringmaster refill --accept-loss"), "{why}");
    }
    let refused = cluster.api(0).read(&key(0)).await.expect("response");
    assert_eq!(refused.status, 503, "one replica is no quorum");

    // the intact node needs no decision
    let endpoints = [cluster.nodes[0].address()];
    let ended = ringmaster(&endpoints, &["refill", "node-1", "--accept-loss", "--yes"]).await;
    assert_ne!(ended.code, Some(0), "{ended:?}");
    // without --yes the command only shows the plan
    let ended = ringmaster(&endpoints, &["refill", "node-2", "--accept-loss"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(ended.out.contains("node-3"), "{ended:?}");
    let still = needs_decision(&cluster, 1, "REFILL_BLOCKED").await;
    assert!(still.is_ok(), "{still:?}");

    let ended = ringmaster(&endpoints, &["refill", "node-2", "--accept-loss", "--yes"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    cluster.agree().await;
    for node in 0..3 {
        for n in 0..KEYS {
            cluster.reads(node, &key(n), &json!(n)).await;
        }
        let key = format!("after-{node}");
        cluster.write(node, &key, &json!(node), GENEROUS).await;
    }
    for code in [EventCode::RefillBlocked, EventCode::OrderReceived] {
        let events = cluster.api(1).events(&[code]).await;
        assert!(!events.expect("events").is_empty(), "no {code:?}");
    }

    // both had lost their acceptor state, but ring changes work again
    cluster.add(&seed).await;
    cluster.agree().await;
    for n in 0..KEYS {
        cluster.reads(3, &key(n), &json!(n)).await;
    }
}

#[tokio::test]
async fn the_only_member_continues_without_its_data_after_a_decision() {
    let mut cluster = Cluster::start(1).await;
    let mut flags = cluster.seed(0);
    flags.push("--join=manual".into());
    let candidate = cluster.add(&flags).await;
    cluster.sees_alive(candidate, 2).await;
    let seed = cluster.seed(candidate);
    cluster.nodes[0].kill9();
    cluster.nodes[0].delete_data("");
    cluster.nodes[0].start(&seed);
    let why = eventually("it waits for a decision", GENEROUS, async || {
        needs_decision(&cluster, 0, "VOTES_FORGOTTEN").await
    })
    .await;
    assert!(
        why.contains("ringmaster refill node-1 --accept-loss"),
        "{why}"
    );
    let refused = cluster.api(0).put("k", &json!(1)).await.expect("response");
    assert_eq!(refused.status, 503, "{}", refused.text());

    let endpoints = [cluster.nodes[candidate].address()];
    let ended = ringmaster(&endpoints, &["refill", "node-1", "--accept-loss", "--yes"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    cluster.write(0, "k", &json!(2), GENEROUS).await;
    cluster.reads(0, "k", &json!(2)).await;
    cluster.api(0).votes(GENEROUS).await;
}
