//! What may fail now: a tile for each node, the keys before and after its stop, and every partition.

mod keys;
mod partitions;
mod stop;
#[cfg(test)]
mod tests;
mod tiles;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_shared::key::Key;

use super::interface::{
    Action, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Size, Target, View, on,
};
use crate::tui::{
    context::PromptKind,
    panel::{
        Panel,
        ring::{self, Selection},
    },
    view::{FRAME_ROWS, ring_view::RingView},
    widget::{above, beside, cells},
};
use partitions::Grid;
use tiles::Tiles;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Quorum, ScreenId::Ring], bindings: &[
    on(&[Code(KeyCode::Left)], Action::Sideways(-1), ("←", "previous partition or node")),
    on(&[Code(KeyCode::Right)], Action::Sideways(1), ("→", "next partition or node")),
]};
#[rustfmt::skip]
pub const FOCUS_KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Quorum], bindings: &[
    on(&[Code(KeyCode::Tab)], Action::NextPanel, ("Tab", "on Quorum: nodes or partitions")),
]};

/// The least rows of the panels below the tiles, on a small screen and on others.
const LOWER_COMPACT: u16 = 8;
const LOWER: u16 = 14;
/// With so many rows below the tiles, the ring is shown too.
const LOWER_WITH_RING: u16 = 24;
const KEYS_WIDTH: u16 = 52;
/// Columns of the partitions with a blank after each.
const PARTITIONS_WIDTH: u16 = 68;

#[derive(Debug, Clone, Default)]
pub struct Quorum {
    /// The partition under the cursor; at first the one with the fewest copies.
    partition: Option<usize>,
    /// The key that the operator has looked for in that partition.
    pub key: Option<String>,
    is_on_partitions: bool,
}

/// A panel that is not shown has an empty area.
struct Layout {
    tiles: Tiles,
    keys: Rect,
    partitions: Rect,
    ring: Rect,
}

impl Screen for Quorum {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::NextPanel => self.is_on_partitions = !self.is_on_partitions,
            Action::Search => ctx.ask(PromptKind::Locate, ""),
            Action::Enter if !self.is_on_partitions => {
                let ring = RingView::of(ctx.shown());
                let member = ring.members.get(selected(ctx, &ring))?;
                return Some(Command::Node(member.id.clone()));
            }
            Action::Open(screen) => {
                let ring = RingView::of(ctx.shown());
                if let Some(member) = ring.members.get(selected(ctx, &ring)) {
                    ctx.select_node(&member.id);
                }
                return Some(Command::Open(screen));
            }
            Action::Step(rows) => self.move_by(ctx, rows, 0),
            Action::Sideways(by) | Action::Edge(by) => self.move_by(ctx, 0, by),
            _ => {}
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        match target {
            Target::Node(id) => {
                ctx.select_node(id);
                self.is_on_partitions = false;
            }
            Target::Item(partitions::NAME, partition) => self.show(*partition, None),
            _ => {}
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        self.is_on_partitions = panel == partitions::NAME;
        if self.is_on_partitions {
            self.move_by(ctx, by, 0);
        } else {
            self.move_by(ctx, 0, by);
        }
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let (layout, member) = (self.layout(view, area), selected(view.ctx, &view.ring));
        layout.tiles.draw(view, buf, member, !self.is_on_partitions);
        keys::draw(view, buf, layout.keys, member);
        let grid = Grid::new(&view.ring, layout.partitions, member, self.partition);
        grid.draw(view, buf, self.key.as_deref(), self.is_on_partitions);
        if !layout.ring.is_empty() {
            let node = view.ring.members.get(member).map(|member| &member.id);
            let selection = Selection {
                node: node.filter(|_| !self.is_on_partitions),
                partition: grid.cursor().filter(|_| self.is_on_partitions).map(cells),
            };
            ring::draw(view, buf, layout.ring, Panel::new("Ring"), selection);
        }
    }

    fn back(&mut self, _: &mut Context) -> bool {
        self.key = None;
        std::mem::take(&mut self.is_on_partitions)
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let ring = RingView::of(ctx.shown());
        let member = selected(ctx, &ring);
        if !self.is_on_partitions {
            return ring.members.get(member).map(|member| member.id.to_string());
        }
        let cursor = Grid::new(&ring, Rect::default(), member, self.partition).cursor();
        cursor.map(|partition| partition.to_string())
    }
}

/// The selected member; at first one whose replicas count.
fn selected(ctx: &Context, ring: &RingView) -> usize {
    let chosen = ctx.table.selected.as_ref().and_then(|id| ring.index_of(id));
    let first = || ring.members.iter().position(|member| member.is_up);
    chosen.or_else(first).unwrap_or(0)
}

impl Quorum {
    /// Moves the cursor to the partition of a key.
    pub fn locate(&mut self, ctx: &Context, text: &str) -> Result<(), String> {
        let key = Key::new(text).map_err(|e| e.to_string())?;
        if !ctx.partitions().is_power_of_two() {
            return Err("no ring data received yet".to_owned());
        }
        self.show(key.partition(ctx.partitions()).into(), Some(text));
        Ok(())
    }

    fn show(&mut self, partition: usize, key: Option<&str>) {
        self.partition = Some(partition);
        self.key = key.map(str::to_owned);
        self.is_on_partitions = true;
    }

    fn move_by(&mut self, ctx: &mut Context, rows: isize, places: isize) {
        let view = View::new(ctx);
        let area = Rect::new(0, 0, ctx.size.0, ctx.size.1.saturating_sub(FRAME_ROWS));
        let (layout, member) = (self.layout(&view, area), selected(ctx, &view.ring));
        if self.is_on_partitions {
            let grid = Grid::new(&view.ring, layout.partitions, member, self.partition);
            (self.partition, self.key) = (grid.moved(rows, places), None);
        } else {
            let there = layout.tiles.moved(member, rows, places);
            let id = view.ring.members.get(there).map(|member| member.id.clone());
            drop(view);
            if let Some(id) = id {
                ctx.select_node(&id);
            }
        }
    }

    /// It depends on the members and not on their states, so a failure moves no panel.
    fn layout(&self, view: &View, area: Rect) -> Layout {
        let size = Size::of(area);
        let least = if size == Size::Compact {
            LOWER_COMPACT.min(area.height / 2)
        } else {
            LOWER
        };
        let [most, _] = above(area, area.height.saturating_sub(least));
        let tiles = Tiles::new(view, most);
        let [_, lower] = above(area, tiles.area.height);
        let none = Rect::default();
        let ring_width = ring::width_for(lower.height).min(lower.width / 5 * 2);
        let [left, right] = beside(lower, lower.width - ring_width);
        let ([keys, partitions], ring) = match size {
            Size::Compact if lower.height >= keys::BESIDE_HEIGHT + LOWER => {
                (above(lower, keys::BESIDE_HEIGHT), none)
            }
            Size::Compact if self.is_on_partitions => ([none, lower], none),
            Size::Compact => ([lower, none], none),
            _ if lower.height >= LOWER_WITH_RING && ring::fits(view, right) => {
                (above(left, keys::BESIDE_HEIGHT), right)
            }
            _ => {
                let width = KEYS_WIDTH.max(lower.width / 3);
                let width = width.min(lower.width - PARTITIONS_WIDTH);
                (beside(lower, width), none)
            }
        };
        Layout {
            tiles,
            keys,
            partitions,
            ring,
        }
    }
}
