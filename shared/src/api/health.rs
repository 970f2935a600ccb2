//! `GET /api/v1/status`.

mod problem;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::problem::{Problem, ProblemCode};
use super::top::ClientId;
use crate::{
    api::{
        background::BackgroundStatus,
        change_sets::StalledChangeSet,
        procedure::{CleanRestartStatus, ProcedureStatus},
    },
    id::{Epoch, Generation, NodeId},
    member::{Lifecycle, MemberStatus},
    quorum::{ClusterHealth, PartitionCounts},
    settings::{self, TakesEffect},
};

/// The node, its storage, its replication, and its view of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatusResponse {
    pub node: NodeStatus,
    pub storage: StorageStatus,
    pub replication: ReplicationStatus,
    pub cluster: ClusterStatus,
    /// Absent while gossip is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossip: Option<GossipHealth>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub background: Option<BackgroundStatus>,
    /// The unsupported features that clients of the Redis port have used since the node started; the latest 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redis_refusals: Vec<RedisRefusal>,
    /// Absent unless the commands of a Redis connection have queued, which `redis_overlap` prevents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_queues: Option<RedisQueues>,
    /// The change sets that this node tries to apply, without progress for 10 s or more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled_change_sets: Vec<StalledChangeSet>,
    /// Absent while no limit of an operator is in force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<super::limits::ActiveLimits>,
    /// Unix seconds.
    pub timestamp: i64,
}

/// How often many commands of one connection have waited for each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RedisQueues {
    /// Of the last one.
    pub client: ClientId,
    /// Since the last minute without any.
    pub count: u64,
    #[schema(value_type = String, format = DateTime)]
    pub last: Timestamp,
}

/// The commands of one client that need something which the Redis port lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RedisRefusal {
    pub client: ClientId,
    /// Completes "the port does not support ...".
    pub lacks: String,
    /// It is a `SELECT` in a cluster without databases. Such entries end when they are enabled.
    pub is_of_database: bool,
    pub count: u64,
    #[schema(value_type = String, format = DateTime)]
    pub last: Timestamp,
}

/// What a node requires of its connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessStatus {
    /// Whether connections may use TLS.
    pub tls: bool,
    /// Whether clients log in with tokens.
    pub login: bool,
    /// Whether connections without TLS and requests without a sufficient token are refused, but for
    /// `/healthz` and `/readyz`.
    pub enforced: bool,
    /// When the first certificate of `chain` expires. Absent without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub certificate_expires: Option<Timestamp>,
    /// The certificate of this node, then each CA above it. Empty without TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chain: Vec<ChainCertificate>,
    /// Tokens that expire within a week, and expired ones that a client sent in the last hour; the first 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiring_tokens: Vec<ExpiringToken>,
    /// Nodes that this node reaches only without TLS, by address, with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plain_nodes: BTreeMap<String, String>,
    /// Requests of the last hour that will be refused once access is enforced, by token, address and missing
    /// right.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub insufficient: Vec<InsufficientToken>,
    /// The name of the token of this request. Absent without a valid one and in `/ws`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The permissions of that token. Absent without `token`, unless `enforced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<crate::rights::Rights>,
}

/// A certificate on which the TLS of a node depends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChainCertificate {
    /// E.g. `O=Example, CN=Issuing CA`.
    pub subject: String,
    /// False for the certificate of the node.
    pub ca: bool,
    /// `tls.crt` or `ca.crt`.
    pub file: String,
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
    /// When the node begins to report `CERTIFICATE_EXPIRES` for it.
    #[schema(value_type = String, format = DateTime)]
    pub warning_from: Timestamp,
}

/// A token that the operator should replace or remove.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExpiringToken {
    pub name: String,
    /// The first moment at which it is not valid.
    #[schema(value_type = String, format = DateTime)]
    pub expires: Timestamp,
}

/// Requests that the token of their client does not allow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InsufficientToken {
    /// The name of the token; absent without a valid one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// IP address of the client, or of the node that forwarded the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// `operate`, `read`, `write`, or `token` without a valid one.
    pub missing: String,
    /// The latest such request.
    #[schema(value_type = String, format = DateTime)]
    pub last: Timestamp,
}

/// Summary of a node's gossip engine; `/gossip/status` has the details.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GossipHealth {
    /// Lifeguard health score: 0 is healthy, higher means that this node itself responds late.
    pub health_score: u32,
    /// Why the score is not 0, most important reason first.
    #[serde(default)]
    pub health_reasons: Vec<String>,
    /// Members that respond to this node over TCP but not over UDP.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub udp_blocked: Vec<NodeId>,
    /// Since when this node's own UDP has been blocked: members respond over TCP, but none over
    /// UDP. Absent while it is not blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub own_udp_blocked_since: Option<Timestamp>,
    /// Addresses of configured seeds that have not responded for a minute.
    #[serde(default)]
    pub seeds_unreachable: Vec<String>,
    /// Members that this node does not reach directly, whatever others report of them; the first 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<UnreachedMember>,
}

/// A member that a node does not reach directly. It may be down, or only the path to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnreachedMember {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// `host:port` that does not answer.
    pub address: String,
    /// Whether TCP fails. Requests between nodes need it.
    pub tcp: bool,
    /// Whether UDP fails. Gossip needs it.
    pub udp: bool,
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// The latest error.
    pub error: String,
    /// Why the probes of this path fail. Absent if only gossip misses the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<PathFault>,
    /// Only new connections fail: those that were opened earlier still carry small and large requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub connected: bool,
}

/// Why the requests of one node do not reach another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PathFault {
    /// The certificates do not match, or only one side has any.
    Tls,
    /// Small messages pass and large ones do not, as with a wrong MTU.
    LargeMessages,
    /// Another node or program answers at the address, or rejects this node.
    Rejected,
    /// The name of the member has no address.
    Name,
    /// Attempts to connect get no answer, or there is no route.
    Blocked,
    /// Nothing listens at the port, or the member accepts no connections.
    Refused,
    /// A connection opens, but the member does not answer in time.
    Silent,
    /// Probes fail again and again, with successes between them.
    Intermittent,
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// The container or pod that runs a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Container {
    pub engine: Engine,
    /// The ID of the container or the name of the pod, if the node knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The namespace of the pod, if the node knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// Also an engine that the node does not recognise.
    Docker,
    Podman,
    Kubernetes,
    /// An engine that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// How the process of a node was started. Members remember it of each other, for when it is down.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProcessInfo {
    pub pid: u32,
    /// Git commit the binary was built from.
    pub commit: String,
    /// `ringd` flags that start it with its configuration.
    pub start_flags: Vec<String>,
    /// The systemd unit that runs it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Present if it runs in the container image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// Path of the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

/// How the settings of a running node differ from its config file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ConfigFileStatus {
    pub path: String,
    /// Keys that were changed in the file after the node had read it.
    pub changed: Vec<String>,
    /// Keys whose value in the file has no effect, because a flag or variable gives another.
    pub overridden: Vec<String>,
    /// Why the running version could not start with the file any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The file does not exist, which is also the `error`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
    /// The `error` is only that the node cannot read the file since it gave up root. A start as root can.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_root: bool,
}

/// Why the next start of a node with its config file would do harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartRisk {
    /// The process would exit.
    Invalid,
    /// It would be another node, or in another cluster.
    OtherIdentity,
    /// It would lack the writes that go to its present data directory.
    OtherDirectory,
}

impl ConfigFileStatus {
    /// Whether one of the changed settings takes effect in this way.
    pub fn has_change(&self, way: TakesEffect) -> bool {
        let mut changed = self.changed.iter().filter_map(|key| settings::find(key));
        changed.any(|setting| setting.takes_effect == way)
    }

    /// Correct procedures cause none: a script may delete its temporary file, a new binary may know further settings,
    /// and a data directory moves during a standby.
    pub fn start_risk(&self, node: &NodeStatus) -> Option<StartRisk> {
        if self.error.is_some() {
            (!self.absent && !self.needs_root && !node.program_replaced)
                .then_some(StartRisk::Invalid)
        } else if self.has_change(TakesEffect::ColdStart) {
            Some(StartRisk::OtherIdentity)
        } else {
            (self.has_change(TakesEffect::WithData) && node.lifecycle != Lifecycle::Standby)
                .then_some(StartRisk::OtherDirectory)
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    #[schema(value_type = String)]
    pub id: NodeId,
    /// Advertised `host:port`.
    pub address: String,
    pub status: MemberStatus,
    pub lifecycle: Lifecycle,
    /// What the node waits for while it is not serving, or is serving without a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// Present with `waiting_for`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_cause: Option<WaitingCause>,
    /// The code of the reason why it is not admitted, such as `TOO_OLD`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_refusal: Option<String>,
    pub zone: String,
    pub version: String,
    /// Git commit the binary was built from, `unknown` outside a checkout.
    pub commit: String,
    pub generation: Generation,
    #[schema(value_type = String, format = DateTime)]
    pub start_time: Timestamp,
    pub uptime_seconds: u64,
    pub pid: u32,
    /// `ringd` flags that start this node with its current configuration, whatever its source.
    /// Paths are absolute. Seeds are omitted because they may be outdated, and settings of a config file because a flag
    /// would override later edits.
    #[serde(default)]
    pub start_flags: Vec<String>,
    /// The systemd unit that runs this process, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Present if it runs in the container image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// Path of the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The program file has been replaced since this process started; a restart runs the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub program_replaced: bool,
    /// A rolling restart lost its console within the last hour, before it came to this process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_missed: bool,
    /// With `restart_missed`: its operator has cancelled it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_cancelled: bool,
    /// What the last restart could not apply, and why. The node serves without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_failure: Option<String>,
    /// Absent in older bundles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clean_restart: Option<CleanRestartStatus>,
    /// The address of another process that serves with this node's ID, from a copy of its data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate_at: Option<String>,
    /// The time that its timestamps have reached, if that is more than 5 s ahead of its clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub timestamps_ahead_until: Option<jiff::Timestamp>,
    /// Absent if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_port: Option<u16>,
    /// Settings that have no effect or probably cannot work, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub setting_warnings: Vec<String>,
    /// Absent without a config file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_file: Option<Box<ConfigFileStatus>>,
    /// Why a new process would exit, unless `config_file` or the problem `FILE_NOT_LOADED` says so. The node tests that
    /// every ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_obstacle: Option<String>,
    /// The absolute path of the data directory in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
    /// The running restart procedure that includes this node, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub procedure: Option<ProcedureStatus>,
    /// The pauses of the process in the last ten seconds. Absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pauses: Option<Pauses>,
    /// What must be equal on all nodes, by name: a setting's value, or a digest that reveals no secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uniform: BTreeMap<String, String>,
    /// Absent on systems without `/proc`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
}

/// Why a node waits, where its lifecycle has more than one cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WaitingCause {
    /// It drains because its process is about to end.
    Stopping,
    /// It is recovering because its clock is far off.
    WrongClock,
    /// It is joining, and its seeds have yet to admit it or to found a cluster with it.
    Seed,
    /// It is on its way into another cluster.
    Merging,
    /// It has left the ring, and has handed over all its data.
    Left,
    /// It is out of the ring, perhaps with data that no member has.
    NoMember,
    /// It refuses keys, because it is alone in its cluster, and the ring of another one lists it.
    SecondCluster,
    /// Any other cause, also one that only a later release knows.
    #[serde(other)]
    Other,
}

/// What a process takes of its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Usage {
    /// Processor time in user and system mode, milliseconds.
    pub cpu_ms: u64,
    /// The same per second, over the last ten seconds: 1000 is one processor. Absent in the first second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_ms_per_s: Option<u32>,
    /// Resident memory.
    pub memory_bytes: u64,
}

/// Times in which a process did not run: it was stopped, swapped out, or got no processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pauses {
    pub count: u32,
    /// Their sum, at least.
    pub ms: u32,
}

/// A store with which a node can continue if no replica can supply its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FallbackStatus {
    /// Absent if its commit log has no write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_write: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StorageStatus {
    /// `sled`.
    pub engine: String,
    /// Keys with a value on this node.
    pub key_count: u64,
    pub tombstones: u64,
    /// Disk space that the store takes, with what it holds in reserve.
    pub bytes_on_disk: u64,
    /// `fsync`: writes are synced to disk before they are acknowledged.
    pub durability: String,
    pub read_only: bool,
    /// Absent when storage is writable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only_reason: Option<String>,
    /// The store has taken no write for 15 s, although one is waiting. `read_only` is then true as well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// Mean time of the latest syncs of the commit log, microseconds; each write waits for one. Absent without
    /// writes in the last ten seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_us: Option<u32>,
    /// Free space on the disk of the data directory; absent when unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// What the node can still copy from other replicas. At 0 a transfer pauses, so that clients can go on writing.
    /// Absent when unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_room_bytes: Option<u64>,
    /// When the node will refuse writes. Absent unless free space has shrunk steadily for ten minutes or more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_seconds: Option<u64>,
    /// A store that the node has set aside, and whose data no replica could restore. `ringd --salvage` reads it.
    /// Absent once the operator has removed that directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<String>,
    /// What the store lacks although the node serves it, because no replica could supply that.
    /// Absent once the operator has accepted the loss with `POST /api/v1/admin/refill`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// When the node last began to serve without acknowledged writes. It stays after the operator has accepted that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub lost_at: Option<Timestamp>,
    /// Absent unless the node is recovering, and has set an older or incomplete store aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<FallbackStatus>,
    /// The journals of key history, one for each of `history.prefixes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub journals: Vec<super::versions::JournalStatus>,
    /// Pending hints on this node, by target node.
    #[schema(value_type = BTreeMap<String, u64>)]
    pub hints_owed: BTreeMap<NodeId, u64>,
    /// Number of partitions to compare with each member, because hints for it were dropped.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, u64>)]
    pub dirty_partitions: BTreeMap<NodeId, u64>,
    /// Members that block the garbage collection of tombstones.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub tombstones_wait_for: Vec<NodeId>,
    /// Background work that could proceed, and has not shrunk for some time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<StalledBacklog>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StalledBacklog {
    pub kind: BacklogKind,
    /// The member that it is for; absent for tombstones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub node_id: Option<NodeId>,
    pub count: u64,
    /// The count `seconds` ago.
    pub was: u64,
    pub seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BacklogKind {
    Hints,
    DirtyPartitions,
    Tombstones,
    /// A kind that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// The greatest value in [`ReplicationStatus::replica_latency_us`]: answers did not come in time.
pub const REPLICA_LATE_US: u32 = 200_000;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationStatus {
    pub replication_factor: u8,
    /// `floor(min(RF, members) / 2) + 1`.
    pub quorum_size: usize,
    pub total_nodes: usize,
    pub alive_nodes: usize,
    /// This node can reach a quorum of every partition.
    pub quorum_available: bool,
    #[schema(value_type = String)]
    pub current_node: NodeId,
    pub partitions: PartitionCounts,
    /// Partitions that this node copies from other replicas, for a ring change or because it lost its data.
    /// Absent when there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<CopyProgress>,
    /// Client requests per second that this node could not carry out, over the last ten seconds: too few
    /// replicas, no answer in time, too many requests.
    #[serde(default)]
    pub refused_per_s: u32,
    /// The same requests as counts. Absent without any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<FailedRequests>,
    /// Mean time in which each replica answers the reads of this node, microseconds. 200000 if its last
    /// answers did not come in time. Has only replicas that were asked in the last seconds, and is absent
    /// without any. Not in `/ws` and `/api/v1/cluster`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, u32>)]
    pub replica_latency_us: BTreeMap<NodeId, u32>,
    /// The least such time since this node started. A replica that always took so long is far away, not slow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, u32>)]
    pub replica_fastest_us: BTreeMap<NodeId, u32>,
}

/// The client requests of the last `seconds` that a node could not carry out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedRequests {
    /// By error code, such as `DEADLINE_EXCEEDED`.
    pub by_code: BTreeMap<String, u64>,
    /// Requests that it carried out in the same time.
    pub served: u64,
    pub seconds: u64,
    /// When the latest one failed.
    #[schema(value_type = String, format = DateTime)]
    pub last: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyProgress {
    pub partitions: usize,
    pub copied: usize,
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// Empty while the node has not joined a cluster.
    pub cluster_id: String,
    pub health: ClusterHealth,
    pub ring_epoch: Epoch,
    pub ring_digest: String,
    pub membership_digest: String,
    pub problems: Vec<Problem>,
}
