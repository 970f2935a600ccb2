//! Background work: pending hints, partitions to compare, tombstones to collect. A backlog is harmless only while it
//! shrinks, or has just begun.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_shared::{
    api::health::{BacklogKind, Problem, ProblemCode, StalledBacklog, StorageStatus},
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::MemberStatus,
};

use super::{
    case::{Case, names_of},
    code::Code,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::format;

/// Pending hints of all nodes together that are worth a finding.
const HINTS_MANY: u64 = 1_000;
/// Fewer hints reach a member that runs within this time.
const HINTS_DELIVERED_MS: u64 = 60_000;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let hints = backlogs(case, BacklogKind::Hints, |storage| &storage.hints_owed);
    let (stalled, others): (Vec<_>, _) = hints.into_iter().partition(|b| b.stall.is_some());
    found.extend(stalled_hints(case, &stalled));
    found.extend(pending_hints(case, others));
    let dirty = backlogs(case, BacklogKind::DirtyPartitions, |s| &s.dirty_partitions);
    let (stalled, others): (Vec<_>, _) = dirty.into_iter().partition(|b| b.stall.is_some());
    found.extend(stalled_comparison(case, &stalled));
    found.extend(dirty_partitions(case, others));
    found.extend(blocked_tombstones(case).or_else(|| growing_tombstones(case)));
    found.extend(unknown_backlog(case));
    found
}

/// Hints or dirty partitions that one node has for another.
struct Backlog<'a> {
    holder: &'a NodeId,
    target: &'a NodeId,
    count: u64,
    /// Why it counts as stalled, if it does.
    stall: Option<String>,
}

fn backlogs<'a>(
    case: &Case<'a>,
    kind: BacklogKind,
    read: fn(&StorageStatus) -> &BTreeMap<NodeId, u64>,
) -> Vec<Backlog<'a>> {
    let mut all = Vec::new();
    for (holder, status) in case.answering() {
        for (target, &count) in read(&status.storage).iter().filter(|(_, n)| **n > 0) {
            let mut stalled = status.storage.stalled.iter();
            let stalled = stalled.find(|b| b.kind == kind && b.node_id.as_ref() == Some(target));
            let mut stall = stalled.map(earlier);
            if kind == BacklogKind::Hints && count < HINTS_MANY {
                stall = stall.or_else(|| overdue(case, &status.cluster.problems, target));
            }
            all.push(Backlog {
                holder,
                target,
                count,
                stall,
            });
        }
    }
    all
}

/// `20 s ago it was 12`
fn earlier(backlog: &StalledBacklog) -> String {
    let ago = format::age(Duration::from_secs(backlog.seconds));
    format!("{ago} ago it was {}", format::count(backlog.was))
}

/// Set if the node with these problems has long had hints for `target`, which ran all the time.
fn overdue(case: &Case, problems: &[Problem], target: &NodeId) -> Option<String> {
    let member = case.cluster.member(target)?;
    let is_for_target = |p: &&Problem| {
        p.known_code() == Some(ProblemCode::HintsOwed) && p.subject.as_ref() == Some(target)
    };
    let problem = problems.iter().find(is_for_target)?;
    let since = problem.since.max(member.status_since);
    let runs = member.status == MemberStatus::Alive && member.lifecycle.replicates();
    (runs && case.ms_since(since) >= HINTS_DELIVERED_MS)
        .then(|| format!("pending for {}", case.age_of(since)))
}

/// Sorted, and each once.
fn targets<'a>(backlogs: &[Backlog<'a>]) -> Vec<&'a NodeId> {
    let targets: BTreeSet<&NodeId> = backlogs.iter().map(|backlog| backlog.target).collect();
    targets.into_iter().collect()
}

fn stalled_hints(case: &Case, stalled: &[Backlog]) -> Option<Finding> {
    let names = format::names(&targets(stalled));
    let title = format!("Hints for {names} are not being delivered");
    let finding = Finding::warning(Code::BacklogStalled, title).explain(
        "It is considered alive, but the writes that it missed do not reach it, or it misses new \
         ones as fast. Those writes have one copy fewer. The nodes retry at least every 30 seconds.",
    );
    with_remedy(case, finding, stalled, "hint")
}

fn stalled_comparison(case: &Case, stalled: &[Backlog]) -> Option<Finding> {
    let names = format::names(&targets(stalled));
    let title = format!("Anti-entropy with {names} makes no progress");
    let finding = Finding::warning(Code::BacklogStalled, title)
        .explain(
            "It is considered alive, but the partitions whose hints were dropped stay dirty. The \
             writes that it missed have one copy fewer.",
        )
        .advise("Start a comparison:")
        .step(case.run(Operation::Repair));
    with_remedy(case, finding, stalled, "dirty partition")
}

/// Adds the evidence, and the steps for what keeps the first target from taking its data.
fn with_remedy(case: &Case, finding: Finding, stalled: &[Backlog], unit: &str) -> Option<Finding> {
    let Backlog { holder, target, .. } = *stalled.first()?;
    let finding = finding.waiting_for(targets(stalled));
    let finding = finding.evidence(stalled.iter().filter_map(|backlog| {
        let (holder, target, stall) = (backlog.holder, backlog.target, backlog.stall.as_ref()?);
        let count = format::plural(backlog.count as usize, unit);
        Some(format!("{holder} has {count} for {target}, {stall}"))
    }));
    let finding = if case.cluster.is_stuck(target) {
        finding.advise(format!(
            "Repair the disk of {target}; its finding has the steps."
        ))
    } else if case.cluster.is_read_only(target) {
        finding
            .step(case.on_machine(target, ", free some space:"))
            .step(case.disk_command(target))
    } else if case.is_cut_off(target) {
        finding.advise(format!(
            "Repair the network path to {target}; its finding has the steps."
        ))
    } else {
        finding
            .advise(format!(
                "Check that large packets pass from {holder} to {}: a wrong MTU drops only those.",
                case.address_of(target)
            ))
            .step(case.on_machine(target, ", look for errors in its log, and at its disk:"))
            .shell("iostat -x 1 3")
    };
    // no operation: `check` and the dashboard would offer it as the first thing to do
    Some(finding.advise(format!(
        "If {target} cannot be repaired, stop it and take it out of the ring: `ringmaster remove {target}`."
    )))
}

fn pending_hints(case: &Case, mut pending: Vec<Backlog>) -> Option<Finding> {
    let total: u64 = pending.iter().map(|hints| hints.count).sum();
    if total < HINTS_MANY {
        // those for other nodes are part of the findings about them
        pending.retain(|hints| case.available.contains(hints.target));
        return (!pending.is_empty()).then(|| being_delivered(case, &pending));
    }
    let targets = targets(&pending);
    let (total, names) = (format::count(total), format::names(&targets));
    let how = "Start the node; its hints are delivered automatically:";
    let mut fix = case.start_or_replace(how, &case.unavailable(targets.clone()));
    if fix.is_empty() {
        let advice = "They are being delivered; the number should fall within minutes.";
        fix.push(Fix::advice(advice));
    }
    let title = format!("{total} hints pending for {names}");
    let finding = Finding::warning(Code::HintsPilingUp, title)
        .explain(
            "Writes that a replica missed are kept as hints on other nodes. Beyond a limit hints \
             are dropped, and the replicas are compared instead, which costs more.",
        )
        .evidence(pending.iter().map(|hints| {
            let count = format::count(hints.count);
            format!("{} holds {count} for {}", hints.holder, hints.target)
        }));
    Some(finding.steps(fix).waiting_for(targets))
}

/// Hints for nodes that run, which is normal for some seconds after they were away.
fn being_delivered(case: &Case, pending: &[Backlog]) -> Finding {
    let targets = targets(pending);
    let count: usize = pending.iter().map(|hints| hints.count as usize).sum();
    let full = targets.iter().filter(|id| case.cluster.is_read_only(id));
    let full: Vec<&NodeId> = full.copied().collect();
    let waiting = format::plural_of(count, "hint pending for", "hints pending for");
    let (what, advice) = if targets.iter().any(|id| case.is_cut_off(id)) {
        let advice = "They are delivered as soon as the network lets them through.";
        (waiting, advice.to_owned())
    } else if !full.is_empty() {
        let cure = format::capitalised(&case.cluster.cure_of_disks(&full));
        let advice = format!("{cure}; the hints are delivered automatically.");
        (waiting, advice)
    } else {
        let (one, many) = ("hint is being delivered to", "hints are being delivered to");
        let advice = "Wait: this takes seconds.";
        (format::plural_of(count, one, many), advice.to_owned())
    };
    let title = format!("{what} {}", format::names(&targets));
    Finding::info(Code::HintsPending, title)
        .explain("These are writes that it missed while it was away, slow or read-only.")
        .advise(advice)
        .waiting_for(targets)
}

/// Partitions whose hints were dropped: their replicas are compared instead.
fn dirty_partitions(case: &Case, mut dirty: Vec<Backlog>) -> Option<Finding> {
    if dirty.is_empty() {
        return None;
    }
    dirty.sort_by_key(|partitions| partitions.target);
    let targets = targets(&dirty);
    let names = format::names(&targets);
    let how = "Start the node; the comparison starts automatically:";
    let mut fix = case.start_or_replace(how, &case.unavailable(targets.clone()));
    let severity = if fix.is_empty() {
        let advice = "They are being compared; the number should fall within minutes.";
        fix.push(Fix::advice(advice));
        Severity::Info
    } else {
        Severity::Warning
    };
    let newest = case.events(EventCode::PartitionsDirty).next();
    let title = format!("Partitions must be compared with {names}");
    let finding = Finding::new(severity, Code::PartitionsDirty, title)
        .explain(
            "Some missed writes are not kept as hints, because there were too many or a node could \
             not store them. So whole partitions are compared with the other replicas. No \
             acknowledged write is lost: a quorum has it.",
        )
        .evidence(dirty.iter().map(|partitions| {
            let count = format::plural(partitions.count as usize, "partition");
            format!("{}: {count} with {}", partitions.holder, partitions.target)
        }));
    Some(
        finding
            .steps(fix)
            .waiting_for(targets)
            .since(newest.map(|e| e.time)),
    )
}

/// Tombstones that a member has not confirmed for a long time.
fn blocked_tombstones(case: &Case) -> Option<Finding> {
    // waiting for a member is normal; the node reports when it takes too long
    let blocked = case.answering().filter_map(|(id, status)| {
        let event = case.event_of_process(id, EventCode::TombstonesBlocked)?;
        // a node notices only in its next cycle that a member was removed
        let members = status
            .storage
            .tombstones_wait_for
            .iter()
            .filter(|id| case.is_in_ring(id));
        let members: Vec<&NodeId> = members.collect();
        (!members.is_empty()).then_some((event, members))
    });
    let (events, members): (Vec<&Event>, Vec<_>) = blocked.unzip();
    let since = events.iter().map(|e| e.time).max()?;
    let members: BTreeSet<&NodeId> = members.into_iter().flatten().collect();
    let members = Vec::from_iter(members);
    let away = case.unavailable(members.iter().copied());
    // a member that runs cannot confirm either, until all replicas of its keys answer
    let blocking = if away.is_empty() { &members } else { &away };
    let (names, does) = (
        format::names(blocking),
        if blocking.len() == 1 { "does" } else { "do" },
    );
    let how = "Start the node; it confirms them automatically:";
    let mut fix = case.start_advice(how, away.iter().copied());
    if fix.is_empty() && members.iter().any(|id| case.is_in_cut(id)) {
        fix.push(Fix::advice("Open the cut path; its finding has the steps."));
    } else if fix.is_empty() {
        let advice = "It is running; comparing the replicas usually resolves this:";
        fix.extend([Fix::advice(advice), case.run(Operation::Repair)]);
    }
    fix.extend(case.way_out(away.iter().copied()));
    let title = format!("Tombstones cannot be dropped: {names} {does} not confirm");
    let finding = Finding::warning(Code::TombstonesBlocked, title)
        .explain(
            "The tombstone of a deleted key is kept until every member has confirmed it; otherwise \
             a member that was down could restore the old value. Until then deleted keys take \
             space. Nothing else is affected.",
        )
        .evidence(
            events
                .iter()
                .map(|e| format!("{}: {}", e.reporter, e.message)),
        );
    Some(
        finding
            .steps(fix)
            .waiting_for(blocking.iter().copied())
            .since(since),
    )
}

/// The nodes that report a stalled backlog of this kind.
fn reporting<'a>(case: &Case<'a>, kind: BacklogKind) -> Vec<(&'a NodeId, &'a StalledBacklog)> {
    let reports = case.answering().filter_map(|(id, status)| {
        let mut stalled = status.storage.stalled.iter();
        Some((id, stalled.find(|backlog| backlog.kind == kind)?))
    });
    reports.collect()
}

fn growing_tombstones(case: &Case) -> Option<Finding> {
    let nodes = reporting(case, BacklogKind::Tombstones);
    let title = format!("Tombstones pile up on {}", names_of(&nodes));
    let evidence = nodes.iter().map(|(id, backlog)| {
        let due = format::count(backlog.count);
        format!("{id}: about {due} are due, {}", earlier(backlog))
    });
    let finding = Finding::warning(Code::BacklogStalled, title)
        .explain(
            "Clients delete keys faster than the nodes collect the tombstones. The collector gives \
             way to clients, so it is slow on busy nodes and slow disks. Tombstones take disk \
             space, and slow down listings.",
        )
        .evidence(evidence)
        .advise("If the deletes end soon, do nothing: the tombstones are collected afterwards.")
        .advise("Otherwise delete fewer keys, or give the nodes faster disks or more processors.");
    (!nodes.is_empty()).then_some(finding)
}

fn unknown_backlog(case: &Case) -> Option<Finding> {
    let nodes = reporting(case, BacklogKind::Unknown);
    let (first, _) = nodes.first()?;
    let title = format!("Background work is stalled on {}", names_of(&nodes));
    let target = case.address_of(first);
    let target = format!("{target}/api/v1/status | jq .storage.stalled");
    let finding = Finding::warning(Code::BacklogStalled, title)
        .explain("The node runs a later release than this console, which does not know this work.")
        .advise("Upgrade the console, or ask the node:");
    Some(finding.step(case.curl(&["-s"], &target)))
}
