//! Sentences, panels of text, and the phases of a procedure.

use std::time::Duration;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::change, format, operations::progress::StepState};
use ringmaster_shared::api::procedure::CANCELLED;

use super::{GRAPH_MIN, Page};
pub use crate::tui::widget::Lines;
use crate::tui::{
    message::ChangeRequest,
    panel::{Inside, Panel},
    theme::{Theme, Tone},
    view::View,
    widget::{self, Rows, cells},
};

/// Maximum rows of one sentence.
const ROWS_MAX: usize = 20;
/// Maximum cells of a request in a top border.
const ASKED_MAX: usize = 36;

/// `12 ms`, `11.4 s`, `3m 05s`.
pub fn time(time: Duration) -> String {
    match time.as_millis() {
        ms @ ..100 => format!("{ms} ms"),
        ms @ ..60_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => format::age(time),
    }
}

/// The width of the text in a panel.
pub fn width_in(panel: Rect) -> u16 {
    panel.width.saturating_sub(4)
}

pub fn wrapped(text: &str, width: u16, style: Style) -> Lines {
    widget::wrap(text, style, width.max(1).into(), 0, ROWS_MAX)
}

/// A text with a mark before its first row.
pub fn marked(mark: &Span<'static>, text: &str, width: u16, style: Style) -> Lines {
    let indent = mark.width() + 1;
    let mut lines = wrapped(text, width.saturating_sub(cells(indent)), style);
    for (row, line) in lines.iter_mut().enumerate() {
        let lead = match row {
            0 => Span::styled(format!("{} ", mark.content), mark.style),
            _ => Span::raw(" ".repeat(indent)),
        };
        line.spans.insert(0, lead);
    }
    lines
}

/// A text behind the glyph of its tone.
pub fn sentence(theme: &Theme, tone: Tone, text: &str, width: u16) -> Lines {
    let mark = Span::styled(theme.glyph(tone), theme.style(tone));
    let style = if tone == Tone::Bad {
        theme.ink(tone)
    } else {
        theme.plain()
    };
    marked(&mark, text, width, style)
}

/// The glyph of a step, and the style of its name.
pub fn mark(theme: &Theme, state: StepState) -> (Span<'static>, Style) {
    let (glyph, tone, name) = match state {
        StepState::Pending => (theme.glyphs.pending, Tone::Quiet, theme.quiet()),
        StepState::Running | StepState::Waiting => (theme.glyphs.busy, Tone::Busy, theme.bold()),
        StepState::Done => (theme.glyphs.done, Tone::Good, theme.plain()),
        StepState::Failed => (theme.glyphs.bad, Tone::Bad, theme.strong(Tone::Bad)),
    };
    (theme.bullet(glyph, tone), name)
}

/// `✓ Plan ─── ✓ Confirmed ─── ◐ Node 3 of 5 ─── ○ Done`, where `work` is the third phase.
///
/// `at` is the current phase; all before it are done.
pub fn phases(page: Page, work: &str, at: usize, state: StepState) -> Line<'static> {
    let theme = &page.view.theme;
    let confirmed = if at > 1 { "Confirmed" } else { "Confirm" };
    let link = if page.is_compact() {
        " ─ "
    } else {
        " ─── "
    };
    let mut row = Line::default();
    for (index, name) in ["Plan", confirmed, work, "Done"].into_iter().enumerate() {
        let (glyph, style) = match index.cmp(&at) {
            std::cmp::Ordering::Less => mark(theme, StepState::Done),
            std::cmp::Ordering::Equal => mark(theme, state),
            std::cmp::Ordering::Greater => mark(theme, StepState::Pending),
        };
        if index > 0 {
            let color = if index <= at {
                theme.ink(Tone::Good)
            } else {
                theme.faint()
            };
            row.push_span(Span::styled(link, color));
        }
        row.extend([glyph, Span::styled(format::printable(name), style)]);
    }
    row
}

/// The phases of a procedure that has begun.
pub fn phases_of(
    page: Page,
    work: &str,
    outcome: Option<&Result<String, String>>,
) -> Line<'static> {
    match outcome {
        None => phases(page, work, 2, StepState::Running),
        Some(Ok(_)) => phases(page, work, 3, StepState::Done),
        Some(Err(_)) => phases(page, work, 2, StepState::Failed),
    }
}

/// The request that the daemon has not answered yet, or else `figure`.
pub fn asked_or(page: Page, figure: &str) -> Line<'static> {
    let Some(asked) = &page.state.change.asked else {
        return figure.to_owned().into();
    };
    let theme = &page.view.theme;
    let ago = format::age(page.view.ctx.elapsed(asked.since_ms));
    let what = match &asked.order {
        ChangeRequest::Plan(change) => format!("planning: {}", change::words(change)),
        ChangeRequest::Apply { change, .. } => format!("applying: {}", change::words(change)),
    };
    let what = format::truncate(&what, ASKED_MAX, theme.glyphs.ellipsis);
    let text = format!("{} {what} ({ago})", theme.glyphs.busy);
    Line::styled(text, theme.style(Tone::Busy))
}

/// The panel of an outcome.
pub fn result_panel(theme: &Theme, outcome: &Result<String, String>) -> Panel<'static> {
    match outcome {
        Ok(_) => Panel::new(format!("{} Done", theme.glyphs.done)).tone(Tone::Good),
        Err(why) if why == CANCELLED => Panel::new("Cancelled"),
        Err(_) => Panel::new(format!("{} Failed", theme.glyphs.bad)).tone(Tone::Bad),
    }
}

/// Draws a panel of text at the top of `area`; returns the area below, if a graph fits there.
///
/// A text that is too long ends in an ellipsis.
pub fn draw_above(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    panel: Panel,
    mut lines: Lines,
) -> Rect {
    let wanted = cells(lines.len() + 2);
    let has_graph = wanted.saturating_add(GRAPH_MIN) <= area.height;
    let [place, below] = widget::above(area, if has_graph { wanted } else { area.height });
    let inside = panel.draw(view, buf, place).text;
    let (room, width) = (usize::from(inside.height), usize::from(inside.width));
    if lines.len() > room {
        lines.retain(|line| line.width() > 0);
    }
    if lines.len() > room {
        lines.truncate(room);
        if let Some(mut last) = lines.pop() {
            last.push_span(format!(" {}", view.theme.glyphs.ellipsis));
            lines.push(widget::fit(last, width));
        }
    }
    Rows::new(inside).lines(buf, lines);
    below
}

/// Draws lines in `area`, a part of a panel, from the scroll position of the screen.
pub fn draw_scrolled(page: Page, buf: &mut Buffer, inside: Inside, area: Rect, lines: &[Line]) {
    let last = lines.len().saturating_sub(area.height.into());
    inside.scrolled(page.view, buf, area, lines, page.state.scroll.clamped(last));
}
