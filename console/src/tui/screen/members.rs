//! The members, one node with its load and events, and the membership views.

mod facts;
mod matrix;
mod node;
#[cfg(test)]
mod tests;
mod views;

use std::cell::Cell;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::operations::order::NodeOrder;
use ringmaster_shared::{
    api::ring::Change,
    member::{Lifecycle, MemberStatus},
};

use super::interface::{
    Action, BACK, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Size, Target,
    View, on,
};
use crate::tui::{
    action::NodeAction,
    context::{
        PromptKind,
        rows::{self, MemberRow},
    },
    panel::{
        KeyHint, events, finding,
        member_table::{self, MemberTable},
    },
    scroll::Scroll,
    widget::{above, beside},
};

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Members", screens: &[ScreenId::Overview, ScreenId::Members], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open the node")),
    on(&[Char('/')], Action::Search, ("/", "filter")),
    on(&[Code(KeyCode::Left)], Action::Sideways(-1), ("←", "sort column to the left")),
    on(&[Code(KeyCode::Right)], Action::Sideways(1), ("→", "sort column to the right")),
    on(&[Char('s')], Action::Sort, ("s", "sort; again: reverse")),
    on(&[Char('S')], Action::Reverse, ("S", "reverse the order")),
    on(&[Char('w')], Action::Matrix, ("w", "membership views, full screen")),
    on(&[Char('R')], Action::OnNode(NodeAction::Restart), ("R", "restart the node; asks first")),
    on(&[Char('D')], Action::OnNode(NodeAction::Drain), ("D", "drain or resume the node; asks first")),
    on(&[Char('X')], Action::OnNode(NodeAction::TakeOut), ("X", "plan to remove the node from the ring")),
]};
#[rustfmt::skip]
pub const PAGE_KEYS: Keys = Keys { topic: "Members", screens: &[ScreenId::Members], bindings: &[
    on(&[Code(KeyCode::Tab)], Action::NextPanel, ("Tab", "next page of the open node")),
]};

/// Rows of the node's panel with room to spare, with all its facts, and the least.
const NODE_HEIGHT: u16 = 13;
const NODE_TIGHT: u16 = 11;
const NODE_MIN: u16 = 7;
/// The least rows of the graphs and events below it.
const LOWER_MIN: u16 = 6;
/// Columns of the node's panel with two lists.
const NODE_WIDTH: u16 = 72;

#[derive(Debug, Clone, Default)]
pub struct Members {
    /// Whether the selected node has the whole screen.
    pub is_open: bool,
    /// The page of the open node, and how many there were at the last draw.
    page: usize,
    pages: Cell<usize>,
    /// Whether the matrix of membership views is full screen.
    pub matrix: bool,
    /// Scroll positions of the matrix.
    rows: Scroll,
    columns: Scroll,
}

impl Screen for Members {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) if self.matrix => self.rows.by(by),
            Action::Edge(by) if self.matrix => self.rows.edge(by),
            Action::Sideways(by) if self.matrix => self.columns.by(by),
            Action::NextPanel if self.is_open => {
                self.page = (self.page + 1) % self.pages.get().max(1);
            }
            Action::Enter | Action::NextPanel => {
                select(ctx, 0);
                self.is_open = ctx.node_at_cursor().is_some();
                (self.matrix, self.page) = (false, 0);
                ctx.open(ScreenId::Members);
            }
            // From Overview the key always opens the matrix.
            Action::Matrix => self.matrix = ctx.open(ScreenId::Members) || !self.matrix,
            _ => return act_on_table(ctx, action),
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        member_table::point(ctx, target);
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        match panel {
            member_table::NAME => select(ctx, by),
            matrix::NAME => self.rows.by(by),
            node::NAME => {
                let last = self.pages.get().saturating_sub(1);
                self.page = self.page.saturating_add_signed(by).min(last);
            }
            _ => {}
        }
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        if self.matrix {
            return matrix::draw_whole(view, buf, area, &self.rows, &self.columns);
        }
        let table = MemberTable::new(view);
        match table.selected().filter(|_| self.is_open) {
            Some(row) => {
                let mut keys = vec![BACK];
                keys.extend(orders(row));
                keys.push(Action::Step(1).hint("node").labelled("↑↓"));
                self.pages
                    .set(node::draw_open(view, buf, area, row, self.page, &keys));
            }
            None => draw_all(view, buf, area, &table),
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        std::mem::take(&mut self.matrix)
            || std::mem::take(&mut self.is_open)
            || !std::mem::take(&mut ctx.table.filter).is_empty()
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let row = ctx.node_at_cursor()?;
        node::start_command(&View::new(ctx), &row).or_else(|| Some(row.id.to_string()))
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

/// The table takes rows from the graphs, and then scrolls.
fn draw_all(view: &View, buf: &mut Buffer, area: Rect, table: &MemberTable) {
    let size = Size::of(area);
    // as high as for all nodes, so that a filter moves no panel
    let wanted = MemberTable::height_for(view.members.len());
    let kept = match size {
        Size::Compact if wanted.saturating_add(NODE_TIGHT) <= area.height => NODE_TIGHT,
        Size::Compact => NODE_MIN,
        Size::Normal => NODE_HEIGHT,
        Size::Large => NODE_HEIGHT + 2 * LOWER_MIN,
    };
    let [top, rest] = above(area, wanted.min(area.height.saturating_sub(kept)));
    let mut keys = table.selected().map(orders).unwrap_or_default();
    keys.extend([Action::Search.hint("filter"), Action::Sort.hint("sort")]);
    table.draw(view, buf, top, "Members", &keys);
    let Some(row) = table.selected() else {
        return matrix::draw(view, buf, rest);
    };
    let height = match rest.height {
        low if low < NODE_HEIGHT + LOWER_MIN && view.ctx.moment.is_some() => 0,
        low if low < NODE_HEIGHT + LOWER_MIN => low,
        high => NODE_HEIGHT.max(high / 2),
    };
    let [middle, lower] = above(rest, height);
    let width = match size {
        Size::Compact => area.width,
        _ => NODE_WIDTH.max(area.width / 5 * 3),
    };
    let [own, views] = beside(middle, width);
    node::draw(view, buf, own, row, size == Size::Compact);
    matrix::draw(view, buf, views);
    let [load, latest] = beside(lower, width);
    node::draw_graphs(view, buf, load, row);
    events::draw_of_node(view, buf, latest, &row.id);
}

/// The keys that apply to a node in its state.
fn orders(row: &MemberRow) -> Vec<KeyHint<'static>> {
    let mut keys = vec![Action::Open(ScreenId::Log).hint("log")];
    if row.status.is_some_and(MemberStatus::is_reachable) {
        let is_drained = row.lifecycle == Some(Lifecycle::Draining);
        let drain = if is_drained { "resume" } else { "drain" };
        keys.push(Action::OnNode(NodeAction::Restart).hint("restart"));
        keys.push(Action::OnNode(NodeAction::Drain).hint(drain));
    }
    keys.push(Action::OnNode(NodeAction::TakeOut).hint("remove"));
    keys
}

/// Handles the keys of the member table, which Overview has too.
pub(super) fn act_on_table(ctx: &mut Context, action: Action) -> Option<Command> {
    let table = &mut ctx.table;
    match action {
        Action::Step(by) | Action::Edge(by) => select(ctx, by),
        Action::Sideways(by) => table.sort = table.sort.moved(by),
        Action::Sort | Action::Reverse => table.descending = !table.descending,
        Action::Search => ctx.ask(PromptKind::Filter, &ctx.table.filter.clone()),
        Action::OnNode(wanted) => return order_selected(ctx, wanted),
        _ => {}
    }
    None
}

/// The start command of the node that the operator has selected, if it is down. Otherwise the fix of the worst problem.
pub(super) fn fix_command(ctx: &Context) -> Option<String> {
    let view = View::new(ctx);
    let row = ctx
        .node_at_cursor()
        .filter(|_| ctx.table.selected.is_some());
    let start = row.and_then(|row| node::start_command(&view, &row));
    start.or_else(|| view.problems().next().and_then(finding::command))
}

/// Moves the selection by rows.
fn select(ctx: &mut Context, by: isize) {
    let rows = rows::members(rows::all_members(ctx.shown()), &ctx.table);
    let Some(here) = ctx.table.cursor(&rows) else {
        return;
    };
    let there = here.saturating_add_signed(by).min(rows.len() - 1);
    ctx.table.selected = Some(rows[there].id.clone());
}

/// The order or the ring change for the selected node.
fn order_selected(ctx: &mut Context, wanted: NodeAction) -> Option<Command> {
    select(ctx, 0);
    let row = ctx.node_at_cursor()?;
    let is_drained = row.lifecycle == Some(Lifecycle::Draining);
    let is_down = matches!(row.status, Some(MemberStatus::Dead | MemberStatus::Stopped));
    let node = row.id;
    let order = match wanted {
        NodeAction::Restart => NodeOrder::Restart,
        NodeAction::Drain if is_drained => NodeOrder::Resume { reason: None },
        NodeAction::Drain => NodeOrder::Drain { reason: None },
        NodeAction::TakeOut if is_down => return Some(Command::TakeOutDead(node)),
        NodeAction::TakeOut => return Some(Command::Change(Change::Leave { node })),
    };
    Some(Command::Order(order, vec![node]))
}
