//! Members that have just returned. The nodes notice a return at different moments, and the console asks them at
//! different moments, so their reports contradict each other for some seconds. That is one finding, and no problem.

use ringmaster_shared::{event::EventCode, id::NodeId, member::Lifecycle};

use super::{case::Case, code::Code, finding::Finding};
use crate::{
    cluster::{members::RETURNS_S, paths::stopped_paths},
    format,
};

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let members = case.ring_members();
    let ids: Vec<&NodeId> = members.filter(|id| is_catching_up(case, id)).collect();
    let Some(since) = ids.iter().filter_map(|id| case.returned_at(id)).min() else {
        return;
    };
    let mut joins = case.events(EventCode::MemberJoined);
    let is_new = joins.any(|join| {
        case.ms_since(join.time) < RETURNS_S.unsigned_abs() * 1_000
            && join.subject.as_ref().is_some_and(|id| ids.contains(&id))
    });
    let what = match (is_new, ids.len()) {
        (false, 1) => "is back and catches up",
        (false, _) => "are back and catch up",
        (true, 1) => "has joined and catches up",
        (true, _) => "have joined and catch up",
    };
    let title = format!("{} {what}", format::names(&ids));
    let finding = Finding::info(Code::MemberReturning, title)
        .explain(
            "The other nodes connect to it, and deliver the writes that it missed. Its replicas count \
             as soon as their requests reach it.",
        )
        .advise("Wait: this takes seconds.");
    found.push(finding.since(since));
}

fn is_catching_up(case: &Case, id: &NodeId) -> bool {
    // a node that recovers or is drained has its own finding
    let starts = || {
        let lifecycle = case.cluster.member(id).map(|member| member.lifecycle);
        matches!(lifecycle, Some(Lifecycle::Joining | Lifecycle::Serving))
    };
    let is_missed = || {
        case.answering().any(|(_, other)| {
            let hints = other.storage.hints_owed.get(id);
            hints.is_some_and(|hints| *hints > 0)
                || stopped_paths(other).any(|path| path.node_id == *id)
        })
    };
    let ring = case.cluster.topology.as_ref();
    let change = ring.and_then(|ring| ring.transition.as_ref());
    case.returned_at(id).is_some()
        && starts()
        && change.is_none_or(|change| !change.joining.contains(id))
        && (!case.cluster.has_settled(id) || is_missed())
}
