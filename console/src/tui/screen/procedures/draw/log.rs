//! The steps of a restart or merge with their results, and the answers of the nodes.

use ratatui::{
    buffer::Buffer,
    text::{Line, Span},
};
use ringmaster_ops::{format, operations::progress::Progress};

use super::{CANCEL, Page, restart, step, text};
use crate::tui::{
    action::Action,
    keymap::{BACK, MOVE},
    panel::Panel,
    screen::procedures::{LANES, TEXT},
    widget::{self, cells},
};

pub fn draw(page: Page, buf: &mut Buffer, progress: &Progress) {
    let (view, theme) = (page.view, &page.view.theme);
    let wanted = match progress.steps.len() {
        0 => 0,
        steps => cells(steps + 2).min(page.area.height / 2),
    };
    let [top, lower] = widget::above(page.area, wanted);
    let panel = Panel::new(progress.title).figure(restart::begun(view, progress));
    let inside = panel.scrolls(LANES).draw(view, buf, top);
    step::draw_all(page, buf, inside, inside.text, &progress.steps);

    let mut keys = vec![MOVE, Action::ToggleLog.hint("progress"), BACK];
    keys.extend(progress.is_running().then_some(CANCEL));
    let panel = Panel::new("Answers of each node").figure("oldest first");
    let inside = panel
        .focused(true)
        .keys(&keys)
        .scrolls(TEXT)
        .draw(view, buf, lower);
    let width = inside.text.width;
    let mut lines = Vec::new();
    if progress.log_dropped > 0 {
        let dropped = format::plural(progress.log_dropped, "earlier line");
        lines.push(Line::styled(format!("{dropped} dropped"), theme.quiet()));
    }
    let dot = Span::styled("•", theme.quiet());
    for line in &progress.log {
        lines.extend(text::marked(&dot, line, width, theme.plain()));
    }
    if lines.is_empty() {
        lines.push(Line::styled("No log entries yet.", theme.quiet()));
    }
    if !progress.is_running() {
        lines.push(Line::default());
        lines.extend(restart::closing_lines(theme, progress, width));
    }
    let last = lines.len().saturating_sub(inside.text.height.into());
    let top = last - page.state.scroll.clamped(last);
    inside.scrolled(view, buf, inside.text, &lines, top);
}
