//! The ring, the share of each node, and the replicas of a key or partition.

mod change;
pub(super) mod nodes;
mod replicas;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{cluster::change::transition, format};
use ringmaster_shared::{id::PartitionId, key::Key};

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Size, Target, View, on,
};
use crate::tui::{
    context::{PromptKind, rows::ring_members},
    panel::{
        KeyHint, Panel, events, finding, keys,
        ring::{self, Selection},
    },
    widget::{self, Rows, above, beside},
};

const HINTS: &[KeyHint] = &[
    Action::NextNode.hint("node"),
    Action::Sideways(1).hint("partition").labelled("←→"),
    Action::Search.hint("find a key"),
];

/// Rows of the finding and of the legend.
const FINDING_HEIGHT: u16 = 12;
const LEGEND_HEIGHT: u16 = 8;
/// The events get what is left, from so many rows.
const EVENTS_MIN: u16 = 6;
/// Rows that the other panels leave for the nodes.
const NODES_MIN: u16 = 7;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Quorum, ScreenId::Ring], bindings: &[
    on(&[Char('/')], Action::Search, ("/", "find a key")),
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open the highlighted node")),
]};
#[rustfmt::skip]
pub const HIGHLIGHT_KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Overview, ScreenId::Ring], bindings: &[
    on(&[Code(KeyCode::Tab), Char('n')], Action::NextNode, ("Tab n", "highlight the next node")),
]};

#[derive(Debug, Clone, Default)]
pub struct Ring {
    /// The partition under the cursor.
    pub cursor: PartitionId,
    /// Whether the operator has moved the cursor, which shows it.
    has_cursor: bool,
    pub located: Option<Key>,
}

impl Screen for Ring {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let count = ctx.partitions();
        match action {
            Action::Step(lines) => self.turn(lines.clamp(-16, 16) * 8, count),
            Action::Sideways(by) => self.turn(by, count),
            Action::Edge(by) => {
                (self.located, self.has_cursor) = (None, true);
                self.cursor = if by < 0 { 0 } else { count.saturating_sub(1) };
            }
            Action::Search => ctx.ask(PromptKind::Locate, ""),
            Action::NextNode => highlight_next(ctx),
            Action::Enter if ctx.highlight().is_some() => {
                return Some(Command::Act(ScreenId::Members, action));
            }
            _ => {}
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        if let Target::Node(id) = target {
            ctx.select_node(id);
            ctx.is_highlighted = true;
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if panel == nodes::NAME {
            highlight(ctx, |here, count| {
                here.map_or(0, |at| at.saturating_add_signed(by).min(count - 1))
            });
            return None;
        }
        self.act(ctx, Action::Sideways(by))
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let is_compact = Size::of(area) == Size::Compact;
        let width = ring::width_for(area.height)
            .saturating_add(2)
            .min(area.width.saturating_sub(if is_compact { 26 } else { 42 }));
        let [left, right] = beside(area, width);
        let figure = view.topology().map_or(String::new(), |topology| {
            let partitions = format::plural(topology.partition_count().into(), "partition");
            let more = if is_compact {
                String::new()
            } else {
                format!(" · {partitions}")
            };
            format!("epoch {}{more}", topology.epoch)
        });
        let panel = Panel::new("Ring").focused(true).keys(HINTS).scrolls("ring");
        let mut column = Rows::new(right);
        if ring::fits(view, left) {
            let selection = Selection {
                node: view.ctx.highlight(),
                partition: self.marked(),
            };
            ring::draw(view, buf, left, panel.figure(figure), selection);
            keys::draw(view, buf, column.take(keys::HEIGHT), Panel::new("Keys"));
            let [nodes, details] = above(column.rest(), self.nodes_height(view, column.rest()));
            nodes::draw(view, buf, nodes, Panel::new("Nodes"));
            self.draw_details(view, buf, details);
        } else {
            let [bars, nodes] = above(left, keys::HEIGHT);
            keys::draw(view, buf, bars, Panel::new("Keys").note(figure));
            let panel = Panel::new("Nodes").focused(true).keys(HINTS);
            nodes::draw(view, buf, nodes, panel);
            self.draw_details(view, buf, right);
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        let was_marked = self.marked().is_some();
        (self.located, self.has_cursor) = (None, false);
        was_marked || std::mem::take(&mut ctx.is_highlighted)
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let command = super::members::fix_command(ctx);
        let key = self.located.as_ref().map(|key| key.as_str().to_owned());
        command
            .filter(|_| self.marked().is_none())
            .or(key)
            .or_else(|| Some(self.cursor.to_string()))
    }
}

impl Ring {
    fn marked(&self) -> Option<PartitionId> {
        (self.has_cursor || self.located.is_some()).then_some(self.cursor)
    }

    /// Of the column below the keys. The nodes get what the details leave, and the legend is left out for them.
    fn nodes_height(&self, view: &View, area: Rect) -> u16 {
        let marked = self
            .marked()
            .map_or(0, |partition| replicas::height(view, partition));
        // the legend is not worth a row of the nodes
        let is_legend = view.problems().next().is_none() && transition(view.cluster).is_none();
        let is_spare = marked + nodes::height(view, area.width) + LEGEND_HEIGHT <= area.height;
        let last = if is_legend && !is_spare {
            0
        } else {
            last_height(view)
        };
        let kept = nodes::height(view, area.width).min(NODES_MIN);
        let room = area.height.saturating_sub(marked);
        if last > 0 && last + kept <= room {
            (room - last).min(nodes::airy_height(view, area.width))
        } else {
            room
        }
    }

    /// The marked partition, and below it what to do, the running change or the legend; then the events.
    fn draw_details(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let mut rows = Rows::new(area);
        if let Some(partition) = self.marked() {
            let place = rows.take(replicas::height(view, partition));
            replicas::draw(view, buf, place, partition, self.located.as_ref());
        }
        let wanted = last_height(view);
        // commands may be long
        let has_events = view.problems().next().is_none() && rows.left() >= wanted + EVENTS_MIN;
        let place = rows.take(if has_events { wanted } else { rows.left() });
        match (view.problems().next(), transition(view.cluster)) {
            (Some(problem), _) => finding::draw(view, buf, place, problem, None),
            (None, Some(transition)) => change::draw(view, buf, place, transition),
            (None, None) => draw_legend(view, buf, place),
        }
        events::draw(view, buf, rows.rest());
    }

    pub fn locate(&mut self, ctx: &Context, text: &str) -> Result<(), String> {
        let key = Key::new(text).map_err(|e| e.to_string())?;
        let partitions = ctx.partitions();
        if !partitions.is_power_of_two() {
            return Err("no ring data received yet".to_owned());
        }
        self.cursor = key.partition(partitions);
        self.located = Some(key);
        Ok(())
    }

    /// Moves the cursor around a ring of `count` partitions.
    fn turn(&mut self, by: isize, count: u16) {
        (self.located, self.has_cursor) = (None, true);
        if count > 0 {
            let count = usize::from(count);
            let step = by.rem_euclid(count.cast_signed()).cast_unsigned();
            self.cursor = ((usize::from(self.cursor) + step) % count) as u16;
        }
    }
}

/// Highlights the next member of the ring; after the last one, none.
pub(super) fn highlight_next(ctx: &mut Context) {
    highlight(ctx, |here, _| here.map_or(0, |at| at + 1));
}

/// `to` gets the position of the highlighted member and their number.
fn highlight(ctx: &mut Context, to: impl Fn(Option<usize>, usize) -> usize) {
    let rows = ring_members(ctx.shown());
    let here = rows.iter().position(|r| Some(&r.id) == ctx.highlight());
    let next = rows.get(to(here, rows.len()));
    ctx.is_highlighted = next.is_some();
    if let Some(row) = next {
        ctx.select_node(&row.id);
    }
}

fn last_height(view: &View) -> u16 {
    match (view.problems().next(), transition(view.cluster)) {
        (Some(_), _) => FINDING_HEIGHT,
        (None, Some(_)) => change::HEIGHT,
        (None, None) => LEGEND_HEIGHT,
    }
}

fn draw_legend(view: &View, buf: &mut Buffer, area: Rect) {
    let inside = Panel::new("Where keys live").draw(view, buf, area);
    let (ring, width) = (&view.ring, usize::from(inside.text.width).max(1));
    if ring.is_empty() {
        return;
    }
    let text = format!(
        "The hash of a key picks one of {}. Each is stored on {}, and a request needs {} of them.",
        format::plural(ring.parts.len(), "partition"),
        format::plural(ring.copies(), "node"),
        ring.quorum()
    );
    let mut rows = Rows::new(inside.text);
    let wrap = |text, style| widget::wrap(text, style, width, 0, usize::MAX);
    rows.lines(buf, wrap(&text, view.theme.plain()));
    rows.skip(1);
    let hint = "Press / to find the nodes of a key, or Tab for the partners of a node.";
    rows.lines(buf, wrap(hint, view.theme.quiet()));
}
