//! The traffic of a comparison is proportional to the difference, not to the data.

use std::time::Duration;

use bytes::Bytes;
use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    version::{Record, Value},
};

use super::compare::{Comparison, Tally};
use crate::{
    passive_cluster::PassiveCluster,
    testing::{
        alone, dot_of, id, key,
        lab::{PARTITIONS, settled},
        sibling,
    },
};

const VALUE_BYTES: usize = 100;

fn record(counter: u64, version: u64) -> Record {
    let mut sibling = sibling(dot_of("writer", version, counter), 1000 + version, 0);
    sibling.value = Some(Value::Raw(Bytes::from(vec![7; VALUE_BYTES])));
    alone(sibling)
}

fn entries(numbers: impl Iterator<Item = u64>, version: u64) -> Vec<(Key, Record)> {
    let key = |n: u64| key(&format!("customer/{n:07}"));
    numbers.map(|n| (key(n), record(n + 1, version))).collect()
}

async fn store(lab: &PassiveCluster, at: &str, entries: Vec<(Key, Record)>) {
    let store = &lab.node(at).replica.store;
    store.merge_many(entries).await.expect("stored");
}

async fn compare(lab: &PassiveCluster) -> Tally {
    let ctx = lab.node("a");
    let peer = id("b");
    let mut comparison = Comparison::new(ctx, &peer, 1);
    let all: Vec<u16> = (0..PARTITIONS).collect();
    comparison.run(&all).await.expect("compared");
    assert_eq!(comparison.clean.len(), all.len(), "partitions still differ");
    for partition in all {
        let root = |at: &str| lab.node(at).replica.store.digest_root(partition);
        assert_eq!(root("a"), root("b"));
    }
    comparison.tally
}

/// Two replicas with the same keys.
async fn twins(keys: u64) -> PassiveCluster {
    let lab = PassiveCluster::start(&settled(1, &["a", "b"]), &["a", "b"]);
    for at in ["a", "b"] {
        store(&lab, at, entries(0..keys, 1)).await;
    }
    lab
}

/// Makes `count` keys differ, alternately newer on each side, and compares.
async fn repair(lab: &PassiveCluster, keys: u64, count: u64, version: u64) -> u64 {
    let differing = |odd: u64| {
        let at = move |n| n * (keys / count);
        (0..count).filter(move |n| n % 2 == odd).map(at)
    };
    store(lab, "a", entries(differing(0), version)).await;
    store(lab, "b", entries(differing(1), version)).await;
    let tally = compare(lab).await;
    assert_eq!(tally.pulled + tally.pushed, count as usize, "{tally:?}");
    tally.traffic.total()
}

#[tokio::test]
async fn bytes_follow_the_difference_not_the_data() {
    const SMALL: u64 = 1_000;
    const LARGE: u64 = 100_000;
    let (small, large) = (twins(SMALL).await, twins(LARGE).await);
    let nothing = compare(&large).await;
    assert_eq!((nothing.pulled, nothing.pushed), (0, 0));
    let nothing = nothing.traffic.total();
    let ten_of_small = repair(&small, SMALL, 10, 2).await;
    let ten = repair(&large, LARGE, 10, 3).await;
    let hundred = repair(&large, LARGE, 100, 4).await;
    let all = LARGE * (VALUE_BYTES as u64);
    println!(
        "bytes of a comparison: {nothing} with nothing to do; 10 keys differ: {ten_of_small} of \
         {SMALL}, {ten} of {LARGE}; 100 keys differ: {hundred} of {LARGE} ({all} bytes of values)"
    );
    // only the roots
    assert!(nothing <= 64 + 20 * u64::from(PARTITIONS), "{nothing}");
    // each difference: one path of digests (two levels of 32 numbers), the versions of one leaf,
    // the record and its frames
    let record = VALUE_BYTES as u64 + 100;
    let digests = 2 * 32 * 10;
    assert!(ten < 10 * (2 * record + 2 * digests), "{ten}");
    assert!(ten < 2 * ten_of_small, "{ten} and {ten_of_small}");
    assert!(
        hundred < 15 * ten && hundred > 3 * ten,
        "{hundred} and {ten}"
    );
    assert!(hundred < all / 50, "{hundred} of {all}");
}

#[tokio::test]
async fn a_record_with_a_hint_is_transferred_once() {
    let lab = twins(20).await;
    let missed = entries(0..10, 2);
    store(&lab, "a", missed.clone()).await;
    let replay = async |entries: &[(Key, Record)]| {
        let request = Request::Merge {
            entries: entries.to_vec(),
            issued: Hlc::default(),
        };
        let merged = lab.node("b").replica.serve(0, request).await;
        let changed = entries.len() as u32;
        assert_eq!(merged, Response::Merged { changed });
    };
    let (first, rest) = missed.split_at(5);
    replay(first).await;
    let (ctx, peer) = (lab.node("a"), id("b"));
    let mut comparison = Comparison::new(ctx, &peer, 1);
    let all: Vec<u16> = (0..PARTITIONS).collect();
    let refused = comparison.run(&all).await;
    assert_eq!(comparison.tally.pushed, 0, "{refused:?}");
    replay(rest).await;

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3)).await;
    tokio::time::resume();
    let tally = compare(&lab).await;
    assert_eq!((tally.pulled, tally.pushed), (0, 0));
}
