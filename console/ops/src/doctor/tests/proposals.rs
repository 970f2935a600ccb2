//! No proposal may reduce what the cluster serves.

use ringmaster_shared::api::health::PathFault;

use super::*;

/// node-1 is cut off from the two others, which go on; this console reaches all three.
fn cut_off() -> Scene {
    let mut scene = fixture::healthy();
    for other in ["node-2", "node-3"] {
        fixture::cut(&mut scene.cluster, "node-1", other, 40);
        fixture::cut(&mut scene.cluster, other, "node-1", 40);
    }
    change_status(&mut scene, "node-1", |s| {
        s.replication.quorum_available = false;
        s.replication.alive_nodes = 1;
        s.cluster.membership_digest = "other".to_owned();
    });
    let members = scene.cluster.members.as_mut().expect("members");
    let member = members.value.cluster_members.get_mut(&id("node-1"));
    member.expect("a member").status = MemberStatus::Dead;
    scene
}

#[test]
fn a_cut_path_is_named_and_nothing_is_restarted() {
    let scene = cut_off();
    let found = findings(&scene);
    let [cut] = &found[..] else {
        panic!("one cause is one finding: {found:#?}");
    };
    assert_eq!((cut.code, cut.severity), (Code::PathCut, Severity::Error));
    assert_eq!(cut.title, "node-1 is cut off from node-2 and node-3");
    assert!(
        cut.explanation.contains("through node-1 are refused"),
        "{cut:?}"
    );
    assert!(
        cut.evidence[0].contains("localhost:8082 over TCP and UDP"),
        "{cut:?}"
    );
    assert_eq!(cut.operations().next(), None);
}

#[test]
fn the_advice_for_a_path_follows_its_cause() {
    for (cause, code, command) in [
        (PathFault::Tls, Code::HandshakeRefused, "openssl x509"),
        (
            PathFault::LargeMessages,
            Code::LargeMessagesLost,
            "tracepath",
        ),
        (PathFault::Name, Code::PathCut, "getent hosts"),
        (PathFault::Refused, Code::PathCut, "ss -ltn"),
        (PathFault::Intermittent, Code::PathCut, "ping"),
        (PathFault::Blocked, Code::PathCut, "curl"),
    ] {
        let mut scene = fixture::healthy();
        for node in ["node-1", "node-2"] {
            fixture::cut(&mut scene.cluster, node, "node-3", 40);
            change_status(&mut scene, node, |s| {
                s.gossip.as_mut().expect("gossip").unreached[0].cause = Some(cause);
            });
        }
        let found = findings(&scene);
        let [path] = &found[..] else {
            panic!("one cause is one finding: {found:#?}");
        };
        assert_eq!(path.code, code);
        assert!(path.title.contains("node-3"), "{path:?}");
        assert!(path.commands()[0].starts_with(command), "{path:?}");
    }
}

/// The cause is not known in the first seconds, but the replica is missing already.
#[test]
fn a_path_that_has_just_failed_is_not_healthy() {
    let mut scene = fixture::healthy();
    fixture::cut(&mut scene.cluster, "node-1", "node-3", 0);
    assert_eq!(findings(&scene), [], "a suspicion of a moment");
    change_status(&mut scene, "node-1", |s| {
        s.gossip.as_mut().expect("gossip").unreached[0].cause = Some(PathFault::Silent);
    });
    let found = findings(&scene);
    assert_eq!(
        (found[0].code, found[0].severity),
        (Code::PathCut, Severity::Warning)
    );
}

#[test]
fn a_clean_restart_is_proposed_only_while_no_node_serves() {
    let mut scene = fixture::healthy();
    for node in ["node-1", "node-2"] {
        change_status(&mut scene, node, |s| s.replication.alive_nodes = 1);
    }
    let split = &findings(&scene)[0];
    assert_eq!(
        (split.code, split.operations().next()),
        (Code::SplitBrain, None)
    );
}

/// The others do not answer, so their missing replicas make every request late.
#[test]
fn the_last_node_is_never_drained() {
    let mut scene = fixture::healthy();
    let slow = Trouble::Slow {
        what: Latency::Peers,
        ms: 900,
        others_ms: 2,
    };
    scene.cluster.troubles.insert(id("node-1"), slow);
    let drains = |scene: &Scene| {
        let found = findings(scene);
        let mut all = found.iter().flat_map(|f| f.operations());
        all.any(|operation| matches!(operation, Operation::Drain(_)))
    };
    assert!(drains(&scene), "the others can take over");
    let take_status = |scene: &mut Scene, node: &str| {
        let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
        node.status.take()
    };
    take_status(&mut scene, "node-3");
    assert!(drains(&scene), "node-2 can take over");
    change_status(&mut scene, "node-2", |s| {
        s.cluster.cluster_id = "7777c1e0-2f43-4a52-9f7e-3c1de9c0a111".to_owned();
    });
    assert!(!drains(&scene), "node-2 serves another cluster");
    take_status(&mut scene, "node-2");
    assert!(!drains(&scene));
}

#[test]
fn a_new_binary_is_a_note_until_a_node_runs_it() {
    let mut scene = fixture::healthy();
    for node in ["node-1", "node-2", "node-3"] {
        change_status(&mut scene, node, |s| s.node.program_replaced = true);
        let found = &findings(&scene)[0];
        assert!(
            found.title.starts_with("A new binary is installed"),
            "{found:?}"
        );
        assert_eq!(found.severity, Severity::Info);
    }
}

#[test]
fn an_interrupted_upgrade_names_what_is_left() {
    let mut scene = fixture::healthy();
    upgrade(&mut scene, "node-1");
    for node in ["node-2", "node-3"] {
        change_status(&mut scene, node, |s| s.node.program_replaced = true);
    }
    let found = findings(&scene);
    let left = "An upgrade is unfinished: node-2 and node-3 still run the old binary";
    assert_eq!(found[0].title, left);
    let operations: Vec<_> = found[0].operations().collect();
    assert_eq!(operations, [&Operation::RestartOutdated]);
}

#[test]
fn only_a_node_that_an_operator_drained_is_resumed() {
    for (why, is_resumed) in [
        (WaitingCause::Other, true),
        (WaitingCause::NoMember, false),
        (WaitingCause::Left, false),
    ] {
        let mut scene = fixture::healthy();
        change_status(&mut scene, "node-2", |s| {
            s.node.lifecycle = Lifecycle::Draining;
            s.node.waiting_for = Some("something".to_owned());
            s.node.waiting_cause = Some(why);
        });
        let found = findings(&scene);
        let mut all = found.iter().flat_map(|f| f.operations());
        assert_eq!(
            all.any(|operation| matches!(operation, Operation::Resume(_))),
            is_resumed,
            "{why:?}"
        );
    }
}

#[test]
fn a_standby_is_not_ended_while_a_restart_holds_the_node() {
    let start = Operation::Start(vec![id("node-3")]);
    let mut scene = fixture::clean_restart();
    let unmet = start.unmet(&scene.cluster).map(|unmet| unmet.need);
    assert_eq!(unmet, Some(crate::doctor::needs::Need::NoOtherRestart));
    for node in ["node-1", "node-2", "node-3"] {
        change_status(&mut scene, node, |s| s.node.procedure = None);
    }
    assert_eq!(start.unmet(&scene.cluster), None);
}

#[test]
fn a_stopped_member_that_the_console_cannot_ask_may_be_in_standby() {
    use crate::cluster::FailureCause::{Other, Timeout};
    for (cause, is_checked) in [(Other, false), (Timeout, true)] {
        let mut scene = fixture::one_dead();
        let members = scene.cluster.members.as_mut().expect("members");
        let member = members.value.cluster_members.get_mut(&id("node-3"));
        member.expect("a member").status = MemberStatus::Stopped;
        let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
        node.error.as_mut().expect("it is silent").cause = cause;
        let found = findings(&scene);
        let stopped = found.iter().find(|f| f.code == Code::MemberStopped);
        let commands = stopped.expect("found").commands();
        assert_eq!(commands[0].starts_with("ps "), is_checked, "{commands:?}");
    }
}

#[test]
fn a_command_for_another_address_has_the_needs_of_the_node_there() {
    let mut scene = fixture::healthy();
    let at = fixture::address(2);
    let restart = Operation::At(at.clone(), Box::new(Operation::Restart(id("unlisted"))));
    assert_eq!(restart.unmet(&scene.cluster), None);
    scene
        .cluster
        .refused_restarts
        .insert(at, "a typo".to_owned());
    let why = restart.unmet(&scene.cluster).map(|unmet| unmet.why);
    assert_eq!(why.as_deref(), Some("a typo"));
}

#[test]
fn a_member_is_not_removed_while_the_others_consider_it_alive() {
    let remove = Operation::Remove(id("node-3"));
    let unmet = |scene: Scene| remove.unmet(&scene.cluster).map(|unmet| unmet.need);
    assert_eq!(
        unmet(fixture::healthy()),
        Some(crate::doctor::needs::Need::NotConsideredAlive)
    );
    assert_eq!(unmet(fixture::one_dead()), None);
}

#[test]
fn only_a_node_that_does_not_merge_is_given_a_seed() {
    for (cause, gets_seed) in [(WaitingCause::Seed, true), (WaitingCause::Merging, false)] {
        let mut scene = fixture::one_dead();
        let mut own = scene.cluster.status.clone().expect("a status");
        own.value.node.id = id("node-3");
        own.value.node.address = "moved:1".to_owned();
        own.value.node.lifecycle = Lifecycle::Joining;
        own.value.node.waiting_for = Some("something".to_owned());
        own.value.node.waiting_cause = Some(cause);
        own.value.replication.total_nodes = 1;
        own.value.cluster.cluster_id.clear();
        let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
        (node.status, node.error, node.died_ms) = (Some(own), None, None);
        let found = findings(&scene);
        let joining = found.iter().find(|f| f.code == Code::NodeWontJoin);
        let mut steps = joining.expect("found").operations();
        let is_seed =
            |step: &Operation| matches!(step, Operation::Seed { at, .. } if at == "moved:1");
        assert_eq!(steps.any(is_seed), gets_seed, "{found:#?}");
    }
}
