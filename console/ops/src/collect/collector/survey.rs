//! Times a status request to every node, as the dashboard does. A whole view would take longer in a larger cluster.

use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use ringmaster_client::{Client, Error as ClientError, admin::Identity};
use ringmaster_shared::api::{
    health::{StatusResponse, UnreachedMember},
    ring::ClusterResponse,
};

use super::{Collector, Probes};
use crate::{
    cluster::{FailureCause, NodeReport, ROUND_INTERVAL_MS, Target, paths::add_failed_paths},
    collect::Snapshot,
};

/// For one node to answer. A slower node has a problem.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Answers that lie further apart are requested again, because the doctor compares their clocks and views.
const SPREAD_MAX: Duration = Duration::from_secs(1);

pub struct Survey {
    /// The views of the endpoints, and the addresses of the members.
    pub snapshot: Snapshot,
    /// The view of the node that knows most.
    pub newest: ClusterResponse,
    /// Of each member, and of each other endpoint that answers.
    pub reports: Vec<NodeReport>,
}

impl Survey {
    /// Where the node of `newest` has answered this console.
    pub(crate) fn viewer_address(&self) -> String {
        let (own, cluster) = (&self.newest.status.node, &self.snapshot.cluster_id);
        let viewer = Target::new(own.id.clone(), cluster, own.address.clone());
        let is_own = |report: &&NodeReport| report.result.as_ref().is_ok_and(|s| viewer.is(s));
        let own = self.reports.iter().filter(is_own);
        let addresses: Vec<String> = own.map(|report| report.address.clone()).collect();
        viewer.responding_at(&addresses).address
    }
}

impl Collector {
    /// An error only if no endpoint answers.
    pub async fn survey(&self, probes: Probes) -> Result<Survey, ClientError> {
        let (endpoints, began) = (self.client.endpoints(), Instant::now());
        let members = async {
            let mut snapshot = self.some_endpoint().await?;
            let ask = |member: Target| {
                let address = snapshot.spelling_of(&member.address).to_owned();
                async move {
                    if endpoints.contains(&address) {
                        return None;
                    }
                    Some(self.status_and_paths(&address, Some(&member), probes).await)
                }
            };
            let (targets, answers) = self.each_member(&snapshot, ask).await;
            snapshot.targets = targets;
            Ok::<_, ClientError>((snapshot, answers))
        };
        // Not after the views: the timeouts would add up, and a node that has just answered is not paused.
        let of_endpoints = join_all(
            endpoints
                .iter()
                .map(|at| self.status_and_paths(at, None, probes)),
        );
        let (mut answers, members) = join(of_endpoints, members).await;
        let (snapshot, of_members) = members?;
        let addresses = snapshot.addresses();
        answers.retain(|(report, _)| addresses.contains(&report.address));
        answers.extend(of_members.into_iter().flatten());
        let (reports, failed): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
        let knows_cut =
            |status: &StatusResponse| status.gossip.iter().any(|g| !g.unreached.is_empty());
        let has_cut = reports.iter().flat_map(|r| &r.result).any(knows_cut)
            || failed.iter().any(|paths| !paths.is_empty());
        let newest = snapshot.newest()?.clone();
        let mut survey = Survey {
            snapshot,
            newest,
            reports,
        };
        // probes change what the nodes report about a cut path
        if (has_cut && probes != Probes::None) || began.elapsed() > SPREAD_MAX {
            self.ask_again(&mut survey).await;
        }
        for (report, failed) in survey.reports.iter_mut().zip(failed) {
            if let Ok(status) = &mut report.result {
                add_failed_paths(status, &failed);
            }
        }
        Ok(survey)
    }

    /// Another node than `member` does not probe. An endpoint does, whichever node it is.
    async fn status_and_paths(
        &self,
        address: &str,
        member: Option<&Target>,
        probes: Probes,
    ) -> (NodeReport, Vec<UnreachedMember>) {
        let report = timed_status(&self.client, address).await;
        let failed = match &report.result {
            Ok(status) if member.is_none_or(|member| member.check(status).is_ok()) => {
                probes.run(self.client.node(address), status).await
            }
            _ => Vec::new(),
        };
        (report, failed)
    }

    /// Renews the view and the statuses of the nodes that have answered. They keep their response times.
    async fn ask_again(&self, survey: &mut Survey) {
        let (viewer, own) = (
            survey.viewer_address(),
            Identity::of_cluster(&survey.snapshot.cluster_id),
        );
        let view = self.client.node(&viewer).expecting(own).cluster();
        let answering = survey
            .reports
            .iter_mut()
            .filter(|report| report.result.is_ok());
        let statuses = join_all(answering.map(async |report| {
            let again = timed_status(&self.client, &report.address).await;
            (report.result, report.cause) = (again.result, again.cause);
        }));
        if let (Ok(view), _) = join(view, statuses).await {
            survey.newest = view;
        }
    }
}

/// The status of whichever node responds at `address`; [`crate::cluster::Cluster`] decides for which node it counts.
pub(crate) async fn timed_status(client: &Client, address: &str) -> NodeReport {
    let began = Instant::now();
    let result = client.node(address).status().await;
    NodeReport {
        address: address.to_owned(),
        cause: result.as_ref().err().map(FailureCause::of),
        result: result.map_err(|error| error.why().to_owned()),
        rtt_ms: began.elapsed().as_millis() as u64,
        interval_ms: ROUND_INTERVAL_MS,
    }
}
