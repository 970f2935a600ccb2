//! The help screen, generated from the tables that dispatch keys and commands.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::interface::{Action, BACK, Command, Context, Footer, MOVE, Screen, View};
use crate::tui::{
    command,
    keymap::{self, Keymap},
    scroll::Scroll,
    widget::{Rows, draw_line},
};

#[derive(Debug, Clone, Default)]
pub struct Help {
    pub keymap: Keymap,
    scroll: Scroll,
}

impl Screen for Help {
    fn act(&mut self, _: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) => self.scroll.by(by),
            Action::Edge(by) => self.scroll.edge(by),
            _ => {}
        }
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[MOVE, BACK]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let theme = &view.theme;
        let mut lines: Vec<Line> = Vec::new();
        let mut sections = keymap::help(self.keymap);
        sections.push(("Commands", command::help()));
        for (title, hints) in &sections {
            lines.push(Line::styled(format!(" {title}"), theme.bold()));
            let wide = hints.iter().map(|h| format::width(h.keys)).max();
            let wide = wide.unwrap_or(0).clamp(8, 24);
            for hint in hints {
                lines.push(Line::from(vec![
                    Span::raw(format!("   {}", format::left(hint.keys, wide))),
                    Span::styled(format!("  {}", hint.what), theme.quiet()),
                ]));
            }
            lines.push(Line::default());
        }
        let columns: u16 = if area.width >= 100 { 2 } else { 1 };
        let width = area.width / columns;
        let room = usize::from(area.height);
        let capacity = room * usize::from(columns);
        let top = self.scroll.clamped(lines.len().saturating_sub(capacity));
        let mut rest = lines.into_iter().skip(top);
        for column in 0..columns {
            let place = Rect {
                x: area.x + column * width,
                width,
                ..area
            };
            let mut rows = Rows::new(place);
            for line in rest.by_ref().take(room) {
                let row = rows.take(1);
                draw_line(buf, row, &line);
            }
        }
    }

    fn needs_cluster(&self) -> bool {
        false
    }
}
