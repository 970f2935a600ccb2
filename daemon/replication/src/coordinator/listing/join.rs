//! Merges the pages of the replicas. It is pure.
//!
//! A record is *settled* if all replicas that answered have it, and they are a write quorum. A quorum read of the same
//! replicas would have returned it without a write-back.

use std::sync::Arc;

use ringmaster_shared::{
    id::NodeId,
    key::Key,
    version::{ListedKey, Record},
};

use super::pages::Page;
use crate::coordinator::protocol::{quorum::Nodes, request::Needs};

/// The complete part of the merged answers.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Joined {
    /// In byte order.
    pub keys: Vec<JoinedKey>,
    /// More keys may follow.
    pub more: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct JoinedKey {
    pub key: Key,
    /// All replicas that answered have the key, with the same deadline.
    pub is_agreed: bool,
    pub deadline: Option<u64>,
    /// If it is settled, and no value in it is due before `deadline`.
    pub record: Option<Arc<Record>>,
}

/// Merges the pages up to the smallest last key of a full page: beyond it that node may hold keys that it did not send.
pub(super) fn join<'a>(pages: &[(NodeId, Page)], needs: impl Fn(&Key) -> &'a Needs) -> Joined {
    let full = pages.iter().filter(|(_, page)| page.full);
    let horizon = full
        .filter_map(|(_, page)| Some(&page.keys.last()?.key))
        .min();
    let mut all: Vec<(&NodeId, &ListedKey)> = Vec::new();
    for (node, page) in pages {
        let complete = page
            .keys
            .partition_point(|k| horizon.is_none_or(|h| k.key <= *h));
        all.extend(page.keys[..complete].iter().map(|listed| (node, listed)));
    }
    // this sort merges the runs that it finds
    all.sort_by(|a, b| a.1.key.cmp(&b.1.key));
    let has_answered = |id: &&NodeId| pages.iter().any(|(node, _)| node == *id);
    let joined = |holders: &[(&NodeId, &ListedKey)]| {
        let (first, needs) = (holders[0].1, needs(&holders[0].1.key));
        let copies = || holders.iter().map(|(_, listed)| listed);
        let replicas = needs.read.groups.iter().flat_map(|group| &group.members);
        let is_agreed = copies().all(|listed| listed.deadline == first.deadline)
            && (replicas.filter(has_answered))
                .all(|id| holders.iter().any(|(node, _)| *node == id));
        let is_settled = |record: &&Arc<Record>| {
            let nodes: Nodes = holders.iter().map(|(node, _)| (*node).clone()).collect();
            is_agreed
                && copies().all(|listed| listed.fingerprint == first.fingerprint)
                && needs.write.is_met_by(&nodes)
                && record.earliest_deadline() == first.deadline
        };
        let record = copies().find_map(|listed| listed.record.as_ref());
        JoinedKey {
            key: first.key.clone(),
            is_agreed,
            deadline: copies().map(|listed| listed.deadline).max().flatten(),
            record: record.filter(is_settled).cloned(),
        }
    };
    Joined {
        keys: all
            .chunk_by(|a, b| a.1.key == b.1.key)
            .map(joined)
            .collect(),
        more: horizon.is_some(),
    }
}

impl Joined {
    pub fn dispute_due(&mut self, now: u64) {
        for key in &mut self.keys {
            if key.deadline.is_some_and(|at| at <= now) {
                (key.is_agreed, key.record) = (false, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{id, key, majorities, record};

    fn page(keys: &[&str], full: bool) -> Page {
        let listed = |text: &&str| ListedKey {
            key: key(text),
            deadline: None,
            fingerprint: 1,
            record: None,
        };
        let keys = keys.iter().map(listed).collect();
        Page { keys, full }
    }

    fn join_with(x: Page, y: Page, writes_to: &[&[&str]]) -> Joined {
        let needs = Needs {
            read: majorities(&[&["x", "y", "z"]]),
            write: majorities(writes_to),
        };
        join(&[(id("x"), x), (id("y"), y)], |_| &needs)
    }

    fn joined(x: Page, y: Page) -> Joined {
        join_with(x, y, &[&["x", "y", "z"]])
    }

    fn agreed(joined: &Joined) -> (Vec<(&str, bool)>, bool) {
        let keys = joined.keys.iter().map(|k| (k.key.as_str(), k.is_agreed));
        (keys.collect(), joined.more)
    }

    #[test]
    fn a_key_is_read_if_its_deadline_differs_or_may_have_passed() {
        let with = |deadlines: [Option<u64>; 4]| {
            let mut page = page(&["a", "b", "c", "d"], false);
            for (listed, deadline) in page.keys.iter_mut().zip(deadlines) {
                listed.deadline = deadline;
            }
            page
        };
        let x = with([Some(9), Some(10), Some(20), None]);
        let y = with([Some(9), Some(10), Some(30), Some(20)]);
        let mut joined = joined(x, y);
        joined.dispute_due(9);
        let agreed: Vec<bool> = joined.keys.iter().map(|key| key.is_agreed).collect();
        assert_eq!(agreed, [false, true, false, false]);
    }

    #[test]
    fn pages_are_merged_as_far_as_they_are_complete() {
        let same = joined(page(&["a", "b"], false), page(&["a", "b"], false));
        assert_eq!(agreed(&same), (vec![("a", true), ("b", true)], false));

        let differ = joined(page(&["a", "c"], false), page(&["a"], false));
        assert_eq!(agreed(&differ), (vec![("a", true), ("c", false)], false));

        // y stopped at b and may hold more keys after it
        let cut = joined(page(&["c", "d"], true), page(&["a", "b"], true));
        assert_eq!(agreed(&cut), (vec![("a", false), ("b", false)], true));
    }

    #[test]
    fn a_record_counts_only_if_a_write_quorum_has_it() {
        let (three, growing): (&[&str], &[&str]) = (&["x", "y", "z"], &["x", "v", "w"]);
        for (of_y, writes_to, is_settled) in [
            (Some(1), &[three][..], true),
            (Some(2), &[three], false),
            (None, &[three], false),
            (Some(1), &[three, growing], false),
        ] {
            let (mut x, mut y) = (page(&["a"], false), page(&["a"], false));
            x.keys[0].record = Some(Arc::new(record("x", 1, 1)));
            y.keys[0].fingerprint = of_y.unwrap_or_default();
            y.keys.retain(|_| of_y.is_some());
            let joined = join_with(x, y, writes_to);
            assert_eq!(
                joined.keys[0].record.is_some(),
                is_settled,
                "{of_y:?} {writes_to:?}"
            );
        }
    }
}
