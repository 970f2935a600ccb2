//! The nodes of a large cluster: a row for each in trouble, and a glyph for every one, by zone.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::id::NodeId;

use crate::tui::{
    context::rows::MemberRow,
    target::Target,
    theme::Tone,
    view::View,
    widget::{self, Rows, cells},
};

/// Each zone with its nodes, then the nodes outside the ring.
fn groups<'a>(view: &'a View) -> Vec<(Span<'static>, Vec<&'a MemberRow>)> {
    let (theme, ring) = (&view.theme, &view.ring);
    let rows = |range: std::ops::Range<usize>| -> Vec<&MemberRow> {
        ring.members[range]
            .iter()
            .filter_map(|m| view.member(&m.id))
            .collect()
    };
    let zones = ring.shown_zones().iter();
    let zones = zones.map(|zone| (view.zone_name(zone), rows(zone.members.clone())));
    let mut groups: Vec<_> = zones.collect();
    if groups.is_empty() {
        groups.push((
            Span::styled("in the ring", theme.quiet()),
            rows(0..ring.members.len()),
        ));
    }
    let others = view.members.iter().filter(|row| row.owns_percent.is_none());
    groups.push((Span::styled("outside", theme.quiet()), others.collect()));
    groups.retain(|(_, rows)| !rows.is_empty());
    groups
}

fn per_row(width: u16) -> usize {
    usize::from(width.div_ceil(2)).max(1)
}

fn named<'a>(view: &'a View, selected: Option<&NodeId>) -> Vec<&'a MemberRow> {
    let is_named =
        |row: &&MemberRow| view.mark(row).tone != Tone::Good || selected == Some(&row.id);
    view.members.iter().filter(is_named).collect()
}

fn glyph_rows(groups: &[(Span, Vec<&MemberRow>)], width: u16) -> u16 {
    cells(
        groups
            .iter()
            .map(|(_, rows)| 1 + rows.len().div_ceil(per_row(width)))
            .sum(),
    )
}

/// The rows that it wants in a panel of this width, with the border.
pub fn height(view: &View, width: u16, selected: Option<&NodeId>) -> u16 {
    cells(named(view, selected).len()) + 3 + glyph_rows(&groups(view), width.saturating_sub(4))
}

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, selected: Option<&NodeId>) {
    let (theme, groups, named) = (&view.theme, groups(view), named(view, selected));
    let mut rows = Rows::new(area);
    let needed = glyph_rows(&groups, area.width);
    let room = usize::from(area.height.saturating_sub(needed).max(1));
    let name_width = widget::widest(&named, |row| format::width(row.id.as_str()));
    let name_width = name_width.min(usize::from(area.width) / 2);
    for member in named.iter().take(room) {
        let row = rows.take(1);
        let mut line = Line::from(view.name_column(&member.id, name_width, 2));
        let room = usize::from(row.width).saturating_sub(name_width + 2);
        line.extend(view.state(member, room));
        widget::draw_line(buf, row, &widget::fit(line, usize::from(row.width)));
        if selected == Some(&member.id) {
            buf.set_style(row, theme.shade());
        }
        view.target(row, Target::Node(member.id.clone()));
    }
    let is_airy = rows.left() >= needed + cells(groups.len());
    for (index, (title, members)) in groups.into_iter().enumerate() {
        let is_first = index == 0;
        rows.skip(u16::from(if is_first {
            !named.is_empty() && rows.left() > needed
        } else {
            is_airy
        }));
        let serving = members.iter().filter(|row| row.serves()).count();
        let count = Line::styled(format!("{serving} of {}", members.len()), theme.quiet());
        widget::draw_ends(buf, rows.take(1), title.into(), &count);
        for members in members.chunks(per_row(area.width)) {
            let places = rows.take(1).columns().step_by(2);
            for (member, place) in members.iter().zip(places) {
                let mark = view.mark(member);
                let is_marked =
                    matches!(mark.tone, Tone::Warn | Tone::Bad) || selected == Some(&member.id);
                let style = if is_marked {
                    theme.block(mark.tone)
                } else {
                    theme.style(mark.tone)
                };
                widget::draw_line(buf, place, &Line::styled(mark.glyph, style));
                view.target(place, Target::Node(member.id.clone()));
            }
        }
    }
}
