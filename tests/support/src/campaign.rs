//! Many clients write and read a few keys through all nodes during faults, and record a history.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Context;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    client::Api,
    cluster::Cluster,
    history::Recorder,
    observer::{Change, Observer},
    wait::{GENEROUS, eventually},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// Nodes join one by one, and the ring rebalances.
    Joins,
    /// One node at a time is killed or paused for some time.
    KillsAndPauses,
    /// Frequent short pauses, so that replicas lag behind.
    Stutter,
}

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub keys: usize,
    pub writers: usize,
    pub readers: usize,
    pub faults: Faults,
    /// The campaign ends after at least these faults, and [`enough_operations`].
    pub until: Injected,
    pub seed: u64,
}

/// Number of clients and keys.
#[derive(Debug, Clone, Copy)]
pub struct Clients {
    pub keys: usize,
    pub writers: usize,
    pub readers: usize,
    pub seed: u64,
    /// The longest pause between two operations of a client. Without pauses, the clients take all
    /// processor time, which only campaigns that must hit a narrow race need.
    pub pause_ms: u64,
}

/// Number of injected faults.
#[derive(Debug, Clone, Copy, Default)]
pub struct Injected {
    pub kills: usize,
    pub pauses: usize,
    pub joins: usize,
}

impl Injected {
    fn covers(&self, wanted: &Self) -> bool {
        self.kills >= wanted.kills && self.pauses >= wanted.pauses && self.joins >= wanted.joins
    }
}

/// Whether the clients made as many operations as each campaign must examine.
pub fn enough_operations(recorder: &Recorder) -> bool {
    let counts = recorder.counts();
    counts.reads > 200 && counts.writes > 100
}

/// Runs the plan. `prefix` must be new, so that the keys are unused.
pub async fn run(cluster: &mut Cluster, prefix: &str, plan: Plan) -> (Recorder, Injected) {
    let nodes = cluster.named_apis();
    let config = Clients {
        keys: plan.keys,
        writers: plan.writers,
        readers: plan.readers,
        seed: plan.seed,
        pause_ms: 0,
    };
    let disturbance = async |recorder: &Recorder| disturb(cluster, plan, recorder).await;
    run_until(disturbance, nodes, prefix, config).await
}

/// Runs the clients until `disturbance` completes and they made enough operations.
pub async fn run_during<T>(
    disturbance: impl Future<Output = T>,
    nodes: Vec<(String, Api)>,
    prefix: &str,
    config: Clients,
) -> (Recorder, T) {
    let disturbance = async |recorder: &Recorder| {
        let result = disturbance.await;
        eventually("enough operations", GENEROUS, async || {
            let counts = recorder.counts();
            let enough = enough_operations(recorder).then_some(());
            enough.with_context(|| format!("{counts:?}"))
        })
        .await;
        result
    };
    run_until(disturbance, nodes, prefix, config).await
}

/// Like [`run_during`], for a disturbance that depends on the operations so far.
pub async fn run_until<T>(
    disturbance: impl AsyncFnOnce(&Recorder) -> T,
    nodes: Vec<(String, Api)>,
    prefix: &str,
    config: Clients,
) -> (Recorder, T) {
    let recorder = Arc::new(Recorder::new());
    let over = Arc::new(AtomicBool::new(false));
    let mut clients = JoinSet::new();
    for number in 0..config.writers + config.readers {
        let client = Client {
            number,
            pause_ms: config.pause_ms,
            writes: number < config.writers,
            nodes: nodes.clone(),
            keys: (0..config.keys).map(|k| format!("{prefix}-{k}")).collect(),
            recorder: Arc::clone(&recorder),
            random: StdRng::seed_from_u64(config.seed * 1000 + number as u64),
        };
        clients.spawn(client.run(Arc::clone(&over)));
    }
    let injected = disturbance(&recorder).await;
    over.store(true, Ordering::Relaxed);
    clients.join_all().await;
    let recorder = Arc::into_inner(recorder).expect("all clients have stopped");
    (recorder, injected)
}

/// Injects faults until the plan is fulfilled. All nodes run afterwards.
async fn disturb(cluster: &mut Cluster, plan: Plan, recorder: &Recorder) -> Injected {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut injected = Injected::default();
    let began = Instant::now();
    let between = match plan.faults {
        Faults::Joins | Faults::KillsAndPauses => 200..1500,
        Faults::Stutter => 5..60,
    };
    while !injected.covers(&plan.until) || !enough_operations(recorder) {
        assert!(
            began.elapsed() < 2 * GENEROUS,
            "the campaign does not end: {injected:?}, {:?}",
            recorder.counts()
        );
        sleep(Duration::from_millis(random.random_range(between.clone()))).await;
        if plan.faults == Faults::Joins {
            if injected.joins < plan.until.joins {
                let seeds = cluster.seed(random.random_range(0..cluster.nodes.len()));
                cluster.add(&seeds).await;
                cluster.agree().await;
                injected.joins += 1;
            }
            continue;
        }
        let victim = random.random_range(0..cluster.nodes.len());
        let kill = plan.faults == Faults::KillsAndPauses && random.random_bool(0.5);
        let down = match plan.faults {
            Faults::Stutter => random.random_range(5..80),
            // some are marked dead, with the intervals of `FAST_DETECTION`
            _ => random.random_range(200..2500),
        };
        if kill {
            injected.kills += 1;
            cluster.nodes[victim].kill9();
            sleep(Duration::from_millis(down)).await;
            let seeds = cluster.seed((victim + 1) % cluster.nodes.len());
            cluster.nodes[victim].start(&seeds);
        } else {
            injected.pauses += 1;
            cluster.nodes[victim].pause();
            sleep(Duration::from_millis(down)).await;
            cluster.nodes[victim].resume();
        }
    }
    injected
}

struct Client {
    number: usize,
    pause_ms: u64,
    writes: bool,
    nodes: Vec<(String, Api)>,
    keys: Vec<String>,
    recorder: Arc<Recorder>,
    random: StdRng,
}

impl Client {
    async fn run(mut self, over: Arc<AtomicBool>) {
        let recorder = self.recorder.clone();
        let observer = Observer {
            recorder: &recorder,
            client: self.number,
        };
        while !over.load(Ordering::Relaxed) {
            let (node, api) = self.nodes[self.random.random_range(0..self.nodes.len())].clone();
            let key = self.keys[self.random.random_range(0..self.keys.len())].clone();
            let answered = if self.writes {
                let put = observer.write(&node, &api, &key, Change::Put, None);
                put.await.is_some()
            } else {
                observer.read(&node, &api, &key).await.is_some()
            };
            let pause_ms = if answered { self.pause_ms } else { 50 };
            if pause_ms > 0 {
                let pause_ms = self.random.random_range(0..=pause_ms);
                sleep(Duration::from_millis(pause_ms)).await;
            }
        }
    }
}
