//! Problems that no other rule covers: failed jobs and ineffective settings of any node, and what else the connected node reports.

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::{Problem, ProblemCode},
    id::NodeId,
};

use super::{case::Case, code::Code, finding::Finding};
use crate::format;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    for (id, problem) in case.reporting(ProblemCode::JobFailed) {
        let finding = Finding::new(problem.severity, Code::Reported, &problem.message)
            .explain(format!("{id} reports this with code {}.", problem.code))
            .advise(format!(
                "Save `ringmaster logs {id}`, then run `ringmaster restart {id} --yes`."
            ));
        found.push(finding.since(problem.since));
    }
    found.extend(ineffective_settings(case));
    let Some(status) = &case.cluster.status else {
        return found;
    };
    let node = &status.value.node;
    for problem in &status.value.cluster.problems {
        if has_own_rule(problem) {
            continue;
        }
        let title = problem.message.trim_end_matches('.');
        let explanation = format!("{} reports this with code {}.", node.id, problem.code);
        let target = format!("{}/api/v1/status | jq .cluster.problems", node.address);
        let advice = match problem.known_code() {
            Some(_) => format!("If it lasts, read `ringmaster logs {}`.", node.id),
            None => "Look up the code in the API reference of that node's release.".to_owned(),
        };
        let finding = Finding::new(problem.severity, Code::Reported, title)
            .explain(explanation)
            .step(case.curl(&["-s"], &target))
            .advise(advice);
        found.push(Finding {
            stands_for: code_of(problem),
            ..finding.caused_by(&problem.subject).since(problem.since)
        });
    }
    found
}

/// One finding for each warning, with the nodes that report it.
fn ineffective_settings(case: &Case) -> Vec<Finding> {
    let mut nodes: BTreeMap<&String, Vec<&NodeId>> = BTreeMap::new();
    for (id, status) in case.answering() {
        for warning in &status.node.setting_warnings {
            nodes.entry(warning).or_default().push(id);
        }
    }
    let finding = |(warning, ids): (&String, Vec<&NodeId>)| {
        let (what, advice) = warning
            .split_once("; ")
            .unwrap_or((warning, "correct the setting"));
        Finding::info(
            Code::SettingIneffective,
            format!("Check a setting of {}: {what}", format::names(&ids)),
        )
        .explain("The node starts with this setting, but it probably does not do what was meant.")
        .advise(format!("{}.", format::capitalised(advice)))
    };
    nodes.into_iter().map(finding).collect()
}

/// Whether a rule also knows when there is nothing to report. The dashboard's header shows an open node.
fn has_own_rule(problem: &Problem) -> bool {
    use ProblemCode as P;
    matches!(
        problem.known_code(),
        Some(
            P::ConnectionsFull
                | P::HintsOwed
                | P::JobFailed
                | P::MemberDead
                | P::MemberDraining
                | P::MemberRecovering
                | P::MemberStopped
                | P::MemberSuspected
                | P::MemberUnseen
                | P::NodeDraining
                | P::OpenToNetwork
                | P::PathCut
                | P::QuorumLost
                | P::RingChange,
        )
    )
}

/// The code under which another rule may report this problem.
fn code_of(problem: &Problem) -> Option<Code> {
    match problem.known_code() {
        Some(ProblemCode::NodeCandidate) => Some(Code::CandidateWaiting),
        Some(ProblemCode::NodeJoining) => Some(Code::NodeWontJoin),
        Some(ProblemCode::StorageStopped) => Some(Code::StoragePoisoned),
        _ => problem.code.parse().ok(),
    }
}
