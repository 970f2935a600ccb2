//! Preview and progress of restarts and merges: plain values that the runner fills and the procedures
//! screen draws.

pub mod lanes;
pub mod record;

use jiff::Timestamp;
pub use ringmaster_shared::api::procedure::{Procedure, ProcedureKind};
use ringmaster_shared::id::NodeId;

use crate::{
    cluster::{Target, split::Sides},
    operations::merge::Plan,
};
use lanes::Lanes;

/// Default timeout of ring changes and of each step of `adopt`, seconds.
pub const WAIT_SECONDS: u64 = 600;

pub const MERGE_TITLE: &str = "Merge";

/// The task of one run of the runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Job {
    Clean(CleanOptions),
    Rolling,
    /// A rolling restart of the nodes whose program file was replaced.
    Upgrade,
    /// Take over the procedure that another console began, and continue it.
    Finish(Procedure),
    /// Take it over, and return every node to service.
    Abort(Procedure),
}

/// What the operator allows a clean restart to do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CleanOptions {
    /// Merge these clusters first.
    pub merge: Option<Sides>,
    /// Leave out these members, which do not answer.
    pub without: Vec<NodeId>,
    /// Replace all processes.
    pub processes: bool,
}

impl Job {
    /// Without options.
    pub const fn begin(kind: ProcedureKind) -> Self {
        match kind {
            ProcedureKind::CleanRestart => Self::Clean(CleanOptions {
                merge: None,
                without: Vec::new(),
                processes: false,
            }),
            ProcedureKind::RollingRestart => Self::Rolling,
        }
    }

    pub fn kind(&self) -> ProcedureKind {
        match self {
            Self::Clean(_) => ProcedureKind::CleanRestart,
            Self::Rolling | Self::Upgrade => ProcedureKind::RollingRestart,
            Self::Finish(taken) | Self::Abort(taken) => taken.kind,
        }
    }
}

/// What a procedure would do; shown for confirmation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preview {
    /// Begins it.
    pub job: Job,
    /// In the order in which they are handled.
    pub nodes: Vec<NodeId>,
    /// One sentence a step.
    pub steps: Vec<String>,
    /// What clients will notice, one sentence each.
    pub effects: Vec<String>,
    /// It fails no request that would succeed without it.
    pub is_safe: bool,
    /// Why it cannot start now; empty if it can.
    pub blocked: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepState {
    Pending,
    Running,
    /// A gate is not met yet; see `Progress::waiting_for`.
    Waiting,
    Done,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepView {
    pub title: String,
    pub state: StepState,
    pub detail: String,
    pub elapsed_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub title: &'static str,
    /// ID of the procedure on the nodes, once it has a lease.
    pub procedure: Option<String>,
    pub nodes: Vec<NodeId>,
    pub started_utc: Timestamp,
    /// `None` while it runs.
    pub ended_utc: Option<Timestamp>,
    pub steps: Vec<StepView>,
    /// The stages of each node; `None` for a merge and for an abort.
    pub lanes: Option<Lanes>,
    /// The gate that is not met, in a sentence.
    pub waiting_for: Option<String>,
    /// How long client writes were refused, in total.
    pub writes_refused_ms: u64,
    pub writes_refused_utc: Option<Timestamp>,
    /// No write is known to have succeeded since.
    pub writes_still_refused: bool,
    /// The nodes that have merged before the restart, and for how long one of them refused requests.
    pub merged: Option<(Vec<NodeId>, u64)>,
    /// The longest that a node could keep a write waiting; `None` if none held requests.
    pub longest_wait_ms: Option<u64>,
    /// The outcome in a sentence; `None` while it runs.
    pub outcome: Option<Result<String, String>>,
    /// It has failed before any node stopped or changed.
    pub was_refused: bool,
    /// Oldest first; the runner drops the oldest beyond a limit.
    pub log: Vec<String>,
    /// Number of dropped lines.
    pub log_dropped: usize,
}

impl Progress {
    /// Before its first step.
    pub fn new(title: &'static str, nodes: Vec<NodeId>, started_utc: Timestamp) -> Self {
        Self {
            title,
            nodes,
            started_utc,
            ..Self::default()
        }
    }

    /// What clients have noticed, as a part of a sentence.
    pub fn effect_on_clients(&self) -> Option<String> {
        let seconds = |ms: u64| format!("{:.2} s", ms as f64 / 1000.0);
        let refused = (self.writes_refused_ms > 0).then(|| {
            let more = if self.writes_still_refused {
                " or longer"
            } else {
                ""
            };
            format!(
                "reads and writes were refused for {}{more}",
                seconds(self.writes_refused_ms)
            )
        });
        let waited = self.longest_wait_ms;
        let waited = waited.map(|ms| format!("requests waited up to {}", seconds(ms)));
        let merged = self.merged.as_ref().map(|(nodes, ms)| {
            format!(
                "{} refused requests for up to {} in the merge",
                crate::format::names(nodes),
                seconds(*ms)
            )
        });
        merged
            .into_iter()
            .chain(waited)
            .chain(refused)
            .reduce(|first, second| format!("{first}, and {second}"))
    }

    pub fn is_running(&self) -> bool {
        self.outcome.is_none()
    }
}

/// A command of the screen to the runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcedureCommand {
    /// With the nodes of the confirmed plan, in its order.
    Start(Job, Vec<Target>),
    /// Merge these nodes into the cluster of the nodes in `into`.
    Merge { plan: Plan, into: Vec<String> },
    /// Stop at the next safe point.
    Cancel,
}
