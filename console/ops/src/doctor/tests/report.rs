//! The report as text: one cause, its steps once, and then the rest.

use super::*;
use crate::doctor::{impact::impact, text};

fn report(scene: &Scene) -> Vec<String> {
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    let lines = text::report(impact(&scene.cluster, &found, scene.now_ms), &found);
    let short = lines
        .iter()
        .map(|line| line.trim_end_matches(AT_FIRST_NODE));
    short.map(str::to_owned).collect()
}

/// The lines before the first of the later sections.
fn beginning(scene: &Scene) -> Vec<String> {
    let mut lines = report(scene);
    let end = lines.iter().skip(2).position(String::is_empty);
    lines.truncate(end.expect("the details follow") + 2);
    lines
}

fn commands(scene: &Scene) -> Vec<String> {
    let lines = report(scene);
    let marked = lines
        .iter()
        .filter_map(|line| line.strip_prefix("  run   "));
    marked.map(str::to_owned).collect()
}

const START_THIRD: &str = "ringd --node-id=node-3 --port=8083 --data-dir=<its data dir> --zone=c --seed-node=localhost:8081";

#[test]
fn the_backlogs_of_a_dead_node_are_its_consequences() {
    let mut scene = fixture::one_dead();
    let alone = beginning(&scene);
    assert_eq!(
        alone,
        [
            "Every key can be read and written, but the cluster needs attention.",
            "",
            "WARNING  MEMBER_DEAD  node-3 is dead; quorum holds",
            "  do    On its machine, start it again with any seed:",
            &format!("  run   {START_THIRD}"),
        ]
    );
    change_status(&mut scene, "node-2", |s| {
        s.storage.hints_owed.insert(id("node-3"), 4_200);
        s.storage.dirty_partitions.insert(id("node-3"), 41);
        s.storage.tombstones_wait_for = vec![id("node-3")];
    });
    add_event(&mut scene, EventCode::TombstonesBlocked);
    assert_eq!(beginning(&scene), alone);
    let lines = report(&scene);
    assert_eq!(
        (&*lines[6], &*lines[10]),
        ("Consequences:", ""),
        "{lines:#?}"
    );
    let removals = lines.iter().filter(|line| line.ends_with("remove node-3"));
    assert_eq!(removals.count(), 1);
    for consequence in &findings(&scene)[1..] {
        assert_eq!(consequence.consequence_of, Some(Code::MemberDead));
        assert_eq!(consequence.commands(), [START_THIRD], "its fix is complete");
    }
}

#[test]
fn a_backlog_for_a_node_that_is_well_has_steps_of_its_own() {
    let mut scene = fixture::one_dead();
    change_status(&mut scene, "node-1", |s| {
        s.storage.hints_owed.insert(id("node-2"), 4_200);
    });
    assert!(findings(&scene).iter().all(|f| f.consequence_of.is_none()));
}

#[test]
fn a_command_that_has_to_wait_follows_the_step_that_it_needs() {
    let mut scene = fixture::one_dead();
    change_status(&mut scene, "node-2", |s| s.node.restart_missed = true);
    let finish = "ringmaster restart --rolling --outdated";
    assert_eq!(commands(&scene)[..2], [START_THIRD, finish]);
    assert!(!report(&scene).concat().contains("Another step"));
}

#[test]
fn a_loss_is_accepted_only_as_the_last_resort() {
    let mut voter_down = fixture::one_dead();
    lose_acceptor_state(&mut voter_down, &["node-2"]);
    let mut blocked = fixture::one_dead();
    add_event(&mut blocked, EventCode::RefillBlocked);
    report_problem(&mut blocked, &["node-2"], "REFILL_BLOCKED");
    for scene in [voter_down, blocked] {
        assert_eq!(commands(&scene), [START_THIRD]);
        let last = "  $     ringmaster refill node-2 --accept-loss".to_owned();
        assert!(report(&scene).contains(&last), "{:#?}", report(&scene));
    }
    let mut two_wiped = fixture::healthy();
    lose_acceptor_state(&mut two_wiped, &["node-2", "node-3"]);
    assert_eq!(commands(&two_wiped), [""; 0]);
    assert_eq!(
        commands(&fixture::candidate()),
        [START_THIRD, "ringmaster join node-4"]
    );
}

#[test]
fn one_command_for_two_machines_is_printed_once() {
    let mut scene = fixture::two_dead();
    for node in ["node-2", "node-3"] {
        change_status(&mut scene, node, |s| s.node.unit = Some("ringd".to_owned()));
    }
    assert_eq!(
        beginning(&scene),
        [
            "No key can be read or written: node-2 and node-3 are marked dead.",
            "",
            "ERROR  QUORUM_LOST  No quorum: no key can be read or written",
            "  do    On the machine of node-2:",
            "  run   systemctl start ringd",
            "  do    If it does not start, or a restart has failed, find the reason:",
            "  run   journalctl -u ringd -n 50",
            "  do    On the machine of node-3, do the same as on that of node-2.",
        ]
    );
}

#[test]
fn refused_writes_come_first_and_then_both_of_their_causes() {
    let lines = beginning(&fixture::changes::read_only_node());
    let first = "No key can be written: node-3 is marked dead, node-2 is read-only.";
    assert_eq!(lines[0], first);
    let codes = lines[2..].iter().filter(|line| !line.starts_with(' '));
    let codes: Vec<_> = codes.filter_map(|line| line.split("  ").nth(1)).collect();
    assert_eq!(codes, ["STORAGE_READ_ONLY", "MEMBER_DEAD"]);
}

#[test]
fn a_recovery_and_a_cut_path_have_consequences_too() {
    let consequence = |scene: &Scene, code| {
        let found = findings(scene).into_iter().find(|f| f.code == code);
        found.expect("the finding").consequence_of
    };
    let mut scene = fixture::healthy();
    for node in ["node-2", "node-3"] {
        let members = &mut scene.cluster.members.as_mut().expect("members").value;
        let member = members.cluster_members.get_mut(&id(node));
        member.expect("a member").lifecycle = Lifecycle::Recovering;
        change_status(&mut scene, node, |s| {
            s.node.lifecycle = Lifecycle::Recovering;
            s.storage.tombstones_wait_for = vec![id("node-3")];
        });
    }
    add_event(&mut scene, EventCode::TombstonesBlocked);
    assert_eq!(consequence(&scene, Code::NodeRecovering), None);
    assert_eq!(
        consequence(&scene, Code::QuorumLost),
        Some(Code::NodeRecovering)
    );
    assert!(consequence(&scene, Code::TombstonesBlocked).is_some());

    let mut scene = fixture::healthy();
    fixture::cut(&mut scene.cluster, "node-2", "node-3", 40);
    change_status(&mut scene, "node-3", |s| {
        s.gossip.as_mut().expect("gossip health").health_score = 5;
    });
    assert_eq!(consequence(&scene, Code::LocalHealth), Some(Code::PathCut));
}
