//! Restores that a simpler rule would get wrong.

use reqwest::Method;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    node::copy_dir,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

use super::site::{History, KEYS, Site};

const ACCEPT: [&str; 3] = ["refill", "--accept-loss", "--yes"];

async fn site() -> Site {
    Site::empty(binaries(), 3, History::Deletes).await
}

async fn becomes_blocked(site: &Site, node: usize) {
    eventually("the recovery is blocked", GENEROUS, async || {
        let problems = site.cluster.api(node).status().await?.cluster.problems;
        let is_blocked = problems.iter().any(|p| p.code == "REFILL_BLOCKED");
        holds(is_blocked, format!("{problems:?}"))
    })
    .await;
}

async fn restore_all(site: &mut Site, copies: [&str; 3]) {
    site.stop(0..3).await;
    for (node, copy) in copies.into_iter().enumerate() {
        site.restore(node, copy);
    }
    site.start(0..3);
    for node in 0..3 {
        becomes_blocked(site, node).await;
    }
}

/// The new store of node-1 has a recent tombstone GC watermark, although it has collected nothing.
#[tokio::test]
async fn two_orders_in_turn_merge_both_fallbacks() {
    let mut site = site().await;
    site.copy_while_running(0..1, "older").await;
    site.write("kept").await;
    site.copy_while_running(1..3, "newer").await;
    site.cluster.collects_a_tombstone(0).await;
    restore_all(&mut site, ["older", "newer", "newer"]).await;
    for (node, id) in ["node-1", "node-2"].into_iter().enumerate() {
        let api = site.cluster.api(node);
        eventually("the node serves", GENEROUS, async || {
            let status = api.status().await?;
            let mut problems = status.cluster.problems.iter();
            if problems.any(|p| p.code == "REFILL_BLOCKED") {
                site.console(&["refill", id, "--accept-loss", "--yes"])
                    .await;
            }
            holds(status.node.lifecycle == Lifecycle::Serving, id)
        })
        .await;
    }
    site.cluster.all_agree().await;
    assert_eq!(site.follow_the_doctor().await.kept, KEYS);
}

#[tokio::test]
async fn the_command_has_a_plan_needs_every_member_and_dismisses_nothing() {
    let take_lock = async |site: &Site| {
        let (api, path) = (site.cluster.api(0), "/api/v1/data/lock");
        let (headers, body) = ([("if-none-match", "*")], json!({"value": 1}));
        eventually("the lock is taken", GENEROUS, async || {
            api.send(Method::DELETE, path, None).await?;
            let reply = api.send_with(Method::PUT, path, &headers, Some(&body));
            let reply: Value = reply.await?.json()?;
            reply["fence"]
                .as_u64()
                .ok_or_else(|| anyhow::anyhow!("{reply}"))
        })
        .await
    };
    let mut site = site().await;
    site.write("kept").await;
    site.copy_while_running(0..3, "copy").await;
    let lost_token = take_lock(&site).await;
    restore_all(&mut site, ["copy"; 3]).await;

    site.stop(2..3).await;
    let refused = site.console(&ACCEPT).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.err.contains("node-3"), "{refused:?}");
    site.start(2..3);
    for node in 0..3 {
        becomes_blocked(&site, node).await;
    }
    let plan = site
        .console(&["refill", "--accept-loss", "--output", "json"])
        .await;
    let plan = plan.json();
    let nodes = plan["nodes"].as_array().expect("a list");
    assert_eq!((nodes.len(), &plan["ordered"]), (3, &json!(false)));
    let is_dated = |node: &Value| node["fallback"]["last_write"].is_string();
    assert!(nodes.iter().all(is_dated), "{plan}");
    becomes_blocked(&site, 0).await;

    let accepted = site.console(&ACCEPT).await;
    assert_eq!(accepted.code, Some(0), "{accepted:?}");
    let again = site.console(&ACCEPT).await;
    assert!(again.err.contains("no node is blocked"), "{again:?}");
    let seen = site.follow_the_doctor().await;
    assert_eq!((seen.kept, seen.commands, seen.reports), (KEYS, 0, true));
    assert!(take_lock(&site).await > lost_token);

    for (node, status) in site.cluster.statuses().await.iter().enumerate() {
        if status.storage.loss.is_some() {
            let id = &site.cluster.nodes[node].id;
            let dismissed = site
                .console(&["refill", id, "--accept-loss", "--yes"])
                .await;
            assert_eq!(dismissed.code, Some(0), "{dismissed:?}");
        }
    }
    eventually("the check passes", GENEROUS, async || {
        let check = site.console(&["check"]).await;
        holds(check.code == Some(0), check.out)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn the_command_begins_with_the_only_copy_on_nodes_of_the_latest_release() {
    let programs = Binaries {
        ringd: LATEST.programs().ringd,
        ringmaster: binaries().ringmaster.clone(),
    };
    let mut site = Site::empty(&programs, 3, History::Deletes).await;
    site.write("kept").await;
    site.copy_while_running(2..3, "copy").await;
    site.stop(0..3).await;
    (0..2).for_each(|node| site.cluster.nodes[node].delete_data("store"));
    site.restore(2, "copy");
    site.start(0..3);
    for node in 0..3 {
        becomes_blocked(&site, node).await;
    }
    let seen = site.follow_the_doctor().await;
    assert_eq!((seen.kept, seen.commands), (KEYS, 1), "{seen:?}");
}

/// The first time, its ring lacks a member. The second time, a later ring lists another data directory.
#[tokio::test]
async fn a_snapshot_from_before_a_join_re_replicates_each_time() {
    let mut site = site().await;
    site.write("kept").await;
    site.save(1..2, "snapshot");
    site.cluster.add(&site.cluster.seed(0)).await;
    site.cluster.agree().await;
    site.write("later").await;
    for _ in 0..2 {
        site.stop(1..2).await;
        site.restore(1, "snapshot");
        site.cluster.nodes[1].clear_log();
        site.start(1..2);
        site.cluster.nodes[1]
            .prints("recovered the lost data")
            .await;
        let seen = site.follow_the_doctor().await;
        assert_eq!(
            (seen.kept, seen.later, seen.commands, seen.reports),
            (KEYS, KEYS, 0, false)
        );
    }
}

#[tokio::test]
async fn a_snapshot_of_a_node_that_has_left_does_not_rejoin() {
    let mut site = site().await;
    site.save(2..3, "snapshot");
    site.write("later").await;
    let left = site.console(&["leave", "node-3", "--yes"]).await;
    assert_eq!(left.code, Some(0), "{left:?}");
    site.cluster.nodes[2].exits_with(0).await;
    site.cluster.nodes[2].kill9();
    site.restore(2, "snapshot");
    site.cluster.nodes[2].clear_log();
    site.start(2..3);
    eventually("it exits", GENEROUS, async || {
        holds(!site.cluster.nodes[2].is_running(), "it runs")
    })
    .await;
    let joined = site.cluster.nodes[2].logged(EventCode::ClusterJoined);
    assert_eq!(joined, Vec::<String>::new());
}

#[tokio::test]
async fn the_doctor_proposes_no_start_that_a_node_in_standby_would_refuse() {
    let mut site = site().await;
    site.write("kept").await;
    site.save(0..3, "copy");
    site.write("later").await;
    let steps = async |site: &Site| {
        let doctor = site.console(&["doctor", "--output", "json"]).await.json();
        let findings = doctor["findings"].as_array().expect("a list").iter();
        let steps = findings.flat_map(|finding| finding["fix"].as_array().expect("a list"));
        let commands = steps.filter_map(|step| step.as_str()?.strip_prefix("$ "));
        let short = commands.filter_map(|line| line.split(" --").next());
        short.map(str::to_owned).collect::<Vec<_>>()
    };
    let restore_in_standby = |site: &Site, node: usize| {
        let dir = site.cluster.data_dir(node);
        std::fs::remove_dir_all(&dir).expect("removed");
        copy_dir(&dir.with_file_name("copy"), &dir);
    };
    for api in site.cluster.apis() {
        api.order("standby", Lifecycle::Standby).await;
    }
    restore_in_standby(&site, 0);
    assert_eq!(steps(&site).await, ["ringmaster start node-2 node-3"]);

    (1..3).for_each(|node| restore_in_standby(&site, node));
    assert_eq!(site.console(&["start"]).await.code, Some(4));
    let steps = steps(&site).await;
    let starts = steps.iter().filter(|step| step.ends_with("ringd")).count();
    assert_eq!((steps.len(), starts), (6, 3), "{steps:?}");
    for node in &mut site.cluster.nodes {
        let kill = format!("kill {}", node.pid().expect("it runs"));
        assert!(steps.contains(&kill), "{steps:?}");
        node.stop().await;
    }
    site.start(0..3);
    let seen = site.follow_the_doctor().await;
    assert_eq!((seen.kept, seen.later, seen.commands), (KEYS, 0, 0));
}

/// The two snapshots form a quorum until they meet node-3.
#[tokio::test]
async fn a_write_to_outdated_nodes_is_kept_and_revives_no_other_key() {
    let mut site = Site::new(binaries(), 3, History::Deletes).await;
    site.start(0..3);
    site.write("heartbeat").await;
    site.stop(0..2).await;
    site.cluster.nodes[2].pause();
    (0..2).for_each(|node| site.restore(node, "snapshot"));
    site.start(0..2);
    site.cluster.write(0, "recent", &json!(1), GENEROUS).await;
    site.cluster.nodes[2].resume();
    becomes_blocked(&site, 0).await;
    let seen = site.follow_the_doctor().await;
    assert_eq!((seen.kept, seen.later, seen.revived), (KEYS, KEYS, 0));
    site.cluster.reads(2, "recent", &json!(1)).await;
}

/// The second time, the store of the first such boot is still under the mount point.
#[tokio::test]
async fn the_stores_survive_a_second_boot_without_their_volumes() {
    let mut site = site().await;
    site.write("kept").await;
    for (away, back) in [("volume", "below"), ("below", "volume")].repeat(2) {
        site.stop(0..3).await;
        for node in &site.cluster.nodes {
            let store = node.data_dir().join("store");
            std::fs::rename(&store, store.with_extension(away)).expect("moved");
            // nothing is there the first time
            drop(std::fs::rename(store.with_extension(back), &store));
        }
        site.start(0..3);
        becomes_blocked(&site, 0).await;
        if back == "volume" {
            assert_eq!(site.follow_the_doctor().await.kept, KEYS);
        }
    }
}

/// The members have saved positions, but none that is later than a snapshot.
#[tokio::test]
async fn snapshots_of_all_nodes_within_a_grace_period_serve_without_a_command() {
    let mut site = Site::new(binaries(), 3, History::Deletes).await;
    for node in &mut site.cluster.nodes {
        node.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "10m");
    }
    site.start(0..3);
    for node in 0..3 {
        site.write("heartbeat").await;
        site.delete("heartbeat").await;
        site.save(node..node + 1, "in turn");
    }
    site.stop(0..3).await;
    (0..3).for_each(|node| site.restore(node, "in turn"));
    site.start(0..3);
    let seen = site.follow_the_doctor().await;
    assert_eq!(
        (seen.later, seen.revived, seen.commands, seen.reports),
        (KEYS, 0, 0, false)
    );
}

/// The operator has chosen the copies, and has replaced the only node that knows better.
#[tokio::test]
async fn a_replaced_witness_does_not_stop_the_restored_nodes() {
    let mut site = Site::new(binaries(), 3, History::Deletes).await;
    (0..2).for_each(|node| site.restore(node, "snapshot"));
    site.cluster.nodes[2].delete_data("");
    site.start(0..3);
    assert!(site.follow_the_doctor().await.serves);
    site.stop(2..3).await;
    site.restore(2, "current");
    site.cluster.nodes[2].clear_log();
    site.start(2..3);
    site.cluster.nodes[2]
        .prints("recovered the lost data")
        .await;
    let seen = site.follow_the_doctor().await;
    assert_eq!((seen.kept, seen.commands), (KEYS, 0), "{seen:?}");
}
