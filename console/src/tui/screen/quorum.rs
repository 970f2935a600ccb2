//! The quorum of every partition, and the effect of losing one more node.

use std::collections::BTreeMap;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    quorum::{self, WouldLose},
};
use ringmaster_shared::quorum::{PartitionCounts, PartitionHealth};

use super::interface::{
    Action, COMMAND, Char, Code, Command, Context, Footer, KeyCode, Keys, Screen, ScreenId, View,
    on,
};
use crate::tui::{
    context::rows::{MemberRow, ring_members},
    theme::{Tone, node_letter},
    view::ring_view::Part,
    widget::{
        self, Rows,
        table::{Cell, Column, Table},
    },
};

const COLUMNS: [Column; 6] = [
    Column::left("", 1, 2),
    Column::left("NODE", 8, 0).at_most(24),
    Column::right("REPLICAS", 6, 2),
    Column::right("PRIMARY", 8, 3),
    Column::left("IF THIS NODE STOPS", 40, 1),
    Column::left("", 0, 9),
];

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Ring and quorum", screens: &[ScreenId::Quorum, ScreenId::Ring], bindings: &[
    on(&[Char('h'), Code(KeyCode::Left)], Action::Sideways(-1), ("h ←", "previous partition")),
    on(&[Char('l'), Code(KeyCode::Right)], Action::Sideways(1), ("l →", "next partition")),
]};

#[derive(Debug, Clone, Default)]
pub struct Quorum {
    /// The partition under the cursor.
    cursor: u16,
}

impl Screen for Quorum {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let row = isize::from(partitions_per_row(ctx.size.0).cast_signed());
        let by = match action {
            Action::Step(lines) => lines.clamp(-4, 4) * row,
            Action::Sideways(by) | Action::Edge(by) => by,
            _ => return None,
        };
        let last = usize::from(ctx.partitions().saturating_sub(1));
        self.cursor = usize::from(self.cursor).saturating_add_signed(by).min(last) as u16;
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[(Action::Sideways(1), "←↓↑→", "partition"), COMMAND]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw(view, self, buf, area);
    }

    fn selection(&self, _: &Context) -> Option<String> {
        Some(self.cursor.to_string())
    }
}

/// Partitions in a row of the grid on a terminal of `columns`.
fn partitions_per_row(columns: u16) -> u16 {
    if columns >= 72 { 64 } else { 32 }
}

fn draw(view: &View, state: &Quorum, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    let fresh = view.fresh(view.cluster.ring.as_ref());
    let Some(counts) = view.cluster.partition_counts().filter(|c| c.total > 0) else {
        widget::heading(buf, rows.take(1), "Quorum", fresh, theme);
        rows.line(
            buf,
            &Line::styled(" No ring data received yet.", theme.quiet()),
        );
        return;
    };
    let title = format!(
        "{} partitions, {} each, quorum is {}",
        counts.total,
        format::plural(view.ring.copies(), "replica"),
        view.ring.copies() / 2 + 1
    );
    widget::heading(buf, rows.take(1), title, fresh, theme);
    let body = rows.rest();
    draw_counts(view, counts, buf, &mut rows);
    rows.skip(1);
    draw_grid(view, state, buf, &mut rows);
    rows.line(buf, &cursor_line(view, state));
    rows.skip(1);
    let gaps = gaps(view);
    let nodes = view.ring.members.len() as u16 + 1;
    let roomy = rows.left() > nodes + 3;
    let gap_room = if roomy {
        rows.left() - nodes - 1
    } else {
        rows.left().min(2)
    };
    rows.lines(buf, gaps.into_iter().take(usize::from(gap_room)));
    if roomy {
        rows.skip(1);
    }
    draw_nodes(view, counts, buf, rows.rest());
    if fresh.stale {
        widget::dim(buf, body);
    }
}

fn draw_counts(view: &View, counts: PartitionCounts, buf: &mut Buffer, rows: &mut Rows) {
    let theme = &view.theme;
    let read_only = view.cluster.read_only_partitions();
    let mut items = vec![
        (
            "all replicas",
            counts.all_replicas,
            theme.glyphs.good,
            Tone::Good,
        ),
        (
            "quorum only",
            counts.quorum - counts.all_replicas,
            theme.glyphs.warn,
            Tone::Warn,
        ),
        ("no quorum", counts.unavailable, theme.glyphs.bad, Tone::Bad),
    ];
    if read_only > 0 {
        items.push(("no writes", read_only, theme.glyphs.bad, Tone::Bad));
    }
    let mut line = Line::from(" ");
    for (label, n, glyph, tone) in items {
        let tone = if n == 0 { Tone::Quiet } else { tone };
        let share = 100.0 * f64::from(n) / f64::from(counts.total.max(1));
        line.push_span(Span::styled(format!("{glyph} {label} "), theme.style(tone)));
        line.push_span(Span::styled(n.to_string(), theme.bold()));
        let share = if rows.rest().width < 100 {
            "    ".to_owned()
        } else {
            format!("  {}      ", format::percent(share))
        };
        line.push_span(Span::styled(share, theme.quiet()));
    }
    rows.line(buf, &line);
}

/// One cell per partition with its number of live replicas.
fn draw_grid(view: &View, state: &Quorum, buf: &mut Buffer, rows: &mut Rows) {
    let theme = &view.theme;
    let parts = &view.ring.parts;
    let per_row = usize::from(partitions_per_row(rows.rest().width));
    let cursor = usize::from(state.cursor);
    let lines_max = usize::from(rows.left().saturating_sub(6));
    let lines = parts.len().div_ceil(per_row);
    // if the rows do not fit, shows those around the cursor
    let from = (cursor / per_row + 1).saturating_sub(lines_max);
    for row in (from..lines).take(lines_max) {
        let first = row * per_row;
        let label = format!(" {}  ", format::right(&first.to_string(), 5));
        let mut line = Line::from(Span::styled(label, theme.quiet()));
        for (i, part) in parts.iter().enumerate().skip(first).take(per_row) {
            let (c, style) = (part.live, theme.style(part.copies().tone()));
            let style = if i == cursor { theme.selected() } else { style };
            line.push_span(Span::styled(c.to_string(), style));
        }
        rows.line(buf, &line);
    }
}

fn cursor_line(view: &View, state: &Quorum) -> Line<'static> {
    let theme = &view.theme;
    let cursor = usize::from(state.cursor);
    let Some(part) = view.ring.parts.get(cursor) else {
        return Line::default();
    };
    let mut line = Line::from(Span::styled(
        format!(" partition {cursor}: "),
        theme.quiet(),
    ));
    line.spans.extend(replicas(view, part));
    line
}

/// `● node-1   ✖ node-3`, the primary first.
pub(super) fn replicas(view: &View, part: &Part) -> Vec<Span<'static>> {
    let theme = &view.theme;
    let mut spans = Vec::new();
    for (list, note) in [(&part.replicas, ""), (&part.incoming, " (joining)")] {
        for i in list {
            let (glyph, tone) = if part.missing.contains(i) {
                (theme.glyphs.bad, Tone::Bad)
            } else {
                (theme.glyphs.good, Tone::Good)
            };
            spans.push(Span::styled(format!("{glyph} "), theme.style(tone)));
            spans.push(Span::raw(format!("{}{note}   ", view.ring.members[*i].id)));
        }
    }
    spans
}

/// Partitions with missing replicas, grouped by the missing nodes.
fn gaps(view: &View) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let mut by_missing: BTreeMap<(PartitionHealth, Vec<usize>), Vec<usize>> = BTreeMap::new();
    for (p, part) in view.ring.parts.iter().enumerate() {
        if part.health != PartitionHealth::AllReplicas {
            let mut missing = part.missing.clone();
            missing.sort_unstable();
            by_missing
                .entry((part.health, missing))
                .or_default()
                .push(p);
        }
    }
    if by_missing.is_empty() {
        let (glyph, text, tone) = if let Some(copies) = view.cluster.few_copies() {
            let text = format!("Every partition has {copies}: the ring has no more members.");
            (theme.glyphs.warn, text, Tone::Warn)
        } else {
            let text = "Every partition has all its replicas.".to_owned();
            (theme.glyphs.good, text, Tone::Good)
        };
        let line = Line::styled(format!(" {glyph} {text}"), theme.style(tone));
        return vec![line];
    }
    let line = |((health, missing), parts): (&(PartitionHealth, Vec<usize>), &Vec<usize>)| {
        let names: Vec<&str> = missing
            .iter()
            .map(|i| view.ring.members[*i].id.as_str())
            .collect();
        let (glyph, word, tone) = match health {
            PartitionHealth::Unavailable => (theme.glyphs.bad, "no quorum", Tone::Bad),
            _ => (theme.glyphs.warn, "quorum only", Tone::Warn),
        };
        Line::from(vec![
            Span::styled(format!(" {glyph} {word}  "), theme.style(tone)),
            Span::styled(format::plural(parts.len(), "partition"), theme.bold()),
            Span::raw(format!(" without {}   ", names.join(", "))),
            Span::styled(ranges(parts), theme.quiet()),
        ])
    };
    by_missing.iter().map(line).collect()
}

/// `0-2, 12, 14-19`, at most 24 ranges.
fn ranges(sorted: &[usize]) -> String {
    let mut out: Vec<String> = Vec::new();
    let mut i = 0;
    while i < sorted.len() {
        let start = sorted[i];
        while sorted.get(i + 1) == Some(&(sorted[i] + 1)) {
            i += 1;
        }
        out.push(if sorted[i] == start {
            start.to_string()
        } else {
            format!("{start}-{}", sorted[i])
        });
        i += 1;
        if out.len() == 24 && i < sorted.len() {
            out.push("…".to_owned());
            break;
        }
    }
    out.join(", ")
}

fn draw_nodes(view: &View, now: PartitionCounts, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let Some(report) = quorum::report(view.cluster) else {
        return;
    };
    let members = ring_members(view.cluster);
    let row = |row: &MemberRow| {
        let (id, index) = (&row.id, view.ring.index_of(&row.id));
        let Some(i) = index else {
            return Vec::new();
        };
        let badge = view.cluster.badges.of(id);
        let holds = view
            .ring
            .parts
            .iter()
            .filter(|p| p.replicas.contains(&i))
            .count();
        let first = view
            .ring
            .parts
            .iter()
            .filter(|p| p.replicas.first() == Some(&i))
            .count();
        let (text, tone) = match report.would_lose.iter().find(|w| w.node_id == *id) {
            Some(effect) => verdict(now, effect),
            None => ("already unavailable".to_owned(), Tone::Quiet),
        };
        let glyph = match tone {
            Tone::Good => theme.glyphs.good,
            Tone::Bad => theme.glyphs.bad,
            Tone::Warn => theme.glyphs.warn,
            Tone::Quiet | Tone::Busy => theme.glyphs.pending,
        };
        vec![
            Cell::new(node_letter(badge).to_string(), theme.node_style(badge)),
            Cell::from(id.as_str()),
            Cell::from(format::count(holds as u64)),
            Cell::from(format::count(first as u64)),
            Cell::new(format!("{glyph} {text}"), theme.style(tone)),
        ]
    };
    let table = Table {
        columns: &COLUMNS,
        rows: members.iter().map(row).collect(),
        states: members.iter().map(MemberRow::state_word).collect(),
        selected: None,
        sort: None,
        total: None,
    };
    table.render(buf, area, theme);
}

/// The effect of losing a node.
fn verdict(now: PartitionCounts, &WouldLose { lost, thinner, .. }: &WouldLose) -> (String, Tone) {
    if lost.all > 0 {
        let text = format!("{} lose quorum: unavailable", partitions(lost.all));
        (text, Tone::Bad)
    } else if lost.writes > 0 {
        (
            format!("{} would take no writes", partitions(lost.writes)),
            Tone::Bad,
        )
    } else if thinner > 0 {
        let text = format!("quorum kept; {} lose a replica", partitions(thinner));
        (text, Tone::Good)
    } else if now.unavailable > 0 {
        let text = format!("{} already without quorum", partitions(now.unavailable));
        (text, Tone::Warn)
    } else {
        ("no change".to_owned(), Tone::Good)
    }
}

fn partitions(n: u16) -> String {
    format::plural(usize::from(n), "partition")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_short() {
        assert_eq!(ranges(&[0, 1, 2, 12, 14, 15]), "0-2, 12, 14-15");
        assert_eq!(ranges(&[]), "");
        let odd: Vec<usize> = (0..100).map(|i| i * 2).collect();
        assert!(ranges(&odd).ends_with("46, …"));
    }
}
