//! The input of the rules, and the questions that several of them ask about it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ringmaster_shared::{
    api::{
        health::{Container, Problem, ProblemCode, ProcessInfo, StatusResponse},
        membership::MemberInfo,
    },
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::MemberStatus,
};

use crate::{
    cluster::{Cluster, CutPath, FailureCause, LinkView, NodeError, Trouble, members::is_unseen},
    format,
};

/// How long membership views may differ after a change; the guide allows 30 to 60 seconds.
pub const CONVERGENCE_MS: u64 = 30_000;
/// How long an event that reports a lasting condition counts as current.
const EVENT_FRESH_MS: u64 = 300_000;

pub struct Case<'a> {
    pub cluster: &'a Cluster,
    pub link: &'a LinkView,
    pub now_ms: u64,
    pub utc: Timestamp,
    pub cuts: Vec<CutPath>,
    /// The nodes that gossip reports as available.
    pub available: BTreeSet<NodeId>,
    /// See [`Cluster::restarting`].
    pub restarting: Vec<NodeId>,
}

impl<'a> Case<'a> {
    pub fn new(cluster: &'a Cluster, link: &'a LinkView, now_ms: u64, utc: Timestamp) -> Self {
        Self {
            cluster,
            link,
            now_ms,
            utc,
            cuts: cluster.cut_paths(now_ms),
            available: cluster.available(),
            restarting: cluster.restarting(now_ms),
        }
    }

    /// Milliseconds from `then` to now; 0 if `then` is in the future.
    pub fn ms_since(&self, then: Timestamp) -> u64 {
        let ms = self.utc.as_millisecond() - then.as_millisecond();
        ms.try_into().unwrap_or(0)
    }

    /// The time from `then` to now, in words.
    pub fn age_of(&self, then: Timestamp) -> String {
        format::age(format::between(then, self.utc))
    }

    /// The nodes that answer this console now.
    pub fn answering(&self) -> impl Iterator<Item = (&'a NodeId, &'a StatusResponse)> {
        let now_ms = self.now_ms;
        let nodes = self.cluster.nodes.iter();
        nodes.filter_map(move |(id, node)| Some((id, node.answer(now_ms)?)))
    }

    /// The status of `id`, if it answers this console now.
    pub fn answer_of(&self, id: &NodeId) -> Option<&'a StatusResponse> {
        self.cluster.answer_of(id, self.now_ms)
    }

    /// The answering nodes that report this problem.
    pub fn reporting(&self, code: ProblemCode) -> Vec<(&'a NodeId, &'a Problem)> {
        let reports = self.answering().filter_map(|(id, status)| {
            let mut problems = status.cluster.problems.iter();
            Some((id, problems.find(|p| p.known_code() == Some(code))?))
        });
        reports.collect()
    }

    /// The members, as the connected node sees them.
    pub fn members(&self) -> impl Iterator<Item = &'a MemberInfo> {
        let members = self.cluster.members.iter();
        members.flat_map(|members| members.value.cluster_members.values())
    }

    pub fn ring_members(&self) -> impl Iterator<Item = &'a NodeId> {
        self.cluster.ring_members()
    }

    pub fn is_in_ring(&self, id: &NodeId) -> bool {
        let ring = self.cluster.topology.as_ref();
        ring.is_some_and(|ring| ring.contains(id))
    }

    /// Those of `ids` that gossip does not report as available.
    pub fn unavailable<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> Vec<&'i NodeId> {
        let ids = ids.into_iter();
        ids.filter(|id| !self.available.contains(*id)).collect()
    }

    /// The severity of a difference between the nodes that a restart in progress may be removing.
    pub fn severity_of_difference(&self) -> Severity {
        match self.cluster.restart_in_effect(self.now_ms) {
            Some(_) => Severity::Info,
            None => Severity::Warning,
        }
    }

    /// Whether `id` comes and goes, which is a finding of its own.
    pub fn is_unstable(&self, id: &NodeId) -> bool {
        let trouble = self.cluster.troubles.get(id);
        matches!(trouble, Some(Trouble::Unstable { .. }))
    }

    /// Whether it runs, but does not reach some other member, or is not reached by it.
    pub fn is_in_cut(&self, id: &NodeId) -> bool {
        self.cuts.iter().any(|cut| cut.from == *id || cut.to == *id)
    }

    /// Whether it runs, but some other member does not reach it.
    pub fn is_cut_off(&self, id: &NodeId) -> bool {
        self.cuts.iter().any(|cut| cut.to == *id)
    }

    /// When the member returned, if that was a moment ago and it has not failed to answer this console since.
    pub fn returned_at(&self, id: &NodeId) -> Option<Timestamp> {
        let at = self.cluster.returned_at(id)?;
        let is_earlier = |error: &NodeError| error.since_ms + self.ms_since(at) < self.now_ms;
        let error = self.cluster.error_of(id);
        error.is_none_or(is_earlier).then_some(at)
    }

    /// The node this console is connected to, if it does not know the state of the others.
    pub fn isolated_viewer(&self) -> Option<&'a StatusResponse> {
        self.cluster.isolated_viewer(self.now_ms)
    }

    /// How the last process of `id` was started, from itself or from the members that remember it.
    pub fn process_of(&self, id: &NodeId) -> Option<ProcessInfo> {
        let last = self.cluster.last_status(id);
        let own = last.map(|StatusResponse { node, .. }| ProcessInfo {
            pid: node.pid,
            commit: node.commit.clone(),
            start_flags: node.start_flags.clone(),
            unit: node.unit.clone(),
            container: node.container.clone(),
            program: node.program.clone(),
        });
        own.or_else(|| self.cluster.member(id)?.process.clone())
            .or_else(|| self.common_service(id))
            .or_else(|| self.common_engine(id))
    }

    /// If all other nodes run in containers, an unseen member probably does, too.
    fn common_engine(&self, id: &NodeId) -> Option<ProcessInfo> {
        let containers = self.answering().map(|(_, s)| s.node.container.clone());
        let other = containers.collect::<Option<Vec<_>>>()?.pop()?;
        is_unseen(self.cluster.member(id)?).then(|| ProcessInfo {
            container: Some(Container {
                name: None,
                ..other
            }),
            ..ProcessInfo::default()
        })
    }

    /// No node reports the process of an unseen member. If all others run as one service, it probably does, too.
    fn common_service(&self, id: &NodeId) -> Option<ProcessInfo> {
        let mut units = self.answering().map(|(_, status)| &status.node.unit);
        let unit = units.next()?.clone()?;
        let is_common = units.all(|other| other.as_ref() == Some(&unit));
        let is_unseen = self.cluster.member(id).is_some_and(is_unseen);
        // the name of a template's instance belongs to one node
        (is_unseen && is_common && !unit.contains('@')).then(|| ProcessInfo {
            unit: Some(unit),
            ..ProcessInfo::default()
        })
    }

    /// Whether the port of a dead member does not refuse this console. Its process may still exist, and then
    /// a second one cannot start.
    pub fn may_hang(&self, id: &NodeId) -> bool {
        let is_dead = self.cluster.gossip_status(id) == Some(MemberStatus::Dead);
        let hangs =
            |error: &NodeError| error.cause == FailureCause::Timeout || self.cluster.uses_tunnel();
        // a subcommand asks only the members of the ring
        let is_unasked = self.cluster.topology.is_some() && !self.is_in_ring(id);
        is_dead && self.cluster.error_of(id).map_or(is_unasked, hangs)
    }

    /// The process of a member that [may hang](Self::may_hang), unless no node has seen it.
    pub fn hung_process(&self, id: &NodeId) -> Option<u32> {
        let pid = self.process_of(id)?.pid;
        (self.may_hang(id) && pid > 0).then_some(pid)
    }

    /// The last known address of a node; empty if unknown.
    pub fn address_of(&self, id: &NodeId) -> &'a str {
        let listed = self.cluster.member(id).map(|m| &m.address);
        listed
            .or_else(|| Some(&self.cluster.topology.as_ref()?.member(id)?.address))
            .or_else(|| Some(&self.cluster.last_status(id)?.node.address))
            .map_or("", String::as_str)
    }

    /// The events with this code, newest first.
    pub fn events(&self, code: EventCode) -> impl Iterator<Item = &'a Event> {
        let events = self.cluster.events.iter().rev();
        events.filter(move |event| event.code == code)
    }

    /// The newest event with this code from each reporter, at most [`EVENT_FRESH_MS`] old.
    pub fn recent_events(&self, code: EventCode) -> Vec<&'a Event> {
        let mut reporters = BTreeSet::new();
        let events = self.events(code);
        let fresh = events.filter(|e| self.ms_since(e.time) <= EVENT_FRESH_MS);
        fresh.filter(|e| reporters.insert(&e.reporter)).collect()
    }

    /// The newest event with this code from the running process of `id`.
    pub fn event_of_process(&self, id: &NodeId, code: EventCode) -> Option<&'a Event> {
        let started = self.answer_of(id)?.node.start_time;
        let mut events = self.events(code);
        events.find(|e| e.reporter == *id && e.time >= started)
    }

    /// Nodes that lost their data and need that of each other, with their latest reports.
    pub fn blocked_recoveries(&self) -> BTreeMap<&'a NodeId, &'a Event> {
        let report = |id| Some((id, self.event_of_process(id, EventCode::RefillBlocked)?));
        // the event outlasts the operator's decision
        let blocked = self.reporting(ProblemCode::RefillBlocked).into_iter();
        blocked.filter_map(|(id, _)| report(id)).collect()
    }
}

/// The nodes of a list of pairs, as a title names them.
pub fn names_of<T>(pairs: &[(&NodeId, T)]) -> String {
    format::names(&pairs.iter().map(|(id, _)| *id).collect::<Vec<_>>())
}

/// A line of evidence for what a node reports in `waiting_for`.
pub fn waiting_line(id: &NodeId, what: &str) -> String {
    format!("{id} is waiting for: {}", what.trim_end_matches('.'))
}
