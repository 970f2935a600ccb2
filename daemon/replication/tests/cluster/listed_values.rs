//! Listings with values: each value is what a quorum read would return, whichever replicas are behind.

use std::collections::BTreeMap;

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::{
    id::NodeId,
    member::MemberStatus,
    topology::{Access, Step},
    version::{Record, Value},
};

use super::ring_changes::joining;
use crate::{
    coordinator::{ListRequest, Listing},
    testing::{
        found, key,
        lab::{PATIENCE, TestCluster, Wire, settled},
        number, page_of, record,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];
const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

async fn pages(lab: &TestCluster, at: &str, limit: usize) -> Vec<Listing> {
    let mut pages: Vec<Listing> = Vec::new();
    while pages.last().is_none_or(|page| page.after.is_some()) {
        let after = pages.last().and_then(|page| page.after.as_deref());
        let request = ListRequest {
            values: true,
            ..page_of("k/", after, limit)
        };
        let page = lab.node(at).coordinator.list(&request, PATIENCE).await;
        pages.push(page.expect("listed"));
    }
    pages
}

async fn numbers(lab: &TestCluster, at: &str, limit: usize) -> Vec<(String, u64)> {
    let pages = pages(lab, at, limit).await;
    let listed = pages
        .iter()
        .flat_map(|page| page.keys.iter().zip(&page.records));
    let number = |(key, record): (_, &std::sync::Arc<Record>)| {
        (format!("{key}"), found(record).expect("a value"))
    };
    listed.map(number).collect()
}

async fn store(lab: &TestCluster, on: &[&str], k: &str, record: &Record) {
    for name in on {
        let merged = lab.node(name).replica.store.merge(key(k), record.clone());
        merged.await.expect("stored");
    }
}

fn with_value(counter: u64, value: Option<Value>) -> Record {
    let mut record = record("w", counter, counter);
    record.siblings[0].value = value;
    record
}

#[tokio::test]
async fn any_node_lists_the_acknowledged_values_beside_stale_replicas() {
    for (seed, names) in (0..6).zip([&THREE[..], &FIVE].into_iter().cycle()) {
        let (topology, mut random) = (settled(1, names), StdRng::seed_from_u64(seed));
        let (lab, mut model) = (TestCluster::start(&topology, names), BTreeMap::new());
        for counter in 1..150 {
            let k = format!("k/{}", random.random_range(0..60));
            let replicas = topology.replicas(topology.partition_of(&key(&k)));
            let mut on: Vec<&str> = replicas.iter().map(NodeId::as_str).collect();
            if random.random_bool(0.5) {
                on.remove(random.random_range(0..3));
            }
            let value = random.random_bool(0.7).then(|| number(counter));
            store(&lab, &on, &k, &with_value(counter, value.clone())).await;
            model.insert(k, value.map(|_| counter));
        }
        let expected: Vec<_> = model
            .into_iter()
            .filter_map(|(k, n)| Some((k, n?)))
            .collect();
        for at in names {
            let limit = [1, 7, 10_000][random.random_range(0..3)];
            assert_eq!(
                numbers(&lab, at, limit).await,
                expected,
                "seed {seed}, at {at}"
            );
        }
    }
}

#[tokio::test]
async fn a_listed_value_is_on_a_quorum_before_it_is_returned() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    store(&lab, &THREE, "k/1", &record("w", 1, 1)).await;
    store(&lab, &["a"], "k/1", &record("w", 2, 2)).await;
    assert_eq!(numbers(&lab, "a", 10).await, [("k/1".to_owned(), 2)]);
    lab.gossip("a", MemberStatus::Dead);
    assert_eq!(numbers(&lab, "b", 10).await, [("k/1".to_owned(), 2)]);
}

#[tokio::test]
async fn equal_replicas_need_no_read_of_a_key_and_a_silent_one_is_replaced() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    for n in 0..20 {
        store(&lab, &THREE, &format!("k/{n}"), &record("w", 1, 1)).await;
    }
    for silent in ["b", "c"] {
        lab.wire(silent, Wire::Stalled);
        assert_eq!(numbers(&lab, "a", 100).await.len(), 20);
        lab.wire(silent, Wire::Up);
    }
    assert_eq!(lab.carried(), 0);
}

#[tokio::test]
async fn a_listing_omits_a_value_that_is_due() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    for (k, deadline) in [("k/due", 1), ("k/live", u64::from(u32::MAX) * 1000)] {
        let value = Value::new(
            number(1).value_type(),
            number(1).bytes().clone(),
            Some(deadline),
        );
        store(&lab, &THREE, k, &with_value(1, Some(value))).await;
    }
    let page = pages(&lab, "a", 10).await.remove(0);
    assert_eq!((page.keys, page.deadlines.len()), (vec![key("k/live")], 1));
}

#[tokio::test]
async fn during_a_ring_change_a_listed_value_reaches_a_quorum_of_the_new_replicas() {
    let four = ["a", "b", "c", "d"];
    let lab = TestCluster::start(&settled(1, &THREE), &four);
    let keys: Vec<String> = (10..50).map(|n| format!("k/{n}")).collect();
    for k in &keys {
        store(&lab, &["a", "b"], k, &record("w", 1, 1)).await;
    }
    // the coordinator learns of the change from the replicas
    let change = joining(2, Step::Filling);
    lab.adopt_everywhere(&change, &four[1..]).await;
    lab.gossip("c", MemberStatus::Dead);
    assert_eq!(numbers(&lab, "a", 100).await.len(), keys.len());
    for k in &keys {
        let holders = lab.stored(k).into_iter().filter(|(_, stored)| *stored != 0);
        let holders: Vec<_> = holders.map(|(id, _)| id).collect();
        let need = change.requirement(change.partition_of(&key(k)), Access::Write);
        assert!(need.is_met_by(&holders), "{k} is on {holders:?}");
    }
}

#[tokio::test]
async fn pages_of_large_values_end_at_their_size_limit() {
    const MIB: usize = 1 << 20;
    for replicas in [&THREE[..], &["b", "c"]] {
        let lab = TestCluster::start(&settled(1, &THREE), &THREE);
        let record = with_value(1, Some(Value::Raw(vec![7; MIB].into())));
        for n in 10..22 {
            store(&lab, replicas, &format!("k/{n}"), &record).await;
        }
        let pages = pages(&lab, "a", 100).await;
        let sizes: Vec<usize> = pages.iter().map(|page| page.records.len()).collect();
        assert!(sizes.iter().all(|keys| *keys <= 5), "{sizes:?}");
        let keys = pages.iter().flat_map(|page| page.keys.clone());
        assert!(keys.eq((10..22).map(|n| key(&format!("k/{n}")))));
    }
}
