//! Damaged records on either side do not block the comparison or repair of others.

use std::{collections::BTreeSet, sync::Arc};

use ringd_storage::StorageError;
use ringmaster_shared::{
    event::EventCode,
    key::Key,
    topology::Step,
    version::{Record, Value},
};

use super::{compare::Comparison, record_repair::RecordRepair};
use crate::{
    passive_cluster::PassiveCluster,
    testing::{
        alone, dot, id, key,
        lab::{PARTITIONS, settled, until},
        sibling,
    },
    tests::ring_changes::joining,
};

/// Enough for several in each partition.
const KEYS: u64 = 300;

fn record(version: u64) -> Record {
    alone(sibling(dot("writer", version), 1000 + version, version))
}

/// Every `step`-th key from `first` on.
fn entries(first: usize, step: usize, version: u64) -> Vec<(Key, Record)> {
    let numbers = (0..KEYS).skip(first).step_by(step);
    let entry = |n| (key(&format!("k{n}")), record(version));
    numbers.map(entry).collect()
}

async fn store(lab: &PassiveCluster, at: &str, entries: Vec<(Key, Record)>) {
    let store = &lab.node(at).replica.store;
    store.merge_many(entries).await.expect("stored");
}

fn first_of(partition: u16) -> Key {
    let mut keys: Vec<Key> = entries(0, 1, 1).into_iter().map(|(k, _)| k).collect();
    keys.retain(|k| k.partition(PARTITIONS) == partition);
    keys.sort_by(|a, b| a.as_str().cmp(b.as_str()));
    // the hardest place: a scan of the previous partition must stop right before it
    keys.swap_remove(0)
}

async fn run(lab: &PassiveCluster, at: &str) {
    super::run(lab.node(at), &BTreeSet::new(), &mut RecordRepair::default()).await;
}

fn damage_reports(lab: &PassiveCluster, at: &str) -> usize {
    let events = lab.node(at).events.newest(1000);
    let damaged = events
        .iter()
        .filter(|event| event.code == EventCode::TableDamaged);
    damaged.count()
}

#[tokio::test]
async fn a_damaged_row_does_not_block_other_partitions() {
    for damaged_at in ["a", "b"] {
        let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
        for at in ["a", "b"] {
            store(&lab, at, entries(0, 1, 1)).await;
        }
        let damaged = key("k0").partition(PARTITIONS);
        let spoiled = first_of(damaged);
        let others: BTreeSet<u16> = (0..PARTITIONS).filter(|p| *p != damaged).collect();
        lab.node(damaged_at).replica.store.spoil(&spoiled);
        // differences on both sides of every partition
        let mut later = [("a", entries(0, 2, 2)), ("b", entries(1, 2, 2))];
        for (at, entries) in &mut later {
            entries.retain(|(k, _)| *k != spoiled);
            let here: BTreeSet<u16> = entries.iter().map(|e| e.0.partition(PARTITIONS)).collect();
            assert_eq!(here.len(), usize::from(PARTITIONS));
            store(&lab, at, std::mem::take(entries)).await;
        }
        let (ctx, peer) = (lab.node("a"), id("b"));
        // the damaged partition first, last and in between
        let rest = || others.iter().copied();
        let orders: [Vec<u16>; 3] = [
            [damaged].into_iter().chain(rest()).collect(),
            rest().chain([damaged]).collect(),
            (0..PARTITIONS).collect(),
        ];
        for (n, order) in orders.iter().enumerate() {
            let mut comparison = Comparison::new(ctx, &peer, 1);
            let ended = comparison.run(order).await;
            assert!(
                ended.is_err(),
                "the damage at {damaged_at} was not detected"
            );
            assert_eq!(comparison.clean, others, "order {n}");
            let moved = if n == 0 { others.len() } else { 0 };
            assert_eq!(comparison.tally.partitions, moved, "order {n}");
            let mut more = entries(0, 7, 3 + n as u64);
            more.retain(|(k, _)| *k != spoiled);
            store(&lab, "a", more).await;
            let again = Comparison::new(ctx, &peer, 1);
            finish(again, &others).await;
        }
        for partition in rest() {
            let root = |at: &str| lab.node(at).replica.store.digest_root(partition);
            assert_eq!(root("a"), root("b"), "partition {partition}");
        }
        let read = |at: &str, k: &Key| lab.node(at).replica.store.get(k);
        for (k, _) in entries(0, 1, 1) {
            if k == spoiled {
                let damaged = read(damaged_at, &k);
                assert!(matches!(damaged, Err(StorageError::Read { .. })));
            } else if k.partition(PARTITIONS) != damaged {
                assert_eq!(read("a", &k), read("b", &k), "{k}");
            }
        }
        // only the node with the damage reports it, and only once
        assert_eq!(damage_reports(&lab, "a"), usize::from(damaged_at == "a"));
        let next = &lab.node(damaged_at).replica.store;
        assert!(damaged_at == "b" || !next.scan_at_next_start());
    }
}

/// The head is intact, so the digests do not show the damage.
#[tokio::test]
async fn a_record_with_a_lost_body_is_repaired_in_the_next_run() {
    let large = |n: u64| {
        let mut record = record(n);
        let value = vec![b'x'; 200_000 + n as usize];
        record.siblings[0].value = Some(Value::Raw(value.into()));
        record
    };
    let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
    let keys = [key("read"), key("written"), key("unread"), key("sound")];
    for at in ["a", "b"] {
        let entries = keys.iter().map(|k| (k.clone(), large(1)));
        store(&lab, at, entries.collect()).await;
    }
    let held = &lab.node("a").replica.store;
    for key in &keys[..3] {
        held.delete_body(key);
    }
    let mut partitions: Vec<u16> = keys.iter().map(|k| k.partition(PARTITIONS)).collect();
    partitions.sort_unstable();
    partitions.dedup();
    let roots = |at: &str| -> Vec<u64> {
        let held = &lab.node(at).replica.store;
        partitions.iter().map(|p| held.digest_root(*p)).collect()
    };
    assert_eq!(roots("a"), roots("b"), "no damaged record has been read");
    assert!(matches!(held.get(&keys[0]), Err(StorageError::Read { .. })));
    // merging a concurrent version needs the lost body
    let concurrent = alone(sibling(dot("other", 1), 1001, 1));
    let refused = held.merge_many(vec![(keys[1].clone(), concurrent)]).await;
    assert!(matches!(refused, Err(StorageError::Read { .. })));
    assert_eq!(held.damaged(), 2);
    assert_ne!(roots("a"), roots("b"));

    run(&lab, "a").await;
    assert_eq!(damage_reports(&lab, "a"), 1);
    assert_eq!(held.damaged(), 0);
    assert_eq!(roots("a"), roots("b"));
    for key in [&keys[0], &keys[1], &keys[3]] {
        assert_eq!(held.get(key), Ok(Some(large(1))), "{key}");
    }
    assert!(
        held.get(&keys[2]).is_err(),
        "only a read detects the damage"
    );
    run(&lab, "a").await;
    assert_eq!(held.get(&keys[2]), Ok(Some(large(1))));
}

/// Repairs the other partitions, so that the next order starts without differences there.
async fn finish(mut comparison: Comparison<'_>, others: &BTreeSet<u16>) {
    let order: Vec<u16> = others.iter().copied().collect();
    comparison.run(&order).await.expect("sound partitions");
    assert_eq!(&comparison.clean, others);
}

/// No other replica has its version, so it stays damaged; the rest of the partition is exchanged.
#[tokio::test]
async fn an_unrecoverable_record_does_not_block_its_partition() {
    for damaged_at in ["a", "b"] {
        let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
        let partition = key("k0").partition(PARTITIONS);
        let mut keys: Vec<Key> = entries(0, 1, 1).into_iter().map(|(k, _)| k).collect();
        keys.retain(|k| k.partition(PARTITIONS) == partition);
        let lost = keys.swap_remove(0);
        let mut large = alone(sibling(dot("other", 1), 1000, 1));
        large.siblings[0].value = Some(Value::Raw(vec![b'x'; 100_000].into()));
        store(&lab, damaged_at, vec![(lost.clone(), large)]).await;
        lab.node(damaged_at).replica.store.delete_body(&lost);
        // the other replica has another version
        let other = if damaged_at == "a" { "b" } else { "a" };
        store(&lab, other, vec![(lost.clone(), record(1))]).await;
        for (n, key) in keys.iter().enumerate() {
            let at = if n % 2 == 0 { "a" } else { "b" };
            store(&lab, at, vec![(key.clone(), record(1))]).await;
        }
        let (ctx, peer) = (lab.node("a"), id("b"));
        let mut comparison = Comparison::new(ctx, &peer, 1);
        let ended = comparison.run(&[partition]).await;
        assert!(ended.is_err() && comparison.clean.is_empty());
        for at in ["a", "b"] {
            for key in &keys {
                // the store refuses the damaged record before it has synced the others
                let is_held = || lab.node(at).replica.store.get(key) == Ok(Some(record(1)));
                until(&format!("{key} at {at}"), is_held).await;
            }
        }
        assert_eq!(lab.node(damaged_at).replica.store.damaged(), 1);
    }
}

/// The other replica has merged a concurrent write, so it does not have the identical record.
#[tokio::test]
async fn a_damaged_record_is_repaired_from_a_newer_one() {
    let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
    let mut held = record(1);
    held.siblings[0].value = Some(Value::Raw(vec![b'x'; 100_000].into()));
    let both = held.merge(&alone(sibling(dot("other", 1), 2000, 2)));
    store(&lab, "a", vec![(key("k"), held)]).await;
    store(&lab, "b", vec![(key("k"), both.clone())]).await;
    let store = &lab.node("a").replica.store;
    store.delete_body(&key("k"));
    run(&lab, "a").await;
    assert_eq!(store.get(&key("k")), Ok(Some(both)));
    let partition = key("k").partition(PARTITIONS);
    let root = |at: &str| lab.node(at).replica.store.digest_root(partition);
    assert_eq!(root("a"), root("b"));
}

/// There is no replica to repair from, and the messages must not promise one.
#[tokio::test]
async fn a_single_replica_promises_no_repair() {
    let lab = PassiveCluster::start(&settled(1, &["a"]), &["a"]);
    let mut large = record(1);
    large.siblings[0].value = Some(Value::Raw(vec![b'x'; 100_000].into()));
    store(&lab, "a", vec![(key("k"), large)]).await;
    let held = &lab.node("a").replica.store;
    held.delete_body(&key("k"));
    assert!(held.get(&key("k")).is_err());
    run(&lab, "a").await;
    let events = lab.node("a").events.newest(1000);
    let messages = events.iter().map(|event| event.message.as_str());
    let all = messages.collect::<Vec<_>>().join("\n");
    assert!(
        all.contains("repaired from the other replicas, if there are any"),
        "{all}"
    );
    assert!(all.contains("there is no other replica"), "{all}");
    assert!(!all.contains("brought back from the other"), "{all}");
    assert!(!all.contains("Start the unreachable replicas"), "{all}");
    assert!(
        all.contains("through this node, without a context"),
        "{all}"
    );
}

/// A record whose body is a file of its own.
fn large(by: &str) -> Record {
    let mut record = alone(sibling(dot(by, 1), 1000, 1));
    record.siblings[0].value = Some(Value::Raw(vec![b'x'; 70_000].into()));
    record
}

/// Stores records at a node, deletes their bodies, and reads them so that the damage is noted.
async fn lose(lab: &PassiveCluster, at: &str, keys: &[Key], record: &Record) {
    let entries = keys.iter().map(|k| (k.clone(), record.clone()));
    store(lab, at, entries.collect()).await;
    let held = &lab.node(at).replica.store;
    for key in keys {
        held.delete_body(key);
        assert!(held.get(key).is_err());
    }
}

/// Each run repairs two records, in key order.
#[tokio::test]
async fn unrecoverable_records_do_not_block_the_repair_of_others() {
    let names = ["a", "b", "c", "d"];
    let ring = settled(1, &names);
    let lab = PassiveCluster::start(&ring, &names);
    let five = |prefix: &str, held: bool| -> Vec<Key> {
        let keys = (100..999).map(|n| key(&format!("{prefix}{n}")));
        let keys = keys.filter(|k| ring.is_replica(ring.partition_of(k), &id("a")) == held);
        keys.take(5).collect()
    };
    let (foreign, lost, repairable) = (five("f", false), five("l", true), five("m", true));
    let both = large("w").merge(&large("v"));
    lose(&lab, "a", &foreign, &large("w")).await;
    lose(&lab, "a", &lost, &both).await;
    lose(&lab, "a", &repairable, &large("w")).await;
    for at in &names[1..] {
        let entries = [&foreign, &lost, &repairable].into_iter().flatten();
        store(&lab, at, entries.map(|k| (k.clone(), large("w"))).collect()).await;
    }
    let (ctx, mut record_repair) = (lab.node("a"), RecordRepair::of(2));
    let mut went = Vec::new();
    for _ in 0..6 {
        let on = record_repair.run(ctx, &ring).await;
        went.push((ctx.replica.store.damaged(), on));
    }
    // l l, l l, l m, m m, m m, then from the start again
    let on = |left| (left, true);
    assert_eq!(
        went,
        [
            (15, false),
            (15, false),
            on(14),
            on(12),
            on(10),
            (10, false)
        ]
    );
    for key in &repairable {
        assert_eq!(ctx.replica.store.get(key), Ok(Some(large("w"))), "{key}");
    }
}

/// Moving partitions are not compared, so nothing else repairs their records.
#[tokio::test]
async fn the_next_run_starts_at_once_while_records_are_repaired() {
    let moving = joining(2, Step::Filling);
    let mut lab = PassiveCluster::start(&moving, &["a", "b"]);
    let gained = moving.partitions_gained_by(&id("d"));
    let keys = (0..999).map(|n| key(&format!("k{n}")));
    let is_moving = |k: &Key| {
        let partition = moving.partition_of(k);
        gained.contains(&partition)
            && ["a", "b"]
                .iter()
                .all(|n| moving.is_replica(partition, &id(n)))
    };
    let keys: Vec<Key> = keys.filter(is_moving).take(4).collect();
    store(
        &lab,
        "b",
        keys.iter().map(|k| (k.clone(), large("w"))).collect(),
    )
    .await;
    lose(&lab, "a", &keys, &large("w")).await;
    let ctx = Arc::new(lab.nodes.remove(&id("a")).expect("a node"));
    super::AntiEntropy::begin(ctx.clone(), RecordRepair::of(1));
    let held = &ctx.replica.store;
    until("all are repaired", || held.damaged() == 0).await;
    ctx.stop.cancel();
}

/// One record with an unreachable replica, and one that no other replica has although all respond.
#[tokio::test]
async fn the_advice_depends_on_whether_a_replica_is_unreachable() {
    let names = ["a", "b", "c", "d"];
    let ring = settled(1, &names);
    // d is not in the member list
    let lab = PassiveCluster::start(&ring, &names[..3]);
    let key_with = |away: bool| {
        let keys = (0..999).map(|n| key(&format!("k{n}")));
        let mut keys = keys.filter(|k| {
            let holds = |n: &str| ring.is_replica(ring.partition_of(k), &id(n));
            holds("a") && holds("d") == away
        });
        keys.next().expect("one of many")
    };
    let messages = |prefix: &str| {
        let events = lab.node("a").events.newest(1000);
        let messages = events.iter().map(|event| event.message.clone());
        messages.filter(|m| m.contains(prefix)).collect::<Vec<_>>()
    };
    lose(&lab, "a", &[key_with(true), key_with(false)], &large("w")).await;
    run(&lab, "a").await;
    let reports = messages("2 damaged records could not be repaired yet");
    assert_eq!(reports.len(), 1, "{reports:?}");
    assert!(
        reports[0].contains("Start the unreachable replicas"),
        "{reports:?}"
    );
    assert!(
        reports[0].contains("1 of them cannot be repaired"),
        "{reports:?}"
    );
}

/// The comparison is the first to read it, and a restart would not find the damage.
#[tokio::test]
async fn a_lost_body_found_by_a_push_is_reported_as_a_damaged_record() {
    let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
    let k = key("k0");
    store(&lab, "a", vec![(k.clone(), large("w"))]).await;
    lab.node("a").replica.store.delete_body(&k);
    let (ctx, peer) = (lab.node("a"), id("b"));
    let mut comparison = Comparison::new(ctx, &peer, 1);
    let ended = comparison.run(&[k.partition(PARTITIONS)]).await;
    assert!(ended.is_err());
    let events = ctx.events.newest(1000);
    let mut reports = events.iter().filter(|e| e.code == EventCode::TableDamaged);
    let message = reports
        .next()
        .map(|e| e.message.as_str())
        .unwrap_or_default();
    assert!(
        message.starts_with("1 damaged record was read"),
        "{message}"
    );
    assert!(reports.next().is_none());
}
