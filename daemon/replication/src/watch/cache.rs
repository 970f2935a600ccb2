//! Keeps the contents of one subject current: turns the reports of replicas into reads, and knows the time up to
//! which the contents are complete.
//!
//! - A key has one read at a time. Reports that arrive during it are compared with its result.
//! - A report is resolved when it equals the contents, or when its replica has answered a later read.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use ringd_base::failpoints::broken;
use ringmaster_shared::{id::NodeId, key::Key};
use smallvec::SmallVec;

use super::{
    Lag, Place, ScanReason, Scope, Subject, Time,
    contents::{Contents, Found},
    gate::{Gate, Reached},
    link::Link,
    machine::Sizes,
    memory::{Charge, Meter},
    replica_sets::{ReplicaSets, Ring},
    source::{Report, Seen, Source},
};

/// Memory of a cache without keys, of each source, and of a key that waits for a read.
const CACHE_BYTES: usize = 3072;
const SOURCE_BYTES: usize = 256;
const WORK_BYTES: usize = 512;

pub type Links = BTreeMap<NodeId, Link>;
type Reports = SmallVec<[Report; 2]>;

struct Work {
    /// One for each replica at most, the oldest first.
    reports: Reports,
    reading: Option<Read>,
    is_queued: bool,
    _charge: Charge,
}

struct Read {
    id: u64,
    began: Time,
    /// From before it began.
    reports: Reports,
}

pub struct Cache {
    pub subject: Subject,
    pub contents: Contents,
    /// For a prefix with state. Other results go straight to the contents.
    pub gate: Option<Box<Gate>>,
    pub meter: Arc<Meter>,
    pub replica_sets: Arc<ReplicaSets>,
    pub sources: BTreeMap<NodeId, Source>,
    /// Without state: the number of gaps, each of which resets the watchers.
    pub gaps: u64,
    pub last_error: Option<String>,
    sizes: Sizes,
    work: BTreeMap<Place, Work>,
    queue: VecDeque<Place>,
    /// Reads have returned every write that was acknowledged, and all that another read returned, before this time.
    fetched: Time,
    _charge: Charge,
}

impl Cache {
    pub fn new(subject: Subject, ring: &Ring, sizes: Sizes, meter: Arc<Meter>) -> Self {
        let replica_sets = ring.replica_sets(&subject.scope);
        let sources = sources(&replica_sets);
        let bytes = CACHE_BYTES + 3 * subject.scope.text().len() + SOURCE_BYTES * sources.len();
        let is_gated = subject.has_state && !subject.scope.is_key();
        Self {
            gate: is_gated.then(|| Box::new(Gate::new(subject.scope.text(), meter.clone()))),
            contents: Contents::new(&subject, sizes, meter.clone()),
            _charge: meter.charge(bytes),
            subject,
            meter,
            replica_sets,
            sources,
            gaps: 0,
            last_error: None,
            sizes,
            work: BTreeMap::new(),
            queue: VecDeque::new(),
            fetched: Time::ZERO,
        }
    }

    /// Starts over with the replicas of a new epoch. The contents stay.
    pub fn enter(&mut self, ring: &Ring) {
        self.replica_sets = ring.replica_sets(&self.subject.scope);
        self.sources = sources(&self.replica_sets);
        self.forget_work();
    }

    /// The results of running reads are then ignored.
    fn forget_work(&mut self) {
        self.work.clear();
        self.queue.clear();
        self.sources.values_mut().for_each(Source::forget_reports);
    }

    /// As of the last [`Self::advance`].
    pub fn reached(&self) -> Reached {
        let (current, complete) = (self.fetched, self.fetched);
        let gate = self.gate.as_ref();
        gate.map_or(Reached { current, complete }, |gate| gate.reached)
    }

    pub fn current(&self) -> Time {
        self.reached().current
    }

    /// How often change sets have entered the contents.
    pub fn releases(&self) -> u64 {
        self.gate.as_ref().map_or(0, |gate| gate.releases)
    }

    /// Begins a reading of the register, if the gate needs one by now.
    pub fn begin_reading(&mut self, links: &Links, now: Time) -> bool {
        let due = self.gate.as_ref().and_then(|gate| gate.due());
        let is_due = due.is_some_and(|due| due <= now);
        if is_due {
            self.advance(links);
        }
        let gate = self.gate.as_mut().filter(|_| is_due);
        gate.map(|gate| gate.begin_reading(now, self.fetched))
            .is_some()
    }

    /// Returns the time up to which the contents are current.
    pub fn advance(&mut self, links: &Links) -> Time {
        let reached = self.replica_sets.reached(|replica| {
            let both = self.sources.get(replica).zip(links.get(replica));
            both.map_or(Time::ZERO, |(source, link)| {
                source.counts_up_to(link.heard())
            })
        });
        let before = self.current();
        self.fetched = self.fetched.max(reached);
        if let Some(gate) = &mut self.gate {
            gate.advance(self.fetched);
        }
        if self.current() > before {
            self.last_error = None;
        }
        self.current()
    }

    /// The partitions without a quorum, by polls that were sent at `since` or later.
    pub fn missing_quorum(&self, links: &Links, since: Time) -> Option<Lag> {
        let (mut available, mut missing) = (Vec::new(), BTreeMap::new());
        for replica in self.sources.keys().cloned() {
            match links
                .get(&replica)
                .and_then(|link| link.failure_since(since))
            {
                Some(why) => drop(missing.insert(replica, why.to_owned())),
                None => available.push(replica),
            }
        }
        let partitions = self.replica_sets.without_quorum(&available);
        (partitions > 0).then_some(Lag::NoQuorum {
            partitions,
            missing,
        })
    }

    /// The replica reports every change from now on.
    pub fn got_cursor(&mut self, replica: &NodeId) {
        if let Some(source) = self.sources.get_mut(replica) {
            source.has_cursor = true;
        }
        let is_new = self.fetched.is_zero();
        if is_new || !broken("watch-epoch-scan") {
            let reason = if is_new {
                ScanReason::Load
            } else {
                ScanReason::Epoch
            };
            self.gap(replica, Time::ZERO, reason);
        }
    }

    /// What the replica stored after `since` is unknown.
    pub fn gap(&mut self, replica: &NodeId, since: Time, reason: ScanReason) {
        let Some(source) = self.sources.get_mut(replica).filter(|s| s.has_cursor) else {
            return;
        };
        if self.subject.has_state {
            source.rescan(since, reason);
        } else {
            self.gaps += 1;
            // a running read may be older than a change in the gap, which no later read would correct
            self.forget_work();
        }
    }

    /// A poll has reported a change.
    pub fn changed(&mut self, place: Place, report: Report) {
        let Some(source) = self.sources.get(&report.replica) else {
            return;
        };
        if !source.takes_reports() || !self.replica_sets.counts_for(&report.replica, place.0) {
            return;
        }
        if source.report_count() < self.sizes.backlog {
            self.report(place, report);
        } else {
            self.gap(&report.replica, report.since, ScanReason::Backlog);
        }
    }

    /// For a single key: no replica counts beyond its latest poll before it has answered a new read.
    pub fn read_again(&mut self, ring: &Ring, links: &Links) {
        let Scope::Key(key) = self.subject.scope.clone() else {
            return;
        };
        for replica in self.replica_sets.clone().replicas() {
            let report = Report {
                replica: replica.clone(),
                seen: Seen::Unknown,
                since: links.get(replica).map_or(Time::ZERO, Link::heard),
            };
            self.report((ring.topology.partition_of(&key), key.clone()), report);
        }
    }

    /// The keys that a page of a scan may have.
    pub fn page_keys(&self) -> usize {
        // a key is the first of all that begin with it
        if self.subject.scope.is_key() {
            1
        } else {
            self.sizes.page
        }
    }

    /// Compares a page of a scan with the contents, including the keys that the replica lacks.
    pub fn scanned(&mut self, replica: &NodeId, ring: &Ring, page: Vec<(Key, u64)>) {
        let place = |key: Key| (ring.topology.partition_of(&key), key);
        let is_last = self.subject.scope.is_key() || page.len() < self.page_keys();
        let last = page.last().filter(|_| !is_last);
        let last = last.map(|(key, _)| place(key.clone()));
        let source = self.sources.get_mut(replica);
        let Some((since, after)) = source.and_then(|s| s.page_arrived(last.clone())) else {
            return;
        };
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            last.map_or(Bound::Unbounded, Bound::Included),
        );
        // a running read may return a value that the replica has deleted and collected since
        let reading = self.work.range(range.clone());
        let reading =
            reading.filter(|(_, work)| work.reading.is_some() && !broken("watch-compare"));
        let mut expected: BTreeSet<Place> = (self.contents.keys_with_value(range.clone()))
            .chain(self.gate.iter().flat_map(|gate| gate.keys(range.clone())))
            .chain(reading.map(|(place, _)| place))
            .filter(|(partition, _)| self.replica_sets.counts_for(replica, *partition))
            .filter(|_| !broken("watch-missing-keys"))
            .cloned()
            .collect();
        if let Scope::Key(key) = &self.subject.scope {
            expected.insert(place(key.clone()));
        }
        let report = |seen| Report {
            replica: replica.clone(),
            seen,
            since,
        };
        for (key, fingerprint) in page {
            if self.subject.scope.contains(&key) {
                let place = place(key);
                expected.remove(&place);
                self.report(place, report(Seen::Version(fingerprint)));
            }
        }
        for place in expected {
            self.report(place, report(Seen::Nothing));
        }
    }

    fn report(&mut self, place: Place, report: Report) {
        let is_reading = self.work.get(&place).is_some_and(|w| w.reading.is_some());
        let must_wait = is_reading && !broken("watch-compare");
        let differs = || match self.gate.as_ref().and_then(|gate| gate.latest(&place)) {
            Some(found) => found.differs(report.seen),
            None => self.contents.differs(&place, report.seen),
        };
        if !must_wait && !differs() {
            return;
        }
        let Some(source) = self.sources.get_mut(&report.replica) else {
            return;
        };
        let work = self.work.entry(place.clone()).or_insert_with(|| Work {
            reports: Reports::new(),
            reading: None,
            is_queued: false,
            _charge: self.meter.charge(WORK_BYTES + place.1.as_str().len()),
        });
        if let Some(earlier) = work
            .reports
            .iter_mut()
            .find(|r| r.replica == report.replica)
        {
            if earlier.seen != report.seen {
                earlier.seen = Seen::Unknown;
            }
            if report.since < earlier.since {
                source.remove_report(earlier.since);
                source.add_report(report.since);
                earlier.since = report.since;
            }
        } else {
            source.add_report(report.since);
            work.reports.push(report);
        }
        if work.reading.is_none() && !std::mem::replace(&mut work.is_queued, true) {
            self.queue.push_back(place);
        }
    }

    pub fn has_reads(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Begins the next read. It must include the returned replica: that of the oldest report whose link is not paused.
    pub fn begin_read(&mut self, id: u64, links: &Links, began: Time) -> Option<(NodeId, Place)> {
        let may_read = |r: &&Report| links.get(&r.replica).is_some_and(|link| !link.is_paused());
        while let Some(place) = self.queue.pop_front() {
            let Some(work) = self.work.get_mut(&place) else {
                continue;
            };
            work.is_queued = false;
            if let Some(reporter) = work.reports.iter().find(may_read) {
                let reporter = reporter.replica.clone();
                let reports = std::mem::take(&mut work.reports);
                work.reading = Some(Read { id, began, reports });
                if let Some(gate) = &mut self.gate {
                    gate.expect_result();
                }
                return Some((reporter, place));
            }
        }
        None
    }

    /// A link is not paused any more: queues the keys that [`Self::begin_read`] has passed over.
    pub fn resume_reads(&mut self) {
        for (place, work) in &mut self.work {
            if work.reading.is_none() && !std::mem::replace(&mut work.is_queued, true) {
                self.queue.push_back(place.clone());
            }
        }
    }

    /// `result` has the replicas that answered; `None` if the read failed.
    pub fn read_ended(
        &mut self,
        place: &Place,
        id: u64,
        result: Option<(Found, Vec<NodeId>)>,
        now: Time,
    ) {
        let is_running = |work: &Work| work.reading.as_ref().is_some_and(|read| read.id == id);
        if !self.work.get(place).is_some_and(is_running) {
            return;
        }
        let Some(work) = self.work.remove(place) else {
            return;
        };
        let (found, responded) = result.unzip();
        match (found, &mut self.gate) {
            (Some(found), Some(gate)) => {
                let version = Seen::Version(found.fingerprint());
                let was_reported = |read: &&Read| read.reports.iter().any(|r| r.seen == version);
                let existed_by = work
                    .reading
                    .iter()
                    .find(was_reported)
                    .map_or(now, |read| read.began);
                gate.add(place.clone(), found, existed_by, &mut self.contents);
            }
            (Some(found), None) => self.contents.replace(place.clone(), found),
            (None, _) => {}
        }
        let is_resolved = |report: &Report| match &responded {
            Some(responded) => responded.contains(&report.replica) || broken("watch-reporter"),
            None => broken("watch-retry"),
        };
        let earlier = work.reading.into_iter().flat_map(|read| read.reports);
        let earlier = earlier.map(|report| (is_resolved(&report), report));
        for (is_resolved, report) in earlier.chain(work.reports.into_iter().map(|r| (false, r))) {
            if let Some(source) = self.sources.get_mut(&report.replica) {
                source.remove_report(report.since);
            }
            if !is_resolved {
                self.report(place.clone(), report);
            }
        }
    }
}

fn sources(replica_sets: &ReplicaSets) -> BTreeMap<NodeId, Source> {
    let replicas = replica_sets.replicas().cloned();
    replicas.map(|id| (id, Source::default())).collect()
}
