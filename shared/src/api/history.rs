//! `GET /api/v1/history`: the load of a node in the last hour, for graphs.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    id::NodeId,
    load_history::{HintHistory, LoadDetails, LoadHistory, LoadSample, RecentLoad, STEP_S},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryResponse {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// Current time of the node, Unix seconds.
    pub timestamp: i64,
    /// Time of the first sample.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// Between two samples.
    pub step_seconds: u64,
    /// Oldest first; `null` where the process was paused or did not run.
    pub samples: Vec<Option<LoadSample>>,
    /// The last ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<Seconds>,
    /// By target: pairs of Unix seconds and the pending hints from then on. Absent without any.
    #[serde(default, skip_serializing_if = "HintHistory::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<Vec<u64>>>)]
    pub hints_by_target: HintHistory,
}

impl HistoryResponse {
    pub fn new(node_id: NodeId, now: Timestamp, hour: &LoadHistory, details: &LoadDetails) -> Self {
        Self {
            node_id,
            timestamp: now.as_second(),
            since: time_of(hour.since_s()),
            step_seconds: STEP_S,
            samples: hour.samples().collect(),
            seconds: Seconds::latest_of(&details.seconds, u64::MAX),
            hints_by_target: details.hints.clone(),
        }
    }

    /// Adds its samples to these, whose clock is `ahead_s` behind that of the node.
    pub fn fill(&self, hour: &mut LoadHistory, details: &mut LoadDetails, ahead_s: i64) {
        if let (Some(since_s), STEP_S) = (shifted(self.since, ahead_s), self.step_seconds) {
            hour.fill(&LoadHistory::new(since_s, self.samples.iter().copied()));
        }
        if let Some(seconds) = &self.seconds {
            seconds.fill(&mut details.seconds, ahead_s);
        }
        details.hints.fill(&self.hints_by_target, ahead_s);
    }
}

/// A sample for each second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Seconds {
    /// Time of the first sample.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// Oldest first; `null` where the process was paused or did not run.
    pub samples: Vec<Option<LoadSample>>,
}

impl Seconds {
    /// At most `count` of them; `None` without any.
    pub fn latest_of(recent: &RecentLoad, count: u64) -> Option<Self> {
        let latest = recent.latest()?;
        let first = (latest + 1).saturating_sub(count).max(recent.since_s());
        Some(Self {
            since: time_of(first),
            samples: (first..=latest).map(|at| recent.at(at)).collect(),
        })
    }

    /// Adds its samples to `recent`, whose clock is `ahead_s` behind that of the node.
    pub fn fill(&self, recent: &mut RecentLoad, ahead_s: i64) {
        if let Some(since_s) = shifted(self.since, ahead_s) {
            recent.fill(&RecentLoad::new(since_s, self.samples.iter().copied()));
        }
    }
}

fn time_of(unix_s: u64) -> Timestamp {
    let time = i64::try_from(unix_s).ok();
    time.and_then(|s| Timestamp::from_second(s).ok())
        .unwrap_or_default()
}

fn shifted(time: Timestamp, ahead_s: i64) -> Option<u64> {
    u64::try_from(time.as_second().checked_sub(ahead_s)?).ok()
}
