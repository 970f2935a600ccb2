//! A restart in progress: the common cause of many findings about its nodes.

use ringmaster_shared::{api::procedure::ProcedureKind, event::Severity, id::NodeId};

use super::{Case, Finding, code::Code};
use crate::{cluster::restart::LEASE_SECONDS, format};

/// Findings about nodes that are down or have just started.
const CAUSED_BY_RESTART: [Code; 13] = [
    Code::ConsoleSeesOne,
    Code::EpochsDiffer,
    Code::InconsistentViews,
    Code::MemberDead,
    Code::MemberStopped,
    Code::MemberSuspected,
    Code::NodeStandby,
    Code::NodeUnreachable,
    Code::NodeWontJoin,
    Code::QuorumLost,
    Code::Reported,
    Code::SplitBrain,
    Code::ViewsConverging,
];

/// Runs last, because it removes the findings that the restart causes.
pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let Some(running) = case.cluster.procedure_under_way(case.now_ms) else {
        return;
    };
    let procedure = &running.procedure;
    let is_clean = procedure.kind == ProcedureKind::CleanRestart;
    found.retain(|f| {
        !CAUSED_BY_RESTART.contains(&f.code) || (f.code == Code::QuorumLost && !is_clean)
    });
    let nodes: Vec<&NodeId> = procedure.nodes.iter().collect();
    let nodes = format!("nodes in starting order: {}", format::names(&nodes));
    let step = format!("step: {}", procedure.title);
    found.push(Finding {
        code: Code::RestartUnderWay,
        severity: if is_clean {
            Severity::Warning
        } else {
            Severity::Info
        },
        title: format!(
            "{} by {} is under way",
            procedure.kind.title(),
            procedure.operator
        ),
        explanation: format!(
            "{} Its console renews a lease on every node. If that console is gone, the restart ends by \
             itself within {LEASE_SECONDS} s, and every node serves.",
            if is_clean {
                "All nodes stop and start again. Reads and writes are refused until a quorum is back."
            } else {
                "One node restarts after the other; the others serve."
            }
        ),
        evidence: vec![step, nodes],
        fix: vec![
            "Wait until it is done. Or take it over and continue it:".to_owned(),
            "$ ringmaster restart --finish".to_owned(),
            "or abort it and have every node serve again:".to_owned(),
            "$ ringmaster restart --abort".to_owned(),
        ],
        since: Some(running.since),
    });
}
