//! The console's data about the cluster, with its age.
//!
//! Screens, subcommands, restart plans and the doctor judge only a [`Cluster`]. Every value is a [`Known`] with the time when the
//! daemon made it and when the console last received or confirmed it. A snapshot replaces everything, a
//! delta replaces the parts it carries, and nothing is merged.

mod apply;
mod badges;
pub mod change;
mod clocks;
pub mod duplicates;
mod events;
mod failure;
mod figures;
mod foreign;
pub mod link;
pub mod locks;
pub mod log;
pub mod members;
pub mod messages;
mod natural;
pub mod paths;
pub mod quorum;
pub mod reach;
pub mod recovery;
pub mod release;
pub mod replicas;
pub mod restart;
mod roster;
mod series;
pub mod side;
pub mod split;
pub mod state;
mod state_age;
pub mod target;
pub mod top;
mod trouble;
mod tunnel;
pub mod work;

pub use apply::Arrival;
pub use badges::{Badge, Badges};
pub use failure::FailureCause;
pub use figures::Figures;
pub use link::{LinkState, LinkView};
use log::NodeLog;
pub use natural::natural;
pub use paths::CutPath;
pub use series::Metric;
pub use state_age::state_since;
pub use target::{Target, same_address};
pub use trouble::{Answers, Latency, Trouble, median};

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
};

use jiff::Timestamp;
use ringmaster_shared::{
    api::{
        contents::SizesResponse,
        figures::FiguresResponse,
        health::StatusResponse,
        history::HistoryResponse,
        log::LogResponse,
        membership::{MembersResponse, ObservationsResponse, Observer},
        procedure::ProcedureStatus,
        ring::{ClusterResponse, RingResponse},
        top::TopResponse,
    },
    event::Event,
    feed::Frame,
    id::NodeId,
    load_history::{LoadDetails, LoadHistory},
    member::{Lifecycle, Load, MemberStatus},
    quorum::PartitionCounts,
    topology::Topology,
};
use serde::{Deserialize, Serialize};

use self::reach::Reach;

/// A value is stale after this many intervals without a confirmation.
pub const STALE_INTERVALS: u64 = 3;
/// The interval of the answers that a subcommand collects: nothing gets stale while it runs.
pub(crate) const ROUND_INTERVAL_MS: u64 = 60_000;
/// How often the dashboard asks for the reports that may explain a finding.
pub const TOP_INTERVAL_MS: u64 = 5_000;
pub const SIZES_INTERVAL_MS: u64 = 30_000;
/// Samples of a sparkline, one per second.
pub const HISTORY_SAMPLES: usize = 60;
/// Events kept.
pub const EVENTS_MAX: usize = 1000;

/// Whether the node sees only itself: it is in standby or still opening its store, so its gossip does
/// not run. It knows the ring, but not the state of the other members.
pub fn sees_only_itself(status: &StatusResponse) -> bool {
    use Lifecycle::{Candidate, Recovering, Serving};
    let takes_part = matches!(status.node.lifecycle, Serving | Recovering | Candidate);
    status.gossip.is_none() && !takes_part
}

/// A value with its timestamps.
#[derive(Debug, Clone, PartialEq)]
pub struct Known<T> {
    pub value: T,
    /// The daemon's clock when it made or last confirmed the value.
    pub stamped: Timestamp,
    /// This console's monotonic clock when it arrived or was last confirmed.
    pub received_ms: u64,
    /// The expected interval between confirmations.
    pub interval_ms: u64,
}

impl<T> Known<T> {
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.received_ms)
    }

    pub fn is_stale(&self, now_ms: u64) -> bool {
        self.age_ms(now_ms) > STALE_INTERVALS * self.interval_ms
    }

    /// The value, unless it is stale.
    pub(crate) fn fresh(&self, now_ms: u64) -> Option<&T> {
        (!self.is_stale(now_ms)).then_some(&self.value)
    }
}

/// The status of one node, requested directly.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeRecord {
    /// The address that it advertises.
    pub address: String,
    /// The addresses at which it answered the latest request.
    pub answers_at: Vec<String>,
    /// Its last status; kept when the node stops answering.
    pub status: Option<Known<StatusResponse>>,
    /// Its own list of members; only a snapshot asks for it.
    pub own_members: Option<MembersResponse>,
    /// Why the last request failed; `None` if it succeeded.
    pub error: Option<NodeError>,
    /// When the members marked it dead, console clock. What it answered before that is outdated.
    pub died_ms: Option<u64>,
    /// Round trip of the last answer.
    pub rtt_ms: Option<u64>,
    /// Fastest round trip since this console started.
    pub fastest_ms: Option<u64>,
    /// [`Self::rtt_ms`], once a second, oldest first.
    pub rtts: VecDeque<Option<u64>>,
    /// How long it takes to answer the other nodes, microseconds, once a second.
    pub peer_us: VecDeque<Option<u64>>,
    /// The least of them since this console started.
    pub fastest_peer_us: Option<u64>,
    /// How long its disk takes to sync a write, microseconds, once a second.
    pub sync_us: VecDeque<Option<u64>>,
    /// Its load in the last minute, once a second.
    pub last_minute: History,
    /// Its load in the last hour, for graphs.
    pub load_history: LoadHistory,
    /// Each of its last seconds, and its hints by target.
    pub load_details: LoadDetails,
}

impl NodeRecord {
    /// The endpoint at which it answers, if it does not at its advertised address: behind a forwarded port or NAT.
    pub fn stand_in(&self) -> Option<&str> {
        let mut all = self.answers_at.iter();
        let is_direct = all.any(|at| same_address(at, &self.address));
        let first = self.answers_at.first().filter(|_| !is_direct);
        first.map(String::as_str)
    }

    /// Its status, if the node currently answers.
    pub fn answer(&self, now_ms: u64) -> Option<&StatusResponse> {
        let known = self.status.as_ref().filter(|s| !s.is_stale(now_ms))?;
        let is_outdated = self.died_ms.is_some_and(|died| known.received_ms < died);
        (self.error.is_none() && !is_outdated).then_some(&known.value)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeError {
    pub message: String,
    pub cause: FailureCause,
    /// Console clock when it began to fail.
    pub since_ms: u64,
}

/// One load sample a second, oldest first; `None` where nothing fresh was known.
pub type History = VecDeque<Option<Load>>;

/// Data received from a node.
#[derive(Debug, Clone, PartialEq)]
pub enum Report {
    /// From the live feed.
    Frame(Box<Frame>),
    /// Status, members and ring, polled over REST.
    ClusterState {
        picture: Box<ClusterResponse>,
        interval_ms: u64,
    },
    /// The ring with its table, which the feed's first snapshot leaves out.
    Ring(Box<RingResponse>),
    Observations {
        observations: Box<ObservationsResponse>,
        interval_ms: u64,
    },
    /// The figures of all members.
    Figures {
        figures: Box<FiguresResponse>,
        interval_ms: u64,
    },
    /// The load of all keys and clients, which may explain a finding.
    Top(Box<TopResponse>),
    /// The sizes of the top-level folders, which may explain a finding.
    Sizes(Box<SizesResponse>),
    Locks(locks::Locks),
    /// Of the cluster with this ID, in a split brain.
    SideUsage(String, side::SideUsage),
    Events(Vec<Event>),
    /// The load of a node before this console knew it.
    History(Box<HistoryResponse>),
    /// New log lines of a node, or why there are none.
    Log(NodeId, Result<LogResponse, String>),
    /// The result of a direct status request.
    Node(Box<NodeReport>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    pub address: String,
    pub result: Result<StatusResponse, String>,
    /// Of a failure. Absent in older bundles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<FailureCause>,
    pub rtt_ms: u64,
    /// The interval between requests.
    pub interval_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FewCopies {
    pub members: usize,
    pub wanted: usize,
}

impl fmt::Display for FewCopies {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{} of {} copies", self.members, self.wanted)
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Cluster {
    /// As the connected node sees it.
    pub status: Option<Known<StatusResponse>>,
    /// With the members of the ring that it has [not seen](members::is_unseen).
    pub members: Option<Known<MembersResponse>>,
    pub ring: Option<Known<RingResponse>>,
    /// The membership views of the members.
    pub observations: Option<Known<ObservationsResponse>>,
    /// What the connected node has heard from the members; read it through [`Self::figures`].
    pub relayed_figures: Option<Known<FiguresResponse>>,
    /// Requested only for some findings. They contain the names of keys.
    pub top: Option<Known<TopResponse>>,
    pub sizes: Option<Known<SizesResponse>>,
    pub locks: Option<Known<locks::Locks>>,
    /// By cluster ID; requested only in a split brain.
    pub side_usage: BTreeMap<String, Known<side::SideUsage>>,
    /// Derived from `ring` whenever that changes.
    pub topology: Option<Topology>,
    /// The members, and configured endpoints that are not members; each is queried directly.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Configured endpoints that have never answered, so their node ID is unknown.
    pub unidentified: BTreeMap<String, NodeError>,
    /// Nodes that have answered but are not in `nodes`, by address. Those of another cluster, and copies, may have a member's ID.
    pub outsiders: BTreeMap<String, Known<StatusResponse>>,
    /// The paths that have just failed the probes of a snapshot.
    pub failed_probes: Vec<CutPath>,
    /// How many configured endpoints have not answered a snapshot.
    pub silent_endpoints: usize,
    /// Why nodes have refused the test of a restart, by their advertised addresses. Only subcommands ask for it.
    pub refused_restarts: BTreeMap<String, String>,
    /// Why nodes in standby have refused the test of their `start`, in the same way.
    pub refused_starts: BTreeMap<String, String>,
    /// From the test of a restart: the new addresses of nodes behind a forwarded port, if the console does not reach them.
    pub unreached_moves: BTreeMap<String, String>,
    /// Merged from all nodes, newest last, at most [`EVENTS_MAX`].
    pub events: VecDeque<Event>,
    /// Of the nodes whose log the operator has opened.
    pub logs: BTreeMap<NodeId, NodeLog>,
    /// The nodes that take part but are not well.
    pub troubles: BTreeMap<NodeId, Trouble>,
    pub badges: Badges,
    /// Daemon's clock minus this machine's, as of the last frame.
    pub clock_skew_ms: Option<i64>,
    /// ID of the last procedure that this console began.
    pub own_procedure: Option<String>,
    /// ID of the last procedure that this console ended. Answers that were on their way still name it, and
    /// it would look like another console's.
    pub ended_procedure: Option<String>,
    /// The last restart that a node reported, and when. It is kept until its nodes have settled.
    pub last_restart: Option<(ProcedureStatus, u64)>,
}

impl Cluster {
    /// Whether the data is too old to act on.
    pub fn is_stale(&self, now_ms: u64) -> bool {
        self.members.as_ref().is_none_or(|m| m.is_stale(now_ms))
            || self.status.as_ref().is_none_or(|s| s.is_stale(now_ms))
    }

    /// Age of the data, milliseconds; `None` if none was received.
    pub fn age_ms(&self, now_ms: u64) -> Option<u64> {
        self.members.as_ref().map(|m| m.age_ms(now_ms))
    }

    /// The status of `id`, if it currently answers.
    pub(crate) fn answer_of(&self, id: &NodeId, now_ms: u64) -> Option<&StatusResponse> {
        self.nodes.get(id)?.answer(now_ms)
    }

    /// The statuses of all nodes that currently answer.
    pub(crate) fn answers(&self, now_ms: u64) -> impl Iterator<Item = &StatusResponse> {
        self.nodes.values().filter_map(move |n| n.answer(now_ms))
    }

    /// The last status of `id`, however old.
    pub fn last_status(&self, id: &NodeId) -> Option<&StatusResponse> {
        Some(&self.nodes.get(id)?.status.as_ref()?.value)
    }

    /// The last status of each node that has ever answered.
    pub(crate) fn last_statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.nodes.keys().filter_map(|id| self.last_status(id))
    }

    /// Why the last request of this console to `id` failed.
    pub fn error_of(&self, id: &NodeId) -> Option<&NodeError> {
        self.nodes.get(id)?.error.as_ref()
    }

    /// The connected node, if it sees only itself and so cannot report the state of the other ring
    /// members. `None` if all of those see only themselves, too.
    pub fn isolated_viewer(&self, now_ms: u64) -> Option<&StatusResponse> {
        let viewer = &self.status.as_ref()?.value;
        let ring = self.topology.as_ref()?;
        let is_known = |id: &NodeId| self.answer_of(id, now_ms).is_some_and(sees_only_itself);
        let mut others = ring.members.iter().filter(|m| m.id != viewer.node.id);
        (sees_only_itself(viewer) && others.any(|m| !is_known(&m.id))).then_some(viewer)
    }

    /// The time of the member list, so that stale data keeps the picture that it had.
    pub fn picture_ms(&self) -> u64 {
        self.members.as_ref().map_or(0, |m| m.received_ms)
    }

    /// The cluster that `id` last reported; that of the connected node, if `id` never answered or is in none yet.
    pub fn cluster_of(&self, id: &NodeId) -> Option<&str> {
        let own = self.nodes.get(id).and_then(|n| n.status.as_ref());
        let known = [own, self.status.as_ref()].into_iter().flatten();
        let mut ids = known.map(|status| status.value.cluster.cluster_id.as_str());
        ids.find(|cluster_id| !cluster_id.is_empty())
    }

    /// The nodes that serve the cluster of `id` and answer this console. Its endpoints may belong to several
    /// clusters.
    pub fn serving_with(&self, id: &NodeId, now_ms: u64) -> impl Iterator<Item = &StatusResponse> {
        let cluster = self.cluster_of(id);
        self.answers(now_ms).filter(move |other| {
            other.node.lifecycle == Lifecycle::Serving
                && cluster.is_none_or(|cluster| other.cluster.cluster_id == cluster)
        })
    }

    /// The nodes that run and have their data, according to gossip. Whether their replicas count is up to
    /// [`Self::reach`].
    pub fn available(&self) -> BTreeSet<NodeId> {
        self.members
            .as_ref()
            .map(|m| m.value.available())
            .unwrap_or_default()
    }

    /// Whether it takes no writes, as far as this console knows.
    pub fn is_read_only(&self, id: &NodeId) -> bool {
        self.last_status(id).is_some_and(|s| s.storage.read_only)
    }

    /// Whether it [takes no writes](Self::is_read_only) because they wait for its disk.
    pub fn is_stuck(&self, id: &NodeId) -> bool {
        self.last_status(id).is_some_and(|s| s.storage.stuck)
    }

    /// What makes these nodes take writes again, as in "… first".
    pub fn cure_of_disks(&self, nodes: &[&NodeId]) -> String {
        let (stuck, full): (Vec<&NodeId>, Vec<_>) = nodes.iter().partition(|id| self.is_stuck(id));
        let cures = [(full, "free space on the"), (stuck, "repair the stuck")];
        let cures = cures.iter().filter(|(ids, _)| !ids.is_empty());
        let each = cures.map(|(ids, cure)| {
            let disks = if ids.len() == 1 { "disk" } else { "disks" };
            format!("{cure} {disks} of {}", crate::format::names(ids))
        });
        each.collect::<Vec<_>>().join(", and ")
    }

    /// The members of the ring that may lack writes: they take none, or hints or a repair are pending for them.
    pub fn lagging(&self) -> BTreeSet<NodeId> {
        let dirty = self
            .last_statuses()
            .flat_map(|s| &s.storage.dirty_partitions);
        let dirty: BTreeSet<_> = dirty.filter(|(_, n)| **n > 0).map(|(id, _)| id).collect();
        let lags =
            |id: &NodeId| self.is_read_only(id) || self.hints_for(id) > 0 || dirty.contains(id);
        self.ring_members().filter(|id| lags(id)).cloned().collect()
    }

    pub(crate) fn ring_members(&self) -> impl Iterator<Item = &NodeId> {
        let members = self.topology.iter().flat_map(|ring| &ring.members);
        members.map(|member| &member.id)
    }

    /// Which replicas count; `None` without a ring.
    pub fn reach(&self) -> Option<Reach<'_>> {
        Reach::of(self)
    }

    /// How many partitions can be read, but not written.
    pub fn read_only_partitions(&self) -> u16 {
        self.reach().map_or(0, |reach| reach.read_only_partitions())
    }

    pub fn replication(&self) -> Option<replicas::Replication> {
        self.ring
            .as_ref()
            .map(|ring| replicas::Replication::of(&ring.value))
    }

    /// Set if the ring has fewer members than each key should have replicas.
    pub fn few_copies(&self) -> Option<FewCopies> {
        let topology = self.topology.as_ref()?;
        let copies = FewCopies {
            members: topology.settled_members().count(),
            wanted: usize::from(topology.replication_factor),
        };
        (copies.members < copies.wanted).then_some(copies)
    }

    pub fn partition_counts(&self) -> Option<PartitionCounts> {
        self.reach().map(|reach| reach.counts())
    }

    /// How many other observers answered and consider `id` alive, and how many answered.
    pub fn seen_alive_by(&self, id: &NodeId) -> Option<(usize, usize)> {
        let observations = &self.observations.as_ref()?.value;
        let observers = &observations.observers;
        let others = || observers.iter().filter(|o| &o.node_id != id && o.answered);
        let all = others().count();
        let left_out = observations.well > 0 && observers.iter().all(|o| !o.sees.contains_key(id));
        if left_out
            && self
                .members
                .as_ref()?
                .value
                .cluster_members
                .contains_key(id)
        {
            return Some((all, all));
        }
        let alive = |o: &&Observer| o.sees.get(id) == Some(&MemberStatus::Alive);
        Some((others().filter(alive).count(), all))
    }

    /// Since when `id` has received no UDP replies, as it reports itself; `None` if it does not answer.
    pub fn own_udp_blocked_since(&self, id: &NodeId) -> Option<Timestamp> {
        let node = self.nodes.get(id).filter(|n| n.error.is_none())?;
        let gossip = node.status.as_ref()?.value.gossip.as_ref();
        gossip?.own_udp_blocked_since
    }

    /// Whether the members or the ring of `id` differ from those shown.
    pub fn disagrees(&self, id: &NodeId) -> bool {
        let shown = self.status.as_ref().map(|s| &s.value.cluster);
        let own = self.last_status(id).map(|s| &s.cluster);
        shown.zip(own).is_some_and(|(shown, own)| {
            shown.membership_digest != own.membership_digest
                || shown.ring_digest != own.ring_digest
                || shown.cluster_id != own.cluster_id
        })
    }
}
