//! A text of headings, paragraphs and commands, broken to the width of its panel. Nothing in it is cut.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::Inside;
use crate::tui::{scroll::Scroll, target::Target, theme::Theme, view::View, widget};

/// The list in which a click finds a command, by its number.
pub const COMMANDS: &str = "commands";
/// Cells between a panel's edges and its text, on both sides together.
const MARGINS: u16 = 4;
/// A narrower text is not readable, so the panel cuts it.
const WIDTH_MIN: usize = 12;

pub struct Sheet {
    theme: Theme,
    width: usize,
    /// With the number of the command that a line belongs to.
    lines: Vec<(Line<'static>, Option<usize>)>,
}

impl Sheet {
    /// For the panel that fills `area`.
    pub fn new(view: &View, area: Rect) -> Self {
        Self {
            theme: view.theme,
            width: usize::from(area.width.saturating_sub(MARGINS)).max(WIDTH_MIN),
            lines: Vec::new(),
        }
    }

    pub fn width(&self) -> usize {
        self.width
    }

    pub fn height(&self) -> usize {
        self.lines.len()
    }

    /// The first line of a command.
    pub fn line_of(&self, command: usize) -> Option<usize> {
        self.lines.iter().position(|(_, of)| *of == Some(command))
    }

    pub fn line(&mut self, line: impl Into<Line<'static>>) {
        self.lines.push((line.into(), None));
    }

    /// A blank line, except at the top.
    pub fn gap(&mut self) {
        if !self.lines.is_empty() {
            self.line("");
        }
    }

    pub fn heading(&mut self, text: &str) {
        self.gap();
        self.text(text, self.theme.bold());
    }

    pub fn text(&mut self, text: &str, style: Style) {
        self.hanging(Span::raw(""), text, style);
    }

    /// A paragraph to the right of its label.
    pub fn hanging(&mut self, label: Span<'static>, text: &str, style: Style) {
        let parts = paragraph(text, self.width.saturating_sub(label.width()));
        for line in widget::hanging(label, parts, style) {
            self.line(line);
        }
    }

    /// A paragraph to the right of a quiet label of this width.
    pub fn field(&mut self, label: &str, width: usize, text: &str) {
        let label = Span::styled(format::left(label, width), self.theme.quiet());
        self.hanging(label, text, self.theme.plain());
    }

    /// `lines` are at most one cell narrower than the sheet.
    pub fn command(&mut self, number: usize, lines: Vec<Line<'static>>) {
        let numbered = lines.into_iter().map(|line| (line, Some(number)));
        self.lines.extend(numbered);
    }

    /// Marks the `selected` command.
    pub fn draw(
        self,
        view: &View,
        buf: &mut Buffer,
        inside: Inside,
        scroll: &Scroll,
        selected: Option<usize>,
    ) {
        let (total, room) = (self.lines.len(), inside.text.height);
        let top = scroll.clamped(total.saturating_sub(room.into()));
        for ((line, command), row) in self.lines.into_iter().skip(top).zip(inside.text.rows()) {
            let Some(number) = command else {
                widget::draw_line(buf, row, &line);
                continue;
            };
            widget::command(buf, row, line, &self.theme);
            view.target(row, Target::Item(COMMANDS, number));
            if command == selected {
                widget::select(buf, row, &self.theme);
            }
        }
        inside.scroll_bar(view, buf, inside.text, top, total);
    }
}

/// Printable lines of at most `width` cells. A word that is longer, such as a path, is broken.
pub fn paragraph(text: &str, width: usize) -> Vec<String> {
    let (text, width) = (format::printable(text), width.max(2));
    let words = text.split(' ').flat_map(|word| format::fold(word, width));
    format::wrap(&words.collect::<Vec<_>>().join(" "), width, 0, usize::MAX)
}
