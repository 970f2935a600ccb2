//! Runs the operations on one key.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use ringmaster_client::{ErrorCode, Outcome};
use ringmaster_shared::api::data::Consistency;
use tokio::time::{sleep, timeout};

use super::task::Task;
use crate::tui::message::{DataAnswer, DataFailure, DataOp, Msg};

/// So long an answer waits for the comparison of the replicas, which waits for a replica that hangs.
const COMPARE_WAIT: Duration = Duration::from_millis(150);
/// Comparisons of replicas that differ after an operation.
const COMPARISONS_MAX: usize = 10;
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// Runs an operation of the operator.
pub async fn run(task: &Task, op: DataOp) {
    // Another cluster may have taken over the address since the last frame.
    if op.is_write()
        && let Err(message) = task.check_cluster().await
    {
        let failure = DataFailure {
            one_copy: None,
            status: None,
            code: None,
            message,
            details: serde_json::Value::Null,
            left: Outcome::NotStored,
        };
        let answer = DataAnswer {
            id: task.id,
            op,
            endpoint: task.endpoint.clone(),
            took_ms: 0,
            result: Err(failure),
            replicas: None,
        };
        return task.send(Msg::Answer(Box::new(answer))).await;
    }
    operate(task, op, Msg::Answer).await;
}

/// Runs a data operation, then compares the key's replicas. After a write the last replica may need
/// a moment longer than the quorum, so they are compared until they agree.
pub async fn operate(task: &Task, op: DataOp, message: fn(Box<DataAnswer>) -> Msg) {
    let (id, client, endpoint) = (task.id, &task.client, &task.endpoint);
    let asked = Instant::now();
    let result = op.send(client, endpoint).await;
    let took_ms = asked.elapsed().as_millis() as u64;
    let key = op.key().to_owned();
    let mut result = result.map_err(DataFailure::from);
    if let Err(failure) = &mut result
        && failure.code == Some(ErrorCode::QuorumNotMet)
        && !op.is_write()
    {
        let one = client.with_consistency(Consistency::One);
        let read = one.node(endpoint).content(&key).await;
        failure.one_copy = read.ok().map(|(content, ..)| content);
    }
    let compare = async || client.node(endpoint).replicas(&key).await.ok();
    let mut first = pin!(compare());
    let in_time = timeout(COMPARE_WAIT, &mut first).await.ok();
    let is_late = in_time.is_none();
    let replicas = in_time.flatten();
    let mut differ = replicas.as_ref().is_some_and(|r| !r.agree());
    let answer = DataAnswer {
        id,
        op,
        endpoint: endpoint.clone(),
        took_ms,
        result,
        replicas,
    };
    task.send(message(Box::new(answer))).await;
    if is_late && let Some(replicas) = first.await {
        differ = !replicas.agree();
        task.send(Msg::Replicas(id, Box::new(replicas))).await;
    }
    for _ in 0..COMPARISONS_MAX {
        if !differ {
            return;
        }
        sleep(COMPARE_EVERY).await;
        if let Some(replicas) = compare().await {
            differ = !replicas.agree();
            task.send(Msg::Replicas(id, Box::new(replicas))).await;
        }
    }
}
