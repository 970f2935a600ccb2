//! The keys and prefixes that clients watch or wait for, as this replica learns them from the polls of watches.
//! The expiry sweep takes such keys first.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringd_rpc::frames::KeyFilter;
use ringmaster_shared::key::Key;
use tokio::time::Instant;

/// A node with watchers polls more often.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// Keys that one selection takes of a prefix, so that a large prefix delays no other watcher.
const PREFIX_KEYS_MAX: usize = 32;

/// Clones share their state.
#[derive(Clone, Default)]
pub struct WatchedKeys(Arc<Mutex<HashMap<u64, LatestPoll>>>);

struct LatestPoll {
    at: Instant,
    filter: Arc<KeyFilter>,
}

impl WatchedKeys {
    pub(crate) fn note(&self, caller: u64, filter: &Arc<KeyFilter>) {
        let (at, filter) = (Instant::now(), filter.clone());
        let mut polls = self.0.lock();
        if polls.insert(caller, LatestPoll { at, filter }).is_none() {
            polls.retain(|_, poll| poll.at.elapsed() < REMEMBERED_FOR);
        }
    }

    pub(crate) fn selection(&self) -> Selection {
        let polls = self.0.lock();
        let recent = polls.values().filter(|p| p.at.elapsed() < REMEMBERED_FOR);
        Selection {
            filters: recent.map(|poll| poll.filter.clone()).collect(),
            taken: HashMap::new(),
        }
    }
}

/// Picks each watched key, and the first few keys of each watched prefix.
pub(crate) struct Selection {
    filters: Vec<Arc<KeyFilter>>,
    taken: HashMap<String, usize>,
}

impl Selection {
    pub fn takes(&mut self, key: &Key) -> bool {
        self.filters.iter().any(|filter| {
            let has_room = |prefix: &str| {
                let taken = self.taken.get(prefix).copied().unwrap_or(0);
                if taken < PREFIX_KEYS_MAX {
                    self.taken.insert(prefix.to_owned(), taken + 1);
                }
                taken < PREFIX_KEYS_MAX
            };
            filter.names(key) || filter.prefix_of(key).is_some_and(has_room)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::key;

    #[tokio::test(start_paused = true)]
    async fn a_large_prefix_leaves_room_for_other_watchers() {
        let (watched, named) = (WatchedKeys::default(), key("session:named"));
        let filter = KeyFilter::new(["lock:", "session:"], [KeyFilter::hash(&named)]);
        watched.note(1, &Arc::new(filter));
        let mut selection = watched.selection();
        let sessions = (0..100).map(|n| key(&format!("session:{n}")));
        let taken = sessions.filter(|key| selection.takes(key)).count();
        assert_eq!(taken, PREFIX_KEYS_MAX);
        assert!(selection.takes(&named) && selection.takes(&key("lock:1")));
        assert!(!selection.takes(&key("other")));
        tokio::time::advance(REMEMBERED_FOR).await;
        assert!(!watched.selection().takes(&named));
    }
}
