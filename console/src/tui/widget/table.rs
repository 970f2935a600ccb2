//! A table with a heading, aligned columns and a selected row.
//!
//! Columns that do not fit are omitted whole, the least important first. The table fills its width.

use std::ops::Range;

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::format;

use crate::tui::{theme::Theme, widget};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

/// One column. The widest cell decides its width, never less than `min` (so that changing numbers
/// do not make it jump) and never more than `max`.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    pub title: &'static str,
    pub align: Align,
    pub min: usize,
    pub max: usize,
    /// Columns with the highest rank are omitted first.
    pub rank: u8,
    may_shrink: bool,
}

impl Column {
    pub const fn left(title: &'static str, min: usize, rank: u8) -> Self {
        Self {
            title,
            align: Align::Left,
            min,
            max: 64,
            rank,
            may_shrink: true,
        }
    }

    pub const fn right(title: &'static str, min: usize, rank: u8) -> Self {
        Self {
            align: Align::Right,
            ..Self::left(title, min, rank)
        }
    }

    /// A time is never cut, because it would be another one without its offset.
    pub const fn of_times(title: &'static str) -> Self {
        Self {
            may_shrink: false,
            ..Self::left(title, 0, 0)
        }
    }

    pub const fn at_most(mut self, max: usize) -> Self {
        self.max = max;
        self
    }
}

pub type Cell = Line<'static>;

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
}

/// Where the heads and the rows were drawn, by their index; for the mouse.
#[derive(Debug, Default)]
pub struct Places {
    pub heads: Vec<(usize, Rect)>,
    pub rows: Vec<(usize, Rect)>,
}

pub const GAP: usize = 2;
/// Cells before the first column, for the mark of the selection.
pub const INDENT: usize = 2;
/// Cells after the last column.
const MARGIN: usize = 1;

/// A column that fits.
struct Slot {
    column: usize,
    x: usize,
    width: usize,
}

impl Table<'_> {
    fn has_heading(&self) -> bool {
        self.columns.iter().any(|column| !column.title.is_empty())
    }

    fn title(&self, column: usize, theme: &Theme) -> String {
        let arrow = match self.sort.filter(|sort| sort.column == column) {
            Some(sort) if sort.descending => theme.glyphs.sort_down,
            Some(_) => theme.glyphs.sort_up,
            None => "",
        };
        format!("{}{arrow}", self.columns[column].title)
    }

    fn slots(&self, width: usize, indent: usize, theme: &Theme) -> Vec<Slot> {
        let room = width.saturating_sub(indent + MARGIN);
        let wanted = |(i, column): (usize, &Column)| {
            let cells = self.rows.iter().filter_map(|row| row.get(i));
            let widest = widget::widest(cells, Line::width);
            let widest = widest.max(format::width(&self.title(i, theme)));
            (i, widest.min(column.max).max(column.min))
        };
        let mut kept: Vec<(usize, usize)> = self.columns.iter().enumerate().map(wanted).collect();
        let taken = |kept: &[(usize, usize)]| {
            kept.iter()
                .map(|(_, width)| width + GAP)
                .sum::<usize>()
                .saturating_sub(GAP)
        };
        // the column that sorts is always shown
        let rank = |i: usize| match self.sort {
            Some(sort) if sort.column == i => 0,
            _ => self.columns[i].rank,
        };
        while taken(&kept) > room {
            let optional = kept.iter().map(|(i, _)| *i).filter(|i| rank(*i) > 0);
            let Some(worst) = optional.max_by_key(|i| (rank(*i), *i)) else {
                break;
            };
            kept.retain(|(i, _)| *i != worst);
        }
        let free = room.saturating_sub(taken(&kept));
        let excess = taken(&kept).saturating_sub(room);
        let shrinking = kept.iter_mut().filter(|(i, _)| self.columns[*i].may_shrink);
        if let Some((_, widest)) = shrinking.max_by_key(|(_, width)| *width) {
            *widest = widest.saturating_sub(excess);
        }
        let gaps = kept.len().saturating_sub(1).max(1);
        let mut x = indent;
        let place = |(n, (column, width)): (usize, (usize, usize))| {
            let slot = Slot {
                column,
                x: x + free * n / gaps,
                width,
            };
            x += width + GAP;
            slot
        };
        kept.into_iter().enumerate().map(place).collect()
    }

    /// The visible rows for `height` lines, including the heading, and whether a line counts the
    /// others.
    fn window(&self, height: u16) -> (Range<usize>, bool) {
        let room = usize::from(height.saturating_sub(self.has_heading().into()));
        let is_cut = self.rows.len() > room && room > 1;
        let room = room - usize::from(is_cut);
        let at = self.selected.unwrap_or(0).min(self.rows.len());
        // by pages, so that a click on a row does not move the rows
        let page = at - at.checked_rem(room).unwrap_or(0);
        let from = page.min(self.rows.len().saturating_sub(room));
        (from..(from + room).min(self.rows.len()), is_cut)
    }

    /// `area` reaches from border to border of a panel; `indent` cells lie before the first column.
    pub fn render(&self, buf: &mut Buffer, area: Rect, indent: usize, theme: &Theme) -> Places {
        let mut places = Places::default();
        let mut rows = widget::Rows::new(area);
        let slots = self.slots(usize::from(area.width), indent, theme);
        let head = rows.take(self.has_heading().into());
        for slot in &slots {
            let sorts = self.sort.is_some_and(|sort| sort.column == slot.column);
            let style = if sorts { theme.key() } else { theme.quiet() };
            let title = Cell::styled(self.title(slot.column, theme), style);
            places
                .heads
                .push((slot.column, self.draw_cell(buf, head, slot, &title)));
        }
        let (shown, is_cut) = self.window(area.height);
        for i in shown.clone() {
            let row = rows.take(1);
            for slot in &slots {
                if let Some(cell) = self.rows[i].get(slot.column) {
                    self.draw_cell(buf, row, slot, cell);
                }
            }
            if self.selected == Some(i) {
                widget::select(buf, row, theme);
            }
            places.rows.push((i, row));
        }
        if is_cut {
            let text = " ".repeat(indent) + &self.hidden(&shown);
            rows.line(buf, &Line::styled(text, theme.quiet()));
        }
        places
    }

    /// Returns the place of the column in this row.
    fn draw_cell(&self, buf: &mut Buffer, row: Rect, slot: &Slot, cell: &Cell) -> Rect {
        let [_, rest] = widget::beside(row, widget::cells(slot.x));
        let [place, _] = widget::beside(rest, widget::cells(slot.width));
        let line = widget::fit(cell.clone(), slot.width);
        match self.columns[slot.column].align {
            Align::Left => widget::draw_line(buf, place, &line),
            Align::Right => widget::draw_right(buf, place, &line, 0),
        }
        place
    }

    /// `8 more: 7 serving, 1 dead` for the rows that are not shown.
    fn hidden(&self, shown: &Range<usize>) -> String {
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
        format!("{} more{counts}", self.rows.len() - shown.len())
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
        };
        let mut buf = Buffer::empty(Rect::new(0, 0, width, height));
        table.render(
            &mut buf,
            Rect::new(0, 0, width, height),
            INDENT,
            &Theme::default(),
        );
        let lines: Vec<String> = buf
            .content
            .chunks(usize::from(width))
            .map(|row| row.iter().map(ratatui::buffer::Cell::symbol).collect())
            .collect();
        lines.join("\n")
    }

    #[test]
    fn columns_go_by_rank_and_rows_follow_the_selection() {
        let wide = text(25, 4, 0);
        assert!(wide.starts_with("  NODE↑     KEYS  SEEN"), "{wide}");
        assert!(wide.contains("▸ n0           0  2 of 2"), "{wide}");
        let narrow = text(19, 4, 12);
        assert!(!narrow.contains("SEEN"), "{narrow}");
        assert!(narrow.contains("▸ n12        12000 "), "{narrow}");
        assert!(text(9, 3, 0).contains("▸ n0"));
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
        assert!(text_of(20, 30, 4, 0).contains("18 more, all fine"));
    }
}
