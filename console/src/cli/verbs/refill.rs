//! `ringmaster refill`: orders a node that lost its data together with another replica to recover from
//! the remaining replicas. Only an operator can decide that, because acknowledged writes may be lost.
//!
//! The same order lets a node that lost its acceptor state vote and take writes again. It is needed if
//! too few other voters are left to commit an epoch. On a node that serves an incomplete store, it dismisses that finding.
//! Without a node, it orders all members that are blocked, and dismisses nothing.

use ringmaster_client::{Client, admin::Order};
use ringmaster_ops::{cluster::recovery::Blocked, collect::Collector, format, operations::refill};
use ringmaster_shared::{
    api::{admin::RefillOrder, health::ProblemCode},
    id::NodeId,
    member::Lifecycle,
    time::TimeFormat,
};

use crate::{
    cli::{
        args::RefillArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

/// The problems that this order solves, the more severe one first.
const CODES: [ProblemCode; 2] = [ProblemCode::RefillBlocked, ProblemCode::VotesForgotten];

const ONLY_SHOWN: &str = "Nothing was changed; --yes accepts the loss.";
/// No node reports an accepted loss, so the next backup counts as a good one.
const COMPARE_FIRST: &str = "before the next backup, see with `ringmaster restore DIR` whether the latest one has keys that were lost";

pub async fn run(client: &Client, args: &RefillArgs) -> Result<Exit> {
    match &args.node {
        Some(node) => for_node(client, node, args).await,
        None => for_cluster(client, args).await,
    }
}

async fn for_cluster(client: &Client, args: &RefillArgs) -> Result<Exit> {
    let output = args.output.output;
    let blocked = refill::plan(client).await?.map_err(|why| {
        CliError::refused(format!(
            "{why}. Any member may have the missing data; to do without one, name a blocked node: \
             `ringmaster refill NODE --accept-loss`"
        ))
    })?;
    if blocked.is_empty() {
        return Err(CliError::failed(
            "no node is blocked; to dismiss DATA_INCOMPLETE, name its node: `ringmaster refill NODE --accept-loss`",
        ));
    }
    output.lines(plan_lines(&blocked, &output.times()));
    if !args.yes {
        let document = serde_json::json!({"nodes": blocked, "ordered": false});
        output.print(&document, [ONLY_SHOWN.to_owned()])?;
        return Ok(exit::OK);
    }
    let report = |step: &str| output.lines([step.to_owned()]);
    let continued = refill::run(client, args.reason.clone(), report).await?;
    let document = serde_json::json!({"nodes": blocked, "ordered": true, "continued": continued});
    let end = "No node is blocked. `ringmaster doctor` names those that serve older data.";
    output.print(&document, [end.to_owned()])?;
    report!("{COMPARE_FIRST}");
    Ok(exit::OK)
}

fn plan_lines(blocked: &[Blocked], times: &TimeFormat) -> Vec<String> {
    let now = jiff::Timestamp::now();
    let line = |node: &Blocked| {
        let has = match node.fallback.as_ref().map(|own| own.last_write) {
            Some(Some(at)) => format!(
                "has set a store aside whose last write was at {}, {} ago",
                times.full(at, 0),
                format::age(format::between(at, now))
            ),
            Some(None) => "has set a store aside; the time of its last write is unknown".to_owned(),
            None => "has no store to continue with".to_owned(),
        };
        format!("  {} {has}", node.node_id)
    };
    let order = "These nodes have lost their data. They continue in this order, until the rest can recover from them:";
    let risk = "Writes that no replica and none of these stores has are lost, and locks may be granted again. \
                Where no replica is intact, deleted keys can return.";
    let lines = std::iter::once(order.to_owned()).chain(blocked.iter().map(line));
    lines.chain([risk.to_owned()]).collect()
}

async fn for_node(client: &Client, node: &NodeId, args: &RefillArgs) -> Result<Exit> {
    let output = args.output.output;
    let snapshot = Collector::new(client).addresses().await?;
    let target = snapshot.listed(node);
    let target =
        target.ok_or_else(|| CliError::failed(format!("{node} is not a member of the cluster")))?;
    let status = match target.node(client).status().await {
        Err(error) if error.is_wrong_node() => return Err(CliError::refused(error)),
        status => status?,
    };
    if status.cluster.cluster_id != target.cluster {
        return Err(CliError::refused(format!(
            "{node} has not joined the cluster yet"
        )));
    }
    let problems = &status.cluster.problems;
    let reported = |code: &ProblemCode| problems.iter().find(|p| p.known_code() == Some(*code));
    let blocked = CODES
        .iter()
        .find_map(reported)
        .map(|problem| problem.message.clone());
    let otherwise = if status.node.lifecycle == Lifecycle::Recovering {
        Some(format!(
            "{node} is recovering. If it waits for members that are down, and has set an older or incomplete store aside, \
             it can continue with that store. Reads may then miss acknowledged writes, and deleted keys can return"
        ))
    } else {
        status
            .storage
            .loss
            .map(|what| format!("{node} serves although {what}"))
    };
    let Some(waits) = blocked.or(otherwise) else {
        return Err(CliError::failed(format!(
            "{node} reports no loss that has to be accepted"
        )));
    };
    if status.node.lifecycle == Lifecycle::Recovering
        && let Ok(Ok(blocked)) = refill::plan(client).await
        && let Some(first) = blocked.first().filter(|first| first.fallback.is_some())
        && blocked
            .iter()
            .any(|own| own.node_id == *node && own.fallback.is_none())
    {
        return Err(CliError::refused(format!(
            "{node} has no store to continue with, but {} has one, whose keys can be lost if other nodes continue first; \
             `ringmaster refill --accept-loss` begins with that",
            first.node_id
        )));
    }
    if !args.yes {
        let document = serde_json::json!({"node_id": node, "waits": waits, "ordered": false});
        output.print(&document, [waits, ONLY_SHOWN.to_owned()])?;
        return Ok(exit::OK);
    }
    let order = RefillOrder {
        accept_loss: true,
        reason: args.reason.clone(),
    };
    let answer = target.node(client).order(&Order::Refill(order)).await;
    let answer = answer.map_err(CliError::Order)?;
    output.print(&answer, [answer.message.clone()])?;
    report!("{COMPARE_FIRST}");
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
        api::{
            health::{Problem, StatusResponse},
            ring::ClusterResponse,
        },
        event::Severity,
        member::Lifecycle,
    };

    use super::*;
    use crate::{cli::verbs::tests::exit_code, ops_fixture as fixture, ops_fixture::id};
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
            code: CODES[0].as_str().to_owned(),
            severity: Severity::Error,
            subject: None,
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
            count.fetch_add(request.starts_with("POST").into(), Ordering::SeqCst);
            ok(&OrderResponse {
                moves_to: None,
                node_id: id("node-2"),
                accepted: true,
                lifecycle: Lifecycle::Recovering,
                message: "continues".to_owned(),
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
        let endpoints = std::slice::from_ref(&first.address);
        let exit = exit_code(endpoints, "refill node-2 --accept-loss --yes").await;
        (exit, orders.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn only_the_named_node_gets_the_order() {
        assert_eq!(ordered(|_| {}).await, (exit::OK, 1));
        let stranger = ordered(|s| s.node.id = id("node-9")).await;
        assert_eq!(stranger, (exit::REFUSED, 0), "another node answers there");
        let wiped = ordered(|s| s.cluster.cluster_id.clear()).await;
        assert_eq!(wiped, (exit::REFUSED, 0), "it belongs to no cluster");
        let moved = ordered(|s| s.cluster.cluster_id = "0f3e9a11".to_owned()).await;
        assert_eq!(moved, (exit::REFUSED, 0), "it belongs to another cluster");
    }
}
