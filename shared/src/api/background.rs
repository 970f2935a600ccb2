//! The background jobs of a node: `background` in `GET /api/v1/status`, and `POST /api/v1/admin/background`.

use std::{collections::BTreeMap, ops::RangeInclusive};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The values that a background share may have, in percent.
pub const SHARE_RANGE: RangeInclusive<u8> = 1..=100;
/// The job that `POST /api/v1/repair` starts.
pub const ANTI_ENTROPY: &str = "anti_entropy";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackgroundStatus {
    /// Percent of the time that all jobs together work while clients keep the node busy.
    pub share: u8,
    /// By name. Internal tasks are listed only if they have failed.
    pub jobs: BTreeMap<String, JobStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobStatus {
    pub state: JobState,
    /// Runs that have ended since the process started.
    pub runs: u64,
    /// Of the current run. Absent without one, and for a job that only serves requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<JobProgress>,
    /// Why the job has failed, or why its last run was incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    #[default]
    Idle,
    Running,
    /// It runs, and pauses between its steps for clients.
    Throttled,
    /// It has panicked, and does not run again until the node restarts.
    Failed,
    /// A state that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl JobState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Running => "running",
            Self::Throttled => "throttled",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobProgress {
    /// What `done` and `left` count, such as `partitions`.
    pub unit: String,
    pub done: u64,
    /// Absent if the job cannot tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<u64>,
    /// An estimate from the progress of the last seconds. Absent without `left`, or without progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
}

/// `POST /api/v1/admin/background`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackgroundOrder {
    /// Replaces `limits.background_share` until the process ends: 1 to 100.
    #[schema(minimum = 1, maximum = 100)]
    pub share: u8,
}
