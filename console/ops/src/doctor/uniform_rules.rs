//! What must be equal on all nodes and is not: tokens, trusted CAs, gossip keys and some settings.
//!
//! Each name is compared among the nodes that report it. So an earlier release is no difference, and neither is a
//! node that has yet to get TLS or a keyring. No finding here holds up a restart, which may be the fix.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::id::NodeId;

use super::{
    case::Case,
    code::Code,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::format::names;

/// Lines of evidence in one finding.
const NAMED_MAX: usize = 6;

/// The nodes by the value that they report for one name.
type Values<'a> = BTreeMap<&'a str, Vec<&'a NodeId>>;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut differences = differences(case);
    found.extend(differences.remove("tokens").map(|v| tokens(&v)));
    found.extend(differences.remove("trusted_cas").map(|v| authorities(&v)));
    found.extend(differences.remove("gossip_keys").map(|v| gossip_keys(&v)));
    found.extend(settings(case, &differences));
    found
}

/// The names that have several values in the cluster of the connected node.
fn differences<'a>(case: &Case<'a>) -> BTreeMap<&'a str, Values<'a>> {
    let own = case.cluster.status.as_ref();
    let own = own.map(|known| &known.value.cluster.cluster_id);
    let nodes = case.answering();
    let mut all: BTreeMap<&str, Values> = BTreeMap::new();
    for (id, status) in nodes.filter(|(_, s)| Some(&s.cluster.cluster_id) == own) {
        for (name, value) in &status.node.uniform {
            let values = all.entry(name).or_default();
            values.entry(value).or_default().push(id);
        }
    }
    all.retain(|_, values| values.len() > 1);
    all
}

/// The nodes without the most common value; all nodes if no value is that.
fn outliers<'a>(values: &Values<'a>) -> BTreeSet<&'a NodeId> {
    let most = values.values().map(Vec::len).max().unwrap_or(0);
    let is_tie = values.values().filter(|ids| ids.len() == most).count() > 1;
    let rare = values.values().filter(|ids| is_tie || ids.len() < most);
    rare.flatten().copied().collect()
}

fn access_finding(what: &str, item: &str, values: &Values) -> Finding {
    let nodes = names(&Vec::from_iter(outliers(values)));
    Finding::warning(Code::AccessDiffers, format!("The {what} differ on {nodes}"))
        .evidence_up_to(NAMED_MAX, differing_items(item, values))
}

/// A line for each item that not all nodes have alike. A value lists its items as `NAME` or `NAME:FINGERPRINT`.
fn differing_items(item: &str, values: &Values) -> Vec<String> {
    let all: BTreeSet<&NodeId> = values.values().flatten().copied().collect();
    let mut items: BTreeMap<&str, Values> = BTreeMap::new();
    for (value, ids) in values {
        for word in value.split(' ') {
            let (name, fingerprint) = word.split_once(':').unwrap_or((word, ""));
            let variants = items.entry(name).or_default();
            variants.entry(fingerprint).or_default().extend(ids);
        }
    }
    // a node with many tokens reports one fingerprint for all of them
    if items.contains_key("*") {
        let line = |ids: &Vec<&NodeId>| format!("one set of {item}s on {}", names(ids));
        return values.values().map(line).collect();
    }
    let lines = items.iter().filter_map(|(name, variants)| {
        let have: BTreeSet<&NodeId> = variants.values().flatten().copied().collect();
        let lack: Vec<&NodeId> = all.difference(&have).copied().collect();
        if !lack.is_empty() {
            let (have, lack) = (names(&Vec::from_iter(have)), names(&lack));
            return Some(format!("{item} {name} is on {have}, but not on {lack}"));
        }
        let other = names(&Vec::from_iter(outliers(variants)));
        (variants.len() > 1).then(|| {
            format!("{item} {name} has a different secret, permission or expiry on {other}")
        })
    });
    lines.collect()
}

fn tokens(values: &Values) -> Finding {
    access_finding("tokens", "token", values)
        .explain(
            "Each node has its own tokens file. A token that was removed elsewhere still works on \
             a node that has it, and a new one fails on a node that lacks it.",
        )
        .advise("For a cluster of `init`, run `ringmaster deploy`. Otherwise decide which tokens file is right, and copy it to all nodes.")
        .advise("They load it within 20 seconds, without a restart.")
}

fn authorities(values: &Values) -> Finding {
    access_finding("trusted CAs", "CA", values)
        .explain(
            "A node refuses the nodes of a CA that it lacks, and accepts those of a CA that was \
             removed elsewhere. A CA is named by the beginning of its SHA-256 fingerprint.",
        )
        .advise("Copy the same ca.crt to all nodes; they load it within 20 seconds.")
        .advise("If the nodes have different issuing CAs in tls.crt, list all of them in ca.crt.")
        .advise("While you replace the CA, let this finding end before you take the next step.")
}

fn gossip_keys(values: &Values) -> Finding {
    access_finding("gossip keys", "key", values)
        .explain(
            "A node cannot read gossip that is encrypted with a key that it lacks, and accepts \
             gossip with a key that was removed elsewhere.",
        )
        .advise("For a new key, repeat `ringmaster keyring install` and `ringmaster keyring use`.")
        .advise("For an old key, repeat `ringmaster keyring remove` with its fingerprint.")
}

/// Also the names that only a later release knows.
fn settings(case: &Case, differences: &BTreeMap<&str, Values>) -> Option<Finding> {
    let nodes: BTreeSet<&NodeId> = differences.values().flat_map(outliers).collect();
    let on = names(&Vec::from_iter(nodes));
    let title = match differences.keys().collect::<Vec<_>>()[..] {
        [] => return None,
        [name] => format!("The setting {name} differs on {on}"),
        ref several => format!("{} settings differ on {on}", several.len()),
    };
    let evidence = differences.iter().map(|(name, values)| {
        let each = values.iter();
        let each = each.map(|(value, ids)| format!("{value} on {}", names(ids)));
        format!("{name} is {}", each.collect::<Vec<_>>().join("; "))
    });
    let finding = Finding::new(case.severity_of_difference(), Code::SettingsDiffer, title)
        .explain(
            "These settings must be equal on all nodes. Otherwise the result of a request depends \
             on the node that gets it, or one node's timeouts apply to all.",
        )
        .evidence(evidence)
        .steps(
            differences
                .iter()
                .filter_map(|(name, v)| set_by_flag(case, name, v)),
        );
    let edited: Option<Vec<_>> = differences
        .keys()
        .map(|name| edited_on(case, name))
        .collect();
    Some(match edited {
        Some(nodes) => finding
            .advise("The config files have new values, which a rolling restart applies:")
            .step(case.run(Operation::RollingRestart))
            .waiting_for(nodes),
        None => finding.advise(
            "Put the same values into the config files of all nodes. Then ask the doctor which restart applies them.",
        ),
    })
}

/// A node whose config file has a new value for this setting.
fn edited_on<'a>(case: &Case<'a>, name: &str) -> Option<&'a NodeId> {
    case.answering().find_map(|(id, status)| {
        let file = status.node.config_file.as_ref()?;
        file.changed.iter().any(|key| key == name).then_some(id)
    })
}

/// A rolling restart keeps the flags and variables of a process, and they beat its config file.
fn set_by_flag(case: &Case, name: &str, values: &Values) -> Option<Fix> {
    let flag = format!("--{}", name.replace(['.', '_'], "-"));
    let is_flag = |given: &String| given.split('=').next() == Some(&flag);
    let has_flag = |id: &&NodeId| {
        let status = case.answer_of(id);
        status.is_some_and(|status| status.node.start_flags.iter().any(is_flag))
    };
    let nodes: BTreeSet<&NodeId> = values
        .values()
        .flatten()
        .copied()
        .filter(has_flag)
        .collect();
    (!nodes.is_empty()).then(|| {
        Fix::Advice(format!(
            "On {}, {flag} or its variable sets the value, and a rolling restart keeps that. To \
             change it, stop one node at a time and start it without.",
            names(&Vec::from_iter(nodes))
        ))
    })
}
