//! Obstacles to a change, and its risks for the operator to weigh.

use std::collections::BTreeSet;

use ringd_base::list;
use ringd_base::plural::plural;
use ringmaster_shared::{
    api::ring::Change,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::{ReplicaGroup, spare_replicas},
    topology::{Table, Topology},
    zones::{can_spread, partitions_lost_with_zone, zones_needed},
};

use super::{PlanInput, bytes, copies, replicas};
use crate::transition::{moving, needed};

/// Copying more bytes than this is reported as a risk.
const NOTABLE_COPY: u64 = 64 * 1024 * 1024;

/// Why the change to `next` cannot be committed, or could not finish, now.
pub(super) fn obstacles(input: &PlanInput<'_>, next: &Topology) -> Vec<String> {
    let mut found = Vec::new();
    let base = input.topology;
    let voters = base.voters();
    let answering = voters.iter().filter(|id| input.answers(id)).count();
    if answering < base.voter_majority() {
        found.push(format!(
            "the ring cannot change: {answering} of its {} voters answer, {} are needed",
            voters.len(),
            base.voter_majority()
        ));
    }
    // reverting a change needs only the voters
    if base.transition.is_some() || next.transition.is_none() {
        return found;
    }
    for id in needed(next).iter().filter(|id| !input.answers(id)) {
        found.push(format!(
            "{id} would take over {}, but is {}",
            plural(next.partitions_gained_by(id).len(), "partition"),
            input.state_of(id)
        ));
    }
    found.extend(without_sources(input, next));
    found.extend(without_writers(input, next));
    found
}

/// The receivers whose disks cannot take their copies, with the bytes that are missing. With a lower factor, the full
/// disks without which a shorter row has no quorum.
pub(super) fn lack_of_space(input: &PlanInput<'_>, next: &Topology) -> Option<String> {
    let lacks = copies(next).into_iter().filter_map(|(id, copies)| {
        let missing = bytes(input, copies).saturating_sub(*input.room.get(&id)?);
        (missing > 0).then(|| format!("{} on {id}", size(missing)))
    });
    let lacks = list::with_commas(lacks);
    if lacks.is_empty() && next.next_factor() < next.replication_factor {
        let targets = moving(next).map(|(_, target)| target);
        let (stuck, full) = without_quorum(targets, |id| input.room.get(id) != Some(&0));
        return (stuck > 0).then(|| {
            format!(
                "{} would depend on the nearly full disk of {}: their requests could fail, and the change pause",
                plural(stuck, "partition"),
                list::with_commas(&full)
            )
        });
    }
    (!lacks.is_empty()).then(|| {
        format!(
            "disk space is missing for the copies, about {lacks}: the change would pause until there is more"
        )
    })
}

/// The partitions that take writes now, but not with their new replicas, because some of those are read-only.
pub(super) fn lost_write_quorum(input: &PlanInput<'_>, next: &Topology) -> Option<String> {
    let is_writable = |id: &NodeId| input.answers(id) && !input.read_only.contains(id);
    let has_quorum = |replicas| without_quorum(std::iter::once(replicas), is_writable).0 == 0;
    let writable = moving(next).filter(|(partition, _)| has_quorum(next.replicas(*partition)));
    let (stuck, mut missing) = without_quorum(writable.map(|(_, target)| target), is_writable);
    missing.retain(|id| input.read_only.contains(id));
    (!missing.is_empty()).then(|| {
        format!(
            "{} would take no writes, because their quorum would need the stuck or full disk of {}",
            plural(stuck, "partition"),
            list::with_commas(&missing)
        )
    })
}

/// New replicas are bootstrapped from a quorum of the old ones.
fn without_sources(input: &PlanInput<'_>, next: &Topology) -> Option<String> {
    let sources = moving(next).map(|(partition, _)| next.replicas(partition));
    let (stuck, missing) = without_quorum(sources, |id| input.counts(id));
    (stuck > 0).then(|| {
        format!(
            "{} that would move have lost their quorum, so their data cannot be copied safely: start \
             one or more of {}",
            plural(stuck, "partition"),
            list::with_commas(&missing)
        )
    })
}

/// From the first step on, writes need a quorum of the new replicas as well.
fn without_writers(input: &PlanInput<'_>, next: &Topology) -> Option<String> {
    let targets = moving(next).map(|(_, target)| target);
    let (stuck, missing) = without_quorum(targets, |id| input.answers(id));
    (stuck > 0).then(|| {
        format!(
            "{} would move to replicas without a reachable quorum and could not be written: start {} \
             first",
            plural(stuck, "partition"),
            list::with_commas(&missing)
        )
    })
}

/// How many of these replica sets have no majority that `is_there`, and the nodes that they miss.
fn without_quorum(
    sets: impl Iterator<Item = Vec<NodeId>>,
    is_there: impl Fn(&NodeId) -> bool,
) -> (usize, BTreeSet<NodeId>) {
    let (mut stuck, mut missing) = (0, BTreeSet::new());
    for group in sets.map(ReplicaGroup::majority_of) {
        let (there, away): (BTreeSet<_>, BTreeSet<_>) =
            group.members.iter().cloned().partition(&is_there);
        if !group.is_met(&there) {
            stuck += 1;
            missing.extend(away);
        }
    }
    (stuck, missing)
}

/// The most important first.
pub(super) fn risks(input: &PlanInput<'_>, change: &Change, next: &Topology) -> Vec<String> {
    let mut found = match change {
        Change::Cancel {} => risks_of_cancelling(input),
        Change::Replicas { .. } => replicas::risks(next),
        _ => Vec::new(),
    };
    let Some(transition) = &next.transition else {
        return found;
    };
    let before = input.topology.members.len();
    let after = next.members.len() - transition.leaving.len();
    let copies_after = usize::from(next.replication_factor).min(after);
    if after < before && after == 1 {
        found.push("afterwards a single member holds the only copy of all data".to_owned());
    } else if after < before && copies_after == 2 {
        found.push(format!(
            "from {before} to {after} members: afterwards there are 2 copies of each key, and one \
             failure stops reads and writes"
        ));
    }
    let copies_before = usize::from(next.replication_factor).min(before);
    if copies_after > 2 && spare_replicas(copies_after) < spare_replicas(copies_before) {
        found.push(format!(
            "afterwards there are {copies_after} copies of each key, so {} may fail, not {}",
            plural(spare_replicas(copies_after), "node"),
            spare_replicas(copies_before)
        ));
    }
    if copies_after < copies_before && !transition.bootstraps_remaining(copies_before, copies_after)
    {
        found.push(
            "a write that one remaining member has missed is on a single disk until it is repaired: run \
             `ringmaster repair --wait` afterwards"
                .to_owned(),
        );
    }
    let down: Vec<&NodeId> = input
        .topology
        .members
        .iter()
        .map(|m| &m.id)
        .filter(|id| !input.counts(id) && !transition.leaving.contains(id))
        .collect();
    for id in &down {
        let gains = match next.partitions_gained_by(id).len() {
            0 => "it gains no partitions, and ",
            _ => "",
        };
        found.push(format!(
            "{id} is {}: {gains}until it recovers its own partitions tolerate one failure less",
            input.state_of(id)
        ));
    }
    if let Change::Remove { node } | Change::Replace { dead: node, .. } = change
        && input
            .member(node)
            .is_some_and(|m| m.status == MemberStatus::Stopped)
    {
        found.push(format!(
            "{node} announced its shutdown; once removed, it joins again only with --adopt or an empty \
             data directory"
        ));
    }
    found.extend(loss_of_a_zone(input.topology, next, &transition.target));
    let away = |id: &NodeId| !input.counts(id);
    // the hints are for a member that goes, and the others have its writes
    if !(down.is_empty() && transition.leaving.iter().any(away)) {
        found.extend(pending_hints(input));
    }
    let copied = bytes(input, copies(next).values().sum());
    if copied > NOTABLE_COPY {
        found.push(format!(
            "about {} is copied between nodes; requests may be slower during the change",
            size(copied)
        ));
    }
    found
}

/// Set if the loss of a whole zone costs more partitions after the change than before.
fn loss_of_a_zone(base: &Topology, next: &Topology, target: &Table) -> Option<String> {
    let before = partitions_lost_with_zone(&base.members, &base.table);
    let after = partitions_lost_with_zone(&next.members, target);
    let worst_before = before.into_values().max().unwrap_or_default();
    let (zone, lost) = after.iter().max_by_key(|(_, lost)| **lost)?;
    if *lost <= worst_before {
        return None;
    }
    let replicas = target.first().map_or(0, Vec::len);
    let staying = next.members.iter().filter(|m| !next.is_leaving(&m.id));
    let cure = if can_spread(staying, replicas) {
        "a rebalance can spread the replicas once all members serve"
    } else if zones_needed(replicas).is_some_and(|needed| after.len() >= needed) {
        "the other zones have too few nodes for the replicas"
    } else {
        "there are too few zones for the replicas"
    };
    Some(format!(
        "afterwards {} would lose their quorum with zone {zone}, not {worst_before}: {cure}",
        plural(usize::from(*lost), "partition")
    ))
}

fn risks_of_cancelling(input: &PlanInput<'_>) -> Vec<String> {
    let joining = input.topology.transition.iter().flat_map(|t| &t.joining);
    let may_rejoin = |id: &&NodeId| {
        // a candidate is also `joining` while it is admitted; only its flags tell the two apart
        let member = input.member(id);
        member.is_some_and(|m| m.status.is_reachable() && m.lifecycle == Lifecycle::Joining)
    };
    joining
        .filter(may_rejoin)
        .map(|id| {
            format!(
                "{id} rejoins automatically, unless it is stopped or was started with --join manual"
            )
        })
        .collect()
}

fn pending_hints(input: &PlanInput<'_>) -> Option<String> {
    let holders: Vec<String> = input
        .members
        .iter()
        .filter(|m| m.status.is_reachable() && m.load.hints > 0)
        .map(|m| format!("{} ({})", m.id, m.load.hints))
        .collect();
    (!holders.is_empty()).then(|| {
        format!(
            "hints are still pending on {}: wait until they are replayed, or rely on anti-entropy",
            holders.join(", ")
        )
    })
}

/// `1.5 MB`, in powers of ten.
pub(super) fn size(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, "bytes");
    for larger in ["kB", "MB", "GB", "TB"] {
        if value < 1000.0 {
            break;
        }
        (value, unit) = (value / 1000.0, larger);
    }
    if unit == "bytes" {
        format!("{bytes} bytes")
    } else {
        format!("{value:.1} {unit}")
    }
}
