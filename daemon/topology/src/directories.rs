//! Which data directory counts as which member. Pure.
//!
//! A node ID does not tell a disk from an outdated copy: a replaced disk that starts again, a snapshot, a
//! backup. So a topology lists the directory of each member, and these rules hold:
//!
//! 1. A node votes and reports progress only if the topology on its own disk lists its directory. It asks
//!    no other node for that.
//! 2. Another directory takes the place only by a new epoch, and has no vote on it.
//! 3. It acknowledges writes once so many other replicas with intact data are at that epoch that the rest,
//!    with the old directory, is no quorum: [`is_replacement_settled`].
//! 4. A node that learns of a later epoch with another directory in its place does not enter it, and
//!    stops: [`successor`].
//!
//! **Why no read misses an acknowledged write.** Requests name their epoch. At the old one, the replaced
//! directory finds no quorum, by rule 3. At a later one it never serves, by rule 4.
//!
//! A member without an entry counts with any directory. Entries are added with the next epoch, from what
//! each node says when it is connected to. A topology from data format 1 or 2 begins with none.

use std::collections::{BTreeMap, BTreeSet};

use ringd_base::identity::Successor;
use ringmaster_shared::{
    id::{DirectoryId, NodeId},
    quorum::ReplicaGroup,
    topology::Topology,
};

use super::transition::Progress;

/// The directory that takes the place of `own` in `next`. A new directory that waits for its place sees the
/// old one listed in both topologies, and a joining node is not a member of `current`.
pub(super) fn successor(
    current: &Topology,
    next: &Topology,
    me: &NodeId,
    own: DirectoryId,
) -> Option<Successor> {
    let listed = next.directories.get(me).filter(|listed| **listed != own)?;
    let replaces = current.contains(me) && current.directories.get(me) != Some(listed);
    replaces.then(|| Successor {
        directory: *listed,
        address: next
            .member(me)
            .map_or_else(String::new, |m| m.address.clone()),
        epoch: next.epoch,
    })
}

/// Adds the entries of members that have none.
pub(super) fn complete(next: &mut Topology, known: impl Fn(&NodeId) -> Option<DirectoryId>) {
    for member in &next.members {
        if !next.directories.contains_key(&member.id)
            && let Some(directory) = known(&member.id)
        {
            next.directories.insert(member.id.clone(), directory);
        }
    }
}

/// The replicas that `me` shares partitions with.
pub(super) fn neighbours(ring: &Topology, me: &NodeId) -> BTreeSet<NodeId> {
    let shared = groups(ring, me).flat_map(|group| group.members);
    shared.filter(|id| id != me).collect()
}

/// Whether the old directory of `me` finds no quorum any more. `progress` has the answers about this epoch.
pub(super) fn is_replacement_settled(
    ring: &Topology,
    me: &NodeId,
    progress: &BTreeMap<NodeId, Progress>,
) -> bool {
    let is_intact = |id: &NodeId| {
        let known = progress.get(id);
        id != me && known.is_some_and(|p| p.settled >= ring.epoch && p.filled)
    };
    groups(ring, me).all(|group| {
        let others = group.members.iter().filter(|id| !is_intact(id)).cloned();
        // the only replica has no other to ask
        group.members.len() == 1 || !group.is_met(&others.collect())
    })
}

fn groups<'a>(ring: &'a Topology, me: &'a NodeId) -> impl Iterator<Item = ReplicaGroup> + 'a {
    let rows = (0..ring.partition_count()).flat_map(|p| {
        let target = ring.target_replicas(p);
        [Some(ring.replicas(p)), target].into_iter().flatten()
    });
    rows.filter(|row| row.contains(me))
        .map(ReplicaGroup::majority_of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{id, topology};

    fn listing(epoch: u64, names: &[&str], listed: &[(&str, u64)]) -> Topology {
        let mut ring = topology(epoch, names);
        let listed = listed
            .iter()
            .map(|(name, d)| (id(name), DirectoryId::new(*d)));
        ring.directories = listed.collect();
        ring
    }

    #[test]
    fn only_a_change_of_the_entry_replaces_a_directory() {
        let own = DirectoryId::new(1);
        let names = ["a", "b"];
        // entry of `a` before and after
        let cases: [(Option<u64>, Option<u64>, bool); 7] = [
            (None, None, false),
            (None, Some(1), false),
            (None, Some(2), true),
            (Some(1), Some(1), false),
            (Some(1), Some(2), true),
            // waits for its place, and another new directory gets it
            (Some(2), Some(2), false),
            (Some(2), Some(3), true),
        ];
        for (before, after, replaced) in cases {
            let ring = |epoch, entry: Option<u64>| {
                let listed: Vec<_> = entry.iter().map(|d| ("a", *d)).collect();
                listing(epoch, &names, &listed)
            };
            let found = successor(&ring(4, before), &ring(5, after), &id("a"), own);
            assert_eq!(found.is_some(), replaced, "{before:?} {after:?}");
        }
        let joins = successor(
            &topology(4, &["b"]),
            &listing(5, &names, &[("a", 2)]),
            &id("a"),
            own,
        );
        assert_eq!(joins, None, "it was no member");
    }

    #[test]
    fn the_old_directory_and_the_rest_are_no_quorum() {
        type Case<'a> = (&'a [&'a str], &'a [(&'a str, Progress)], bool);
        let at = |settled, filled| Progress { settled, filled };
        let cases: [Case; 8] = [
            (&["a"], &[], true),
            (&["a", "b"], &[], false),
            (&["a", "b"], &[("b", at(5, true))], true),
            (&["a", "b", "c"], &[("b", at(5, true))], false),
            (
                &["a", "b", "c"],
                &[("b", at(5, true)), ("c", at(4, true))],
                false,
            ),
            // replaced as well, and still without its data
            (
                &["a", "b", "c"],
                &[("b", at(5, true)), ("c", at(5, false))],
                false,
            ),
            (
                &["a", "b", "c"],
                &[("b", at(5, true)), ("c", at(6, true))],
                true,
            ),
            (
                &["a", "b", "c"],
                &[("a", at(5, true)), ("c", at(5, true))],
                false,
            ),
        ];
        for (names, progress, settled) in cases {
            let ring = topology(5, names);
            let progress = progress.iter().map(|(name, p)| (id(name), *p)).collect();
            let found = is_replacement_settled(&ring, &id("a"), &progress);
            assert_eq!(found, settled, "{names:?} {progress:?}");
        }
    }
}
