//! The nodes that may fail now without any further key losing its quorum, by zone.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::Panel;
use crate::tui::{
    action::{Action, ScreenId},
    theme::Tone,
    view::{
        View,
        ring_view::{Copies, Member, Zone},
    },
    widget::{self, Rows},
};

const LABEL_WIDTH: usize = 12;

pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let (theme, ring) = (&view.theme, &view.ring);
    let is_known = view.standing.level.is_known();
    let panel = Panel::new("May fail now").keys(&[Action::Open(ScreenId::Quorum).hint("quorum")]);
    let figure = is_known.then(|| ring.may_fail());
    let inside = panel
        .figure(figure.unwrap_or_default())
        .draw(view, buf, area);
    let mut rows = Rows::new(inside.text);
    if !is_known {
        return rows.line(buf, &Line::styled("not known", theme.quiet()));
    }
    let fit = ring.zones.len() <= usize::from(inside.text.height);
    let zones = ring.shown_zones().iter().filter(|_| fit);
    let mut groups: Vec<(Option<&Zone>, &[Member])> = zones
        .map(|zone| (Some(zone), &ring.members[zone.members.clone()]))
        .collect();
    if groups.is_empty() {
        groups.push((None, &ring.members));
    }
    let width = usize::from(inside.text.width);
    let lines = |has_names| -> Vec<(Line, &str)> {
        groups
            .iter()
            .flat_map(|(zone, members)| group(view, *zone, members, has_names, width))
            .collect()
    };
    let room = usize::from(rows.left());
    let lines = Some(lines(true))
        .filter(|named| named.len() < room)
        .unwrap_or_else(|| lines(false));
    let is_airy = room >= lines.len() + 3;
    rows.skip(is_airy.into());
    for (line, what) in lines {
        widget::draw_ends(buf, rows.take(1), line, &Line::styled(what, theme.quiet()));
    }
    rows.skip(is_airy.into());
    rows.fitted(buf, Line::styled(worst_case(view), theme.quiet()));
}

/// The rows of a zone, with names or a glyph for each node; and at the end of the first, how many of them may fail.
fn group(
    view: &View,
    zone: Option<&Zone>,
    members: &[Member],
    has_names: bool,
    width: usize,
) -> Vec<(Line<'static>, &'static str)> {
    let theme = &view.theme;
    let what = match zone {
        None => "",
        Some(_) if !members.iter().any(Member::may_stop) => "none of them",
        Some(zone) if zone.stop.is_safe() => "one of them, or all",
        Some(_) => "one of them",
    };
    let label = zone.map_or(String::new(), |zone| {
        format::left(&format!("zone {} ", zone.name), LABEL_WIDTH)
    });
    let named = view.ring.members.iter().filter(|_| has_names);
    let name_width = widget::widest(named, |m| format::width(&view.short_name(&m.id)) + 3);
    let per_row =
        (width.saturating_sub(format::width(&label) + what.len() + 1) / (name_width + 2)).max(1);
    let node = |member: &Member| {
        let (glyph, tone) = match (member.is_up, member.may_stop()) {
            (false, _) => (theme.glyphs.bad, Tone::Bad),
            (true, false) => (theme.glyphs.warn, Tone::Warn),
            (true, true) => (theme.glyphs.done, Tone::Good),
        };
        let name = if has_names {
            format::left(&view.short_name(&member.id), name_width)
        } else {
            String::new()
        };
        [theme.bullet(glyph, tone), Span::raw(name)]
    };
    let row = |(index, row): (usize, &[Member])| {
        let (label, what) = if index == 0 {
            (label.clone(), what)
        } else {
            (" ".repeat(format::width(&label)), "")
        };
        let label = Span::styled(label, theme.node(view.color(&members[0].id)).bold());
        let mut line = Line::from(label);
        line.extend(row.iter().flat_map(node));
        (line, what)
    };
    members.chunks(per_row).enumerate().map(row).collect()
}

/// What the next failure that is not safe would cost.
fn worst_case(view: &View) -> String {
    let ring = &view.ring;
    let lost = ring.members.iter().map(|m| m.stop.lost.partitions());
    let one = usize::from(lost.max().unwrap_or(0));
    if one > 0 {
        return format!(
            "One more failure stops up to {} of the keys.",
            ring.share(one)
        );
    }
    if ring.worst() == Copies::NoQuorum {
        let share = ring.share(ring.count(Copies::NoQuorum));
        return format!("{share} of the keys have no quorum already.");
    }
    let shared = (0..ring.members.len()).flat_map(|member| ring.shared_with(member));
    match shared.max() {
        Some(two) if ring.copies() - ring.quorum() == 1 => {
            format!(
                "Two nodes that fail together stop up to {} of the keys.",
                ring.share(two)
            )
        }
        _ => String::new(),
    }
}
