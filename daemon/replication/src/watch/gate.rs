//! Stands between the reads of a prefix and its contents, so that watchers get the keys of a change set together.
//!
//! - A result passes only by a reading of the register that began after the result existed. That reading shows every
//!   change set that can have written it.
//! - The keys of a change set are held until it has ended, the cache has fetched all writes up to that end, and a later
//!   reading shows no further commit among them.

use std::{collections::BTreeMap, ops::RangeBounds, sync::Arc, time::Duration};

use ringd_base::failpoints::broken;
use ringmaster_shared::key::Key;

use super::{
    Place, Time,
    contents::{Contents, Found},
    memory::{Charge, Meter},
};
use crate::change_sets::{Plans, plan::PlanKeys, register::Register};

/// Memory of a result, without its key and content.
const RESULT_BYTES: usize = 200;
/// While it holds keys, a gate reads the register again after a sixteenth of the time for which nothing has happened.
const RECHECK_MIN: Duration = Duration::from_millis(1);
const RECHECK_MAX: Duration = Duration::from_millis(250);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

type Results = BTreeMap<Place, (Found, Charge)>;

/// The change sets of one prefix whose writes are not yet in the contents.
struct Hold {
    /// `false` if there may be several, or one whose plan is gone. Then any key of the prefix may be theirs.
    is_single: bool,
    keys: Option<Arc<PlanKeys>>,
    /// When a reading first showed that they have ended.
    ended_at: Option<Time>,
}

#[derive(Clone, Copy)]
struct Reading {
    began: Time,
    /// By then, the gate had got all writes up to this time.
    fetched: Time,
}

/// How far the contents have come.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reached {
    /// They have every write up to this time, except those of change sets that were still being applied.
    pub current: Time,
    /// They have every write up to this time.
    pub complete: Time,
}

pub struct Gate {
    prefix: String,
    meter: Arc<Meter>,
    /// Results for which the next reading will do, those for which the running one will, and those that must wait.
    unchecked: Results,
    checking: Results,
    held: Results,
    holds: BTreeMap<String, Hold>,
    reading: Option<Reading>,
    /// The register's number in the latest reading, and when that began.
    number: u64,
    checked_at: Time,
    /// A read has begun, whose result will need a reading.
    is_wanted: bool,
    not_before: Time,
    /// When the holds last changed.
    changed_at: Time,
    /// Change sets have ended, and their last writes are being fetched. Other keys wait too, as they may refer to those.
    is_closing: bool,
    /// Some held result is of no change set that is being applied.
    holds_others: bool,
    pub reached: Reached,
    pub releases: u64,
}

impl Gate {
    pub fn new(prefix: &str, meter: Arc<Meter>) -> Self {
        Self {
            prefix: prefix.to_owned(),
            meter,
            unchecked: Results::new(),
            checking: Results::new(),
            held: Results::new(),
            holds: BTreeMap::new(),
            reading: None,
            number: 0,
            checked_at: Time::ZERO,
            is_wanted: false,
            not_before: Time::ZERO,
            changed_at: Time::ZERO,
            is_closing: false,
            holds_others: false,
            reached: Reached::default(),
            releases: 0,
        }
    }

    /// The latest result of a key, if that is not in the contents yet.
    pub fn latest(&self, place: &Place) -> Option<&Found> {
        let stages = [&self.unchecked, &self.checking, &self.held];
        let latest = stages.into_iter().find_map(|results| results.get(place));
        latest
            .map(|(found, _)| found)
            .filter(|_| !broken("gate-compare"))
    }

    pub fn keys(&self, range: impl RangeBounds<Place> + Clone) -> impl Iterator<Item = &Place> {
        let stages = [&self.unchecked, &self.checking, &self.held];
        let results = stages
            .into_iter()
            .flat_map(move |results| results.range(range.clone()));
        results
            .map(|(place, _)| place)
            .filter(|_| !broken("gate-compare"))
    }

    /// Whether new watchers wait for a change set.
    pub fn awaits_change_set(&self) -> bool {
        !self.held.is_empty() && self.holds.values().any(|hold| hold.ended_at.is_none())
    }

    /// The reading can run beside the read, and so adds no round trip, if that finds the version that was reported.
    pub fn expect_result(&mut self) {
        self.is_wanted = true;
    }

    /// The version that was found has been stored somewhere since `existed_by`, or earlier.
    pub fn add(&mut self, place: Place, found: Found, existed_by: Time, contents: &mut Contents) {
        let existed_by = if broken("gate-read-after") {
            Time::from_nanos(1)
        } else {
            existed_by
        };
        let charge = self
            .meter
            .charge(RESULT_BYTES + place.1.as_str().len() + found.bytes());
        let is_covered = |began| existed_by <= began && !self.unchecked.contains_key(&place);
        if is_covered(self.checked_at) && !self.checking.contains_key(&place) {
            self.sort(place, (found, charge), self.is_closing, contents);
        } else if self
            .reading
            .is_some_and(|reading| is_covered(reading.began))
        {
            self.checking.insert(place, (found, charge));
        } else {
            self.unchecked.insert(place, (found, charge));
        }
    }

    /// Holds a result that a reading has covered, or passes it to the contents.
    fn sort(
        &mut self,
        place: Place,
        result: (Found, Charge),
        holds_all: bool,
        contents: &mut Contents,
    ) {
        let holds_all = holds_all && !broken("gate-others-wait");
        if holds_all || self.may_belong_to_hold(&place.1) {
            self.holds_others = self.holds_others || !self.is_being_applied(&place.1);
            self.held.insert(place, result);
        } else {
            self.held.remove(&place);
            contents.replace(place, result.0);
        }
    }

    fn holds_of<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a Hold> {
        let holds = self.holds.iter();
        holds.filter_map(|(prefix, hold)| key.as_str().starts_with(prefix).then_some(hold))
    }

    fn may_belong_to_hold(&self, key: &Key) -> bool {
        let has_key = |hold: &Hold| match &hold.keys {
            Some(keys) if hold.is_single && !broken("gate-only-plan") => keys.contains(key),
            _ => true,
        };
        self.holds_of(key).any(has_key) && !broken("gate-hold")
    }

    fn is_being_applied(&self, key: &Key) -> bool {
        let mut applying = self.holds_of(key).filter(|hold| hold.ended_at.is_none());
        applying.any(|hold| hold.keys.as_ref().is_some_and(|keys| keys.contains(key)))
    }

    /// The gate has got all writes up to `fetched`.
    pub fn advance(&mut self, fetched: Time) {
        if self.unchecked.is_empty() && self.checking.is_empty() && self.held.is_empty() {
            (self.reached.current, self.reached.complete) = (fetched, fetched);
        }
    }

    /// When it needs the next reading, if none is running.
    pub fn due(&self) -> Option<Time> {
        let due = if self.is_wanted || !self.unchecked.is_empty() || !self.checking.is_empty() {
            Time::ZERO
        } else if self.holds.is_empty() {
            return None;
        } else {
            let quiet = self.checked_at.saturating_sub(self.changed_at);
            self.checked_at + (quiet / 16).clamp(RECHECK_MIN, RECHECK_MAX)
        };
        self.reading.is_none().then(|| due.max(self.not_before))
    }

    pub fn begin_reading(&mut self, now: Time, fetched: Time) {
        (self.reading, self.is_wanted) = (
            Some(Reading {
                began: now,
                fetched,
            }),
            false,
        );
        self.checking.append(&mut self.unchecked);
    }

    pub fn reading_failed(&mut self, now: Time) {
        (self.reading, self.not_before) = (None, now + PAUSE_AFTER_FAILURE);
    }

    /// Returns whether a change set has ended, so that the cache must fetch all writes up to now.
    pub fn reading_ended(
        &mut self,
        (register, plans): (&Register, &Plans),
        now: Time,
        contents: &mut Contents,
    ) -> bool {
        let Some(Reading { began, fetched }) = self.reading.take() else {
            return false;
        };
        self.checked_at = began;
        let has_released_early = broken("gate-read-again") && self.release(fetched);
        let (has_changed, has_ended) = self.note(register, plans, now);
        let has_released = self.release(fetched) || has_released_early;
        let mut results = std::mem::take(&mut self.checking);
        if has_changed || has_released {
            let newer = std::mem::replace(&mut results, std::mem::take(&mut self.held));
            results.extend(newer);
            (self.changed_at, self.holds_others) = (now, false);
        }
        self.releases += u64::from(has_released);
        for (place, result) in results {
            self.sort(place, result, self.is_closing && !has_released, contents);
        }
        if !self.holds_others {
            self.reached.current = self.reached.current.max(fetched);
        }
        if self.held.is_empty() {
            self.reached.complete = self.reached.complete.max(fetched);
        }
        has_ended
    }

    /// Updates the holds. Returns whether one has changed, and whether one has ended.
    fn note(&mut self, register: &Register, plans: &Plans, now: Time) -> (bool, bool) {
        let (mut has_changed, mut has_ended) = (false, false);
        for entry in register.commits_after(self.number, &self.prefix) {
            if entry.applying().is_none() && broken("gate-numbers") {
                continue;
            }
            let is_first = !self.holds.contains_key(&entry.prefix) || broken("gate-missed");
            let hold = Hold {
                is_single: is_first && entry.applying().is_some(),
                keys: None,
                ended_at: None,
            };
            self.holds.insert(entry.prefix.clone(), hold);
            has_changed = true;
        }
        self.number = register.number;
        for (prefix, hold) in self
            .holds
            .iter_mut()
            .filter(|(_, hold)| hold.ended_at.is_none())
        {
            match register
                .applying()
                .find(|(entry, _)| entry.prefix == *prefix)
            {
                Some((_, commit)) if hold.keys.is_none() => {
                    hold.keys = plans.get(&commit.id).cloned();
                    has_changed |= hold.keys.is_some();
                }
                Some(_) => {}
                None => (hold.ended_at, has_ended) = (Some(now), true),
            }
        }
        (has_changed || has_ended, has_ended)
    }

    /// Drops the holds whose writes are all fetched, and returns whether there were any. Holds of nested prefixes go
    /// together, because the later change set may have replaced results of the earlier one.
    fn release(&mut self, fetched: Time) -> bool {
        let mut nests: Vec<(String, Time)> = Vec::new();
        for (prefix, hold) in &self.holds {
            let ended_at = hold.ended_at.unwrap_or(Time::MAX);
            match nests.last_mut() {
                Some((outer, last)) if prefix.starts_with(&*outer) && !broken("gate-nested") => {
                    *last = ended_at.max(*last);
                }
                _ => nests.push((prefix.clone(), ended_at)),
            }
        }
        let is_done = |ended_at: Time| {
            ended_at <= fetched || (ended_at < Time::MAX && broken("gate-barrier"))
        };
        self.is_closing = nests.iter().any(|(_, at)| *at < Time::MAX && !is_done(*at));
        let before = self.holds.len();
        self.holds.retain(|prefix, _| {
            let nest = nests.partition_point(|(outer, _)| outer <= prefix);
            !is_done(nests[nest - 1].1)
        });
        self.holds.len() < before
    }
}
