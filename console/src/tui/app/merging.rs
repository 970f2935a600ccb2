//! Merges the losing clusters of a split brain, after a typed confirmation.

use ringmaster_ops::{
    format,
    merge::{ON_BOTH_SIDES, Plan, Sides},
};
use ringmaster_shared::id::NodeId;
use tui_input::Input;

use super::{App, Confirm, ConfirmAction, Tone, write};
use crate::tui::message::Effect;

/// Asks the nodes of both clusters for the plan.
pub(super) fn ask(app: &mut App, sides: Sides) -> Result<Vec<Effect>, String> {
    write::may_start(app)?;
    app.notify(Tone::Info, "asking the nodes of both clusters");
    Ok(vec![Effect::PlanMerge(sides)])
}

/// Opens the confirmation, unless the operator has begun something else.
pub(super) fn planned(app: &mut App, sides: Sides, plan: Result<Plan, String>) {
    let plan = match plan {
        Ok(plan) => plan,
        Err(why) => return app.notify(Tone::Error, format!("no plan to merge: {why}")),
    };
    if app.confirm.is_some() || app.prompt.is_some() {
        return;
    }
    let pending = plan.steps.iter().filter(|step| step.is_pending());
    let nodes: Vec<&NodeId> = pending.map(|step| &step.node_id).collect();
    if nodes.is_empty() {
        let text = "nothing to merge: these nodes are in one cluster";
        return app.notify(Tone::Info, text);
    }
    let mut effects = vec![format!(
        "one after the other, these nodes push their data into it and join it: {}",
        format::names(&nodes)
    )];
    effects.extend(ON_BOTH_SIDES.map(str::to_owned));
    let left_out = plan.left_out.iter();
    effects.extend(
        left_out.map(|node| format!("{node} does not answer: data that only it has stays there")),
    );
    app.confirm = Some(Confirm {
        title: format!(
            "Merge into the cluster of {}",
            sides.into.first().map_or("", String::as_str)
        ),
        effects,
        expected: format!("merge {}", format::plural(nodes.len(), "node")),
        input: Input::default(),
        error: None,
        action: ConfirmAction::Merge {
            plan,
            into: sides.into,
        },
    });
}
