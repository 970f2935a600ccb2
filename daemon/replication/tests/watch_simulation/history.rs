//! The writes of the simulation. Each supersedes all earlier ones of its key, so a number orders them; 0 is "never
//! written".

use std::collections::BTreeMap;

use ringmaster_shared::key::Key;

use crate::watch::Time;

struct Write {
    number: u64,
    has_value: bool,
    began: Time,
    /// When a write quorum first had it, or a later one. That is before any acknowledgement.
    stable_at: Option<Time>,
}

#[derive(Default)]
pub struct History {
    writes: BTreeMap<Key, Vec<Write>>,
    last: u64,
}

impl History {
    pub fn begin(&mut self, key: &Key, has_value: bool, now: Time) -> u64 {
        self.last += 1;
        self.writes.entry(key.clone()).or_default().push(Write {
            number: self.last,
            has_value,
            began: now,
            stable_at: None,
        });
        self.last
    }

    pub fn latest(&self, key: &Key) -> u64 {
        self.of(key).next_back().map_or(0, |write| write.number)
    }

    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.writes.keys()
    }

    pub fn note_stable(&mut self, key: &Key, is_stable: impl Fn(u64) -> bool, now: Time) {
        for write in self.writes.get_mut(key).into_iter().flatten() {
            if write.stable_at.is_none() && is_stable(write.number) {
                write.stable_at = Some(now);
            }
        }
    }

    /// The latest write that began at `began` or later, and was stable before `time`.
    pub fn stable_before(&self, key: &Key, began: Time, time: Time) -> u64 {
        let fits = |w: &&Write| w.began >= began && w.stable_at.is_some_and(|at| at < time);
        self.of(key).rfind(fits).map_or(0, |write| write.number)
    }

    /// The first stable state without a value, from this write on.
    pub fn absent_from(&self, key: &Key, number: u64) -> Option<u64> {
        let fits = |w: &&Write| w.number >= number && !w.has_value && w.stable_at.is_some();
        let delete = self.of(key).find(fits).map(|write| write.number);
        if number == 0 { Some(0) } else { delete }
    }

    fn of(&self, key: &Key) -> impl DoubleEndedIterator<Item = &Write> {
        self.writes.get(key).into_iter().flatten()
    }
}
