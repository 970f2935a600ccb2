//! `/api/v1/ring` and `/api/v1/cluster`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    api::{health::StatusResponse, membership::MembersResponse},
    id::{ClusterId, Epoch, NodeId, PartitionId},
    member::{Lifecycle, MemberStatus},
    topology::{ChangeKind, Directories, RingMember, Step, Table, Topology, Transition},
};

/// `GET /api/v1/ring`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RingResponse {
    pub ring: RingSummary,
    pub nodes: Vec<RingNode>,
    pub epoch: Epoch,
    pub digest: String,
    /// Replicas by partition, as indexes into `nodes`, the primary first.
    pub table: Table,
    pub transition: Option<TransitionInfo>,
    /// Whether the cluster uses data format 6, in which later writes hide a failed one.
    #[serde(default)]
    pub accepts_format_6: bool,
    /// Whether `SELECT` on the Redis port keeps databases apart.
    #[serde(default)]
    pub has_redis_databases: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RingSummary {
    pub physical_nodes: usize,
    /// Number of replicas of all partitions.
    pub virtual_nodes: usize,
    /// The replication factor; while it changes, the higher of the old and the new one.
    pub replicas: u8,
    pub partitions: u16,
    /// Start and primary of each partition, in ring order.
    pub ring: Vec<RingPoint>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RingPoint {
    /// First hash of the partition, sixteen hex digits.
    pub hash: String,
    #[schema(value_type = String)]
    pub node_id: NodeId,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RingNode {
    #[schema(value_type = String)]
    pub id: NodeId,
    pub address: String,
    pub zone: String,
    /// Number of partitions of which it is the primary.
    pub primaries: usize,
    /// Number of partitions of which it is a replica.
    pub replicas: usize,
    /// Share of all replicas, percent.
    pub owns_percent: f64,
    pub joining: bool,
    /// The running change removes it.
    #[serde(default)]
    pub leaving: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TransitionInfo {
    #[serde(default)]
    pub kind: ChangeKind,
    pub step: Step,
    /// Members that the change removes.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub leaving: Vec<NodeId>,
    #[schema(value_type = Vec<String>)]
    pub joining: Vec<NodeId>,
    /// Number of partitions whose replicas change.
    pub moving: usize,
    pub target: Table,
    /// The replication factor afterwards, if the change sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

impl RingResponse {
    /// The factor that is in force. It changes with the last epoch of a ring change.
    pub fn replication_factor(&self) -> u8 {
        let new = self.transition.as_ref().and_then(|t| t.replicas);
        let old = self
            .table
            .first()
            .filter(|_| new == Some(self.ring.replicas));
        old.map_or(self.ring.replicas, |row| row.len() as u8)
    }
}

pub fn ring_response(topology: &Topology) -> RingResponse {
    let partitions = topology.partition_count();
    let places: usize = topology.table.iter().map(Vec::len).sum();
    let nodes = topology.members.iter().enumerate().map(|(i, m)| {
        let holds = |row: &&Vec<u16>| row.iter().any(|r| usize::from(*r) == i);
        let replicas = topology.table.iter().filter(holds).count();
        let first = |row: &&Vec<u16>| row.first().is_some_and(|r| usize::from(*r) == i);
        RingNode {
            id: m.id.clone(),
            address: m.address.clone(),
            zone: m.zone.clone(),
            primaries: topology.table.iter().filter(first).count(),
            replicas,
            owns_percent: 100.0 * replicas as f64 / places.max(1) as f64,
            joining: topology.is_joining(&m.id),
            leaving: topology.is_leaving(&m.id),
        }
    });
    let ring = (0..partitions).filter_map(|p| {
        Some(RingPoint {
            hash: format!("{:016x}", crate::key::first_hash_of(p, partitions)),
            node_id: topology.replicas(p).first()?.clone(),
        })
    });
    RingResponse {
        ring: RingSummary {
            physical_nodes: topology.settled_members().count(),
            virtual_nodes: places,
            // released consoles refuse a table with longer rows
            replicas: topology.replication_factor.max(topology.next_factor()),
            partitions,
            ring: ring.collect(),
        },
        nodes: nodes.collect(),
        epoch: topology.epoch,
        digest: format!("{:016x}", topology.digest()),
        table: topology.table.clone(),
        transition: topology.transition.as_ref().map(|t| TransitionInfo {
            kind: t.kind.public(),
            replicas: t.new_factor(),
            step: t.step,
            joining: t.joining.clone(),
            leaving: t.leaving.clone(),
            moving: t
                .target
                .iter()
                .zip(&topology.table)
                .filter(|(a, b)| a != b)
                .count(),
            target: t.target.clone(),
        }),
        accepts_format_6: topology.accepts_format_6,
        has_redis_databases: topology.has_redis_databases,
    }
}

/// The inverse of [`ring_response`]. `None` if the response has no table or is inconsistent.
pub fn topology_from_response(ring: &RingResponse, cluster_id: &ClusterId) -> Option<Topology> {
    let member = |n: &RingNode| RingMember {
        id: n.id.clone(),
        address: n.address.clone(),
        zone: n.zone.clone(),
    };
    let topology = Topology {
        cluster_id: cluster_id.clone(),
        epoch: ring.epoch,
        replication_factor: ring.replication_factor(),
        members: ring.nodes.iter().map(member).collect(),
        table: ring.table.clone(),
        transition: ring.transition.as_ref().map(|t| Transition {
            kind: t.replicas.map_or(t.kind, |_| ChangeKind::Replicas),
            step: t.step,
            joining: t.joining.clone(),
            leaving: t.leaving.clone(),
            target: t.target.clone(),
        }),
        directories: Directories::new(),
        accepts_format_6: ring.accepts_format_6,
        has_redis_databases: ring.has_redis_databases,
    };
    topology.is_well_formed().then_some(topology)
}

/// A ring change requested by an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Add candidates (nodes started with `--join manual`).
    Join {
        #[schema(value_type = Vec<String>)]
        nodes: Vec<NodeId>,
    },
    /// Decommission a live member: move its data to the others, then remove it.
    Leave {
        #[schema(value_type = String)]
        node: NodeId,
    },
    /// Remove a dead member. The others take over its partitions.
    Remove {
        #[schema(value_type = String)]
        node: NodeId,
    },
    /// Replace a dead member by a candidate, which gets exactly its partitions.
    Replace {
        #[schema(value_type = String)]
        dead: NodeId,
        #[schema(value_type = String)]
        with: NodeId,
    },
    /// Balance the partitions over the current members and their zones.
    Rebalance {},
    /// Set the replication factor: give each key so many replicas.
    Replicas {
        #[schema(minimum = 1, maximum = 9)]
        count: u8,
    },
    /// Abort the running change and keep the current table.
    Cancel {},
}

/// `POST /api/v1/ring/plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    pub change: Change,
}

/// Preview of a change. Nothing has changed yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanResponse {
    /// Opaque. Valid on any node of the cluster while the ring is at `base_epoch`.
    pub plan_id: String,
    pub base_epoch: Epoch,
    pub change: Change,
    /// The replication factor before the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u8>,
    /// One sentence.
    pub summary: String,
    /// Number of partitions whose replicas change.
    pub partitions_moved: usize,
    /// Number of partitions copied, by receiving node.
    #[schema(value_type = std::collections::BTreeMap<String, usize>)]
    pub copies: std::collections::BTreeMap<NodeId, usize>,
    /// Estimated bytes to copy, from the reported load of the members.
    pub bytes_moved: u64,
    /// Share of each member before the change; `after` has the shares after it.
    pub before: Vec<PlannedShare>,
    pub after: Vec<PlannedShare>,
    /// What the operator should consider before applying the plan.
    pub risks: Vec<String>,
    /// Why the plan cannot be applied now; empty when it can.
    pub obstacles: Vec<String>,
    /// Those of `obstacles` that `force` overrides when the plan is applied: missing disk space, and read-only replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overridable: Vec<String>,
    /// The nodes that `table` (current) and `target` refer to by index.
    #[schema(value_type = Vec<String>)]
    pub members: Vec<NodeId>,
    pub table: Table,
    pub target: Table,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedShare {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    pub zone: String,
    /// Number of partitions of which it is a replica.
    pub replicas: usize,
    /// Number of partitions of which it is the primary.
    pub primaries: usize,
}

/// `POST /api/v1/ring/apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    pub plan_id: String,
    /// Start the change although disk space is missing, or replicas are read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The change is committed and running; `GET /api/v1/ring` shows its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApplyResponse {
    /// The epoch that started the change.
    pub epoch: Epoch,
    pub change: Change,
    /// One sentence.
    pub message: String,
}

/// `GET /api/v1/ring/locate?key=K`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LocateResponse {
    pub key: String,
    /// Sixteen hex digits.
    pub hash: String,
    pub partition: PartitionId,
    pub epoch: Epoch,
    /// The primary first.
    pub replicas: Vec<LocatedReplica>,
    pub quorum_available: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LocatedReplica {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    pub address: String,
    pub status: MemberStatus,
    pub lifecycle: Lifecycle,
    /// Becomes a replica with the running change.
    pub incoming: bool,
}

/// `GET /api/v1/cluster`: status, members and ring in one response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterResponse {
    pub status: StatusResponse,
    pub members: MembersResponse,
    pub ring: RingResponse,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topology_survives_the_round_trip() {
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        let member = |n: &str| RingMember {
            id: NodeId::new(n).expect("valid"),
            address: format!("{n}:1"),
            zone: "z".into(),
        };
        let mut topology = Topology::initial(cluster.clone(), member("a"), 3, 4);
        topology.members.push(member("b"));
        topology.transition = Some(Transition {
            kind: ChangeKind::Join,
            leaving: vec![],
            step: Step::Filling,
            joining: vec![NodeId::new("b").expect("valid")],
            target: vec![vec![0, 1]; 4],
        });
        let answer = ring_response(&topology);
        assert_eq!(answer.transition.as_ref().map(|t| t.moving), Some(4));
        let owned: f64 = answer.nodes.iter().map(|n| n.owns_percent).sum();
        assert!((owned - 100.0).abs() < 1e-9);
        assert_eq!(topology_from_response(&answer, &cluster), Some(topology));
        let bare = RingResponse {
            table: vec![],
            ..answer
        };
        assert_eq!(topology_from_response(&bare, &cluster), None);
    }

    #[test]
    fn a_new_factor_is_a_rebalance_that_released_consoles_accept() {
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        let member = |n: u16| RingMember {
            id: NodeId::new(&format!("n{n}")).expect("valid"),
            address: format!("n{n}:1"),
            zone: "z".into(),
        };
        // the last ring has fewer members than its factor
        for (factor, old, new) in [(3, 3, 5), (5, 5, 3), (7, 5, 3)] {
            let table = |length| vec![(0..length).collect(); 4];
            let topology = Topology {
                members: (0..5).map(member).collect(),
                table: table(old),
                transition: Some(Transition {
                    kind: ChangeKind::Replicas,
                    step: Step::Filling,
                    joining: vec![],
                    leaving: vec![],
                    target: table(new),
                }),
                ..Topology::initial(cluster.clone(), member(0), factor, 4)
            };
            let mut answer = ring_response(&topology);
            assert_eq!(topology_from_response(&answer, &cluster), Some(topology));
            let change = answer.transition.as_mut().expect("under way");
            let replicas = change.replicas.take().map(u16::from);
            assert_eq!((change.kind, replicas), (ChangeKind::Rebalance, Some(new)));
            assert!(topology_from_response(&answer, &cluster).is_some());
        }
    }
}
