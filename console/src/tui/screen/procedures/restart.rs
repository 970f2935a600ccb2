//! Restarts: a preview, a typed confirmation, and a last check that the preview still holds.

use ringmaster_ops::{
    cluster::Target,
    format,
    operations::{
        procedure,
        progress::{Job, Preview, ProcedureCommand, ProcedureKind},
    },
};
use ringmaster_shared::id::NodeId;

use super::{Procedures, takeover};
use crate::tui::{
    context::{Cause, Confirm, ConfirmAction, Context, Tone},
    message::Effect,
    scroll::Scroll,
};

pub fn preview(state: &mut Procedures, ctx: &Context, job: &Job) {
    let at = ProcedureKind::ALL.iter().position(|k| *k == job.kind());
    state.selected = at.unwrap_or(0);
    state.close_plans();
    state.preview = Some(preview_now(ctx, job));
}

fn preview_now(ctx: &Context, job: &Job) -> Preview {
    procedure::plan::preview(job, &ctx.cluster, &ctx.link.endpoints, ctx.now_ms)
}

pub fn confirm(state: &mut Procedures, ctx: &mut Context) {
    let Some(preview) = state.preview.clone() else {
        return;
    };
    if let Err(why) = ctx.may_start() {
        return ctx.notify(Tone::Warn, why);
    }
    if !preview.blocked.is_empty() {
        // the obstacle may be gone; the new preview is shown before it can be confirmed
        let now = preview_now(ctx, &preview.job);
        match now.blocked.first() {
            Some(why) => {
                ctx.notify_while(Cause::Obstacle, Tone::Warn, format!("not now: {why}"));
            }
            None => ctx.end_notification(Cause::Obstacle),
        }
        state.preview = Some(now);
        return;
    }
    let nodes = format::plural(preview.nodes.len(), "node");
    let kind = preview.job.kind();
    let cluster = match (&ctx.name, &ctx.link.endpoint) {
        (Some((name, _)), _) => format!(" of {name}"),
        (None, Some(endpoint)) => format!(" at {endpoint}"),
        (None, None) => String::new(),
    };
    let title = format!("{} of {nodes}{cluster}", kind.title());
    // the words name what happens, because the effects differ
    let expected = match &preview.job {
        Job::Clean(options) if options.merge.is_some() => "merge and restart".to_owned(),
        _ => kind.title().to_lowercase(),
    };
    let action = ConfirmAction::Procedure {
        job: preview.job,
        targets: targets(ctx, &preview.nodes),
    };
    ctx.confirm = Some(Confirm {
        is_safe: preview.is_safe,
        ..Confirm::new(action, title, preview.effects, &expected)
    });
}

fn targets(ctx: &Context, nodes: &[NodeId]) -> Vec<Target> {
    let target = |id: &NodeId| {
        let members = &ctx.cluster.members.as_ref()?.value;
        let address = members.cluster_members.get(id)?.address.clone();
        Some(Target::new(id.clone(), &members.cluster_id, address))
    };
    nodes.iter().filter_map(target).collect()
}

/// Starts the confirmed restart if it is still valid; the dialog shows an error.
pub fn confirmed(
    state: &mut Procedures,
    ctx: &mut Context,
    job: Job,
    agreed: Vec<Target>,
) -> Result<(), String> {
    ctx.may_start()?;
    match &job {
        Job::Clean(_) | Job::Rolling | Job::Upgrade => still_planned(ctx, &job, &agreed)?,
        Job::Finish(taken) | Job::Abort(taken) => takeover::check_still_running(ctx, &taken.id)?,
    }
    state.preview = None;
    state.show_log = false;
    state.scroll = Scroll::default();
    let command = ProcedureCommand::Start(job, agreed);
    ctx.effects.push(Effect::Procedure(command));
    Ok(())
}

/// The cluster that remains, if the job begins with a merge. The dashboard follows its nodes there.
pub fn merge_target(ctx: &Context, job: &Job) -> Option<String> {
    let Job::Clean(options) = job else {
        return None;
    };
    let into = &options.merge.as_ref()?.into;
    let all = ctx
        .cluster
        .answers_of_all_clusters(ctx.cluster.picture_ms());
    let (_, status) = all.into_iter().find(|(at, _)| into.contains(at))?;
    Some(status.cluster.cluster_id.clone())
}

fn still_planned(ctx: &Context, job: &Job, agreed: &[Target]) -> Result<(), String> {
    let now = preview_now(ctx, job);
    if let Some(why) = now.blocked.first() {
        return Err(format!("no longer possible: {why}"));
    }
    if now.job != *job || targets(ctx, &now.nodes) != agreed {
        return Err("the members changed since the preview; open it again".to_owned());
    }
    if !now.is_safe && ctx.confirm.as_ref().is_some_and(|confirm| confirm.is_safe) {
        return Err("it would fail requests, unlike in the preview; open that again".to_owned());
    }
    Ok(())
}

/// Cancels the restart or merge of this console, unless it has ended.
pub fn cancel(ctx: &mut Context) {
    if ctx.running().is_some() {
        ctx.notify(Tone::Warn, "cancelling at the next safe point");
        ctx.effects
            .push(Effect::Procedure(ProcedureCommand::Cancel));
    }
}

/// [`cancel`], after a confirmation.
pub fn ask_cancel(ctx: &mut Context) {
    let Some(title) = ctx.running() else {
        return;
    };
    let title = format!("Cancel the {}", title.to_lowercase());
    let effects = vec!["It stops at the next safe point. What is done stays done.".to_owned()];
    ctx.confirm = Some(Confirm::new(ConfirmAction::Cancel, title, effects, ""));
}
