//! Steps in a list, each with its state, its result and its duration.

use std::time::Duration;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    operations::progress::{StepState, StepView},
};

use super::{Page, text};
use crate::tui::{panel::Inside, theme::Theme, widget};

/// The width of the titles.
pub fn title_width(steps: &[StepView]) -> usize {
    let widest = steps.iter().map(|step| format::width(&step.title)).max();
    widest.unwrap_or(0).clamp(12, 28)
}

/// If the steps do not fit, shows those around the current one.
pub fn draw_all(page: Page, buf: &mut Buffer, inside: Inside, area: Rect, steps: &[StepView]) {
    let current = steps.iter().position(|s| s.state != StepState::Done);
    let current = current.unwrap_or(steps.len());
    let top = page
        .state
        .lanes
        .top(current, steps.len(), area.height.into());
    let wide = title_width(steps);
    for (step, row) in steps.iter().skip(top).zip(area.rows()) {
        draw(&page.view.theme, buf, row, step, wide);
    }
    inside.scroll_bar(page.view, buf, area, top, steps.len());
}

/// `✓ stop all   node-1, node-2 in standby      0.9 s`
pub fn draw(theme: &Theme, buf: &mut Buffer, row: Rect, step: &StepView, wide: usize) {
    let (glyph, style) = text::mark(theme, step.state);
    let time = match step.elapsed_ms {
        0 => String::new(),
        ms => format!(" {}", text::time(Duration::from_millis(ms))),
    };
    let left = Line::from(vec![
        glyph,
        Span::styled(format::left(&step.title, wide), style),
        Span::styled(
            format!("  {}", format::printable(&step.detail)),
            theme.quiet(),
        ),
    ]);
    widget::draw_ends(buf, row, left, &Line::styled(time, style));
}
