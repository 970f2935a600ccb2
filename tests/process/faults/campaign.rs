//! Random faults under load, with all consistency checks. Short and with a fixed seed by default;
//! `RINGD_CAMPAIGN_SECONDS=3600` and `RINGD_KILL_CYCLES=1000` make it long. `RINGD_CAMPAIGN_SEED`
//! chooses the faults of a run, but not the timing of the nodes.

mod deploys;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{SeedableRng, rngs::StdRng, seq::IteratorRandom};
use reqwest::Method;
use test_support::{
    binaries::binaries,
    checks::{Check, ended::FinalState, expiry, key_history, mixed, record::Seen},
    cluster::Cluster,
    crowd::{
        Clients,
        expiring::Expiring,
        mixed::{KINDS, Kind, Mixed},
        watchers::Watchers,
    },
    history::Recorder,
    nemesis::{ALL, Casualty, Fault, KILLS, Nemesis, Way},
    observer::wait_for_convergence,
    released::LATEST,
};

const CAMPAIGN_SECONDS: u64 = 40;
const KILL_CYCLES: u64 = 10;
/// Maximum length of a round. Each round has its own history, which keeps it small.
const ROUND: Duration = Duration::from_secs(60);
/// The same for kill cycles.
const ROUND_CYCLES: usize = 25;
/// Maximum number of keys of earlier rounds that a round reads again. The end of a run reads all.
const SAMPLED_KEYS: usize = 200;
/// Time for replicas to converge without load. Anti-entropy runs every minute.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(150);

/// Checks that must examine something in every run.
const CHECKS: [Check; 14] = [
    Check::NothingLost,
    Check::NoFalseDominance,
    Check::DotsAreUnique,
    Check::NoResurrection,
    Check::Convergence,
    Check::SiblingsAreConcurrent,
    Check::Sessions,
    Check::StaleContexts,
    Check::Conditions,
    Check::WatchOrder,
    Check::WatchedValues,
    Check::WatchedOnQuorum,
    Check::WatchSynced,
    Check::WatchConverges,
];

/// The same for keys that expire. A short run may have a wrong clock throughout, which leaves little to K17.
const EXPIRY_CHECKS: [Check; 4] = [
    Check::NeverEarly,
    Check::GoneForGood,
    Check::Fences,
    Check::WatchedExpiries,
];

/// The same for keys with all kinds of requests.
const MIXED_CHECKS: [Check; 3] = [
    Check::MixedRequests,
    Check::MixedFences,
    Check::MixedWatches,
];

/// Faults that take long. Of the short runs, only the one with tombstone GC has them, and none has the other ways to
/// strand a write.
const SLOW_FAULTS: [Fault; 4] = [
    Fault::FullDisk,
    Fault::Compaction,
    Fault::Merge,
    Fault::Strand(Way::OneReplica),
];
/// The other faults of that run.
const QUICK_FAULTS: [Fault; 5] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Isolate,
    Fault::Cut,
    Fault::Jump,
];
/// The clock faults that it allows are still large enough for a deadline to need a third clock.
const SHORT_GRACE: Duration = Duration::from_secs(3);

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The items that a variable names, such as `Ring,Join,KillAll`.
fn named<T: Copy + Debug>(variable: &str, all: &[T]) -> Option<Vec<T>> {
    let names = std::env::var(variable).ok()?;
    let of_name = |name: &str| {
        let found = all.iter().find(|item| format!("{item:?}") == name);
        *found.unwrap_or_else(|| panic!("{variable}: unknown name {name}; use {all:?}"))
    };
    Some(names.split(',').map(of_name).collect())
}

/// By default, a long run has all faults.
fn enabled_faults(of_short_run: Vec<Fault>) -> Vec<Fault> {
    let is_long = setting("RINGD_CAMPAIGN_SECONDS").is_some();
    let default = if is_long { ALL.to_vec() } else { of_short_run };
    named("RINGD_CAMPAIGN_FAULTS", &ALL).unwrap_or(default)
}

fn enabled_requests() -> Vec<Kind> {
    let without = named("RINGD_CAMPAIGN_WITHOUT", &KINDS).unwrap_or_default();
    KINDS
        .into_iter()
        .filter(|kind| !without.contains(kind))
        .collect()
}

fn seed(name: &str) -> u64 {
    let seed = setting("RINGD_CAMPAIGN_SEED").unwrap_or(1);
    eprintln!("{name}: RINGD_CAMPAIGN_SEED={seed}");
    seed
}

/// Rounds of faults on one cluster.
struct Campaign {
    name: &'static str,
    seed: u64,
    cluster: Cluster,
    nemesis: Nemesis,
    rounds: usize,
    /// Final values of earlier rounds, which must not change.
    kept: BTreeMap<String, Seen>,
    all_killed: usize,
    /// Requests for values after their deadline that were examined.
    overdue: usize,
    /// Failed writes whose life had ended in the history.
    outlived: usize,
    /// Acknowledged writes that a complete key history had to show.
    journaled: usize,
}

impl Campaign {
    async fn new(name: &'static str, mut empty: Cluster, faults: &[Fault]) -> Self {
        if let Some(ringd) = std::env::var_os("RINGD_CAMPAIGN_RINGD") {
            empty.set_program(ringd.as_ref());
        }
        if let Some(ringd) = std::env::var_os("RINGD_CAMPAIGN_MIXED_WITH") {
            empty.set_alternate_program(ringd.as_ref());
        }
        if let Some(distance_ms) = setting("RINGD_CAMPAIGN_DISTANCE_MS") {
            let round_trip = Duration::from_millis(distance_ms);
            empty.network().set_round_trip(round_trip);
            empty.set_env("RINGD_REDIS_OVERLAP", "true");
        }
        empty.set_env("RINGD_HISTORY_PREFIXES", "*");
        let seed = seed(name);
        Self {
            name,
            seed,
            cluster: empty.with_redis().for_faults(3).await,
            nemesis: Nemesis::new(StdRng::seed_from_u64(seed), faults),
            rounds: 0,
            kept: BTreeMap::new(),
            all_killed: 0,
            overdue: 0,
            outlived: 0,
            journaled: 0,
        }
    }

    /// Runs rounds for the length of the campaign, and until each of `kinds` faults was drawn.
    async fn run(
        &mut self,
        default_seconds: u64,
        kinds: usize,
        mut round: impl AsyncFnMut(&mut Self, &dyn Fn(&Nemesis) -> bool),
    ) {
        let length =
            Duration::from_secs(setting("RINGD_CAMPAIGN_SECONDS").unwrap_or(default_seconds));
        let over = Instant::now() + length;
        while self.rounds == 0 || Instant::now() < over {
            let round_over = Instant::now() + ROUND.min(length);
            let begin = self.nemesis.done.faults.len();
            let enough = |nemesis: &Nemesis| {
                nemesis.drawn() >= kinds
                    && Instant::now() >= round_over
                    && nemesis.done.faults.len() > begin
            };
            round(self, &enough).await;
        }
        self.check_all_rounds().await;
        let has_stranded = self
            .nemesis
            .done
            .faults
            .contains(&Fault::Strand(Way::OneReplica));
        assert!(
            self.outlived > 0 || !has_stranded,
            "no failed write was outlived"
        );
    }

    /// The prefix of the keys and the seed of the next round.
    fn next_round(&self) -> (String, u64) {
        let prefix = format!("{}-{}", self.name, self.rounds);
        (prefix, self.seed.wrapping_add(self.rounds as u64))
    }

    /// Like [`Self::round`], with mixed keys only: the checks of the others need repair, and do not allow for tombstone GC.
    async fn mixed_round(&mut self, has_gc: bool, enough: impl Fn(&Nemesis) -> bool) {
        let (recorder, (prefix, seed)) = (Arc::new(Recorder::new()), self.next_round());
        let clients = Clients::empty(&recorder, self.cluster.named_apis(), &prefix);
        let mut mixed = Mixed::start(&clients, &enabled_requests(), seed);
        while !enough(&self.nemesis) {
            self.nemesis
                .inject_next(&mut self.cluster, &clients, &mixed, &recorder)
                .await;
            clients.next_phase();
        }
        mixed.wait_for_coverage(has_gc).await;
        clients.stop().await;
        eprintln!("{} round {}: {}", self.name, self.rounds, self.nemesis.done);
        self.outlived += check_mixed(mixed).await;
        self.rounds += 1;
    }

    /// Injects faults under load until `enough`, then waits for convergence and runs all checks.
    async fn round(&mut self, enough: impl Fn(&Nemesis) -> bool) {
        let (recorder, (prefix, seed)) = (Arc::new(Recorder::new()), self.next_round());
        let clients = Clients::start(&recorder, self.cluster.named_apis(), &prefix, seed);
        let mut watchers = Watchers::start(&clients, seed);
        let expiring = Expiring::start(&clients, seed);
        let mut mixed = Mixed::start(&clients, &enabled_requests(), seed);
        while !enough(&self.nemesis) {
            watchers.watch_some(&clients.keys());
            self.nemesis
                .inject_next(&mut self.cluster, &clients, &mixed, &recorder)
                .await;
            clients.next_phase();
        }
        mixed.wait_for_coverage(false).await;
        let mix = clients.stop().await;
        self.cluster.all_agree().await;
        let nodes = self.cluster.named_apis();
        for (_, api) in &nodes {
            // only speeds up the test: anti-entropy would run later
            let _ = api.send(Method::POST, "/api/v1/repair", None).await;
        }
        let keys = recorder.keys();
        let end = wait_for_convergence(&nodes, &keys, CONVERGENCE_TIMEOUT).await;
        let moves = watchers.stop(&end).await;
        eprintln!("{} round {}: {}", self.name, self.rounds, self.nemesis.done);
        eprint!("{mix}{moves}");
        let parts = [
            mix.batch_reads,
            mix.batch_writes,
            mix.batch_deletes,
            mix.hot_writes,
            moves.moved,
        ];
        assert!(!parts.contains(&0), "a part of the load is missing");
        let checked = recorder.must_hold(&end, &CHECKS);
        assert!(checked > 0, "no key was checked for linearizability");
        let killed = recorder.run_checks(&end).examined(Check::Durability);
        self.all_killed += killed;
        let journaled = key_history::check(&recorder, &nodes[0].1).await;
        eprintln!("the key history has {journaled} acknowledged writes that it must have");
        self.journaled += journaled;
        let report = expiry::run_checks(&expiring.stop().await);
        eprint!("{report}");
        report.must_hold(&EXPIRY_CHECKS);
        self.overdue += report.examined(Check::NeverLate);
        self.outlived += check_mixed(mixed).await;
        self.check_earlier_rounds(&end).await;
        self.rounds += 1;
    }

    /// Checks a sample of the values of earlier rounds, and stores those of this one.
    async fn check_earlier_rounds(&mut self, end: &FinalState) {
        let mut random = StdRng::seed_from_u64(self.next_round().1);
        let keys = self.kept.keys().cloned();
        self.check_kept(&keys.choose_multiple(&mut random, SAMPLED_KEYS))
            .await;
        for key in end.keys.keys() {
            if let Some(seen) = end.seen(key) {
                self.kept.insert(key.clone(), seen.clone());
            }
        }
    }

    /// Checks the values of all rounds. A single round has just read its own.
    async fn check_all_rounds(&self) {
        if self.rounds > 1 {
            let keys: Vec<String> = self.kept.keys().cloned().collect();
            // one timeout would not last for the keys of an hour
            for keys in keys.chunks(SAMPLED_KEYS) {
                self.check_kept(keys).await;
            }
            eprintln!(
                "{} keys of {} rounds are unchanged",
                keys.len(),
                self.rounds
            );
        }
    }

    async fn check_kept(&self, keys: &[String]) {
        let now = wait_for_convergence(&self.cluster.named_apis(), keys, CONVERGENCE_TIMEOUT).await;
        // the version vector may be gone after tombstone GC
        let contents = |seen: &Seen| (seen.found, seen.values.clone());
        for key in keys {
            let (is, was) = (now.seen(key).map(contents), contents(&self.kept[key]));
            assert_eq!(is, Some(was), "{key} of an earlier round");
        }
    }
}

/// Returns the number of failed writes that were outlived.
async fn check_mixed(clients: Mixed) -> usize {
    let history = clients.stop().await;
    let report = mixed::run_checks(&history);
    eprint!("{report}");
    report.must_hold(&MIXED_CHECKS);
    report.examined(Check::OutlivedWrites)
}

// the clients have their own thread, so that their requests are in flight while a link is cut
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root"]
async fn a_campaign_of_all_faults() {
    let faults = enabled_faults(
        ALL.into_iter()
            .filter(|f| !SLOW_FAULTS.contains(f) && !matches!(f, Fault::Strand(_)))
            // each failure in a clean restart takes up to a lease
            .filter(|f| !matches!(f, Fault::CleanRestart(c) if *c != Casualty::None))
            .collect(),
    );
    let mut cluster = Cluster::empty_in_namespaces();
    // the protocols must be safe with timestamps of any clock, also those that a node would keep out
    cluster.set_env("RINGD_BREAK", "clock-check");
    let mut campaign = Campaign::new("campaign", cluster, &faults).await;
    campaign
        .run(CAMPAIGN_SECONDS, faults.len(), async |campaign, enough| {
            campaign.round(enough).await;
        })
        .await;
    assert!(
        campaign.all_killed > 0 || !faults.contains(&Fault::KillAll),
        "no write before a kill of all nodes was examined"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root"]
async fn a_campaign_of_mixed_writes_with_tombstone_gc() {
    let faults = enabled_faults([&QUICK_FAULTS[..], &SLOW_FAULTS].concat());
    let mut cluster = Cluster::empty_in_namespaces();
    cluster.set_env(
        "RINGD_STORAGE_TOMBSTONE_GRACE",
        &format!("{}s", SHORT_GRACE.as_secs()),
    );
    let mut campaign = Campaign::new("gc", cluster, &faults).await;
    campaign.nemesis.respect_grace(SHORT_GRACE);
    // by default, it ends after one fault of each kind
    campaign
        .run(0, faults.len(), async |campaign, enough| {
            campaign.mixed_round(true, enough).await;
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_campaign_of_shrinking_rings_without_repair() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_BREAK", "no-repair");
    // each member is a replica of all keys, so each departure shortens the rows
    cluster.set_env("RINGD_REPLICATION_FACTOR", "5");
    let mut campaign = Campaign::new("shrink", cluster, &[Fault::Shrink]).await;
    campaign
        .run(0, 1, async |campaign, enough| {
            campaign.mixed_round(false, enough).await;
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_campaign_of_replication_factors_without_repair() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_BREAK", "no-repair");
    let mut campaign = Campaign::new("replicas", cluster, &[Fault::Replicas]).await;
    campaign
        .run(0, 1, async |campaign, enough| {
            campaign.mixed_round(false, enough).await;
        })
        .await;
}

/// Plain, conditional and failed writes on two nodes of one binary and one of the other.
async fn campaign_of_two_versions(majority: &Path, minority: &Path) {
    let faults = enabled_faults(vec![
        Fault::Kill,
        Fault::Cut,
        Fault::Strand(Way::Isolated),
        Fault::Strand(Way::OneReplica),
    ]);
    let mut cluster = Cluster::empty_in_namespaces();
    cluster.set_program(majority);
    cluster.set_alternate_program(minority);
    let mut campaign = Campaign::new("versions", cluster, &faults).await;
    campaign
        .run(0, faults.len(), async |campaign, enough| {
            campaign.mixed_round(false, enough).await;
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root and the released binaries"]
async fn a_campaign_with_one_node_of_the_latest_release() {
    campaign_of_two_versions(&binaries().ringd, &LATEST.programs().ringd).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root and the released binaries"]
async fn a_campaign_with_two_nodes_of_the_latest_release() {
    campaign_of_two_versions(&LATEST.programs().ringd, &binaries().ringd).await;
}

#[tokio::test]
async fn kill_cycles() {
    let cycles = setting("RINGD_KILL_CYCLES").unwrap_or(KILL_CYCLES) as usize;
    let mut cluster = Cluster::empty();
    // Kills then also meet checkpoints and new segments. A debug build takes seconds to read a large one at each start.
    cluster.set_env("RINGD_STORAGE_SEGMENT_BYTES", "256KiB");
    let mut campaign = Campaign::new("cycles", cluster, &KILLS).await;
    let began = Instant::now();
    while campaign.nemesis.done.faults.len() < cycles {
        let done = campaign.nemesis.done.faults.len();
        let until = (done + ROUND_CYCLES).min(cycles);
        campaign
            .round(|nemesis| nemesis.done.faults.len() >= until)
            .await;
    }
    campaign.check_all_rounds().await;
    assert!(campaign.journaled > 0, "the key history was never complete");
    assert!(campaign.overdue > 0, "no request came after a deadline");
    let done = &campaign.nemesis.done;
    let seconds = began.elapsed().as_secs();
    eprintln!("{cycles} cycles in {seconds} s: {done}");
    assert!(
        done.kills >= cycles && done.kills_during_start > 0,
        "{done}"
    );
    assert!(
        campaign.all_killed > 0,
        "no write before a kill of all nodes was examined"
    );
}
