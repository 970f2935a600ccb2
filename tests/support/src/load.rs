//! Clients that write and read in the background while nodes restart.
//!
//! A read must return the client's last write. A failed request is retried once, at the next node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use reqwest::Method;
use serde_json::{Value, json};
use tokio::{sync::RwLock, task::JoinSet, time::sleep};

use crate::{
    client::{Api, Reply},
    wait::{GENEROUS, eventually, holds},
};

/// Number of keys that each client reuses in turn.
const KEYS: usize = 40;

/// How the clients behave.
#[derive(Debug, Clone, Copy)]
pub struct Profile {
    clients: usize,
    /// Pause after each write and its read, so that the nodes have processor time to start.
    pace: Duration,
    retry: Retry,
}

#[derive(Debug, Clone, Copy)]
enum Retry {
    /// Only after a 503 or a connection error.
    AtOnce,
    /// After any failure.
    After(Duration),
}

/// For restarts by the console, which waits for the other nodes before each step.
pub const STRICT: Profile = Profile {
    clients: 4,
    pace: Duration::from_millis(5),
    retry: Retry::AtOnce,
};
/// For restarts by [`restart`], which waits only for the restarted node.
pub const STEADY: Profile = Profile {
    clients: 6,
    pace: Duration::from_millis(10),
    retry: Retry::After(Duration::from_millis(250)),
};
/// The same for tests that last a minute beside others.
pub const GENTLE: Profile = Profile {
    pace: Duration::from_millis(60),
    ..STEADY
};

/// Results of the requests.
#[derive(Debug, Default)]
pub struct Tally {
    done: usize,
    /// Succeeded at the second attempt.
    retried: usize,
    failed: Vec<String>,
}

impl Tally {
    pub fn assert_none_failed(&self) {
        let (failed, done) = (&self.failed, self.done);
        assert!(failed.is_empty(), "{} of {done}: {failed:#?}", failed.len());
    }
}

pub struct Load {
    clients: JoinSet<Tally>,
    shared: Arc<Shared>,
}

struct Shared {
    apis: Vec<Api>,
    profile: Profile,
    is_over: AtomicBool,
    /// Of all clients together.
    rounds: AtomicUsize,
    /// Each client holds this for reading from the first attempt of a request to the last.
    requests: RwLock<()>,
}

impl Load {
    /// Starts the clients, which use all nodes in turn.
    pub fn start(apis: &[Api], profile: Profile) -> Self {
        let shared = Arc::new(Shared {
            apis: apis.to_vec(),
            profile,
            is_over: AtomicBool::new(false),
            rounds: AtomicUsize::new(0),
            requests: RwLock::new(()),
        });
        let clients = (0..profile.clients).map(|first| client(first, shared.clone()));
        Self {
            clients: clients.collect(),
            shared,
        }
    }

    pub async fn stop(self) -> Tally {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let mut all = Tally::default();
        for one in self.clients.join_all().await {
            all.done += one.done;
            all.retried += one.retried;
            all.failed.extend(one.failed);
        }
        all
    }

    /// Stops the clients once they have made some requests, however quick the test was. Panics if one failed.
    pub async fn end_without_loss(self) {
        eventually("the clients make requests", GENEROUS, async || {
            let rounds = self.shared.rounds.load(Ordering::Relaxed);
            holds(rounds > 100, format!("only {rounds} rounds"))
        })
        .await;
        let tally = self.stop().await;
        tally.assert_none_failed();
        assert!(tally.done > 100, "only {} requests were made", tally.done);
    }
}

/// Writes a key through one node and reads it through the next, beginning at node `first`.
async fn client(first: usize, shared: Arc<Shared>) -> Tally {
    // two loads may run at once, and each client must know the values of its keys
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let name = NEXT.fetch_add(1, Ordering::Relaxed);
    let mut tally = Tally::default();
    let mut n = first;
    while !shared.is_over.load(Ordering::Relaxed) {
        n += 1;
        shared.rounds.fetch_add(1, Ordering::Relaxed);
        let path = format!("/api/v1/data/load-{name}-{}", n % KEYS);
        let body = json!({ "value": n });
        let written = shared.send(n, Method::PUT, &path, Some(&body), &mut tally);
        if written.await.is_some()
            && let Some(read) = shared
                .send(n + 1, Method::GET, &path, None, &mut tally)
                .await
        {
            let found: Value = read.json().expect("JSON");
            assert_eq!(found["value"], n, "{path} does not return what was written");
        }
        sleep(shared.profile.pace).await;
    }
    tally
}

impl Shared {
    /// Sends a request to node `at`, and after a failure to the next node.
    async fn send(
        &self,
        at: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
        tally: &mut Tally,
    ) -> Option<Reply> {
        let _request = self.requests.read().await;
        let mut errors = Vec::new();
        for attempt in 0..2 {
            let api = &self.apis[(at + attempt) % self.apis.len()];
            let (error, is_unavailable) = match api.send(method.clone(), path, body).await {
                Ok(reply) if reply.status == 200 => {
                    tally.done += 1;
                    tally.retried += attempt;
                    return Some(reply);
                }
                Ok(reply) => (reply.text(), reply.status == 503),
                Err(error) => (format!("{:#}", anyhow::Error::from(error)), true),
            };
            errors.push(error);
            match self.profile.retry {
                Retry::AtOnce if is_unavailable => {}
                Retry::AtOnce => break,
                Retry::After(pause) => sleep(pause).await,
            }
        }
        let errors = errors.join("; then ");
        tally.failed.push(format!("{method} {path}: {errors}"));
        None
    }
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
    after.restarted(&before.begin_restart().await).await;
}
