//! Topology: members, replicas of each partition, and the running change.
//!
//! A [`Topology`] also determines its voters. A majority of them commits the next topology, with
//! the next epoch.
//!
//! A change has two steps (`docs/design/topology.md`). In [`Step::Filling`], writes need a quorum of the
//! old
//! **and** of the new replicas, reads one of the old replicas. In [`Step::Dual`], reads need both
//! quorums too. Then the new table replaces the old one.

mod encoding;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::{ClusterId, DirectoryId, Epoch, NodeId, PartitionId},
    key::Key,
    quorum::{QuorumRequirement, ReplicaGroup},
};

/// Replicas per partition, if the cluster has enough members.
pub const REPLICATION_FACTOR_DEFAULT: u8 = 3;
pub const REPLICATION_FACTOR_MAX: u8 = 9;
/// Maximum number of voters on the next topology.
pub const VOTERS_MAX: usize = 7;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingMember {
    pub id: NodeId,
    /// `host:port` advertised when it joined. Used while gossip has no newer address.
    pub address: String,
    pub zone: String,
}

/// Replicas by partition, as indexes into [`Topology::members`]. The first one is the primary.
pub type Table = Vec<Vec<u16>>;

/// Step of a running change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// New replicas receive writes and copy existing data; reads use the old replicas.
    Filling,
    /// Reads need a quorum of the old and of the new replicas.
    Dual,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// New members join.
    #[default]
    Join,
    /// A live member moves its data to the others and leaves (decommission).
    Leave,
    /// The other members take over the partitions of a dead one.
    Remove,
    /// A new member takes over exactly the partitions of a dead one.
    Replace,
    /// Balances the partitions over the same members and their zones.
    Rebalance,
    /// Changes the replication factor. Responses and events show it as `rebalance`, with `replicas`.
    Replicas,
}

impl ChangeKind {
    /// As the API shows it.
    #[must_use]
    pub fn public(self) -> Self {
        match self {
            Self::Replicas => Self::Rebalance,
            other => other,
        }
    }
}

/// A running change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    #[serde(default)]
    pub kind: ChangeKind,
    pub step: Step,
    /// Members that are not in the old table. They do not vote until the change is complete.
    pub joining: Vec<NodeId>,
    /// Members that the change removes. They vote until it is complete.
    #[serde(default)]
    pub leaving: Vec<NodeId>,
    /// The table after the change.
    pub target: Table,
}

impl Transition {
    /// The replication factor after the change, if that changes. Until the end, the topology has the old one.
    pub fn new_factor(&self) -> Option<u8> {
        let row = self
            .target
            .first()
            .filter(|_| self.kind == ChangeKind::Replicas)?;
        u8::try_from(row.len()).ok()
    }

    /// Whether the replicas that remain in a row bootstrap it again, because its length changes from `old` to `new`.
    /// A write that is on a majority of a row need not be on a majority of a shorter one.
    ///
    /// The removal of one dead replica of three is exempt: it is urgent, and every later read asks both others.
    pub fn bootstraps_remaining(&self, old: usize, new: usize) -> bool {
        new < old && (self.kind, old) != (ChangeKind::Remove, 3)
    }
}

/// The data directory that counts as the member of this name.
pub type Directories = BTreeMap<NodeId, DirectoryId>;

/// A committed topology.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")] // the text format; `encoding` has the binary one
pub struct Topology {
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    pub replication_factor: u8,
    /// Sorted by ID. During a change, the union of old and new members.
    pub members: Vec<RingMember>,
    /// The current table; during a change, the old one.
    pub table: Table,
    pub transition: Option<Transition>,
    /// Only another epoch puts another directory in a member's place. Any directory counts for a
    /// member without an entry; data formats 1 and 2 have no entries.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub directories: Directories,
    /// False only as an older release has stored or sent it. A node never uses such a topology: it migrates its own
    /// at the start, and refuses that of a peer.
    #[serde(default)]
    pub accepts_format_6: bool,
    /// `SELECT` on the Redis port keeps [databases](crate::database) apart. It is never unset.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_redis_databases: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

impl Topology {
    /// The first topology of a new cluster, with one member.
    pub fn initial(
        cluster_id: ClusterId,
        founder: RingMember,
        replication_factor: u8,
        partition_count: u16,
    ) -> Self {
        Self {
            cluster_id,
            epoch: 1,
            replication_factor,
            members: vec![founder],
            table: vec![vec![0]; usize::from(partition_count)],
            transition: None,
            directories: Directories::new(),
            accepts_format_6: true,
            has_redis_databases: false,
        }
    }

    /// The replication factor after the running change.
    pub fn next_factor(&self) -> u8 {
        let new = self.transition.as_ref().and_then(Transition::new_factor);
        new.unwrap_or(self.replication_factor)
    }

    pub fn partition_count(&self) -> u16 {
        self.table.len() as u16
    }

    pub fn partition_of(&self, key: &Key) -> PartitionId {
        key.partition(self.partition_count())
    }

    pub fn member(&self, id: &NodeId) -> Option<&RingMember> {
        self.members.iter().find(|m| &m.id == id)
    }

    pub fn contains(&self, id: &NodeId) -> bool {
        self.member(id).is_some()
    }

    /// Whether this data directory counts as the member. Any does for a member without an entry.
    pub fn lists(&self, id: &NodeId, directory: DirectoryId) -> bool {
        let listed = self.directories.get(id);
        listed.is_none_or(|listed| *listed == directory)
    }

    pub fn is_joining(&self, id: &NodeId) -> bool {
        self.transition
            .as_ref()
            .is_some_and(|t| t.joining.contains(id))
    }

    pub fn is_leaving(&self, id: &NodeId) -> bool {
        self.transition
            .as_ref()
            .is_some_and(|t| t.leaving.contains(id))
    }

    /// Members without those that are still joining.
    pub fn settled_members(&self) -> impl Iterator<Item = &RingMember> {
        self.members.iter().filter(|m| !self.is_joining(&m.id))
    }

    fn ids(&self, replicas: &[u16]) -> Vec<NodeId> {
        let mut ids = Vec::with_capacity(replicas.len());
        ids.extend(self.ids_in(replicas).cloned());
        ids
    }

    fn ids_in(&self, replicas: &[u16]) -> impl Iterator<Item = &NodeId> {
        let member = |i: &u16| self.members.get(usize::from(*i));
        replicas.iter().filter_map(member).map(|m| &m.id)
    }

    /// Current replicas, the primary first.
    pub fn replicas(&self, partition: PartitionId) -> Vec<NodeId> {
        self.table
            .get(usize::from(partition))
            .map(|r| self.ids(r))
            .unwrap_or_default()
    }

    /// Replicas after the running change; `None` if it does not affect the partition.
    pub fn target_replicas(&self, partition: PartitionId) -> Option<Vec<NodeId>> {
        let target = self
            .transition
            .as_ref()?
            .target
            .get(usize::from(partition))?;
        let current = self.table.get(usize::from(partition))?;
        (target != current).then(|| self.ids(target))
    }

    /// The old and the new replicas of the partitions that the running change affects, each pair once.
    /// In a small ring most partitions have the same pair as others.
    pub fn distinct_moves(&self) -> Vec<(Vec<NodeId>, Vec<NodeId>)> {
        let Some(transition) = &self.transition else {
            return Vec::new();
        };
        let mut seen = BTreeSet::new();
        let pairs = self.table.iter().zip(&transition.target);
        pairs
            .filter(|&(old, new)| old != new && seen.insert((old, new)))
            .map(|(old, new)| (self.ids(old), self.ids(new)))
            .collect()
    }

    /// Old and new replicas without duplicates, the old ones first.
    pub fn all_replicas(&self, partition: PartitionId) -> Vec<NodeId> {
        let mut all = self.replicas(partition);
        for id in self.target_replicas(partition).unwrap_or_default() {
            if !all.contains(&id) {
                all.push(id);
            }
        }
        all
    }

    /// The quorums that an operation on `partition` needs.
    pub fn requirement(&self, partition: PartitionId, access: Access) -> QuorumRequirement {
        let old = ReplicaGroup::majority_of(self.replicas(partition));
        let Some(target) = self.target_replicas(partition) else {
            return QuorumRequirement::from_iter([old]);
        };
        let step = self.transition.as_ref().map(|t| t.step);
        match (access, step) {
            (Access::Read, Some(Step::Filling)) => QuorumRequirement::from_iter([old]),
            _ => QuorumRequirement::from_iter([old, ReplicaGroup::majority_of(target)]),
        }
    }

    /// Whether `node` is an old or new replica of the partition.
    pub fn is_replica(&self, partition: PartitionId, node: &NodeId) -> bool {
        let is_in = |table: &Table| {
            let row = table.get(usize::from(partition));
            row.is_some_and(|row| self.ids_in(row).any(|id| id == node))
        };
        is_in(&self.table) || self.transition.as_ref().is_some_and(|t| is_in(&t.target))
    }

    /// The partitions that `node` gains in the running change.
    pub fn partitions_gained_by(&self, node: &NodeId) -> Vec<PartitionId> {
        (0..self.partition_count())
            .filter(|p| {
                self.target_replicas(*p).is_some_and(|t| t.contains(node))
                    && !self.replicas(*p).contains(node)
            })
            .collect()
    }

    /// The partitions that `node` copies in the running change: those that it gains, and those that it keeps
    /// [in a shorter row](Transition::bootstraps_remaining).
    pub fn partitions_to_bootstrap(&self, node: &NodeId) -> Vec<PartitionId> {
        let Some(change) = &self.transition else {
            return Vec::new();
        };
        let is_in = |row: &[u16]| self.ids_in(row).any(|id| id == node);
        let rows = (0..).zip(self.table.iter().zip(&change.target));
        rows.filter(|(_, (old, new))| {
            is_in(new) && (!is_in(old) || change.bootstraps_remaining(old.len(), new.len()))
        })
        .map(|(partition, _)| partition)
        .collect()
    }

    /// The voters on epoch `self.epoch + 1`: at most [`VOTERS_MAX`] settled members, taken from the
    /// zones in turn.
    pub fn voters(&self) -> Vec<NodeId> {
        let mut by_zone: Vec<(&str, Vec<&RingMember>)> = Vec::new();
        for member in self.settled_members() {
            match by_zone.iter_mut().find(|(zone, _)| *zone == member.zone) {
                Some((_, list)) => list.push(member),
                None => by_zone.push((&member.zone, vec![member])),
            }
        }
        by_zone.sort_by(|a, b| a.0.cmp(b.0));
        let longest = by_zone
            .iter()
            .map(|(_, list)| list.len())
            .max()
            .unwrap_or(0);
        let mut voters: Vec<&RingMember> = Vec::new();
        for rank in 0..longest {
            voters.extend(by_zone.iter().filter_map(|(_, list)| list.get(rank)));
        }
        voters
            .into_iter()
            .take(VOTERS_MAX)
            .map(|m| m.id.clone())
            .collect()
    }

    /// Whether this topology repeats the step of `before` in the next epoch.
    pub fn repeats_step_of(&self, before: &Self) -> bool {
        self.transition.is_some()
            && self.transition == before.transition
            && self.epoch == before.epoch + 1
    }

    /// Whether the change of `before` goes on here, and none of its steps was undone in between.
    ///
    /// Epochs may be missing before the second step: it needs progress from the listed directory of
    /// each node that gains partitions, so such a node has not missed a restart of the change.
    pub fn continues_change_of(&self, before: &Self) -> bool {
        let (Some(now), Some(then)) = (&self.transition, &before.transition) else {
            return false;
        };
        let same = (now.kind, &now.joining, &now.leaving, &now.target)
            == (then.kind, &then.joining, &then.leaving, &then.target);
        let gap_is_safe = now.step == Step::Dual && !self.directories.is_empty();
        same && (self.epoch == before.epoch + 1 || self.epoch > before.epoch && gap_is_safe)
    }

    /// The epoch of the first step of the change under way. In the second step, the epoch before
    /// counts, also when that was a repetition.
    pub fn filling_epoch(&self) -> Option<Epoch> {
        self.transition.as_ref().map(|change| match change.step {
            Step::Filling => self.epoch,
            Step::Dual => self.epoch.saturating_sub(1),
        })
    }

    pub fn voter_majority(&self) -> usize {
        self.voters().len() / 2 + 1
    }

    /// Equal on all nodes with the same topology.
    pub fn digest(&self) -> u64 {
        xxh3_64(&postcard::to_stdvec(self).unwrap_or_default())
    }

    /// Whether indexes and counts are consistent. Checked on data from disk and from peers.
    pub fn is_well_formed(&self) -> bool {
        let tables =
            || std::iter::once(&self.table).chain(self.transition.as_ref().map(|t| &t.target));
        let members = self.members.len();
        let sorted = self.members.windows(2).all(|w| w[0].id < w[1].id);
        let longest = self.replication_factor.max(self.next_factor());
        let rows_ok = tables().flatten().all(|row| {
            !row.is_empty()
                && row.len() <= usize::from(longest)
                && row.iter().all(|i| usize::from(*i) < members)
                && row.iter().enumerate().all(|(at, i)| !row[..at].contains(i))
        });
        // joining nodes are members without replicas, and not the only members
        let joiners_ok = self.transition.iter().all(|t| {
            let in_force = |id: &NodeId| {
                let at = self.members.iter().position(|m| &m.id == id);
                at.is_none_or(|at| self.table.iter().flatten().any(|i| usize::from(*i) == at))
            };
            t.joining.len() < members && !t.joining.iter().any(in_force)
        });
        // leaving nodes are members without future replicas, and are not joining
        let leavers_ok = self.transition.iter().all(|t| {
            let is_to_hold = |id: &NodeId| {
                let at = self.members.iter().position(|m| &m.id == id);
                at.is_none_or(|at| t.target.iter().flatten().any(|i| usize::from(*i) == at))
            };
            let stays = |id: &NodeId| t.joining.contains(id) || is_to_hold(id);
            t.leaving.len() < members && !t.leaving.iter().any(stays)
        });
        self.epoch >= 1
            && joiners_ok
            && leavers_ok
            && members > 0
            && sorted
            && self.replication_factor >= 1
            && self.table.len().is_power_of_two()
            && self.table.len() <= 1 << 15
            && tables().all(|t| t.len() == self.table.len())
            && rows_ok
            && self.directories.keys().all(|id| self.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, zone: &str) -> RingMember {
        RingMember {
            id: NodeId::new(name).expect("valid"),
            address: format!("{name}:1"),
            zone: zone.into(),
        }
    }

    fn topology(names: &[(&str, &str)], table: Table, transition: Option<Transition>) -> Topology {
        Topology {
            cluster_id: ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid"),
            epoch: 4,
            replication_factor: 3,
            members: names.iter().map(|(n, z)| member(n, z)).collect(),
            table,
            transition,
            directories: Directories::new(),
            accepts_format_6: true,
            has_redis_databases: false,
        }
    }

    #[test]
    fn moves_are_distinct_if_their_old_or_their_new_replicas_are() {
        let names = [("a", "z"), ("b", "z"), ("c", "z"), ("d", "z")];
        let (abc, abd, bcd) = (|| vec![0, 1, 2], || vec![0, 1, 3], || vec![1, 2, 3]);
        let table = vec![abc(), abc(), abc(), abd(), abc()];
        assert_eq!(topology(&names, table.clone(), None).distinct_moves(), []);

        let change = Some(Transition {
            step: Step::Filling,
            kind: ChangeKind::Join,
            leaving: vec![],
            joining: vec![NodeId::new("d").expect("valid")],
            target: vec![bcd(), abc(), bcd(), bcd(), abd()],
        });
        let ring = topology(&names, table, change);
        let moves = [(abc(), bcd()), (abd(), bcd()), (abc(), abd())];
        let moves = moves.map(|(old, new)| (ring.ids(&old), ring.ids(&new)));
        assert_eq!(ring.distinct_moves(), moves);
    }

    #[test]
    fn requirements_follow_the_steps() {
        let names = [("a", "z"), ("b", "z"), ("c", "z"), ("d", "z")];
        let change = |step| {
            Some(Transition {
                step,
                kind: ChangeKind::Join,
                leaving: vec![],
                joining: vec![NodeId::new("d").expect("valid")],
                target: vec![vec![0, 1, 3], vec![0, 1, 2]],
            })
        };
        let table = vec![vec![0, 1, 2], vec![0, 1, 2]];
        let groups = |t: &Topology, p, access| t.requirement(p, access).groups.len();

        let filling = topology(&names, table.clone(), change(Step::Filling));
        assert!(filling.is_well_formed());
        assert_eq!(groups(&filling, 0, Access::Write), 2);
        assert_eq!(groups(&filling, 0, Access::Read), 1);
        assert_eq!(
            groups(&filling, 1, Access::Write),
            1,
            "partition not affected"
        );
        assert_eq!(
            filling.partitions_gained_by(&NodeId::new("d").expect("valid")),
            vec![0]
        );

        let dual = topology(&names, table.clone(), change(Step::Dual));
        assert_eq!(groups(&dual, 0, Access::Read), 2);
        assert_eq!(dual.voters().len(), 3, "joining members do not vote");
        assert_eq!(dual.all_replicas(0).len(), 4);
        let replicas_of = |p| {
            dual.members
                .iter()
                .filter(|m| dual.is_replica(p, &m.id))
                .count()
        };
        assert_eq!([0, 1, 2].map(replicas_of), [4, 3, 0]);
    }

    #[test]
    fn voters_are_spread_over_zones() {
        let names: Vec<(String, &str)> = (0..12)
            .map(|i| (format!("n{i:02}"), ["x", "y", "z"][i / 4]))
            .collect();
        let names: Vec<(&str, &str)> = names.iter().map(|(n, z)| (n.as_str(), *z)).collect();
        let t = topology(&names, vec![vec![0, 1, 2]], None);
        let voters: Vec<String> = t.voters().iter().map(ToString::to_string).collect();
        assert_eq!(voters, ["n00", "n04", "n08", "n01", "n05", "n09", "n02"]);
        assert_eq!(t.voter_majority(), 4);
    }

    #[test]
    fn malformed_tables_are_recognised() {
        let good = topology(
            &[("a", "z"), ("b", "z")],
            vec![vec![0, 1], vec![1, 0]],
            None,
        );
        assert!(good.is_well_formed());
        let edits: [fn(&mut Topology); 5] = [
            |t| t.table[0] = vec![],
            |t| t.table[0] = vec![0, 9],
            |t| t.table[0] = vec![1, 1],
            |t| t.members.swap(0, 1),
            |t| t.table.push(vec![0]),
        ];
        for (n, edit) in edits.iter().enumerate() {
            let mut bad = good.clone();
            edit(&mut bad);
            assert!(!bad.is_well_formed(), "edit {n}");
        }

        let joining = |names: &[&str]| Topology {
            table: vec![vec![0], vec![0]],
            transition: Some(Transition {
                step: Step::Filling,
                kind: ChangeKind::Join,
                leaving: vec![],
                joining: names
                    .iter()
                    .map(|n| NodeId::new(n).expect("valid"))
                    .collect(),
                target: good.table.clone(),
            }),
            ..good.clone()
        };
        assert!(joining(&["b"]).is_well_formed());
        for bad in [&["a"][..], &["x"], &["a", "b"]] {
            assert!(!joining(bad).is_well_formed(), "{bad:?} cannot be joining");
        }

        let leaving = |names: &[&str]| {
            let mut t = joining(&[]);
            t.table = good.table.clone();
            let change = t.transition.as_mut().expect("a change");
            change.target = vec![vec![0], vec![0]];
            change.leaving = names
                .iter()
                .map(|n| NodeId::new(n).expect("valid"))
                .collect();
            t
        };
        assert!(leaving(&["b"]).is_well_formed());
        for bad in [&["a"][..], &["x"], &["a", "b"]] {
            assert!(!leaving(bad).is_well_formed(), "{bad:?} cannot be leaving");
        }
    }
}
