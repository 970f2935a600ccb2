//! Clients with a mix of recorded operations on a few keys: reads, writes and deletes, without
//! context and with current or old contexts; batches; and bursts of writes to one hot key. Each phase
//! uses new keys, which limits the size of their histories. Old keys are sometimes read again.

pub mod expiring;
pub mod mixed;
pub mod watchers;

use std::{
    collections::HashMap,
    fmt,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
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
/// The hot key without deletes.
const HOT_REGISTER: usize = REGISTERS + VERSIONED;
/// The hot key with deletes and conditional writes.
const HOT_VERSIONED: usize = HOT_REGISTER + 1;
const KEYS: usize = HOT_VERSIONED + 1;
/// Entries of a batch; a key may appear twice.
const BATCH_KEYS: Range<usize> = 2..9;
/// Concurrent writes of a burst.
const BURST_WRITES: Range<usize> = 4..9;
/// Pause between two operations of a client, milliseconds.
const PACE_MS: Range<u64> = 2..12;

pub struct Clients {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

/// Successful operations of batches and bursts. All of them are in the history.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mix {
    pub batch_reads: usize,
    pub batch_writes: usize,
    pub batch_deletes: usize,
    pub hot_writes: usize,
    pub conditional_writes: usize,
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in [
            ("reads in batches", self.batch_reads),
            ("writes in batches", self.batch_writes),
            ("deletes in batches", self.batch_deletes),
            ("writes of hot keys", self.hot_writes),
            ("If-Match that held", self.conditional_writes),
        ] {
            writeln!(f, "{name:28} {count:8} examined")?;
        }
        Ok(())
    }
}

/// State shared by all clients.
struct Shared {
    recorder: Arc<Recorder>,
    prefix: String,
    phase: AtomicUsize,
    over: AtomicBool,
    nodes: Mutex<Vec<(String, Api)>>,
    mix: Mutex<Mix>,
}

impl Clients {
    pub fn start(
        recorder: &Arc<Recorder>,
        nodes: Vec<(String, Api)>,
        prefix: &str,
        seed: u64,
    ) -> Self {
        let mut crowd = Self::empty(recorder, nodes, prefix);
        for number in 0..CLIENTS {
            let client = Client {
                number,
                shared: crowd.shared.clone(),
                random: StdRng::seed_from_u64(seed.wrapping_mul(1000) + number as u64),
                known: HashMap::new(),
            };
            crowd.clients.spawn(client.run());
        }
        crowd
    }

    /// A crowd without clients and keys of its own, for other clients to join.
    pub fn empty(recorder: &Arc<Recorder>, nodes: Vec<(String, Api)>, prefix: &str) -> Self {
        let shared = Arc::new(Shared {
            recorder: recorder.clone(),
            prefix: prefix.to_owned(),
            phase: AtomicUsize::new(0),
            over: AtomicBool::new(false),
            nodes: Mutex::new(nodes),
            mix: Mutex::default(),
        });
        let clients = JoinSet::new();
        Self { shared, clients }
    }

    /// Switches to new keys.
    pub fn next_phase(&self) {
        self.shared.phase.fetch_add(1, Ordering::Relaxed);
    }

    /// Keys of the current phase.
    pub fn keys(&self) -> Vec<String> {
        let phase = self.shared.phase.load(Ordering::Relaxed);
        let count = if self.clients.is_empty() { 0 } else { KEYS };
        (0..count).map(|k| self.shared.key(phase, k)).collect()
    }

    /// Changes the nodes that the clients use.
    pub fn set_nodes(&self, nodes: Vec<(String, Api)>) {
        *self.shared.nodes() = nodes;
    }

    pub async fn stop(self) -> Mix {
        self.shared.over.store(true, Ordering::Relaxed);
        self.clients.join_all().await;
        *self.shared.mix()
    }
}

impl Shared {
    fn key(&self, phase: usize, key: usize) -> String {
        format!("{}-{phase}-{key}", self.prefix)
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    fn mix(&self) -> MutexGuard<'_, Mix> {
        locked(&self.mix)
    }

    fn nodes(&self) -> MutexGuard<'_, Vec<(String, Api)>> {
        locked(&self.nodes)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        while !self.shared.is_over() {
            let shared = self.shared.clone();
            let observer = Observer {
                recorder: &shared.recorder,
                client: self.number,
            };
            let phase = shared.phase.load(Ordering::Relaxed);
            let succeeded = match self.random.random_range(0..100) {
                0..3 => self.read_batch(observer, phase).await,
                3..7 => self.write_batch(observer, phase, Change::Put).await,
                7..8 => self.write_batch(observer, phase, Change::Delete).await,
                8..11 => self.burst(observer, phase).await,
                _ => usize::from(self.single_operation(observer, phase).await),
            };
            let pause_ms = match succeeded {
                0 => self.random.random_range(7..60),
                n => n as u64 * self.random.random_range(PACE_MS),
            };
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    fn any_node(&mut self) -> (String, Api) {
        let nodes = self.shared.nodes();
        nodes[self.random.random_range(0..nodes.len())].clone()
    }

    /// In a random order, so that concurrent batches lock the same keys in different orders.
    fn batch_keys(&mut self, phase: usize, numbers: Range<usize>) -> Vec<String> {
        let count = self.random.random_range(BATCH_KEYS);
        let any_key = |_| {
            self.shared
                .key(phase, self.random.random_range(numbers.clone()))
        };
        (0..count).map(any_key).collect()
    }

    async fn read_batch(&mut self, observer: Observer<'_>, phase: usize) -> usize {
        let ((node, api), keys) = (self.any_node(), self.batch_keys(phase, 0..KEYS));
        let read = observer.read_batch(&node, &api, &keys).await;
        self.shared.mix().batch_reads += read;
        read
    }

    async fn write_batch(&mut self, observer: Observer<'_>, phase: usize, change: Change) -> usize {
        let ((node, api), mut entries) = (self.any_node(), Vec::new());
        let numbers = match change {
            Change::Put => 0..KEYS,
            Change::Delete => REGISTERS..REGISTERS + VERSIONED,
        };
        for key in self.batch_keys(phase, numbers) {
            let context = self
                .known
                .get(&key)
                .filter(|_| self.random.random_bool(0.3));
            let context = context.cloned();
            entries.push((key, context));
        }
        let written = observer.write_batch(&node, &api, change, &entries).await;
        match change {
            Change::Put => self.shared.mix().batch_writes += written,
            Change::Delete => self.shared.mix().batch_deletes += written,
        }
        written
    }

    /// Concurrent writes of a hot key without context, most of them through one node, where they wait for each other.
    /// The client then reads the key, or uses the contexts of the responses in `If-Match`.
    async fn burst(&mut self, observer: Observer<'_>, phase: usize) -> usize {
        let number = self.random.random_range(HOT_REGISTER..=HOT_VERSIONED);
        let (key, usual) = (self.shared.key(phase, number), self.any_node());
        let count = self.random.random_range(BURST_WRITES);
        // one delete at least, which exempts the key from the check of registers
        let delete = self.random.random_range(0..count);
        let mut writes = Vec::new();
        for n in 0..count {
            let is_usual = self.random.random_bool(0.8);
            let node = if is_usual {
                usual.clone()
            } else {
                self.any_node()
            };
            let deletes = number == HOT_VERSIONED && (n == delete || self.random.random_bool(0.1));
            writes.push((node, if deletes { Change::Delete } else { Change::Put }));
        }
        let writes = writes.iter();
        let writes =
            writes.map(|((node, api), change)| observer.write(node, api, &key, *change, None));
        let contexts: Vec<CausalContext> = join_all(writes).await.into_iter().flatten().collect();
        self.shared.mix().hot_writes += contexts.len();

        let (node, api) = self.any_node();
        if number == HOT_VERSIONED {
            for context in &contexts {
                let held = observer.write_if(&node, &api, &key, context).await;
                self.shared.mix().conditional_writes += usize::from(held);
            }
        }
        observer.read(&node, &api, &key).await;
        contexts.len()
    }

    /// Returns whether it succeeded.
    async fn single_operation(&mut self, observer: Observer<'_>, phase: usize) -> bool {
        let (shared, (node, api)) = (self.shared.clone(), self.any_node());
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
