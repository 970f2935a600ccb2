//! Merges a whole cluster for the dashboard, which shows the progress.

use std::time::{Duration, Instant};

use ringmaster_client::Client;
use tokio::sync::{mpsc, watch};

use super::{
    Plan, Step,
    order::{Failure, MergeOrder, Note, merge_one},
};
use crate::{
    format,
    progress::WAIT_SECONDS,
    progress::{Progress, StepState, record::Record},
};

/// Merges the nodes of `plan` into the cluster of the nodes `into`. A cancel stops before the next node:
/// a node that has the order continues by itself.
pub async fn run(
    client: Client,
    plan: Plan,
    into: Vec<String>,
    progress: mpsc::Sender<Progress>,
    mut cancel: watch::Receiver<bool>,
) {
    let began = Instant::now();
    let order = MergeOrder {
        into_cluster: plan.into_cluster,
        into,
        reason: None,
        timeout: Duration::from_secs(WAIT_SECONDS),
    };
    let steps: Vec<_> = plan.steps.into_iter().filter(Step::is_pending).collect();
    let mut record = Record::new("Merge", progress);
    record.lay_out(
        steps.iter().map(|s| s.node_id.clone()).collect(),
        steps
            .iter()
            .map(|s| format!("merge {}", s.node_id))
            .collect(),
    );
    for (n, step) in steps.iter().enumerate() {
        record.open(n);
        let id = &step.node_id;
        let mut has_order = false;
        let merged = tokio::select! {
            merged = merge_one(&client, &order, step, |note| match note {
                Note::Answered(text) => {
                    has_order = true;
                    record.log(&text);
                }
                Note::Waits(why) => record.waits_for(why),
            }) => merged.map_err(|Failure(why, _)| format!("{id}: {why}")),
            _ = cancel.wait_for(|cancelled| *cancelled) => {
                let order = if has_order {
                    format!("{id} has its order and continues")
                } else {
                    format!("{id} may have its order, check its status")
                };
                Err(format!("cancelled; {order}; the nodes after it got none"))
            }
        };
        match merged {
            Ok(done) => {
                record.met();
                record.close(StepState::Done, done);
            }
            Err(why) => {
                record.finish(Err(why)).await;
                return;
            }
        }
    }
    let took = began.elapsed().as_secs_f64();
    let done = format!(
        "{} merged in {took:.1} s",
        format::plural(steps.len(), "node")
    );
    record.finish(Ok(done)).await;
}
