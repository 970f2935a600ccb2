//! Paths between running members that are cut: the cause of many other findings, and no reason to restart.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{event::Severity, id::NodeId};

use super::{Case, Finding, code::Code};
use crate::{cluster::CutPath, format};

/// Paths named in one finding.
const NAMED_MAX: usize = 6;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let Some(since) = case.cuts.iter().map(|cut| cut.since).min() else {
        return;
    };
    let without_quorum: Vec<&NodeId> = case
        .answering()
        .filter(|(id, node)| {
            let status = node.status.as_ref().map(|s| &s.value.replication);
            case.is_in_cut(id) && status.is_some_and(|r| !r.quorum_available)
        })
        .map(|(id, _)| id)
        .collect();
    let effect = if without_quorum.is_empty() {
        "Every key can still be read and written.".to_owned()
    } else {
        let who = format::names(&without_quorum);
        format!("Reads and writes through {who} are refused for lack of a quorum.")
    };
    let mut fix = vec![
        "Allow these connections in the firewalls, security groups and routes between the machines:"
            .to_owned(),
    ];
    fix.extend(case.cuts.iter().take(NAMED_MAX).map(|cut| {
        format!(
            "from the machine of {} to {}, {}",
            cut.from,
            cut.address,
            cut.protocols()
        )
    }));
    if let Some(first) = case.cuts.first() {
        fix.push(format!("Test it on the machine of {}:", first.from));
        fix.push(format!("$ curl http://{}/healthz", first.address));
    }
    found.push(Finding {
        code: Code::PathCut,
        severity: if without_quorum.is_empty() {
            Severity::Warning
        } else {
            Severity::Error
        },
        title: title(&case.cuts),
        explanation: format!(
            "They run, but the network between them drops their packets. {effect} They reunite by \
             themselves within seconds after the path is open; a restart would not help."
        ),
        evidence: case
            .cuts
            .iter()
            .take(NAMED_MAX)
            .map(|cut| {
                let lasts = format::age(format::between(cut.since, case.utc));
                format!("{}, for {lasts}: {}", cut.sentence(), cut.error)
            })
            .collect(),
        fix,
        since: Some(since),
    });
}

/// Names the node that is cut off from several, if there is one.
fn title(cuts: &[CutPath]) -> String {
    let pairs: BTreeSet<(&NodeId, &NodeId)> = cuts
        .iter()
        .map(|cut| ((&cut.from).min(&cut.to), (&cut.from).max(&cut.to)))
        .collect();
    if let [(one, other)] = Vec::from_iter(&pairs)[..] {
        return if cuts.len() > 1 {
            format!("{one} and {other} do not reach each other")
        } else {
            format!("{} does not reach {}", cuts[0].from, cuts[0].to)
        };
    }
    let mut partners: BTreeMap<&NodeId, Vec<&NodeId>> = BTreeMap::new();
    for (one, other) in &pairs {
        partners.entry(one).or_default().push(other);
        partners.entry(other).or_default().push(one);
    }
    let common = partners
        .iter()
        .find(|(_, others)| others.len() == pairs.len());
    match common {
        Some((id, others)) => format!("{id} is cut off from {}", format::names(others)),
        None => format!(
            "{} of nodes do not reach each other",
            format::plural(pairs.len(), "pair")
        ),
    }
}
