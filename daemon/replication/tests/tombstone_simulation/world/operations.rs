//! The steps of writes, reads and comparisons.

use std::collections::BTreeSet;

use rand::{Rng, seq::IteratorRandom};
use ringmaster_shared::{
    clock::Hlc,
    version::{Record, Sibling},
};

use super::{Broken, Frame, Hint, REPLICAS, WRITES_MAX, Work, World, Write, dot};
use crate::testing::number;

impl World {
    pub(super) fn begin_write(&mut self) {
        if self.writes.len() >= WRITES_MAX * self.keys {
            return;
        }
        let (at, key) = (self.any_node(), self.any_key());
        let issued = self.stamp(at, Hlc(0));
        let Some(base) = self.read(key) else { return };
        let covered = if self.random.random_bool(0.85) {
            base.clock.clone()
        } else {
            let old = self.contexts[key].iter().choose(&mut self.random);
            old.cloned().unwrap_or_default()
        };
        self.contexts[key].push(base.clock.clone());
        let deletes = self
            .random
            .random_bool(if self.expires { 0.2 } else { 0.7 });
        self.begin(Work::Stamp {
            at,
            key,
            issued,
            base,
            covered,
            deletes,
        });
    }

    pub(super) fn begin_read(&mut self) {
        let (at, key) = (self.any_node(), self.any_key());
        let issued = self.stamp(at, Hlc(0));
        if let Some(record) = self.read(key) {
            self.send_all(key, &record, issued, None);
        }
    }

    pub(super) fn begin_comparison(&mut self) {
        let at = self.random.random_range(0..REPLICAS);
        let other = (at + self.random.random_range(1..REPLICAS)) % REPLICAS;
        let issued = self.stamp(at, Hlc(0));
        let pulls = self.random.random_bool(0.5);
        let (from, to) = if pulls { (other, at) } else { (at, other) };
        let key = self.any_key();
        self.begin(Work::Read {
            from,
            to,
            key,
            issued,
        });
    }

    pub(super) fn go_on(&mut self) {
        if self.work.is_empty() {
            return;
        }
        let which = self.random.random_range(0..self.work.len());
        match self.work.swap_remove(which) {
            Work::Read {
                from,
                to,
                key,
                issued,
            } => {
                let record = self.replicas[from].records[key].clone();
                let late = self.broken == Broken::ComparisonsBySending;
                // with the latest possible stamp it is above every watermark
                let issued = if late { Hlc(u64::MAX) } else { issued };
                self.send(Frame::Merge {
                    to,
                    key,
                    record,
                    issued,
                    write: None,
                });
            }
            Work::Stamp {
                at,
                key,
                issued,
                base,
                covered,
                deletes,
            } => {
                let hlc = self.stamp(at, base.max_hlc());
                let which = self.writes.len() as u64;
                let value = if self.expires {
                    number(which).until(self.now)
                } else {
                    number(which)
                };
                let mut sibling = Sibling::new(dot(at, which), hlc, (!deletes).then_some(value));
                if covered != base.clock {
                    sibling = sibling.sparing_unseen();
                }
                let record = Record::after_write(&base, &covered, sibling);
                let by_stamp = self.broken == Broken::WritesByStamp;
                let issued = if by_stamp { hlc } else { issued };
                self.store(at, key, record, issued);
            }
        }
    }

    /// An expiry or a renewal that has won its election.
    pub(super) fn change_in_place(&mut self) {
        let (at, key) = (self.any_node(), self.any_key());
        let issued = self.stamp(at, Hlc(0));
        let Some(base) = self.read(key) else { return };
        // an election would first finish an earlier winner that this read has missed
        let stage = |s: &Sibling| (s.deadline().or(s.expired_at), s.value.is_none());
        let mut copies = self.writes.iter().flat_map(|w| &w.record.siblings);
        if copies.any(|c| {
            base.siblings
                .iter()
                .any(|s| s.dot == c.dot && stage(c) > stage(s))
        }) {
            return;
        }
        let changed = if self.random.random_bool(0.7) {
            base.expired(self.now)
        } else {
            base.renewed(self.now)
        };
        if let Some(record) = changed {
            self.store(at, key, record, issued);
        }
    }

    fn store(&mut self, at: usize, key: usize, record: Record, issued: Hlc) {
        self.send_all(key, &record, issued, Some(self.writes.len()));
        if self.random.random_bool(0.3) {
            let target = self.random.random_range(0..REPLICAS);
            let due = if self.random.random_bool(0.4) {
                self.later()
            } else {
                0
            };
            self.hints.push(Hint {
                holder: at,
                target,
                key,
                record: record.clone(),
                due,
            });
        }
        self.writes.push(Write {
            key,
            record,
            acks: BTreeSet::new(),
            acknowledged: false,
        });
    }

    /// Writes through this node and returns the number of replicas that accepted the write.
    pub fn write_through(&mut self, at: usize, key: usize) -> usize {
        let issued = self.stamp(at, Hlc(0));
        let base = (0..REPLICAS).fold(Record::default(), |all, r| {
            all.merge(&self.replicas[r].records[key])
        });
        let hlc = self.stamp(at, base.max_hlc());
        let which = (100 + self.writes.len()) as u64;
        let sibling = Sibling::new(dot(at, which), hlc, Some(number(which)));
        let record = Record::after_write(&base, &base.clock, sibling);
        self.writes.push(Write {
            key,
            record: record.clone(),
            acks: BTreeSet::new(),
            acknowledged: false,
        });
        (0..REPLICAS)
            .filter(|to| self.merge(*to, key, &record, issued))
            .count()
    }
}
