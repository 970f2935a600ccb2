use ringmaster_shared::member::MemberStatus;

use super::*;
use crate::{
    cluster::Cluster,
    fixture::{self, NOW_MS, id},
};

/// Three nodes; these pairs do not reach each other.
fn with_cuts(pairs: &[(&str, &str)]) -> Cluster {
    let mut cluster = fixture::healthy().cluster;
    for (one, other) in pairs {
        fixture::cut(&mut cluster, one, other, 40);
        fixture::cut(&mut cluster, other, one, 40);
    }
    cluster
}

fn status<'c>(cluster: &'c mut Cluster, node: &str) -> &'c mut StatusResponse {
    let node = cluster.nodes.get_mut(&id(node)).expect("a node");
    &mut node.status.as_mut().expect("answered").value
}

fn silence(cluster: &mut Cluster, node: &str) {
    let node = cluster.nodes.get_mut(&id(node)).expect("a node");
    node.error = Some(crate::fixture::node_error("connection refused", NOW_MS));
}

fn mark(cluster: &mut Cluster, node: &str, status: MemberStatus) {
    let members = &mut cluster.members.as_mut().expect("members").value;
    let member = members.cluster_members.get_mut(&id(node));
    member.expect("a member").status = status;
}

/// Partitions with all replicas and without a quorum, and what the stop of each node would lose.
fn figures(cluster: &Cluster) -> ([u16; 2], [u16; 3]) {
    let reach = cluster.reach().expect("a ring");
    let counts = reach.counts();
    let lost = ["node-1", "node-2", "node-3"].map(|n| reach.lost_without(&[id(n)]).partitions());
    ([counts.all_replicas, counts.unavailable], lost)
}

#[test]
fn a_replica_that_requests_do_not_reach_does_not_count() {
    assert_eq!(figures(&with_cuts(&[])), ([256, 0], [0, 0, 0]));
    let mut cluster = with_cuts(&[("node-1", "node-3"), ("node-2", "node-3")]);
    assert_eq!(figures(&cluster), ([0, 0], [256, 256, 0]));
    let reach = cluster.reach().expect("a ring");
    assert_eq!(reach.cut_off(), [(id("node-3"), 256)].into());
    assert_eq!(reach.counted(), [id("node-1"), id("node-2")].into());
    status(&mut cluster, "node-1").node.lifecycle = Lifecycle::Draining;
    let cut_off = cluster.reach().expect("a ring").cut_off();
    assert!(
        cut_off.contains_key(&id("node-1")),
        "it may forward to node-3"
    );
    mark(&mut cluster, "node-2", MemberStatus::Stopped);
    silence(&mut cluster, "node-2");
    assert_eq!(figures(&cluster), ([0, 256], [0, 0, 0]));
}

#[test]
fn the_node_that_joins_two_others_must_not_stop() {
    let cluster = with_cuts(&[("node-1", "node-3")]);
    assert_eq!(figures(&cluster), ([0, 0], [0, 256, 0]));
    assert!(cluster.reach().expect("a ring").cut_off().is_empty());
}

/// node-1 would go on, but the clients of node-3 would not.
#[test]
fn a_stop_loses_what_any_remaining_node_could_no_longer_serve() {
    let mut cluster = with_cuts(&[]);
    fixture::cut(&mut cluster, "node-3", "node-1", 40);
    assert_eq!(figures(&cluster), ([0, 0], [0, 256, 0]));
}

#[test]
fn a_suspicion_of_a_moment_and_a_connection_that_lasts_change_nothing() {
    let mut cluster = with_cuts(&[("node-1", "node-3")]);
    fixture::cut(&mut cluster, "node-1", "node-3", 1);
    let gossip = status(&mut cluster, "node-3").gossip.as_mut();
    gossip.expect("gossip").unreached[0].connected = true;
    assert_eq!(figures(&cluster), ([256, 0], [0, 0, 0]));
}

#[test]
fn nodes_that_only_this_console_misses_count() {
    let mut cluster = with_cuts(&[]);
    silence(&mut cluster, "node-2");
    silence(&mut cluster, "node-3");
    assert_eq!(figures(&cluster), ([256, 0], [0, 0, 0]));
    fixture::cut(&mut cluster, "node-1", "node-3", 40);
    assert_eq!(figures(&cluster), ([0, 0], [256, 256, 0]));
}

#[test]
fn the_gossip_of_a_node_that_is_cut_off_does_not_hide_the_others() {
    let mut cluster = with_cuts(&[("node-1", "node-2"), ("node-1", "node-3")]);
    for node in ["node-2", "node-3"] {
        mark(&mut cluster, node, MemberStatus::Dead);
        status(&mut cluster, node)
            .replication
            .partitions
            .all_replicas = 0;
    }
    assert_eq!(figures(&cluster), ([0, 0], [0, 256, 256]));
}

#[test]
fn a_node_that_reaches_too_few_disks_with_space_is_cut_off() {
    let mut cluster = with_cuts(&[("node-1", "node-3")]);
    status(&mut cluster, "node-1").storage.read_only = true;
    let reach = cluster.reach().expect("a ring");
    assert_eq!(reach.read_only_partitions(), 0);
    assert_eq!(reach.cut_off(), [(id("node-1"), 256)].into());
}

#[test]
fn replicas_that_only_serve_reads_do_not_count_for_writes() {
    let mut cluster = with_cuts(&[]);
    status(&mut cluster, "node-1").storage.read_only = true;
    let reach = cluster.reach().expect("a ring");
    let lost = |all, writes| LostQuorums { all, writes };
    assert_eq!(reach.read_only_partitions(), 0);
    assert_eq!(reach.lost_without(&[id("node-2")]), lost(0, 256));
    let left = reach.without(&[id("node-2")]);
    assert_eq!(left.read_only_partitions(), 256);
    // a partition that takes no writes can still lose its reads
    assert_eq!(left.lost_without(&[id("node-1")]), lost(256, 0));
}
