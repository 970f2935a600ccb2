//! The second to fourth rule: each occurrence goes into exactly one thread, which becomes an entry.
//!
//! No error goes into a restart or a ring change. What ends the trouble follows the error into its thread.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    api::procedure::ProcedureKind,
    event::{Event, EventCode, RingUpdate, Severity},
    id::NodeId,
    member::Lifecycle,
    topology::ChangeKind,
};

use super::occurrence::{Kind, Occurrence, Phase, SAME_WITHIN};

const MINUTE: SignedDuration = SignedDuration::from_mins(1);
/// A restart that reports nothing for this long has ended without a report.
const RESTART_SILENCE: SignedDuration = SignedDuration::from_mins(15);
const QUORUM: Topic = Topic::Condition(EventCode::QuorumLost, None, String::new());

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Topic {
    Restart,
    RingChange,
    /// One start or absence of a node.
    Node(NodeId),
    /// Trouble whose end is reported: the code of its beginning, the node, and the address of a seed.
    Condition(EventCode, Option<NodeId>, String),
    /// With the text of an order.
    Code(EventCode, Severity, String),
}

#[derive(Debug)]
pub(super) struct Thread {
    pub topic: Topic,
    /// The ID of its procedure, once a node has named it.
    id: Option<String>,
    /// Oldest first, at least one.
    pub occurrences: Vec<Arc<Occurrence>>,
    /// When the procedure or the condition ended, or the node was back.
    pub end: Option<Timestamp>,
    /// When a node first served after a loss of quorum. It is the end if no process is left to report one.
    pub served: Option<Timestamp>,
    /// A new process found the quorum lost, and no earlier one reported since when.
    pub began_unseen: bool,
    /// Whether it cannot be the present any more: a later thread has its topic, or its node has left or restarted.
    pub is_over: bool,
    /// The nodes that join or leave in a ring change.
    pub named: BTreeSet<NodeId>,
    /// The version that a node ran before a restart.
    pub version_before: Option<String>,
}

impl Thread {
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Occurrence> {
        self.occurrences.iter().map(Arc::as_ref)
    }

    pub fn first(&self) -> &Occurrence {
        &self.occurrences[0]
    }

    pub fn last(&self) -> &Occurrence {
        &self.occurrences[self.occurrences.len() - 1]
    }

    pub fn find(&self, code: EventCode) -> Option<&Occurrence> {
        self.all().find(|o| o.is(code))
    }

    pub fn has(&self, code: EventCode) -> bool {
        self.find(code).is_some()
    }

    pub fn reports(&self, code: EventCode) -> impl Iterator<Item = &Event> {
        let all = self.all().filter(move |o| o.is(code));
        all.flat_map(|o| &o.reports)
    }

    /// The nodes that it is about.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        if self.topic == Topic::RingChange && !self.named.is_empty() {
            return self.named.clone();
        }
        let repairs = self.reports(EventCode::RepairFinished);
        let about = self.all().filter_map(|o| o.about.as_ref());
        about.chain(repairs.map(|r| &r.reporter)).cloned().collect()
    }

    fn is_other_procedure(&self, next: &Occurrence) -> bool {
        let ids = self.id.as_deref().zip(next.procedure());
        ids.is_some_and(|(own, other)| own != other)
    }

    fn ended_within(&self, limit: SignedDuration, next: &Occurrence) -> bool {
        let since = |end| next.time.duration_since(end);
        self.end.is_some_and(|end| since(end) <= limit)
    }

    fn silence(&self, next: &Occurrence) -> SignedDuration {
        next.time.duration_since(self.last().time)
    }

    /// Whether the thread of a node goes on with `next`.
    fn continues(&self, next: &Occurrence, phase: Phase) -> bool {
        let is_away = || self.all().any(|o| Phase::of(o) == Some(Phase::Leaves));
        let is_starting = || self.all().any(|o| Phase::of(o) == Some(Phase::Starts));
        match (phase, self.end) {
            _ if self.is_over => false,
            (Phase::Leaves, Some(_)) => false,
            (Phase::CatchesUp, _) if self.has(EventCode::HintsStored) => true,
            (Phase::Starts, Some(_)) => self.ended_within(SAME_WITHIN, next),
            (Phase::Returns | Phase::CatchesUp, Some(_)) if self.is_recovering() => true,
            (_, Some(_)) => self.silence(next) <= MINUTE,
            // it ended again before it served
            (Phase::Leaves, None) if self.has(EventCode::NodeStarted) => false,
            (_, None) => is_away() || is_starting() || self.silence(next) <= MINUTE,
        }
    }

    /// The last lifecycle that its node reported.
    pub fn lifecycle(&self) -> Option<Lifecycle> {
        self.all().rev().find_map(|o| match o.kind {
            Kind::Lifecycle(lifecycle) => Some(lifecycle),
            _ => None,
        })
    }

    pub fn restart_kind(&self) -> Option<ProcedureKind> {
        self.all().find_map(|o| match o.kind {
            Kind::RestartBegun(kind) | Kind::RestartEnded(kind) => Some(kind),
            _ => None,
        })
    }

    pub fn is_recovering(&self) -> bool {
        self.lifecycle() == Some(Lifecycle::Recovering)
    }
}

/// The condition that an occurrence begins (`false`) or ends (`true`).
fn condition_of(occurrence: &Occurrence) -> Option<(Topic, bool)> {
    use EventCode as C;
    let (code, ends) = match occurrence.code() {
        _ if occurrence.kind == Kind::Suppressed => return None,
        code @ (C::QuorumLost
        | C::DiskNearlyFull
        | C::DiskStuck
        | C::UdpBlocked
        | C::SeedUnreachable) => (code, false),
        C::QuorumRegained => (C::QuorumLost, true),
        C::DiskWritable => (C::DiskNearlyFull, true),
        C::DiskUnstuck => (C::DiskStuck, true),
        C::UdpOpen => (C::UdpBlocked, true),
        C::SeedAnswers => (C::SeedUnreachable, true),
        C::LocalHealth => (C::LocalHealth, occurrence.severity() == Severity::Info),
        _ => return None,
    };
    let topic = if code == C::SeedUnreachable {
        let address = occurrence.first().details["address"].as_str();
        Topic::Condition(code, None, address.unwrap_or_default().to_owned())
    } else {
        Topic::Condition(code, occurrence.about.clone(), String::new())
    };
    Some((topic, ends))
}

#[derive(Default)]
struct Threads {
    all: Vec<Thread>,
    latest: HashMap<Topic, usize>,
    by_id: HashMap<String, usize>,
    version: Option<String>,
    /// The latest start of each node.
    started: HashMap<NodeId, Timestamp>,
    /// Nodes whose process has not served yet.
    starting: BTreeSet<NodeId>,
}

/// `occurrences` are oldest first.
pub(super) fn of(occurrences: Vec<Occurrence>) -> Vec<Thread> {
    let mut threads = Threads::default();
    for occurrence in occurrences {
        threads.add(occurrence);
    }
    threads.all.retain(|thread| !thread.occurrences.is_empty());
    threads.all
}

impl Threads {
    fn add(&mut self, next: Occurrence) {
        self.note(&next);
        self.note_service(&next);
        let at = self.mark_of_procedure(&next);
        let at = at.or_else(|| self.own_trouble(&next));
        let at = at.or_else(|| self.procedure_around(&next));
        let at = at.unwrap_or_else(|| self.outside_procedures(&next));
        let is_starting = self.is_reporter_starting(&next);
        let thread = &mut self.all[at];
        if thread.topic == QUORUM && thread.occurrences.is_empty() {
            thread.began_unseen = is_starting;
        }
        let ends = match thread.topic {
            Topic::Node(_) => Phase::of(&next) == Some(Phase::Returns),
            Topic::Condition(..) => condition_of(&next).is_some_and(|(_, ends)| ends),
            _ => false,
        };
        if let (Topic::Restart | Topic::RingChange, Some(id)) = (&thread.topic, next.procedure())
            && thread.id.is_none()
            && !self.by_id.contains_key(id)
        {
            thread.id = Some(id.to_owned());
            self.by_id.insert(id.to_owned(), at);
        }
        if ends {
            thread.end.get_or_insert(next.time);
        }
        thread.occurrences.push(Arc::new(next));
    }

    /// Ends the threads that `next` outdates without being part of them.
    fn note(&mut self, next: &Occurrence) {
        let Some(node) = &next.about else { return };
        let outdated = if next.is(EventCode::MemberLeft) {
            vec![Topic::Node(node.clone())]
        } else if next.is(EventCode::NodeStarted) {
            self.version = next.version().map(str::to_owned);
            // a new process does not report the end of what the last one saw
            let codes = [EventCode::LocalHealth, EventCode::UdpBlocked];
            let topic = |code| Topic::Condition(code, Some(node.clone()), String::new());
            self.started.insert(node.clone(), next.time);
            codes.map(topic).to_vec()
        } else {
            return;
        };
        for at in outdated.iter().filter_map(|topic| self.latest.get(topic)) {
            self.all[*at].is_over = true;
        }
    }

    /// A loss of quorum outlasts the processes that reported it. A node reports that it serves only once all
    /// partitions have a quorum.
    fn note_service(&mut self, next: &Occurrence) {
        let serves = next.kind == Kind::Lifecycle(Lifecycle::Serving);
        if serves {
            self.starting.remove(&next.first().reporter);
        } else if next.kind == Kind::Lifecycle(Lifecycle::Joining) {
            self.starting.insert(next.first().reporter.clone());
        } else if !next.is(EventCode::NodeStarted) {
            return;
        }
        let Some(at) = self.find(&QUORUM, |t| t.end.is_none()) else {
            return;
        };
        let is_orphaned = self.have_reporters_restarted(&self.all[at]);
        let thread = &mut self.all[at];
        thread.served = thread.served.or(serves.then_some(next.time));
        thread.is_over |= is_orphaned && thread.served.is_some();
    }

    fn is_reporter_starting(&self, next: &Occurrence) -> bool {
        self.starting.contains(&next.first().reporter)
    }

    fn have_reporters_restarted(&self, thread: &Thread) -> bool {
        thread.all().all(|o| {
            let start = |report: &Event| self.started.get(&report.reporter).copied();
            o.reports.iter().all(|report| start(report) > Some(o.time))
        })
    }

    fn find(&self, topic: &Topic, fits: impl FnOnce(&Thread) -> bool) -> Option<usize> {
        let at = *self.latest.get(topic)?;
        let thread = &self.all[at];
        (!thread.occurrences.is_empty() && fits(thread)).then_some(at)
    }

    fn open(&mut self, topic: Topic) -> usize {
        let at = self.all.len();
        if let Some(before) = self.latest.insert(topic.clone(), at) {
            self.all[before].is_over = true;
        }
        self.all.push(Thread {
            topic,
            id: None,
            occurrences: Vec::new(),
            end: None,
            served: None,
            began_unseen: false,
            is_over: false,
            named: BTreeSet::new(),
            version_before: self.version.clone(),
        });
        at
    }

    fn restart_under_way(&self, next: &Occurrence) -> Option<usize> {
        self.find(&Topic::Restart, |t| {
            t.end.is_none() && t.silence(next) <= RESTART_SILENCE && !t.is_other_procedure(next)
        })
    }

    /// The procedure that the reporters name as the cause.
    fn cause_of(&self, next: &Occurrence) -> Option<usize> {
        self.by_id.get(next.procedure()?).copied()
    }

    /// The beginning or the end of a restart or a ring change.
    fn mark_of_procedure(&mut self, next: &Occurrence) -> Option<usize> {
        use EventCode as C;
        if next.severity() == Severity::Error {
            return None;
        }
        let cause = |topic| {
            self.cause_of(next)
                .filter(|at| self.all[*at].topic == topic)
        };
        let (named_restart, named_change) = (cause(Topic::Restart), cause(Topic::RingChange));
        let restart = self.restart_under_way(next);
        let just_ended = self.find(&Topic::Restart, |t| t.ended_within(SAME_WITHIN, next));
        let change = self.find(&Topic::RingChange, |t| t.end.is_none());
        let at = match (next.kind, next.code()) {
            (Kind::RestartBegun(kind), _) => {
                let same = restart.filter(|at| self.all[*at].restart_kind() == Some(kind));
                let same = named_restart.or(same);
                return Some(same.unwrap_or_else(|| self.open(Topic::Restart)));
            }
            (Kind::RestartEnded(_), _) => {
                let same = named_restart.or(restart).or(just_ended);
                same.unwrap_or_else(|| self.open(Topic::Restart))
            }
            (_, C::RestartAbandoned) => restart.or(just_ended)?,
            (_, C::RingChangeStarted) => {
                let is_same = |t: &Thread| {
                    let started = t.find(C::RingChangeStarted);
                    let both = started
                        .and_then(Occurrence::ring_update)
                        .zip(next.ring_update());
                    both.is_some_and(|(a, b)| a.kind == b.kind && a.nodes().eq(b.nodes()))
                };
                let same = named_change.or(change.filter(|at| is_same(&self.all[*at])));
                let late = || self.repeated_ring_news(next);
                return Some(same.or_else(late).unwrap_or_else(|| self.open_change(next)));
            }
            (_, C::RingChanged | C::RingChangeAborted) => {
                let same = named_change.or(self.repeated_ring_news(next)).or(change);
                same.unwrap_or_else(|| self.open_change(next))
            }
            _ => return None,
        };
        self.all[at].end.get_or_insert(next.time);
        Some(at)
    }

    /// A node that was down reports an epoch when it learns of it.
    fn repeated_ring_news(&self, next: &Occurrence) -> Option<usize> {
        let epoch = |o: &Occurrence| o.ring_update().map(|update| update.epoch);
        self.find(&Topic::RingChange, |t| {
            t.all()
                .any(|o| o.is(next.code()) && epoch(o) == epoch(next))
        })
    }

    /// Takes over what led to the change: the operator's plan, and the starts of the nodes that join.
    fn open_change(&mut self, next: &Occurrence) -> usize {
        let named = next.ring_update().into_iter().flat_map(RingUpdate::nodes);
        let named: BTreeSet<NodeId> = named.chain(&next.about).cloned().collect();
        let is_first_start = |t: &Thread| {
            let is_arrival = |o| matches!(Phase::of(o), Some(Phase::Starts | Phase::Aside));
            t.all().all(is_arrival)
        };
        let starts = named.iter().map(|id| Topic::Node(id.clone()));
        let mut earlier: Vec<usize> = starts
            .filter_map(|topic| self.find(&topic, is_first_start))
            .collect();
        let plan = Topic::Code(EventCode::RingChangeStarted, Severity::Info, String::new());
        earlier.extend(self.find(&plan, |t| t.silence(next) <= MINUTE));
        let taken = earlier
            .iter()
            .map(|at| self.all[*at].occurrences.split_off(0));
        let mut occurrences: Vec<_> = taken.flatten().collect();
        occurrences.sort_by_key(|o| o.time);
        let at = self.open(Topic::RingChange);
        (self.all[at].occurrences, self.all[at].named) = (occurrences, named);
        at
    }

    /// Trouble that has its own entry keeps what follows it, also during a procedure.
    fn own_trouble(&self, next: &Occurrence) -> Option<usize> {
        if let Some((topic, ends)) = condition_of(next) {
            return self.find(&topic, |t| match t.end {
                Some(_) => ends && t.ended_within(MINUTE, next),
                None if ends => true,
                None if t.is_over || t.served.is_some() => false,
                None => {
                    t.silence(next) <= MINUTE || topic == QUORUM && self.is_reporter_starting(next)
                }
            });
        }
        let (node, phase) = (next.about.as_ref()?, Phase::of(next)?);
        let at = self.find(&Topic::Node(node.clone()), |t| t.continues(next, phase))?;
        let thread = &self.all[at];
        let is_awaited = thread.end.is_none()
            || thread.ended_within(SAME_WITHIN, next) && !next.is(EventCode::PartitionsFilled)
            || next.is(EventCode::HintsReplayed);
        // a procedure that began after its return is what the node does now
        let began_later = |t: &Thread| thread.end.is_some_and(|end| t.first().time > end);
        let is_in_restart = self.find(&Topic::Restart, began_later).is_some();
        (is_awaited && !is_in_restart).then_some(at)
    }

    fn procedure_around(&self, next: &Occurrence) -> Option<usize> {
        if next.severity() == Severity::Error {
            return None;
        }
        if let Some(cause) = self.cause_of(next) {
            return Some(cause);
        }
        let phase = Phase::of(next);
        let settles = phase.is_some_and(|phase| phase != Phase::Leaves);
        let after_restart = |t: &Thread| settles && t.ended_within(SAME_WITHIN, next);
        let in_change = |t: &Thread| {
            let is_named = next.about.as_ref().is_some_and(|id| t.named.contains(id));
            let updates = || t.all().filter_map(Occurrence::ring_update);
            let has_left = || updates().all(|update| update.kind != Some(ChangeKind::Join));
            let follows = next.is(EventCode::MemberLeft)
                || matches!(phase, Some(Phase::Returns | Phase::Aside))
                || phase == Some(Phase::Leaves) && has_left();
            let belongs = t.id.is_none() || is_named || next.is(EventCode::PartitionsFilled);
            t.end.is_none() && belongs || is_named && follows && t.ended_within(MINUTE, next)
        };
        // a process that has not got the lease yet names no cause
        let restart = self.restart_under_way(next).filter(|_| phase.is_some());
        let change = || self.find(&Topic::RingChange, in_change);
        restart
            .or_else(change)
            .or_else(|| self.find(&Topic::Restart, after_restart))
    }

    fn outside_procedures(&mut self, next: &Occurrence) -> usize {
        let (topic, same) = if let Some((topic, _)) = condition_of(next) {
            (topic, None)
        } else if let (Some(node), Some(phase)) = (&next.about, Phase::of(next)) {
            let topic = Topic::Node(node.clone());
            let same = self.find(&topic, |t| t.continues(next, phase));
            (topic, same)
        } else {
            let (code, order) = match next.kind {
                Kind::KeyOrder => (EventCode::KeyringChanged, ""),
                Kind::Plan => (EventCode::RingChangeStarted, ""),
                Kind::Suppressed => (next.code(), "suppressed"),
                // each change set has its own entry
                _ if next.is(EventCode::ChangeSetEnded) => {
                    (next.code(), next.first().message.as_str())
                }
                _ => (next.code(), next.order_summary().unwrap_or_default()),
            };
            let topic = Topic::Code(code, next.severity(), order.to_owned());
            let is_near = |t: &Thread| next.time.duration_since(t.first().time) <= MINUTE;
            let same = self.find(&topic, is_near);
            (topic, same)
        };
        same.unwrap_or_else(|| self.open(topic))
    }
}
