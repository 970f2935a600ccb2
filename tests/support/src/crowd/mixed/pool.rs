//! Chooses the keys of requests, so that clients race and the check of each key stays cheap.
//!
//! Clients use the first keys of a queue. After some requests a key rests, often long enough for its value to expire
//! and its tombstone to be collected. A key with a long history or several unknown outcomes is replaced.

use std::collections::{HashMap, VecDeque};

use rand::{Rng, rngs::StdRng, seq::IteratorRandom};

const KEYS: usize = 32;
/// Keys that single requests use.
const HOT: usize = 2;
/// Keys that batches use.
const BATCHED: usize = 4;
/// A key rests after so many requests.
const TURN: usize = 25;
const REQUESTS_MAX: usize = 300;
/// Requests that are already running may add one each.
const UNKNOWN_MAX: usize = 3;
/// Tags that are kept of each key. All but the last are probably outdated.
const TAGS: usize = 3;

/// The `context` of a response, and the value that it stands for.
#[derive(Clone)]
pub(super) struct Tag {
    pub context: String,
    pub value: Option<u64>,
}

/// What the clients know about a key.
#[derive(Default)]
pub(super) struct Usage {
    requests: usize,
    pub unknown: usize,
    /// When a response first showed a record, since the key was last found without one.
    pub stored_at: Option<u64>,
    tags: VecDeque<Tag>,
}

pub(super) struct Pool {
    prefix: String,
    created: usize,
    queue: VecDeque<String>,
    usage: HashMap<String, Usage>,
}

impl Usage {
    pub fn add_tag(&mut self, tag: Tag) {
        self.tags.push_front(tag);
        self.tags.truncate(TAGS);
    }

    /// Usually the latest.
    pub fn any_tag(&self, random: &mut StdRng) -> Option<Tag> {
        let recent = if random.random_bool(0.8) { 1 } else { TAGS };
        self.tags.iter().take(recent).choose(random).cloned()
    }

    fn is_spent(&self) -> bool {
        self.requests >= REQUESTS_MAX || self.unknown >= UNKNOWN_MAX
    }
}

impl Pool {
    pub fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            created: 0,
            queue: VecDeque::new(),
            usage: HashMap::new(),
        }
    }

    pub fn usage(&mut self, key: &str) -> &mut Usage {
        self.usage.entry(key.to_owned()).or_default()
    }

    /// Distinct keys for one request.
    pub fn pick(&mut self, is_batch: bool, random: &mut StdRng) -> Vec<String> {
        self.queue
            .retain(|key| !self.usage.get(key).is_some_and(Usage::is_spent));
        while self.queue.len() < KEYS {
            self.created += 1;
            self.queue
                .push_back(format!("{}{}", self.prefix, self.created));
        }
        let (among, count) = if is_batch {
            (BATCHED, random.random_range(2..=BATCHED))
        } else {
            (HOT, 1)
        };
        let keys = self
            .queue
            .iter()
            .take(among)
            .cloned()
            .choose_multiple(random, count);
        for key in &keys {
            let usage = self.usage(key);
            usage.requests += 1;
            if usage.requests.is_multiple_of(TURN) {
                self.queue.retain(|other| other != key);
                let place = random.random_range(KEYS / 2..=self.queue.len());
                self.queue.insert(place, key.clone());
            }
        }
        keys
    }

    /// Makes a key whose history has begun elsewhere the next one to be used.
    pub fn add_first(&mut self, key: &str) {
        self.queue.push_front(key.to_owned());
    }

    /// Contexts are valid in one cluster only.
    pub fn forget_tags(&mut self, key: &str) {
        self.usage(key).tags.clear();
    }
}
