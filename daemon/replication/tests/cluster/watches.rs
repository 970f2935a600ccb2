//! Watches over real stores and coordinators, and the refusals of real replicas.

use std::time::Duration;

use bytes::Bytes;
use ringd_rpc::frames::{KeyFilter, RefusalCode, Request, Response};
use ringmaster_shared::{
    key::Key,
    version::{Record, Value},
};

use crate::{
    change_sets::Ledger,
    testing::{
        key,
        lab::{PATIENCE, TestCluster, Wire, cluster, settled, until},
        record,
    },
    watch::{
        Content, Event, Form, Lag, PREFIXES_MAX, Scope, Subject, WatchLimits, WatchRefusal,
        Watcher, Watches,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];

/// The event of a key is its name.
fn watches(lab: &TestCluster, bytes: usize) -> Watches {
    let node = lab.node("a");
    let topology = node.replica.topology.current().expect("a topology");
    let limits = WatchLimits {
        watchers: 2000,
        bytes,
        read_timeout: PATIENCE,
    };
    let name = |key: &Key, _: &_, _| Bytes::from(key.to_string());
    let ledger = Ledger::new(node.coordinator.clone(), &cluster(), PATIENCE);
    Watches::start(ledger, topology, limits, Box::new(name))
}

fn prefix(text: &str) -> Subject {
    Subject {
        scope: Scope::Prefix(text.to_owned()),
        form: Form::Event { has_values: true },
        has_state: true,
    }
}

/// Around a whole loop over events, because heartbeats never end.
async fn in_time<T>(what: &str, waiting: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, waiting).await.expect(what)
}

async fn next(watcher: &mut Watcher) -> Event {
    in_time("an event", watcher.next()).await
}

/// The keys up to the next `Synced`, sorted.
async fn changes(watcher: &mut Watcher) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        match next(watcher).await {
            Event::Changed(state) => match &state.content {
                Content::Encoded(name) => keys.push(String::from_utf8_lossy(name).into_owned()),
                Content::Read(_) => panic!("a stream has events"),
            },
            Event::Synced { .. } => break,
            Event::TooLarge => panic!("too large"),
            Event::Reset | Event::Stale(_) | Event::Waiting => {}
        }
    }
    keys.sort();
    keys
}

/// As [`changes`], but passes over heartbeats.
async fn next_changes(watcher: &mut Watcher) -> Vec<String> {
    in_time("a change", async {
        loop {
            let keys = changes(watcher).await;
            if !keys.is_empty() {
                return keys;
            }
        }
    })
    .await
}

/// Panics if the watcher gets neither.
async fn is_sent_before_a_reset(watcher: &mut Watcher, name: &str) -> bool {
    let either = async {
        loop {
            match watcher.next().await {
                Event::Changed(state) => {
                    if matches!(&state.content, Content::Encoded(sent) if sent == name) {
                        return true;
                    }
                }
                Event::Reset => return false,
                Event::TooLarge => panic!("too large"),
                Event::Synced { .. } | Event::Stale(_) | Event::Waiting => {}
            }
        }
    };
    in_time("the change or a reset", either).await
}

#[tokio::test]
async fn a_prefix_of_several_pages_is_loaded_from_replicas_that_each_lack_some_keys() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let names: Vec<String> = (0..2500).map(|n| format!("p/{n:04}")).collect();
    for (at, replica) in THREE.iter().enumerate() {
        let own = names.iter().enumerate().filter(|(n, _)| n % 3 != at);
        let mut entries: Vec<_> = own
            .map(|(_, name)| (key(name), record("x", 1, 1)))
            .collect();
        entries.push((key("q"), record("x", 1, 1)));
        let store = &lab.node(replica).replica.store;
        store.merge_many(entries).await.expect("stored");
    }
    let mut watcher = watches(&lab, 1 << 30)
        .watch(prefix("p/"), None)
        .expect("admitted");
    assert_eq!(changes(&mut watcher).await, names);
}

#[tokio::test]
async fn values_too_large_for_a_batch_are_read_alone() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let names: Vec<String> = (0..8).map(|n| format!("p/{n}")).collect();
    for name in &names {
        let value = Value::Raw(vec![7; 1 << 20].into());
        lab.write("a", name, Some(value), None)
            .await
            .expect("written");
    }
    let mut watcher = watches(&lab, 1 << 30)
        .watch(prefix("p/"), None)
        .expect("admitted");
    assert_eq!(changes(&mut watcher).await, names);
}

#[tokio::test]
async fn a_write_that_only_the_reporter_has_is_completed_and_sent() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let mut watcher = watches(&lab, 1 << 30)
        .watch(prefix(""), None)
        .expect("admitted");
    changes(&mut watcher).await;
    for (replica, name) in [("b", "k"), ("c", "l")] {
        let store = &lab.node(replica).replica.store;
        store
            .merge(key(name), record("x", 1, 1))
            .await
            .expect("stored");
        assert_eq!(next_changes(&mut watcher).await, [name]);
        let copies = lab.stored(name).into_values().filter(|found| *found != 0);
        assert!(copies.count() >= 2, "{name} is on a quorum");
    }
}

#[tokio::test]
async fn a_new_watcher_learns_that_there_is_no_quorum_and_recovers() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    lab.put("a", "k", 1).await.expect("written");
    lab.wire("b", Wire::Cut);
    lab.wire("c", Wire::Cut);
    let mut watcher = watches(&lab, 1 << 30)
        .watch(prefix(""), None)
        .expect("admitted");
    let Event::Stale(Lag::NoQuorum {
        partitions,
        missing,
    }) = next(&mut watcher).await
    else {
        panic!("no quorum comes first");
    };
    assert_eq!((partitions, missing.len()), (16, 2));
    lab.wire("c", Wire::Up);
    assert_eq!(changes(&mut watcher).await, ["k"]);
}

#[tokio::test]
async fn the_largest_cache_ends_when_the_memory_is_full_and_the_others_go_on() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let watches = watches(&lab, 100_000);
    let mut small = watches.watch(prefix("small"), None).expect("admitted");
    let mut large = watches.watch(prefix("large"), None).expect("admitted");
    changes(&mut small).await;
    let entries: Vec<_> = (0..500)
        .map(|n| (key(&format!("large{n}")), record("x", 1, 1)))
        .collect();
    for replica in THREE {
        let store = &lab.node(replica).replica.store;
        store.merge_many(entries.clone()).await.expect("stored");
    }
    in_time("the end", async {
        while !matches!(large.next().await, Event::TooLarge) {}
    })
    .await;
    lab.put("a", "small", 1).await.expect("written");
    assert_eq!(next_changes(&mut small).await, ["small"]);
    until("the memory is free", || watches.stats().bytes < 10_000).await;
}

#[tokio::test]
async fn only_prefixes_with_watchers_count_towards_their_limit() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let watches = watches(&lab, 1 << 30);
    let watch = |n: usize| watches.watch(prefix(&format!("p{n}/")), None);
    let mut all: Vec<Watcher> = (0..PREFIXES_MAX)
        .map(|n| watch(n).expect("admitted"))
        .collect();
    assert_eq!(watch(PREFIXES_MAX).err(), Some(WatchRefusal::Prefixes));
    assert!(watch(0).is_ok(), "it shares a cache");
    all.pop();
    assert!(watch(PREFIXES_MAX).is_ok());
}

#[tokio::test]
async fn without_state_a_cache_evicts_changes_before_the_memory_is_full() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let subject = Subject {
        has_state: false,
        ..prefix("")
    };
    let mut watcher = watches(&lab, 50_000)
        .watch(subject, None)
        .expect("admitted");
    changes(&mut watcher).await;
    for n in 0..60 {
        let name = format!("{n:01000}");
        // the cache holds two changes, so a replica that reports late can evict this one and cause a reset
        for attempt in 0.. {
            assert!(attempt < 100, "the watcher gets only resets");
            lab.put("a", &name, n).await.expect("written");
            if is_sent_before_a_reset(&mut watcher, &name).await {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_blocking_read_does_not_get_a_tombstone_that_was_collected() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let watches = watches(&lab, 1 << 30);
    let read = async || {
        let subject = Subject {
            scope: Scope::Key(key("k")),
            form: Form::Read,
            has_state: true,
        };
        let mut reader = watches.watch(subject, None).expect("admitted");
        loop {
            if let Event::Changed(state) = next(&mut reader).await
                && let Content::Read(outcome) = &state.content
            {
                return outcome.record.clone();
            }
        }
    };
    let deleted = lab.write("a", "k", None, None).await.expect("deleted");
    lab.converge(&["k"]).await;
    assert_eq!(read().await, deleted.record);
    for replica in THREE {
        let tombstone = vec![(key("k"), deleted.record.fingerprint())];
        let store = &lab.node(replica).replica.store;
        let collecting =
            store.forget_tombstones(deleted.partition, tombstone, deleted.record.max_hlc());
        collecting.await.expect("collected");
    }
    assert_eq!(*read().await, Record::default());
}

fn poll(cursor: Option<(u64, u64)>) -> Request {
    Request::Changes {
        caller: 1,
        cursor,
        filter: KeyFilter::new([""], []).into(),
        hold_ms: 4000,
    }
}

fn scan() -> Request {
    Request::ScanVersions {
        partitions: vec![0],
        prefix: String::new(),
        after: None,
        limit: 1,
    }
}

#[tokio::test]
async fn a_held_poll_does_not_delay_an_epoch_and_is_refused_after_it() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let replica = &lab.node("a").replica;
    let Response::Changes { cursor, .. } = replica.serve(1, poll(None)).await else {
        panic!("an answer");
    };
    let mut held = std::pin::pin!(replica.serve(1, poll(Some(cursor))));
    assert!(
        tokio::time::timeout(Duration::ZERO, &mut held)
            .await
            .is_err()
    );
    lab.adopt_everywhere(&settled(2, &THREE), &THREE).await;
    lab.put("a", "k", 1).await.expect("written");
    assert!(matches!(held.await, Response::EpochBehind { .. }));
    assert!(matches!(
        replica.serve(1, scan()).await,
        Response::EpochBehind { .. }
    ));
}

#[tokio::test]
async fn a_replica_that_lost_its_data_refuses_polls_and_scans() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    lab.wire("b", Wire::Cut);
    lab.wire("c", Wire::Cut);
    let replica = &lab.node("a").replica;
    replica.identity.mark_data_lost().expect("noted");
    for request in [poll(None), scan()] {
        let response = replica.serve(1, request).await;
        let Response::Refused { code, .. } = response else {
            panic!("{response:?}");
        };
        assert_eq!(code, RefusalCode::Recovering);
    }
}
