//! Areas and lines over time in braille dots, with a scale on the left and the times below.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier},
    symbols::Marker,
    text::Line,
    widgets::{
        Widget,
        canvas::{self, Canvas},
    },
};
use ringmaster_ops::format;

use super::{draw_line, draw_right};
use crate::tui::theme::Theme;

/// Cells left of the lines, for the scale.
const SCALE: u16 = 7;
/// Dots beside each other in a cell.
const DOTS: usize = 2;
/// And above each other.
const DOTS_HIGH: u16 = 4;

/// One value for each column of dots; `None` is a gap.
pub struct Curve {
    pub color: Color,
    pub points: Vec<Option<f64>>,
}

pub struct Graph<'a> {
    pub title: Line<'a>,
    /// Filled areas, each on top of the ones before it, so that the highest edge is their sum.
    pub areas: Vec<Curve>,
    /// The last one lies on top.
    pub lines: Vec<Curve>,
    /// For the scale, which has six cells.
    pub number: fn(f64) -> String,
    /// The times of the first and the last column.
    pub times: [String; 2],
    /// The column of dots that is looked at.
    pub cursor: Option<usize>,
}

/// Columns of dots in a graph of this size.
pub fn columns(area: Rect) -> usize {
    usize::from(area.width.saturating_sub(SCALE + 1)) * DOTS
}

impl Graph<'_> {
    pub fn render(&self, buf: &mut Buffer, area: Rect, theme: &Theme) {
        let columns = columns(area);
        if columns == 0 || area.height < 3 {
            return;
        }
        draw_line(buf, area, &self.title);
        let plot = Rect {
            x: area.x + SCALE,
            y: area.y + 1,
            width: (columns / DOTS) as u16,
            height: area.height - 2,
        };
        let values = self.lines.iter().flat_map(|curve| &curve.points);
        let sums = (0..columns).map(|x| sum(&self.areas, x));
        let greatest = values.copied().chain(sums).flatten().reduce(f64::max);
        let top = scale(greatest.unwrap_or_default());
        let dot = top / f64::from(plot.height * DOTS_HIGH - 1);
        if greatest.is_some() {
            self.draw_scale(buf, plot, top, theme);
        }
        let marker = if theme.is_ascii() {
            Marker::Custom('*')
        } else {
            Marker::Braille
        };
        Canvas::default()
            .marker(marker)
            .x_bounds([0.0, (columns - 1) as f64])
            .y_bounds([0.0, top])
            .paint(|context| {
                for x in 0..columns {
                    draw_column(context, &self.areas, x, dot);
                }
                for curve in &self.lines {
                    draw_curve(context, curve);
                }
            })
            .render(plot, buf);
        if let Some(cursor) = self.cursor {
            mark(buf, plot, (cursor / DOTS) as u16, theme);
        }
        let below = Rect {
            y: plot.bottom(),
            height: 1,
            ..plot
        };
        let [first, last] = self
            .times
            .each_ref()
            .map(|time| Line::styled(time.as_str(), theme.quiet()));
        draw_line(buf, below, &first);
        draw_right(buf, below, &last, first.width() + 1);
    }

    /// The highest and the lowest value beside the lines.
    fn draw_scale(&self, buf: &mut Buffer, plot: Rect, top: f64, theme: &Theme) {
        for (value, y) in [(0.0, plot.bottom() - 1), (top, plot.y)] {
            let label = format::right(&(self.number)(value), usize::from(SCALE) - 1);
            let place = Rect {
                x: plot.x - SCALE,
                y,
                width: SCALE,
                height: 1,
            };
            draw_line(buf, place, &Line::styled(label, theme.quiet()));
        }
    }
}

/// `None` if no area has a value here.
fn sum(areas: &[Curve], x: usize) -> Option<f64> {
    let values = areas.iter().filter_map(|area| *area.points.get(x)?);
    values.reduce(|all, value| all + value)
}

/// One column of dots through all areas. A sum of zero is still a dot, unlike a gap. An area leaves the one below it the
/// last dot: a cell has one colour, so each shared cell would otherwise go to the upper one.
fn draw_column(context: &mut canvas::Context, areas: &[Curve], x: usize, dot: f64) {
    let mut below = 0.0;
    for area in areas {
        let Some(value) = area.points.get(x).copied().flatten() else {
            continue;
        };
        if value > 0.0 || below == 0.0 {
            let start = if below > 0.0 {
                below + dot.min(value)
            } else {
                0.0
            };
            let x = x as f64;
            context.draw(&canvas::Line::new(x, start, x, below + value, area.color));
        }
        below += value;
    }
}

fn draw_curve(context: &mut canvas::Context, curve: &Curve) {
    let mut before: Option<(f64, f64)> = None;
    for (x, value) in curve.points.iter().enumerate() {
        let here = value.map(|y| (x as f64, y));
        if let Some((x, y)) = here {
            let (from_x, from_y) = before.unwrap_or((x, y));
            context.draw(&canvas::Line::new(from_x, from_y, x, y, curve.color));
        }
        before = here;
    }
}

/// A line through the column at this moment. Where it meets dots, it inverts them.
fn mark(buf: &mut Buffer, plot: Rect, column: u16, theme: &Theme) {
    let rule = if theme.is_ascii() { "|" } else { "│" };
    for y in plot.top()..plot.bottom() {
        let Some(cell) = buf.cell_mut((plot.x + column, y)) else {
            continue;
        };
        if ["\u{2800}", " "].contains(&cell.symbol()) {
            cell.set_symbol(rule);
        } else {
            cell.modifier.insert(Modifier::REVERSED);
        }
    }
}

/// The next of 1, 2, 3, 4, 6, 8, 10, 20, …: a scale that follows each value would make the lines jump.
pub fn scale(greatest: f64) -> f64 {
    if greatest <= 0.0 {
        return 1.0;
    }
    let unit = 10_f64.powf(greatest.log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].map(|step| step * unit);
    steps
        .into_iter()
        .find(|top| *top >= greatest)
        .unwrap_or(10.0 * unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(points: &[Option<f64>], cursor: Option<usize>, ascii: bool) -> Vec<String> {
        let graph = Graph {
            title: Line::raw("writes/s"),
            areas: Vec::new(),
            lines: vec![Curve {
                color: Color::Reset,
                points: points.to_vec(),
            }],
            number: |v| format::count_short(format::whole(v)),
            times: ["12:00".to_owned(), "12:01".to_owned()],
            cursor,
        };
        let area = Rect::new(0, 0, 20, 5);
        assert_eq!(columns(area), 24);
        let mut buf = Buffer::empty(area);
        graph.render(
            &mut buf,
            area,
            &Theme::new(crate::tui::theme::Tier::None, ascii),
        );
        let rows = buf.content.chunks(20);
        let text = |row: &[ratatui::buffer::Cell]| {
            row.iter()
                .map(ratatui::buffer::Cell::symbol)
                .collect::<String>()
        };
        rows.map(|row| text(row).trim_end().to_owned()).collect()
    }

    #[test]
    fn a_line_has_a_scale_and_times() {
        let mut points = vec![Some(0.0); 12];
        points.extend([None, None]);
        points.extend([Some(1_500.0); 10]);
        let blank = |text: &str| text.replace('\u{2800}', " ").trim_end().to_owned();
        let rows: Vec<String> = drawn(&points, None, false)
            .iter()
            .map(|r| blank(r))
            .collect();
        assert_eq!(
            rows,
            [
                "writes/s",
                " 2,000        ⣀⣀⣀⣀⣀",
                "",
                "     0 ⣀⣀⣀⣀⣀⣀",
                "       12:00  12:01"
            ]
        );
        let empty = drawn(&[None; 24], None, false);
        assert_eq!(blank(&empty[1]), "", "a scale without values");
        let many = drawn(&[Some(150_000.0); 24], None, false);
        assert!(many[1].starts_with("  200k"), "{many:?}");
        let marked = drawn(&points, Some(2), true);
        assert_eq!(marked[1], " 2,000  |");
        assert!(marked[3].starts_with("     0 ******"), "{marked:?}");
    }

    #[test]
    fn areas_lie_on_each_other() {
        let area = |value, color| Curve {
            color,
            points: vec![value; 12],
        };
        let graph = Graph {
            title: Line::raw("writes/s"),
            areas: vec![
                area(Some(50.0), Color::Red),
                area(None, Color::Yellow),
                area(Some(50.0), Color::Blue),
            ],
            lines: Vec::new(),
            number: |v| v.to_string(),
            times: Default::default(),
            cursor: None,
        };
        let place = Rect::new(0, 0, 14, 6);
        let mut buf = Buffer::empty(place);
        graph.render(&mut buf, place, &Theme::default());
        let column: Vec<_> = (1..5)
            .map(|y| (buf[(9, y)].symbol(), buf[(9, y)].fg))
            .collect();
        let colors = [Color::Blue, Color::Blue, Color::Red, Color::Red];
        assert_eq!(column, colors.map(|color| ("⣿", color)));
    }

    #[test]
    fn the_scale_is_round_and_never_too_small() {
        let cases = [
            (0.0, 1.0),
            (0.3, 0.3),
            (0.5, 0.6),
            (1.0, 1.0),
            (1.1, 2.0),
            (49.0, 60.0),
            (81.0, 100.0),
            (7_000.0, 8_000.0),
        ];
        for (greatest, top) in cases {
            assert!(
                (scale(greatest) - top).abs() < top * 1e-9,
                "{greatest}: {}",
                scale(greatest)
            );
        }
    }

    #[test]
    fn a_small_area_stays_empty() {
        for (width, height) in [(8, 9), (40, 2), (0, 0)] {
            let area = Rect::new(0, 0, width, height);
            let mut buf = Buffer::empty(area);
            let graph = Graph {
                title: Line::raw("x"),
                areas: Vec::new(),
                lines: Vec::new(),
                number: |v| v.to_string(),
                times: Default::default(),
                cursor: Some(3),
            };
            graph.render(&mut buf, area, &Theme::default());
            assert_eq!(buf, Buffer::empty(area));
        }
    }
}
