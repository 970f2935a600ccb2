//! A restart that another console runs: its operator, its current step, and how to take it over.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{format, procedure::lease::LEASE_SECONDS};
use ringmaster_shared::{api::procedure::ProcedureStatus, id::NodeId};

use crate::tui::{theme::Tone, view::View, widget::Rows};

pub(super) fn draw(view: &View, running: &ProcedureStatus, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let procedure = &running.procedure;
    let room = usize::from(area.width).saturating_sub(4);
    let mut rows = Rows::new(area);
    let title = format!(" {} by {}", procedure.kind.title(), procedure.operator);
    let began = format!(
        "   started {} UTC, {} ago",
        format::clock(running.since),
        format::age(format::between(running.since, view.ctx.utc))
    );
    rows.line(
        buf,
        &Line::from(vec![Span::styled(title, theme.bold()), Span::raw(began)]),
    );
    rows.skip(1);
    let step = format!(" {} step: {}", theme.glyphs.busy, procedure.title);
    rows.line(buf, &Line::styled(step, theme.style(Tone::Busy)));
    rows.skip(1);
    let nodes: Vec<&str> = procedure.nodes.iter().map(NodeId::as_str).collect();
    let nodes = format!("Start order: {}", nodes.join(", "));
    let about = format!(
        "Another console runs this restart. If that console dies, the restart ends within \
         {LEASE_SECONDS} s and all nodes serve again. Press f to take over and finish it, or c to \
         abort it. Both ask for confirmation and take control from the other console."
    );
    for (text, style) in [(nodes, theme.plain()), (about, theme.quiet())] {
        for line in format::wrap(&text, room, 0, 6) {
            rows.line(buf, &Line::styled(format!("   {line}"), style));
        }
        rows.skip(1);
    }
}
