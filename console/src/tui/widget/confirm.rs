//! The confirmation dialog: the effects of an action, and the text to type.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    theme::{Theme, Tone},
    widget,
};

pub struct Confirm<'a> {
    pub title: &'a str,
    pub effects: Vec<String>,
    /// The text to type; if empty, Enter is enough.
    pub word: &'a str,
    pub typed: &'a str,
    /// Why the last Enter was refused.
    pub refused: Option<&'a str>,
}

impl Confirm<'_> {
    /// Draws the dialog in the middle of `area`; returns the cursor position.
    pub fn render(&self, buf: &mut Buffer, area: Rect, theme: &Theme) -> Option<(u16, u16)> {
        let width = area.width.saturating_sub(4).clamp(20, 76);
        let inside = usize::from(width).saturating_sub(4);
        let mut lines: Vec<Line> = self
            .effects
            .iter()
            .flat_map(|text| format::wrap(text, inside, 2, 4))
            .map(Line::raw)
            .collect();
        lines.push(Line::default());
        if let Some(why) = self.refused {
            let why = format!("{} {why}", theme.glyphs.bad);
            let why = format::wrap(&why, inside, 2, 4).into_iter();
            lines.extend(why.map(|l| Line::styled(l, theme.style(Tone::Bad))));
        }
        if self.word.is_empty() {
            lines.push(Line::raw("Press Enter to confirm. Esc cancels."));
        } else {
            lines.push(Line::from(vec![
                Span::raw("Type "),
                Span::styled(self.word.to_owned(), theme.bold()),
                Span::raw(" and press Enter. Esc cancels."),
            ]));
            lines.push(Line::from(vec![
                Span::styled("> ", theme.quiet()),
                Span::styled(self.typed.to_owned(), theme.bold()),
            ]));
        }
        let height = lines.len() as u16 + 2;
        let place = widget::centered(area, width, height);
        let inner = widget::frame(buf, place, self.title, theme.style(Tone::Warn), theme);
        let mut rows = widget::Rows::new(inner);
        let shown = lines.len().min(usize::from(inner.height));
        // if the dialog does not fit, shows its end with the input
        let skip = lines.len() - shown;
        if skip > 0 {
            let hidden = format::plural(skip + 1, "line");
            let text = format!(
                "{} {hidden} hidden: enlarge the terminal",
                theme.glyphs.warn
            );
            lines[skip] = Line::styled(text, theme.style(Tone::Warn));
        }
        rows.lines(buf, lines.into_iter().skip(skip));
        let cursor_x = inner.x + 2 + format::width(self.typed) as u16;
        (!self.word.is_empty() && !inner.is_empty() && cursor_x < inner.right())
            .then(|| (cursor_x, inner.y + shown as u16 - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_effects_are_counted() {
        let confirm = Confirm {
            title: "Merge",
            effects: (0..9).map(|n| format!("effect {n}")).collect(),
            word: "merge",
            typed: "",
            refused: None,
        };
        let shown = |height| {
            let area = Rect::new(0, 0, 60, height);
            let mut buf = Buffer::empty(area);
            confirm.render(&mut buf, area, &Theme::default());
            let cells = buf.content.iter();
            cells.map(ratatui::buffer::Cell::symbol).collect::<String>()
        };
        assert!(shown(30).contains("effect 0") && !shown(30).contains("hidden"));
        let low = shown(10);
        assert!(
            low.contains("5 lines hidden") && low.contains("effect 8"),
            "{low}"
        );
        assert!(low.contains("Type merge"), "{low}");
    }
}
