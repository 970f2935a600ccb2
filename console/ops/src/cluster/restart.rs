//! What the status of a node shows about restarts. The doctor and the restart procedures read it alike.

use ringmaster_shared::{
    api::{
        health::{NodeStatus, StatusResponse, WaitingCause},
        procedure::{Procedure, ProcedureKind, ProcedureStatus},
    },
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Cluster, NodeError, members::is_unseen};
use crate::format;

/// How long a node waits for a renewal. Including startup, all nodes serve again within 15 s after the
/// end of this console.
pub const LEASE_SECONDS: u64 = 10;

/// A restarting node answers while it closes and opens its store, so only a fault keeps it silent this long.
const SILENT_MAX_MS: u64 = 10_000;

/// Why a node drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainCause {
    Stopping,
    /// It drains until an operator resumes it.
    Operator,
}

impl DrainCause {
    /// `None` unless the node drains for one of these.
    pub fn of(status: &StatusResponse) -> Option<Self> {
        let cause = match status.node.waiting_cause {
            Some(WaitingCause::Stopping) => Self::Stopping,
            Some(WaitingCause::SecondCluster) => return None,
            _ => Self::Operator,
        };
        (status.node.lifecycle == Lifecycle::Draining).then_some(cause)
    }
}

/// Whether the node is stopping, starting or recovering, which takes time but no operator.
pub fn is_progressing(status: &StatusResponse) -> bool {
    matches!(
        status.node.lifecycle,
        Lifecycle::Joining | Lifecycle::Recovering
    ) || DrainCause::of(status) == Some(DrainCause::Stopping)
}

/// Whether requests for keys wait at the node for the end of a clean restart.
pub fn holds_requests(status: &StatusResponse) -> bool {
    let own = status.node.clean_restart.as_ref();
    own.is_some_and(|own| own.holds_requests)
}

/// Whether the program file of the node was replaced, or an interrupted restart did not come to it.
pub fn awaits_restart(node: &NodeStatus) -> bool {
    node.program_replaced || node.restart_missed
}

/// The procedure that these nodes take part in. During a takeover they report two; the one with the
/// longest lease is current. Its start is that of its oldest lease, because a restarted node gets a new
/// one.
pub fn current_procedure<'a>(
    reported: impl Iterator<Item = &'a ProcedureStatus>,
) -> Option<ProcedureStatus> {
    let known: Vec<&ProcedureStatus> = reported.collect();
    let newest = known.iter().max_by_key(|p| p.lease_ms)?;
    let same = known
        .iter()
        .filter(|p| p.procedure.id == newest.procedure.id);
    let since = same.clone().map(|p| p.since).min()?;
    // the reports differ in age, and a procedure never goes back
    let furthest = same.max_by_key(|p| (p.procedure.step, p.lease_ms))?;
    let mut found = (*newest).clone();
    found.procedure.clone_from(&furthest.procedure);
    found.since = since;
    // untrusted text of another operator, which is shown in many places
    let procedure = &mut found.procedure;
    procedure.operator = format::printable(&procedure.operator);
    procedure.title = format::printable(&procedure.title);
    Some(found)
}

/// The nodes that a restart works on. A rolling one includes the previous node, whose return may not be reported yet.
fn works_on(restart: &Procedure) -> &[NodeId] {
    let end = restart.step.min(restart.nodes.len());
    match restart.kind {
        ProcedureKind::CleanRestart => &restart.nodes,
        ProcedureKind::RollingRestart => &restart.nodes[end.saturating_sub(2)..end],
    }
}

impl Cluster {
    /// The nodes that may be away because of a restart. **It explains nothing else,** and no node that has died.
    pub fn restarting(&self, now_ms: u64) -> Vec<NodeId> {
        let restart = self.restart_in_effect(now_ms);
        let nodes = restart.iter().flat_map(|r| works_on(&r.procedure));
        let nodes = nodes.filter(|id| !self.has_failed(id, now_ms));
        nodes.cloned().collect()
    }

    /// Whether a clean restart fails requests: some node does not serve, and cannot keep them waiting.
    pub fn restart_refuses_requests(&self, now_ms: u64) -> bool {
        let mut answers = self.answers(now_ms).peekable();
        answers.peek().is_none()
            || answers.any(|status| match &status.node.clean_restart {
                Some(own) if own.holds_requests => own.overdue_ms > 0,
                Some(_) => status.node.lifecycle != Lifecycle::Serving,
                None => true,
            })
    }

    /// Whether the node is silent, and marked dead or away for longer than the exchange of its process takes.
    fn has_failed(&self, id: &NodeId, now_ms: u64) -> bool {
        let error = self.silence_of(id);
        let silent_ms = error.map_or(0, |error| now_ms.saturating_sub(error.since_ms));
        let gone = self.member(id).zip(self.members.as_ref());
        let is_gone = gone.is_some_and(|(member, list)| {
            let away = format::between(member.status_since, list.stamped);
            (member.status == MemberStatus::Dead && !is_unseen(member))
                || (!member.status.is_reachable() && away.as_millis() >= SILENT_MAX_MS.into())
        });
        // this console may be too new to have seen the silence, and no gossip runs in standby
        let is_overdue = error.is_some() && self.longest_standby_s(now_ms) * 1_000 >= SILENT_MAX_MS;
        let answers = self.answer_of(id, now_ms).is_some();
        !answers && (is_gone || is_overdue || silent_ms >= SILENT_MAX_MS)
    }

    /// Why a member of the ring does not answer. A node in standby lists only itself, so a new console may know no more
    /// of the others than their addresses.
    pub fn silence_of(&self, id: &NodeId) -> Option<&NodeError> {
        self.error_of(id).or_else(|| {
            self.unidentified
                .get(&self.topology.as_ref()?.member(id)?.address)
        })
    }

    /// For how long nodes have waited in standby for the next step of a clean restart.
    fn longest_standby_s(&self, now_ms: u64) -> u64 {
        let nodes = self.answers(now_ms).map(|own| &own.node);
        let waiting = nodes.filter(|n| n.lifecycle == Lifecycle::Standby && n.procedure.is_some());
        waiting.map(|node| node.uptime_seconds).max().unwrap_or(0)
    }

    /// The procedure that the currently answering nodes report. The node that delivers the feed is included,
    /// because it reports each step first.
    pub fn procedure_under_way(&self, now_ms: u64) -> Option<ProcedureStatus> {
        let viewer = self.status.iter().filter_map(|s| s.fresh(now_ms));
        let reported = viewer.chain(self.answers(now_ms));
        let reported = reported.filter_map(|s| s.node.procedure.as_ref());
        let ended = self.ended_procedure.as_ref();
        current_procedure(reported.filter(|p| Some(&p.procedure.id) != ended))
    }

    /// The restart that explains the state of its nodes. It outlasts [`Self::procedure_under_way`]: no node reports
    /// it while all processes are replaced, and after its end some statuses are still from before.
    pub fn restart_in_effect(&self, now_ms: u64) -> Option<ProcedureStatus> {
        let last = self.last_restart.as_ref();
        let last = last.filter(|(_, seen_ms)| now_ms < seen_ms + LEASE_SECONDS * 1_000);
        let last = last.map(|(restart, _)| restart);
        let Some(current) = self.procedure_under_way(now_ms) else {
            return last.cloned();
        };
        // the remaining reports may be of an earlier step
        let same = last.filter(|last| last.procedure.id == current.procedure.id);
        current_procedure(same.into_iter().chain([&current]))
    }

    pub(super) fn remember_restart(&mut self, now_ms: u64) {
        let current = self.procedure_under_way(now_ms);
        let current = current.and_then(|_| self.restart_in_effect(now_ms));
        let last = self.last_restart.take().filter(|(restart, _)| {
            let mut nodes = works_on(&restart.procedure).iter();
            !nodes.all(|id| self.has_settled(id) || self.has_failed(id, now_ms))
        });
        self.last_restart = current.map(|restart| (restart, now_ms)).or(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_procedures_the_one_with_the_longest_lease_is_current() {
        let part = |id: &str, since: i64, lease_ms| ProcedureStatus {
            procedure: Procedure {
                id: id.to_owned(),
                kind: ProcedureKind::RollingRestart,
                operator: "eve\u{1b}[2J".to_owned(),
                step: 1,
                title: "restart a".to_owned(),
                nodes: Vec::new(),
            },
            since: jiff::Timestamp::from_second(since).expect("valid"),
            lease_ms,
        };
        // the last one is of a node that restarted and got a new lease
        let mut reported = [
            part("old", 10, 2_000),
            part("new", 30, 9_000),
            part("new", 20, 8_000),
        ];
        (reported[0].procedure.step, reported[2].procedure.step) = (3, 2);
        let found = current_procedure(reported.iter()).expect("one");
        assert_eq!(found.procedure.step, 2);
        let since = found.since.as_second();
        assert_eq!((found.procedure.id.as_str(), since), ("new", 20));
        assert_eq!(found.procedure.operator, r"eve\u001b[2J");
        assert_eq!(current_procedure([].iter()), None);
    }
}
