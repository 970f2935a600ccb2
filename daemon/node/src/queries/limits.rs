//! Sends the limits to all members, and learns theirs. So a limit reaches a node that starts later or was cut off.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ringmaster_shared::{api::top::Absence, id::NodeId};

use crate::{
    SharedNode,
    queries::members::{Question, ask_all, knows_a_peer},
    stage::Running,
    usage::limits::Entry,
};

const EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIME: Duration = Duration::from_secs(1);

pub(crate) async fn run(node: SharedNode, running: Arc<Running>) {
    let limits = &node.recorder.limits;
    // a node that has started asks at once, because it serves a flood in full until it knows the limits
    tokio::select! {
        () = knows_a_peer(&node, &running) => {}
        () = limits.added.notified() => {}
    }
    loop {
        once(&node, &running).await;
        if !limits.has_any() {
            limits.added.notified().await;
        }
        tokio::time::sleep(EVERY).await;
        limits.measure(limits.now());
    }
}

/// Returns the members that have not answered.
pub async fn once(node: &SharedNode, running: &Running) -> BTreeMap<NodeId, Absence> {
    let limits = &node.recorder.limits;
    let question = Question::Limits(limits.entries());
    let mut answers = ask_all::<Vec<Entry>>(node, running, &question, ANSWER_TIME).await;
    answers.reports.remove(&node.facts.id);
    let others: Vec<_> = answers.reports.into_values().collect();
    set_time(node).await;
    limits.merge(&others.concat(), limits.now());
    limits.divide(&others);
    answers.missing
}

pub(super) async fn answer(node: &SharedNode, theirs: &[Entry]) -> Vec<Entry> {
    let limits = &node.recorder.limits;
    if !theirs.is_empty() {
        set_time(node).await;
    }
    limits.merge(theirs, limits.now());
    limits.entries()
}

/// If only two clocks answer, both nodes take the later one, so that they agree when a limit ends.
async fn set_time(node: &SharedNode) {
    let own = node.cluster_time_ms().await;
    let agreed = node
        .running()
        .map_or(own, |running| running.coordinator.time_to_show());
    node.recorder.limits.set_time(agreed);
}
