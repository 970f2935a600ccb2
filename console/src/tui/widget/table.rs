//! A table with a heading, aligned columns and a selected row.
//!
//! Columns that do not fit are omitted whole, the least important first.

use std::ops::Range;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::format;
use unicode_width::UnicodeWidthStr;

use crate::tui::{
    theme::{Theme, Tone},
    widget,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

/// One column. The widest cell decides its width, never less than `min` (so that changing numbers
/// do not make it jump) and never more than `max`. The last one also gets the room that is left.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    pub title: &'static str,
    pub align: Align,
    pub min: usize,
    pub max: usize,
    /// Columns with the highest rank are omitted first.
    pub rank: u8,
}

impl Column {
    pub const fn left(title: &'static str, min: usize, rank: u8) -> Self {
        Self {
            title,
            align: Align::Left,
            min,
            max: 64,
            rank,
        }
    }

    pub const fn right(title: &'static str, min: usize, rank: u8) -> Self {
        Self {
            align: Align::Right,
            ..Self::left(title, min, rank)
        }
    }

    pub const fn at_most(mut self, max: usize) -> Self {
        self.max = max;
        self
    }
}

#[derive(Debug, Clone, Default)]
pub struct Cell {
    pub text: String,
    pub style: Style,
}

impl Cell {
    pub fn new(text: impl Into<String>, style: Style) -> Self {
        Self {
            text: text.into(),
            style,
        }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Style::new())
    }
}

/// The sort order, shown in the heading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    pub column: usize,
    pub descending: bool,
}

pub struct Table<'a> {
    pub columns: &'a [Column],
    pub rows: Vec<Vec<Cell>>,
    pub selected: Option<usize>,
    pub sort: Option<Sort>,
    /// The state of each row in one word, for the line that counts the rows that do not fit.
    pub states: Vec<&'static str>,
    /// A line of totals below the rows.
    pub total: Option<Vec<Cell>>,
}

const GAP: usize = 2;

impl Table<'_> {
    /// Which columns fit into `width`, and how wide each is.
    fn fit(&self, width: usize) -> Vec<(usize, usize)> {
        let mut kept: Vec<(usize, usize)> = self
            .columns
            .iter()
            .enumerate()
            .map(|(i, c)| {
                let cells = self.rows.iter().chain(&self.total);
                let content = cells
                    .filter_map(|r| r.get(i))
                    .map(|c| format::width(&c.text));
                let sorted = self.sort.is_some_and(|s| s.column == i);
                let title = format::width(c.title) + if sorted { 2 } else { 0 };
                let widest = content.max().unwrap_or(0).max(title);
                (i, widest.clamp(c.min, c.max.max(c.min)))
            })
            .collect();
        let total = |kept: &[(usize, usize)]| kept.iter().map(|(_, w)| w + GAP).sum::<usize>();
        while kept.len() > 1 && total(&kept) > width + GAP {
            let rank = |k: &&(usize, usize)| (self.columns[k.0].rank, k.0);
            let Some(&(worst, _)) = kept.iter().max_by_key(rank) else {
                break;
            };
            kept.retain(|(i, _)| *i != worst);
        }
        let free = (width + GAP).saturating_sub(total(&kept));
        if let Some((last, wide)) = kept.last_mut()
            && self.columns[*last].align == Align::Left
        {
            *wide += free;
        }
        kept
    }

    /// The visible rows for `height` lines, including heading and totals, and whether a line counts the
    /// others.
    fn window(&self, height: u16) -> (Range<usize>, bool) {
        let fixed = 1 + u16::from(self.total.is_some());
        let room = usize::from(height.saturating_sub(fixed));
        let is_cut = self.rows.len() > room && room > 1;
        let room = room - usize::from(is_cut);
        let at = self.selected.unwrap_or(0).min(self.rows.len());
        // keeps the selected row visible
        let from = (at + 1).saturating_sub(room).min(self.rows.len());
        (from..(from + room).min(self.rows.len()), is_cut)
    }

    pub fn render(&self, buf: &mut Buffer, area: Rect, theme: &Theme) {
        let mut rows = widget::Rows::new(area);
        // one cell on the left for the selection mark, one on the right as margin
        let fit = self.fit(usize::from(area.width).saturating_sub(2));
        rows.line(buf, &self.heading(&fit, theme));
        let (shown, is_cut) = self.window(area.height);
        for (i, row) in self
            .rows
            .iter()
            .enumerate()
            .take(shown.end)
            .skip(shown.start)
        {
            let line = self.row(&fit, row, self.selected == Some(i), theme);
            let area = rows.take(1);
            widget::draw_line(buf, area, &line);
            if self.selected == Some(i) {
                buf.set_style(area.intersection(buf.area), theme.selected());
            }
        }
        if is_cut {
            let hidden = self.hidden(&shown, theme);
            rows.line(buf, &Line::styled(hidden, theme.quiet()));
        }
        if let Some(total) = &self.total {
            let line = self.row(&fit, total, false, theme);
            let area = rows.take(1);
            widget::draw_line(buf, area, &line);
            buf.set_style(area.intersection(buf.area), theme.bold());
        }
    }

    /// `▼ 8 more: 7 serving, 1 dead` for the rows that are not shown.
    fn hidden(&self, shown: &Range<usize>, theme: &Theme) -> String {
        let mut counts: Vec<(&str, usize)> = Vec::new();
        let states = self.states.iter().enumerate();
        for (_, state) in states.filter(|(i, _)| !shown.contains(i)) {
            match counts.iter_mut().find(|(known, _)| known == state) {
                Some((_, count)) => *count += 1,
                None => counts.push((state, 1)),
            }
        }
        let counts = match counts.as_slice() {
            [] => String::new(),
            [(state, _)] => format!(", all {state}"),
            counts => {
                let each = counts
                    .iter()
                    .map(|(state, count)| format!("{count} {state}"));
                format!(": {}", each.collect::<Vec<_>>().join(", "))
            }
        };
        let count = self.rows.len() - shown.len();
        format!(" {} {count} more{counts}", theme.glyphs.sort_down)
    }

    fn heading(&self, fit: &[(usize, usize)], theme: &Theme) -> Line<'static> {
        let mut spans = vec![Span::raw(" ")];
        for (i, width) in fit {
            let column = &self.columns[*i];
            let sort = self.sort.filter(|s| s.column == *i);
            let title = match sort {
                Some(s) if s.descending => format!("{} {}", column.title, theme.glyphs.sort_down),
                Some(_) => format!("{} {}", column.title, theme.glyphs.sort_up),
                None => column.title.to_owned(),
            };
            let style = if sort.is_some() {
                theme.bold()
            } else {
                theme.quiet()
            };
            spans.extend(aligned(&title, style, *width, column.align, theme));
            spans.push(Span::raw(" ".repeat(GAP)));
        }
        Line::from(spans)
    }

    fn row(
        &self,
        fit: &[(usize, usize)],
        row: &[Cell],
        selected: bool,
        theme: &Theme,
    ) -> Line<'static> {
        let mark = if selected { theme.glyphs.select } else { " " };
        let mut spans = vec![Span::raw(mark)];
        for (i, width) in fit {
            let (text, style) = match row.get(*i) {
                // in reverse, a healthy state would be a green block; trouble shall be one
                Some(cell) if selected && cell.style == theme.style(Tone::Good) => {
                    (cell.text.as_str(), Style::new())
                }
                Some(cell) => (cell.text.as_str(), cell.style),
                None => ("", Style::new()),
            };
            spans.extend(aligned(text, style, *width, self.columns[*i].align, theme));
            spans.push(Span::raw(" ".repeat(GAP)));
        }
        Line::from(spans)
    }
}

/// The text and, without its style, the spaces beside it: in a selected row they would become a block of colour.
fn aligned(
    text: &str,
    style: Style,
    width: usize,
    align: Align,
    theme: &Theme,
) -> [Span<'static>; 2] {
    let text = format::truncate(text, width, theme.glyphs.ellipsis);
    let space = Span::raw(" ".repeat(width.saturating_sub(text.width())));
    let text = Span::styled(text, style);
    match align {
        Align::Left => [text, space],
        Align::Right => [space, text],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Column; 3] = [
        Column::left("NODE", 6, 0),
        Column::right("KEYS", 6, 1),
        Column::left("SEEN", 4, 2),
    ];

    fn text(width: u16, height: u16, selected: usize) -> String {
        text_of(20, width, height, selected)
    }

    fn text_of(rows: usize, width: u16, height: u16, selected: usize) -> String {
        let row = |i: usize| {
            vec![
                Cell::from(format!("n{i}")),
                Cell::from((i * 1000).to_string()),
                Cell::from("2 of 2"),
            ]
        };
        let table = Table {
            columns: &COLUMNS,
            rows: (0..rows).map(row).collect(),
            selected: Some(selected),
            sort: Some(Sort {
                column: 0,
                descending: false,
            }),
            states: vec!["fine"; rows],
            total: None,
        };
        let mut buf = Buffer::empty(Rect::new(0, 0, width, height));
        table.render(&mut buf, Rect::new(0, 0, width, height), &Theme::default());
        let lines: Vec<String> = buf
            .content
            .chunks(usize::from(width))
            .map(|row| row.iter().map(ratatui::buffer::Cell::symbol).collect())
            .collect();
        lines.join("\n")
    }

    #[test]
    fn columns_go_by_rank_and_rows_follow_the_selection() {
        let wide = text(30, 4, 0);
        assert!(wide.starts_with(" NODE ▲    KEYS  SEEN"), "{wide}");
        assert!(wide.contains("▸n0           0  2 of 2"), "{wide}");
        let narrow = text(19, 4, 12);
        assert!(!narrow.contains("SEEN"), "{narrow}");
        assert!(narrow.contains("▸n12      12000"), "{narrow}");
        assert!(text(9, 3, 0).contains("▸n0"));
    }

    #[test]
    fn any_number_of_rows_fits_any_height() {
        for rows in [0, 1, 2, 20] {
            for height in 0..5 {
                for selected in [0, 19] {
                    text_of(rows, 30, height, selected);
                }
            }
        }
        assert!(text_of(20, 30, 4, 0).contains("▼ 18 more, all fine"));
    }
}
