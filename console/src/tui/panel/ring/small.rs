//! A ring without keys: a node joined to each that it shares partitions with.

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_shared::id::NodeId;

use super::{Arcs, RADIUS_MIN, circle, partners, render};
use crate::tui::{
    theme::Tone,
    view::{NAMED_NODES_MAX, View},
};

/// The size of the text area for the least radius. The ring grows with a larger one.
pub const SMALL: (u16, u16) = (40, 13);
const RADIUS_MAX: u16 = 21;
/// Columns and rows around the ring, for the names.
const MARGINS: (u16, u16) = (SMALL.0 - 2 * RADIUS_MIN, SMALL.1 - RADIUS_MIN);

fn radius(width: u16, height: u16) -> u16 {
    let across = width.saturating_sub(MARGINS.0 - 2) / 2;
    across
        .min(height.saturating_sub(MARGINS.1))
        .clamp(RADIUS_MIN, RADIUS_MAX)
}

/// The width that the ring and its names fill at this height.
pub fn small_width_for(height: u16) -> u16 {
    2 * radius(u16::MAX, height) + MARGINS.0
}

pub fn fits_small(view: &View, area: Rect) -> bool {
    let has_room = area.height >= RADIUS_MIN && area.width > 2 * RADIUS_MIN;
    has_room && !view.theme.is_ascii() && !view.ring.is_empty()
}

/// The caller checks [`fits_small`] first.
pub fn draw_small(view: &View, buf: &mut Buffer, area: Rect, node: &NodeId) {
    let circle = circle(area, radius(area.width, area.height), 0);
    let kept = partners(view, node).unwrap_or_default();
    let arcs = Arcs::new(view, circle, Some(kept.clone()), Some(node));
    let end = |member| circle.point(arcs.middle(member), circle.radius - arcs.thickness - 1.0);
    // more lines would fill the ring
    let has_lines = kept.len() <= NAMED_NODES_MAX;
    let joined = kept.iter().skip(1).filter(|_| has_lines);
    let lines = joined.map(|other| (end(kept[0]), end(*other), view.theme.ink(Tone::Quiet)));
    render(view, buf, area, &arcs, arcs.bands(), lines.collect(), false);
}
