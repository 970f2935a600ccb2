//! Change sets: the real register, which is linearizable here, and an applier whose writes are like any other.

use std::sync::Arc;

use ringmaster_shared::key::Key;

use super::{World, Write};
use crate::{
    change_sets::{
        Plans,
        plan::{Manifest, PlanKeys},
        register::{Claim, Register, Standing},
    },
    testing::key,
    watch::{
        Time,
        simulation::{replicas::NAMES, watcher::Client},
    },
};

pub struct Planned {
    key: Key,
    has_value: bool,
    /// The latest write of the key at the comparison.
    compared: u64,
    write: Option<Write>,
    is_skipped: bool,
}

pub struct Set {
    lines: Vec<Planned>,
    ended_at: Option<Time>,
}

impl Planned {
    fn number(&self) -> Option<u64> {
        self.write.as_ref().map(|write| write.record.max_hlc().0)
    }
}

impl World {
    /// Returns its index, unless an overlapping one is being applied. A key that begins with `-` is deleted.
    pub fn commit(&mut self, prefix: &str, keys: &[&str]) -> Option<usize> {
        self.register.is_idle(prefix).then_some(())?;
        let claim = Claim {
            id: self.sets.len().to_string(),
            prefix: prefix.to_owned(),
            scope: prefix.len().min(2),
            began_after: self.register.number,
        };
        assert_eq!(
            // a day after the last one, so that the register forgets soon
            self.register
                .commit(&claim, &Manifest::default(), claim.began_after + 86_400_000),
            Standing::Applying
        );
        let line = |name: &&str| {
            let key = key(name.trim_start_matches('-'));
            Planned {
                has_value: !name.starts_with('-'),
                compared: self.history.latest(&key),
                write: None,
                is_skipped: false,
                key,
            }
        };
        let lines = keys.iter().map(line).collect();
        self.sets.push(Set {
            lines,
            ended_at: None,
        });
        Some(self.sets.len() - 1)
    }

    /// So many deploys of other folders that the register forgets the prefixes of earlier ones.
    pub fn flood(&mut self) {
        for n in 0..10 {
            if let Some(set) = self.commit(&format!("p/other{n}{}", "x".repeat(1000)), &[]) {
                self.end(set);
            }
        }
    }

    pub fn applying(&self) -> Vec<usize> {
        (0..self.sets.len())
            .filter(|set| self.sets[*set].ended_at.is_none())
            .collect()
    }

    /// Writes one key of the plan, or repeats its write. Returns `false` if all are decided.
    pub fn apply_one(&mut self, set: usize, first: usize, is_at_once: bool) -> bool {
        let is_open = |line: &Planned| {
            let stable = self.history.stable_before(&line.key, Time::ZERO, Time::MAX);
            !line.is_skipped && line.number().is_none_or(|number| stable < number)
        };
        let lines = &self.sets[set].lines;
        let Some(at) = (0..lines.len())
            .map(|n| (first + n) % lines.len())
            .find(|at| is_open(&lines[*at]))
        else {
            return false;
        };
        let Planned {
            key,
            has_value,
            compared,
            write,
            ..
        } = &lines[at];
        let write = match write.clone() {
            Some(write) => write,
            None if self.history.latest(key) != *compared => {
                self.sets[set].lines[at].is_skipped = true;
                return true;
            }
            None => self.begin(key.clone().as_str(), *has_value),
        };
        for replica in NAMES {
            if is_at_once {
                self.store(&write, replica);
            } else {
                self.send_store(&write, replica);
            }
        }
        self.sets[set].lines[at].write = Some(write);
        true
    }

    /// Writes the rest, while all replicas are up.
    pub fn complete(&mut self, set: usize) {
        while self.apply_one(set, 0, true) {}
        self.end(set);
    }

    pub fn end(&mut self, set: usize) {
        self.sets[set].ended_at = Some(self.tick());
        assert!(self.register.end(&set.to_string()));
    }

    pub(super) fn reading(&self) -> (Arc<Register>, Plans) {
        let keys = |set: usize| {
            let hashes = self.sets[set]
                .lines
                .iter()
                .map(|line| PlanKeys::hash(&line.key));
            (
                set.to_string(),
                Arc::new(PlanKeys::of_hashes(hashes.collect())),
            )
        };
        let readable = self.applying().into_iter().filter(|_| !self.loses_plans);
        (
            Arc::new(self.register.clone()),
            readable.map(keys).collect(),
        )
    }

    /// The keys of the change sets that had not ended at this time.
    pub(super) fn planned_at(&self, time: Time) -> Vec<Key> {
        let open = self
            .sets
            .iter()
            .filter(|set| set.ended_at.is_none_or(|end| end >= time));
        open.flat_map(|set| &set.lines)
            .map(|line| line.key.clone())
            .collect()
    }

    /// The number of change sets of which the client has several keys, or an error if it has a part of one.
    pub(super) fn whole_sets(&self, client: &Client) -> Result<u64, String> {
        let mut whole = 0;
        for (index, set) in self.sets.iter().enumerate() {
            let lines = set
                .lines
                .iter()
                .filter(|line| !line.is_skipped && client.subject.scope.contains(&line.key));
            let is_after = |line: &&Planned| {
                line.number()
                    .is_some_and(|number| client.seen(&line.key) >= number)
            };
            // a key without a value may stand for any later delete
            let may_be_after = |line: &Planned| {
                let is_deleted = |number| {
                    !client.has_value(&line.key)
                        && self.history.absent_from(&line.key, number).is_some()
                };
                is_after(&line) || line.number().is_some_and(is_deleted)
            };
            let after = lines.clone().filter(is_after).count();
            if after > 0 && !lines.clone().all(may_be_after) {
                return Err(format!("half of change set {index}"));
            }
            whole += u64::from(after > 1);
        }
        Ok(whole)
    }
}
