//! Returns, restarts and power cuts, while the console's data is of different ages.

use ringmaster_shared::api::{membership::MemberInfo, ring::ClusterResponse};

use super::*;
use crate::{
    cluster::{Arrival, LinkState, NodeReport, Report},
    doctor::{check, code::Check, verdict::Verdict},
};

fn apply(scene: &mut Scene, report: Report) {
    let (now_ms, utc) = (scene.now_ms, scene.utc);
    scene.cluster.apply(report, Arrival { now_ms, utc });
}

/// The connected node reports a changed view.
fn report_view(scene: &mut Scene, change: impl FnOnce(&mut ClusterResponse)) {
    let cluster = scene.cluster.clone();
    let mut picture = Box::new(ClusterResponse {
        status: cluster.status.expect("a status").value,
        members: cluster.members.expect("members").value,
        ring: cluster.ring.expect("a ring").value,
    });
    change(&mut picture);
    let interval_ms = 60_000;
    apply(
        scene,
        Report::ClusterState {
            picture,
            interval_ms,
        },
    );
}

fn report_member(scene: &mut Scene, node: &str, change: impl FnOnce(&mut MemberInfo)) {
    report_view(scene, |view| {
        change(
            view.members
                .cluster_members
                .get_mut(&id(node))
                .expect("a member"),
        );
    });
}

/// The node answers as in `source`, or refuses the connection.
fn report_status(scene: &mut Scene, node: &str, source: Option<&Scene>) {
    let status = source.and_then(|source| source.cluster.nodes[&id(node)].status.clone());
    let report = NodeReport {
        cause: None,
        address: scene.cluster.nodes[&id(node)].address.clone(),
        result: status
            .map(|known| known.value)
            .ok_or("connection refused".to_owned()),
        rtt_ms: 1,
        interval_ms: 60_000,
    };
    apply(scene, Report::Node(Box::new(report)));
}

fn verdict(scene: &Scene) -> Option<Verdict> {
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    Verdict::of(&scene.cluster, &found, scene.now_ms)
}

/// node-1 and node-2 have started again without node-3, and the console has never seen it.
fn power_cut() -> Scene {
    let mut scene = fixture::one_dead();
    scene.cluster.nodes.remove(&id("node-3"));
    scene.cluster.events.clear();
    report_view(&mut scene, |view| {
        view.members.cluster_members.remove(&id("node-3"));
        view.members.total_members = 2;
    });
    scene
}

#[test]
fn a_member_that_no_node_has_seen_is_dead() {
    let scene = power_cut();
    let [dead] = &findings(&scene)[..] else {
        panic!("{:#?}", findings(&scene));
    };
    assert_eq!(dead.title, "node-3 is dead; quorum holds");
    assert_eq!(dead.since, None, "no node knows when it has died");
    assert!(dead.commands()[0].starts_with("ringd --node-id=node-3 --port=8083"));
    assert!(
        dead.fix
            .iter()
            .any(|step| step.contains("ringmaster remove"))
    );
    assert_eq!(scene.cluster.alive_of_all(), (2, 3));
    for check in [Check::MembersAnswer, Check::MembersServe] {
        assert!(!check::result(check, &scene.cluster, &[]).ok, "{check}");
    }
}

#[test]
fn an_unseen_member_is_started_as_the_service_that_all_others_are() {
    let start = |units: [&str; 2]| {
        let mut scene = power_cut();
        for (node, unit) in ["node-1", "node-2"].into_iter().zip(units) {
            change_status(&mut scene, node, |s| s.node.unit = Some(unit.to_owned()));
        }
        findings(&scene)[0].commands().remove(0)
    };
    assert_eq!(start(["ringd.service"; 2]), "systemctl start ringd.service");
    assert!(start(["one.service", "two.service"]).starts_with("ringd "));
}

#[test]
fn an_unseen_member_that_may_hang_is_looked_for_first() {
    let mut scene = power_cut();
    report_status(&mut scene, "node-3", None);
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    node.error.as_mut().expect("an error").cause = crate::cluster::FailureCause::Timeout;
    let commands = findings(&scene)[0].commands();
    assert_eq!(commands[0], "ps -o pid,stat,etime,args -A | grep '[r]ingd'");
}

#[test]
fn an_unseen_member_that_answers_is_not_started_again() {
    let mut scene = power_cut();
    report_status(&mut scene, "node-3", Some(&fixture::healthy()));
    let found = findings(&scene);
    let missing = found.iter().find(|f| f.code == Code::MemberDead);
    let missing = missing.expect("node-3 is missing");
    assert_eq!(
        missing.title,
        "node-3 runs, but has not rejoined; quorum holds"
    );
    assert_eq!(missing.commands(), Vec::<String>::new());
}

#[test]
fn an_unseen_member_is_forgotten_when_it_leaves_the_ring() {
    let mut scene = power_cut();
    let ring = fixture::cluster(2).ring.expect("a ring").value;
    apply(&mut scene, Report::Ring(Box::new(ring)));
    assert_eq!(scene.cluster.alive_of_all(), (2, 2));
}

#[test]
fn a_return_is_no_cut_path_until_the_nodes_had_time_to_notice_it() {
    let returned = |seconds_ago| {
        let mut scene = fixture::one_dead();
        for from in ["node-1", "node-2"] {
            fixture::cut(&mut scene.cluster, from, "node-3", 40);
        }
        report_member(&mut scene, "node-3", |member| {
            member.generation += 1;
            (member.status, member.status_since) = (MemberStatus::Alive, before(seconds_ago));
        });
        scene
    };
    let titles: Vec<String> = findings(&returned(1))
        .iter()
        .map(|f| f.title.clone())
        .collect();
    assert_eq!(titles, ["node-3 is back and catching up"]);
    assert_eq!(verdict(&returned(1)), Some(Verdict::Settling));
    assert_eq!(codes(&returned(20)), [Code::PathCut]);
}

#[test]
fn no_stop_is_safe_while_a_member_may_have_ended() {
    let is_safe = |scene: &Scene| {
        let reach = scene.cluster.reach().expect("a ring");
        reach.effect_of_stop(&[id("node-1")]).is_safe()
    };
    assert!(is_safe(&fixture::healthy()));
    assert!(!is_safe(&fixture::two_dead()), "it has the last copy");
    let mut silent = fixture::healthy();
    report_status(&mut silent, "node-3", None);
    assert!(!is_safe(&silent));
    // all statuses are older than its leave message
    let mut stopped = fixture::healthy();
    report_member(&mut stopped, "node-3", |m| m.status = MemberStatus::Stopped);
    assert!(!is_safe(&stopped));
}

#[test]
fn a_restart_lasts_until_its_nodes_have_settled_or_its_lease_has_expired() {
    let (healthy, nodes) = (fixture::healthy(), ["node-1", "node-2", "node-3"]);
    let mut scene = fixture::healthy();
    report_status(&mut scene, "node-1", Some(&fixture::clean_restart()));
    for node in nodes {
        report_status(&mut scene, node, None);
        assert_eq!(codes(&scene), [Code::RestartUnderWay], "{node} is down");
    }
    let mut abandoned = scene.clone();
    abandoned.link.state = LinkState::Disconnected;
    assert_eq!(codes(&abandoned), [Code::RestartUnderWay]);
    abandoned.now_ms += 10_000;
    assert_eq!(codes(&abandoned), [Code::ConsoleDisconnected]);
    for node in nodes {
        assert_eq!(codes(&scene), [Code::RestartUnderWay], "{node} is down");
        report_status(&mut scene, node, Some(&healthy));
    }
    assert_eq!(codes(&scene), []);
}

#[test]
fn every_start_command_has_a_seed_while_all_nodes_are_stopped() {
    let mut scene = fixture::disconnected();
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    for member in members.cluster_members.values_mut() {
        member.status = MemberStatus::Stopped;
    }
    let steps = findings(&scene).remove(0).fix;
    let seeds = steps
        .iter()
        .filter_map(|step| step.split_once("--seed-node="));
    let seeds: Vec<&str> = seeds.map(|(_, seed)| seed).collect();
    assert_eq!(
        seeds,
        ["localhost:8082", "localhost:8081", "localhost:8081"]
    );
}

#[test]
fn fallback_mode_is_a_finding_once_it_lasts_and_names_a_limit_of_the_node() {
    let mut scene = fixture::fallback();
    assert!(findings(&scene)[0].explanation.contains("proxy"));
    scene.link.has_met_feed_limit = true;
    assert_eq!(
        findings(&scene)[0].fix,
        ["Close other dashboards, or raise limits.feeds."]
    );
    scene.link.since_ms = scene.now_ms - 100;
    assert_eq!(codes(&scene), []);
}
