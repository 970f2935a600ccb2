//! The sentences for a restart and a ring change: the outcome and the time. Neither is called done without a report.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ringmaster_shared::{
    api::procedure::ProcedureKind,
    event::{AdminCommand, EventCode as C, RingUpdate, Severity},
    id::NodeId,
    topology::ChangeKind,
};

use super::{
    Present, State, Summary,
    occurrence::{Kind, Occurrence, Phase},
    threads::Thread,
};
use crate::format::{self, capitalised};

fn is_stop(occurrence: &Occurrence) -> bool {
    occurrence.is(C::NodeStopping) || occurrence.is(C::MemberStopped)
}

fn is_start(occurrence: &Occurrence) -> bool {
    occurrence.is(C::NodeStarted) || occurrence.is(C::MemberRestarted)
}

pub(super) fn restart(thread: &Thread, present: &Present) -> Summary {
    let kind = thread.restart_kind();
    let kind = kind.expect("the report of its beginning or end opens the thread");
    let title = capitalised(&kind.to_string());
    let nodes = |is: fn(&Occurrence) -> bool| -> BTreeSet<&NodeId> {
        let all = thread.all().filter(|o| is(o));
        all.filter_map(|o| o.about.as_ref()).collect()
    };
    let (stopped, mut started) = (nodes(is_stop), nodes(is_start));
    let is_lease =
        |o: &&Occurrence| matches!(o.kind, Kind::RestartBegun(_) | Kind::RestartEnded(_));
    let leases = thread.all().filter(is_lease).flat_map(|o| &o.reports);
    let mut all: BTreeSet<&NodeId> = leases.map(|report| &report.reporter).collect();
    all.extend(&stopped);
    // a new node may start soon after the restart
    started.retain(|node| all.contains(node));
    let (first, of_all) = (thread.first(), format::plural(all.len(), "node"));
    let Some(end) = thread.end else {
        let runs = !thread.is_over && present.facts.as_ref().is_none_or(|f| f.is_restarting);
        let (state, rest) = match kind {
            _ if !runs => (State::Note, format!(" of {of_all} began")),
            ProcedureKind::CleanRestart => (State::UnderWay, format!(" of {of_all} runs")),
            ProcedureKind::RollingRestart => {
                let at = stopped.len().max(1);
                (State::UnderWay, format!(", node {at} of {}", all.len()))
            }
        };
        return Summary::new(first.time, state, format!("{title}{rest}"));
    };
    let trouble = |sentence| Summary::new(end, present.fading(Severity::Warning, end), sentence);
    let last_step = thread.all().rev().find_map(|o| match &o.order()?.command {
        AdminCommand::EndRestart { last_step, .. } => Some(last_step),
        _ => None,
    });
    let Some(last_step) = last_step else {
        return trouble(format!("{title} ended without its console"));
    };
    if let Some(node) = stopped.difference(&started).next() {
        return trouble(format!("{title} ended before {node} was back"));
    }
    let is_unverified = last_step.as_ref().is_some_and(|step| !step.verified);
    if kind == ProcedureKind::CleanRestart && is_unverified
        || started.is_empty() && first.time < end
    {
        let at = last_step
            .as_ref()
            .map(|step| format!(", at: {}", step.title));
        return trouble(format!("{title} ended early{}", at.unwrap_or_default()));
    }
    // every node reports the beginning, unless the oldest reports are dropped
    let has_beginning =
        matches!(first.kind, Kind::RestartBegun(_)) && first.reports.len() * 2 > all.len();
    if !has_beginning {
        return Summary::new(end, State::Note, format!("{title} of {of_all} ended"));
    }
    let (state, of) = if started.len() == all.len() {
        (State::Done, of_all)
    } else {
        (State::Note, format!("{} of {of_all}", started.len()))
    };
    let took = format::age(format::between(first.time, end));
    let version = thread.all().rev().find_map(Occurrence::version);
    let before = thread.version_before.as_deref();
    let upgrade = version.filter(|new| before.is_some_and(|old| old != *new));
    Summary::new(end, state, format!("{title} of {of}, {took}"))
        .detailed(upgrade.map(|version| format!("{title} of {of} to {version}, {took}")))
}

/// From the stop of a node in a restart until it served again. `own` is about that node, oldest first.
pub(super) fn downtime(own: &[Arc<Occurrence>]) -> Option<Duration> {
    let stop = own.iter().position(|o| is_stop(o))?;
    let mut later = own[stop..].iter();
    let back = later.find(|o| Phase::of(o) == Some(Phase::Returns))?;
    Some(format::between(own[stop].time, back.time))
}

pub(super) fn part_of_node(own: &[Arc<Occurrence>]) -> Option<String> {
    downtime(own).map(|took| format!("Restarted in {}", format::age(took)))
}

pub(super) fn ring_change(thread: &Thread, present: &Present) -> Summary {
    let started = thread.find(C::RingChangeStarted);
    if let Some(changed) = thread.find(C::RingChanged) {
        return changed_ring(thread, changed, present);
    }
    if let Some(aborted) = thread.find(C::RingChangeAborted) {
        let state = present.fading(Severity::Warning, aborted.time);
        return Summary::new(aborted.time, state, describe(aborted));
    }
    let started = started.unwrap_or(thread.first());
    let intent = describe(started);
    let runs = !thread.is_over && present.facts.as_ref().is_none_or(|f| f.is_changing);
    let latest = |code: C| thread.occurrences.iter().rposition(|o| o.is(code));
    let (stalled, progressed) = (latest(C::RingChangeStalled), latest(C::PartitionsFilled));
    let (state, rest) = match started.ring_update().and_then(|update| update.partitions) {
        _ if !runs => (State::Note, "; its end was not reported".to_owned()),
        _ if stalled > progressed => (State::Warning, "; the change is stalled".to_owned()),
        Some(count) => (State::UnderWay, format!(", {} to copy", partitions(count))),
        None => (State::UnderWay, String::new()),
    };
    Summary::new(started.time, state, format!("{intent}{rest}"))
}

fn partitions(count: usize) -> String {
    format::plural(count, "partition")
}

/// What a report about the ring says, as the start of a line. A node's name keeps its case.
fn describe(occurrence: &Occurrence) -> String {
    match occurrence.ring_update() {
        Some(update) if occurrence.is(C::RingChangeAborted) => capitalised(&update.summary),
        Some(update) if update.nodes().next().is_some() => update.summary.clone(),
        Some(update) if update.kind.is_some() => capitalised(&update.summary),
        Some(update) => format!("The ring has a new epoch; {}", update.summary),
        None => occurrence.message().to_owned(),
    }
}

fn changed_ring(thread: &Thread, changed: &Occurrence, present: &Present) -> Summary {
    let Some(&RingUpdate {
        kind: Some(kind),
        partitions: Some(count),
        ref summary,
        ref joining,
        ref leaving,
        replicas,
        ..
    }) = changed.ring_update()
    else {
        return Summary::new(changed.time, State::Note, describe(changed));
    };
    let is_join = kind == ChangeKind::Join && leaving.is_empty();
    let (outcome, verb) = match kind {
        ChangeKind::Rebalance if replicas.is_some() => (summary.as_str(), "changed"),
        ChangeKind::Rebalance => ("Rebalance", "moved"),
        ChangeKind::Leave => (summary.as_str(), "handed over"),
        _ => (summary.as_str(), "copied"),
    };
    let joiner = changed
        .about
        .as_ref()
        .filter(|_| is_join && joining.len() == 1);
    let zone = joiner.and_then(|id| present.members.get(id));
    let zone = zone.filter(|member| member.zone != "default");
    let zone = zone.map_or(String::new(), |member| format!(" zone {}", member.zone));
    let started = thread.find(C::RingChangeStarted);
    let took = started.map(|o| format::age(format::between(o.time, changed.time)));
    let took = took.map_or(String::new(), |took| format!(" in {took}"));
    let moved = format!("{} {verb}", partitions(count));
    let brief = match joining.len() {
        many @ 3.. if is_join => format!("{many} nodes joined"),
        _ => outcome.to_owned(),
    };
    Summary::new(changed.time, State::Done, format!("{brief}, {moved}"))
        .detailed(format!("{brief}{zone}, {moved}{took}"))
}
