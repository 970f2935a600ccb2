//! No proposal may reduce what the cluster serves.

use ringmaster_ops::{order::NodeOrder, progress::Job};
use ringmaster_shared::api::ring::Change;

use super::*;
use crate::tui::command::Command;

/// node-1 is cut off from the two others, which go on; this console reaches all three.
fn cut_off() -> crate::tui::app::App {
    let mut app = fixture::healthy();
    for other in ["node-2", "node-3"] {
        fixture::cut(&mut app.cluster, "node-1", other, 40);
        fixture::cut(&mut app.cluster, other, "node-1", 40);
    }
    change_status(&mut app, "node-1", |s| {
        s.replication.quorum_available = false;
        s.replication.alive_nodes = 1;
        s.cluster.membership_digest = "other".to_owned();
    });
    let members = app.cluster.members.as_mut().expect("members");
    let member = members.value.cluster_members.get_mut(&id("node-1"));
    member.expect("a member").status = MemberStatus::Dead;
    app
}

#[test]
fn a_cut_path_is_named_and_nothing_is_restarted() {
    let app = cut_off();
    let found = findings(&app);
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
    assert_eq!(cut.proposals(), []);
}

#[test]
fn a_clean_restart_is_proposed_only_while_no_node_serves() {
    let mut app = fixture::healthy();
    for node in ["node-1", "node-2"] {
        change_status(&mut app, node, |s| s.replication.alive_nodes = 1);
    }
    let split = &findings(&app)[0];
    assert_eq!((split.code, split.proposals()), (Code::SplitBrain, vec![]));
}

/// The others do not answer, so their missing replicas make every request late.
#[test]
fn the_last_node_is_never_drained() {
    let mut app = fixture::healthy();
    let slow = ringmaster_ops::cluster::Trouble::Slow {
        what: ringmaster_ops::cluster::Latency::Peers,
        ms: 900,
        others_ms: 2,
    };
    app.cluster.troubles.insert(id("node-1"), slow);
    let drains = |app: &crate::tui::app::App| {
        let found = findings(app);
        let mut all = found.iter().flat_map(Finding::proposals);
        all.any(|proposal| matches!(proposal, Command::Order(NodeOrder::Drain { .. }, _)))
    };
    assert!(drains(&app), "the others can take over");
    let take_status = |app: &mut crate::tui::app::App, node: &str| {
        let node = app.cluster.nodes.get_mut(&id(node)).expect("a node");
        node.status.take()
    };
    take_status(&mut app, "node-3");
    assert!(drains(&app), "node-2 can take over");
    change_status(&mut app, "node-2", |s| {
        s.cluster.cluster_id = "7777c1e0-2f43-4a52-9f7e-3c1de9c0a111".to_owned();
    });
    assert!(!drains(&app), "node-2 serves another cluster");
    take_status(&mut app, "node-2");
    assert!(!drains(&app));
}

/// In all states that the tests know.
#[test]
fn no_proposal_stops_a_cluster_that_serves() {
    for (name, app) in fixture::all() {
        let counts = app.cluster.partition_counts().unwrap_or_default();
        if counts.total == 0 || counts.unavailable > 0 {
            continue;
        }
        for proposal in findings(&app).iter().flat_map(Finding::proposals) {
            let stops = matches!(
                &proposal,
                Command::Restart(Job::Begin(
                    ringmaster_ops::progress::ProcedureKind::CleanRestart
                )) | Command::Change(Change::Leave { .. })
            );
            assert!(!stops, "{name}: {proposal:?}");
        }
    }
}

#[test]
fn an_interrupted_upgrade_names_what_is_left() {
    let mut app = fixture::healthy();
    upgrade(&mut app, "node-1");
    for node in ["node-2", "node-3"] {
        change_status(&mut app, node, |s| s.node.program_replaced = true);
    }
    let found = findings(&app);
    let left = "An upgrade is unfinished: node-2 and node-3 still run the old program";
    assert_eq!(found[0].title, left);
    assert_eq!(found[0].proposals(), [Command::Restart(Job::Upgrade)]);
}
