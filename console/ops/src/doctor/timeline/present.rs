//! The state of the cluster, as far as entries depend on it. It changes rarely, so that a timeline can be kept.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    event::{Event, Severity},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::State;
use crate::cluster::Cluster;

/// How long a report whose end no node reports counts as present trouble.
const WARNING_LASTS: SignedDuration = SignedDuration::from_mins(5);
const ERROR_LASTS: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Present {
    /// The time, in whole minutes.
    pub(super) minute: Timestamp,
    /// Later reports are left out.
    pub(super) until: Option<Timestamp>,
    /// Seconds by which the clock of a node is ahead.
    pub(super) clocks_off: BTreeMap<NodeId, i64>,
    pub(super) members: BTreeMap<NodeId, Member>,
    /// `None` for a moment in the past, or without a member list: then only the reports count.
    pub(super) facts: Option<Facts>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub status: MemberStatus,
    pub lifecycle: Lifecycle,
    pub zone: String,
    pub address: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub with_pending_hints: BTreeSet<NodeId>,
    pub read_only: BTreeSet<NodeId>,
    pub lacks_quorum: bool,
    pub is_changing: bool,
    pub is_restarting: bool,
}

impl Present {
    /// With `until`, the timeline is the one of that moment.
    pub fn of(cluster: &Cluster, now_ms: u64, utc: Timestamp, until: Option<Timestamp>) -> Self {
        let listed = cluster.members.iter();
        let listed = listed.flat_map(|known| &known.value.cluster_members);
        let members = listed.map(|(id, info)| {
            let member = Member {
                status: info.status,
                lifecycle: info.lifecycle,
                zone: info.zone.clone(),
                address: info.address.clone(),
            };
            (id.clone(), member)
        });
        let is_known = until.is_none() && cluster.members.is_some();
        let second = until.unwrap_or(utc).as_second();
        Self {
            minute: Timestamp::from_second(second - second % 60).unwrap_or(utc),
            until,
            clocks_off: cluster.clocks_off(now_ms, utc),
            members: members.collect(),
            facts: is_known.then(|| Facts::of(cluster, now_ms)),
        }
    }

    /// By the clock of most nodes; otherwise the reports of a node whose clock is ahead would hide newer ones.
    pub(super) fn time_of(&self, report: &Event) -> Timestamp {
        let ahead = self.clocks_off.get(&report.reporter).copied();
        let ahead = SignedDuration::from_secs(ahead.unwrap_or_default());
        report.time.saturating_sub(ahead).unwrap_or(report.time)
    }

    pub(super) fn includes(&self, time: Timestamp) -> bool {
        self.until.is_none_or(|until| time < until)
    }

    pub(super) fn is_gone(&self, node: &NodeId) -> bool {
        let member = self.members.get(node);
        self.facts.is_some() && member.is_none_or(|m| m.status == MemberStatus::Left)
    }

    pub(super) fn serves(&self, node: &NodeId) -> bool {
        let serves =
            |m: &Member| m.status == MemberStatus::Alive && m.lifecycle == Lifecycle::Serving;
        self.facts.is_some() && self.members.get(node).is_some_and(serves)
    }

    /// The state of trouble that was last reported at `time`, and whose end no node reports.
    pub(super) fn fading(&self, severity: Severity, time: Timestamp) -> State {
        let age = self.minute.duration_since(time);
        match severity {
            Severity::Warning if age < WARNING_LASTS => State::Warning,
            Severity::Error if age < ERROR_LASTS => State::Error,
            _ => State::Note,
        }
    }
}

impl Facts {
    fn of(cluster: &Cluster, now_ms: u64) -> Self {
        let hints = cluster.answers(now_ms).flat_map(|s| &s.storage.hints_owed);
        let pending = hints.filter(|(_, count)| **count > 0).map(|(id, _)| id);
        let read_only = cluster.nodes.keys().filter(|id| cluster.is_read_only(id));
        let ring = cluster.topology.as_ref();
        let counts = cluster.partition_counts();
        Self {
            with_pending_hints: pending.cloned().collect(),
            read_only: read_only.cloned().collect(),
            lacks_quorum: counts.is_some_and(|counts| counts.unavailable > 0),
            is_changing: ring.is_some_and(|ring| ring.transition.is_some()),
            is_restarting: cluster.procedure_under_way(now_ms).is_some(),
        }
    }
}
