//! What Enter does on Overview, and what has to be typed afterwards.

use ringmaster_ops::cluster::side::{SideUsage, Traffic};
use ringmaster_shared::api::{health::ConfigFileStatus, procedure::CleanRestartStatus};

use super::*;
use crate::{
    ops_fixture as scenes,
    tui::{fixture::operator::Operator, message::Subcommand},
};

const OTHER: &str = "0f3e9a11-77aa-4bd2-8f10-aa20c1de0001";

fn operator(app: impl Into<App>) -> Operator {
    let mut app = app.into();
    app.read_only = false;
    Operator::new(app, (120, 36))
}

fn planned_merge(effects: &[Effect]) -> Option<&[String]> {
    effects.iter().find_map(|effect| match effect {
        Effect::PlanMerge(sides) => Some(&sides.losing[..]),
        _ => None,
    })
}

#[test]
fn the_operator_sees_each_side_and_chooses_the_one_that_stays() {
    let mut operator = operator(scenes::changes::two_clusters());
    operator.sees(&[
        "SPLIT BRAIN",
        "0f3e9a11",
        "– locks",
        "– req/s",
        "node-9 pushes its keys into",
    ]);
    let traffic = Traffic {
        requests_per_s: 61.0,
        clients: 3,
        is_partial: false,
    };
    let usage = SideUsage {
        keys: Some(1_204),
        locks: Some(2),
        traffic: Some(traffic),
    };
    update(
        &mut operator.app,
        Msg::Report(Report::SideUsage(OTHER.to_owned(), usage)),
    );
    operator.sees(&["1,204 keys, 2 locks", "61 req/s, 3 clients"]);
    assert_eq!(
        planned_merge(&operator.types("\n")),
        Some(&["localhost:8089".to_owned()][..])
    );
    let chosen = operator.types("→→\n");
    assert_eq!(planned_merge(&chosen).map(<[String]>::len), Some(3));
    operator.sees(&["node-1, node-2 and node-3 push their keys into 0f3e9a11"]);
    assert!(operator.copies().contains("--into localhost:8089"));
}

#[test]
fn enter_takes_the_step_before_a_merge_unless_that_would_be_refused() {
    let mut scene = scenes::changes::two_clusters();
    let node = scene.cluster.nodes.get_mut(&id("node-1")).expect("a node");
    let own = &mut node.status.as_mut().expect("it answers").value.node;
    own.config_file = Some(Box::new(ConfigFileStatus {
        changed: vec!["port".to_owned()],
        ..ConfigFileStatus::default()
    }));
    let address = own.address.clone();
    let mut operator = operator(scene);
    operator.types("→→");
    operator.sees(&["Enter restart node-1"]);
    let moves = &mut operator.app.cluster.unreached_moves;
    moves.insert(address, "inner:8082".to_owned());
    operator.sees(&["Not yet: node-1 has to restart", "Enter plan the merge"]);
}

#[test]
fn enter_cures_a_problem_unless_the_cursor_has_moved_to_a_node() {
    let mut drained = scenes::healthy();
    let node = drained
        .cluster
        .nodes
        .get_mut(&id("node-2"))
        .expect("a node");
    node.status
        .as_mut()
        .expect("it answers")
        .value
        .node
        .lifecycle = Lifecycle::Draining;
    let members = &mut drained.cluster.members.as_mut().expect("members").value;
    members
        .cluster_members
        .get_mut(&id("node-2"))
        .expect("a member")
        .lifecycle = Lifecycle::Draining;
    let mut operator = operator(drained);
    operator.sees(&["Press Enter to resume node-2."]);
    operator.sees_no("$ ringmaster");
    operator.types("\n");
    operator.sees(&["Resume node-2", "Press Enter to confirm."]);
    operator.types("\x1b↓\x1b");
    operator.sees(&["Press Enter to resume node-2."]);
    operator.types("↓\n");
    assert!(operator.app.screens.members.is_open && operator.app.confirm.is_none());
}

#[test]
fn a_command_for_another_machine_is_copied() {
    let mut operator = operator(scenes::one_dead());
    operator.sees(&["$ ringd --node-id=node-3", "Enter open"]);
    operator.types("\n");
    assert!(operator.app.screens.members.is_open);
}

#[test]
fn only_a_restart_that_fails_no_request_accepts_y() {
    let holding = |mut scene: scenes::Scene| {
        for status in scene
            .cluster
            .nodes
            .values_mut()
            .flat_map(|node| &mut node.status)
        {
            status.value.node.clean_restart = Some(CleanRestartStatus::default());
        }
        scene
    };
    let replacing = || {
        let mut scene = scenes::healthy();
        for status in scene
            .cluster
            .nodes
            .values_mut()
            .flat_map(|node| &mut node.status)
        {
            status.value.node.clean_restart = None;
        }
        scene
    };
    let (clean, split) = (":restart clean\n\n", scenes::changes::two_clusters);
    for (scene, keys, words, is_safe) in vec![
        (scenes::healthy(), ":restart node-2\n", "node-2", true),
        (scenes::one_dead(), ":restart node-2\n", "node-2", false),
        (split(), ":restart node-9\n", "node-9", false),
        (scenes::healthy(), ":standby node-2\n", "node-2", false),
        (
            scenes::healthy(),
            ":restart rolling\n\n",
            "rolling restart",
            true,
        ),
        (holding(scenes::healthy()), clean, "clean restart", true),
        (holding(scenes::one_dead()), "7↓\n\n", "clean restart", true),
        (replacing(), clean, "clean restart", false),
        (holding(split()), clean, "merge and restart", false),
    ] {
        let app = App::from(scene);
        for (typed, is_accepted) in [("y", is_safe), (words, true), ("", false)] {
            let mut operator = operator(app.clone());
            operator.types(keys);
            operator.sees(&[&format!("Type {} and", if is_safe { "y" } else { words })]);
            let effects = operator.types(&format!("{typed}\n"));
            let has_begun = effects
                .iter()
                .any(|effect| matches!(effect, Effect::Order(..) | Effect::Procedure(_)));
            assert_eq!(has_begun, is_accepted, "{typed:?} after {keys:?}");
        }
    }
}

#[test]
fn a_restore_shows_its_plan_and_its_result_in_the_dashboard() {
    let mut operator = operator(scenes::healthy());
    let applies = |effects: Vec<Effect>| {
        effects.contains(&Effect::Subcommand(Subcommand::of([
            "restore", "dir", "--yes",
        ])))
    };
    assert!(!applies(operator.types(":restore dir\n")));
    update(
        &mut operator.app,
        Msg::Printed("missing  \x1b[2J 7".to_owned()),
    );
    operator.sees(&["HEALTHY", "running", "missing  "]);
    operator.sees_no("\x1b");
    assert!(operator.types("\n\x1b").contains(&Effect::Interrupt));
    update(&mut operator.app, Msg::SubcommandEnded(Ok(true)));
    assert!(!applies(operator.types("\ny\n")));
    assert!(applies(operator.types("\x1b\nrestore\n")));
    update(&mut operator.app, Msg::SubcommandEnded(Ok(false)));
    operator.sees(&["failed"]);
    operator.types("\n");
    assert!(operator.app.output.is_none());
}
