//! The next start of the nodes: settings that are not those of their config file, and obstacles.
//!
//! A change that is only prepared is a note. One that would do harm at the next start is a warning.

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::{ConfigFileStatus, NodeStatus, StartRisk, StatusResponse},
    id::NodeId,
    member::Lifecycle,
    settings::{SEEDS, TakesEffect},
};

use super::{
    case::{Case, names_of},
    code::Code,
    finding::Finding,
    fix::Operation,
};
use crate::format::names;

/// A smaller ring has no quorum without a member, so it has no rolling restart.
const ROLLING_MEMBERS_MIN: usize = 3;

/// Some nodes, each with its file.
type Files<'a> = Vec<(&'a NodeId, ConfigFileStatus)>;

/// How the config file of a node differs from its running settings.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Risky(StartRisk),
    Absent,
    /// The node has given up root, and cannot read the edit.
    NeedsRoot,
    /// Only the running binary is known to refuse it.
    ForNewBinary,
    /// The end of the standby applies it.
    ChangedInStandby,
    Changed,
}

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut groups: Vec<(State, Files)> = Vec::new();
    let mut overrides = Files::new();
    for (id, status) in case.answering() {
        let Some(mut file) = status.node.config_file.as_deref().cloned() else {
            continue;
        };
        // only a start needs seeds, and every start reads them
        file.changed.retain(|key| !SEEDS.contains(&key.as_str()));
        overrides.extend((!file.overridden.is_empty()).then(|| (id, file.clone())));
        let Some(state) = state_of(&status.node, &file) else {
            continue;
        };
        match groups.iter_mut().find(|(known, _)| *known == state) {
            Some((_, files)) => files.push((id, file)),
            None => groups.push((state, vec![(id, file)])),
        }
    }
    let findings = groups.iter();
    found.extend(findings.map(|(state, files)| finding(case, *state, files)));
    found.extend((!overrides.is_empty()).then(|| overridden(&overrides)));
    found.extend(obstacles(case));
    found
}

fn obstacles(case: &Case) -> Option<Finding> {
    let of_node = |(id, own): (_, &StatusResponse)| Some((id, own.node.start_obstacle.clone()?));
    let found: Vec<(&NodeId, String)> = case.answering().filter_map(of_node).collect();
    found.first()?;
    let title = format!("{} would not start again", names_of(&found));
    let finding = Finding::warning(Code::NextStartFails, title)
        .explain(
            "The node runs with what it has opened at its start. After a reboot it would exit.",
        )
        .evidence(found.iter().map(|(id, why)| format!("{id}: {why}")))
        .advise("Correct that, and test it with `ringd --check`. No restart is needed.");
    Some(finding.about(found.iter().map(|(id, _)| *id)))
}

fn state_of(node: &NodeStatus, file: &ConfigFileStatus) -> Option<State> {
    Some(match file.start_risk(node) {
        Some(risk) => State::Risky(risk),
        None if file.absent => State::Absent,
        None if file.needs_root => State::NeedsRoot,
        None if file.error.is_some() => State::ForNewBinary,
        None if file.changed.is_empty() => return None,
        None if node.lifecycle == Lifecycle::Standby => State::ChangedInStandby,
        None => State::Changed,
    })
}

/// One line for each text, with the nodes that report it.
fn by_node(files: &Files, text: fn(&ConfigFileStatus) -> String) -> Vec<String> {
    let mut nodes: BTreeMap<String, Vec<&NodeId>> = BTreeMap::new();
    for (id, file) in files {
        nodes.entry(text(file)).or_default().push(id);
    }
    let lines = nodes.iter();
    lines
        .map(|(text, ids)| format!("{}: {text}", names(ids)))
        .collect()
}

fn finding(case: &Case, state: State, files: &Files) -> Finding {
    let (code, nodes) = (Code::SettingsNotApplied, names_of(files));
    let not_applied = format!("Changed settings are not applied on {nodes}");
    let edited = "The config file was edited after the node had read it.";
    let finding = match state {
        State::Risky(StartRisk::Invalid) => {
            Finding::warning(code, format!("An invalid config file would keep {nodes} from starting again"))
                .explain("The node runs with the settings that it read at its start. After a reboot it would exit.")
                .advise("Correct the file, and test it with `ringd --check`. No restart is needed.")
        }
        State::Risky(StartRisk::OtherIdentity) => {
            Finding::warning(code, format!("{nodes} cannot restart with the new node_id or copy of the config file"))
                .explain("That setting would take the node out of its cluster, also after a reboot.")
                .advise(
                    "Set it back. Otherwise stop the node and start it again; with a new node_id, it needs an empty \
                     data directory, and joins as a new node.",
                )
        }
        State::Risky(StartRisk::OtherDirectory) => Finding::warning(code, not_applied)
            .explain(
                "The node still writes to its old data directory. After a reboot it would start in \
                 the new one, which may lack these writes.",
            )
            .advise(
                "Set data_dir back. To move the data, then take one node at a time: put it into \
                 standby, move its data directory, set data_dir, and start it.",
            ),
        State::Absent => Finding::info(code, format!("The config file of {nodes} is missing"))
            .explain("The node runs with the settings that it read at its start. It cannot restart without the file.")
            .advise("Restore the file, unless a script writes it before each start."),
        State::NeedsRoot => Finding::info(code, format!("Only root can read the changed config file of {nodes}"))
            .explain("The node has read it as root, and then became the owner of its data directory.")
            .advise("To apply the file, stop the node and start it as root, or let that user read the file."),
        State::ForNewBinary => {
            Finding::info(code, format!("The running binary of {nodes} refuses its config file"))
                .explain("A new binary is installed, which may know these settings. A restart tests that first.")
                .advise("Test the file with `ringd --check`, and correct it if that fails.")
        }
        State::ChangedInStandby => Finding::info(code, not_applied)
            .explain(edited)
            .advise("The end of the standby applies them.")
            .waiting_for(files.iter().map(|(id, _)| *id)),
        State::Changed => how_to_apply(case, Finding::info(code, not_applied).explain(edited), files),
    };
    let difference = |file: &ConfigFileStatus| {
        let error = file.error.clone();
        error.unwrap_or_else(|| file.changed.join(", "))
    };
    let finding = finding.about(files.iter().map(|(id, _)| *id));
    finding.evidence(by_node(files, difference))
}

fn how_to_apply(case: &Case, finding: Finding, files: &Files) -> Finding {
    let any_needs = |way| files.iter().any(|(_, file)| file.has_change(way));
    if !any_needs(TakesEffect::AnyRestart)
        && !any_needs(TakesEffect::Alone)
        && any_needs(TakesEffect::Founding)
    {
        return finding.advise(
            "No restart changes the replication factor of a cluster. Set it back, or use `ringmaster replicas`.",
        );
    }
    if !files.iter().any(|(id, _)| case.is_in_ring(id)) {
        return finding.advise(
            "The console restarts only members of the ring. Stop the node, and start it again.",
        );
    }
    // a wrong address cuts the paths that a rolling restart needs
    let is_advertise =
        |(_, file): &(_, ConfigFileStatus)| file.changed.iter().any(|key| key == "advertise");
    if !any_needs(TakesEffect::Alone)
        && !files.iter().any(is_advertise)
        && case.cluster.ring_members().count() >= ROLLING_MEMBERS_MIN
    {
        return finding
            .advise("Once all machines have their settings, a rolling restart applies them:")
            .step(case.run(Operation::RollingRestart));
    }
    let restarts = files
        .iter()
        .filter(|(id, _)| case.is_in_ring(id))
        .map(|(id, _)| case.run(Operation::Restart((*id).clone())));
    finding
        .advise("Restart one node at a time:")
        .steps(restarts)
}

fn overridden(files: &Files) -> Finding {
    let title = format!(
        "A flag or variable overrides the config file of {}",
        names_of(files)
    );
    Finding::info(Code::SettingsNotApplied, title)
        .explain("These settings have another value in the file. A restart keeps flags and variables.")
        .evidence(by_node(files, |file| file.overridden.join(", ")))
        .advise("If the file is right, stop one node at a time, and start it without the flag or variable.")
}
