//! Accepted conditional writes: durable, invisible, and gone once the key has decided them.

use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    proposal::{Proposal, WriteBallot},
    version::Record,
};

use super::*;
use crate::testing::record;

/// A conditional write of `len` bytes, proposed in this round.
fn proposal(round: u64, len: usize) -> Proposal {
    let mut record = record("a", round, round, len);
    record.clock = record.clock.decided_in(round);
    let ballot = WriteBallot { round, tie: 7 };
    Proposal { ballot, record }
}

async fn propose(store: &Store, key: &Key, proposal: &Proposal) {
    let proposed = store.propose(key.clone(), proposal.clone(), Hlc(u64::MAX));
    proposed.await.expect("accepted");
}

fn found(store: &Store, key: &Key) -> Option<Proposal> {
    store.proposal(key).expect("readable")
}

fn stored(store: &Store, key: &Key) -> Option<Record> {
    store.get(key).expect("readable")
}

#[tokio::test]
async fn proposals_outlast_a_crash_until_a_record_decides_them() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (small, large, other) = (key("small"), key("large"), key("other"));
    let wanted = [(&small, proposal(1, 10)), (&large, proposal(1, 200_000))];
    let (store, _) = open(dir.path());
    for (key, proposal) in &wanted {
        propose(&store, key, proposal).await;
    }
    // once after a crash, which replays the log, and once after a checkpoint
    let mut store = store;
    for clean in [false, true, false] {
        if clean {
            store.close().await.expect("closed");
        }
        drop(store);
        store = reopen(dir.path()).0;
        for (key, proposal) in &wanted {
            assert_eq!(found(&store, key).as_ref(), Some(proposal), "{clean}");
            assert_eq!(stored(&store, key), None, "no client sees it");
        }
        assert_eq!(store.stats().keys, 0);
    }
    assert_eq!(store.open_proposals(9, |_, _, _| true).len(), 2);
    assert_eq!(store.stats().open_proposals, 2);

    let plain = record("b", 1, 1, 10);
    store.merge(small.clone(), plain).await.expect("merged");
    assert!(store.has_proposal(&small), "a plain write decides nothing");
    for (key, proposal) in &wanted {
        let record = proposal.record.clone();
        store.merge((*key).clone(), record).await.expect("merged");
        assert_eq!(found(&store, key), None);
        // a late request
        propose(&store, key, proposal).await;
        assert_eq!(found(&store, key), None);
    }
    // alone in its partition, perhaps
    propose(&store, &other, &proposal(1, 10)).await;
    let partition = other.partition(PARTITIONS);
    store.drop_partition(partition).await.expect("dropped");
    assert!(!store.has_proposal(&other));
    drop(store);
    let (store, _) = reopen(dir.path());
    for key in [&small, &large, &other] {
        assert!(!store.has_proposal(key));
    }
}

/// The removal of a proposal may be in no file yet when its body is gone.
#[tokio::test]
async fn a_missing_body_of_a_decided_proposal_is_no_damage() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let (key, large) = (key("k"), proposal(1, 200_000));
    propose(&store, &key, &large).await;
    store.flush_table();
    let (live, crashed) = (dir.path().join("store"), dir.path().join("crashed"));
    let image = crashed.join("store");
    copy_dir(&live, &image);
    let decided = store.merge(key.clone(), large.record.clone());
    decided.await.expect("merged");
    // sled has not written the removal, but the log and the files are as they were at the crash
    for part in ["log", "table/bodies"] {
        fs::remove_dir_all(image.join(part)).expect("removed");
        copy_dir(&live.join(part), &image.join(part));
    }
    drop(store);
    let (store, _) = reopen(&crashed);
    assert!(!store.has_proposal(&key));
    assert_eq!(stored(&store, &key), Some(large.record));
}

#[tokio::test]
async fn a_later_proposal_takes_the_place_of_an_earlier_one() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let key = key("k");
    for round in [1, 2] {
        propose(&store, &key, &proposal(round, 10)).await;
    }
    store
        .merge(key.clone(), proposal(1, 10).record)
        .await
        .expect("merged");
    assert_eq!(found(&store, &key), Some(proposal(2, 10)), "still open");
    let late = store.propose(key.clone(), proposal(3, 10), Hlc(3));
    late.await.expect("accepted");
    let watermark = vec![(key.partition(PARTITIONS), Hlc(5))];
    store.raise_gc_watermarks(watermark).await.expect("raised");
    let late = store.propose(key.clone(), proposal(4, 10), Hlc(5)).await;
    assert!(
        matches!(late, Err(crate::StorageError::Stale { .. })),
        "{late:?}"
    );
}

/// The applier repeats an entry that failed on a full disk. Here its last write fails, the removal of a proposal.
#[tokio::test]
async fn a_record_that_is_applied_again_after_a_failure_is_counted_once() {
    let (key, won) = (key("k"), proposal(1, 10));
    let mut counted = Vec::new();
    for fails in [false, true] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (store, _) = open(dir.path());
        propose(&store, &key, &won).await;
        let core = &store.inner.core;
        let entry = crate::commit_log::LogOp::Replace {
            key: key.clone(),
            record: won.record.clone(),
            old: None,
        };
        if fails {
            core.table.proposals.spoil(&core.record_item(&key));
            assert!(core.apply(&entry, 2).is_err());
        }
        assert_eq!(core.apply(&entry, 2), Ok(()));
        counted.push((store.stats().keys, core.digests.all()));
    }
    assert_eq!((counted[0].0, counted[1].0), (1, 1));
    assert!(counted[0].1 == counted[1].1, "the digests differ");
}

#[tokio::test]
async fn small_proposals_share_a_sync_and_reach_sled_only_with_a_checkpoint() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (store, _) = open(dir.path());
    let (decided, open_one) = (key("decided"), key("open"));
    let entries = [&decided, &open_one].map(|key| (key.clone(), proposal(1, 10)));
    let results = store.propose_each(entries.into(), Hlc(u64::MAX)).await;
    assert_eq!((results, store.stats().log_syncs), (vec![Ok(true); 2], 1));
    assert!(store.inner.core.table.proposals.memtable_bytes() > 0);
    let won = store.merge(decided.clone(), proposal(1, 10).record);
    won.await.expect("merged");
    store.close().await.expect("closed");
    drop(store);
    let (store, report) = reopen(dir.path());
    assert_eq!(report.replayed, 0);
    assert_eq!(found(&store, &open_one), Some(proposal(1, 10)));
    assert_eq!(found(&store, &decided), None);
}
