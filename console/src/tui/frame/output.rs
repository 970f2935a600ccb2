//! The output of a subcommand, over the screen.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::format;

use crate::tui::{
    action::Action,
    context::Output,
    keymap::MOVE,
    panel::Panel,
    theme::Tone,
    view::View,
    widget::{self, cells},
};

const WIDTH_MAX: u16 = 110;
const HEIGHT_MIN: usize = 5;

pub(super) fn draw(view: &View, output: &Output, buf: &mut Buffer, area: Rect) {
    let width = area.width.saturating_sub(4).min(WIDTH_MAX);
    let lines = output.lines.iter().flat_map(|line| {
        let line = format::printable(line.trim_start_matches("ringmaster: "));
        // wrapping would lose the alignment of a table
        let room = usize::from(width.saturating_sub(4));
        let parts = if format::width(&line) <= room {
            vec![line]
        } else {
            format::wrap(&line, room, 2, usize::MAX)
        };
        parts.into_iter().map(Line::raw)
    });
    let lines: Vec<Line> = lines.collect();
    let place = widget::centered(
        area,
        width,
        cells(lines.len().max(HEIGHT_MIN) + 2).min(area.height),
    );
    widget::grey(buf, area, &view.theme);
    widget::clear(buf, widget::centered(area, width + 2, place.height));
    let (enter, back) = (
        |what| Action::Enter.hint(what).labelled("Enter"),
        |what| Action::Back.hint(what).labelled("Esc"),
    );
    let (state, tone, keys) = match output.has_succeeded {
        None => ("running", Tone::Busy, vec![back("interrupt")]),
        Some(true) if output.confirmation().is_some() => (
            "only the plan",
            Tone::Warn,
            vec![enter("apply it"), back("cancel")],
        ),
        Some(true) => ("done", Tone::Good, vec![enter("close")]),
        Some(false) => ("failed", Tone::Bad, vec![enter("close")]),
    };
    let hidden = lines
        .len()
        .saturating_sub(usize::from(place.height.saturating_sub(2)));
    let title = format::printable(&output.subcommand.arguments.join(" "));
    let panel = Panel::new(widget::excerpt(&title, usize::from(width / 3 * 2))).focused(true);
    let panel = panel.figure(Line::styled(state, view.theme.strong(tone)));
    let inside = panel
        .keys(&keys)
        .key_if(hidden > 0, MOVE)
        .draw(view, buf, place);
    inside.scrolled(
        view,
        buf,
        inside.text,
        &lines,
        hidden - output.scroll.clamped(hidden),
    );
}
