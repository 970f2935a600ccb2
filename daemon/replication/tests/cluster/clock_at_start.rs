//! Node `a` starts with a clock that differs by a day from that of `b`, while `c` is down.
//!
//! `a` has the machine's clock, so that code which reads that directly is wrong too.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ringd_base::time::unix_ms;
use ringmaster_shared::{api::data::Consistency, member::MemberStatus};
use tokio::time::Instant;

use super::updates::Add;
use crate::{
    clock::HybridClock,
    coordinator::{Condition, ReplicationError, WriteRequest},
    settings::RepairSettings,
    testing::{
        id, key,
        lab::{PATIENCE, TestCluster, Wire, plain, settled, until},
        number,
    },
    transfer::dropping::drop_old_copies,
};

const THREE: [&str; 3] = ["a", "b", "c"];
const DAY_MS: i64 = 24 * 3_600_000;
/// No test waits for its end.
const ENDLESS: Duration = Duration::from_secs(3600);
const BRIEF: Duration = Duration::from_millis(50);

/// Everything that takes a timestamp, a round, a fencing token, a deadline or a GC watermark from the clock.
#[derive(Debug, Clone, Copy)]
enum Issuer {
    PlainWrite,
    WriteToOneReplica,
    Delete,
    ConditionalWrite,
    WriteWithTtl,
    Batch,
    Update,
    Renewal,
    Deadline,
    Expiry,
    OpenProposal,
    GainedPartition,
}

const ISSUERS: [Issuer; 12] = [
    Issuer::PlainWrite,
    Issuer::WriteToOneReplica,
    Issuer::Delete,
    Issuer::ConditionalWrite,
    Issuer::WriteWithTtl,
    Issuer::Batch,
    Issuer::Update,
    Issuer::Renewal,
    Issuer::Deadline,
    Issuer::Expiry,
    Issuer::OpenProposal,
    Issuer::GainedPartition,
];

impl Issuer {
    /// Runs it on `a`. Returns the deadline that it got, or 0.
    async fn run(self, lab: &TestCluster) -> Result<u64, ReplicationError> {
        let (a, now) = (lab.node("a"), Instant::now());
        let (coordinator, until) = (&a.coordinator, now + PATIENCE);
        let mut write = plain("k", Some(number(1)));
        match self {
            Self::PlainWrite => {}
            Self::WriteToOneReplica => write.consistency = Consistency::One,
            Self::Delete => write.value = None,
            Self::ConditionalWrite => write.condition = Condition::Absent,
            Self::WriteWithTtl => write.ttl = Some(60_000),
            Self::Batch => {
                let batch = vec![write, plain("other", Some(number(2)))];
                let results = coordinator.write_batch_then(batch, now, |_| {}).await?;
                return results.into_iter().try_fold(0, |_, r| r.map(|_| 0));
            }
            Self::Update => {
                let updating = coordinator.update(
                    key("k"),
                    Arc::new(Add(1)),
                    crate::coordinator::Abandonment::default(),
                    now,
                    PATIENCE,
                );
                return updating.await.map(|_| 0);
            }
            Self::Renewal => {
                let renewing = coordinator.renew(key("session"), Condition::Present, 60_000, until);
                return Ok(renewing.await?.ttl_start.unwrap_or(0));
            }
            Self::Deadline => return Ok(coordinator.time_for_deadlines(until).await?.ms),
            Self::Expiry => return coordinator.sweep_key(key("due")).await.map(|()| 0),
            Self::OpenProposal => return coordinator.finish_proposal(key("k")).await.map(|()| 0),
            Self::GainedPartition => {
                let (store, clock) = (a.replica.store.clone(), a.replica.clock.clone());
                let prepare = drop_old_copies(store, coordinator.context().settings, clock);
                prepare(vec![0]).await.expect("prepared");
                return Ok(0);
            }
        }
        Ok(coordinator.write(write).await?.ttl_start.unwrap_or(0))
    }
}

fn set_running(lab: &TestCluster, name: &str, runs: bool) {
    lab.wire(name, if runs { Wire::Up } else { Wire::Cut });
    let status = if runs {
        MemberStatus::Alive
    } else {
        MemberStatus::Dead
    };
    lab.gossip(name, status);
}

/// These members, whose clocks were all ahead by `skew_ms` so far. They have a session and a due value.
async fn cluster(names: &[&str], skew_ms: i64, clock_check_wait: Duration) -> TestCluster {
    let settings = RepairSettings {
        clock_check_wait,
        jobs: &[],
        ..RepairSettings::default()
    };
    let mut lab = TestCluster::start_with(&settled(1, names), names, settings);
    for name in names {
        lab.restart(name, skew_ms);
    }
    let in_an_hour = unix_ms().saturating_add_signed(skew_ms) + 3_600_000;
    for (k, deadline) in [("session", in_an_hour), ("due", 1)] {
        let value = Some(number(1).until(deadline));
        lab.write("a", k, value, None).await.expect("written");
    }
    lab.converge(&["session", "due"]).await;
    lab
}

fn start_a(lab: &mut TestCluster) {
    let bound = lab.node("a").replica.identity.clock_bound();
    lab.restart_with_clock("a", HybridClock::of_this_node(bound));
}

/// `a` has just started, a day ahead of the others, and `c` is down.
async fn contradicted(clock_check_wait: Duration) -> TestCluster {
    let mut lab = cluster(&THREE, -DAY_MS, clock_check_wait).await;
    set_running(&lab, "c", false);
    start_a(&mut lab);
    lab
}

/// Whether a time in Unix milliseconds comes from the clock of `a`.
fn is_ahead(ms: u64) -> bool {
    ms > unix_ms().saturating_add_signed(-DAY_MS / 2)
}

/// Whether any node has kept a time that comes from the clock of `a`.
fn has_spread(lab: &TestCluster) -> bool {
    lab.nodes.values().any(|node| {
        let replica = &node.replica;
        let stored = ["k", "other", "session", "due"].map(|k| {
            let record = replica.store.get(&key(k)).expect("readable");
            record.map_or(0, |record| record.max_hlc().unix_ms())
        });
        let bounds = [
            replica.promises.latest(),
            replica.identity.ballot_bound(),
            replica.identity.clock_bound(),
            replica.store.highest_gc_watermark().unix_ms(),
            replica.clock.time().origin().unwrap_or(0),
        ];
        stored.into_iter().chain(bounds).any(is_ahead)
    })
}

#[tokio::test]
async fn every_issuer_waits_for_the_third_clock() {
    for issuer in ISSUERS {
        let lab = contradicted(ENDLESS).await;
        let mut running = Box::pin(issuer.run(&lab));
        // it runs no check of its own, so its first poll reaches the wait
        let is_passive = matches!(issuer, Issuer::GainedPartition);
        let waits = || is_passive || lab.node("a").coordinator.waits_for_clock_check();
        tokio::select! {
            biased;
            ended = &mut running => panic!("{issuer:?} has not waited: {ended:?}"),
            () = until("it waits", waits) => set_running(&lab, "c", true),
        }
        let deadline = running.await.unwrap_or_else(|e| panic!("{issuer:?}: {e}"));
        assert!(!is_ahead(deadline) && !has_spread(&lab), "{issuer:?}");
    }
}

/// This also shows that the test above can fail.
#[tokio::test]
async fn without_a_third_clock_the_wait_ends_and_the_node_uses_its_own() {
    for issuer in ISSUERS {
        let lab = contradicted(BRIEF).await;
        let ended = issuer.run(&lab).await;
        let needs_time = matches!(
            issuer,
            Issuer::WriteWithTtl | Issuer::Renewal | Issuer::Deadline
        );
        // two clocks that are a day apart set no deadline
        let is_refused = matches!(ended, Err(ReplicationError::NoTime(_)));
        assert!(
            if needs_time {
                is_refused
            } else {
                ended.is_ok()
            },
            "{issuer:?}: {ended:?}"
        );
        assert!(has_spread(&lab), "{issuer:?}");
    }
}

#[tokio::test]
async fn a_write_that_times_out_during_the_wait_leaves_nothing() {
    // `b` contradicts the clock, or is considered alive and does not respond
    for wire in [Wire::Up, Wire::Cut, Wire::Stalled] {
        let mut lab = cluster(&THREE, -DAY_MS, ENDLESS).await;
        set_running(&lab, "c", false);
        lab.wire("b", wire);
        start_a(&mut lab);
        let writes = [("k", Condition::Absent), ("other", Condition::Always)];
        let writes = writes.map(|(k, condition)| {
            lab.node("a").coordinator.write(WriteRequest {
                condition,
                timeout: BRIEF,
                ..plain(k, Some(number(1)))
            })
        });
        assert!(
            join_all(writes).await.iter().all(Result::is_err),
            "{wire:?}"
        );
        assert!(!has_spread(&lab), "{wire:?}");
    }
}

#[tokio::test]
async fn writes_without_a_quorum_neither_wait_nor_use_up_the_wait() {
    let mut lab = cluster(&THREE, -DAY_MS, ENDLESS).await;
    for name in ["b", "c"] {
        set_running(&lab, name, false);
    }
    start_a(&mut lab);
    for issuer in ISSUERS {
        if !matches!(issuer, Issuer::WriteToOneReplica | Issuer::GainedPartition) {
            assert!(issuer.run(&lab).await.is_err(), "{issuer:?}");
            assert!(!has_spread(&lab), "{issuer:?}");
        }
    }
    let written = Issuer::WriteToOneReplica.run(&lab).await;
    written.expect("it needs no other member");
}

#[tokio::test]
async fn no_other_start_waits() {
    for (case, names, others_ahead_ms, down) in [
        ("a lone node", &THREE[..1], 0, None),
        ("two nodes that disagree", &THREE[..2], -DAY_MS, None),
        ("equal clocks", &THREE[..], 0, None),
        ("a dead third member", &THREE[..], 0, Some("c")),
        ("the other clock is ahead", &THREE[..], DAY_MS, Some("c")),
        ("two others refute the clock", &THREE[..], -DAY_MS, None),
    ] {
        let mut lab = cluster(names, others_ahead_ms, ENDLESS).await;
        if let Some(name) = down {
            set_running(&lab, name, false);
        }
        start_a(&mut lab);
        for issuer in [Issuer::ConditionalWrite, Issuer::GainedPartition] {
            let ended = issuer.run(&lab).await;
            ended.unwrap_or_else(|error| panic!("{case}, {issuer:?}: {error}"));
        }
    }
}

#[tokio::test]
async fn an_unchecked_clock_expires_no_hint() {
    let mut lab = cluster(&THREE, -DAY_MS, ENDLESS).await;
    set_running(&lab, "c", false);
    lab.put("a", "k", 1).await.expect("written");
    let store = lab.node("a").replica.store.clone();
    let has_hint = || store.pending_hints().get(&id("c")).is_some_and(|n| *n > 0);
    until("the hint is stored", has_hint).await;
    start_a(&mut lab);
    lab.node("a").coordinator.drop_expired_hints_once().await;
    assert!(has_hint());
}
