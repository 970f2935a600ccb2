//! The quorum reads of listings and backups, with replicas that fail, stall or are at a later epoch.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    coordinator::{RecordPage, ReplicationError},
    testing::{
        id, key,
        lab::{TestCluster, Wire, settled},
        page_of,
    },
};

const ALL: [&str; 3] = ["a", "b", "c"];
const TIMEOUT: Duration = Duration::from_secs(20);

async fn with_one_key() -> TestCluster {
    let lab = TestCluster::start(&settled(1, &ALL), &ALL);
    lab.put("a", "k", 1).await.expect("written");
    lab.converge(&["k"]).await;
    lab
}

async fn backup(lab: &TestCluster, timeout: Duration) -> Result<RecordPage, ReplicationError> {
    let partition = settled(1, &ALL).partition_of(&key("k"));
    let coordinator = &lab.node("a").coordinator;
    coordinator.records(partition, None, 1024, timeout).await
}

#[tokio::test]
async fn a_backup_replaces_a_replica_that_fails_or_stalls() {
    let lab = with_one_key().await;
    for wire in [Wire::Cut, Wire::Stalled] {
        for name in ["b", "c"] {
            lab.wire(name, wire);
            let page = backup(&lab, TIMEOUT).await.expect("a quorum is left");
            assert_eq!(page.records.len(), 1);
            lab.wire(name, Wire::Up);
        }
    }
}

#[tokio::test]
async fn a_backup_distinguishes_failed_replicas_from_silent_ones() {
    let lab = with_one_key().await;
    lab.wire("b", Wire::Cut);
    lab.wire("c", Wire::Cut);
    let failed = backup(&lab, TIMEOUT).await;
    assert!(matches!(failed, Err(ReplicationError::QuorumNotMet { .. })));
    lab.wire("b", Wire::Stalled);
    lab.wire("c", Wire::Stalled);
    let silent = backup(&lab, Duration::from_millis(1200)).await;
    assert!(matches!(silent, Err(ReplicationError::Deadline { .. })));
}

#[tokio::test]
async fn a_listing_without_a_quorum_names_only_the_replicas_that_failed() {
    let lab = with_one_key().await;
    lab.wire("b", Wire::Cut);
    lab.wire("c", Wire::Cut);
    let listed = lab
        .node("a")
        .coordinator
        .list(&page_of("", None, 10), TIMEOUT)
        .await;
    let Err(ReplicationError::QuorumNotMet { missing, .. }) = listed else {
        panic!("{listed:?}");
    };
    assert!(missing.keys().eq([&id("b"), &id("c")]), "{missing:?}");
}

#[tokio::test]
async fn listings_and_backups_adopt_a_later_epoch_before_their_deadline() {
    let lab = with_one_key().await;
    let began = Instant::now();
    lab.adopt_everywhere(&settled(2, &ALL), &["b", "c"]).await;
    let page = backup(&lab, TIMEOUT).await.expect("read");
    assert_eq!(page.records.len(), 1);
    lab.adopt_everywhere(&settled(3, &ALL), &["b", "c"]).await;
    let listed = lab
        .node("a")
        .coordinator
        .list(&page_of("", None, 10), TIMEOUT)
        .await;
    assert_eq!(listed.expect("listed").keys, [key("k")]);
    assert!(began.elapsed() < TIMEOUT);
}
