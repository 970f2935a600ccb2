//! Decides how long a job pauses between its steps. Pure.
//!
//! - Without clients there is no pause. At [`FULL_LOAD`], all jobs together work for the share of the time.
//! - Jobs that work at the same time divide the share by their weights, so none starves.
//! - No pause is longer than [`PAUSE_MAX`], however long a step has waited for a dead node.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ringmaster_shared::api::background::SHARE_RANGE;
use tokio::time::Instant;

use super::Job;

/// Client requests in flight, on average, from which jobs get only their share. Below it, pauses shrink with the
/// square of the load: a few clients do not compete with a job.
const FULL_LOAD: f64 = 0.5;
/// Also keeps a paused replica within the timeouts of its callers.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A job that has rested may skip pauses of this length in all, so that little work is done at once.
const CREDIT: Duration = Duration::from_secs(2);
/// A job takes part in the share for so long after its last step.
const ACTIVE_FOR: Duration = Duration::from_secs(1);
/// The pauses of a job that can fall behind are halved each time its run has lasted so much longer.
const OVERDUE_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct Pacer {
    /// Percent.
    share: u8,
    accounts: BTreeMap<Job, Account>,
}

#[derive(Debug, Clone, Copy)]
struct Account {
    /// When the last step ended.
    worked_until: Instant,
    /// The pause that is due from then on, in seconds. Negative: credit.
    debt: f64,
}

impl Pacer {
    pub fn new(share: u8) -> Self {
        let mut pacer = Self {
            share,
            accounts: BTreeMap::new(),
        };
        pacer.set_share(share);
        pacer
    }

    pub fn share(&self) -> u8 {
        self.share
    }

    pub fn set_share(&mut self, share: u8) {
        self.share = share.clamp(*SHARE_RANGE.start(), *SHARE_RANGE.end());
    }

    /// The length of a pause as a multiple of the step before it, for a job that works alone.
    fn pause_factor(&self, load: f64) -> f64 {
        (100.0 / f64::from(self.share) - 1.0) * (load / FULL_LOAD).min(1.0).powi(2)
    }

    /// Whether pauses are long enough to matter.
    pub fn is_throttling(&self, load: f64) -> bool {
        self.pause_factor(load) >= 0.25
    }

    pub fn is_active(&self, job: Job, now: Instant) -> bool {
        let account = self.accounts.get(&job);
        account.is_some_and(|account| now < account.worked_until + ACTIVE_FOR)
    }

    pub fn pause(&self, job: Job, now: Instant) -> Duration {
        let Some(account) = self.accounts.get(&job) else {
            return Duration::ZERO;
        };
        let ready_at = account.worked_until + Duration::from_secs_f64(account.debt.max(0.0));
        ready_at.saturating_duration_since(now)
    }

    /// A step has ended. `run_age` is the time since the job's run began.
    pub fn worked(&mut self, job: Job, step: Range<Instant>, load: f64, run_age: Duration) {
        let (mut began, mut debt) = (step.start, -CREDIT.as_secs_f64());
        if let Some(account) = self.accounts.get(&job) {
            // steps that overlap count once
            began = began.max(account.worked_until);
            debt = debt.max(account.debt - (began - account.worked_until).as_secs_f64());
        }
        let is_sharing = |other: &&Job| **other == job || self.is_active(**other, step.end);
        let weights: u32 = Job::ALL.iter().filter(is_sharing).map(|j| j.weight()).sum();
        let mut factor = self.pause_factor(load) * f64::from(weights) / f64::from(job.weight());
        if job.can_fall_behind() {
            factor /= run_age.div_duration_f64(OVERDUE_AFTER).floor().exp2();
        }
        debt += step.end.saturating_duration_since(began).as_secs_f64() * factor;
        let account = Account {
            worked_until: step.end,
            debt: debt.min(PAUSE_MAX.as_secs_f64()),
        };
        self.accounts.insert(job, account);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(2);
    const SPAN: Duration = Duration::from_secs(200);

    /// The percentage of the time in which each job works, if all have endless work.
    fn shares(share: u8, load: f64, run_age: Duration, jobs: &[Job]) -> Vec<f64> {
        let (mut pacer, began) = (Pacer::new(share), Instant::now());
        let mut next = vec![(began, 0_u32); jobs.len()];
        loop {
            let first = (0..jobs.len()).min_by_key(|at| next[*at].0).expect("a job");
            let (start, steps) = next[first];
            if start >= began + SPAN {
                let percent =
                    |(_, steps): &(_, u32)| 100.0 * (STEP * *steps).div_duration_f64(SPAN);
                return next.iter().map(percent).collect();
            }
            let (job, end) = (jobs[first], start + STEP);
            pacer.worked(job, start..end, load, run_age);
            next[first] = (end + pacer.pause(job, end), steps + 1);
        }
    }

    fn alone(share: u8, load: f64, run_age: Duration, job: Job) -> f64 {
        shares(share, load, run_age, &[job])[0].round()
    }

    #[test]
    fn a_job_gets_all_the_time_without_clients_and_its_share_under_full_load() {
        let cases = [
            (10, 0.0, 100.0),
            (10, 0.02, 99.0),
            (10, 0.25, 31.0),
            (10, FULL_LOAD, 10.0),
            (10, 64.0, 10.0),
            (50, 64.0, 51.0),
            (100, 64.0, 100.0),
        ];
        for (share, load, expected) in cases {
            let found = alone(share, load, Duration::ZERO, Job::Transfer);
            assert!(
                (found - expected).abs() <= 1.0,
                "{share} at {load}: {found}"
            );
        }
    }

    #[test]
    fn all_jobs_divide_one_share_and_restoring_goes_first() {
        let all = shares(10, 1.0, Duration::ZERO, Job::ALL);
        assert!((10.0..12.0).contains(&all.iter().sum::<f64>()), "{all:?}");
        assert!(all.iter().all(|share| *share > 0.25), "{all:?}");
        let two = shares(10, 1.0, Duration::ZERO, &[Job::Transfer, Job::Backup]);
        assert!(two[0] > 6.0 * two[1], "{two:?}");
    }

    #[test]
    fn work_that_clients_keep_creating_catches_up() {
        let after = |periods, job| alone(10, 1.0, OVERDUE_AFTER * periods, job);
        assert!(after(1, Job::ExpirySweep) > 17.0 && after(12, Job::ExpirySweep) > 99.0);
        assert!(after(12, Job::Transfer) < 11.0);
    }

    #[test]
    fn little_work_needs_no_pause_and_a_timeout_causes_a_short_one() {
        let (mut pacer, began) = (Pacer::new(10), Instant::now());
        let end = began + Duration::from_millis(200);
        pacer.worked(Job::HintReplay, began..end, 1.0, Duration::ZERO);
        assert_eq!(pacer.pause(Job::HintReplay, end), Duration::ZERO);
        let late = end + Duration::from_secs(10);
        pacer.worked(Job::HintReplay, end..late, 1.0, Duration::ZERO);
        assert_eq!(pacer.pause(Job::HintReplay, late), PAUSE_MAX);
    }

    #[test]
    fn concurrent_steps_count_once() {
        let pause_after = |steps| {
            let (mut pacer, began) = (Pacer::new(10), Instant::now());
            let end = began + Duration::from_millis(250);
            for _ in 0..steps {
                pacer.worked(Job::Transfer, began..end, 1.0, Duration::ZERO);
            }
            pacer.pause(Job::Transfer, end).as_millis()
        };
        assert_eq!((pause_after(1), pause_after(4)), (250, 250));
    }
}
