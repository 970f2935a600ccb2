//! A glyph for each partition, those with the fewest copies first, and the replicas of the one under the cursor.

use std::collections::BTreeMap;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use super::stop;
use crate::tui::{
    action::Action,
    panel::{KeyHint, Panel},
    target::Target,
    theme::Tone,
    view::{
        View,
        ring_view::{Copies, Part, RingView},
    },
    widget::{self, Rows, cells},
};

pub const NAME: &str = "partitions";
const FIND: KeyHint = Action::Search.hint("find a key");
const KEYS: &[KeyHint] = &[
    Action::Sideways(1).hint("partition").labelled("←↓↑→"),
    FIND,
    Action::NextPanel.hint("nodes"),
];

/// Rows below the glyphs: the legend, and the replicas.
const FOOT: u16 = 2;
const PER_ROW: usize = 32;
const NAME_MAX: usize = 12;

pub struct Grid {
    /// Of the panel.
    area: Rect,
    /// The partitions as they are drawn, and the place of the cursor among them.
    order: Vec<usize>,
    at: usize,
    /// The selected member, and the class in which its partitions stand out.
    member: usize,
    marked: Option<Copies>,
    per_row: usize,
    /// Columns from one glyph to the next.
    pitch: u16,
}

impl Grid {
    pub fn new(ring: &RingView, area: Rect, member: usize, cursor: Option<usize>) -> Self {
        let class = match ring.worst() {
            Copies::All => Copies::All,
            _ => Copies::Short,
        };
        let of_class = || ring.parts_in(class);
        let is_held = |part: &Part| holds(part, member);
        let stands_out =
            of_class().any(is_held) && (class == Copies::Short || !of_class().all(is_held));
        let marked = stands_out.then_some(class);
        let mut order: Vec<usize> = (0..ring.parts.len()).collect();
        order.sort_by_key(|partition| {
            let part = &ring.parts[*partition];
            let is_marked = marked == Some(part.copies()) && is_held(part);
            (part.copies(), part.live, !is_marked)
        });
        let at = order
            .iter()
            .position(|partition| Some(*partition) == cursor);
        let width = usize::from(area.width.saturating_sub(3));
        let height = usize::from(area.height.saturating_sub(2 + FOOT));
        let is_high = order.len().div_ceil(PER_ROW) <= height;
        let per_row = if is_high || width <= 2 * PER_ROW {
            PER_ROW
        } else {
            2 * PER_ROW
        };
        Self {
            area,
            order,
            at: at.unwrap_or(0),
            member,
            marked,
            per_row,
            pitch: cells(width / per_row).clamp(1, 4),
        }
    }

    pub fn cursor(&self) -> Option<usize> {
        self.order.get(self.at).copied()
    }

    /// The partition so many rows below and places after the cursor.
    pub fn moved(&self, rows: isize, places: isize) -> Option<usize> {
        let last = self.order.len().checked_sub(1)?;
        let row = (self.at / self.per_row).saturating_add_signed(rows);
        let at = row.min(last / self.per_row) * self.per_row + self.at % self.per_row;
        Some(self.order[at.saturating_add_signed(places).min(last)])
    }

    pub fn draw(&self, view: &View, buf: &mut Buffer, key: Option<&str>, is_focused: bool) {
        if self.area.is_empty() {
            return;
        }
        let (theme, is_known) = (&view.theme, stop::is_known(view));
        let gaps = if is_known { gaps(view) } else { Vec::new() };
        let own = gaps
            .iter()
            .find(|gap| self.cursor().is_some_and(|p| gap.partitions.contains(&p)));
        let panel = Panel::new("Partitions").figure("fewest copies first");
        let panel = panel.note(own.map(Gap::text).unwrap_or_default());
        let panel = panel.keys(if is_focused { KEYS } else { &[FIND] });
        let inside = panel
            .focused(is_focused)
            .scrolls(NAME)
            .draw(view, buf, self.area)
            .text;
        let Some(cursor) = self.cursor().filter(|_| is_known) else {
            return widget::draw_line(buf, inside, &Line::styled("not known", theme.quiet()));
        };
        let (width, mut rows) = (usize::from(inside.width), Rows::new(inside));
        let lines = cells(self.order.len().div_ceil(self.per_row));
        let room = inside.height.saturating_sub(FOOT);
        let step = if room >= 2 * lines + 2 && self.pitch > 2 {
            2
        } else {
            1
        };
        let height = ((lines - 1) * step + 1).min(room);
        rows.skip((room >= height + 2).into());
        self.draw_glyphs(view, buf, rows.take(height), step, is_focused);
        rows.skip((room > height).into());
        let foot = [self.legend(view), replicas(view, cursor, key, width)];
        rows.lines(buf, foot.map(|line| widget::fit(line, width)));
        rows.skip(1);
        for gap in &gaps {
            let tone = gap.copies.tone();
            let line = Line::from(vec![
                Span::styled(theme.glyph(tone), theme.style(tone)),
                Span::raw(format!(" {}  ", gap.text())),
                Span::styled(ranges(&gap.partitions), theme.quiet()),
            ]);
            rows.fitted(buf, line);
        }
    }

    fn draw_glyphs(&self, view: &View, buf: &mut Buffer, area: Rect, step: u16, is_focused: bool) {
        let theme = &view.theme;
        let page = usize::from(area.height.div_ceil(step)).max(1);
        let top = self.at / self.per_row / page * page;
        let lines = self.order.chunks(self.per_row);
        let track =
            Rect::new(self.area.right() - 1, area.y, 1, cells(page)).intersection(self.area);
        widget::scroll_bar(buf, track, top, lines.len(), theme);
        for (row, line) in area.rows().step_by(step.into()).zip(lines.skip(top)) {
            for (x, partition) in (row.x..row.right()).step_by(self.pitch.into()).zip(line) {
                let part = &view.ring.parts[*partition];
                let ink = theme.ink(part.copies().tone());
                let style = match (Some(*partition) == self.cursor(), is_focused) {
                    (true, true) => theme.selected(),
                    (true, false) => ink.reversed(),
                    (false, _) => ink,
                };
                let is_marked = self.marked == Some(part.copies()) && holds(part, self.member);
                buf[(x, row.y)]
                    .set_symbol(glyph(part.copies(), is_marked))
                    .set_style(style);
                let place = Rect::new(x, row.y, self.pitch, 1);
                view.target(place, Target::Item(NAME, *partition));
            }
        }
    }

    /// Of the glyphs in use.
    fn legend(&self, view: &View) -> Line<'static> {
        let (theme, ring) = (&view.theme, &view.ring);
        let name = view
            .name_in(&ring.members[self.member].id, NAME_MAX)
            .content;
        let mut line = Line::default();
        for (class, is_marked) in Copies::WORST_FIRST
            .into_iter()
            .flat_map(|c| [(c, true), (c, false)])
        {
            let is_used = |part: &Part| {
                part.copies() == class
                    && is_marked == (self.marked == Some(class) && holds(part, self.member))
            };
            if ring.parts.iter().any(is_used) {
                let gap = if line.spans.is_empty() { "" } else { "  " };
                let on = if is_marked {
                    format!(", one on {name}")
                } else {
                    String::new()
                };
                line.extend([
                    Span::raw(gap),
                    Span::styled(glyph(class, is_marked), theme.ink(class.tone())),
                    Span::styled(format!(" {}{on}", ring.label(class)), theme.quiet()),
                ]);
            }
        }
        line
    }
}

/// Whether the member has one of the partition's live copies.
fn holds(part: &Part, member: usize) -> bool {
    part.replicas.contains(&member) && !part.missing.contains(&member)
}

fn glyph(class: Copies, is_marked: bool) -> &'static str {
    match (class, is_marked) {
        (Copies::NoQuorum, _) => "✖",
        (Copies::Short, true) => "▲",
        (Copies::Short, false) => "△",
        (Copies::All, true) => "●",
        (Copies::All, false) => "•",
    }
}

/// `Partition 6   ● node-1   ✖ node-5`, the primary first.
fn replicas(view: &View, partition: usize, key: Option<&str>, width: usize) -> Line<'static> {
    let (theme, part) = (&view.theme, &view.ring.parts[partition]);
    let title = match key {
        Some(key) => format!("{} in {partition}", widget::excerpt(key, 16)),
        None => format!("Partition {partition}"),
    };
    let count = (part.replicas.len() + part.incoming.len()).max(1);
    let each = width.saturating_sub(format::width(&title)) / count;
    let mut line = Line::from(Span::styled(title, theme.bold()));
    for member in part.replicas.iter().chain(&part.incoming) {
        let tone = if part.incoming.contains(member) {
            Tone::Busy
        } else if part.missing.contains(member) {
            Tone::Bad
        } else {
            Tone::Good
        };
        let id = &view.ring.members[*member].id;
        let gap = if each > 10 { "   " } else { " " };
        let name = view.name_in(id, each.saturating_sub(gap.len() + 2)).content;
        line.push_span(Span::styled(
            format!("{gap}{} ", theme.glyph(tone)),
            theme.style(tone),
        ));
        line.push_span(view.name(id).content(name));
    }
    line
}

/// The partitions that miss the same replicas.
struct Gap {
    copies: Copies,
    missing: String,
    partitions: Vec<usize>,
}

impl Gap {
    fn text(&self) -> String {
        format!("{} without {}", self.partitions.len(), self.missing)
    }
}

/// The worst first.
fn gaps(view: &View) -> Vec<Gap> {
    let ring = &view.ring;
    let mut by_missing: BTreeMap<(Copies, Vec<usize>), Vec<usize>> = BTreeMap::new();
    let parts = ring.parts.iter().enumerate();
    for (partition, part) in parts.filter(|(_, part)| part.copies() != Copies::All) {
        let mut missing = part.missing.clone();
        missing.sort_unstable();
        by_missing
            .entry((part.copies(), missing))
            .or_default()
            .push(partition);
    }
    let gap = |((copies, missing), partitions): ((Copies, Vec<usize>), Vec<usize>)| {
        let names: Vec<_> = missing
            .iter()
            .map(|i| view.name_in(&ring.members[*i].id, NAME_MAX).content)
            .collect();
        Gap {
            copies,
            missing: names.join(", "),
            partitions,
        }
    };
    by_missing.into_iter().map(gap).collect()
}

/// `0-2, 12, 14-19`
fn ranges(sorted: &[usize]) -> String {
    let range = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let runs = sorted.chunk_by(|a, b| a + 1 == *b);
    runs.map(range).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_form_a_range() {
        assert_eq!(ranges(&[0, 1, 2, 12, 14, 15]), "0-2, 12, 14-15");
        assert_eq!(ranges(&[]), "");
    }
}
