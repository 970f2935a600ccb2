//! Seeded sequences of an application's events, checked against the invariants of the clients.
//!
//! Each sequence has its own key, relays and client. A sequence that no fault has overlapped is *calm*, and some
//! invariants hold only then. In a third of the sequences, the relays retry writes as nginx does.

mod lock;
mod registry;
mod sequence;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use rand::{SeedableRng, rngs::StdRng};
use ringmaster_client::Client;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::endpoints,
    crowd::{Clients, mixed::Mixed},
    history::Recorder,
    nemesis::Nemesis,
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

use self::sequence::Sequence;
use crate::{
    cases::open,
    driver::{self, ALL, Handle},
    history::{FAULTS, for_a_long_run, setting},
    released,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Invariant {
    /// A block that succeeds overlaps no other holder, unless it has released the lock itself.
    Exclusion,
    /// Without a fault or a delete, no lock is lost; `held()` never becomes true again.
    Tenure,
    /// After a close or a cancellation, and the last block, a healthy cluster keeps no claim.
    NoClaimLeft,
    /// A registration deletes only a version that it wrote.
    Ownership,
    /// No watch ends or loses an event silently. A call that does not end fails the test by itself.
    Watch,
    /// A lingering map keeps a healthy instance, and drops a dead one.
    Registry,
    /// A burst succeeds, on a bounded number of connections.
    Connections,
    /// An update that succeeds counts once, and one with an unknown outcome at most once.
    Once,
    /// The callers of one lock in one client hold it one after the other, and a healthy cluster serves them all.
    Turns,
}

/// What the sequences of one run share.
struct World {
    nodes: Vec<String>,
    operator: Client,
    /// Clients of the nodes, which compete for the locks.
    rivals: Vec<Handle>,
    /// Odd during a fault.
    faults: Cell<u64>,
    pause: Duration,
    next_seed: Cell<u64>,
    is_over: Cell<bool>,
    counts: RefCell<BTreeMap<String, u64>>,
    violations: RefCell<Vec<(Invariant, String)>>,
}

impl World {
    async fn new(cluster: &Cluster, rivals: &[Handle]) -> Self {
        let nodes = endpoints(cluster);
        let rivals = rivals
            .iter()
            .map(|driver| open(driver, &nodes, json!({"retry_for": 20})));
        let operator = Client::builder(&nodes).retry_for(GENEROUS).build();
        Self {
            rivals: join_all(rivals).await,
            operator: operator.expect("a client"),
            nodes,
            faults: Cell::new(0),
            pause: Duration::ZERO,
            next_seed: Cell::new(setting("RINGD_CAMPAIGN_SEED", 1) * 1_000_000),
            is_over: Cell::new(false),
            counts: RefCell::default(),
            violations: RefCell::default(),
        }
    }

    fn count(&self, what: impl Into<String>) {
        *self.counts.borrow_mut().entry(what.into()).or_default() += 1;
    }

    fn report(&self, invariant: Invariant, how: String) {
        eprintln!("{invariant:?}: {how}");
        self.violations.borrow_mut().push((invariant, how));
    }

    /// Runs sequences with each driver, so many side by side, until `end` returns.
    async fn run(&self, drivers: &[Handle], each: usize, end: impl Future<Output = ()>) {
        let workers = drivers.iter().cycle().take(each * drivers.len());
        let workers = workers.map(async |driver| {
            while !self.is_over.get() {
                let seed = self.next_seed.replace(self.next_seed.get() + 1);
                Sequence::new(self, driver, seed).await.play().await;
                sleep(self.pause).await;
            }
        });
        let registry = registry::Registry::open(self, drivers).await;
        let end = async {
            end.await;
            self.is_over.set(true);
        };
        tokio::join!(end, join_all(workers), registry.follow());
        for (what, count) in self.counts.borrow().iter() {
            eprintln!("{what:36} {count:8}");
        }
    }
}

/// Today's clients, and also those of the release.
fn with_rivals() -> (Vec<Handle>, Vec<Handle>) {
    let drivers = Vec::from(ALL.map(driver::start));
    (drivers.clone(), [drivers, released::drivers()].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn sequences_of_the_application_break_no_invariant() {
    let (cluster, (drivers, rivals)) = (Cluster::start(1).await, with_rivals());
    let world = World::new(&cluster, &rivals).await;
    let last = world.next_seed.get() + 120;
    let end = eventually("enough sequences", 2 * GENEROUS, async || {
        holds(world.next_seed.get() >= last, "not yet")
    });
    world.run(&drivers, 4, end).await;
    assert_eq!(world.violations.take(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes, and needs root"]
async fn long_run_sequences_under_faults() {
    let ((mut cluster, time), (drivers, rivals)) = (for_a_long_run().await, with_rivals());
    let mut world = World::new(&cluster, &rivals).await;
    world.pause = Duration::from_millis(500);
    let (recorder, seed) = (Arc::new(Recorder::new()), world.next_seed.get());
    let crowd = Clients::empty(&recorder, cluster.named_apis(), "unused");
    let mixed = Mixed::start(&crowd, &[], seed);
    let mut nemesis = Nemesis::new(StdRng::seed_from_u64(seed), &FAULTS);
    let began = Instant::now();
    let inject = async {
        while began.elapsed() < time {
            // the time for calm sequences
            sleep(Duration::from_secs(8)).await;
            world.faults.set(world.faults.get() + 1);
            nemesis
                .inject_next(&mut cluster, &crowd, &mixed, &recorder)
                .await;
            cluster.all_agree().await;
            world.faults.set(world.faults.get() + 1);
        }
    };
    world.run(&drivers, 2, inject).await;
    eprintln!("{} s of {}", began.elapsed().as_secs(), nemesis.done);
    assert_eq!(world.violations.take(), []);
}
