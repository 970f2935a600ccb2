//! The verdict about the cluster, and the failed checks. Both follow from the findings, so the dashboard and all
//! commands judge the same state alike.

use ringmaster_shared::event::Severity;
use serde::Serialize;
use strum::Display;

use super::{
    code::{Check, Code},
    finding::{Finding, has_code},
};
use crate::cluster::Cluster;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Verdict {
    Healthy,
    /// Healthy, but data or nodes are on their way: a ring change, a rolling restart, hints.
    Settling,
    Degraded,
    /// Every key can be used, but something needs a decision.
    #[strum(to_string = "needs attention")]
    NeedsAttention,
    /// Some keys cannot be read, or cannot be written.
    Unavailable,
}

impl Verdict {
    /// `None` without a ring, or if the connected node does not know the others.
    pub fn of(cluster: &Cluster, findings: &[Finding], now_ms: u64) -> Option<Self> {
        let counts = cluster.partition_counts()?;
        if cluster.isolated_viewer(now_ms).is_some() {
            return None;
        }
        let takes_writes = !has_code(findings, Code::WriteQuorumLost);
        let is_drained = has_code(findings, Code::NodeDrained) && cluster.is_all_drained();
        if counts.unavailable > 0 || counts.total == 0 || !takes_writes || is_drained {
            return Some(Self::Unavailable);
        }
        let about = || findings.iter().filter(|f| !f.code.is_about_this_console());
        Some(match about().map(|f| f.severity).max() {
            Some(Severity::Error) => Self::NeedsAttention,
            Some(Severity::Warning) => Self::Degraded,
            _ if about().any(Finding::is_passing) => Self::Settling,
            _ => Self::Healthy,
        })
    }

    /// Whether nothing needs an operator.
    pub fn is_well(self) -> bool {
        self <= Self::Settling
    }
}

impl Finding {
    /// The check that it fails; `None` for a mere hint.
    pub fn check(&self) -> Option<Check> {
        let is_hint = self.severity == Severity::Info;
        // a dead node outside the ring, and a restart that was cancelled on purpose
        let is_note = is_hint && matches!(self.code, Code::MemberDead | Code::RestartUnfinished);
        if self.code.is_about_this_console() || is_note {
            return None;
        }
        let other = || (!is_hint).then_some(Check::NoOtherProblem);
        self.code.check().or_else(other)
    }

    /// Part of what makes the cluster [`Verdict::Settling`].
    pub fn is_passing(&self) -> bool {
        self.severity == Severity::Info && self.check().is_some()
    }
}
