//! Updates the state for one message and returns the effects to run.

use crossterm::event::{KeyEvent, KeyEventKind};
use ringmaster_ops::{
    cluster::{Arrival, LinkState, LinkView},
    operations::progress::Progress,
};
use ringmaster_shared::api::procedure::CANCELLED;

use super::{App, act, input, merging, mouse, orders, other_cluster, subcommand};
use crate::tui::{
    action::ScreenId,
    context::{Cause, Context, LinkChange, Tone},
    keymap::{self, Meaning},
    message::{Effect, Msg, Op, Request},
    screen::{
        KEYMAP,
        data::{deletion, edit, live, operation, siblings},
        procedures::ring_change,
        top::{limit, release},
    },
};

/// A connection that changes earlier is part of the same change.
const SETTLED_MS: u64 = 1_000;
/// A notification stays at least this long before one about the connection replaces it.
const ANSWER_MS: u64 = 2_500;
/// Maximum length of [`Context::link_log`].
const LINK_LOG_MAX: usize = 100;

/// Handles one message. The caller has set the clocks of the context.
pub fn update(app: &mut App, msg: Msg) -> Vec<Effect> {
    if let Msg::Answer(_)
    | Msg::ChangeAnswered(..)
    | Msg::Ordered(_)
    | Msg::Limited(_)
    | Msg::Siblings(_) = msg
    {
        app.unanswered = app.unanswered.saturating_sub(1);
    }
    let is_second = matches!(msg, Msg::Second);
    handle(app, msg);
    other_cluster::poll(app);
    app.ctx.drop_outdated_notification();
    for screen in ScreenId::ALL {
        app.screens.get_mut(screen).poll(&mut app.ctx, is_second);
    }
    let effects = std::mem::take(&mut app.ctx.effects);
    let is_awaited = |effect: &&Effect| match effect {
        Effect::Request(Request { op, .. }) => matches!(
            op,
            Op::Data(_) | Op::Change(_) | Op::Limit(_) | Op::Siblings
        ),
        other => matches!(other, Effect::Order(..)),
    };
    app.unanswered += effects.iter().filter(is_awaited).count();
    effects
}

fn handle(app: &mut App, msg: Msg) {
    let ctx = &mut app.ctx;
    let (now_ms, utc) = (ctx.now_ms, ctx.utc);
    let (data, procedures) = (&mut app.screens.data, &mut app.screens.procedures);
    match msg {
        Msg::Key(key) => press(app, &key),
        Msg::Mouse(event) => mouse::handle(app, event),
        Msg::Paste(text) => input::paste(app, &text),
        Msg::Size(columns, rows) => ctx.size = (columns, rows),
        Msg::Display(display) => ctx.display = display,
        Msg::Second => ctx.cluster.sample(Arrival { now_ms, utc }),
        Msg::Link(view) => {
            let own = &ctx.link.cluster_ids.own;
            let has_switched = own.is_some() && *own != view.cluster_ids.own;
            link(ctx, *view);
            if has_switched {
                other_cluster::switched(app);
            }
        }
        Msg::Report(report) => {
            ctx.cluster.apply(report, Arrival { now_ms, utc });
            if let Some(frozen) = &mut ctx.frozen {
                frozen.held += 1;
            }
            ring_change::follow(procedures, ctx);
        }
        Msg::Answer(answer) => {
            release::answered(&mut app.screens.top, ctx, &answer);
            operation::answered(data, ctx, *answer);
        }
        Msg::Top(id, answer) => app.screens.top.reports.answered(ctx, id, *answer),
        Msg::Limited(result) => limit::answered(&mut app.screens.top, ctx, result),
        Msg::Siblings(keys) => siblings::found(data, ctx, keys),
        Msg::Edited(result) => edit::edited(data, ctx, result),
        Msg::Replicas(id, replicas) => operation::compared(data, id, *replicas),
        Msg::Keys(id, page) => data.browser.answered(ctx, id, page),
        Msg::Sizes(id, sizes) => data.browser.sizes.answered(ctx.now_ms, id, sizes),
        Msg::History(id, answer) => {
            if let Some(list) = &mut data.history {
                list.answered(ctx.now_ms, id, answer);
            }
        }
        Msg::Plan(id, answer) => {
            if let Some(list) = &mut data.history {
                list.sets.answered(id, answer, &ctx.times);
            }
        }
        Msg::Folder(id, request, answer) => deletion::answered(data, ctx, id, &request, *answer),
        Msg::Followed(answer) => operation::followed(data, ctx, *answer),
        Msg::Watched(id, batch) => live::watched(data, ctx, id, batch),
        Msg::ChangeAnswered(id, result) => ring_change::answered(procedures, ctx, id, *result),
        Msg::Progress(progress) => {
            if matches!(progress.outcome, Some(Err(_))) {
                app.switching.merge_target = None;
            }
            progressed(ctx, *progress);
        }
        Msg::Ordered(answers) => orders::answered(ctx, &answers),
        Msg::Printed(line) => subcommand::printed(ctx, line),
        Msg::SubcommandEnded(result) => subcommand::ended(ctx, result),
        Msg::MergePlanned(sides, plan) => merging::planned(ctx, sides, plan),
    }
}

fn press(app: &mut App, key: &KeyEvent) {
    if key.kind == KeyEventKind::Release {
        return;
    }
    if app.ctx.confirm.is_some() {
        return input::confirm_key(app, key);
    }
    if app.ctx.prompt.is_some() {
        return input::prompt_key(app, key);
    }
    // the output uses Doctor's bindings, which have Enter and redefine no key that scrolls
    let screen = if app.ctx.output.is_some() {
        ScreenId::Doctor
    } else {
        app.ctx.screen
    };
    match keymap::meaning(KEYMAP, key, app.half.take(), screen) {
        Meaning::Do(action) if app.ctx.output.is_some() => subcommand::act(&mut app.ctx, action),
        Meaning::Do(action) => act::act(app, app.ctx.screen, action),
        Meaning::Half(letter) => app.half = Some(letter),
        Meaning::Nothing => {}
    }
}

fn link(ctx: &mut Context, view: LinkView) {
    let before = std::mem::replace(&mut ctx.link, view);
    if before.state == ctx.link.state {
        return;
    }
    let mut lasted_ms = ctx.link.since_ms.saturating_sub(before.since_ms);
    if ctx.link_log.len() == LINK_LOG_MAX {
        ctx.link_log.pop_front();
    }
    let never = before.state == LinkState::Disconnected && before.last_data_ms.is_none();
    let mut from = (!never).then_some(before.state);
    // while a cluster restarts, the console tries one node after the other: that is one change
    if lasted_ms < SETTLED_MS
        && let Some(last) = ctx.link_log.pop_back()
    {
        (from, lasted_ms) = (last.from, last.lasted_ms);
    }
    if from != Some(ctx.link.state) {
        ctx.link_log.push_back(LinkChange {
            at: ctx.utc,
            from,
            to: ctx.link.state,
            lasted_ms,
            endpoint: ctx.link.endpoint.clone(),
        });
    }
    notify_of_link(ctx, from, lasted_ms);
}

/// `from` is the state before the change, which lasted so long; `None` before the first connection.
fn notify_of_link(ctx: &mut Context, from: Option<LinkState>, lasted_ms: u64) {
    ctx.drop_outdated_notification();
    // the header shows the state as well, so the answer to a key press stays
    let toast = ctx.toast.as_ref();
    if toast.is_some_and(|t| ctx.now_ms < t.since_ms + ANSWER_MS) || ctx.notifies(Cause::QuitArmed)
    {
        return;
    }
    // a restart takes the connection from each node in turn
    let restart = ctx.cluster.restart_in_effect(ctx.now_ms);
    if restart.is_some() || ctx.running().is_some() {
        return;
    }
    let place = ctx.link.endpoint.as_deref().unwrap_or_default();
    let (tone, text) = match (ctx.link.state, from) {
        // the first connection is expected, and the headline reports a lost one
        (LinkState::Connected, None) | (LinkState::Disconnected, _) => return,
        (LinkState::Connected, Some(LinkState::Connected)) => {
            (Tone::Good, format!("Connected to {place}"))
        }
        (LinkState::Connected, Some(was)) => {
            let (seconds, was) = (lasted_ms as f64 / 1000.0, was.label());
            let text = format!("Connected to {place} after {seconds:.1} s of {was}");
            (Tone::Good, text)
        }
        // without the endpoint: until the first poll is answered, that is the one which failed
        (LinkState::Fallback, _) => {
            let text = "Fallback Mode: no live feed, polling over REST";
            (Tone::Warn, text.to_owned())
        }
    };
    ctx.notify_while(Cause::Link(ctx.link.state), tone, text);
}

fn progressed(ctx: &mut Context, progress: Progress) {
    if let Some(outcome) = &progress.outcome {
        let title = progress.title;
        match outcome {
            Ok(text) => ctx.notify(Tone::Good, text.clone()),
            Err(text) if text == CANCELLED => ctx.notify(Tone::Good, format!("{title} cancelled")),
            Err(text) => ctx.notify(Tone::Bad, format!("{title} failed: {text}")),
        }
        ctx.cluster.last_restart.take_if(|_| outcome.is_err());
        ctx.cluster.ended_procedure.clone_from(&progress.procedure);
        // the last status of a node may still show it in standby
        ctx.effects.push(Effect::RetryNow);
    }
    ctx.cluster.own_procedure.clone_from(&progress.procedure);
    ctx.progress = Some(progress);
}

#[cfg(test)]
mod tests;
