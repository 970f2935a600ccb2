//! The members, the details of one member, and the membership views.

mod matrix;
mod views;

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{HISTORY_SAMPLES, NodeRecord},
    format,
    order::NodeOrder,
};
use ringmaster_shared::{
    api::{health::GossipHealth, ring::Change},
    id::NodeId,
    member::{Lifecycle, Load, MemberStatus},
};

use super::interface::{
    Action, BACK, COMMAND, Char, Code, Command, Context, Footer, KeyCode, Keys, MOVE, SELECT,
    Screen, ScreenId, View, on,
};
use crate::tui::{
    action::NodeAction,
    context::{
        PromptKind,
        rows::{self, MemberRow},
    },
    panel::{Panel, events, member_table::MemberTable},
    scroll::Scroll,
    theme::{Theme, Tone},
    widget::{self, Rows, spark},
};

/// Rows that the details of a node with problems take.
const DETAILS_HEIGHT: u16 = 16;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Members", screens: &[ScreenId::Overview, ScreenId::Members], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open the node")),
    on(&[Char('/')], Action::Search, ("/", "filter")),
    on(&[Code(KeyCode::Left)], Action::Sideways(-1), ("←", "sort column to the left")),
    on(&[Code(KeyCode::Right)], Action::Sideways(1), ("→", "sort column to the right")),
    on(&[Char('s')], Action::Sort, ("s", "sort; again: reverse")),
    on(&[Char('S')], Action::Reverse, ("S", "reverse the order")),
    on(&[Char('w')], Action::Matrix, ("w", "membership views, full screen")),
    on(&[Char('R')], Action::OnNode(NodeAction::Restart), ("R", "restart the node; asks first")),
    on(&[Char('D')], Action::OnNode(NodeAction::Drain), ("D", "drain or resume the node; asks first")),
    on(&[Char('X')], Action::OnNode(NodeAction::TakeOut), ("X", "plan to take the node out of the ring")),
]};

pub const TABLE: Footer = &[
    SELECT,
    (Action::Enter, "Enter", "node"),
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::Search, "/", "filter"),
    (Action::Sort, "s", "sort"),
    (Action::Matrix, "w", "views"),
    COMMAND,
];
pub const NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::Restart), "R", "restart"),
    (Action::OnNode(NodeAction::Drain), "D", "drain"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
pub const DRAINED_NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::Drain), "D", "resume"),
    (Action::OnNode(NodeAction::Restart), "R", "restart"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
pub const DOWN_NODE: Footer = &[
    SELECT,
    (Action::Open(ScreenId::Log), "l", "log"),
    (Action::OnNode(NodeAction::TakeOut), "X", "take out"),
    BACK,
];
pub const MATRIX: Footer = &[MOVE, (Action::Matrix, "w", "table"), BACK];

#[derive(Debug, Clone, Default)]
pub struct Members {
    /// The node whose details are open.
    pub open: Option<NodeId>,
    /// Whether the matrix of membership views is full screen.
    pub matrix: bool,
    /// Scroll positions of the matrix.
    rows: Scroll,
    columns: Scroll,
}

impl Screen for Members {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) if self.matrix => self.rows.by(by),
            Action::Edge(by) if self.matrix => self.rows.edge(by),
            Action::Sideways(by) if self.matrix => self.columns.by(by),
            // Open details follow the selection.
            Action::Step(by) if self.open.is_some() => {
                select(ctx, by);
                self.open.clone_from(&ctx.table.selected);
            }
            Action::Enter => {
                select(ctx, 0);
                self.open.clone_from(&ctx.table.selected);
                self.matrix = false;
                ctx.open(ScreenId::Members);
            }
            // From Overview the key always opens the matrix.
            Action::Matrix => self.matrix = ctx.open(ScreenId::Members) || !self.matrix,
            _ => return act_on_table(ctx, action),
        }
        None
    }

    fn hints(&self, ctx: &Context) -> Footer {
        let row = ctx.node_at_cursor();
        match row.and_then(|row| ctx.shown().member(&row.id)) {
            _ if self.matrix => MATRIX,
            _ if self.open.is_none() => TABLE,
            Some(member) if !member.status.is_reachable() => DOWN_NODE,
            Some(member) if member.lifecycle == Lifecycle::Draining => DRAINED_NODE,
            _ => NODE,
        }
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        if self.matrix {
            return matrix::draw(view, self, buf, area, true);
        }
        let theme = &view.theme;
        let mut rows = Rows::new(area);
        let fresh = view.fresh(view.cluster.members.as_ref());
        let members = view.cluster.members.as_ref().map(|m| &m.value);
        let title = members.map_or("Members".to_owned(), |m| {
            format!(
                "{}, {} alive (view of {})",
                format::plural(m.total_members, "member"),
                m.alive_members,
                m.current_node
            )
        });
        widget::heading(buf, rows.take(1), title, fresh, theme);
        let table = MemberTable::new(view);
        let room = (rows.left() / 2).max(3);
        let place = rows.take(table.height(view, area.width).min(room));
        table.draw(view, buf, place, Panel::new("Nodes"));
        match table.selected().and_then(|row| why(view, row)) {
            Some(line) => rows.line(buf, &line),
            None => rows.skip(1),
        }
        let (is_roomy, has_graphs) = (area.width >= 100, false);
        let rest = rows.rest();
        if self.open.is_some() && !is_roomy {
            draw_detail(view, buf, rest, table.selected(), has_graphs);
        } else if rest.width >= 100 {
            // leaves the rest of the width to the matrix
            let left = (rest.width / 2).min(100);
            let columns = [Constraint::Length(left), Constraint::Fill(1)];
            let [detail, right] = Layout::horizontal(columns).areas(rest);
            draw_detail(view, buf, detail, table.selected(), has_graphs);
            matrix::draw(view, self, buf, right, false);
        } else {
            matrix::draw(view, self, buf, rest, false);
        }
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        std::mem::take(&mut self.matrix)
            || self.open.take().is_some()
            || !std::mem::take(&mut ctx.table.filter).is_empty()
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        ctx.node_at_cursor().map(|row| row.id.to_string())
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

/// Handles the keys of the member table, which Overview has too.
pub(super) fn act_on_table(ctx: &mut Context, action: Action) -> Option<Command> {
    let table = &mut ctx.table;
    match action {
        Action::Step(by) | Action::Edge(by) => select(ctx, by),
        Action::Sideways(by) => table.sort = table.sort.moved(by),
        Action::Sort | Action::Reverse => table.descending = !table.descending,
        Action::Search => ctx.ask(PromptKind::Filter, &ctx.table.filter.clone()),
        Action::OnNode(wanted) => return order_selected(ctx, wanted),
        _ => {}
    }
    None
}

/// Moves the selection by rows.
fn select(ctx: &mut Context, by: isize) {
    let rows = rows::members(rows::all_members(ctx.shown()), &ctx.table);
    let Some(here) = ctx.table.cursor(&rows) else {
        return;
    };
    let there = here.saturating_add_signed(by).min(rows.len() - 1);
    ctx.table.selected = Some(rows[there].id.clone());
}

/// The order or the ring change for the selected node.
fn order_selected(ctx: &mut Context, wanted: NodeAction) -> Option<Command> {
    select(ctx, 0);
    let row = ctx.node_at_cursor()?;
    let is_drained = row.lifecycle == Some(Lifecycle::Draining);
    let is_down = matches!(row.status, Some(MemberStatus::Dead | MemberStatus::Stopped));
    let node = row.id;
    let order = match wanted {
        NodeAction::Restart => NodeOrder::Restart,
        NodeAction::Drain if is_drained => NodeOrder::Resume { reason: None },
        NodeAction::Drain => NodeOrder::Drain { reason: None },
        NodeAction::TakeOut if is_down => return Some(Command::TakeOutDead(node)),
        NodeAction::TakeOut => return Some(Command::Change(Change::Leave { node })),
    };
    Some(Command::Order(order, vec![node]))
}

/// Why the selected member is not healthy.
fn why(view: &View, row: &MemberRow) -> Option<Line<'static>> {
    let members = view.cluster.members.as_ref()?;
    let info = members.value.cluster_members.get(&row.id)?;
    let current = &members.value.current_node;
    let (reason, tone) = match (&info.reason, row.own_udp_blocked_since) {
        (Some(reason), _) if info.status == MemberStatus::Dead => (reason.clone(), Tone::Bad),
        (Some(reason), _) => (reason.clone(), Tone::Warn),
        (None, Some(_)) => {
            let text = "no UDP replies from any node; open its UDP port in both directions";
            (text.to_owned(), Tone::Warn)
        }
        (None, None) if row.udp_blocked => {
            let text = format!("answers {current} over TCP only; is UDP blocked between them?");
            (text, Tone::Warn)
        }
        (None, None) => return None,
    };
    let mark = view.mark(row);
    let glyph = Span::styled(format!(" {} ", mark.glyph), view.theme.style(tone));
    let text = format!("{}: {}", row.id, format::printable(&reason));
    Some(Line::from(vec![glyph, Span::raw(text)]))
}

fn draw_detail(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    row: Option<&MemberRow>,
    has_graphs: bool,
) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    let Some(row) = row else {
        rows.line(buf, &Line::styled(" No node is selected.", theme.quiet()));
        return;
    };
    let node = view.cluster.nodes.get(&row.id);
    let known = node.and_then(|n| n.status.as_ref());
    let fresh = view.fresh(known);
    let current = if row.is_current { " (connected)" } else { "" };
    widget::heading(
        buf,
        rows.take(1),
        format!("{}{current}", row.id),
        fresh,
        theme,
    );
    let body = rows.rest();
    let info = view.cluster.members.as_ref();
    let info = info.and_then(|m| m.value.cluster_members.get(&row.id));
    let mut pairs: Vec<(&str, String)> = Vec::new();
    let state = view.mark(row);
    let since = row.state_since().map(|t| {
        let ago = format::age(format::between(t, view.ctx.utc));
        format!(", for {ago}")
    });
    pairs.push((
        "state",
        format!(
            "{} {}{}",
            state.glyph,
            state.word,
            since.unwrap_or_default()
        ),
    ));
    if let Some(reason) = info.and_then(|i| i.reason.as_ref()) {
        pairs.push(("why", format::printable(reason)));
    }
    if let Some(since) = row.own_udp_blocked_since {
        let ago = format::age(format::between(since, view.ctx.utc));
        let text = format!("{} blocked on this node for {ago}", theme.glyphs.warn);
        pairs.push(("UDP", text));
    } else if let Some(m) = view.cluster.members.as_ref()
        && row.udp_blocked
    {
        let current = &m.value.current_node;
        let text = format!("{} {current} reaches it over TCP only", theme.glyphs.warn);
        pairs.push(("UDP", text));
    }
    let answers = node.is_some_and(|n| n.error.is_none());
    if let Some(gossip) = known.and_then(|k| k.value.gossip.as_ref())
        && answers
    {
        pairs.extend(health(gossip, usize::from(area.width), theme));
    }
    pairs.push(("address", format!("{}   zone {}", row.address, row.zone)));
    if let Some(node) = node {
        let width = usize::from(area.width);
        pairs.extend(last_minute(node, has_graphs, width, theme));
    }
    if let Some(info) = info {
        // the feed reports changes, not heartbeats, so the time is outdated for an alive member
        if info.status != MemberStatus::Alive {
            let heard = format::age(format::between(info.last_seen, view.ctx.utc));
            pairs.push(("last heard", format!("{heard} ago")));
        }
        pairs.push((
            "generation",
            format!("{}, incarnation {}", info.generation, info.incarnation),
        ));
        pairs.push((
            "ring",
            format!("epoch {}, digest {}", info.ring_epoch, info.ring_digest),
        ));
    }
    if let Some(error) = node.and_then(|n| n.error.as_ref()) {
        let ago = view.ctx.now_ms.saturating_sub(error.since_ms);
        let ago = format::age(std::time::Duration::from_millis(ago));
        let message = format::printable(&error.message);
        pairs.push(("REST", format!("{} {message}, for {ago}", theme.glyphs.bad)));
    }
    if let Some(status) = known.map(|k| &k.value) {
        let s = &status.storage;
        pairs.push((
            "own view",
            format!(
                "{} of {} alive, digest {}",
                status.replication.alive_nodes,
                status.replication.total_nodes,
                status.cluster.membership_digest
            ),
        ));
        if let Some(waiting) = &status.node.waiting_for {
            pairs.push(("waits for", format::printable(waiting)));
        }
        pairs.push((
            "storage",
            format!(
                "{}, {}, {}{}",
                format::plural(s.key_count as usize, "key"),
                format::plural(s.tombstones as usize, "tombstone"),
                format::bytes(s.bytes_on_disk),
                s.disk_free_bytes
                    .map_or(String::new(), |b| format!(", {} free", format::bytes(b)))
            ),
        ));
        if s.read_only {
            let why = s
                .read_only_reason
                .as_deref()
                .unwrap_or("the disk is nearly full");
            let why = format!("{} {}", theme.glyphs.warn, format::printable(why));
            let room = usize::from(area.width).saturating_sub(14);
            let lines = format::wrap(&why, room, 2, 3).into_iter();
            let labels = std::iter::once("read-only").chain(std::iter::repeat(""));
            pairs.extend(labels.zip(lines));
        }
        let pending: Vec<String> = s
            .hints_owed
            .iter()
            .filter(|(_, n)| **n > 0)
            .map(|(to, n)| format!("{} for {to}", format::count(*n)))
            .collect();
        let pending = if pending.is_empty() {
            "none pending".to_owned()
        } else {
            format!("pending: {}", pending.join(", "))
        };
        pairs.push(("hints", pending));
        let dirty = s.dirty_partitions.iter().filter(|(_, n)| **n > 0);
        let dirty: Vec<String> = dirty
            .map(|(with, n)| format!("{} with {with}", format::plural(*n as usize, "partition")))
            .collect();
        if !dirty.is_empty() {
            pairs.push(("to repair", dirty.join(", ")));
        }
        if !s.tombstones_wait_for.is_empty() {
            let nodes = ringmaster_ops::change::list(&s.tombstones_wait_for);
            pairs.push(("tombstones", format!("GC waits for {nodes}")));
        }
        pairs.push((
            "process",
            format!(
                "pid {}, version {} ({})",
                status.node.pid, status.node.version, status.node.commit
            ),
        ));
    }
    for (label, value) in pairs {
        let label = Span::styled(format!(" {}", format::left(label, 11)), theme.quiet());
        rows.line(
            buf,
            &Line::from(vec![label, Span::raw(value)]).into_clipped(area.width),
        );
    }
    events::draw_of_node(view, buf, rows.rest(), &row.id);
    if fresh.stale {
        widget::dim(buf, body);
    }
}

/// Load and latency of the last minute, each with its latest value: as clients, the other nodes and this
/// console see it. With `has_graphs`, only what has no graph.
fn last_minute(
    node: &NodeRecord,
    has_graphs: bool,
    width: usize,
    theme: &Theme,
) -> Vec<(&'static str, String)> {
    let loads = |read: fn(&Load) -> u64| node.last_minute.series(read);
    let peers: Vec<Option<u64>> = node.peer_us.iter().copied().collect();
    let rtts: Vec<Option<u64>> = node.rtts.iter().copied().collect();
    let syncs: Vec<Option<u64>> = node.sync_us.iter().copied().collect();
    let rates = loads(|l| u64::from(l.puts_per_s) + u64::from(l.gets_per_s));
    // without requests there is no latency
    let latencies = loads(|l| l.p99_us.into()).into_iter();
    let latencies: Vec<Option<u64>> = latencies.map(|v| v.filter(|us| *us > 0)).collect();
    // label, samples, unit, and whether there is a graph of it
    let all = [
        ("requests/s", rates, 1.0, true),
        ("p99 ms", latencies, 1_000.0, true),
        ("peers ms", peers, 1_000.0, false),
        ("sync ms", syncs, 1_000.0, true),
        ("RTT ms", rtts, 1.0, false),
    ];
    let room = width.saturating_sub(24).min(HISTORY_SAMPLES);
    let line = |(label, values, unit, has_graph): (&'static str, Vec<Option<u64>>, f64, bool)| {
        if has_graphs && has_graph {
            return None;
        }
        let values: Vec<f64> = values
            .iter()
            .map(|v| v.map_or(f64::NAN, |v| v as f64 / unit))
            .collect();
        let last = values.last().copied().filter(|v| v.is_finite())?;
        let number = if unit > 1.0 {
            format!("{last:.1}")
        } else {
            format::count(format::whole(last))
        };
        let graph = spark::line(
            &values
                .iter()
                .take(room)
                .map(|v| Some(*v))
                .collect::<Vec<_>>(),
            100.0,
            theme,
        );
        Some((label, format!("{graph}  {number}")))
    };
    all.into_iter().filter_map(line).collect()
}

/// The gossip health that the node reports of itself.
fn health(gossip: &GossipHealth, width: usize, theme: &Theme) -> Vec<(&'static str, String)> {
    let mut pairs = Vec::new();
    if gossip.health_score == 0 {
        pairs.push(("health", "ok, responds in time".to_owned()));
    } else {
        let why = gossip.health_reasons.first().map_or("", String::as_str);
        let text = format!("{} {}: {why}", theme.glyphs.warn, gossip.health_score);
        let lines = format::wrap(&format::printable(&text), width.saturating_sub(14), 2, 3);
        let labels = std::iter::once("health").chain(std::iter::repeat(""));
        pairs.extend(labels.zip(lines));
    }
    for seed in &gossip.seeds_unreachable {
        let text = format!("{} {seed} does not answer", theme.glyphs.warn);
        pairs.push(("seed", format::printable(&text)));
    }
    pairs
}

trait Clipped {
    fn into_clipped(self, width: u16) -> Self;
}

impl Clipped for Line<'static> {
    /// Cuts the last span so that one cell stays free on the right.
    fn into_clipped(mut self, width: u16) -> Self {
        let over = (self.width() + 1).saturating_sub(usize::from(width));
        if over > 0
            && let Some(last) = self.spans.last_mut()
        {
            let keep = last.width().saturating_sub(over);
            last.content = format::truncate(&last.content, keep, "…").into();
        }
        self
    }
}
