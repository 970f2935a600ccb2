//! Merges the clusters of a split brain before their clean restart. The runner holds no lease for that, because a lease forbids a merge.

use std::time::{Duration, Instant};

use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use super::{Runner, Stop};
use crate::{
    cluster::{change::transition, split::Sides},
    collect::{Collector, Probes},
    doctor::needs::{Need, OperationKind, Request, Unmet},
    format,
    operations::{
        merge::{
            self,
            order::{Failure, MergeOrder, Note},
            readiness,
        },
        procedure::{
            Gate, Refusal,
            clean::{self, merge_first::needs_all},
        },
        progress::{CleanOptions, WAIT_SECONDS},
    },
};

/// Asks all members of all clusters. A merge cannot be undone, so it is refused if the restart could not follow.
/// Also returns the address and status of each node.
pub async fn plan(
    client: &Client,
    sides: &Sides,
    waits: impl FnMut(&str),
) -> Result<(merge::Plan, Vec<(String, StatusResponse)>), Refusal> {
    let refusal = |error: ClientError| Refusal(error.to_string());
    let clients = client.clone().into();
    let survey = merge::survey_whole(&clients, sides)
        .await
        .map_err(refusal)?;
    let plan = merge::plan(&survey)?;
    let collector = Collector::new(&client.with_endpoints(&sides.into));
    let remaining = collector.snapshot(Probes::All).await.map_err(refusal)?;
    let mut missing = plan.left_out.clone();
    for (target, view) in remaining.members() {
        // a member that has lost its data directory may have founded one of the other clusters
        if view.is_err() && !plan.pending().any(|id| *id == target.id) {
            missing.push(target.id.to_string());
        }
    }
    if !missing.is_empty() {
        return Err(needs_all(&missing.join(", ")));
    }
    let mut cluster = remaining.cluster();
    collector.test_restarts(&mut cluster).await;
    let restart = Request::new(OperationKind::CleanRestart, cluster.ring_members().cloned());
    let stays = |unmet: &Unmet| {
        !unmet.is_passing && !matches!(unmet.need, Need::OneCluster | Need::Answers)
    };
    if let Some(unmet) = restart.unmet(&cluster).find(stays) {
        return Err(Refusal(unmet.refusal(&cluster)));
    }
    readiness::check(&clients, &sides.into, &survey, &plan, waits).await?;
    readiness::check_all_paths(&clients, &sides.into, &survey, &plan).await?;
    let kept = cluster
        .all_answers()
        .map(|(at, own)| (at.to_owned(), own.clone()));
    let losing = survey
        .losing
        .into_iter()
        .map(|node| (node.endpoint, node.status));
    Ok((plan, kept.chain(losing).collect()))
}

impl Runner {
    /// Returns what was merged, when the remaining cluster is ready for its restart.
    pub(super) async fn merge_first(&mut self, sides: &Sides) -> Result<String, Stop> {
        let (mut plan, all) = plan(&self.client, sides, |why| self.record.log(why)).await?;
        for (at, own) in &all {
            self.test_before_merge(at, own).await?;
        }
        let nodes: Vec<NodeId> = plan.pending().cloned().collect();
        self.record.lay_out(nodes.clone(), vec!["merge".to_owned()]);
        self.open(0).await?;
        self.client = self
            .client
            .with_endpoints(&[&sides.into[..], &sides.losing].concat());
        self.members.clear();
        let order = MergeOrder {
            into: sides.into.clone(),
            reason: None,
            timeout: Duration::from_secs(WAIT_SECONDS),
        };
        let note = |id: &NodeId, note| match note {
            Note::Begins(_) => {}
            Note::Answered(text) => self.record.log(&text),
            Note::Waits(why) => self.record.waits_for(format!("{id}: {why}")),
            Note::Merged(done) => self.record.log(&format!("{id} {done}")),
        };
        let began = Instant::now();
        let ended = tokio::select! {
            biased;
            ended = merge::run(&self.client, &order, &mut plan, note) => Some(ended),
            _ = self.cancel.wait_for(|cancelled| *cancelled) => None,
        };
        self.record.merge_took(nodes.clone(), began.elapsed());
        let Some(ended) = ended else {
            self.record
                .log("a node that has its order to merge continues; no node was restarted. Repeat the command: \
                 nodes that have not merged may lack a quorum");
            return Err(Stop::Cancelled);
        };
        ended.map_err(|(id, Failure(why, _))| {
            let left: Vec<&NodeId> = std::iter::once(&id).chain(plan.pending()).collect();
            Stop::Failed(format!(
                "the merge failed at {id}: {why}. Not merged: {}. When all nodes run with their data directories, \
                 repeat the clean restart",
                format::names(&left)
            ))
        })?;
        self.record.waits_for(merge::COUNTING.to_owned());
        let siblings = tokio::select! {
            count = (self.count_siblings)(&self.client) => count,
            _ = self.cancel.wait_for(|cancelled| *cancelled) => return Err(Stop::Cancelled),
        };
        self.snapshot_gate(&self.client.clone(), |snapshot| {
            let cluster = snapshot.cluster();
            match clean::plan(&cluster, &CleanOptions::default(), None) {
                Ok(_) => Gate::Met(String::new()),
                Err(Refusal(why)) => Gate::unmet(transition(&cluster).is_some(), why),
            }
        })
        .await?;
        Ok(format!(
            "merged {}; {}",
            format::names(&nodes),
            siblings.sentence(&[])
        ))
    }
}
