//! A node of another cluster with the ID or the address of a member.

use crate::{
    cluster::{Arrival, NodeReport, Report},
    doctor::{code::Code, findings},
    fixture::{self, address, id, merge::OTHER},
};

#[test]
fn a_foreign_node_never_counts_as_a_member() {
    let member = id("node-3");
    // its ID, its address, and whether the member still answers
    for (name, at, answers) in [
        ("node-3", address(2), false),
        ("node-9", address(2), false),
        ("node-3", address(7), true),
    ] {
        let mut cluster = fixture::healthy().cluster;
        let mut status = cluster.nodes[&member]
            .status
            .clone()
            .expect("a status")
            .value;
        (status.node.id, status.cluster.cluster_id) = (id(name), OTHER.to_owned());
        let report = NodeReport {
            address: at.clone(),
            result: Ok(status),
            cause: None,
            rtt_ms: 1,
            interval_ms: 2_000,
        };
        let now = Arrival {
            now_ms: fixture::NOW_MS,
            utc: fixture::utc(),
        };
        cluster.apply(Report::Node(Box::new(report)), now);

        let node = &cluster.nodes[&member];
        assert_eq!(node.answer(now.now_ms).is_some(), answers, "{name} at {at}");
        let why = node.error.as_ref().map_or("", |error| &error.message);
        assert_eq!(
            why.contains(&OTHER[..8]) && why.contains(&fixture::CLUSTER[..8]),
            !answers,
            "{why}"
        );
        assert_eq!(cluster.cluster_of(&member), Some(fixture::CLUSTER));
        let found = findings(&cluster);
        let split = found
            .iter()
            .find(|finding| finding.code == Code::SplitBrain);
        let merge = &split.expect("it is reported").commands()[0];
        assert!(merge.contains(&format!("--endpoints {at} ")), "{merge}");
    }
}

/// As from an old data directory.
#[test]
fn a_lone_node_of_an_equally_large_cluster_is_merged_into_the_nodes_that_serve() {
    let mut scene = fixture::healthy();
    super::change_status(&mut scene, "node-3", |s| {
        s.cluster.cluster_id = OTHER.to_owned();
    });
    let merge = "ringmaster adopt --endpoints localhost:8083 --into localhost:8081,localhost:8082";
    assert_eq!(findings(&scene.cluster)[0].commands(), [merge]);
}
