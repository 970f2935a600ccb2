use std::time::Duration;

use fake_node::{FakeNode, ok, refused};
use ringmaster_shared::{
    api::{admin::OrderResponse, health::AccessStatus, membership::MemberInfo},
    error::ErrorCode,
    member::Lifecycle,
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

use super::*;
use crate::fixture::merge::{remaining, states, survey_of};
use crate::fixture::{self, id};

#[test]
fn each_node_is_asked_in_the_order_given() {
    let plan = plan(&survey_of(&["x", "y"])).expect("a plan");
    assert_eq!(states(&plan), ["pending", "pending"]);
    assert_eq!(plan.into_cluster, fixture::CLUSTER);
    assert!(plan.left_out.is_empty());
    assert!(plan.lines()[1].contains("1. x at x:1 leaves"));
}

#[test]
fn what_a_node_lacks_is_found_before_it_leaves_its_cluster() {
    let mut case = survey_of(&["x"]);
    case.requires_tls = true;
    let refusal = plan(&case).expect_err("without certificates").0;
    assert!(refusal.contains("x has no certificates"), "{refusal}");
    case.losing[0].status.access = Some(AccessStatus {
        tls: true,
        ..AccessStatus::default()
    });
    assert_eq!(states(&plan(&case).expect("a plan")), ["pending"]);

    for (losing, way) in [
        (&["node-1", "x"][..], "--endpoint x:1 leave node-1"),
        (&["node-1"], "--endpoint node-1:1 backup"),
    ] {
        let mut case = survey_of(losing);
        assert!(
            plan(&case).is_ok(),
            "at the same address, it is that member's machine"
        );
        case.losing[0].status.node.address = "elsewhere:1".to_owned();
        let refusal = plan(&case).expect_err("an ID in use").0;
        assert!(refusal.contains(way), "{refusal}");
    }
}

#[test]
fn merged_nodes_are_skipped_and_unnamed_members_are_reported() {
    let mut case = survey_of(&["x", "y"]);
    case.losing[0].status.cluster.cluster_id = fixture::CLUSTER.to_owned();
    assert_eq!(
        states(&plan(&case).expect("a plan")),
        ["already_there", "pending"]
    );
    let mut case = survey_of(&["x", "y"]);
    case.losing.pop();
    assert_eq!(plan(&case).expect("a plan").left_out, ["y (y:1)"]);
}

#[test]
fn members_known_only_from_the_ring_are_reported_too() {
    // after a restart, gossip knows no other node
    let mut case = survey_of(&["x", "y"]);
    case.losing.pop();
    let heard = &mut case.losing[0].members.cluster_members;
    heard.retain(|member, _| *member == id("x"));
    let plan = plan(&case).expect("a plan");
    assert_eq!(plan.left_out, ["y (y:0)"]);
    let said = plan.lines().pop().expect("lines");
    assert!(said.ends_with("no data of these nodes is lost"), "{said}");
}

#[test]
fn an_id_that_is_live_in_both_clusters_is_refused() {
    let why = plan(&survey_of(&["node-2"])).expect_err("refused").0;
    assert!(why.contains("node-2 is also the ID"), "{why}");
    let mut case = survey_of(&["node-2"]);
    let twin = case.into.cluster_members.get_mut(&id("node-2"));
    twin.expect("a member").status = ringmaster_shared::member::MemberStatus::Dead;
    assert!(plan(&case).is_ok(), "this replaces the dead member");
}

/// Answers as `node` of a losing cluster, which lists `other` at its address.
async fn answering(node: Losing, other: (&str, &str)) -> FakeNode {
    let Losing {
        status,
        mut members,
        ring,
        ..
    } = node;
    let (name, address) = (id(other.0), other.1.to_owned());
    let like = members.cluster_members[&status.node.id].clone();
    let other = MemberInfo {
        node_id: name.clone(),
        address,
        ..like
    };
    members.cluster_members.insert(name, other);
    let mut whole = fixture::cluster(3).ring.expect("a ring").value;
    whole.nodes = ring;
    FakeNode::start(move |request, _| match request {
        "GET /api/v1/status" => ok(&status),
        "GET /api/v1/ring" => ok(&whole),
        _ => ok(&members),
    })
    .await
}

#[tokio::test]
async fn members_that_were_not_named_are_merged_unless_another_node_has_their_address() {
    let clients = crate::fixture::client(&[]).into();
    let stays = FakeNode::start(|_, _| ok(&remaining())).await;
    let node = |name: &str| survey_of(&[name]).losing.remove(0);
    let z = answering(node("z"), ("z", "z:1")).await;
    for (listed, merged, left_out) in [("z", vec!["x", "z"], 0), ("y", vec!["x"], 1)] {
        let x = answering(node("x"), (listed, &z.address)).await;
        let sides = Sides {
            losing: vec![x.address.clone()],
            into: vec![stays.address.clone()],
        };
        let survey = survey_whole(&clients, &sides).await.expect("both answer");
        let plan = plan(&survey).expect("a plan");
        let names: Vec<&str> = plan.steps.iter().map(|s| s.node_id.as_str()).collect();
        assert_eq!(names, merged);
        assert_eq!(plan.left_out.len(), left_out, "{:?}", plan.left_out);
    }
}

#[tokio::test]
async fn a_cancel_gives_no_order_to_the_next_node() {
    let node = survey_of(&["x"]).losing.remove(0);
    let status = node.status.clone();
    let x = FakeNode::start(move |request, _| match request {
        "GET /api/v1/status" => ok(&status),
        _ => ok(&OrderResponse {
            moves_to: None,
            node_id: id("x"),
            accepted: true,
            lifecycle: Lifecycle::Draining,
            message: "restarts".to_owned(),
        }),
    })
    .await;
    let mut plan = plan(&survey_of(&["x", "y"])).expect("a plan");
    plan.steps[0].endpoint.clone_from(&x.address);
    let (cancel, cancelled) = watch::channel(false);
    let (progress, mut reports) = mpsc::channel(100);
    let client = crate::fixture::client(&[]);
    let merge = tokio::spawn(run_as_procedure(
        client,
        plan,
        Vec::new(),
        progress,
        cancelled,
        crate::operations::siblings::uncounted,
    ));
    let ended = async {
        loop {
            let report = reports.recv().await.expect("an outcome");
            if report.waiting_for.is_some() {
                cancel.send_replace(true);
            }
            if let Some(end) = report.outcome {
                return end.expect_err("cancelled");
            }
        }
    };
    let end = timeout(Duration::from_secs(30), ended).await;
    let end = end.expect("the cancel ends it");
    merge.await.expect("it ends");
    let want = "x has its order and continues; the nodes after it got none";
    assert!(end.contains(want), "{end}");
}

#[tokio::test]
async fn a_node_that_refuses_because_it_has_merged_since_the_plan_is_done() {
    let (losing, kept) = (fixture::merge::OTHER, fixture::CLUSTER);
    for (planned, now, state) in [
        (losing, kept, "adopted"),
        ("", kept, "adopted"),
        (losing, losing, "failed"),
        // it is out of the ring, and stays there
        (kept, kept, "failed"),
    ] {
        let mut status = survey_of(&["x"]).losing.remove(0).status;
        now.clone_into(&mut status.cluster.cluster_id);
        let x = FakeNode::start(move |request, _| match request {
            "GET /api/v1/status" => ok(&status),
            _ => refused(ErrorCode::BadRequest, "there is nothing to adopt"),
        })
        .await;
        let mut plan = plan(&survey_of(&["x"])).expect("a plan");
        plan.steps[0].endpoint.clone_from(&x.address);
        planned.clone_into(&mut plan.steps[0].cluster_id);
        let order = order::MergeOrder {
            into: Vec::new(),
            reason: None,
            timeout: Duration::from_secs(30),
        };
        let _ = run(&fixture::client(&[]), &order, &mut plan, |_, _| {}).await;
        assert_eq!(states(&plan), [state], "{planned:?}, then {now}");
    }
}

#[test]
fn an_id_in_two_losing_clusters_is_never_skipped() {
    let twin = || {
        let mut twin = survey_of(&["x"]).losing.remove(0);
        "x:2".clone_into(&mut twin.endpoint);
        "third".clone_into(&mut twin.status.cluster.cluster_id);
        twin
    };
    let mut case = survey_of(&["x"]);
    case.losing.push(twin());
    let why = plan(&case).expect_err("one would be left behind").0;
    assert!(
        why.starts_with("x is the ID of two nodes, at x:1 and x:2"),
        "{why}"
    );

    let mut case = survey_of(&["x", "y"]);
    case.losing[0] = twin();
    assert_eq!(plan(&case).expect("a plan").left_out, ["x (x:1)"]);

    let mut case = survey_of(&["x"]);
    case.losing.push(case.losing[0].clone());
    let plan = plan(&case).expect("one node, named twice");
    assert_eq!(states(&plan), ["pending"]);
}

#[tokio::test]
async fn one_cluster_is_merged_whole_before_the_next() {
    let stays = FakeNode::start(|_, _| ok(&remaining())).await;
    let node = |name: &str| survey_of(&[name]).losing.remove(0);
    let z = answering(node("z"), ("z", "z:1")).await;
    let x = answering(node("x"), ("z", &z.address)).await;
    let mut third = node("y");
    "third".clone_into(&mut third.status.cluster.cluster_id);
    let y = answering(third, ("y", "y:1")).await;
    let sides = Sides {
        losing: vec![x.address.clone(), y.address.clone()],
        into: vec![stays.address.clone()],
    };
    let survey = survey_whole(&fixture::client(&[]).into(), &sides).await;
    let plan = plan(&survey.expect("all answer")).expect("a plan");
    let order: Vec<&str> = plan.pending().map(NodeId::as_str).collect();
    assert_eq!(order, ["x", "z", "y"]);
}
