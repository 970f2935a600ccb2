//! Merges the reports of one event from several nodes. Pure.

use std::fmt::Display;

use ringmaster_shared::{
    event::{Details, Event, EventCode},
    id::{Epoch, NodeId},
};

/// Reports of one event from several nodes are merged within this time of the first.
const FOLD_MS: i64 = 15_000;

/// An event, and the nodes that reported it, in order of arrival.
pub struct Merged<'e> {
    /// The first report.
    pub event: &'e Event,
    pub reporters: Vec<&'e NodeId>,
    identity: Identity<'e>,
}

/// `events` are in the order of their times.
pub fn merged<'e>(events: impl Iterator<Item = &'e Event>) -> Vec<Merged<'e>> {
    let mut all: Vec<Merged> = Vec::new();
    for event in events {
        let near =
            |first: &Event| event.time.as_millisecond() - first.time.as_millisecond() <= FOLD_MS;
        let identity = Identity::of(event);
        let is_same = |m: &Merged| {
            m.event.code == event.code && m.event.subject == event.subject && m.identity == identity
        };
        let mut latest = all.iter_mut().rev().take_while(|m| near(m.event));
        let same = latest.find(|m| is_same(m) && !m.reporters.contains(&&event.reporter));
        match same {
            Some(same) => same.reporters.push(&event.reporter),
            None => all.push(Merged {
                event,
                reporters: vec![&event.reporter],
                identity,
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

/// What distinguishes events with the same code and subject. Messages contain durations that each node measures
/// itself, so they are compared only if nothing else does.
#[derive(PartialEq, Eq)]
enum Identity<'e> {
    Epoch(Epoch),
    Subject,
    Message(&'e str),
}

impl<'e> Identity<'e> {
    fn of(event: &'e Event) -> Self {
        use EventCode::{
            MemberAddressChanged, MemberDead, MemberJoined, MemberLeft, MemberRestarted,
            MemberReturned, MemberStopped, MemberSuspected,
        };
        if let Some(update) = Details::of(event).as_ref().and_then(Details::ring_update) {
            return Self::Epoch(update.epoch);
        }
        match event.code {
            MemberJoined | MemberSuspected | MemberDead | MemberReturned | MemberRestarted
            | MemberStopped | MemberLeft | MemberAddressChanged
                if event.subject.is_some() =>
            {
                Self::Subject
            }
            _ => Self::Message(&event.message),
        }
    }
}
