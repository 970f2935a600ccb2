//! Repair settings.

use std::time::Duration;

use ringd_base::jobs::Job;
use ringmaster_shared::clock::Hlc;

/// See the settings of the same names (`storage.tombstone_grace`, `storage.hint_max_age`).
#[derive(Debug, Clone, Copy)]
pub struct RepairSettings {
    /// Minimum age at which a tombstone may be removed.
    pub tombstone_grace: Duration,
    /// Older hints are dropped.
    pub hint_max_age: Duration,
    /// How long a starting node waits for other members to confirm or refute its clock. It is shorter than the
    /// default request timeout, so that the waiting write still succeeds. Only tests change it.
    pub clock_check_wait: Duration,
    /// The jobs that run. Only tests leave some out.
    pub jobs: &'static [Job],
}

impl Default for RepairSettings {
    fn default() -> Self {
        Self {
            tombstone_grace: Duration::from_secs(600),
            hint_max_age: Duration::from_secs(3 * 3600),
            clock_check_wait: Duration::from_secs(3),
            jobs: Job::ALL,
        }
    }
}

impl RepairSettings {
    pub fn grace_ms(&self) -> u64 {
        u64::try_from(self.tombstone_grace.as_millis()).unwrap_or(u64::MAX)
    }

    /// A GC watermark that is not below any in the cluster at wall time `now_ms`. A node that takes
    /// on a partition without knowing its watermark starts from this.
    ///
    /// A watermark takes effect half a grace period after its time, and clocks may differ by a
    /// quarter of one.
    pub fn initial_gc_watermark(&self, now_ms: u64) -> Hlc {
        Hlc::from_parts(now_ms.saturating_sub(self.grace_ms() / 4), 0)
    }
}
