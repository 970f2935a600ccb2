//! Hints, anti-entropy and read repair between real stores.

use bytes::Bytes;
use ringd_base::time::unix_ms;
use ringmaster_shared::{clock::Hlc, event::EventCode, member::MemberStatus, version::Value};

use ringmaster_shared::version::Record;

use crate::testing::{
    alone, dot, head, id, key,
    lab::{TestCluster, Wire, settled, until},
    sibling,
};

const THREE: [&str; 3] = ["a", "b", "c"];

fn saw(lab: &TestCluster, at: &str, code: EventCode) -> bool {
    let events = lab.node(at).events.newest(1000);
    events.iter().any(|event| event.code == code)
}

#[tokio::test]
async fn hints_for_a_dead_replica_are_replayed_when_it_returns() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    lab.wire("c", Wire::Cut);
    lab.gossip("c", MemberStatus::Dead);
    for n in 0..150 {
        lab.put("a", &format!("k{n}"), n + 1)
            .await
            .expect("written");
    }
    let pending = || {
        let pending = lab.node("a").replica.store.pending_hints();
        pending.get(&id("c")).copied().unwrap_or(0)
    };
    until("all hints are stored", || pending() == 150).await;
    assert!(saw(&lab, "a", EventCode::HintsStored));
    lab.wire("c", Wire::Up);
    lab.gossip("c", MemberStatus::Alive);
    assert!(lab.node("a").coordinator.replay_hints_once().await);
    assert_eq!(pending(), 0);
    assert!(saw(&lab, "a", EventCode::HintsReplayed));
    lab.converge(&["k0", "k77", "k149"]).await;
}

#[tokio::test]
async fn anti_entropy_repairs_differences_between_replicas() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    // each replica has records that the others miss, as after lost hints
    let donor = TestCluster::start(&settled(1, &["x"]), &["x"]);
    for (n, at) in (0..90).zip(THREE.iter().cycle()) {
        let k = format!("k{n}");
        let record = Record::clone(&donor.put("x", &k, n + 1).await.expect("written").record);
        let merged = lab.node(at).replica.store.merge(key(&k), record).await;
        assert!(merged.expect("stored"));
    }
    for at in ["a", "b"] {
        lab.node(at).coordinator.repair_once().await;
    }
    let keys: Vec<String> = (0..90).map(|n| format!("k{n}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    lab.converge(&keys).await;
    assert!(saw(&lab, "a", EventCode::RepairFinished));
}

#[tokio::test]
async fn a_read_repairs_outdated_replicas_before_it_returns() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    lab.put("a", "k", 1).await.expect("written");
    lab.converge(&["k"]).await;
    // a newer version that only a has, as left by a coordinator that crashed during the write
    let donor = TestCluster::start(&settled(1, &["x"]), &["x"]);
    let newer = Record::clone(&donor.put("x", "k", 2).await.expect("written").record);
    let store = &lab.node("a").replica.store;
    assert!(store.merge(key("k"), newer).await.expect("stored"));
    lab.wire("c", Wire::Cut);
    lab.gossip("c", MemberStatus::Dead);
    let read = lab.get("a", "k").await.expect("read");
    assert_eq!(head(&read.record), 2);
    assert_eq!(read.repaired, [id("b")]);
    let at_b = lab
        .node("b")
        .replica
        .store
        .get(&key("k"))
        .expect("readable");
    assert_eq!(at_b.map(|r| head(&r)), Some(2));
}

/// Merged siblings can exceed the message size; later hints are still replayed.
#[tokio::test]
async fn a_record_too_large_to_send_does_not_block_other_hints() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let (store, c) = (&lab.node("a").replica.store, id("c"));
    let sized = |n: u64, bytes: usize| {
        // a recent stamp, because an old hint would expire
        let now = Hlc::from_parts(unix_ms(), 0).0;
        let mut sibling = sibling(dot(&format!("w{n}"), 1), now + n, n);
        sibling.value = Some(Value::Raw(Bytes::from(vec![n as u8; bytes])));
        alone(sibling)
    };
    for n in 1..=2 {
        let large = store.hint_add(&c, key("large"), sized(n, 17 << 20));
        assert_eq!(large.await, Ok(true));
    }
    let small = store.hint_add(&c, key("small"), sized(3, 10));
    assert_eq!(small.await, Ok(true));
    assert!(lab.node("a").coordinator.replay_hints_once().await);
    assert_ne!(lab.stored("small")[&id("c")], 0);
    assert!(store.pending_hints().is_empty());
    let events = lab.node("a").events.newest(1000);
    let too_large = events.iter().find(|e| e.code == EventCode::RecordTooLarge);
    let hash = format!("{:016x}", key("large").hash());
    assert!(too_large.expect("an event").message.contains(&hash));
    assert!(saw(&lab, "a", EventCode::PartitionsDirty));
}
