//! One line of input: `:` for commands, `/` for filters, `key` for the locator.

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

pub struct Prompt<'a> {
    /// In front of the input, e.g. `:`.
    pub lead: &'a str,
    pub text: &'a str,
    /// Cursor, in characters from the start of `text`.
    pub cursor: usize,
    /// The completion, shown dim after the text.
    pub ghost: &'a str,
    /// At the right: what may be typed, and the keys with their descriptions. An error replaces both.
    pub syntax: &'a str,
    pub keys: &'a [(&'a str, &'a str)],
    pub error: Option<&'a str>,
}

impl Prompt<'_> {
    /// Draws the prompt on the first line of `area`; returns the cursor position. Long text scrolls
    /// with the cursor.
    pub fn render(&self, buf: &mut Buffer, area: Rect, theme: &Theme) -> Option<(u16, u16)> {
        if area.is_empty() {
            return None;
        }
        let lead = format!(" {}", self.lead);
        let room = usize::from(area.width).saturating_sub(format::width(&lead) + 1);
        let text = format::printable(self.text);
        let before: String = text.chars().take(self.cursor).collect();
        let mut skip = 0;
        let mut visible = before.as_str();
        while format::width(visible) > room {
            let mut rest = visible.chars();
            rest.next();
            skip += 1;
            visible = rest.as_str();
        }
        let at = format::width(&lead) + format::width(visible);
        let shown: String = text.chars().skip(skip).collect();
        let line = Line::from(vec![
            Span::styled(lead, theme.key()),
            Span::raw(format::truncate(&shown, room + 1, "")),
            Span::styled(self.ghost.to_owned(), theme.quiet()),
        ]);
        let taken = line.width();
        widget::draw_line(buf, area, &line);
        widget::draw_right(buf, area, &self.hint(theme), taken + 2);
        buf.set_style(
            Rect { height: 1, ..area }.intersection(buf.area),
            theme.shade(),
        );
        let x = area.x + (at as u16).min(area.width - 1);
        Some((x, area.y))
    }

    fn hint(&self, theme: &Theme) -> Line<'static> {
        if let Some(error) = self.error {
            let text = format!("{} {} ", theme.glyphs.warn, format::printable(error));
            return Line::styled(text, theme.style(Tone::Warn));
        }
        let mut line = Line::from(Span::styled(format!("{} ", self.syntax), theme.quiet()));
        for (key, what) in self.keys {
            line.push_span(Span::styled(format!(" {key}"), theme.key()));
            line.push_span(Span::styled(format!(" {what} "), theme.quiet()));
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_input_scrolls_with_the_cursor() {
        let area = Rect::new(0, 0, 12, 1);
        let mut buf = Buffer::empty(area);
        let prompt = Prompt {
            lead: "/",
            text: "abcdefghijklmnop",
            cursor: 16,
            ghost: "",
            syntax: "",
            keys: &[],
            error: None,
        };
        let cursor = prompt.render(&mut buf, area, &Theme::default());
        let text: String = buf
            .content
            .iter()
            .map(ratatui::buffer::Cell::symbol)
            .collect();
        assert_eq!(text, " /hijklmnop ");
        assert_eq!(cursor, Some((11, 0)));
    }
}
