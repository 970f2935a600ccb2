//! Ring changes from the console: choose, plan, confirm, follow, cancel.
//!
//! The daemon makes and applies the plans. A plan is valid for one epoch only: if the ring has moved
//! on, the console requests a new one. It applies nothing while its data is stale or frozen, or
//! without a connection.

use jiff::Timestamp;
use ringmaster_client::Outcome;
use ringmaster_ops::{
    change::{
        self, ChangeVerb,
        watch::{ChangeProgress, Watch},
    },
    link::LinkState,
    progress::{StepState, StepView},
};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    error::ErrorCode,
    event::EventCode,
    id::{ClusterId, Epoch, NodeId},
    topology::Step,
};
use tui_input::Input;

use super::{App, Confirm, ConfirmAction, ScreenId, Tone, scroll::Scroll};
use crate::tui::message::{ChangeAnswer, ChangeOutcome, ChangeRequest, DataFailure, Effect};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ChangeState {
    /// The open list of possible changes.
    pub choosing: Option<Choosing>,
    /// The request that the daemon has not answered yet.
    pub asked: Option<PendingRequest>,
    /// The displayed plan.
    pub plan: Option<ShownPlan>,
    /// The current change, or the last one.
    pub run: Option<Run>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choosing {
    pub verb: ChangeVerb,
    pub choices: Vec<Change>,
    pub selected: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub struct PendingRequest {
    pub id: u64,
    pub order: ChangeRequest,
    /// Console clock.
    pub since_ms: u64,
}

/// A plan, or why there is none.
#[derive(Debug, Clone, PartialEq)]
pub struct ShownPlan {
    pub change: Change,
    pub result: Result<PlanResponse, String>,
    /// Console clock when it arrived.
    pub received_ms: u64,
    /// Why it replaced another plan, or what to do first.
    pub note: Option<String>,
    /// The request to apply it had an unknown outcome.
    pub in_doubt: bool,
}

/// A committed change and its progress.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    pub cluster_id: Option<ClusterId>,
    pub watch: Watch,
    /// Started from this console.
    pub ours: bool,
    pub started: Timestamp,
    /// Console clock when the current step began.
    pub step_ms: u64,
    pub steps: Vec<StepView>,
    /// The result as a sentence; `None` while it runs.
    pub outcome: Option<Result<String, String>>,
    /// The epoch in which it ended.
    pub ended: Option<Epoch>,
}

impl Run {
    pub fn is_running(&self) -> bool {
        self.outcome.is_none()
    }

    pub fn change(&self) -> &Change {
        self.watch.change()
    }
}

const COMMITTED: usize = 0;
const COPY: usize = 1;
const DUAL_READS: usize = 2;
const COMPLETE: usize = 3;

impl ChangeState {
    pub fn is_running(&self) -> bool {
        self.run.as_ref().is_some_and(Run::is_running)
    }

    /// Closes the innermost layer; false if none is open.
    pub(super) fn back(&mut self) -> bool {
        self.plan.take().is_some() || self.choosing.take().is_some()
    }
}

/// The epoch of the live ring.
fn epoch(app: &App) -> Option<Epoch> {
    app.cluster.ring.as_ref().map(|r| r.value.epoch)
}

/// Whether the displayed plan can be applied.
pub fn can_apply_plan(app: &App) -> bool {
    let planned = app.procedures.change.plan.as_ref();
    let plan = planned.and_then(|p| p.result.as_ref().ok());
    plan.is_some_and(|p| p.obstacles.is_empty() && epoch(app) == Some(p.base_epoch))
}

/// Opens the list of possible changes; rebalance and cancel have no choices and are planned at once.
pub(super) fn choose(app: &mut App, verb: ChangeVerb) -> Vec<Effect> {
    let choices = change::choices(verb, &app.cluster);
    app.procedures.change.plan = None;
    match choices.as_slice() {
        [] => {
            app.notify(Tone::Info, change::nothing_for(verb, &app.cluster));
            Vec::new()
        }
        [only] if matches!(verb, ChangeVerb::Rebalance | ChangeVerb::Cancel) => {
            let only = only.clone();
            plan(app, only)
        }
        _ => {
            app.procedures.change.choosing = Some(Choosing {
                verb,
                choices,
                selected: 0,
            });
            Vec::new()
        }
    }
}

/// Plans to remove a dead node, or offers candidates that can replace it.
pub(super) fn take_out_dead(app: &mut App, node: NodeId) -> Vec<Effect> {
    let mut choices = change::choices(ChangeVerb::Replace, &app.cluster);
    choices.retain(|c| matches!(c, Change::Replace { dead, .. } if *dead == node));
    let remove = Change::Remove { node };
    if choices.is_empty() {
        return plan(app, remove);
    }
    choices.push(remove);
    app.open(ScreenId::Procedures);
    app.procedures.close_plans();
    app.procedures.change.choosing = Some(Choosing {
        verb: ChangeVerb::Replace,
        choices,
        selected: 0,
    });
    Vec::new()
}

/// Plans the selected change.
pub(super) fn chosen(app: &mut App) -> Vec<Effect> {
    let Some(choosing) = &app.procedures.change.choosing else {
        return Vec::new();
    };
    match choosing.choices.get(choosing.selected).cloned() {
        Some(change) => plan(app, change),
        None => Vec::new(),
    }
}

/// Requests a plan from the daemon. Planning changes nothing, so a read-only console may do it.
pub(super) fn plan(app: &mut App, change: Change) -> Vec<Effect> {
    app.open(ScreenId::Procedures);
    app.procedures.preview = None;
    app.procedures.scroll = Scroll::default();
    ask(app, ChangeRequest::Plan(change))
}

fn ask(app: &mut App, order: ChangeRequest) -> Vec<Effect> {
    let target = match app.link.state {
        LinkState::Disconnected => Err("refused: disconnected from every endpoint"),
        LinkState::Connected | LinkState::Fallback => app.link.target(),
    };
    let endpoint = match target {
        Ok(endpoint) => endpoint,
        Err(why) => {
            app.notify(Tone::Warning, why);
            return Vec::new();
        }
    };
    let id = app.next_request;
    app.next_request += 1;
    app.procedures.change.asked = Some(PendingRequest {
        id,
        order: order.clone(),
        since_ms: app.now_ms,
    });
    vec![Effect::Change {
        endpoint,
        id,
        order,
    }]
}

/// Handles Enter on a plan: opens the confirmation, or plans again if the plan cannot be applied.
pub(crate) fn confirm(app: &mut App) -> Vec<Effect> {
    if app.procedures.change.asked.is_some() {
        return Vec::new();
    }
    let Some(planned) = app.procedures.change.plan.clone() else {
        return Vec::new();
    };
    let Ok(shown) = &planned.result else {
        return ask(app, ChangeRequest::Plan(planned.change));
    };
    if epoch(app) != Some(shown.base_epoch) {
        return replan(app, &planned.change);
    }
    if let Some(why) = shown.obstacles.first() {
        app.notify(Tone::Warning, format!("not now: {why}; planning again"));
        return ask(app, ChangeRequest::Plan(planned.change));
    }
    if let Err(why) = may_change(app) {
        app.notify(Tone::Warning, why);
        return Vec::new();
    }
    let mut effects = vec![shown.summary.clone()];
    effects.extend(shown.risks.iter().cloned());
    app.confirm = Some(Confirm {
        title: ChangeVerb::of(&planned.change).title().to_owned(),
        effects,
        expected: change::word_to_type(&planned.change).unwrap_or_default(),
        input: Input::default(),
        error: None,
        action: ConfirmAction::Change {
            change: planned.change,
            plan_id: shown.plan_id.clone(),
            base_epoch: shown.base_epoch,
        },
    });
    Vec::new()
}

/// Plans again because the ring has moved on to another epoch.
fn replan(app: &mut App, change: &Change) -> Vec<Effect> {
    let now = epoch(app).map_or("another epoch".to_owned(), |e| format!("epoch {e}"));
    app.notify(
        Tone::Warning,
        format!("the ring has moved on to {now}: nothing was changed, planning again"),
    );
    ask(app, ChangeRequest::Plan(change.clone()))
}

fn may_change(app: &App) -> Result<(), String> {
    app.procedures.check_idle()?;
    app.may_write()
}

/// Applies the confirmed plan; the dialog shows an error.
pub(super) fn confirmed(
    app: &mut App,
    change: &Change,
    plan_id: &str,
    base_epoch: Epoch,
) -> Result<Vec<Effect>, String> {
    may_change(app)?;
    if epoch(app) != Some(base_epoch) {
        return Ok(replan(app, change));
    }
    Ok(ask(
        app,
        ChangeRequest::Apply {
            change: change.clone(),
            plan_id: plan_id.to_owned(),
        },
    ))
}

/// Handles the daemon's answer to a plan or apply request.
pub(super) fn answered(app: &mut App, answer: ChangeAnswer) -> Vec<Effect> {
    let Some(asked) = app.procedures.change.asked.take() else {
        return Vec::new();
    };
    if asked.id != answer.id {
        app.procedures.change.asked = Some(asked);
        return Vec::new();
    }
    match answer.result {
        Ok(ChangeOutcome::Planned(plan)) => {
            planned(app, asked.order.into_change(), Ok(*plan));
            Vec::new()
        }
        Ok(ChangeOutcome::Applied(applied)) => {
            app.notify(Tone::Info, applied.message.clone());
            let plan = app.procedures.change.plan.take();
            app.procedures.change.choosing = None;
            app.procedures.show_log = false;
            if !matches!(applied.change, Change::Cancel {}) {
                let watch = Watch::new(applied.change, applied.epoch);
                let watch = match plan.and_then(|p| p.result.ok()) {
                    Some(plan) => watch.planned(&plan),
                    None => watch,
                };
                begin(app, watch, true);
            }
            follow(app);
            Vec::new()
        }
        Err(failure) => refused(app, asked.order, &failure),
    }
}

fn planned(app: &mut App, change: Change, result: Result<PlanResponse, String>) {
    // a plan that replaces one of another epoch says so
    let before = app.procedures.change.plan.as_ref();
    let before = before.filter(|p| p.change == change).map(|p| &p.result);
    let note = match (before, &result) {
        (Some(Ok(old)), Ok(new)) if old.base_epoch != new.base_epoch => Some(format!(
            "the ring moved on from epoch {} to {}: planned again",
            old.base_epoch, new.base_epoch
        )),
        _ => None,
    };
    app.procedures.change.plan = Some(ShownPlan {
        change,
        result,
        received_ms: app.now_ms,
        note,
        in_doubt: false,
    });
}

fn refused(app: &mut App, order: ChangeRequest, failure: &DataFailure) -> Vec<Effect> {
    match order {
        ChangeRequest::Plan(change) => {
            planned(app, change, Err(failure.message.clone()));
            Vec::new()
        }
        ChangeRequest::Apply { change, .. } if failure.code == Some(ErrorCode::Conflict) => {
            let why = failure.message.trim_end_matches('.');
            app.notify(Tone::Warning, format!("{why}; planning again"));
            ask(app, ChangeRequest::Plan(change))
        }
        ChangeRequest::Apply { .. } => {
            if failure.left == Outcome::NotStored {
                app.notify(Tone::Error, format!("not applied: {}", failure.message));
                return Vec::new();
            }
            let advice = format!("check the ring ({}) first", ScreenId::Ring.key());
            if let Some(plan) = &mut app.procedures.change.plan {
                plan.in_doubt = true;
                plan.note = Some(format!("{advice}: {}", failure.message));
            }
            // the screen may cut the notification, so the advice comes first
            let text = format!("outcome unknown: {advice}; {}", failure.message);
            app.notify(Tone::Warning, text);
            Vec::new()
        }
    }
}

fn begin(app: &mut App, watch: Watch, ours: bool) {
    // already followed since before the answer: keeps its progress
    if let Some(run) = &mut app.procedures.change.run
        && run.is_running()
        && run.watch.change() == watch.change()
    {
        run.ours |= ours;
        return;
    }
    let step = |title: &str| StepView {
        title: title.to_owned(),
        state: StepState::Pending,
        detail: String::new(),
        elapsed_ms: 0,
    };
    let mut steps: Vec<StepView> = ["committed", "copy data", "dual reads", "complete"]
        .map(step)
        .into();
    steps[COMMITTED].state = StepState::Done;
    steps[COMMITTED].detail = format!("epoch {}, by a majority of the voters", watch.epoch());
    app.procedures.change.run = Some(Run {
        cluster_id: cluster_id(app),
        watch,
        ours,
        started: app.utc,
        step_ms: app.now_ms,
        steps,
        outcome: None,
        ended: None,
    });
}

fn cluster_id(app: &App) -> Option<ClusterId> {
    let ring = app.cluster.topology.as_ref();
    ring.map(|ring| ring.cluster_id.clone())
}

/// Updates the progress after each report, and detects changes started elsewhere.
pub(crate) fn follow(app: &mut App) {
    // epochs of two clusters do not compare
    let now = cluster_id(app);
    let run = &mut app.procedures.change.run;
    run.take_if(|run| now.is_some() && run.cluster_id != now);
    let Some(ring) = app.cluster.ring.as_ref().map(|r| &r.value) else {
        return;
    };
    if let Some(transition) = &ring.transition
        && !app.procedures.change.is_running()
        // a node that is behind still reports a change that has ended
        && app.procedures.change.run.as_ref().is_none_or(|r| r.ended < Some(ring.epoch))
    {
        // the first epoch seen stands for the one in which it started
        let watch = Watch::new(change::seen(transition), ring.epoch);
        begin(app, watch, false);
    }
    let Some(ring) = app.cluster.ring.as_ref().map(|r| &r.value) else {
        return;
    };
    let (now_ms, epoch) = (app.now_ms, ring.epoch);
    let Some(run) = app
        .procedures
        .change
        .run
        .as_mut()
        .filter(|r| r.is_running())
    else {
        return;
    };
    match run.watch.look(ring) {
        ChangeProgress::NotSeen => {}
        ChangeProgress::Moving { step, moving } => run.update_step(step, moving, now_ms),
        ChangeProgress::Done => {
            // the next change may have begun since
            run.ended = Some(epoch - u64::from(ring.transition.is_some()));
            run.reach(COMPLETE, now_ms);
            run.end(
                StepState::Done,
                format!("epoch {epoch} uses the new table"),
                now_ms,
            );
            let text = format!("done: {}", change::words(run.change()));
            run.outcome = Some(Ok(text.clone()));
            app.notify(Tone::Info, text);
        }
        ChangeProgress::Aborted => {
            run.ended = Some(epoch);
            run.end(
                StepState::Failed,
                format!("aborted at epoch {epoch}"),
                now_ms,
            );
            let aborted = app.cluster.events.iter().rev();
            let mut aborted = aborted.filter(|e| e.code == EventCode::RingChangeAborted);
            let since = run.started;
            let reason = aborted.find(|e| e.time >= since).map(|e| e.message.clone());
            let reason = reason.unwrap_or_else(|| "the ring is unchanged".to_owned());
            let text = format!("aborted: {}", change::words(run.change()));
            run.outcome = Some(Err(format!("{text}; {reason}")));
            app.notify(Tone::Error, text);
        }
    }
}

impl Run {
    fn update_step(&mut self, step: Step, moving: usize, now_ms: u64) {
        let (at, detail) = match step {
            Step::Filling => (
                COPY,
                format!("{moving} partitions; writes go to old and new replicas"),
            ),
            Step::Dual => (
                DUAL_READS,
                format!("{moving} partitions; reads need both the old and new quorum"),
            ),
        };
        self.reach(at, now_ms);
        self.steps[at].detail = detail;
        self.steps[at].elapsed_ms = now_ms.saturating_sub(self.step_ms);
    }

    /// Starts step `at`. All earlier steps are done, even if the console never saw them.
    fn reach(&mut self, at: usize, now_ms: u64) {
        if self.steps[at].state != StepState::Pending {
            return;
        }
        let elapsed = now_ms.saturating_sub(self.step_ms);
        for step in &mut self.steps[..at] {
            if step.state == StepState::Running {
                step.elapsed_ms = elapsed;
            }
            step.state = StepState::Done;
        }
        self.steps[at].state = StepState::Running;
        self.step_ms = now_ms;
    }

    /// Ends the current step, or the next one if none runs.
    fn end(&mut self, state: StepState, detail: String, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.step_ms);
        let mut steps = self.steps.iter_mut();
        if let Some(step) = steps.find(|s| s.state != StepState::Done) {
            step.state = state;
            step.detail = detail;
            step.elapsed_ms = elapsed_ms;
        }
    }

    /// Updates the duration of the current step.
    pub(super) fn tick(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.step_ms);
        let mut steps = self.steps.iter_mut();
        if let Some(step) = steps.find(|s| s.state == StepState::Running) {
            step.elapsed_ms = elapsed_ms;
        }
    }
}

#[cfg(test)]
mod tests;
