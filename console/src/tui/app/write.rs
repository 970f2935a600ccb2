//! Procedures and confirmations. Nothing changes the cluster if the console is read-only, frozen,
//! disconnected or stale, or if another procedure is running.

use ringmaster_ops::{
    change::ChangeVerb,
    link::{IS_FILE, LinkState},
    procedure,
    progress::{Job, Preview, ProcedureCommand, ProcedureKind, Target},
};
use ringmaster_shared::id::NodeId;
use tui_input::Input;

use super::{
    App, Confirm, ConfirmAction, ScreenId, Tone, data, orders, ring_change, scroll::Scroll,
    takeover,
};
use crate::tui::message::{DataOp, Effect};

impl App {
    /// Whether this console may change the cluster, or why not.
    pub fn may_write(&self) -> Result<(), String> {
        if self.link.is_file {
            return Err(IS_FILE.to_owned());
        }
        if self.read_only {
            return Err(
                "refused: this console is read-only, by --read-only or its config file".to_owned(),
            );
        }
        if self.frozen.is_some() {
            return Err("refused: the view is frozen; Space unfreezes it".to_owned());
        }
        if self.link.state == LinkState::Disconnected {
            return Err("refused: disconnected from every endpoint".to_owned());
        }
        if self.cluster.is_stale(self.now_ms) {
            return Err(match self.cluster.age_ms(self.now_ms) {
                Some(age) => format!("refused: the displayed data is {} s old", age / 1000),
                None => "refused: no cluster data received yet".to_owned(),
            });
        }
        Ok(())
    }
}

pub(super) fn preview(app: &mut App, job: &Job) {
    let at = ProcedureKind::ALL.iter().position(|k| *k == job.kind());
    app.procedures.selected = at.unwrap_or(0);
    app.procedures.close_plans();
    app.procedures.preview = Some(preview_now(app, job));
}

fn preview_now(app: &App, job: &Job) -> Preview {
    procedure::plan::preview(job, &app.cluster, &app.link.endpoints, app.now_ms)
}

pub(super) fn confirm_procedure(app: &mut App) {
    let Some(preview) = app.procedures.preview.clone() else {
        return;
    };
    if let Err(why) = may_start(app) {
        app.notify(Tone::Warning, why);
        return;
    }
    if !preview.blocked.is_empty() {
        // the obstacle may be gone; the new preview is shown before it can be confirmed
        let now = preview_now(app, &preview.job);
        if let Some(why) = now.blocked.first() {
            app.notify(Tone::Warning, format!("not now: {why}"));
        }
        app.procedures.preview = Some(now);
        return;
    }
    let (count, kind) = (preview.nodes.len(), preview.job.kind());
    app.confirm = Some(Confirm {
        title: format!("{} of {count} nodes", kind.title()),
        effects: preview.effects.clone(),
        // names the restart, because a clean restart refuses writes and a rolling one does not
        expected: format!("{} {count} nodes", kind.title().to_lowercase()),
        input: Input::default(),
        error: None,
        action: ConfirmAction::Procedure {
            job: preview.job,
            targets: targets(app, &preview.nodes),
        },
    });
}

fn targets(app: &App, nodes: &[NodeId]) -> Vec<Target> {
    let members = app.cluster.members.as_ref();
    let target = |id: &NodeId| {
        Some(Target {
            id: id.clone(),
            address: members?.value.cluster_members.get(id)?.address.clone(),
        })
    };
    nodes.iter().filter_map(target).collect()
}

pub(super) fn may_start(app: &App) -> Result<(), String> {
    app.procedures.check_idle()?;
    app.may_write()
}

/// Runs the confirmed action if it is still valid; the dialog shows an error.
pub(super) fn confirmed(app: &mut App, action: &ConfirmAction) -> Result<Vec<Effect>, String> {
    match action {
        ConfirmAction::Delete { key, expects } => {
            app.may_write()?;
            let (key, expects) = (key.clone(), expects.clone());
            Ok(vec![data::send(app, DataOp::Delete { key, expects })?])
        }
        ConfirmAction::Order { order, targets } => {
            app.may_write()?;
            let nodes: Vec<NodeId> = targets.iter().map(|t| t.id.clone()).collect();
            let effects = orders::effects(app, order, &nodes);
            if let Some(confirm) = &mut app.confirm
                && confirm.effects != effects
            {
                confirm.effects = effects;
                return Err("the effect has changed since the dialog opened; see above".to_owned());
            }
            Ok(vec![Effect::Order(order.clone(), targets.clone())])
        }
        ConfirmAction::Change {
            change,
            plan_id,
            base_epoch,
        } => ring_change::confirmed(app, change, plan_id, *base_epoch),
        ConfirmAction::Merge { plan, into } => {
            may_start(app)?;
            app.open(ScreenId::Procedures);
            app.procedures.close_plans();
            let (plan, into) = (plan.clone(), into.clone());
            Ok(vec![Effect::Procedure(ProcedureCommand::Merge {
                plan,
                into,
            })])
        }
        ConfirmAction::Procedure {
            job,
            targets: agreed,
        } => {
            may_start(app)?;
            match job {
                Job::Begin(_) | Job::Upgrade => still_planned(app, job, agreed)?,
                Job::Finish(taken) | Job::Abort(taken) => {
                    takeover::check_still_running(app, &taken.id)?;
                }
            }
            app.procedures.preview = None;
            app.procedures.scroll = Scroll::default();
            let command = ProcedureCommand::Start(job.clone(), agreed.clone());
            Ok(vec![Effect::Procedure(command)])
        }
    }
}

fn still_planned(app: &App, job: &Job, agreed: &[Target]) -> Result<(), String> {
    let now = preview_now(app, job);
    if let Some(why) = now.blocked.first() {
        return Err(format!("no longer possible: {why}"));
    }
    if targets(app, &now.nodes) != agreed {
        return Err("the members changed since the preview; open it again".to_owned());
    }
    Ok(())
}

pub(super) fn cancel(app: &mut App) -> Vec<Effect> {
    if app.procedures.running().is_some() {
        app.notify(Tone::Warning, "cancelling at the next safe point");
        vec![Effect::Procedure(ProcedureCommand::Cancel)]
    } else if app.remote_restart().is_some() {
        takeover::abort(app);
        Vec::new()
    } else {
        ring_change::choose(app, ChangeVerb::Cancel)
    }
}
