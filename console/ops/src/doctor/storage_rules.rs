//! Storage and replication: full and broken disks, pending hints, replicas to compare, blocked
//! recovery and tombstone collection, siblings, overload.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_shared::{
    api::health::StorageStatus,
    event::{Event, EventCode, Severity},
    id::NodeId,
};

use super::{
    case::{Case, names_of},
    code::Code,
    finding::Finding,
    fix::{Fix, Operation},
    quorum_rules::replace_quorum_finding,
};
use crate::{cluster::median, format};

/// Free disk space of a node below which there is a finding.
const DISK_FREE_LOW_BYTES: u64 = 1_000_000_000;
/// A sync of the commit log that takes longer is noticed by clients.
const SYNC_SLOW_US: u32 = 100_000;
/// Pending hints of all nodes together that are worth a finding.
const HINTS_MANY: u64 = 1_000;
/// One refused request of so many is worth a finding.
const REFUSED_SHARE: u64 = 20;
/// The rate covers ten seconds, and arrives late.
const REFUSED_FOR: Duration = Duration::from_secs(12);

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    found.extend(
        case.answering()
            .filter_map(|(id, s)| disk(case, id, &s.storage)),
    );
    found.extend(case.answering().filter_map(|(id, _)| slow_disk(case, id)));
    found.extend(hints(case));
    found.extend(dirty_partitions(case));
    blocked_recovery(case, found);
    found.extend(tombstones(case));
    found.extend(siblings(case));
    found.extend(overloaded(case));
    refused(case, found);
}

/// The most severe finding about one node's disk.
fn disk(case: &Case, id: &NodeId, storage: &StorageStatus) -> Option<Finding> {
    if let Some(event) = case.event_of_process(id, EventCode::StoragePoisoned) {
        return Some(broken(case, id, event));
    }
    if storage.read_only {
        return Some(full(case, id, storage));
    }
    let free = storage.disk_free_bytes?;
    (free < DISK_FREE_LOW_BYTES).then(|| nearly_full(case, id, storage, free))
}

fn broken(case: &Case, id: &NodeId, event: &Event) -> Finding {
    let title = format!("{id} cannot write to its disk and has stopped serving");
    Finding::error(Code::StoragePoisoned, title)
        .explain(
            "A write or a sync failed, so the node does not know what reached the disk. It serves \
             no requests until it is restarted and has checked its log. No acknowledged write is \
             lost.",
        )
        .evidence([event.message.clone()])
        .step(case.on_machine(id, ", check the kernel log and the free space:"))
        .shell("dmesg | tail -50")
        .step(case.disk_command(id))
        .advise("then stop the node (Ctrl+C) and start it again:")
        .step(case.start_command(id))
        .advise("If the disk is broken, start it with an empty data directory on another one.")
        .since(event.time)
}

fn full(case: &Case, id: &NodeId, storage: &StorageStatus) -> Finding {
    let used = format::bytes(storage.bytes_on_disk);
    let free = storage.disk_free_bytes;
    let free = free.map_or(String::new(), |b| format!(", {} free", format::bytes(b)));
    let mut events = case.events(EventCode::DiskNearlyFull);
    let title = format!("{id} takes no writes: its disk is nearly full");
    Finding::error(Code::StorageReadOnly, title)
        .explain(
            "It still serves reads, and keeps a reserve to start and to compact. Writes need a \
             quorum of the other replicas; if two of three are full, they are refused. It takes \
             writes again as soon as there is space.",
        )
        .evidence(storage.read_only_reason.clone())
        .evidence([format!("this node uses {used}{free}")])
        .step(case.on_machine(id, ", free some space:"))
        .step(case.disk_command(id))
        .since(events.find(|e| e.reporter == *id).map(|e| e.time))
}

fn nearly_full(case: &Case, id: &NodeId, storage: &StorageStatus, free: u64) -> Finding {
    let used = format::bytes(storage.bytes_on_disk);
    let title = format!("Only {} free on the disk of {id}", format::bytes(free));
    Finding::warning(Code::DiskNearlyFull, title)
        .explain(
            "Before the disk is full the node stops taking writes, so that it can still start and \
             compact. Deleted keys take space until every replica has confirmed the deletion.",
        )
        .evidence([format!("this node uses {used}")])
        .step(case.on_machine(id, ", free some space, or add a node to the cluster:"))
        .step(case.disk_command(id))
}

/// The time of a sync on `id` and on the other nodes, microseconds, if its disk is much slower.
pub(super) fn slow_syncs(case: &Case, id: &NodeId) -> Option<[u32; 2]> {
    let us = case.answer_of(id)?.storage.sync_us;
    let us = us.filter(|us| *us >= SYNC_SLOW_US)?;
    let others = case.answering().filter(|(other, _)| *other != id);
    let others = others.filter_map(|(_, status)| status.storage.sync_us);
    let usual = median(others.map(u64::from).collect())?;
    (u64::from(us) >= 5 * usual).then_some([us, usual.try_into().ok()?])
}

fn slow_disk(case: &Case, id: &NodeId) -> Option<Finding> {
    let [ms, usual_ms] = slow_syncs(case, id)?.map(format::ms_from_us);
    let title = format!("The disk of {id} is slow: each sync takes {ms} ms");
    let finding = Finding::warning(Code::DiskSlow, title)
        .explain(
            "A write is acknowledged once a quorum of replicas has it on disk. While another node \
             is down, every write of its partitions waits for this disk.",
        )
        .evidence([format!("syncs of the others take {usual_ms} ms")])
        .step(case.on_machine(id, ", look for other programs that use the disk:"));
    let replace = "If the disk is failing, move the node to another one, or replace the node.";
    Some(finding.shell("iostat -x 1 3").advise(replace))
}

/// Hints or dirty partitions that one node has for another.
struct Backlog<'a> {
    holder: &'a NodeId,
    target: &'a NodeId,
    count: u64,
}

fn backlogs<'a>(
    case: &Case<'a>,
    read: fn(&StorageStatus) -> &BTreeMap<NodeId, u64>,
) -> Vec<Backlog<'a>> {
    let all = case.answering().flat_map(|(holder, status)| {
        let counts = read(&status.storage).iter();
        counts.map(move |(target, &count)| Backlog {
            holder,
            target,
            count,
        })
    });
    all.filter(|backlog| backlog.count > 0).collect()
}

/// Sorted, and each once.
fn targets<'a>(backlogs: &[Backlog<'a>]) -> Vec<&'a NodeId> {
    let targets: BTreeSet<&NodeId> = backlogs.iter().map(|backlog| backlog.target).collect();
    targets.into_iter().collect()
}

fn hints(case: &Case) -> Option<Finding> {
    let mut pending = backlogs(case, |storage| &storage.hints_owed);
    let total: u64 = pending.iter().map(|hints| hints.count).sum();
    if total < HINTS_MANY {
        // those for other nodes are part of the findings about them
        pending.retain(|hints| case.available.contains(hints.target));
        return (!pending.is_empty()).then(|| being_delivered(case, &pending));
    }
    let targets = targets(&pending);
    let (total, names) = (format::count(total), format::names(&targets));
    let how = "Start the node; its hints are delivered automatically:";
    let mut fix = case.start_or_replace(how, &case.unavailable(targets));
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
    Some(finding.steps(fix))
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
        let names = format::names(&full);
        let advice =
            format!("Free space on the disks of {names}; the hints are delivered automatically.");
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
}

/// Partitions whose hints were dropped: their replicas are compared instead.
fn dirty_partitions(case: &Case) -> Option<Finding> {
    let mut dirty = backlogs(case, |storage| &storage.dirty_partitions);
    if dirty.is_empty() {
        return None;
    }
    dirty.sort_by_key(|partitions| partitions.target);
    let targets = targets(&dirty);
    let names = format::names(&targets);
    let how = "Start the node; the comparison starts automatically:";
    let mut fix = case.start_or_replace(how, &case.unavailable(targets));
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
    Some(finding.steps(fix).since(newest.map(|e| e.time)))
}

/// Tombstones that a member has not confirmed for a long time.
fn tombstones(case: &Case) -> Option<Finding> {
    // waiting for a member is normal; the node reports when it takes too long
    let blocked = case.answering().filter_map(|(id, status)| {
        let event = case.event_of_process(id, EventCode::TombstonesBlocked)?;
        let members = &status.storage.tombstones_wait_for;
        (!members.is_empty()).then_some((event, members))
    });
    let (events, members): (Vec<&Event>, Vec<_>) = blocked.unzip();
    let since = events.iter().map(|e| e.time).max()?;
    let members: BTreeSet<&NodeId> = members.into_iter().flatten().collect();
    let members = Vec::from_iter(members);
    let names = format::names(&members);
    let away = case.unavailable(members);
    let how = "Start the node; it confirms them automatically:";
    let mut fix = case.start_advice(how, away.iter().copied());
    if fix.is_empty() {
        let advice = "It is running; comparing the replicas usually resolves this:";
        fix.extend([Fix::advice(advice), case.run(Operation::Repair)]);
    }
    fix.extend(case.way_out(away));
    let title = format!("Tombstones cannot be dropped: {names} does not confirm");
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
    Some(finding.steps(fix).since(since))
}

/// One decision for all of them: once one has recovered, the others copy its data.
fn blocked_recovery(case: &Case, found: &mut Vec<Finding>) {
    let blocked = case.blocked_recoveries();
    let Some((&first, report)) = blocked.first_key_value() else {
        return;
    };
    let ids: Vec<&NodeId> = blocked.keys().copied().collect();
    let nodes = match ids.as_slice() {
        [one] => format!("{one} and another replica"),
        _ => format::names(&ids),
    };
    let outage = if replace_quorum_finding(case, found, &ids) {
        ". Until then reads and writes of their partitions are refused"
    } else {
        ""
    };
    let down = case.unavailable(case.ring_members().filter(|id| !ids.contains(id)));
    let how = "Start all other members first, because they may have the data:";
    let title = format!("{nodes} lost their data; recovery needs your decision");
    let finding = Finding::error(Code::RefillBlocked, title)
        .explain(format!(
            "Each needs the data of the other, so none can recover by itself{outage}. Only the \
             data on the remaining replicas is left. Writes that existed only on these nodes are \
             lost, and only you can accept that."
        ))
        .evidence([report.message.clone()])
        .steps(case.start_advice(how, down.iter().copied()))
        .advise(
            "If the old data directory of one of them still exists, stop that node and start it \
             there.",
        )
        .advise("Otherwise accept the loss on one of them; the others follow:")
        .step(case.run(Operation::AcceptLoss(first.clone())))
        .steps(case.way_out(down));
    found.push(finding.since(blocked.values().map(|event| event.time).min()));
}

fn siblings(case: &Case) -> Option<Finding> {
    let events = case.recent_events(EventCode::SiblingsMany);
    let newest = events.first()?;
    let finding = Finding::warning(Code::SiblingsMany, "A key has many concurrent versions")
        .explain(
            "Several clients write it with contexts that do not cover each other. No write is \
             lost, but each read returns all siblings, and beyond a limit writes that would add \
             one are refused. A client should read, merge, and write with the context of that \
             read.",
        )
        .evidence(events.iter().map(|e| e.message.clone()))
        .advise("Read its versions, then write the correct value without a context:")
        .step(case.run(Operation::ReadSiblings));
    Some(finding.since(newest.time))
}

fn overloaded(case: &Case) -> Option<Finding> {
    let events = case.recent_events(EventCode::Overloaded);
    let newest = events.first()?;
    let nodes = format::names(&events.iter().map(|e| &e.reporter).collect::<Vec<_>>());
    let title = format!("{nodes} refused requests: too many at once");
    let finding = Finding::warning(Code::Overloaded, title)
        .explain(
            "Beyond its limit a node refuses requests at once (429 with Retry-After) instead of \
             queueing them. A refused request has no effect. Clients should back off and use all \
             nodes; if this persists, the cluster is too small.",
        )
        .evidence(events.iter().map(|e| e.message.clone()))
        .advise("Compare the nodes' rates and latency on Overview (1): does one get more requests?")
        .advise("If so, spread the clients over all nodes. Otherwise add a node.");
    Some(finding.since(newest.time))
}

/// Requests that fail without a finding that explains why.
fn refused(case: &Case, found: &mut Vec<Finding>) {
    let explained = [
        Code::Overloaded,
        Code::PathCut,
        Code::QuorumLost,
        Code::StorageReadOnly,
        Code::WriteQuorumLost,
    ];
    // refused while a member was away, which has just returned
    let mut changes = case.members().map(|member| member.status_since);
    let has_changed = changes.any(|at| format::between(at, case.utc) < REFUSED_FOR);
    if has_changed || found.iter().any(|f| explained.contains(&f.code)) {
        return;
    }
    let refused = case.answering().filter_map(|(id, status)| {
        let load = case.cluster.member(id)?.load;
        let served = u64::from(load.puts_per_s.saturating_add(load.gets_per_s));
        let refused = u64::from(status.replication.refused_per_s);
        // a single one within ten seconds rounds up to one a second
        (refused > 1 && refused * REFUSED_SHARE > served).then_some((id, refused))
    });
    let refused: Vec<(&NodeId, u64)> = refused.collect();
    let Some((first, _)) = refused.first() else {
        return;
    };
    let rate = |(id, n): &(&NodeId, u64)| format!("{id}: {} a second", format::count(*n));
    let title = format!("Requests fail at {}", names_of(&refused));
    let finding = Finding::warning(Code::RequestsRefused, title)
        .explain(
            "They are refused, or end without an answer in time. A request that was refused had no \
             effect.",
        )
        .evidence(refused.iter().map(rate))
        .advise("The answers name the cause; try one through that node:")
        .step(case.run(Operation::ReadCanary(case.address_of(first).to_owned())));
    found.push(finding);
}
