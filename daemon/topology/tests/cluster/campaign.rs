//! Every kind of ring change, with every participant crashing at every step, under client load and with lost
//! and delayed messages.
//!
//! Checks: each epoch has one topology; no read misses what was acknowledged or read before it began, and
//! afterwards every quorum holds it; partitions with enough live replicas stay available; the change is
//! finished or reverted, and removed nodes have stopped.

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::{api::ring::Change, id::NodeId, quorum::partition_counts};
use tokio::{task::JoinSet, time::sleep};

use super::simulated::{Checks, Cluster, Filling};
use super::*;
use crate::fixture::PARTITIONS;

/// For a change to end, including all crashes and waits.
const END: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Join,
    JoinTwo,
    Leave,
    LeaveToTwo,
    Remove,
    Replace,
    Rebalance,
    Cancel,
    /// From three replicas to five.
    Raise,
    /// From five to three.
    Lower,
    LowerToOne,
}

const KINDS: [Kind; 11] = [
    Kind::Join,
    Kind::JoinTwo,
    Kind::Leave,
    Kind::LeaveToTwo,
    Kind::Remove,
    Kind::Replace,
    Kind::Rebalance,
    Kind::Cancel,
    Kind::Raise,
    Kind::Lower,
    Kind::LowerToOne,
];

/// The node that crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    None,
    /// The first in the proposer order.
    Driver,
    Gainer,
    /// The node that the change removes. If it is already dead, it restarts instead.
    Leaver,
    OldReplica,
}

const ROLES: [Role; 5] = [
    Role::None,
    Role::Driver,
    Role::Gainer,
    Role::Leaver,
    Role::OldReplica,
];

/// What the crashed node loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Nothing,
    Store,
    DataDirectory,
    /// Lost, and back at a later start, after the node had been rebuilt.
    OldDataDirectory,
}

/// One change with one crash.
#[derive(Debug, Clone, Copy)]
struct Scenario {
    kind: Kind,
    role: Role,
    step: u64,
    seed: u64,
    filling: Filling,
    loss: Loss,
    /// Whether the topology lists data directories.
    lists: bool,
}

/// Partitions without client load during the change, so that no write or read repair hides a lost copy.
fn idle_partitions() -> impl Iterator<Item = u16> {
    (0..PARTITIONS).step_by(4)
}

struct Run {
    cluster: Cluster,
    random: StdRng,
    clients: JoinSet<()>,
}

impl Kind {
    fn nodes(self) -> &'static [&'static str] {
        match self {
            Self::LeaveToTwo | Self::LowerToOne => &["n1", "n2", "n3"],
            Self::Remove | Self::Rebalance | Self::Raise | Self::Lower => {
                &["n1", "n2", "n3", "n4", "n5"]
            }
            _ => &["n1", "n2", "n3", "n4"],
        }
    }

    fn leaver(self) -> Option<&'static str> {
        match self {
            Self::Leave | Self::LeaveToTwo | Self::Remove | Self::Replace => Some("n3"),
            _ => None,
        }
    }

    fn change(self) -> Option<Change> {
        let node = id("n3");
        match self {
            Self::Join | Self::JoinTwo => None,
            Self::Leave | Self::LeaveToTwo | Self::Cancel => Some(Change::Leave { node }),
            Self::Remove => Some(Change::Remove { node }),
            Self::Replace => Some(Change::Replace {
                dead: node,
                with: id("n9"),
            }),
            Self::Rebalance => Some(Change::Rebalance {}),
            Self::Raise => Some(Change::Replicas { count: 5 }),
            Self::Lower => Some(Change::Replicas { count: 3 }),
            Self::LowerToOne => Some(Change::Replicas { count: 1 }),
        }
    }
}

impl Run {
    /// A settled cluster under client load.
    async fn prepare(scenario: Scenario) -> Self {
        let Scenario {
            kind,
            seed,
            filling,
            lists,
            ..
        } = scenario;
        let cluster = if lists {
            Cluster::founded("n1")
        } else {
            Cluster::founded_without_directories("n1")
        };
        cluster.set_bootstrap_mode(filling, seed);
        let others = &kind.nodes()[1..];
        for name in others {
            cluster.start(name);
        }
        cluster.until_settled_with(kind.nodes().len(), SOON).await;
        if kind == Kind::Lower {
            assert!(
                cluster
                    .order(&id("n1"), &Change::Replicas { count: 5 })
                    .await
            );
            for name in kind.nodes() {
                cluster
                    .until(name, SOON, |t| t.replication_factor == 5)
                    .await;
            }
        }
        let mut clients = JoinSet::new();
        cluster.lose_messages(seed, 0.08);
        for partition in 0..PARTITIONS {
            if idle_partitions().any(|p| p == partition) {
                for _ in 0..3 {
                    cluster.is_available(partition, SOON).await;
                }
                continue;
            }
            clients.spawn(cluster.clone().client(partition, true));
            clients.spawn(cluster.clone().client(partition, false));
        }
        sleep(Duration::from_secs(2)).await;
        Self {
            cluster,
            random: StdRng::seed_from_u64(seed),
            clients,
        }
    }

    /// Sets up the precondition of the change and starts it.
    async fn begin(&mut self, kind: Kind) {
        match kind {
            Kind::Join => self.cluster.start("n9"),
            Kind::JoinTwo => {
                self.cluster.start("n8");
                self.cluster.start("n9");
            }
            Kind::Remove => self.cluster.crash("n3"),
            Kind::Replace => {
                self.cluster.crash("n3");
                self.cluster.start_candidate("n9");
            }
            Kind::Rebalance => {
                for (name, zone) in [("n1", "x"), ("n2", "x"), ("n3", "y"), ("n4", "z")] {
                    self.cluster.edit(name, |m| m.zone = zone.into());
                }
                let zoned = |t: &Topology| t.members[3].zone == "z";
                self.cluster.until("n1", END, zoned).await;
                self.cluster.until("n2", END, zoned).await;
            }
            Kind::Leave
            | Kind::LeaveToTwo
            | Kind::Cancel
            | Kind::Raise
            | Kind::Lower
            | Kind::LowerToOne => {}
        }
        if let Some(change) = kind.change() {
            self.order(&change).await;
        }
    }

    /// Retries through random nodes until the change is under way, or for a cancel until none is.
    async fn order(&mut self, change: &Change) {
        let began = tokio::time::Instant::now();
        loop {
            let nodes = self.cluster.coordinators();
            let through = &nodes[self.random.random_range(0..nodes.len())];
            let before = self.cluster.handle(through.as_str()).current();
            let is_cancel = matches!(change, Change::Cancel {});
            if before.is_some_and(|t| t.transition.is_some() != is_cancel)
                || self.cluster.order(through, change).await
            {
                return;
            }
            assert!(began.elapsed() < END, "{change:?} is not accepted");
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// A random node with this role.
    fn pick(&mut self, kind: Kind, role: Role) -> Option<NodeId> {
        let nodes = self.cluster.coordinators();
        let ring = nodes
            .iter()
            .filter_map(|n| self.cluster.handle(n.as_str()).current())
            .max_by_key(|t| t.epoch)?;
        let gainers = transition::gainers(&ring);
        let pool: Vec<NodeId> = match role {
            Role::None => return None,
            Role::Driver => return nodes.first().cloned(),
            Role::Leaver => kind.leaver().map(id).into_iter().collect(),
            Role::Gainer => gainers.into_iter().collect(),
            Role::OldReplica => {
                let old: BTreeSet<NodeId> = ring.settled_members().map(|m| m.id.clone()).collect();
                old.into_iter().filter(|n| !gainers.contains(n)).collect()
            }
        };
        if pool.is_empty() {
            return None;
        }
        Some(pool[self.random.random_range(0..pool.len())].clone())
    }

    /// Restarts a crashed node.
    async fn revive(&self, victim: &NodeId, loss: Loss) {
        let name = victim.as_str();
        if loss != Loss::Nothing {
            self.cluster.lose_data(victim);
        }
        if matches!(loss, Loss::Nothing | Loss::Store) {
            return self.cluster.revive(name).await;
        }
        let coordinators = self.cluster.coordinators();
        let has_member = |n: &&NodeId| {
            let ring = self.cluster.handle(n.as_str()).current();
            ring.is_some_and(|t| t.contains(victim))
        };
        match coordinators.iter().find(has_member) {
            Some(seed) => {
                self.cluster.restart_wiped(name, seed.as_str()).await;
            }
            // it had not been admitted
            None => self.cluster.start(name),
        }
    }

    /// Waits until no node is missing data.
    async fn until_recovered(&self) {
        let began = tokio::time::Instant::now();
        let lacks = |n: &NodeId| {
            let handle = self.cluster.handle(n.as_str());
            handle.inner.identity.needs_refill()
        };
        while self.cluster.up().iter().any(lacks) {
            assert!(began.elapsed() < END, "lost data is not recovered");
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until a node is at this epoch.
    async fn until_epoch(&self, epoch: u64) {
        let began = tokio::time::Instant::now();
        loop {
            let reached = |n: &NodeId| {
                let ring = self.cluster.handle(n.as_str()).current();
                ring.is_some_and(|t| t.epoch >= epoch)
            };
            if self.cluster.coordinators().iter().any(reached) {
                return;
            }
            assert!(began.elapsed() < END, "epoch {epoch} is not committed");
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Partitions with enough live replicas accept writes.
    async fn check_available(&self) {
        let up: BTreeSet<NodeId> = self.cluster.up().into_iter().collect();
        let rings = self.cluster.coordinators();
        let ring = rings
            .iter()
            .filter_map(|n| self.cluster.handle(n.as_str()).current())
            .max_by_key(|t| t.epoch)
            .expect("a node is up");
        let counts = partition_counts(&ring, &up);
        let mut writable = 0;
        for p in 0..ring.partition_count() {
            let needed = ring.requirement(p, ringmaster_shared::topology::Access::Write);
            if needed.is_met(&up) {
                let available = self.cluster.is_available(p, Duration::from_secs(60)).await;
                assert!(available, "partition {p} of {ring:?}, up: {up:?}");
                writable += 1;
            }
        }
        assert!(writable >= counts.quorum);
    }

    /// Waits until all running nodes are at one epoch without a change under way.
    async fn until_settled(&self) -> Topology {
        let began = tokio::time::Instant::now();
        loop {
            let nodes = self.cluster.coordinators();
            let rings: BTreeSet<(u64, bool)> = nodes
                .iter()
                .filter_map(|n| self.cluster.handle(n.as_str()).current())
                .map(|t| (t.epoch, t.transition.is_some()))
                .collect();
            // any other running node has yet to learn that it was removed
            let waiting = self.cluster.candidates();
            let all_in = nodes.len() + waiting == self.cluster.up().len();
            if all_in && rings.len() == 1 && rings.iter().all(|(_, change)| !change) {
                let ring = self.cluster.handle(nodes[0].as_str()).current();
                return (*ring.expect("one")).clone();
            }
            let seen: Vec<_> = self.cluster.up();
            assert!(began.elapsed() < END, "not settled: {rings:?}, up {seen:?}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn run(scenario: Scenario) -> Checks {
    let Scenario {
        kind,
        role,
        step,
        loss,
        ..
    } = scenario;
    let mut run = Run::prepare(scenario).await;
    let base = run.cluster.handle("n1").current().expect("one").epoch;
    let base = base + u64::from(kind == Kind::Rebalance) * 10;
    run.begin(kind).await;
    let now = run.cluster.coordinators();
    let now = now
        .iter()
        .filter_map(|n| run.cluster.handle(n.as_str()).current());
    let now = now.map(|t| t.epoch).max().expect("a node is up");
    let first = if base > now { now } else { base + 1 };
    if kind == Kind::Cancel {
        let pause = run.random.random_range(0..60);
        sleep(Duration::from_millis(pause)).await;
        // may be too late, then the change is finished
        if let Some(through) = run.cluster.coordinators().first() {
            run.cluster.order(through, &Change::Cancel {}).await;
        }
    } else {
        run.until_epoch(first + step).await;
    }
    let mut lost = None;
    if let Some(victim) = run.pick(kind, role) {
        let down = run.cluster.is_down(&victim);
        if !down {
            if loss == Loss::Store {
                let identity = run.cluster.handle(victim.as_str()).inner.identity.clone();
                run.cluster.crash(victim.as_str());
                identity.mark_data_lost().expect("writes");
            } else {
                run.cluster.crash(victim.as_str());
            }
        }
        // shorter and longer than `GAINER_DOWN_MAX`
        let downtime = [300, 4_000, 20_000, 50_000][run.random.random_range(0..4)];
        sleep(Duration::from_millis(downtime)).await;
        if downtime > 10_000 {
            run.check_available().await;
        }
        if !run.cluster.has_departed(&victim) {
            run.revive(&victim, loss).await;
            lost = (loss != Loss::Nothing).then_some(victim);
        }
    }
    // a node whose join was aborted joins again
    run.until_settled().await;
    run.until_recovered().await;
    if let Some(node) = lost.as_ref().filter(|_| loss == Loss::OldDataDirectory)
        && run.until_settled().await.contains(node)
    {
        // long enough for writes that the old directory misses
        sleep(Duration::from_secs(5)).await;
        run.cluster.restart_with_old_directory(node.as_str()).await;
        sleep(Duration::from_secs(5)).await;
        run.until_recovered().await;
    }
    let ring = run.until_settled().await;
    run.clients.shutdown().await;
    // messages in flight arrive or are refused
    sleep(Duration::from_secs(5)).await;
    run.cluster.assert_one_content_per_epoch();
    let mut checks = run.cluster.checks();
    checks
        .violations
        .extend(run.cluster.every_quorum_knows(&ring));
    if let Some(lost) = lost {
        let idle = idle_partitions();
        checks
            .violations
            .extend(run.cluster.lacks(&lost, &ring, idle));
    }
    if let Some(leaver) = kind.leaver() {
        let (leaver, removed) = (id(leaver), !ring.contains(&id(leaver)));
        assert!(
            !removed || run.cluster.is_down(&leaver),
            "a removed node runs"
        );
        assert!(
            removed || !run.cluster.has_departed(&leaver),
            "a member stopped"
        );
    }
    let length = usize::from(ring.replication_factor).min(ring.members.len());
    assert!(ring.table.iter().all(|row| row.len() == length), "{ring:?}");
    assert!(run.cluster.lost() > 0, "no message was lost");
    checks
}

/// Runs the scenario in its own runtime with paused time.
fn simulate(scenario: Scenario) -> Checks {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(run(scenario))
}

/// `RINGD_CAMPAIGN_SEED` sets the first seed, `RINGD_CAMPAIGN_ROUNDS` the number of seeds.
fn from_environment(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.and_then(|v| v.parse().ok()).unwrap_or(default)
}

fn campaign(kinds: &[Kind], losses: &[Loss]) {
    let first = from_environment("RINGD_CAMPAIGN_SEED", 1);
    let rounds = from_environment("RINGD_CAMPAIGN_ROUNDS", 1);
    for seed in first..first + rounds {
        for kind in kinds {
            for role in ROLES {
                let pointless = role == Role::Leaver && kind.leaver().is_none();
                let steps = if role == Role::None { 0..1 } else { 0..3 };
                for (step, loss) in steps.flat_map(|s| losses.iter().map(move |l| (s, *l))) {
                    let scenario = Scenario {
                        kind: *kind,
                        role,
                        step,
                        seed,
                        filling: Filling::FromAQuorum,
                        loss,
                        lists: true,
                    };
                    if pointless || (loss != Loss::Nothing && role == Role::None) {
                        continue;
                    }
                    eprintln!("{scenario:?}");
                    let checks = simulate(scenario);
                    assert_eq!(checks.violations, Vec::<String>::new(), "{scenario:?}");
                    assert!(checks.acknowledged > 50 && checks.reads > 50, "{checks:?}");
                }
            }
        }
    }
}

#[test]
fn joins_survive_every_crash() {
    campaign(&KINDS[..2], &[Loss::Nothing]);
}

#[test]
fn leaves_survive_every_crash() {
    campaign(&KINDS[2..4], &[Loss::Nothing]);
}

#[test]
fn removals_and_replacements_survive_every_crash() {
    campaign(&KINDS[4..6], &[Loss::Nothing]);
}

#[test]
fn rebalancing_and_cancelling_survive_every_crash() {
    campaign(&KINDS[6..8], &[Loss::Nothing]);
}

#[test]
fn a_new_replication_factor_survives_every_crash() {
    campaign(&KINDS[8..], &[Loss::Nothing]);
}

#[test]
fn a_new_replication_factor_survives_the_loss_of_a_data_directory() {
    campaign(&[Kind::Raise, Kind::Lower], &[Loss::DataDirectory]);
}

#[test]
fn changes_survive_the_loss_of_a_store_or_data_directory() {
    campaign(
        &[Kind::Join, Kind::Leave, Kind::Rebalance],
        &[Loss::Store, Loss::DataDirectory],
    );
}

/// Tests the checks: a replica that copies from only one old replica misses the writes that one missed.
#[test]
fn bootstrapping_from_one_replica_is_detected() {
    for seed in 1..100 {
        for kind in [Kind::LeaveToTwo, Kind::Join, Kind::Leave] {
            let checks = simulate(Scenario {
                kind,
                role: Role::None,
                step: 0,
                seed,
                filling: Filling::FromOne,
                loss: Loss::Nothing,
                lists: true,
            });
            if let Some(violation) = checks.violations.first() {
                eprintln!("detected with seed {seed}: {violation}");
                return;
            }
        }
    }
    panic!("not detected in 297 runs");
}

#[test]
fn an_old_data_directory_changes_nothing() {
    let kinds = [Kind::Join, Kind::Leave, Kind::Rebalance];
    campaign(&kinds, &[Loss::OldDataDirectory]);
}

/// Tests the checks: without the list, the old directory counts as the member.
#[test]
#[cfg(debug_assertions)]
fn an_old_data_directory_that_is_believed_is_detected() {
    for seed in 1..100 {
        let scenario = Scenario {
            kind: Kind::Join,
            role: Role::OldReplica,
            step: 2,
            seed,
            filling: Filling::FromAQuorum,
            loss: Loss::OldDataDirectory,
            lists: false,
        };
        let checks = ringd_base::failpoints::while_broken("directory-list", || simulate(scenario));
        if let Some(violation) = checks.violations.first() {
            eprintln!("detected with seed {seed}: {violation}");
            return;
        }
    }
    panic!("not detected in 99 runs");
}
