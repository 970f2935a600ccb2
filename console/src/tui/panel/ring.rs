//! The ring. Outside are the nodes, inside the keys; an angle is a share, never a hash.

mod arcs;
mod centre;

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_shared::id::{NodeId, PartitionId};

use super::Panel;
use crate::tui::{
    target::Target,
    view::{View, ring_view::Copies},
    widget::{
        self,
        ring::{Band, Circle, Fill, Picture, cell_of},
    },
};
use arcs::Arcs;

/// A smaller ring cannot be read.
const RADIUS_MIN: u16 = 11;
/// From this height of the panel, a name has a second line.
const TALL: u16 = 24;
/// The least length of a band in units, so that one partition shows.
const BAND_MIN: f64 = 2.5;

/// What the operator looks at.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection<'a> {
    /// It and the nodes that it shares partitions with stay solid.
    pub node: Option<&'a NodeId>,
    /// Its replicas are marked.
    pub partition: Option<PartitionId>,
}

/// Columns beside the ring and rows around it, in a panel of this height.
fn margins(height: u16) -> (u16, u16) {
    if height < TALL { (16, 3) } else { (20, 5) }
}

fn radius(area: Rect) -> u16 {
    let (columns, rows) = margins(area.height);
    (area.width.saturating_sub(columns) / 2).min(area.height.saturating_sub(rows))
}

/// The width of a panel that the ring fills at this height.
pub fn width_for(height: u16) -> u16 {
    let (columns, rows) = margins(height);
    height
        .saturating_sub(rows)
        .saturating_mul(2)
        .saturating_add(columns)
}

/// Whether a panel of this size can show the ring. If not, a screen shows the keys as bars.
pub fn fits(view: &View, area: Rect) -> bool {
    !view.theme.is_ascii() && radius(area) >= RADIUS_MIN
}

fn circle(area: Rect, radius: u16, lift: u16) -> Circle {
    let y = f64::from(area.y) * 2.0 + f64::from(area.height) - f64::from(lift);
    Circle {
        centre: (f64::from(area.x + area.width / 2) + 0.5, y),
        radius: radius.into(),
    }
}

/// Draws it in `panel`, and adds the legend.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, panel: Panel, selection: Selection) {
    let is_tall = area.height >= TALL;
    let panel = panel.note(if is_tall {
        "outside: nodes · inside: keys"
    } else {
        ""
    });
    let inside = panel.draw(view, buf, area);
    if view.ring.is_empty() {
        let line = Line::styled("No ring data received yet.", view.theme.quiet());
        return widget::draw_in_middle(buf, inside.text, &line);
    }
    let circle = circle(area, radius(area), if is_tall { 2 } else { 1 });
    let arcs = Arcs::new(view, circle, selection.node);
    let mut bands = arcs.bands();
    bands.extend(key_bands(view, &arcs));
    let picture = Picture {
        area: inside.full,
        circle,
        bands,
        names: arcs.names(is_tall),
        may_reverse: view.theme.has_shades(),
    };
    for (member, place) in picture.render(buf) {
        view.target(place, Target::Node(view.ring.members[member].id.clone()));
    }
    centre::draw(view, buf, inside.full, circle);
    let marked = selection.partition.map(usize::from);
    let marked = marked.and_then(|partition| view.ring.parts.get(partition));
    for &member in marked.iter().flat_map(|part| &part.replicas) {
        let at = cell_of(circle.point(arcs.middle(member), circle.radius - arcs.thickness / 2.0));
        let place = Rect::new(at.x.saturating_sub(1), at.y, 3, 1).intersection(inside.full);
        let mark = Line::styled(" ◆ ", view.theme.bold().reversed());
        widget::label(buf, place, &mark);
    }
}

/// One band for each class of keys. The worst is centred on the first node that does not count.
fn key_bands(view: &View, arcs: &Arcs) -> Vec<Band> {
    let (ring, radius) = (&view.ring, arcs.circle.radius);
    if !view.standing.level.has_counts() {
        return Vec::new();
    }
    let outer = radius - arcs.thickness - (radius / 11.0).max(1.5);
    let least = BAND_MIN / (outer * std::f64::consts::TAU);
    let present = Copies::WORST_FIRST
        .into_iter()
        .filter(|class| ring.count(*class) > 0);
    let length = |class| (ring.count(class) as f64 / ring.parts.len() as f64).max(least);
    let lengths: Vec<_> = present.map(|class| (class, length(class))).collect();
    let whole: f64 = lengths.iter().map(|(_, length)| length).sum();
    let absent = ring
        .members
        .iter()
        .position(|member| !member.is_up && member.partitions > 0);
    let mut to = absent.map_or(0.5, |member| arcs.middle(member)) - lengths[0].1 / whole / 2.0;
    let band = |(class, length): &(Copies, f64)| {
        let (thickness, fill) = match class {
            Copies::NoQuorum => ((radius / 8.0).max(1.6), Fill::Solid),
            Copies::Short => ((radius / 13.0).max(1.2), Fill::Solid),
            Copies::All => (1.0, Fill::Dots),
        };
        // a whole circle has no ends, and sums of angles are not exact
        let from = if lengths.len() == 1 { 0.0 } else { to };
        to = from + length / whole;
        Band {
            from,
            to,
            outer,
            thickness,
            gaps: [0.0; 2],
            fill,
            style: view.theme.ink(class.tone()),
            owner: None,
        }
    };
    lengths.iter().map(band).collect()
}
