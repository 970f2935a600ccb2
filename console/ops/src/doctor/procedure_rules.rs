//! A restart in progress: the common cause of many findings about its nodes.

use ringmaster_shared::{api::procedure::ProcedureKind, event::Severity};

use super::{case::Case, code::Code, finding::Finding, fix::Operation};
use crate::{cluster::restart::LEASE_SECONDS, format};

/// Findings about nodes that are down or have just started.
const CAUSED_BY_RESTART: [Code; 15] = [
    Code::ConsoleFallback,
    Code::ConsoleSeesOne,
    Code::EpochsDiffer,
    Code::InconsistentViews,
    Code::MemberDead,
    Code::MemberReturning,
    Code::MemberStopped,
    Code::MemberSuspected,
    Code::NodeStandby,
    Code::NodeUnreachable,
    Code::NodeWontJoin,
    Code::Reported,
    Code::SettingsDiffer,
    Code::SplitBrain,
    Code::ViewsConverging,
];

/// Runs last, because it removes the findings that the restart causes.
pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let Some(running) = case.cluster.restart_in_effect(case.now_ms) else {
        return;
    };
    let procedure = &running.procedure;
    let is_clean = procedure.kind == ProcedureKind::CleanRestart;
    found.retain(|finding| match finding.code {
        Code::ConsoleDisconnected | Code::QuorumLost => !is_clean,
        // requests to a process that is being replaced fail, too
        Code::PathCut => !case.cuts.is_empty(),
        code => !CAUSED_BY_RESTART.contains(&code),
    });
    let (severity, effect) = if is_clean {
        let effect = "All nodes stop and start again. Reads and writes are refused until a quorum \
                      is back.";
        (Severity::Warning, effect)
    } else {
        let effect = "One node restarts after the other; the others serve.";
        (Severity::Info, effect)
    };
    let (kind, nodes) = (procedure.kind.title(), format::names(&procedure.nodes));
    let is_own = case.cluster.own_procedure.as_ref() == Some(&procedure.id);
    let operator = if is_own {
        "this console"
    } else {
        &procedure.operator
    };
    let title = format!("{kind} by {operator} is under way");
    let finding = Finding::new(severity, Code::RestartUnderWay, title)
        .explain(format!(
            "{effect} Its console renews a lease on every node. If that console is gone, the \
             restart ends by itself within {LEASE_SECONDS} s, and every node serves."
        ))
        .evidence([format!("step: {}", procedure.title)])
        .evidence([format!("nodes in starting order: {nodes}")]);
    let finding = if is_own {
        finding.advise("Wait until it is done. Procedures shows its steps, and can cancel it.")
    } else {
        finding
            .advise("Wait until it is done. Or take it over and continue it:")
            .step(case.run(Operation::FinishRestart))
            .advise("or abort it and have every node serve again:")
            .step(case.run(Operation::AbortRestart))
    };
    found.push(finding.since(running.since));
}
