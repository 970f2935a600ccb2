//! A tile for each node, in rows by zone. With many nodes they shrink to glyph and name, then to the glyph.

use std::ops::Range;

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    symbols::border,
    text::{Line, Span},
    widgets::{Block, Widget},
};
use ringmaster_ops::{
    cluster::replicas::{Replication, tolerated},
    format,
};

use super::stop::{self, Stop};
use crate::tui::{
    action::Action,
    panel::{KeyHint, Panel},
    target::Target,
    theme::Tone,
    view::{
        View,
        ring_view::{Member, Zone},
    },
    widget::{self, Rows, above, beside, cells},
};

const NAME: &str = "tiles";
const KEYS: &[KeyHint] = &[
    Action::Sideways(1).hint("node").labelled("←↓↑→"),
    Action::Enter.hint("open"),
    Action::NextPanel.hint("partitions"),
];

/// Columns between the panel's edge and its text.
const MARGIN: u16 = 3;
/// Rows above the tiles: the answer and the heads, without and with blank rows.
const HEAD: u16 = 2;
const HEAD_AIRY: u16 = 5;
/// Columns for the zones' verdicts in a wide panel, and in a narrow one.
const ZONE_WIDTH: u16 = 26;
const ZONE_NARROW: u16 = 17;
const WIDE: u16 = 100;
const LABEL_MAX: usize = 18;
const NAME_MAX: usize = 14;
const CARD_MIN: u16 = 17;
const GAP: u16 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A card that also has the node's share of the keys.
    Tall,
    Card,
    Name,
    Glyph,
}

impl Form {
    fn height(self) -> u16 {
        match self {
            Self::Tall => 5,
            Self::Card => 4,
            Self::Name | Self::Glyph => 1,
        }
    }

    /// The least and the greatest width with the gap after it, for names of this width.
    fn pitches(self, name: u16) -> (u16, u16) {
        let least = CARD_MIN.max(name + 8) + 1;
        match self {
            Self::Tall => (least, least.max(38)),
            Self::Card => (least, least.max(26)),
            Self::Name => (name + 4, name + 6),
            Self::Glyph => (2, 3),
        }
    }
}

pub struct Tiles {
    /// Of the panel.
    pub area: Rect,
    form: Form,
    /// The members of each row.
    rows: Vec<Range<usize>>,
    /// Columns from one tile to the next, for the zones' names, and for their verdicts.
    pitch: u16,
    label_width: u16,
    zone_width: u16,
    head: u16,
    /// Blank rows after each zone.
    spacing: u16,
}

impl Tiles {
    /// The largest tiles that fit in `most`. If not even glyphs do, they scroll.
    pub fn new(view: &View, most: Rect) -> Self {
        let forms = [Form::Tall, Form::Card, Form::Name, Form::Glyph];
        let airs = [(HEAD_AIRY, 1), (HEAD_AIRY, 0), (HEAD + 1, 0), (HEAD, 0)];
        let all = forms
            .into_iter()
            .flat_map(|form| airs.map(|air| (form, air)));
        all.filter(|(form, (_, spacing))| *form != Form::Tall || *spacing > 0)
            .map(|(form, air)| Self::arranged(view, most, form, air, view.ring.has_zones()))
            .find(|tiles| tiles.area.height <= most.height)
            .unwrap_or_else(|| Self {
                area: most,
                ..Self::arranged(view, most, Form::Glyph, (HEAD, 0), false)
            })
    }

    fn arranged(view: &View, most: Rect, form: Form, air: (u16, u16), by_zone: bool) -> Self {
        let (ring, (head, spacing)) = (&view.ring, air);
        let zones = ring.zones.iter().filter(|_| by_zone);
        let labels = zones.clone().map(|zone| format::width(&label(zone)));
        let label_width = labels.max().map_or(0, |width| cells(width) + 3);
        let zone_width = match most.width {
            _ if !by_zone => 0,
            WIDE.. => ZONE_WIDTH,
            _ => ZONE_NARROW,
        };
        let mut groups: Vec<Range<usize>> = zones.map(|zone| zone.members.clone()).collect();
        if groups.is_empty() {
            groups.push(0..ring.members.len());
        }
        let names = view.name_width(ring.members.iter().map(|m| &m.id), NAME_MAX);
        let (least, greatest) = form.pitches(cells(names));
        let room = (most.width + 1).saturating_sub(2 * MARGIN + label_width + zone_width);
        let largest = groups.iter().map(Range::len).max().unwrap_or(0).max(1);
        // rows of equal length, not a full one and a remainder
        let per_row = largest.div_ceil(largest.div_ceil(usize::from(room / least).max(1)));
        let rows_of = |group: &Range<usize>| {
            let end = group.end;
            let starts = group.clone().step_by(per_row);
            starts.map(move |start| start..end.min(start + per_row))
        };
        let rows: Vec<Range<usize>> = groups.iter().flat_map(rows_of).collect();
        let height = rows.len() * usize::from(form.height()) + groups.len() * usize::from(spacing);
        Self {
            area: Rect {
                height: cells(height).saturating_add(head + 2),
                ..most
            },
            form,
            rows,
            pitch: (room / cells(per_row)).clamp(least, greatest),
            label_width,
            zone_width,
            head,
            spacing,
        }
    }

    fn row_of(&self, member: usize) -> usize {
        let row = self.rows.iter().position(|row| row.contains(&member));
        row.unwrap_or(0)
    }

    /// The member so many rows below and places after this one.
    pub fn moved(&self, member: usize, rows: isize, places: isize) -> usize {
        let (Some(last), here) = (self.rows.last(), self.row_of(member)) else {
            return member;
        };
        // in a single row, up and down move along it
        let places = if self.rows.len() == 1 {
            places + rows
        } else {
            places
        };
        let row = &self.rows[here.saturating_add_signed(rows).min(self.rows.len() - 1)];
        let there = (row.start + member - self.rows[here].start).min(row.end - 1);
        there.saturating_add_signed(places).min(last.end - 1)
    }

    pub fn draw(&self, view: &View, buf: &mut Buffer, selected: usize, is_focused: bool) {
        let ring = &view.ring;
        let figure = if ring.is_empty() {
            String::new()
        } else {
            let copies = format::plural_of(ring.copies(), "copy", "copies");
            format!("{copies} of each key · {} must answer", ring.quorum())
        };
        let safer = view.cluster.replication().and_then(Replication::safer);
        let safer = safer.map(|n| format!(":replicas {n} lets {} fail", tolerated(n.into())));
        let panel = Panel::new("What may fail now?").figure(figure);
        let panel = panel.note(safer.unwrap_or_default());
        let panel = panel.keys(if is_focused { KEYS } else { &[] });
        let inside = panel
            .focused(is_focused)
            .scrolls(NAME)
            .draw(view, buf, self.area);
        let [head, body] = above(inside.text.inner(Margin::new(1, 0)), self.head);
        self.draw_head(view, buf, head);
        let page = usize::from(body.height / self.form.height()).max(1);
        let top = self.row_of(selected) / page * page;
        let mut rows = Rows::new(body);
        for members in self.rows.iter().skip(top).take(page) {
            let [label, tiles, verdict] = self.columns(rows.take(self.form.height()));
            for (at, index) in members.clone().enumerate() {
                let [_, rest] = beside(tiles, cells(at) * self.pitch);
                let [place, _] = beside(rest, self.pitch);
                let member = &ring.members[index];
                self.draw_tile(view, buf, place, member, index == selected);
                view.target(place, Target::Node(member.id.clone()));
            }
            let zone = &ring.zones[ring.members[members.start].zone];
            if self.label_width > 0 && members.start == zone.members.start {
                self.draw_zone(view, buf, zone, label, verdict);
            }
            if self.label_width > 0 && members.end == zone.members.end {
                rows.skip(self.spacing);
            }
        }
        if self.rows.len() > page {
            inside.scroll_bar(view, buf, body, top, self.rows.len());
        }
    }

    /// The places of a zone's name, of the tiles, and of the zone's verdict.
    fn columns(&self, row: Rect) -> [Rect; 3] {
        let [label, rest] = beside(row, self.label_width);
        let longest = self.rows.iter().map(Range::len).max().unwrap_or(0);
        let [tiles, rest] = beside(rest, cells(longest) * self.pitch);
        let is_wide = self.zone_width == ZONE_WIDTH;
        let [_, verdict] = beside(rest, if is_wide { GAP } else { 1 });
        [label, tiles, verdict]
    }

    fn draw_head(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let (width, mut rows) = (usize::from(area.width), Rows::new(area));
        let is_airy = self.head == HEAD_AIRY;
        rows.skip(is_airy.into());
        let (mut answer, reason) = stop::answer(view, width);
        let is_beside = answer.width() + 2 + format::width(&reason) <= width;
        if is_beside {
            answer.push_span(format!("  {reason}"));
        }
        rows.line(buf, &answer);
        let below = rows.take((self.head > HEAD).into());
        if !is_beside {
            widget::draw_line(buf, below, &widget::fit(Line::from(reason), width));
        }
        if view.ring.is_empty() {
            return;
        }
        let [_, tiles, verdict] = self.columns(rows.take(1));
        let head = |text| Line::styled(text, view.theme.quiet());
        let zone = match self.zone_width {
            0 => "",
            ZONE_WIDTH => "IF THE WHOLE ZONE STOPS",
            _ => "THE WHOLE ZONE",
        };
        let node = if tiles.width < 19 && self.zone_width > 0 {
            "NODES"
        } else {
            "IF THIS NODE STOPS"
        };
        widget::draw_line(buf, tiles.union(verdict), &head(node));
        widget::draw_line(buf, verdict, &head(zone));
    }

    fn draw_zone(&self, view: &View, buf: &mut Buffer, zone: &Zone, name: Rect, verdict: Rect) {
        let stop = Stop::of_zone(view, zone);
        let border = u16::from(self.form.height() > 1);
        let line = Line::from(view.zone_name(zone).content(label(zone)));
        widget::draw_line(buf, above(name, border)[1], &line);
        let mut rows = Rows::new(above(verdict, border)[1]);
        let mut first = Line::from(stop.verdict(view));
        if let Some(share) = stop.share.as_ref().filter(|_| border == 0) {
            first.push_span(format!(" {share}"));
        }
        let width = usize::from(verdict.width);
        rows.lines(buf, [first, widget::fit(stop.reason(view, width), width)]);
    }

    fn draw_tile(
        &self,
        view: &View,
        buf: &mut Buffer,
        place: Rect,
        member: &Member,
        is_selected: bool,
    ) {
        let (theme, stop) = (&view.theme, Stop::of_member(view, member));
        let (glyph, tone) = (stop.mark.glyph, stop.mark.tone);
        let style = match tone {
            _ if is_selected => theme.selected(),
            Tone::Bad if self.form == Form::Name => theme.block(tone),
            _ => theme.strong(tone),
        };
        let line = match self.form {
            Form::Tall | Form::Card => {
                let gap = if self.pitch > CARD_MIN + 6 { GAP } else { 1 };
                let [card, _] = beside(place, self.pitch - gap);
                return draw_card(view, buf, card, member, &stop, is_selected);
            }
            Form::Name => {
                let name = view.name_in(&member.id, NAME_MAX).content;
                let is_marked = is_selected || stop.is_down;
                let name_style = if is_marked { style } else { theme.plain() };
                let name = Span::styled(format!(" {name}"), name_style);
                Line::from(vec![Span::styled(glyph, style), name])
            }
            Form::Glyph => Line::from(Span::styled(glyph, style)),
        };
        widget::draw_line(buf, place, &line);
    }
}

fn label(zone: &Zone) -> String {
    format::truncate(&format!("zone {}", zone.name), LABEL_MAX, "…")
}

fn draw_card(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    member: &Member,
    stop: &Stop,
    is_selected: bool,
) {
    let (theme, tone) = (&view.theme, stop.mark.tone);
    let name = view.name_in(&member.id, NAME_MAX).content;
    let text = area.inner(Margin::new(2, 1));
    let width = usize::from(text.width);
    let [top, _] = above(area.inner(Margin::new(2, 0)), 1);
    let [_, bottom] = above(area.inner(Margin::new(2, 0)), area.height.saturating_sub(1));
    let label = |buf: &mut Buffer, row: Rect, text: Span| widget::label(buf, row, &text.into());
    if stop.is_down && matches!(tone, Tone::Warn | Tone::Bad) {
        let state = stop.reason(view, width).to_string();
        let title = format!("{} {name}", stop.mark.glyph);
        draw_block(view, buf, area, tone, [title, state]);
    } else {
        let (border, title) = match tone {
            Tone::Good => (theme.ink(tone), theme.strong(tone)),
            _ => (theme.faint(), theme.bold()),
        };
        let block = Block::bordered().border_set(border::ROUNDED);
        block.border_style(border).render(area, buf);
        label(buf, top, Span::styled(format!(" {name} "), title));
        let share = view.ring.share(member.partitions);
        let holds = [format!("holds {share} of keys"), format!("holds {share}")];
        let holds = holds.into_iter().find(|text| text.len() <= width);
        let reason = if stop.is_down {
            Line::styled("not in quorums", theme.quiet())
        } else {
            stop.reason(view, width)
        };
        let holds = Line::styled(holds.unwrap_or_default(), theme.quiet());
        let lines = [stop.verdict(view).into(), reason, holds];
        Rows::new(text).lines(buf, lines.map(|line| widget::fit(line, width)));
        let own = view.member(&member.id).map(|row| view.mark(row));
        if let Some(own) = own.filter(|own| own.tone != Tone::Good && !stop.is_down) {
            let state = format!(" {} {} ", own.glyph, own.word);
            label(buf, bottom, Span::styled(state, theme.style(own.tone)));
        }
    }
    if is_selected {
        let title = format!(" {} {name} ", theme.glyphs.select);
        label(buf, top, Span::styled(title, theme.selected()));
    }
}

/// A solid tile. Half blocks make it as high as the borders of its neighbours.
fn draw_block(view: &View, buf: &mut Buffer, area: Rect, tone: Tone, lines: [String; 2]) {
    let (theme, width) = (&view.theme, usize::from(area.width));
    let edge = |half: &str| Line::styled(half.repeat(width), theme.ink(tone));
    let texts = lines.into_iter().chain(std::iter::repeat(String::new()));
    let solid = texts
        .map(|text| Line::styled(format::left(&format!("  {text}"), width), theme.block(tone)));
    let mut rows = Rows::new(area);
    rows.line(buf, &edge("▄"));
    rows.lines(buf, solid.take(usize::from(area.height.saturating_sub(2))));
    rows.line(buf, &edge("▀"));
}
