//! The overview: the ring, the nodes, the load, and the latest events or what to do.

use ratatui::{buffer::Buffer, layout::Rect};

use super::{
    interface::{Action, Command, Context, Screen, ScreenId, Size, Target, View},
    members,
};
use crate::tui::{
    panel::{
        Panel, events, finding,
        graphs::{self, Chart},
        keys, may_fail,
        member_table::{self, MemberTable},
        ring::{self, Selection},
    },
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
pub struct Overview;

impl Screen for Overview {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::NextNode => super::ring::highlight_next(ctx),
            Action::Enter | Action::Matrix => return Some(Command::Act(ScreenId::Members, action)),
            _ => return members::act_on_table(ctx, action),
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        member_table::point(ctx, target);
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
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
        draw_nodes_and_load(view, buf, right, size);
        match view.shown_problem() {
            Some(problem) => finding::draw(view, buf, below_right, &problem),
            None => events::draw(view, buf, below_right),
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        !std::mem::take(&mut ctx.table.filter).is_empty() || std::mem::take(&mut ctx.is_highlighted)
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let shown = View::new(ctx).shown_problem();
        shown
            .as_ref()
            .and_then(finding::command)
            .or_else(|| ctx.node_at_cursor().map(|row| row.id.to_string()))
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

/// The nodes take rows from the graphs, from the lower ones first.
fn draw_nodes_and_load(view: &View, buf: &mut Buffer, area: Rect, size: Size) {
    let table = MemberTable::new(view);
    let wanted = table.height(view, area.width);
    let has_graph = wanted.saturating_add(GRAPH_MIN) <= area.height;
    let [nodes, load] = above(area, if has_graph { wanted } else { area.height });
    table.draw(view, buf, nodes, "Nodes", member_table::KEYS);
    let has_more = size > Size::Compact && load.height >= GRAPH_GOOD + GRAPH_MIN;
    let for_more = if has_more { load.height * 3 / 7 } else { 0 };
    let [requests, more] = above(load, load.height - for_more);
    graphs::draw(view, buf, requests, Chart::Requests, None);
    let columns = if size == Size::Large { 2 } else { 1 };
    let [latency, sync] = beside(more, more.width / columns);
    graphs::draw(view, buf, latency, Chart::Latency, None);
    graphs::draw(view, buf, sync, Chart::Sync, None);
}
