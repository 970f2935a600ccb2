//! Partition placement: which nodes replicate each partition.
//!
//! [`plan`] computes the target table from the current table and the wanted members. Its goals, in
//! order of priority:
//!
//! 1. distinct replicas, as many as the replication factor and the members allow;
//! 2. each partition spread over the zones as evenly as possible;
//! 3. node loads within one partition of each other, where the zones allow it;
//! 4. few moved replicas;
//! 5. primaries per node within one of each other.
//!
//! The result is deterministic, so all nodes compute the same table.
//!
//! Algorithm: correct each row (remove members that left, add replicas, spread over zones), then
//! move load from the fullest to the emptiest nodes along shortest chains of single replacements.
//! The rows that satisfy the zone rule are the bases of a matroid, so the balance is optimal when
//! no such chain is left ("Semi-matchings", Harvey et al. 2006).

mod balance;
mod primary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{
    id::NodeId,
    topology::{RingMember, Table, Topology},
};

use balance::Planner;

/// Current and target placement. Both tables index `members`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// Union of current and wanted members, sorted by ID. The wanted entry wins.
    pub members: Vec<RingMember>,
    /// The current table.
    pub current: Table,
    /// The target table, with wanted members only.
    pub target: Table,
}

/// The placement for `wanted`. If it is empty, nothing moves.
pub fn plan(topology: &Topology, wanted: &[RingMember]) -> Placement {
    plan_without_filling(topology, wanted, &[])
}

/// Like [`plan`], but members in `spared` get no new partitions, because they are down and could
/// not copy them. Exception: partitions that would otherwise have too few replicas.
pub fn plan_without_filling(
    topology: &Topology,
    wanted: &[RingMember],
    spared: &[NodeId],
) -> Placement {
    let (members, current) = union(topology, wanted);
    let index_of: BTreeMap<_, u16> = (0..).zip(&members).map(|(i, m)| (&m.id, i)).collect();
    let mut wanted: Vec<u16> = wanted
        .iter()
        .filter_map(|m| index_of.get(&m.id).copied())
        .collect();
    wanted.sort_unstable();
    wanted.dedup();
    if wanted.is_empty() {
        return Placement {
            target: current.clone(),
            members,
            current,
        };
    }

    let replicas = usize::from(topology.replication_factor).min(wanted.len());
    let is_spared = |i: &u16| spared.contains(&members[usize::from(*i)].id);
    let open: Vec<u16> = wanted.iter().copied().filter(|i| !is_spared(i)).collect();
    let mut planner = Planner::new(&members, &wanted, &open, &current, replicas);
    planner.fill_rows();
    planner.spread_over_zones();
    planner.balance();
    let mut target = in_old_order(&current, &planner.into_rows());
    primary::balance(&current, &mut target, members.len());
    Placement {
        members,
        current,
        target,
    }
}

/// The placement in which `with` takes over exactly the partitions of `gone`, the minimum of moves.
/// Nothing moves if `gone` is not a member.
pub fn replace(topology: &Topology, gone: &NodeId, with: &RingMember) -> Placement {
    let (members, current) = union(topology, std::slice::from_ref(with));
    let index_of = |id: &NodeId| {
        (0..)
            .zip(&members)
            .find(|(_, m)| m.id == *id)
            .map(|(i, _)| i)
    };
    let (gone, with): (Option<u16>, Option<u16>) = (index_of(gone), index_of(&with.id));
    let swapped = |i: &u16| {
        if Some(*i) == gone {
            with.unwrap_or(*i)
        } else {
            *i
        }
    };
    let target = current
        .iter()
        .map(|row| row.iter().map(swapped).collect())
        .collect();
    Placement {
        members,
        current,
        target,
    }
}

/// Current and wanted members by ID, and the current table with indexes into them.
fn union(topology: &Topology, wanted: &[RingMember]) -> (Vec<RingMember>, Table) {
    let union: BTreeMap<_, _> = topology
        .members
        .iter()
        .chain(wanted)
        .map(|m| (m.id.clone(), m.clone()))
        .collect();
    let members: Vec<RingMember> = union.into_values().collect();
    let index_of: BTreeMap<_, u16> = (0..).zip(&members).map(|(i, m)| (&m.id, i)).collect();
    let current: Table = topology
        .table
        .iter()
        .map(|row| {
            row.iter()
                .filter_map(|old| topology.members.get(usize::from(*old)))
                .filter_map(|m| index_of.get(&m.id).copied())
                .collect()
        })
        .collect();
    (members, current)
}

/// Keeps remaining replicas in their positions and puts new ones in the free positions, so that the
/// difference is minimal and primaries move only when necessary.
fn in_old_order(current: &Table, rows: &[Vec<u16>]) -> Table {
    current
        .iter()
        .zip(rows)
        .map(|(old, new)| {
            let mut arriving = new.iter().filter(|i| !old.contains(i)).copied();
            let mut row: Vec<u16> = old
                .iter()
                .filter_map(|i| {
                    if new.contains(i) {
                        Some(*i)
                    } else {
                        arriving.next()
                    }
                })
                .collect();
            row.extend(arriving);
            row
        })
        .collect()
}

/// Breaks ties differently in each partition, so that a node shares its partitions with many others
/// and not always with the same two.
fn tie_break(a: u16, b: u16) -> u32 {
    let mut x = (u32::from(a) << 16 | u32::from(b)).wrapping_mul(0x9e37_79b1);
    x ^= x >> 15;
    x = x.wrapping_mul(0x85eb_ca77);
    x ^ (x >> 13)
}
