//! The findings of the doctor by named check. Pure.
//!
//! All checks pass exactly if the verdict is healthy, and the operator has no step left of an upgrade or of the
//! change to TLS.

use ringmaster_shared::{
    api::health::ClusterStatus, id::NodeId, member::Lifecycle, quorum::PartitionCounts,
};
use serde::Serialize;
use strum::IntoEnumIterator;

use crate::{
    cluster::Cluster,
    doctor::{Finding, code::Check, fix::Fix},
    format,
};

/// Evidence quoted for one finding.
const EVIDENCE_MAX: usize = 3;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    pub check: Check,
    pub ok: bool,
    /// What was seen.
    pub message: String,
}

/// Whether each check passes. Cheap enough for a screen.
pub fn outcomes(cluster: &Cluster, findings: &[Finding]) -> Vec<(Check, bool)> {
    let counts = cluster.partition_counts().unwrap_or_default();
    let passes = |check| {
        !findings.iter().any(|f| fails(f, check)) && symptom(check, cluster, counts).is_none()
    };
    Check::iter().map(|check| (check, passes(check))).collect()
}

fn fails(finding: &Finding, check: Check) -> bool {
    finding.code.reminder().or(finding.check()) == Some(check)
}

pub fn result(check: Check, cluster: &Cluster, findings: &[Finding]) -> CheckResult {
    let counts = cluster.partition_counts().unwrap_or_default();
    let mut failures: Vec<String> = findings
        .iter()
        .filter(|f| fails(f, check))
        .map(describe)
        .collect();
    // another finding may explain what fails this check, too
    if failures.is_empty() {
        failures.extend(symptom(check, cluster, counts));
    }
    CheckResult {
        check,
        ok: failures.is_empty(),
        message: if failures.is_empty() {
            success_message(check, cluster)
        } else {
            failures.join("; ")
        },
    }
}

/// What fails the check, whatever the reason.
fn symptom(check: Check, cluster: &Cluster, counts: PartitionCounts) -> Option<String> {
    let partitions =
        |n: u16, what| (n > 0).then(|| format!("{n} of {} partitions have {what}", counts.total));
    let without = |is_fine: &dyn Fn(&NodeId) -> bool, what| {
        let names: Vec<&NodeId> = cluster.ring_members().filter(|id| !is_fine(id)).collect();
        (!names.is_empty()).then(|| format!("{} {what}", format::names(&names)))
    };
    let beyond = cluster.beyond_tunnel();
    let answers = |id: &NodeId| {
        let has_failed = cluster.error_of(id).is_some();
        let state = cluster.state_of(id);
        (!has_failed || beyond.contains(&id))
            && state.is_none_or(|(status, _)| status.is_reachable())
    };
    let serves = |id: &NodeId| {
        cluster.state_of(id).is_some_and(|(status, lifecycle)| {
            status.is_reachable() && lifecycle == Lifecycle::Serving
        })
    };
    match check {
        Check::Quorum => partitions(counts.unavailable, "no quorum"),
        Check::AllReplicas => {
            let lagging = cluster.lagging();
            partitions(counts.total - counts.all_replicas, "a missing replica")
                .or_else(|| without(&|id| !lagging.contains(id), "may lack recent writes"))
        }
        Check::MembersAnswer => without(&answers, "cannot be reached"),
        Check::MembersServe => without(&serves, "cannot serve"),
        Check::NoHintsOwed => {
            let answers = cluster.last_statuses();
            let hints = answers.flat_map(|s| s.storage.hints_owed.values());
            let hints: u64 = hints.sum();
            (hints > 0).then(|| format!("{} pending", format::plural(hints as usize, "hint")))
        }
        _ => None,
    }
}

/// The finding in one line.
pub fn describe(finding: &Finding) -> String {
    let evidence = finding.evidence.iter().take(EVIDENCE_MAX);
    let evidence: Vec<&str> = evidence.map(String::as_str).collect();
    let mut text = finding.title.clone();
    if !evidence.is_empty() {
        text = format!("{text} ({})", evidence.join("; "));
    }
    let own = finding.proposed().find(|fix| fix.operation().is_some());
    if let Some(command) = own.and_then(Fix::command) {
        text = format!("{text}: `{command}`");
    }
    text
}

pub fn has_access_control(cluster: &Cluster) -> bool {
    let mut access = cluster.last_statuses().filter_map(|s| s.access.as_ref());
    access.any(|access| access.enforced)
}

fn success_message(check: Check, cluster: &Cluster) -> String {
    let members = cluster.ring_members().count();
    let beyond = cluster.beyond_tunnel();
    let own = cluster.status.as_ref().map(|known| &known.value.cluster);
    let of = |read: fn(&ClusterStatus) -> String| own.map(read).unwrap_or_default();
    match check {
        Check::MembersAnswer if !beyond.is_empty() => format!(
            "all {members} members are alive, but this console uses a forwarded port and has not examined {}",
            format::names(&beyond)
        ),
        Check::MembersAnswer if members == 1 => "the only member answers".to_owned(),
        Check::MembersAnswer => format!("all {members} members answer"),
        Check::MembersServe => format::plural_of(members, "member serves", "members serve"),
        Check::OneCluster => format!(
            "one cluster everywhere: {}",
            of(|own| own.cluster_id.clone())
        ),
        Check::ViewsAgree => format!(
            "one membership digest everywhere: {}",
            of(|own| own.membership_digest.clone())
        ),
        Check::EpochsAgree => format!(
            "one ring epoch everywhere: {}",
            of(|own| format!("{} ({})", own.ring_epoch, own.ring_digest))
        ),
        Check::NoRingChange => "no ring change is under way".to_owned(),
        Check::Quorum => match cluster.cut_off() {
            cut_off if !cut_off.is_empty() => format!(
                "every partition has a quorum, but not through {}",
                format::names(&cut_off.keys().collect::<Vec<_>>())
            ),
            _ => "every partition has a quorum".to_owned(),
        },
        Check::AllReplicas => "every partition has all replicas".to_owned(),
        Check::NoHintsOwed => "no hints are pending".to_owned(),
        Check::DisksWritable if cluster.statuses().count() < members => {
            "every node that answers takes writes".to_owned()
        }
        Check::DisksWritable => "every node takes writes".to_owned(),
        Check::PathsOpen if cluster.available().len() < members => {
            "no path between running members is cut".to_owned()
        }
        Check::PathsOpen => "all members reach each other".to_owned(),
        Check::NodesKeepUp => "no node is slow or overloaded".to_owned(),
        Check::AccessEnforced if has_access_control(cluster) => {
            "every node requires TLS and tokens".to_owned()
        }
        Check::AccessEnforced => "TLS and tokens are not set up".to_owned(),
        Check::SettingsAgree => {
            let statuses = cluster.last_statuses();
            match statuses.filter(|s| !s.node.uniform.is_empty()).count() {
                0 | 1 => "fewer than two nodes report settings to compare".to_owned(),
                n => format!("{n} nodes agree on tokens, CAs, gossip keys and shared settings"),
            }
        }
        Check::NoRestart => "no restart or upgrade is unfinished".to_owned(),
        Check::NoOtherProblem => "nothing else is wrong".to_owned(),
    }
}
