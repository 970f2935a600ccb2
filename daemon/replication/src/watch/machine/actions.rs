//! The requests that the machine needs next, and what it does with their results.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ringd_base::failpoints::broken;
use ringd_rpc::frames::KeyFilter;
use ringd_storage::Changes;
use ringmaster_shared::{
    id::{Epoch, NodeId, PartitionId},
    key::Key,
};

use super::Machine;
use crate::change_sets::{Plans, register::Register};
use crate::watch::{
    CacheId, Form, Place, ScanReason, Time,
    cache::Cache,
    contents::Found,
    link::{Link, Poll},
    source::{Report, Seen, Source},
};

/// Running scans of one replica.
const SCANS_MAX: usize = 8;
/// A reporter that has stalled holds up its key for so long. One that still answers polls then gets more time.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Each ticket must come back with its result, exactly once.
pub enum Action {
    Poll {
        ticket: PollTicket,
        filter: Arc<KeyFilter>,
    },
    Scan {
        ticket: ScanTicket,
        partitions: Vec<PartitionId>,
        prefix: String,
        after: Option<Key>,
        limit: usize,
    },
    /// Quorum reads that include the replica of their tickets, which is the same for all.
    Read(Vec<ReadTicket>),
    /// A quorum read of the register of change sets.
    ReadRegister(RegisterTicket),
    /// Freeing a large cache takes long.
    Free(Vec<Cache>),
}

#[derive(Debug, Clone)]
pub struct PollTicket {
    pub replica: NodeId,
    pub epoch: Epoch,
    pub poll: Poll,
}

#[derive(Debug, Clone)]
pub struct ScanTicket {
    pub replica: NodeId,
    pub epoch: Epoch,
    cache: CacheId,
}

#[derive(Debug, Clone)]
pub struct ReadTicket {
    pub replica: NodeId,
    pub form: Form,
    pub timeout: Duration,
    id: u64,
    cache: CacheId,
    place: Place,
}

#[derive(Debug, Clone, Default)]
pub struct RegisterTicket {
    /// The result should have the keys of the change sets that are being applied to these.
    pub prefixes: Vec<String>,
    caches: Vec<CacheId>,
}

impl ReadTicket {
    pub fn key(&self) -> &Key {
        &self.place.1
    }
}

impl Machine {
    /// Call it after each input, and at [`Self::due`].
    pub fn actions(&mut self) -> Vec<Action> {
        self.enforce_limits();
        for cache in std::mem::take(&mut self.touched) {
            self.attend(cache);
        }
        let mut actions = Vec::new();
        self.begin_reads(&mut actions);
        actions.extend(self.begin_reading().map(Action::ReadRegister));
        self.begin_polls_and_scans(&mut actions);
        if !self.discarded.is_empty() {
            actions.push(Action::Free(std::mem::take(&mut self.discarded)));
        }
        actions
    }

    pub fn due(&self) -> Option<Time> {
        let polls = self.links.values().filter_map(Link::due);
        let gates = self
            .to_check
            .iter()
            .filter_map(|id| self.caches.get(id)?.0.gate.as_ref());
        polls
            .chain(gates.filter_map(|gate| gate.due()))
            .chain(self.idle.first().map(|(until, _)| *until))
            .min()
    }

    /// Queues the work of a cache, and wakes the watchers for which it has news.
    fn attend(&mut self, id: CacheId) {
        let Some((cache, audience)) = self.caches.get_mut(&id) else {
            return;
        };
        if cache.gate.is_some() {
            self.to_check.insert(id);
        }
        if cache.has_reads() {
            self.to_read.push(id);
        }
        for (replica, source) in &cache.sources {
            if source.wants_page(cache.page_keys())
                && let Some(link) = self.links.get_mut(replica)
            {
                link.to_scan.push(id);
            }
        }
        audience.wake_for_changes(cache, &mut self.woken);
        if audience.awaits_current() {
            audience.wake_up_to(cache.advance(&self.links), &mut self.woken);
        }
    }

    fn begin_reads(&mut self, actions: &mut Vec<Action>) {
        // fewer and larger batches under load
        if self.reading + self.sizes.batch > self.sizes.reading {
            return;
        }
        let mut batches: BTreeMap<NodeId, Vec<ReadTicket>> = BTreeMap::new();
        while self.reading < self.sizes.reading
            && let Some(id) = self.to_read.pop()
        {
            let read = self.new_id();
            let Some((cache, _)) = self.caches.get_mut(&id) else {
                continue;
            };
            let Some((replica, place)) = cache.begin_read(read, &self.links, self.now) else {
                continue;
            };
            self.to_read.push(id);
            self.reading += 1;
            if cache.gate.is_some() {
                self.to_check.insert(id);
            }
            self.stats.reads += 1;
            let is_slow = self
                .links
                .get(&replica)
                .is_some_and(|link| link.has_failed_read);
            let batch = batches.entry(replica.clone()).or_default();
            batch.push(ReadTicket {
                replica,
                form: cache.subject.form,
                timeout: if is_slow {
                    self.limits.read_timeout
                } else {
                    FIRST_READ_TIMEOUT
                },
                id: read,
                cache: id,
                place,
            });
            if batch.len() == self.sizes.batch {
                actions.push(Action::Read(std::mem::take(batch)));
            }
        }
        let rest = batches.into_values().filter(|batch| !batch.is_empty());
        actions.extend(rest.map(Action::Read));
    }

    /// One reading serves all gates that need one now.
    fn begin_reading(&mut self) -> Option<RegisterTicket> {
        let mut ticket = RegisterTicket::default();
        self.to_check.retain(|id| {
            let Some((cache, _)) = self.caches.get_mut(id) else {
                return false;
            };
            if cache.begin_reading(&self.links, self.now) {
                ticket.caches.push(*id);
                ticket.prefixes.push(cache.subject.scope.text().to_owned());
            }
            cache.gate.as_ref().is_some_and(|gate| gate.due().is_some())
        });
        (!ticket.caches.is_empty()).then_some(ticket)
    }

    pub fn reading_ended(
        &mut self,
        ticket: &RegisterTicket,
        result: &Result<(Arc<Register>, Plans), String>,
    ) {
        self.results += 1;
        for id in &ticket.caches {
            let Some((cache, _)) = self.caches.get_mut(id) else {
                continue;
            };
            let Some(gate) = &mut cache.gate else {
                continue;
            };
            match result {
                Ok((register, plans)) => {
                    if gate.reading_ended((register, plans), self.now, &mut cache.contents) {
                        self.want_answers(*id);
                    }
                }
                Err(why) => {
                    gate.reading_failed(self.now);
                    cache.last_error = Some(why.clone());
                }
            }
            self.touched.insert(*id);
        }
    }

    fn begin_polls_and_scans(&mut self, actions: &mut Vec<Action>) {
        let epoch = self.ring.topology.epoch;
        for (replica, link) in &mut self.links {
            if let Some(poll) = link.poll(self.now) {
                let replica = replica.clone();
                actions.push(Action::Poll {
                    ticket: PollTicket {
                        replica,
                        epoch,
                        poll,
                    },
                    filter: self.index.filter(),
                });
            }
            while link.scans < SCANS_MAX
                && !link.is_paused()
                && let Some(id) = link.to_scan.pop()
            {
                let Some((cache, _)) = self.caches.get_mut(&id) else {
                    continue;
                };
                let Some(page) = cache.sources.get_mut(replica).and_then(Source::ask_page) else {
                    continue;
                };
                if let Some(reason) = page.begins {
                    *self.stats.scans.entry(reason).or_default() += 1;
                }
                link.scans += 1;
                let (first, after) = page.after.unzip();
                let partitions = cache.replica_sets.partitions_of(replica).iter().copied();
                actions.push(Action::Scan {
                    ticket: ScanTicket {
                        replica: replica.clone(),
                        epoch,
                        cache: id,
                    },
                    partitions: partitions.filter(|p| Some(*p) >= first).collect(),
                    prefix: cache.subject.scope.text().to_owned(),
                    after,
                    limit: cache.page_keys(),
                });
            }
        }
    }

    /// `None` for the result of a request of an earlier epoch.
    fn link_at(&mut self, epoch: Epoch, replica: &NodeId) -> Option<&mut Link> {
        self.results += 1;
        let is_current = epoch == self.ring.topology.epoch;
        self.links.get_mut(replica).filter(|_| is_current)
    }

    pub fn poll_ended(&mut self, ticket: &PollTicket, result: Result<Changes, String>) {
        let (replica, sent, now) = (&ticket.replica, ticket.poll.sent, self.now);
        let Some(link) = self.link_at(ticket.epoch, replica) else {
            return;
        };
        if !link.end_poll(sent) {
            return;
        }
        let Changes { cursor, changed } = match result {
            Ok(changes) => changes,
            Err(why) => {
                link.failed(sent, why, now);
                let awaiting = link.take_awaiting();
                return self.wake_without_quorum(awaiting);
            }
        };
        let (since, was_paused) = (link.heard(), link.is_paused());
        let added = link.answered(sent, cursor, changed.as_ref().map_or(0, Vec::len));
        let awaiting = link.take_awaiting();
        if was_paused && !link.is_paused() {
            self.for_each_cache(Cache::resume_reads);
        }
        match changed {
            Some(changed) => self.route(replica, since, changed),
            None if broken("watch-gap") => {}
            None => self.for_each_cache(|cache| cache.gap(replica, since, ScanReason::Gap)),
        }
        for id in added {
            self.with_cache(id, |cache| cache.got_cursor(replica));
        }
        self.touched.extend(awaiting);
    }

    fn route(&mut self, replica: &NodeId, since: Time, changed: Vec<(Key, u64)>) {
        for (key, fingerprint) in changed {
            for id in self.index.caches_of(&key) {
                if let Some((cache, _)) = self.caches.get_mut(&id) {
                    let report = Report {
                        replica: replica.clone(),
                        seen: Seen::Version(fingerprint),
                        since,
                    };
                    cache.changed((self.ring.topology.partition_of(&key), key.clone()), report);
                    self.touched.insert(id);
                }
            }
        }
    }

    /// A new watcher learns at once that it cannot get a quorum.
    fn wake_without_quorum(&mut self, awaiting: Vec<CacheId>) {
        for id in awaiting {
            if let Some((cache, audience)) = self.caches.get_mut(&id)
                && audience.awaits_current()
            {
                if cache.missing_quorum(&self.links, Time::ZERO).is_some() {
                    audience.wake_up_to(Time::MAX, &mut self.woken);
                }
                self.touched.insert(id);
            }
        }
    }

    pub fn scan_ended(&mut self, ticket: &ScanTicket, result: Result<Vec<(Key, u64)>, String>) {
        let (replica, now) = (&ticket.replica, self.now);
        let Some(link) = self.link_at(ticket.epoch, replica) else {
            return;
        };
        link.scans -= 1;
        if result.is_err() {
            link.pause(now);
        }
        let Some((cache, _)) = self.caches.get_mut(&ticket.cache) else {
            return;
        };
        match (result, cache.sources.get_mut(replica)) {
            (Ok(page), _) => cache.scanned(replica, &self.ring, page),
            (Err(why), Some(source)) => {
                source.page_failed();
                cache.last_error = Some(format!("{replica}: {why}"));
            }
            (Err(_), None) => {}
        }
        self.touched.insert(ticket.cache);
    }

    /// A result comes with the replicas whose answers it has merged.
    pub fn read_ended(
        &mut self,
        ticket: &ReadTicket,
        result: Result<(Found, Vec<NodeId>), String>,
    ) {
        self.results += 1;
        self.reading -= 1;
        if let Some(link) = self.links.get_mut(&ticket.replica) {
            link.has_failed_read = result.is_err();
            if result.is_err() {
                link.pause(self.now);
            }
        }
        let now = self.now;
        self.with_cache(ticket.cache, |cache| {
            let result = result.map_err(|why| cache.last_error = Some(why)).ok();
            cache.read_ended(&ticket.place, ticket.id, result, now);
        });
    }

    fn with_cache(&mut self, id: CacheId, change: impl FnOnce(&mut Cache)) {
        if let Some((cache, _)) = self.caches.get_mut(&id) {
            change(cache);
            self.touched.insert(id);
        }
    }

    fn for_each_cache(&mut self, change: impl Fn(&mut Cache)) {
        for (id, (cache, _)) in &mut self.caches {
            change(cache);
            self.touched.insert(*id);
        }
    }
}
