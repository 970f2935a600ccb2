//! A queue in which each cache stands once, so that a large one cannot hold up the others.

use std::collections::{HashSet, VecDeque};

use super::CacheId;

#[derive(Default)]
pub struct Turns {
    queue: VecDeque<CacheId>,
    queued: HashSet<CacheId>,
}

impl Turns {
    pub fn push(&mut self, cache: CacheId) {
        if self.queued.insert(cache) {
            self.queue.push_back(cache);
        }
    }

    pub fn pop(&mut self) -> Option<CacheId> {
        let cache = self.queue.pop_front()?;
        self.queued.remove(&cache);
        Some(cache)
    }

    pub fn remove(&mut self, cache: CacheId) {
        if self.queued.remove(&cache) {
            self.queue.retain(|other| *other != cache);
        }
    }
}
