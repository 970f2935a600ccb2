//! The job that Helm or `kubectl apply` starts beside a stateful set of nodes: it creates the secret, sets the size,
//! and replaces outdated pods.
//!
//! It repeats one [`Step`], chosen from what Kubernetes and the nodes report, so it can be killed and run again at any
//! moment. Pods are evicted, not deleted, so the disruption budget checks each stop a second time.

mod api;
pub mod secret;
mod step;
mod trust;

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context, bail};
use ringmaster_client::Client;
use ringmaster_shared::{api::ring::Change, id::NodeId};
use tokio::time::sleep;

pub use self::api::Api;
use self::step::{Nodes, Step};
use crate::{
    cluster::target::set_and_ordinal,
    collect::{Collector, Probes, connect},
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

pub struct Job<'a> {
    pub api: &'a Api,
    pub names: &'a Names,
    /// Without it, the cluster never shrinks.
    pub size: Option<u16>,
    pub secret: &'a str,
    /// Private and empty.
    pub dir: &'a Path,
}

impl Job<'_> {
    /// Returns when all pods are up to date and serve. `report` gets each step, and each new reason to wait.
    pub async fn run(&self, report: impl Fn(&str)) {
        let (mut decommissioned, mut last) = (BTreeSet::new(), String::new());
        loop {
            let line = match self.take_step(&mut decommissioned).await {
                Ok(Some(done)) => done,
                Ok(None) => return report("all pods are up to date, and all members serve"),
                Err(why) => format!("waiting: {why:#}"),
            };
            if line != last {
                report(&line);
            }
            last = line;
            sleep(PAUSE).await;
        }
    }

    /// What it did; `None` if nothing is left to do.
    async fn take_step(
        &self,
        decommissioned: &mut BTreeSet<u16>,
    ) -> anyhow::Result<Option<String>> {
        let Self { api, names, .. } = self;
        let set = api.stateful_set(&names.set).await?;
        let access = secret::save_access(api, self.secret, self.dir).await?;
        let address =
            |ordinal| format!("{}.{}:{PORT}", names.pod(ordinal), names.headless_service());
        let endpoints: Vec<_> = (0..set.replicas.max(SIZE_MIN)).map(address).collect();
        let client = connect::client(&endpoints, &access)?;
        let nodes = self.ask_nodes(&client).await;
        Ok(Some(match step::next(&set, &nodes, self.size) {
            Step::Done => return Ok(None),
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
                format!("deleted {}, which was outdated and did not run", pod.name)
            }
            Step::Decommission(ordinal) => {
                decommission(&client, &names.pod(ordinal)).await?;
                decommissioned.insert(ordinal);
                format!("{} is handing over its data", names.pod(ordinal))
            }
            Step::RemoveLast(ordinal) => {
                let pod = names.pod(ordinal);
                // A later pod could not join with this volume. That of a removed node may hold the only copy of writes.
                if decommissioned.contains(&ordinal) {
                    api.delete_claim(&format!("data-{pod}")).await?;
                }
                api.scale(&names.set, ordinal).await?;
                format!("removed {pod}, which is not in the ring")
            }
        }))
    }

    async fn ask_nodes(&self, client: &Client) -> Result<Nodes, String> {
        let snapshot = Collector::new(client).snapshot(Probes::All).await;
        let snapshot = snapshot.map_err(|error| format!("no node answers: {error}"))?;
        let ordinal = |id: &NodeId| {
            set_and_ordinal(id.as_str()).and_then(|(set, n)| (set == self.names.set).then_some(n))
        };
        let obstacle = |goal| {
            let found = readiness(&snapshot, goal);
            (!found.is_ready()).then(|| found.why())
        };
        let members = &snapshot.targets;
        let silent = snapshot.members().filter(|(_, view)| view.is_err());
        let mut views = snapshot.views();
        Ok(Nodes {
            members: members.iter().filter_map(|m| ordinal(&m.id)).collect(),
            silent: silent.filter_map(|(m, _)| ordinal(&m.id)).collect(),
            is_changing: views.any(|(_, view)| view.ring.transition.is_some()),
            why_not_all: obstacle(Goal::AllMembers),
            why_not_all_but_one: obstacle(Goal::Members(members.len().saturating_sub(1))),
        })
    }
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
