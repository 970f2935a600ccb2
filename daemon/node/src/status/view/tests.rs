use crate::fixtures::gossip::{member_view, topology};
use ringd_rpc::peers::{Pooled, ProbeFailure};
use ringmaster_shared::quorum::ClusterHealth;

use super::*;
use crate::testing::{facts, look};

#[test]
fn before_a_cluster_there_is_one_member_and_no_partition() {
    let mut look = look(None, None);
    look.lifecycle = LifecycleState::new(Lifecycle::Joining, Some("a seed".into()));
    let views = build(&facts(), &look, &mut HealthHistory::default());
    assert_eq!(
        (views.members.total_members, views.members.alive_members),
        (1, 1)
    );
    assert_eq!(views.members.cluster_id, "");
    let status = &views.status;
    assert_eq!(status.replication.partitions.total, 0);
    assert_eq!(status.cluster.health, ClusterHealth::Unavailable);
    assert!(!status.replication.quorum_available);
    assert_eq!(status.node.waiting_for.as_deref(), Some("a seed"));
    assert_eq!(status.node.uptime_seconds, 100);
    assert_eq!(status.cluster.problems[0].code, "NODE_JOINING");
    assert_eq!(views.ring.epoch, 0);
}

#[test]
fn a_path_is_not_cut_while_its_member_was_away() {
    let mut back = member_view("b", MemberStatus::Alive, Lifecycle::Serving);
    back.status_since = Timestamp::from_second(99).expect("valid");
    let found = unreached(&back, Some(&failed(PathFault::Refused, Pooled::None)));
    assert_eq!(found.expect("it fails").since.as_second(), 99);
}

fn failed(cause: PathFault, pooled: Pooled) -> FailedPath {
    let why = "no answer".to_owned();
    FailedPath {
        since: Timestamp::UNIX_EPOCH,
        failure: ProbeFailure { cause, why, pooled },
    }
}

#[test]
fn a_member_that_requests_do_not_reach_does_not_count() {
    use MemberStatus::{Alive, Stopped};
    let members = [("a", Alive), ("b", Alive), ("c", Stopped)];
    let members = members.map(|(name, status)| member_view(name, status, Lifecycle::Serving));
    let ring = topology(&["a", "b", "c"]);
    let mut look = look(Some(ring.clone()), Some(members.to_vec()));
    for (pooled, has_quorum) in [(Pooled::Small, false), (Pooled::All, true)] {
        let path = failed(PathFault::Tls, pooled);
        look.failed_paths.insert(members[1].state.id.clone(), path);
        let status = build(&facts(), &look, &mut HealthHistory::default()).status;
        assert_eq!(status.replication.quorum_available, has_quorum);
        let located = locate(&look, &ring, &members, &Key::new("k").expect("valid"));
        assert_eq!(located.quorum_available, has_quorum);
    }
}

#[test]
fn three_members_with_one_dead_are_degraded() {
    use MemberStatus::{Alive, Dead};
    let members = vec![
        member_view("a", Alive, Lifecycle::Serving),
        member_view("b", Alive, Lifecycle::Serving),
        member_view("c", Dead, Lifecycle::Serving),
    ];
    let t = topology(&["a", "b", "c"]);
    let look = look(Some(t.clone()), Some(members.clone()));
    let views = build(&facts(), &look, &mut HealthHistory::default());
    let r = &views.status.replication;
    assert_eq!((r.total_nodes, r.alive_nodes, r.quorum_size), (3, 2, 2));
    assert!(r.quorum_available);
    assert_eq!(views.status.cluster.health, ClusterHealth::Degraded);
    assert_eq!(views.status.cluster.ring_digest, views.ring.digest);
    assert!(without_table(&views.ring).table.is_empty());
    assert_eq!(without_table(&views.ring).nodes.len(), 3);

    assert_eq!(views.status.node.waiting_for, None);

    let located = locate(&look, &t, &members, &Key::new("k").expect("valid"));
    assert!(located.quorum_available);
    let statuses: Vec<_> = located.replicas.iter().map(|r| r.status).collect();
    assert_eq!(statuses, [Alive, Alive, Dead]);
}

#[test]
fn a_node_without_quorum_names_the_nodes_it_waits_for() {
    let members = vec![member_view("a", MemberStatus::Alive, Lifecycle::Serving)];
    let look = look(Some(topology(&["a", "b", "c"])), Some(members));
    let status = build(&facts(), &look, &mut HealthHistory::default()).status;
    assert_eq!(status.node.lifecycle, Lifecycle::Serving, "as released");
    let waits = status.node.waiting_for.expect("it waits");
    assert!(waits.starts_with("b and c"), "{waits}");
    let problem = &status.cluster.problems[0];
    assert_eq!(problem.code, "QUORUM_LOST");
    assert!(problem.message.contains("b and c"), "{problem:?}");
}
