//! Queue of dirty marks on their way to the store: partitions that anti-entropy has to repair because
//! no hint was stored.
//!
//! The queue is bounded however slow the store is: many writes to one partition share a mark, and
//! adding one never waits. A mark added while an earlier one of its partition is being stored is
//! stored after it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    key::Key,
};
use tokio::sync::Notify;

/// Maximum length of the queue.
const WAITING_MAX: usize = 16 * 1024;
/// Marks stored at a time, so that they share a sync.
const BATCH: usize = 64;

#[derive(Default)]
pub struct Marks {
    /// By target and partition, with the key of one of the writes.
    waiting: Mutex<BTreeMap<(NodeId, PartitionId), Key>>,
    added: Notify,
}

impl Marks {
    /// Returns `false` if the queue is full.
    pub fn add(&self, target: &NodeId, partition: PartitionId, key: &Key) -> bool {
        let mut waiting = self.waiting.lock();
        let mark = (target.clone(), partition);
        if !waiting.contains_key(&mark) {
            if waiting.len() >= WAITING_MAX {
                return false;
            }
            waiting.insert(mark, key.clone());
        }
        drop(waiting);
        self.added.notify_one();
        true
    }

    /// Waits for marks and takes up to `BATCH` of them.
    pub async fn next(&self) -> Vec<(NodeId, Key)> {
        loop {
            let taken = self.take();
            if !taken.is_empty() {
                return taken;
            }
            self.added.notified().await;
        }
    }

    fn take(&self) -> Vec<(NodeId, Key)> {
        let mut waiting = self.waiting.lock();
        let first = std::iter::from_fn(|| waiting.pop_first());
        let first = first.take(BATCH);
        first.map(|((target, _), key)| (target, key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::testing::{id, key};

    #[test]
    fn writes_to_a_partition_share_a_mark_until_it_is_taken() {
        let marks = Marks::default();
        let names = |taken: Vec<(NodeId, Key)>| {
            let each = taken.iter().map(|(id, k)| format!("{id} {k}"));
            each.collect::<Vec<_>>()
        };
        assert!(marks.next().now_or_never().is_none());
        for (target, partition, k) in [
            ("b", 1, "k1"),
            ("b", 1, "k2"),
            ("b", 2, "k3"),
            ("a", 1, "k1"),
        ] {
            assert!(marks.add(&id(target), partition, &key(k)));
        }
        let taken = marks.next().now_or_never().expect("marks are queued");
        assert_eq!(names(taken), ["a k1", "b k1", "b k3"]);
        assert!(marks.next().now_or_never().is_none());
        assert!(
            marks.add(&id("b"), 1, &key("k2")),
            "the earlier mark was taken"
        );
        let taken = marks.next().now_or_never().expect("one mark is queued");
        assert_eq!(names(taken), ["b k2"]);
    }

    #[test]
    fn the_queue_is_bounded() {
        let marks = Marks::default();
        let k = key("k");
        for n in 0..WAITING_MAX {
            let target = id(&format!("n{}", n / 1000));
            assert!(marks.add(&target, (n % 1000) as u16, &k));
        }
        assert!(!marks.add(&id("one-more"), 1, &k));
        assert!(marks.add(&id("n0"), 1, &k), "already queued");
        assert_eq!(marks.take().len(), BATCH);
        assert!(marks.add(&id("one-more"), 1, &k));
    }
}
