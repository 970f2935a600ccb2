//! A table whose names take the room that the figures leave, and whose bars take what the names leave.

use ratatui::{buffer::Buffer, layout::Rect, style::Style, text::Line};
use ringmaster_ops::format;

use crate::tui::{
    screen::{
        interface::{Target, View},
        top::cursor::Pane,
    },
    widget::{
        self,
        bar::{Weight, bar},
        table::{Cell, Column, GAP, Places, Sort, Table},
    },
};

/// It follows the names, and is the first column to be omitted.
pub const BAR: Column = Column::left("", BAR_MIN, u8::MAX);
const BAR_MIN: usize = 4;
const BAR_MAX: usize = 40;
/// Names are cut to this width before other columns are omitted,
const NAME_MIN: usize = 14;
/// and to this one to make room for the bars.
const NAME_BESIDE_BAR: usize = 18;
/// Cells before the first column, and after the last one.
const MARGIN: usize = 1;

#[derive(Default)]
pub struct List {
    pub columns: Vec<Column>,
    /// Without a cell for the bar.
    pub rows: Vec<Vec<Cell>>,
    /// The column with the names.
    pub names: usize,
    /// A column of text that is cut before the names get too short.
    pub yields: Option<usize>,
    /// A value for each row. The largest fills its bar.
    pub bars: Option<(Vec<f64>, Style)>,
    pub sort: Option<Sort>,
}

impl List {
    /// Rows of the panel that it needs.
    pub fn height(&self) -> usize {
        self.rows.len() + 1
    }

    fn width_of(&self, column: usize) -> usize {
        let Column {
            title, min, max, ..
        } = self.columns[column];
        let cells = self.rows.iter().map(|row| row[column].width());
        let title = title.len() + usize::from(self.sort.is_some_and(|sort| sort.column == column));
        cells.fold(title, usize::max).min(max).max(min)
    }

    fn fit(&mut self, view: &View, width: usize) {
        let (bars, after) = (self.bars.take(), self.names + 1);
        if bars.is_some() {
            for row in &mut self.rows {
                row.insert(after, Cell::default());
            }
        }
        let is_figure =
            |column: &usize| *column != self.names && (bars.is_none() || *column != after);
        let figures = (0..self.columns.len()).filter(is_figure);
        let taken: usize = figures.map(|column| self.width_of(column) + GAP).sum();
        let mut taken = taken + 2 * MARGIN;
        if let Some(column) = self.yields {
            let excess = (taken + self.width_of(self.names).min(NAME_MIN)).saturating_sub(width);
            let before = self.width_of(column);
            self.columns[column].max = before.saturating_sub(excess);
            taken -= before - self.width_of(column);
        }
        let room = width.saturating_sub(taken);
        let most = match room.checked_sub(BAR_MIN + GAP) {
            Some(rest @ NAME_BESIDE_BAR..) if bars.is_some() => rest,
            _ => room.max(NAME_MIN),
        };
        self.columns[self.names].max = most;
        for row in &mut self.rows {
            cut_middle(&mut row[self.names], most);
        }
        let Some((values, style)) = bars else {
            return;
        };
        let left = room.saturating_sub(self.width_of(self.names) + GAP);
        let width = left.clamp(BAR_MIN, BAR_MAX);
        let largest = values.iter().copied().fold(0.0, f64::max);
        for (row, value) in self.rows.iter_mut().zip(values) {
            let bar = bar(value / largest, width, Weight::Thin, style, &view.theme);
            row[after] = bar.into_iter().collect();
        }
    }

    /// A click on a row selects `first` plus its index.
    pub fn draw(
        mut self,
        view: &View,
        buf: &mut Buffer,
        area: Rect,
        (pane, first): (Pane, usize),
        selected: Option<usize>,
    ) -> Places {
        self.fit(view, area.width.into());
        let count = self.rows.len();
        let table = Table {
            columns: &self.columns,
            rows: self.rows,
            selected: selected
                .and_then(|row| row.checked_sub(first))
                .filter(|row| *row < count),
            sort: self.sort,
            states: Vec::new(),
        };
        let places = table.render(buf, area, MARGIN, &view.theme);
        for (row, place) in &places.rows {
            view.target(*place, Target::Item(pane.name(), first + row));
        }
        places
    }
}

/// Cuts the last span in its middle, because keys differ at both ends.
fn cut_middle(line: &mut Line<'static>, width: usize) {
    let excess = line.width().saturating_sub(width);
    if let Some(span) = line.spans.last_mut().filter(|_| excess > 0) {
        let room = span.width().saturating_sub(excess);
        let end = widget::name_end(&span.content, room.div_ceil(3));
        let start = format::truncate(&span.content, room.saturating_sub(format::width(&end)), "");
        span.content = (start + &end).into();
    }
}
