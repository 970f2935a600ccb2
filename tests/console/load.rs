//! Clients that write and read continuously, and retry failed requests once through another node.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
};
use tokio::{sync::watch, task::JoinHandle};

/// Pause between requests, which leaves CPU time for the nodes.
const PACE: Duration = Duration::from_millis(5);
const CLIENTS: u64 = 4;
/// Number of keys that each client reuses in turn.
const KEYS: u64 = 40;

/// Results of the requests.
#[derive(Debug, Default)]
pub struct Tally {
    pub done: u64,
    /// Succeeded at the second attempt.
    pub retried: u64,
    /// Errors of requests that failed twice.
    pub failed: Vec<String>,
}

impl Tally {
    /// Also asserts that the clients noticed a restart.
    pub fn assert_none_failed(&self) {
        let (failed, done) = (&self.failed, self.done);
        assert!(failed.is_empty(), "{} of {done}: {failed:#?}", failed.len());
        assert!(
            done > 0 && self.retried > 0,
            "no request was retried: {self:?}"
        );
    }
}

pub struct Load {
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<Tally>>,
}

impl Load {
    /// Starts the clients, which use all nodes in turn.
    pub fn start(cluster: &Cluster) -> Self {
        let apis: Vec<Api> = (0..cluster.nodes.len()).map(|i| cluster.api(i)).collect();
        let (stop, stopped) = watch::channel(false);
        let client = |name| tokio::spawn(client(name, apis.clone(), stopped.clone()));
        let clients = (0..CLIENTS).map(client).collect();
        Self { stop, clients }
    }

    pub async fn stop(self) -> Tally {
        self.stop.send_replace(true);
        let mut all = Tally::default();
        for client in self.clients {
            let one = client.await.expect("the client reads what it wrote");
            all.done += one.done;
            all.retried += one.retried;
            all.failed.extend(one.failed);
        }
        all
    }
}

/// Uses its own keys, so that it knows the expected values.
async fn client(name: u64, apis: Vec<Api>, stopped: watch::Receiver<bool>) -> Tally {
    let mut tally = Tally::default();
    let mut n = name;
    while !*stopped.borrow() {
        n += 1;
        let path = format!("/api/v1/data/load-{name}-{}", n % KEYS);
        step(&apis, &path, n, &mut tally).await;
        tokio::time::sleep(PACE).await;
    }
    tally
}

/// Writes a key and reads it through another node, which must return the value.
async fn step(apis: &[Api], path: &str, n: u64, tally: &mut Tally) {
    let at = n as usize % apis.len();
    let body = json!({ "value": n });
    let written = send_with_retry(apis, at, Method::PUT, path, Some(&body), tally).await;
    if written.is_none() {
        return;
    }
    let read = send_with_retry(apis, at + 1, Method::GET, path, None, tally).await;
    if let Some(reply) = read {
        let found: Value = reply.json().expect("JSON");
        assert_eq!(
            found["value"],
            json!(n),
            "{path} does not return what was written"
        );
    }
}

/// Sends a request to node `at`, and after a 503 or connection error to the next node.
async fn send_with_retry(
    apis: &[Api],
    at: usize,
    method: Method,
    path: &str,
    body: Option<&Value>,
    tally: &mut Tally,
) -> Option<Reply> {
    let mut errors = Vec::new();
    for attempt in 0..2 {
        let api = &apis[(at + attempt) % apis.len()];
        match api.send(method.clone(), path, body).await {
            Ok(reply) if reply.status == 200 => {
                tally.done += 1;
                tally.retried += attempt as u64;
                return Some(reply);
            }
            Ok(reply) => {
                errors.push(reply.text());
                if reply.status != 503 {
                    break;
                }
            }
            Err(error) => errors.push(format!("{:#}", anyhow::Error::from(error))),
        }
    }
    tally
        .failed
        .push(format!("{method} {path}: {}", errors.join("; then ")));
    None
}
