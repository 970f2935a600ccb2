//! Partitions that cannot be read or written because replicas are missing or take no writes.

use ringmaster_shared::{event::Severity, id::NodeId, member::MemberStatus, topology::Topology};

use super::{Case, Finding, code::Code, storage_rules::blocked_recoveries};
use crate::format;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    quorum(case, found);
    write_quorum(case, found);
}

/// For the rare case, after the commands for the usual one.
const NEVER_BACK: &str =
    "Only if their disks are lost for good, see Most nodes lost in the runbook.";

/// Partitions without a quorum of replicas that answer.
fn quorum(case: &Case, found: &mut Vec<Finding>) {
    let Some(counts) = case.cluster.partition_counts() else {
        return;
    };
    let missing = missing_replicas(case);
    // a node that sees only itself cannot judge the quorum
    if counts.unavailable == 0 || counts.total == 0 || case.isolated_viewer().is_some() {
        return;
    }
    // they run: opening the path is all there is to do
    let is_cut = |id: &NodeId| case.cuts.iter().any(|cut| cut.to == *id);
    if missing.iter().all(is_cut) {
        return;
    }
    let mut fix = case.start_advice("", &missing);
    let is_dead = |id: &NodeId| {
        case.member(id)
            .is_none_or(|m| m.status == MemberStatus::Dead)
    };
    if missing.iter().all(is_dead) {
        fix.push(NEVER_BACK.to_owned());
    }
    let mut answering = case.answering();
    let is_silent = |id: &NodeId| case.hung_process(id).is_some();
    if let (Some((only, _)), None) = (answering.next(), answering.next())
        && missing.iter().all(is_silent)
    {
        fix.insert(
            0,
            format!("If the others run, only {only} is cut off: check its network."),
        );
    }
    // the latest of them made the difference
    let since = missing
        .iter()
        .filter_map(|id| case.member(id))
        .map(|m| m.status_since);
    let since = since.max();
    let missing: Vec<&NodeId> = missing.iter().collect();
    found.push(Finding {
        code: Code::QuorumLost,
        severity: Severity::Error,
        title: format!(
            "No quorum for {} of {} partitions",
            format::count(counts.unavailable.into()),
            format::count(counts.total.into())
        ),
        explanation: format!(
            "Reads and writes of keys in {} are refused (503 QUORUM_NOT_MET) until enough replicas \
             answer again.{}{}",
            if counts.quorum == 0 {
                "any partition"
            } else {
                "these partitions"
            },
            if counts.quorum == 0 {
                ""
            } else {
                " The other partitions work."
            },
            if blocked_recoveries(case).is_empty() {
                " No acknowledged write is lost."
            } else {
                ""
            },
        ),
        evidence: missing.iter().map(|id| how_missing(case, id)).collect(),
        fix,
        since,
    });
}

/// `node-3 is dead, for 14 s: no answer to node-1`
fn how_missing(case: &Case, id: &NodeId) -> String {
    let Some(member) = case.member(id) else {
        return format!("{id} is unknown to the others");
    };
    let state = match member.status {
        MemberStatus::Alive => member.lifecycle.as_str(),
        other => other.as_str(),
    };
    let ago = format::age(format::between(member.status_since, case.utc));
    let why = member.reason.as_ref();
    let why = why.map_or(String::new(), |why| format!(": {why}"));
    format!("{id} is {state}, for {ago}{why}")
}

fn missing_replicas(case: &Case) -> Vec<NodeId> {
    let available = case.cluster.available();
    let topology = case.cluster.topology.as_ref();
    topology
        .into_iter()
        .flat_map(Topology::settled_members)
        .filter(|m| !available.contains(&m.id))
        .map(|m| m.id.clone())
        .collect()
}

/// Partitions with a quorum of replicas that answer, but not of replicas that take writes.
fn write_quorum(case: &Case, found: &mut Vec<Finding>) {
    let available = case.cluster.available();
    let partitions = case.cluster.read_only_partitions();
    if partitions == 0 || case.isolated_viewer().is_some() {
        return;
    }
    let missing = missing_replicas(case);
    let full = available.iter().filter(|id| case.cluster.is_read_only(id));
    let full: Vec<&NodeId> = full.collect();
    let mut evidence = vec![format!("read-only: {}", format::names(&full))];
    evidence.extend(missing.iter().map(|id| how_missing(case, id)));
    let mut fix = vec![format!(
        "Free space on the disks of {}.",
        format::names(&full)
    )];
    fix.extend(case.start_advice("Or start the missing replicas:", &missing));
    found.push(Finding {
        code: Code::WriteQuorumLost,
        severity: Severity::Error,
        title: format!(
            "{} no writes",
            format::plural_of(partitions.into(), "partition takes", "partitions take")
        ),
        explanation: "A write needs a quorum of replicas that accept it, and a node with a full disk accepts none. \
                      Writes are refused (503 READ_ONLY). So are reads of keys whose latest write a remaining \
                      replica missed; other reads go on."
            .to_owned(),
        evidence,
        fix,
        since: None,
    });
}
