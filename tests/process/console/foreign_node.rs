//! A node of another cluster has taken the address of a dead member. The console never takes it for that member.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    cluster::{Cluster, FAST_PROBES},
    command::{Ended, bundle_text, endpoints, ringmaster, succeeds},
    dashboard::{connected_to, open, quits},
    node::Node,
    wait::{GENEROUS, eventually, same},
};

/// Each would reach the dead member. So each exits with 4, and names both clusters.
const REFUSED: [&str; 12] = [
    "drain node-3",
    "drain node-1 node-3",
    "resume node-3",
    "standby node-3",
    "standby node-3 --yes",
    "start node-3",
    "start",
    "restart node-3 --yes",
    "restart --clean --yes",
    "restart --rolling --yes",
    "refill node-3 --accept-loss --yes",
    "leave node-3 --yes",
];
/// These do their work on the other members, and exit as if that one did not answer.
const SKIPPING: [(&str, i32); 9] = [
    ("restart --dismiss", 1),
    ("repair", 1),
    ("repair --wait", 1),
    ("jobs", 1),
    ("jobs --share 7", 1),
    ("logs", 1),
    ("logs node-3", 1),
    ("events", 0),
    ("bundle -", 0),
];
/// These judge the cluster, in which the member is dead.
const JUDGING: [&str; 6] = ["status", "members", "quorum", "doctor", "check", "wait"];
/// These skip the foreign node, also if it is an endpoint. The unit tests of `lock` check its failover.
const WITHOUT_IT: &str =
    "remove replace join rebalance replicas ring limit keyring enable-databases lock kubernetes";
/// These send their requests to endpoints or to no node. A few also read the members' clocks, with their cluster IDs.
const NOT_TO_MEMBERS: &str = "top du open get list put renew del history revert sync watch backup verify restore export import \
                              adopt demo init deploy install cert token completions man";

struct Site {
    cluster: Cluster,
    foreign: Node,
    /// Ours, and that of the foreign node.
    ids: [String; 2],
    dir: tempfile::TempDir,
}

impl Site {
    /// The foreign node has this ID.
    async fn start(name: &str) -> Self {
        let mut cluster = Cluster::start_with(3, &FAST_PROBES).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut foreign = Node::new(name, dir.path());
        // a cluster without data would merge into the other one
        cluster.write(0, "ours", &json!(1), GENEROUS).await;
        foreign.start(&[]);
        foreign.serves().await;
        succeeds(&[foreign.address()], &["put", "theirs", "1"]).await;
        assert!(foreign.stop().await.success());
        cluster.nodes[2].kill9();
        foreign.port = cluster.nodes[2].port;
        foreign.start(&[]);
        foreign.serves().await;
        for viewer in [0, 1] {
            cluster.sees_dead(viewer, "node-3").await;
        }
        eventually(
            "the foreign ring has the new address",
            GENEROUS,
            async || {
                same(
                    "epoch",
                    &foreign.api().status().await?.cluster.ring_epoch,
                    &2,
                )
            },
        )
        .await;
        let ours = cluster.api(0).status().await.expect("response");
        let theirs = foreign.api().status().await.expect("response");
        Self {
            cluster,
            foreign,
            ids: [ours, theirs].map(|status| status.cluster.cluster_id),
            dir,
        }
    }

    /// The dashboard shortens the IDs.
    fn names_both(&self, text: &str) -> bool {
        self.ids.iter().all(|id| text.contains(&id[..8]))
    }

    /// What an admin command would change on the foreign node.
    async fn foreign_state(&self) -> Value {
        let api = self.foreign.api();
        let status = api.status().await.expect("response");
        let commands = api.events(&[EventCode::OrderReceived]).await;
        assert_eq!(status.node.lifecycle, Lifecycle::Serving);
        json!({
            "generation": status.node.generation,
            "epoch": status.cluster.ring_epoch,
            "share": status.background.map(|jobs| jobs.share),
            "commands": commands.expect("response").len(),
        })
    }
}

async fn run(endpoints: &[String], line: &str) -> Ended {
    ringmaster(endpoints, &line.split(' ').collect::<Vec<_>>()).await
}

#[tokio::test]
async fn no_subcommand_reaches_a_foreign_node_with_the_id_of_the_member() {
    no_subcommand_reaches("node-3").await;
}

#[tokio::test]
async fn no_subcommand_reaches_a_foreign_node_with_another_id() {
    no_subcommand_reaches("node-9").await;
}

async fn no_subcommand_reaches(name: &str) {
    let site = Site::start(name).await;
    let before = site.foreign_state().await;
    let foreign_first: Vec<String> = endpoints(&site.cluster).into_iter().rev().collect();
    let one = &foreign_first[2..];
    for endpoints in [one, &foreign_first] {
        let cases = [&REFUSED.map(|line| (line, 4))[..], &SKIPPING].concat();
        let all = join_all(cases.iter().map(|(line, _)| run(endpoints, line))).await;
        for ((line, code), ended) in cases.into_iter().zip(all) {
            assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
            assert!(
                site.names_both(&(ended.err.clone() + &ended.out)),
                "{line}: {ended:?}"
            );
            assert_eq!(site.foreign_state().await, before, "{line}");
        }
    }
    for member in [0, 1] {
        let status = site.cluster.api(member).status().await.expect("response");
        assert_eq!(status.node.lifecycle, Lifecycle::Serving);
        assert_eq!(status.background.map(|jobs| jobs.share), Some(7));
    }

    for (line, list, field) in [
        ("logs -o json", "lines", "node_id"),
        ("events -o json", "events", "reporter"),
    ] {
        let read = run(one, line).await.json();
        let sources: BTreeSet<_> = read[list]
            .as_array()
            .expect("a list")
            .iter()
            .map(|entry| entry[field].as_str())
            .collect();
        assert_eq!(sources, [Some("node-1"), Some("node-2")].into(), "{line}");
    }
    let check = run(one, "check").await;
    assert!(
        check.code == Some(1) && site.names_both(&check.out),
        "{check:?}"
    );
    assert_eq!(run(one, "wait --timeout 0").await.code, Some(1));

    // these go to our cluster, although the foreign node is the first endpoint
    for line in [
        "limit add --prefix x --rate 5 --for 1m",
        "enable-databases --yes",
        "ring",
    ] {
        let ended = run(&foreign_first, line).await;
        assert!(
            ended.code == Some(0) && site.names_both(&ended.err),
            "{line}: {ended:?}"
        );
    }
    assert!(run(one, "limit list").await.out.contains("limited to 5"));
    succeeds(&foreign_first, &["remove", "node-3", "--yes"]).await;
    succeeds(one, &["repair"]).await;
    assert_eq!(site.foreign_state().await, before);
}

#[tokio::test]
async fn a_bundle_has_only_the_status_of_a_foreign_node() {
    let site = Site::start("node-3").await;
    let file = site.dir.path().join("bundle.gz");
    let ended = ringmaster(
        &endpoints(&site.cluster),
        &["bundle", &file.to_string_lossy()],
    )
    .await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let bundle: Value = serde_json::from_str(&bundle_text(&file)).expect("JSON");
    assert_eq!(bundle["findings"][0]["code"], "SPLIT_BRAIN");
    let nodes = bundle["nodes"].as_array().expect("nodes");
    let logs: Vec<_> = nodes
        .iter()
        .map(|node| node["log"]["node_id"].as_str())
        .collect();
    assert_eq!(logs, [Some("node-1"), Some("node-2"), None]);
    assert!(site.names_both(&nodes[2]["missing"]["log"].to_string()));
}

#[tokio::test]
async fn the_dashboard_neither_changes_nor_reads_a_foreign_node() {
    let site = Site::start("node-3").await;
    let before = site.foreign_state().await;
    let mut console = open(&endpoints(&site.cluster)[..1]);
    console.wait_for("both clusters", GENEROUS, |s| {
        s.contains("SPLIT BRAIN") && connected_to(s).is_some()
    });
    let refuses = |screen: &str| {
        screen
            .lines()
            .any(|line| line.contains("node-3 does not answer") && site.names_both(line))
    };
    for command in ["drain", "resume", "standby", "start", "restart", "repair"] {
        console.press(&format!(":{command} node-3\r"));
        console.wait_for(command, GENEROUS, refuses);
        console.press("\x1b");
        console.wait_for("no refusal", GENEROUS, |s| !refuses(s));
    }
    console.press(":node node-3\rl");
    console.wait_for("no log", GENEROUS, |s| {
        s.contains("Log of node-3") && s.contains("cannot be read") && s.contains(&site.ids[1])
    });
    quits(&mut console);
    assert_eq!(site.foreign_state().await, before);
}

/// A new subcommand needs a place in one of the lists.
#[tokio::test]
async fn the_lists_have_every_subcommand() {
    let help = succeeds(&[], &["--help"]).await.out;
    let (groups, _) = help.split_once("\nOptions:").expect("options");
    let entries = groups.lines().filter_map(|line| line.strip_prefix("  "));
    let all: BTreeSet<&str> = entries
        .filter_map(|entry| entry.split(' ').next())
        .filter(|name| !name.is_empty())
        .collect();
    let lines = REFUSED.into_iter().chain(SKIPPING.map(|(line, _)| line));
    let listed = lines
        .filter_map(|line| line.split(' ').next())
        .chain(JUDGING)
        .chain(WITHOUT_IT.split(' '))
        .chain(NOT_TO_MEMBERS.split_whitespace());
    assert_eq!(listed.collect::<BTreeSet<_>>(), all);
}
