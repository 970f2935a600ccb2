//! Lost bodies that are first read by a bootstrap, a recovery or a hint replay.

use ringd_base::{jobs::Job, time::unix_ms};
use ringmaster_shared::{
    clock::Hlc,
    event::EventCode,
    key::Key,
    member::MemberStatus,
    topology::{Step, Topology},
    version::{Record, Value},
};

use super::ring_changes::joining;
use crate::testing::{
    alone, dot, id, key,
    lab::{TestCluster, Wire, settled, until},
    sibling,
};

/// A record whose body is a file of its own.
fn large(by: &str) -> Record {
    let now = Hlc::from_parts(unix_ms(), 0).0;
    let mut sibling = sibling(dot(by, 1), now, 1);
    sibling.value = Some(Value::Raw(vec![b'x'; 100_000].into()));
    alone(sibling)
}

async fn store(lab: &TestCluster, at: &str, key: &Key, record: &Record) {
    let stored = lab
        .node(at)
        .replica
        .store
        .merge(key.clone(), record.clone());
    assert_eq!(stored.await, Ok(true));
}

fn reported(lab: &TestCluster, at: &str) -> bool {
    let events = lab.node(at).events.newest(1000);
    events.iter().any(|e| e.code == EventCode::TableDamaged)
}

/// `copier` meets the damage at `source`, which then repairs what it can. Returns whether the next attempt succeeds.
async fn copies_after_repair(lab: &TestCluster, copier: &str, source: &str) -> bool {
    let copier = &lab.node(copier).coordinator;
    assert!(copier.transfer_once().await.is_err());
    lab.node(source).coordinator.repair_once().await;
    assert!(reported(lab, source));
    copier.transfer_once().await.is_ok()
}

/// Two keys in the same one of these partitions.
fn two_in(topology: &Topology, partitions: &[u16]) -> [Key; 2] {
    let mut keys = (0..1000).map(|n| key(&format!("k{n}")));
    let first = keys.find(|k| partitions.contains(&topology.partition_of(k)));
    let first = first.expect("one of many");
    let partition = topology.partition_of(&first);
    let second = keys.find(|k| topology.partition_of(k) == partition);
    [first, second.expect("one of many")]
}

/// `d` joins three nodes of which one is dead, so both others must be scanned.
fn two_sources() -> (TestCluster, Topology) {
    let lab = TestCluster::start(&settled(1, &["a", "b", "c"]), &["a", "b", "c", "d"]);
    lab.wire("c", Wire::Cut);
    lab.gossip("c", MemberStatus::Dead);
    (lab, joining(2, Step::Filling))
}

/// Moving partitions are not compared.
#[tokio::test]
async fn a_damaged_body_at_a_source_does_not_block_a_ring_change() {
    let (lab, filling) = two_sources();
    let gained = filling.partitions_gained_by(&id("d"));
    let keys = two_in(&filling, &gained);
    let (stored, concurrent) = (large("w"), large("v"));
    // a holds a newer record of the second key than the damaged one at b
    for (key, at_a) in keys.iter().zip([stored.clone(), stored.merge(&concurrent)]) {
        store(&lab, "a", key, &at_a).await;
        store(&lab, "b", key, &stored).await;
        lab.node("b").replica.store.delete_body(key);
    }
    lab.adopt_everywhere(&filling, &["a", "b", "d"]).await;
    assert!(copies_after_repair(&lab, "d", "b").await);
    assert_eq!(lab.node("d").replica.identity.filled_epoch(), 2);
    for at in ["b", "d"] {
        let held = &lab.node(at).replica.store;
        assert_eq!(held.get(&keys[0]), Ok(Some(stored.clone())), "{at}");
        assert_eq!(
            held.get(&keys[1]),
            Ok(Some(stored.merge(&concurrent))),
            "{at}"
        );
    }
    assert!(!reported(&lab, "a"));
}

/// An unrecoverable record is not skipped: the scan keeps waiting, and the damage is reported.
#[tokio::test]
async fn a_source_is_not_scanned_without_a_version_that_only_it_had() {
    let (lab, filling) = two_sources();
    let gained = filling.partitions_gained_by(&id("d"));
    let [only, _] = two_in(&filling, &gained);
    store(&lab, "a", &only, &large("w")).await;
    store(&lab, "b", &only, &large("w").merge(&large("v"))).await;
    lab.node("b").replica.store.delete_body(&only);
    lab.adopt_everywhere(&filling, &["a", "b", "d"]).await;
    let hash = format!("{:016x}", only.hash());
    assert!(!copies_after_repair(&lab, "d", "b").await);
    let events = lab.node("b").events.newest(1000);
    let mut damaged = events.iter().filter(|e| e.code == EventCode::TableDamaged);
    assert!(damaged.any(|e| e.message.contains(&hash)));
    assert_ne!(lab.node("d").replica.identity.filled_epoch(), 2);
    assert_eq!(lab.node("b").replica.store.damaged(), 1);
}

#[tokio::test]
async fn a_recovery_completes_although_a_source_has_a_damaged_body() {
    let names = ["a", "b", "c"];
    let lab = TestCluster::start(&settled(1, &names), &names);
    let record = large("w");
    for at in ["b", "c"] {
        store(&lab, at, &key("k"), &record).await;
    }
    lab.node("c").replica.store.delete_body(&key("k"));
    let a = &lab.node("a").replica;
    a.identity.mark_data_lost().expect("noted");
    lab.adopt_everywhere(&settled(2, &names), &names).await;
    assert!(copies_after_repair(&lab, "a", "c").await);
    assert!(!a.identity.needs_refill());
    for at in names {
        let held = &lab.node(at).replica.store;
        assert_eq!(held.get(&key("k")), Ok(Some(record.clone())), "{at}");
    }
}

/// No replica can repair the record, so its hint stays pending; all later hints are replayed.
#[tokio::test]
async fn a_hint_for_a_damaged_record_does_not_block_others() {
    let names = ["a", "b", "c"];
    let lab = TestCluster::start(&settled(1, &names), &names);
    store(&lab, "c", &key("k0"), &large("w")).await;
    lab.node("c").replica.store.delete_body(&key("k0"));
    lab.gossip("c", MemberStatus::Dead);
    let (held, c) = (&lab.node("a").replica.store, id("c"));
    // more than one batch
    for n in 0..100 {
        let now = Hlc::from_parts(unix_ms(), 0).0;
        let record = alone(sibling(dot("a", 1), now, n));
        let kept = held.hint_add(&c, key(&format!("k{n}")), record).await;
        assert_eq!(kept, Ok(true));
    }
    lab.gossip("c", MemberStatus::Alive);
    assert!(!lab.node("a").coordinator.replay_hints_once().await);
    assert_eq!(held.pending_hints().get(&c), Some(&1));
    let left = held.hints_for(&c, 9).expect("readable");
    assert_eq!(left[0].0, key("k0"));
    let there = &lab.node("c").replica.store;
    assert!(there.get(&key("k99")).is_ok_and(|record| record.is_some()));
}

/// More refused hints than end a replay, and all of them before the others.
#[tokio::test]
async fn many_hints_for_damaged_records_do_not_block_others() {
    let names = ["a", "b", "c"];
    let lab = TestCluster::with_jobs(&settled(1, &names), &names, Job::ALL);
    let c = id("c");
    lab.gossip("c", MemberStatus::Dead);
    let (held, there) = (&lab.node("a").replica.store, &lab.node("c").replica.store);
    let refused: Vec<Key> = (0..130).map(|n| key(&format!("f{n:03}"))).collect();
    for key in &refused {
        store(&lab, "c", key, &large("w")).await;
        there.delete_body(key);
    }
    let good: Vec<Key> = (0..10).map(|n| key(&format!("g{n}"))).collect();
    for key in refused.iter().chain(&good) {
        let now = Hlc::from_parts(unix_ms(), 0).0;
        let record = alone(sibling(dot("a", 1), now, 1));
        assert_eq!(held.hint_add(&c, key.clone(), record).await, Ok(true));
    }
    lab.gossip("c", MemberStatus::Alive);
    until("the others are replayed", || {
        held.pending_hints().get(&c) == Some(&130)
    })
    .await;
    // refused hints are retried, and succeed once the damaged records are replaced
    for key in &refused {
        let now = Hlc::from_parts(unix_ms(), 0).0;
        let seen = large("w").merge(&alone(sibling(dot("b", 1), now, 1)));
        assert_eq!(there.merge(key.clone(), seen).await, Ok(true), "{key}");
    }
    until("no hint is pending", || {
        held.pending_hints().get(&c).is_none_or(|n| *n == 0)
    })
    .await;
    let both = there.get(&refused[0]).expect("sound").expect("stored");
    assert_eq!(both.siblings.len(), 3);
}

/// The advice in the event, with a single replica and where the others have only some of the versions.
#[tokio::test]
async fn a_write_without_a_context_replaces_an_unrecoverable_record() {
    for names in [&["a"][..], &["a", "b", "c"]] {
        let lab = TestCluster::with_jobs(&settled(1, names), names, Job::ALL);
        let held = &lab.node("a").replica.store;
        let value = Some(Value::Raw(vec![b'y'; 10].into()));
        for (name, value) in [("put", value), ("deleted", None)] {
            let both = large("w").merge(&large("v"));
            store(&lab, "a", &key(name), &both).await;
            for other in names.iter().skip(1) {
                store(&lab, other, &key(name), &large("w")).await;
            }
            held.delete_body(&key(name));
            assert!(held.get(&key(name)).is_err());
            lab.write("a", name, value.clone(), None)
                .await
                .expect("stored");
            until("it is replaced", || {
                held.damaged() == 0 && held.get(&key(name)).is_ok()
            })
            .await;
            let read = lab.get("a", name).await.expect("readable");
            let values: Vec<_> = read
                .record
                .siblings
                .iter()
                .map(|s| s.value.clone())
                .collect();
            assert_eq!(values, [value], "{name} with {} replicas", names.len());
        }
    }
}
