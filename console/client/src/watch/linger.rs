//! Delays the deletes of a live map until the cluster has confirmed each absence for long enough. Pure.
//!
//! The count pauses between a `stale` and the next `synced`, and then continues. Wall time would run out in an outage,
//! and a count that began again would let regular reconnects keep a key for ever.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// `None` is a delete.
type Changes<V> = BTreeMap<String, Option<V>>;

#[derive(Debug)]
pub struct Linger {
    time: Duration,
    absent: BTreeMap<String, Absence>,
    has_gap: bool,
}

#[derive(Debug)]
struct Absence {
    left: Duration,
    /// From when it counts next.
    since: Instant,
}

impl Linger {
    pub fn new(time: Duration) -> Self {
        Self {
            time,
            absent: BTreeMap::new(),
            has_gap: false,
        }
    }

    pub fn stale(&mut self) {
        self.has_gap = true;
    }

    /// Takes the changes since the last `synced`, and returns those to publish.
    pub fn synced<V>(
        &mut self,
        mut changes: Changes<V>,
        now: Instant,
        age: Duration,
    ) -> Changes<V> {
        let has_gap = std::mem::take(&mut self.has_gap);
        for absence in self.absent.values_mut() {
            if has_gap {
                absence.since = now;
            }
            let confirmed = (now - absence.since).saturating_sub(age);
            absence.left = absence.left.saturating_sub(confirmed);
            absence.since += confirmed;
        }
        changes.retain(|key, change| {
            if change.is_some() {
                self.absent.remove(key);
            } else {
                let (left, since) = (self.time, now);
                let absence = self.absent.entry(key.clone());
                absence.or_insert(Absence { left, since });
            }
            change.is_some()
        });
        self.absent.retain(|key, absence| {
            if absence.left.is_zero() {
                changes.insert(key.clone(), None);
            }
            !absence.left.is_zero()
        });
        changes
    }
}
