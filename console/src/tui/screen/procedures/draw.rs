//! Procedures: menu, preview and progress. Restarts are drawn here, ring changes in `change.rs`.

mod change;
mod remote_restart;
mod step;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use std::time::Duration;

use ringmaster_ops::{
    change::{ChangeVerb, summary},
    format,
    progress::{Preview, ProcedureKind, Progress, StepState},
};

use super::{MenuEntry, Procedures};
use crate::tui::{
    action::ScreenId,
    theme::Tone,
    view::View,
    widget::{self, Rows},
};
use step::draw_step;

pub fn draw(view: &View, state: &Procedures, buf: &mut Buffer, area: Rect) {
    if let Some(planned) = &state.change.plan {
        change::draw_plan(view, state, planned, buf, area);
        return;
    }
    if let Some(choosing) = &state.change.choosing {
        let mut rows = Rows::new(area);
        if let Some(asked) = &state.change.asked {
            rows.line(buf, &change::asked_line(view, asked));
        }
        change::draw_choosing(view, choosing, buf, rows.rest());
        return;
    }
    match (&state.preview, &view.ctx.progress) {
        (Some(preview), _) => draw_preview(view, state, preview, buf, area),
        (None, Some(progress)) if progress.is_running() || state.is_log_open(view.ctx) => {
            draw_progress(view, state, progress, buf, area);
        }
        (None, _) => match view.ctx.remote_restart() {
            Some(running) => remote_restart::draw(view, &running, buf, area),
            None => draw_menu(view, state, buf, area),
        },
    }
}

/// Minimum height for a menu with gaps and all explanations.
const TALL: u16 = 20;

fn draw_menu(view: &View, state: &Procedures, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    if let Some(asked) = &state.change.asked {
        rows.line(buf, &change::asked_line(view, asked));
    }
    if let Some(run) = state.change.run.as_ref().filter(|r| r.is_running()) {
        change::draw_run(view, run, buf, rows.rest());
        return;
    }
    let wide = MenuEntry::all().map(|e| format::width(e.title())).max();
    let wide = wide.unwrap_or(0) + 3;
    for entry in MenuEntry::all() {
        let heading = match entry {
            MenuEntry::Restart(kind) if kind == ProcedureKind::ALL[0] => Some(" Restarts"),
            MenuEntry::Change(verb) if verb == ChangeVerb::ALL[0] => Some(" Ring changes"),
            _ => None,
        };
        if let Some(heading) = heading {
            if matches!(entry, MenuEntry::Change(_)) && area.height >= TALL {
                rows.skip(1);
            }
            rows.line(buf, &Line::styled(heading, theme.bold()));
        }
        draw_entry(view, state, entry, wide, buf, rows.take(1));
    }
    let room = usize::from(area.width).saturating_sub(4);
    let about = match state.entry() {
        MenuEntry::Restart(kind) => about(kind),
        MenuEntry::Change(verb) => verb.about(),
    };
    let last = state.latest(view.ctx);
    // on low terminals the failure has priority over the description
    let failed = last.is_some_and(|l| matches!(l.outcome, Some(Err(_))));
    if !failed || area.height >= TALL {
        rows.skip(1);
        for line in format::wrap(about, room, 0, 4) {
            rows.line(buf, &Line::styled(format!("   {line}"), theme.quiet()));
        }
    }
    if view.ctx.read_only {
        let text = "   This console is read-only: it can preview procedures, but not start them.";
        rows.line(buf, &Line::styled(text, theme.quiet()));
    }
    rows.skip(1);
    // `last` is absent if the ring change is more recent
    match (last, &state.change.run) {
        (Some(last), _) => draw_progress(view, state, last, buf, rows.rest()),
        (None, Some(run)) => change::draw_run(view, run, buf, rows.rest()),
        (None, None) => {}
    }
}

fn draw_entry(
    view: &View,
    state: &Procedures,
    entry: MenuEntry,
    wide: usize,
    buf: &mut Buffer,
    area: Rect,
) {
    let theme = &view.theme;
    let chosen = entry == state.entry();
    let mark = if chosen { theme.glyphs.select } else { " " };
    let now = match entry {
        MenuEntry::Restart(ProcedureKind::CleanRestart) => {
            "all to standby, clear gossip state, start again".to_owned()
        }
        MenuEntry::Restart(ProcedureKind::RollingRestart) => {
            "one node at a time, quorum kept throughout".to_owned()
        }
        MenuEntry::Change(verb) => summary(verb, view.cluster),
    };
    let room = usize::from(area.width).saturating_sub(wide + 3);
    let now = format::truncate(&now, room, theme.glyphs.ellipsis);
    let line = Line::from(vec![
        Span::raw(format!("{mark} {}", format::left(entry.title(), wide))),
        Span::styled(now, theme.quiet()),
    ]);
    widget::draw_line(buf, area, &line);
    if chosen {
        buf.set_style(area.intersection(buf.area), theme.selected());
    }
}

fn about(kind: ProcedureKind) -> &'static str {
    match kind {
        ProcedureKind::CleanRestart => {
            "Brings all nodes to standby, clears their gossip state, and starts them again from one \
             node. Use it if no node serves, or if membership views do not converge though all paths are open. Data is kept; \
             reads and writes are refused for a few seconds."
        }
        ProcedureKind::RollingRestart => {
            "Restarts one node at a time, each only if every partition keeps quorum without it. Use \
             it for a new binary or a changed config file. Clients that retry once see no errors."
        }
    }
}

fn draw_preview(view: &View, state: &Procedures, preview: &Preview, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    let title = preview.job.kind().title();
    let (title, about) = if preview.blocked.is_empty() {
        let nodes = format::plural(preview.nodes.len(), "node");
        let about = "   not started; this is the plan";
        (format!(" {title} of {nodes}"), about)
    } else {
        (format!(" {title}"), "   cannot be started now")
    };
    rows.line(
        buf,
        &Line::from(vec![
            Span::styled(title, theme.bold()),
            Span::styled(about, theme.quiet()),
        ]),
    );
    rows.skip(1);
    let room = usize::from(area.width).saturating_sub(8);
    let mut lines: Vec<Line> = Vec::new();
    for (i, step) in preview.steps.iter().enumerate() {
        for (j, text) in format::wrap(step, room, 0, 3).into_iter().enumerate() {
            let number = if j == 0 {
                (i + 1).to_string()
            } else {
                String::new()
            };
            lines.push(Line::from(vec![
                Span::styled(format!(" {}  ", format::right(&number, 2)), theme.quiet()),
                Span::raw(text),
            ]));
        }
    }
    if !lines.is_empty() {
        lines.push(Line::default());
    }
    for effect in &preview.effects {
        for text in format::wrap(&format!("{} {effect}", theme.glyphs.dot), room, 2, 3) {
            lines.push(Line::raw(format!(" {text}")));
        }
    }
    if !lines.is_empty() {
        lines.push(Line::default());
    }
    for why in &preview.blocked {
        let text = format!("{} {why}", theme.glyphs.bad);
        for text in format::wrap(&text, room, 2, 8) {
            lines.push(Line::styled(format!(" {text}"), theme.style(Tone::Bad)));
        }
    }
    if preview.blocked.is_empty() {
        let text = format!(" {} Ready to start.", theme.glyphs.good);
        lines.push(Line::styled(text, theme.style(Tone::Good)));
    } else {
        let doctor = ScreenId::Doctor.key();
        let text = format!(
            "   Nothing was started. Enter checks again; {doctor} shows the doctor's findings."
        );
        lines.push(Line::default());
        lines.push(Line::styled(text, theme.quiet()));
    }
    let room = usize::from(rows.left());
    let last = lines.len().saturating_sub(room);
    let top = state.scroll.clamped(last);
    rows.lines(buf, lines.into_iter().skip(top));
}

fn draw_progress(
    view: &View,
    state: &Procedures,
    progress: &Progress,
    buf: &mut Buffer,
    area: Rect,
) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    // a procedure that was refused at the start has no nodes
    let of = match progress.nodes.len() {
        0 => String::new(),
        n => format!(" of {}", format::plural(n, "node")),
    };
    let title = Line::from(vec![
        Span::styled(format!(" {}", progress.title), theme.bold()),
        Span::raw(format!(
            "{of}   started {} UTC, {} ago",
            format::clock(progress.started_utc),
            format::age(format::between(progress.started_utc, view.ctx.utc))
        )),
    ]);
    rows.line(buf, &title);
    rows.skip(1);
    if state.show_log {
        draw_log(view, state, progress, buf, &mut rows);
        return;
    }
    let left = usize::from(rows.left());
    // the steps have priority while it runs, the outcome at the end
    let steps = if progress.is_running() {
        progress.steps.len()
    } else {
        0
    };
    let free = left.saturating_sub(steps + 1).max(2.min(left));
    let below = below(view, progress, area.width, free);
    let room = left.saturating_sub(below.len() + 1);
    // if the steps do not fit, shows those around the current one
    let at = progress
        .steps
        .iter()
        .position(|s| s.state != StepState::Done);
    let at = at.unwrap_or(progress.steps.len().saturating_sub(1));
    let from = (at + 2).min(progress.steps.len());
    let from = from.saturating_sub(room).min(at);
    let wide = progress.steps.iter().map(|s| format::width(&s.title)).max();
    let wide = wide.unwrap_or(0).clamp(12, 28);
    for step in progress.steps.iter().skip(from).take(room) {
        draw_step(view, step, wide, buf, rows.take(1));
    }
    rows.skip(u16::from(room > 0 && !progress.steps.is_empty()));
    rows.lines(buf, below);
}

/// The unmet condition or the outcome, in at most `room` rows. The log has the full text.
fn below(view: &View, progress: &Progress, width: u16, room: usize) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let mut lines = Vec::new();
    if let Some(gate) = &progress.waiting_for {
        let text = format!("{} waiting for: {gate}", theme.glyphs.busy);
        let text = wrapped(view, &text, width, room.saturating_sub(1).max(1));
        lines.extend(text.map(|l| Line::styled(l, theme.style(Tone::Busy))));
    }
    if progress.outcome.is_some() {
        lines.extend(outcome_lines(view, progress, width, room));
    } else if progress.writes_refused_ms > 0 {
        let refused = format::age(Duration::from_millis(progress.writes_refused_ms));
        lines.push(Line::from(vec![
            Span::raw(" writes refused for "),
            Span::styled(refused, theme.bold()),
            Span::raw(" so far"),
        ]));
    }
    lines
}

fn outcome_lines(
    view: &View,
    progress: &Progress,
    width: u16,
    room: usize,
) -> impl Iterator<Item = Line<'static>> {
    let theme = &view.theme;
    let refused = format::age(Duration::from_millis(progress.writes_refused_ms));
    let (glyph, tone, text, refused) = match &progress.outcome {
        None => (theme.glyphs.busy, Tone::Busy, "", String::new()),
        Some(Ok(text)) => {
            let refused = format!(" Writes were refused for {refused}.");
            (theme.glyphs.good, Tone::Good, text.as_str(), refused)
        }
        // after a failure the console does not check when writes succeed again
        Some(Err(text)) => {
            let refused = format!(" Writes may have been refused for {refused} or longer.");
            (theme.glyphs.bad, Tone::Bad, text.as_str(), refused)
        }
    };
    let none = progress.writes_refused_ms == 0;
    let refused = if none { "" } else { &refused };
    let text = format!("{glyph} {}.{refused}", text.trim_end_matches('.'));
    let style = theme.style(tone);
    wrapped(view, &text, width, room).map(move |l| Line::styled(l, style))
}

/// Wraps to at most `room` rows; ellipses mark cut text.
fn wrapped(
    view: &View,
    text: &str,
    width: u16,
    room: usize,
) -> impl Iterator<Item = String> + use<> {
    let width = usize::from(width).saturating_sub(2);
    let mut lines = format::wrap(&format::printable(text), width, 2, room + 1);
    if lines.len() > room {
        lines.truncate(room);
        if let Some(last) = lines.last_mut() {
            let mark = view.theme.glyphs.ellipsis;
            *last = format::truncate(&format!("{last} {mark}{mark}"), width, mark);
        }
    }
    lines.into_iter().map(|line| format!(" {line}"))
}

/// Maximum rows of one log line.
const LOG_ROWS_MAX: usize = 20;

fn draw_log(
    view: &View,
    state: &Procedures,
    progress: &Progress,
    buf: &mut Buffer,
    rows: &mut Rows,
) {
    let theme = &view.theme;
    let width = rows.rest().width;
    let mut lines = Vec::new();
    if progress.log_dropped > 0 {
        let dropped = format::plural(progress.log_dropped, "earlier line");
        lines.push(Line::styled(format!(" {dropped} dropped"), theme.quiet()));
    }
    for line in &progress.log {
        lines.extend(wrapped(view, line, width, LOG_ROWS_MAX).map(Line::raw));
    }
    if progress.outcome.is_some() {
        lines.extend(outcome_lines(view, progress, width, LOG_ROWS_MAX));
    } else if lines.is_empty() {
        lines.push(Line::styled(" No log entries yet.", theme.quiet()));
    }
    let room = usize::from(rows.left());
    let last = lines.len().saturating_sub(room);
    let top = last - state.scroll.clamped(last);
    rows.lines(buf, lines.into_iter().skip(top).take(room));
}
