//! Diagnosis: turns what the console knows into findings that an operator can act on.
//!
//! Pure: the same state gives the same findings. The rules cover the four problems of the
//! operations guide (split brain, a node that does not join, inconsistent views, a disconnected
//! console) and what the cluster's metrics and events report.

mod access_rules;
mod backlog_rules;
mod case;
pub mod check;
mod cluster_rules;
pub mod code;
mod commands;
mod config_file_rules;
mod containers;
pub mod culprits;
mod finding;
pub mod fix;
mod gossip_rules;
mod link_rules;
pub mod needs;
mod node_rules;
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

fn apply_rules(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    link_rules::check(case, &mut found);
    return_rules::check(case, &mut found);
    path_rules::check(case, &mut found);
    cluster_rules::check(case, &mut found);
    quorum_rules::check(case, &mut found);
    node_rules::check(case, &mut found);
    storage_rules::check(case, &mut found);
    backlog_rules::check(case, &mut found);
    request_rules::check(case, &mut found);
    redis_rules::check(case, &mut found);
    ring_rules::check(case, &mut found);
    trouble_rules::check(case, &mut found);
    gossip_rules::check(case, &mut found);
    access_rules::check(case, &mut found);
    uniform_rules::check(case, &mut found);
    config_file_rules::check(case, &mut found);
    usage_rules::check(case, &mut found);
    problem_rules::check(case, &mut found);
    procedure_rules::check(case, &mut found);
    // the sort is stable: within one severity, rules run in order of urgency, and a notice comes last
    found.sort_by_key(|f| {
        (
            std::cmp::Reverse(f.severity),
            f.code == Code::RestartUnfinished,
        )
    });
    found
}

/// The findings about the cluster itself, as of its member list, without those about a connection. Their steps lack the
/// prerequisites, which depend on these findings.
pub(crate) fn findings(cluster: &Cluster) -> Vec<Finding> {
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
