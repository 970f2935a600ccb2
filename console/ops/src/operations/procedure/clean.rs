//! The plan of a clean restart, and the reasons to refuse it. Pure, like its [`gates`].
//!
//! **All** running members must be in standby before **any** gossip state is cleared, and it must be cleared on
//! all before any starts. A single survivor would spread the old state again (`scylladb#14991`,
//! `#3192`).

pub mod gates;
pub mod merge_first;

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::StatusResponse,
    id::{Epoch, NodeId},
    quorum::partition_counts,
};

use super::{Refusal, lease::LEASE_SECONDS};
use crate::{
    cluster::{Cluster, Target},
    doctor::needs::{OperationKind, Request},
    format,
    operations::progress::CleanOptions,
};

/// Requests wait for four round trips of the console, or for five if a node is slow to enter standby.
const HOLD_ROUND_TRIPS: u64 = 5;
/// The plan states a longer wait.
const NOTICEABLE_MS: u64 = 250;
/// How long a request waits with the default `limits.request_timeout`.
const DEFAULT_WAIT_MAX_MS: u64 = 4000;

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub cluster_id: String,
    /// The bootstrap node first, then by ID.
    pub order: Vec<Target>,
    pub epoch: Epoch,
    /// Members that are left out.
    pub without: Vec<NodeId>,
    /// Whether the nodes in `order` are a quorum for every key.
    pub has_quorum: bool,
    /// Whether they also have room for writes, so that the restart can end with one.
    pub can_write: bool,
    /// The nodes that can hold their requests.
    pub holding: Vec<Target>,
    /// From the console to the farthest node; 0 if unknown.
    pub round_trip_ms: u64,
    /// Why some processes are replaced, if so.
    pub replacement: Option<String>,
    /// Problems that the restart leaves as they are, for its plan and its result.
    pub remaining_problems: Vec<String>,
    /// Other problems that do not prevent the restart.
    pub notes: Vec<String>,
}

impl Plan {
    pub fn bootstrap(&self) -> &Target {
        &self.order[0]
    }

    /// One sentence a step.
    pub fn steps(&self) -> Vec<String> {
        let names: Vec<&str> = self.order.iter().map(|t| t.id.as_str()).collect();
        let all = names.join(", ");
        let mut steps = vec![
            format!("put in standby: {all}; continue only when all have confirmed it"),
            format!("clear gossip state on {all}; identity, ring and data are kept"),
            format!(
                "start {} without a seed, from the ring on its disk",
                self.bootstrap().id
            ),
        ];
        let seed = &self.bootstrap().advertised;
        steps.extend(
            self.order
                .iter()
                .skip(1)
                .map(|t| format!("start {} at the same time, with seed {seed}", t.id)),
        );
        let service = if self.can_write {
            ", quorum, a write and a read through every node"
        } else if self.has_quorum {
            ", quorum"
        } else {
            ""
        };
        steps.push(format!(
            "verify: the same members and epoch everywhere{service}"
        ));
        steps
    }

    /// Whether all requests wait, and none for so long that it fails.
    pub fn is_safe(&self) -> bool {
        self.replacement.is_none() && self.round_trip_ms * HOLD_ROUND_TRIPS <= DEFAULT_WAIT_MAX_MS
    }

    /// What clients will notice, and existing problems.
    pub fn effects(&self) -> Vec<String> {
        let mut effects = self.remaining_problems.clone();
        effects.extend(effects_on_clients(self.replacement.as_deref()));
        effects.extend(effect_of_distance(self.round_trip_ms).filter(|_| !self.holding.is_empty()));
        effects.extend(self.notes.iter().cloned());
        effects
    }
}

fn remaining_problems(
    statuses: &[&StatusResponse],
    without: &[NodeId],
    has_quorum: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    if !without.is_empty() {
        let effect = if has_quorum {
            "the ring is unchanged, so keys lack a replica until you start or remove each missing member"
        } else {
            "keys stay without a quorum, which no restart can cure: start the missing members"
        };
        problems.push(format!(
            "without {} (no answer): {effect}",
            format::names(without)
        ));
    }
    let blocked: Vec<&NodeId> = statuses
        .iter()
        .filter_map(|own| {
            own.gossip
                .as_ref()?
                .own_udp_blocked_since
                .map(|_| &own.node.id)
        })
        .collect();
    if !blocked.is_empty() {
        let names = format::names(&blocked);
        problems.push(format!(
            "UDP is blocked for {names}, which no restart can cure: open it in the firewall"
        ));
    }
    problems
}

fn effects_on_clients(replacement: Option<&str>) -> Vec<String> {
    let mut effects = match replacement {
        None => vec!["during the restart, requests wait instead of failing, and clients stay connected".to_owned()],
        Some(why) => vec![
            format!("processes are replaced: {why}"),
            "there, reads and writes are refused until the stores are open again, which takes longer with more \
             data; limits and loaded scripts may be lost. A rolling restart (--rolling) avoids the outage"
                .to_owned(),
        ],
    };
    effects.push(format!(
        "without contact to this console, nodes start automatically after {LEASE_SECONDS} s"
    ));
    effects
}

fn effect_of_distance(round_trip_ms: u64) -> Option<String> {
    let wait_ms = round_trip_ms * HOLD_ROUND_TRIPS;
    let failing = if wait_ms > DEFAULT_WAIT_MAX_MS {
        ", and may fail"
    } else {
        ""
    };
    (wait_ms >= NOTICEABLE_MS).then(|| {
        format!(
            "this console is {round_trip_ms} ms away from the nodes, so requests wait for about {:.1} s{failing}; \
             a console near them shortens that",
            wait_ms as f64 / 1000.0
        )
    })
}

/// Each reason to replace processes, with its nodes.
fn replacement(statuses: &[&StatusResponse], options: &CleanOptions) -> Option<String> {
    if options.processes {
        return Some("--processes asks for it".to_owned());
    }
    let mut reasons: BTreeMap<&str, Vec<&NodeId>> = BTreeMap::new();
    for StatusResponse { node, .. } in statuses {
        let why = match &node.clean_restart {
            Some(own) => own.replaces_process.as_deref(),
            None => Some("the version cannot hold requests"),
        };
        if let Some(why) = why {
            reasons.entry(why).or_default().push(&node.id);
        }
    }
    let parts = reasons
        .iter()
        .map(|(why, nodes)| format!("{why} on {}", format::names(nodes)));
    parts.reduce(|first, next| format!("{first}; {next}"))
}

/// `options` with all that the operator has to allow in this cluster.
pub fn needed(cluster: &Cluster, options: &CleanOptions) -> CleanOptions {
    let merge = cluster.proposed_merge(cluster.picture_ms());
    let silent = cluster.roster().into_iter();
    let silent = silent.filter(|(target, own)| {
        own.is_err() && merge.is_none() && !cluster.is_reached_by_members(&target.id)
    });
    CleanOptions {
        without: silent.map(|(target, _)| target.id).collect(),
        processes: options.processes,
        merge,
    }
}

/// Makes the plan, or returns why there is none. `own` is the ID of the procedure if it took over from
/// another console: the nodes may then be in any state between serving and standby.
pub fn plan(cluster: &Cluster, options: &CleanOptions, own: Option<&str>) -> Result<Plan, Refusal> {
    let members = cluster.targets().into_iter().map(|target| target.id);
    let (without, nodes): (Vec<_>, _) = members.partition(|id| options.without.contains(id));
    if let Some(id) = options.without.iter().find(|id| !without.contains(id)) {
        return Err(Refusal(format!(
            "cannot leave out {id}: it is no member of the ring"
        )));
    }
    let kind = own.map_or(OperationKind::CleanRestart, |_| OperationKind::TakeOver);
    let request = Request {
        procedure: own.map(str::to_owned),
        ..Request::new(kind, nodes)
    };
    request.check(cluster).map_err(Refusal)?;
    let statuses: Vec<&StatusResponse> = cluster.statuses().collect();
    if let Some(new) = statuses
        .iter()
        .find(|status| status.cluster.cluster_id.is_empty())
    {
        return Err(Refusal(format!(
            "{} does not belong to a cluster yet",
            new.node.id
        )));
    }
    let cluster_id = &statuses[0].cluster.cluster_id;
    let epochs = || statuses.iter().map(|status| status.cluster.ring_epoch);
    let epoch = epochs().max().unwrap_or(0);
    // `statuses` is sorted by ID, so of several with the newest ring the lowest ID bootstraps
    let bootstrap = epochs().position(|own| own == epoch);
    let mut order = cluster.targets();
    order.retain(|target| !options.without.contains(&target.id));
    let holding = order.iter().zip(&statuses);
    let holding = holding.filter(|(_, own)| own.node.clean_restart.is_some() && !options.processes);
    let holding = holding.map(|(target, _)| target.clone()).collect();
    let running = order.iter().map(|target| target.id.clone()).collect();
    let counts = cluster
        .topology
        .as_ref()
        .map(|ring| partition_counts(ring, &running));
    let has_quorum = counts.is_none_or(|counts| counts.unavailable == 0);
    order[..=bootstrap.unwrap_or(0)].rotate_right(1);
    let is_read_only = cluster
        .reach()
        .is_some_and(|reach| reach.read_only_partitions() > 0);
    let mut remaining_problems = remaining_problems(&statuses, &options.without, has_quorum);
    remaining_problems.extend(is_read_only.then(|| {
        "full disks refuse writes, which no restart can cure: free some space".to_owned()
    }));
    remaining_problems.extend(waiting_for_seeds(cluster));
    let round_trips = cluster.nodes.values().filter_map(|node| node.fastest_ms);
    Ok(Plan {
        cluster_id: cluster_id.clone(),
        order,
        epoch,
        without: options.without.clone(),
        has_quorum,
        can_write: has_quorum && !is_read_only,
        remaining_problems,
        holding,
        round_trip_ms: round_trips.max().unwrap_or(0),
        replacement: replacement(&statuses, options),
        notes: notes(&statuses),
    })
}

/// The endpoints that belong to no cluster. They take no part in the restart.
fn waiting_for_seeds(cluster: &Cluster) -> impl Iterator<Item = String> {
    let new = cluster
        .all_answers()
        .filter(|(_, own)| own.cluster.cluster_id.is_empty());
    new.map(|(at, own)| {
        format!(
            "{} at {at} has not joined, which no restart can cure: `ringmaster doctor` has the steps",
            own.node.id
        )
    })
}

fn notes(statuses: &[&StatusResponse]) -> Vec<String> {
    let mut notes = Vec::new();
    let mut pairs = statuses.windows(2).map(|w| (&w[0].cluster, &w[1].cluster));
    if pairs
        .clone()
        .any(|(a, b)| a.membership_digest != b.membership_digest)
    {
        notes.push(
            "the members disagree about which nodes are alive; the restart verifies that they agree afterwards"
                .into(),
        );
    }
    if pairs.any(|(a, b)| a.ring_epoch != b.ring_epoch) {
        notes.push("not all members know the newest ring yet; they will learn it".into());
    }
    notes
}

#[cfg(test)]
mod tests;
