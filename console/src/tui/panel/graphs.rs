//! The load over time: a graph for each measure, and in it an area or a line for each node, in the colour of its letter.
//! All graphs share one cursor in time.

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{NodeRecord, median},
    format,
};
use ringmaster_shared::{
    id::NodeId,
    load_history::{LoadSample, STEP_S},
};

use crate::tui::{
    context::moment::time_of,
    theme::Tone,
    view::View,
    widget::{
        self,
        graph::{self, Curve, Graph},
        spark,
    },
};

/// A narrower graph shows less than four minutes.
const WIDTH_MIN: u16 = 32;

struct Measure {
    title: &'static str,
    /// In a unit that is a whole number.
    read: fn(&LoadSample) -> Option<u64>,
    number: fn(f64) -> String,
    /// Of all nodes: their sum, shown as areas on each other, or else the worst, shown as lines.
    adds_up: bool,
    /// The title also counts the refused requests.
    has_refused: bool,
}

impl Measure {
    fn all(&self, values: impl Iterator<Item = u64>) -> Option<u64> {
        if self.adds_up {
            values.reduce(u64::saturating_add)
        } else {
            values.max()
        }
    }
}

fn whole(value: f64) -> String {
    format::count_short(format::whole(value))
}

fn millis(us: f64) -> String {
    if us == 0.0 {
        return "0".to_owned();
    }
    format::ms_from_us(u32::try_from(format::whole(us)).unwrap_or(u32::MAX))
}

/// What matters most comes first, because narrow terminals show only some.
const MEASURES: [Measure; 4] = [
    Measure {
        title: "requests/s",
        read: |s| Some(u64::from(s.puts_per_s) + u64::from(s.gets_per_s)),
        number: whole,
        adds_up: true,
        has_refused: true,
    },
    Measure {
        title: "p99 ms",
        // without requests there is no latency
        read: |s| (s.p99_us > 0).then_some(s.p99_us.into()),
        number: millis,
        adds_up: false,
        has_refused: false,
    },
    Measure {
        title: "sync ms",
        read: |s| s.sync_us.map(u64::from),
        number: millis,
        adds_up: false,
        has_refused: false,
    },
    Measure {
        title: "hints",
        read: |s| Some(s.hints.into()),
        number: whole,
        adds_up: true,
        has_refused: false,
    },
];

/// The steps of time that a graph shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Window {
    first: u64,
    columns: usize,
}

impl Window {
    /// Ends with the latest sample. A cursor before it is in the middle.
    fn new(latest: u64, moment: Option<u64>, columns: usize) -> Self {
        let of = |last: u64| (last + 1).saturating_sub(columns as u64);
        let live = of(latest);
        let first = match moment {
            Some(moment) if moment < live => of(moment + columns as u64 / 2),
            _ => live,
        };
        Self { first, columns }
    }

    fn steps(self) -> impl Iterator<Item = u64> {
        self.first..self.first + self.columns as u64
    }
}

/// Has no graph of its own: it is a line in that of the requests.
const REFUSED: Measure = Measure {
    title: "refused/s",
    read: |s| Some(s.refused_per_s.into()),
    number: whole,
    adds_up: true,
    has_refused: false,
};

/// Rows of the graphs on a screen of this size.
pub fn height(area: Rect) -> u16 {
    (area.height / 4).clamp(7, 14)
}

/// That of the newest step may still be missing: the one before it is shown until it comes.
fn sample(node: &NodeRecord, step: u64, newest: u64) -> Option<LoadSample> {
    let history = &node.load_history;
    let before = || history.at(step.checked_sub(1)?);
    let late = || (step == newest).then(before).flatten();
    history.at(step).or_else(late)
}

/// All nodes together, or one beside the median of the others.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, only: Option<&NodeId>) {
    let shown = usize::from(area.width / WIDTH_MIN).min(MEASURES.len());
    let places = Layout::horizontal(vec![Constraint::Fill(1); shown]).split(area);
    for (measure, place) in MEASURES.iter().zip(places.iter()) {
        draw_one(view, buf, *place, measure, only);
    }
}

/// The same measures of all nodes in one line, for screens without room for graphs.
pub fn draw_line(view: &View, buf: &mut Buffer, area: Rect) {
    // without a time axis, old numbers would look like the current ones
    let newest = if view.ctx.frozen.is_some() {
        view.ctx.latest_step()
    } else {
        u64::try_from(view.ctx.utc.as_second()).unwrap_or_default() / STEP_S
    };
    let last = view.ctx.moment.unwrap_or(newest);
    let samples = |step| {
        let nodes = view.cluster.nodes.values();
        nodes.filter_map(move |node| sample(node, step, newest))
    };
    let has_refused = samples(last).any(|sample| sample.refused_per_s > 0);
    // the first one is on the narrowest terminal too
    let refused = has_refused.then_some(&REFUSED);

    // label, number and gaps take 23 cells; the rest is for the samples
    let shown = usize::from(area.width / 38).clamp(1, MEASURES.len());
    let each = (usize::from(area.width).saturating_sub(1) / shown).saturating_sub(23);
    let steps = (last + 1).saturating_sub(each as u64)..=last;
    let mut line = Line::from(" ");
    for measure in refused.into_iter().chain(&MEASURES).take(shown) {
        let at = |step| measure.all(samples(step).filter_map(|s| (measure.read)(&s)));
        let values = steps
            .clone()
            .map(|step| at(step).map_or(f64::NAN, |v| v as f64));
        let values: Vec<f64> = values.collect();
        let mut spans = spark::labelled(measure.title, &values, measure.number, each, &view.theme);
        if measure.title == REFUSED.title {
            let bad = view.theme.style(Tone::Bad);
            for span in &mut spans {
                span.style = bad;
            }
        }
        line.spans.extend(spans);
        line.push_span(Span::raw("   "));
    }
    widget::draw_line(buf, area, &line);
}

fn draw_one(view: &View, buf: &mut Buffer, area: Rect, measure: &Measure, only: Option<&NodeId>) {
    let theme = &view.theme;
    let latest = view.ctx.latest_step();
    let moment = view.ctx.moment;
    let window = Window::new(latest, moment, graph::columns(area));
    let nodes = view.cluster.nodes.iter();
    let (shown, others): (Vec<_>, Vec<_>) =
        nodes.partition(|(id, _)| only.is_none_or(|o| o == *id));
    let value = |node: &NodeRecord, step| (measure.read)(&sample(node, step, latest)?);
    let usual = |step| median(others.iter().filter_map(|(_, n)| value(n, step)).collect());
    let curve = |color, value: &dyn Fn(u64) -> Option<u64>| Curve {
        color,
        points: window.steps().map(|at| Some(value(at)? as f64)).collect(),
    };
    let each = shown.iter().map(|(id, node)| {
        let color = theme.node_color(view.cluster.badges.of(id));
        curve(color, &|at| value(node, at))
    });
    let (areas, mut lines): (Vec<_>, Vec<_>) = each.partition(|_| measure.adds_up);
    lines.insert(0, curve(theme.quiet_color(), &usual));

    if measure.has_refused {
        let refused = |at| {
            let samples = shown.iter().filter_map(|(_, n)| sample(n, at, latest));
            let sum: u64 = samples.map(|s| u64::from(s.refused_per_s)).sum();
            (sum > 0).then_some(sum)
        };
        lines.push(curve(
            theme.style(Tone::Bad).fg.unwrap_or_default(),
            &refused,
        ));
    }

    let step = moment.unwrap_or(latest);
    let here = shown.iter().filter_map(|(_, n)| sample(n, step, latest));
    let here: Vec<LoadSample> = here.collect();
    let values = here.iter().filter_map(measure.read);
    let all = measure.all(values);
    let number = |value: Option<u64>| {
        let dash = || theme.glyphs.dash.to_owned();
        value.map_or_else(dash, |v| (measure.number)(v as f64))
    };
    let mut title = vec![
        Span::styled(format!(" {}  ", measure.title), theme.quiet()),
        Span::styled(number(all), theme.bold()),
    ];
    if only.is_some() {
        let text = format!("  others {}", number(usual(step)));
        title.push(Span::styled(text, theme.quiet()));
    }
    let refused: u64 = here.iter().map(|s| u64::from(s.refused_per_s)).sum();
    if measure.has_refused && refused > 0 {
        let text = format!("  {} refused", format::count(refused));
        title.push(Span::styled(text, theme.style(Tone::Bad)));
    }
    let last = window.first + window.columns.saturating_sub(1) as u64;
    let cursor = moment.and_then(|moment| usize::try_from(moment.checked_sub(window.first)?).ok());
    Graph {
        title: Line::from(title),
        areas,
        lines,
        number: measure.number,
        times: [window.first, last].map(|step| format::clock(time_of(step))),
        cursor: cursor.filter(|column| *column < window.columns),
    }
    .render(buf, area, theme);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_cursor_back_in_time() {
        let first = |moment| Window::new(1_000, moment, 100).first;
        assert_eq!([None, Some(990), Some(901)].map(first), [901; 3]);
        assert_eq!(first(Some(900)), 851);
        assert_eq!(first(Some(300)), 251);
        assert_eq!(Window::new(5, None, 100).first, 0);
        assert_eq!(
            Window::new(1_000, None, 3).steps().collect::<Vec<_>>(),
            [998, 999, 1_000]
        );
    }
}
