//! What clients notice of the findings.

use std::collections::BTreeMap;

use ringmaster_shared::{
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    code::{Check, Code},
    finding::Finding,
    verdict::Verdict,
};
use crate::{cluster::Cluster, format};

/// One sentence. For an outage it also names the members that cause it.
pub fn impact(cluster: &Cluster, findings: &[Finding], now_ms: u64) -> String {
    let is_clean_restart =
        |f: &Finding| f.code == Code::RestartUnderWay && f.severity > Severity::Info;
    if findings.iter().any(is_clean_restart) {
        let effect = if cluster.restart_refuses_requests(now_ms) {
            "are refused"
        } else {
            "wait"
        };
        return format!("Requests {effect} until the clean restart has a quorum again.");
    }
    match Verdict::of(cluster, findings, now_ms) {
        None => "No node that answers knows a cluster that serves.".to_owned(),
        Some(Verdict::Unavailable) => format!("{}{}.", outage(cluster), unwell_members(cluster)),
        Some(_) => {
            let cut_off: Vec<NodeId> = cluster.cut_off().into_keys().collect();
            // an alert may show only this line
            let rest = if problems(findings).next().is_some() {
                ", but the cluster needs attention"
            } else {
                ""
            };
            caveat(cluster, findings, &cut_off)
                .unwrap_or_else(|| format!("Every key can be read and written{rest}."))
        }
    }
}

fn outage(cluster: &Cluster) -> String {
    let counts = cluster.partition_counts().unwrap_or_default();
    let (lost, how) = match (counts.unavailable, cluster.read_only_partitions()) {
        (0, 0) => return "No node answers clients".to_owned(),
        (0, read_only) => (read_only, "written"),
        (unavailable, _) => (unavailable, "read or written"),
    };
    if lost == counts.total {
        return format!("No key can be {how}");
    }
    let share = format::share(lost.into(), counts.total.into());
    format!("{share} of keys cannot be {how}")
}

/// `: node-1 is dead, node-3 is recovering`; empty if only paths fail.
fn unwell_members(cluster: &Cluster) -> String {
    let state = |id| match cluster.state_of(id)? {
        (MemberStatus::Alive, Lifecycle::Serving) if cluster.is_stuck(id) => Some("stuck"),
        (MemberStatus::Alive, Lifecycle::Serving) => {
            cluster.is_read_only(id).then_some("read-only")
        }
        (MemberStatus::Alive, Lifecycle::Standby) => Some("in standby"),
        (MemberStatus::Alive, Lifecycle::Draining) => Some("drained"),
        (MemberStatus::Alive, lifecycle) => Some(lifecycle.as_str()),
        _ if cluster.own_status(id).is_some() => Some("cut off"),
        (MemberStatus::Dead, _) => Some("marked dead"),
        (status, _) => Some(status.as_str()),
    };
    let mut groups: BTreeMap<&str, Vec<&NodeId>> = BTreeMap::new();
    for id in cluster.ring_members() {
        if let Some(state) = state(id) {
            groups.entry(state).or_default().push(id);
        }
    }
    let each = groups.iter().enumerate().map(|(n, (state, ids))| {
        let (before, are) = (
            if n == 0 { ':' } else { ',' },
            if ids.len() == 1 { "is" } else { "are" },
        );
        format!("{before} {} {are} {state}", format::names(ids))
    });
    each.collect::<Vec<_>>().concat()
}

fn problems(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
    findings.iter().filter(|f| f.severity > Severity::Info)
}

/// Those of the nodes in [`Cluster::cut_off`] that refuse requests. Without a finding, a status is only late.
pub fn refusing<'a>(findings: &[Finding], cut_off: &'a [NodeId]) -> &'a [NodeId] {
    let explains = |f: &Finding| {
        matches!(
            f.check(),
            Some(Check::PathsOpen | Check::NodesKeepUp | Check::ViewsAgree)
        )
    };
    if problems(findings).any(explains) {
        cut_off
    } else {
        &[]
    }
}

/// Why clients may fail although their keys have a quorum. No report says that all keys work while there is one.
pub fn caveat(cluster: &Cluster, findings: &[Finding], cut_off: &[NodeId]) -> Option<String> {
    let of_finding = |finding: &Finding| match finding.code {
        Code::SplitBrain => Some("Each side has its own values."),
        Code::ConnectionsFull => Some("A node without free connections refuses new clients."),
        Code::DataIncomplete | Code::DataSetAside => Some("Keys may be missing."),
        Code::NodeDrained if cluster.is_all_drained() => Some("No node answers clients."),
        Code::LargeMessagesLost
        | Code::NodeUnstable
        | Code::Overloaded
        | Code::RequestsRefused
        | Code::StoragePoisoned => Some("Some requests may fail."),
        _ => None,
    };
    match refusing(findings, cut_off) {
        [] => problems(findings).find_map(of_finding).map(str::to_owned),
        nodes => Some(format!("Requests through {} fail.", format::names(nodes))),
    }
}
