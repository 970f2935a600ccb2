//! Clients that send all kinds of HTTP requests and Redis commands for the same keys, and watchers of these keys.
//!
//! They have keys and a history of their own, which `checks::mixed` examines.

mod merged;
mod pool;
mod redis;
mod request;
mod stranded;

use std::{
    collections::BTreeMap,
    ops::Range,
    panic::resume_unwind,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use linearizability::Timing;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{task::JoinSet, time::sleep};

pub use self::request::{KINDS, Kind};
use self::{pool::Pool, request::Request};
use super::{Clients, Shared, locked, watchers::Watchers};
use crate::{
    checks::mixed::{History, Op},
    client::Api,
    wait::{GENEROUS, eventually, holds},
};

/// Each has one request at a time, which limits the overlapping operations of a key.
const CLIENTS: usize = 6;
/// Pause between two requests of a client, milliseconds.
const PACE_MS: Range<u64> = 0..20;
/// The same after a request that failed.
const BACKOFF_MS: Range<u64> = 20..80;
/// Counted like a kind of request: a read found that tombstone GC had removed its key.
const COLLECTED: &str = "reads after tombstone GC";

/// A node's ID and client.
type Target = (String, Api);

pub struct Mixed {
    store: Arc<Store>,
    clients: JoinSet<()>,
    watchers: Watchers,
}

/// What these clients share.
struct Store {
    crowd: Arc<Shared>,
    kinds: Vec<Kind>,
    /// Source of values and seeds.
    counter: AtomicU64,
    pool: Mutex<Pool>,
    history: Mutex<History>,
    /// Successful requests by kind, and other cases that the run should contain.
    counts: Mutex<BTreeMap<String, usize>>,
    /// After the faults: the kinds that have yet to succeed. On a slow machine, chance alone would take too long.
    lacking: Mutex<Vec<Kind>>,
}

impl Mixed {
    /// Without `kinds`, it starts no client.
    pub fn start(crowd: &Clients, kinds: &[Kind], seed: u64) -> Self {
        let prefix = format!("mixed.{}.", crowd.shared.prefix);
        let store = Arc::new(Store {
            crowd: crowd.shared.clone(),
            kinds: kinds.to_vec(),
            counter: AtomicU64::new(1),
            pool: Mutex::new(Pool::new(&prefix)),
            history: Mutex::default(),
            counts: Mutex::default(),
            lacking: Mutex::default(),
        });
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut clients = JoinSet::new();
        let count = if kinds.is_empty() { 0 } else { CLIENTS };
        for number in 0..count {
            clients.spawn(run(
                store.clone(),
                number,
                StdRng::seed_from_u64(seeds.random()),
            ));
        }
        Self {
            store,
            clients,
            watchers: Watchers::steady(crowd, &prefix, seeds.random()),
        }
    }

    /// Waits until each kind of request has succeeded. With `expects_gc`, also until a key was used after its
    /// tombstone had been collected.
    pub async fn wait_for_coverage(&mut self, expects_gc: bool) {
        let mut needed: Vec<String> = self
            .store
            .kinds
            .iter()
            .map(|kind| format!("{kind:?}"))
            .collect();
        needed.extend(expects_gc.then(|| COLLECTED.to_owned()));
        eventually("the mixed load is complete", GENEROUS, async || {
            if let Some(Err(error)) = self.clients.try_join_next() {
                resume_unwind(error.into_panic());
            }
            needed.retain(|name| !locked(&self.store.counts).contains_key(name));
            let mut lacking = self.store.kinds.clone();
            lacking.retain(|kind| needed.contains(&format!("{kind:?}")));
            *locked(&self.store.lacking) = lacking;
            if needed == [COLLECTED] {
                // on a fast machine, only the keys that were replaced rest for longer than the grace period
                self.store.read_all(&self.store.keys()).await;
            }
            holds(needed.is_empty(), format!("it lacks {needed:?}"))
        })
        .await;
    }

    /// Call it after the crowd has stopped. Reads each key once more, and prints what the load contained.
    pub async fn stop(self) -> History {
        self.clients.join_all().await;
        let keys = self.store.keys();
        self.store.read_all(&keys).await;
        let mut history = std::mem::take(&mut *locked(&self.store.history));
        history.watches = self.watchers.stop_now().await;
        eprintln!("{} mixed keys", keys.len());
        for (name, count) in locked(&self.store.counts).iter() {
            eprintln!("{name:28} {count:8} examined");
        }
        history
    }
}

impl Store {
    fn next_number(&self) -> u64 {
        self.counter.fetch_add(1, Ordering::Relaxed)
    }

    fn keys(&self) -> Vec<String> {
        locked(&self.history).keys.keys().cloned().collect()
    }

    fn count(&self, name: &str) {
        *locked(&self.counts).entry(name.to_owned()).or_default() += 1;
    }

    fn count_unknown(&self, key: &str) {
        locked(&self.pool).usage(key).unknown += 1;
        self.count("unknown outcomes");
    }

    /// Of an operation that has just ended. Only a write can have an unknown outcome.
    fn timing(&self, is_elected: bool, is_unknown: bool) -> Timing {
        let recorder = &self.crowd.recorder;
        Timing {
            failed_at: (is_unknown && !is_elected).then(|| recorder.now()),
            is_elected,
            skew: recorder.skew().as_nanos() as u64,
        }
    }

    fn add_to_history(&self, key: &str, op: Op) {
        let mut history = locked(&self.history);
        history.keys.entry(key.to_owned()).or_default().push(op);
    }

    /// Sends a request of this kind with random arguments. Returns whether a response decided it.
    async fn send_random(
        &self,
        node: &Target,
        kind: Kind,
        keys: &[String],
        random: &mut StdRng,
    ) -> bool {
        match kind {
            Kind::Redis(command) => self.call(node, &[command], &keys[..1], random).await,
            Kind::Pipeline => self.pipeline(node, keys, random).await,
            _ => {
                self.send(node, &Request::draw(self, kind, keys, random))
                    .await
            }
        }
    }

    fn any_kind(&self, random: &mut StdRng) -> Kind {
        let lacking = locked(&self.lacking).choose(random).copied();
        if let Some(kind) = lacking.filter(|_| random.random_bool(0.3)) {
            return kind;
        }
        *self
            .kinds
            .choose_weighted(random, |kind| kind.weight())
            .expect("a kind of request")
    }

    fn node(&self, number: usize) -> Target {
        let nodes = self.crowd.nodes();
        nodes[number % nodes.len()].clone()
    }

    /// Reads each key, with retries.
    async fn read_all(&self, keys: &[String]) {
        let read_part = async |client: usize| {
            for key in keys.iter().skip(client).step_by(CLIENTS) {
                eventually(&format!("a read of {key}"), GENEROUS, async || {
                    let request = Request::read(key);
                    holds(self.send(&self.node(client), &request).await, "it failed")
                })
                .await;
            }
        };
        join_all((0..CLIENTS).map(read_part)).await;
    }
}

/// A client stays at one node during a fault. Otherwise all would soon wait for a paused node.
async fn run(store: Arc<Store>, number: usize, mut random: StdRng) {
    while !store.crowd.is_over() {
        let node = store.node(number + store.crowd.phase.load(Ordering::Relaxed));
        let kind = store.any_kind(&mut random);
        let has_many_keys = kind.is_batch() || (kind == Kind::Pipeline && random.random());
        let keys = locked(&store.pool).pick(has_many_keys, &mut random);
        let is_decided = store.send_random(&node, kind, &keys, &mut random).await;
        let pause_ms = random.random_range(if is_decided { PACE_MS } else { BACKOFF_MS });
        sleep(Duration::from_millis(pause_ms)).await;
    }
}
