//! Rules that a test can make a node break, to prove that its checks notice.
//!
//! Only debug builds can break any; in release builds [`broken`] is always false.

use std::{
    cell::Cell,
    sync::{
        LazyLock, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    thread,
    time::Duration,
};

const IS_DEBUG: bool = cfg!(debug_assertions);
/// A line for each word that `RINGD_BREAK` accepts, with what it breaks. The variable separates them by commas.
const RULES: &str = include_str!("failpoints.txt");

thread_local! {
    static HERE: Cell<&'static str> = const { Cell::new("") };
}

/// Whether the rule behind this word is broken.
#[inline]
pub fn broken(word: &str) -> bool {
    IS_DEBUG && is_listed(word)
}

fn is_listed(word: &str) -> bool {
    let here = HERE.get();
    (!here.is_empty() && here.split(',').any(|w| w == word)) || wanted().iter().any(|w| w == word)
}

/// Runs `run` with these rules broken, separated by commas, on this thread only. Only in a debug build.
pub fn while_broken<T>(word: &'static str, run: impl FnOnce() -> T) -> T {
    let before = HERE.replace(word);
    let result = run();
    HERE.set(before);
    result
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|_| IS_DEBUG)
}

fn wanted() -> &'static [String] {
    static WANTED: OnceLock<Vec<String>> = OnceLock::new();
    WANTED.get_or_init(|| {
        let wanted = variable("RINGD_BREAK").unwrap_or_default();
        let words = wanted.split(',').map(str::trim).filter(|w| !w.is_empty());
        words.map(str::to_owned).collect()
    })
}

/// Milliseconds to add to the wall clock. The nodes of a test share one machine clock, which would hide a missing
/// version query.
pub fn clock_skew_ms() -> i64 {
    let skew = variable("RINGD_CLOCK_SKEW_MS");
    let skew = skew.and_then(|text| text.parse().ok()).unwrap_or(0);
    if skew != 0 {
        tracing::warn!("RINGD_CLOCK_SKEW_MS={skew}: version timestamps are skewed for tests");
    }
    skew
}

/// The number in the file that `RINGD_TEST_CLOCK_FILE` names; 0 while the file is missing.
#[inline]
pub fn clock_jump_ms() -> i64 {
    if IS_DEBUG { jump_in_file_ms() } else { 0 }
}

fn jump_in_file_ms() -> i64 {
    const READ_EVERY: Duration = Duration::from_millis(20);
    static JUMP_MS: AtomicI64 = AtomicI64::new(0);
    static READER: LazyLock<()> = LazyLock::new(|| {
        let Some(file) = variable("RINGD_TEST_CLOCK_FILE") else {
            return;
        };
        let read = move || {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let jump = text.parse().unwrap_or(0);
            if JUMP_MS.swap(jump, Ordering::Relaxed) != jump {
                tracing::warn!("the clock is {jump} ms ahead for tests");
            }
        };
        read();
        thread::spawn(move || {
            loop {
                thread::sleep(READ_EVERY);
                read();
            }
        });
    });
    LazyLock::force(&READER);
    JUMP_MS.load(Ordering::Relaxed)
}

/// Called once, at startup.
pub fn log_broken_rules() {
    let wanted = wanted();
    if wanted.is_empty() {
        return;
    }
    tracing::warn!("RINGD_BREAK={wanted:?}: THIS NODE IS BROKEN ON PURPOSE, for tests only");
    let is_known = |word: &str| {
        RULES
            .lines()
            .any(|line| line.split(' ').next() == Some(word))
    };
    for word in wanted.iter().filter(|word| !is_known(word)) {
        tracing::error!("RINGD_BREAK={word}: unknown word, ignored");
    }
}
