//! Diagnosis: turns what the console knows into findings that an operator can act on.
//!
//! Pure: the same state gives the same findings. The rules cover the four problems of the
//! operations guide (split brain, a node that does not join, inconsistent views, a disconnected
//! console) and what the cluster's metrics and events report.

mod access_rules;
mod backlog_rules;
mod case;
mod causes;
mod change_set_rules;
pub mod check;
mod clock_rules;
mod cluster_rules;
pub mod code;
mod commands;
mod config_file_rules;
mod containers;
pub mod culprits;
mod finding;
pub mod fix;
mod gossip_rules;
pub mod impact;
mod link_rules;
mod loss_rules;
pub mod needs;
mod node_rules;
pub mod order;
mod path_rules;
mod prerequisites;
mod problem_rules;
mod procedure_rules;
mod quorum_rules;
pub mod redis_refusals;
mod redis_rules;
pub mod reports;
mod request_rules;
mod return_rules;
mod ring_rules;
mod storage_rules;
pub mod text;
pub mod timeline;
mod trouble_rules;
mod uniform_rules;
mod usage_rules;
pub mod verdict;
mod way_out;

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use ringmaster_shared::id::NodeId;

pub use self::finding::Finding;
use self::{case::Case, code::Code};
use crate::cluster::{Cluster, LinkView};

/// The shell command that starts a member again; `None` if it is known to run.
pub fn start_command(
    cluster: &Cluster,
    link: &LinkView,
    now_ms: u64,
    utc: Timestamp,
    id: &NodeId,
) -> Option<String> {
    let case = Case::new(cluster, link, now_ms, utc);
    match case.advice_if_running(id) {
        Some(_) => None,
        None => case.start_command(id).command(),
    }
}

/// All findings, the most urgent first.
pub fn diagnose(cluster: &Cluster, link: &LinkView, now_ms: u64, utc: Timestamp) -> Vec<Finding> {
    let case = Case::new(cluster, link, now_ms, utc);
    let mut found = apply_rules(&case);
    for finding in &mut found {
        prerequisites::put_first(&case, finding);
    }
    found
}

/// In the order of urgency. A rule sees only the cluster, and no finding of another.
const RULES: [fn(&Case) -> Vec<Finding>; 22] = [
    link_rules::check,
    return_rules::check,
    path_rules::check,
    cluster_rules::check,
    quorum_rules::check,
    node_rules::check,
    clock_rules::check,
    storage_rules::check,
    loss_rules::check,
    backlog_rules::check,
    request_rules::check,
    redis_rules::check,
    ring_rules::check,
    trouble_rules::check,
    gossip_rules::check,
    access_rules::check,
    uniform_rules::check,
    config_file_rules::check,
    usage_rules::check,
    change_set_rules::check,
    problem_rules::check,
    procedure_rules::check,
];

fn apply_rules(case: &Case) -> Vec<Finding> {
    let all: Vec<Finding> = RULES.iter().flat_map(|rule| rule(case)).collect();
    let mut found = causes::explain(case, &all);
    // the sort is stable: within one severity, rules run in order of urgency, and a notice comes last
    found.sort_by_key(|f| {
        (
            std::cmp::Reverse(f.severity),
            matches!(f.code, Code::ReleaseUnsupported | Code::RestartUnfinished),
        )
    });
    found
}

/// The findings about the cluster itself, as of its member list, without those about a connection. Their steps lack the
/// prerequisites, which depend on these findings.
pub fn findings(cluster: &Cluster) -> Vec<Finding> {
    let Some(viewer) = &cluster.status else {
        return Vec::new();
    };
    let addresses: Vec<String> = cluster.targets().into_iter().map(|t| t.address).collect();
    let link = LinkView::without_feed(viewer.value.node.address.clone(), &addresses);
    apply_rules(&Case::new(
        cluster,
        &link,
        cluster.picture_ms(),
        viewer.stamped,
    ))
}
