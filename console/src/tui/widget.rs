//! Widgets. They draw formatted text and know nothing about clusters.
//!
//! They accept any area, even an empty one, and never draw outside it.

pub mod bar;
pub mod digits;
pub mod graph;
pub mod ring;
pub mod spark;
pub mod table;
pub mod toast;

use std::iter;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier, Style},
    text::{Line, Span},
    widgets::{Clear, Widget},
};
use ringmaster_ops::format;

use crate::tui::theme::Theme;

pub type Lines = Vec<Line<'static>>;

/// Allocates the rows of an area from top to bottom; rows past the end are not drawn.
pub struct Rows {
    area: Rect,
    next: u16,
}

impl Rows {
    pub fn new(area: Rect) -> Self {
        Self { area, next: 0 }
    }

    /// Rows that are left.
    pub fn left(&self) -> u16 {
        self.area.height.saturating_sub(self.next)
    }

    /// The area that is left.
    pub fn rest(&self) -> Rect {
        Rect {
            y: self.area.y.saturating_add(self.next),
            height: self.left(),
            ..self.area
        }
    }

    /// The next `height` rows, or as many as there are.
    pub fn take(&mut self, height: u16) -> Rect {
        let mut area = self.rest();
        area.height = area.height.min(height);
        self.next += area.height;
        area
    }

    pub fn skip(&mut self, height: u16) {
        self.take(height);
    }

    pub fn line(&mut self, buf: &mut Buffer, line: &Line<'_>) {
        draw_line(buf, self.take(1), line);
    }

    pub fn text(&mut self, buf: &mut Buffer, text: &str, style: Style) {
        self.line(buf, &Line::styled(text, style));
    }

    /// A line that ends in an ellipsis if it is too long.
    pub fn fitted(&mut self, buf: &mut Buffer, line: Line<'_>) {
        self.line(buf, &fit(line, self.area.width.into()));
    }

    /// Fills what is left from the bottom up; `entries` begin with the lowest one and stay whole.
    pub fn fill_upwards<'a>(
        &mut self,
        buf: &mut Buffer,
        entries: impl Iterator<Item = Vec<Line<'a>>>,
    ) {
        let room = usize::from(self.left());
        let mut page: Vec<Line> = Vec::new();
        for lines in entries {
            if page.len() + lines.len() > room {
                break;
            }
            page.extend(lines.into_iter().rev());
        }
        self.lines(buf, page.into_iter().rev());
    }

    pub fn lines<'a>(&mut self, buf: &mut Buffer, lines: impl IntoIterator<Item = Line<'a>>) {
        for line in lines {
            self.line(buf, &line);
        }
    }
}

/// One line at the top of `area`, cut at its width.
pub fn draw_line(buf: &mut Buffer, area: Rect, line: &Line<'_>) {
    let area = area.intersection(buf.area);
    if !area.is_empty() {
        buf.set_line(area.x, area.y, line, area.width);
    }
}

/// A line at the right edge; omitted if it would overlap the first `taken` cells.
pub fn draw_right(buf: &mut Buffer, area: Rect, line: &Line<'_>, taken: usize) {
    let width = line.width();
    let room = usize::from(area.width);
    if width + taken <= room {
        draw_line(buf, beside(area, cells(room - width))[1], line);
    }
}

/// A line in the middle of the top row of `area`.
pub fn draw_centered(buf: &mut Buffer, area: Rect, line: &Line<'_>) {
    let [row, _] = above(area, 1);
    draw_line(buf, centered(row, cells(line.width()), 1), line);
}

/// A line in the middle of `area`.
pub fn draw_in_middle(buf: &mut Buffer, area: Rect, line: &Line<'_>) {
    draw_centered(buf, centered(area, area.width, 1), line);
}

/// `left` and `right` at the two ends of one row. `left` is cut if both do not fit.
pub fn draw_ends(buf: &mut Buffer, area: Rect, left: Line<'_>, right: &Line<'_>) {
    let gap = usize::from(right.width() > 0);
    let room = usize::from(area.width).saturating_sub(right.width() + gap);
    draw_line(buf, area, &fit(left, room));
    draw_right(buf, area, right, 0);
}

/// A width or a count as a number of cells.
pub fn cells(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

/// Cuts a line to `width` cells; a cut line ends in an ellipsis.
pub fn fit(mut line: Line<'_>, width: usize) -> Line<'_> {
    if line.width() <= width {
        return line;
    }
    let mut room = width;
    line.spans.retain_mut(|span| {
        let is_kept = room > 0;
        if span.width() >= room {
            span.content = format::truncate(&format!("{}  ", span.content), room, "…").into();
            room = 0;
        } else {
            room -= span.width();
        }
        is_kept
    });
    line
}

/// Printable, and cut to at most `width` cells.
pub fn excerpt(text: &str, width: usize) -> String {
    format::truncate(&format::printable(text), width, "…")
}

/// Printable lines of at most `width` cells; see [`format::wrap`].
pub fn wrap(text: &str, style: Style, width: usize, indent: usize, lines_max: usize) -> Lines {
    let lines = format::wrap(&format::printable(text), width, indent, lines_max);
    lines.into_iter().map(|l| Line::styled(l, style)).collect()
}

/// Puts `lead` before the first of the `parts`, and as many blanks before the others.
pub fn hanging(lead: impl Into<Line<'static>>, parts: Vec<String>, style: Style) -> Lines {
    let lead = lead.into();
    let blanks = Line::from(" ".repeat(lead.width()));
    let leads = iter::once(lead).chain(iter::repeat(blanks));
    let lines = leads.zip(parts);
    lines
        .map(|(lead, part)| lead + Span::styled(part, style))
        .collect()
}

/// The greatest of some widths; 0 without any.
pub fn widest<T>(items: impl IntoIterator<Item = T>, width: impl FnMut(T) -> usize) -> usize {
    items.into_iter().map(width).max().unwrap_or(0)
}

/// Cuts a name at its start, because the names of nodes differ at their end.
pub fn name_end(name: &str, width: usize) -> String {
    let backwards: String = name.chars().rev().collect();
    format::truncate(&backwards, width, "…")
        .chars()
        .rev()
        .collect()
}

/// Marks a row as selected: a mark in its first cell, and a shade. It keeps its colours.
pub fn select(buf: &mut Buffer, row: Rect, theme: &Theme) {
    let mark = if theme.has_shades() { "▌" } else { "▸" };
    draw_line(buf, row, &Line::styled(mark, theme.focus()));
    buf.set_style(row.intersection(buf.area), theme.shade());
}

/// A command to type, on a shaded row.
pub fn command(buf: &mut Buffer, row: Rect, mut line: Line<'_>, theme: &Theme) {
    line.spans.insert(0, Span::raw(" "));
    draw_line(buf, row, &fit(line, usize::from(row.width)));
    buf.set_style(row.intersection(buf.area), theme.shade());
}

/// The first `width` columns of an area, and the others.
pub fn beside(area: Rect, width: u16) -> [Rect; 2] {
    let width = width.min(area.width);
    let rest = Rect::new(area.x + width, area.y, area.width - width, area.height);
    [Rect { width, ..area }, rest]
}

/// The first `height` rows of an area, and the others.
pub fn above(area: Rect, height: u16) -> [Rect; 2] {
    let mut rows = Rows::new(area);
    [rows.take(height), rows.rest()]
}

/// Draws the thumb of a scroll bar on `track`, a panel's right border, if not all `total` rows fit beside it.
pub fn scroll_bar(buf: &mut Buffer, track: Rect, top: usize, total: usize, theme: &Theme) {
    let height = usize::from(track.height);
    if height == 0 || total <= height {
        return;
    }
    let length = (height * height / total).max(1);
    let from = (top.min(total - height) * (height - length)).div_ceil(total - height);
    for row in track.rows().skip(from).take(length) {
        draw_line(buf, row, &Line::styled("┃", theme.focus()));
    }
}

/// Takes all colours from an area, to mark it as outdated.
pub fn grey(buf: &mut Buffer, area: Rect, theme: &Theme) {
    let faint = theme.faint().fg;
    for position in area.intersection(buf.area).positions() {
        let cell = &mut buf[position];
        cell.modifier.remove(Modifier::BOLD);
        if cell.bg != Color::Reset {
            cell.set_style(theme.shade());
        }
        if Some(cell.fg) != faint {
            cell.fg = Color::Reset;
            cell.set_style(theme.quiet());
        }
    }
}

/// Replaces all non-ASCII characters, also in text from daemons and in stored values.
pub fn to_ascii(buf: &mut Buffer, area: Rect) {
    for position in area.intersection(buf.area).positions() {
        let symbol = buf[position].symbol();
        if symbol.is_ascii() {
            continue;
        }
        let plain = match symbol {
            "╭" | "╮" | "╰" | "╯" | "├" | "└" | "✓" => "+",
            "─" | "□" | "–" | "—" => "-",
            "━" => "=",
            "■" | "█" | "▀" | "▄" | "┃" => "#",
            "●" | "◆" => "*",
            "○" | "•" => ".",
            "▲" | "≠" => "!",
            "✖" => "X",
            "↑" | "△" => "^",
            "↓" | "▾" => "v",
            "←" => "<",
            "→" | "▸" | "▌" => ">",
            "·" | "│" => "|",
            "…" | "◐" => "~",
            "µ" => "u",
            dots if dots.starts_with(|c| ('⠀'..='⣿').contains(&c)) => ":",
            _ => "?",
        };
        buf[position].set_symbol(plain);
    }
}

/// Blanks an area for an overlay.
pub fn clear(buf: &mut Buffer, area: Rect) {
    Clear.render(area, buf);
}

/// Text in place of a border, which would lend it its style.
pub fn label(buf: &mut Buffer, row: Rect, line: &Line<'_>) {
    clear(buf, beside(row, cells(line.width()))[0]);
    draw_line(buf, row, line);
}

/// A box of `width` x `height` in the middle of `area`, cut to it.
pub fn centered(area: Rect, width: u16, height: u16) -> Rect {
    let (width, height) = (width.min(area.width), height.min(area.height));
    Rect {
        x: area.x + (area.width - width) / 2,
        y: area.y + (area.height - height) / 2,
        width,
        height,
    }
}
