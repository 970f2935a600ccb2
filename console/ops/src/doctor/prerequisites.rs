//! Puts first the steps that a remedy needs. A command that would be refused stays visible, but is not proposed.

use ringmaster_shared::{quorum::spare_replicas, settings::TakesEffect};

use super::{
    case::Case,
    finding::Finding,
    fix::{Fix, Operation},
    needs::{Need, Unmet},
};
use crate::format;

/// A prerequisite may have its own. No operation needs what it achieves, so only a longer circle could reach this.
const DEPTH_MAX: usize = 4;

pub(super) fn put_first(case: &Case, finding: &mut Finding) {
    let proposed = finding.proposed().count();
    let last_resort = finding.fix.split_off(proposed);
    let steps = std::mem::take(&mut finding.fix);
    finding.fix = with_prerequisites(case, steps.clone(), DEPTH_MAX);
    if finding.fix != steps {
        finding.brief.clear();
    }
    finding.fix.extend(last_resort);
}

fn with_prerequisites(case: &Case, steps: Vec<Fix>, depth: usize) -> Vec<Fix> {
    let (mut first, mut all) = (Vec::new(), Vec::<Fix>::new());
    for step in steps {
        let unmet = step.operation().and_then(|own| own.unmet(case.cluster));
        let (Some(unmet), Fix::Run(operation, via)) = (unmet, step.clone()) else {
            all.push(step);
            continue;
        };
        if unmet.need == Need::Redundancy
            && depth > 0
            && let Some(instead) = without_rolling_restart(case, &operation)
        {
            all.pop_if(|step| matches!(step, Fix::Advice(_)));
            all.extend(with_prerequisites(case, instead, depth - 1));
            continue;
        }
        if first.is_empty() && all.iter().all(|step| step.operation().is_none()) && depth > 0 {
            first.push(Fix::Advice(format!(
                "Another step comes first: {}.",
                unmet.why
            )));
            first.extend(with_prerequisites(case, steps_for(case, &unmet), depth - 1));
            // the node's own restart may need a quorum that only this operation restores
            if unmet.need == Need::SameAddress && first.iter().all(|step| step.command().is_none())
            {
                first.push(Fix::Advice(format!(
                    "To do without that restart, put the old port back into the config file of {} for now.",
                    format::names(&unmet.nodes)
                )));
            }
            all.push(Fix::Afterwards(operation, via));
        } else {
            all.push(Fix::NotYet(unmet.why, operation, via));
        }
    }
    first.extend(all);
    first
}

/// The steps for a ring in which no node may stop. `None` if its keys have a replica to spare.
fn without_rolling_restart(case: &Case, rolling: &Operation) -> Option<Vec<Fix>> {
    let (advice, operations) = if case.cluster.few_copies().is_some() {
        (
            "The ring is too small for a rolling restart. Restart one node at a time; requests fail while it is away:",
            rolling.node_by_node(case.cluster),
        )
    } else if spare_replicas(case.cluster.topology.as_ref()?.replication_factor.into()) == 0 {
        (
            "Keys have too few replicas for a rolling restart. Restart all nodes at once; requests wait or fail until they serve:",
            vec![Operation::CleanRestart],
        )
    } else {
        return None;
    };
    let commands = operations.into_iter().map(|operation| case.run(operation));
    Some([Fix::advice(advice)].into_iter().chain(commands).collect())
}

fn steps_for(case: &Case, unmet: &Unmet) -> Vec<Fix> {
    let has_new_data_dir = |id| {
        let file = case
            .answer_of(id)
            .and_then(|own| own.node.config_file.as_ref());
        file.is_some_and(|file| file.error.is_none() && file.has_change(TakesEffect::WithData))
    };
    match (unmet.remedy(case.cluster), unmet.need) {
        (Some(operation), _) => vec![case.run(operation)],
        (None, Need::Quorum) if unmet.nodes.is_empty() => other_quorums(case),
        (None, Need::Answers | Need::Quorum | Need::KeepsQuorum) => {
            case.start_advice("", &unmet.nodes)
        }
        (None, Need::NextStart) if unmet.nodes.iter().any(has_new_data_dir) => {
            vec![Fix::advice(
                "Move its data to the new data_dir, or set data_dir back.",
            )]
        }
        (None, Need::NextStart) => vec![Fix::advice(
            "Correct its binary or its settings, and test them with `ringd --check`.",
        )],
        (None, _) => Vec::new(),
    }
}

/// For a merge that has no cluster to keep. The doctor does not know the members of the other clusters.
fn other_quorums(case: &Case) -> Vec<Fix> {
    let mut steps = Vec::new();
    for side in case.cluster.sides(case.now_ms) {
        let is_foreign = side
            .nodes
            .iter()
            .all(|(_, own)| case.cluster.is_foreign(own));
        if is_foreign && !side.has_quorum() {
            let id = side.cluster_id;
            steps.push(Fix::Advice(format!(
                "Cluster {id} has no quorum either. If a member of it is down, bring it back first:"
            )));
            let endpoints = side.nodes.iter().map(|(at, _)| (*at).clone());
            steps.push(case.run(Operation::Diagnose(endpoints.collect())));
        }
    }
    steps
}
