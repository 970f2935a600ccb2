//! Which topology to propose next, and when: the rules of `docs/design/topology.md`, "A ring change". Pure.
//!
//! A step is taken only when enough replicas of each moving partition have settled the step before, so
//! that no mix of epochs lets a read miss an acknowledged write:
//!
//! - Filling to dual: a quorum of the old replicas has settled the filling epoch (no write to the old
//!   ones alone can still succeed), and every replica that gains a partition has settled it and is
//!   bootstrapped. Where a row shrinks, the same holds for a quorum of the replicas that remain.
//! - Dual to done: a quorum of the old and of the new replicas has settled the dual epoch (no read of
//!   the old ones alone can still succeed).
//! - Reverting is safe at any time: until the change is done, every write also goes to a quorum of the
//!   old replicas.
//! - The first step may be committed again; bootstrapped replicas stay so.
//!
//! If a replica lost its data, the last step depends on what the others hold. The change is finished if
//! the intact new replicas hold every acknowledged write. Otherwise it is reverted if the old replicas
//! do, because leaving replicas delete their data. If neither do, it is finished.
//!
//! So a write that is on a majority of the old row ends on a majority of the new one, and changes can follow each other
//! without repair. [`Transition::bootstraps_remaining`] has the one exception.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_shared::{
    id::{Epoch, NodeId, PartitionId},
    member::{Lifecycle, MemberStatus},
    quorum::ReplicaGroup,
    topology::{RingMember, Step, Topology, Transition},
};

use super::steps;

/// Joining nodes are admitted once no other has appeared for this long, so that several join together.
pub const JOIN_QUIET: Duration = Duration::from_millis(400);
/// The longest that a joining node waits for others.
pub const JOIN_WAIT_MAX: Duration = Duration::from_millis(1500);
/// A member's new address or zone must have been seen for this long.
pub const ADDRESS_QUIET: Duration = Duration::from_secs(1);
/// A change is aborted when a node that it needs is down for this long. Its last step waits no
/// longer than this for members to report whether they have their data.
pub const GAINER_DOWN_MAX: Duration = Duration::from_secs(30);
/// Time to poll all members about an epoch before the change may be aborted.
pub const ABORT_GRACE: Duration = Duration::from_secs(2);
/// Each further node in the proposer order waits this much longer before it proposes.
pub const PROPOSER_DELAY: Duration = Duration::from_secs(10);

/// A member as gossip reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedMember {
    pub id: NodeId,
    pub address: String,
    pub zone: String,
    pub status: MemberStatus,
    pub lifecycle: Lifecycle,
    /// How long this node has seen all of the above unchanged.
    pub since: Duration,
}

impl ObservedMember {
    fn is_alive(&self) -> bool {
        self.status == MemberStatus::Alive
    }

    fn wants_in(&self) -> bool {
        self.is_alive() && self.lifecycle == Lifecycle::Joining
    }

    fn may_propose(&self) -> bool {
        self.is_alive() && matches!(self.lifecycle, Lifecycle::Serving | Lifecycle::Recovering)
    }

    fn is_down(&self) -> bool {
        !self.status.is_reachable()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub settled: Epoch,
    /// Whether it has all data that the current step requires; false after a data loss.
    pub filled: bool,
}

/// The input of [`decide`].
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    pub me: &'a NodeId,
    pub topology: &'a Topology,
    pub sightings: &'a [ObservedMember],
    /// Answers about the current epoch.
    pub progress: &'a BTreeMap<NodeId, Progress>,
    /// How long this node has been at the current epoch.
    pub in_epoch: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangePurpose {
    Join,
    ReadFromBoth,
    Finish,
    /// A node that the change needs is down for too long.
    Abort,
    /// The new replicas lost data that the old ones have.
    Revert,
    /// Addresses or zones changed.
    UpdateMembers,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Nothing to do.
    Idle,
    /// It is too early, or another node's turn to propose; evaluate again after this time.
    Later(Duration),
    /// The change waits for these members; poll their progress.
    Await(BTreeSet<NodeId>),
    /// A join cannot begin, because these would gain partitions but are not alive.
    Blocked(BTreeSet<NodeId>),
    Propose {
        next: Box<Topology>,
        purpose: ChangePurpose,
    },
}

impl Situation<'_> {
    fn sighting(&self, id: &NodeId) -> Option<&ObservedMember> {
        self.sightings.iter().find(|s| &s.id == id)
    }

    /// Members that can propose, in order.
    fn proposers(&self) -> Vec<&NodeId> {
        let settled = self.topology.settled_members().map(|m| &m.id);
        settled
            .filter(|id| {
                *id == self.me || self.sighting(id).is_some_and(ObservedMember::may_propose)
            })
            .collect()
    }

    /// `Ok` if this node may propose, given how long the change has been `pending`.
    fn my_turn(&self, pending: Duration) -> Result<(), Decision> {
        let place = self.proposers().iter().position(|id| *id == self.me);
        let Some(place) = place else {
            return Err(Decision::Idle);
        };
        let delay = PROPOSER_DELAY * u32::try_from(place).unwrap_or(u32::MAX);
        match delay.checked_sub(pending) {
            Some(left) if !left.is_zero() => Err(Decision::Later(left)),
            _ => Ok(()),
        }
    }
}

/// What this node should do now.
pub fn decide(now: &Situation<'_>) -> Decision {
    let me = now.sighting(now.me);
    let may_propose = me.is_some_and(ObservedMember::may_propose);
    if !may_propose || !now.topology.settled_members().any(|m| &m.id == now.me) {
        return Decision::Idle;
    }
    match &now.topology.transition {
        Some(transition) => continue_change(now, transition),
        None => update_members(now).unwrap_or_else(|| admit(now)),
    }
}

fn propose(next: Topology, purpose: ChangePurpose) -> Decision {
    Decision::Propose {
        next: Box::new(next),
        purpose,
    }
}

/// Admits the joining nodes, once no more appear.
fn admit(now: &Situation<'_>) -> Decision {
    let joiners: Vec<&ObservedMember> = now
        .sightings
        .iter()
        .filter(|s| s.wants_in() && !now.topology.contains(&s.id))
        .collect();
    let (Some(youngest), Some(oldest)) = (
        joiners.iter().map(|s| s.since).min(),
        joiners.iter().map(|s| s.since).max(),
    ) else {
        return Decision::Idle;
    };
    let quiet = JOIN_QUIET.saturating_sub(youngest);
    let left = quiet.min(JOIN_WAIT_MAX.saturating_sub(oldest));
    if !left.is_zero() {
        return Decision::Later(left);
    }
    if let Err(not_yet) = now.my_turn(oldest) {
        return not_yet;
    }
    let next = joined(now.topology, &joiners);
    let absent: BTreeSet<NodeId> = gainers(&next)
        .into_iter()
        .filter(|id| !now.sighting(id).is_some_and(ObservedMember::is_alive))
        .collect();
    if absent.is_empty() {
        propose(next, ChangePurpose::Join)
    } else {
        Decision::Blocked(absent)
    }
}

/// The first step of their join.
fn joined(topology: &Topology, joiners: &[&ObservedMember]) -> Topology {
    let joining = joiners.iter().map(|s| RingMember {
        id: s.id.clone(),
        address: s.address.clone(),
        zone: s.zone.clone(),
    });
    steps::joining(topology, joining.collect(), &[])
}

/// Records changed addresses and zones of members. Moves no data; the next ring change uses the new
/// zones.
fn update_members(now: &Situation<'_>) -> Option<Decision> {
    let moved: BTreeMap<&NodeId, &ObservedMember> = now
        .sightings
        .iter()
        .filter(|s| {
            let recorded = now.topology.member(&s.id);
            s.is_alive() && recorded.is_some_and(|m| m.address != s.address || m.zone != s.zone)
        })
        .map(|s| (&s.id, s))
        .collect();
    let youngest = moved.values().map(|s| s.since).min()?;
    let left = ADDRESS_QUIET.saturating_sub(youngest);
    if !left.is_zero() {
        return Some(Decision::Later(left));
    }
    if let Err(not_yet) = now.my_turn(youngest) {
        return Some(not_yet);
    }
    let mut next = now.topology.clone();
    next.epoch += 1;
    for m in &mut next.members {
        if let Some(s) = moved.get(&m.id) {
            m.address.clone_from(&s.address);
            m.zone.clone_from(&s.zone);
        }
    }
    Some(propose(next, ChangePurpose::UpdateMembers))
}

/// The next step of the change under way, or its reversal.
fn continue_change(now: &Situation<'_>, transition: &Transition) -> Decision {
    if let Err(not_yet) = now.my_turn(now.in_epoch) {
        return not_yet;
    }
    let ring = now.topology;
    let revert = |purpose| propose(steps::reverted(ring, transition), purpose);
    let awaited = match transition.step {
        Step::Filling => awaited_to_read_from_both(now),
        Step::Dual => awaited_to_finish(now),
    };
    if !awaited.is_empty() {
        if now.in_epoch > ABORT_GRACE && !needed_but_down(now).is_empty() {
            return revert(ChangePurpose::Abort);
        }
        return Decision::Await(awaited);
    }
    match transition.step {
        Step::Filling => propose(
            steps::reading_both(ring, transition),
            ChangePurpose::ReadFromBoth,
        ),
        Step::Dual => match last_step(now) {
            LastStep::Finish => propose(steps::finished(ring, transition), ChangePurpose::Finish),
            LastStep::Await(whom) => Decision::Await(whom),
            LastStep::Revert => revert(ChangePurpose::Revert),
        },
    }
}

/// Partitions that the change moves, with their new replicas.
pub fn moving(topology: &Topology) -> impl Iterator<Item = (PartitionId, Vec<NodeId>)> + '_ {
    (0..topology.partition_count()).filter_map(|p| Some((p, topology.target_replicas(p)?)))
}

/// Replicas that gain at least one partition.
pub fn gainers(topology: &Topology) -> BTreeSet<NodeId> {
    let moves = topology.distinct_moves().into_iter();
    moves
        .flat_map(|(old, target)| target.into_iter().filter(move |id| !old.contains(id)))
        .collect()
}

/// The new rows whose remaining replicas are bootstrapped again.
pub fn shrinking_rows(topology: &Topology) -> impl Iterator<Item = Vec<NodeId>> + '_ {
    let moves = topology.distinct_moves().into_iter();
    moves.filter_map(|(old, new)| {
        let change = topology.transition.as_ref()?;
        change
            .bootstraps_remaining(old.len(), new.len())
            .then_some(new)
    })
}

/// The replicas that are not ready; none if a quorum of `replicas` is.
fn missing_for_quorum(replicas: Vec<NodeId>, is_ready: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
    let group = ReplicaGroup::majority_of(replicas);
    let (ready, missing): (Vec<_>, _) = group.members.iter().cloned().partition(is_ready);
    if group.is_met_by(&ready) {
        Vec::new()
    } else {
        missing
    }
}

fn has_settled(now: &Situation<'_>, id: &NodeId) -> bool {
    let progress = now.progress.get(id);
    progress.is_some_and(|p| p.settled >= now.topology.epoch)
}

/// Has settled this epoch and has all its data.
fn is_intact(now: &Situation<'_>, id: &NodeId) -> bool {
    has_settled(now, id) && now.progress.get(id).is_some_and(|p| p.filled)
}

fn awaited_to_read_from_both(now: &Situation<'_>) -> BTreeSet<NodeId> {
    let mut missing: BTreeSet<NodeId> = gainers(now.topology)
        .into_iter()
        .filter(|id| !is_intact(now, id))
        .collect();
    for (old, _) in now.topology.distinct_moves() {
        missing.extend(missing_for_quorum(old, |id| has_settled(now, id)));
    }
    for row in shrinking_rows(now.topology) {
        missing.extend(missing_for_quorum(row, |id| is_intact(now, id)));
    }
    missing
}

fn awaited_to_finish(now: &Situation<'_>) -> BTreeSet<NodeId> {
    let moves = now.topology.distinct_moves().into_iter();
    let rows = moves.flat_map(<[_; 2]>::from);
    rows.flat_map(|row| missing_for_quorum(row, |id| has_settled(now, id)))
        .collect()
}

/// What to do once the dual step has settled.
enum LastStep {
    Finish,
    Revert,
    /// These may still report that they have their data.
    Await(BTreeSet<NodeId>),
}

fn last_step(now: &Situation<'_>) -> LastStep {
    let moves = || now.topology.distinct_moves().into_iter();
    if moves().all(|(old, target)| hold_all(now, old, target)) {
        return LastStep::Finish;
    }
    let replicas = moves().flat_map(|(old, target)| old.into_iter().chain(target));
    let unknown: BTreeSet<NodeId> = replicas
        .filter(|id| !has_settled(now, id))
        .filter(|id| !now.sighting(id).is_none_or(is_long_down))
        .collect();
    if !unknown.is_empty() && now.in_epoch <= GAINER_DOWN_MAX {
        return LastStep::Await(unknown);
    }
    let old_hold_all = moves().all(|(old, _)| !lacking_form_quorum(old, |id| !is_intact(now, id)));
    if old_hold_all {
        LastStep::Revert
    } else {
        LastStep::Finish
    }
}

/// Whether the intact new replicas of a partition together hold every acknowledged write. Writes during
/// the change are on a quorum of the new replicas. Earlier writes are on a quorum of the old ones, and on
/// each replica that gained the partition. With a lower replication factor, they are on a quorum of the new ones too.
fn hold_all(now: &Situation<'_>, old: Vec<NodeId>, target: Vec<NodeId>) -> bool {
    let intact: BTreeSet<NodeId> = target
        .iter()
        .filter(|id| is_intact(now, id))
        .cloned()
        .collect();
    let one_gained = intact.iter().any(|id| !old.contains(id));
    let is_lowered = now.topology.next_factor() < now.topology.replication_factor;
    let lacks = |id: &NodeId| !intact.contains(id);
    !lacking_form_quorum(target, lacks)
        && (one_gained || is_lowered || !lacking_form_quorum(old, lacks))
}

/// Whether the replicas that lack data form a quorum: then a write may have been on them alone.
fn lacking_form_quorum(replicas: Vec<NodeId>, lacks: impl Fn(&NodeId) -> bool) -> bool {
    let group = ReplicaGroup::majority_of(replicas);
    let lacking = group.members.iter().filter(|id| lacks(id)).cloned();
    group.is_met(&lacking.collect())
}

/// Nodes that the change cannot finish without: all that join or gain partitions.
pub fn needed(topology: &Topology) -> BTreeSet<NodeId> {
    let joining = topology.transition.iter().flat_map(|t| &t.joining);
    gainers(topology)
        .into_iter()
        .chain(joining.cloned())
        .collect()
}

/// The nodes that keep the change from finishing, and have been down or unknown to gossip for too long.
pub fn needed_but_down(now: &Situation<'_>) -> BTreeSet<NodeId> {
    let is_down = |id: &NodeId| {
        let seen = now.sighting(id);
        seen.map_or(now.in_epoch > GAINER_DOWN_MAX, is_long_down)
    };
    // an abort would restore no quorum then, and drop what may be the last copies
    let lacks_old_quorum =
        |(old, _): (Vec<NodeId>, _)| !missing_for_quorum(old, |id| !is_down(id)).is_empty();
    let is_raised = now.topology.next_factor() > now.topology.replication_factor;
    if is_raised
        && now
            .topology
            .distinct_moves()
            .into_iter()
            .any(lacks_old_quorum)
    {
        return BTreeSet::new();
    }
    let remaining =
        shrinking_rows(now.topology).flat_map(|row| missing_for_quorum(row, |id| !is_down(id)));
    let gaining = needed(now.topology).into_iter().filter(is_down);
    gaining.chain(remaining).collect()
}

fn is_long_down(member: &ObservedMember) -> bool {
    member.is_down() && member.since > GAINER_DOWN_MAX
}

#[cfg(test)]
#[path = "../tests/transition_model/mod.rs"]
mod model;
#[cfg(test)]
mod tests;
