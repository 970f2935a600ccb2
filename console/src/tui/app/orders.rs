//! Orders to single nodes: a confirmation that shows their effects, and the answers.

use ringmaster_ops::{
    cluster::Target,
    doctor::needs::Need,
    format,
    operations::order::{KEEPS_QUORUM, NodeOrder, NodeResult, effect_on_clients, warning_for_stop},
};
use ringmaster_shared::{id::NodeId, member::Lifecycle};

use crate::tui::context::{Confirm, ConfirmAction, Context, Tone};

/// Asks whether to give `order` to `nodes`; without any, a repair to all members, and a start to all nodes in standby.
pub(super) fn ask(
    ctx: &mut Context,
    order: NodeOrder,
    mut nodes: Vec<NodeId>,
) -> Result<(), String> {
    ctx.may_operate()?;
    if nodes.is_empty() && order == NodeOrder::Repair {
        let ring = ctx.cluster.topology.as_ref();
        let members = &ring.ok_or("the ring is not known yet")?.members;
        nodes = members.iter().map(|member| member.id.clone()).collect();
    } else if nodes.is_empty() {
        nodes = held(ctx);
        if nodes.is_empty() {
            return Err("no node is in standby".to_owned());
        }
    }
    check(ctx, &order, &nodes)?;
    let targets: Result<Vec<Target>, String> = nodes.iter().map(|id| target(ctx, id)).collect();
    let names = format::names(&nodes);
    let effects = effects(ctx, &order, &nodes);
    // what interrupts a replica has to be typed
    let expected = if order.interrupts() {
        Confirm::name(&words(&nodes))
    } else {
        String::new()
    };
    let title = format!("{} {names}", format::capitalised(order.verb()));
    let is_safe = is_safe(ctx, &order, &nodes);
    let action = ConfirmAction::Order {
        order,
        targets: targets?,
    };
    ctx.confirm = Some(Confirm {
        is_safe,
        ..Confirm::new(action, title, effects, &expected)
    });
    Ok(())
}

/// The refusals of the verbs, before the dialog opens and again when it is confirmed.
pub(super) fn check(ctx: &Context, order: &NodeOrder, nodes: &[NodeId]) -> Result<(), String> {
    // `target` checks the answers as of now, and the dialog of a restart shows what it costs
    let cost = (*order == NodeOrder::Restart).then_some(Need::KeepsQuorum);
    let except: Vec<Need> = cost.into_iter().chain([Need::Answers]).collect();
    let checked = order.check(&ctx.cluster, nodes, &except);
    checked.map_err(|refusal| format!("refused: {}", refusal.0))?;
    for id in nodes {
        target(ctx, id)?;
        if *order == NodeOrder::Start && !held(ctx).contains(id) {
            return Err(format!(
                "{id} is not in standby; :seed helps a node that cannot join"
            ));
        }
    }
    Ok(())
}

/// What the dialog says, and again when it is confirmed.
pub(super) fn effects(ctx: &Context, order: &NodeOrder, nodes: &[NodeId]) -> Vec<String> {
    let mut effects = vec![format!("{}: {}", format::names(nodes), order.effect())];
    effects.extend(nodes.iter().filter_map(|id| {
        let cluster = ctx.cluster.cluster_of(id)?;
        let is_other = ctx.link.cluster_ids.check(cluster).is_err();
        is_other.then(|| format!("{id} belongs to another cluster, {cluster}"))
    }));
    if order.interrupts() {
        effects.push(effect_on_clients(&ctx.cluster, nodes));
    } else if matches!(order, NodeOrder::Drain { .. }) {
        effects.extend(warning_for_stop(&ctx.cluster, nodes));
    }
    effects
}

pub(super) fn is_safe(ctx: &Context, order: &NodeOrder, nodes: &[NodeId]) -> bool {
    *order == NodeOrder::Restart && effect_on_clients(&ctx.cluster, nodes) == KEEPS_QUORUM
}

fn words(nodes: &[NodeId]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    names.join(" ")
}

fn held(ctx: &Context) -> Vec<NodeId> {
    let answers = ctx.cluster.nodes.iter();
    let held = answers.filter(|(_, node)| {
        let own = node.answer(ctx.now_ms);
        own.is_some_and(|own| own.node.lifecycle == Lifecycle::Standby)
    });
    held.map(|(id, _)| id.clone()).collect()
}

fn target(ctx: &Context, id: &NodeId) -> Result<Target, String> {
    let known = ctx.cluster.nodes.get(id).zip(ctx.cluster.target(id));
    let (node, target) = known.ok_or_else(|| format!("unknown node {id}"))?;
    if let Some(error) = &node.error {
        return Err(format!("{id} does not answer: {}", error.message));
    }
    // another node may have taken over its address
    if node.answer(ctx.now_ms).is_none() {
        return Err(format!("{id} does not answer at {}", node.address));
    }
    Ok(target)
}

pub(super) fn answered(ctx: &mut Context, results: &[NodeResult]) {
    let all_well = results.iter().all(|result| result.ok);
    let each = results
        .iter()
        .map(|r| format::with_node_id(&r.node_id, &r.message));
    let text = each.collect::<Vec<_>>().join("; ");
    ctx.notify(if all_well { Tone::Good } else { Tone::Warn }, text);
}
