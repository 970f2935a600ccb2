//! Problems that no other rule covers: failed jobs and ineffective settings of any node, and what else the connected node reports.

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::{Problem, ProblemCode},
    id::NodeId,
};

use super::{
    case::Case,
    code::Code,
    finding::{Finding, has_code},
};
use crate::format;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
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
        return;
    };
    let node = &status.value.node;
    for problem in &status.value.cluster.problems {
        if is_covered(found, problem) {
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
        found.push(finding.caused_by(&problem.subject).since(problem.since));
    }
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

fn is_covered(found: &[Finding], problem: &Problem) -> bool {
    use ProblemCode as P;
    match problem.known_code() {
        // their rules also know when there is nothing to report; the header shows an open node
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
        ) => true,
        Some(P::NodeCandidate) => has_code(found, Code::CandidateWaiting),
        Some(P::NodeJoining) => has_code(found, Code::NodeWontJoin),
        Some(P::StorageStopped) => has_code(found, Code::StoragePoisoned),
        // a finding about any other problem has the code of that problem
        _ => found.iter().any(|f| <&str>::from(f.code) == problem.code),
    }
}
