//! The most severe finding, with its command.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::{doctor::Finding, format};

use super::Panel;
use crate::tui::{
    action::{Action, ScreenId},
    view::View,
    widget::{self, Rows},
};

/// What `y` copies while the panel shows this finding.
pub fn command(finding: &Finding) -> Option<String> {
    finding
        .commands()
        .into_iter()
        .reduce(|a, b| format!("{a}\n{b}"))
}

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, finding: &Finding) {
    let mark = view.theme.severity(finding.marked_as());
    let keys = [
        (Action::Yank, "y", "copy the command"),
        (Action::Open(ScreenId::Doctor), "8", "doctor"),
    ];
    let panel = Panel::new(format!("{} {}", mark.glyph, finding.title)).tone(mark.tone);
    let inside = panel.keys(&keys).draw(view, buf, area);
    let mut rows = Rows::new(inside.text);
    let text = format::wrap(
        &finding.explanation,
        usize::from(inside.text.width).max(10),
        0,
        2,
    );
    rows.lines(buf, text.into_iter().map(Line::from));
    for command in finding.commands() {
        widget::command(buf, rows.take(1), Line::from(command), &view.theme);
    }
}
