//! Nodes that are unstable or crash, refused requests, and replicas in one zone.

use super::*;

#[test]
fn an_unstable_node_is_paused_or_out_of_reach() {
    let mut scene = fixture::healthy();
    let unstable = Trouble::Unstable { times: 14 };
    scene.cluster.troubles.insert(id("node-2"), unstable);
    let mut first_step = |rtts: [Option<u64>; 20]| {
        let node = scene.cluster.nodes.get_mut(&id("node-2")).expect("a node");
        node.rtts = rtts.into();
        let found = findings(&scene);
        assert_eq!(found.len(), 1, "{found:?}");
        found[0].fix[0].clone()
    };
    let is_blocked = |step: &str| step.starts_with("Open localhost:8082 for UDP and TCP");
    assert!(is_blocked(&first_step([Some(1); 20])));
    let mut rtts = [Some(1); 20];
    rtts[10..].fill(None);
    assert!(
        is_blocked(&first_step(rtts)),
        "out of reach for this console, too"
    );
    // a pause in the last minute
    for pause in [Some(880), None] {
        let mut rtts = [Some(1); 20];
        rtts[3] = pause;
        assert_eq!(first_step(rtts), "On the machine of node-2:");
    }
}

#[test]
fn crashes_are_reported_but_not_restarts() {
    let mut scene = fixture::healthy();
    let mut restart = |seconds_ago, was: &str| {
        let code = EventCode::MemberRestarted;
        let mut event = fixture::event(seconds_ago, code, Severity::Info, "node-1", "");
        event.subject = Some(id("node-2"));
        event.details = serde_json::json!({ "was": was });
        scene.cluster.events.push_back(event);
        codes(&scene)
    };
    for (seconds_ago, was) in [
        (900, "dead"),
        (300, "stopped"),
        (200, "alive"),
        (100, "dead"),
    ] {
        assert_eq!(restart(seconds_ago, was), []);
    }
    assert_eq!(restart(20, "suspected"), [Code::NodeCrashes]);
    let log = |scene: &Scene| findings(scene)[0].fix[1].clone();
    assert_eq!(log(&scene), "Read the end of its log.");
    let node = scene.cluster.nodes.get_mut(&id("node-2")).expect("a node");
    node.status.as_mut().expect("answered").value.node.unit = Some("ringd@2.service".into());
    assert_eq!(log(&scene), "$ journalctl -u ringd@2.service -n 100");
    for event in &mut scene.cluster.events {
        event.subject = event.subject.take().map(|_| id("has-left"));
    }
    assert_eq!(codes(&scene), []);
}

#[test]
fn a_zone_with_most_replicas_of_a_partition_is_reported() {
    let mut scene = fixture::healthy();
    scene.cluster = fixture::cluster(6);
    assert_eq!(findings(&scene), []);
    let ring = scene.cluster.topology.as_mut().expect("a ring");
    // node-1 and node-4 are in one zone
    ring.table[7] = vec![0, 3, 1];
    let found = findings(&scene);
    assert_eq!(
        (found[0].code, found[0].severity, found.len()),
        (Code::ZoneLossStops, Severity::Warning, 1)
    );
    assert_eq!(found[0].title, "The loss of zone a would stop 1 partition");
    assert!(found[0].fix[1].contains("plan rebalance"));

    // two zones are never enough for three replicas
    let ring = scene.cluster.topology.as_mut().expect("a ring");
    for member in &mut ring.members {
        member.zone = member.zone.replace('c', "b");
    }
    let found = findings(&scene);
    assert_eq!(found[0].severity, Severity::Info);
    assert!(found[0].fix[0].contains("1 more zone"), "{found:?}");
}
