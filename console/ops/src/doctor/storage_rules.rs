//! The data of the nodes: full, slow, stuck and broken disks, siblings, key history.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::health::StorageStatus,
    api::versions::JournalStatus,
    event::{Event, EventCode},
    id::NodeId,
};

use super::{
    case::Case,
    code::Code,
    containers::Task,
    culprits,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::{cluster::median, format};

/// Free disk space of a node below which there is a finding.
const DISK_FREE_LOW_BYTES: u64 = 1_000_000_000;
/// A disk that fills up within this time has a finding.
const FULL_SOON: Duration = Duration::from_secs(24 * 3600);
/// A sync of the commit log that takes longer is noticed by clients.
const SYNC_SLOW_US: u32 = 100_000;
/// Syncs that take so long are a problem even if those of all nodes do.
const SYNC_VERY_SLOW_US: u32 = 250_000;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(
        case.answering()
            .filter_map(|(id, s)| disk(case, id, &s.storage)),
    );
    found.extend(case.answering().filter_map(|(id, _)| slow_disk(case, id)));
    found.extend(siblings(case));
    found.extend(no_room_to_remove(case));
    found.extend(shortened_history(case));
    found
}

/// Only a note: the store does not depend on its journals, and a busy prefix may be meant to fill its own.
fn shortened_history(case: &Case) -> Option<Finding> {
    let journals = case
        .answering()
        .flat_map(|(id, s)| s.storage.journals.iter().map(move |journal| (id, journal)));
    let short: Vec<_> = journals
        .filter(|(_, journal)| journal.full || journal.error.is_some())
        .collect();
    let (_, shortest) = short
        .iter()
        .max_by_key(|(_, journal)| journal.complete_since)?;
    let line = |(id, journal): &(&NodeId, &JournalStatus)| match &journal.error {
        Some(error) => format!("{id} cannot write its journal: {error}"),
        None => format!(
            "{id} keeps {} of {:?} in {}",
            case.age_of(journal.complete_since),
            journal.prefix,
            format::bytes(journal.limit_bytes)
        ),
    };
    let title = format!(
        "The history of {:?} reaches back only {}",
        shortest.prefix,
        case.age_of(shortest.complete_since)
    );
    let finding = Finding::info(Code::HistoryShortened, title)
        .explain("A journal drops its oldest changes at history.bytes, and misses those that it cannot write. `revert` cannot go back further.")
        .evidence_up_to(6, short.iter().map(line).collect::<Vec<_>>());
    Some(finding.advise("Raise history.bytes, or leave busy keys out of history.prefixes."))
}

/// The most severe finding about one node's disk.
fn disk(case: &Case, id: &NodeId, storage: &StorageStatus) -> Option<Finding> {
    if let Some(event) = case.event_of_process(id, EventCode::StoragePoisoned) {
        return Some(broken(case, id, event));
    }
    if storage.stuck {
        return Some(stuck(case, id, storage));
    }
    if storage.read_only {
        return Some(full(case, id, storage));
    }
    let free = storage.disk_free_bytes?;
    let left = storage.full_in_seconds.map(Duration::from_secs);
    let left = left.filter(|left| *left < FULL_SOON).map(format::age);
    let filling = left.map(|left| {
        format!("{id} will refuse writes in about {left}, if its disk keeps filling up")
    });
    let finding = if free < DISK_FREE_LOW_BYTES {
        let title = format!("Only {} free on the disk of {id}", format::bytes(free));
        Finding::warning(Code::DiskNearlyFull, title).evidence(filling)
    } else {
        Finding::info(Code::DiskFilling, filling?)
    };
    let used = format::bytes(storage.bytes_on_disk);
    let finding = finding
        .explain(
            "Before the disk is full the node stops taking writes, so that it can still start and \
             compact. Deleted keys take space until every replica has confirmed the deletion.",
        )
        .evidence([format!("this node uses {used}")])
        .evidence(culprits::of_full_disk(case, storage))
        .step(case.on_machine(id, ", free some space, or add a node to the cluster:"))
        .step(case.disk_command(id))
        .advise("Or delete keys. List the largest prefixes:");
    Some(finding.step(case.run(Operation::ShowSizes)))
}

/// A member whose data the others could not take over. An estimate: only a plan places the partitions.
fn no_room_to_remove(case: &Case) -> Option<Finding> {
    let ring = case.cluster.topology.as_ref()?;
    let copies = usize::from(ring.replication_factor);
    if ring.transition.is_some() || ring.members.len() <= copies {
        return None;
    }
    let zones: BTreeSet<&String> = ring.members.iter().map(|m| &m.zone).collect();
    let (id, receiver, missing) = ring.members.iter().find_map(|gone| {
        // with a zone for each copy, the data stays in its zone
        let stays = zones.len() == copies
            && ring
                .members
                .iter()
                .any(|m| m != gone && m.zone == gone.zone);
        let others = ring
            .members
            .iter()
            .filter(|m| *m != gone && (!stays || m.zone == gone.zone));
        let share =
            case.cluster.member(&gone.id)?.load.bytes_on_disk / others.clone().count() as u64;
        others.into_iter().find_map(|other| {
            let room = case.answer_of(&other.id)?.storage.transfer_room_bytes?;
            (room < share).then(|| (&gone.id, &other.id, share - room))
        })
    })?;
    let title = format!("Too little disk space on the other nodes to remove {id}");
    let finding = Finding::info(Code::NoRoomToRemove, title)
        .explain("If it fails for good, only a new node can restore the copies of its keys.")
        .evidence([format!("{receiver} lacks about {}", format::bytes(missing))]);
    Some(finding.advise("Add disk space or a node."))
}

fn broken(case: &Case, id: &NodeId, event: &Event) -> Finding {
    let title = format!("{id} cannot write to its disk and has stopped serving");
    let (how, restart) = match case.container_command(id, Task::Restart) {
        Some(restart) => ("then restart the node:", restart),
        None => (
            "then stop the node (Ctrl+C) and start it again:",
            case.start_command(id),
        ),
    };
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
        .steps([Fix::StillThere(how.to_owned()), restart])
        .advise("If the disk is broken, start it with an empty data directory on another one.")
        .about([id])
        .since(event.time)
}

fn stuck(case: &Case, id: &NodeId, storage: &StorageStatus) -> Finding {
    let mut events = case.events(EventCode::DiskStuck);
    let title = format!("{id} stores no writes: its disk is stuck");
    Finding::error(Code::DiskStuck, title)
        .explain(
            "Writes need a quorum of the other replicas, and have one copy fewer. No acknowledged \
             write is lost, and the node catches up as soon as its disk responds.",
        )
        .evidence(storage.read_only_reason.clone())
        .step(case.on_machine(
            id,
            ", look for a frozen file system, a lost volume or I/O errors:",
        ))
        .shell("dmesg | tail -50")
        .shell("iostat -x 1 3")
        .advise("If the disk has failed, replace the node. If the disk works, restart the node:")
        .step(case.run(Operation::Restart(id.clone())))
        .about([id])
        .since(events.find(|e| e.reporter == *id).map(|e| e.time))
}

fn full(case: &Case, id: &NodeId, storage: &StorageStatus) -> Finding {
    let used = format::bytes(storage.bytes_on_disk);
    let free = storage.disk_free_bytes;
    let free = free.map_or(String::new(), |b| format!(", {} free", format::bytes(b)));
    let mut events = case.events(EventCode::DiskNearlyFull);
    let title = format!("{id} takes no writes: its disk is nearly full");
    Finding::error(Code::StorageReadOnly, title)
        .explain(
            "It still serves reads, and takes deletes until the disk is all but full. Other writes \
             need a quorum of the other replicas; if two of three are full, they are refused. It \
             takes them again as soon as there is space.",
        )
        .evidence(storage.read_only_reason.clone())
        .evidence([format!("this node uses {used}{free}")])
        .evidence(culprits::of_full_disk(case, storage))
        .step(case.on_machine(id, ", free some space:"))
        .step(case.disk_command(id))
        .advise(
            "Or delete keys. Values under 64 KiB free their space when the node compacts its \
             table, which needs room for a copy of the rest: see Disk full in the runbook. \
             List the largest prefixes:",
        )
        .step(case.run(Operation::ShowSizes))
        .about([id])
        .since(events.find(|e| e.reporter == *id).map(|e| e.time))
}

/// The time of a sync on `id` and on the other nodes, microseconds, if its disk is much slower or very slow.
fn slow_syncs(case: &Case, id: &NodeId) -> Option<(u32, Option<u32>)> {
    let us = case.answer_of(id)?.storage.sync_us;
    let us = us.filter(|us| *us >= SYNC_SLOW_US)?;
    let others = case.answering().filter(|(other, _)| *other != id);
    let others = others.filter_map(|(_, status)| status.storage.sync_us);
    let usual: Option<u32> = median(others.collect());
    let is_slower = usual.is_some_and(|usual| u64::from(us) >= 5 * u64::from(usual));
    (is_slower || us >= SYNC_VERY_SLOW_US).then_some((us, usual))
}

fn slow_disk(case: &Case, id: &NodeId) -> Option<Finding> {
    let (us, usual) = slow_syncs(case, id)?;
    let (ms, usual_ms) = (format::ms_from_us(us), usual.map(format::ms_from_us));
    let title = format!("The disk of {id} is slow: each sync takes {ms} ms");
    let finding = Finding::warning(Code::DiskSlow, title)
        .explain(
            "A write is acknowledged once a quorum of replicas has it on disk. While another node \
             is down, every write of its partitions waits for this disk.",
        )
        .evidence(usual_ms.map(|ms| format!("syncs of the others take {ms} ms")))
        .step(case.on_machine(id, ", look for other processes that use the disk:"));
    let replace = "If the disk is failing, move the node to another one, or replace the node.";
    Some(finding.shell("iostat -x 1 3").advise(replace).about([id]))
}

fn siblings(case: &Case) -> Option<Finding> {
    let events = case.recent_events(EventCode::SiblingsMany);
    let newest = events.first()?;
    let finding = Finding::warning(
        Code::SiblingsMany,
        "A key has many siblings (concurrent versions)",
    )
    .explain(
        "Several clients write it with contexts that do not cover each other. No write is \
             lost, but each read returns all siblings, and beyond a limit writes that would add \
             one are refused. A client should read, merge, and write with the context of that \
             read.",
    )
    .evidence(events.iter().map(|e| e.message.clone()))
    .advise("Find the key:")
    .step(case.run(Operation::ListSiblings))
    .advise("Read its versions, then write the correct value without a context:")
    .step(case.run(Operation::ReadSiblings));
    Some(finding.since(newest.time))
}
