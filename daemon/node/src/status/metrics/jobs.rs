//! The metrics of the background jobs.

use std::fmt;

use ringmaster_shared::api::background::{BackgroundStatus, JobState, JobStatus};

use super::rows::{
    Rows,
    Samples::{Counters, Gauges},
};

#[rustfmt::skip]
pub(super) fn encode(rows: &mut Rows, background: &BackgroundStatus) -> fmt::Result {
    // not `job`, which Prometheus uses for its targets
    let of = |value: fn(&JobStatus) -> Option<u64>| {
        let jobs = background.jobs.iter();
        jobs.filter_map(|(name, job)| Some(([("name", name.as_str())], value(job)?))).collect()
    };
    rows.gauges(&[("background_share_percent", "Share of the time for background jobs beside clients", background.share.into())])?;
    rows.metric("job_running", "1 while the job has work", None, &Gauges(of(|job| Some(matches!(job.state, JobState::Running | JobState::Throttled).into()))))?;
    rows.metric("job_throttled", "1 while the job pauses for clients", None, &Gauges(of(|job| Some((job.state == JobState::Throttled).into()))))?;
    rows.metric("job_failed", "1 if the job has panicked", None, &Gauges(of(|job| Some((job.state == JobState::Failed).into()))))?;
    rows.metric("job_runs", "Runs that have ended", None, &Counters(of(|job| Some(job.runs))))?;
    rows.metric("job_done", "Progress of the current run, in the job's unit", None, &Gauges(of(|job| Some(job.progress.as_ref()?.done))))?;
    rows.metric("job_left", "What the current run has left to do, in the job's unit", None, &Gauges(of(|job| job.progress.as_ref()?.left)))?;
    rows.metric("job_left_seconds", "Estimated time until the current run ends", None, &Gauges(of(|job| job.progress.as_ref()?.seconds_left)))
}
