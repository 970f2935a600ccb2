//! Small clusters for tests, as a console knows them: healthy, degraded, unreachable or restarting.

pub mod bundle;
pub mod changes;
mod connection;
mod members;
mod procedures;
pub mod recorded;
pub mod tls;
pub mod usage;

pub use changes::candidate;
pub use connection::{disconnected, fallback, link, never_connected};
pub use members::{
    connected_to_standby, disagreeing, five_one_dead, one_dead, one_without_udp, set_view,
    stop_gossip, trouble, two_dead, without_udp,
};
pub use procedures::clean_restart;

use std::collections::{BTreeMap, VecDeque};

use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{Client, admin::Access};
use ringmaster_shared::{
    api::{
        health::{
            ClusterStatus, GossipHealth, NodeStatus, ReplicationStatus, StatusResponse,
            StorageStatus, UnreachedMember,
        },
        log::{LogLevel, LogLine},
        membership::{MemberInfo, MembersResponse, ObservationsResponse, Observer, Sight},
        observations::disagreements,
        ring::ring_response,
    },
    event::{Event, EventCode, Severity},
    id::{ClusterId, NodeId},
    load_history::{LoadDetails, LoadHistory, LoadSample, STEP_S},
    member::{DigestEntry, Lifecycle, Load, MemberStatus, membership_digest},
    quorum::{partition_counts, quorum_size},
    topology::{Directories, RingMember, Topology},
};
use serde_json::Value;

use crate::{
    cluster::{Cluster, History, Known, NodeError, NodeRecord, log::NodeLog},
    link::LinkView,
};

pub const NOW_MS: u64 = 7_900_000;
pub const CLUSTER: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";

pub fn utc() -> Timestamp {
    "2026-11-22T12:04:31Z".parse().expect("a time")
}

pub fn before(seconds: i64) -> Timestamp {
    utc()
        .checked_sub(SignedDuration::from_secs(seconds))
        .expect("in range")
}

pub fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a node id")
}

fn node_name(i: usize) -> String {
    format!("node-{}", i + 1)
}

pub fn address(i: usize) -> String {
    format!("localhost:{}", 8081 + i)
}

pub fn topology(nodes: usize) -> Topology {
    let zones = if nodes.is_multiple_of(3) { 3 } else { 1 };
    let member = |i| RingMember {
        id: id(&node_name(i)),
        address: address(i),
        zone: ["a", "b", "c"][i % zones].to_owned(),
    };
    // replicas in a scattered order and in different zones, as a real table has them
    let row = |p: usize| {
        let first = (p * 7 + p / 5 + p / 31) % nodes;
        let step = if nodes > 2 { 1 + (p / 3) % 2 } else { 1 };
        let mut row: Vec<u16> = Vec::new();
        let mut at = first;
        while row.len() < nodes.min(3) {
            let mut others = row.iter().map(|other| usize::from(*other));
            if others.all(|other| other != at && (zones == 1 || other % zones != at % zones)) {
                row.push(at as u16);
            }
            at = (at + if row.len() == 1 { step } else { 1 }) % nodes;
        }
        row
    };
    Topology {
        cluster_id: ClusterId::new(CLUSTER).expect("an id"),
        epoch: 5,
        replication_factor: 3,
        members: (0..nodes).map(member).collect(),
        table: (0..256).map(row).collect(),
        transition: None,
        directories: Directories::new(),
        accepts_deadlines: false,
        accepts_anchors: false,
    }
}

fn load(i: usize) -> Load {
    Load {
        keys: 12_031 + 149 * (i as u64 % 3),
        bytes_on_disk: 41_200_000 + 310_000 * i as u64,
        puts_per_s: 812 - 22 * (i as u32 % 16),
        gets_per_s: 2_204 - 24 * i as u32,
        p99_us: 3_140 + 170 * i as u32,
        hints: 0,
    }
}

fn all_alive(topology: &Topology) -> MembersResponse {
    let digest = format!("{:016x}", topology.digest());
    let info = |(i, m): (usize, &RingMember)| MemberInfo {
        node_id: m.id.clone(),
        address: m.address.clone(),
        status: MemberStatus::Alive,
        lifecycle: Lifecycle::Serving,
        last_seen: before(0),
        status_since: before(7_860),
        generation: 1_763_836_800_123 + i as u64,
        incarnation: 0,
        heartbeat_seq: 39_141 + i as u64,
        zone: m.zone.clone(),
        version: "0.1.0".to_owned(),
        ring_epoch: topology.epoch,
        ring_digest: digest.clone(),
        load: load(i),
        udp_blocked: false,
        accusers: vec![],
        reason: None,
        process: None,
    };
    let all: BTreeMap<NodeId, MemberInfo> = topology
        .members
        .iter()
        .enumerate()
        .map(|(i, m)| (m.id.clone(), info((i, m))))
        .collect();
    MembersResponse {
        cluster_id: CLUSTER.to_owned(),
        current_node: id("node-1"),
        total_members: all.len(),
        alive_members: all.len(),
        cluster_members: all,
        membership_digest: String::new(),
    }
}

pub fn known<T>(value: T) -> Known<T> {
    Known {
        value,
        stamped: utc(),
        received_ms: NOW_MS - 200,
        interval_ms: 1000,
    }
}

fn status(cluster: &Cluster, i: usize) -> StatusResponse {
    let topology = cluster.topology.as_ref().expect("a ring");
    let members = &cluster.members.as_ref().expect("members").value;
    let info = &members.cluster_members[&topology.members[i].id];
    let counts = partition_counts(topology, &cluster.available());
    StatusResponse {
        node: NodeStatus {
            id: info.node_id.clone(),
            address: info.address.clone(),
            status: info.status,
            lifecycle: info.lifecycle,
            waiting_for: None,
            waiting_cause: None,
            zone: info.zone.clone(),
            version: info.version.clone(),
            commit: "4f0c2aa".to_owned(),
            generation: info.generation,
            start_time: before(7_860),
            uptime_seconds: 7_860,
            pid: 4_100 + i as u32,
            start_flags: vec![],
            unit: None,
            container: None,
            program: None,
            restart_missed: false,
            program_replaced: false,
            procedure: None,
            pauses: None,
            uniform: BTreeMap::new(),
            usage: None,
        },
        storage: StorageStatus {
            engine: "sled".to_owned(),
            key_count: info.load.keys,
            tombstones: 12,
            bytes_on_disk: info.load.bytes_on_disk,
            durability: "fsync".to_owned(),
            read_only: false,
            hints_owed: BTreeMap::new(),
            read_only_reason: None,
            disk_free_bytes: None,
            sync_us: None,
            dirty_partitions: std::collections::BTreeMap::new(),
            tombstones_wait_for: vec![],
            stalled: vec![],
        },
        replication: ReplicationStatus {
            copying: None,
            replica_latency_us: BTreeMap::new(),
            replica_fastest_us: BTreeMap::new(),
            refused_per_s: 0,
            failures: None,
            replication_factor: 3,
            quorum_size: quorum_size(3, members.total_members),
            total_nodes: members.total_members,
            alive_nodes: members.alive_members,
            quorum_available: counts.unavailable == 0,
            current_node: info.node_id.clone(),
            partitions: counts,
        },
        cluster: ClusterStatus {
            cluster_id: CLUSTER.to_owned(),
            health: counts.health(),
            ring_epoch: topology.epoch,
            ring_digest: format!("{:016x}", topology.digest()),
            membership_digest: members.membership_digest.clone(),
            problems: vec![],
        },
        gossip: Some(GossipHealth::default()),
        access: None,
        background: None,
        timestamp: utc().as_second(),
    }
}

pub fn event(
    seconds_ago: i64,
    code: EventCode,
    severity: Severity,
    by: &str,
    message: &str,
) -> Event {
    Event {
        seq: 1,
        time: before(seconds_ago),
        code,
        severity,
        reporter: id(by),
        subject: None,
        message: message.to_owned(),
        details: Value::Null,
        procedure: None,
        token: None,
    }
}

/// Derives digest, counts, node statuses and observations from the members.
pub fn settle(cluster: &mut Cluster) {
    let topology = cluster.topology.clone().expect("a ring");
    let members = &mut cluster.members.as_mut().expect("members").value;
    members.alive_members = members
        .cluster_members
        .values()
        .filter(|m| m.status == MemberStatus::Alive)
        .count();
    members.membership_digest =
        membership_digest(members.cluster_members.values().map(|m| DigestEntry {
            id: &m.node_id,
            address: &m.address,
            generation: m.generation,
            status: m.status,
        }));
    let sees: BTreeMap<NodeId, MemberStatus> = members
        .cluster_members
        .values()
        .map(|m| (m.node_id.clone(), m.status))
        .collect();
    let up = |id: &NodeId| sees.get(id).is_some_and(|s| s.is_reachable());
    let sights: BTreeMap<NodeId, Sight> = members
        .cluster_members
        .values()
        .map(|m| (m.node_id.clone(), sight(m)))
        .collect();
    let observers = sees.keys().map(|node| {
        let answered = up(node);
        Observer {
            node_id: node.clone(),
            at: before(0),
            answered,
            error: (!answered).then(|| "connection refused".to_owned()),
            sees: if answered {
                sees.clone()
            } else {
                BTreeMap::new()
            },
            views: if answered {
                sights.clone()
            } else {
                BTreeMap::new()
            },
        }
    });
    cluster.observations = Some(known(observed(observers.collect())));
    cluster.ring = Some(known(ring_response(&topology)));
    cluster.assign_badges();
    cluster.status = Some(known(status(cluster, 0)));
    for (i, member) in topology.members.iter().enumerate() {
        let up = up(&member.id);
        let answer = known(status(cluster, i));
        let error = (!up).then(|| NodeError::new("connection refused", NOW_MS - 14_000));
        let knowledge = NodeRecord {
            answers_at: Vec::new(),
            address: member.address.clone(),
            status: Some(answer),
            error,
            died_ms: None,
            rtt_ms: up.then_some(1),
            fastest_ms: up.then_some(1),
            rtts: VecDeque::new(),
            peer_us: VecDeque::new(),
            fastest_peer_us: Some(400),
            sync_us: VecDeque::new(),
            last_minute: History::default(),
            load_history: load_history(i as u64, up),
            load_details: LoadDetails::default(),
        };
        cluster.nodes.insert(member.id.clone(), knowledge);
    }
}

/// Ten minutes of waves, with a burst in the middle; a node that is down has none in the last 14 s.
fn load_history(node: u64, up: bool) -> LoadHistory {
    let now_s = utc().as_second().cast_unsigned();
    let steps = if up { 120 } else { 117 };
    let sample = |step: u64| {
        let wave = (step * (7 + node) % 23) as u32;
        let burst = if (60..72).contains(&step) { 3 } else { 1 };
        Some(LoadSample {
            puts_per_s: (700 + wave * 8 - 20 * (node as u32 % 16)) * burst,
            gets_per_s: (2_000 + wave * 15) * burst,
            p99_us: (2_500 + wave * 30 + 200 * node as u32) * burst,
            sync_us: Some(1_100 + wave * 20 + 300 * node as u32),
            ..LoadSample::default()
        })
    };
    LoadHistory::new(now_s - 119 * STEP_S, (0..steps).map(sample))
}

/// `from` has not reached `to` for so many seconds.
pub fn cut(cluster: &mut Cluster, from: &str, to: &str, seconds: i64) {
    let node = cluster.nodes.get_mut(&id(from)).expect("a node");
    let status = &mut node.status.as_mut().expect("answered").value;
    let number: usize = to.trim_start_matches("node-").parse().expect("a number");
    let gossip = status.gossip.as_mut().expect("gossip health");
    gossip.unreached.retain(|path| path.node_id != id(to));
    gossip.unreached.push(UnreachedMember {
        node_id: id(to),
        address: address(number - 1),
        tcp: true,
        udp: true,
        since: before(seconds),
        error: "no answer within 2000 ms".to_owned(),
        cause: None,
        connected: false,
    });
}

/// The daemon's response for these observers.
pub fn observed(observers: Vec<Observer>) -> ObservationsResponse {
    ObservationsResponse {
        current_node: id("node-1"),
        disagreements: disagreements(&observers),
        observers,
        well: 0,
        not_asked: 0,
    }
}

fn sight(m: &MemberInfo) -> Sight {
    Sight {
        status: m.status,
        generation: m.generation,
        incarnation: m.incarnation,
        since: Some(m.status_since),
        by: m.accusers.clone(),
        reason: m.reason.clone(),
        udp_blocked: m.udp_blocked,
    }
}

pub fn cluster(nodes: usize) -> Cluster {
    let topology = topology(nodes);
    let mut cluster = Cluster {
        members: Some(known(all_alive(&topology))),
        topology: Some(topology),
        clock_skew_ms: Some(2),
        ..Cluster::default()
    };
    cluster.events = VecDeque::from([
        event(
            402,
            EventCode::MemberJoined,
            Severity::Info,
            "node-1",
            "node-3 joined at localhost:8083",
        ),
        event(
            389,
            EventCode::RingChanged,
            Severity::Info,
            "node-1",
            "epoch 5: node-3 joined, 85 partitions moved in 0.8 s",
        ),
    ]);
    for event in &mut cluster.events {
        event.subject = Some(id("node-3"));
    }
    cluster.logs.insert(id("node-1"), log());
    settle(&mut cluster);
    cluster
}

fn log() -> NodeLog {
    let lines = [
        (402, LogLevel::Info, "node-3 joined at localhost:8083"),
        (
            200,
            LogLevel::Warn,
            "cannot send 3 hints to node-3 (localhost:8083): connection refused; they stay pending, and the next \
             attempt begins in 2 s. attempts=4",
        ),
        (
            198,
            LogLevel::Error,
            "cannot read a record of partition 17: checksum differs",
        ),
        (12, LogLevel::Debug, "compared 256 partitions with node-2"),
    ];
    let line = |(number, (ago, level, text)): (u64, (i64, LogLevel, &str))| LogLine {
        number,
        timestamp: before(ago),
        level,
        text: text.to_owned(),
    };
    NodeLog {
        lines: (1..).zip(lines).map(line).collect(),
        process: Some(known(1)),
        last: Some(4),
        problem: None,
    }
}

/// What a console knows at one moment.
#[derive(Debug, Clone)]
pub struct Scene {
    pub cluster: Cluster,
    pub link: LinkView,
    pub now_ms: u64,
    pub utc: Timestamp,
}

pub fn scene(link: LinkView, cluster: Cluster) -> Scene {
    Scene {
        cluster,
        link,
        now_ms: NOW_MS,
        utc: utc(),
    }
}

pub fn healthy() -> Scene {
    scene(link(), cluster(3))
}

/// A client without TLS.
pub fn client(endpoints: &[String]) -> Client {
    crate::connect::client(endpoints, &Access::default()).expect("a client")
}
