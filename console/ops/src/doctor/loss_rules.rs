//! Lost data: recoveries that are blocked, stores that were set aside, and nodes that serve despite a loss.

use ringmaster_shared::{
    api::health::{ProblemCode, StorageStatus},
    export::{SALVAGE_FILE, SALVAGE_WARNING},
    id::NodeId,
    member::Lifecycle,
};

use super::{
    case::Case,
    code::Code,
    commands::USE_THE_OLD_DIRECTORY,
    finding::Finding,
    fix::{Fix, Operation},
    quorum_rules,
};
use crate::format;

/// Comes before the command for nodes that have fallbacks.
pub(super) const USE_THE_FALLBACKS: &str = "Unless a later copy exists, as on a volume that is not mounted, continue with the stores that were set aside:";

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let storages = || case.answering().map(|(id, own)| (id, &own.storage));
    let mut found: Vec<Finding> = storages()
        .filter_map(|(id, storage)| set_aside(case, id, storage))
        .collect();
    found.extend(storages().filter_map(|(id, storage)| incomplete(case, id, storage)));
    found.extend(blocked_recovery(case));
    found
}

/// Whether one command can accept a loss for all members: each runs, and this console reaches it.
pub(super) fn can_accept_for_all(case: &Case) -> bool {
    case.ring_members().all(|id| {
        let own = case.answer_of(id);
        own.is_some_and(|own| own.node.lifecycle != Lifecycle::Standby)
    })
}

/// Lasts until the operator removes the directory, because the node cannot know when its keys are back.
fn set_aside(case: &Case, id: &NodeId, storage: &StorageStatus) -> Option<Finding> {
    let store = storage.set_aside.as_ref()?;
    let title = format!("{id} set its damaged store aside, and no replica had the data");
    let finding = Finding::error(Code::DataSetAside, title)
        .explain(format!(
            "Its keys read as absent, but the store's files may still hold most of them. {SALVAGE_WARNING}"
        ))
        .evidence([format!("the store is in {store}")])
        .step(case.on_machine(id, ", save the keys that can be read:"))
        .shell(format!("ringd --salvage {} > {SALVAGE_FILE}", format::shell_word(store)))
        .advise(
            "If other nodes lost their stores too, copy those to that machine, and add a --salvage for each. \
             Only one salvage of all can choose the latest values.",
        )
        .advise(format!(
            "Once the cluster has a quorum, import the file with `ringmaster import {SALVAGE_FILE} --yes`. \
             Keys that were written since keep their values."
        ))
        .advise("Then move that directory away or delete it, which ends this finding.");
    Some(finding)
}

fn incomplete(case: &Case, id: &NodeId, storage: &StorageStatus) -> Option<Finding> {
    let loss = storage.loss.as_ref()?;
    let title = format!("{id} serves older or incomplete data");
    let finding = Finding::warning(Code::DataIncomplete, title)
        .explain(
            "No replica has supplied what it lacks, so some keys may be absent, outdated or unreadable. \
             The usual causes are a restored copy, and the lost disk of a key's only replica.",
        )
        .evidence([loss.clone()])
        .advise("Write or delete each key whose large value is lost, if any, because backups and restores stop at it.")
        .advise("If you have a later backup, `ringmaster restore DIR` adds the missing keys. Then dismiss this finding:");
    Some(finding.step(case.run(Operation::AcceptLoss(id.clone()))))
}

/// One decision for all of them: once enough have recovered, the others copy their data.
fn blocked_recovery(case: &Case) -> Option<Finding> {
    let blocked = case.blocked_recoveries();
    let in_order = case.cluster.blocked_by(ProblemCode::RefillBlocked);
    let (first, report) = in_order
        .iter()
        .find_map(|node| blocked.get_key_value(&node.node_id))?;
    let ids: Vec<&NodeId> = blocked.keys().copied().collect();
    let nodes = match ids.as_slice() {
        [one] => format!("{one} and another replica"),
        _ => format::names(&ids),
    };
    let outage = if quorum_rules::is_lost_only_by(case, &ids) {
        ". Until then reads and writes of their partitions are refused"
    } else {
        ""
    };
    let has_fallback = case.cluster.has_fallback();
    let left = if has_fallback {
        "An older or incomplete store was set aside, and can still be used. Later writes that existed only on these nodes"
    } else {
        "Only the data on the remaining replicas is left. Writes that existed only on these nodes"
    };
    let title = format!("{nodes} lost their data; recovery needs your decision");
    let finding = Finding::error(Code::RefillBlocked, title)
        .explain(format!(
            "Each needs the data of the other, so none can recover automatically{outage}. {left} are \
             lost, and only you can accept that."
        ))
        .evidence([report.message.clone()])
        .about(ids.iter().copied())
        .since(blocked.values().map(|event| event.time).min());
    let lacks_any_copy = report.details["on_no_replica"].as_u64() > Some(0);
    let salvage = (lacks_any_copy && in_order.iter().any(|node| node.fallback.is_none())).then(|| {
        Fix::advice(format!(
            "Some keys may be on no replica. Afterwards, copy any damaged stores that these nodes have set aside to one \
             machine, and import the output of `ringd --salvage DIR --salvage DIR…`. {SALVAGE_WARNING}"
        ))
    });
    let is_for_all = can_accept_for_all(case);
    if is_for_all && has_fallback {
        let finding = finding.advise(USE_THE_FALLBACKS);
        return Some(
            finding
                .step(case.run(Operation::AcceptClusterLoss))
                .steps(salvage),
        );
    }
    let (accept, how_often) = if is_for_all {
        (Operation::AcceptClusterLoss, ":")
    } else {
        let how_often = ". Begin with one node, and take another if this finding remains:";
        (Operation::AcceptLoss((*first).clone()), how_often)
    };
    let down = case.unavailable(case.ring_members().filter(|id| !ids.contains(id)));
    let how = "Start all other members first, because they may have the data:";
    let finding = finding
        .steps(case.start_advice(how, down.iter().copied()))
        .advise(USE_THE_OLD_DIRECTORY)
        .step(Fix::LastResort(format!(
            "If their data is gone for good, accept losing the writes that only they had{how_often}"
        )))
        .step(case.run(accept))
        .steps(salvage);
    Some(finding.steps(case.way_out(down)))
}
