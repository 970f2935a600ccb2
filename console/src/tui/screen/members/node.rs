//! The selected node: the nodes that share its partitions, its main facts and its graphs; opened, all that is known of it.

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};
use ringmaster_ops::doctor;
use ringmaster_shared::member::MemberStatus;

use super::facts;
use crate::tui::{
    action::Action,
    context::rows::MemberRow,
    panel::{
        KeyHint, Panel, events,
        graphs::{self, Chart},
    },
    target::Target,
    theme::Tone,
    view::{Size, View},
    widget::{
        self, Rows, above,
        bar::{Weight, bar},
        beside, cells,
    },
};

/// The panel of the open node, for the wheel.
pub const NAME: &str = "node";
const COPY: KeyHint = Action::Yank.hint("copy the start command");

/// The least columns of a list of facts, and those between two lists.
const LIST_MIN: u16 = 26;
const GAP: u16 = 3;
/// Rows that the partners leave for the facts below them.
const FACTS_MIN: u16 = 7;
/// The most columns of the open node's facts.
const FACTS_MAX: u16 = 80;
/// The least size of a graph's panel.
const GRAPH_MIN: (u16, u16) = (28, 6);

/// The command that starts a node that is down.
pub fn start_command(view: &View, row: &MemberRow) -> Option<String> {
    matches!(row.status?, MemberStatus::Dead | MemberStatus::Stopped).then(|| {
        doctor::start_command(view.cluster, &view.ctx.link, view.now_ms, view.utc, &row.id)
    })?
}

fn panel<'a>(view: &View, row: &MemberRow) -> Panel<'a> {
    let (theme, mark) = (&view.theme, view.mark(row));
    let mut figure = Line::from(view.state(row, usize::MAX).to_vec());
    if let Some(since) = row.state_since().filter(|_| mark.tone != Tone::Good) {
        let text = format!("{} {} since {}", mark.glyph, mark.word, view.time(since));
        figure = Span::styled(text, theme.strong(mark.tone)).into();
    }
    let mut title = Line::from(row.id.to_string());
    if row.is_current {
        title.push_span(Span::styled(" (connected)", theme.quiet()));
    }
    Panel::new(title).figure(figure)
}

/// `names_matrix`: the matrix is not on the screen, so this panel has its key.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, row: &MemberRow, names_matrix: bool) {
    let mut keys: Vec<KeyHint> = start_command(view, row).map(|_| COPY).into_iter().collect();
    keys.push(Action::Enter.hint("details"));
    keys.extend(names_matrix.then_some(Action::Matrix.hint("member views")));
    let lists = panel(view, row).keys(&keys).draw(view, buf, area).text;
    let mut rows = Rows::new(lists);
    if lists.width >= 2 * LIST_MIN + GAP {
        let [left, right] = beside(rows.rest(), (lists.width - GAP) * 9 / 20);
        draw_partners(view, buf, left, row);
        facts::draw_main(view, buf, beside(right, GAP)[1], row);
    } else {
        let [room, _] = above(rows.rest(), rows.left().saturating_sub(FACTS_MIN));
        let taken = draw_partners(view, buf, room, row);
        rows.skip(taken + u16::from(taken > 0));
        facts::draw_main(view, buf, rows.rest(), row);
    }
}

/// The nodes that have the other replicas of its partitions. Returns the rows that it took.
fn draw_partners(view: &View, buf: &mut Buffer, area: Rect, row: &MemberRow) -> u16 {
    let (theme, ring, mut rows) = (&view.theme, &view.ring, Rows::new(area));
    let Some(index) = ring.index_of(&row.id) else {
        rows.line(buf, &Line::styled("not in the ring", theme.quiet()));
        return area.height - rows.left();
    };
    let own = ring.members[index].partitions;
    let mut partners: Vec<_> = ring.members.iter().zip(ring.shared_with(index)).collect();
    partners.retain(|(_, count)| *count > 0);
    let room = usize::from(area.height.saturating_sub(1));
    let mut listed = partners.len();
    if listed > room {
        partners.sort_by_key(|(member, count)| (member.is_up, std::cmp::Reverse(*count)));
        listed = room.saturating_sub(1);
    }
    let tail = if listed > 0 { ", shared with" } else { "" };
    let noun = if own == 1 { "partition" } else { "partitions" };
    let head = vec![
        Span::styled(own.to_string(), theme.bold()),
        Span::styled(format!(" {noun}{tail}"), theme.quiet()),
    ];
    let width = usize::from(area.width);
    rows.fitted(buf, head.into());
    let name_width = view.name_width(partners.iter().map(|(m, _)| &m.id), width / 2);
    for (member, count) in &partners[..listed] {
        let name = view.name_column(&member.id, name_width, 2);
        let share = *count as f64 / own as f64;
        let cells = width.saturating_sub(name_width + 6);
        let bar = bar(share, cells, Weight::Thin, name.style, theme);
        let line = [name].into_iter().chain(bar).collect();
        let place = rows.take(1);
        widget::draw_ends(buf, place, line, &Line::from(count.to_string()));
        view.target(place, Target::Node(member.id.clone()));
    }
    if (1..partners.len()).contains(&listed) {
        let more = format!("and {} more nodes", partners.len() - listed);
        rows.line(buf, &Line::styled(more, theme.quiet()));
    }
    area.height - rows.left()
}

/// As many graphs as fit, the most telling first.
pub fn draw_graphs(view: &View, buf: &mut Buffer, area: Rect, row: &MemberRow) {
    use Chart::{Cpu, Hints, Latency, Memory, Requests, Sync};
    let charts = if row.load.is_none() || view.cluster.hints_for(&row.id) > 0 {
        [Requests, Hints, Latency, Cpu, Memory, Sync]
    } else {
        [Requests, Latency, Cpu, Memory, Sync, Hints]
    };
    let columns = (area.width / (GRAPH_MIN.0 + 8))
        .clamp(2, 3)
        .min(area.width / GRAPH_MIN.0)
        .max(1);
    let rows = (area.height / GRAPH_MIN.1).clamp(1, cells(charts.len()) / columns);
    let equal = |count: u16| vec![Constraint::Fill(1); count.into()];
    let lines = Layout::vertical(equal(rows)).split(area);
    let places = lines
        .iter()
        .flat_map(|line| Layout::horizontal(equal(columns)).split(*line).to_vec());
    for (place, chart) in places.zip(charts) {
        graphs::draw(view, buf, place, chart, Some(&row.id));
    }
}

/// The node on the whole screen; what does not fit is on further pages. Returns their number.
pub fn draw_open(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    row: &MemberRow,
    page: usize,
    keys: &[KeyHint],
) -> usize {
    let is_compact = Size::of(area) == Size::Compact;
    let width = if is_compact {
        area.width
    } else {
        (area.width / 2)
            .min(area.width - 2 * GRAPH_MIN.0)
            .min(FACTS_MAX)
    };
    let [left, right] = beside(area, width);
    let command = start_command(view, row);
    let text_width = usize::from(left.width.saturating_sub(4));
    let lines = facts::all(view, row, text_width, command.as_deref());
    let per_page = usize::from(area.height.saturating_sub(2)).max(1);
    let of_facts = lines.len().div_ceil(per_page);
    // on a small screen, the graphs and the events have a page each
    let pages = of_facts + 2 * usize::from(is_compact);
    let page = match page.min(pages - 1) {
        early if early < of_facts && is_compact && view.ctx.moment.is_some() => of_facts,
        page => page,
    };
    let next = match (page + 1) % pages {
        0 => "first page",
        next if next < of_facts => "more",
        next if next == of_facts => "graphs",
        _ => "events",
    };
    let turn = (pages > 1).then_some(Action::NextPanel.hint(next));
    let keys: Vec<KeyHint> = turn.into_iter().chain(keys.iter().copied()).collect();
    let own = panel(view, row).focused(true).keys(&keys).scrolls(NAME);
    if page >= of_facts {
        let [head, rest] = above(area, 2);
        own.draw(view, buf, head);
        if page == of_facts {
            draw_graphs(view, buf, rest, row);
        } else {
            events::draw_of_node(view, buf, rest, &row.id);
        }
        return pages;
    }
    let inside = own.draw(view, buf, left).text;
    Rows::new(inside).lines(buf, lines.into_iter().skip(page * per_page));
    let [load, latest] = above(right, (right.height * 2 / 9 * 3).max(3 * GRAPH_MIN.1));
    draw_graphs(view, buf, load, row);
    events::draw_of_node(view, buf, latest, &row.id);
    pages
}
