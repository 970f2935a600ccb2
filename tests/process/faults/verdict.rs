//! The console agrees with clients that run beside it, under faults drawn at random, alone and in pairs.
//!
//! - Keys that it calls available are served, through every node that it does not name as cut off.
//! - Keys that it calls unavailable are served through none.
//! - It never calls a cluster healthy or settling whose clients fail.
//! - Each reassuring sentence of the dashboard, `status` and `check` is true, or disappears.
//! - A node that it says may stop is killed, and no key is lost.
//!
//! `RINGD_VERDICT_ROUNDS` draws every fault so many times; `RINGD_CAMPAIGN_SEED` draws other pairs.

mod gates;
mod sentences;
mod site;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::Value;
use test_support::{
    cluster::id,
    command::LONG,
    seeds,
    wait::{GENEROUS, eventually, holds},
};

use self::site::{FAULTS, Fault, NODES, Served, Site};

/// Clusters that share the faults, because a trial mostly waits for timeouts.
const SITES: usize = 4;
/// A verdict has settled when it stays the same around so many requests in a row, and for so long.
const SETTLED: (usize, Duration) = (3, Duration::from_secs(3));
/// A verdict that changes this often never settles, as with a member that comes and goes.
const CHANGES_MAX: usize = 8;

/// What `status` and `quorum` say.
#[derive(Debug, Clone, PartialEq)]
struct Claims {
    is_well: bool,
    reads: bool,
    writes: bool,
    /// The nodes that serve what is available.
    through: BTreeSet<usize>,
    may_stop: BTreeSet<usize>,
}

impl Claims {
    /// `None` if no node answers.
    async fn of(site: &Site) -> Option<Self> {
        let json = async |verb| {
            let ended = site.console(&[verb, "--output", "json"]).await;
            serde_json::from_str::<Value>(&ended.out).ok()
        };
        let (status, quorum) = join(json("status"), json("quorum")).await;
        let (status, quorum) = (status?, quorum?);
        let loses = |node: &usize| {
            let mut rows = quorum["would_lose"].as_array()?.iter();
            rows.find(|row| row["node_id"] == id(*node).as_str())?["partitions"].as_u64()
        };
        let is_cut_off = |node: &usize| quorum["cut_off"].get(id(*node).as_str()).is_some();
        // every node has a replica of every key, so all partitions are alike
        let reads = quorum["partitions"]["unavailable"].as_u64()? == 0;
        Some(Self {
            is_well: ["healthy", "settling"].contains(&status["verdict"].as_str()?),
            reads,
            writes: reads && quorum["read_only"] == 0,
            through: (0..NODES)
                .filter(|n| loses(n).is_some() && !is_cut_off(n))
                .collect(),
            may_stop: (0..NODES).filter(|n| loses(n) == Some(0)).collect(),
        })
    }

    fn hold_for(&self, served: &[Served]) -> anyhow::Result<()> {
        let all = served.iter().all(|served| served.reads && served.writes);
        holds(
            all || !self.is_well,
            "clients fail, and all is said to be well",
        )?;
        holds(
            self.writes || served.iter().all(|s| !s.writes),
            "writes are served",
        )?;
        holds(
            !self.reads || !self.through.is_empty(),
            "no node is said to serve",
        )?;
        for node in &self.through {
            holds(
                !self.reads || served[*node].reads,
                format!("reads fail at {}", id(*node)),
            )?;
            holds(
                !self.writes || served[*node].writes,
                format!("writes fail at {}", id(*node)),
            )?;
        }
        Ok(())
    }
}

/// The claims that settled and held; `None` if none settled. Panics if wrong ones settle.
async fn judge(site: &Site, trial: &str) -> Option<Claims> {
    let (mut claims, mut changes) = (Claims::of(site).await, 0);
    let (mut looks, mut since) = (0, Instant::now());
    while changes < CHANGES_MAX {
        let served = site.clients().await;
        let after = Claims::of(site).await;
        let Some(same) = after.as_ref().filter(|_| after == claims) else {
            (claims, changes, looks, since) = (after, changes + 1, 0, Instant::now());
            continue;
        };
        let Err(why) = same.hold_for(&served) else {
            return after;
        };
        looks += 1;
        let has_settled = looks >= SETTLED.0 && since.elapsed() >= SETTLED.1;
        assert!(!has_settled, "{trial}: {why}: {same:?}, {served:?}");
    }
    None
}

/// Returns whether a verdict settled.
async fn trial(site: &mut Site, faults: &[(Fault, usize)]) -> bool {
    let name = format!("{faults:?}");
    let (first, victim) = faults[0];
    let dashboard = site.dashboard();
    site.inject(first, victim);
    let is_named = async || {
        let (_, status) = join(site.clients(), site.console(&["status"])).await;
        let names = |line: &str| line.contains(id(victim).as_str()) && first.is_in(line);
        holds(status.out.lines().any(names), format!("{status:?}"))
    };
    // the verdict alone comes first: a wrong one is worse than a missing name
    let mut claims = judge(site, &name).await;
    eventually(&format!("{name} is named"), LONG, is_named).await;
    sentences::judge(site, &dashboard, &name).await;
    if let Some((second, node)) = faults.get(1) {
        site.inject(*second, *node);
        claims = judge(site, &name).await;
        sentences::judge(site, &dashboard, &name).await;
    }
    eprintln!("{name}: {claims:?}");
    if let Some(claims) = claims.as_ref().filter(|claims| claims.reads) {
        // a node without a fault, if the console allows one
        let is_faulty = |node: &usize| faults.iter().any(|(_, faulty)| faulty == node);
        if let Some(stopped) = claims.may_stop.iter().copied().min_by_key(is_faulty) {
            site.inject(Fault::Kill, stopped);
            let mut promised = claims.clone();
            promised.through.remove(&stopped);
            promised.is_well = false;
            let what = format!("{name}: {claims:?} holds without {}", id(stopped));
            eventually(&what, LONG / 5, async || {
                promised.hold_for(&site.clients().await)
            })
            .await;
        }
    }
    site.repair().await;
    claims.is_some()
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_verdict_agrees_with_the_clients() {
    let seed = seeds::number("RINGD_CAMPAIGN_SEED", 1);
    eprintln!("RINGD_CAMPAIGN_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut trials: Vec<Vec<(Fault, usize)>> = Vec::new();
    for first in (0..seeds::number("RINGD_VERDICT_ROUNDS", 1)).flat_map(|_| FAULTS) {
        let victim = random.random_range(0..NODES);
        let other = (victim + random.random_range(1..NODES)) % NODES;
        let second = (FAULTS[random.random_range(0..FAULTS.len())], other);
        let second = random.random_bool(0.6).then_some(second);
        trials.push([(first, victim)].into_iter().chain(second).collect());
    }
    trials.shuffle(&mut random);
    let share = async |trials: &[Vec<(Fault, usize)>]| {
        let mut site = Site::start().await;
        let mut settled = 0;
        for faults in trials {
            settled += usize::from(trial(&mut site, faults).await);
        }
        settled
    };
    let shares = join_all(trials.chunks(trials.len().div_ceil(SITES)).map(share)).await;
    let (settled, all) = (shares.into_iter().sum::<usize>(), trials.len());
    assert!(
        2 * settled > all,
        "only {settled} of {all} verdicts settled"
    );
}

/// It cannot rejoin, so gossip has no sign that it runs.
#[tokio::test]
#[ignore = "needs root"]
async fn a_dead_node_that_returns_with_a_wrong_certificate_is_named() {
    let mut site = Site::start().await;
    for (fault, code) in [
        (Fault::Kill, "MEMBER_DEAD"),
        (Fault::Certificate, "HANDSHAKE_REFUSED"),
    ] {
        site.inject(fault, 1);
        eventually(code, GENEROUS, async || {
            let status = site.console(&["status"]).await;
            holds(status.out.contains(code), format!("{status:?}"))
        })
        .await;
    }
    site.repair().await;
}
