//! The ring: a circle, the partition strip, the ownership table, and the location of a key.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{change, format};
use ringmaster_shared::{
    api::ring::RingNode,
    id::PartitionId,
    key::{Key, first_hash_of},
    topology::Step,
};

use super::{
    interface::{
        Action, COMMAND, Char, Code, Command, Context, Footer, KeyCode, Keys, Screen, ScreenId,
        View, on,
    },
    quorum::replicas,
};
use crate::tui::{
    context::{
        PromptKind,
        rows::{MemberRow, ring_members},
    },
    panel::member_table::mark,
    theme::node_letter,
    widget::{
        self, Rows,
        circle::{Circle, Slice},
        table::{Cell, Column, Table},
    },
};

const COLUMNS: [Column; 8] = [
    Column::left("", 1, 0),
    Column::left("NODE", 8, 0).at_most(24),
    Column::right("OWNS", 8, 1),
    Column::right("DELTA", 6, 5),
    Column::right("REPLICAS", 6, 2),
    Column::right("PRIMARY", 8, 3),
    Column::left("", 12, 4),
    Column::left("STATE", 12, 3),
];

/// Width of the bar that shows a node's share.
const BAR: usize = 12;
/// Minimum size for the circle.
const CIRCLE_WIDTH: u16 = 110;
const CIRCLE_HEIGHT: u16 = 32 - 5;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Ring], bindings: &[
    on(&[Char('/')], Action::Search, ("/", "find a key")),
]};
#[rustfmt::skip]
pub const HIGHLIGHT_KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Overview, ScreenId::Ring], bindings: &[
    on(&[Code(KeyCode::Tab), Char('n')], Action::NextNode, ("Tab n", "highlight the next node")),
]};

#[derive(Debug, Clone, Default)]
pub struct Ring {
    /// The partition under the cursor.
    pub cursor: PartitionId,
    pub located: Option<Located>,
}

/// The location of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    pub key: String,
    pub hash: u64,
    pub partition: PartitionId,
}

impl Screen for Ring {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let count = ctx.partitions();
        match action {
            Action::Step(lines) => self.turn(lines.clamp(-16, 16) * 8, count),
            Action::Sideways(by) => self.turn(by, count),
            Action::Edge(by) => {
                self.located = None;
                self.cursor = if by < 0 { 0 } else { count.saturating_sub(1) };
            }
            Action::Search => ctx.ask(PromptKind::Locate, ""),
            Action::NextNode => highlight_next(ctx),
            _ => {}
        }
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[
            (Action::Sideways(1), "←→", "partition"),
            (Action::Search, "/", "find a key"),
            (Action::NextNode, "Tab", "node"),
            COMMAND,
        ]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let theme = &view.theme;
        let mut rows = Rows::new(area);
        let known = view.cluster.ring.as_ref();
        let fresh = view.fresh(known);
        if view.ring.is_empty() {
            widget::heading(buf, rows.take(1), "Ring", fresh, theme);
            let line = Line::styled(" No ring data received yet.", theme.quiet());
            rows.line(buf, &line);
            return;
        }
        widget::heading(buf, rows.take(1), title(view), fresh, theme);
        let body = rows.rest();
        let with_circle = area.width >= CIRCLE_WIDTH && area.height >= CIRCLE_HEIGHT;
        if with_circle {
            // the strip and its caret come below
            let moving = u16::from(change::transition(view.cluster).is_some());
            let below = view.ring.ranks() as u16 + 2 + 1 + 1 + moving;
            let height = rows.left().saturating_sub(below);
            let top = rows.take(height);
            let wide = (top.height * 2).min(top.width / 2);
            let place = Rect {
                x: top.x + 1,
                width: wide,
                ..top
            };
            draw_circle(view, buf, place, Some(marked(self)));
            let beside = Rect {
                x: top.x + wide + 3,
                width: top.width - wide - 3,
                ..top
            };
            draw_beside(view, self, buf, beside);
        }
        draw_strip(view, self, buf, &mut rows);
        if !with_circle {
            rows.lines(buf, cursor_lines(view, self));
            rows.skip(1);
            draw_table(view, buf, rows.rest());
        }
        if fresh.stale {
            widget::dim(buf, body);
        }
    }

    fn back(&mut self, _: &mut Context) -> bool {
        self.located.take().is_some()
    }

    fn selection(&self, _: &Context) -> Option<String> {
        let key = self.located.as_ref().map(|located| located.key.clone());
        key.or_else(|| Some(self.cursor.to_string()))
    }
}

impl Ring {
    pub fn locate(&mut self, ctx: &Context, text: &str) -> Result<(), String> {
        let key = Key::new(text).map_err(|e| e.to_string())?;
        let partitions = ctx.partitions();
        if !partitions.is_power_of_two() {
            return Err("no ring data received yet".to_owned());
        }
        self.cursor = key.partition(partitions);
        self.located = Some(Located {
            key: text.to_owned(),
            hash: key.hash(),
            partition: self.cursor,
        });
        Ok(())
    }

    /// Moves the cursor around a ring of `count` partitions.
    fn turn(&mut self, by: isize, count: u16) {
        self.located = None;
        if count > 0 {
            let count = usize::from(count);
            let step = by.rem_euclid(count.cast_signed()).cast_unsigned();
            self.cursor = ((usize::from(self.cursor) + step) % count) as u16;
        }
    }
}

/// Highlights the next member of the ring; after the last one, none.
pub(super) fn highlight_next(ctx: &mut Context) {
    let rows = ring_members(ctx.shown());
    let here = rows
        .iter()
        .position(|r| Some(&r.id) == ctx.highlight.as_ref());
    let next = rows.get(here.map_or(0, |at| at + 1));
    ctx.highlight = next.map(|row| row.id.clone());
}

fn title(view: &View) -> String {
    let Some(topology) = &view.cluster.topology else {
        return "Ring".to_owned();
    };
    let nodes = format::plural(view.ring.nodes.len(), "node");
    let changing = topology.transition.as_ref().map(|t| {
        let pairs = t.target.iter().zip(&topology.table);
        let moving = pairs.filter(|(a, b)| a != b).count();
        let step = match t.step {
            Step::Filling => "copying data to new replicas",
            Step::Dual => "reads use old and new replicas",
        };
        let why = view.cluster.ring.as_ref();
        let why = why.and_then(|r| r.value.transition.as_ref());
        let why = why.map_or(String::new(), |t| change::words(&change::seen(t)));
        format!("; {why}: {moving} moving, {step}")
    });
    format!(
        "Ring epoch {}, {} partitions on {nodes}{}",
        topology.epoch,
        topology.partition_count(),
        changing.unwrap_or_default()
    )
}

/// The partition of the located key, otherwise the one under the cursor.
fn marked(state: &Ring) -> u16 {
    let located = state.located.as_ref();
    located.map_or(state.cursor, |l| l.partition)
}

/// The highlighted node.
fn highlighted(view: &View) -> Option<usize> {
    let chosen = view.ctx.highlight.as_ref();
    chosen.and_then(|id| view.ring.index_of(id))
}

/// The circle, with a caret at the marked partition.
pub(super) fn draw_circle(view: &View, buf: &mut Buffer, area: Rect, marked: Option<u16>) {
    let theme = &view.theme;
    let under = marked.and_then(|at| view.ring.parts.get(usize::from(at)));
    let node = highlighted(view).or(under.and_then(|p| p.replicas.first().copied()));
    let slices: Vec<Slice> = view
        .ring
        .parts
        .iter()
        .map(|p| {
            let owner = p.replicas.first().copied();
            Slice {
                owner: owner.map(|i| view.ring.badges[i]),
                hollow: owner.is_some_and(|i| !view.ring.up[i]),
                inner: node.is_some_and(|n| p.replicas.contains(&n)),
            }
        })
        .collect();
    let count = slices.len().max(1) as f64;
    let head = marked.map_or_else(
        || format::plural(slices.len(), "partition"),
        |at| format!("partition {at}"),
    );
    let mut center = vec![Line::styled(head, theme.bold())];
    if let Some(part) = under {
        center.push(Line::raw(format!(
            "{} of {} live",
            part.live,
            part.replicas.len()
        )));
    }
    let places = Circle::places(area);
    if slices.len() > places {
        center.push(Line::default());
        center.push(Line::styled(
            format!("{} drawn as {places}", slices.len()),
            theme.quiet(),
        ));
    }
    let circle = Circle {
        slices: &slices,
        inner_node: node.map(|i| view.ring.badges[i]),
        caret: marked.map(|at| (f64::from(at) + 0.5) / count),
        center,
    };
    circle.render(buf, area, theme);
}

/// Right of the circle: the ownership table, the marked partition, and the legend.
fn draw_beside(view: &View, state: &Ring, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    rows.skip(1);
    let lines = 4;
    let wanted = view.ring.nodes.len() as u16 + 2;
    let height = wanted.min(rows.left().saturating_sub(lines + 4));
    draw_table(view, buf, rows.take(height));
    rows.skip(1);
    rows.lines(buf, cursor_lines(view, state));
    rows.skip(1);
    let first = format!(
        "{} the key space starts at 12 o'clock, clockwise",
        theme.glyphs.dot
    );
    let name = highlighted(view).or_else(|| {
        let part = view.ring.parts.get(usize::from(marked(state)))?;
        part.replicas.first().copied()
    });
    let name = name.map_or("the node", |i| view.ring.nodes[i].as_str());
    let second = format!("{} inner ring: replicas on {name}", theme.glyphs.dot);
    let third = format!("{} thin band: the primary is unavailable", theme.glyphs.dot);
    for text in [first, second, third] {
        rows.line(buf, &Line::styled(format!(" {text}"), theme.quiet()));
    }
}

/// The marked key or partition, its hash, and its replicas.
fn cursor_lines(view: &View, state: &Ring) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let at = marked(state);
    let Some(part) = view.ring.parts.get(usize::from(at)) else {
        return Vec::new();
    };
    let count = view.ring.parts.len() as u16;
    let mut head = Line::from(" ");
    let (label, name, rest) = match &state.located {
        Some(l) => (
            "key ",
            format::truncate(&format::printable(&l.key), 32, theme.glyphs.ellipsis),
            format!("  hash {:016x}  partition {at}", l.hash),
        ),
        None => (
            "partition ",
            at.to_string(),
            format!("  from hash {:016x}", first_hash_of(at, count)),
        ),
    };
    head.push_span(Span::styled(label, theme.quiet()));
    head.push_span(Span::styled(name, theme.bold()));
    head.push_span(Span::styled(rest, theme.quiet()));
    let mut list = Line::from(Span::styled(" replicas  ", theme.quiet()));
    list.spans.extend(replicas(view, part));
    vec![head, list]
}

fn draw_strip(view: &View, state: &Ring, buf: &mut Buffer, rows: &mut Rows) {
    const LABELS: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
    let width = usize::from(rows.rest().width).saturating_sub(13);
    let ranks: Vec<(usize, &str)> = LABELS
        .iter()
        .enumerate()
        .take(view.ring.ranks())
        .map(|(i, l)| (i, *l))
        .collect();
    let mut strip = view
        .ring
        .strip(&ranks, width, highlighted(view), &view.theme);
    strip.rows.extend(view.ring.incoming(width, &view.theme));
    strip.caret = Some(view.ring.cell_of(marked(state), width));
    strip.render(buf, rows.take(strip.height()), &view.theme);
}

fn draw_table(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let Some(ring) = view.cluster.ring.as_ref().map(|r| &r.value) else {
        return;
    };
    let owners = ring.nodes.iter().filter(|n| !n.joining).count().max(1);
    let ideal = 100.0 / owners as f64;
    let members = ring_members(view.cluster);
    let row = |row: &MemberRow| {
        let node = ring.nodes.iter().find(|node| node.id == row.id);
        let Some(node) = node else {
            return Vec::new();
        };
        let badge = view.cluster.badges.of(&node.id);
        let filled = format::whole(node.owns_percent / 100.0 * BAR as f64).min(BAR as u64) as usize;
        let bar = format!(
            "{}{}",
            theme.glyphs.bar_full.repeat(filled),
            theme.glyphs.bar_empty.repeat(BAR - filled)
        );
        let moves = node.joining || node.leaving;
        let mark = mark(view, row);
        let delta = if moves {
            theme.glyphs.dash.to_owned()
        } else {
            format!("{:+.1}", round(node.owns_percent) - round(ideal))
        };
        vec![
            Cell::new(node_letter(badge).to_string(), theme.node_style(badge)),
            Cell::from(node.id.as_str()),
            Cell::from(format::percent(round(node.owns_percent))),
            Cell::new(delta, theme.quiet()),
            Cell::from(format::count(node.replicas as u64)),
            Cell::from(format::count(node.primaries as u64)),
            Cell::new(bar, theme.node_style(badge)),
            Cell::new(
                format!("{} {}", mark.glyph, mark.word),
                theme.style(mark.tone),
            ),
        ]
    };
    let sum =
        |f: fn(&RingNode) -> usize| format::count(ring.nodes.iter().map(f).sum::<usize>() as u64);
    let owns: f64 = ring.nodes.iter().map(|n| n.owns_percent).sum();
    let total = vec![
        Cell::default(),
        Cell::from("total"),
        Cell::from(format::percent(owns)),
        Cell::default(),
        Cell::from(sum(|n| n.replicas)),
        Cell::from(sum(|n| n.primaries)),
    ];
    let chosen = view.ctx.highlight.as_ref();
    let selected = members.iter().position(|row| Some(&row.id) == chosen);
    let table = Table {
        columns: &COLUMNS,
        rows: members.iter().map(row).collect(),
        states: members.iter().map(MemberRow::state_word).collect(),
        selected,
        sort: None,
        total: Some(total),
    };
    table.render(buf, area, theme);
}

fn round(percent: f64) -> f64 {
    (percent * 10.0).round() / 10.0
}
