//! The steps of the running ring change, beside the ring.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::change::{seen, words},
    format,
};
use ringmaster_shared::{api::ring::TransitionInfo, topology::Step};

use crate::tui::{
    action::{Action, ScreenId},
    panel::Panel,
    theme::Tone,
    view::{View, work},
    widget::{self, Rows, bar},
};

pub const HEIGHT: u16 = 12;

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, transition: &TransitionInfo) {
    let (theme, copying) = (&view.theme, work::of_ring_change(view));
    let title = format!("{} {}", theme.glyphs.busy, words(&seen(transition)));
    let age = copying.map(|copying| format!("for {}", format::age(view.since(copying.since))));
    let panel = Panel::new(title)
        .tone(Tone::Busy)
        .figure(age.unwrap_or_default());
    let inside = panel
        .keys(&[Action::Open(ScreenId::Procedures).hint("follow or cancel it")])
        .draw(view, buf, area);
    let (mut rows, width) = (Rows::new(inside.text), usize::from(inside.text.width));
    let current = match transition.step {
        Step::Filling => 1,
        Step::Dual => 2,
    };
    rows.skip(u16::from(area.height >= HEIGHT));
    for (index, step) in work::RING_CHANGE_STEPS.into_iter().enumerate() {
        let (glyph, tone, style) = match index.cmp(&current) {
            std::cmp::Ordering::Less => (theme.glyphs.done, Tone::Good, theme.plain()),
            std::cmp::Ordering::Equal => (theme.glyphs.busy, Tone::Busy, theme.bold()),
            std::cmp::Ordering::Greater => (theme.glyphs.pending, Tone::Quiet, theme.quiet()),
        };
        let left = Line::from(vec![theme.bullet(glyph, tone), Span::styled(step, style)]);
        let Some(copying) = copying.filter(|_| index == 1 && current == 1) else {
            rows.fitted(buf, left);
            continue;
        };
        let count = vec![
            Span::styled(copying.copied.to_string(), theme.bold()),
            Span::styled(format!(" of {}", copying.partitions), theme.quiet()),
        ];
        widget::draw_ends(buf, rows.take(1), left, &count.into());
        let share = copying.copied as f64 / copying.partitions.max(1) as f64;
        let bar = bar::progress(share, width.saturating_sub(2), theme);
        rows.line(buf, &[Span::raw("  ")].into_iter().chain(bar).collect());
        let left = copying.left.map_or(String::new(), |left| {
            format!("  about {} left", format::age(left))
        });
        rows.line(buf, &Line::styled(left, theme.quiet()));
    }
    rows.skip(1);
    let (about, width) = (work::DURING_RING_CHANGE, width.max(1));
    let text = widget::wrap(about, theme.plain(), width, 0, usize::MAX);
    if text.len() <= usize::from(rows.left()) {
        rows.lines(buf, text);
    }
}
