//! The first rule: what several nodes report about one subject within 10 s is one occurrence.

use std::collections::{BTreeMap, HashMap};

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    api::procedure::ProcedureKind,
    event::{AdminCommand, Details, Event, EventCode, ReceivedOrder, RingUpdate, Severity},
    id::{Epoch, NodeId},
    member::Lifecycle,
};

use super::Present;

pub(super) const SAME_WITHIN: SignedDuration = SignedDuration::from_secs(10);
/// The members may report a new process before it reports its own start.
const START_LAG: SignedDuration = SignedDuration::from_secs(2);

/// One thing that happened, with the report of each node that saw it.
#[derive(Debug, Clone, PartialEq)]
pub struct Occurrence {
    /// Of the first report, by the clock of most nodes.
    pub time: Timestamp,
    /// Oldest first, at least one.
    pub reports: Vec<Event>,
    /// `None`: the whole cluster.
    pub about: Option<NodeId>,
    pub(super) kind: Kind,
    /// Of the first report.
    pub(super) details: Option<Details>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The code says it all.
    Plain,
    /// Counts the reports that a node suppressed.
    Suppressed,
    /// A new process repeats a suspicion from the member list of its seed.
    Hearsay,
    /// A new process meets the members.
    Meeting,
    Lifecycle(Lifecycle),
    RestartBegun(ProcedureKind),
    RestartEnded(ProcedureKind),
    /// An operator applies the plan of a ring change.
    Plan,
    KeyOrder,
    /// An order to restart, to drain or to enter standby.
    StopOrder,
    /// An order that prepares or ends a standby, or ends a drain.
    StartOrder,
}

impl Occurrence {
    pub fn first(&self) -> &Event {
        &self.reports[0]
    }

    pub fn code(&self) -> EventCode {
        self.first().code
    }

    pub fn severity(&self) -> Severity {
        self.first().severity
    }

    /// Whether it has this code, and is a report of its own.
    pub(super) fn is(&self, code: EventCode) -> bool {
        self.code() == code && !matches!(self.kind, Kind::Suppressed | Kind::Hearsay)
    }

    pub(super) fn message(&self) -> &str {
        &self.first().message
    }

    pub(super) fn involves(&self, node: &NodeId) -> bool {
        let is_pair = self.code() == EventCode::RepairFinished;
        self.about.as_ref() == Some(node)
            || is_pair && self.reports.iter().any(|report| report.reporter == *node)
    }

    /// The ID of the procedure that caused it.
    pub(super) fn procedure(&self) -> Option<&str> {
        self.reports.iter().find_map(|r| r.procedure.as_deref())
    }

    pub(super) fn order(&self) -> Option<&ReceivedOrder> {
        match &self.details {
            Some(Details::OrderReceived(order)) => Some(order),
            _ => None,
        }
    }

    /// `drain (new disk)` of an order.
    pub(super) fn order_summary(&self) -> Option<&str> {
        Some(&self.order()?.summary)
    }

    pub(super) fn operator(&self) -> Option<&str> {
        self.order()?.operator.as_deref()
    }

    pub(super) fn ring_update(&self) -> Option<&RingUpdate> {
        self.details.as_ref()?.ring_update()
    }

    /// The version at the start of a node.
    pub(super) fn version(&self) -> Option<&str> {
        match &self.details {
            Some(Details::NodeStarted { version }) => Some(version),
            _ => None,
        }
    }
}

/// The sum of the hints that these reports have replayed.
pub(super) fn replayed_hints<'a>(reports: impl Iterator<Item = &'a Event>) -> u64 {
    let hints = reports.map(|report| match Details::of(report) {
        Some(Details::HintsReplayed { hints }) => hints,
        _ => 0,
    });
    hints.fold(0, u64::saturating_add)
}

impl Kind {
    fn of(report: &Event, details: Option<&Details>) -> Self {
        let subject = report.subject.as_ref().map(NodeId::as_str);
        match (report.code, details) {
            _ if report.details.get("not_told").is_some() => Self::Suppressed,
            (EventCode::MemberSuspected, _)
                if subject.is_some() && report.details["by"].as_str() == subject =>
            {
                Self::Hearsay
            }
            (_, Some(Details::LifecycleChanged { lifecycle })) => Self::Lifecycle(*lifecycle),
            (_, Some(Details::OrderReceived(order))) => Self::of_command(&order.command),
            _ => Self::Plain,
        }
    }

    fn of_command(command: &AdminCommand) -> Self {
        use AdminCommand as A;
        match command {
            A::BeginRestart { kind } => Self::RestartBegun(*kind),
            A::EndRestart { kind, .. } => Self::RestartEnded(*kind),
            A::Restart | A::Quiesce | A::Standby | A::Drain => Self::StopOrder,
            A::Start | A::ClearGossip | A::Resume => Self::StartOrder,
            A::ChangeRing => Self::Plan,
            A::ChangeKeys => Self::KeyOrder,
            A::Merge
            | A::Refill
            | A::Repair
            | A::SetBackgroundShare
            | A::ChangeLimit
            | A::PurgeHistory
            | A::ExchangeMembers
            | A::Unknown => Self::Plain,
        }
    }
}

/// The part of an occurrence in the absence of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Leaves,
    /// It misses writes.
    Misses,
    Starts,
    Returns,
    CatchesUp,
    /// It accompanies a start or a return.
    Aside,
}

impl Phase {
    pub fn of(occurrence: &Occurrence) -> Option<Self> {
        use EventCode as C;
        occurrence.about.as_ref()?;
        let is_error = occurrence.severity() == Severity::Error;
        Some(match (occurrence.kind, occurrence.code()) {
            (Kind::Hearsay | Kind::StartOrder, _) | (_, C::MemberJoined | C::SelfRefuted) => {
                Self::Aside
            }
            (_, C::NodeStopping | C::StorageRecovered) if is_error => return None,
            (Kind::Lifecycle(Lifecycle::Serving), _)
            | (_, C::MemberReturned | C::MemberRestarted) => Self::Returns,
            (Kind::StopOrder | Kind::Lifecycle(Lifecycle::Draining | Lifecycle::Standby), _)
            | (_, C::MemberSuspected | C::MemberDead | C::MemberStopped | C::NodeStopping) => {
                Self::Leaves
            }
            (_, C::HintsStored | C::HintsDropped | C::PartitionsDirty) => Self::Misses,
            (_, C::HintsReplayed | C::PartitionsFilled) => Self::CatchesUp,
            (Kind::Lifecycle(_), _)
            | (
                _,
                C::NodeStarted
                | C::StorageRecovered
                | C::WaitingForSeed
                | C::ClusterFounded
                | C::ClusterJoined,
            ) => Self::Starts,
            _ => return None,
        })
    }
}

/// The node that a report is about.
fn subject_of(report: &Event, kind: Kind) -> Option<&NodeId> {
    use EventCode as C;
    match (kind, report.code) {
        (Kind::Meeting, _) => Some(&report.reporter),
        (
            Kind::Suppressed
            | Kind::RestartBegun(_)
            | Kind::RestartEnded(_)
            | Kind::Plan
            | Kind::KeyOrder,
            _,
        )
        | (_, C::QuorumLost | C::QuorumRegained | C::RestartAbandoned) => None,
        (
            _,
            C::MemberJoined
            | C::MemberSuspected
            | C::MemberDead
            | C::MemberReturned
            | C::MemberRestarted
            | C::MemberStopped
            | C::MemberLeft
            | C::HintsStored
            | C::HintsReplayed
            | C::HintsDropped
            | C::PartitionsDirty
            | C::TombstonesBlocked
            | C::RingChangeStarted
            | C::RingChanged
            | C::RingChangeStalled
            | C::RingChangeAborted,
        ) => report.subject.as_ref(),
        _ => report.subject.as_ref().or(Some(&report.reporter)),
    }
}

/// What else tells occurrences of one code and subject apart: the epoch of a ring, the address of a seed.
fn mark_of<'e>(report: &'e Event, details: Option<&Details>) -> (Option<Epoch>, Option<&'e str>) {
    let epoch = details.and_then(Details::ring_update).map(|u| u.epoch);
    let name = match report.code {
        EventCode::SeedUnreachable | EventCode::SeedAnswers => report.details["address"].as_str(),
        // a restart may lose the quorum seconds before a failure does
        EventCode::QuorumLost => report.procedure.as_deref(),
        _ => None,
    };
    (epoch, name)
}

/// When each node started its processes, oldest first.
struct Starts<'a>(BTreeMap<&'a NodeId, Vec<Timestamp>>);

impl Starts<'_> {
    /// `MEMBER_JOINED` is the first contact of two processes, so it is news about the younger one.
    fn is_reporter_new(&self, report: &Event, time: Timestamp) -> bool {
        let latest = |node: &NodeId| {
            let starts = self.0.get(node)?;
            let before = starts.partition_point(|start| start.duration_since(time) <= START_LAG);
            starts[..before].last().copied()
        };
        let own = latest(&report.reporter);
        own.is_some_and(|start| time.duration_since(start) <= SAME_WITHIN)
            && own > report.subject.as_ref().and_then(latest)
    }
}

/// The occurrences, oldest first.
pub(super) fn merge<'a>(
    events: impl IntoIterator<Item = &'a Event>,
    present: &Present,
) -> Vec<Occurrence> {
    let timed = events.into_iter().map(|e| (present.time_of(e), e));
    let mut timed: Vec<_> = timed.filter(|(time, _)| present.includes(*time)).collect();
    timed.sort_by_key(|(time, report)| (*time, &report.reporter, report.seq));
    let mut starts = Starts(BTreeMap::new());
    for (time, report) in &timed {
        if report.code == EventCode::NodeStarted {
            starts.0.entry(&report.reporter).or_default().push(*time);
        }
    }
    let mut all: Vec<Occurrence> = Vec::new();
    let mut latest = HashMap::new();
    for (time, report) in timed {
        let details = Details::of(report);
        let mut kind = Kind::of(report, details.as_ref());
        let is_contact = report.code == EventCode::MemberJoined && kind == Kind::Plain;
        if is_contact && starts.is_reporter_new(report, time) {
            kind = Kind::Meeting;
        }
        let about = subject_of(report, kind);
        let variant = std::mem::discriminant(&kind);
        let key = (
            report.code,
            report.severity,
            variant,
            about,
            mark_of(report, details.as_ref()),
        );
        // a second report of one node means that it happened again
        let repeats = |r: &Event| r.reporter == report.reporter && r.subject == report.subject;
        let same = latest.get(&key).and_then(|at: &usize| all.get_mut(*at));
        let same = same.filter(|o| o.kind == kind && time.duration_since(o.time) <= SAME_WITHIN);
        if let Some(same) = same.filter(|o| !o.reports.iter().any(repeats)) {
            same.reports.push(report.clone());
        } else {
            latest.insert(key, all.len());
            all.push(Occurrence {
                time,
                reports: vec![report.clone()],
                about: about.cloned(),
                kind,
                details,
            });
        }
    }
    all
}
