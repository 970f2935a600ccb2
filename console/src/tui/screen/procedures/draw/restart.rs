//! A restart or merge while it runs, here or in another console, and its result.

use std::time::Duration;

use jiff::Timestamp;
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    operations::{
        procedure::lease::LEASE_SECONDS,
        progress::{ProcedureKind, Progress, StepState, lanes::Lanes},
    },
};
use ringmaster_shared::api::procedure::ProcedureStatus;

use super::{
    ANSWERS, CANCEL, CLOSE, Page,
    clients::{self, Period},
    lanes, now, step,
    text::{self, Lines},
};
use crate::tui::{
    action::Action,
    keymap::MOVE,
    panel::Panel,
    screen::procedures::LANES,
    theme::Theme,
    view::View,
    widget::{self, Rows, cells},
};

pub fn draw_own(page: Page, buf: &mut Buffer, progress: &Progress) {
    let view = page.view;
    let lower = draw_top(page, buf, progress);
    let below = if let Some(outcome) = &progress.outcome {
        let area = page.menu(buf, lower);
        let lines = closing_lines(&view.theme, progress, text::width_in(area));
        let panel = text::result_panel(&view.theme, outcome);
        text::draw_above(view, buf, area, panel, lines)
    } else {
        now::draw_own(view, buf, lower, progress)
    };
    clients::draw(page, buf, below, &Period::of(progress));
}

/// Returns the area below the panel.
fn draw_top(page: Page, buf: &mut Buffer, progress: &Progress) -> Rect {
    let view = page.view;
    let lanes = progress.lanes.as_ref();
    let [top, lower] = page.split(match lanes {
        Some(lanes) => lanes::height(page, lanes),
        None => cells(progress.steps.len() + 6),
    });
    let mut keys = vec![ANSWERS, CLOSE];
    if progress.is_running() {
        keys = vec![CANCEL, ANSWERS];
        keys.extend(lanes.filter(|l| lanes::scrolls(page, l)).map(|_| MOVE));
    }
    let panel = Panel::new(progress.title)
        .figure(text::asked_or(page, &begun(view, progress)))
        .focused(progress.is_running());
    let inside = panel.keys(&keys).scrolls(LANES).draw(view, buf, top);
    let current = progress.steps.iter().find(|s| s.state != StepState::Done);
    let work = match (current, progress.nodes.len()) {
        (Some(step), _) => work(lanes, &step.title),
        // a procedure that was refused at the start has no nodes
        (None, 0) => "Preflight".to_owned(),
        (None, nodes) => format::plural(nodes, "node"),
    };
    let left = lanes.filter(|_| progress.is_running());
    let left = left.and_then(|lanes| lanes.left(view.ctx.utc));
    let phases = text::phases_of(page, &work, progress.outcome.as_ref());
    let times = times(page, progress.started_utc, progress.ended_utc, left);
    if let Some(lanes) = lanes {
        let idle = if progress.is_running() {
            "waits"
        } else {
            view.theme.glyphs.dash
        };
        lanes::draw(page, buf, inside, [phases, times], lanes, idle);
    } else {
        let mut rows = Rows::new(page.padded(inside));
        rows.skip(1);
        widget::draw_ends(buf, rows.take(1), phases, &times);
        rows.skip(1);
        step::draw_all(page, buf, inside, rows.rest(), &progress.steps);
    }
    lower
}

pub fn begun(view: &View, progress: &Progress) -> String {
    let token = view.cluster.token_name().map(format::printable);
    let by = token.map_or(String::new(), |name| format!(" by {name},"));
    format!(
        "begun {}{by} in this console",
        view.time(progress.started_utc)
    )
}

/// `Node 3 of 5`, or the title of the step.
fn work(lanes: Option<&Lanes>, step: &str) -> String {
    let rolling = lanes.filter(|lanes| lanes.kind == ProcedureKind::RollingRestart);
    match rolling.and_then(|lanes| Some((lanes.current()?.0, lanes.rows.len()))) {
        Some((row, rows)) => format!("Node {} of {rows}", row + 1),
        None => format::capitalised(step),
    }
}

/// `29 s · about 29 s left`
pub fn times(
    page: Page,
    started: Timestamp,
    ended: Option<Timestamp>,
    left: Option<Duration>,
) -> Line<'static> {
    let theme = &page.view.theme;
    let elapsed = match ended {
        Some(ended) => text::time(format::between(started, ended)),
        None => format::age(format::between(started, page.view.ctx.utc)),
    };
    let mut line = Line::from(Span::styled(elapsed, theme.bold()));
    if let Some(left) = left.filter(|left| left.as_secs() > 0) {
        let left = match left.as_secs() {
            seconds @ ..60 => format!("{seconds} s"),
            _ => format::age(left),
        };
        let about = if page.is_compact() { "" } else { "about " };
        line.push_span(Span::styled(
            format!(" · {about}{left} left"),
            theme.quiet(),
        ));
    }
    line
}

/// The outcome, and what clients have noticed.
pub fn closing_lines(theme: &Theme, progress: &Progress, width: u16) -> Lines {
    let Some(Ok(outcome) | Err(outcome)) = &progress.outcome else {
        return Vec::new();
    };
    let outcome = format!("{}.", outcome.trim_end_matches('.'));
    let mut lines = text::wrapped(&outcome, width, theme.plain());
    if let Some(effect) = progress.effect_on_clients() {
        let effect = format!("{}.", format::capitalised(&effect));
        lines.extend(text::wrapped(&effect, width, theme.bold()));
    }
    lines
}

pub fn draw_remote(page: Page, buf: &mut Buffer, running: &ProcedureStatus) {
    let (view, procedure) = (page.view, &running.procedure);
    let lanes = Lanes::observed(running, view.cluster, view.now_ms);
    let [top, lower] = page.split(lanes::height(page, &lanes));
    let mut keys = vec![
        Action::Finish.hint("finish it"),
        Action::Cancel.hint("abort it"),
    ];
    keys.extend(lanes::scrolls(page, &lanes).then_some(MOVE));
    let begun = format!("begun {} in another console", view.time(running.since));
    let panel = Panel::new(format!(
        "{} by {}",
        procedure.kind.title(),
        procedure.operator
    ));
    let panel = panel.figure(text::asked_or(page, &begun)).focused(true);
    let inside = panel.keys(&keys).scrolls(LANES).draw(view, buf, top);
    let summary = [
        text::phases_of(page, &work(Some(&lanes), &procedure.title), None),
        times(page, running.since, None, None),
    ];
    lanes::draw(page, buf, inside, summary, &lanes, "waits");

    let width = text::width_in(lower);
    let about = format!(
        "Another console runs this restart. If that console dies, the restart ends within \
         {LEASE_SECONDS} s and all nodes serve again. Press f to take over and finish it, or c to \
         abort it. Both ask for confirmation and take control from the other console."
    );
    let mut words = now::keys_lines(view, &lanes, width);
    words.resize(words.len().max(1), Line::default());
    words.extend(text::wrapped(&about, width, view.theme.quiet()));
    let panel = now::panel(view, Some(&lanes), &procedure.title);
    let below = text::draw_above(view, buf, lower, panel, words);
    let period = Period {
        what: "restart",
        started: running.since,
        ended: None,
        outage: None,
        counts_refusals: procedure.kind == ProcedureKind::RollingRestart,
    };
    clients::draw(page, buf, below, &period);
}
