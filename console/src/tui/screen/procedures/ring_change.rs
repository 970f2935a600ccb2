//! Ring changes from the console: choose, plan, confirm, follow, cancel.
//!
//! The daemon makes and applies the plans. A plan is valid for one epoch only: if the ring has moved
//! on, the console requests a new one. It applies nothing while its data is stale or frozen, or
//! without a connection.

use jiff::Timestamp;
use ringmaster_client::Outcome;
use ringmaster_ops::{
    cluster::change::{
        self, ChangeVerb,
        watch::{ChangeProgress, Watch},
    },
    format,
    operations::progress::{StepState, StepView},
};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    error::ErrorCode,
    event::EventCode,
    id::{ClusterId, Epoch, NodeId},
    topology::Step,
};

use super::Procedures;
use crate::tui::{
    action::ScreenId,
    context::{Cause, Confirm, ConfirmAction, Context, Tone},
    message::{ChangeOutcome, ChangeRequest, DataFailure, Op},
    scroll::Scroll,
    view::work::RING_CHANGE_STEPS,
};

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
    pub ended_utc: Option<Timestamp>,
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
}

/// The epoch of the live ring.
fn epoch(ctx: &Context) -> Option<Epoch> {
    ctx.cluster.ring.as_ref().map(|r| r.value.epoch)
}

/// Whether the displayed plan can be applied.
pub fn can_apply_plan(state: &Procedures, ctx: &Context) -> bool {
    let planned = state.change.plan.as_ref();
    let plan = planned.and_then(|p| p.result.as_ref().ok());
    plan.is_some_and(|p| p.obstacles.is_empty() && epoch(ctx) == Some(p.base_epoch))
}

/// Opens the list of possible changes; rebalance and cancel have no choices and are planned at once.
pub fn choose(state: &mut Procedures, ctx: &mut Context, verb: ChangeVerb) {
    let choices = change::choices(verb, &ctx.cluster);
    state.change.plan = None;
    match choices.as_slice() {
        [] => ctx.notify(Tone::Quiet, change::nothing_for(verb, &ctx.cluster)),
        [only] if matches!(verb, ChangeVerb::Rebalance | ChangeVerb::Cancel) => {
            plan(state, ctx, only.clone());
        }
        _ => {
            state.change.choosing = Some(Choosing {
                verb,
                choices,
                selected: 0,
            });
        }
    }
}

/// Plans to remove a dead node, or offers candidates that can replace it.
pub fn take_out_dead(state: &mut Procedures, ctx: &mut Context, node: NodeId) {
    let mut choices = change::choices(ChangeVerb::Replace, &ctx.cluster);
    choices.retain(|c| matches!(c, Change::Replace { dead, .. } if *dead == node));
    let remove = Change::Remove { node };
    if choices.is_empty() {
        return plan(state, ctx, remove);
    }
    choices.push(remove);
    ctx.open(ScreenId::Procedures);
    state.close_plans();
    state.change.choosing = Some(Choosing {
        verb: ChangeVerb::Replace,
        choices,
        selected: 0,
    });
}

/// Plans the selected change.
pub fn chosen(state: &mut Procedures, ctx: &mut Context) {
    let choosing = state.change.choosing.as_ref();
    if let Some(change) = choosing.and_then(|c| c.choices.get(c.selected).cloned()) {
        plan(state, ctx, change);
    }
}

/// Requests a plan from the daemon. Planning changes nothing, so a read-only console may do it.
pub fn plan(state: &mut Procedures, ctx: &mut Context, change: Change) {
    ctx.open(ScreenId::Procedures);
    state.preview = None;
    state.scroll = Scroll::default();
    ask(state, ctx, ChangeRequest::Plan(change));
}

fn ask(state: &mut Procedures, ctx: &mut Context, order: ChangeRequest) {
    let endpoint = match ctx.connected_endpoint() {
        Ok(endpoint) => endpoint,
        Err(why) => return ctx.notify(Tone::Warn, why),
    };
    state.change.asked = Some(PendingRequest {
        id: ctx.request(endpoint, Op::Change(order.clone())),
        order,
        since_ms: ctx.now_ms,
    });
}

/// Handles Enter on a plan: opens the confirmation, or plans again if the plan cannot be applied.
pub fn confirm(state: &mut Procedures, ctx: &mut Context) {
    if state.change.asked.is_some() {
        return;
    }
    let Some(planned) = state.change.plan.clone() else {
        return;
    };
    let Ok(shown) = &planned.result else {
        return ask(state, ctx, ChangeRequest::Plan(planned.change));
    };
    if epoch(ctx) != Some(shown.base_epoch) {
        return replan(state, ctx, &planned.change);
    }
    if let Some(why) = shown.obstacles.first() {
        let text = format!("not now: {why}; planning again");
        ctx.notify_while(Cause::Obstacle, Tone::Warn, text);
        return ask(state, ctx, ChangeRequest::Plan(planned.change));
    }
    if let Err(why) = ctx.may_start() {
        return ctx.notify(Tone::Warn, why);
    }
    let mut effects = vec![shown.summary.clone()];
    effects.extend(shown.risks.iter().cloned());
    let title = ChangeVerb::of(&planned.change).title().to_owned();
    let expected =
        change::word_to_type(&planned.change, shown.replication_factor).unwrap_or_default();
    let action = ConfirmAction::Change(planned.change, Box::new(shown.clone()));
    ctx.confirm = Some(Confirm::new(action, title, effects, &expected));
}

/// Plans again because the ring has moved on to another epoch.
fn replan(state: &mut Procedures, ctx: &mut Context, change: &Change) {
    let now = epoch(ctx).map_or("another epoch".to_owned(), |e| format!("epoch {e}"));
    let text = format!("the ring has moved on to {now}: nothing was changed, planning again");
    ctx.notify(Tone::Warn, text);
    ask(state, ctx, ChangeRequest::Plan(change.clone()));
}

/// Applies the confirmed plan; the dialog shows an error.
pub fn confirmed(
    state: &mut Procedures,
    ctx: &mut Context,
    change: Change,
    plan: PlanResponse,
) -> Result<(), String> {
    ctx.may_start()?;
    if epoch(ctx) != Some(plan.base_epoch) {
        replan(state, ctx, &change);
        return Ok(());
    }
    let plan_id = plan.plan_id;
    ask(state, ctx, ChangeRequest::Apply { change, plan_id });
    Ok(())
}

/// Handles the daemon's answer to a plan or apply request.
pub fn answered(
    state: &mut Procedures,
    ctx: &mut Context,
    id: u64,
    result: Result<ChangeOutcome, DataFailure>,
) {
    let Some(asked) = state.change.asked.take_if(|asked| asked.id == id) else {
        return;
    };
    match result {
        Ok(ChangeOutcome::Planned(plan)) => {
            if plan.obstacles.is_empty() {
                ctx.end_notification(Cause::Obstacle);
            }
            planned(state, ctx, asked.order.into_change(), Ok(*plan));
        }
        Ok(ChangeOutcome::Applied(applied)) => {
            ctx.notify(Tone::Good, applied.message.clone());
            let plan = state.change.plan.take();
            state.change.choosing = None;
            state.show_log = false;
            if !matches!(applied.change, Change::Cancel {}) {
                let watch = Watch::new(applied.change, applied.epoch);
                let watch = match plan.and_then(|p| p.result.ok()) {
                    Some(plan) => watch.planned(&plan),
                    None => watch,
                };
                begin(state, ctx, watch, true);
            }
            follow(state, ctx);
        }
        Err(failure) => refused(state, ctx, asked.order, &failure),
    }
}

fn planned(
    state: &mut Procedures,
    ctx: &Context,
    change: Change,
    result: Result<PlanResponse, String>,
) {
    // a plan that replaces one of another epoch says so
    let before = state.change.plan.as_ref();
    let before = before.filter(|p| p.change == change).map(|p| &p.result);
    let note = match (before, &result) {
        (Some(Ok(old)), Ok(new)) if old.base_epoch != new.base_epoch => Some(format!(
            "the ring moved on from epoch {} to {}: planned again",
            old.base_epoch, new.base_epoch
        )),
        _ => None,
    };
    state.change.plan = Some(ShownPlan {
        change,
        result,
        received_ms: ctx.now_ms,
        note,
        in_doubt: false,
    });
}

fn refused(state: &mut Procedures, ctx: &mut Context, order: ChangeRequest, failure: &DataFailure) {
    match order {
        ChangeRequest::Plan(change) => planned(state, ctx, change, Err(failure.message.clone())),
        ChangeRequest::Apply { change, .. } if failure.code == Some(ErrorCode::Conflict) => {
            let why = failure.message.trim_end_matches('.');
            ctx.notify(Tone::Warn, format!("{why}; planning again"));
            ask(state, ctx, ChangeRequest::Plan(change));
        }
        ChangeRequest::Apply { .. } => {
            if failure.left == Outcome::NotStored {
                return ctx.notify(Tone::Bad, format!("not applied: {}", failure.message));
            }
            let advice = format!("check the ring ({}) first", ScreenId::Ring.key());
            if let Some(plan) = &mut state.change.plan {
                plan.in_doubt = true;
                plan.note = Some(format!("{advice}: {}", failure.message));
            }
            // the screen may cut the notification, so the advice comes first
            let text = format!("outcome unknown: {advice}; {}", failure.message);
            ctx.notify(Tone::Warn, text);
        }
    }
}

fn begin(state: &mut Procedures, ctx: &Context, watch: Watch, ours: bool) {
    // already followed since before the answer: keeps its progress
    if let Some(run) = &mut state.change.run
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
    let mut steps: Vec<StepView> = RING_CHANGE_STEPS.map(step).into();
    steps[COMMITTED].state = StepState::Done;
    steps[COMMITTED].detail = format!("epoch {}, by a majority of the voters", watch.epoch());
    state.change.run = Some(Run {
        cluster_id: cluster_id(ctx),
        watch,
        ours,
        started: ctx.utc,
        step_ms: ctx.now_ms,
        steps,
        outcome: None,
        ended: None,
        ended_utc: None,
    });
}

fn cluster_id(ctx: &Context) -> Option<ClusterId> {
    let ring = ctx.cluster.topology.as_ref();
    ring.map(|ring| ring.cluster_id.clone())
}

/// Updates the progress after each report, and detects changes started elsewhere.
pub fn follow(state: &mut Procedures, ctx: &mut Context) {
    // epochs of two clusters do not compare
    let now = cluster_id(ctx);
    let run = &mut state.change.run;
    run.take_if(|run| now.is_some() && run.cluster_id != now);
    let Some(ring) = ctx.cluster.ring.as_ref().map(|r| &r.value) else {
        return;
    };
    if let Some(transition) = &ring.transition
        && !state.change.is_running()
        // a node that is behind still reports a change that has ended
        && state.change.run.as_ref().is_none_or(|r| r.ended < Some(ring.epoch))
    {
        // the first epoch seen stands for the one in which it started
        let watch = Watch::new(change::seen(transition), ring.epoch);
        begin(state, ctx, watch, false);
    }
    let (now_ms, epoch) = (ctx.now_ms, ring.epoch);
    let Some(run) = state.change.run.as_mut().filter(|r| r.is_running()) else {
        return;
    };
    match run.watch.look(ring) {
        ChangeProgress::NotSeen => {}
        ChangeProgress::Moving { step, moving } => run.update_step(step, moving, now_ms),
        ChangeProgress::Done => {
            // the next change may have begun since
            let ended = epoch - u64::from(ring.transition.is_some());
            let text = format!("done: {}", change::words(run.change()));
            let detail = format!("epoch {epoch} uses the new table");
            run.reach(COMPLETE, now_ms);
            run.end(ctx, ended, detail, Ok(text.clone()));
            ctx.notify(Tone::Good, text);
        }
        ChangeProgress::Aborted => {
            let aborted = ctx.cluster.events.iter().rev();
            let mut aborted = aborted.filter(|e| e.code == EventCode::RingChangeAborted);
            let since = run.started;
            let reason = aborted.find(|e| e.time >= since).map(|e| e.message.clone());
            let reason = reason.unwrap_or_else(|| "the ring is unchanged".to_owned());
            let text = format!("aborted: {}", change::words(run.change()));
            let detail = format!("aborted at epoch {epoch}");
            run.end(ctx, epoch, detail, Err(format!("{text}; {reason}")));
            ctx.notify(Tone::Bad, text);
        }
    }
}

impl Run {
    fn update_step(&mut self, step: Step, moving: usize, now_ms: u64) {
        let moving = format::plural(moving, "partition");
        let (at, detail) = match step {
            Step::Filling => (COPY, format!("{moving}; writes go to old and new")),
            Step::Dual => (
                DUAL_READS,
                format!("{moving}; reads need both the old and new quorum"),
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

    /// Ends the change in `epoch`, with its current step, or the next one if none runs.
    fn end(&mut self, ctx: &Context, epoch: Epoch, detail: String, result: Result<String, String>) {
        if let Some(step) = self.steps.iter_mut().find(|s| s.state != StepState::Done) {
            step.state = match result {
                Ok(_) => StepState::Done,
                Err(_) => StepState::Failed,
            };
            step.detail = detail;
            step.elapsed_ms = ctx.now_ms.saturating_sub(self.step_ms);
        }
        (self.ended, self.ended_utc, self.outcome) = (Some(epoch), Some(ctx.utc), Some(result));
    }

    /// Updates the duration of the current step.
    pub fn tick(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.step_ms);
        let mut steps = self.steps.iter_mut();
        if let Some(step) = steps.find(|s| s.state == StepState::Running) {
            step.elapsed_ms = elapsed_ms;
        }
    }
}

#[cfg(test)]
mod tests;
