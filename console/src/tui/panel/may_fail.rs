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
        ring_view::{Member, Zone},
    },
    widget::{self, Rows},
};

const LABEL_WIDTH: usize = 12;

pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let (theme, ring) = (&view.theme, &view.ring);
    let is_known = view.standing.level.is_known();
    let panel = Panel::new("May fail now").keys(&[(Action::Open(ScreenId::Quorum), "3", "quorum")]);
    let inside = panel
        .figure(if is_known {
            ring.may_fail()
        } else {
            String::new()
        })
        .draw(view, buf, area);
    let mut rows = Rows::new(inside.text);
    if !is_known {
        return rows.line(buf, &Line::styled("not known", theme.quiet()));
    }
    let zones = ring
        .zones
        .iter()
        .filter(|_| ring.has_zones() && ring.zones.len() <= usize::from(inside.text.height));
    let mut groups: Vec<(Option<&Zone>, &[Member])> = zones
        .map(|zone| (Some(zone), &ring.members[zone.members.clone()]))
        .collect();
    if groups.is_empty() {
        groups.push((None, &ring.members));
    }
    let is_airy = usize::from(rows.left()) >= groups.len() + 3;
    rows.skip(is_airy.into());
    for (zone, members) in groups {
        draw_group(view, buf, rows.take(1), zone, members);
    }
    rows.skip(is_airy.into());
    rows.line(
        buf,
        &widget::fit(
            Line::styled(worst_case(view), theme.quiet()),
            usize::from(inside.text.width),
        ),
    );
}

/// With the names if they fit, or else a glyph for each node.
fn draw_group(view: &View, buf: &mut Buffer, row: Rect, zone: Option<&Zone>, members: &[Member]) {
    let theme = &view.theme;
    let label = zone.map(|zone| {
        let text = format::left(&format!("zone {} ", zone.name), LABEL_WIDTH);
        Span::styled(text, theme.node(view.color(&members[0].id)).bold())
    });
    let safe = members.iter().filter(|member| member.may_stop()).count();
    let what = match zone {
        _ if safe == 0 => "none of them",
        Some(zone) if zone.lost.partitions() == 0 => "one of them, or all",
        _ => "one of them",
    };
    let line = |has_names: bool| -> Line {
        let each = members.iter().flat_map(|member| {
            let (glyph, tone) = match (member.is_up, member.may_stop()) {
                (false, _) => (theme.glyphs.bad, Tone::Bad),
                (true, false) => (theme.glyphs.warn, Tone::Warn),
                (true, true) => (theme.glyphs.done, Tone::Good),
            };
            let name = if has_names {
                format!(" {}   ", member.id)
            } else {
                " ".to_owned()
            };
            [Span::styled(glyph, theme.style(tone)), Span::raw(name)]
        });
        label.clone().into_iter().chain(each).collect()
    };
    let named = Some(line(true)).filter(|line| line.width() + what.len() < usize::from(row.width));
    widget::draw_ends(
        buf,
        row,
        named.unwrap_or_else(|| line(false)),
        &Line::styled(what, theme.quiet()),
    );
}

/// What the next failure that is not safe would cost.
fn worst_case(view: &View) -> String {
    let ring = &view.ring;
    let one = ring
        .members
        .iter()
        .map(|member| usize::from(member.lost.partitions()))
        .max()
        .unwrap_or(0);
    if one > 0 {
        return format!(
            "One more failure stops up to {} of the keys.",
            ring.share(one)
        );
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
