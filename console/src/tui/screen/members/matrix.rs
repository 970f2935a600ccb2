//! Draws the matrix of membership views: observers down, members across, messages below.
//!
//! Columns have full names where they fit, or else the part that distinguishes them, at last written downwards.

use std::ops::Range;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::{id::NodeId, member::MemberStatus};

use super::views::{Cell, Matrix, Row};
use crate::tui::{
    action::Action,
    keymap::BACK,
    panel::{KeyHint, Panel},
    scroll::Scroll,
    target::Target,
    theme::{Mark, Theme, Tone},
    view::View,
    widget::{self, Rows, beside, cells},
};

/// The full-screen panel, for the wheel.
pub const NAME: &str = "matrix";

/// Width of the longest cell and a gap: `▲ suspected`.
const WORDY: usize = 13;
/// Longest label of a column when the names do not fit.
const SHORT_MAX: usize = 5;
const NAME_MAX: usize = 20;

struct Columns {
    labels: Vec<String>,
    /// Of each column, and of the observers' names before them.
    width: usize,
    name_width: usize,
    /// How many fit.
    count: usize,
    /// Rows of the labels; with more than one they are written downwards.
    head: usize,
}

fn panel<'a>(keys: &[KeyHint<'a>]) -> Panel<'a> {
    Panel::new("Membership views")
        .figure("a row is one node's view")
        .keys(keys)
}

/// Beside the other panels. If not all nodes fit, it has those with problems.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let inside = panel(&[Action::Matrix.hint("full screen")])
        .draw(view, buf, area)
        .text;
    let seen = view.cluster.observations.as_ref();
    let Some(seen) = seen.filter(|_| !inside.is_empty()) else {
        return draw_none(view, buf, inside);
    };
    let mut matrix = Matrix::of(&seen.value, false);
    let columns = Columns::of(view, &matrix, inside.width.into());
    if columns.count < matrix.columns.len()
        || matrix.rows.len() + columns.head >= inside.height.into()
    {
        matrix = Matrix::of(&seen.value, true);
    }
    let unscrolled = Scroll::default();
    draw_inside(view, buf, inside, &matrix, &unscrolled, &unscrolled);
}

pub fn draw_whole(view: &View, buf: &mut Buffer, area: Rect, down: &Scroll, across: &Scroll) {
    let keys = [
        Action::Step(1).hint("scroll").labelled("←↓↑→"),
        Action::Matrix.hint("table"),
        BACK,
    ];
    let inside = panel(&keys)
        .focused(true)
        .scrolls(NAME)
        .draw(view, buf, area)
        .text;
    let Some(seen) = &view.cluster.observations else {
        return draw_none(view, buf, inside);
    };
    let matrix = Matrix::of(&seen.value, false);
    draw_inside(view, buf, inside, &matrix, down, across);
}

fn draw_none(view: &View, buf: &mut Buffer, area: Rect) {
    let line = Line::styled("No membership views received yet.", view.theme.quiet());
    widget::draw_line(buf, area, &line);
}

fn draw_inside(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    matrix: &Matrix,
    down: &Scroll,
    across: &Scroll,
) {
    let theme = &view.theme;
    let width = usize::from(area.width);
    let height = usize::from(area.height);
    let columns = Columns::of(view, matrix, width);
    let mut foot = messages(matrix, width, theme);
    let mut rows = Rows::new(area);
    if matrix.columns.is_empty() {
        rows.skip(1);
        return rows.lines(buf, foot);
    }
    let legend = (columns.width < WORDY).then(|| legend(matrix, width, theme));
    let is_disputed = matrix.disputed.contains(&true);
    let head = columns.head + usize::from(is_disputed);
    // the messages give way to the rows, down to a third of the panel
    let left = height.saturating_sub(head + matrix.rows.len());
    let kept = if left > 0 { left } else { height / 3 };
    foot.truncate(kept);
    let legend = legend.filter(|_| foot.len() < kept);
    let room = height.saturating_sub(head + foot.len() + usize::from(legend.is_some()));
    let is_cut = matrix.rows.len() > room || matrix.columns.len() > columns.count;
    let room = room.saturating_sub(is_cut.into());
    let top = down.clamped(matrix.rows.len().saturating_sub(room));
    let first = across.clamped(matrix.columns.len() - columns.count);
    let shown = first..first + columns.count;
    let spare = room.saturating_sub(matrix.rows.len());
    rows.skip((spare >= 4 && !is_disputed).into());
    rows.lines(buf, columns.heads(view, matrix, &shown));
    rows.skip((spare >= 3).into());
    for row in matrix.rows.iter().skip(top).take(room) {
        let place = rows.take(1);
        widget::draw_line(buf, place, &columns.line(view, row, &shown, width));
        let [name, _] = beside(place, cells(columns.name_width));
        if view.member(&row.observer).is_some() {
            view.target(name, Target::Node(row.observer.clone()));
        }
    }
    if is_cut {
        let (all, last) = (matrix.rows.len(), (top + room).min(matrix.rows.len()));
        let mut text = format!("rows {} to {last} of {all}", top + 1);
        if shown.len() < matrix.columns.len() {
            text = format!(
                "{text}, columns {} to {} of {}",
                first + 1,
                shown.end,
                matrix.columns.len()
            );
        }
        rows.fitted(buf, Line::styled(text, theme.quiet()));
    }
    rows.skip((spare >= 1).into());
    rows.lines(buf, foot);
    rows.skip((spare >= 2).into());
    rows.lines(buf, legend);
}

impl Columns {
    fn of(view: &View, matrix: &Matrix, width: usize) -> Self {
        let widest = |texts: &[String]| texts.iter().map(|t| format::width(t)).max().unwrap_or(1);
        let observers = matrix.rows.iter().map(|row| &row.observer);
        let name_width = view.name_width(observers, NAME_MAX.min(width / 4)) + 1;
        let (room, all) = (width.saturating_sub(name_width), matrix.columns.len());
        let each = room / all.max(1);
        let mut labels: Vec<String> = matrix.columns.iter().map(NodeId::to_string).collect();
        if widest(&labels) >= each {
            labels = distinct(&labels);
        }
        let label = widest(&labels);
        let (width, head) = match each {
            _ if label < each => (each.min(WORDY.max(label + 2)), 1),
            0 => (label + 1, 1),
            _ => (each, label),
        };
        Self {
            labels,
            width,
            name_width,
            count: all.min(room / width),
            head,
        }
    }

    /// In the middle of a column, or at its start if the cells have words.
    fn cell(&self, text: &str) -> String {
        let free = self.width.saturating_sub(format::width(text));
        let before = if self.width >= WORDY {
            1
        } else {
            free.div_ceil(2)
        };
        format::left(&format!("{}{text}", " ".repeat(before)), self.width)
    }

    /// The labels, with a mark above each member that the observers disagree about.
    fn heads(&self, view: &View, matrix: &Matrix, shown: &Range<usize>) -> Vec<Line<'static>> {
        let theme = &view.theme;
        let line = |span: &dyn Fn(usize) -> Span<'static>| -> Line<'static> {
            let start = Span::raw(" ".repeat(self.name_width));
            [start].into_iter().chain(shown.clone().map(span)).collect()
        };
        let mark = |column: usize| {
            let glyph = if matrix.disputed[column] {
                theme.glyphs.caret
            } else {
                ""
            };
            Span::styled(self.cell(glyph), theme.style(Tone::Warn))
        };
        let label = |column: usize, row: usize| {
            let text = match self.head {
                1 => self.labels[column].clone(),
                rows => format::right(&self.labels[column], rows)
                    .chars()
                    .skip(row)
                    .take(1)
                    .collect(),
            };
            view.name(&matrix.columns[column]).content(self.cell(&text))
        };
        let marks = matrix.disputed.contains(&true).then(|| line(&mark));
        let labels = (0..self.head).map(|row| line(&|column| label(column, row)));
        marks.into_iter().chain(labels).collect()
    }

    fn line(&self, view: &View, row: &Row, shown: &Range<usize>, width: usize) -> Line<'static> {
        let theme = &view.theme;
        let mut line = Line::from(view.name_column(&row.observer, self.name_width - 1, 1));
        if let Some(error) = &row.error {
            let why = format::printable(ringmaster_ops::cluster::messages::without_address(error));
            line.push_span(Span::styled(format!(" {why}"), theme.quiet()));
            return widget::fit(line, width);
        }
        for cell in &row.cells[shown.clone()] {
            let mark = mark(theme, *cell);
            let text = match self.width {
                WORDY.. => format!("{} {}", mark.glyph, mark.word),
                _ => mark.glyph.to_owned(),
            };
            let style = if *cell == Cell::Itself {
                theme.faint()
            } else {
                theme.style(mark.tone)
            };
            line.push_span(Span::styled(self.cell(&text), style));
        }
        line
    }
}

/// Removes the names' common prefix, up to its last `-`, `.` or `_`, and keeps only the end of
/// names that are still too long.
fn distinct(names: &[String]) -> Vec<String> {
    let first = names.first().map_or("", String::as_str);
    let mut common = first.len();
    for name in names {
        let same = first.bytes().zip(name.bytes()).take_while(|(a, b)| a == b);
        common = common.min(same.count());
    }
    let shared = first.get(..common).unwrap_or("");
    let cut = shared.rfind(['-', '.', '_']).map_or(0, |at| at + 1);
    let rest = |name: &String| {
        let rest = name.get(cut..).filter(|r| !r.is_empty()).unwrap_or(name);
        let over = rest.chars().count().saturating_sub(SHORT_MAX);
        rest.chars().skip(over).collect()
    };
    names.iter().map(rest).collect()
}

fn mark(theme: &Theme, cell: Cell) -> Mark {
    let quiet = |glyph, word| Mark::new(glyph, word, Tone::Quiet);
    match cell {
        Cell::Itself => quiet(if theme.is_ascii() { "-" } else { "·" }, ""),
        Cell::Sees(status) => theme.status(status),
        Cell::TcpOnly => Mark::new(theme.glyphs.busy, "TCP only", Tone::Warn),
        Cell::Unlisted => Mark::new(theme.glyphs.pending, "unlisted", Tone::Warn),
        Cell::Silent => quiet("?", "no answer"),
    }
}

/// The problems, or that there are none, and how many members were not asked.
fn messages(matrix: &Matrix, width: usize, theme: &Theme) -> Vec<Line<'static>> {
    let width = width.saturating_sub(2).max(1);
    let message = |glyph, tone, text: &str| {
        let parts = format::wrap(&format::printable(text), width, 0, 3);
        widget::hanging(theme.bullet(glyph, tone), parts, theme.plain())
    };
    let problems = matrix.trouble.iter().chain(&matrix.silent);
    let mut lines: Vec<Line> = problems
        .flat_map(|text| message(theme.glyphs.warn, Tone::Warn, text))
        .collect();
    if lines.is_empty() {
        let text = match matrix.answered {
            0 | 1 => "No other node answers, so there is one view.".to_owned(),
            count => format!("All {count} that answer agree."),
        };
        let (glyph, tone) = if matrix.answered > 1 {
            (theme.glyphs.done, Tone::Good)
        } else {
            (theme.glyphs.pending, Tone::Quiet)
        };
        lines.extend(message(glyph, tone, &text));
    }
    let not_asked = matrix.not_asked.as_deref().unwrap_or_default();
    lines.extend(widget::wrap(not_asked, theme.quiet(), width, 0, 3));
    lines
}

/// The symbols in use; if there is room, also the usual ones that are not.
fn legend(matrix: &Matrix, width: usize, theme: &Theme) -> Line<'static> {
    use MemberStatus::{Alive, Dead, Stopped, Suspected};
    let usual = [Alive, Suspected, Dead].map(Cell::Sees);
    let all = usual
        .into_iter()
        .chain([Cell::Sees(Stopped), Cell::TcpOnly, Cell::Unlisted]);
    let is_used = |cell: &Cell| matrix.rows.iter().any(|row| row.cells.contains(cell));
    let entry = |cell: Cell| {
        let mark = mark(theme, cell);
        [
            Span::styled(mark.glyph, theme.style(mark.tone)),
            Span::styled(format!(" {}  ", mark.word), theme.quiet()),
        ]
    };
    let full: Line = all
        .clone()
        .filter(|cell| usual.contains(cell) || is_used(cell))
        .flat_map(entry)
        .collect();
    if full.width() <= width + 2 {
        return full;
    }
    widget::fit(all.filter(is_used).flat_map(entry).collect(), width)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_labels_stay_distinct() {
        let of =
            |names: &[&str]| distinct(&names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>());
        assert_eq!(of(&["node-1", "node-2", "node-12"]), ["1", "2", "12"]);
        assert_eq!(of(&["eu.db.1", "eu.db.2"]), ["1", "2"]);
        assert_eq!(of(&["alpha", "beta"]), ["alpha", "beta"]);
        assert_eq!(of(&["node-1", "node-"]), ["1", "node-"]);
        assert_eq!(
            of(&["machine-room-seven", "machine-room-eleven"]),
            ["seven", "leven"]
        );
        assert_eq!(of(&[]), [""; 0]);
    }
}
