//! Storage and replication: full and broken disks, pending hints, replicas to compare, blocked
//! recovery and tombstone collection, siblings, overload.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_shared::{
    api::health::StatusResponse,
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::Lifecycle,
};

use super::code::Code;
use super::{
    Case, DISK_FREE_LOW_BYTES, Finding, HINTS_MANY,
    node_rules::{recent, take_over_outage},
};
use crate::{cluster::median, format};

/// A sync of the commit log that takes longer is noticed by clients.
const SYNC_SLOW_US: u64 = 100_000;
/// One refused request of so many is worth a finding.
const REFUSED_SHARE: u64 = 20;
/// The rate covers ten seconds, and arrives late.
const REFUSED_FOR: Duration = Duration::from_secs(12);

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    for (id, node) in case.answering() {
        if let Some(status) = node.status.as_ref().map(|s| &s.value) {
            found.extend(disk(case, id, status));
        }
    }
    slow_disks(case, found);
    hints(case, found);
    dirty(case, found);
    refills(case, found);
    tombstones(case, found);
    siblings(case, found);
    overloaded(case, found);
    refused(case, found);
}

/// The most severe finding about one node's disk.
fn disk(case: &Case, id: &NodeId, status: &StatusResponse) -> Option<Finding> {
    let started = status.node.start_time;
    let poisoned =
        |e: &&Event| e.code == EventCode::StoragePoisoned && &e.reporter == id && e.time >= started;
    let mut events = case.cluster.events.iter().rev();
    if let Some(event) = events.find(poisoned) {
        return Some(broken(case, id, event));
    }
    if status.storage.read_only {
        return Some(full(case, id, status));
    }
    let free = status.storage.disk_free_bytes?;
    (free < DISK_FREE_LOW_BYTES).then(|| nearly_full(case, id, status, free))
}

fn broken(case: &Case, id: &NodeId, event: &Event) -> Finding {
    Finding {
        code: Code::StoragePoisoned,
        severity: Severity::Error,
        title: format!("{id} cannot write to its disk and has stopped serving"),
        explanation:
            "A write or a sync failed, so the node does not know what reached the disk. It \
                      serves no requests until it is restarted and has checked its log. No \
                      acknowledged write is lost."
                .to_owned(),
        evidence: vec![event.message.clone()],
        fix: vec![
            format!(
                "{}, check the kernel log and the free space:",
                case.on_machine(id)
            ),
            "$ dmesg | tail -50".to_owned(),
            case.disk_command(id),
            "then stop the node (Ctrl+C) and start it again:".to_owned(),
            case.start_command(id),
        ],
        since: Some(event.time),
    }
}

fn full(case: &Case, id: &NodeId, status: &StatusResponse) -> Finding {
    let storage = &status.storage;
    let mut evidence: Vec<String> = storage.read_only_reason.iter().cloned().collect();
    let free = storage.disk_free_bytes;
    let free = free.map_or(String::new(), |b| format!(", {} free", format::bytes(b)));
    evidence.push(format!(
        "this node uses {}{free}",
        format::bytes(storage.bytes_on_disk)
    ));
    let events = case.cluster.events.iter().rev();
    let mut events = events.filter(|e| e.code == EventCode::DiskNearlyFull && &e.reporter == id);
    Finding {
        code: Code::StorageReadOnly,
        severity: Severity::Error,
        title: format!("{id} takes no writes: its disk is nearly full"),
        explanation:
            "It still serves reads, and keeps a reserve to start and to compact. Writes need \
                      a quorum of the other replicas; if two of three are full, they are refused. \
                      It takes writes again as soon as there is space."
                .to_owned(),
        evidence,
        fix: vec![
            format!("{}, free some space:", case.on_machine(id)),
            case.disk_command(id),
        ],
        since: events.next().map(|e| e.time),
    }
}

fn nearly_full(case: &Case, id: &NodeId, status: &StatusResponse, free: u64) -> Finding {
    Finding {
        code: Code::DiskNearlyFull,
        severity: Severity::Warning,
        title: format!("Only {} free on the disk of {id}", format::bytes(free)),
        explanation:
            "Before the disk is full the node stops taking writes, so that it can still start \
                      and compact. Deleted keys take space until every replica has confirmed the \
                      deletion."
                .to_owned(),
        evidence: vec![format!(
            "this node uses {}",
            format::bytes(status.storage.bytes_on_disk)
        )],
        fix: vec![
            format!(
                "{}, free some space, or add a node to the cluster:",
                case.on_machine(id)
            ),
            case.disk_command(id),
        ],
        since: None,
    }
}

fn hints(case: &Case, found: &mut Vec<Finding>) {
    let mut pending: Vec<(&NodeId, &NodeId, u64)> = Vec::new();
    for (id, node) in case.answering() {
        let hints = node.status.as_ref().map(|s| &s.value.storage.hints_owed);
        for (to, n) in hints.into_iter().flatten() {
            pending.push((id, to, *n));
        }
    }
    let total: u64 = pending.iter().map(|(_, _, n)| n).sum();
    pending.retain(|(_, _, n)| *n > 0);
    if total < HINTS_MANY {
        // those for other nodes are part of the findings about them
        let available = case.cluster.available();
        pending.retain(|(_, to, _)| available.contains(*to));
        found.extend(being_delivered(case, &pending));
        return;
    }
    let mut targets: Vec<&NodeId> = pending.iter().map(|(_, to, _)| *to).collect();
    targets.sort_unstable();
    targets.dedup();
    let available = case.cluster.available();
    let away = targets.iter().copied();
    let away = away.filter(|t| !available.contains(*t));
    let how = "Start the node; its hints are delivered automatically:";
    let mut fix = case.start_advice(how, away);
    if fix.is_empty() {
        fix.push("They are being delivered; the number should fall within minutes.".to_owned());
    }
    found.push(Finding {
        code: Code::HintsPilingUp,
        severity: Severity::Warning,
        title: format!(
            "{} hints pending for {}",
            format::count(total),
            format::names(&targets)
        ),
        explanation:
            "Writes that a replica missed are kept as hints on other nodes. Beyond a limit \
                      hints are dropped, and the replicas are compared instead, which costs more."
                .to_owned(),
        evidence: pending
            .iter()
            .map(|(from, to, n)| format!("{from} holds {} for {to}", format::count(*n)))
            .collect(),
        fix,
        since: None,
    });
}

/// Hints for nodes that run, which is normal for some seconds after they were away.
fn being_delivered(case: &Case, pending: &[(&NodeId, &NodeId, u64)]) -> Option<Finding> {
    let targets: BTreeSet<&NodeId> = pending.iter().map(|(_, to, _)| *to).collect();
    let targets = Vec::from_iter(targets);
    let total: u64 = pending.iter().map(|(_, _, n)| n).sum();
    let full = targets.iter().filter(|id| case.cluster.is_read_only(id));
    let full: Vec<&NodeId> = full.copied().collect();
    let is_cut = case.cuts.iter().any(|cut| targets.contains(&&cut.to));
    let count = usize::try_from(total).unwrap_or(usize::MAX);
    let waiting = || format::plural_of(count, "hint pending for", "hints pending for");
    let (what, advice) = if is_cut {
        let advice = "They are delivered as soon as the network lets them through.";
        (waiting(), advice.to_owned())
    } else if !full.is_empty() {
        let names = format::names(&full);
        let advice =
            format!("Free space on the disks of {names}; the hints are delivered automatically.");
        (waiting(), advice)
    } else {
        let (one, many) = ("hint is being delivered to", "hints are being delivered to");
        (
            format::plural_of(count, one, many),
            "Wait: this takes seconds.".to_owned(),
        )
    };
    (total > 0).then(|| Finding {
        code: Code::HintsPending,
        severity: Severity::Info,
        title: format!("{what} {}", format::names(&targets)),
        explanation: "These are writes that it missed while it was away, slow or read-only."
            .to_owned(),
        evidence: vec![],
        fix: vec![advice],
        since: None,
    })
}

/// Nodes whose disks are much slower than those of the others. Every write waits for a quorum of them.
fn slow_disks(case: &Case, found: &mut Vec<Finding>) {
    let times = case.answering().filter_map(|(id, node)| {
        let us = node.status.as_ref()?.value.storage.sync_us?;
        Some((id, u64::from(us)))
    });
    let times: Vec<(&NodeId, u64)> = times.collect();
    for (id, us) in &times {
        let others = times.iter().filter(|(other, _)| other != id);
        let usual = median(others.map(|(_, us)| *us).collect());
        let Some(usual) = usual.filter(|usual| *us >= SYNC_SLOW_US && *us >= 5 * usual) else {
            continue;
        };
        let ms = |us: u64| format::ms_from_us(u32::try_from(us).unwrap_or(u32::MAX));
        found.push(Finding {
            code: Code::DiskSlow,
            severity: Severity::Warning,
            title: format!("The disk of {id} is slow: each sync takes {} ms", ms(*us)),
            explanation:
                "A write is acknowledged once a quorum of replicas has it on disk. While another node is \
                          down, every write of its partitions waits for this disk."
                    .to_owned(),
            evidence: vec![format!("syncs of the others take {} ms", ms(usual))],
            fix: vec![
                format!("{}, look for other programs that use the disk:", case.on_machine(id)),
                "$ iostat -x 1 3".to_owned(),
            ],
            since: None,
        });
    }
}

/// Partitions whose hints were dropped: their replicas are compared instead.
fn dirty(case: &Case, found: &mut Vec<Finding>) {
    let mut by_target: BTreeMap<&NodeId, Vec<String>> = BTreeMap::new();
    for (id, node) in case.answering() {
        let dirty = node
            .status
            .as_ref()
            .map(|s| &s.value.storage.dirty_partitions);
        for (target, n) in dirty.into_iter().flatten().filter(|(_, n)| **n > 0) {
            let seen = format!(
                "{id}: {} with {target}",
                format::plural(*n as usize, "partition")
            );
            by_target.entry(target).or_default().push(seen);
        }
    }
    if by_target.is_empty() {
        return;
    }
    let available = case.cluster.available();
    let targets: Vec<&NodeId> = by_target.keys().copied().collect();
    let away = targets.iter().copied();
    let away = away.filter(|t| !available.contains(*t));
    let how = "Start the node; the comparison starts automatically:";
    let mut fix = case.start_advice(how, away);
    let severity = if fix.is_empty() {
        fix.push("They are being compared; the number should fall within minutes.".to_owned());
        Severity::Info
    } else {
        Severity::Warning
    };
    found.push(Finding {
        code: Code::PartitionsDirty,
        severity,
        title: format!(
            "Partitions must be compared with {}",
            format::names(&targets)
        ),
        explanation:
            "Some missed writes are not kept as hints, because there were too many or a node could \
                      not store them. So whole partitions are compared with the other replicas. No \
                      acknowledged write is lost: a quorum has it."
                .to_owned(),
        evidence: by_target.into_values().flatten().collect(),
        fix,
        since: case.newest(EventCode::PartitionsDirty),
    });
}

/// Tombstones that a member has not confirmed for a long time.
fn tombstones(case: &Case, found: &mut Vec<Finding>) {
    let mut waited_for: BTreeSet<&NodeId> = BTreeSet::new();
    let mut evidence = Vec::new();
    let mut since = None;
    for (id, node) in case.answering() {
        let Some(status) = node.status.as_ref().map(|s| &s.value) else {
            continue;
        };
        let blocked = |e: &&Event| {
            e.code == EventCode::TombstonesBlocked
                && &e.reporter == id
                && e.time >= status.node.start_time
        };
        // waiting for a member is normal; the node reports when it takes too long
        let waits = &status.storage.tombstones_wait_for;
        let Some(event) = case.cluster.events.iter().rev().find(blocked) else {
            continue;
        };
        if !waits.is_empty() {
            waited_for.extend(waits);
            evidence.push(format!("{id}: {}", event.message));
            since = since.max(Some(event.time));
        }
    }
    if waited_for.is_empty() {
        return;
    }
    let who: Vec<&NodeId> = waited_for.into_iter().collect();
    let available = case.cluster.available();
    let away = || who.iter().copied().filter(|t| !available.contains(*t));
    let how = "Start the node; it confirms them automatically:";
    let mut fix = case.start_advice(how, away());
    if fix.is_empty() {
        fix.push("It is running; comparing the replicas usually resolves this:".to_owned());
        fix.push("$ ringmaster repair".to_owned());
    }
    if let Some(down) = away().find(|id| case.advice_if_running(id).is_none()) {
        fix.push("Or, if it will not come back, remove it from the ring:".to_owned());
        fix.push(format!("$ ringmaster remove {down}"));
    }
    found.push(Finding {
        code: Code::TombstonesBlocked,
        severity: Severity::Warning,
        title: format!(
            "Tombstones cannot be dropped: {} does not confirm",
            format::names(&who)
        ),
        explanation: "The tombstone of a deleted key is kept until every member has confirmed it; \
                      otherwise a member that was down could restore the old value. Until then \
                      deleted keys take space. Nothing else is affected."
            .to_owned(),
        evidence,
        fix,
        since,
    });
}

/// Nodes that lost their data and need that of each other, with their latest reports.
pub(super) fn blocked_recoveries<'a>(case: &Case<'a>) -> BTreeMap<&'a NodeId, &'a Event> {
    let answering = case.answering();
    let blocked = answering.filter_map(|(id, node)| {
        let own = &node.status.as_ref()?.value.node;
        let reports = |e: &&Event| {
            e.code == EventCode::RefillBlocked && &e.reporter == id && e.time >= own.start_time
        };
        let event = case.cluster.events.iter().rev().find(reports)?;
        (own.lifecycle == Lifecycle::Recovering).then_some((id, event))
    });
    blocked.collect()
}

/// One decision for all of them: once one has recovered, the others copy its data.
fn refills(case: &Case, found: &mut Vec<Finding>) {
    let blocked = blocked_recoveries(case);
    let Some((first, _)) = blocked.first_key_value() else {
        return;
    };
    let ids: Vec<&NodeId> = blocked.keys().copied().collect();
    let who = match ids.as_slice() {
        [one] => format!("{one} and another replica"),
        _ => format::names(&ids),
    };
    let outage = if take_over_outage(case, found, &ids) {
        ". Until then reads and writes of their partitions are refused"
    } else {
        ""
    };
    let available = case.cluster.available();
    let ring = case.cluster.topology.iter().flat_map(|ring| &ring.members);
    let others = ring.map(|m| &m.id).filter(|id| !ids.contains(id));
    let down = others.filter(|id| !available.contains(*id));
    let how = "Start all other members first, because they may have the data:";
    let mut fix = case.start_advice(how, down);
    fix.push(
        "If the old data directory of one of them still exists, stop that node and start it there."
            .to_owned(),
    );
    fix.push("Otherwise accept the loss on one of them; the others follow:".to_owned());
    fix.push(format!("$ ringmaster refill {first} --accept-loss"));
    found.push(Finding {
        code: Code::RefillBlocked,
        severity: Severity::Error,
        title: format!("{who} lost their data; recovery needs your decision"),
        explanation: format!(
            "Each needs the data of the other, so none can recover by itself{outage}. Only the data on the \
             remaining replicas is left. Writes that existed only on these nodes are lost, and only you can \
             accept that."
        ),
        evidence: blocked.values().map(|event| event.message.clone()).take(1).collect(),
        fix,
        since: blocked.values().map(|event| event.time).min(),
    });
}

fn siblings(case: &Case, found: &mut Vec<Finding>) {
    let events = recent(case, EventCode::SiblingsMany);
    let Some(newest) = events.first() else {
        return;
    };
    found.push(Finding {
        code: Code::SiblingsMany,
        severity: Severity::Warning,
        title: "A key has many concurrent versions".to_owned(),
        explanation:
            "Several clients write it with contexts that do not cover each other. No write is \
                      lost, but each read returns all siblings, and beyond a limit writes that would \
                      add one are refused. A client should read, merge, and write with the context \
                      of that read."
                .to_owned(),
        evidence: events.iter().map(|e| e.message.clone()).collect(),
        fix: vec![
            "Read its versions, then write the correct value without a context:"
                .to_owned(),
            "$ ringmaster get KEY --output json".to_owned(),
        ],
        since: Some(newest.time),
    });
}

fn overloaded(case: &Case, found: &mut Vec<Finding>) {
    let events = recent(case, EventCode::Overloaded);
    let Some(newest) = events.first() else {
        return;
    };
    let who: Vec<&NodeId> = events.iter().map(|e| &e.reporter).collect();
    found.push(Finding {
        code: Code::Overloaded,
        severity: Severity::Warning,
        title: format!("{} refused requests: too many at once", format::names(&who)),
        explanation: "Beyond its limit a node refuses requests at once (429 with Retry-After) instead \
                      of queueing them. A refused request has no effect. Clients should back off and \
                      use all nodes; if this persists, the cluster is too small."
            .to_owned(),
        evidence: events.iter().map(|e| e.message.clone()).collect(),
        fix: vec![
            "Compare the nodes' rates and latency on Overview (1): does one get more requests?"
                .to_owned(),
        ],
        since: Some(newest.time),
    });
}

/// Requests that fail without a finding that says why.
fn refused(case: &Case, found: &mut Vec<Finding>) {
    let explained = [
        Code::Overloaded,
        Code::PathCut,
        Code::QuorumLost,
        Code::StorageReadOnly,
        Code::WriteQuorumLost,
    ];
    if found.iter().any(|f| explained.contains(&f.code)) {
        return;
    }
    // refused while a member was away, which has just returned
    let members = case.cluster.members.iter();
    let mut members = members.flat_map(|members| members.value.cluster_members.values());
    if members.any(|member| format::between(member.status_since, case.utc) < REFUSED_FOR) {
        return;
    }
    let refused = case.answering().filter_map(|(id, node)| {
        let load = case.member(id)?.load;
        let served = u64::from(load.puts_per_s.saturating_add(load.gets_per_s));
        let refused = u64::from(node.status.as_ref()?.value.replication.refused_per_s);
        // a single one within ten seconds rounds up to one a second
        (refused > 1 && refused * REFUSED_SHARE > served).then_some((id, refused))
    });
    let refused: Vec<(&NodeId, u64)> = refused.collect();
    if refused.is_empty() {
        return;
    }
    let ids: Vec<&NodeId> = refused.iter().map(|(id, _)| *id).collect();
    let evidence = refused.iter();
    found.push(Finding {
        code: Code::RequestsRefused,
        severity: Severity::Warning,
        title: format!("Requests fail at {}", format::names(&ids)),
        explanation:
            "They are refused, or end without an answer in time. A request that was refused had no effect."
                .to_owned(),
        evidence: evidence
            .map(|(id, n)| format!("{id}: {} a second", format::count(*n)))
            .collect(),
        fix: vec![
            "The answers name the cause; try one through that node:".to_owned(),
            format!("$ ringmaster get ringmaster:canary --endpoint {}", case.address_of(ids[0])),
        ],
        since: None,
    });
}
