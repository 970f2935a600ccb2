//! The latest events.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};

use super::Panel;
use crate::tui::{
    action::{Action, ScreenId},
    screen::events::entries,
    view::View,
    widget::Rows,
};

pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let panel = Panel::new("Events").figure("newest first");
    let inside = panel
        .keys(&[(Action::Open(ScreenId::Events), "6", "all events")])
        .draw(view, buf, area);
    let mut rows = Rows::new(inside.full);
    let entries = entries(view);
    for entry in entries.iter().rev().take(usize::from(inside.full.height)) {
        rows.lines(buf, entry.lines(view, usize::from(inside.full.width), 1));
    }
    if entries.is_empty() {
        rows.line(buf, &Line::styled(" No events yet.", view.theme.quiet()));
    }
}
