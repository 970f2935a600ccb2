//! Checks that enough went wrong in a band of runs for their agreement to mean something.
//!
//! A band is twenty runs, and the floors apply to their sum. A floor has to hold for any seeds, or
//! it says nothing about the engine. Each one is half of the lowest sum in [`BANDS`] bands of other
//! seeds. `manual_run_spread_between_bands` prints new floors after a change of the faults or of the protocol;
//! lower a floor for no other reason. `long_run_missing_faults_are_detected` proves that the floors can
//! fail.

use super::{
    chaos::{self, Fault, Outcome},
    counters::Counters,
    wiring::Wiring,
    world::Parameters,
};

/// Runs in a band.
pub const BAND_RUNS: u64 = 20;
/// Distance between the first seeds of two bands. A multiple of 24, so that the same runs are
/// encrypted, or keep their addresses, in each band (see [`chaos::wired`]).
const BANDS_APART: u64 = 120;
/// How many bands the floors were set from.
const BANDS: u64 = 60;

/// Each counter has to be above 0 in so many runs of a band, so that one large run cannot make up
/// for all others: half of the fewest such runs in [`BANDS`] bands.
const RUNS_LEAST: u64 = 2;
/// The share of [`chaos::calm_bound_ms`] that a run may take: three times the most in [`BANDS`]
/// bands.
const USED_PERCENT_MAX: u64 = 10;
/// Of ten runs, so many agree as soon as the faults end. In [`BANDS`] bands at most three of twenty
/// did not; this allows twice as many.
const SOON_OF_TEN: u64 = 7;

/// The floors. 0 for what a run may do without, and for what is no sign of a fault.
const LEAST: Counters = Counters {
    sent: 0,
    delivered: 0,
    lost: 4568,
    cut: 4274,
    cut_apart: 1332,
    cut_one_way: 55,
    cut_udp: 1247,
    over_bad_links: 85,
    duplicated: 1434,
    held_up: 1865,
    unheard: 1714,
    waited: 673,
    overflowed: 0,
    sent_bytes: 0,
    newer_version: 13_894,
    flipped: 159,
    cut_short: 70,
    refused_damaged: 147,
    refused_sealed: 75,
    refused_replays: 257,
    refused_version: 17,
    exchanges: 2549,
    exchange_bytes: 0,
    exchange_messages: 5005,
    exchange_lists: 939,
    exchanges_equal: 657,
    exchanges_differing: 478,
    exchanges_cut: 87,
    exchanges_late: 581,
    exchanges_refused: 14,
    exchanges_broken_off: 0,
    exchanges_full: 0,
    keys_installed: 82,
    keys_used: 57,
    keys_removed: 49,
    tcp_probes: 1362,
    tcp_answers: 575,
    tcp_too_late: 209,
    tcp_refused: 20,
    slow_tcp: 1983,
    foreign_contacts: 133,
    crashes: 12,
    kills: 9,
    stops: 11,
    leaves: 9,
    pauses: 12,
    blocks: 9,
    restarts: 19,
    fast_restarts: 8,
    moves: 4,
    displaced: 2,
    joins: 15,
    burials: 3,
    recycled: 3,
    recycled_by_foreigners: 4,
    partitions: 7,
    one_way_cuts: 10,
    udp_blocks: 11,
    bad_links: 12,
    weather: 68,
    reliefs: 13,
    seeds_down: 1,
    suspected: 3465,
    dead: 497,
    refuted: 175,
    returned: 2769,
    restarted: 381,
    joined: 4518,
    stopped: 115,
    left: 108,
    moved: 86,
    udp_noticed: 6,
    foreign_met: 24,
    superseded: 0,
};

/// The sum of several runs.
#[derive(Default)]
pub struct Band {
    runs: u64,
    sum: Counters,
    /// In how many runs each counter was above 0.
    seen_in: Counters,
    soon: u64,
    formed_ms: u64,
    used_percent: u64,
}

impl Band {
    /// One band: small clusters, larger ones, and two large ones. Number 0 is that of continuous
    /// integration.
    pub fn run(number: u64, edit: impl Fn(&mut Parameters)) -> Self {
        let mut band = Self::default();
        for run in 1..=BAND_RUNS {
            let n = match run {
                1..=10 => 2 + run % 5,
                11..=18 => 8 + 2 * (run - 11),
                19 => 40,
                _ => 60,
            };
            let mut parameters = chaos::wired(BANDS_APART * number + run, n as usize);
            edit(&mut parameters);
            band.add(parameters);
        }
        band
    }

    pub fn add(&mut self, parameters: Parameters) {
        let (seed, n) = (parameters.seed, parameters.nodes);
        let reconnect_ms = parameters.config.reconnect_interval.as_millis() as u64;
        let outcome = chaos::chaos_run(parameters);
        let Outcome {
            formed_ms,
            took_ms,
            used_percent,
            ..
        } = outcome;
        let told = format!(
            "seed {seed}, {n} nodes: formed in {formed_ms} ms, agreed {took_ms} ms after the \
             faults, {used_percent} % of the bound"
        );
        println!("{told}");
        // nodes try their contacts at the start, a fifth of the interval later, and then no sooner
        // than four fifths later: on a quiet network no node needs a third try
        assert!(formed_ms < reconnect_ms, "{told}");
        assert!(used_percent <= USED_PERCENT_MAX, "{told}");
        self.runs += 1;
        self.sum.add(&outcome.counters);
        self.seen_in.add(&outcome.counters.seen());
        self.soon += u64::from(took_ms == 0);
        self.formed_ms = self.formed_ms.max(formed_ms);
        self.used_percent = self.used_percent.max(used_percent);
    }

    pub fn told(&self) -> String {
        format!(
            "{} runs: {:?}\nformed in at most {} ms; {} agreed as soon as the faults ended, the \
             others within {} % of the bound",
            self.runs, self.sum, self.formed_ms, self.soon, self.used_percent
        )
    }

    /// Every kind of fault occurred, and the members noticed.
    pub fn assert_sound(&self) {
        assert_eq!(self.missed(), Vec::<Missed>::new(), "{}", self.told());
        assert!(self.soon * 10 >= self.runs * SOON_OF_TEN, "{}", self.told());
    }

    fn missed(&self) -> Vec<Missed> {
        missed(&self.sum, &self.seen_in)
    }
}

/// A counter below its floor.
#[derive(Debug, PartialEq, Eq)]
struct Missed {
    name: &'static str,
    sum: u64,
    least: u64,
    seen_in: u64,
}

fn missed(sum: &Counters, seen_in: &Counters) -> Vec<Missed> {
    let counted = LEAST.all().into_iter().zip(sum.all()).zip(seen_in.all());
    let judged = counted.filter_map(|(((name, least), (_, sum)), (_, seen_in))| {
        let few = least > 0 && (sum < least || seen_in < RUNS_LEAST);
        few.then_some(Missed {
            name,
            sum,
            least,
            seen_in,
        })
    });
    judged.collect()
}

#[test]
fn counters_below_their_floor_are_reported() {
    let (mut enough, mut seen_in) = (LEAST, LEAST.seen());
    for seen in seen_in.all_mut() {
        *seen *= RUNS_LEAST;
    }
    assert_eq!(missed(&enough, &seen_in), []);
    for (n, (name, least)) in LEAST.all().into_iter().enumerate() {
        if least == 0 {
            continue;
        }
        *enough.all_mut()[n] -= 1;
        let named = missed(&enough, &seen_in);
        assert_eq!(named.iter().map(|m| m.name).collect::<Vec<_>>(), [name]);
        *enough.all_mut()[n] += 1;
        *seen_in.all_mut()[n] -= 1;
        let named = missed(&enough, &seen_in);
        assert_eq!(named.iter().map(|m| m.name).collect::<Vec<_>>(), [name]);
        *seen_in.all_mut()[n] += 1;
    }
}

/// Leaves out each kind of fault; at least its own counter has to fall below the floor.
#[test]
#[ignore = "a band for each kind of fault; run when floors or faults change"]
fn long_run_missing_faults_are_detected() {
    let names = |band: &Band| -> Vec<_> { band.missed().iter().map(|m| m.name).collect() };
    for (fault, counter) in COUNTED {
        let none = names(&Band::run(1, |p| p.rarer = Some((fault, 0.0))));
        println!("without {fault:?}, below the floor: {none:?}");
        assert!(none.contains(&counter), "{fault:?}: {none:?}");
    }
    let one_version = names(&Band::run(1, |p| p.mixed = false));
    println!("with one version, below the floor: {one_version:?}");
    assert!(one_version.contains(&"newer_version"), "{one_version:?}");
    let unencrypted = names(&Band::run(1, |p| p.wiring = Wiring::Plain));
    println!("without encryption, below the floor: {unencrypted:?}");
    assert!(unencrypted.contains(&"refused_sealed"), "{unencrypted:?}");
}

const COUNTED: [(Fault, &str); 26] = [
    (Fault::Crash, "crashes"),
    (Fault::Kill, "kills"),
    (Fault::Stop, "stops"),
    (Fault::Leave, "leaves"),
    (Fault::Pause, "pauses"),
    (Fault::Overload, "blocks"),
    (Fault::FastRestart, "fast_restarts"),
    (Fault::Restart, "restarts"),
    (Fault::Move, "moves"),
    (Fault::Recycle, "recycled"),
    (Fault::ForeignRecycle, "recycled_by_foreigners"),
    (Fault::Join, "joins"),
    (Fault::Partition, "partitions"),
    (Fault::OneWayCut, "one_way_cuts"),
    (Fault::UdpBlock, "udp_blocks"),
    (Fault::BadLink, "bad_links"),
    (Fault::Burial, "burials"),
    (Fault::Relief, "reliefs"),
    (Fault::Weather, "weather"),
    (Fault::Loss, "lost"),
    (Fault::Duplication, "duplicated"),
    (Fault::Lateness, "held_up"),
    (Fault::Damage, "flipped"),
    (Fault::SlowTcp, "slow_tcp"),
    (Fault::NewKeys, "keys_installed"),
    (Fault::SeedsDown, "seeds_down"),
];

/// Prints the floors as they would be set from the present code, and how much bands differ.
#[test]
#[ignore = "many bands; run when faults or the protocol change"]
fn manual_run_spread_between_bands() {
    let bands = chaos::number("RINGD_SIMULATION_BANDS").unwrap_or(BANDS);
    // without band 0, which every build runs
    let bands: Vec<_> = (1..=bands).map(|k| Band::run(k, |_| ())).collect();
    let sorted = |n: usize, of: fn(&Band) -> &Counters| {
        let mut all: Vec<_> = bands.iter().map(|b| of(b).all()[n].1).collect();
        all.sort_unstable();
        all
    };
    println!(
        "half of the minimum | floor | minimum, median, maximum of the bands | in how many runs"
    );
    for (n, (name, least)) in LEAST.all().into_iter().enumerate() {
        let (sums, runs) = (sorted(n, |b| &b.sum), sorted(n, |b| &b.seen_in));
        let median = sums.len() / 2;
        println!(
            "{name}: {} | {least} | {}, {}, {} | {} to {}",
            sums[0] / 2,
            sums[0],
            sums[median],
            sums[sums.len() - 1],
            runs[0],
            runs[runs.len() - 1]
        );
    }
    for band in &bands {
        println!("{}", band.told());
    }
    for band in &bands {
        band.assert_sound();
    }
}
