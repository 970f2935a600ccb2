//! Builds, filters and sorts the rows of the member table.
//!
//! Rows are rebuilt for each draw and key press, so the selection is stored by node ID.

use std::{cmp::Ordering, collections::BTreeSet};

use jiff::Timestamp;
use ringmaster_ops::{
    cluster::{Cluster, Figures, Trouble, natural, state_since},
    format,
};
use ringmaster_shared::{
    api::health::CopyProgress,
    id::NodeId,
    member::{Lifecycle, Load, MemberStatus},
    release,
};

use crate::tui::filter::Filter;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableState {
    /// By ID, so that a refresh never moves it to another node. Keys read [`Self::cursor`] instead.
    pub selected: Option<NodeId>,
    pub sort: MemberColumn,
    pub descending: bool,
    pub filter: String,
}

impl TableState {
    /// The row with the cursor: that of the selected node if it is shown, or else the first one.
    pub fn cursor(&self, rows: &[MemberRow]) -> Option<usize> {
        let selected = self.selected.as_ref();
        let selected = selected.and_then(|id| rows.iter().position(|row| row.id == *id));
        selected.or((!rows.is_empty()).then_some(0))
    }
}

/// Sortable columns in display order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum MemberColumn {
    #[default]
    Node,
    State,
    Zone,
    Address,
    Keys,
    Requests,
    P99,
    Hints,
    Cpu,
    Memory,
    Data,
    DiskFree,
    Sync,
    Owns,
    Version,
    Up,
    Health,
    SeenBy,
}

impl MemberColumn {
    pub const ALL: [Self; 18] = [
        Self::Node,
        Self::State,
        Self::Zone,
        Self::Address,
        Self::Keys,
        Self::Requests,
        Self::P99,
        Self::Hints,
        Self::Cpu,
        Self::Memory,
        Self::Data,
        Self::DiskFree,
        Self::Sync,
        Self::Owns,
        Self::Version,
        Self::Up,
        Self::Health,
        Self::SeenBy,
    ];

    /// The column `by` places to the right, stopping at either end.
    #[must_use]
    pub fn moved(self, by: isize) -> Self {
        let last = Self::ALL.len() - 1;
        let here = Self::ALL.iter().position(|c| *c == self).unwrap_or(0);
        Self::ALL[here.saturating_add_signed(by).min(last)]
    }
}

/// One node, as known from gossip, the ring and its own status.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberRow {
    pub id: NodeId,
    pub address: String,
    pub zone: String,
    /// Its status as the connected node sees it; `None` if that node does not list it.
    pub status: Option<MemberStatus>,
    /// Since when it is in the state that gossip reports, if that is known.
    since: Option<Timestamp>,
    pub lifecycle: Option<Lifecycle>,
    /// Share of all replicas; `None` outside the ring.
    pub owns_percent: Option<f64>,
    /// From gossip; `None` while the node does not answer.
    pub load: Option<Load>,
    /// The last known load, also of an unreachable node.
    pub last_load: Option<Load>,
    pub uptime_s: Option<u64>,
    /// Empty if it is not a member.
    pub version: String,
    pub figures: Figures,
    /// The health score it reports; 0 is healthy. `None` while it does not answer.
    pub health: Option<u32>,
    /// The connected node reaches it over TCP only, although its own UDP works.
    pub udp_blocked: bool,
    /// Since when it has received no UDP replies, as it reports itself.
    pub own_udp_blocked_since: Option<Timestamp>,
    /// How many of the other nodes see it alive, and how many there are.
    pub seen_alive_by: Option<(usize, usize)>,
    /// Its membership view or ring differs from the one shown.
    pub disagrees: bool,
    /// It belongs to another cluster.
    pub is_foreign: bool,
    /// It is the connected node.
    pub is_current: bool,
    /// Its role in the current ring change.
    pub moves: Option<RingRole>,
    /// It reports that it refuses writes.
    pub read_only: bool,
    /// It is read-only because its writes wait for its disk.
    pub is_stuck: bool,
    pub trouble: Option<Trouble>,
}

/// The role of a node in the current ring change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RingRole {
    In,
    Out,
}

impl MemberRow {
    /// Its state in one word.
    pub fn state_word(&self) -> &'static str {
        if let Some(trouble) = self.trouble {
            return trouble.word();
        }
        match (self.status, self.lifecycle) {
            (None, _) if self.owns_percent.is_some() => "unknown",
            (None, _) if self.is_foreign => "other cluster",
            (None, _) => "not a member",
            (Some(MemberStatus::Alive), Some(Lifecycle::Serving)) if self.is_stuck => "stuck",
            (Some(MemberStatus::Alive), Some(Lifecycle::Serving)) if self.read_only => "read-only",
            (Some(MemberStatus::Alive), Some(Lifecycle::Serving)) => match self.moves {
                Some(RingRole::Out) => "leaving",
                Some(RingRole::In) => "joining",
                None => Lifecycle::Serving.as_str(),
            },
            (Some(MemberStatus::Alive), Some(lifecycle)) => lifecycle.as_str(),
            (Some(status), _) => status.as_str(),
        }
    }

    /// Since when it is in this state. Late answers and a role in a ring change have no date.
    pub fn state_since(&self) -> Option<Timestamp> {
        let is_moving = self.status == Some(MemberStatus::Alive) && self.moves.is_some();
        self.since.filter(|_| !is_moving && self.trouble.is_none())
    }

    /// The sort key of the state: higher is worse.
    fn state_rank(&self) -> u8 {
        match (self.status, self.lifecycle) {
            _ if self.trouble.is_some() => 4,
            (Some(MemberStatus::Alive), Some(Lifecycle::Serving)) => u8::from(self.read_only),
            (Some(MemberStatus::Alive), Some(Lifecycle::Standby))
            | (Some(MemberStatus::Stopped), _) => 3,
            (Some(MemberStatus::Alive), _) => 1,
            (Some(MemberStatus::Left) | None, _) => 2,
            (Some(MemberStatus::Suspected), _) => 4,
            (Some(MemberStatus::Dead), _) => 5,
        }
    }

    /// Its figures, unless they are the last ones of a silent node.
    pub fn current(&self) -> Option<&Figures> {
        self.figures.is_current.then_some(&self.figures)
    }

    pub fn copying(&self) -> Option<CopyProgress> {
        self.current()?.copying
    }

    /// Reads and writes per second.
    pub fn requests(&self) -> Option<u64> {
        self.load
            .map(|l| u64::from(l.gets_per_s) + u64::from(l.puts_per_s))
    }

    pub fn serves(&self) -> bool {
        self.status == Some(MemberStatus::Alive) && self.lifecycle == Some(Lifecycle::Serving)
    }

    /// Whether an operator has to look at it first.
    pub fn is_in_trouble(&self) -> bool {
        self.read_only || self.state_rank() > 2
    }
}

/// All known nodes, sorted by ID.
pub fn all_members(cluster: &Cluster) -> Vec<MemberRow> {
    let mut ids: BTreeSet<NodeId> = cluster.nodes.keys().cloned().collect();
    if let Some(members) = &cluster.members {
        ids.extend(members.value.cluster_members.keys().cloned());
    }
    if let Some(ring) = &cluster.ring {
        ids.extend(ring.value.nodes.iter().map(|n| n.id.clone()));
    }
    ids.into_iter().map(|id| row(cluster, id)).collect()
}

/// All known nodes, the worst first.
pub fn worst_first(cluster: &Cluster) -> Vec<MemberRow> {
    let mut rows = all_members(cluster);
    rows.sort_by(|a, b| by_trouble(a, b).then_with(|| natural(&a.id, &b.id)));
    rows
}

/// The members of the ring, the worst first.
pub fn ring_members(cluster: &Cluster) -> Vec<MemberRow> {
    let mut rows = worst_first(cluster);
    rows.retain(|row| row.owns_percent.is_some());
    rows
}

fn row(cluster: &Cluster, id: NodeId) -> MemberRow {
    let members = cluster.members.as_ref().map(|k| &k.value);
    let info = cluster.member(&id);
    let state = cluster.state_of(&id);
    let ring = cluster.ring.as_ref().map(|k| &k.value);
    let place = ring.and_then(|r| r.nodes.iter().find(|n| n.id == id));
    let node = cluster.nodes.get(&id);
    let own = cluster.last_status(&id);
    let answer = own.filter(|_| cluster.error_of(&id).is_none());
    let reachable = info.is_some_and(|i| i.status.is_reachable());
    let address = info
        .map(|i| &i.address)
        .or(place.map(|p| &p.address))
        .or(node.map(|n| &n.address));
    let zone = info
        .map(|i| &i.zone)
        .or(place.map(|p| &p.zone))
        .or(own.map(|s| &s.node.zone));
    let viewer = members.map(|m| &m.current_node);
    let viewer_lacks_udp = viewer.is_some_and(|v| cluster.own_udp_blocked_since(v).is_some());
    let figures = cluster.figures(&id, cluster.picture_ms());
    let running = figures
        .started
        .zip(figures.as_of)
        .filter(|_| figures.is_current);
    let relayed_uptime_s =
        running.map(|(started, as_of)| format::between(started, as_of).as_secs());
    let is_cut_off = cluster.is_dead_but_answers(&id);
    MemberRow {
        address: address.cloned().unwrap_or_default(),
        zone: zone.cloned().unwrap_or_default(),
        status: state.map(|(status, _)| status),
        since: info.and_then(state_since),
        lifecycle: state
            .map(|(_, lifecycle)| lifecycle)
            .or(own.map(|s| s.node.lifecycle)),
        owns_percent: place.map(|p| p.owns_percent),
        load: cluster.load_of(&id).filter(|_| reachable),
        last_load: cluster.load_of(&id),
        uptime_s: answer.map(|s| s.node.uptime_seconds).or(relayed_uptime_s),
        version: info.map(|i| i.version.clone()).unwrap_or_default(),
        figures,
        health: answer.and_then(|s| Some(s.gossip.as_ref()?.health_score)),
        udp_blocked: info.is_some_and(|i| i.udp_blocked) && !viewer_lacks_udp,
        own_udp_blocked_since: cluster.own_udp_blocked_since(&id),
        seen_alive_by: info.and_then(|_| cluster.seen_alive_by(&id)),
        disagrees: info.is_some() && answer.is_some() && cluster.disagrees(&id),
        moves: place.and_then(|p| match (p.joining, p.leaving) {
            (true, _) => Some(RingRole::In),
            (_, true) => Some(RingRole::Out),
            _ => None,
        }),
        is_stuck: answer.is_some_and(|s| s.storage.stuck),
        read_only: answer.is_some_and(|s| s.storage.read_only),
        is_foreign: own.is_some_and(|own| {
            let theirs = &own.cluster.cluster_id;
            !theirs.is_empty() && members.is_some_and(|m| m.cluster_id != *theirs)
        }),
        is_current: members.is_some_and(|m| m.current_node == id),
        trouble: cluster
            .troubles
            .get(&id)
            .copied()
            .or(is_cut_off.then_some(Trouble::CutOff)),
        id,
    }
}

/// The rows to show: filtered, and sorted with the id as tie-break.
pub fn members(mut rows: Vec<MemberRow>, state: &TableState) -> Vec<MemberRow> {
    let filter = Filter::parse(&state.filter);
    rows.retain(|r| {
        filter.matches(&[
            ("node", r.id.as_str()),
            ("state", r.state_word()),
            ("zone", &r.zone),
            ("address", &r.address),
        ])
    });
    rows.sort_by(|a, b| {
        let (low, high) = if state.descending { (b, a) } else { (a, b) };
        let order = compare(low, high, state.sort);
        // sorted by name, the worst come first
        let first = match state.sort {
            MemberColumn::Node => by_trouble(a, b),
            _ => Ordering::Equal,
        };
        first.then(order).then_with(|| natural(&a.id, &b.id))
    });
    rows
}

/// Nodes in trouble before the others, the worst first.
fn by_trouble(a: &MemberRow, b: &MemberRow) -> Ordering {
    let trouble = |row: &MemberRow| row.is_in_trouble().then_some(row.state_rank());
    trouble(b).cmp(&trouble(a))
}

fn compare(a: &MemberRow, b: &MemberRow, column: MemberColumn) -> Ordering {
    let load = |f: fn(Load) -> u64| a.load.map(f).cmp(&b.load.map(f));
    let last = |f: fn(Load) -> u64| a.last_load.map(f).cmp(&b.last_load.map(f));
    let figure =
        |f: fn(&Figures) -> Option<u64>| a.current().and_then(f).cmp(&b.current().and_then(f));
    match column {
        MemberColumn::Node => natural(&a.id, &b.id),
        MemberColumn::State => a.state_rank().cmp(&b.state_rank()),
        MemberColumn::Zone => a.zone.cmp(&b.zone),
        MemberColumn::Owns => {
            let share = |r: &MemberRow| r.owns_percent.unwrap_or(-1.0);
            share(a).total_cmp(&share(b))
        }
        MemberColumn::Keys => last(|l| l.keys),
        MemberColumn::Address => a.address.cmp(&b.address),
        MemberColumn::Version => release::sort_key(&a.version).cmp(&release::sort_key(&b.version)),
        MemberColumn::Requests => a.requests().cmp(&b.requests()),
        MemberColumn::Cpu => figure(|f| f.cpu_share.map(|share| format::whole(share * 1000.0))),
        MemberColumn::Memory => figure(|f| f.memory_bytes),
        MemberColumn::DiskFree => figure(|f| f.disk_free_bytes),
        MemberColumn::P99 => load(|l| l.p99_us.into()),
        MemberColumn::Hints => load(|l| l.hints.into()),
        MemberColumn::Sync => figure(|f| f.sync_us.map(u64::from)),
        MemberColumn::Data => last(|l| l.bytes_on_disk),
        MemberColumn::Up => a.uptime_s.cmp(&b.uptime_s),
        MemberColumn::Health => a.health.cmp(&b.health),
        MemberColumn::SeenBy => a.seen_alive_by.cmp(&b.seen_alive_by),
    }
}
