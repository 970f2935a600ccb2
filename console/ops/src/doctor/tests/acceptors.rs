//! Voters that lost their acceptor state.

use super::*;

#[test]
fn lost_acceptor_state_is_an_error_once_too_few_voters_are_left() {
    let mut scene = fixture::healthy();
    lose_acceptor_state(&mut scene, &["node-2"]);
    let found = findings(&scene);
    assert_eq!(found[0].severity, Severity::Warning);
    assert_eq!(found[0].since, Some(before(40)));
    assert!(!found[0].fix.iter().any(|line| line.contains("refill")));
    lose_acceptor_state(&mut scene, &["node-3"]);
    let found = findings(&scene);
    assert_eq!(found[0].severity, Severity::Error);
    assert!(found[0].title.contains("node-2 and node-3"), "{found:?}");
    let order = "$ ringmaster refill --accept-loss";
    assert!(found[0].fix.iter().any(|line| line == order), "{found:?}");
}

#[test]
fn voters_that_are_down_do_not_count_for_the_majority() {
    // of three voters one is dead and one lost its acceptor state: no majority is left
    let mut scene = fixture::one_dead();
    lose_acceptor_state(&mut scene, &["node-2"]);
    let found = acceptor_finding(&scene);
    assert_eq!(found.severity, Severity::Error, "{found:?}");
    let start = found.fix.iter().position(|f| f.contains("node-id=node-3"));
    let again = "$ ringmaster refill node-2 --accept-loss";
    let again = found.fix.iter().position(|f| f == again);
    assert!(start.is_some() && start < again, "{found:?}");
    // a member that lost its data but kept its acceptor state votes
    let mut scene = fixture::healthy();
    lose_acceptor_state(&mut scene, &["node-2"]);
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let third = members.cluster_members.get_mut(&id("node-3"));
    third.expect("a member").lifecycle = Lifecycle::Recovering;
    assert_eq!(acceptor_finding(&scene).severity, Severity::Warning);
}

#[test]
fn members_that_are_not_voters_do_not_count() {
    let mut scene = fixture::healthy();
    scene.cluster = fixture::cluster(9);
    let ring = scene.cluster.topology.clone().expect("a ring");
    let voters = ring.voters();
    let names: Vec<&str> = voters.iter().map(NodeId::as_str).collect();
    let all = ring.members.iter().map(|m| m.id.as_str());
    let others: Vec<&str> = all.filter(|id| !names.contains(id)).collect();
    assert_eq!((names.len(), others.len()), (7, 2));
    // three of seven voters, and two other members: four voters are left, a majority
    let lost = [&names[..3], &others].concat();
    lose_acceptor_state(&mut scene, &lost);
    assert_eq!(acceptor_finding(&scene).severity, Severity::Warning);
    lose_acceptor_state(&mut scene, &names[3..4]);
    let found = acceptor_finding(&scene);
    assert_eq!(found.severity, Severity::Error);
    let blocked = scene.cluster.blocked_members();
    assert_eq!(blocked.len(), 4);
    let again = blocked[0].node_id.as_str();
    assert!(
        names[..4].contains(&again),
        "only a voter can vote again: {again}"
    );
}

#[test]
fn replicas_that_wait_for_each_other_are_one_finding_with_one_command() {
    let mut scene = fixture::healthy();
    for node in ["node-1", "node-2"] {
        change_status(&mut scene, node, |s| {
            s.node.lifecycle = Lifecycle::Recovering;
        });
        let members = scene.cluster.members.as_mut().expect("known");
        let member = members.value.cluster_members.get_mut(&id(node));
        member.expect("a member").lifecycle = Lifecycle::Recovering;
        let blocked = EventCode::RefillBlocked;
        let event = fixture::event(10, blocked, Severity::Error, node, "both lost their data");
        scene.cluster.events.push_back(event);
    }
    let is_blocked = |finding: &Printed| finding.code == Code::RefillBlocked;
    assert!(
        !findings(&scene).iter().any(is_blocked),
        "the loss is accepted"
    );
    report_problem(&mut scene, &["node-1", "node-2"], "REFILL_BLOCKED");
    lose_acceptor_state(&mut scene, &["node-1", "node-2"]);
    let found = findings(&scene);
    let [one] = &found[..] else {
        panic!("one finding: {found:?}");
    };
    assert_eq!(
        one.title,
        "node-1 and node-2 lost their data; recovery needs your decision"
    );
    assert!(one.explanation.contains("Until then reads and writes"));
    let commands = one.fix.iter().filter(|line| line.starts_with("$ "));
    assert_eq!(commands.count(), 1, "{:?}", one.fix);

    let command = "$ ringmaster refill --accept-loss";
    assert!(one.fix[1].starts_with("If their data is gone") && one.fix[2] == command);
    for (node, seconds_ago, first) in [("node-2", 60, "node-2"), ("node-1", 30, "node-1")] {
        change_status(&mut scene, node, |s| {
            let last_write = Some(before(seconds_ago));
            s.storage.fallback =
                Some(ringmaster_shared::api::health::FallbackStatus { last_write });
        });
        assert_eq!(scene.cluster.blocked_members()[0].node_id, id(first));
        assert_eq!(findings(&scene)[0].fix[1..], [command]);
    }
}
