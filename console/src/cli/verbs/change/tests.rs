//! The verbs against a scripted node.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use fake_node::{FakeNode, Reply, nobody, ok, refused};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        ring::{ApplyResponse, ring_response},
    },
    member::Lifecycle,
    topology::{ChangeKind, Topology},
};

use super::*;
use crate::cli::verbs::tests::exit_code;
use crate::{
    ops_fixture as fixture,
    ops_fixture::{
        changes::{begin, plan_of},
        id,
    },
};
use ringmaster_shared::api::ring::RingResponse;

const REMOVE: &str = "remove node-3 --yes --timeout 60";
const PLAN: &str = "ring plan remove node-3";

fn remove() -> Change {
    Change::Remove { node: id("node-3") }
}

fn plan_at(epoch: Epoch) -> PlanResponse {
    let mut topology = fixture::topology(5);
    topology.epoch = epoch;
    let stay: Vec<_> = topology.members.clone();
    let stay: Vec<_> = stay.into_iter().filter(|m| m.id != id("node-3")).collect();
    plan_of(&topology, remove(), &stay)
}

fn applied_at_epoch(epoch: Epoch) -> Reply {
    let answer = ApplyResponse {
        epoch,
        change: remove(),
        message: format!("committed as epoch {epoch}"),
    };
    Reply::json(202, &answer)
}

/// The ring at each poll: filling, dual, then without node-3, or as before.
fn ring_at(look: usize, gone: bool) -> RingResponse {
    let mut cluster = fixture::cluster(5);
    let step = if look == 0 { Step::Filling } else { Step::Dual };
    begin(&mut cluster, ChangeKind::Remove, "node-3", step);
    let mut t: Topology = cluster.topology.expect("a ring");
    t.epoch += look as u64;
    if look >= 2 {
        t.transition = None;
        if gone {
            t.members.retain(|m| m.id != id("node-3"));
            t.table = vec![vec![0, 1, 2]; t.table.len()];
        }
    }
    ring_response(&t)
}

/// A node at epoch 5 that makes the plan, applies it, and ends the change at the third poll.
async fn node(gone: bool) -> (FakeNode, Arc<AtomicUsize>) {
    let applies = Arc::new(AtomicUsize::new(0));
    let counted = applies.clone();
    let mut looks = 0;
    let node = FakeNode::start(move |request, body| match request {
        "POST /api/v1/ring/plan" => {
            let asked = serde_json::from_value(body["change"].clone());
            assert_eq!(asked.ok(), Some(remove()));
            ok(&plan_at(5))
        }
        "POST /api/v1/ring/apply" => {
            assert_eq!(body["plan_id"], plan_at(5).plan_id);
            counted.fetch_add(1, Relaxed);
            applied_at_epoch(6)
        }
        "GET /api/v1/ring" => {
            looks += 1;
            ok(&ring_at(looks - 1, gone))
        }
        "GET /api/v1/status" => ok(&serving()),
        "GET /api/v1/cluster" => refused(ErrorCode::NotServing, "not now"),
        other => panic!("unexpected request: {other}"),
    })
    .await;
    (node, applies)
}

fn serving() -> StatusResponse {
    fixture::cluster(5).status.expect("a status").value
}

#[tokio::test]
async fn a_change_is_planned_applied_and_waited_for() {
    let (node, applies) = node(true).await;
    let endpoints = [nobody(), node.address.clone()];
    let exit = exit_code(&endpoints, "remove node-3").await;
    assert_eq!(exit, exit::OK);
    assert_eq!(applies.load(Relaxed), 0, "without --yes nothing is done");
    let exit = exit_code(&endpoints, REMOVE).await;
    assert_eq!(exit, exit::OK);
    assert_eq!(applies.load(Relaxed), 1);
}

#[tokio::test]
async fn an_aborted_change_is_a_failure() {
    let (node, _) = node(false).await;
    let endpoints = [node.address.clone()];
    let exit = exit_code(&endpoints, REMOVE).await;
    assert_eq!(exit, exit::FAILED);
}

#[tokio::test]
async fn a_timeout_is_a_failure() {
    let node = FakeNode::start(|request, _| match request {
        "POST /api/v1/ring/apply" => applied_at_epoch(6),
        _ => ok(&ring_at(0, true)),
    })
    .await;
    let endpoints = [node.address.clone()];
    let watch = Watch::new(remove(), 6);
    let outcome = follow(
        &crate::ops_fixture::client(&endpoints),
        watch,
        Duration::ZERO,
        Output::Json,
    )
    .await;
    assert_eq!(serde_json::json!(outcome.state), "timed_out");
    let exit = exit_code(&endpoints, "ring apply p --wait --timeout 0").await;
    assert_eq!(exit, exit::FAILED);
    let exit = exit_code(&endpoints, "ring apply p").await;
    assert_eq!(exit, exit::OK, "committed is enough");
}

#[tokio::test]
async fn after_a_conflict_the_change_is_planned_again() {
    let mut orders_given = 0;
    let mut looks = 0;
    let node = FakeNode::start(move |request, _| match request {
        "POST /api/v1/ring/plan" => ok(&plan_at(5)),
        "POST /api/v1/ring/apply" => {
            orders_given += 1;
            if orders_given == 1 {
                refused(ErrorCode::Conflict, "the ring is at epoch 5 by now")
            } else {
                applied_at_epoch(6)
            }
        }
        _ => {
            looks += 1;
            ok(&ring_at(looks - 1, true))
        }
    })
    .await;
    let endpoints = [node.address.clone()];
    let exit = exit_code(&endpoints, REMOVE).await;
    assert_eq!(exit, exit::OK);

    let node = FakeNode::start(|request, _| match request {
        "POST /api/v1/ring/plan" => ok(&plan_at(5)),
        _ => refused(ErrorCode::Conflict, "the ring has changed again"),
    })
    .await;
    let endpoints = [node.address.clone()];
    let exit = exit_code(&endpoints, REMOVE).await;
    assert_eq!(exit, exit::REFUSED, "the attempts are limited");
}

#[tokio::test]
async fn a_plan_with_obstacles_is_not_applied() {
    let node = FakeNode::start(|request, _| match request {
        "POST /api/v1/ring/plan" => ok(&PlanResponse {
            obstacles: vec!["node-3 is alive".to_owned()],
            ..plan_at(5)
        }),
        "GET /api/v1/cluster" => refused(ErrorCode::NotServing, "not now"),
        other => panic!("unexpected request: {other}"),
    })
    .await;
    let endpoints = [node.address.clone()];
    let exit = exit_code(&endpoints, REMOVE).await;
    assert_eq!(exit, exit::REFUSED);
    let exit = exit_code(&endpoints, PLAN).await;
    assert_eq!(exit, exit::REFUSED);
}

/// It would consider all other nodes down.
#[tokio::test]
async fn a_node_in_standby_makes_the_plan_only_if_no_other_can() {
    let plans = Arc::new(AtomicUsize::new(0));
    let counted = plans.clone();
    let held = FakeNode::start(move |request, _| match request {
        "GET /api/v1/status" => {
            let mut status = serving();
            status.node.lifecycle = Lifecycle::Standby;
            status.gossip = None;
            ok(&status)
        }
        "GET /api/v1/cluster" => refused(ErrorCode::NotServing, "not now"),
        other => {
            assert_eq!(other, "POST /api/v1/ring/plan");
            counted.fetch_add(1, Relaxed);
            ok(&PlanResponse {
                obstacles: vec!["node-2 does not answer".to_owned()],
                ..plan_at(5)
            })
        }
    })
    .await;
    let (serves, _) = node(true).await;
    let all = [held.address.clone(), nobody(), serves.address.clone()];
    let exit = exit_code(&all, PLAN).await;
    assert_eq!(exit, exit::OK);
    assert_eq!(plans.load(Relaxed), 0);
    let exit = exit_code(&all[..2], PLAN).await;
    assert_eq!(exit, exit::REFUSED);
    assert_eq!(plans.load(Relaxed), 1);
}

#[tokio::test]
async fn an_unknown_node_is_a_usage_error_and_silence_is_unreachable() {
    let node = FakeNode::start(|_, _| refused(ErrorCode::BadRequest, "unknown node node-3")).await;
    let endpoints = [node.address.clone()];
    let exit = exit_code(&endpoints, PLAN).await;
    assert_eq!(exit, exit::USAGE);
    let endpoints = [nobody()];
    let exit = exit_code(&endpoints, PLAN).await;
    assert_eq!(exit, exit::UNREACHABLE);
}

#[test]
fn the_plan_is_shown_as_a_table() {
    let lines = lines(&plan_at(5));
    assert!(
        lines[0].starts_with("remove: node-3 is removed"),
        "{lines:?}"
    );
    assert!(
        lines[1].starts_with("epoch 5: 152 of 256 partitions move"),
        "{lines:?}"
    );
    assert!(lines[2].starts_with("MEMBER  ZONE"), "{lines:?}");
    assert_eq!(lines.len(), 3 + 5 + 1);
}
