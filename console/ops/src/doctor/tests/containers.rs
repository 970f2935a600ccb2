//! Advice for nodes in containers and pods.

use ringmaster_shared::api::health::{Container, Engine};

use super::*;

fn run_in(scene: &mut Scene, engine: Engine, name: Option<&str>) {
    let container = Container {
        engine,
        name: name.map(str::to_owned),
        namespace: (engine == Engine::Kubernetes).then(|| "shop".to_owned()),
    };
    for node in ["node-1", "node-2", "node-3"] {
        change_status(scene, node, |s| s.node.container = Some(container.clone()));
    }
}

#[test]
fn a_dead_node_gets_the_commands_of_its_engine() {
    for (engine, name, command) in [
        (Engine::Docker, Some("4f0c"), "docker start 4f0c"),
        (
            Engine::Podman,
            None,
            "podman start <the container of node-3>",
        ),
        (
            Engine::Kubernetes,
            Some("ringd-2"),
            "kubectl -n shop describe pod ringd-2",
        ),
    ] {
        for hangs in [false, true] {
            let mut scene = fixture::one_dead();
            run_in(&mut scene, engine, name);
            if hangs {
                let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
                node.error = Some(crate::fixture::node_error(NO_ANSWER, 0));
            }
            let dead = findings(&scene).remove(0);
            assert_eq!(dead.commands(), [command]);
            let text = format!("{dead:?}");
            for wrong in ["ringd --", "machine", "kill -CONT"] {
                assert!(!text.contains(wrong), "{text}");
            }
            let may_be_paused = hangs && engine != Engine::Kubernetes;
            assert_eq!(text.contains("unpause"), may_be_paused, "{text}");
            assert_eq!(
                text.contains("delete pod"),
                hangs && !may_be_paused,
                "{text}"
            );
        }
    }
}

#[test]
fn pods_that_were_scaled_away_are_scaled_up_again() {
    let mut scene = fixture::one_dead();
    run_in(&mut scene, Engine::Kubernetes, Some("node-3"));
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let last = members.cluster_members.get_mut(&id("node-3"));
    last.expect("a member").status = MemberStatus::Stopped;
    let stopped = findings(&scene).remove(0);
    assert_eq!(
        stopped.commands(),
        ["kubectl -n shop scale statefulset node --replicas=4"]
    );
}

#[test]
fn a_restart_does_not_upgrade_a_container() {
    let mut scene = fixture::healthy();
    run_in(&mut scene, Engine::Docker, None);
    upgrade(&mut scene, "node-2");
    let mixed = findings(&scene).remove(0);
    assert_eq!(mixed.code, Code::VersionsMixed);
    assert!(mixed.commands().is_empty(), "{mixed:?}");
}
