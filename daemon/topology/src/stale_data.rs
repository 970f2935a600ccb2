//! Which partitions hold stale data, or no data, when a node enters a topology. Pure.
//!
//! Data of a partition that a node no longer replicates may have been deleted in the meantime, and the
//! tombstone collected without this node's confirmation. So a node that gains the partition again deletes
//! its old data first, even if it was down and never learned that it had lost the partition.
//!
//! Data is missing when a member that lost its data directory was admitted by a node with an older
//! topology, which does not list it as a member.

use ringmaster_shared::{
    id::{Epoch, NodeId, PartitionId},
    topology::{Step, Topology},
};

/// The partitions that `me` replicates in `next` and whose local data is stale. `mine` is its current
/// topology.
///
/// Local data is valid if `me` is a replica in `mine` and a current (not target) replica in `next`: it
/// became one only after it settled and bootstrapped, so it has missed nothing in between. As a target
/// replica in `next` its data is valid only if `mine` is the previous epoch of the same change.
pub(super) fn stale_partitions(
    mine: Option<&Topology>,
    next: &Topology,
    me: &NodeId,
) -> Vec<PartitionId> {
    if mine.is_none() && next.epoch == 1 {
        return Vec::new(); // a founder has nothing to copy
    }
    let held = |p: PartitionId| mine.is_some_and(|t| t.is_replica(p, me));
    let same_change = |p: PartitionId| {
        mine.is_some_and(|t| {
            let follows = t.epoch + 1 == next.epoch || next.continues_change_of(t);
            follows && t.target_replicas(p) == next.target_replicas(p)
        })
    };
    (0..next.partition_count())
        .filter(|p| next.is_replica(*p, me))
        .filter(|p| {
            let is_current = next.replicas(*p).contains(me);
            !(held(*p) && (is_current || same_change(*p)))
        })
        .collect()
}

/// The partitions that `me` serves reads for in `next` although it never bootstrapped them: an earlier
/// process did, and its data directory is lost. `filled`: the last epoch whose gained partitions this
/// data directory received in full.
///
/// Only a data loss leads here. The dual step is committed only after each gaining replica has settled
/// the filling step and bootstrapped, so an intact replica has done both. A node without a topology founds
/// a cluster, or learns in `node::entry` what it lost.
///
/// Having been at an epoch of the change is not enough. A node admitted with a topology from before its
/// own join may install that join late: when the others have finished it, or when they count this node as
/// bootstrapped because the earlier process had reported so.
pub(super) fn partitions_without_data(
    mine: Option<&Topology>,
    next: &Topology,
    me: &NodeId,
    filled: Epoch,
) -> Vec<PartitionId> {
    let Some(mine) = mine else {
        return Vec::new();
    };
    let filled_it = mine.filling_epoch().is_some_and(|began| filled >= began);
    let has_data = |p: PartitionId| {
        mine.replicas(p).contains(me)
            || (filled_it && mine.target_replicas(p).is_some_and(|t| t.contains(me)))
    };
    let is_dual = next.transition.as_ref().map(|t| t.step) == Some(Step::Dual);
    let is_read = |p: PartitionId| {
        let gains = || next.target_replicas(p).is_some_and(|t| t.contains(me));
        next.replicas(p).contains(me) || (is_dual && gains())
    };
    (0..next.partition_count())
        .filter(|p| is_read(*p) && !has_data(*p))
        .collect()
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        id::ClusterId,
        topology::{ChangeKind, Directories, RingMember, Transition},
    };

    use super::*;

    /// Epoch, replicas, and the step and target replicas of a change under way.
    type State<'a> = (Epoch, &'a [u16], Option<(Step, &'a [u16])>);

    /// One partition; the indices refer to members `a` to `d`.
    fn topology(epoch: Epoch, row: &[u16], step: Option<(Step, &[u16])>) -> Topology {
        let member = |name: &str| RingMember {
            id: NodeId::new(name).expect("valid"),
            address: format!("{name}:1"),
            zone: "default".into(),
        };
        Topology {
            cluster_id: ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid"),
            epoch,
            replication_factor: 3,
            members: ["a", "b", "c", "d"].map(member).to_vec(),
            table: vec![row.to_vec()],
            transition: step.map(|(step, target)| Transition {
                kind: ChangeKind::Rebalance,
                step,
                joining: vec![],
                leaving: vec![],
                target: vec![target.to_vec()],
            }),
            directories: Directories::new(),
            accepts_format_6: true,
            has_redis_databases: false,
        }
    }

    #[test]
    fn a_replica_that_regains_a_partition_deletes_its_old_data() {
        use Step::{Dual, Filling};
        let with = &[0, 1, 3][..];
        let without = &[0, 1, 2][..];
        // the topology of `d`, the next one, whether its data is stale
        let cases: [(Option<State<'_>>, State<'_>, bool); 15] = [
            (None, (5, without, Some((Filling, with))), true),
            (None, (1, with, None), false),
            (
                Some((4, without, None)),
                (5, without, Some((Filling, with))),
                true,
            ),
            (
                Some((1, without, None)),
                (5, without, Some((Filling, with))),
                true,
            ),
            // the change goes on, or ends
            (
                Some((5, without, Some((Filling, with)))),
                (6, without, Some((Dual, with))),
                false,
            ),
            (
                Some((6, without, Some((Dual, with)))),
                (7, with, None),
                false,
            ),
            (
                Some((5, without, Some((Filling, with)))),
                (7, with, None),
                false,
            ),
            // the first step is committed again
            (
                Some((5, without, Some((Filling, with)))),
                (6, without, Some((Filling, with))),
                false,
            ),
            // it lost the partition while it was down, and gains it again
            (
                Some((2, with, None)),
                (9, without, Some((Filling, with))),
                true,
            ),
            (
                Some((2, with, None)),
                (9, without, Some((Dual, with))),
                true,
            ),
            // it was a replica all the time
            (
                Some((2, with, None)),
                (3, with, Some((Filling, without))),
                false,
            ),
            (
                Some((2, with, None)),
                (9, with, Some((Dual, without))),
                false,
            ),
            (Some((2, with, None)), (9, with, None), false),
            // the change was aborted and another began
            (
                Some((5, without, Some((Filling, with)))),
                (7, without, Some((Filling, with))),
                true,
            ),
            // it is no longer a replica: old data is deleted later, as others may still read it
            (Some((2, with, None)), (9, without, None), false),
        ];
        let d = NodeId::new("d").expect("valid");
        for (n, (mine, next, is_stale)) in cases.into_iter().enumerate() {
            let mine = mine.map(|(epoch, row, step)| topology(epoch, row, step));
            let next = topology(next.0, next.1, next.2);
            let gained = stale_partitions(mine.as_ref(), &next, &d);
            assert_eq!(!gained.is_empty(), is_stale, "case {n}");
        }
    }

    #[test]
    fn only_a_lost_data_directory_leaves_a_replica_without_data() {
        use Step::{Dual, Filling};
        let with = &[0, 1, 3][..];
        let without = &[0, 1, 2][..];
        let cases: [(&str, Option<State<'_>>, Epoch, State<'_>, bool); 22] = [
            ("founds", None, 0, (1, with, None), false),
            ("learns its loss on entry", None, 0, (5, with, None), false),
            (
                "joins",
                Some((4, without, None)),
                0,
                (5, without, Some((Filling, with))),
                false,
            ),
            (
                "joins and missed epochs",
                Some((1, without, None)),
                0,
                (6, without, Some((Filling, with))),
                false,
            ),
            (
                "joins again after an aborted change",
                Some((5, without, Some((Filling, with)))),
                5,
                (7, without, Some((Filling, with))),
                false,
            ),
            (
                "bootstrapped, and continues",
                Some((5, without, Some((Filling, with)))),
                5,
                (6, without, Some((Dual, with))),
                false,
            ),
            (
                "bootstrapped, missed the first step of the next change",
                Some((6, without, Some((Dual, with)))),
                5,
                (9, with, Some((Dual, without))),
                false,
            ),
            (
                "bootstrapped, missed the second step",
                Some((5, without, Some((Filling, with)))),
                5,
                (7, with, None),
                false,
            ),
            (
                "bootstrapped, was down for many epochs",
                Some((5, without, Some((Filling, with)))),
                5,
                (19, with, None),
                false,
            ),
            (
                "bootstrapped",
                Some((6, without, Some((Dual, with)))),
                5,
                (7, with, None),
                false,
            ),
            (
                "the change is aborted",
                Some((5, without, Some((Filling, with)))),
                0,
                (6, without, None),
                false,
            ),
            (
                "was down, and stays",
                Some((2, with, None)),
                0,
                (9, with, None),
                false,
            ),
            (
                "leaves",
                Some((2, with, None)),
                0,
                (3, with, Some((Filling, without))),
                false,
            ),
            (
                "stays, as its removal was cancelled",
                Some((3, with, Some((Dual, without)))),
                0,
                (4, with, None),
                false,
            ),
            (
                "lost its data directory, admitted with an older topology",
                Some((4, without, None)),
                0,
                (7, with, None),
                true,
            ),
            (
                "the same, while it is being removed",
                Some((4, without, None)),
                0,
                (9, with, Some((Dual, without))),
                true,
            ),
            (
                "the same, and installed its own join after the others had finished it",
                Some((5, without, Some((Filling, with)))),
                0,
                (7, with, None),
                true,
            ),
            (
                "the same, and installed the second step of its join first",
                Some((6, without, Some((Dual, with)))),
                0,
                (7, with, None),
                true,
            ),
            (
                "the same, and had bootstrapped in an earlier change",
                Some((6, without, Some((Dual, with)))),
                4,
                (7, with, None),
                true,
            ),
            (
                "the same, before the join is done",
                Some((5, without, Some((Filling, with)))),
                0,
                (6, without, Some((Dual, with))),
                true,
            ),
            (
                "the same, and installs only the second step",
                Some((4, without, None)),
                0,
                (6, without, Some((Dual, with))),
                true,
            ),
            (
                "the same, admitted during a change that was aborted",
                Some((4, without, Some((Filling, &[0, 2, 1])))),
                0,
                (9, with, None),
                true,
            ),
        ];
        let d = NodeId::new("d").expect("valid");
        for (case, mine, filled, next, lost) in cases {
            let mine = mine.map(|(epoch, row, step)| topology(epoch, row, step));
            let next = topology(next.0, next.1, next.2);
            let missing = partitions_without_data(mine.as_ref(), &next, &d, filled);
            assert_eq!(!missing.is_empty(), lost, "{case}");
        }
    }
}
