//! Change sets that are committed, but that no node can complete.

use std::collections::BTreeMap;

use ringmaster_shared::{api::change_sets::StalledChangeSet, id::NodeId};

use super::{case::Case, code::Code, finding::Finding};
use crate::format;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut by_id: BTreeMap<&str, Vec<(&NodeId, &StalledChangeSet)>> = BTreeMap::new();
    for (node, status) in case.answering() {
        for stalled in &status.stalled_change_sets {
            by_id.entry(&stalled.id).or_default().push((node, stalled));
        }
    }
    let finding = |(id, reports): (&str, Vec<(&NodeId, &StalledChangeSet)>)| {
        let (since, id) = (
            reports.iter().map(|(_, stalled)| stalled.since).min()?,
            format::shell_word(id),
        );
        let title = format!(
            "Change set {id} has made no progress for {}",
            case.age_of(since)
        );
        let evidence = reports
            .iter()
            .map(|(node, stalled)| format::printable(&format!("{node}: {}", stalled.error)));
        let finding = Finding::warning(Code::ChangeSetStalled, title)
            .explain(
                "Watchers keep the state before it. New watchers, listings with values and further deploys of its \
                 prefix wait, and plain reads may see a part of it.",
            )
            .evidence(evidence)
            .advise("Restore the quorum, or free disk space. The nodes then complete it automatically.")
            .advise(format!(
                "If some of its keys stay unwritable, `ringmaster revert --change-set {id} --abort` shows how to end it."
            ));
        Some(finding.since(since))
    };
    by_id.into_iter().filter_map(finding).collect()
}
