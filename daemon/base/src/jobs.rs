//! The background work of a node: its tasks, their pace beside clients, and their progress.
//!
//! - A job works in small [steps](Jobs::step). Without clients, one step follows the other at once.
//! - While clients keep the node busy, all jobs together work for a fixed share of the time (`pacer`).
//! - A task that panics is reported as failed (`supervisor`).

mod client_load;
mod pacer;
mod progress;
mod supervisor;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringmaster_shared::api::background::{ANTI_ENTROPY, BackgroundStatus, JobState, JobStatus};
use tokio::time::{Instant, sleep};

pub use self::client_load::ClientLoad;
use self::{
    client_load::{InFlight, Meter},
    pacer::Pacer,
    progress::Progress,
    supervisor::Supervisor,
};

/// The default of `limits.background_share`.
pub const SHARE_DEFAULT: u8 = 10;
/// Bytes of records in one step on an idle node, and beside clients, whose requests may wait for a step.
const STEP_BYTES_IDLE: u32 = 1024 * 1024;
const STEP_BYTES_BUSY: u32 = 64 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Bootstrap and re-replication.
    Transfer,
    /// Reads the pages of transfers and backups for other nodes.
    Scans,
    HintReplay,
    AntiEntropy,
    ExpirySweep,
    TombstoneGc,
    Compaction,
    Backup,
    /// Finishes conditional writes that their coordinators left open.
    OpenProposals,
    PromiseRepair,
    /// Reads a sample of the keys, for the sizes of prefixes.
    Sampling,
    /// Serves the further pages of long listings, and full batches of deletes.
    Bulk,
}

impl Job {
    pub const ALL: &[Self] = &[
        Self::Transfer,
        Self::Scans,
        Self::HintReplay,
        Self::AntiEntropy,
        Self::ExpirySweep,
        Self::TombstoneGc,
        Self::Compaction,
        Self::Backup,
        Self::OpenProposals,
        Self::PromiseRepair,
        Self::Sampling,
        Self::Bulk,
    ];

    /// In the status and the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Transfer => "transfer",
            Self::Scans => "scans",
            Self::HintReplay => "hint_replay",
            Self::AntiEntropy => ANTI_ENTROPY,
            Self::ExpirySweep => "expiry",
            Self::TombstoneGc => "tombstone_gc",
            Self::Compaction => "compaction",
            Self::Backup => "backup",
            Self::OpenProposals => "open_proposals",
            Self::PromiseRepair => "promise_repair",
            Self::Sampling => "sampling",
            Self::Bulk => "bulk",
        }
    }

    /// What its progress counts.
    fn unit(self) -> &'static str {
        match self {
            Self::Transfer | Self::AntiEntropy | Self::TombstoneGc => "partitions",
            Self::HintReplay => "hints",
            Self::Compaction | Self::Scans | Self::Backup => "bytes",
            Self::ExpirySweep
            | Self::OpenProposals
            | Self::PromiseRepair
            | Self::Sampling
            | Self::Bulk => "keys",
        }
    }

    /// Jobs that work at the same time divide the share by these weights. Restoring a lost copy goes first.
    fn weight(self) -> u32 {
        match self {
            Self::Transfer | Self::Scans | Self::HintReplay | Self::Bulk => 8,
            Self::AntiEntropy | Self::ExpirySweep | Self::OpenProposals | Self::Sampling => 2,
            Self::TombstoneGc | Self::Compaction | Self::Backup | Self::PromiseRepair => 1,
        }
    }

    /// The load to which it gives way. Bulk requests would otherwise slow themselves down.
    fn load(self, in_flight: InFlight) -> f64 {
        match self {
            Self::Bulk => in_flight.single,
            _ => in_flight.all,
        }
    }

    /// Whether clients can create its work faster than its share lets it finish.
    fn can_fall_behind(self) -> bool {
        matches!(
            self,
            Self::ExpirySweep | Self::TombstoneGc | Self::Compaction
        )
    }
}

/// Clones share their state.
#[derive(Debug, Clone)]
pub struct Jobs(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clients: ClientLoad,
    supervisor: Supervisor,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    meter: Meter,
    pacer: Pacer,
    progress: BTreeMap<Job, Progress>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self::new(SHARE_DEFAULT)
    }
}

impl Jobs {
    /// `share` is in percent.
    pub fn new(share: u8) -> Self {
        Self(Arc::new(Shared {
            clients: ClientLoad::default(),
            supervisor: Supervisor::default(),
            state: Mutex::new(State {
                meter: Meter::new(Instant::now()),
                pacer: Pacer::new(share),
                progress: BTreeMap::new(),
            }),
        }))
    }

    /// Forgets the tasks, failures and progress of a generation whose store stays open.
    pub fn reset(&self, share: u8) {
        self.0.supervisor.clear();
        let mut state = self.0.state.lock();
        state.pacer = Pacer::new(share);
        state.progress.clear();
    }

    pub fn clients(&self) -> &ClientLoad {
        &self.0.clients
    }

    pub fn set_share(&self, share: u8) {
        self.0.state.lock().pacer.set_share(share);
    }

    /// Runs a task that lasts as long as the node. If it panics, the status has it as failed under this name.
    pub fn spawn_worker(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.0.supervisor.spawn(name, work);
    }

    /// Waits until it is the turn of this job. The step lasts until the result is dropped.
    pub async fn step(&self, job: Job) -> Step<'_> {
        let pause = self.pause(job);
        if !pause.is_zero() {
            sleep(pause).await;
        }
        self.begin_step(job)
    }

    /// How long the job has to wait before its next step. For a thread, which sleeps by itself.
    pub fn pause(&self, job: Job) -> Duration {
        self.0.state.lock().pacer.pause(job, Instant::now())
    }

    /// As [`Self::step`], but without waiting.
    pub fn begin_step(&self, job: Job) -> Step<'_> {
        Step {
            jobs: self,
            job,
            began: Instant::now(),
        }
    }

    /// Bytes of records that a step should handle at the moment.
    pub fn step_bytes(&self) -> u32 {
        let mut state = self.0.state.lock();
        let load = state.meter.read(&self.0.clients, Instant::now());
        if state.pacer.is_throttling(load.all) {
            STEP_BYTES_BUSY
        } else {
            STEP_BYTES_IDLE
        }
    }

    /// Adds `done` to the job's current run, and begins one if there is none.
    pub fn advance(&self, job: Job, done: u64, left: Option<u64>) {
        let mut state = self.0.state.lock();
        let progress = state.progress.entry(job).or_default();
        progress.advance(done, left, Instant::now());
    }

    /// Ends the job's current run, if there is one. `error` says why it was incomplete.
    pub fn finish(&self, job: Job, error: Option<String>) {
        let mut state = self.0.state.lock();
        state.progress.entry(job).or_default().finish(error);
    }

    /// Why the job's last run was incomplete.
    pub fn error(&self, job: Job) -> Option<String> {
        self.0.state.lock().progress.get(&job)?.error.clone()
    }

    /// The runs of this job that have ended.
    pub fn runs(&self, job: Job) -> u64 {
        let state = self.0.state.lock();
        state.progress.get(&job).map_or(0, |p| p.runs)
    }

    pub fn status(&self) -> BackgroundStatus {
        let failures = self.0.supervisor.failures();
        let (mut state, now) = (self.0.state.lock(), Instant::now());
        let load = state.meter.read(&self.0.clients, now);
        let of_job = |&job: &Job| {
            let progress = state.progress.get(&job);
            let mut status =
                progress.map_or_else(JobStatus::default, |p| p.status(job.unit(), now));
            let is_stepping = state.pacer.is_active(job, now);
            // a job that only serves requests has no runs
            let is_running = progress.map_or(is_stepping, |_| status.progress.is_some());
            status.state = match is_running {
                true if is_stepping && state.pacer.is_throttling(job.load(load)) => {
                    JobState::Throttled
                }
                true => JobState::Running,
                false => JobState::Idle,
            };
            (job.name().to_owned(), status)
        };
        let mut jobs: BTreeMap<_, _> = Job::ALL.iter().map(of_job).collect();
        for (name, why) in failures {
            let job = jobs.entry(name.to_owned()).or_default();
            (job.state, job.progress, job.error) = (JobState::Failed, None, Some(why));
        }
        BackgroundStatus {
            share: state.pacer.share(),
            jobs,
        }
    }
}

/// One step of a job. Its duration decides how long the job pauses before the next.
#[must_use = "the step ends when this is dropped"]
#[derive(Debug)]
pub struct Step<'a> {
    jobs: &'a Jobs,
    job: Job,
    began: Instant,
}

impl Step<'_> {
    /// The step has found little or nothing to do, so its time was spent waiting and causes no pause.
    pub fn was_trivial(self) {
        std::mem::forget(self);
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        let (shared, now) = (&self.jobs.0, Instant::now());
        let mut state = shared.state.lock();
        let load = self.job.load(state.meter.read(&shared.clients, now));
        let progress = state.progress.get(&self.job);
        let run_age = progress.map_or(Duration::ZERO, |p| p.run_age(now));
        state.pacer.worked(self.job, self.began..now, load, run_age);
    }
}

#[cfg(test)]
mod tests;
