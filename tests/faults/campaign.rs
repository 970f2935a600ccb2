//! Random faults under load, with all consistency checks. Short and with a fixed seed by default;
//! `RINGD_CAMPAIGN_SECONDS=3600` and `RINGD_KILL_CYCLES=1000` make it long. `RINGD_CAMPAIGN_SEED`
//! chooses the faults of a run, but not the timing of the nodes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{SeedableRng, rngs::StdRng};
use reqwest::Method;
use test_support::{
    checks::{Check, ended::FinalState, expiry, record::Seen},
    cluster::Cluster,
    crowd::{Clients, expiring::Expiring, watchers::Watchers},
    history::Recorder,
    nemesis::{ALL, Fault, KILLS, Nemesis},
    observer::wait_for_convergence,
};

const CAMPAIGN_SECONDS: u64 = 40;
const KILL_CYCLES: u64 = 10;
/// Maximum length of a round. Each round has its own history, which keeps it small.
const ROUND: Duration = Duration::from_secs(60);
/// The same for kill cycles.
const ROUND_CYCLES: usize = 25;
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

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The faults in `RINGD_CAMPAIGN_FAULTS`, such as `Ring,Join,KillAll`. Default: all, but a full disk only in a
/// long run, because it takes two starts.
fn enabled_faults() -> Vec<Fault> {
    let Ok(names) = std::env::var("RINGD_CAMPAIGN_FAULTS") else {
        let is_long = setting("RINGD_CAMPAIGN_SECONDS").is_some();
        let faults = ALL.into_iter().filter(|f| is_long || *f != Fault::FullDisk);
        return faults.collect();
    };
    let of_name = |name: &str| {
        let found = ALL.iter().find(|fault| format!("{fault:?}") == name);
        *found.unwrap_or_else(|| panic!("unknown fault {name}; known faults: {ALL:?}"))
    };
    names.split(',').map(of_name).collect()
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
}

impl Campaign {
    async fn new(name: &'static str, empty: Cluster, faults: &[Fault]) -> Self {
        let seed = seed(name);
        Self {
            name,
            seed,
            cluster: empty.for_faults(3).await,
            nemesis: Nemesis::new(StdRng::seed_from_u64(seed), faults),
            rounds: 0,
            kept: BTreeMap::new(),
            all_killed: 0,
            overdue: 0,
        }
    }

    /// Injects faults under load until `enough`, then waits for convergence and runs all checks.
    async fn round(&mut self, mut enough: impl FnMut(&Nemesis) -> bool) {
        let recorder = Arc::new(Recorder::new());
        let prefix = format!("{}-{}", self.name, self.rounds);
        let seed = self.seed.wrapping_add(self.rounds as u64);
        let clients = Clients::start(&recorder, self.cluster.named_apis(), &prefix, seed);
        let mut watchers = Watchers::start(&clients, seed);
        let expiring = Expiring::start(&clients, seed);
        while !enough(&self.nemesis) {
            watchers.watch_some(&clients.keys());
            self.nemesis
                .inject_next(&mut self.cluster, &clients, &recorder)
                .await;
            clients.next_phase();
        }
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
        let report = expiry::run_checks(&expiring.stop().await);
        eprint!("{report}");
        report.must_hold(&EXPIRY_CHECKS);
        self.overdue += report.examined(Check::NeverLate);
        self.check_earlier_rounds(&end).await;
        self.rounds += 1;
    }

    /// Checks the values of earlier rounds, and stores those of this one.
    async fn check_earlier_rounds(&mut self, end: &FinalState) {
        let keys: Vec<String> = self.kept.keys().cloned().collect();
        let now =
            wait_for_convergence(&self.cluster.named_apis(), &keys, CONVERGENCE_TIMEOUT).await;
        for (key, was) in &self.kept {
            // the version vector may be gone after tombstone GC
            let contents = |seen: &Seen| (seen.found, seen.values.clone());
            let is = now.seen(key).map(contents);
            assert_eq!(is, Some(contents(was)), "{key} of an earlier round");
        }
        for key in end.keys.keys() {
            if let Some(seen) = end.seen(key) {
                self.kept.insert(key.clone(), seen.clone());
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_campaign_of_all_faults() {
    let seconds = setting("RINGD_CAMPAIGN_SECONDS").unwrap_or(CAMPAIGN_SECONDS);
    let length = Duration::from_secs(seconds);
    let kinds = enabled_faults().len();
    let mut campaign = Campaign::new(
        "campaign",
        Cluster::empty_in_namespaces(),
        &enabled_faults(),
    )
    .await;
    let over = Instant::now() + length;
    while Instant::now() < over {
        let round_over = Instant::now() + ROUND.min(length);
        let begin = campaign.nemesis.done.faults.len();
        campaign
            .round(|nemesis| {
                // each kind of fault is used at least once, also in a short run
                let drawn = nemesis.drawn();
                drawn >= kinds && Instant::now() >= round_over && nemesis.done.faults.len() > begin
            })
            .await;
    }
    assert!(campaign.rounds > 0, "the campaign had no round");
    assert!(
        campaign.all_killed > 0 || !enabled_faults().contains(&Fault::KillAll),
        "no write before a kill of all nodes was examined"
    );
}

#[tokio::test]
async fn kill_cycles() {
    let cycles = setting("RINGD_KILL_CYCLES").unwrap_or(KILL_CYCLES) as usize;
    let mut campaign = Campaign::new("cycles", Cluster::empty(), &KILLS).await;
    let began = Instant::now();
    while campaign.nemesis.done.faults.len() < cycles {
        let done = campaign.nemesis.done.faults.len();
        let until = (done + ROUND_CYCLES).min(cycles);
        campaign
            .round(|nemesis| nemesis.done.faults.len() >= until)
            .await;
    }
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
