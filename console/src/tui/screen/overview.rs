//! The overview: health, members, ring, load and the latest events.

mod work;

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::Modifier,
    text::{Line, Span},
};
use ringmaster_ops::{
    change::{candidates, seen, transition, words},
    doctor::verdict::Verdict,
    format,
    link::{EndpointView, Way},
};
use ringmaster_shared::member::{Lifecycle, MemberStatus};

use super::{
    events,
    interface::{Action, Command, Context, Footer, Screen, ScreenId, View},
    members, ring,
};
use crate::tui::{
    context::moment::time_of,
    panel::{
        graphs,
        member_table::{MemberTable, filter_line},
    },
    theme::Tone,
    widget::{self, Rows},
};

#[derive(Debug, Clone, Default)]
pub struct Overview;

impl Screen for Overview {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::NextNode => ring::highlight_next(ctx),
            Action::Enter | Action::Matrix => return Some(Command::Act(ScreenId::Members, action)),
            _ => return members::act_on_table(ctx, action),
        }
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        members::TABLE
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let theme = &view.theme;
        let mut rows = Rows::new(area);
        let fresh = view.fresh(view.cluster.members.as_ref());
        let airy = area.height >= 22;
        let head = health_line(view, fresh.stale, area.width);
        widget::heading(buf, rows.take(1), head, fresh, theme);
        // in a row of its own, so that nothing below moves when it begins or ends
        if airy {
            let row = rows.take(1);
            if let Some(line) = work::line(view) {
                widget::draw_line(buf, row, &line);
            }
        }
        let table = MemberTable::new(view);
        let graphs = if View::is_roomy(area) {
            graphs::height(area)
        } else {
            0
        };
        // the panels below need nine lines more; a long table scrolls
        let room = rows.left().saturating_sub(9 + graphs).max(4);
        let below = filter_line(view, &table);
        table.render(view, buf, rows.take(table.height().min(room)));
        if let Some(line) = below {
            rows.line(buf, &line);
        }
        rows.skip(1);
        draw_ring(view, buf, &mut rows);
        if graphs > 0 {
            rows.skip(1);
            graphs::draw(view, buf, rows.take(graphs), None);
        } else {
            graphs::draw_line(view, buf, rows.take(1));
        }
        rows.skip(1);
        let beside_ring = with_ring(view, buf, rows.rest());
        draw_events(view, buf, beside_ring);
        if fresh.stale {
            let body = Rect {
                y: area.y + 1,
                height: area.height.saturating_sub(1),
                ..area
            };
            widget::dim(buf, body);
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        !std::mem::take(&mut ctx.table.filter).is_empty()
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        ctx.node_at_cursor().map(|row| row.id.to_string())
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

/// Minimum size of the circle and of the events beside it.
const CIRCLE_HEIGHT: u16 = 16;
const EVENTS_WIDTH: u16 = 100;
/// The age of the data stands right of the health line.
const AGE_WIDTH: usize = 8;

/// `▲ degraded   2 of 3 serving   epoch 5 agreed by all   256 partitions: 0 full · …`; for stale
/// data `was degraded`. Short words where the full ones do not fit.
fn health_line(view: &View, stale: bool, width: u16) -> Line<'static> {
    let full = health_words(view, stale, width < 100 || stale);
    if full.width() + AGE_WIDTH > usize::from(width) {
        return health_words(view, stale, true);
    }
    full
}

fn health_words(view: &View, stale: bool, narrow: bool) -> Line<'static> {
    let theme = &view.theme;
    // a node that sees only itself does not know the health of the others
    let blind = view.cluster.isolated_viewer(view.ctx.now_ms).is_some();
    let counts = view.cluster.partition_counts().filter(|_| !blind);
    let few_copies = view.cluster.few_copies().map(|copies| copies.to_string());
    let verdict = Verdict::of(view.cluster, &view.findings, view.ctx.now_ms);
    let (glyph, word, tone) = match (verdict, &few_copies) {
        (None, _) if blind => (
            theme.glyphs.pending,
            "health unknown".to_owned(),
            Tone::Quiet,
        ),
        (None, _) => (theme.glyphs.pending, "no ring data".to_owned(), Tone::Quiet),
        (Some(Verdict::Healthy | Verdict::Settling), Some(copies)) => {
            (theme.glyphs.warn, copies.clone(), Tone::Warn)
        }
        (Some(verdict), _) => {
            let (glyph, tone) = match verdict {
                Verdict::Healthy => (theme.glyphs.good, Tone::Good),
                Verdict::Settling => (theme.glyphs.busy, Tone::Busy),
                Verdict::Degraded => (theme.glyphs.warn, Tone::Warn),
                Verdict::NeedsAttention | Verdict::Unavailable => (theme.glyphs.bad, Tone::Bad),
            };
            let word = match verdict {
                Verdict::NeedsAttention if narrow => "attention".to_owned(),
                Verdict::Unavailable
                    if counts.is_some_and(|c| c.total > 0 && c.unavailable == 0) =>
                {
                    "no writes".to_owned()
                }
                Verdict::Unavailable if counts.is_some_and(|c| c.quorum > 0) => {
                    "partly down".to_owned()
                }
                _ => verdict.to_string(),
            };
            (glyph, word, tone)
        }
    };
    let (glyph, word, tone) = if stale {
        (theme.glyphs.pending, format!("was {word}"), Tone::Quiet)
    } else {
        (glyph, word, tone)
    };
    let gap = if narrow { "  " } else { "   " };
    let mut line = Line::from(Span::styled(
        format!("{glyph} {word}"),
        theme.style(tone).add_modifier(Modifier::BOLD),
    ));
    let mut add = |text: String| line.push_span(Span::styled(text, theme.plain().not_bold()));
    if let Some(members) = &view.cluster.members {
        let all = &members.value.cluster_members;
        let serving = |s: MemberStatus, l: Lifecycle| s.is_reachable() && l == Lifecycle::Serving;
        let n = all
            .values()
            .filter(|m| serving(m.status, m.lifecycle))
            .count();
        let ring = view
            .cluster
            .topology
            .as_ref()
            .map_or(0, |t| t.members.len());
        add(format!("{gap}{n} of {} serving", all.len().max(ring)));
        let answers = view.cluster.nodes.values();
        let answers = answers.filter_map(|n| n.answer(view.ctx.now_ms));
        let full = answers.filter(|s| s.storage.read_only).count();
        if full > 0 {
            add(format!(", {full} read-only"));
        }
        for word in ["cut off", "unstable", "slow"] {
            let troubles = view.cluster.troubles.values();
            match troubles.filter(|t| t.word() == word).count() {
                0 => {}
                n => add(format!(", {n} {word}")),
            }
        }
        let waiting = candidates(view.cluster).len();
        if waiting > 0 {
            add(format!(", {}", format::plural(waiting, "candidate")));
        }
    }
    let known = view.cluster.members.is_some() && !stale;
    let epoch = known.then(|| format!("{gap}{}", epoch_words(view, narrow)));
    let mut places = None;
    if let Some(c) = counts {
        let (dot, all, quorum) = (theme.glyphs.dot, c.all_replicas, c.quorum - c.all_replicas);
        let (of, at) = if narrow {
            (String::new(), "quorum")
        } else {
            (format!("{} partitions: ", c.total), "at quorum")
        };
        // not "lost": they refuse requests, but keep their data
        places = Some(format!(
            "{gap}{of}{all} full {dot} {quorum} {at} {dot} {} below",
            c.unavailable
        ));
    }
    // narrow terminals cut off the epoch, never the number below quorum
    let parts = if narrow {
        [places, epoch]
    } else {
        [epoch, places]
    };
    parts.into_iter().flatten().for_each(add);
    line
}

fn epoch_words(view: &View, narrow: bool) -> String {
    let Some(topology) = &view.cluster.topology else {
        return String::new();
    };
    let epoch = topology.epoch;
    let members = view
        .cluster
        .members
        .iter()
        .flat_map(|m| m.value.cluster_members.values());
    let (alive, silent): (Vec<_>, Vec<_>) = members.partition(|m| m.status == MemberStatus::Alive);
    let behind = alive.iter().filter(|m| m.ring_epoch != epoch).count();
    let agreed = match (behind, narrow) {
        (0, true) => String::new(),
        (0, false) if silent.is_empty() => " agreed by all".to_owned(),
        (0, false) => format!(" agreed by {} alive", alive.len()),
        (n, _) => format!(", {}", format::plural_of(n, "differs", "differ")),
    };
    let moving = match transition(view.cluster) {
        Some(_) if narrow => ", changing".to_owned(),
        Some(t) => format!(", {}", words(&seen(t))),
        None => String::new(),
    };
    format!("epoch {epoch}{agreed}{moving}")
}

fn draw_ring(view: &View, buf: &mut Buffer, rows: &mut Rows) {
    if view.ring.is_empty() {
        let line = Line::styled(" No ring data received yet.", view.theme.quiet());
        rows.line(buf, &line);
        return;
    }
    let width = usize::from(rows.rest().width).saturating_sub(13);
    let selected = view.ctx.highlight.as_ref();
    let selected = selected.and_then(|id| view.ring.index_of(id));
    let strip = view
        .ring
        .strip(&[(0, "ring")], width, selected, &view.theme);
    strip.render(buf, rows.take(strip.height()), &view.theme);
}

/// Draws the ring as a circle on the right, if there is room for both, and returns the rest.
fn with_ring(view: &View, buf: &mut Buffer, area: Rect) -> Rect {
    let circle = area.height * 2;
    if area.height < CIRCLE_HEIGHT || area.width < circle + EVENTS_WIDTH || view.ring.is_empty() {
        return area;
    }
    let [events, ring] =
        Layout::horizontal([Constraint::Fill(1), Constraint::Length(circle)]).areas(area);
    ring::draw_circle(view, buf, ring, None);
    events
}

fn draw_events(view: &View, buf: &mut Buffer, area: Rect) {
    let rows = &mut Rows::new(area);
    if let Some(moment) = view.ctx.moment.map(time_of) {
        let ago = format::age(format::between(moment, view.ctx.utc));
        let text = format!(" until {}, {ago} ago", format::clock(moment));
        rows.line(buf, &Line::styled(text, view.theme.bold()));
    }
    let room = usize::from(rows.left());
    let width = usize::from(rows.rest().width);
    let entries = events::entries(view);
    for entry in entries.iter().rev().take(room) {
        rows.lines(buf, entry.lines(view, width, 1));
    }
    if entries.is_empty() {
        rows.line(buf, &Line::styled(" No events yet.", view.theme.quiet()));
    }
}

/// Shown until the first node answers: the endpoints, their errors, and what to do.
pub fn draw_never_connected(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    rows.skip(1);
    let head = Span::styled(
        format!(" {} No node has answered yet.", theme.glyphs.bad),
        theme.style(Tone::Bad),
    );
    rows.line(buf, &Line::from(head));
    rows.skip(1);
    rows.line(
        buf,
        &Line::styled(" Retrying these endpoints:", theme.quiet()),
    );
    let room = usize::from(rows.left().saturating_sub(9));
    let endpoints = &view.ctx.link.endpoints;
    let wide = endpoints.iter().map(|e| e.address.len()).max().unwrap_or(0);
    for endpoint in endpoints.iter().take(room) {
        rows.line(buf, &endpoint_line(view, endpoint, wide));
    }
    if endpoints.is_empty() {
        rows.line(buf, &Line::raw("   no endpoint is configured"));
    }
    rows.skip(1);
    let width = usize::from(area.width).saturating_sub(4);
    let found = [
        (false, "Start a three-node demo:"),
        (true, "ringmaster demo"),
        (false, "Or a first node, and others with it as their seed:"),
        (
            true,
            "ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1",
        ),
        (
            true,
            "ringd --node-id=node-2 --port=8082 --data-dir=./data/node-2 \
             --seed-node=localhost:8081",
        ),
    ];
    let connect = [
        (false, "Connect to a running node:"),
        (true, "ringmaster --endpoint HOST:PORT"),
        (
            false,
            "The console connects as soon as a node answers; press r to retry now.",
        ),
    ];
    // named endpoints belong to a cluster that exists
    let is_new = view.ctx.link.has_default_endpoints();
    let advice = found.into_iter().filter(|_| is_new).chain(connect);
    for (is_command, text) in advice {
        if is_command {
            let lines = format::wrap_command(text, width).into_iter();
            rows.lines(
                buf,
                lines.map(|l| Line::styled(format!("   {l}"), theme.bold())),
            );
        } else {
            rows.line(buf, &Line::styled(format!(" {text}"), theme.quiet()));
        }
    }
}

fn endpoint_line(view: &View, endpoint: &EndpointView, wide: usize) -> Line<'static> {
    let theme = &view.theme;
    let trying = endpoint.ws == Way::Trying || endpoint.rest == Way::Trying;
    let (glyph, tone) = match (trying, &endpoint.last_error) {
        (true, _) => (theme.glyphs.busy, Tone::Busy),
        (false, Some(_)) => (theme.glyphs.bad, Tone::Bad),
        (false, None) => (theme.glyphs.pending, Tone::Quiet),
    };
    let why = match &endpoint.last_error {
        Some(error) => format::printable(error),
        None if trying => "trying".to_owned(),
        None => "not tried yet".to_owned(),
    };
    Line::from(vec![
        Span::styled(format!("   {glyph} "), theme.style(tone)),
        Span::raw(format::left(&endpoint.address, wide.min(40))),
        Span::raw(format!("   {why}")),
    ])
}
