//! Builds the topology of each step of a ring change, and of its reversal. Pure. `transition` decides when
//! to take a step, `plan` whether a change is possible.

use ringmaster_shared::{
    id::NodeId,
    placement::{self, Placement},
    topology::{ChangeKind, RingMember, Step, Table, Topology, Transition},
};

/// Admits `joiners` and rebalances; the members in `spared` gain no partitions.
pub fn joining(topology: &Topology, joiners: Vec<RingMember>, spared: &[NodeId]) -> Topology {
    let ids = joiners.iter().map(|m| m.id.clone()).collect();
    let wanted: Vec<RingMember> = topology.members.iter().cloned().chain(joiners).collect();
    let placement = placement::plan_without_filling(topology, &wanted, spared);
    begun(topology, ChangeKind::Join, placement, ids, vec![])
}

/// Moves the partitions of `gone` to the other members, except those in `spared`.
pub fn without_member(
    topology: &Topology,
    kind: ChangeKind,
    gone: &NodeId,
    spared: &[NodeId],
) -> Topology {
    let stay = topology.members.iter().filter(|m| m.id != *gone);
    let wanted: Vec<RingMember> = stay.cloned().collect();
    let placement = placement::plan_without_filling(topology, &wanted, spared);
    begun(topology, kind, placement, vec![], vec![gone.clone()])
}

/// Moves exactly the partitions of `gone` to `with`.
pub fn replacing(topology: &Topology, gone: &NodeId, with: &RingMember) -> Topology {
    let placement = placement::replace(topology, gone, with);
    let (joining, leaving) = (vec![with.id.clone()], vec![gone.clone()]);
    begun(topology, ChangeKind::Replace, placement, joining, leaving)
}

/// A balanced placement of the same members, with the fewest moves.
pub fn rebalancing(topology: &Topology) -> Topology {
    let placement = placement::plan(topology, &topology.members);
    begun(topology, ChangeKind::Rebalance, placement, vec![], vec![])
}

/// Gives each partition `count` replicas. It is a single epoch if there are too few members for either number.
pub fn with_factor(topology: &Topology, count: u8) -> Topology {
    let after = Topology {
        epoch: topology.epoch + 1,
        replication_factor: count,
        ..topology.clone()
    };
    if topology.members.len() <= usize::from(count.min(topology.replication_factor)) {
        return after;
    }
    let placement = placement::plan(&after, &topology.members);
    begun(topology, ChangeKind::Replicas, placement, vec![], vec![])
}

fn begun(
    topology: &Topology,
    kind: ChangeKind,
    placement: Placement,
    joining: Vec<NodeId>,
    leaving: Vec<NodeId>,
) -> Topology {
    Topology {
        epoch: topology.epoch + 1,
        members: placement.members,
        table: placement.current,
        transition: Some(Transition {
            kind,
            step: Step::Filling,
            joining,
            leaving,
            target: placement.target,
        }),
        ..topology.clone()
    }
}

/// The second step: reads need a quorum of the old and of the new replicas.
pub fn reading_both(topology: &Topology, transition: &Transition) -> Topology {
    Topology {
        epoch: topology.epoch + 1,
        transition: Some(Transition {
            step: Step::Dual,
            ..transition.clone()
        }),
        ..topology.clone()
    }
}

/// The new table and replication factor, without the leaving members.
pub fn finished(topology: &Topology, transition: &Transition) -> Topology {
    Topology {
        replication_factor: topology.next_factor(),
        ..settled(topology, &transition.target, &transition.leaving)
    }
}

/// The old table, without the joining members.
pub fn reverted(topology: &Topology, transition: &Transition) -> Topology {
    settled(topology, &topology.table, &transition.joining)
}

/// `table` without a transition; no row of it refers to the members in `gone`.
fn settled(topology: &Topology, table: &Table, gone: &[NodeId]) -> Topology {
    let stays: Vec<bool> = topology
        .members
        .iter()
        .map(|m| !gone.contains(&m.id))
        .collect();
    let place = |old: u16| stays[..usize::from(old)].iter().filter(|s| **s).count() as u16;
    let members = topology.members.iter().zip(&stays);
    Topology {
        epoch: topology.epoch + 1,
        members: members
            .filter(|(_, stays)| **stays)
            .map(|(m, _)| m.clone())
            .collect(),
        table: table
            .iter()
            .map(|row| row.iter().map(|i| place(*i)).collect())
            .collect(),
        transition: None,
        directories: topology
            .directories
            .iter()
            .filter(|(id, _)| !gone.contains(id))
            .map(|(id, directory)| (id.clone(), *directory))
            .collect(),
        ..topology.clone()
    }
}
