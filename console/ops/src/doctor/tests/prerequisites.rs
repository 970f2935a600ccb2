//! The steps that a remedy needs come first, and no command is proposed that would be refused.

use ringmaster_shared::api::health::{ConfigFileStatus, PathFault};
use strum::IntoEnumIterator;

use super::*;
use crate::doctor::needs::{Need, OperationKind, Request};

const UPGRADE: &str = "ringmaster restart --rolling --outdated";

fn with_new_binary(mut scene: Scene) -> Scene {
    change_status(&mut scene, "node-1", |own| own.node.program_replaced = true);
    scene
}

fn with_lifecycle(lifecycle: Lifecycle) -> Scene {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |own| own.node.lifecycle = lifecycle);
    scene
}

fn commands_of(scene: &Scene, code: Code) -> Vec<String> {
    let found = findings(scene)
        .into_iter()
        .find(|finding| finding.code == code);
    let commands = found.expect("the finding").commands().into_iter();
    commands
        .map(|line| line.trim_end_matches(AT_FIRST_NODE).to_owned())
        .collect()
}

#[test]
fn an_upgrade_begins_with_the_step_that_it_needs() {
    let mut broken = fixture::healthy();
    broken
        .cluster
        .refused_restarts
        .insert(fixture::address(0), "node-1 keeps running".to_owned());
    let cases = vec![
        (fixture::healthy(), Some(UPGRADE)),
        (fixture::one_dead(), Some("ringd --node-id=node-3")),
        (
            with_lifecycle(Lifecycle::Draining),
            Some("ringmaster resume node-2"),
        ),
        (
            with_lifecycle(Lifecycle::Standby),
            Some("ringmaster start node-2"),
        ),
        (with_lifecycle(Lifecycle::Recovering), None),
        (
            fixture::changes::two_clusters(),
            Some("ringmaster adopt --endpoints localhost:8089"),
        ),
        (
            fixture::scene(fixture::healthy().link, fixture::cluster(2)),
            Some("ringmaster restart node-1"),
        ),
        (broken, None),
    ];
    for (scene, expected) in cases {
        let commands = commands_of(&with_new_binary(scene), Code::UpgradeUnfinished);
        let first = commands.first();
        assert_eq!(first.is_some(), expected.is_some(), "{commands:?}");
        assert!(
            first
                .zip(expected)
                .is_none_or(|(is, expected)| is.starts_with(expected)),
            "{commands:?}"
        );
    }
}

#[test]
fn a_refusal_names_the_whole_command_that_ends_it() {
    let scene = with_lifecycle(Lifecycle::Draining);
    let request = Request::new(
        OperationKind::CleanRestart,
        scene.cluster.ring_members().cloned(),
    );
    let why = request
        .check(&scene.cluster)
        .expect_err("node-2 is drained");
    assert!(
        why.ends_with("first run `ringmaster resume node-2`"),
        "{why}"
    );
}

#[test]
fn a_node_of_another_cluster_moves_to_its_new_port_before_it_merges() {
    let mut scene = fixture::changes::two_clusters();
    let file = ConfigFileStatus {
        changed: vec!["port".to_owned()],
        ..ConfigFileStatus::default()
    };
    change_status(&mut scene, "node-9", |own| {
        own.node.config_file = Some(Box::new(file));
    });
    let restart = "ringmaster restart node-9 --endpoint localhost:8089";
    assert_eq!(commands_of(&scene, Code::SplitBrain), [restart]);

    change_status(&mut scene, "node-9", |own| {
        (own.replication.alive_nodes, own.replication.total_nodes) = (2, 3);
    });
    let split = &findings(&scene)[0];
    assert_eq!(split.commands(), [""; 0]);
    assert!(split.fix.iter().any(|step| step.contains("old port back")));
}

#[test]
fn no_order_moves_a_node_away_from_the_port_that_is_forwarded_to_the_console() {
    use Lifecycle::Serving;
    use OperationKind::{Restart, Standby, Start};
    for (kind, lifecycle, changed, is_refused) in [
        (Restart, Serving, "port", true),
        (Standby, Serving, "port", true),
        (Start, Lifecycle::Standby, "port", true),
        // it only renews the hold
        (Standby, Lifecycle::Standby, "port", false),
        (Restart, Serving, "bind", false),
    ] {
        let mut scene = with_lifecycle(lifecycle);
        let file = ConfigFileStatus {
            changed: vec![changed.to_owned()],
            ..ConfigFileStatus::default()
        };
        change_status(&mut scene, "node-2", |own| {
            own.node.config_file = Some(Box::new(file));
        });
        let request = Request::new(kind, [id("node-2")]);
        assert_eq!(
            request.check(&scene.cluster),
            Ok(()),
            "it reaches the new address"
        );
        let moves = &mut scene.cluster.unreached_moves;
        moves.insert(fixture::address(1), "inner:8082".to_owned());
        let checked = request.check(&scene.cluster);
        assert_eq!(checked.is_err(), is_refused, "{kind:?}: {checked:?}");
    }
}

#[test]
fn a_merge_keeps_the_cluster_that_has_keys() {
    let mut scene = fixture::changes::two_clusters();
    let kept = |scene: &Scene| {
        scene
            .cluster
            .proposed_merge(scene.now_ms)
            .expect("a merge")
            .into
    };
    assert_eq!(kept(&scene).len(), 3);
    for node in ["node-1", "node-2", "node-3"] {
        change_status(&mut scene, node, |own| {
            (own.storage.key_count, own.storage.tombstones) = (0, 1);
        });
    }
    assert_eq!(kept(&scene).len(), 3, "a lock has just been released");
    for node in ["node-1", "node-2", "node-3"] {
        change_status(&mut scene, node, |own| own.storage.tombstones = 0);
    }
    assert_eq!(kept(&scene), ["localhost:8089"]);
    change_status(&mut scene, "node-9", |own| {
        own.replication.quorum_available = false;
    });
    assert_eq!(kept(&scene).len(), 3, "the other could not take the data");
}

#[test]
fn a_member_that_runs_and_is_marked_dead_holds_up_a_restart() {
    let mut cluster = fixture::healthy().cluster;
    let restart = Request::new(OperationKind::CleanRestart, cluster.ring_members().cloned());
    let generation = cluster
        .own_status(&id("node-3"))
        .expect("it answers")
        .node
        .generation;
    let members = &mut cluster.members.as_mut().expect("members").value;
    let member = members
        .cluster_members
        .get_mut(&id("node-3"))
        .expect("a member");
    (member.status, member.generation) = (MemberStatus::Dead, generation);
    let refusal = restart.check(&cluster).expect_err("refused");
    assert!(refusal.contains("has marked node-3 dead"), "{refusal}");
}

#[test]
fn a_restart_is_not_continued_if_a_node_fails_its_test() {
    let mut scene = fixture::clean_restart();
    let commands = |scene: &Scene| commands_of(scene, Code::RestartUnderWay);
    assert_eq!(commands(&scene), ["ringmaster restart --finish"]);
    let refused = &mut scene.cluster.refused_restarts;
    refused.insert(fixture::address(0), "node-1 keeps running".to_owned());
    assert_eq!(commands(&scene), ["ringmaster restart --abort"]);
}

#[test]
fn a_restart_is_not_continued_through_a_tunnel_that_leads_to_one_of_its_nodes() {
    for (silent_endpoints, first) in [
        (0, "ringmaster restart --abort"),
        (1, "ringmaster restart --abort"),
        (2, "ringmaster restart --finish"),
    ] {
        let mut scene = fixture::clean_restart();
        scene.cluster.silent_endpoints = silent_endpoints;
        for (node, record) in &mut scene.cluster.nodes {
            record.answers_at.clear();
            if *node == id("node-1") {
                record.answers_at.push("forwarded:9000".to_owned());
            } else {
                record.status = None;
            }
        }
        let commands = commands_of(&scene, Code::RestartUnderWay);
        assert!(commands[0].starts_with(first), "{commands:?}");
    }
}

/// Otherwise its prerequisites would be a circle.
#[test]
fn no_operation_needs_what_it_achieves() {
    for kind in OperationKind::iter() {
        assert!(
            kind.achieves()
                .is_none_or(|need| !kind.needs().contains(&need)),
            "{kind:?}"
        );
    }
    let is_used = |need| {
        OperationKind::iter()
            .any(|kind| kind.needs().contains(&need) || kind.achieves() == Some(need))
    };
    assert_eq!(Need::iter().find(|need| !is_used(*need)), None);
}

#[test]
fn no_restart_is_proposed_over_a_path_that_has_only_just_failed() {
    let mut scene = with_new_binary(fixture::healthy());
    fixture::cut(&mut scene.cluster, "node-1", "node-3", 1);
    change_status(&mut scene, "node-1", |own| {
        own.gossip.as_mut().expect("it gossips").unreached[0].cause = Some(PathFault::Silent);
    });
    assert_eq!(commands_of(&scene, Code::UpgradeUnfinished), [UPGRADE]);
    scene.cluster.assume_failed_probes(fixture::NOW_MS);
    assert!(commands_of(&scene, Code::UpgradeUnfinished).is_empty());
}
