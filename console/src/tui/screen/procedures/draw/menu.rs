//! The menu of procedures, and the choice of nodes for a ring change.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{
        change::{self, ChangeVerb, summary},
        replicas::tolerated,
        state_since,
    },
    format,
    operations::progress::ProcedureKind,
};
use ringmaster_shared::{api::ring::Change, id::NodeId};

use super::{
    ANSWERS, Page, restart,
    text::{self, Lines},
};
use crate::tui::{
    action::Action,
    keymap::{BACK, SELECT},
    panel::{
        Inside, KeyHint, Panel,
        graphs::{self, Chart},
    },
    screen::{
        procedures::{CHOICES, MENU, MenuEntry, ring_change::Choosing},
        ring::nodes,
    },
    target::Target,
    view::View,
    widget::{self, Rows, cells},
};

const KEYS: &[KeyHint] = &[SELECT, Action::Enter.hint("preview")];

/// A row of a list, with its index if it can be selected.
type Row = (Option<usize>, Line<'static>);

pub fn draw(page: Page, buf: &mut Buffer) {
    let view = page.view;
    let rows = menu_rows(page, true, !page.is_compact());
    let [top, lower] = page.split(cells(rows.len() + 2));
    let mode = if view.ctx.read_only {
        "read-only: previews only"
    } else {
        "each shows its plan first"
    };
    let panel = Panel::new("Procedures").figure(text::asked_or(page, mode));
    let inside = panel
        .focused(true)
        .keys(KEYS)
        .scrolls(MENU)
        .draw(view, buf, top);
    draw_list(page, buf, inside, (MENU, page.state.selected), rows);

    let lines = about_lines(page, text::width_in(lower));
    let panel = Panel::new(page.state.entry().title());
    let below = text::draw_above(view, buf, lower, panel, lines);
    let below = draw_last(page, buf, below);
    graphs::draw(view, buf, below, Chart::Requests, None);
}

/// The titles alone, beside a result.
pub fn draw_narrow(page: Page, buf: &mut Buffer, area: Rect) {
    let panel = Panel::new("Procedures").focused(true).keys(KEYS);
    let inside = panel.scrolls(MENU).draw(page.view, buf, area);
    let mut rows = menu_rows(page, false, true);
    if rows.len() > usize::from(inside.text.height) {
        rows = menu_rows(page, false, false);
    }
    let mut below = Rows::new(page.padded(inside));
    below.skip(cells(rows.len()));
    draw_list(page, buf, inside, (MENU, page.state.selected), rows);
    let about = text::wrapped(
        about_entry(page),
        below.rest().width,
        page.view.theme.quiet(),
    );
    if about.len() <= usize::from(below.left()) {
        below.lines(buf, about);
    }
}

/// The result that the operator has closed; returns the area below it.
fn draw_last(page: Page, buf: &mut Buffer, area: Rect) -> Rect {
    let view = page.view;
    let Some(last) = page.state.latest(view.ctx) else {
        return area;
    };
    let lines = restart::closing_lines(&view.theme, last, text::width_in(area));
    let panel = Panel::new(format!("Last {}", last.title.to_lowercase()));
    let panel = panel.figure(view.time(last.started_utc)).keys(&[ANSWERS]);
    text::draw_above(view, buf, area, panel, lines)
}

fn menu_rows(page: Page, has_summaries: bool, is_airy: bool) -> Vec<Row> {
    let theme = &page.view.theme;
    let wide = MenuEntry::all().map(|e| format::width(e.title())).max();
    let blank = || is_airy.then(|| (None, Line::default()));
    let mut rows = Vec::new();
    for (index, entry) in MenuEntry::all().enumerate() {
        let heading = match entry {
            MenuEntry::Restart(kind) if kind == ProcedureKind::ALL[0] => Some("Restarts"),
            MenuEntry::Change(verb) if verb == ChangeVerb::ALL[0] => Some("Ring changes"),
            _ => None,
        };
        if let Some(heading) = heading {
            rows.extend(blank());
            rows.push((None, Line::styled(heading, theme.quiet())));
        }
        let title = format!("  {}", format::left(entry.title(), wide.unwrap_or(0)));
        let style = theme.bold_if(index == page.state.selected);
        let mut line = Line::from(Span::styled(title, style));
        if has_summaries {
            let summary = match entry {
                MenuEntry::Restart(ProcedureKind::CleanRestart) => {
                    "all to standby, clear gossip state, start again".to_owned()
                }
                MenuEntry::Restart(ProcedureKind::RollingRestart) => rolling_summary(page.view),
                MenuEntry::Change(verb) => summary(verb, page.view.cluster),
            };
            line.push_span(Span::styled(format!("   {summary}"), theme.quiet()));
        }
        rows.push((Some(index), line));
    }
    rows.extend(blank());
    rows
}

/// The plan finds further obstacles, but costs too much for each frame.
fn rolling_summary(view: &View) -> String {
    match view.ring_members().find(|row| !row.serves()) {
        Some(row) => format!("not now: {} does not serve", row.id),
        None => "one node at a time, quorum kept throughout".to_owned(),
    }
}

/// Keeps the selected row in view. Each row that can be selected is a target of the named list.
fn draw_list(
    page: Page,
    buf: &mut Buffer,
    inside: Inside,
    (name, selected): (&'static str, usize),
    rows: Vec<Row>,
) {
    let (view, area, total) = (page.view, page.padded(inside), rows.len());
    let at = rows.iter().position(|(index, _)| *index == Some(selected));
    let top = (at.unwrap_or(0) + 1).saturating_sub(area.height.into());
    let places = area.rows().zip(inside.full.rows());
    for ((index, line), (place, whole)) in rows.into_iter().skip(top).zip(places) {
        widget::draw_line(buf, place, &widget::fit(line, place.width.into()));
        if let Some(index) = index {
            view.target(whole, Target::Item(name, index));
        }
        if index == Some(selected) {
            widget::select(buf, whole, &view.theme);
        }
    }
    inside.scroll_bar(view, buf, area, top, total);
}

fn about_entry(page: Page) -> &'static str {
    match page.state.entry() {
        MenuEntry::Restart(kind) => about(kind),
        MenuEntry::Change(verb) => verb.about(),
    }
}

/// As many rows for each entry, so that the panels below stay in place.
fn about_lines(page: Page, width: u16) -> Lines {
    let theme = &page.view.theme;
    let mut lines = text::wrapped(about_entry(page), width, theme.plain());
    let longest = text::wrapped(about(ProcedureKind::CleanRestart), width, theme.plain());
    lines.resize(lines.len().max(longest.len()), Line::default());
    if page.view.ctx.read_only {
        let note = "This console is read-only: it can preview procedures, but not start them.";
        lines.extend(text::wrapped(note, width, theme.quiet()));
    }
    lines
}

fn about(kind: ProcedureKind) -> &'static str {
    match kind {
        ProcedureKind::CleanRestart => {
            "Brings all nodes to standby, clears their gossip state, and starts them again from one \
             node. Use it after a split brain or a crash, or if membership views do not converge though all paths are open. \
             Data is kept; the plan says what clients will notice."
        }
        ProcedureKind::RollingRestart => {
            "Restarts one node at a time, each only if every partition keeps quorum without it. Use \
             it for a new binary or a changed config file. Clients that retry once see no errors."
        }
    }
}

pub fn draw_choosing(page: Page, buf: &mut Buffer, choosing: &Choosing) {
    let (view, theme) = (page.view, &page.view.theme);
    let selected = choosing.choices.get(choosing.selected);
    let verb = selected.map_or(choosing.verb, ChangeVerb::of);
    let words: Vec<String> = choosing.choices.iter().map(change::words).collect();
    let wide = words.iter().map(|words| format::width(words)).max();
    let wide = wide.unwrap_or(0).min(usize::from(page.text_width()) / 2);
    let row = |(index, (change, words)): (usize, (&Change, &String))| {
        let gap = " ".repeat(wide.saturating_sub(format::width(words)));
        let style = theme.bold_if(index == choosing.selected);
        let facts = format::printable(&facts(view, change));
        let spans = vec![
            Span::styled(format!("{words}{gap}"), style),
            Span::styled(facts, theme.quiet()),
        ];
        (Some(index), spans.into())
    };
    let mut rows: Vec<Row> = vec![(None, Line::default())];
    rows.extend(choosing.choices.iter().zip(&words).enumerate().map(row));
    let [top, lower] = page.split(cells(rows.len() + 3));
    let panel = Panel::new(verb.title())
        .figure(text::asked_or(page, "choose one; Enter shows the plan"))
        .keys(&[SELECT, Action::Enter.hint("plan"), BACK]);
    let inside = panel.focused(true).scrolls(CHOICES).draw(view, buf, top);
    draw_list(page, buf, inside, (CHOICES, choosing.selected), rows);

    let lines = text::wrapped(verb.about(), text::width_in(lower), theme.plain());
    let below = text::draw_above(view, buf, lower, Panel::new("What it does"), lines);
    nodes::draw(view, buf, below, Panel::new("Nodes"));
}

fn nodes_of(change: &Change) -> Vec<&NodeId> {
    match change {
        Change::Join { nodes } => nodes.iter().collect(),
        Change::Leave { node } | Change::Remove { node } => vec![node],
        Change::Replace { dead, with } => vec![dead, with],
        Change::Rebalance {} | Change::Replicas { .. } | Change::Cancel {} => vec![],
    }
}

/// State, partitions and zone of the nodes in a change.
fn facts(view: &View, change: &Change) -> String {
    let ring = view.cluster.ring.as_ref();
    if let (Change::Replicas { count }, Some(now)) = (change, view.cluster.replication()) {
        return format!(
            "   {} may fail",
            tolerated(now.members.min((*count).into()))
        );
    }
    let mut facts = String::new();
    for id in nodes_of(change) {
        let info = view.cluster.member(id);
        let place = ring.and_then(|r| r.value.nodes.iter().find(|n| &n.id == id));
        let mut words: Vec<String> = Vec::new();
        if let Some(info) = info {
            let mark = view.theme.member(info.status, info.lifecycle);
            let since = state_since(info).map(|t| format::age(format::between(t, view.ctx.utc)));
            let since = since.map_or(String::new(), |age| format!(" for {age}"));
            words.push(format!("{}{since}", mark.word));
        }
        if let Some(place) = place {
            words.push(format!(
                "holds {}",
                format::plural(place.replicas, "partition")
            ));
        }
        if let Some(zone) = info.map(|i| &i.zone).or(place.map(|p| &p.zone)) {
            words.push(format!("zone {zone}"));
        }
        facts = format!("{facts}   {id}: {}", words.join(", "));
    }
    facts
}
