//! The steps of the collector: it scans a page, asks the nodes one by one, and drops the page.
//! Anything may happen between two steps.

use std::collections::BTreeMap;

use rand::{Rng, seq::IteratorRandom};
use ringd_rpc::frames::TombstoneState;
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId},
    key::Key,
};

use super::{Broken, Frame, NODES, REPLICAS, World, name};
use crate::{
    testing::key,
    tombstones::{
        cycle::{Droppable, Pass, RUNS_PLANNED, Timing},
        rules::{Answer, CheckResult, Keys, evaluate},
        schedule::Schedule,
    },
};

/// What node 0 has in memory.
pub struct Collector {
    schedule: Schedule,
    running: Option<Running>,
    /// The last pass that ended was a first one, and confirmed tombstones.
    pub has_confirmed: bool,
}

struct Running {
    pass: Pass,
    epoch: Epoch,
    tombstones: u32,
    check: Option<Check>,
    /// The highest clock in the first check that confirmed a tombstone.
    first_clock: Option<Hlc>,
}

struct Check {
    keys: Keys,
    began: Hlc,
    started: u64,
    /// `None` for a node that refused.
    answers: BTreeMap<NodeId, Option<Answer>>,
}

impl Collector {
    pub fn new(grace_ms: u64) -> Self {
        Self {
            schedule: Schedule::new(grace_ms),
            running: None,
            has_confirmed: false,
        }
    }

    pub fn is_in_a_pass(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the pass has confirmed a page, and not yet scanned the next.
    pub fn is_between_pages(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|r| r.first_clock.is_some() && r.check.is_none())
    }
}

fn number_of(key: &Key) -> usize {
    key.as_str().parse().expect("a number")
}

impl World {
    /// Runs the collector for a few steps.
    pub(super) fn collect(&mut self) {
        for _ in 0..self.random.random_range(0..=NODES + 1) {
            self.collector_step();
        }
    }

    pub fn collector_step(&mut self) {
        let Some(mut running) = self.collector.running.take() else {
            return self.begin_pass();
        };
        if let Some(check) = running.check.take() {
            self.ask_next(&mut running, check);
        } else if running.pass.is_over() {
            let (wall, collector) = (self.wall(0), &mut self.collector);
            collector.has_confirmed = !running.pass.is_second() && running.first_clock.is_some();
            return collector
                .schedule
                .end(0, running.pass, running.tombstones, wall);
        } else {
            self.scan(&mut running);
        }
        self.collector.running = Some(running);
    }

    fn begin_pass(&mut self) {
        let records = self.replicas[0].records.iter();
        let count = records.filter(|r| r.winner().is_some_and(|s| s.value.is_none()));
        // an upper bound, and so high that more than three tombstones share runs
        let tombstones = count.count() as u32 * (RUNS_PLANNED / 3);
        let (wall, schedule) = (self.wall(0), &mut self.collector.schedule);
        schedule.enter(self.epoch);
        if schedule.observe(0, tombstones, wall) {
            self.collector.running = Some(Running {
                pass: schedule.begin(0, tombstones, wall),
                epoch: self.epoch,
                tombstones,
                check: None,
                first_clock: None,
            });
        }
    }

    /// A page is one record.
    fn scan(&mut self, running: &mut Running) {
        let (after, until) = running.pass.position();
        let number = after.map_or(0, |key| number_of(&key) + 1);
        let (key, record) = (key(&number.to_string()), &self.replicas[0].records[number]);
        let is_due = !record.clock.is_empty() && record.is_deleted() && record.max_hlc() <= until;
        let found = Keys::from_iter(is_due.then(|| (key.clone(), record.fingerprint())));
        let next = (number + 1 < self.keys).then_some(key);
        let mut keys = running.pass.scanned(found.clone(), next);
        if self.broken == Broken::FirstPassForgotten && running.pass.is_second() {
            keys = found;
        }
        if !keys.is_empty() {
            running.check = Some(Check {
                keys,
                began: self.stamp(0, Hlc(0)),
                started: self.now,
                answers: BTreeMap::new(),
            });
        }
    }

    fn ask_next(&mut self, running: &mut Running, mut check: Check) {
        let open = (0..NODES).filter(|n| !check.answers.contains_key(&name(*n)));
        if let Some(node) = open.choose(&mut self.random) {
            let answer = self.answer(node, running.epoch, &check.keys);
            check.answers.insert(name(node), answer);
        }
        if check.answers.len() < NODES {
            running.check = Some(check);
            return;
        }
        let asked = (0..NODES).map(|n| (name(n), n < REPLICAS)).collect();
        let answers = check.answers.into_iter();
        let answers = answers.filter_map(|(node, answer)| Some((node, answer?)));
        let mut result = evaluate(&check.keys, &asked, &answers.collect());
        let mut timing = Timing {
            began: check.began,
            took_ms: self.now - check.started,
        };
        if !result.confirmed.is_empty() {
            let first = *running.first_clock.get_or_insert(result.clock);
            if self.broken == Broken::WatermarkOfFirstPage {
                (timing.began, result.clock) = (first, first);
            }
        }
        if self.broken == Broken::OneCheck && running.pass.is_second() {
            result = CheckResult {
                confirmed: check.keys.clone(),
                ..CheckResult::default()
            };
        }
        if let Some(page) = running.pass.checked(check.keys.len(), result, timing) {
            self.drop_everywhere(running.epoch, &page);
        }
    }

    fn answer(&mut self, node: usize, epoch: Epoch, keys: &Keys) -> Option<Answer> {
        let replica = self.replicas.get(node);
        if epoch != self.epoch || replica.is_some_and(|r| r.recovering) {
            return None;
        }
        let state = |(key, fingerprint): &(Key, u64)| {
            let key = number_of(key);
            let hinted = self.hints.iter().any(|h| h.holder == node && h.key == key);
            match replica {
                _ if hinted && self.broken != Broken::HintsForgotten => TombstoneState::Hinted,
                None => TombstoneState::Gone,
                Some(r) if r.records[key].fingerprint() == *fingerprint => TombstoneState::Holds,
                Some(_) => TombstoneState::Differs,
            }
        };
        let ignored = self.broken == Broken::OthersGraceIgnored;
        Some(Answer {
            states: keys.iter().map(state).collect(),
            clock: self.stamp(node, Hlc(0)),
            grace_ms: self.grace_ms[if ignored { 0 } else { node }],
        })
    }

    fn drop_everywhere(&mut self, epoch: Epoch, page: &Droppable) {
        self.drops.push(page.watermark);
        for to in 0..REPLICAS {
            let keys = page.keys.iter();
            self.send(Frame::Drop {
                to,
                epoch,
                keys: keys
                    .map(|(key, fingerprint)| (number_of(key), *fingerprint))
                    .collect(),
                watermark: page.watermark,
            });
        }
    }
}
