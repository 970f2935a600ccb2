//! The requests of the data screen.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use ringmaster_client::{Client, ErrorCode, Outcome};
use ringmaster_ops::{cluster::link::ClusterIds, data::watch::batches};
use ringmaster_shared::api::data::Consistency;
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

use crate::tui::message::{DataAnswer, DataFailure, DataRequest, KeysRequest, Msg, WatchRequest};

/// Longer than the interval at which a held key repeats.
const DEBOUNCE: Duration = Duration::from_millis(60);
/// Longer, because a node keeps reading for a watch for 30 seconds after its end.
const WATCH_DEBOUNCE: Duration = Duration::from_millis(300);
/// So long an answer waits for the comparison of the replicas, which waits for a replica that hangs.
const COMPARE_WAIT: Duration = Duration::from_millis(150);
/// Comparisons of replicas that differ after an operation.
const COMPARISONS_MAX: usize = 10;
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// Keys with siblings that one search finds.
const SIBLINGS_MAX: usize = 1000;

/// A task that the next one of its kind aborts.
#[derive(Default)]
pub struct Latest(Option<AbortHandle>);

impl Latest {
    pub fn spawn(
        &mut self,
        tasks: &mut JoinSet<()>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.abort();
        self.0 = Some(tasks.spawn(task));
    }

    fn abort(&mut self) {
        if let Some(earlier) = self.0.take() {
            earlier.abort();
        }
    }
}

/// The task of a [`WatchRequest`].
#[derive(Default)]
pub struct Watching {
    id: Option<u64>,
    task: Latest,
}

impl Watching {
    /// Starts, replaces or ends the task, unless it belongs to `request`.
    pub fn set(
        &mut self,
        request: Option<&WatchRequest>,
        tasks: &mut JoinSet<()>,
        client: &Client,
        sender: &mpsc::Sender<Msg>,
    ) {
        let id = request.map(|request| request.id);
        if std::mem::replace(&mut self.id, id) == id {
            return;
        }
        let Some(WatchRequest {
            id,
            endpoint,
            scope,
        }) = request.cloned()
        else {
            return self.task.abort();
        };
        let (client, sender) = (client.with_endpoints(&[endpoint]), sender.clone());
        self.task.spawn(tasks, async move {
            sleep(WATCH_DEBOUNCE).await;
            batches::run(&client, &scope, &sender, |batch| Msg::Watched(id, batch)).await;
        });
    }
}

pub async fn list(
    client: Client,
    endpoint: String,
    id: u64,
    request: KeysRequest,
    sender: mpsc::Sender<Msg>,
) {
    if request.cursor.is_none() {
        sleep(DEBOUNCE).await;
    }
    let page = request.send(&client, endpoint).await;
    let _ = sender.send(Msg::Keys(id, page)).await;
}

pub async fn follow(
    client: Client,
    endpoint: String,
    request: DataRequest,
    sender: mpsc::Sender<Msg>,
) {
    sleep(DEBOUNCE).await;
    operate(client, endpoint, request, sender, Msg::Followed).await;
}

/// Runs an operation of the operator.
pub async fn run(
    client: Client,
    endpoint: String,
    ids: ClusterIds,
    request: DataRequest,
    sender: mpsc::Sender<Msg>,
) {
    // Another cluster may have taken over the address since the last frame.
    if request.op.is_write()
        && let Err(failure) = check_cluster(&client, &endpoint, &ids).await
    {
        let answer = DataAnswer {
            id: request.id,
            op: request.op,
            endpoint,
            took_ms: 0,
            result: Err(failure),
            replicas: None,
        };
        let _ = sender.send(Msg::Answer(Box::new(answer))).await;
        return;
    }
    operate(client, endpoint, request, sender, Msg::Answer).await;
}

pub async fn siblings(client: Client, sender: mpsc::Sender<Msg>) {
    let keys = ringmaster_ops::data::siblings::first(&client, SIBLINGS_MAX).await;
    let _ = sender
        .send(Msg::Siblings(keys.map_err(|why| format!("{why:#}"))))
        .await;
}

pub async fn check_cluster(
    client: &Client,
    endpoint: &str,
    ids: &ClusterIds,
) -> Result<(), DataFailure> {
    let status = client.node(endpoint).status().await;
    let status = status.map_err(|error| error.why().to_owned());
    let checked = status.and_then(|status| ids.check(&status.cluster.cluster_id));
    checked.map_err(|message| DataFailure {
        one_copy: None,
        status: None,
        code: None,
        message,
        details: serde_json::Value::Null,
        left: Outcome::NotStored,
    })
}

/// Runs a data operation, then compares the key's replicas. After a write the last replica may need
/// a moment longer than the quorum, so they are compared until they agree.
async fn operate(
    client: Client,
    endpoint: String,
    request: DataRequest,
    sender: mpsc::Sender<Msg>,
    message: fn(Box<DataAnswer>) -> Msg,
) {
    let asked = Instant::now();
    let result = request.op.send(&client, &endpoint).await;
    let took_ms = asked.elapsed().as_millis() as u64;
    let DataRequest { id, op } = request;
    let key = op.key().to_owned();
    let mut result = result.map_err(DataFailure::from);
    if let Err(failure) = &mut result
        && failure.code == Some(ErrorCode::QuorumNotMet)
        && !op.is_write()
    {
        let one = client.with_consistency(Consistency::One);
        let read = one.node(&endpoint).content(&key).await;
        failure.one_copy = read.ok().map(|(content, ..)| content);
    }
    let compare = async || client.node(&endpoint).replicas(&key).await.ok();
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
    let _ = sender.send(message(Box::new(answer))).await;
    if is_late && let Some(replicas) = first.await {
        differ = !replicas.agree();
        let _ = sender.send(Msg::Replicas(id, Box::new(replicas))).await;
    }
    for _ in 0..COMPARISONS_MAX {
        if !differ {
            return;
        }
        sleep(COMPARE_EVERY).await;
        if let Some(replicas) = compare().await {
            differ = !replicas.agree();
            let _ = sender.send(Msg::Replicas(id, Box::new(replicas))).await;
        }
    }
}
