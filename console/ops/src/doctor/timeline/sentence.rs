//! The sentences for conditions, and for the codes that are no part of a procedure or an absence.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ringmaster_shared::{
    api::keys::KeyOperation,
    event::{Details, Event, EventCode as C, LostQuorum, Severity},
    id::NodeId,
};

use super::{
    Present, State, Summary,
    occurrence::{Kind, Occurrence},
    threads::Thread,
};
use crate::format;

/// `node-1`, `node-1 and node-2`, `3 nodes`, `all 5 nodes`.
fn who(nodes: &BTreeSet<NodeId>, present: &Present) -> String {
    let mut members = present.members.keys().filter(|id| !present.is_gone(id));
    match nodes.len() {
        0 => "a node".to_owned(),
        1 | 2 => format::names(&nodes.iter().collect::<Vec<_>>()),
        n if present.facts.is_some() && members.all(|id| nodes.contains(id)) => {
            format!("all {n} nodes")
        }
        n => format!("{n} nodes"),
    }
}

pub(super) fn condition(thread: &Thread, code: C, present: &Present) -> Summary {
    let first = thread.first();
    let node = first.about.as_ref().unwrap_or(&first.first().reporter);
    let seed = first.first().details["address"]
        .as_str()
        .unwrap_or_default();
    let (now, past) = match code {
        C::QuorumLost => ("Quorum is lost".to_owned(), "Quorum was lost".to_owned()),
        C::DiskNearlyFull => (
            format!("{node} is read-only: its disk is nearly full"),
            format!("{node} was read-only"),
        ),
        C::DiskStuck => (
            format!("The disk of {node} is stuck"),
            format!("The disk of {node} was stuck"),
        ),
        C::UdpBlocked => (
            format!("UDP to {node} is blocked"),
            format!("UDP to {node} was blocked"),
        ),
        C::SeedUnreachable => (
            format!("The seed {seed} does not answer"),
            format!("The seed {seed} did not answer"),
        ),
        _ => (
            format!("{node} is slow or loses packets"),
            format!("{node} was slow or lost packets"),
        ),
    };
    let lasts = match (code, &present.facts) {
        _ if thread.is_over => false,
        (C::QuorumLost, Some(facts)) => facts.lacks_quorum,
        (C::DiskNearlyFull | C::DiskStuck, Some(facts)) => facts.read_only.contains(node),
        _ => !present.is_gone(node),
    };
    if let Some(end) = thread.end.or(thread.served.filter(|_| !lasts)) {
        let reported = thread.last().first().details["after_ms"].as_u64();
        let observed = (first.time < end).then(|| format::between(first.time, end));
        let lasted = reported.map(Duration::from_millis).or(observed);
        let lasted = lasted.map_or(String::new(), |lasted| match format::age(lasted) {
            // nothing shows how long the nodes were stopped
            lasted if thread.began_unseen => format!(" until {lasted} after the start of {node}"),
            lasted => format!(" for {lasted}"),
        });
        let during = first.procedure().map_or("", |_| " during a restart");
        return Summary::new(end, State::Well, format!("{past}{lasted}{during}"));
    }
    let (state, sentence) = match first.severity() {
        _ if !lasts => (State::Note, past),
        Severity::Error => (State::Error, now),
        _ => (State::Warning, now),
    };
    let detailed = match &thread.last().details {
        Some(Details::QuorumLost(loss)) if lasts => Some(format!("{sentence} {}", extent(loss))),
        _ => None,
    };
    Summary::new(first.time, state, sentence).detailed(detailed)
}

/// `for 256 of 256 partitions, waiting for node-2 and node-3`
fn extent(loss: &LostQuorum) -> String {
    let missing = match loss.waiting_for.len() + loss.others {
        0 => String::new(),
        all if loss.others > 0 => format!(", waiting for {all} nodes"),
        _ => format!(", waiting for {}", format::names(&loss.waiting_for)),
    };
    let (unavailable, partitions) = (loss.unavailable, loss.partitions);
    format!("for {unavailable} of {partitions} partitions{missing}")
}

/// The sum of these fields of the details.
fn total<'a>(reports: impl Iterator<Item = &'a Event>, fields: &[&str]) -> usize {
    let values = reports.flat_map(|r| fields.iter().filter_map(|f| r.details[*f].as_u64()));
    values.fold(0, u64::saturating_add) as usize
}

fn exchanged<'a>(repairs: impl Iterator<Item = &'a Event>) -> String {
    match total(repairs, &["pulled", "pushed"]) {
        0 => "finished".to_owned(),
        records => format!("exchanged {}", format::plural(records, "record")),
    }
}

pub(super) fn of_code(thread: &Thread, present: &Present) -> Summary {
    let (first, last) = (thread.first(), thread.last());
    let state = present.fading(first.severity(), last.time);
    let nodes = thread.nodes();
    let mut sentence = sentence(thread, &who(&nodes, present), nodes.len());
    if sentence.starts_with("all ") || sentence.starts_with("a node ") {
        sentence = format::capitalised(&sentence);
    }
    let until = match last.details {
        Some(Details::CertificateLoaded { expires }) => Some(expires),
        _ => None,
    };
    let days = until.map(|until| until.duration_since(last.time).as_hours().max(0) / 24);
    let days = days.map(|days| format::plural(days.unsigned_abs() as usize, "day"));
    let detailed = days.map(|days| format!("{sentence}, valid for {days}"));
    Summary::new(first.time, state, sentence).detailed(detailed)
}

/// `who` names `count` nodes.
fn sentence(thread: &Thread, who: &str, count: usize) -> String {
    let first = thread.first();
    let is_error = first.severity() == Severity::Error;
    let (was, has) = if count > 1 {
        ("were", "have")
    } else {
        ("was", "has")
    };
    let code = match first.kind {
        Kind::Suppressed => {
            let all = thread.all().flat_map(|o| &o.reports);
            let reports = format::plural(total(all, &["not_told"]), "more report");
            return format!("{reports} of {} suppressed", format::word(&first.code()));
        }
        Kind::Plan => return "A ring change was requested".to_owned(),
        Kind::KeyOrder if thread.has(C::KeyringChanged) => C::KeyringChanged,
        Kind::KeyOrder => return "A change of the gossip key was requested".to_owned(),
        _ => first.code(),
    };
    match code {
        C::KeyringChanged => format!("Gossip key {} on {who}", key_change(thread)),
        C::CertificateLoaded if count > 1 => format!("New certificates on {who}"),
        C::CertificateLoaded => format!("New certificate on {who}"),
        C::RepairFinished => {
            let place = if count == 2 { "between" } else { "on" };
            format!("Repair {place} {who} {}", exchanged(thread.reports(code)))
        }
        C::Overloaded => {
            let refused = format::plural(total(thread.reports(code), &["refused"]), "request");
            format!("{who} {was} overloaded and refused {refused}")
        }
        C::OrderReceived => match first.order_summary() {
            Some(order) => format!("{who} {was} ordered to {}", order.trim_start_matches("to ")),
            None => format!("{who} received an order"),
        },
        C::NodeStopping => format!("{who} stopped after an error"),
        C::StorageRecovered => format!("{who} lost writes that no other replica had"),
        C::SeedRefused => format!("{who} could not join through a seed"),
        C::MemberLeft if is_error => format!("{who} returned after being removed, and stopped"),
        C::MemberLeft if count > 0 => format!("{who} left the cluster"),
        C::MemberAddressChanged => match first.first().details["to"].as_str() {
            Some(to) if count == 1 => format!("{who} moved to {to}"),
            _ => format!("{who} moved to another address"),
        },
        C::ForeignMessages => format!("{who} refused messages of another cluster"),
        C::DuplicateNodeId => format!("{who} ran twice; one process stops"),
        C::RingChangeStalled => "A ring change could not proceed".to_owned(),
        C::StoragePoisoned => format!("{who} stopped because a write to disk failed"),
        C::SiblingsMany => match total(thread.reports(code).take(1), &["siblings"]) {
            0 => "A key has many siblings".to_owned(),
            siblings => format!("A key has {siblings} siblings"),
        },
        C::ClockSkew => format!("{who} had a clock that was far off"),
        C::RecordTooLarge => "A key is too large to replicate".to_owned(),
        C::TableDamaged => format!("{who} found damaged records"),
        C::TombstonesBlocked if count > 0 => {
            let tombstones = match thread.last().details {
                Some(Details::TombstonesBlocked { tombstones }) => tombstones,
                _ => 0,
            };
            format!(
                "{} waited for {who}",
                format::plural(tombstones as usize, "tombstone")
            )
        }
        C::RefillBlocked => format!("{who} could not recover: other replicas lost data, too"),
        C::SettingsDiffer => format!("{who} {has} another tombstone grace period"),
        C::RingFork => format!("{who} saw two different rings of one epoch"),
        C::KeyMismatch => format!("{who} had a gossip key mismatch"),
        C::ProtocolMismatch => format!("{who} found an incompatible gossip protocol"),
        C::ClusterAdopted => format!("{who} took part in a merge of clusters"),
        C::RestartAbandoned => "A restart ended without its console".to_owned(),
        // a code of a newer node, or a report that lacks its subject
        _ => format::with_node_id(&first.first().reporter, first.message()),
    }
}

/// A new primary key is the change; installing and removing keys prepare and end it.
fn key_change(thread: &Thread) -> &'static str {
    let only = |wanted: KeyOperation| {
        let mut changes = thread.all().filter(|o| o.is(C::KeyringChanged));
        changes.all(|o| matches!(o.details, Some(Details::KeyringChanged { operation, .. }) if operation == wanted))
    };
    if only(KeyOperation::Install) {
        "installed"
    } else if only(KeyOperation::Remove) {
        "removed"
    } else {
        "changed"
    }
}

/// The sentence for the part of one node; `None` if that of all nodes is as good.
pub(super) fn part_of_node(own: &[Arc<Occurrence>]) -> Option<String> {
    match own.first()?.code() {
        C::CertificateLoaded => Some("New certificate".to_owned()),
        C::RepairFinished => {
            let reports = own.iter().flat_map(|o| &o.reports);
            Some(format!("Repair {}", exchanged(reports)))
        }
        _ => None,
    }
}
