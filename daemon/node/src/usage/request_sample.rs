//! A sample of the requests of each of the last seconds, in bounded memory. Pure.
//!
//! A sample keeps key and client together, so a report can narrow to any prefix, client or permission. A sketch for each
//! of them could not.
//!
//! This is threshold sampling: an access is kept with the probability `weight / threshold`, and then stands for the
//! inverse of that. So sums are unbiased, and rare but heavy requests are all kept. At a threshold of 1 nothing is lost.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use rand::{Rng, SeedableRng, rngs::SmallRng};
use ringmaster_shared::api::top::{Load, Operation, WINDOW_SECONDS};

use super::Client;

/// Of one second.
const ENTRIES_MAX: usize = 8192;
/// The keys and client names of one second.
const TEXT_BYTES_MAX: usize = 320 * 1024;
/// The same for a summary.
const SUMMARY_ENTRIES: usize = 128;
const SUMMARY_TEXT_BYTES: usize = 8 * 1024;
/// A second begins with the threshold that would have filled this share of the last one.
const FILL_GOAL: f32 = 0.85;
/// A full second raises its threshold by this factor.
const THINNING: f32 = 1.5;
/// Longer keys and names are cut.
const TEXT_MAX: usize = ringmaster_shared::key::KEY_MAX_BYTES;

/// What a request did with one key, or with the keys of one listing.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    /// The prefix of a listing; `None` if it is unknown.
    pub key: Option<&'a str>,
    pub is_listing: bool,
    pub is_write: bool,
    pub is_refused: bool,
    /// Its share of the request.
    pub requests: f32,
    /// At least 1.
    pub keys: f32,
    pub bytes: f32,
}

impl<'a> Access<'a> {
    /// A whole request. `listed` are the keys that a listing has read.
    pub fn of(
        operation: Operation,
        key: Option<&'a str>,
        is_refused: bool,
        listed: u64,
        bytes: u64,
    ) -> Self {
        Self {
            key,
            is_listing: operation == Operation::List,
            is_write: operation.is_write(),
            is_refused,
            requests: 1.0,
            keys: listed.max(1) as f32,
            bytes: bytes as f32,
        }
    }

    /// The share of one of the request's `count` keys.
    #[must_use]
    pub fn part(self, key: &'a str, count: usize) -> Self {
        let share = 1.0 / count as f32;
        Self {
            key: Some(key),
            requests: share,
            bytes: self.bytes * share,
            ..self
        }
    }
}

/// An [`Access`] and its client, with their texts in [`Second::text`].
#[derive(Debug, Clone, Copy)]
struct Entry {
    start: u32,
    /// Of key, token and agent.
    lengths: [u16; 3],
    address: IpAddr,
    has_key: bool,
    is_listing: bool,
    is_write: bool,
    is_refused: bool,
    requests: f32,
    keys: f32,
    bytes: f32,
    /// The entry is kept while this reaches the threshold.
    priority: f32,
}

impl Entry {
    fn load(&self) -> Load {
        let (requests, keys) = (f64::from(self.requests), f64::from(self.keys));
        Load {
            requests,
            reads: if self.is_write { 0.0 } else { keys },
            writes: if self.is_write { keys } else { 0.0 },
            refused: if self.is_refused { requests } else { 0.0 },
            bytes: self.bytes.into(),
        }
    }

    fn text_len(&self) -> usize {
        self.lengths.into_iter().map(usize::from).sum()
    }
}

/// An access of the sample.
#[derive(Debug, Clone, Copy)]
pub struct Sampled<'a> {
    pub key: Option<&'a str>,
    pub is_listing: bool,
    pub client: Client<'a>,
    /// Of all accesses that it stands for.
    pub load: Load,
}

#[derive(Debug)]
pub struct Second {
    pub unix_s: u64,
    threshold: f32,
    entries: Vec<Entry>,
    text: String,
}

impl Second {
    fn new(unix_s: u64, threshold: f32) -> Self {
        Self {
            unix_s,
            threshold: threshold.max(1.0),
            entries: Vec::new(),
            text: String::new(),
        }
    }

    /// A much smaller sample of these seconds. Equal accesses are added up first, so a hot key keeps its exact rate.
    pub fn summary(unix_s: u64, seconds: &[Arc<Self>]) -> Self {
        let mut sums = HashMap::new();
        for second in seconds {
            for (index, entry) in second.entries.iter().enumerate() {
                let Sampled {
                    key, client, load, ..
                } = second.get(index);
                let kind = (entry.is_listing, entry.is_write, entry.is_refused);
                let empty = Entry {
                    requests: 0.0,
                    keys: 0.0,
                    bytes: 0.0,
                    ..*entry
                };
                let sum = sums.entry((key, client, kind)).or_insert(empty);
                sum.requests += load.requests as f32;
                sum.keys += load.keys() as f32;
                sum.bytes += load.bytes as f32;
            }
        }
        let mut sums: Vec<_> = sums.into_iter().collect();
        for (_, sum) in &mut sums {
            sum.priority = sum.load().weight() as f32 / (1.0 - rand::random::<f32>());
        }
        sums.sort_unstable_by(|a, b| b.1.priority.total_cmp(&a.1.priority));
        let is_thinned = seconds.iter().any(|second| second.is_thinned());
        let mut summary = Self::new(unix_s, if is_thinned { 1.0_f32.next_up() } else { 1.0 });
        for ((key, client, _), sum) in sums {
            if summary.len() == SUMMARY_ENTRIES || summary.text.len() >= SUMMARY_TEXT_BYTES {
                summary.threshold = sum.priority.max(summary.threshold);
                break;
            }
            summary.push(sum, [key.unwrap_or_default(), client.token, client.agent]);
        }
        summary.entries.shrink_to_fit();
        summary.text.shrink_to_fit();
        summary
    }

    #[cfg(test)]
    pub fn memory_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>() + self.text.capacity()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_thinned(&self) -> bool {
        self.threshold > 1.0
    }

    pub fn get(&self, index: usize) -> Sampled<'_> {
        let entry = &self.entries[index];
        let mut rest = &self.text[entry.start as usize..];
        let [key, token, agent] = entry.lengths.map(|length| {
            let part;
            (part, rest) = rest.split_at(length.into());
            part
        });
        let (load, address) = (entry.load(), entry.address);
        Sampled {
            key: entry.has_key.then_some(key),
            is_listing: entry.is_listing,
            client: Client {
                token,
                address,
                agent,
            },
            load: load.times((f64::from(self.threshold) / load.weight()).max(1.0)),
        }
    }

    fn fill(&self) -> f32 {
        let entries = self.entries.len() as f32 / ENTRIES_MAX as f32;
        entries.max(self.text.len() as f32 / TEXT_BYTES_MAX as f32)
    }

    fn thin_out(&mut self) {
        self.threshold *= THINNING;
        let (threshold, mut text) = (self.threshold, String::with_capacity(TEXT_BYTES_MAX));
        self.entries.retain(|entry| entry.priority >= threshold);
        for entry in &mut self.entries {
            let old = &self.text[entry.start as usize..][..entry.text_len()];
            entry.start = text.len() as u32;
            text.push_str(old);
        }
        self.text = text;
    }

    fn push(&mut self, mut entry: Entry, texts: [&str; 3]) {
        let texts = texts.map(cut);
        entry.lengths = texts.map(|text| text.len() as u16);
        let needed = entry.text_len();
        while self.entries.len() == ENTRIES_MAX || self.text.len() + needed > TEXT_BYTES_MAX {
            self.thin_out();
        }
        if entry.priority < self.threshold {
            return;
        }
        let capacity = (self.text.len() + needed)
            .next_power_of_two()
            .min(TEXT_BYTES_MAX);
        self.text.reserve_exact(capacity - self.text.len());
        entry.start = self.text.len() as u32;
        self.text.extend(texts);
        self.entries.push(entry);
    }
}

/// At most [`TEXT_MAX`] bytes of a text.
pub fn cut(text: &str) -> &str {
    let end = (0..=text.len().min(TEXT_MAX)).rfind(|&at| text.is_char_boundary(at));
    &text[..end.unwrap_or(0)]
}

#[derive(Debug)]
pub struct RequestSample {
    /// The oldest first.
    past: VecDeque<Arc<Second>>,
    current: Second,
    random: SmallRng,
}

impl RequestSample {
    pub fn new(seed: u64) -> Self {
        Self {
            past: VecDeque::new(),
            current: Second::new(0, 1.0),
            random: SmallRng::seed_from_u64(seed),
        }
    }

    pub fn add(&mut self, now_s: u64, client: Client<'_>, access: &Access<'_>) {
        self.advance(now_s);
        let mut entry = Entry {
            start: 0,
            lengths: [0; 3],
            address: client.address,
            has_key: access.key.is_some(),
            is_listing: access.is_listing,
            is_write: access.is_write,
            is_refused: access.is_refused,
            requests: access.requests,
            keys: access.keys,
            bytes: access.bytes,
            priority: 0.0,
        };
        entry.priority = entry.load().weight() as f32 / (1.0 - self.random.random::<f32>());
        if entry.priority >= self.current.threshold {
            let key = access.key.unwrap_or_default();
            self.current.push(entry, [key, client.token, client.agent]);
        }
    }

    /// The whole seconds of the window that ends at `now_s`, except those without requests.
    pub fn window(&mut self, now_s: u64) -> Vec<Arc<Second>> {
        self.advance(now_s);
        let window = now_s.saturating_sub(WINDOW_SECONDS as u64)..now_s;
        let within = self.past.iter().filter(|s| window.contains(&s.unix_s));
        within.cloned().collect()
    }

    fn advance(&mut self, now_s: u64) {
        let current_s = self.current.unix_s;
        // a thread may arrive with the second that has just ended; an earlier one means that the clock was set back
        if now_s == current_s || now_s + 1 == current_s {
            return;
        }
        let threshold = if now_s == current_s + 1 {
            self.current.threshold * self.current.fill() / FILL_GOAL
        } else {
            1.0
        };
        let ended = std::mem::replace(&mut self.current, Second::new(now_s, threshold));
        self.past.push_back(Arc::new(ended));
        let window = now_s.saturating_sub(WINDOW_SECONDS as u64)..now_s;
        self.past.retain(|second| window.contains(&second.unix_s));
    }

    #[cfg(test)]
    pub fn memory_bytes(&self) -> usize {
        let seconds = self.past.iter().map(Arc::as_ref).chain([&self.current]);
        seconds.map(Second::memory_bytes).sum()
    }
}
