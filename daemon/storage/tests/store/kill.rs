//! Kills a real process with SIGKILL at random moments, also during starts, checkpoints and
//! compactions, again and again on one directory.
//! Acknowledged writes must be there, others as a whole or not at all, and
//! digests and counters must equal those of a scan.
//!
//! A short run by default. The long one:
//! `RINGD_KILL_ROUNDS=1000 cargo test --release -p ringd-storage tests::kill -- --nocapture`.
//! `RINGD_KILL_SEED` repeats a run's choices, but not the exact moment of a kill.

mod model;

use std::{
    env,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};

use self::model::{GROUPS, Model, Work, counter_base};
use super::{config, open};
use crate::{RecoveryReport, Store, StoreConfig};

/// Set for the process to be killed: its directory, and the start of its counters.
const CHILD_DIR: &str = "RINGD_TEST_KILL_DIR";
const CHILD_BASE: &str = "RINGD_TEST_KILL_BASE";
const ROUNDS: u64 = 12;
/// A run continues until it has reached at least this, or [`ROUNDS_MAX`].
const ACKS_MIN: u64 = 500;
const CHECKS_MIN: u64 = 6;
const ROUNDS_MAX: u64 = 60;

/// Small segments: a checkpoint comes every few large values. The reserve limits the memtable to about 150 records.
fn tight(dir: &Path) -> StoreConfig {
    StoreConfig {
        segment_bytes: 64 << 10,
        reserve_bytes: 256 << 10,
        ..config(dir)
    }
}

fn open_tight(dir: &Path) -> (Store, RecoveryReport) {
    let (store, report) = Store::open(tight(dir)).expect("opens");
    assert!(!report.lost_data, "{report:?}");
    assert!(!dir.join("store/table/compaction").exists());
    (store, report)
}

fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}").expect("the parent reads");
    out.flush().expect("the parent reads");
}

/// The process that [`a_store_survives_kills_at_any_moment`] kills.
fn child(dir: &str, base: &str) {
    let base = base.parse().expect("a number");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    say("");
    let (store, report) = open_tight(Path::new(dir));
    say(&format!("open {} {}", report.replayed, report.counted));
    let compacting = store.clone();
    thread::spawn(move || {
        while compacting.compact() == Ok(true) {
            say("compacted");
        }
        say("compaction failed");
    });
    runtime.block_on(async {
        let mut writers = tokio::task::JoinSet::new();
        for work in Work::all() {
            let store = store.clone();
            writers.spawn(async move {
                for index in 0.. {
                    work.act(&store, base, index).await.expect("done");
                    say(&format!("ack {} {index}", work.name()));
                }
            });
        }
        writers.join_all().await;
    });
}

fn start(dir: &Path, base: u64) -> Child {
    let this = env::current_exe().expect("the test binary");
    let module = module_path!().split_once("::").expect("in a crate").1;
    Command::new(this)
        .args([
            &format!("{module}::a_store_survives_kills_at_any_moment"),
            "--exact",
            "--nocapture",
        ])
        .env(CHILD_DIR, dir)
        .env(CHILD_BASE, base.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("started")
}

/// When a child is killed.
#[derive(Debug, Clone, Copy)]
enum Moment {
    /// This long after it began to open the store: during the start, or soon after.
    Micros(u64),
    /// After this many acknowledgements.
    Acks(usize),
}

impl Moment {
    fn pick(random: &mut StdRng) -> Self {
        if random.random_bool(0.4) {
            Self::Micros(random.random_range(0..40_000))
        } else {
            Self::Acks(random.random_range(1..300))
        }
    }
}

/// What happened to the children, to show that the run covered enough.
#[derive(Debug, Default)]
struct Coverage {
    killed_before_open: u64,
    replayed: u64,
    uncounted: u64,
    acks: u64,
    compactions: u64,
    /// Stores opened after a kill and compared.
    checks: u64,
}

impl Coverage {
    fn enough(&self) -> bool {
        self.acks >= ACKS_MIN
            && self.compactions > 0
            && self.checks >= CHECKS_MIN
            && self.killed_before_open > 0
    }
}

/// Runs a child until it is killed.
fn run_and_kill(dir: &Path, base: u64, moment: Moment, model: &mut Model, coverage: &mut Coverage) {
    let mut child = start(dir, base);
    let mut out = BufReader::new(child.stdout.take().expect("piped"));
    let (mut acks, mut opened, mut begun) = (0, false, false);
    model.begins(base);
    let mut line = Vec::new();
    // the pipe keeps what was written before the kill, so read it to its end
    while out.read_until(b'\n', &mut line).expect("readable") > 0 {
        // the last line may be cut by the kill
        let text = line.strip_suffix(b"\n").map(String::from_utf8_lossy);
        let text = text.map(std::borrow::Cow::into_owned).unwrap_or_default();
        line.clear();
        let words: Vec<&str> = text.split_whitespace().collect();
        match words[..] {
            ["open", replayed, counted] => {
                opened = true;
                coverage.replayed += replayed.parse::<u64>().expect("a number");
                coverage.uncounted += u64::from(counted == "false");
            }
            ["ack", name, index] => {
                model.acknowledged(name, base, index.parse().expect("a number"));
                acks += 1;
                if matches!(moment, Moment::Acks(n) if n == acks) {
                    child.kill().expect("killed");
                }
            }
            ["compacted"] => coverage.compactions += 1,
            ["compaction", "failed"] => {
                child.kill().expect("killed");
                panic!("a compaction failed");
            }
            [] if !begun => {
                begun = true;
                if let Moment::Micros(n) = moment {
                    thread::sleep(Duration::from_micros(n)); // the moment itself, not a wait for something
                    child.kill().expect("killed");
                }
            }
            _ => {}
        }
    }
    let status = child.wait().expect("ended");
    assert!(!status.success(), "it must end by the kill");
    if let Moment::Acks(n) = moment {
        assert!(
            opened && acks >= n,
            "it ended by itself: {status:?}, {acks} acks"
        );
    }
    model.ends();
    coverage.killed_before_open += u64::from(!opened);
    coverage.acks += acks as u64;
}

fn number(name: &str) -> Option<u64> {
    env::var(name).ok()?.parse().ok()
}

#[test]
fn a_store_survives_kills_at_any_moment() {
    if let (Ok(dir), Ok(base)) = (env::var(CHILD_DIR), env::var(CHILD_BASE)) {
        return child(&dir, &base);
    }
    let rounds = number("RINGD_KILL_ROUNDS").unwrap_or(ROUNDS);
    let seed = number("RINGD_KILL_SEED").unwrap_or(1);
    println!("{rounds} rounds with RINGD_KILL_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().expect("temp dir");
    let (mut model, mut coverage) = (Model::default(), Coverage::default());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut round = 0;
    while round < rounds || (!coverage.enough() && round < ROUNDS_MAX) {
        round += 1;
        let moment = Moment::pick(&mut random);
        let base = counter_base(2 * round);
        run_and_kill(dir.path(), base, moment, &mut model, &mut coverage);
        // some children start from what several kills left
        if round != rounds && random.random_bool(0.3) {
            continue;
        }
        let (store, report) = open_tight(dir.path());
        coverage.replayed += report.replayed;
        model.check(&store, round);
        coverage.checks += 1;
        // compares counters that writes have updated with those of a scan
        let base = counter_base(2 * round + 1);
        model.begins(base);
        runtime.block_on(async {
            for index in 0..random.random_range(2..6) {
                for work in Work::all() {
                    work.act(&store, base, index).await.expect("done");
                    model.acknowledged(&work.name(), base, index);
                }
            }
        });
        model.check(&store, round);
        if random.random_bool(0.5) {
            runtime.block_on(store.close()).expect("closed");
        }
    }
    let segments = std::fs::read_dir(dir.path().join("store/log")).expect("readable");
    let first = segments
        .filter_map(|e| {
            let path = e.expect("readable").path();
            let stem = path.file_stem()?.to_str()?.parse::<u64>().ok()?;
            path.extension().is_some_and(|e| e == "log").then_some(stem)
        })
        .min();
    println!("{round} rounds, {GROUPS} groups, the log begins at {first:?}: {coverage:?}");
    assert!(
        coverage.enough(),
        "{round} rounds were too little: {coverage:?}"
    );
    assert!(coverage.replayed > 0, "the kills left something to replay");
    assert!(first > Some(1), "checkpoints removed log segments");
    if rounds >= 100 {
        assert!(
            coverage.killed_before_open > 0 && coverage.uncounted > 0,
            "{coverage:?}"
        );
    }
}

/// A forked child holds its parent's locks until it calls exec, so a released lock may look held for a
/// moment.
#[test]
fn forked_children_do_not_keep_a_closed_store_locked() {
    let dir = tempfile::tempdir().expect("temp dir");
    let done = AtomicBool::new(false);
    let started = std::thread::scope(|scope| {
        let spawner = scope.spawn(|| {
            let mut started = 0;
            while !done.load(Ordering::Relaxed) {
                Command::new("true").status().expect("started");
                started += 1;
            }
            started
        });
        for _ in 0..60 {
            drop(open(dir.path()));
        }
        done.store(true, Ordering::Relaxed);
        spawner.join().expect("spawned")
    });
    assert!(started > 10, "only {started} children came in between");
}
