//! What every screen draws from, beside its own state: the context, and values derived from it once per frame.

mod names;
pub mod ring_view;
pub mod standing;
pub mod work;

use std::{rc::Rc, time::Duration};

use jiff::Timestamp;
use ratatui::{layout::Rect, text::Span};
use ringmaster_ops::{
    cluster::{Cluster, Metric, Trouble, sees_only_itself, side::Side},
    doctor::{Finding, diagnose, impact},
    format,
};
use ringmaster_shared::{
    api::health::StatusResponse,
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::Topology,
};

use crate::tui::{
    context::{
        Context,
        rows::{self, MemberRow, RingRole},
    },
    target::Target,
    theme::{Mark, NodeColor, Theme, Tone},
    widget,
};
use ring_view::{RingView, Zone};
use standing::Standing;

/// Rows of the terminal that are not the screen's: tabs, headline and footer.
pub const FRAME_ROWS: u16 = 3;
/// With more nodes, pictures show zones, and name only the nodes in trouble.
pub const NAMED_NODES_MAX: usize = 16;

/// The three layouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Size {
    Compact,
    Normal,
    Large,
}

impl Size {
    /// `area` is that of a screen.
    pub fn of(area: Rect) -> Self {
        match (area.width, area.height.saturating_add(FRAME_ROWS)) {
            (160.., 48..) => Self::Large,
            (110.., 32..) => Self::Normal,
            _ => Self::Compact,
        }
    }
}

pub struct View<'a> {
    pub ctx: &'a Context,
    /// The live or the frozen state, and the clocks that belong to it.
    pub cluster: &'a Cluster,
    pub now_ms: u64,
    pub utc: Timestamp,
    pub theme: Theme,
    pub findings: Vec<Finding>,
    pub ring: Rc<RingView>,
    /// All known nodes, the worst first.
    pub members: Vec<MemberRow>,
    pub standing: Standing,
    /// The clusters of a split brain; empty without one.
    pub sides: Vec<Side<'a>>,
    /// See [`Cluster::restarting`].
    restarting: Vec<NodeId>,
}

impl<'a> View<'a> {
    pub fn new(ctx: &'a Context) -> Self {
        let now_ms = ctx.frozen.as_ref().map_or(ctx.now_ms, |f| f.since_ms);
        Self::at(ctx, ctx.shown(), now_ms)
    }

    /// The present, also while the screens are frozen.
    pub fn live(ctx: &'a Context) -> Self {
        Self::at(ctx, &ctx.cluster, ctx.now_ms)
    }

    fn at(ctx: &'a Context, cluster: &'a Cluster, now_ms: u64) -> Self {
        let frozen_for = Duration::from_millis(ctx.now_ms.saturating_sub(now_ms));
        let utc = ctx.utc.checked_sub(frozen_for).unwrap_or(ctx.utc);
        let mut view = Self {
            ctx,
            cluster,
            now_ms,
            utc,
            theme: Theme::from(ctx.display),
            findings: diagnose(cluster, &ctx.link, now_ms, utc),
            ring: RingView::of(cluster),
            members: rows::worst_first(cluster),
            standing: Standing::default(),
            sides: cluster.sides(now_ms),
            restarting: cluster.restarting(now_ms),
        };
        view.standing = Standing::of(&view);
        view
    }

    /// The last status of the connected node.
    pub fn status(&self) -> Option<&'a StatusResponse> {
        self.cluster.status.as_ref().map(|known| &known.value)
    }

    /// The node whose view of the members is shown.
    pub fn viewer(&self) -> Option<&'a NodeId> {
        Some(&self.cluster.members.as_ref()?.value.current_node)
    }

    pub fn topology(&self) -> Option<&'a Topology> {
        self.cluster.topology.as_ref()
    }

    /// The local time of day, with the day if it is not the one that is shown.
    pub fn time(&self, time: Timestamp) -> String {
        self.ctx.times.recent(time, self.utc)
    }

    /// The time from `then` to the moment that is shown.
    pub fn since(&self, then: Timestamp) -> Duration {
        format::between(then, self.utc)
    }

    /// The mean of a metric from one second to another, of one node or of the whole cluster.
    pub fn mean(
        &self,
        node: Option<&NodeId>,
        metric: Metric,
        from_s: u64,
        to_s: u64,
    ) -> Option<f64> {
        self.cluster.series(node, metric, from_s, to_s, 1).pop()?
    }

    /// Records what a click at `place` means.
    pub fn target(&self, place: Rect, target: Target) {
        self.ctx.targets.add(place, target);
    }

    /// Whether no node has answered yet.
    pub fn is_empty(&self) -> bool {
        self.cluster.status.is_none() && self.cluster.members.is_none()
    }

    /// Whether the connected node does not know the state of the others.
    pub fn sees_only_itself(&self) -> bool {
        self.status().is_some_and(sees_only_itself)
    }

    /// The warnings and errors, the worst first.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|f| f.severity > Severity::Info)
    }

    /// The nodes that refuse requests which others serve.
    pub fn cut_off(&self) -> &[NodeId] {
        impact::refusing(&self.findings, &self.ring.cut_off)
    }

    /// Why clients may fail although their keys have a quorum.
    pub fn caveat(&self) -> Option<String> {
        impact::caveat(self.cluster, &self.findings, &self.ring.cut_off)
    }

    /// The problem to show beside the nodes: that of the selected node, or else the worst, with its steps first.
    pub fn shown_problem(&self) -> Option<Finding> {
        let Some(id) = &self.ctx.table.selected else {
            return self.problems().next().cloned();
        };
        let own = self.problems().find(|f| f.absent == [id.clone()]);
        let problem = own.or(self.problems().next())?;
        Some(problem.clone().with_machine_first(id))
    }

    /// The index of the side that stays in a merge: the operator's choice, or else the doctor's.
    pub fn kept_side(&self) -> Option<usize> {
        let index = |id: &str| self.sides.iter().position(|side| side.cluster_id == id);
        let chosen = self.ctx.kept_cluster.as_deref().and_then(index);
        chosen.or_else(|| index(self.cluster.proposed_side(&self.sides)?.cluster_id))
    }

    pub fn member(&self, id: &NodeId) -> Option<&MemberRow> {
        self.members.iter().find(|row| row.id == *id)
    }

    /// The members of the ring, the worst first.
    pub fn ring_members(&self) -> impl Iterator<Item = &MemberRow> {
        self.members.iter().filter(|row| row.owns_percent.is_some())
    }

    /// In a small ring each node has its own colour, in a larger one each zone.
    pub fn color(&self, id: &NodeId) -> NodeColor {
        let (ring, own) = (&self.ring, self.cluster.badges.of(id).0);
        match (ring.members.len(), ring.index_of(id)) {
            (..=3, _) => NodeColor::spread(own),
            (..=NodeColor::COUNT, _) | (_, None) => NodeColor(own),
            (..=NAMED_NODES_MAX, _) if ring.zones.len() == 1 => NodeColor(own),
            (_, Some(index)) => NodeColor::spread(ring.members[index].zone),
        }
    }

    /// `zone a`, in the colour of its first member.
    pub fn zone_name(&self, zone: &Zone) -> Span<'static> {
        let color = self.color(&self.ring.members[zone.members.start].id);
        Span::styled(format!("zone {}", zone.name), self.theme.node(color).bold())
    }

    /// The name of a node in its colour, or in that of its trouble.
    pub fn name(&self, id: &NodeId) -> Span<'static> {
        let style = match self.member(id).map(|row| self.mark(row).tone) {
            Some(tone @ (Tone::Warn | Tone::Bad)) => self.theme.strong(tone),
            _ => self.theme.node(self.color(id)).bold(),
        };
        Span::styled(id.to_string(), style)
    }

    /// In at most `width` cells. A long name loses what it shares with all others first, and then its start.
    pub fn name_in(&self, id: &NodeId, width: usize) -> Span<'static> {
        if id.as_str().len() <= width {
            return self.name(id);
        }
        self.name(id)
            .content(widget::name_end(&self.short_name(id), width))
    }

    /// [`Self::name_in`], padded to `width` cells and a `gap`.
    pub fn name_column(&self, id: &NodeId, width: usize, gap: usize) -> Span<'static> {
        let text = format::left(&self.name_in(id, width).content, width + gap);
        self.name(id).content(text)
    }

    /// The width of a column of names, which are shortened to at most `room` cells.
    pub fn name_width<'i>(&self, ids: impl Iterator<Item = &'i NodeId>, room: usize) -> usize {
        widget::widest(ids, |id| self.name_in(id, room).width())
    }

    pub fn short_name_width<'i>(&self, ids: impl Iterator<Item = &'i NodeId>) -> usize {
        widget::widest(ids, |id| format::width(&self.short_name(id)))
    }

    pub fn short_name(&self, id: &NodeId) -> String {
        self.ring.shared_parts.shorten(id.as_str())
    }

    /// Whether the node is away, and a restart explains that.
    fn is_restarting(&self, row: &MemberRow) -> bool {
        let is_away = row
            .status
            .is_some_and(|status| status != MemberStatus::Alive);
        is_away && self.restarting.contains(&row.id)
    }

    /// Symbol, word and colour of a node's state.
    pub fn mark(&self, row: &MemberRow) -> Mark {
        let theme = &self.theme;
        let lifecycle = row.lifecycle.unwrap_or(Lifecycle::Serving);
        let serves = row.status == Some(MemberStatus::Alive) && lifecycle == Lifecycle::Serving;
        match (row.trouble, row.moves, row.status) {
            _ if self.is_restarting(row) => theme.mark(Tone::Busy, "restarting"),
            (Some(trouble), ..) => theme.mark(Tone::Warn, trouble.word()),
            _ if serves && self.cut_off().contains(&row.id) => {
                theme.mark(Tone::Warn, Trouble::CutOff.word())
            }
            _ if serves && row.is_stuck => theme.mark(Tone::Bad, "stuck"),
            _ if serves && row.read_only => theme.mark(Tone::Warn, "read-only"),
            (_, Some(RingRole::In), _) if serves => theme.mark(Tone::Busy, "joining"),
            (_, Some(RingRole::Out), _) if serves => theme.mark(Tone::Busy, "leaving"),
            (.., Some(status)) => theme.member(status, lifecycle),
            // a connected node that sees only itself lists no other
            _ if row.lifecycle.is_some() && self.sees_only_itself() => {
                theme.member(MemberStatus::Alive, lifecycle)
            }
            _ => theme.mark(Tone::Quiet, row.state_word()),
        }
    }

    /// The word of a node's state, with its age or its measure unless it is well: `dead 2m`, `slow 310 ms`.
    pub fn state_text(&self, row: &MemberRow) -> String {
        let mark = self.mark(row);
        let since = row.state_since().filter(|_| mark.tone != Tone::Good);
        let detail = match row.trouble {
            Some(Trouble::Unstable { times }) => Some(format!("{times} x")),
            Some(Trouble::Slow { ms, .. }) => Some(format!("{ms} ms")),
            Some(Trouble::CutOff) | None => since.map(|t| format::age_short(self.since(t))),
        };
        detail.map_or(mark.word.to_owned(), |detail| {
            format!("{} {detail}", mark.word)
        })
    }

    /// `● serving` or `✖ dead 2m`; without the age if that would take more than `room` cells.
    pub fn state(&self, row: &MemberRow, room: usize) -> [Span<'static>; 2] {
        let (theme, mark) = (&self.theme, self.mark(row));
        let text = Some(self.state_text(row)).filter(|text| format::width(text) + 2 <= room);
        let style = match mark.tone {
            Tone::Good => theme.quiet(),
            tone => theme.strong(tone),
        };
        [
            theme.bullet(mark.glyph, mark.tone),
            Span::styled(text.unwrap_or(mark.word.to_owned()), style),
        ]
    }
}
