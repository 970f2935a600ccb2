//! The keys by the number of their live copies, as bars; below them what may fail, and the pending hints.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::id::NodeId;

use super::Panel;
use crate::tui::{
    theme::Tone,
    view::{
        View,
        ring_view::{Copies, RingView},
    },
    widget::{
        self, Rows,
        bar::{Weight, bar},
    },
};

/// Rows of the panel with the bars alone, and with the lines below them.
pub const HEIGHT: u16 = 5;
pub const FULL_HEIGHT: u16 = 8;

/// In narrower rows, a text stands below its label.
const STACKED_BELOW: usize = 32;
const LABEL_WIDTH: usize = 9;
/// Narrower rows have the share alone.
const BAR_MIN: usize = 8;

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, panel: Panel) {
    let inside = panel.figure("share · partitions").draw(view, buf, area);
    let (theme, mut rows) = (&view.theme, Rows::new(inside.text));
    if !view.standing.level.has_counts() || view.ring.is_empty() {
        return rows.line(buf, &Line::styled("not known", theme.quiet()));
    }
    draw_bars(view, buf, rows.take(HEIGHT - 2), &bars(&view.ring));
    let lines = [
        ("May fail now  ", may_fail(view)),
        ("Hints         ", hints(view)),
    ];
    rows.skip(1);
    if usize::from(inside.text.width) < STACKED_BELOW {
        for (label, line) in lines {
            if rows.left() >= 2 {
                rows.text(buf, label, theme.quiet());
                rows.fitted(buf, line);
            }
        }
        return;
    }
    let hidden = lines.len().saturating_sub(usize::from(rows.left()));
    for (label, mut line) in lines.into_iter().skip(hidden) {
        line.spans.insert(0, Span::styled(label, theme.quiet()));
        rows.fitted(buf, line);
    }
}

/// The partitions of one class.
pub struct Bar {
    pub class: Copies,
    pub tone: Tone,
    pub label: String,
    pub count: usize,
}

/// One for each class of keys.
pub fn bars(ring: &RingView) -> Vec<Bar> {
    let bar = |class: Copies| Bar {
        class,
        tone: class.tone(),
        label: ring.label(class),
        count: ring.count(class),
    };
    ring.classes().map(bar).collect()
}

pub fn draw_bars(view: &View, buf: &mut Buffer, area: Rect, bars: &[Bar]) {
    let (theme, ring) = (&view.theme, &view.ring);
    let widths = bars.iter().map(|bar| format::width(&bar.label));
    let label_width = widths.fold(LABEL_WIDTH, usize::max);
    for (one, row) in bars.iter().zip(area.rows()) {
        let (class, count) = (one.class, one.count);
        let (tone, text) = if count > 0 {
            (one.tone, theme.plain())
        } else {
            (Tone::Quiet, theme.quiet())
        };
        let mut left = Line::from(vec![
            theme.bullet(theme.glyph(class.tone()), tone),
            Span::styled(format::left(&one.label, label_width + 1), text),
        ]);
        let mut right = Line::from(Span::styled(
            format::right(&ring.share(count), 4),
            theme.strong(tone),
        ));
        let number = Span::styled(format::right(&count.to_string(), 5), theme.quiet());
        let room = usize::from(row.width)
            .saturating_sub(left.width() + right.width() + number.width() + 1);
        if room >= BAR_MIN {
            let weight = match class {
                Copies::All => Weight::Thin,
                Copies::Short => Weight::Thick,
                Copies::NoQuorum => Weight::Solid,
            };
            let share = count as f64 / ring.parts.len() as f64;
            left.extend(bar(share, room, weight, theme.ink(tone), theme));
            right.push_span(number);
        }
        widget::draw_ends(buf, row, left, &right);
    }
}

fn may_fail(view: &View) -> Line<'static> {
    if !view.standing.level.is_known() {
        return Line::styled("not known", view.theme.quiet());
    }
    let is_safe = view
        .ring
        .members
        .iter()
        .all(|member| member.may_stop() || !member.is_up);
    let style = if is_safe {
        view.theme.plain()
    } else {
        view.theme.strong(Tone::Warn)
    };
    Span::styled(view.ring.may_fail(), style).into()
}

fn hints(view: &View) -> Line<'static> {
    let each = view
        .members
        .iter()
        .map(|row| (&row.id, view.cluster.hints_for(&row.id)));
    let (targets, counts): (Vec<&NodeId>, Vec<u64>) = each.filter(|(_, count)| *count > 0).unzip();
    let whom = match targets.as_slice() {
        [] => return Line::from("none pending"),
        [_] | [_, _] => format::names(&targets),
        _ => format::plural(targets.len(), "node"),
    };
    let all: u64 = counts.iter().sum();
    Line::from(vec![
        Span::styled(format::count(all), view.theme.strong(Tone::Warn)),
        Span::raw(format!(" pending for {whom}")),
    ])
}
