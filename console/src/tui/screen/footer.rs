//! The last line: the keys of the open screen, and the most severe finding.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::view::View;
use crate::tui::{
    app::ScreenId,
    keymap,
    theme::Tone,
    widget::{draw_line, draw_right},
};

/// Minimum width for the long texts.
const WIDE: usize = 100;

pub fn render(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let width = usize::from(area.width);
    // the doctor screen shows the finding already
    // what passes by itself does not take the place of the keys
    let mut lasting = view.findings.iter().filter(|f| !f.is_passing());
    let urgent = match view.app.screen {
        ScreenId::Doctor => None,
        _ => lasting.next(),
    };
    let urgent = urgent.map(|f| {
        let mark = theme.severity(f.severity);
        let room = (width / 2).max(30);
        let key = ScreenId::Doctor.key();
        let text = format::truncate(&f.title, room, theme.glyphs.ellipsis);
        let what = match lasting.count() {
            _ if width < WIDE => "why".to_owned(),
            0 => "why and what to do".to_owned(),
            more => format!("why, and {more} more"),
        };
        Line::from(vec![
            Span::styled(format!("{} ", mark.glyph), theme.style(mark.tone)),
            Span::styled(text, theme.bold()),
            Span::styled(format!("  {key} {what} "), theme.quiet()),
        ])
    });
    // while a dialog is open or a procedure runs, the keys have priority over the finding
    let reserved = match &urgent {
        Some(urgent) if !keymap::is_busy(view.app) => urgent.width(),
        _ => 0,
    };
    let mut line = Line::from(" ");
    for hint in keymap::hints(view.app) {
        let piece = [
            Span::styled(hint.keys, theme.bold()),
            Span::styled(format!(" {}   ", hint.what), theme.quiet()),
        ];
        let wide: usize = piece.iter().map(Span::width).sum();
        if line.width() + wide > width.saturating_sub(reserved) {
            break;
        }
        line.spans.extend(piece);
    }
    let taken = line.width();
    draw_line(buf, area, &line);
    match urgent {
        Some(urgent) if reserved == 0 => draw_right(buf, area, &urgent, taken),
        Some(urgent) => draw_right(buf, area, &urgent, taken.min(width - reserved.min(width))),
        None if view.app.screen != ScreenId::Doctor => {
            let healthy = Line::styled(
                format!("{} no problems ", theme.glyphs.good),
                theme.style(Tone::Good),
            );
            draw_right(buf, area, &healthy, taken);
        }
        None => {}
    }
}
