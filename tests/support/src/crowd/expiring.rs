//! Clients of keys that expire, beside a crowd and through its nodes: sessions, locks, and a watcher of both.
//!
//! They have keys and a history of their own, which `checks::expiry` examines.

mod locks;
mod sessions;
mod watcher;

use std::{
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use reqwest::Method;
use serde_json::Value;
use tokio::{
    task::{JoinHandle, JoinSet},
    time::sleep,
};

use super::{Clients, Shared, locked};
use crate::{
    checks::{
        expiry::{Action, History, Op, Saw},
        record::Outcome,
    },
    client::Reply,
    observer::{batches::replies_by_key, outcome},
};

const SESSION_CLIENTS: usize = 3;
const LOCK_CLIENTS: usize = 3;
const TTL_MS: Range<u64> = 1000..2000;

pub struct Expiring {
    store: Arc<Store>,
    clients: JoinSet<()>,
    watcher: JoinHandle<()>,
}

/// What these clients share.
struct Store {
    crowd: Arc<Shared>,
    prefix: String,
    next_value: AtomicU64,
    history: Mutex<History>,
    sessions: Mutex<sessions::Pool>,
    /// No client writes any more.
    is_quiet: AtomicBool,
}

impl Expiring {
    pub fn start(crowd: &Clients, seed: u64) -> Self {
        let store = Arc::new(Store {
            crowd: crowd.shared.clone(),
            prefix: format!("expiring.{}.", crowd.shared.prefix),
            next_value: AtomicU64::new(1),
            history: Mutex::default(),
            sessions: Mutex::default(),
            is_quiet: AtomicBool::new(false),
        });
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut client = || Client {
            store: store.clone(),
            random: StdRng::seed_from_u64(seeds.random()),
        };
        let mut clients = JoinSet::new();
        for _ in 0..SESSION_CLIENTS {
            clients.spawn(sessions::run(client()));
        }
        for _ in 0..LOCK_CLIENTS {
            clients.spawn(locks::run(client()));
        }
        let watcher = tokio::spawn(watcher::run(client()));
        Self {
            store,
            clients,
            watcher,
        }
    }

    /// Call it after the crowd has stopped. Gives the watcher time to see all values expire.
    pub async fn stop(self) -> History {
        self.clients.join_all().await;
        self.store.is_quiet.store(true, Ordering::Relaxed);
        self.watcher.await.expect("the watcher ends");
        let mut history = std::mem::take(&mut *locked(&self.store.history));
        history.two_clocks = self.store.crowd.recorder.times_of_two_clocks();
        history
    }
}

impl Store {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.crowd.recorder.now())
    }

    fn new_value(&self) -> u64 {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }
}

struct Client {
    store: Arc<Store>,
    random: StdRng,
}

/// A request and its response.
struct Exchange {
    node: String,
    called: Duration,
    returned: Duration,
    result: reqwest::Result<Reply>,
}

/// The part of a request that is about one key.
struct Step<'a> {
    key: &'a str,
    action: Action,
    /// What a 200 shows of the state before, if the body does not.
    if_done: Option<Saw>,
    /// What a 412 shows.
    if_failed: Option<Saw>,
}

impl<'a> Step<'a> {
    fn unconditional(key: &'a str, action: Action) -> Self {
        Self {
            key,
            action,
            if_done: None,
            if_failed: None,
        }
    }

    /// With `If-None-Match: *` or `if_absent`.
    fn if_absent(key: &'a str, action: Action) -> Self {
        Self {
            key,
            action,
            if_done: Some(Saw::Nothing),
            if_failed: Some(Saw::Something),
        }
    }

    /// One that succeeds only while the key has this value.
    fn on_value(key: &'a str, action: Action, value: u64) -> Self {
        Self {
            key,
            action,
            if_done: Some(Saw::Value(value)),
            if_failed: Some(Saw::Not(value)),
        }
    }
}

impl Client {
    fn ttl(&mut self) -> Duration {
        Duration::from_millis(self.random.random_range(TTL_MS))
    }

    async fn pause(&mut self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(millis))).await;
    }

    /// Through any node. `path` is below `/api/v1/`.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Value>,
    ) -> Exchange {
        let node = self.store.crowd.nodes().choose(&mut self.random).cloned();
        let (node, api) = node.expect("a node");
        let (path, called) = (format!("/api/v1/{path}"), self.store.now());
        let result = api.send_with(method, &path, headers, body.as_ref()).await;
        let returned = self.store.now();
        Exchange {
            node,
            called,
            returned,
            result,
        }
    }

    /// Returns the body of a 200.
    fn record(&self, step: &Step, exchange: &Exchange) -> Option<Value> {
        self.record_key(step, exchange, exchange.result.as_ref())
    }

    /// Returns for each key whether it got a 200.
    fn record_batch(&self, steps: &[Step], exchange: &Exchange) -> Vec<bool> {
        let keys: Vec<String> = steps.iter().map(|step| step.key.to_owned()).collect();
        let replies = replies_by_key(&exchange.result, &keys);
        let record = |(n, step)| {
            // the failure of a whole batch is that of each key
            let whole = exchange.result.as_ref();
            let result = replies.as_ref().map_or(whole, |all| Ok(&all[n]));
            self.record_key(step, exchange, result).is_some()
        };
        steps.iter().enumerate().map(record).collect()
    }

    fn record_key(
        &self,
        step: &Step,
        exchange: &Exchange,
        result: Result<&Reply, &reqwest::Error>,
    ) -> Option<Value> {
        let status = result.map_or(0, |reply| reply.status);
        let body: Value = result
            .ok()
            .and_then(|reply| reply.json().ok())
            .unwrap_or_default();
        let (action, saw) = match (status, step.action) {
            (200, Action::Read) => (Action::Read, Some(found_in(&body, step.key))),
            (200, action) => (action, step.if_done),
            (404, _) => (Action::Read, Some(Saw::Nothing)),
            (500, _) => panic!("{}: {body}", step.key),
            (412, _) => (Action::Read, step.if_failed),
            (_, Action::Read) => return None,
            _ if outcome(result, 0) == Outcome::Refused => return None,
            (_, action) => (action, None),
        };
        locked(&self.store.history).ops.push(Op {
            key: step.key.to_owned(),
            node: exchange.node.clone(),
            action,
            saw,
            is_acknowledged: status == 200 || action == Action::Read,
            fence: body["fence"].as_u64(),
            called: exchange.called,
            returned: exchange.returned,
        });
        (status == 200).then_some(body)
    }

    async fn read(&mut self, key: &str) {
        let exchange = self
            .send(Method::GET, &format!("data/{key}"), &[], None)
            .await;
        self.record(&Step::unconditional(key, Action::Read), &exchange);
    }
}

/// What the answer to a read or a list shows of a key.
fn found_in(body: &Value, key: &str) -> Saw {
    match body["keys"].as_array() {
        Some(keys) if keys.iter().any(|listed| listed == key) => Saw::Something,
        Some(_) => Saw::Nothing,
        None => Saw::Value(body["value"].as_u64().expect("only numbers were written")),
    }
}
