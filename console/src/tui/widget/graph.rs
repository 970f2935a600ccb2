//! A value over time in braille dots, from 0 to a round number.

use ratatui::{buffer::Buffer, layout::Rect, style::Style, text::Line};
use ringmaster_ops::format;

use super::{draw_line, ring::braille};
use crate::tui::theme::{Theme, Tone};

/// Cells left of the dots, for the scale.
const SCALE: u16 = 5;
/// The dots of a cell, beside and above each other.
const DOTS_WIDE: usize = 2;
const DOTS_HIGH: usize = 4;
/// How far an area fades toward the background at its foot.
const FADE: f64 = 0.55;
const SPIKE_FACTOR: f64 = 4.0;

pub struct Graph<'a> {
    /// One value for each column of dots; `None` is a gap.
    pub points: &'a [Option<f64>],
    /// The part of each value that is drawn in red; may be empty.
    pub failed: &'a [Option<f64>],
    pub style: Style,
    /// An area, or else a line.
    pub is_filled: bool,
    /// The least top of the scale, so that noise does not fill the graph.
    pub least: f64,
    /// Whether rare spikes end at the top, so that they do not flatten the rest.
    pub clips_spikes: bool,
    /// The column of dots that is looked at.
    pub cursor: Option<usize>,
}

/// Columns of dots in a graph of this size.
pub fn columns(area: Rect) -> usize {
    usize::from(area.width.saturating_sub(SCALE)) * DOTS_WIDE
}

/// The least round number that is not below `greatest`.
pub fn scale(greatest: f64) -> f64 {
    if greatest <= 0.0 || !greatest.is_finite() {
        return 1.0;
    }
    let power = 10_f64.powf(greatest.log10().floor());
    let steps = [1.0, 1.5, 2.5, 4.0, 5.0, 8.0].into_iter();
    let top = steps.map(|step| step * power).find(|top| *top >= greatest);
    top.unwrap_or(10.0 * power)
}

/// Values above this are spikes: [`SPIKE_FACTOR`] times the 90th percentile.
fn spike_limit(points: &[Option<f64>]) -> Option<f64> {
    let mut values: Vec<f64> = points
        .iter()
        .flatten()
        .copied()
        .filter(|v| *v > 0.0)
        .collect();
    values.sort_by(f64::total_cmp);
    Some(values.get(values.len() * 9 / 10)? * SPIKE_FACTOR)
}

/// A round number in at most four cells: `2.5`, `250`, `1.5k`.
fn label(value: f64) -> String {
    let mut units = [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter();
    let (size, unit) = units.find(|(size, _)| value >= *size).unwrap_or((1.0, ""));
    format!("{}{unit}", (value / size * 100.0).round() / 100.0)
}

impl Graph<'_> {
    pub fn render(&self, buf: &mut Buffer, area: Rect, theme: &Theme) {
        let area = area.intersection(buf.area);
        if columns(area) == 0 || area.height == 0 {
            return;
        }
        let values = self.points.iter().chain(self.failed).flatten();
        let greatest = values.copied().fold(self.least, f64::max);
        let limit = spike_limit(self.points).filter(|_| self.clips_spikes);
        let top = scale(limit.map_or(greatest, |limit| greatest.min(limit.max(self.least))));
        for (row, value) in [(area.bottom() - 1, 0.0), (area.y, top)] {
            let more = if value > 0.0 && greatest > top {
                "+"
            } else {
                ""
            };
            let text = format::right(&label(value), usize::from(SCALE) - 1) + more;
            let place = Rect::new(area.x, row, SCALE, 1);
            draw_line(buf, place, &Line::styled(text, theme.quiet()));
        }
        let dots = usize::from(area.height) * DOTS_HIGH;
        // a value of zero is still a dot, unlike a gap
        let height =
            |value: f64| (format::whole(value / top * dots as f64) as usize).clamp(1, dots);
        let at = |values: &[Option<f64>], x: usize| *values.get(x)?;
        let failed = |x: usize| at(self.failed, x).filter(|v| *v > 0.0).map(height);
        let heights = |x: usize| at(self.points, x).map(height).max(failed(x));
        // the dots of a column, counted from the foot
        let set = |x: usize| match (heights(x), x.checked_sub(1).and_then(heights)) {
            (None, _) => 0..0,
            (Some(here), _) if self.is_filled => 0..here,
            (Some(here), Some(before)) if before > here => here - 1..before - 1,
            (Some(here), before) => before.unwrap_or(here).min(here - 1)..here,
        };
        for column in 0..area.width - SCALE {
            let first = usize::from(column) * DOTS_WIDE;
            let sets = [set(first), set(first + 1)];
            let red = failed(first).max(failed(first + 1)).unwrap_or(0);
            let has_cursor = self
                .cursor
                .is_some_and(|x| x / DOTS_WIDE == usize::from(column));
            for row in 0..area.height {
                let foot = usize::from(row) * DOTS_HIGH;
                let glyph = braille(|x, y| sets[x].contains(&(foot + DOTS_HIGH - 1 - y)));
                let depth = 1.0 - f64::from(row + 1) / f64::from(area.height);
                let style = match self.style {
                    _ if has_cursor => theme.bold(),
                    _ if foot < red => theme.ink(Tone::Bad),
                    style if self.is_filled => theme.faded(style, FADE * depth),
                    style => style,
                };
                if let Some(glyph) = glyph.or(has_cursor.then_some('│')) {
                    let cell = &mut buf[(area.x + SCALE + column, area.bottom() - 1 - row)];
                    cell.set_char(glyph).set_style(style);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ratatui::style::Color;

    use super::*;

    fn drawn(points: &[Option<f64>], failed: &[Option<f64>], is_filled: bool) -> Buffer {
        let area = Rect::new(0, 0, SCALE + 3, 2);
        let mut buf = Buffer::empty(area);
        let graph = Graph {
            points,
            failed,
            style: Style::new(),
            is_filled,
            least: 1.0,
            clips_spikes: true,
            cursor: None,
        };
        graph.render(&mut buf, area, &Theme::default());
        buf
    }

    fn text(buf: &Buffer) -> String {
        buf.content
            .iter()
            .map(ratatui::buffer::Cell::symbol)
            .collect()
    }

    #[test]
    fn zero_is_a_dot_and_a_gap_is_none() {
        let points = [Some(0.0), Some(0.0), None, None, Some(4.0), Some(8.0)];
        assert_eq!(text(&drawn(&points, &[], true)), "   8   ⢸   0 ⣀ ⣿");
        assert_eq!(text(&drawn(&points, &[], false)), "   8   ⢸   0 ⣀ ⠁");
    }

    #[test]
    fn one_failed_request_in_many_is_red() {
        let buf = drawn(
            &[Some(1000.0); 6],
            &[None, None, Some(1.0), Some(0.0), Some(0.0)],
            true,
        );
        let colours = [(0, 1), (1, 1), (1, 0), (2, 1)].map(|(x, y)| buf[(SCALE + x, y)].fg);
        assert_eq!(
            colours,
            [Color::Reset, Color::Red, Color::Reset, Color::Reset]
        );
    }

    #[test]
    fn a_spike_ends_at_the_top_and_a_lasting_rise_does_not() {
        let top = |high: usize| {
            let mut points = [Some(2.0); 40];
            points[..high].fill(Some(400.0));
            text(&drawn(&points, &[], true))[..usize::from(SCALE)].to_owned()
        };
        assert_eq!([0, 1, 10].map(top), [" 2.5 ", "   8+", " 400 "]);
    }

    #[test]
    fn the_scale_is_round_and_short() {
        let tops = [0.0, 0.21, 3.0, 141.0, 1_200.0, 61_840.0, 9e6].map(|v| label(scale(v)));
        assert_eq!(tops, ["1", "0.25", "4", "150", "1.5k", "80k", "10M"]);
    }
}
