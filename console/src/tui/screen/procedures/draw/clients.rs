//! What clients notice of a procedure: their requests, and below them the copies that the keys had.

use std::ops::Range;

use jiff::Timestamp;
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::Metric,
    format,
    operations::progress::{MERGE_TITLE, Progress},
};

use super::Page;
use crate::tui::{
    panel::{Panel, graphs},
    theme::{NodeColor, Tone},
    view::{View, ring_view::Copies},
    widget::{
        self,
        graph::{self, Graph},
    },
};

/// A shorter graph has too few samples, so it begins before the procedure.
const SPAN_MIN_S: u64 = 20;
const SPAN_MAX_S: u64 = 600;
/// The graph goes on for so long after the end, and then stands still.
const AFTER_S: u64 = 5;
/// The rate of requests is the mean of so many seconds.
const RATE_S: u64 = 3;
const LABEL: &str = "copies ";
/// Columns by which the label is wider than the scale of the graph.
const INDENT: u16 = 2;

pub struct Period {
    /// `restart` or `merge`.
    pub what: &'static str,
    pub started: Timestamp,
    pub ended: Option<Timestamp>,
    /// The Unix milliseconds in which the runner knows that writes were refused.
    pub outage: Option<Range<i64>>,
    /// Nodes in standby or in another cluster report no load, so after a clean restart or a merge the count would be too low.
    pub counts_refusals: bool,
}

impl Period {
    pub fn of(progress: &Progress) -> Self {
        let outage = progress.writes_refused_utc.map(|since| {
            let from = since.as_millisecond();
            from..from.saturating_add_unsigned(progress.writes_refused_ms)
        });
        Self {
            what: if progress.title == MERGE_TITLE {
                "merge"
            } else {
                "restart"
            },
            started: progress.started_utc,
            ended: progress.ended_utc,
            counts_refusals: outage.is_none()
                && progress.writes_refused_ms == 0
                && progress.title != MERGE_TITLE
                && progress.merged.is_none(),
            outage: outage.filter(|_| !progress.writes_still_refused),
        }
    }
}

fn unix_s(time: Timestamp) -> u64 {
    u64::try_from(time.as_second()).unwrap_or_default()
}

pub fn draw(page: Page, buf: &mut Buffer, area: Rect, period: &Period) {
    let (view, theme) = (page.view, &page.view.theme);
    let (now_s, started_s) = (graphs::now_s(view), unix_s(period.started));
    let to_s = period
        .ended
        .map_or(now_s, |ended| now_s.min(unix_s(ended) + AFTER_S));
    let span_s = (to_s + 1)
        .saturating_sub(started_s)
        .clamp(SPAN_MIN_S, SPAN_MAX_S);
    let from_s = (to_s + 1).saturating_sub(span_s);
    let note = if to_s < now_s {
        let clock = |s: u64| Timestamp::from_second(s.cast_signed()).map(|at| view.time(at));
        let [from, to] = [from_s, to_s].map(|s| clock(s).unwrap_or_default());
        format!("{from} to {to}")
    } else if from_s == started_s {
        format!("since the {} began", period.what)
    } else if span_s == SPAN_MAX_S {
        format!("last {} min", span_s / 60)
    } else {
        format!("last {span_s} s")
    };
    let figure = figure(view, period, started_s..to_s + 1, to_s == now_s);
    let inside = Panel::new("Clients")
        .figure(figure)
        .note(note)
        .draw(view, buf, area)
        .text;
    let [dots, last] = widget::above(inside, inside.height.saturating_sub(1));
    let [_, dots] = widget::beside(dots, INDENT);
    let series = |metric| {
        view.cluster
            .series(None, metric, from_s, to_s, graph::columns(dots))
    };
    Graph {
        points: &series(Metric::Requests),
        failed: &series(Metric::Refused),
        style: theme.node(NodeColor(1)),
        is_filled: true,
        least: graphs::REQUESTS_LEAST,
        clips_spikes: false,
        cursor: None,
    }
    .render(buf, dots, theme);

    let width = u64::from(last.width).saturating_sub(LABEL.len() as u64);
    let edge = |column: u64| (from_s * 1000 + span_s * 1000 * column / width).cast_signed();
    let copies = (0..width).map(|column| copies(page, period, &(edge(column)..edge(column + 1))));
    let line = [Span::styled(LABEL, theme.quiet())]
        .into_iter()
        .chain(copies);
    widget::draw_line(buf, last, &line.collect());
}

/// One cell of the row of copies.
fn copies(page: Page, period: &Period, during: &Range<i64>) -> Span<'static> {
    let (theme, outage) = (&page.view.theme, period.outage.as_ref());
    let is_out = outage.is_some_and(|out| out.start < during.end && during.start < out.end);
    let worst = is_out.then_some(Copies::NoQuorum);
    match worst.or_else(|| page.state.copies.worst(during)) {
        None => Span::styled("─", theme.faint()),
        Some(Copies::All) => Span::styled("━", theme.ink(Tone::Good)),
        Some(Copies::Short) => Span::styled("■", theme.ink(Tone::Warn)),
        Some(Copies::NoQuorum) => Span::styled(theme.glyphs.bad, theme.ink(Tone::Bad)),
    }
}

/// `3,120/s · none refused`
fn figure(view: &View, period: &Period, seconds: Range<u64>, is_live: bool) -> Line<'static> {
    let theme = &view.theme;
    let mut line = Line::default();
    let last_s = seconds.end - 1;
    let from_s = last_s.saturating_sub(RATE_S - 1);
    let rate = view.mean(None, Metric::Requests, from_s, last_s);
    if let Some(rate) = rate.filter(|_| is_live) {
        line.push_span(Span::styled(
            format::count(format::whole(rate)),
            theme.bold(),
        ));
        line.push_span("/s");
    }
    if !period.counts_refusals || seconds.is_empty() {
        return line;
    }
    let Some(mean) = view.mean(None, Metric::Refused, seconds.start, last_s) else {
        return line;
    };
    if line.width() > 0 {
        line.push_span(" · ");
    }
    let refused = format::whole((mean * (seconds.end - seconds.start) as f64).ceil());
    let text = format!("{} refused", format::count(refused));
    line.push_span(match refused {
        0 => Span::styled("none refused", theme.ink(Tone::Good).not_dim()),
        _ => Span::styled(text, theme.strong(Tone::Bad)),
    });
    line
}
