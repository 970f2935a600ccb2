//! Restart procedures: a plan that can be previewed, gates between the steps, and a runner.
//!
//! [`clean`] and [`rolling`] are pure: they make the plan from the nodes' answers, and evaluate the
//! gates. [`survey`] asks the nodes, [`runner`] gives the orders and waits, [`gate_timeout`] has the
//! timeouts. After a cancelled or failed procedure the nodes serve again by themselves, because their
//! standby expires.

pub mod clean;
mod findings;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;
pub mod gate_timeout;
pub mod lease;
pub mod rolling;
pub mod runner;
pub mod survey;
pub mod takeover;

use ringmaster_client::Client;
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        membership::MembersResponse,
        procedure::ProcedureStatus,
        ring::{ClusterResponse, RingResponse},
    },
    id::NodeId,
    member::Lifecycle,
};
use tokio::sync::{mpsc, watch};

use crate::{
    cluster::{Cluster, NodeRecord, restart::is_progressing},
    format,
    link::{EndpointView, same_address},
    progress::{Job, Preview, ProcedureKind, Progress, Target},
};
use runner::{Runner, RunnerChannels};
use survey::{NamedEndpoint, Survey, doing};

/// The state of a gate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gate {
    /// The procedure may continue; what was observed.
    Met(String),
    /// Not met; the reason.
    Waiting(String),
    /// Not met, but the node reports progress: it is stopping, starting or recovering.
    Working(String),
}

impl Gate {
    /// `id` has not reached the required state.
    fn not_yet(id: &NodeId, status: &StatusResponse) -> Self {
        Self::unmet(is_progressing(status), format!("{id} is {}", doing(status)))
    }

    fn unmet(at_work: bool, why: String) -> Self {
        if at_work {
            Self::Working(why)
        } else {
            Self::Waiting(why)
        }
    }

    /// Why it is not met.
    pub fn why(&self) -> Option<&str> {
        match self {
            Self::Met(_) => None,
            Self::Waiting(why) | Self::Working(why) => Some(why),
        }
    }
}

/// Why a member is not ready for a restart; `None` if it serves.
fn not_serving(id: &NodeId, status: &StatusResponse) -> Option<Gate> {
    if status.node.lifecycle == Lifecycle::Serving {
        return None;
    }
    let why = format!("{id} is not serving but {}", doing(status));
    Some(if is_progressing(status) {
        Gate::Working(why)
    } else {
        Gate::Waiting(format!("{why}; {}", remedy(status)))
    })
}

/// What to do about a node that does not serve.
fn remedy(status: &StatusResponse) -> &'static str {
    match status.node.lifecycle {
        Lifecycle::Draining if !is_progressing(status) => {
            "resume it (POST /api/v1/admin/resume) or restart it"
        }
        Lifecycle::Standby => "start it first (POST /api/v1/admin/start)",
        _ => "wait until it serves",
    }
}

/// Why no other procedure may begin.
fn occupied(running: &ProcedureStatus) -> Refusal {
    Refusal(format!(
        "a {} is under way. Wait until it is done, or take it over: `ringmaster restart --finish --yes` \
         continues it, `ringmaster restart --abort --yes` aborts it",
        running.sentence()
    ))
}

/// Why a procedure does not start, in a sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// What `job` would do, as far as the dashboard knows the cluster; it polls only the endpoints in
/// `asked`. The runner asks all members again before it acts.
pub fn preview(job: &Job, cluster: &Cluster, asked: &[EndpointView], now_ms: u64) -> Preview {
    let kind = job.kind();
    let blocked = |why: String| Preview {
        job: job.clone(),
        nodes: Vec::new(),
        steps: Vec::new(),
        effects: Vec::new(),
        blocked: vec![why],
    };
    if cluster.is_stale(now_ms) {
        return blocked("the known state of the cluster is too old to act on".to_owned());
    }
    let Some(survey) = known(cluster, now_ms) else {
        return blocked("the ring is not known yet".to_owned());
    };
    if let Some(why) = too_many(kind, &survey.targets, asked) {
        return blocked(why);
    }
    let plan = match kind {
        ProcedureKind::CleanRestart => {
            clean::plan(&survey, None).map(|p| (p.order.clone(), p.steps(), p.effects()))
        }
        ProcedureKind::RollingRestart => {
            let plan = rolling::plan(&survey, *job == Job::Upgrade);
            plan.map(|p| (p.order.clone(), p.steps(), rolling::Plan::effects()))
        }
    };
    match plan {
        Err(refusal) => blocked(refusal.0),
        Ok((order, steps, effects)) => Preview {
            job: job.clone(),
            nodes: order.into_iter().map(|t| t.id).collect(),
            steps,
            effects,
            blocked: Vec::new(),
        },
    }
}

/// Why the dashboard cannot decide, if so: it polls only a limited number of nodes.
fn too_many(kind: ProcedureKind, members: &[Target], asked: &[EndpointView]) -> Option<String> {
    let is_asked = |t: &Target| asked.iter().any(|e| same_address(&e.address, &t.address));
    let others = members.iter().filter(|t| !is_asked(t)).count();
    let through = asked.first().filter(|_| others > 0)?;
    let flag = match kind {
        ProcedureKind::CleanRestart => "--clean",
        ProcedureKind::RollingRestart => "--rolling",
    };
    Some(format!(
        "this dashboard does not poll {} of {}, so it cannot tell whether they may restart; in a shell, \
         `ringmaster restart {flag} -e {}` asks all of them",
        others,
        format::plural(members.len(), "member"),
        through.address
    ))
}

/// The dashboard's knowledge as a survey: each node's own status, with the members and the ring of the
/// node that delivers the feed.
fn known(cluster: &Cluster, now_ms: u64) -> Option<Survey> {
    let members: &MembersResponse = &cluster.members.as_ref()?.value;
    let ring: &RingResponse = &cluster.ring.as_ref()?.value;
    if ring.table.is_empty() {
        return None;
    }
    let mut targets: Vec<Target> = ring
        .nodes
        .iter()
        .map(|n| Target {
            id: n.id.clone(),
            address: members
                .cluster_members
                .get(&n.id)
                .map_or_else(|| n.address.clone(), |m| m.address.clone()),
        })
        .collect();
    targets.sort();
    let view = |node: Option<&NodeRecord>| {
        let node = node.ok_or("it was never asked")?;
        if let Some(error) = &node.error {
            return Err(error.message.clone());
        }
        let status = node.status.as_ref().ok_or("it has not answered yet")?;
        if status.is_stale(now_ms) {
            return Err("its last answer is too old".to_owned());
        }
        let status = status.value.clone();
        let mut members = members.clone();
        members
            .membership_digest
            .clone_from(&status.cluster.membership_digest);
        let mut ring = ring.clone();
        ring.epoch = status.cluster.ring_epoch;
        ring.digest.clone_from(&status.cluster.ring_digest);
        Ok(ClusterResponse {
            status,
            members,
            ring,
        })
    };
    let views = targets
        .iter()
        .map(|t| view(cluster.nodes.get(&t.id)))
        .collect();
    // includes endpoints of this console that are no members
    let fresh = cluster.nodes.values().filter(|n| n.error.is_none());
    let heard = fresh.filter_map(|n| {
        let status = n.status.as_ref().filter(|s| !s.is_stale(now_ms))?;
        Some(NamedEndpoint::of(&n.address, &status.value))
    });
    Some(Survey {
        heard: heard.collect(),
        failed: Vec::new(),
        targets,
        views,
    })
}

/// Runs a procedure. Sends `progress` after every change; the last one has an outcome. If `cancel`
/// becomes true, it stops at the next safe point.
pub async fn run(
    client: Client,
    job: Job,
    targets: Vec<Target>,
    progress: mpsc::Sender<Progress>,
    cancel: watch::Receiver<bool>,
) {
    let endpoints: Vec<String> = targets.into_iter().map(|t| t.address).collect();
    Runner::new(client, job, RunnerChannels { progress, cancel })
        .run(&endpoints)
        .await;
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::STOPPING_REASON;

    use super::*;
    use crate::{
        fixture::{self, id},
        procedure::fixture::status,
    };

    /// The screen refuses what the command line refuses.
    #[test]
    fn there_is_no_preview_if_the_endpoints_belong_to_two_clusters() {
        let scene = fixture::healthy();
        let two = fixture::changes::two_clusters();
        for kind in ProcedureKind::ALL {
            let fine = preview(
                &Job::Begin(kind),
                &scene.cluster,
                &scene.link.endpoints,
                scene.now_ms,
            );
            assert_eq!(fine.blocked, Vec::<String>::new(), "{kind:?}");
            let split = preview(
                &Job::Begin(kind),
                &two.cluster,
                &two.link.endpoints,
                two.now_ms,
            );
            let why = split.blocked.join("; ");
            assert!(why.contains("2 clusters"), "{kind:?}: {why}");
            assert!(why.contains("localhost:8089 (node-9)"), "{kind:?}: {why}");
            assert!(split.steps.is_empty());
        }
    }

    /// The dashboard polls only some nodes of a large cluster.
    #[test]
    fn nodes_that_are_not_polled_are_not_reported_as_silent() {
        let mut scene = fixture::healthy();
        scene
            .cluster
            .nodes
            .get_mut(&id("node-3"))
            .expect("a node")
            .status = None;
        let [why] = &preview_of(&scene).blocked[..] else {
            panic!("one reason");
        };
        assert!(why.contains("node-3 (it has not answered yet)"), "{why}");
        scene
            .link
            .endpoints
            .retain(|e| e.address != fixture::address(2));
        let [why] = &preview_of(&scene).blocked[..] else {
            panic!("one reason");
        };
        for part in [
            "does not poll 1 of 3 members",
            "ringmaster restart --clean -e localhost:8081",
        ] {
            assert!(why.contains(part), "no {part}: {why}");
        }
    }

    fn preview_of(scene: &fixture::Scene) -> Preview {
        let (cluster, asked) = (&scene.cluster, &scene.link.endpoints);
        let job = Job::Begin(ProcedureKind::CleanRestart);
        preview(&job, cluster, asked, scene.now_ms)
    }

    #[test]
    fn a_node_drained_by_an_operator_must_be_resumed() {
        let mut drained = status("a", Lifecycle::Draining, 5);
        drained.node.waiting_for = Some("drained by an operator (backup) until resumed".into());
        assert!(!is_progressing(&drained));
        assert!(remedy(&drained).contains("/api/v1/admin/resume"));
        let mut stops = drained.clone();
        stops.node.waiting_for = Some(format!("{STOPPING_REASON}, for a clean restart"));
        assert!(is_progressing(&stops));
        assert_eq!(remedy(&stops), "wait until it serves");
    }
}
