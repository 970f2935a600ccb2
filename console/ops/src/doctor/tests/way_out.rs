//! What to do if a member will not come back.

use super::*;
use crate::doctor::check::describe;

/// The steps from the last resort on.
fn way_out(scene: &Scene, code: Code) -> Vec<String> {
    let found = findings(scene).into_iter().find(|f| f.code == code);
    let found = found.expect("a finding");
    found.fix[found.proposed().count()..].to_vec()
}

fn kill(scene: &mut Scene, node: &str) {
    status_of(scene, node, MemberStatus::Dead);
    let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
    node.error = Some(crate::fixture::node_error("connection refused", 0));
}

#[test]
fn one_of_three_is_replaced_and_the_cost_of_removing_it_is_named() {
    assert_eq!(
        way_out(&fixture::one_dead(), Code::MemberDead),
        [
            "If it will not come back, replace it. Start a new node:",
            "$ ringd --node-id=node-4 --port=<a free port> --data-dir=<an empty directory> \
             --zone=c --join=manual --seed-node=localhost:8081",
            "Then give it the partitions of node-3 (shows the plan; --yes applies it):",
            "$ ringmaster replace node-3 node-4",
            "Or remove node-3. Each key then has only 2 of 3 copies, and one more failure stops \
             reads and writes:",
            "$ ringmaster remove node-3",
        ]
    );
    let of_five = way_out(&fixture::five_one_dead(), Code::MemberDead);
    assert!(of_five[4].contains("take over"), "{of_five:?}");
    let with_candidate = way_out(&fixture::candidate(), Code::MemberDead);
    assert_eq!(with_candidate[1], "$ ringmaster replace node-3 node-4");
}

#[test]
fn the_way_out_is_never_proposed() {
    let dead = &findings(&fixture::one_dead())[0];
    assert_eq!(dead.operations().next(), None);
    assert!(!describe(dead).contains("ringmaster"), "{}", describe(dead));
}

#[test]
fn a_new_node_gets_the_settings_of_the_lost_one_but_not_its_identity() {
    let mut scene = fixture::one_dead();
    change_status(&mut scene, "node-3", |s| {
        let flags = [
            "--config=/c",
            "--node-id=node-3",
            "--data-dir=/my data",
            "--bind=10.0.0.3",
        ];
        s.node.start_flags = flags.map(str::to_owned).into();
    });
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let member = members.cluster_members.get_mut(&id("node-3"));
    member.expect("a member").address = "10.0.0.3:7000".to_owned();
    assert_eq!(
        way_out(&scene, Code::MemberDead)[1],
        "$ ringd --node-id=node-4 --port=7000 --bind=<its address> --data-dir=<an empty directory> \
         --config=<its own config file> --join=manual --seed-node=localhost:8081"
    );
}

#[test]
fn a_service_with_tls_gets_a_new_machine_from_init() {
    let mut scene = fixture::one_dead();
    change_status(&mut scene, "node-3", |s| {
        s.node.unit = Some("ringd.service".to_owned());
    });
    assert!(way_out(&scene, Code::MemberDead)[1].starts_with("$ ringd "));
    change_status(&mut scene, "node-1", |s| {
        s.access.get_or_insert_default().tls = true;
    });
    let steps = way_out(&scene, Code::MemberDead);
    assert!(
        steps[1].contains("`ringmaster init node-3=<address>`"),
        "{steps:?}"
    );
    assert!(
        steps[3].starts_with("$ ringmaster remove node-3"),
        "{steps:?}"
    );

    // without systemd, the place of the config file shows it
    change_status(&mut scene, "node-3", |s| s.node.unit = None);
    change_status(&mut scene, "node-1", |s| {
        s.node.config_file.get_or_insert_default().path = "/etc/ringd/ringd.toml".to_owned();
    });
    assert_eq!(way_out(&scene, Code::MemberDead), steps);
}

#[test]
fn without_a_quorum_no_ring_change_is_suggested() {
    let of = |nodes: usize, dead: &[&str]| {
        let mut scene = fixture::scene(fixture::healthy().link, fixture::cluster(nodes));
        for node in dead {
            kill(&mut scene, node);
        }
        let steps = way_out(&scene, Code::QuorumLost).join("\n");
        assert!(!steps.contains("$ ringmaster"), "{steps}");
        steps
    };
    assert!(of(2, &["node-2"]).contains("$ ringd --node-id=node-2 --port=<"));
    assert!(of(3, &["node-2", "node-3"]).contains("Most nodes lost"));
    let of_five = of(5, &["node-2", "node-3"]);
    assert_eq!(
        of_five.matches("<an empty directory>").count(),
        2,
        "{of_five}"
    );
}

#[test]
fn every_finding_that_waits_for_a_member_ends_with_it() {
    let mut scene = fixture::healthy();
    kill(&mut scene, "node-3");
    status_of(&mut scene, "node-3", MemberStatus::Stopped);
    change_status(&mut scene, "node-2", |s| {
        s.storage.read_only = true;
        s.storage.hints_owed.insert(id("node-3"), 4_200);
        s.storage.dirty_partitions.insert(id("node-3"), 41);
        s.storage.tombstones_wait_for = vec![id("node-3")];
    });
    add_event(&mut scene, EventCode::TombstonesBlocked);
    for code in [
        Code::MemberStopped,
        Code::WriteQuorumLost,
        Code::HintsPilingUp,
        Code::PartitionsDirty,
        Code::TombstonesBlocked,
    ] {
        let steps = way_out(&scene, code);
        assert!(steps[0].starts_with("If it will not come back"), "{code}");
        assert_eq!(steps[5..], ["$ ringmaster remove node-3"], "{code}");
    }
}

#[test]
fn a_node_that_is_on_its_way_out_is_not_removed_again() {
    let mut scene = fixture::one_dead();
    fixture::changes::begin(
        &mut scene.cluster,
        ChangeKind::Leave,
        "node-3",
        Step::Filling,
    );
    let steps = way_out(&scene, Code::MemberDead);
    assert!(
        steps.len() == 1 && steps[0].contains("let the ring change finish"),
        "{steps:?}"
    );
}
