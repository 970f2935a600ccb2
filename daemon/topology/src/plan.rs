//! What an operator's change would do, and whether it is possible now. Pure.
//!
//! The same topology and members give the same plan on every node, so a plan made on one node can be
//! applied through another: [`resume`] makes it again and refuses if the result differs. `change` commits
//! it, `transition` drives the steps after that.

mod replicas;
mod risks;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;

use ringd_base::list;
use ringd_base::plural::plural;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    api::ring::{Change, PlanResponse, PlannedShare},
    id::{Epoch, NodeId},
    member::{Lifecycle, MemberStatus},
    release,
    topology::{ChangeKind, RingMember, Table, Topology},
};
use thiserror::Error;

use super::{epoch_event, steps, transition};
use token::PlanToken;

/// The input of a plan.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    pub topology: &'a Topology,
    /// All members and candidates as gossip knows them, this node included.
    pub members: &'a [MemberState],
    /// The bytes that each member can still copy, as far as it has reported them.
    pub room: &'a BTreeMap<NodeId, u64>,
    /// The members that take no writes.
    pub read_only: &'a [NodeId],
}

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub response: PlanResponse,
    /// The topology to propose; `None` if the change is impossible.
    pub next: Option<Topology>,
}

/// Why a plan cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PlanError {
    #[error("invalid plan_id: it is damaged, or /api/v1/ring/plan did not issue it")]
    Damaged,
    #[error("the plan is for cluster {theirs}, this node belongs to {ours}")]
    OtherCluster { ours: String, theirs: String },
    #[error(
        "the plan was made at ring epoch {planned}, this node is at epoch {current}; plan again"
    )]
    Outdated { planned: Epoch, current: Epoch },
    #[error("the plan is outdated, because nodes have joined, left or moved since; plan again")]
    Different,
    #[error("{}", .0.join("; "))]
    Obstacles(Vec<String>),
}

impl PlanInput<'_> {
    fn member(&self, id: &NodeId) -> Option<&MemberState> {
        self.members.iter().find(|m| m.id == *id)
    }

    fn answers(&self, id: &NodeId) -> bool {
        self.member(id)
            .is_some_and(|m| m.status.is_reachable() && m.lifecycle.replicates())
    }

    /// Members that cannot gain partitions now.
    fn unavailable(&self) -> Vec<NodeId> {
        let members = self.topology.members.iter().map(|m| &m.id);
        members.filter(|id| !self.answers(id)).cloned().collect()
    }

    /// Whether it is reachable and has all its data.
    fn counts(&self, id: &NodeId) -> bool {
        self.answers(id)
            && self
                .member(id)
                .is_some_and(|m| m.lifecycle.counts_for_quorum())
    }

    /// `dead`, `stopped`, ..; `not seen` if gossip does not know it.
    fn state_of(&self, id: &NodeId) -> &'static str {
        match self.member(id) {
            None => "not seen",
            Some(m) if m.status == MemberStatus::Alive => m.lifecycle.as_str(),
            Some(m) => m.status.as_str(),
        }
    }

    /// An older node can lose writes in a ring change, because it does not know all of its rules.
    fn older_member(&self) -> Option<String> {
        let mut running = self.members.iter().filter(|m| m.status.is_reachable());
        let older = running.find(|m| release::is_too_old(&m.version))?;
        Some(release::refusal(&older.id, &older.version))
    }

    /// A node that waits to be admitted, as a ring member.
    fn candidate(&self, id: &NodeId) -> Result<RingMember, String> {
        if self.topology.contains(id) {
            return Err(format!("{id} is a member of the ring already"));
        }
        let waits = |m: &&MemberState| {
            let lifecycle = matches!(m.lifecycle, Lifecycle::Candidate | Lifecycle::Joining);
            m.status == MemberStatus::Alive && lifecycle
        };
        match self.member(id).filter(waits) {
            Some(m) => Ok(RingMember {
                id: m.id.clone(),
                address: m.address.clone(),
                zone: m.zone.clone(),
            }),
            None => Err(format!(
                "{id} is {}: start it with --join manual and a seed, so that it waits as a candidate",
                self.state_of(id)
            )),
        }
    }
}

/// Plans a change without committing it.
pub fn plan(input: &PlanInput<'_>, change: &Change) -> Plan {
    let topology = input.topology;
    let drafted = draft(input, change);
    let (next, mut obstacles) = match drafted {
        Ok(next) => (Some(next), vec![]),
        Err(why) => (None, vec![why]),
    };
    // an impossible change is shown as the current ring
    let shown = next.as_ref().unwrap_or(topology);
    obstacles.extend(risks::obstacles(input, shown));
    obstacles.extend(input.older_member());
    let mut risks = match &next {
        Some(next) => risks::risks(input, change, next),
        None => vec![],
    };
    let mut overridable = Vec::new();
    match (
        next.as_ref()
            .and_then(|next| risks::lack_of_space(input, next)),
        change,
    ) {
        // only the new node receives data, and the cluster needs it
        (Some(lack), Change::Replace { .. } | Change::Join { .. }) => risks.insert(0, lack),
        (lack, _) => overridable.extend(lack.map(|lack| {
            format!("{lack}. Free some space or add a node first; --force starts it anyway")
        })),
    }
    if let Some(next) = next.as_ref().filter(|_| topology.transition.is_none()) {
        overridable.extend(risks::lost_write_quorum(input, next).map(|loss| {
            format!("{loss}. Repair that disk or free some space first; --force starts it anyway")
        }));
    }
    obstacles.extend(overridable.clone());
    let copies = copies(shown);
    let total: usize = copies.values().sum();
    let response = PlanResponse {
        plan_id: PlanToken::of(topology, next.as_ref(), change).to_text(),
        base_epoch: topology.epoch,
        change: change.clone(),
        replication_factor: Some(topology.replication_factor),
        summary: summary(input, change, next.as_ref(), total),
        partitions_moved: transition::moving(shown).count(),
        bytes_moved: bytes(input, total),
        copies,
        before: shares(shown, &shown.table, |id| !shown.is_joining(id)),
        after: shares(shown, target(shown), |id| !shown.is_leaving(id)),
        risks,
        obstacles,
        overridable,
        members: shown.members.iter().map(|m| m.id.clone()).collect(),
        table: shown.table.clone(),
        target: target(shown).clone(),
    };
    Plan { response, next }
}

/// Makes the plan with this ID again from the current state; also returns the topology to propose.
pub fn resume(input: &PlanInput<'_>, plan_id: &str) -> Result<(Plan, Topology), PlanError> {
    let topology = input.topology;
    let ticket = PlanToken::parse(plan_id).ok_or(PlanError::Damaged)?;
    let change = ticket.change().ok_or(PlanError::Damaged)?;
    if ticket.cluster != topology.cluster_id.as_str() {
        return Err(PlanError::OtherCluster {
            ours: topology.cluster_id.to_string(),
            theirs: ticket.cluster,
        });
    }
    if (ticket.epoch, ticket.digest) != (topology.epoch, topology.digest()) {
        return Err(PlanError::Outdated {
            planned: ticket.epoch,
            current: topology.epoch,
        });
    }
    let plan = plan(input, &change);
    if !plan.response.obstacles.is_empty() {
        return Err(PlanError::Obstacles(plan.response.obstacles));
    }
    match plan.next.clone() {
        Some(next) if next.digest() == ticket.outcome => Ok((plan, next)),
        _ => Err(PlanError::Different),
    }
}

/// The first step of the change, or why it is impossible.
fn draft(input: &PlanInput<'_>, change: &Change) -> Result<Topology, String> {
    let ring = input.topology;
    if let (Some(under_way), false) = (&ring.transition, matches!(change, Change::Cancel {})) {
        return Err(format!(
            "a change is under way ({}); wait until it is done, or cancel it",
            epoch_event::intent(under_way)
        ));
    }
    match change {
        Change::Join { nodes } => join(input, nodes),
        Change::Leave { node } => {
            must_be_member(ring, node)?;
            if ring.members.len() == 1 {
                return Err(format!(
                    "{node} is the last member and holds all data; the last one cannot leave"
                ));
            }
            if !input.answers(node) {
                return Err(format!(
                    "{node} is {} and cannot hand over its data: start it, or remove it",
                    input.state_of(node)
                ));
            }
            Ok(steps::without_member(
                ring,
                ChangeKind::Leave,
                node,
                &input.unavailable(),
            ))
        }
        Change::Remove { node } => {
            must_be_member(ring, node)?;
            must_be_down(input, node, "use leave, so that it hands over its data")?;
            if ring.members.len() == 1 {
                return Err(format!("{node} is the last member; it cannot be removed"));
            }
            Ok(steps::without_member(
                ring,
                ChangeKind::Remove,
                node,
                &input.unavailable(),
            ))
        }
        Change::Replace { dead, with } => {
            must_be_member(ring, dead)?;
            must_be_down(
                input,
                dead,
                "admit the new node with join, then let this one leave",
            )?;
            let with = input.candidate(with)?;
            Ok(steps::replacing(ring, dead, &with))
        }
        Change::Rebalance {} => {
            let next = steps::rebalancing(ring);
            if *target(&next) == ring.table {
                return Err(
                    "there is nothing to move: the ring is as balanced as its zones allow".into(),
                );
            }
            Ok(next)
        }
        Change::Replicas { count } => replicas::draft(input, *count),
        Change::Cancel {} => match &ring.transition {
            Some(under_way) => Ok(steps::reverted(ring, under_way)),
            None => Err("no change is under way, so there is nothing to cancel".into()),
        },
    }
}

fn join(input: &PlanInput<'_>, nodes: &[NodeId]) -> Result<Topology, String> {
    if nodes.is_empty() {
        return Err("name the nodes to admit".into());
    }
    let mut joiners: BTreeMap<&NodeId, RingMember> = BTreeMap::new();
    for node in nodes {
        if joiners.insert(node, input.candidate(node)?).is_some() {
            return Err(format!("{node} is named twice"));
        }
    }
    let joiners = joiners.into_values().collect();
    Ok(steps::joining(
        input.topology,
        joiners,
        &input.unavailable(),
    ))
}

fn must_be_member(ring: &Topology, node: &NodeId) -> Result<(), String> {
    if ring.contains(node) {
        return Ok(());
    }
    Err(format!(
        "{node} is not a member of the ring (members: {})",
        list::with_commas(ring.members.iter().map(|m| &m.id))
    ))
}

fn must_be_down(input: &PlanInput<'_>, node: &NodeId, instead: &str) -> Result<(), String> {
    match input.member(node).map(|m| m.status) {
        Some(MemberStatus::Alive) => Err(format!("{node} answers: {instead}")),
        Some(MemberStatus::Suspected) => Err(format!(
            "{node} is only suspected so far; wait until it responds or is marked dead"
        )),
        _ => Ok(()),
    }
}

/// The table after the change; the current one if no change is under way.
fn target(ring: &Topology) -> &Table {
    ring.transition.as_ref().map_or(&ring.table, |t| &t.target)
}

/// Partitions to copy, by receiving node.
fn copies(ring: &Topology) -> BTreeMap<NodeId, usize> {
    let mut copies = BTreeMap::new();
    for (partition, target) in transition::moving(ring) {
        let old = ring.replicas(partition);
        for id in target.into_iter().filter(|id| !old.contains(id)) {
            *copies.entry(id).or_default() += 1;
        }
    }
    copies
}

/// Estimated bytes of so many copied partitions, from the average size on the current members.
fn bytes(input: &PlanInput<'_>, copies: usize) -> u64 {
    let ring = input.topology;
    let (mut bytes, mut places) = (0_u128, 0_u128);
    for share in shares(ring, &ring.table, |_| true) {
        if let Some(m) = input.member(&share.node_id).filter(|_| share.replicas > 0) {
            bytes += u128::from(m.load.bytes_on_disk);
            places += share.replicas as u128;
        }
    }
    let estimate = (bytes * copies as u128).checked_div(places);
    u64::try_from(estimate.unwrap_or(0)).unwrap_or(u64::MAX)
}

fn shares(ring: &Topology, table: &Table, counts: impl Fn(&NodeId) -> bool) -> Vec<PlannedShare> {
    let members = ring.members.iter().enumerate();
    members
        .filter(|(_, m)| counts(&m.id))
        .map(|(at, m)| {
            let is = |i: &u16| usize::from(*i) == at;
            PlannedShare {
                node_id: m.id.clone(),
                zone: m.zone.clone(),
                replicas: table.iter().filter(|row| row.iter().any(is)).count(),
                primaries: table
                    .iter()
                    .filter(|row| row.first().is_some_and(is))
                    .count(),
            }
        })
        .collect()
}

fn summary(
    input: &PlanInput<'_>,
    change: &Change,
    next: Option<&Topology>,
    copied: usize,
) -> String {
    let Some(next) = next else {
        return "no change to apply".to_owned();
    };
    if let Change::Replicas { .. } = change {
        return replicas::summary(input, next, copied);
    }
    let Some(transition) = &next.transition else {
        let under_way = input.topology.transition.as_ref();
        let what = under_way.map_or_else(String::new, |t| format!(" ({})", epoch_event::intent(t)));
        return format!("the change under way{what} is aborted, the ring stays as it was");
    };
    let members = next.members.len() - transition.leaving.len();
    let moving = transition::moving(next).count();
    let what = match change {
        Change::Leave { node } => format!("{node} hands over all it holds and leaves"),
        Change::Remove { node } => format!("{node} is removed from the ring"),
        _ => epoch_event::intent(transition),
    };
    let copying = match copied {
        0 if transition::shrinking_rows(next).next().is_some() => {
            "the remaining replicas copy what they lack".to_owned()
        }
        0 => "nothing is copied".to_owned(),
        1 => format!("1 copy is made (about {})", risks::size(bytes(input, 1))),
        n => format!(
            "{n} copies are made (about {})",
            risks::size(bytes(input, n))
        ),
    };
    format!(
        "{what}: {} change replicas, {copying}, then the ring has {}",
        plural(moving, "partition"),
        plural(members, "member"),
    )
}
