//! Updates the state for one message and returns the effects to run.

use crossterm::event::{KeyEvent, KeyEventKind};
use ringmaster_ops::{
    cluster::{Arrival, Report},
    link::{LinkState, LinkView},
    progress::Progress,
};

use super::{
    App, Frozen, LINK_LOG_MAX, LinkChange, Toast, Tone, act, data, edit, input, key_list, log,
    merging, orders, ring_change,
};
use crate::tui::{
    keymap::{self, Meaning},
    message::{Effect, Msg},
};

/// A connection that changes earlier is part of the same change.
const SETTLED_MS: u64 = 1_000;
/// A notification stays at least this long before one about the connection replaces it.
const ANSWER_MS: u64 = 2_500;
/// How long notifications stay.
const TOAST_MS: u64 = 4_000;
const TOAST_TROUBLE_MS: u64 = 8_000;

/// Handles one message. The caller has set the clocks of `app`.
pub fn update(app: &mut App, msg: Msg) -> Vec<Effect> {
    if let Msg::Answer(_) | Msg::ChangeAnswered(_) | Msg::Ordered(_) = msg {
        app.unanswered = app.unanswered.saturating_sub(1);
    }
    let is_second = matches!(msg, Msg::Second);
    let log = app.logged_node();
    let mut effects = handle(app, msg);
    if is_second || app.logged_node() != log {
        effects.extend(log::read(app));
    }
    let is_awaited = |effect: &&Effect| {
        matches!(
            effect,
            Effect::Data { .. } | Effect::Change { .. } | Effect::Order(..)
        )
    };
    app.unanswered += effects.iter().filter(is_awaited).count();
    effects.extend(key_list::next_page(app));
    effects
}

fn handle(app: &mut App, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Key(key) => return press(app, &key),
        Msg::Paste(text) => input::paste(app, &text),
        Msg::Size(columns, rows) => app.size = (columns, rows),
        Msg::Second => second(app),
        Msg::Link(view) => link(app, *view),
        Msg::Report(report) => take(app, report),
        Msg::Answer(answer) => return data::answered(app, *answer),
        Msg::Edited(result) => return edit::edited(app, result),
        Msg::Replicas(id, replicas) => data::compared(app, id, *replicas),
        Msg::Keys(id, page) => key_list::page(app, id, page),
        Msg::ChangeAnswered(answer) => return ring_change::answered(app, *answer),
        Msg::Progress(progress) => progressed(app, *progress),
        Msg::Ordered(answers) => orders::answered(app, answers),
        Msg::MergePlanned(sides, plan) => merging::planned(app, sides, plan),
    }
    Vec::new()
}

fn press(app: &mut App, key: &KeyEvent) -> Vec<Effect> {
    if key.kind == KeyEventKind::Release {
        return Vec::new();
    }
    if app.confirm.is_some() {
        return input::confirm_key(app, key);
    }
    if app.prompt.is_some() {
        return input::prompt_key(app, key);
    }
    let half = app.half.take();
    match keymap::meaning(key, half, app.screen) {
        Meaning::Do(action) => act::act(app, action),
        Meaning::Half(letter) => {
            app.half = Some(letter);
            Vec::new()
        }
        Meaning::Nothing => Vec::new(),
    }
}

fn second(app: &mut App) {
    app.cluster.sample(Arrival {
        now_ms: app.now_ms,
        utc: app.utc,
    });
    if let Some(run) = &mut app.procedures.change.run {
        run.tick(app.now_ms);
    }
    if app.toast.as_ref().is_some_and(|t| app.now_ms >= t.until_ms) {
        app.toast = None;
    }
    if app.quit_armed_ms.is_some_and(|until| app.now_ms >= until) {
        app.quit_armed_ms = None;
    }
}

fn take(app: &mut App, report: Report) {
    let at = Arrival {
        now_ms: app.now_ms,
        utc: app.utc,
    };
    app.cluster.apply(report, at);
    ring_change::follow(app);
    if let Some(frozen) = &mut app.frozen {
        frozen.held += 1;
    }
}

fn link(app: &mut App, view: LinkView) {
    let before = std::mem::replace(&mut app.link, view);
    if before.state == app.link.state {
        return;
    }
    let lasted_ms = app.link.since_ms.saturating_sub(before.since_ms);
    if app.link_log.len() == LINK_LOG_MAX {
        app.link_log.pop_front();
    }
    let never = before.state == LinkState::Disconnected && before.last_data_ms.is_none();
    let mut from = (!never).then_some(before.state);
    let mut lasted_ms = lasted_ms;
    // while a cluster restarts, the console tries one node after the other: that is one change
    if lasted_ms < SETTLED_MS
        && let Some(last) = app.link_log.pop_back()
    {
        (from, lasted_ms) = (last.from, last.lasted_ms);
    }
    if from != Some(app.link.state) {
        app.link_log.push_back(LinkChange {
            at: app.utc,
            from,
            to: app.link.state,
            lasted_ms,
            endpoint: app.link.endpoint.clone(),
        });
    }
    // The first connection is expected and needs no notification.
    if app.link_log.len() == 1 && app.link.state == LinkState::Connected {
        return;
    }
    // the header shows the state as well, so the answer to a key press stays
    if app
        .toast
        .as_ref()
        .is_some_and(|t| app.now_ms < t.since_ms + ANSWER_MS)
    {
        return;
    }
    let place = app.link.endpoint.clone().unwrap_or_default();
    let seconds = format!("{:.1} s", lasted_ms as f64 / 1000.0);
    match app.link.state {
        LinkState::Connected => {
            let was = before.state.label();
            let text = format!("Connected to {place} after {seconds} of {was}");
            app.notify(Tone::Info, text);
        }
        LinkState::Fallback => {
            let text = format!("Fallback Mode: no live feed, polling {place}");
            app.notify(Tone::Warning, text);
        }
        LinkState::Disconnected => {
            let text = "Disconnected: no endpoint answers; retrying, press r to retry now";
            app.notify(Tone::Error, text);
        }
    }
}

fn progressed(app: &mut App, progress: Progress) {
    if let Some(outcome) = &progress.outcome {
        let title = progress.title;
        match outcome {
            Ok(text) => app.notify(Tone::Info, text.clone()),
            Err(text) => app.notify(Tone::Error, format!("{title} failed: {text}")),
        }
        app.cluster.ended_procedure.clone_from(&progress.procedure);
    }
    app.procedures.progress = Some(progress);
}

impl App {
    pub fn notify(&mut self, tone: Tone, text: impl Into<String>) {
        let stay_ms = match tone {
            Tone::Info => TOAST_MS,
            Tone::Warning | Tone::Error => TOAST_TROUBLE_MS,
        };
        self.toast = Some(Toast {
            tone,
            text: text.into(),
            since_ms: self.now_ms,
            until_ms: self.now_ms + stay_ms,
        });
    }

    pub(super) fn toggle_freeze(&mut self) {
        self.frozen = match self.frozen.take() {
            Some(_) => None,
            None => Some(Box::new(Frozen {
                cluster: self.cluster.clone(),
                since_ms: self.now_ms,
                held: 0,
            })),
        };
    }
}

#[cfg(test)]
mod tests;
