//! A restart in progress, and the nodes that fail during it.

use ringmaster_shared::{
    api::procedure::ProcedureKind, event::Severity, id::NodeId, member::Lifecycle,
};

use super::{case::Case, code::Code, finding::Finding, fix::Operation, quorum_rules};
use crate::{cluster::restart::LEASE_SECONDS, format};

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let Some(running) = case.cluster.restart_in_effect(case.now_ms) else {
        return found;
    };
    let procedure = &running.procedure;
    let is_clean = procedure.kind == ProcedureKind::CleanRestart;
    let is_waiting = case
        .answering()
        .any(|(_, own)| own.node.lifecycle == Lifecycle::Standby);
    // in any other case, the rule about members that are down names the node
    let is_unnamed = |id| case.cluster.member(id).is_none() || quorum_rules::is_lost(case);
    let lost = procedure.nodes.iter();
    let lost =
        lost.filter(|id| is_clean && is_waiting && !case.restarting.contains(id) && is_unnamed(id));
    found.extend(lost.filter_map(|id| lost_in_clean_restart(case, id)));
    let (severity, effect) = if is_clean {
        let effect = if case.cluster.restart_refuses_requests(case.now_ms) {
            "All nodes stop and start again. Reads and writes are refused until a quorum is back."
        } else {
            "All nodes stop and start again. Reads and writes wait until a quorum is back."
        };
        (Severity::Warning, effect)
    } else {
        let effect =
            "One node restarts after the other, each only while the others keep every quorum.";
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
             restart ends within {LEASE_SECONDS} s, and nodes in standby start."
        ))
        .evidence([format!("step: {}", procedure.title)])
        .evidence([format!("nodes in starting order: {nodes}")]);
    // in a split brain, the restart may be that of another cluster
    let mut answers = case.cluster.all_answers().map(|(_, own)| own);
    let holder = answers.find(|own| {
        own.node
            .procedure
            .as_ref()
            .is_some_and(|held| held.procedure.id == procedure.id)
    });
    let run = |operation| match holder.filter(|own| case.cluster.is_foreign(own)) {
        Some(own) => case.run(Operation::At(own.node.address.clone(), Box::new(operation))),
        None => case.run(operation),
    };
    let finish = run(Operation::FinishRestart);
    let unmet = finish.operation().and_then(|own| own.unmet(case.cluster));
    let finding = if is_own {
        finding.advise("Wait until it is done. Procedures shows its steps, and can cancel it.")
    } else if let Some(unmet) = unmet {
        finding
            .advise(format!("It cannot be taken over, because {}.", unmet.why))
            .advise("Wait until it is done. Or abort it and return every node to service:")
            .step(run(Operation::AbortRestart))
    } else {
        finding
            .advise("Wait until it is done. Or take it over and continue it:")
            .step(finish)
            .advise("or abort it and return every node to service:")
            .step(run(Operation::AbortRestart))
    };
    found.push(finding.since(running.since));
    found
}

/// No gossip runs in standby, so no member list has this node as dead.
fn lost_in_clean_restart(case: &Case, id: &NodeId) -> Option<Finding> {
    let error = case.cluster.silence_of(id)?;
    let title = format!("{id} has stopped answering during the clean restart");
    let finding = Finding::new(Severity::Error, Code::MemberDead, title)
        .explain("The other nodes stay in standby until the console of the restart starts them, or its lease expires.")
        .evidence([format!("{id}: {}", error.message)])
        .steps(case.start_advice("Start it again:", [id]))
        .advise("Or abort the restart, so that the other nodes serve without it:")
        .step(case.run(Operation::AbortRestart));
    Some(finding.caused_by([id]))
}
