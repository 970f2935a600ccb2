//! Findings about a lost quorum.

use super::*;

#[test]
fn lost_quorum_comes_first() {
    let found = findings(&fixture::two_dead());
    let codes: Vec<_> = found.iter().map(|f| f.code).collect();
    assert_eq!(codes, [Code::QuorumLost], "one cause is one finding");
    assert_eq!(found[0].title, "No quorum: no key can be read or written");
    assert!(found[0].explanation.contains("256 of 256 partitions"));
    let brief = "Start one of the two on its machine, and every key works again:";
    assert_eq!(found[0].brief, [brief]);
    let seen = &found[0].evidence;
    assert!(
        seen[0].starts_with("node-2 is dead, for 14 s: marked dead after no answer"),
        "{seen:?}"
    );
    let fix = found[0].fix.iter();
    let starts = fix.filter(|line| line.starts_with("$ ringd")).count();
    assert_eq!(
        (starts, found[0].commands().len()),
        (2, 1),
        "copied one by one"
    );
}

#[test]
fn a_node_that_sees_only_itself_does_not_prove_an_outage() {
    let scene = fixture::connected_to_standby();
    assert_eq!(codes(&scene), [Code::ConsoleSeesOne, Code::NodeStandby]);
    let found = findings(&scene);
    assert_eq!(
        found[0].title,
        "This console is connected to node-1, which is in standby"
    );
    assert_eq!(
        found[0].fix[1],
        "$ ringmaster --endpoint localhost:8082,localhost:8083"
    );
    assert_eq!(found[0].evidence[1], "node-2 has not answered this console");
    // the viewer is starting; node-2 serves, but delivers no feed
    let mut scene = fixture::connected_to_standby();
    let healthy = fixture::healthy().cluster.nodes[&id("node-2")].clone();
    scene.cluster.nodes.insert(id("node-2"), healthy);
    let dead = fixture::one_dead().cluster.nodes[&id("node-3")].clone();
    scene.cluster.nodes.insert(id("node-3"), dead);
    let status = &mut scene.cluster.status.as_mut().expect("a status").value;
    status.node.lifecycle = Lifecycle::Joining;
    add_event(&mut scene, EventCode::RingChangeStalled);
    let found = findings(&scene);
    assert_eq!(
        found[0].title,
        "This console is connected to node-1, which is still starting"
    );
    assert_eq!(found[0].evidence[1], "node-2 is serving");
    assert_eq!(
        found[0].evidence[2],
        "node-3 does not answer this console: connection refused"
    );
    assert!(
        !found.iter().any(|f| f.code == Code::QuorumLost),
        "{found:?}"
    );
}

#[test]
fn an_outage_keeps_its_start_when_a_missing_member_changes_its_state() {
    let mut scene = fixture::two_dead();
    let since = fixture::utc() - std::time::Duration::from_secs(3000);
    let status = &mut scene.cluster.status.as_mut().expect("connected").value;
    status.cluster.problems = vec![Problem {
        code: "QUORUM_LOST".to_owned(),
        severity: Severity::Error,
        subject: None,
        message: String::new(),
        since,
    }];
    assert_eq!(findings(&scene)[0].since, Some(since));
}
