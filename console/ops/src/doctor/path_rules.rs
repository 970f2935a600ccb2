//! Paths between running members that are cut: the cause of many other findings, and no reason to restart.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{event::Severity, id::NodeId};

use super::{
    case::{Case, names_of},
    code::Code,
    finding::Finding,
    fix::Fix,
};
use crate::{cluster::CutPath, format};

/// Paths named in one finding.
const NAMED_MAX: usize = 6;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let Some(first) = case.cuts.first() else {
        return;
    };
    let without_quorum: Vec<_> = case
        .answering()
        .filter(|(id, status)| case.is_in_cut(id) && !status.replication.quorum_available)
        .collect();
    let (severity, effect) = if without_quorum.is_empty() {
        let effect = "Every key can still be read and written.";
        (Severity::Warning, effect.to_owned())
    } else {
        let nodes = names_of(&without_quorum);
        let effect = format!("Reads and writes through {nodes} are refused for lack of a quorum.");
        (Severity::Error, effect)
    };
    let named = || case.cuts.iter().take(NAMED_MAX);
    let finding = Finding::new(severity, Code::PathCut, title(&case.cuts))
        .explain(format!(
            "They run, but the network between them drops their packets. {effect} They reunite by \
             themselves within seconds after the path is open; a restart would not help."
        ))
        .evidence(named().map(|cut| {
            let lasts = case.age_of(cut.since);
            format!("{}, for {lasts}: {}", cut.sentence(), cut.error)
        }))
        .advise(
            "Allow these connections in the firewalls, security groups and routes between the \
             machines:",
        )
        .steps(named().map(|cut| {
            let (from, to, protocols) = (&cut.from, &cut.address, cut.protocols());
            Fix::Advice(format!("from the machine of {from} to {to}, {protocols}"))
        }))
        .advise(format!("Test it on the machine of {}:", first.from))
        // `/healthz` needs neither TLS nor a token, and that machine may lack their files
        .shell(format!("curl http://{}/healthz", first.address));
    found.push(finding.since(case.cuts.iter().map(|cut| cut.since).min()));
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
