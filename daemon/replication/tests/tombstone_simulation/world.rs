//! The simulated cluster: the keys of one partition, its replicas and coordinators, and pending operations.

mod collector;
mod operations;

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId},
    version::{Dot, Record, Sibling, VersionVector},
};

use self::collector::Collector;
use crate::{
    clock::trusted::{Moment, TrustedTime},
    testing::{dot_of, id},
};

/// The longest grace period of any node.
pub const GRACE_MS: u64 = 1000;
const START_MS: u64 = 1_000_000;
const REPLICAS: usize = 3;
pub const NODES: usize = 4;
/// For each key, as are the following limits.
pub const STEPS: usize = 1500;
const WRITES_MAX: usize = 24;
/// Writes come in bursts, with time to drop tombstones in between.
const CYCLE: usize = 220;
const BURST: usize = 30;
const FRAMES_MAX: usize = 40;

/// The disabled rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Broken {
    Nothing,
    WatermarksIgnored,
    /// Pending hints do not block a check, and their age is ignored.
    HintsForgotten,
    /// A write counts as issued at its own stamp, although it may contain siblings read earlier.
    WritesByStamp,
    /// A comparison counts as issued when it sends, not when it reads.
    ComparisonsBySending,
    /// No second check, while stores are lost.
    OneCheck,
    /// The collector uses its own grace period, even if others have a longer one.
    OthersGraceIgnored,
    /// The second pass takes all old tombstones, not only those that the first confirmed.
    FirstPassForgotten,
    /// The first page of a cycle fixes the watermark for all.
    WatermarkOfFirstPage,
}

#[derive(Clone)]
pub struct Replica {
    /// By the number of the key.
    pub records: Vec<Record>,
    watermark: Hlc,
    recovering: bool,
}

#[derive(Clone)]
pub enum Frame {
    Merge {
        to: usize,
        key: usize,
        record: Record,
        issued: Hlc,
        write: Option<usize>,
    },
    Drop {
        to: usize,
        epoch: Epoch,
        /// With their fingerprints.
        keys: Vec<(usize, u64)>,
        watermark: Hlc,
    },
}

/// Operations that are paused for any length of time.
enum Work {
    /// A write that has read `base`.
    Stamp {
        at: usize,
        key: usize,
        issued: Hlc,
        base: Record,
        covered: VersionVector,
        deletes: bool,
    },
    /// A comparison that is about to read at `from` what it sends to `to`.
    Read {
        from: usize,
        to: usize,
        key: usize,
        issued: Hlc,
    },
}

struct Hint {
    holder: usize,
    target: usize,
    key: usize,
    record: Record,
    /// The first step at which it may be replayed.
    due: usize,
}

pub struct Write {
    key: usize,
    record: Record,
    acks: BTreeSet<usize>,
    pub acknowledged: bool,
}

pub struct World {
    random: StdRng,
    broken: Broken,
    pub keys: usize,
    epoch: Epoch,
    pub now: u64,
    pub steps: usize,
    pub skew: [i64; NODES],
    /// A node whose clock has jumped ahead, by how much, and what it makes of that.
    jump: Option<(usize, u64, TrustedTime)>,
    /// The collector's is the first.
    pub grace_ms: [u64; NODES],
    last: [Hlc; NODES],
    pub replicas: Vec<Replica>,
    pub frames: Vec<Frame>,
    /// Frames and operations that are delayed until a step, for longer than dropping a tombstone takes.
    stuck_frames: Vec<(usize, Frame)>,
    stuck_work: Vec<(usize, Work)>,
    work: Vec<Work>,
    hints: Vec<Hint>,
    pub writes: Vec<Write>,
    /// For each key.
    contexts: Vec<Vec<VersionVector>>,
    /// Dots that an acknowledged write superseded.
    pub superseded: BTreeSet<Dot>,
    pub collector: Collector,
    /// Whether stores are lost. The rules then require a small clock skew.
    loses: bool,
    /// Whether values have deadlines. Most then go by expiry, whose tombstone is as old as its value.
    pub expires: bool,
    pub forgotten: usize,
    pub refused: usize,
    /// Passes that a restart or a ring change cut short.
    pub interrupted: usize,
    /// The watermark of each page that was sent to be dropped.
    pub drops: Vec<Hlc>,
}

fn name(node: usize) -> NodeId {
    id(&format!("n{node}"))
}

/// The dot of a write; each write of a node has an actor of its own.
pub fn dot(node: usize, number: u64) -> Dot {
    dot_of(&format!("n{node}"), number, 1)
}

impl World {
    pub fn new(seed: u64, keys: usize, broken: Broken) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let loses = random.random_bool(0.4);
        // from a generator of their own, so that they do not change the other draws
        let mut graces = StdRng::seed_from_u64(!seed);
        let grace_ms = std::array::from_fn(|_| GRACE_MS >> graces.random_range(0..=2));
        let most = if loses {
            let longest = grace_ms.into_iter().max().unwrap_or(GRACE_MS);
            (longest / 8).cast_signed()
        } else {
            6000
        };
        let replica = Replica {
            records: vec![Record::default(); keys],
            watermark: Hlc(0),
            recovering: false,
        };
        Self {
            keys,
            epoch: 1,
            grace_ms,
            skew: std::array::from_fn(|_| random.random_range(-most..=most)),
            random,
            broken,
            now: START_MS,
            steps: 0,
            jump: None,
            last: [Hlc(0); NODES],
            replicas: vec![replica; REPLICAS],
            frames: Vec::new(),
            stuck_frames: Vec::new(),
            stuck_work: Vec::new(),
            work: Vec::new(),
            hints: Vec::new(),
            writes: Vec::new(),
            contexts: vec![vec![VersionVector::default()]; keys],
            superseded: BTreeSet::new(),
            collector: Collector::new(grace_ms[0]),
            loses,
            expires: false,
            forgotten: 0,
            refused: 0,
            interrupted: 0,
            drops: Vec::new(),
        }
    }

    /// Configures the grace period of each node.
    pub fn set_grace(&mut self, grace_ms: [u64; NODES]) {
        self.grace_ms = grace_ms;
        self.collector = Collector::new(grace_ms[0]);
    }

    /// Corrects a node's clock and restarts the node.
    pub fn set_clock(&mut self, node: usize) {
        self.skew[node] = 0;
        self.last[node] = Hlc(0);
    }

    /// Corrects the last jump, and sets a clock ahead. Its node may ask the others, or restart and ask them.
    pub fn jump(&mut self, by: u64) {
        let (node, mut time) = (self.any_node(), TrustedTime::default());
        let (right, asks) = (self.moment(node, 0), self.random.random::<bool>());
        if !asks || self.random.random() {
            time.trust(right);
        }
        if asks {
            time.compare(self.moment(node, by), right.wall, right.wall);
        }
        self.jump = Some((node, by, time));
    }

    fn moment(&self, node: usize, jump: u64) -> Moment {
        Moment {
            wall: self.now.saturating_add_signed(self.skew[node]) + jump,
            monotonic: self.now - START_MS,
        }
    }

    fn wall(&self, node: usize) -> u64 {
        match self.jump {
            Some((jumped, by, time)) if jumped == node => time.now(self.moment(node, by)),
            _ => self.moment(node, 0).wall,
        }
    }

    pub fn stamp(&mut self, node: usize, seen: Hlc) -> Hlc {
        let watermark = self.replicas.get(node).map_or(Hlc(0), |r| r.watermark);
        let next = self.last[node].next(seen.max(watermark), self.wall(node));
        self.last[node] = next;
        next
    }

    fn any_node(&mut self) -> usize {
        self.random.random_range(0..NODES)
    }

    fn any_key(&mut self) -> usize {
        self.random.random_range(0..self.keys)
    }

    /// Reads from a quorum of the replicas that serve reads.
    fn read(&mut self, key: usize) -> Option<Record> {
        let able = (0..REPLICAS).filter(|r| !self.replicas[*r].recovering);
        let quorum = able.choose_multiple(&mut self.random, 2);
        let records = quorum.iter().map(|r| &self.replicas[*r].records[key]);
        (quorum.len() == 2).then(|| records.fold(Record::default(), |all, r| all.merge(r)))
    }

    fn send(&mut self, frame: Frame) {
        if self.frames.len() >= FRAMES_MAX * self.keys {
            let lost = self.random.random_range(0..self.frames.len());
            self.frames.swap_remove(lost);
        }
        if self.random.random_bool(0.15) {
            let until = self.later();
            self.stuck_frames.push((until, frame));
        } else {
            self.frames.push(frame);
        }
    }

    fn begin(&mut self, work: Work) {
        if self.random.random_bool(0.25) {
            let until = self.later();
            self.stuck_work.push((until, work));
        } else {
            self.work.push(work);
        }
    }

    /// A step far ahead.
    fn later(&mut self) -> usize {
        self.steps + self.random.random_range(60..500) * self.keys
    }

    /// Releases frames and operations whose delay is over.
    pub fn release_delayed(&mut self) {
        let now = self.steps;
        let loose = |(until, _): &mut (usize, Frame)| *until <= now;
        let frames = self.stuck_frames.extract_if(.., loose);
        self.frames.extend(frames.map(|(_, frame)| frame));
        let loose = |(until, _): &mut (usize, Work)| *until <= now;
        let work = self.stuck_work.extract_if(.., loose);
        self.work.extend(work.map(|(_, work)| work));
    }

    fn send_all(&mut self, key: usize, record: &Record, issued: Hlc, write: Option<usize>) {
        for to in 0..REPLICAS {
            let record = record.clone();
            self.send(Frame::Merge {
                to,
                key,
                record,
                issued,
                write,
            });
        }
    }

    /// Merges by the rules of the store. Returns whether the replica has the record.
    fn merge(&mut self, to: usize, key: usize, record: &Record, issued: Hlc) -> bool {
        let wall = self.wall(to);
        let replica = &mut self.replicas[to];
        if record.max_hlc().exceeds_max_drift(wall) {
            return false;
        }
        let merged = replica.records[key].merge(record);
        if merged == replica.records[key] {
            return true;
        }
        let enforced = self.broken != Broken::WatermarksIgnored;
        if enforced && replica.watermark > Hlc(0) && issued <= replica.watermark {
            self.refused += 1;
            return false;
        }
        replica.records[key] = merged;
        true
    }

    pub fn step(&mut self) -> Result<(), String> {
        self.now += self.random.random_range(0..60 / self.keys as u64);
        self.steps += 1;
        self.release_delayed();
        match self.random.random_range(0..100) {
            0..5 if self.steps / self.keys % CYCLE < BURST => self.begin_write(),
            5 if self.expires => self.change_in_place(),
            0..8 => self.begin_read(),
            8..14 => self.begin_comparison(),
            14..26 => self.go_on(),
            26..56 => self.deliver(),
            56..64 => self.replay(),
            64..67 => self.lose_or_recover(),
            67..88 => self.collect(),
            88 if self.random.random_ratio(1, 4 * self.keys as u32) => self.interrupt(),
            _ => {
                let key = self.any_key();
                self.look(key)?;
            }
        }
        Ok(())
    }

    pub fn deliver(&mut self) {
        if self.frames.is_empty() {
            return;
        }
        let which = self.random.random_range(0..self.frames.len());
        let again = self.random.random_bool(0.1);
        let frame = if again {
            self.frames[which].clone()
        } else {
            self.frames.swap_remove(which)
        };
        match frame {
            Frame::Merge {
                to,
                key,
                record,
                issued,
                write,
            } => {
                if self.merge(to, key, &record, issued)
                    && let Some(write) = write
                {
                    self.acknowledge(write, to);
                }
            }
            Frame::Drop {
                to,
                epoch,
                keys,
                watermark,
            } => {
                let early = watermark.unix_ms() > self.wall(to);
                let replica = &mut self.replicas[to];
                if early || replica.recovering || epoch != self.epoch {
                    return;
                }
                for (key, fingerprint) in keys {
                    if replica.records[key].fingerprint() == fingerprint {
                        replica.records[key] = Record::default();
                        self.forgotten += 1;
                    }
                }
                replica.watermark = replica.watermark.max(watermark);
            }
        }
    }

    fn acknowledge(&mut self, write: usize, by: usize) {
        let write = &mut self.writes[write];
        write.acks.insert(by);
        if write.acknowledged || write.acks.len() < 2 {
            return;
        }
        write.acknowledged = true;
        let record = write.record.clone();
        let dots = self.writes.iter().map(own_dot);
        let covered = dots.filter(|dot| {
            let is_kept = |s: &Sibling| s.dot == *dot && s.value.is_some();
            record.clock.covers(dot) && !record.siblings.iter().any(is_kept)
        });
        self.superseded.extend(covered);
    }

    fn replay(&mut self) {
        let due = (0..self.hints.len()).filter(|h| self.hints[*h].due <= self.steps);
        let Some(which) = due.choose(&mut self.random) else {
            return;
        };
        let Hint {
            target,
            key,
            record,
            ..
        } = self.hints.swap_remove(which);
        let oldest = record.siblings.iter().map(|s| s.hlc).min();
        let mut issued = oldest.unwrap_or_default();
        if self.broken == Broken::HintsForgotten {
            issued = Hlc(u64::MAX);
        }
        // and sometimes a late duplicate
        if self.random.random_bool(0.3) {
            self.send(Frame::Merge {
                to: target,
                key,
                record: record.clone(),
                issued,
                write: None,
            });
        }
        self.merge(target, key, &record, issued);
    }

    pub fn lose_or_recover(&mut self) {
        if let Some(lost) = (0..REPLICAS).find(|r| self.replicas[*r].recovering) {
            let issued = self.stamp(lost, Hlc(0));
            let mut whole = true;
            for other in (0..REPLICAS).filter(|r| *r != lost) {
                for (key, record) in self.replicas[other].records.clone().iter().enumerate() {
                    whole &= self.merge(lost, key, record, issued);
                }
            }
            self.replicas[lost].recovering = !whole;
        } else if self.loses && self.random.random_bool(0.3 / f64::from(self.keys as u32)) {
            let lost = self.random.random_range(0..REPLICAS);
            self.lose(lost);
        }
    }

    /// Restarts the collector, or changes the ring. Another node may take the place of a replica.
    fn interrupt(&mut self) {
        self.interrupted += usize::from(self.collector.is_in_a_pass());
        if self.random.random_bool(0.5) {
            self.collector = Collector::new(self.grace_ms[0]);
            return;
        }
        self.epoch += 1;
        if self.loses && self.replicas.iter().all(|r| !r.recovering) {
            let replaced = self.random.random_range(0..REPLICAS);
            self.lose(replaced);
        }
    }

    pub fn lose(&mut self, lost: usize) {
        let watermark = self.wall(lost).saturating_sub(self.grace_ms[lost] / 4);
        self.replicas[lost] = Replica {
            records: vec![Record::default(); self.keys],
            watermark: Hlc::from_parts(watermark, 0),
            recovering: true,
        };
        for write in self.writes.iter_mut().filter(|w| !w.acknowledged) {
            write.acks.remove(&lost);
        }
    }

    /// A quorum read must return no value that an acknowledged write superseded, and every acknowledged
    /// value that no write superseded.
    pub fn look(&mut self, key: usize) -> Result<(), String> {
        let Some(seen) = self.read(key) else {
            return Ok(());
        };
        for sibling in seen.siblings.iter().filter(|s| s.value.is_some()) {
            if self.superseded.contains(&sibling.dot) {
                return Err(format!("{:?} was resurrected", sibling.dot));
            }
        }
        for write in self
            .writes
            .iter()
            .filter(|w| w.acknowledged && w.key == key)
        {
            let dot = own_dot(write);
            let is_value = write
                .record
                .siblings
                .iter()
                .any(|s| s.dot == dot && s.value.is_some());
            let attempted = |w: &Write| {
                let expired = |s: &Sibling| s.dot == dot && s.value.is_none();
                (own_dot(w) != dot && w.record.clock.covers(&dot))
                    || w.record.siblings.iter().any(expired)
            };
            let kept = seen.siblings.iter().any(|s| s.dot == dot);
            if is_value && !kept && !self.writes.iter().any(attempted) {
                return Err(format!("{dot:?} was lost"));
            }
        }
        Ok(())
    }
}

/// The dot that a write added: that of the latest actor in its record.
fn own_dot(write: &Write) -> Dot {
    // without the count of expiries
    let actors = write
        .record
        .clock
        .0
        .iter()
        .filter(|(actor, _)| actor.node.as_str() != ".");
    let (actor, counter) = actors.max_by_key(|(a, _)| a.epoch).expect("written");
    Dot {
        actor: actor.clone(),
        counter: *counter,
    }
}
