//! Runs clients under faults, records what they see, and checks it.

pub mod locks;
pub mod maps;
pub mod registers;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    env,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::endpoints,
    crowd::{Clients, mixed::Mixed},
    history::Recorder,
    nemesis::{Casualty, Fault, Nemesis},
    process,
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

use self::{
    locks::Locks,
    maps::Maps,
    registers::{KINDS, Registers},
};
use crate::{
    cases::open,
    driver::{self, ALL, Handle, Language},
    relay::{Action, Relays},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_of_the_rust_client_is_linearizable() {
    let cluster = Cluster::start(3).await;
    let faults = [Fault::Kill, Fault::Pause];
    under_faults(cluster, &[Language::Rust], &faults, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn a_history_of_all_clients_is_linearizable() {
    let cluster = Cluster::start(3).await;
    let faults = [Fault::Kill, Fault::Pause, Fault::KillAll];
    under_faults(cluster, &ALL, &faults, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes, and needs root"]
async fn long_run_all_clients_under_faults() {
    let (cluster, time) = for_a_long_run().await;
    under_faults(cluster, &ALL, &FAULTS, time).await;
}

pub const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::KillTwice,
    Fault::KillAll,
    Fault::Pause,
    Fault::Restart,
    Fault::CleanRestart(Casualty::None),
    Fault::CleanRestart(Casualty::KilledNode),
    Fault::Isolate,
    Fault::Cut,
    Fault::Wipe,
];

/// A cluster for [`FAULTS`], and how long to inject them.
pub async fn for_a_long_run() -> (Cluster, Duration) {
    process::require_root();
    let mut cluster = Cluster::empty_in_namespaces();
    if let Some(ringd) = env::var_os("RINGD_CAMPAIGN_RINGD") {
        cluster.set_program(ringd.as_ref());
    }
    let time = Duration::from_secs(setting("RINGD_CAMPAIGN_SECONDS", 120));
    (cluster.for_faults(3).await, time)
}

pub fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// A guarantee that a history breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Broken {
    Linearizability,
    /// A write with the outcome `none` took effect.
    Outcome,
    /// An update was lost, or applied twice.
    Updates,
    Exclusion,
    Fencing,
    /// A map went back to an earlier state.
    Monotonicity,
    Convergence,
}

pub type Violations = Vec<(Broken, String)>;

/// What the loads of one history share.
pub struct Run {
    /// The prefix of its keys.
    pub name: String,
    pub is_over: Cell<bool>,
    /// Multiplies the pauses between operations.
    slowdown: u64,
    began: Instant,
    random: RefCell<StdRng>,
    counts: RefCell<BTreeMap<String, u64>>,
}

impl Run {
    pub fn new(name: &str, slowdown: u64) -> Self {
        let seed = setting("RINGD_CAMPAIGN_SEED", 1);
        Self {
            name: name.to_owned(),
            is_over: Cell::new(false),
            slowdown,
            began: Instant::now(),
            random: RefCell::new(StdRng::seed_from_u64(seed)),
            counts: RefCell::default(),
        }
    }

    /// Nanoseconds since the start.
    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    fn draw(&self, range: Range<u64>) -> u64 {
        self.random.borrow_mut().random_range(range)
    }

    async fn pause(&self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.draw(millis) * self.slowdown)).await;
    }

    fn count(&self, what: String) {
        *self.counts.borrow_mut().entry(what).or_default() += 1;
    }

    /// Waits until each of these has happened again.
    pub async fn sees(&self, wanted: &[String]) {
        let before = self.counts.borrow().clone();
        eventually("every client makes progress", GENEROUS, async || {
            let counts = self.counts.borrow();
            let missing = wanted.iter().find(|w| counts.get(*w) == before.get(*w));
            holds(missing.is_none(), format!("no {missing:?}"))
        })
        .await;
    }
}

/// Each language has a client of the nodes, and one behind relays that lose responses.
/// Every fault is injected at least once, and again until `time` is over.
async fn under_faults(
    mut cluster: Cluster,
    languages: &[Language],
    faults: &[Fault],
    time: Duration,
) {
    let nodes = endpoints(&cluster);
    let relays = Relays::start(&nodes).await;
    let seed = setting("RINGD_CAMPAIGN_SEED", 1);
    let mut random = StdRng::seed_from_u64(seed);
    relays.rule(move |request| {
        if !request.is_watch() && random.random_bool(0.05) {
            Action::DropResponse
        } else {
            Action::Pass
        }
    });
    let mut clients: Vec<Handle> = Vec::new();
    let mut progress = Vec::new();
    for (number, language) in languages.iter().enumerate() {
        let driver = driver::start(*language);
        for mut endpoints in [nodes.clone(), relays.endpoints.clone()] {
            endpoints.rotate_left(number % nodes.len());
            clients.push(open(&driver, &endpoints, json!({"retry_for": 10})).await);
        }
        let kinds = KINDS
            .iter()
            .chain(&["get", "unknown outcome", "lock", "map change"]);
        progress.extend(kinds.map(|kind| format!("{language:?} {kind}")));
    }
    progress.extend(locks::CONSOLES.map(|(name, _)| format!("{name} lock")));

    // a long run leaves most of the machine idle
    let run = Run::new("history", if time.is_zero() { 2 } else { 14 });
    let (registers, locks) = (Registers::new(&run), Locks::new(&run, 3, 12));
    let maps = Maps::open(&run, &clients).await;
    let recorder = Arc::new(Recorder::new());
    let crowd = Clients::empty(&recorder, cluster.named_apis(), "unused");
    let mixed = Mixed::start(&crowd, &[], seed);
    let mut nemesis = Nemesis::new(StdRng::seed_from_u64(seed), faults);
    let inject = async {
        while nemesis.drawn() < faults.len() || run.began.elapsed() < time {
            run.pause(100..500).await;
            nemesis
                .inject_next(&mut cluster, &crowd, &mixed, &recorder)
                .await;
            relays.disconnect();
        }
        run.sees(&progress).await;
        run.is_over.set(true);
    };
    tokio::join!(
        inject,
        join_all(clients.iter().map(|client| registers.work(client, &KINDS))),
        join_all(clients.iter().map(|client| locks.work(client))),
        join_all(locks::CONSOLES.map(|console| locks.work_with_console(&nodes, console))),
        maps.work(&nodes),
    );
    eprintln!("{} s of {}", run.began.elapsed().as_secs(), nemesis.done);
    for (what, count) in run.counts.borrow().iter() {
        eprintln!("{what:36} {count:8}");
    }
    let violations = [
        registers.check(&cluster.api(0)).await,
        locks.check(),
        maps.check(GENEROUS).await,
    ];
    let violations = violations.concat();
    for (broken, how) in &violations {
        eprintln!("{broken:?}: {how}");
    }
    assert!(violations.is_empty());
}
