//! The table of nodes that Overview and Members share.

use std::time::Duration;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{cluster::Metric, format};
use ringmaster_shared::member::MemberStatus;

use super::{KeyHint, Panel, graphs, node_grid};
use crate::tui::{
    action::{Action, NodeAction, ScreenId},
    context::{
        Context,
        rows::{MemberColumn, MemberRow, members},
    },
    target::Target,
    theme::Tone,
    view::{NAMED_NODES_MAX, View, standing::Level},
    widget::{
        self, Rows, cells, spark,
        table::{Cell, Column, INDENT, Sort, Table},
    },
};

/// The name of the panel, for the wheel.
pub const NAME: &str = "nodes";

pub const KEYS: &[KeyHint] = &[
    Action::Enter.hint("open"),
    Action::Open(ScreenId::Log).hint("log"),
    Action::Search.hint("filter"),
    Action::Sort.hint("sort"),
    Action::OnNode(NodeAction::Restart).hint("restart"),
    Action::OnNode(NodeAction::Drain).hint("drain"),
];

/// It does not follow the texts, so an incident moves no column.
const STATE_WIDTH: usize = 12;
/// A name may take a third of the width, and at least this.
const NAME_MIN: usize = 10;
const SPARK_WIDTH: usize = 9;
/// Seconds for each step of a sparkline.
const SPARK_STEP_S: u64 = 5;
/// Panels from this width have the unit in the head of the latency.
const UNIT_WIDTH: u16 = 42;

/// The sparkline is `None`. Narrow tables drop the last ones.
type Order = [Option<MemberColumn>; 19];

#[rustfmt::skip]
const FOR_OVERVIEW: Order = {
    use MemberColumn::{Address, Cpu, Data, DiskFree, Health, Hints, Keys, Memory, Node, Owns, P99, Requests, SeenBy, State, Sync, Up, Version, Zone};
    [
        Some(Node), Some(State), Some(Requests), Some(P99), Some(Keys), None, Some(Zone), Some(Hints), Some(Cpu),
        Some(Memory), Some(DiskFree), Some(Up), Some(Version), Some(Address), Some(Data), Some(SeenBy), Some(Sync),
        Some(Owns), Some(Health),
    ]
};

#[rustfmt::skip]
const FOR_MEMBERS: Order = {
    use MemberColumn::{Address, Cpu, Data, DiskFree, Health, Hints, Keys, Memory, Node, Owns, P99, Requests, SeenBy, State, Sync, Up, Version, Zone};
    [
        Some(Node), Some(State), Some(SeenBy), Some(Requests), Some(Hints), Some(Keys), Some(P99), Some(Up), Some(Zone),
        Some(Address), Some(DiskFree), Some(Version), Some(Data), Some(Cpu), Some(Memory), None, Some(Health),
        Some(Sync), Some(Owns),
    ]
};

/// From left to right: the sparkline stands before the requests.
fn shown() -> impl Iterator<Item = Option<MemberColumn>> {
    let with_spark = |column| {
        (column == MemberColumn::Requests)
            .then_some(None)
            .into_iter()
            .chain([Some(column)])
    };
    MemberColumn::ALL.into_iter().flat_map(with_spark)
}

fn column(view: &View, which: Option<MemberColumn>, width: u16) -> Column {
    let order = if view.ctx.screen == ScreenId::Members {
        FOR_MEMBERS
    } else {
        FOR_OVERVIEW
    };
    let rank = order
        .iter()
        .position(|other| *other == which)
        .map_or(u8::MAX, |at| (at as u8).saturating_sub(1));
    let Some(which) = which else {
        return Column::right("", SPARK_WIDTH, rank);
    };
    match which {
        MemberColumn::Node => Column::left("NODE", 6, 0),
        MemberColumn::State => Column::left("STATE", STATE_WIDTH, 0),
        MemberColumn::Zone if view.ring.zones.len() < 2 => Column::left("ZONE", 4, u8::MAX),
        MemberColumn::Zone => Column::left("ZONE", 4, rank).at_most(12),
        MemberColumn::Address => Column::left("ADDRESS", 7, rank).at_most(32),
        MemberColumn::Keys => Column::right("KEYS", 6, rank),
        MemberColumn::Requests => Column::right("REQ/s", 5, rank),
        MemberColumn::P99 if width < UNIT_WIDTH => Column::right("p99", 4, rank),
        MemberColumn::P99 => Column::right("p99 ms", 6, rank),
        MemberColumn::Hints => Column::right("HINTS", 6, rank),
        MemberColumn::Cpu => Column::right("CPU", 4, rank),
        MemberColumn::Memory => Column::right("MEMORY", 6, rank),
        MemberColumn::Data => Column::right("DATA", 6, rank),
        MemberColumn::DiskFree => Column::right("DISK FREE", 9, rank),
        MemberColumn::Sync => Column::right("SYNC ms", 7, rank),
        MemberColumn::Owns => Column::right("OWNS", 6, rank),
        MemberColumn::Version => Column::left("VERSION", 7, rank).at_most(16),
        MemberColumn::Up => Column::right("UP", 3, rank),
        MemberColumn::Health => Column::right("LAG", 3, rank),
        MemberColumn::SeenBy => Column::right("SEEN BY", 8, rank),
    }
}

/// Selects the node or sorts by the column under a click.
pub fn point(ctx: &mut Context, target: &Target) {
    match target {
        Target::Node(id) => ctx.select_node(id),
        Target::Column(index) => {
            if let Some(column) = shown().nth(*index).flatten() {
                ctx.table.descending = column == ctx.table.sort && !ctx.table.descending;
                ctx.table.sort = column;
            }
        }
        _ => {}
    }
}

/// `4 of 5 serve`. Without a quorum, a node that is up serves no client.
pub fn serving(view: &View) -> String {
    let listed = || {
        view.members
            .iter()
            .filter(|row| row.status.is_some() || row.owns_percent.is_some())
    };
    // gossip may still hear a member that neither this console nor any request reaches
    let is_unreached = |row: &MemberRow| {
        view.cluster.error_of(&row.id).is_some()
            && view.ring.members.iter().any(|m| m.id == row.id && !m.is_up)
    };
    let serving = listed()
        .filter(|row| row.serves() && !view.cut_off().contains(&row.id) && !is_unreached(row));
    let up = listed().filter(|row| row.status == Some(MemberStatus::Alive));
    let (count, state) = match view.standing.level {
        Level::Unavailable => (up.count(), "up"),
        level if level.is_outdated() => (up.count(), "were up"),
        _ => (serving.count(), "serve"),
    };
    format!("{count} of {} {state}", listed().count())
}

pub struct MemberTable {
    rows: Vec<MemberRow>,
    selected: Option<usize>,
    /// On Overview, a large cluster has a glyph for each node.
    is_grid: bool,
}

impl MemberTable {
    pub fn new(view: &View) -> Self {
        let state = &view.ctx.table;
        let rows = members(view.members.clone(), state);
        let is_plain = state.filter.is_empty() && state.sort == MemberColumn::Node;
        let is_grid =
            view.ctx.screen == ScreenId::Overview && is_plain && rows.len() > NAMED_NODES_MAX;
        Self {
            selected: state.cursor(&rows),
            rows,
            is_grid,
        }
    }

    /// Rows of a panel of this width that shows all nodes.
    pub fn height(&self, view: &View, width: u16) -> u16 {
        if self.is_grid {
            return node_grid::height(view, width, self.selected().map(|row| &row.id));
        }
        Self::height_for(self.rows.len())
    }

    /// Rows of a panel with a row for each of so many nodes.
    pub fn height_for(nodes: usize) -> u16 {
        cells(nodes.max(1)).saturating_add(3)
    }

    pub fn selected(&self) -> Option<&MemberRow> {
        self.rows.get(self.selected?)
    }

    pub fn draw(&self, view: &View, buf: &mut Buffer, area: Rect, title: &str, keys: &[KeyHint]) {
        let state = &view.ctx.table;
        let figure = match state.filter.as_str() {
            "" if view.ctx.screen == ScreenId::Members => match view.viewer() {
                Some(viewer) => {
                    let viewer = view.name_in(viewer, 2 * NAME_MIN).content;
                    format!("{} · as {viewer} sees them", serving(view))
                }
                None => serving(view),
            },
            "" => serving(view),
            filter => format!(
                "/{}  {} shown",
                widget::excerpt(filter, 12),
                self.rows.len()
            ),
        };
        let panel = Panel::new(title).focused(true).keys(keys);
        let inside = panel.figure(figure).scrolls(NAME).draw(view, buf, area);
        if self.is_grid {
            return node_grid::draw(view, buf, inside.text, self.selected().map(|row| &row.id));
        }
        let columns: Vec<Column> = shown()
            .map(|which| column(view, which, area.width))
            .collect();
        let name_max = usize::from(inside.full.width / 3).max(NAME_MIN);
        let sparks = sparks(view, &self.rows);
        let row = |(row, spark): (&MemberRow, Cell)| {
            shown()
                .map(|which| {
                    which.map_or_else(|| spark.clone(), |which| cell(view, row, which, name_max))
                })
                .collect()
        };
        let is_default = state.sort == MemberColumn::Node && !state.descending;
        let sorted = shown()
            .position(|which| which == Some(state.sort))
            .filter(|_| !is_default);
        let table = Table {
            columns: &columns,
            rows: self.rows.iter().zip(sparks).map(row).collect(),
            selected: self.selected,
            sort: sorted.map(|column| Sort {
                column,
                descending: state.descending,
            }),
            states: self.rows.iter().map(MemberRow::state_word).collect(),
        };
        let places = table.render(buf, inside.full, INDENT, &view.theme);
        for (column, place) in places.heads {
            view.target(place, Target::Column(column));
        }
        for (index, place) in places.rows {
            view.target(place, Target::Node(self.rows[index].id.clone()));
        }
        if self.rows.is_empty() {
            let [_, below] = widget::above(inside.text, 1);
            Rows::new(below).text(buf, " No node matches; Esc clears.", view.theme.quiet());
        }
    }
}

/// The requests of each node, all on one scale.
fn sparks(view: &View, rows: &[MemberRow]) -> Vec<Cell> {
    let theme = &view.theme;
    // whole steps, so that a sparkline changes only when a step is complete
    let end = graphs::now_s(view) / SPARK_STEP_S * SPARK_STEP_S;
    let from = end.saturating_sub(SPARK_STEP_S * SPARK_WIDTH as u64);
    let (cluster, to) = (view.cluster, end.saturating_sub(1));
    let series =
        |row: &MemberRow| cluster.series(Some(&row.id), Metric::Requests, from, to, SPARK_WIDTH);
    let all: Vec<Vec<Option<f64>>> = rows.iter().map(series).collect();
    let top = all
        .iter()
        .flatten()
        .flatten()
        .copied()
        .fold(graphs::REQUESTS_LEAST, f64::max);
    let cell = |(row, samples): (&MemberRow, &Vec<Option<f64>>)| {
        let style = if row.load.is_some() {
            theme.node_muted(view.color(&row.id))
        } else {
            theme.faint()
        };
        Cell::styled(spark::line(samples, top, theme), style)
    };
    rows.iter().zip(&all).map(cell).collect()
}

fn cell(view: &View, row: &MemberRow, column: MemberColumn, name_max: usize) -> Cell {
    let theme = &view.theme;
    let quiet = |text: &str| Cell::styled(format::printable(text), theme.quiet());
    let number = |text: Option<String>| text.map_or_else(|| quiet(theme.glyphs.dash), Cell::from);
    // of a silent node, the last known value
    let last = |text: Option<String>| match text {
        Some(text) if row.load.is_none() => quiet(&text),
        text => number(text),
    };
    let unusual = |count: Option<u32>, usual: &str| match count {
        Some(0) => quiet(usual),
        Some(count) => Cell::styled(format::count(count.into()), theme.style(Tone::Warn)),
        None => number(None),
    };
    let figures = row.current();
    match column {
        MemberColumn::Node => view.name_in(&row.id, name_max).into(),
        MemberColumn::State => view.state(row, STATE_WIDTH).into_iter().collect(),
        MemberColumn::Zone => Cell::from(format::printable(&row.zone)),
        MemberColumn::Address => quiet(&row.address),
        MemberColumn::Keys => last(row.last_load.map(|l| format::count(l.keys))),
        MemberColumn::Requests => {
            let measured =
                || graphs::latest(view, Some(&row.id), Metric::Requests).map(format::whole);
            number(
                row.requests()
                    .map(|gossiped| format::count(measured().unwrap_or(gossiped))),
            )
        }
        MemberColumn::P99 => number(
            row.load
                .map(|l| l.p99_us)
                .filter(|us| *us > 0)
                .map(format::ms_from_us),
        ),
        MemberColumn::Hints => unusual(row.load.map(|l| l.hints), "0"),
        MemberColumn::Cpu => number(
            figures
                .and_then(|f| f.cpu_share)
                .map(|share| format!("{:.0}%", share * 100.0)),
        ),
        MemberColumn::Memory => number(figures.and_then(|f| f.memory_bytes).map(format::bytes)),
        MemberColumn::Data => last(row.last_load.map(|l| format::bytes(l.bytes_on_disk))),
        MemberColumn::DiskFree => last(row.figures.disk_free_bytes.map(format::bytes)),
        MemberColumn::Sync => number(figures.and_then(|f| f.sync_us).map(format::ms_from_us)),
        MemberColumn::Owns => number(row.owns_percent.map(format::percent)),
        MemberColumn::Version => quiet(&row.version),
        MemberColumn::Up => row.uptime_s.map_or_else(
            || number(None),
            |s| quiet(&format::age_short(Duration::from_secs(s))),
        ),
        MemberColumn::Health => unusual(row.health, "ok"),
        MemberColumn::SeenBy => seen(view, row),
    }
}

fn seen(view: &View, row: &MemberRow) -> Cell {
    let theme = &view.theme;
    let warning = |text: String| Cell::styled(text, theme.style(Tone::Warn));
    match row.seen_alive_by {
        None => Cell::styled(theme.glyphs.dash, theme.quiet()),
        Some(_) if row.own_udp_blocked_since.is_some() => warning("no UDP".to_owned()),
        Some(_) if row.udp_blocked => warning("TCP only".to_owned()),
        Some(_) if row.disagrees => warning("differs".to_owned()),
        Some((0, all @ 1..)) => Cell::styled(format!("0 of {all}"), theme.style(Tone::Bad)),
        Some((seen, all)) if seen < all => warning(format!("{seen} of {all}")),
        Some((seen, all)) => Cell::styled(format!("{seen} of {all}"), theme.quiet()),
    }
}
