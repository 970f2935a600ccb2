//! The overview: the ring, the nodes, the load, and the latest events or what to do.

mod split;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{
    cluster::TOP_INTERVAL_MS,
    doctor::fix::{Connection, Fix},
};

use super::{
    interface::{Action, Command, Context, Screen, ScreenId, Size, Target, View},
    members,
};
use crate::tui::{
    message::Op,
    panel::{
        Panel, events, finding,
        graphs::{self, Chart},
        keys, may_fail,
        member_table::{self, MemberTable},
        ring::{self, Selection},
    },
    proposal,
    theme::Tone,
    widget::{above, beside},
};

/// The least rows of a graph's panel, and those that the first graph keeps before a second one gets any.
const GRAPH_MIN: u16 = 5;
const GRAPH_GOOD: u16 = 7;
/// Columns of the bars where they stand in for the ring on a small screen.
const KEYS_NARROW: u16 = 22;
/// Columns that the ring leaves for the nodes.
const NODES_MIN: u16 = 38;

#[derive(Debug, Clone, Default)]
pub struct Overview {
    /// When the clusters of a split brain may be asked again, on the console's clock.
    sides_due_ms: u64,
}

impl Screen for Overview {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let view = View::new(ctx);
        match (action, view.kept_side()) {
            (Action::Enter, _) => {
                let cure = proposal::of_overview(&view).map(|cure| cure.command);
                return cure.or(Some(Command::Act(ScreenId::Members, action)));
            }
            (Action::Matrix, _) => return Some(Command::Act(ScreenId::Members, action)),
            (Action::Sideways(by) | Action::Step(by) | Action::Edge(by), Some(kept)) => {
                keep_side(ctx, kept.saturating_add_signed(by));
            }
            (Action::OnNode(_) | Action::Search, Some(_)) => {
                ctx.notify(Tone::Quiet, "Members (2) has the nodes of this cluster");
            }
            (Action::NextNode, _) => {
                ctx.is_choosing_node = true;
                super::ring::highlight_next(ctx);
            }
            _ => {
                ctx.is_choosing_node =
                    matches!(action, Action::Step(_) | Action::Edge(_) | Action::Search)
                        || (ctx.is_choosing_node && !matches!(action, Action::OnNode(_)));
                return members::act_on_table(ctx, action);
            }
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        match target {
            Target::Item(split::SIDES, n) => keep_side(ctx, *n),
            _ => member_table::point(ctx, target),
        }
        ctx.is_choosing_node |= matches!(target, Target::Node(_));
        None
    }

    fn poll(&mut self, ctx: &mut Context, _: bool) {
        if ctx.screen != ScreenId::Overview {
            ctx.is_choosing_node = false;
            return;
        }
        if ctx.link.is_file
            || ctx.link.cluster_ids.others.is_empty()
            || ctx.now_ms < self.sides_due_ms
        {
            return;
        }
        let sides = ctx.cluster.sides(ctx.now_ms).into_iter();
        let asked = sides.map(|side| (side.nodes[0].0.clone(), side.cluster_id.to_owned()));
        for (endpoint, cluster_id) in asked.collect::<Vec<_>>() {
            self.sides_due_ms = ctx.now_ms + TOP_INTERVAL_MS / 2;
            ctx.request(endpoint, Op::SideUsage(cluster_id));
        }
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        if let Some(kept) = view.kept_side() {
            return split::draw(view, buf, area, &view.sides, kept);
        }
        let size = Size::of(area);
        let (lower, percent) = match size {
            Size::Compact => (area.height.saturating_sub(20).clamp(5, 8), 53),
            Size::Normal => (keys::FULL_HEIGHT, 50),
            Size::Large => (15, 44),
        };
        let [top, bottom] = above(area, area.height.saturating_sub(lower));
        let most = (u32::from(area.width) * percent / 100) as u16;
        let width = ring::width_for(top.height)
            .min(most)
            .min(area.width.saturating_sub(NODES_MIN));
        let has_ring = ring::fits(view, Rect { width, ..top });
        let [left, right] = beside(top, width.max(KEYS_NARROW));
        let quorum = [Action::Open(ScreenId::Quorum).hint("what may fail")];
        let has_bars = has_ring && size > Size::Compact && !view.ring.is_complete();
        let [below_left, below_right] = beside(bottom, if has_bars { left.width } else { 0 });
        let for_keys = if has_ring {
            let epoch = view.topology().map(|t| format!("epoch {}", t.epoch));
            let selection = Selection {
                node: view.ctx.highlight(),
                partition: None,
            };
            let panel = Panel::new("Ring").figure(epoch.unwrap_or_default());
            ring::draw(view, buf, left, panel, selection);
            below_left
        } else {
            left
        };
        if for_keys.height >= keys::FULL_HEIGHT + GRAPH_GOOD {
            let [bars, rest] = above(for_keys, keys::FULL_HEIGHT - 1);
            keys::draw(view, buf, bars, Panel::new("Keys"));
            may_fail::draw(view, buf, rest);
        } else {
            keys::draw(view, buf, for_keys, Panel::new("Keys").keys(&quorum));
        }
        let cure = proposal::of_overview(view);
        draw_nodes_and_load(view, buf, right, size, cure.is_some());
        match view.shown_problem() {
            Some(problem) => {
                let cure = cure.as_ref().map(|cure| cure.label.as_str());
                finding::draw(view, buf, below_right, &problem, cure);
            }
            None => events::draw(view, buf, below_right),
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        let was_choosing = std::mem::take(&mut ctx.is_choosing_node);
        !std::mem::take(&mut ctx.table.filter).is_empty()
            || std::mem::take(&mut ctx.is_highlighted)
            || (was_choosing && proposal::of_overview(&View::new(ctx)).is_some())
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let view = View::new(ctx);
        if let Some(merge) = proposal::merge(&view) {
            let connection = Connection {
                endpoint: None,
                access: ctx.link.access.clone(),
            };
            return Fix::Run(merge, connection).command();
        }
        let shown = view.shown_problem();
        shown
            .as_ref()
            .and_then(finding::command)
            .or_else(|| ctx.node_at_cursor().map(|row| row.id.to_string()))
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

/// Chooses the cluster that stays in a merge; beyond the last one, that one.
fn keep_side(ctx: &mut Context, index: usize) {
    let sides = View::new(ctx).sides;
    let side = sides.get(index).or(sides.last());
    ctx.kept_cluster = side.map(|side| side.cluster_id.to_owned());
}

/// The nodes take rows from the graphs, from the lower ones first.
fn draw_nodes_and_load(view: &View, buf: &mut Buffer, area: Rect, size: Size, has_cure: bool) {
    let table = MemberTable::new(view);
    let wanted = table.height(view, area.width);
    let has_graph = wanted.saturating_add(GRAPH_MIN) <= area.height;
    let [nodes, load] = above(area, if has_graph { wanted } else { area.height });
    let mut keys = member_table::KEYS.to_vec();
    keys.retain(|key| !has_cure || key.action != Action::Enter);
    table.draw(view, buf, nodes, "Nodes", &keys);
    let has_more = size > Size::Compact && load.height >= GRAPH_GOOD + GRAPH_MIN;
    let for_more = if has_more { load.height * 3 / 7 } else { 0 };
    let [requests, more] = above(load, load.height - for_more);
    graphs::draw(view, buf, requests, Chart::Requests, None);
    let columns = if size == Size::Large { 2 } else { 1 };
    let [latency, sync] = beside(more, more.width / columns);
    graphs::draw(view, buf, latency, Chart::Latency, None);
    graphs::draw(view, buf, sync, Chart::Sync, None);
}
