//! Merges the reports of one event from several nodes. Pure.

use std::fmt::Display;

use ringmaster_shared::{
    event::{Event, EventCode},
    id::NodeId,
};

/// Reports of one event from several nodes are merged within this time of the first.
const FOLD_MS: i64 = 15_000;

/// An event, and the nodes that reported it, in order of arrival.
pub struct Merged<'e> {
    /// The first report.
    pub event: &'e Event,
    pub reporters: Vec<&'e NodeId>,
}

/// `events` are in the order of their times.
pub fn merged<'e>(events: impl Iterator<Item = &'e Event>) -> Vec<Merged<'e>> {
    let mut all: Vec<Merged> = Vec::new();
    for event in events {
        let near =
            |first: &Event| event.time.as_millisecond() - first.time.as_millisecond() <= FOLD_MS;
        let mut latest = all.iter_mut().rev().take_while(|m| near(m.event));
        let same =
            latest.find(|m| is_same(m.event, event) && !m.reporters.contains(&&event.reporter));
        match same {
            Some(same) => same.reporters.push(&event.reporter),
            None => all.push(Merged {
                event,
                reporters: vec![&event.reporter],
            }),
        }
    }
    all
}

/// `node-1 +2`: reported by node-1 and two others.
pub fn first_of(reporters: &[impl Display]) -> String {
    match reporters {
        [] => String::new(),
        [one] => one.to_string(),
        [first, others @ ..] => format!("{first} +{}", others.len()),
    }
}

/// Whether two nodes report the same event. Messages contain durations that each node measures
/// itself, so ring events are compared by epoch and member events by subject.
fn is_same(a: &Event, b: &Event) -> bool {
    use EventCode::{
        MemberAddressChanged, MemberDead, MemberJoined, MemberLeft, MemberRestarted,
        MemberReturned, MemberStopped, MemberSuspected, RingChangeAborted, RingChangeStarted,
        RingChanged,
    };
    if a.code != b.code || a.subject != b.subject {
        return false;
    }
    match a.code {
        RingChangeStarted | RingChanged | RingChangeAborted => epoch(a) == epoch(b),
        MemberJoined | MemberSuspected | MemberDead | MemberReturned | MemberRestarted
        | MemberStopped | MemberLeft | MemberAddressChanged
            if a.subject.is_some() =>
        {
            true
        }
        _ => a.message == b.message,
    }
}

/// `epoch 7` of `epoch 7: node-3 joined, …`.
fn epoch(event: &Event) -> &str {
    let message = event.message.as_str();
    message.split_once(':').map_or(message, |(epoch, _)| epoch)
}
