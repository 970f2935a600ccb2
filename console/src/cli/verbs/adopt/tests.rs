use crate::ops_fixture::merge::states;
use ringmaster_shared::{api::admin::OrderResponse, member::Lifecycle};

use super::*;
use crate::cli::{args::OutputArgs, error::exit_of};
use crate::{ops_fixture as fixture, ops_fixture::id};

/// What a node of the losing cluster does with the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Then {
    Merges,
    Stays,
    /// It restarts, and serves its old cluster.
    Declines,
}

fn answer(name: &str, message: &str) -> OrderResponse {
    OrderResponse {
        moves_to: None,
        node_id: id(name),
        accepted: true,
        lifecycle: Lifecycle::Draining,
        message: message.to_owned(),
    }
}

/// A node of the losing cluster. After the order it restarts, and then does what `then` says.
async fn losing(name: &'static str, then: Then) -> fake_node::FakeNode {
    use fake_node::{FakeNode, ok, refused};

    let (status, members) = crate::ops_fixture::merge::losing(name);
    let ring = fixture::cluster(3).ring.expect("a ring").value;
    let mut since = None;
    FakeNode::start(move |request, body| match request {
        "POST /api/v1/admin/adopt" if body["check_only"] == true => ok(&answer(name, "reaches it")),
        "POST /api/v1/admin/adopt" => {
            assert_eq!(body["seeds"].as_array().map(Vec::len), Some(1));
            since = Some(0);
            ok(&answer(name, "restarts"))
        }
        "GET /api/v1/status" => {
            let mut status = status.clone();
            if let Some(asked) = &mut since {
                *asked += 1;
                match *asked {
                    1 => {
                        let code = ringmaster_shared::error::ErrorCode::NotServing;
                        return refused(code, "restarting");
                    }
                    2 => {}
                    _ => match then {
                        Then::Merges => fixture::CLUSTER.clone_into(&mut status.cluster.cluster_id),
                        Then::Stays => {}
                        Then::Declines => status.node.generation += 1,
                    },
                }
            }
            ok(&status)
        }
        "GET /api/v1/ring" => ok(&ring),
        _ => ok(&members),
    })
    .await
}

async fn staying() -> fake_node::FakeNode {
    let into = crate::ops_fixture::merge::remaining();
    fake_node::FakeNode::start(move |_, _| fake_node::ok(&into)).await
}

fn adoption(losing: Vec<String>, into: &str, timeout: Duration) -> AdoptArgs {
    AdoptArgs {
        losing,
        into: vec![into.to_owned()],
        losing_access: None,
        into_access: None,
        yes: true,
        timeout,
        reason: None,
        output: OutputArgs::default(),
    }
}

async fn ends(args: &AdoptArgs) -> Exit {
    exit_of(run(&fixture::client(&[]), args).await)
}

#[tokio::test]
async fn nodes_are_merged_one_after_the_other() {
    let (x, y, stays) = (
        losing("x", Then::Merges).await,
        losing("y", Then::Merges).await,
        staying().await,
    );
    let both = vec![x.address.clone(), y.address.clone()];
    let patient = Duration::from_secs(60);
    let exit = ends(&adoption(both.clone(), &stays.address, patient)).await;
    assert_eq!(exit, exit::OK);
    let exit = ends(&adoption(both, &stays.address, patient)).await;
    assert_eq!(exit, exit::OK, "again: nothing is left to do");
}

#[tokio::test]
async fn a_node_that_does_not_merge_stops_the_others() {
    let (x, stays) = (losing("x", Then::Stays).await, staying().await);
    let silent = fake_node::nobody();
    let hasty = Duration::ZERO;
    let exit = ends(&adoption(vec![x.address.clone()], &stays.address, hasty)).await;
    assert_eq!(exit, exit::FAILED);
    let both = vec![x.address.clone(), silent];
    let exit = ends(&adoption(both, &stays.address, hasty)).await;
    assert_eq!(exit, exit::UNREACHABLE, "before anything is done");
}

async fn planned(clients: &Clients, wanted: &AdoptArgs) -> Plan {
    let sides = Sides {
        losing: wanted.losing.clone(),
        into: wanted.into.clone(),
    };
    let survey = merge::survey(clients, &sides).await;
    merge::plan(&survey.expect("all answer")).expect("a plan")
}

/// The message about a node that did not merge.
async fn failure_of(then: Then, patience: Duration) -> String {
    let clients = crate::ops_fixture::client(&[]).into();
    let (x, stays) = (losing("x", then).await, staying().await);
    let wanted = adoption(vec![x.address.clone()], &stays.address, patience);
    let mut plan = planned(&clients, &wanted).await;
    assert_eq!(carry_out(&clients, &wanted, &mut plan).await, exit::FAILED);
    assert_eq!(states(&plan), ["failed"]);
    plan.steps.remove(0).message
}

#[tokio::test]
async fn a_node_that_declines_is_not_waited_for() {
    let said = failure_of(Then::Declines, Duration::from_secs(60)).await;
    assert!(said.starts_with("it did not merge"), "{said}");
    let said = failure_of(Then::Stays, Duration::ZERO).await;
    assert!(said.starts_with("timed out after 0 s"), "{said}");
    assert!(!said.contains("continues automatically"), "{said}");
}

#[tokio::test]
async fn no_order_is_sent_if_another_node_answers_there() {
    let clients = crate::ops_fixture::client(&[]).into();
    let (x, stays) = (losing("x", Then::Merges).await, staying().await);
    let wanted = adoption(vec![x.address.clone()], &stays.address, Duration::ZERO);
    let mut plan = planned(&clients, &wanted).await;
    plan.steps[0].node_id = id("z");
    assert_eq!(carry_out(&clients, &wanted, &mut plan).await, exit::REFUSED);
    assert!(
        plan.steps[0]
            .message
            .contains("the address belongs to x, not to z")
    );
}

/// A node of the losing cluster that refuses the order.
async fn refusing(name: &'static str) -> fake_node::FakeNode {
    use fake_node::{FakeNode, ok, refused};

    let (status, members) = crate::ops_fixture::merge::losing(name);
    let ring = fixture::cluster(3).ring.expect("a ring").value;
    FakeNode::start(move |request, body| match request {
        "POST /api/v1/admin/adopt" if body["check_only"] == true => ok(&answer(name, "reaches it")),
        "POST /api/v1/admin/adopt" => {
            refused(ringmaster_shared::error::ErrorCode::Conflict, "not now")
        }
        "GET /api/v1/status" => ok(&status),
        "GET /api/v1/ring" => ok(&ring),
        _ => ok(&members),
    })
    .await
}

#[tokio::test]
async fn the_exit_code_is_refused_only_if_no_node_has_merged() {
    let (x, y, stays) = (
        losing("x", Then::Merges).await,
        refusing("y").await,
        staying().await,
    );
    let patient = Duration::from_secs(60);
    let alone = adoption(vec![y.address.clone()], &stays.address, patient);
    let exit = ends(&alone).await;
    assert_eq!(exit, exit::REFUSED);
    let both = vec![x.address.clone(), y.address.clone()];
    let after = adoption(both, &stays.address, patient);
    let exit = ends(&after).await;
    assert_eq!(exit, exit::FAILED, "x has merged");
}
