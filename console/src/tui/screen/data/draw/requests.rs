//! The reads and writes that the operator has ordered, newest first.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::distinct;
use crate::tui::{
    action::Action,
    panel::Panel,
    screen::data::Data,
    view::View,
    widget::{self, Rows},
};

pub fn draw(view: &View, data: &Data, buf: &mut Buffer, area: Rect, closes: bool) {
    let theme = &view.theme;
    let panel = Panel::new("Requests").key_if(closes, Action::ToggleLog.hint("close"));
    let inside = panel.draw(view, buf, area);
    let (mut rows, width) = (Rows::new(inside.text), usize::from(inside.text.width));
    if data.log.is_empty() {
        let empty = "Your writes and their outcomes appear here.";
        rows.text(buf, empty, theme.quiet());
    }
    for entry in data.log.iter().rev().take(inside.text.height.into()) {
        let tone = entry.tone;
        let time = view.time(entry.at);
        let indent = " ".repeat(time.len() + 3);
        let room = width.saturating_sub(indent.len());
        let key = distinct(&entry.key, &[], room.saturating_sub(4));
        let line = Line::from(vec![
            Span::styled(time, theme.quiet()),
            Span::styled(format!(" {} ", theme.glyph(tone)), theme.style(tone)),
            Span::raw(format!("{} {key}", entry.verb)),
        ]);
        rows.line(buf, &line);
        let outcome = format::printable(&format!("{}, {} ms", entry.summary, entry.took_ms));
        let parts = format::wrap(&outcome, room, 0, 2);
        rows.lines(buf, widget::hanging(indent, parts, theme.quiet()));
    }
}
