//! Clients that write and read while nodes restart, and retry a failed request once at the next node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use reqwest::Method;
use ringmaster_shared::{api::health::StatusResponse, member::Lifecycle};
use serde_json::json;
use tokio::{sync::RwLock, task::JoinSet, time::sleep};

use super::{
    client::Api,
    wait::{GENEROUS, eventually, same},
};

const CLIENTS: usize = 6;
/// Before a client retries a failed request once through the next node.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Between two operations of a client, so that the nodes have processor time to start.
const PACE: Duration = Duration::from_millis(5);

/// The same for tests that last a minute beside others.
const GENTLE_PACE: Duration = Duration::from_millis(30);

/// Errors of requests that failed twice.
type Lost = Vec<String>;

pub struct Load {
    clients: JoinSet<(usize, Lost)>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    over: AtomicBool,
    /// Each client holds this for reading from the first attempt of a request to the last.
    requests: RwLock<()>,
}

impl Load {
    pub fn start(apis: &[Api]) -> Self {
        Self::with(apis, PACE)
    }

    pub fn gentle(apis: &[Api]) -> Self {
        Self::with(apis, GENTLE_PACE)
    }

    fn with(apis: &[Api], pace: Duration) -> Self {
        let shared = Arc::<Shared>::default();
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            clients.spawn(client(number, apis.to_vec(), pace, shared.clone()));
        }
        Self { clients, shared }
    }

    /// Ends the clients. Panics if a request failed at two nodes.
    pub async fn end_without_loss(self) {
        self.shared.over.store(true, Ordering::Relaxed);
        let results = self.clients.join_all().await;
        let done: usize = results.iter().map(|(done, _)| done).sum();
        let lost: Lost = results.into_iter().flat_map(|(_, lost)| lost).collect();
        assert!(done > 100, "only {done} requests were made");
        assert!(lost.is_empty(), "{} of {done}: {lost:#?}", lost.len());
    }
}

/// Alternates writes and reads, each through the next node.
async fn client(
    number: usize,
    apis: Vec<Api>,
    pace: Duration,
    shared: Arc<Shared>,
) -> (usize, Lost) {
    let (mut done, mut lost) = (0, Vec::new());
    for n in 0.. {
        if shared.over.load(Ordering::Relaxed) {
            break;
        }
        let path = format!("/api/v1/data/client-{number}");
        let body = json!({ "value": n });
        for (method, body) in [(Method::PUT, Some(&body)), (Method::GET, None)] {
            let request = shared.requests.read().await;
            let mut errors = Vec::new();
            for attempt in 0..2 {
                let api = &apis[(number + n + attempt) % apis.len()];
                match api.send(method.clone(), &path, body).await {
                    Ok(reply) if reply.status == 200 => break,
                    Ok(reply) => errors.push(reply.text()),
                    Err(error) => errors.push(format!("{:#}", anyhow::Error::from(error))),
                }
                sleep(RETRY_AFTER).await;
            }
            drop(request);
            sleep(pace).await;
            if errors.len() < 2 {
                done += 1;
            } else {
                lost.push(format!("{method} {path}: {}", errors.join("; then ")));
            }
        }
    }
    (done, lost)
}

/// Restarts a node and waits until it serves again. It lets the requests of `loads` end first: one
/// whose two attempts met two restarts would fail through no fault of the nodes.
pub async fn restart(api: &Api, loads: &[&Load]) {
    restart_as(api, api, loads).await;
}

/// The same for a node that is reached in another way afterwards.
pub async fn restart_as(before: &Api, after: &Api, loads: &[&Load]) {
    for load in loads {
        drop(load.shared.requests.write().await);
    }
    let old = before.status().await.expect("response").node.generation;
    let reply = before
        .send(Method::POST, "/api/v1/admin/restart", None)
        .await;
    let reply = reply.expect("response");
    assert_eq!(reply.status, 202, "{}", reply.text());
    eventually("it serves again", GENEROUS, async || {
        let status: StatusResponse = after.status().await.map_err(|e| format!("{e:#}"))?;
        if status.node.generation == old {
            return Err("it has not restarted".to_owned());
        }
        same("lifecycle", &status.node.lifecycle, &Lifecycle::Serving)
    })
    .await;
}
