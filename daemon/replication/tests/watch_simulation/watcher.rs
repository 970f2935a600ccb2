//! A client of a watch, which checks the promises at each event.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{key::Key, version::Record};

use super::history::History;
use crate::watch::{Digest, Subject, Time, position::Position};

pub struct Connection {
    pub node: usize,
    pub position: Position,
    pub since: Time,
    /// The machine has said that there is nothing before this time, or a wake-up.
    pub waits_until: Time,
    pub events: usize,
}

pub struct Client {
    pub subject: Subject,
    pub connection: Option<Connection>,
    pub digest: Option<Digest>,
    /// The time up to which the latest `Synced` has promised all writes.
    pub synced_up_to: Time,
    /// The earliest write of each key that explains all events so far.
    seen: BTreeMap<Key, u64>,
    with_value: BTreeSet<Key>,
    /// After a reset: the keys that have not followed yet.
    unconfirmed: BTreeSet<Key>,
    reset_at: Time,
}

impl Client {
    pub fn new(subject: Subject) -> Self {
        Self {
            subject,
            connection: None,
            digest: None,
            synced_up_to: Time::ZERO,
            seen: BTreeMap::new(),
            with_value: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            reset_at: Time::ZERO,
        }
    }

    pub fn seen(&self, key: &Key) -> u64 {
        self.seen.get(key).copied().unwrap_or(0)
    }

    pub fn has_value(&self, key: &Key) -> bool {
        self.with_value.contains(key)
    }

    pub fn reset(&mut self, now: Time) {
        (self.digest, self.reset_at) = (None, now);
        if self.subject.has_state {
            self.unconfirmed = self.with_value.clone();
        }
    }

    pub fn changed(&mut self, key: &Key, record: &Record, history: &History) -> Result<(), String> {
        self.digest = None;
        self.unconfirmed.remove(key);
        if !self.subject.scope.contains(key) {
            return Err(format!("outside the scope: {key}"));
        }
        // a `delete` event names no version, so an old tombstone may stand for a later one that was collected
        let is_old_tombstone = record.is_deleted() && record.max_hlc().0 < self.seen(key);
        let Some(winner) = record.winner().filter(|_| !is_old_tombstone) else {
            return self.absent(key, self.seen(key), history);
        };
        let number = winner.hlc.0;
        if number > history.stable_before(key, Time::ZERO, Time::MAX) {
            return Err(format!("half-written: write {number} of {key}"));
        }
        if number < self.seen(key) {
            return Err(format!("goes back: write {number} of {key}"));
        }
        self.seen.insert(key.clone(), number);
        if winner.value.is_some() {
            self.with_value.insert(key.clone());
        } else {
            self.with_value.remove(key);
        }
        Ok(())
    }

    fn absent(&mut self, key: &Key, at_least: u64, history: &History) -> Result<(), String> {
        let delete = history.absent_from(key, at_least);
        let delete = delete.ok_or_else(|| format!("missed or goes back: {key} is absent"))?;
        self.seen.insert(key.clone(), delete);
        self.with_value.remove(key);
        Ok(())
    }

    pub fn synced(
        &mut self,
        digest: Option<Digest>,
        up_to: Time,
        (planned, joined): (&[Key], Time),
        history: &History,
    ) -> Result<(), String> {
        (self.digest, self.synced_up_to) = (digest, up_to);
        for key in std::mem::take(&mut self.unconfirmed) {
            self.absent(&key, self.seen(&key), history)?;
        }
        let began = if self.subject.has_state {
            Time::ZERO
        } else {
            self.reset_at
        };
        let scope = self.subject.scope.clone();
        for key in history.keys().filter(|key| scope.contains(key)) {
            // the age says nothing of the keys of a change set that was being applied
            let up_to = if planned.contains(key) { joined } else { up_to };
            let promised = history.stable_before(key, began, up_to);
            if promised <= self.seen(key) {
                continue;
            }
            if self.has_value(key) {
                return Err(format!("missed: write {promised} of {key}"));
            }
            self.absent(key, promised, history)?;
        }
        Ok(())
    }
}
