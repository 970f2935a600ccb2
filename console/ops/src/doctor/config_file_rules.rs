//! Nodes whose running settings are not those of their config file.

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::ConfigFileStatus,
    event::Severity,
    id::NodeId,
    settings::{self, TakesEffect},
};

use super::{
    case::Case,
    code::Code,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::format::names;

/// A smaller ring has no quorum without a member, so it has no rolling restart.
const ROLLING_MEMBERS_MIN: usize = 3;

/// Some nodes, each with its file.
type Files<'a> = Vec<(&'a NodeId, &'a ConfigFileStatus)>;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    let files = |is_affected: fn(&ConfigFileStatus) -> bool| -> Option<Files> {
        let all = case.answering();
        let all = all.filter_map(|(id, status)| Some((id, status.node.config_file.as_deref()?)));
        let affected: Files = all.filter(|(_, file)| is_affected(file)).collect();
        (!affected.is_empty()).then_some(affected)
    };
    found.extend(files(|file| file.error.is_some()).map(|files| unreadable(&files)));
    found.extend(
        files(|file| !file.changed.is_empty() && file.error.is_none())
            .map(|files| changed(case, &files)),
    );
    found.extend(files(|file| !file.overridden.is_empty()).map(|files| overridden(&files)));
}

fn nodes_of(files: &Files) -> String {
    names(&files.iter().map(|(id, _)| *id).collect::<Vec<_>>())
}

/// One line for each list of keys, with the nodes that report it.
fn keys_by_node(files: &Files, keys: fn(&ConfigFileStatus) -> &Vec<String>) -> Vec<String> {
    let mut nodes: BTreeMap<String, Vec<&NodeId>> = BTreeMap::new();
    for (id, file) in files {
        nodes.entry(keys(file).join(", ")).or_default().push(id);
    }
    let lines = nodes.iter();
    lines
        .map(|(keys, ids)| format!("{}: {keys}", names(ids)))
        .collect()
}

fn unreadable(files: &Files) -> Finding {
    let title = format!(
        "The config file of {} is invalid or unreadable",
        nodes_of(files)
    );
    let errors = files
        .iter()
        .filter_map(|(id, file)| Some(format!("{id}: {}", file.error.as_ref()?)));
    Finding::info(Code::SettingsNotApplied, title)
        .explain(
            "The node runs with the settings that it read at its start. Its next start fails, \
             unless that is with a newer binary which knows these settings.",
        )
        .evidence(errors)
        .advise("Correct the file, and test it with `ringd --check`.")
}

fn changed(case: &Case, files: &Files) -> Finding {
    let needs = |file: &ConfigFileStatus, rule| {
        let mut changed = file.changed.iter().filter_map(|key| settings::find(key));
        changed.any(|setting| setting.takes_effect == rule)
    };
    let any_needs = |rule| files.iter().any(|(_, file)| needs(file, rule));
    let moves_data = any_needs(TakesEffect::WithData);
    let severity = if moves_data {
        Severity::Warning
    } else {
        Severity::Info
    };
    let title = format!("Changed settings are not applied on {}", nodes_of(files));
    let finding = Finding::new(severity, Code::SettingsNotApplied, title)
        .evidence(keys_by_node(files, |file| &file.changed));
    if moves_data {
        return finding
            .explain(
                "The node still writes to its old data directory. After a reboot it would start in \
                 the new one, which may lack these writes.",
            )
            .advise(
                "Set data_dir back. To move the data, then take one node at a time: put it into \
                 standby, move its data directory, set data_dir, and start it.",
            );
    }
    let finding = finding.explain("The config file was edited after the node had read it.");
    if any_needs(TakesEffect::ColdStart) {
        return finding.advise(
            "No restart applies a new node_id or copy, because that takes the node out of its \
             cluster. Set it back. Otherwise stop the node and start it again; with a new node_id, it \
             needs an empty data directory, and joins as a new node.",
        );
    }
    if !any_needs(TakesEffect::AnyRestart)
        && !any_needs(TakesEffect::Alone)
        && any_needs(TakesEffect::Founding)
    {
        return finding.advise("The replication factor of a cluster cannot change; set it back.");
    }
    if !files.iter().any(|(id, _)| case.is_in_ring(id)) {
        return finding.advise(
            "The console restarts only members of the ring. Stop the node, and start it again.",
        );
    }
    // a wrong address cuts the paths that a rolling restart needs
    let is_advertise =
        |(_, file): &(_, &ConfigFileStatus)| file.changed.iter().any(|key| key == "advertise");
    if !any_needs(TakesEffect::Alone)
        && !files.iter().any(is_advertise)
        && case.cluster.ring_members().count() >= ROLLING_MEMBERS_MIN
    {
        return finding
            .advise("A rolling restart applies them:")
            .step(case.run(Operation::RollingRestart));
    }
    let restarts = files
        .iter()
        .filter(|(id, _)| case.is_in_ring(id))
        .map(|(id, _)| case.run(Operation::Restart((*id).clone())));
    finding
        .step(Fix::advice("Restart one node at a time:"))
        .steps(restarts)
}

fn overridden(files: &Files) -> Finding {
    let title = format!(
        "A flag or variable overrides the config file of {}",
        nodes_of(files)
    );
    Finding::info(Code::SettingsNotApplied, title)
        .explain("These settings have another value in the file. A restart keeps flags and variables.")
        .evidence(keys_by_node(files, |file| &file.overridden))
        .advise("If the file is right, stop one node at a time, and start it without the flag or variable.")
}
