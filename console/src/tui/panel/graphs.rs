//! The load over time, a panel for each measure. All graphs share one cursor in time.

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    text::{Line, Span},
};
use ringmaster_ops::{cluster::Metric, format};
use ringmaster_shared::{id::NodeId, load_history::STEP_S};

use super::{KeyHint, Panel};
use crate::tui::{
    action::Action,
    context::moment::time_of,
    theme::{NodeColor, Tone},
    view::View,
    widget::graph::{self, Graph},
};

/// The keys while the cursor is in the past.
const MOMENT: &[KeyHint] = &[
    Action::Back.hint("now"),
    Action::InTime(-1).hint("earlier"),
    Action::InTime(1).hint("later"),
    Action::InTime(-12).hint("a minute"),
];

/// About the most that a graph shows.
const SPAN_MAX_S: u64 = 600;
const SPAN_MIN_S: u64 = 20;
/// The figure of a graph is the mean of so many seconds.
const FIGURE_S: u64 = 3;
/// The least top of a scale of requests per second.
pub const REQUESTS_LEAST: f64 = 10.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chart {
    Requests,
    Latency,
    Sync,
    /// Of a node: those that the others hold for it.
    Hints,
    Cpu,
    Memory,
}

struct Look {
    title: &'static str,
    metric: Metric,
    /// Of the metric, for one of the scale.
    unit: f64,
    /// The least top of the scale.
    least: f64,
    color: usize,
}

impl Chart {
    fn title(self, node: Option<&NodeId>) -> &'static str {
        match (self, node) {
            (Self::Hints, Some(_)) => "Hints for it",
            _ => self.look().title,
        }
    }

    fn look(self) -> Look {
        let (title, metric, unit, least, color) = match self {
            Self::Requests => ("Requests", Metric::Requests, 1.0, REQUESTS_LEAST, 1),
            Self::Latency => ("Latency", Metric::P99, 1e3, 1.0, 3),
            Self::Sync => ("Disk sync", Metric::Sync, 1e3, 1.0, 0),
            Self::Hints => ("Hints", Metric::HintsFor, 1.0, 10.0, 5),
            Self::Cpu => ("CPU", Metric::Cpu, 0.01, 10.0, 2),
            Self::Memory => ("Memory", Metric::Memory, 1e6, 10.0, 4),
        };
        Look {
            title,
            metric,
            unit,
            least,
            color,
        }
    }
}

/// The seconds that a graph shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Window {
    from_s: u64,
    span_s: u64,
}

impl Window {
    /// As long as the data, and up to now. A cursor before it is in the middle.
    ///
    /// Columns begin at multiples of their length, so the past does not change from frame to frame.
    fn new(first_s: u64, now_s: u64, cursor_s: Option<u64>, columns: usize) -> Self {
        let (known, columns) = (now_s.saturating_sub(first_s) + 1, (columns as u64).max(2));
        let step = known
            .div_ceil(columns)
            .min((SPAN_MAX_S + columns / 2) / columns)
            .max(1);
        // while there are few seconds, each has several columns
        let stretch = (columns / known.max(SPAN_MIN_S)).max(1);
        let span_s = step * columns / stretch;
        let ending_at = |last_s: u64| ((last_s / step + 1) * step).saturating_sub(span_s);
        let from_s = match cursor_s {
            Some(cursor_s) if cursor_s < ending_at(now_s) => ending_at(cursor_s + span_s / 2),
            _ => ending_at(now_s),
        };
        Self { from_s, span_s }
    }

    fn text(self) -> String {
        match self.span_s {
            ..90 => format!("last {} s", (self.span_s + 5) / 10 * 10),
            _ => format!("last {} min", (self.span_s + 30) / 60),
        }
    }
}

/// The last second that is over.
pub fn now_s(view: &View) -> u64 {
    u64::try_from(view.utc.as_second() - 1).unwrap_or_default()
}

/// The value now, or at the cursor.
fn value(view: &View, node: Option<&NodeId>, metric: Metric) -> Option<f64> {
    // a mean would differ from the count that the other panels show
    if let (Some(id), Metric::HintsFor, None) = (node, metric, view.ctx.moment) {
        return Some(view.cluster.hints_for(id) as f64);
    }
    let (from_s, to_s) = match view.ctx.moment {
        Some(step) => (step * STEP_S, (step + 1) * STEP_S - 1),
        None => return latest(view, node, metric),
    };
    view.mean(node, metric, from_s, to_s)
}

/// The figure of a graph without a cursor. Tables show the same, so that their rows add up to it.
pub fn latest(view: &View, node: Option<&NodeId>, metric: Metric) -> Option<f64> {
    view.mean(
        node,
        metric,
        now_s(view).saturating_sub(FIGURE_S - 1),
        now_s(view),
    )
}

/// Of one node, or of the whole cluster.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, chart: Chart, node: Option<&NodeId>) {
    let panel = Panel::new(chart.title(node)).figure(figure(view, chart, node, area.width));
    let window = window(view, area.inner(Margin::new(2, 0)));
    let panel = match view.ctx.moment {
        Some(step) if chart == Chart::Requests => panel.keys(MOMENT).note(view.time(time_of(step))),
        Some(step) => panel.note(format!("at {}", view.time(time_of(step)))),
        None => panel.note(window.text()),
    };
    let inside = panel.draw(view, buf, area);
    draw_dots(view, buf, inside.text, chart, node);
}

fn window(view: &View, area: Rect) -> Window {
    let now_s = now_s(view);
    let first_s = view.cluster.first_sample_s(None).unwrap_or(now_s);
    let cursor_s = view.ctx.moment.map(|step| step * STEP_S);
    Window::new(first_s, now_s, cursor_s, graph::columns(area))
}

/// The graph without its panel.
pub fn draw_dots(view: &View, buf: &mut Buffer, area: Rect, chart: Chart, node: Option<&NodeId>) {
    let (theme, look, columns) = (&view.theme, chart.look(), graph::columns(area));
    let Window { from_s, span_s } = window(view, area);
    let series = |metric| -> Vec<Option<f64>> {
        let points = view
            .cluster
            .series(node, metric, from_s, from_s + span_s - 1, columns);
        points
            .into_iter()
            .map(|point| Some(point? / look.unit))
            .collect()
    };
    let cursor = view
        .ctx
        .moment
        .and_then(|step| (step * STEP_S).checked_sub(from_s));
    Graph {
        points: &series(look.metric),
        failed: &if chart == Chart::Requests {
            series(Metric::Refused)
        } else {
            Vec::new()
        },
        style: match (chart, node) {
            (Chart::Hints, Some(id)) if view.cluster.hints_for(id) > 0 => theme.ink(Tone::Warn),
            (Chart::Requests, Some(id)) => theme.node(view.color(id)),
            _ => theme.node(NodeColor(look.color)),
        },
        is_filled: chart != Chart::Hints,
        least: look.least,
        clips_spikes: matches!(chart, Chart::Latency | Chart::Sync),
        cursor: cursor.map(|second| (second * columns as u64 / span_s) as usize),
    }
    .render(buf, area, theme);
}

/// `3,120/s · 2,246 get · 874 put`, `p99 3.0 ms`; for a panel of this width.
pub fn figure(view: &View, chart: Chart, node: Option<&NodeId>, width: u16) -> Line<'static> {
    let (theme, look) = (&view.theme, chart.look());
    let Some(now) = value(view, node, look.metric).map(|value| value / look.unit) else {
        return Line::from(theme.glyphs.dash);
    };
    let count = |value: f64| format::count(format::whole(value));
    let millis = || format::ms_from_us(u32::try_from(format::whole(now * 1e3)).unwrap_or(u32::MAX));
    let (before, number, after) = match chart {
        Chart::Requests => ("", count(now), "/s"),
        Chart::Latency => ("p99 ", millis(), " ms"),
        Chart::Sync => ("", millis(), " ms"),
        Chart::Hints if now > 0.0 => {
            return Span::styled(count(now), theme.strong(Tone::Warn)).into();
        }
        Chart::Hints => return Line::from("none"),
        Chart::Cpu => ("", count(now), "%"),
        Chart::Memory => ("", count(now), " MB"),
    };
    let mut line = Line::from(vec![
        Span::raw(before),
        Span::styled(number, theme.bold()),
        Span::raw(after),
    ]);
    if chart != Chart::Requests {
        return line;
    }
    let [gets, puts, refused] =
        [Metric::Gets, Metric::Puts, Metric::Refused].map(|m| value(view, node, m).unwrap_or(0.0));
    if refused > 0.0 {
        let text = format!("{} {}/s refused", theme.glyphs.bad, count(refused.ceil()));
        return Span::styled(text, theme.strong(Tone::Bad)).into();
    }
    let kinds = format!(" · {} get · {} put", count(gets), count(puts));
    // the title, two blanks around each text, the corners and a piece of the border
    if chart.title(node).len() + line.width() + format::width(&kinds) + 10 <= usize::from(width) {
        line.push_span(kinds);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_fits_the_data_up_to_ten_minutes() {
        let span = |known: u64| Window::new(10_000 - known, 9_999, None, 100).span_s;
        assert_eq!(
            [1, 50, 51, 100, 101, 600, 3_600].map(span),
            [20, 50, 100, 100, 200, 600, 600]
        );
    }

    #[test]
    fn the_window_moves_by_whole_columns() {
        let from = |now_s| Window::new(0, now_s, None, 100).from_s;
        assert_eq!([6_000, 6_005, 6_006].map(from), [5_406, 5_406, 5_412]);
    }

    #[test]
    fn the_window_follows_the_cursor_back_in_time() {
        let from = |cursor_s| Window::new(0, 5_999, cursor_s, 100).from_s;
        assert_eq!([None, Some(5_990), Some(5_400)].map(from), [5_400; 3]);
        assert_eq!([Some(5_399), Some(3_000)].map(from), [5_100, 2_706]);
        assert_eq!(Window::new(0, 5, None, 100).from_s, 0);
    }
}
