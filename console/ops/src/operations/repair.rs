//! Starts anti-entropy on every member, and waits for its end. A member that fails does not keep the others from it.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::background::{ANTI_ENTROPY, JobProgress, JobState, JobStatus},
    id::{Generation, NodeId},
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::{cluster::Target, collect::Collector, operations::jobs::NO_JOBS};

const POLL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A node that does not answer for so long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub struct NodeResult {
    pub node_id: NodeId,
    endpoint: String,
    /// Whether a round started; false also if one was in progress.
    started: bool,
    /// Whether the node answered; after waiting, whether its round compared everything.
    pub ok: bool,
    pub message: String,
}

impl NodeResult {
    fn of(target: &Target, started: bool, result: anyhow::Result<String>) -> Self {
        Self {
            node_id: target.id.clone(),
            endpoint: target.address.clone(),
            started,
            ok: result.is_ok(),
            message: result.unwrap_or_else(|why| why.to_string()),
        }
    }
}

pub async fn start(client: &Client) -> Result<Vec<NodeResult>, ClientError> {
    let of_target = async |target: Target| match target.node(client).repair().await {
        Ok(answer) => NodeResult::of(&target, answer.started, Ok(answer.message)),
        Err(error) => NodeResult::of(&target, false, Err(error.into())),
    };
    let targets = Collector::new(client).addresses().await?.targets;
    Ok(join_all(targets.into_iter().map(of_target)).await)
}

/// Returns when each member has ended a round that began after this call. `report` is called every few seconds.
pub async fn complete(
    client: &Client,
    report: impl Fn(&NodeId, &JobProgress),
) -> Result<Vec<NodeResult>, ClientError> {
    let of_target = async |target: Target| {
        let mut round = Round {
            node: target.node(client),
            report: &|progress| report(&target.id, progress),
            generation: None,
            has_started: false,
        };
        let ended = round.complete().await;
        let message = ended.map(|()| "the repair round is complete".to_owned());
        NodeResult::of(&target, round.has_started, message)
    };
    let targets = Collector::new(client).addresses().await?.targets;
    Ok(join_all(targets.into_iter().map(of_target)).await)
}

/// The round of one node.
struct Round<'a> {
    node: Node<'a>,
    report: &'a dyn Fn(&JobProgress),
    /// Of the process that first answered. Another one counts its runs anew.
    generation: Option<Generation>,
    has_started: bool,
}

impl Round<'_> {
    async fn complete(&mut self) -> anyhow::Result<()> {
        let run = loop {
            // a round that is running may have passed a partition already
            self.wait_for(|job| job.state == JobState::Idle).await?;
            let answer = self.node.repair().await?;
            if let Some(run) = answer.run {
                break run;
            }
            sleep(POLL).await;
        };
        self.has_started = true;
        let job = self.wait_for(|job| job.runs >= run).await?;
        job.error.map_or(Ok(()), |why| {
            Err(anyhow!("the repair round is incomplete: {why}"))
        })
    }

    async fn wait_for(&mut self, is_met: impl Fn(&JobStatus) -> bool) -> anyhow::Result<JobStatus> {
        let (mut answered_at, mut reported_at) = (Instant::now(), Instant::now());
        loop {
            let status = match self.node.status().await {
                Ok(status) => status,
                Err(_) if self.generation.is_some() && answered_at.elapsed() < SILENCE_MAX => {
                    sleep(POLL).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            answered_at = Instant::now();
            if *self.generation.get_or_insert(status.node.generation) != status.node.generation {
                bail!("the node restarted during the repair");
            }
            let job = status
                .background
                .and_then(|mut all| all.jobs.remove(ANTI_ENTROPY));
            let job = job.context(NO_JOBS)?;
            if job.state == JobState::Failed {
                bail!("anti-entropy has panicked; restart the node");
            }
            if is_met(&job) {
                return Ok(job);
            }
            if let Some(progress) = &job.progress
                && reported_at.elapsed() >= PROGRESS_INTERVAL
            {
                reported_at = Instant::now();
                (self.report)(progress);
            }
            sleep(POLL).await;
        }
    }
}
