//! Rules that a test can make a node break, to prove that its checks notice.
//!
//! Only debug builds can break any; in release builds [`broken`] is always false.

/// Whether the rule behind this word is broken.
#[cfg(not(debug_assertions))]
pub const fn broken(_: &str) -> bool {
    false
}

/// Lets the tests compile in a release build, where those that break a rule fail.
#[cfg(not(debug_assertions))]
pub fn while_broken<T>(word: &'static str, _: impl FnOnce() -> T) -> T {
    panic!("only a debug build can break the rule {word}")
}

#[cfg(not(debug_assertions))]
pub const fn log_broken_rules() {}

/// Milliseconds to add to the wall clock.
#[cfg(not(debug_assertions))]
pub const fn clock_skew_ms() -> i64 {
    0
}

/// Further milliseconds to add to the wall clock, which change while the process runs.
#[cfg(not(debug_assertions))]
pub const fn clock_jump_ms() -> i64 {
    0
}

#[cfg(debug_assertions)]
pub use self::active::{broken, clock_jump_ms, clock_skew_ms, log_broken_rules, while_broken};

#[cfg(debug_assertions)]
mod active {
    use std::{
        cell::Cell,
        sync::{
            LazyLock, OnceLock,
            atomic::{AtomicI64, Ordering},
        },
        thread,
        time::Duration,
    };

    /// The words that `RINGD_BREAK` accepts, separated by commas.
    const WORDS: &[&str] = &[
        // reads return without writing their result back to a quorum
        "write-back",
        // writes are stamped without querying the current version
        "version-query",
        // conditional writes skip the check for concurrent ones
        "last-question",
        // replicas accept conditional writes whatever they have promised
        "promises",
        // a replica forgets its promises when it restarts
        "promise-bound",
        // a coordinator's own replica promises before another one has
        "own-promise-last",
        // a proposal wins once one replica has accepted it
        "accept-quorum",
        // open proposals of others are not finished
        "open-proposals",
        // the first open proposal is finished, and not the one with the highest ballot
        "highest-proposal",
        // proposals that have lost are finished
        "decided-proposals",
        // a ballot proposes in the round in which the stored record was decided
        "decided-round",
        // a write does not notice that another coordinator has finished it
        "own-dot",
        // a write that was outbid forgets its proposal
        "same-record",
        // a write that has lost proposes its record again
        "lost-proposal",
        // a write that another coordinator has finished is stored with the round of its last proposal
        "found-round",
        // a proposal is finished without the stored record that covers it
        "merge-found",
        // a write with a `*` condition is proposed over a version that only a minority has stored
        "base-on-quorum",
        // an elected write ranks by its own timestamp
        "base-anchor",
        // or does so if the key has no record
        "watermark-anchor",
        // or then ranks below everything
        "any-watermark",
        // or at the highest tombstone GC watermark of its promises
        "lowest-watermark",
        // its anchor outranks other writes with the same timestamp
        "anchor-dot",
        // it takes the timestamp of its anchor
        "own-timestamp",
        // its base is the sibling with the latest timestamp
        "base-by-rank",
        // `If-Match: *` holds no election
        "present-election",
        // nor does a write that keeps the deadline
        "deadline-election",
        // a replica that has accepted a proposal votes for other ballots of that round
        "one-winner-a-round",
        // `If-Match` fails for tombstones that have lost
        "exact-tag",
        // a write whose query has reached no quorum keeps the actor
        "actor-without-quorum",
        // refusals are not confirmed by a quorum read
        "refusal-read",
        // a dot may cover a write with an unknown outcome that it has not seen
        "new-actor",
        // the same, for the writes of a process that crashed
        "actor-after-crash",
        // a write with a context and `consistency=one` queries one replica
        "quorum-query",
        // a write counts on replicas that have reported a full disk
        "read-only-query",
        // a read fails although the replicas that refused its write-back are a quorum
        "read-only-quorum",
        // a read-only store refuses the open renewal that an expiry has to finish
        "read-only-renewal",
        // coalesced writes all get the context of the last one
        "shared-context",
        // a key of a batch gets the answers to requests that it has dropped
        "batch-serials",
        // the answer about the first key of a batch counts for all of them
        "batch-answers",
        // a write begins again alone if a replica skips its final query
        "skipped-query",
        // a tombstone is removed while a member is writing its key
        "gc-despite-write",
        // or while a proposal of its key is open
        "gc-despite-proposal",
        // an expiry or a renewal is a new write
        "in-place",
        // or is stored without a proposal
        "in-place-election",
        // replicas keep their own copy of a write
        "in-place-merge",
        // a read hides a due value without storing its tombstone
        "expiry-stored",
        // an expiry ignores the deadlines that its promises returned
        "expiry-judges",
        // leaves no tombstone
        "expiry-tombstone",
        // or keeps the context
        "expiry-count",
        // reads return due values
        "reads-look",
        // conditions and renewals accept them
        "conditions-look",
        // the coordinator's clock alone sets a deadline
        "clocks-to-write",
        // or says that it has passed
        "clocks-to-expire",
        // two clocks are enough although they disagree
        "third-clock",
        // the fencing number of a write is the round of its last proposal
        "first-round",
        // a new watcher gets a cache that was current once
        "watch-barrier",
        // one replica makes a cache current
        "watch-quorum",
        // a watcher with any ID continues without a reset
        "watch-reset",
        // and so does one that is behind an evicted delete
        "watch-eviction",
        // or, with `initial=false`, behind a gap
        "watch-gap-reset",
        // a slow watcher follows the order of changes for ever
        "watch-sweep",
        // a gap causes no scan
        "watch-gap",
        // nor does a new epoch
        "watch-epoch-scan",
        // a scan ignores the keys that only the cache has
        "watch-missing-keys",
        // reports are compared with the cache while their key is being read
        "watch-compare",
        // the read for a report need not include its replica
        "watch-reporter",
        // a failed read is not repeated
        "watch-retry",
        // the way back from an upgrade is closed at once, and not after an hour
        "way-back",
        // a replica copies records without the conditional writes that may have won
        "copied-proposals",
        // timestamps begin at zero with each process
        "clock-bound",
        // requests are not hedged, and slow replicas are not avoided
        "hedging",
        // writes are acknowledged after one replica
        "early-ack",
        // a node that lost its data keeps its actor and counts from one again
        "reuse-actor",
        // no hinted handoff, no read repair and no anti-entropy
        "no-repair",
        // the job that replays hints panics
        "hint-replay-panics",
        // writes supersede all siblings, whatever their context covers
        "ignore-context",
        // writes without context supersede nothing
        "keep-superseded",
        // old tombstones are removed without acknowledgements from the replicas
        "gc-without-acks",
        // the commit log acknowledges without fsync
        "skip-sync",
        // each sync of the commit log takes a quarter of a second
        "slow-sync",
        // every request is admitted, whatever the load
        "admission",
        // small writes queue behind large ones
        "overtaking",
        // gossip accepts every claim, however old
        "claim-order",
        // suspects members at an incarnation that they never had
        "suspect-incarnation",
        // does not refute claims that this node is suspected or dead
        "refutation",
        // accepts such claims
        "own-status",
        // probes the same member again and again
        "probe-rotation",
        // forgets dead members, as if they had left
        "reap-left-only",
        // ignores the status when it compares member lists
        "compare-status",
        // leaves one of the differing ranges out of a push/pull
        "send-all-ranges",
    ];

    thread_local! {
        static HERE: Cell<&'static str> = const { Cell::new("") };
    }

    pub fn broken(word: &str) -> bool {
        let here = HERE.get();
        (!here.is_empty() && here.split(',').any(|w| w == word))
            || wanted().iter().any(|w| w == word)
    }

    /// Runs `run` with these rules broken, separated by commas, on this thread only.
    pub fn while_broken<T>(word: &'static str, run: impl FnOnce() -> T) -> T {
        let before = HERE.replace(word);
        let result = run();
        HERE.set(before);
        result
    }

    fn wanted() -> &'static [String] {
        static WANTED: OnceLock<Vec<String>> = OnceLock::new();
        WANTED.get_or_init(|| {
            let wanted = std::env::var("RINGD_BREAK").unwrap_or_default();
            let words = wanted.split(',').map(str::trim).filter(|w| !w.is_empty());
            words.map(str::to_owned).collect()
        })
    }

    /// From `RINGD_CLOCK_SKEW_MS`: the nodes of a test share one machine clock, which would hide a missing
    /// version query.
    pub fn clock_skew_ms() -> i64 {
        let skew = std::env::var("RINGD_CLOCK_SKEW_MS").ok();
        let skew = skew.and_then(|text| text.parse().ok()).unwrap_or(0);
        if skew != 0 {
            tracing::warn!("RINGD_CLOCK_SKEW_MS={skew}: version timestamps are skewed for tests");
        }
        skew
    }

    /// The number in the file that `RINGD_TEST_CLOCK_FILE` names; 0 while the file is missing.
    pub fn clock_jump_ms() -> i64 {
        const READ_EVERY: Duration = Duration::from_millis(20);
        static JUMP_MS: AtomicI64 = AtomicI64::new(0);
        static READER: LazyLock<()> = LazyLock::new(|| {
            let Some(file) = std::env::var_os("RINGD_TEST_CLOCK_FILE") else {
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
        for word in wanted.iter().filter(|w| !WORDS.contains(&w.as_str())) {
            tracing::error!("RINGD_BREAK={word}: unknown word, ignored");
        }
    }
}
