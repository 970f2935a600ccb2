//! `ringmaster drain`, `resume`, `restart NODE`, `standby` and `start`: orders to single nodes.
//!
//! Each returns when its effect holds.
//! Each order goes to an address at which that very node answers: its advertised one, or else an endpoint.

use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::Target,
    collect::{Collector, Probes, Snapshot},
    doctor::needs::Need,
    format,
    operations::{
        order::{NodeOrder, effect_on_clients, warning_for_stop},
        procedure::single::wait_for_effect,
    },
};
use ringmaster_shared::{id::NodeId, member::Lifecycle};

use crate::{
    cli::{
        args::{DrainArgs, RestartArgs, StandbyArgs, StartArgs},
        error::{CliError, Result},
        table::Table,
    },
    exit::{self, Exit},
    output::{Output, report},
};

pub async fn drain(client: &Client, args: &DrainArgs) -> Result<Exit> {
    let (reason, output) = (args.reason.clone(), args.output.output);
    send(client, &args.nodes, NodeOrder::Drain { reason }, output).await
}

pub async fn resume(client: &Client, args: &DrainArgs) -> Result<Exit> {
    let (reason, output) = (args.reason.clone(), args.output.output);
    send(client, &args.nodes, NodeOrder::Resume { reason }, output).await
}

pub async fn start(client: &Client, args: &StartArgs) -> Result<Exit> {
    send(client, &args.nodes, args.order(), args.output.output).await
}

pub async fn standby(client: &Client, args: &StandbyArgs) -> Result<Exit> {
    let (nodes, output) = (&args.nodes, args.output.output);
    let order = NodeOrder::Standby {
        hold_s: args.hold,
        reason: args.reason.clone(),
    };
    plan_or_send(client, nodes, order, args.yes, output).await
}

pub async fn restart(client: &Client, node: &NodeId, args: &RestartArgs) -> Result<Exit> {
    let (nodes, output) = (std::slice::from_ref(node), args.output.output);
    plan_or_send(client, nodes, NodeOrder::Restart, args.yes, output).await
}

pub async fn dismiss(client: &Client, args: &RestartArgs) -> Result<Exit> {
    let members = Collector::new(client).addresses().await?.targets;
    let nodes: Vec<NodeId> = members.into_iter().map(|member| member.id).collect();
    if nodes.is_empty() {
        return Err(CliError::refused(
            "no node that answers has joined a cluster",
        ));
    }
    send(client, &nodes, NodeOrder::Dismiss, args.output.output).await
}

async fn plan_or_send(
    client: &Client,
    nodes: &[NodeId],
    order: NodeOrder,
    yes: bool,
    output: Output,
) -> Result<Exit> {
    if yes {
        return send(client, nodes, order, output).await;
    }
    let snapshot = Collector::new(client).snapshot(Probes::All).await?;
    refuse_foreign(&snapshot, nodes)?;
    if let Some(id) = nodes.iter().find(|id| snapshot.target(id).is_none()) {
        return Err(CliError::refused(format!(
            "{id} is not a member of the ring"
        )));
    }
    let mut cluster = snapshot.cluster();
    Collector::new(client).test_restarts(&mut cluster).await;
    let effects = nodes.iter().map(|id| format!("{id} {}", order.effect()));
    let mut effects: Vec<String> = effects.collect();
    effects.push(effect_on_clients(&cluster, nodes));
    output.print(&serde_json::json!({"effects": effects}), effects)?;
    match order.check(&cluster, nodes, &[]) {
        Ok(()) => report!("nothing was changed; --yes does it"),
        Err(why) => report!("nothing was changed; with --yes it would be refused: {why}"),
    }
    Ok(exit::OK)
}

/// Sends the order to `nodes`; without any, a start goes to all nodes in standby.
async fn send(client: &Client, nodes: &[NodeId], order: NodeOrder, output: Output) -> Result<Exit> {
    let mut nodes = nodes.to_vec();
    let is_drain = matches!(order, NodeOrder::Drain { .. });
    let probes = if order.interrupts() || is_drain {
        Probes::All
    } else {
        Probes::None
    };
    let snapshot = Collector::new(client).snapshot(probes).await?;
    // the operator names no nodes for a dismissal, so the other members still get it
    if order != NodeOrder::Dismiss {
        refuse_foreign(&snapshot, &nodes)?;
    }
    if nodes.is_empty() {
        let held = snapshot.members().filter(|(_, view)| {
            let lifecycle = view.as_ref().map(|v| v.status.node.lifecycle);
            lifecycle == Ok(Lifecycle::Standby)
        });
        nodes = held.map(|(member, _)| member.id.clone()).collect();
        if nodes.is_empty() {
            let silent = snapshot.members().filter(|(_, view)| view.is_err());
            let silent: Vec<&NodeId> = silent.map(|(member, _)| &member.id).collect();
            if silent.is_empty() {
                report!("no node is in standby");
                return Ok(exit::OK);
            }
            refuse_foreign(&snapshot, silent.iter().copied())?;
            let silent = format::names(&silent);
            let why = format!("no node that answers is in standby; no answer from {silent}");
            return Err(CliError::failed(why));
        }
    }
    let mut cluster = snapshot.cluster();
    let starts = order.starts(&cluster, &nodes);
    let may_move = order.interrupts() || starts;
    let stops_several = order.interrupts() && nodes.len() > 1;
    if stops_several || (may_move && cluster.has_stand_in()) {
        Collector::new(client).test_restarts(&mut cluster).await;
    }
    // the nodes that answer still get the order, and each result has its reason
    let mut left_to_nodes = vec![Need::Answers];
    left_to_nodes.extend(starts.then_some(Need::NoOtherRestart));
    // a node's own check knows the kind of order, and the test does not
    left_to_nodes.extend((!stops_several).then_some(Need::NextStart));
    order.check(&cluster, &nodes, &left_to_nodes)?;
    if let Some(warning) = warning_for_stop(&cluster, &nodes).filter(|_| is_drain) {
        report!("{warning}");
    }
    let target = |id: &NodeId| {
        let mut new = snapshot
            .all_views()
            .filter(|(_, view)| view.status.cluster.cluster_id.is_empty());
        if let (NodeOrder::Seed(_), Some((at, _))) =
            (&order, new.find(|(_, view)| view.status.node.id == *id))
        {
            return Ok(Target::new(id.clone(), "", at.to_owned()));
        }
        let member = snapshot.target(id).ok_or("is not a member of the ring")?;
        snapshot
            .view_of(member)
            .map_err(|error| error.to_string())?;
        Ok(member.clone())
    };
    let mut results = order
        .send_to(client, nodes.iter().map(|id| (id.clone(), target(id))))
        .await;
    for result in &mut results {
        if !result.ok {
            order.accept_if_fulfilled(result, &snapshot);
            continue;
        }
        if order == NodeOrder::Restart {
            report!("{} restarts; waiting until it serves", result.node_id);
        }
        let waits = |why: &str| report!("still waiting: {why}");
        if let Some(effect) = wait_for_effect(client, &snapshot, result, &order, waits).await {
            result.ok = effect.is_ok();
            let (Ok(message) | Err(message)) = effect;
            result.message = message;
        }
    }
    let ok = results.iter().all(|r| r.ok);
    let nothing_done = results.iter().all(|r| r.had_no_effect);
    let table = Table::of(&results)
        .left("NODE", |result| &result.node_id)
        .left("RESULT", |result| &result.message);
    let document = serde_json::json!({"ok": ok, "nodes": results});
    output.print(&document, table.lines())?;
    Ok(match (ok, nothing_done) {
        (true, _) => exit::OK,
        (false, true) => exit::REFUSED,
        (false, false) => exit::FAILED,
    })
}

fn refuse_foreign<'a>(
    snapshot: &Snapshot,
    nodes: impl IntoIterator<Item = &'a NodeId>,
) -> Result<()> {
    let refusal = |error| CliError::refused(format!("{error}; see `ringmaster doctor`"));
    snapshot.foreign(nodes).map(refusal).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fake_node::{FakeNode, ok};
    use ringmaster_shared::api::{admin::OrderResponse, ring::ClusterResponse};

    use super::*;
    use crate::cli::verbs::tests::exit_code;
    use crate::{ops_fixture as fixture, ops_fixture::id};

    /// Sends an order for `nodes` to a cluster whose only reachable member is node-1, in `lifecycle`.
    async fn ordered(nodes: &[&str], lifecycle: Lifecycle) -> (Exit, Vec<String>) {
        let cluster = fixture::cluster(3);
        let view = Arc::new(Mutex::new(ClusterResponse {
            status: cluster.status.expect("a status").value,
            members: cluster.members.expect("members").value,
            ring: cluster.ring.expect("a ring").value,
        }));
        let orders = Arc::new(Mutex::new(Vec::new()));
        let (shown, log) = (Arc::clone(&view), Arc::clone(&orders));
        let node = FakeNode::start(move |request, _| {
            if request == "GET /api/v1/cluster" {
                return ok(&*shown.lock().expect("one thread"));
            }
            if request == "GET /api/v1/status" {
                return ok(&shown.lock().expect("one thread").status);
            }
            log.lock().expect("one thread").push(request.to_owned());
            shown.lock().expect("one thread").status.node.lifecycle = Lifecycle::Serving;
            ok(&OrderResponse {
                moves_to: None,
                node_id: id("node-1"),
                accepted: true,
                lifecycle,
                message: "starts".to_owned(),
            })
        })
        .await;
        {
            let mut view = view.lock().expect("one thread");
            view.status.node.id = id("node-1");
            view.status.node.lifecycle = lifecycle;
            view.status.node.address.clone_from(&node.address);
            for (name, member) in &mut view.members.cluster_members {
                member.address = if *name == id("node-1") {
                    node.address.clone()
                } else {
                    fake_node::nobody()
                };
            }
        }
        let endpoints = std::slice::from_ref(&node.address);
        let exit = exit_code(endpoints, &format!("start {}", nodes.join(" "))).await;
        let orders = orders.lock().expect("one thread").clone();
        (exit, orders)
    }

    #[tokio::test]
    async fn a_seed_for_a_node_that_has_just_joined_its_cluster_succeeds() {
        let cluster = fixture::cluster(3);
        let view = Arc::new(Mutex::new(ClusterResponse {
            status: cluster.status.expect("a status").value,
            members: cluster.members.expect("members").value,
            ring: cluster.ring.expect("a ring").value,
        }));
        let start = async |name: &'static str, lifecycle| {
            let view = Arc::clone(&view);
            FakeNode::start(move |request, _| {
                let mut view = view.lock().expect("one thread").clone();
                (view.status.node.id, view.status.node.lifecycle) = (id(name), lifecycle);
                match request {
                    "GET /api/v1/status" => ok(&view.status),
                    _ => ok(&view),
                }
            })
            .await
        };
        let member = start("node-1", Lifecycle::Serving).await;
        let new = start("node-4", Lifecycle::Joining).await;
        for (name, listed) in &mut view.lock().expect("one thread").members.cluster_members {
            let is_seed = *name == id("node-1");
            listed.address = if is_seed {
                member.address.clone()
            } else {
                fake_node::nobody()
            };
        }
        let endpoints = std::slice::from_ref(&new.address);
        for (seed, exit) in [
            (member.address.clone(), exit::OK),
            (fake_node::nobody(), exit::REFUSED),
        ] {
            assert_eq!(
                exit_code(endpoints, &format!("start node-4 --seed {seed}")).await,
                exit
            );
        }
    }

    #[tokio::test]
    async fn an_order_reaches_the_named_nodes_or_all_in_standby() {
        let sent = vec!["POST /api/v1/admin/start".to_owned()];
        let held = Lifecycle::Standby;
        assert_eq!(ordered(&["node-1"], held).await, (exit::OK, sent.clone()));
        assert_eq!(ordered(&[], held).await, (exit::OK, sent));
        let none = ordered(&[], Lifecycle::Serving).await;
        assert_eq!(none, (exit::FAILED, vec![]), "the others are silent");
        for absent in ["node-2", "node-9"] {
            assert_eq!(ordered(&[absent], held).await, (exit::REFUSED, vec![]));
        }
        let some = ordered(&["node-1", "node-9"], held).await;
        assert_eq!((some.0, some.1.len()), (exit::FAILED, 1));
    }
}
