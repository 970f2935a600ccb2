//! The lines below an opened entry. Each of its occurrences is in exactly one.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use ringmaster_shared::{
    api::keys::KeyOperation,
    event::{Details, EventCode as C, Severity},
    id::NodeId,
};

use super::{
    State, Step,
    occurrence::{Kind, Occurrence, Phase, replayed_hints},
    procedure::downtime,
    threads::Topic,
};
use crate::format;

/// What the occurrences of one step have in common.
#[derive(PartialEq, Eq, Hash)]
enum Common<'a> {
    /// The routine of one node in a restart.
    Restart(&'a NodeId),
    Code(C, Option<&'a NodeId>, &'a str),
}

impl<'a> Common<'a> {
    fn of(occurrence: &'a Occurrence, topic: &Topic) -> Self {
        let about = occurrence.about.as_ref();
        let is_routine = Phase::of(occurrence).is_some() && occurrence.severity() == Severity::Info;
        if let (Topic::Restart, Some(node), true) = (topic, about, is_routine) {
            return Self::Restart(node);
        }
        let text = match (occurrence.kind, occurrence.code()) {
            (Kind::RestartBegun(_), _) => "begun",
            (Kind::Lifecycle(lifecycle), _) => lifecycle.as_str(),
            (_, C::OrderReceived | C::StorageRecovered | C::KeyringChanged) => occurrence.message(),
            _ if matches!(topic, Topic::Code(..)) => occurrence.message(),
            _ => "",
        };
        let is_of_all = occurrence.code() == C::KeyringChanged;
        Self::Code(occurrence.code(), about.filter(|_| !is_of_all), text)
    }
}

/// Newest first; `occurrences` are oldest first.
pub(super) fn of(topic: &Topic, occurrences: &[Arc<Occurrence>], state: State) -> Vec<Step> {
    let mut groups: Vec<(Common, Vec<Arc<Occurrence>>)> = Vec::new();
    let mut places = HashMap::new();
    for occurrence in occurrences {
        let common = || Common::of(occurrence, topic);
        let at = *places.entry(common()).or_insert(groups.len());
        if at == groups.len() {
            groups.push((common(), Vec::new()));
        }
        groups[at].1.push(occurrence.clone());
    }
    let lasts = matches!(state, State::Warning | State::Error);
    let step = |(common, occurrences): (Common, Vec<Arc<Occurrence>>)| {
        let text = match common {
            Common::Restart(node) => match downtime(&occurrences) {
                Some(took) => format!("{node} restarted in {}", format::age(took)),
                None => format!(
                    "{node}: {}",
                    phrase(&occurrences[occurrences.len() - 1..], lasts)
                ),
            },
            Common::Code(code, Some(node), _)
                if *topic != Topic::Node(node.clone()) && !names_its_node(code) =>
            {
                format!("{node}: {}", phrase(&occurrences, lasts))
            }
            Common::Code(..) => phrase(&occurrences, lasts),
        };
        let text = format::printable(&text);
        Step { text, occurrences }
    };
    groups.into_iter().rev().map(step).collect()
}

fn names_its_node(code: C) -> bool {
    matches!(
        code,
        C::RingChangeStarted | C::RingChanged | C::RingChangeAborted
    )
}

/// What happened, without the name of the node that it is about. `lasts`: the trouble is not over.
fn phrase(same: &[Arc<Occurrence>], lasts: bool) -> String {
    let first = &same[0];
    let reports = || same.iter().flat_map(|o| &o.reports);
    let reporters: BTreeSet<&NodeId> = reports().map(|report| &report.reporter).collect();
    let nodes = match reporters.first() {
        Some(only) if reporters.len() == 1 => only.to_string(),
        _ => format::plural(reporters.len(), "node"),
    };
    let message = without_subject(first);
    match (first.kind, first.code()) {
        (Kind::Suppressed, _) => message.to_owned(),
        (Kind::RestartBegun(_), _) => match first.operator() {
            Some(operator) => format!("begun by {operator}"),
            None => "begun".to_owned(),
        },
        (Kind::RestartEnded(_), _) => format!("ended on {nodes}"),
        (_, C::OrderReceived) => format!("order: {}", first.order_summary().unwrap_or(message)),
        (_, C::MemberSuspected) => {
            let accusers = same.iter().filter(|o| o.kind != Kind::Hearsay);
            let accusers = accusers.flat_map(|o| &o.reports);
            let accusers: BTreeSet<&str> =
                accusers.filter_map(|r| r.details["by"].as_str()).collect();
            match Vec::from_iter(accusers).join(", ") {
                accusers if accusers.is_empty() => "suspected".to_owned(),
                accusers => format!("suspected by {accusers}"),
            }
        }
        (_, C::HintsStored) => {
            let keep = match reporters.len() {
                _ if !lasts => "kept",
                1 => "keeps",
                _ => "keep",
            };
            format!("{nodes} {keep} hints for it")
        }
        (_, C::HintsReplayed) => {
            let hints = replayed_hints(reports());
            format!("{} delivered", format::plural(hints as usize, "hint"))
        }
        (_, C::MemberReturned) => format!("answers {nodes} again"),
        (_, C::MemberRestarted) => "runs as a new process".to_owned(),
        (_, C::MemberJoined) => "made contact with the members".to_owned(),
        (_, C::SelfRefuted) => "refuted the suspicion".to_owned(),
        (_, C::NodeStarted) => match first.version() {
            Some(version) => format!("started, version {version}"),
            None => "started".to_owned(),
        },
        _ => match &first.details {
            Some(Details::KeyringChanged { operation, key }) => {
                let what = match operation {
                    KeyOperation::Install => "installed",
                    KeyOperation::Use => "made the primary",
                    KeyOperation::Remove => "removed",
                };
                format!("gossip key {key} was {what} on {nodes}")
            }
            _ => message.to_owned(),
        },
    }
}

fn without_subject(occurrence: &Occurrence) -> &str {
    let (message, node) = (occurrence.message(), occurrence.about.as_ref());
    let rest = node.and_then(|node| format::after_name(message, node.as_str()));
    rest.unwrap_or(message)
}
