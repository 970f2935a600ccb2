//! Merges the nodes of a plan, one after the other.

use std::time::{Duration, Instant};

use ringmaster_client::Client;
use ringmaster_shared::id::NodeId;
use tokio::sync::{mpsc, watch};

use super::{
    Plan, State,
    order::{Cause, Failure, MergeOrder, Note, merge_one},
};
use crate::{
    format,
    operations::{
        progress::{MERGE_TITLE, Progress, StepState, WAIT_SECONDS, record::Record},
        siblings,
    },
};

/// The last step of a merge, which cannot fail it.
pub const COUNTING: &str = "counting the keys that have siblings";

/// Stops at the first node that does not merge, and leaves the result of each in `plan`.
///
/// If the future is dropped, the first of [`Plan::pending`] may have the order. It then continues automatically.
pub async fn run(
    client: &Client,
    order: &MergeOrder,
    plan: &mut Plan,
    mut note: impl FnMut(&NodeId, Note),
) -> Result<(), (NodeId, Failure)> {
    let pending = plan.steps.iter_mut().filter(|step| step.is_pending());
    for (merged, step) in pending.enumerate() {
        let id = step.node_id.clone();
        note(&id, Note::Begins(merged));
        match merge_one(client, &plan.into_cluster, order, step, |what| {
            note(&id, what);
        })
        .await
        {
            Ok(done) => {
                (step.state, step.message) = (State::Adopted, done.clone());
                note(&id, Note::Merged(done));
            }
            Err(Failure(why, cause)) => {
                (step.state, step.message) = (State::Failed, why.clone());
                let cause = if merged > 0 { Cause::Incomplete } else { cause };
                return Err((id, Failure(why, cause)));
            }
        }
    }
    Ok(())
}

/// [`run`], with the progress and the cancel of a procedure.
pub async fn run_as_procedure(
    client: Client,
    mut plan: Plan,
    into: Vec<String>,
    progress: mpsc::Sender<Progress>,
    mut cancel: watch::Receiver<bool>,
    count_siblings: siblings::Counter,
) {
    let began = Instant::now();
    let order = MergeOrder {
        into,
        reason: None,
        timeout: Duration::from_secs(WAIT_SECONDS),
    };
    let nodes: Vec<NodeId> = plan.pending().cloned().collect();
    let count = format::plural(nodes.len(), "node");
    let titles = nodes.iter().map(|id| format!("merge {id}")).collect();
    let mut record = Record::new(MERGE_TITLE, progress);
    record.lay_out(nodes, titles);
    let mut has_order = false;
    let note = |_: &NodeId, note| match note {
        Note::Begins(n) => {
            has_order = false;
            record.open(n);
        }
        Note::Answered(text) => {
            has_order = true;
            record.log(&text);
        }
        Note::Waits(why) => record.waits_for(why),
        Note::Merged(done) => {
            record.met();
            record.close(StepState::Done, done);
        }
    };
    let ended = tokio::select! {
        biased;
        ended = run(&client, &order, &mut plan, note) => Some(ended),
        _ = cancel.wait_for(|cancelled| *cancelled) => None,
    };
    let outcome = match (ended, plan.pending().next()) {
        (Some(Err((id, Failure(why, _)))), _) => Err(format!("{id}: {why}")),
        (None, Some(id)) => {
            let order = if has_order {
                "has its order and continues"
            } else {
                "may have its order, check its status"
            };
            Err(format!(
                "cancelled; {id} {order}; the nodes after it got none"
            ))
        }
        _ => {
            let seconds = began.elapsed().as_secs_f64();
            record.log(COUNTING);
            let merged = client.with_endpoints(&order.into);
            let siblings = tokio::select! {
                count = count_siblings(&merged) => count,
                _ = cancel.wait_for(|cancelled| *cancelled) => siblings::Count::default(),
            };
            let siblings = siblings.sentence(&[]);
            Ok(format!("{count} merged in {seconds:.1} s; {siblings}"))
        }
    };
    record.finish(outcome).await;
}
