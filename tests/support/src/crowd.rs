//! Clients with a mix of recorded operations on a few keys: reads, writes and deletes, without
//! context and with current or old contexts. Each phase uses new keys, which limits the size of
//! their histories. Old keys are sometimes read again.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    client::Api,
    history::Recorder,
    observer::{CausalContext, Change, Observer},
};

const CLIENTS: usize = 8;
/// Keys per phase without deletes, which are checked for linearizability.
const REGISTERS: usize = 3;
/// Keys per phase with all operations.
const VERSIONED: usize = 3;
/// Pause between two operations of a client, milliseconds.
const PACE_MS: std::ops::Range<u64> = 2..12;

pub struct Clients {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

/// State shared by all clients.
struct Shared {
    recorder: Arc<Recorder>,
    prefix: String,
    phase: AtomicUsize,
    over: AtomicBool,
    nodes: Mutex<Vec<(String, Api)>>,
}

impl Clients {
    pub fn start(
        recorder: &Arc<Recorder>,
        nodes: Vec<(String, Api)>,
        prefix: &str,
        seed: u64,
    ) -> Self {
        let shared = Arc::new(Shared {
            recorder: recorder.clone(),
            prefix: prefix.to_owned(),
            phase: AtomicUsize::new(0),
            over: AtomicBool::new(false),
            nodes: Mutex::new(nodes),
        });
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            let client = Client {
                number,
                shared: shared.clone(),
                random: StdRng::seed_from_u64(seed.wrapping_mul(1000) + number as u64),
                known: HashMap::new(),
            };
            clients.spawn(client.run());
        }
        Self { shared, clients }
    }

    /// Switches to new keys.
    pub fn next_phase(&self) {
        self.shared.phase.fetch_add(1, Ordering::Relaxed);
    }

    /// Keys of the current phase.
    pub fn keys(&self) -> Vec<String> {
        let phase = self.shared.phase.load(Ordering::Relaxed);
        let keys = 0..REGISTERS + VERSIONED;
        keys.map(|k| self.shared.key(phase, k)).collect()
    }

    /// Changes the nodes that the clients use.
    pub fn set_nodes(&self, nodes: Vec<(String, Api)>) {
        *self.shared.nodes() = nodes;
    }

    pub async fn stop(self) {
        self.shared.over.store(true, Ordering::Relaxed);
        self.clients.join_all().await;
    }
}

impl Shared {
    fn key(&self, phase: usize, key: usize) -> String {
        format!("{}-{phase}-{key}", self.prefix)
    }

    fn nodes(&self) -> std::sync::MutexGuard<'_, Vec<(String, Api)>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Client {
    number: usize,
    shared: Arc<Shared>,
    random: StdRng,
    /// Last context of each key, which may be outdated when used.
    known: HashMap<String, CausalContext>,
}

impl Client {
    async fn run(mut self) {
        while !self.shared.over.load(Ordering::Relaxed) {
            if !self.run_operation().await {
                sleep(Duration::from_millis(self.random.random_range(5..50))).await;
            }
            sleep(Duration::from_millis(self.random.random_range(PACE_MS))).await;
        }
    }

    /// Runs one operation and returns whether it succeeded.
    async fn run_operation(&mut self) -> bool {
        let shared = self.shared.clone();
        let observer = Observer {
            recorder: &shared.recorder,
            client: self.number,
        };
        let (node, api) = {
            let nodes = shared.nodes();
            nodes[self.random.random_range(0..nodes.len())].clone()
        };
        let phase = shared.phase.load(Ordering::Relaxed);
        let number = self.random.random_range(0..REGISTERS + VERSIONED);
        let dice = self.random.random_range(0..100);
        if dice < 8 && phase > 0 {
            let old = shared.key(self.random.random_range(0..phase), number);
            return observer.read(&node, &api, &old).await.is_some();
        }
        let key = shared.key(phase, number);
        if dice < 50 {
            let read = observer.read(&node, &api, &key).await;
            let answered = read.is_some();
            if let Some((_, Some(context))) = read {
                self.known.insert(key, context);
            }
            return answered;
        }
        let known = self.known.get(&key);
        let (change, context) = match dice {
            50..65 => (Change::Put, None),
            65..85 => (Change::Put, known),
            _ if number < REGISTERS => (Change::Put, None),
            85..93 => (Change::Delete, known),
            _ => (Change::Delete, None),
        };
        let write = observer.write(&node, &api, &key, change, context);
        let learned = write.await;
        let answered = learned.is_some();
        if let Some(learned) = learned
            && self.random.random_bool(0.5)
        {
            self.known.insert(key, learned);
        }
        answered
    }
}
