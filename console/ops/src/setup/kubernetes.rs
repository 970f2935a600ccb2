//! The job that Helm or `kubectl apply` starts beside a stateful set of nodes: it creates the secret, sets the size,
//! and replaces outdated pods.
//!
//! It repeats one [`Step`], chosen from what Kubernetes and the nodes report, so it can be killed and run again at any
//! moment. Pods are evicted, not deleted, so the disruption budget checks each stop a second time.

mod api;
pub mod secret;
mod step;
mod trust;

use std::ops::ControlFlow::{self, Break, Continue};
use std::{path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use ringmaster_client::Client;
use ringmaster_shared::{
    api::{
        health::{StatusResponse, WaitingCause},
        ring::Change,
    },
    id::NodeId,
};
use tokio::time::sleep;

use self::step::{Nodes, StatefulSet, Step};
pub use self::{api::Api, step::Wish};
use crate::{
    cluster::{release::Unsupported, target::set_and_ordinal},
    collect::{Collector, Probes, Snapshot, connect},
    operations::{
        change,
        wait::readiness::{Goal, readiness},
    },
};

/// The first three pods are the seeds.
pub const SIZE_MIN: u16 = 3;
const PORT: u16 = 8081;
const PAUSE: Duration = Duration::from_secs(1);

/// The stateful set, its services and its secret share one name.
#[derive(Debug, Clone)]
pub struct Names {
    pub set: String,
    pub namespace: String,
    pub cluster_domain: String,
}

impl Names {
    fn pod(&self, ordinal: u16) -> String {
        format!("{}-{ordinal}", self.set)
    }

    /// The domain of the pods.
    fn headless_service(&self) -> String {
        let Self { set, namespace, .. } = self;
        format!("{set}-nodes.{namespace}.svc.{}", self.cluster_domain)
    }
}

/// The last line of a job, or its refusal.
type End = Result<&'static str, Unsupported>;

pub struct Job<'a> {
    pub api: &'a Api,
    pub names: &'a Names,
    pub wish: Wish,
    pub secret: &'a str,
    /// Private and empty.
    pub dir: &'a Path,
}

impl Job<'_> {
    /// Returns when all pods are up to date and serve, or a later release takes over. Fails if the cluster is too old.
    /// `report` gets each step, and each new reason to wait.
    pub async fn run(&self, report: impl Fn(&str)) -> Result<(), Unsupported> {
        let mut last = String::new();
        loop {
            let line = match self.take_step().await {
                Ok(Continue(done)) => done,
                Ok(Break(result)) => return result.map(report),
                Err(why) => format!("waiting: {why:#}"),
            };
            if line != last {
                report(&line);
            }
            last = line;
            sleep(PAUSE).await;
        }
    }

    /// What it did, or why the job ends.
    async fn take_step(&self) -> anyhow::Result<ControlFlow<End, String>> {
        let Self { api, names, .. } = self;
        let set = api.stateful_set(&names.set).await?;
        let access = secret::save_access(api, self.secret, self.dir).await?;
        let address =
            |ordinal| format!("{}.{}:{PORT}", names.pod(ordinal), names.headless_service());
        let endpoints: Vec<_> = (0..set.replicas.max(SIZE_MIN)).map(address).collect();
        let client = connect::client(&endpoints, &access)?;
        let nodes = self.ask_nodes(&client, &set).await;
        // the nodes may have taken seconds to answer
        ensure!(
            api.stateful_set(&names.set).await? == set,
            "the pods are changing"
        );
        // an earlier chart has no name for the job, and grants no access to that secret
        if self.wish.job.is_some()
            && self.wish.job == set.job
            && nodes.as_ref().is_ok_and(|nodes| !nodes.members.is_empty())
        {
            secret::record_cluster(api, names).await?;
        }
        Ok(Continue(match step::next(&set, &nodes, &self.wish) {
            Step::Done => return Ok(Break(Ok("all pods are up to date, and all members serve"))),
            Step::Superseded => return Ok(Break(Ok("the job of a later release has taken over"))),
            Step::Refuse(why) => return Ok(Break(Err(why))),
            Step::Wait(why) => bail!(why),
            Step::Grow(replicas) => {
                api.scale(&names.set, replicas).await?;
                format!("scaled {} to {replicas} pods", names.set)
            }
            Step::Evict(pod) => {
                let evicting = api.evict(pod).await;
                evicting.with_context(|| format!("cannot evict {}", pod.name))?;
                format!("evicted {}, which was outdated", pod.name)
            }
            Step::Restart(pod) => {
                api.delete_pod(pod).await?;
                format!("deleted {}, which was outdated and did not serve", pod.name)
            }
            Step::Decommission(ordinal) => {
                decommission(&client, &names.pod(ordinal)).await?;

                format!("{} is handing over its data", names.pod(ordinal))
            }
            Step::ReleaseClaim(ordinal) => {
                api.delete_claim_of(&names.pod(ordinal)).await?;
                format!("{} has left the ring", names.pod(ordinal))
            }
            Step::Recreate(pod) => {
                api.delete_claim_of(&pod.name).await?;
                api.delete_pod(pod).await?;
                format!("{} had left the ring, and gets a new claim", pod.name)
            }
            Step::RemoveLast {
                ordinal,
                with_claim,
            } => {
                let pod = names.pod(ordinal);
                if with_claim {
                    api.delete_claim_of(&pod).await?;
                }
                api.scale(&names.set, ordinal).await?;
                format!("removed {pod}, which is not in the ring")
            }
        }))
    }

    async fn ask_nodes(&self, client: &Client, set: &StatefulSet) -> Result<Nodes, String> {
        let snapshot = Collector::new(client).snapshot(Probes::All).await;
        let snapshot = snapshot.map_err(|error| format!("no node answers: {error}"))?;
        let ordinal = |id: &NodeId| {
            set_and_ordinal(id.as_str()).and_then(|(set, n)| (set == self.names.set).then_some(n))
        };
        let those = |is_meant: fn(&StatusResponse) -> bool| {
            let statuses = snapshot.views().map(|(_, view)| &view.status);
            statuses
                .filter(|status| is_meant(status))
                .filter_map(|status| ordinal(&status.node.id))
                .collect()
        };
        let outdated = set.pods.iter().filter(|pod| pod.is_outdated);
        let mut views = snapshot.views();
        Ok(Nodes {
            members: snapshot
                .targets
                .iter()
                .filter_map(|m| ordinal(&m.id))
                .collect(),
            working: those(|status| !status.storage.read_only),
            left: those(|status| status.node.waiting_cause == Some(WaitingCause::Left)),
            is_changing: views.any(|(_, view)| view.ring.transition.is_some()),
            unsupported: snapshot.cluster().unsupported(),
            why_not_all: obstacle(&snapshot, Goal::AllMembers),
            why_not_without: outdated
                .filter_map(|pod| Some((pod.ordinal, obstacle_without(&snapshot, &pod.name)?)))
                .collect(),
        })
    }
}

fn obstacle(snapshot: &Snapshot, goal: Goal) -> Option<String> {
    let found = readiness(snapshot, goal);
    (!found.is_ready()).then(|| found.why())
}

fn obstacle_without(snapshot: &Snapshot, pod: &str) -> Option<String> {
    let mut others = snapshot.clone();
    others.answers.retain(|answer| {
        !answer
            .view
            .as_ref()
            .is_ok_and(|view| view.status.node.id.as_str() == pod)
    });
    others.targets.retain(|member| member.id.as_str() != pod);
    let why = obstacle(&others, Goal::Members(others.targets.len()))?;
    Some(obstacle(snapshot, Goal::AllMembers).unwrap_or(format!("without {pod}, {why}")))
}

async fn decommission(client: &Client, pod: &str) -> anyhow::Result<()> {
    let node = NodeId::new(pod)?;
    let (plan, planner) = change::plan(client, &Change::Leave { node }).await?;
    if !plan.obstacles.is_empty() {
        bail!("{pod} cannot leave: {}", plan.obstacles.join("; "));
    }
    change::apply(&planner, &plan.plan_id, false).await?;
    Ok(())
}
