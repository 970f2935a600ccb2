//! Whether the requests of this node reach each member. A replica counts for a quorum only if they do.
//!
//! Gossip cannot tell: it passes over UDP and through other members, in small packets. So the node probes a path when
//! the member is new or returns, when a request meets a problem, and in turns while an operator watches. In a healthy
//! cluster, an idle node that no console watches sends nothing.
//!
//! This file decides and is pure; [`prober`] sends the probes.

pub mod prober;
pub(crate) mod reachable;
#[cfg(test)]
mod tests;
pub(crate) mod unlisted;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::{Duration, Instant},
};

use jiff::Timestamp;
use ringd_gossip::MemberView;
use ringd_replication::is_reachable;
use ringd_rpc::peers::{Pooled, ProbeFailure};
use ringmaster_shared::{
    api::health::{PathFault, UnreachedMember},
    id::{Generation, NodeId},
};

/// Between the probes of a path on which probes or requests fail.
const AGAIN_AFTER: Duration = Duration::from_millis(900);
/// Between the probes of a path that works, while the node is watched. One such probe begins in a round.
const ROUTINE_AFTER: Duration = Duration::from_secs(5);
/// Between the probes of a member that is marked dead or stopped. One such probe begins in a round.
const ABSENT_AFTER: Duration = Duration::from_secs(5);
/// The node is watched for this long after a request for its status.
const WATCHED_FOR: Duration = Duration::from_secs(10);
/// A path flaps if it begins to fail so often within [`FLAP_WINDOW`]. It then counts only after [`HOLD_DOWN`] without a
/// failure.
const FLAPS: usize = 3;
const FLAP_WINDOW: Duration = Duration::from_secs(30);
const HOLD_DOWN: Duration = Duration::from_secs(10);
/// Probes in flight.
const AT_ONCE: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedPath {
    pub since: Timestamp,
    pub failure: ProbeFailure,
}

impl FailedPath {
    pub fn stops_requests(&self) -> bool {
        self.failure.pooled != Pooled::All
    }

    /// Whether even small requests fail, every time.
    pub fn stops_all_requests(&self) -> bool {
        self.failure.pooled == Pooled::None && self.failure.cause != PathFault::Intermittent
    }
}

#[derive(Default)]
pub struct Paths {
    listed: HashMap<NodeId, Path>,
    /// The failed probes of [`unlisted`].
    unlisted: BTreeMap<NodeId, UnreachedMember>,
    watched: Option<Instant>,
}

/// The path to one process of a member.
#[derive(Default)]
struct Path {
    generation: Generation,
    is_in_flight: bool,
    /// When its latest probe ended; `None` if one is due.
    probed: Option<Instant>,
    failed: Option<FailedPath>,
    /// Whether the latest probe failed.
    is_failing: bool,
    /// When a probe last failed.
    failed_at: Option<Instant>,
    /// When it began to fail, recently.
    flaps: Vec<Instant>,
    absence: Option<Absence>,
}

/// A member that restarts with a wrong certificate cannot rejoin, and looks like one that is down. Only a probe shows it.
struct Absence {
    /// When it began, or its latest probe did.
    probed: Instant,
    refused_tls: Option<FailedPath>,
}

impl Path {
    fn record(&mut self, result: Result<(), ProbeFailure>, now: Instant, utc: Timestamp) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        self.probed = Some(now);
        self.flaps.retain(|at| now - *at < FLAP_WINDOW);
        if let Err(failure) = result {
            self.flaps.extend((!was_failing).then_some(now));
            let since = self.failed.take().map_or(utc, |failed| failed.since);
            (self.failed, self.failed_at) = (Some(FailedPath { since, failure }), Some(now));
        }
        let is_recent = self.failed_at.is_some_and(|at| now - at < HOLD_DOWN);
        match &mut self.failed {
            // with packet loss, each step of a probe fails now and then
            Some(failed) if is_recent && self.flaps.len() >= FLAPS => {
                failed.failure.cause = PathFault::Intermittent;
            }
            _ if !self.is_failing => self.failed = None,
            _ => {}
        }
    }
}

impl Paths {
    pub fn watch(&mut self, now: Instant) {
        self.watched = Some(now);
    }

    /// The members to probe now. Each is in flight until [`Self::finished`].
    pub fn take_due(
        &mut self,
        others: &[&MemberView],
        failing_requests: &HashSet<NodeId>,
        now: Instant,
    ) -> Vec<(NodeId, Generation)> {
        let listed: HashSet<&NodeId> = others.iter().map(|m| &m.state.id).collect();
        self.listed.retain(|id, _| listed.contains(id));
        let is_watched = self.watched.is_some_and(|at| now - at < WATCHED_FOR);
        let (mut due, mut routine) = (Vec::new(), Vec::new());
        for member in others {
            let id = &member.state.id;
            let path = self.path_to(id, member.state.generation);
            if !is_reachable(member) {
                // it is probed as soon as it returns
                path.probed = None;
                path.absence.get_or_insert(Absence {
                    probed: now,
                    refused_tls: None,
                });
                continue;
            }
            path.absence = None;
            if !path.is_in_flight {
                let age = path.probed.map_or(Duration::MAX, |at| now - at);
                let is_in_doubt = path.failed.is_some() || failing_requests.contains(id);
                if path.probed.is_none() || (is_in_doubt && age >= AGAIN_AFTER) {
                    due.push((path.probed, id));
                } else if is_watched && age >= ROUTINE_AFTER {
                    routine.push((path.probed, id));
                }
            }
        }
        due.sort();
        due.extend(routine.into_iter().min());
        let in_flight = self.listed.values().filter(|path| path.is_in_flight);
        due.truncate(AT_ONCE.saturating_sub(in_flight.count()));
        let begin = |(_, id): (_, &NodeId)| {
            let path = self.listed.get_mut(id)?;
            path.is_in_flight = true;
            Some((id.clone(), path.generation))
        };
        due.into_iter().filter_map(begin).collect()
    }

    /// The absent member to probe now, for [`Self::record_absent`].
    pub fn take_absent(&mut self, now: Instant) -> Option<NodeId> {
        let absent = self
            .listed
            .iter_mut()
            .filter_map(|(id, path)| Some((id, path.absence.as_mut()?)));
        let (id, absence) = absent.min_by_key(|(id, absence)| (absence.probed, *id))?;
        (now - absence.probed >= ABSENT_AFTER).then(|| {
            absence.probed = now;
            id.clone()
        })
    }

    /// Other failures are expected, and must not delay the member's return.
    pub fn record_absent(&mut self, id: &NodeId, result: Result<(), ProbeFailure>, utc: Timestamp) {
        if let Some(absence) = self
            .listed
            .get_mut(id)
            .and_then(|path| path.absence.as_mut())
        {
            let since = absence
                .refused_tls
                .as_ref()
                .map_or(utc, |failed| failed.since);
            let failure = result
                .err()
                .filter(|failure| failure.cause == PathFault::Tls);
            absence.refused_tls = failure.map(|failure| FailedPath { since, failure });
        }
    }

    /// Ends a probe of [`Self::take_due`], with or without a result.
    pub fn finished(&mut self, id: &NodeId, generation: Generation) {
        let path = self.listed.get_mut(id);
        if let Some(path) = path.filter(|path| path.generation == generation) {
            path.is_in_flight = false;
        }
    }

    /// Returns whether the path has recovered.
    pub fn record(
        &mut self,
        (id, generation): (&NodeId, Generation),
        result: Result<(), ProbeFailure>,
        (now, utc): (Instant, Timestamp),
    ) -> bool {
        let path = self.path_to(id, generation);
        let had_failed = path.failed.is_some();
        // the result for an earlier process is outdated
        if path.generation == generation {
            path.record(result, now, utc);
        }
        had_failed && path.failed.is_none()
    }

    pub fn was_probed_since(&self, id: &NodeId, then: Instant) -> bool {
        let probed = self.listed.get(id).and_then(|path| path.probed);
        probed.is_some_and(|at| at >= then)
    }

    /// The paths to the present processes of `members` that fail.
    pub fn failed(&self, members: &[MemberView]) -> HashMap<NodeId, FailedPath> {
        let failed = members.iter().filter_map(|member| {
            let path = self.listed.get(&member.state.id)?;
            let failed = match path.absence.as_ref().filter(|_| !is_reachable(member)) {
                Some(absence) => {
                    let earlier = path
                        .failed
                        .clone()
                        .filter(|f| f.failure.cause != PathFault::Tls);
                    absence.refused_tls.clone().or(earlier)?
                }
                None => path.failed.clone()?,
            };
            (path.generation == member.state.generation).then(|| (member.state.id.clone(), failed))
        });
        failed.collect()
    }

    fn path_to(&mut self, id: &NodeId, generation: Generation) -> &mut Path {
        let path = self.listed.entry(id.clone()).or_default();
        if path.generation < generation {
            *path = Path {
                generation,
                ..Path::default()
            };
        }
        path
    }
}
