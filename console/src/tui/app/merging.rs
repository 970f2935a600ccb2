//! Merges the losing clusters of a split brain, after a typed confirmation.

use ringmaster_ops::{
    format,
    operations::merge::{EFFECTS, Plan, Sides},
};
use ringmaster_shared::id::NodeId;

use crate::tui::{
    context::{Cause, Confirm, ConfirmAction, Context, Tone},
    message::Effect,
};

/// Asks the nodes of all clusters for the plan.
pub(super) fn ask(ctx: &mut Context, sides: Sides) -> Result<(), String> {
    ctx.may_start()?;
    ctx.notify_while(
        Cause::PlanningMerge,
        Tone::Good,
        "asking the nodes of all clusters",
    );
    ctx.effects.push(Effect::PlanMerge(sides));
    Ok(())
}

/// Opens the confirmation, unless the operator has begun something else.
pub(super) fn planned(ctx: &mut Context, sides: Sides, plan: Result<Plan, String>) {
    ctx.end_notification(Cause::PlanningMerge);
    let plan = match plan {
        Ok(plan) => plan,
        Err(why) => return ctx.notify(Tone::Bad, format!("no plan to merge: {why}")),
    };
    if ctx.confirm.is_some() || ctx.prompt.is_some() {
        return;
    }
    let nodes: Vec<&NodeId> = plan.pending().collect();
    if nodes.is_empty() {
        let text = "nothing to merge: these nodes are in one cluster";
        return ctx.notify(Tone::Good, text);
    }
    let mut effects = vec![format!(
        "one after the other, these nodes push their data into it and join it: {}",
        format::names(&nodes)
    )];
    effects.extend(EFFECTS.map(str::to_owned));
    let left_out = plan.left_out.iter();
    effects.extend(
        left_out.map(|node| format!("{node} does not answer: data that only it has stays there")),
    );
    let title = format!(
        "Merge into cluster {} of {}",
        format::cluster_id(&plan.into_cluster),
        sides.into.first().map_or("", String::as_str)
    );
    let expected = Confirm::name(format::cluster_id(&plan.into_cluster));
    let action = ConfirmAction::Merge {
        plan,
        into: sides.into,
    };
    ctx.confirm = Some(Confirm::new(action, title, effects, &expected));
}
