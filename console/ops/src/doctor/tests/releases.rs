//! A cluster that is too old for this console.

use ringmaster_shared::release::upgrade_advice;
use strum::IntoEnumIterator;

use super::*;
use crate::doctor::needs::{Need, OperationKind, Request};

/// Sets the version that gossip lists, and that the node reports if it responds.
fn runs(scene: &mut Scene, node: &str, version: &str) {
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let member = members.cluster_members.get_mut(&id(node));
    version.clone_into(&mut member.expect("a member").version);
    let record = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
    if let Some(status) = &mut record.status {
        version.clone_into(&mut status.value.node.version);
    }
}

fn too_old() -> Scene {
    let mut scene = fixture::healthy();
    runs(&mut scene, "node-1", "0.10.0");
    runs(&mut scene, "node-2", "0.9.0");
    runs(&mut scene, "node-3", "0.9.0");
    scene
}

#[test]
fn no_operation_stops_a_node_or_changes_the_ring_of_an_unsupported_cluster() {
    use OperationKind::{Drain, Order, Refill, Resume, Start};
    let members = format!(
        "node-2 and node-3 run 0.9.0, which this console does not support; {}",
        upgrade_advice()
    );
    let scene = too_old();
    for kind in OperationKind::iter() {
        let refusal = Request::new(kind, [id("node-1")]).check(&scene.cluster);
        let is_refused = refusal.as_ref().is_err_and(|why| why.starts_with(&members));
        let is_harmless = matches!(kind, Drain | Resume | Start | Order | Refill);
        assert_eq!(is_refused, !is_harmless, "{kind:?}: {refusal:?}");
    }
}

#[test]
fn only_the_current_version_of_a_member_that_runs_counts() {
    let mut dead = fixture::one_dead();
    runs(&mut dead, "node-3", "0.9.0");
    assert_eq!(dead.cluster.unsupported(), None);

    let mut scene = too_old();
    change_status(&mut scene, "node-2", |own| {
        own.node.version = "0.10.0".into();
    });
    // only the other members reach it
    let silent = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    silent.status = None;
    let reason = scene.cluster.unsupported().expect("node-3").reason();
    assert!(reason.starts_with("node-3 runs 0.9.0, which"), "{reason}");
}

#[test]
fn a_node_that_is_too_old_does_not_merge() {
    let mut scene = fixture::changes::two_clusters();
    change_status(&mut scene, "node-9", |own| {
        own.node.version = "0.9.0".into();
    });
    let sides = scene.cluster.proposed_merge(scene.now_ms).expect("a merge");
    let unmet = Request::merge(sides).unmet(&scene.cluster).next();
    assert_eq!(unmet.map(|unmet| unmet.need), Some(Need::SupportedRelease));
}

#[test]
fn one_finding_names_both_ways_to_upgrade() {
    let mut scene = too_old();
    runs(&mut scene, "node-1", "0.9.0");
    change_status(&mut scene, "node-2", |own| own.node.program_replaced = true);
    assert_eq!(codes(&scene), [Code::ReleaseUnsupported]);
    let advice = findings(&scene)[0].fix.join(" ");
    let ways = ["0.10.0", ", or stop "];
    assert!(ways.iter().all(|way| advice.contains(way)), "{advice}");
}

/// The bundle of an older release was saved for its incident.
#[test]
fn an_incident_comes_before_the_release() {
    let mut scene = fixture::one_dead();
    runs(&mut scene, "node-1", "0.9.0");
    assert_eq!(codes(&scene), [Code::MemberDead, Code::ReleaseUnsupported]);
}

#[test]
fn builds_are_listed_in_the_order_of_their_releases() {
    let mut scene = fixture::healthy();
    runs(&mut scene, "node-1", "0.100.0");
    runs(&mut scene, "node-2", "0.99.0");
    runs(&mut scene, "node-3", "0.100.0");
    assert_eq!(codes(&scene), [Code::VersionsMixed]);
    let expected = [
        "0.99.0 (4f0c2aa): node-2",
        "0.100.0 (4f0c2aa): node-1 and node-3",
    ];
    assert_eq!(findings(&scene)[0].evidence, expected);
}
