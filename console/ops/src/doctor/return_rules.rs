//! Members that have just returned. The nodes notice a return at different moments, and the console asks them at
//! different moments, so their reports contradict each other for some seconds. That is one finding, and no problem.

use ringmaster_shared::{event::EventCode, id::NodeId, member::Lifecycle};

use super::{case::Case, code::Code, finding::Finding};
use crate::cluster::paths::stopped_paths;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    Vec::from_iter(returning(case))
}

fn returning(case: &Case) -> Option<Finding> {
    // the others may have started a moment earlier, but then they wait for the last one
    let returned = case
        .members()
        .filter_map(|m| Some((m, case.returned_at(&m.node_id)?)));
    let (last, since) = returned.max_by_key(|(member, _)| member.generation)?;
    let id = &last.node_id;
    let ring = case.cluster.topology.as_ref();
    let is_joining = ring.is_some_and(|ring| ring.is_joining(id));
    if is_joining || !case.is_in_ring(id) || !case.ring_members().any(|id| is_catching_up(case, id))
    {
        return None;
    }
    let mut changes = case.events(EventCode::RingChangeStarted);
    let title = if changes.next().is_some_and(|change| change.time >= since) {
        format!("{id} has joined and is catching up")
    } else {
        format!("{id} is back and catching up")
    };
    let finding = Finding::info(Code::MemberReturning, title)
        .explain(
            "The other nodes connect to it, and deliver the writes that it missed. Its replicas count \
             as soon as their requests reach it.",
        )
        .advise("Wait: this takes seconds.");
    Some(finding.caused_by([id]).since(since))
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
    case.returned_at(id).is_some() && starts() && (!case.cluster.has_settled(id) || is_missed())
}
