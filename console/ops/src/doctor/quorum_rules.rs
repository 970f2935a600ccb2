//! Partitions that cannot be read or written because replicas are missing or take no writes.

use std::borrow::Borrow;

use ringmaster_shared::{
    api::health::ProblemCode, id::NodeId, member::MemberStatus, quorum::partition_counts,
    topology::Topology,
};

use super::{case::Case, code::Code, finding::Finding, fix::Fix};
use crate::{
    cluster::{
        CutPath,
        members::{is_unseen, reason_for_status},
    },
    format,
};

pub(super) fn check(case: &Case) -> Vec<Finding> {
    // a node that sees only itself cannot judge the quorum
    if case.isolated_viewer().is_some() {
        return Vec::new();
    }
    let missing = missing(case);
    let found = [quorum(case, &missing), write_quorum(case, &missing)];
    found.into_iter().flatten().collect()
}

fn missing<'a>(case: &Case<'a>) -> Vec<&'a NodeId> {
    let ring = case.cluster.topology.iter();
    case.unavailable(ring.flat_map(Topology::settled_members).map(|m| &m.id))
}

/// Whether keys lack a quorum because members are missing.
pub(super) fn is_lost(case: &Case) -> bool {
    // they run: opening the path is all there is to do
    let are_cut_off = !case.cuts.is_empty() && missing(case).iter().all(|id| case.is_cut_off(id));
    let counts = case.cluster.partition_counts().unwrap_or_default();
    counts.unavailable > 0 && !are_cut_off && case.isolated_viewer().is_none()
}

/// Whether the quorum is lost, and all members but `ids` are available.
pub(super) fn is_lost_only_by(case: &Case, ids: &[impl Borrow<NodeId>]) -> bool {
    let is_named = |id: &&NodeId| ids.iter().any(|named| named.borrow() == *id);
    is_lost(case) && case.unavailable(case.ring_members()).iter().all(is_named)
}

/// Partitions without a quorum of replicas that answer.
fn quorum(case: &Case, missing: &[&NodeId]) -> Option<Finding> {
    let counts = case.cluster.partition_counts().filter(|_| is_lost(case))?;
    let mut fix = Vec::new();
    if let [(only, _)] = case.answering().collect::<Vec<_>>()[..]
        && missing.iter().all(|id| case.may_hang(id))
    {
        let advice = format!("If the others run, only {only} is cut off: check its network.");
        fix.push(Fix::Advice(advice));
    }
    let how = missing
        .first()
        .and_then(|id| case.how_to_start_container(id));
    fix.extend(case.start_advice(how.unwrap_or_default(), missing.iter().copied()));
    let members = || missing.iter().filter_map(|id| case.cluster.member(id));
    fix.extend(case.way_out(missing.iter().copied()));
    let (lost, total) = (counts.unavailable, counts.total);
    let (title, others) = match counts.quorum {
        0 => ("No quorum: no key can be read or written".to_owned(), ""),
        _ => (
            format!(
                "No quorum for {} of keys",
                format::share(lost.into(), total.into())
            ),
            " The other keys work.",
        ),
    };
    let writes = if case.blocked_recoveries().is_empty() {
        " No acknowledged write is lost."
    } else {
        ""
    };
    let finding = Finding::error(Code::QuorumLost, title)
        .explain(format!(
            "Requests to {lost} of {total} partitions are refused (503 QUORUM_NOT_MET) until enough \
             replicas answer again.{others}{writes} In the dashboard, `:get KEY` shows a \
             remaining copy, which may be stale."
        ))
        .brief(what_to_start(case, missing))
        .evidence(missing.iter().map(|id| describe_missing(case, id)))
        .evidence(case.cuts.first().map(CutPath::sentence))
        .steps(fix)
        .about(missing.iter().copied())
        // only a restart of all nodes means to stop requests
        .caused_by(case.ring_members());
    let mut problems = case
        .cluster
        .status
        .iter()
        .flat_map(|s| &s.value.cluster.problems);
    let reported = problems.find(|p| p.known_code() == Some(ProblemCode::QuorumLost));
    // the latest of them made the difference, unless its state has changed again
    let changed = members().map(|m| m.status_since).max();
    Some(finding.since(changed.into_iter().chain(reported.map(|p| p.since)).min()))
}

/// `None` unless starting nodes is all there is to do.
fn what_to_start(case: &Case, missing: &[&NodeId]) -> Option<String> {
    let ring = case.cluster.topology.as_ref()?;
    let is_simple = case.cuts.is_empty() && case.blocked_recoveries().is_empty();
    if !is_simple || !missing.iter().all(|id| case.has_ended(id)) {
        return None;
    }
    let suffices = |id: &&NodeId| {
        let available = case.available.iter().chain([*id]).cloned().collect();
        partition_counts(ring, &available).unavailable == 0
    };
    let (which, place) = match missing.len() {
        1 => ("it", " on its machine"),
        _ if !missing.iter().all(suffices) => ("them", " on their machines"),
        2 => ("one of the two", " on its machine"),
        _ => ("one of them", " on its machine"),
    };
    let has_containers = missing.iter().any(|id| case.container_of(id).is_some());
    let place = if has_containers { "" } else { place };
    Some(format!("Start {which}{place}, and every key works again:"))
}

/// `node-3 is dead, for 14 s: no answer to node-1`
fn describe_missing(case: &Case, id: &NodeId) -> String {
    let Some(member) = case.cluster.member(id) else {
        return format!("{id} is unknown to the others");
    };
    let state = match member.status {
        MemberStatus::Alive => member.lifecycle.as_str(),
        other => other.as_str(),
    };
    let ago = case.age_of(member.status_since);
    let why = reason_for_status(member);
    let why = why.map_or(String::new(), |why| format!(": {why}"));
    let least = if is_unseen(member) { "at least " } else { "" };
    format!("{id} is {state}, for {least}{ago}{why}")
}

/// Partitions with a quorum of replicas that answer, but not of replicas that take writes.
fn write_quorum(case: &Case, missing: &[&NodeId]) -> Option<Finding> {
    let partitions = case.cluster.read_only_partitions();
    if partitions == 0 {
        return None;
    }
    let full = case.available.iter();
    let full: Vec<&NodeId> = full.filter(|id| case.cluster.is_read_only(id)).collect();
    let awaited = [&full, missing].concat();
    let (cure, full) = (case.cluster.cure_of_disks(&full), format::names(&full));
    let take = format::plural_of(partitions.into(), "partition takes", "partitions take");
    let finding = Finding::error(Code::WriteQuorumLost, format!("{take} no writes"))
        .explain(
            "A write needs a quorum of replicas that store it, and a node with a full or stuck \
             disk stores none. Writes are refused (503 READ_ONLY) or time out. So do reads of keys \
             whose latest write a remaining replica missed; other reads continue.",
        )
        .evidence([format!("read-only: {full}")])
        .evidence(missing.iter().map(|id| describe_missing(case, id)))
        .advise(format!("{}.", format::capitalised(&cure)))
        .steps(case.start_advice("Or start the missing replicas:", missing.iter().copied()))
        .steps(case.way_out(missing.iter().copied()));
    Some(finding.waiting_for(awaited))
}
