//! A short notification. It lies in the bottom border of a screen, so it covers no content.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    theme::{Theme, Tone},
    widget::{self, cells},
};

/// Cells of the border that stay on each side.
const CORNER: u16 = 2;

/// Draws at the right end of the last row of `area`.
pub fn draw(buf: &mut Buffer, area: Rect, text: &str, tone: Tone, theme: &Theme) {
    let area = area.intersection(buf.area);
    if area.height == 0 || area.width <= 2 * CORNER {
        return;
    }
    let glyph = theme.outcome_glyph(tone);
    let line = Line::from(vec![
        Span::styled(format!(" {glyph} "), theme.block(tone)),
        Span::styled(
            format!(" {} ", format::printable(text)),
            theme.shade().bold(),
        ),
    ]);
    let line = widget::fit(line, usize::from(area.width - 2 * CORNER));
    let width = cells(line.width());
    let place = Rect::new(area.right() - CORNER - width, area.bottom() - 1, width, 1);
    restore_border(buf, area.x, place);
    widget::label(buf, place, &line);
}

/// Replaces the rest of a label that `place` would cut with the border.
fn restore_border(buf: &mut Buffer, left: u16, place: Rect) {
    let border = (left..place.x).rfind(|x| buf[(*x, place.y)].symbol() == "─");
    if let Some(border) = border {
        let cell = buf[(border, place.y)].clone();
        let label =
            (border + 1..place.x).skip_while(|x| "╯╰".contains(buf[(*x, place.y)].symbol()));
        for x in label.collect::<Vec<u16>>() {
            buf[(x, place.y)] = cell.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_stay_whole_or_give_way() {
        let shown = |text| {
            let mut buf = Buffer::with_lines(["╰─ c cancel ──────────────╯"]);
            let (area, tone) = (buf.area, Tone::Good);
            draw(&mut buf, area, text, tone, &Theme::default());
            let cells = buf.content.iter();
            cells.map(ratatui::buffer::Cell::symbol).collect::<String>()
        };
        assert_eq!(shown("sent"), "╰─ c cancel ──── ✓  sent ─╯");
        assert_eq!(shown("sent to all"), "╰──────── ✓  sent to all ─╯");
    }
}
