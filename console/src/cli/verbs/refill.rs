//! `ringmaster refill`: orders a node that lost its data together with another replica to recover from
//! the remaining replicas. Only an operator can decide that, because acknowledged writes may be lost.
//!
//! The same order lets a node that lost its acceptor state vote and take writes again. It is needed if
//! too few other voters are left to commit an epoch.

use ringmaster_client::{Client, admin::Order};
use ringmaster_ops::procedure::survey::newest_answer;
use ringmaster_shared::{
    api::{admin::RefillOrder, health::StatusResponse},
    id::NodeId,
};

use super::{Output, explain, explain_order, print_json, print_lines};
use crate::{
    exit::{self, Exit},
    output::report,
};

/// The problems that this order solves, the more severe one first.
const CODES: [&str; 2] = ["REFILL_BLOCKED", "VOTES_FORGOTTEN"];

#[derive(Debug, Clone)]
pub struct Refill {
    pub node: NodeId,
    pub yes: bool,
    pub reason: Option<String>,
    pub output: Output,
}

pub async fn run(client: &Client, endpoints: &[String], wanted: Refill) -> anyhow::Result<Exit> {
    let view = match newest_answer(client, endpoints).await {
        Ok(view) => view,
        Err(error) => return Ok(explain(&error)),
    };
    let Some(member) = view.members.cluster_members.get(&wanted.node) else {
        report!("{} is not a member of the cluster", wanted.node);
        return Ok(exit::FAILED);
    };
    let address = &member.address;
    let status: StatusResponse = match client.node(address).status().await {
        Ok(status) => status,
        Err(error) => return Ok(explain(&error)),
    };
    if let Some(why) = other(
        &status,
        address,
        &wanted.node,
        &view.status.cluster.cluster_id,
    ) {
        report!("refused: {why}; no order was sent");
        return Ok(exit::REFUSED);
    }
    let problems = &status.cluster.problems;
    let reported = |code: &&str| problems.iter().find(|p| p.code == *code);
    let Some(problem) = CODES.iter().find_map(reported) else {
        report!("{} reports no loss that has to be accepted", wanted.node);
        return Ok(exit::FAILED);
    };
    if !wanted.yes {
        return show(&wanted, &problem.message);
    }
    let order = RefillOrder {
        accept_loss: true,
        reason: wanted.reason,
    };
    match client.node(address).order(&Order::Refill(order)).await {
        Ok(answer) if wanted.output == Output::Json => print_json(&answer)?,
        Ok(answer) => print_lines([answer.message]),
        Err(error) => return Ok(explain_order(&error)),
    }
    Ok(exit::OK)
}

/// Why the node that answers at `address` is not `node` of `cluster`, if so. The operator accepted the
/// loss of that node only.
fn other(status: &StatusResponse, address: &str, node: &NodeId, cluster: &str) -> Option<String> {
    let (who, whose) = (&status.node.id, &status.cluster.cluster_id);
    if who != node {
        return Some(format!("{address} is {who} now, not {node}"));
    }
    if whose != cluster {
        return Some(format!(
            "{node} at {address} belongs to cluster {whose}, not {cluster}"
        ));
    }
    None
}

/// Shows the problem without an order.
fn show(wanted: &Refill, waits: &str) -> anyhow::Result<Exit> {
    if wanted.output == Output::Json {
        print_json(&serde_json::json!({"node_id": wanted.node, "waits": waits, "ordered": false}))?;
    } else {
        print_lines([
            waits.to_owned(),
            "Nothing was changed; --yes accepts the loss.".to_owned(),
        ]);
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use fake_node::{FakeNode, ok};
    use ringmaster_shared::{
        api::{health::Problem, ring::ClusterResponse},
        event::Severity,
        member::Lifecycle,
    };

    use super::*;
    use ringmaster_ops::fixture::{self, id};
    use ringmaster_shared::api::admin::OrderResponse;

    /// Runs the verb for node-2, with its status modified by `change`; returns the exit code and the
    /// number of orders that the node got.
    async fn ordered(change: impl FnOnce(&mut StatusResponse)) -> (Exit, usize) {
        let cluster = fixture::cluster(3);
        let mut status = cluster.nodes[&id("node-2")]
            .status
            .clone()
            .expect("known")
            .value;
        status.cluster.problems.push(Problem {
            code: CODES[0].to_owned(),
            severity: Severity::Error,
            message: "waits".to_owned(),
            since: fixture::before(9),
        });
        change(&mut status);
        let orders = Arc::new(AtomicUsize::new(0));
        let count = orders.clone();
        let second = FakeNode::start(move |request, _| {
            if request == "GET /api/v1/status" {
                return ok(&status);
            }
            count.fetch_add(1, Ordering::SeqCst);
            ok(&OrderResponse {
                node_id: id("node-2"),
                accepted: true,
                lifecycle: Lifecycle::Recovering,
                message: "goes on".to_owned(),
            })
        })
        .await;
        let mut view = ClusterResponse {
            status: cluster.status.expect("a status").value,
            members: cluster.members.expect("members").value,
            ring: cluster.ring.expect("a ring").value,
        };
        let member = view.members.cluster_members.get_mut(&id("node-2"));
        member
            .expect("a member")
            .address
            .clone_from(&second.address);
        let first = FakeNode::start(move |_, _| ok(&view)).await;
        let wanted = Refill {
            node: id("node-2"),
            yes: true,
            reason: None,
            output: Output::Table,
        };
        let client = ringmaster_ops::fixture::client(&[]);
        let exit = run(&client, std::slice::from_ref(&first.address), wanted).await;
        (exit.expect("an end"), orders.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn only_the_named_node_gets_the_order() {
        assert_eq!(ordered(|_| {}).await, (exit::OK, 1));
        let stranger = ordered(|s| s.node.id = id("node-9")).await;
        assert_eq!(stranger, (exit::REFUSED, 0), "another node answers there");
        let moved = ordered(|s| s.cluster.cluster_id = "0f3e9a11".to_owned()).await;
        assert_eq!(moved, (exit::REFUSED, 0), "it belongs to another cluster");
    }
}
