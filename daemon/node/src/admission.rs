//! Admission control of client operations: drives the pure [`controller`].
//!
//! A refused request gets 429 with Retry-After, and before its body is read if the length is known.
//! [`pacing`] spreads these responses, and with them the retries. Operators see an event (at most one a
//! minute, with counts), a problem while it lasts, and metrics.

mod controller;
mod fairness;
mod pacing;

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use ringd_base::{events::Events, failpoints::broken};
use ringmaster_shared::event::{EventCode, Severity};
use serde_json::json;
use tokio::sync::Notify;

use self::{
    controller::{AdmissionRefusal, Controller, Cost},
    fairness::Fairness,
    pacing::Pacing,
};

pub use self::{
    controller::{Bounds, Load},
    fairness::Caller,
};

tokio::task_local! {
    /// Of the request that this connection's task works on.
    pub static CALLER: Cell<Caller>;
}

/// Names the caller of the operations that this task begins from now on.
pub fn set_caller(caller: Caller) {
    let _ = CALLER.try_with(|current| current.set(caller));
}

pub fn caller() -> Caller {
    CALLER.try_with(Cell::get).unwrap_or_default()
}

/// An event is written at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// The node counts as overloaded for this long after a refusal.
const RECENT: Duration = Duration::from_secs(10);

/// Shared by all requests.
pub struct Admission {
    slots: Mutex<Slots>,
    refusals: Mutex<Refusals>,
    /// As the controller has it.
    distance_us: AtomicU64,
    slot_freed: Notify,
    started: Instant,
    events: Events,
    /// `admission` in `RINGD_BREAK` (debug builds): nothing is refused.
    open: bool,
}

struct Slots {
    controller: Controller,
    fairness: Fairness,
}

impl Slots {
    fn room(&self, bytes: usize) -> Result<(), AdmissionRefusal> {
        let priority = self.fairness.priority(caller());
        self.controller.room(Cost::of_bytes(bytes).with(priority))
    }
}

#[derive(Default)]
struct Refusals {
    total: u64,
    /// Since the last event.
    unreported: u64,
    reported: Option<Instant>,
    last: Option<Instant>,
    pacing: Pacing,
}

/// Why an operation is refused.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Overloaded(String);

/// For metrics and health.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pressure {
    pub load: Load,
    pub refused: u64,
    /// Something was refused within the last seconds.
    pub overloaded: bool,
}

/// The slot of one operation; released on drop.
pub struct AdmissionSlot {
    admission: Arc<Admission>,
    cost: Cost,
    caller: Caller,
    took: Option<Duration>,
}

impl AdmissionSlot {
    /// Ends the operation; `took` is a sample of how busy the node is.
    pub fn ended(mut self, took: Duration) {
        self.took = Some(took);
    }
}

impl Drop for AdmissionSlot {
    fn drop(&mut self) {
        let now = self.admission.started.elapsed();
        let mut slots = self.admission.slots.lock();
        slots.controller.leave(self.cost, self.took, now);
        slots.fairness.leave(self.caller);
        drop(slots);
        self.admission.slot_freed.notify_one();
    }
}

impl Admission {
    pub fn new(bounds: Bounds, events: Events) -> Arc<Self> {
        Arc::new(Self {
            slots: Mutex::new(Slots {
                controller: Controller::new(bounds),
                fairness: Fairness::default(),
            }),
            refusals: Mutex::default(),
            distance_us: AtomicU64::new(0),
            slot_freed: Notify::new(),
            started: Instant::now(),
            events,
            open: broken("admission"),
        })
    }

    /// Continues with the limits that the previous generation has found, because its clients are still there.
    pub fn resume(&self, load: Load) {
        self.slots.lock().controller.resume(load);
    }

    /// `distance` is the round trip to the farthest replica.
    pub fn set_distance(&self, distance: Duration) {
        let us = distance.as_micros() as u64;
        if self.distance_us.load(Relaxed) != us {
            self.distance_us.store(us, Relaxed);
            self.slots.lock().controller.set_distance(distance);
        }
    }

    /// How many more commands may begin in a pipeline that has started so many, which may not have their slots yet.
    pub fn spare_slots(&self, started: usize) -> usize {
        self.slots.lock().controller.spare_slots(started)
    }

    /// Returns when an operation with a value of so many bytes would be admitted.
    pub async fn wait_for_slot(&self, bytes: usize) {
        while self.slots.lock().room(bytes).is_err() {
            self.slot_freed.notified().await;
        }
    }

    /// Refuses what would not be admitted now. Takes no slot: that is [`enter`](Self::enter).
    pub fn check(&self, bytes: usize) -> Result<(), Overloaded> {
        let room = self.slots.lock().room(bytes);
        room.or_else(|refusal| self.refuse(refusal))
    }

    /// Takes a slot for an operation with a value of so many bytes (0 for reads).
    pub fn enter(self: &Arc<Self>, bytes: usize) -> Result<AdmissionSlot, Overloaded> {
        self.enter_at(Cost::of_bytes(bytes))
    }

    /// Takes a slot for so many keys of a batch, with small values of so many bytes in all.
    pub fn enter_batch(
        self: &Arc<Self>,
        keys: usize,
        bytes: usize,
    ) -> Result<AdmissionSlot, Overloaded> {
        self.enter_at(Cost::of_batch(keys, bytes))
    }

    fn enter_at(self: &Arc<Self>, cost: Cost) -> Result<AdmissionSlot, Overloaded> {
        let (caller, mut slots) = (caller(), self.slots.lock());
        let priority = slots.fairness.priority(caller);
        if let Err(refusal) = slots.controller.enter(cost.with(priority)) {
            drop(slots);
            self.refuse(refusal)?;
            slots = self.slots.lock();
        }
        slots.fairness.enter(caller);
        Ok(AdmissionSlot {
            admission: self.clone(),
            cost,
            caller,
            took: None,
        })
    }

    /// How long the response to a refused request waits before it is sent: see [`pacing`].
    pub fn refusal_wait(&self) -> Duration {
        let now = self.started.elapsed();
        self.refusals.lock().pacing.wait(now)
    }

    pub fn pressure(&self) -> Pressure {
        let load = self.slots.lock().controller.load();
        let refusals = self.refusals.lock();
        Pressure {
            load,
            refused: refusals.total,
            overloaded: refusals.last.is_some_and(|at| at.elapsed() < RECENT),
        }
    }

    fn refuse(&self, refusal: AdmissionRefusal) -> Result<(), Overloaded> {
        if self.open {
            return Ok(());
        }
        let now = Instant::now();
        let due = {
            let mut refusals = self.refusals.lock();
            refusals.total += 1;
            refusals.unreported += 1;
            refusals.last = Some(now);
            let quiet = |at: Instant| now.duration_since(at) < REPORT_EVERY;
            if refusals.reported.is_some_and(quiet) {
                None
            } else {
                refusals.reported = Some(now);
                Some(std::mem::take(&mut refusals.unreported))
            }
        };
        let full = refusal.to_string();
        if let Some(count) = due {
            self.report(count, &full);
        }
        Err(Overloaded(full))
    }

    fn report(&self, count: u64, full: &str) {
        let load = self.slots.lock().controller.load();
        let message = format!(
            "overloaded: {full}; requests refused since the last such message: {count}. Clients can retry them shortly; they stored nothing"
        );
        let details = json!({
            "refused": count, "under_way": load.requests,
            "small": {"in_use": load.small.0, "limit": load.small.1},
            "large_bytes": {"in_use": load.large.0, "limit": load.large.1},
        });
        let (code, severity) = (EventCode::Overloaded, Severity::Warning);
        self.events.emit(code, severity, None, message, details);
    }
}

#[cfg(test)]
mod tests {
    use test_base::ids::id;

    use super::*;

    #[test]
    fn overload_refuses_the_heaviest_first() {
        let bounds = Bounds {
            requests: 512,
            bytes: 1 << 20,
            value_bytes: 1 << 20,
            timeout: Duration::from_secs(5),
        };
        let admission = Admission::new(bounds, Events::new(id("a")));
        let of = |agent, may_keep_lock, key| {
            let client = crate::client::Client {
                token: "",
                address: [10, 0, 0, 1].into(),
                agent,
            };
            Caller::of(client, may_keep_lock).with_key(key)
        };
        let take_all = |caller| {
            let slots = std::iter::from_fn(|| admission.enter(0).ok());
            CALLER.sync_scope(Cell::new(caller), || slots.collect::<Vec<_>>())
        };
        let flood = take_all(of("flood", false, "redis-db:1:job:1"));
        assert_eq!(flood.len(), 128);
        for (caller, expected) in [
            (of("flood", false, "redis-db:1:job:2"), 0),
            (of("flood", false, "redis-db:1:cart:1"), 32),
            (of("flood", true, "redis-db:1:job:1"), 43),
            (of("shop", false, "redis-db:1:job:1"), 43),
        ] {
            let taken = take_all(caller).len();
            assert!(
                taken >= expected && taken <= expected * 3 / 2,
                "{caller:?}: {taken}"
            );
        }
    }

    #[test]
    fn refusals_are_counted_and_reported_once() {
        let events = Events::new(id("a"));
        let bounds = Bounds {
            requests: 1,
            bytes: 1 << 20,
            value_bytes: 1 << 20,
            timeout: Duration::from_secs(5),
        };
        let admission = Admission::new(bounds, events.clone());
        let place = admission
            .enter(10)
            .unwrap_or_else(|_| panic!("a free slot"));
        assert!(!admission.pressure().overloaded);
        for _ in 0..3 {
            assert!(admission.enter(10).is_err(), "full");
        }
        assert!(admission.check(10).is_err());
        let pressure = admission.pressure();
        assert_eq!((pressure.refused, pressure.overloaded), (4, true));
        let page = events.since(0, 10);
        let reported = page
            .events
            .iter()
            .filter(|e| e.code == EventCode::Overloaded);
        assert_eq!(reported.count(), 1);
        place.ended(Duration::from_millis(1));
        assert!(admission.enter(10).is_ok());
    }
}
