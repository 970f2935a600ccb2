//! All watches of one node: their caches, the links to the replicas, and the limits. Pure: the driver sets the time,
//! carries out [`Machine::actions`] and feeds back the results.

mod actions;
mod audience;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use ringmaster_shared::topology::Topology;

pub use self::actions::{Action, ReadTicket, RegisterTicket};
#[cfg(test)]
pub use self::actions::{PollTicket, ScanTicket};
use self::audience::Audience;
use super::{
    CacheId, Digest, Event, Form, PREFIXES_MAX, Scope, Subject, Time, WatchLimits, WatchRefusal,
    WatchStats, WatcherId,
    cache::{Cache, Links},
    index::{Index, Multiset},
    link::Link,
    memory::Meter,
    position::{Position, Step},
    replica_sets::Ring,
    turns::Turns,
};

/// A cache with state stays this long after its last watcher, for a client that returns.
const IDLE_FOR: Duration = Duration::from_secs(30);
const IDLE_MAX: usize = 1024;

/// Numbers of keys. The simulation makes them small.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    /// In a page of a scan.
    pub page: usize,
    /// Unread changes of one replica and cache. Beyond them, a scan takes their place.
    pub backlog: usize,
    /// Deletes that a cache keeps; without state, changes.
    pub evictable: usize,
    /// Their memory, bytes.
    pub evictable_bytes: usize,
    /// In one read.
    pub batch: usize,
    /// In all running reads.
    pub reading: usize,
}

impl Sizes {
    pub fn within(limits: WatchLimits) -> Self {
        Self {
            page: 1024,
            backlog: 10_000,
            evictable: 10_000,
            evictable_bytes: limits.bytes / 16,
            batch: 128,
            reading: 512,
        }
    }
}

pub enum Next {
    Event(Event),
    /// Ask again at this time, or when [`Machine::next_woken`] names the watcher.
    Wait(Time),
}

pub struct Machine {
    limits: WatchLimits,
    sizes: Sizes,
    now: Time,
    ring: Ring,
    links: Links,
    caches: BTreeMap<CacheId, (Cache, Audience)>,
    index: Index,
    /// Of all caches, also of those that have ended and are still being sent.
    meter: Arc<Meter>,
    /// For caches, watchers and reads.
    last_id: u64,
    /// The prefix of each watcher that has one.
    prefixes: Multiset<String>,
    /// Caches without watchers, by the time at which they end.
    idle: BTreeSet<(Time, CacheId)>,
    /// Caches that may have new work, or news for their watchers.
    touched: BTreeSet<CacheId>,
    /// Caches whose gates may need a reading of the register, now or later.
    to_check: BTreeSet<CacheId>,
    to_read: Turns,
    /// Keys in running reads.
    reading: usize,
    /// The number of results of polls, scans and reads.
    results: u64,
    woken: VecDeque<WatcherId>,
    discarded: Vec<Cache>,
    stats: WatchStats,
}

impl Machine {
    pub fn new(topology: Arc<Topology>, limits: WatchLimits, sizes: Sizes) -> Self {
        Self {
            limits,
            sizes,
            now: Time::ZERO,
            ring: Ring::new(topology),
            links: Links::new(),
            caches: BTreeMap::new(),
            index: Index::default(),
            meter: Arc::default(),
            last_id: 0,
            prefixes: Multiset::default(),
            idle: BTreeSet::new(),
            touched: BTreeSet::new(),
            to_check: BTreeSet::new(),
            to_read: Turns::default(),
            reading: 0,
            results: 0,
            woken: VecDeque::new(),
            discarded: Vec::new(),
            stats: WatchStats::default(),
        }
    }

    /// Call it before each input. The barrier of a new watcher relies on the order of two equal readings of a clock.
    pub fn set_time(&mut self, now: Time) {
        self.now = now.max(self.now + Duration::from_nanos(1));
    }

    pub fn set_topology(&mut self, topology: Arc<Topology>) {
        if topology.epoch <= self.ring.topology.epoch {
            return;
        }
        self.ring = Ring::new(topology);
        let old_links = std::mem::take(&mut self.links);
        for (id, (cache, _)) in &mut self.caches {
            cache.advance(&old_links);
            cache.enter(&self.ring);
            for_each_link(&mut self.links, cache, |link| link.add_cache(*id, self.now));
        }
    }

    /// `known` is the digest of the last [`Event::Synced`] that the client has got, on any node.
    pub fn join(
        &mut self,
        subject: Subject,
        known: Option<Digest>,
    ) -> Result<Position, WatchRefusal> {
        self.admit(&subject)?;
        let cache = self.index.get(&subject);
        let cache = cache.unwrap_or_else(|| self.create(subject.clone()));
        if let Some((_, audience)) = self.caches.get_mut(&cache)
            && let Some(idle_until) = audience.join()
        {
            self.idle.remove(&(idle_until, cache));
        }
        *self.count_of(subject.form) += 1;
        if let Scope::Prefix(prefix) = &subject.scope {
            self.prefixes.add(prefix.clone());
        }
        self.want_answers(cache);
        Ok(Position::new(
            self.new_id(),
            cache,
            subject,
            known,
            self.now,
        ))
    }

    /// The watcher begins again, with a new barrier and a reset.
    pub fn rejoin(&mut self, position: &mut Position) {
        let (watcher, cache) = (position.watcher, position.cache);
        self.want_answers(cache);
        *position = Position::new(watcher, cache, position.subject.clone(), None, self.now);
    }

    pub fn leave(&mut self, position: &Position) {
        *self.count_of(position.subject.form) -= 1;
        if let Scope::Prefix(prefix) = &position.subject.scope {
            self.prefixes.remove(prefix);
        }
        let idle_until = if position.subject.has_state {
            self.now + IDLE_FOR
        } else {
            self.now
        };
        if let Some((_, audience)) = self.caches.get_mut(&position.cache)
            && audience.leave(position.watcher, idle_until)
        {
            self.idle.insert((idle_until, position.cache));
        }
    }

    pub fn next(&mut self, position: &mut Position) -> Next {
        // only the limit on memory ends a cache that has watchers
        let Some((cache, audience)) = self.caches.get_mut(&position.cache) else {
            return Next::Event(Event::TooLarge);
        };
        // once for all watchers of a cache, because it visits each replica set
        if std::mem::replace(&mut audience.results_seen, self.results) != self.results {
            cache.advance(&self.links);
        }
        match position.next(cache, &self.links, audience.watchers(), self.now) {
            Step::Event(event) => {
                self.stats.events += u64::from(matches!(event, Event::Changed(_)));
                self.stats.resets += u64::from(matches!(event, Event::Reset));
                Next::Event(event)
            }
            Step::Wait(until, wake_up) => {
                if let Some(wake_up) = wake_up {
                    audience.park(position.watcher, wake_up);
                    if let Some(time) = wake_up.on_current {
                        for_each_link(&mut self.links, cache, |link| {
                            link.await_answer(position.cache, time);
                        });
                    }
                }
                Next::Wait(until)
            }
        }
    }

    /// A watcher for which [`Self::next`] may have an event.
    pub fn next_woken(&mut self) -> Option<WatcherId> {
        self.woken.pop_front()
    }

    pub fn stats(&mut self) -> WatchStats {
        let caches = self.caches.values_mut();
        let watched = caches.filter(|(_, audience)| audience.watchers() > 0);
        let current = watched.map(|(cache, _)| cache.advance(&self.links));
        let oldest = current.filter(|time| !time.is_zero()).min();
        WatchStats {
            caches: self.caches.len(),
            bytes: self.meter.bytes(),
            age: oldest.map_or(Duration::ZERO, |time| self.now.saturating_sub(time)),
            ..self.stats.clone()
        }
    }

    fn admit(&self, subject: &Subject) -> Result<(), WatchRefusal> {
        if self.stats.streams + self.stats.blocking_reads >= self.limits.watchers {
            return Err(WatchRefusal::Watchers(self.limits.watchers));
        }
        if let Scope::Prefix(prefix) = &subject.scope
            && self.prefixes.iter().len() >= PREFIXES_MAX
            && self.prefixes.count(prefix) == 0
        {
            return Err(WatchRefusal::Prefixes);
        }
        if self.index.get(subject).is_none() && self.meter.bytes() > self.limits.bytes {
            return Err(WatchRefusal::Memory);
        }
        Ok(())
    }

    fn count_of(&mut self, form: Form) -> &mut usize {
        match form {
            Form::Event { .. } => &mut self.stats.streams,
            Form::Read => &mut self.stats.blocking_reads,
        }
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Begins the barrier of a watcher.
    fn want_answers(&mut self, id: CacheId) {
        let Some((cache, _)) = self.caches.get_mut(&id) else {
            return;
        };
        for_each_link(&mut self.links, cache, |link| link.want_answer(self.now));
        // its answer has the context of an absent key, which tombstone GC changes without a report
        if cache.subject.form == Form::Read {
            cache.read_again(&self.ring, &self.links);
            self.touched.insert(id);
        }
    }

    fn create(&mut self, subject: Subject) -> CacheId {
        let id = self.new_id();
        self.index.insert(subject.clone(), id);
        let cache = Cache::new(subject, &self.ring, self.sizes, self.meter.part());
        for_each_link(&mut self.links, &cache, |link| link.add_cache(id, self.now));
        self.caches.insert(id, (cache, Audience::default()));
        id
    }

    fn discard(&mut self, id: CacheId) {
        let Some((cache, mut audience)) = self.caches.remove(&id) else {
            return;
        };
        self.index.remove(&cache.subject);
        for_each_link(&mut self.links, &cache, |link| link.remove_cache(id));
        if let Some(idle_until) = audience.idle_until() {
            self.idle.remove(&(idle_until, id));
        }

        audience.wake_all(&mut self.woken);
        self.discarded.push(cache);
    }

    /// Ends the caches that have been idle for too long, and those that the memory cannot hold: first the idle ones,
    /// then the largest.
    fn enforce_limits(&mut self) {
        while let Some(&(until, id)) = self.idle.first()
            && (until <= self.now || self.idle.len() > IDLE_MAX)
        {
            self.discard(id);
        }
        while self.meter.bytes() > self.limits.bytes {
            let sizes = self
                .caches
                .iter()
                .map(|(id, (c, _))| (c.meter.bytes(), *id));
            // what ended caches still hold is no reason to end another one
            let kept: usize = sizes.clone().map(|(bytes, _)| bytes).sum();
            let idle = self.idle.first().map(|(_, id)| *id);
            match idle.or_else(|| sizes.max().map(|(_, id)| id)) {
                Some(id) if kept > self.limits.bytes => self.discard(id),
                _ => return,
            }
        }
    }
}

fn for_each_link(links: &mut Links, cache: &Cache, mut change: impl FnMut(&mut Link)) {
    for replica in cache.sources.keys() {
        change(links.entry(replica.clone()).or_default());
    }
}
