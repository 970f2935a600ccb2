//! The arc and the name of each node.

use ratatui::{style::Style, text::Span};
use ringmaster_ops::format;
use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::Step,
};

use crate::tui::{
    context::rows::{MemberRow, RingRole},
    theme::{NodeColor, Tone},
    view::{NAMED_NODES_MAX, View, standing::Level},
    widget::ring::{Band, Circle, Fill, Name},
};

/// Units by which each end of an arc stops short.
const GAP: f64 = 0.75;
/// From this thickness, a dead node's outline has diagonals.
const HATCHED: f64 = 3.0;

enum Look {
    Solid,
    /// It has this share of its partitions.
    Filling(f64),
    Hollow(Tone),
}

pub(super) struct Arcs<'a> {
    view: &'a View<'a>,
    pub circle: Circle,
    pub thickness: f64,
    /// The start of each member's arc, and the end of the last.
    edges: Vec<f64>,
    /// If set, the arcs of the other members are grey.
    kept: Option<Vec<usize>>,
    /// Its name is reversed.
    selected: Option<&'a NodeId>,
}

impl<'a> Arcs<'a> {
    pub fn new(view: &'a View<'a>, circle: Circle, selected: Option<&'a NodeId>) -> Self {
        let members = &view.ring.members;
        let all: usize = members.iter().map(|member| member.after).sum();
        let ends = members.iter().scan(0, |sum, member| {
            *sum += member.after;
            Some(*sum as f64 / all.max(1) as f64)
        });
        let thickness = (circle.radius / 7.0).round().clamp(2.0, 4.0);
        Self {
            view,
            circle,
            thickness,
            edges: [0.0].into_iter().chain(ends).collect(),
            kept: selected.and_then(|id| partners(view, id)),
            selected,
        }
    }

    pub fn middle(&self, member: usize) -> f64 {
        self.edges[member].midpoint(self.edges[member + 1])
    }

    /// Whether the arcs of a zone are one.
    fn is_merged(&self) -> bool {
        self.view.ring.members.len() > NAMED_NODES_MAX
    }

    fn is_kept(&self, member: usize) -> bool {
        self.kept.as_ref().is_none_or(|kept| kept.contains(&member))
    }

    /// The members that have an arc. One that leaves has none.
    fn rows(&self) -> impl Iterator<Item = (usize, &'a MemberRow)> {
        let view = self.view;
        let members = view
            .ring
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.after > 0);
        members.filter_map(|(index, member)| Some((index, view.member(&member.id)?)))
    }

    fn look(&self, member: usize, row: &MemberRow) -> Look {
        let transition = self.view.topology().and_then(|t| t.transition.as_ref());
        // the ring may be complete a moment before the node reports it
        let is_new = row.moves == Some(RingRole::In)
            || row.copying().is_some() && row.lifecycle == Some(Lifecycle::Joining);
        match (row.status, row.lifecycle) {
            (None, _) => Look::Hollow(Tone::Quiet),
            (Some(MemberStatus::Dead), _) => Look::Hollow(Tone::Bad),
            (Some(MemberStatus::Stopped | MemberStatus::Left), _)
            | (_, Some(Lifecycle::Stopped)) => Look::Hollow(Tone::Busy),
            (_, Some(Lifecycle::Joining)) if !is_new => Look::Hollow(Tone::Busy),
            (Some(MemberStatus::Suspected), _)
            | (_, Some(Lifecycle::Draining | Lifecycle::Standby)) => Look::Hollow(Tone::Warn),
            (_, lifecycle) if is_new || lifecycle == Some(Lifecycle::Recovering) => {
                Look::Filling(match row.copying() {
                    Some(progress) => progress.copied as f64 / progress.partitions.max(1) as f64,
                    None if is_new && transition.is_some_and(|t| t.step == Step::Dual) => 1.0,
                    None => 0.0,
                })
            }
            _ if self.view.ring.members[member].is_up => Look::Solid,
            _ => Look::Hollow(Tone::Warn),
        }
    }

    pub fn bands(&self) -> Vec<Band> {
        let (view, theme) = (self.view, &self.view.theme);
        let is_calm = matches!(view.standing.level, Level::Healthy | Level::FewCopies);
        let mut bands = Vec::new();
        for (member, row) in self.rows() {
            let zone = &view.ring.zones[view.ring.members[member].zone].members;
            let (from, to) = (self.edges[member], self.edges[member + 1]);
            let is_end = [member == zone.start, member + 1 == zone.end];
            let gaps = is_end.map(|is_end| {
                if self.is_merged() && !(is_end && view.ring.has_zones()) {
                    0.0
                } else {
                    GAP
                }
            });
            let band = |fill: Fill, style: Style| Band {
                from,
                to,
                outer: self.circle.radius,
                thickness: self.thickness,
                gaps,
                fill,
                style,
                owner: Some(member),
            };
            let color = view.color(&row.id);
            let is_chosen = self.kept.is_some() && self.is_kept(member);
            match self.look(member, row) {
                Look::Hollow(tone) if self.is_merged() => {
                    bands.push(band(Fill::Dots, theme.ink(tone)));
                }
                Look::Hollow(Tone::Bad) if self.thickness >= HATCHED => {
                    bands.push(band(Fill::Hatched, theme.ink(Tone::Bad)));
                }
                Look::Hollow(tone) => bands.push(band(Fill::Outline, theme.ink(tone))),
                _ if !self.is_kept(member) => bands.push(band(Fill::Dots, theme.faint())),
                Look::Solid if is_calm || is_chosen => {
                    bands.push(band(Fill::Solid, theme.node(color)));
                }
                Look::Solid => bands.push(band(Fill::Solid, theme.node_muted(color))),
                Look::Filling(share) => {
                    let edge = from + (to - from) * share;
                    let [solid, dots] =
                        [Fill::Solid, Fill::Dots].map(|fill| band(fill, theme.node(color)));
                    let parts = [
                        Band {
                            to: edge,
                            gaps: [gaps[0], 0.0],
                            ..solid
                        },
                        Band {
                            from: edge,
                            gaps: [0.0, gaps[1]],
                            ..dots
                        },
                    ];
                    bands.extend(parts.into_iter().filter(|part| part.from < part.to));
                }
            }
        }
        bands
    }

    /// Nodes in trouble come first, so they get the best places.
    pub fn names(&self, is_tall: bool) -> Vec<Name> {
        let (view, theme, ring) = (self.view, &self.view.theme, &self.view.ring);
        let name = |members: std::ops::Range<usize>, text: String, style: Style| {
            let (from, to) = (self.edges[members.start], self.edges[members.end]);
            Name {
                angle: from.midpoint(to),
                length: to - from,
                text,
                glyph: None,
                style,
                below: None,
                owner: None,
            }
        };
        let mut names = Vec::new();
        for (member, row) in self.rows() {
            let mark = view.mark(row);
            let plain = Name {
                owner: Some(member),
                ..name(member..member + 1, view.short_name(&row.id), theme.faint())
            };
            let is_chosen = self.kept.as_ref().is_some_and(|kept| {
                kept.first() == Some(&member)
                    || kept.len() <= NodeColor::COUNT && kept.contains(&member)
            });
            if matches!(mark.tone, Tone::Warn | Tone::Bad | Tone::Busy) {
                let text = match row.copying() {
                    Some(progress) => format!(
                        "{}, {}",
                        mark.word,
                        format::share(progress.copied, progress.partitions)
                    ),
                    None => view.state_text(row),
                };
                let below = is_tall.then(|| (text, theme.strong(mark.tone)));
                names.push(Name {
                    glyph: Some(mark.glyph),
                    style: theme.block(mark.tone),
                    below,
                    ..plain
                });
            } else if !self.is_merged() || is_chosen {
                let has_zone = is_tall && ring.has_zones() && ring.members.len() > NodeColor::COUNT;
                let zone = &ring.zones[ring.members[member].zone].name;
                let zone = format::truncate(&format!("zone {zone}"), 12, "…");
                let below = has_zone.then_some((zone, theme.quiet()));
                let mut style = if self.is_kept(member) {
                    view.name(&row.id).style
                } else {
                    theme.quiet()
                };
                if self.selected == Some(&row.id) {
                    style = style.reversed();
                }
                names.push(Name {
                    style,
                    below,
                    ..plain
                });
            }
        }
        names.sort_by_key(|name| name.glyph.is_none());
        for zone in ring.shown_zones().iter().filter(|_| self.is_merged()) {
            let Span { content, style } = view.zone_name(zone);
            names.push(name(zone.members.clone(), content.into(), style));
        }
        names
    }
}

/// The node itself, then those that it shares partitions with.
fn partners(view: &View, id: &NodeId) -> Option<Vec<usize>> {
    let member = view.ring.index_of(id)?;
    let shared = view.ring.shared_with(member).into_iter().enumerate();
    let others = shared.filter_map(|(other, count)| (count > 0).then_some(other));
    Some([member].into_iter().chain(others).collect())
}
