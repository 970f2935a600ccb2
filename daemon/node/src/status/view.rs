//! The views of this node: the responses of the API and the frames of the live feed, built from one
//! snapshot of all parts. Pure; `monitor/snapshot.rs` takes the snapshot.

mod compare;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use jiff::Timestamp;
use ringd_base::{lifecycle::LifecycleState, time::timestamp_of_ms};
use ringd_gossip::{Evidence, MemberView, Members};
use ringd_rpc::frames::MemberState;
use ringd_storage::StoreStats;
use ringmaster_shared::{
    api::{
        background::BackgroundStatus,
        change_sets::StalledChangeSet,
        health::{
            ClusterStatus, ConfigFileStatus, CopyProgress, FailedRequests, FallbackStatus,
            GossipHealth, NodeStatus, PathFault, Pauses, ProcessInfo, RedisQueues, RedisRefusal,
            ReplicationStatus, StalledBacklog, StatusResponse, StorageStatus, UnreachedMember,
            Usage, WaitingCause,
        },
        membership::{MemberInfo, MembersResponse},
        procedure::{CleanRestartStatus, ProcedureStatus},
        ring::{LocateResponse, LocatedReplica, RingResponse},
    },
    id::{ClusterId, NodeId},
    key::Key,
    member::{DigestEntry, Lifecycle, Load, MemberStatus, RingStamp, membership_digest},
    quorum::{PartitionCounts, PartitionHealth, partition_health, quorum_size},
    topology::Topology,
};

use crate::{
    access::AccessSnapshot,
    facts::NodeFacts,
    membership::join_refusal::JoinRefusal,
    status::{
        health::{HealthInput, QuorumSummary, available, findings, history::HealthHistory},
        paths::FailedPath,
    },
};

pub use compare::{same_members, same_status};

/// Members listed as unreached at most.
const UNREACHED_MAX: usize = 32;

/// The state of the store at one moment.
#[derive(Debug, Clone, Default)]
pub struct StoreSnapshot {
    pub stats: StoreStats,
    pub pending_hints: BTreeMap<NodeId, u64>,
    pub poisoned: Option<String>,
    pub loss: Option<String>,
    pub lost_at: Option<u64>,
    pub fallback: Option<ringd_storage::Fallback>,
    pub dirty: BTreeMap<NodeId, u64>,
    pub tombstones_wait_for: Vec<NodeId>,
    pub stalled: Vec<StalledBacklog>,
    pub full_in_seconds: Option<u64>,
}

/// Everything the views are built from, at one moment.
#[derive(Clone, Default)]
pub struct NodeSnapshot {
    pub now: Timestamp,
    pub cluster_id: Option<ClusterId>,
    pub lifecycle: LifecycleState,
    pub topology: Option<Arc<Topology>>,
    /// `None` while gossip does not run; then this node is the only member.
    pub members: Option<Members>,
    /// `None` before the store is open.
    pub store: Option<StoreSnapshot>,
    /// Requests were refused within the last seconds.
    pub overloaded: bool,
    /// Which clients hold the connections, if none is left.
    pub connections_full: Option<String>,
    pub background: BackgroundStatus,
    pub redis_refusals: Vec<RedisRefusal>,
    pub redis_queues: Option<RedisQueues>,
    pub stalled_change_sets: Vec<StalledChangeSet>,
    pub limits: Option<ringmaster_shared::api::limits::ActiveLimits>,
    /// `None` while gossip does not run.
    pub gossip: Option<GossipHealth>,
    /// Why lost data cannot be recovered before an operator decides, if so.
    pub refill_blocked: Option<String>,
    pub copying: Option<CopyProgress>,
    /// Why this node does not vote on changes of the ring, if so.
    pub votes_forgotten: Option<String>,
    pub procedure: Option<ProcedureStatus>,
    /// Members whose probes fail.
    pub failed_paths: HashMap<NodeId, FailedPath>,
    /// Members of the ring that neither gossip nor a probe has reached.
    pub unlisted: Vec<UnreachedMember>,
    pub pauses: Option<Pauses>,
    pub usage: Option<Usage>,
    /// The last known processes of the other members.
    pub processes: Arc<BTreeMap<NodeId, ProcessInfo>>,
    pub refused_per_s: u32,
    pub failures: Option<FailedRequests>,
    pub program_replaced: bool,
    /// A rolling restart ended before it came to this process.
    pub restart_missed: bool,
    pub restart_cancelled: bool,
    pub restart_failure: Option<String>,
    pub clean_restart: Option<CleanRestartStatus>,
    pub duplicate_at: Option<String>,
    /// How far its timestamps are ahead of its clock.
    pub clock_lead: std::time::Duration,
    pub setting_warnings: Vec<String>,
    pub config_file: Option<ConfigFileStatus>,
    pub start_obstacle: Option<String>,
    pub data_dir: Option<String>,
    pub access: AccessSnapshot,
    /// What must be equal on all nodes.
    pub uniform: BTreeMap<String, String>,
}

/// The three responses that make up the live feed.
#[derive(Debug, Clone, PartialEq)]
pub struct Views {
    pub status: StatusResponse,
    pub members: MembersResponse,
    pub ring: Arc<RingResponse>,
    pub quorum: QuorumSummary,
    /// Only times have changed, and they are due to be sent again.
    pub aged: bool,
}

impl NodeSnapshot {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.now.as_millisecond()).unwrap_or(0)
    }

    /// Those of `members` that the requests of this node reach.
    fn reached(&self, mut members: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let is_cut = |id: &NodeId| {
            self.failed_paths
                .get(id)
                .is_some_and(FailedPath::stops_requests)
        };
        members.retain(|id| !is_cut(id));
        members
    }

    /// All members, this node at least.
    pub fn members(&self, facts: &NodeFacts, stamp: RingStamp) -> Members {
        match &self.members {
            Some(members) if !members.is_empty() => members.clone(),
            _ => Arc::new(vec![alone(facts, self, stamp)]),
        }
    }
}

/// This node as its own only member.
fn alone(facts: &NodeFacts, look: &NodeSnapshot, ring: RingStamp) -> MemberView {
    let stats = look.store.as_ref().map(|s| &s.stats);
    MemberView {
        state: Arc::new(MemberState {
            id: facts.id.clone(),
            address: facts.address.clone(),
            zone: facts.zone.clone(),
            version: facts.build.version.to_owned(),
            status: MemberStatus::Alive,
            lifecycle: look.lifecycle.lifecycle,
            generation: facts.generation,
            incarnation: 0,
            ring,
            load: Load {
                keys: stats.map_or(0, |s| s.keys),
                bytes_on_disk: stats.map_or(0, |s| s.data_bytes),
                ..Load::default()
            },
        }),
        last_seen: look.now,
        status_since: facts.start_time,
        heartbeat_seq: 0,
        evidence: Evidence::default(),
    }
}

pub fn build(facts: &NodeFacts, look: &NodeSnapshot, history: &mut HealthHistory) -> Views {
    let ring = look.topology.as_ref().map(|t| history.ring(t));
    let stamp = ring
        .as_ref()
        .map_or_else(RingStamp::default, |r| RingStamp {
            epoch: r.topology.epoch,
            digest: r.digest,
        });
    let members = look.members(facts, stamp);
    let quorum = look
        .topology
        .as_ref()
        .map(|t| {
            let there = look.reached(history.available(&members));
            QuorumSummary::new(t, &there, history.counts(t, &there))
        })
        .unwrap_or_default();
    let members_response = members_response(facts, look, &members);
    let counts = quorum.counts;
    let others = members.iter().filter(|m| m.state.id != facts.id);
    let missed = others.filter_map(|m| unreached(m, look.failed_paths.get(&m.state.id)));
    let missed = missed.chain(look.unlisted.iter().cloned());
    let none = StoreSnapshot::default();
    let store = look.store.as_ref().unwrap_or(&none);
    let found = findings(&HealthInput {
        node_id: &facts.id,
        look,
        store,
        topology_digest: stamp.digest,
        members: &members,
        quorum: &quorum,
    });
    let ring = ring.map(|r| r.response).unwrap_or_default();
    let status = StatusResponse {
        node: node_status(facts, look, &quorum),
        storage: storage_status(store),
        replication: replication(facts, look, &members_response, counts),
        cluster: ClusterStatus {
            cluster_id: members_response.cluster_id.clone(),
            health: counts.health(),
            ring_epoch: stamp.epoch,
            ring_digest: ring.digest.clone(),
            membership_digest: members_response.membership_digest.clone(),
            problems: history.problems(found, look.now_ms()),
        },
        gossip: look.gossip.clone().map(|gossip| GossipHealth {
            unreached: missed.take(UNREACHED_MAX).collect(),
            ..gossip
        }),
        access: Some(look.access.status.clone()),
        background: Some(look.background.clone()),
        redis_refusals: look.redis_refusals.clone(),
        redis_queues: look.redis_queues.clone(),
        stalled_change_sets: look.stalled_change_sets.clone(),
        limits: look.limits,
        timestamp: look.now.as_second(),
    };
    Views {
        status,
        members: members_response,
        ring,
        quorum,
        aged: false,
    }
}

/// Set if this node does not reach `member` directly.
pub(super) fn unreached(
    member: &MemberView,
    failed: Option<&FailedPath>,
) -> Option<UnreachedMember> {
    let (state, evidence) = (&member.state, &member.evidence);
    let is_gone = matches!(state.status, MemberStatus::Dead | MemberStatus::Suspected);
    let should_answer = state.status == MemberStatus::Alive && state.lifecycle.replicates();
    let failure = failed.map(|failed| &failed.failure);
    if !is_gone && !failure.is_some_and(|f| should_answer || f.cause == PathFault::Tls) {
        return None;
    }
    let why = failure.map(|failure| failure.why.clone());
    Some(UnreachedMember {
        node_id: state.id.clone(),
        address: state.address.clone(),
        tcp: true,
        // without TCP neither side can tell a blocked path from lost packets
        udp: is_gone || evidence.only_relayed || evidence.udp_blocked,
        // a failure before the member came back says nothing about the path
        since: failed.map_or(member.status_since, |f| f.since.max(member.status_since)),
        error: why.or_else(|| member.reason()).unwrap_or_default(),
        cause: failure.map(|failure| failure.cause),
        connected: !is_gone && failed.is_some_and(|failed| !failed.stops_requests()),
    })
}

fn node_status(facts: &NodeFacts, look: &NodeSnapshot, quorum: &QuorumSummary) -> NodeStatus {
    let waits = look.lifecycle.waiting_for.clone();
    let waiting_for = waits.or_else(|| quorum.awaited());
    let reasons = look.lifecycle.waiting_for.as_deref();
    let reasons = reasons.filter(|_| look.lifecycle.cause == WaitingCause::Seed);
    let uptime = look.now.as_second() - facts.start_time.as_second();
    NodeStatus {
        id: facts.id.clone(),
        address: facts.address.clone(),
        status: MemberStatus::Alive,
        lifecycle: look.lifecycle.lifecycle,
        join_refusal: reasons.and_then(JoinRefusal::code_in).map(str::to_owned),
        waiting_cause: waiting_for.is_some().then_some(look.lifecycle.cause),
        waiting_for,
        zone: facts.zone.clone(),
        version: facts.build.version.to_owned(),
        commit: facts.build.commit.to_owned(),
        generation: facts.generation,
        start_time: facts.start_time,
        uptime_seconds: u64::try_from(uptime).unwrap_or(0),
        pid: std::process::id(),
        start_flags: facts.start_flags.clone(),
        unit: facts.unit.clone(),
        container: facts.container.clone(),
        program: facts.program.clone(),
        program_replaced: look.program_replaced,
        restart_missed: look.restart_missed,
        restart_cancelled: look.restart_missed && look.restart_cancelled,
        restart_failure: look.restart_failure.clone(),
        clean_restart: look.clean_restart.clone(),
        duplicate_at: look.duplicate_at.clone(),
        timestamps_ahead_until: look
            .now
            .checked_add(look.clock_lead)
            .ok()
            .filter(|_| look.clock_lead > super::wrong_clock::LEAD_REPORTED),
        redis_port: facts.redis_port,
        setting_warnings: look.setting_warnings.clone(),
        config_file: look.config_file.clone().map(Box::new),
        start_obstacle: look.start_obstacle.clone(),
        data_dir: look.data_dir.clone(),
        procedure: look.procedure.clone(),
        pauses: look.pauses,
        uniform: look.uniform.clone(),
        usage: look.usage,
    }
}

fn storage_status(store: &StoreSnapshot) -> StorageStatus {
    let reasons = [&store.poisoned, &store.stats.stuck, &store.stats.read_only];
    let read_only_reason = reasons.into_iter().find_map(Clone::clone);
    StorageStatus {
        engine: "sled".to_owned(),
        key_count: store.stats.keys,
        tombstones: store.stats.tombstones,
        bytes_on_disk: store.stats.bytes_on_disk,
        durability: "fsync".to_owned(),
        read_only: read_only_reason.is_some(),
        hints_owed: store.pending_hints.clone(),
        read_only_reason,
        stuck: store.stats.stuck.is_some(),
        disk_free_bytes: store.stats.disk_free_bytes,
        transfer_room_bytes: store.stats.transfer_room_bytes,
        full_in_seconds: store.full_in_seconds,
        journals: store.stats.journals.clone(),
        set_aside: (store.stats.only_copy.as_ref()).map(|dir| dir.display().to_string()),
        loss: store.loss.clone(),
        lost_at: store.lost_at.map(ringd_base::time::timestamp_of_ms),
        fallback: store.fallback.as_ref().map(|fallback| FallbackStatus {
            last_write: fallback.last_write.map(|at| timestamp_of_ms(at.unix_ms())),
        }),
        sync_us: store.stats.recent_sync_us,
        dirty_partitions: store.dirty.clone(),
        tombstones_wait_for: store.tombstones_wait_for.clone(),
        stalled: store.stalled.clone(),
    }
}

fn replication(
    facts: &NodeFacts,
    look: &NodeSnapshot,
    members: &MembersResponse,
    counts: PartitionCounts,
) -> ReplicationStatus {
    let (factor, settled) = look
        .topology
        .as_ref()
        .map_or((facts.replication_factor, 1), |t| {
            (t.replication_factor, t.settled_members().count())
        });
    ReplicationStatus {
        replication_factor: factor,
        quorum_size: quorum_size(usize::from(factor), settled),
        // a node that is alone still belongs to a larger ring
        total_nodes: members.total_members.max(settled),
        alive_nodes: members.alive_members,
        quorum_available: counts.total > 0 && counts.unavailable == 0,
        current_node: facts.id.clone(),
        partitions: counts,
        copying: look.copying,
        refused_per_s: look.refused_per_s,
        failures: look.failures.clone(),
        replica_latency_us: BTreeMap::new(),
        replica_fastest_us: BTreeMap::new(),
    }
}

fn members_response(
    facts: &NodeFacts,
    look: &NodeSnapshot,
    members: &[MemberView],
) -> MembersResponse {
    let alive = |m: &&MemberView| m.state.status == MemberStatus::Alive;
    let digest = membership_digest(members.iter().map(|m| DigestEntry {
        id: &m.state.id,
        address: &m.state.address,
        generation: m.state.generation,
        status: m.state.status,
    }));
    MembersResponse {
        cluster_id: look
            .cluster_id
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        current_node: facts.id.clone(),
        cluster_members: members
            .iter()
            .map(|m| (m.state.id.clone(), member_info(m, &look.processes)))
            .collect(),
        total_members: members.len(),
        alive_members: members.iter().filter(alive).count(),
        membership_digest: digest,
    }
}

fn member_info(m: &MemberView, processes: &BTreeMap<NodeId, ProcessInfo>) -> MemberInfo {
    let is_alive = m.state.status == MemberStatus::Alive;
    MemberInfo {
        node_id: m.state.id.clone(),
        address: m.state.address.clone(),
        status: m.state.status,
        lifecycle: m.state.lifecycle,
        last_seen: m.last_seen,
        status_since: m.status_since,
        generation: m.state.generation,
        incarnation: m.state.incarnation,
        heartbeat_seq: m.heartbeat_seq,
        zone: m.state.zone.clone(),
        version: m.state.version.clone(),
        ring_epoch: m.state.ring.epoch,
        ring_digest: format!("{:016x}", m.state.ring.digest),
        load: m.state.load,
        udp_blocked: m.evidence.udp_blocked,
        accusers: m.evidence.accusers.clone(),
        reason: m.reason(),
        process: processes.get(&m.state.id).filter(|_| !is_alive).cloned(),
    }
}

/// The ring without the parts that grow with the number of partitions.
pub fn without_table(ring: &RingResponse) -> RingResponse {
    let mut ring = ring.clone();
    ring.table = Vec::new();
    ring.ring.ring = Vec::new();
    if let Some(change) = &mut ring.transition {
        change.target = Vec::new();
    }
    ring
}

/// The replicas of a key, and which of them answer.
pub fn locate(
    look: &NodeSnapshot,
    topology: &Topology,
    members: &[MemberView],
    key: &Key,
) -> LocateResponse {
    let partition = topology.partition_of(key);
    let current = topology.replicas(partition);
    let replica = |id: NodeId| {
        let member = members.iter().find(|m| m.state.id == id);
        let ring = topology.member(&id).map(|m| m.address.clone());
        LocatedReplica {
            address: member.map_or(ring.unwrap_or_default(), |m| m.state.address.clone()),
            status: member.map_or(MemberStatus::Dead, |m| m.state.status),
            lifecycle: member.map_or(Lifecycle::Stopped, |m| m.state.lifecycle),
            incoming: !current.contains(&id),
            node_id: id,
        }
    };
    let health = partition_health(topology, partition, &look.reached(available(members)));
    LocateResponse {
        key: key.to_string(),
        hash: format!("{:016x}", key.hash()),
        partition,
        epoch: topology.epoch,
        replicas: topology
            .all_replicas(partition)
            .into_iter()
            .map(replica)
            .collect(),
        quorum_available: health != PartitionHealth::Unavailable,
    }
}
