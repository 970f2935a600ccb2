//! How many operations may be in flight at once, decided from how long they take. Pure: the caller
//! passes the time.
//!
//! There are two lanes. Small operations are counted one by one; values over [`LARGE_BYTES`] by their
//! bytes, because that is what they cost the disk and the network. The limit of each lane moves between
//! a minimum and a maximum (additive increase, multiplicative decrease). It grows by a step while it is
//! used and operations take about as long as on an idle node. It shrinks by a factor when more than half
//! of them take several times that. "Idle" is the lowest recent median.
//! Small operations have to be late in two windows in a row: one slow sync delays all that are in flight, and is
//! over before a lower limit could refuse any.
//!
//! Waiting for distant replicas is no load. So the thresholds, and the least limit, rise with the distance.
//!
//! When small operations are late, the limit of the large ones shrinks first, and long before small ones
//! would be refused: large operations are what slows small ones down. What exceeds a limit is refused at
//! once, because a queue would delay everything.
//!
//! An operation with [`Priority`] may exceed a limit by a part of it.
//!
//! Guarantees: each lane admits at least one operation when none is in flight, whatever the limits. Only
//! operations with priority exceed the maximum number, by a sixteenth, and none exceeds the maximum of bytes.
//! Batches never take the last quarter of the limit from single operations.

use std::{collections::VecDeque, time::Duration};

use ringd_base::large::LARGE_BYTES;

use super::fairness::Priority;

const MIB: usize = 1024 * 1024;
/// The limits are adjusted after this long, once there are enough samples.
const WINDOW: Duration = Duration::from_millis(200);
const SAMPLES_ENOUGH: usize = 8;
/// After this long one sample is enough.
const WINDOW_MAX: Duration = Duration::from_secs(1);
/// Samples kept in one window.
const SAMPLES_MAX: usize = 256;
/// Windows whose medians are kept, to know how long operations take on an idle node.
const MEDIANS_KEPT: usize = 150;
/// Small operations that are faster than this never reduce the limit of large ones: a disk, or a busy
/// machine, causes that much by itself.
const SLOWED_LEAST: Duration = Duration::from_millis(15);
/// Small operations are slowed when they take this many times as long as on an idle node. The factor is
/// low, because a node that was never idle only knows their duration next to large ones.
const SLOWED_FACTOR: u32 = 2;
/// Operations are late when they take this many times as long as on an idle node.
const LATE_FACTOR: u32 = 4;
/// The most round trips of an operation that meets no other: an election through a node that is no replica, which
/// first writes its base back.
const ROUND_TRIPS_MAX: u32 = 5;
/// The least limit of small operations, without any distance.
const SMALL_LEAST: usize = 16;
/// Each millisecond of distance adds so many, which 4,000 elections a second keep in flight.
const SMALL_PER_MS: usize = 12;
/// Keys of a batch that count as one small operation. So the largest batch fits the lowest limit.
const BATCH_KEYS_A_UNIT: usize = 16;

/// The configured limits.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Operations in flight, of both lanes.
    pub requests: usize,
    /// Bytes of large values in flight.
    pub bytes: usize,
    /// Largest value.
    pub value_bytes: usize,
    /// Timeout of an operation.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Small,
    Large,
}

/// What an operation takes from its lane while it is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cost {
    lane: Lane,
    units: usize,
    is_batch: bool,
    priority: Priority,
}

impl Cost {
    /// For an operation with a value of so many bytes.
    pub fn of_bytes(bytes: usize) -> Self {
        let (lane, units) = if bytes <= LARGE_BYTES {
            (Lane::Small, 1)
        } else {
            (Lane::Large, bytes)
        };
        Self {
            lane,
            units,
            is_batch: false,
            priority: Priority::Ordinary,
        }
    }

    /// For so many keys of a batch, with small values of so many bytes in all.
    pub fn of_batch(keys: usize, bytes: usize) -> Self {
        let units = keys.div_ceil(BATCH_KEYS_A_UNIT);
        Self {
            lane: Lane::Small,
            units: units.max(bytes.div_ceil(LARGE_BYTES)).max(1),
            is_batch: true,
            priority: Priority::Ordinary,
        }
    }

    pub fn with(self, priority: Priority) -> Self {
        Self { priority, ..self }
    }

    fn batch_units(self) -> usize {
        if self.is_batch { self.units } else { 0 }
    }

    /// The time of one unit, for an operation that took so long.
    fn sample(self, took: Duration) -> Duration {
        match self.lane {
            Lane::Small => took / u32::try_from(self.units).unwrap_or(u32::MAX),
            Lane::Large => took,
        }
    }
}

/// The limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionRefusal {
    /// The current limit of small operations.
    #[error("{limit} requests are in flight, as many as can be answered in time now")]
    Small { limit: usize },
    /// The current limit of large values, in bytes.
    #[error("{} KiB of large values are being written, as many as can be stored in time now", .limit / 1024)]
    Large { limit: usize },
    /// The configured maximum of requests.
    #[error("{limit} data requests are in flight, as many as are allowed")]
    Requests { limit: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    InTime,
    /// Not late yet, but noticeably longer than when idle.
    Slowed,
    Late,
    /// More than twice as long as what is late.
    VeryLate,
}

#[derive(Debug, Default)]
struct ControllerState {
    limit: usize,
    minimum: usize,
    maximum: usize,
    step: usize,
    in_use: usize,
    /// The part of `in_use` that batches have.
    in_batches: usize,
    /// Highest use since the last adjustment.
    peak: usize,
    samples: Vec<Duration>,
    medians: VecDeque<Duration>,
    /// Nothing below this counts as slowed, however long it takes on an idle node.
    slowed: Duration,
    /// The threshold for late operations lies between these.
    late: (Duration, Duration),
    /// Added to both thresholds.
    travel: Duration,
}

impl ControllerState {
    fn fits(&self, cost: Cost) -> bool {
        let mut used = self.in_use;
        if !cost.is_batch {
            used -= self.in_batches.saturating_sub(self.limit * 3 / 4);
        }
        let mut limit = self.limit + cost.priority.reserve(self.limit);
        if cost.lane == Lane::Large {
            limit = limit.min(self.maximum);
        }
        used == 0 || used + cost.units <= limit
    }

    fn sample(&mut self, took: Duration) {
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push(took);
        }
    }

    /// The thresholds above which an operation is slowed, and late.
    fn bounds(&self) -> (Duration, Duration) {
        let idle = self.medians.iter().min();
        let (least, most) = self.late;
        let times = |factor| idle.map_or(most, |idle| *idle * factor);
        let late = times(LATE_FACTOR).clamp(least, most);
        let slowed = times(SLOWED_FACTOR).max(self.slowed).min(late);
        (slowed + self.travel, late + self.travel)
    }

    /// Ends a window: how late its median operation was; `None` without samples.
    fn judge(&mut self) -> Option<Verdict> {
        let mut samples = std::mem::take(&mut self.samples);
        let middle = samples.len().checked_sub(1)? / 2;
        let (_, median, _) = samples.select_nth_unstable(middle);
        let (slowed, late) = self.bounds();
        let verdict = match *median {
            took if took > late * 2 => Verdict::VeryLate,
            took if took > late => Verdict::Late,
            took if took > slowed => Verdict::Slowed,
            _ => Verdict::InTime,
        };
        if self.medians.len() == MEDIANS_KEPT {
            self.medians.pop_front();
        }
        self.medians.push_back(*median);
        Some(verdict)
    }

    fn grow_if_used(&mut self) {
        if self.peak.saturating_mul(4) >= self.limit.saturating_mul(3) {
            self.limit = (self.limit + self.step).min(self.maximum);
        }
    }

    fn shrink(&mut self, verdict: Verdict) {
        let tenths = if verdict == Verdict::VeryLate { 4 } else { 7 };
        let used = self.limit.min(self.peak.max(self.minimum));
        self.limit = (used * tenths / 10).max(self.minimum);
    }

    fn can_shrink(&self) -> bool {
        self.peak > 0 && self.limit > self.minimum
    }
}

#[derive(Debug)]
pub struct Controller {
    maximum: usize,
    in_flight: usize,
    small: ControllerState,
    large: ControllerState,
    /// When the limits were last adjusted.
    adjusted: Duration,
    /// Whether small operations were late in the window before.
    was_late: bool,
}

impl Controller {
    pub fn new(bounds: Bounds) -> Self {
        let lane = |start: usize, minimum: usize, maximum: usize, step, slowed, late| {
            let minimum = minimum.min(maximum);
            ControllerState {
                limit: start.clamp(minimum, maximum),
                minimum,
                maximum,
                step,
                samples: Vec::with_capacity(SAMPLES_MAX),
                medians: VecDeque::with_capacity(MEDIANS_KEPT),
                slowed,
                late,
                ..ControllerState::default()
            }
        };
        let ms = Duration::from_millis;
        let (small, large) = (bounds.timeout / 10, bounds.timeout / 5);
        Self {
            maximum: bounds.requests,
            in_flight: 0,
            small: lane(
                128,
                SMALL_LEAST,
                bounds.requests,
                8,
                SLOWED_LEAST,
                (ms(150).min(small), small),
            ),
            large: lane(
                2 * MIB,
                bounds.value_bytes.max(MIB),
                bounds.bytes.max(1),
                MIB,
                // no operations are slowed before they are late, because nothing gives way to large ones
                large,
                (ms(300).min(large), large),
            ),
            adjusted: Duration::ZERO,
            was_late: false,
        }
    }

    pub fn resume(&mut self, load: Load) {
        self.small.limit = self.small.limit.max(load.small.1);
        self.large.limit = self.large.limit.max(load.large.1);
    }

    /// `distance` is the round trip to the farthest replica.
    pub fn set_distance(&mut self, distance: Duration) {
        let small = &mut self.small;
        let in_transit = SMALL_PER_MS * distance.as_millis() as usize;
        small.minimum = (SMALL_LEAST + in_transit).min(small.maximum);
        small.limit = small.limit.max(small.minimum);
        small.travel = distance * ROUND_TRIPS_MAX;
        self.large.travel = small.travel;
    }

    /// The small operations that may begin now, and still leave a quarter of the limit free.
    pub fn spare_slots(&self, least_in_use: usize) -> usize {
        let spare = (self.small.limit * 3 / 4).saturating_sub(self.small.in_use.max(least_in_use));
        spare.min(self.maximum.saturating_sub(self.in_flight))
    }

    /// Whether there is room, without taking it.
    pub fn room(&self, cost: Cost) -> Result<(), AdmissionRefusal> {
        if self.in_flight >= self.maximum + cost.priority.reserve(self.maximum / 8) {
            return Err(AdmissionRefusal::Requests {
                limit: self.maximum,
            });
        }
        let lane = self.lane(cost.lane);
        match cost.lane {
            _ if lane.fits(cost) => Ok(()),
            Lane::Small => Err(AdmissionRefusal::Small { limit: lane.limit }),
            Lane::Large => Err(AdmissionRefusal::Large { limit: lane.limit }),
        }
    }

    pub fn enter(&mut self, cost: Cost) -> Result<(), AdmissionRefusal> {
        self.room(cost).inspect_err(|_| {
            // a refusal shows that the whole limit is in use
            let lane = self.lane_mut(cost.lane);
            lane.peak = lane.peak.max(lane.limit.min(lane.in_use + cost.units));
        })?;
        self.in_flight += 1;
        let lane = self.lane_mut(cost.lane);
        lane.in_use += cost.units;
        lane.in_batches += cost.batch_units();
        lane.peak = lane.peak.max(lane.in_use);
        Ok(())
    }

    /// Ends an operation. `took` is given if it tells how busy the node is; `now` counts from any fixed
    /// moment.
    pub fn leave(&mut self, cost: Cost, took: Option<Duration>, now: Duration) {
        self.in_flight = self.in_flight.saturating_sub(1);
        let lane = self.lane_mut(cost.lane);
        lane.in_use = lane.in_use.saturating_sub(cost.units);
        lane.in_batches = lane.in_batches.saturating_sub(cost.batch_units());
        if let Some(took) = took {
            lane.sample(cost.sample(took));
        }
        self.adjust(now);
    }

    fn adjust(&mut self, now: Duration) {
        let since = now.saturating_sub(self.adjusted);
        let samples = self.small.samples.len() + self.large.samples.len();
        let needed = if since >= WINDOW_MAX {
            1
        } else {
            SAMPLES_ENOUGH
        };
        if since < WINDOW || samples < needed {
            return;
        }
        self.adjusted = now;
        let (small, large) = (self.small.judge(), self.large.judge());
        match small {
            Some(Verdict::InTime) => self.small.grow_if_used(),
            // large values are the most likely cause
            Some(late) if self.large.can_shrink() => self.large.shrink(late),
            Some(late @ (Verdict::Late | Verdict::VeryLate)) if self.was_late => {
                self.small.shrink(late);
            }
            _ => {}
        }
        self.was_late = matches!(small, Some(Verdict::Late | Verdict::VeryLate));
        match large {
            Some(Verdict::InTime) if small.is_none_or(|s| s == Verdict::InTime) => {
                self.large.grow_if_used();
            }
            Some(Verdict::InTime) | None => {}
            Some(late) => self.large.shrink(late),
        }
        for lane in [&mut self.small, &mut self.large] {
            lane.peak = lane.in_use;
        }
    }

    /// Operations in flight and, for both lanes, the use and the limit.
    pub fn load(&self) -> Load {
        Load {
            requests: self.in_flight,
            small: (self.small.in_use, self.small.limit),
            large: (self.large.in_use, self.large.limit),
        }
    }

    fn lane(&self, lane: Lane) -> &ControllerState {
        match lane {
            Lane::Small => &self.small,
            Lane::Large => &self.large,
        }
    }

    fn lane_mut(&mut self, lane: Lane) -> &mut ControllerState {
        match lane {
            Lane::Small => &mut self.small,
            Lane::Large => &mut self.large,
        }
    }
}

/// A snapshot of the controller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub requests: usize,
    /// In use and limit, operations.
    pub small: (usize, usize),
    /// In use and limit, bytes.
    pub large: (usize, usize),
}

#[cfg(test)]
mod tests;
