//! Folds the reports of all nodes into what happened: one entry for a death and return, a restart or a ring change.
//!
//! Pure. Every report is in exactly one entry, whatever the order of arrival. The rules, in their order:
//!
//! 1. Reports with the same code and subject within 10 s are one occurrence (`occurrence.rs`).
//! 2. Everything from the start to the end of a restart or ring change is one entry, except errors.
//!    Where the nodes name the procedure in their reports, what it did not cause stays outside.
//! 3. So is everything about one node from its suspicion or stop until its hints are delivered, and a condition
//!    with its end.
//! 4. The same code from several nodes within a minute is one entry (2 to 4: `threads.rs`).

mod absence;
mod link;
mod occurrence;
mod present;
mod procedure;
mod sentence;
mod steps;
mod threads;

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use jiff::Timestamp;
use ringmaster_shared::{
    event::{Event, Severity},
    id::NodeId,
};

pub use link::LinkChange;
pub use occurrence::Occurrence;
pub use present::Present;
use threads::{Thread, Topic};

/// What an entry means at present, which may be less than it meant when it happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Over, or never a problem.
    Note,
    /// A procedure has succeeded.
    Done,
    /// What was in trouble is well again.
    Well,
    UnderWay,
    Warning,
    Error,
}

/// Names the entry or step that contains one report, so it stays valid when others are added to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Anchor {
    /// By the reporter's own clock: sequence numbers may restart with a process.
    time: Timestamp,
    /// `None` for the console.
    reporter: Option<NodeId>,
    seq: u64,
}

/// One line of the timeline. Its texts are printable.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// When what the sentence says happened.
    pub time: Timestamp,
    pub state: State,
    /// Begins with its subject.
    pub sentence: String,
    /// The same with more figures, for wide panels.
    pub detailed: String,
    /// The operator or token that asked for it.
    pub by: Option<String>,
    /// The nodes that it is about.
    pub nodes: BTreeSet<NodeId>,
    /// Newest first; none for a change of the console's link.
    pub steps: Vec<Step>,
    pub link: Option<LinkChange>,
    topic: Option<Topic>,
}

/// A line below an opened entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    pub text: String,
    /// Oldest first, at least one.
    pub occurrences: Vec<Arc<Occurrence>>,
}

impl Step {
    pub fn anchor(&self) -> Anchor {
        Anchor::of(self.occurrences[0].first())
    }

    pub fn reports(&self) -> impl Iterator<Item = &Event> {
        self.occurrences.iter().flat_map(|o| &o.reports)
    }

    pub fn contains(&self, anchor: &Anchor) -> bool {
        self.reports().any(|report| anchor.is(report))
    }
}

impl Anchor {
    fn of(report: &Event) -> Self {
        Self {
            time: report.time,
            reporter: Some(report.reporter.clone()),
            seq: report.seq,
        }
    }

    fn is(&self, report: &Event) -> bool {
        (self.time, self.seq) == (report.time, report.seq)
            && self.reporter.as_ref() == Some(&report.reporter)
    }
}

impl Entry {
    pub fn occurrences(&self) -> impl Iterator<Item = &Arc<Occurrence>> {
        self.steps.iter().flat_map(|step| &step.occurrences)
    }

    pub fn reports(&self) -> impl Iterator<Item = &Event> {
        self.steps.iter().flat_map(Step::reports)
    }

    pub fn count(&self) -> usize {
        self.occurrences().map(|o| o.reports.len()).sum()
    }

    /// That of its worst report, which does not change when the trouble ends.
    pub fn severity(&self) -> Severity {
        let reported = self.reports().map(|report| report.severity);
        let own = self.link.as_ref().map(LinkChange::severity);
        reported.chain(own).max().unwrap_or(Severity::Info)
    }

    pub fn anchor(&self) -> Anchor {
        let first = self.occurrences().min_by_key(|o| o.time);
        let of_console = || Anchor {
            time: self.time,
            reporter: None,
            seq: 0,
        };
        first.map_or_else(of_console, |o| Anchor::of(o.first()))
    }

    pub fn contains(&self, anchor: &Anchor) -> bool {
        match anchor.reporter {
            Some(_) => self.steps.iter().any(|step| step.contains(anchor)),
            None => self.link.is_some() && self.time == anchor.time,
        }
    }

    fn of(thread: &Thread, present: &Present) -> Self {
        let summary = match &thread.topic {
            Topic::Restart => procedure::restart(thread, present),
            Topic::RingChange => procedure::ring_change(thread, present),
            Topic::Node(node) => absence::summary(thread, node, present),
            Topic::Condition(code, ..) => sentence::condition(thread, *code, present),
            Topic::Code(..) => sentence::of_code(thread, present),
        };
        let sentence = crate::format::printable(&summary.sentence);
        let detailed = summary.detailed.as_deref().map(crate::format::printable);
        let mut reports = thread.all().flat_map(|o| &o.reports);
        let by = reports.find_map(|report| report.token.as_deref());
        let by = by.or_else(|| thread.all().find_map(Occurrence::operator));
        Self {
            time: summary.time,
            state: summary.state,
            detailed: detailed.unwrap_or_else(|| sentence.clone()),
            sentence,
            by: by.map(crate::format::printable),
            nodes: thread.nodes(),
            steps: steps::of(&thread.topic, &thread.occurrences, summary.state),
            link: None,
            topic: Some(thread.topic.clone()),
        }
    }

    /// A restart or a report of many nodes shrinks to the part of `node`.
    fn for_node(&self, node: &NodeId) -> Self {
        let own = self.occurrences().filter(|o| o.involves(node));
        let mut own: Vec<_> = own.cloned().collect();
        own.sort_by_key(|o| o.time);
        let part = match &self.topic {
            Some(Topic::Restart) => procedure::part_of_node(&own),
            Some(Topic::Code(..)) => sentence::part_of_node(&own),
            _ => None,
        };
        let Some(sentence) = part else {
            return self.clone();
        };
        Self {
            time: own.last().map_or(self.time, |o| o.time),
            state: match self.state {
                State::UnderWay => State::Done,
                other => other,
            },
            detailed: sentence.clone(),
            sentence,
            steps: steps::of(&Topic::Node(node.clone()), &own, self.state),
            ..self.clone()
        }
    }
}

/// What a rule says about a thread.
struct Summary {
    time: Timestamp,
    state: State,
    sentence: String,
    detailed: Option<String>,
}

impl Summary {
    fn new(time: Timestamp, state: State, sentence: String) -> Self {
        Self {
            time,
            state,
            sentence,
            detailed: None,
        }
    }

    fn detailed(mut self, text: impl Into<Option<String>>) -> Self {
        self.detailed = text.into();
        self
    }
}

/// The entries, newest first.
pub fn fold<'a>(
    events: impl IntoIterator<Item = &'a Event>,
    links: impl IntoIterator<Item = &'a LinkChange>,
    present: &Present,
) -> Vec<Entry> {
    let threads = threads::of(occurrence::merge(events, present));
    let mut entries: Vec<Entry> = threads.iter().map(|t| Entry::of(t, present)).collect();
    entries.extend(link::entries(links, present));
    entries.sort_by_key(|entry| entry.time);
    entries.reverse();
    entries
}

/// The newest entries about one node, newest first.
pub fn of_node(entries: &[Entry], node: &NodeId, limit: usize) -> Vec<Entry> {
    let own = entries.iter().filter(|entry| entry.nodes.contains(node));
    let mut own: Vec<Entry> = own.take(limit).map(|entry| entry.for_node(node)).collect();
    own.sort_by_key(|entry| std::cmp::Reverse(entry.time));
    own
}
