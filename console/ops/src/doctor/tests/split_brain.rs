//! Nodes that do not belong together, or do not find each other.

use super::*;

#[test]
fn split_brain_with_two_clusters() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-3", |s| {
        s.cluster.cluster_id = "7777c1e0-2f43-4a52-9f7e-3c1de9c0a111".to_owned();
        s.replication.alive_nodes = 1;
        s.replication.total_nodes = 1;
    });
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::SplitBrain);
    assert_eq!(
        found[0].title,
        "Split brain: the nodes belong to 2 clusters"
    );
    assert!(found[0].evidence.iter().any(|line| {
        line.starts_with("node-3 at localhost:8083: alive_members 1, cluster 7777c1e0-")
            && line.ends_with(" keys")
    }));
    assert_eq!(
        found[0].fix[1],
        "$ ringmaster adopt --endpoints localhost:8083 \
         --into localhost:8081,localhost:8082"
    );
    // this console knows one of its five nodes
    change_status(&mut scene, "node-3", |s| s.replication.total_nodes = 5);
    assert_eq!(
        findings(&scene)[0].fix[1],
        "$ ringmaster adopt --endpoints localhost:8081,localhost:8082 --into localhost:8083"
    );
    assert!(
        !found.iter().any(|f| f.code == Code::InconsistentViews),
        "reported once"
    );
}

#[test]
fn one_merge_unites_three_clusters() {
    let mut scene = fixture::healthy();
    for (node, cluster) in [("node-2", "7777"), ("node-3", "8888")] {
        change_status(&mut scene, node, |s| {
            s.cluster.cluster_id = cluster.to_owned();
            s.replication.total_nodes = 1;
        });
    }
    // the cluster of node-1 has no quorum without the others, so it could not take their data
    assert_eq!(
        findings(&scene)[0].commands(),
        ["ringmaster adopt --endpoints localhost:8081,localhost:8082 --into localhost:8083"]
    );
}

#[test]
fn without_any_quorum_the_doctor_leads_to_the_other_cluster() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-1", |s| {
        s.replication.quorum_available = false;
    });
    for node in ["node-2", "node-3"] {
        change_status(&mut scene, node, |s| {
            s.cluster.cluster_id = "7777".to_owned();
            s.replication.total_nodes = 2;
            s.replication.quorum_available = false;
        });
    }
    assert_eq!(
        findings(&scene)[0].commands(),
        ["ringmaster doctor --endpoint localhost:8082,localhost:8083"]
    );
}

/// A member that returned with a seed of the other cluster would be refused.
#[test]
fn the_seed_of_a_node_is_in_its_own_cluster() {
    let mut scene = fixture::one_dead();
    let start = |scene: &Scene| {
        let found = findings(scene);
        let dead = found.iter().find(|f| f.code == Code::MemberDead);
        dead.expect("node-3 is dead").commands().remove(0)
    };
    assert!(start(&scene).ends_with("--seed-node=localhost:8081"));
    // only the others have met it as a node of another cluster
    let code = EventCode::ForeignMessages;
    let mut met = fixture::event(1, code, Severity::Warning, "node-2", "refused");
    met.details = serde_json::json!({"sender": {"node_id": "node-3"}});
    scene.cluster.events.push_back(met);
    assert!(!start(&scene).contains("--seed-node"));
    scene.cluster.events.pop_back();
    change_status(&mut scene, "node-1", |s| {
        s.cluster.cluster_id = "7777c1e0-2f43-4a52-9f7e-3c1de9c0a111".to_owned();
    });
    assert!(start(&scene).ends_with("--seed-node=localhost:8082"));
    // no known node is in its cluster
    change_status(&mut scene, "node-3", |s| {
        s.cluster.cluster_id = "8888c1e0-2f43-4a52-9f7e-3c1de9c0a111".to_owned();
    });
    assert!(!start(&scene).contains("--seed-node"));
}

/// The sender may have been stopped or renamed, and then no step could end a warning.
#[test]
fn another_cluster_is_only_a_note_once_its_messages_have_ended() {
    for (age_s, severity) in [(65, Severity::Warning), (75, Severity::Info)] {
        let (mut scene, code) = (fixture::healthy(), EventCode::ForeignMessages);
        let mut met = fixture::event(age_s, code, Severity::Warning, "node-2", "refused");
        met.details = serde_json::json!({"sender": {"node_id": "node-9"}});
        scene.cluster.events.push_back(met);
        let found = &findings(&scene)[0];
        assert_eq!((found.code, found.severity), (Code::OtherCluster, severity));
    }
}

#[test]
fn another_cluster_is_reported_through_one_of_the_two() {
    let mut scene = fixture::healthy();
    let event = |source: &str| {
        let code = EventCode::ForeignMessages;
        let mut event = fixture::event(20, code, Severity::Warning, "node-2", "refused");
        let (node, address) = match source.split_once(" at ") {
            Some((node, address)) => (Some(node), Some(address)),
            None if source.contains(':') => (None, Some(source)),
            None => (Some(source), None),
        };
        event.details = serde_json::json!({"sender": {"node_id": node, "address": address}});
        event
    };
    // it has merged into this cluster since
    for member in [
        "node-3 at 127.0.0.1:8083",
        "node-3",
        "localhost:8083",
        "127.0.0.1:8083",
    ] {
        scene.cluster.events.push_back(event(member));
        assert_eq!(codes(&scene), [], "{member}");
    }
    scene
        .cluster
        .events
        .push_back(event("node-9 at 10.0.0.9:8081"));
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::OtherCluster);
    let ask = "$ ringmaster doctor --endpoint localhost:8082,10.0.0.9:8081";
    assert_eq!(found[0].fix[1], ask);

    let mut unknown = fixture::healthy();
    unknown.cluster.events.push_back(event("node-9"));
    assert!(findings(&unknown)[0].fix[1].ends_with("bring it back first."));

    // the reporter has merged since
    let merged = fixture::event(
        10,
        EventCode::ClusterAdopted,
        Severity::Info,
        "node-2",
        "left",
    );
    scene.cluster.events.push_back(merged);
    assert_eq!(codes(&scene), []);
    scene.cluster.events.pop_back();

    // it merged, and was removed from the ring
    let code = EventCode::MemberJoined;
    let mut joined = fixture::event(10, code, Severity::Info, "node-1", "joined");
    joined.subject = Some(id("node-9"));
    joined.details = serde_json::json!({"address": "10.0.0.9:8081"});
    scene.cluster.events.push_back(joined);
    assert_eq!(codes(&scene), []);

    // a member at that address returned, and has left since
    let mut later = event("10.0.0.9:8081");
    later.time = before(8);
    scene.cluster.events.push_back(later);
    assert_eq!(codes(&scene), [Code::OtherCluster]);
    let code = EventCode::MemberReturned;
    let mut returned = fixture::event(5, code, Severity::Info, "node-1", "is back");
    returned.subject = Some(id("node-9"));
    scene.cluster.events.push_back(returned);
    assert_eq!(codes(&scene), []);
}

#[test]
fn split_brain_with_nodes_that_see_only_themselves() {
    let mut scene = fixture::healthy();
    for node in ["node-1", "node-2", "node-3"] {
        change_status(&mut scene, node, |s| {
            s.replication.alive_nodes = 1;
            s.replication.quorum_available = false;
            s.cluster.membership_digest = format!("of {}", s.node.id);
        });
    }
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::SplitBrain);
    assert_eq!(
        found[0].title,
        "Split brain: node-1, node-2 and node-3 each see only themselves"
    );
    assert_eq!(found[0].fix, ["$ ringmaster restart --clean"]);
    assert_eq!(found.len(), 1);
}

#[test]
fn a_seed_that_returned_a_moment_ago_is_no_finding() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        let gossip = s.gossip.as_mut().expect("gossip health");
        gossip.seeds_unreachable = vec!["localhost:8083".to_owned(), "127.0.0.1:8081".to_owned()];
    });
    assert_eq!(codes(&scene), []);
}
