//! The background jobs of all members, and their share. A member that fails does not keep the others from answering.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{
    api::background::{BackgroundStatus, JobProgress},
    id::NodeId,
};
use serde::Serialize;

use crate::{
    cluster::Target,
    collect::Collector,
    format::{age, bytes, count},
};

pub(crate) const NO_JOBS: &str = "the node reports no background jobs";

#[derive(Serialize)]
pub struct NodeJobs {
    pub node_id: NodeId,
    #[serde(flatten)]
    pub background: Option<BackgroundStatus>,
    /// Why `background` is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// With `share`, each member first gets that share.
pub async fn of_members(client: &Client, share: Option<u8>) -> Result<Vec<NodeJobs>, ClientError> {
    let jobs = async |target: Target| {
        let node = target.node(client);
        let answer = match share {
            Some(share) => node.set_background_share(share).await.map(Some),
            None => node.status().await.map(|status| status.background),
        };
        let answer = answer.map_err(|error| error.to_string());
        let answer = answer.and_then(|found| found.ok_or_else(|| NO_JOBS.to_owned()));
        NodeJobs {
            node_id: target.id,
            error: answer.as_ref().err().cloned(),
            background: answer.ok(),
        }
    };
    let targets = Collector::new(client).addresses().await?.targets;
    Ok(join_all(targets.into_iter().map(jobs)).await)
}

/// `120 of 256 partitions, about 40 s left`
pub fn describe(progress: &JobProgress) -> String {
    let is_bytes = progress.unit == "bytes";
    let number = if is_bytes { bytes } else { count };
    let total = progress
        .left
        .map(|left| number(progress.done.saturating_add(left)));
    let total = total.map(|total| format!(" of {total}"));
    let unit = (!is_bytes).then(|| format!(" {}", progress.unit));
    let left = progress.seconds_left.map(Duration::from_secs);
    let left = left.map(|left| format!(", about {} left", age(left)));
    let parts = [Some(number(progress.done)), total, unit, left];
    parts.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_only_what_the_job_knows() {
        let text = |unit: &str, left, seconds_left| {
            describe(&JobProgress {
                unit: unit.to_owned(),
                done: 120,
                left,
                seconds_left,
            })
        };
        assert_eq!(text("keys", None, None), "120 keys");
        assert_eq!(text("bytes", Some(136), None), "120 B of 256 B");
        let expected = "120 of 256 partitions, about 40 s left";
        assert_eq!(text("partitions", Some(136), Some(40)), expected);
    }
}
