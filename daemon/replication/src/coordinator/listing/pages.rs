//! One query of a listing: asks a read quorum of each partition for its lowest keys.
//!
//! For a listing with values, one replica of each partition sends the records, and the others only their fingerprints.

use std::{collections::BTreeMap, sync::Arc};

use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
};
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    quorum::QuorumRequirement,
    version::ListedKey,
};
use tokio::time::Instant;

use super::values::PAGE_BYTES;
use crate::{
    coordinator::{
        Inner, ReplicationError,
        driver::{gather::Reader, replica_selector::Quorums},
        protocol::quorum::QuorumTracker,
    },
    replica_client::AskError,
};

/// Partitions, each with the replicas that must answer for it.
pub(super) type Listed = [(PartitionId, QuorumRequirement)];
/// The members that a listing does not ask, each with the reason.
pub(super) type Unreachable = BTreeMap<NodeId, String>;

/// The lowest keys of one node, and whether it may have more.
pub(super) struct Page {
    pub keys: Vec<ListedKey>,
    pub full: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub prefix: &'a str,
    pub after: Option<&'a str>,
    pub limit: usize,
    pub values: bool,
}

/// What a replica of `own` of `all` partitions is asked for, so that the replicas together usually send `wanted`.
fn share(wanted: usize, own: usize, all: usize) -> usize {
    (wanted * own / all * 5 / 4 + 16).min(wanted)
}

impl Inner {
    /// Fails unless each of the `listed` partitions gets a read quorum. `None` if the topology has changed.
    /// It skips those in `unresponsive`; after a failure, it adds those that have not answered.
    pub(super) async fn pages(
        &self,
        quorums: &Quorums,
        listed: &Listed,
        query: Query<'_>,
        unresponsive: &mut Unreachable,
        deadline: Instant,
    ) -> Result<Option<Vec<(NodeId, Page)>>, ReplicationError> {
        let need = requirement_of(listed, quorums);
        let mut reach = self.reach_of(need.replicas());
        reach.unreachable.extend(unresponsive.clone());
        let mut responses = QuorumTracker::choose(need.clone(), &reach);
        if !need.is_met_by(responses.waiting()) {
            require_quorums(listed, responses.waiting(), responses.missing())?;
        }
        let chosen = responses.waiting().to_vec();
        let own = |id: &NodeId| -> Vec<_> {
            let own = listed.iter().filter(|(_, need)| includes(need, id));
            own.collect()
        };
        let request = |id: &NodeId| {
            let own = own(id);
            let partitions = own.iter().map(|(p, _)| *p).collect();
            let (prefix, after) = (query.prefix.to_owned(), query.after.map(str::to_owned));
            let limit = share(query.limit, own.len(), listed.len()) as u32;
            if !query.values {
                return Request::ListKeys {
                    partitions,
                    prefix,
                    after,
                    limit,
                };
            }
            // a replica that is asked later may replace the one that was to send the records
            let sends_records = |need: &QuorumRequirement| {
                let first = chosen.iter().find(|other| includes(need, other));
                first == Some(id) || !chosen.contains(id)
            };
            let whole = own.iter().filter(|(_, need)| sends_records(need));
            Request::ListRecords {
                partitions,
                whole: whole.map(|(p, _)| *p).collect(),
                prefix,
                after,
                limit,
                max_bytes: share(PAGE_BYTES, own.len(), listed.len()) as u32,
            }
        };
        let answers = self.gather(
            &mut responses,
            Reader::Listing,
            quorums.topology.epoch,
            deadline,
            request,
            keys_of,
        );
        let Some(answers) = answers.await? else {
            return Ok(None);
        };
        if !need.is_met_by(responses.responders()) {
            let silent = responses.waiting().iter();
            let silent = silent.map(|id| (id.clone(), "no answer in time".to_owned()));
            let others = responses.missing().clone().into_iter().chain(silent);
            unresponsive.extend(others.filter(|(id, _)| id != self.ctx.me()));
            require_quorums(listed, responses.responders(), responses.missing())?;
        }
        let page = |(id, (keys, more)): (NodeId, (Vec<ListedKey>, Option<bool>))| {
            let is_at_limit = || keys.len() >= share(query.limit, own(&id).len(), listed.len());
            let full = more.unwrap_or_else(is_at_limit);
            (id, Page { keys, full })
        };
        Ok(Some(answers.into_iter().map(page).collect()))
    }
}

fn requirement_of(listed: &Listed, quorums: &Quorums) -> QuorumRequirement {
    let is_usual = |(p, need): &(PartitionId, QuorumRequirement)| {
        Arc::ptr_eq(&need.groups, &quorums.needs[usize::from(*p)].read.groups)
    };
    if listed.len() == quorums.needs.len() && listed.iter().all(is_usual) {
        return quorums.read_of_all.clone();
    }
    let groups = listed.iter().flat_map(|(_, need)| need.groups.iter());
    groups.cloned().collect()
}

fn includes(need: &QuorumRequirement, id: &NodeId) -> bool {
    need.groups.iter().any(|group| group.members.contains(id))
}

/// With whether more follow, if the response says so.
fn keys_of(answer: Result<Response, AskError>) -> Result<(Vec<ListedKey>, Option<bool>), AskError> {
    let listed = |(key, deadline)| ListedKey {
        key,
        deadline,
        fingerprint: 0,
        record: None,
    };
    let keys = match answer {
        Ok(Response::Listed { keys, more }) => return Ok((keys, Some(more))),
        Ok(Response::KeysWithDeadlines { keys }) => keys.into_iter().map(listed).collect(),
        answer => {
            let keys = expect_response!(answer, Response::Keys { keys } => keys)?;
            keys.into_iter().map(|key| listed((key, None))).collect()
        }
    };
    Ok((keys, None))
}

/// Whether `have` is a read quorum of every `listed` partition.
fn require_quorums(
    listed: &Listed,
    have: &[NodeId],
    missing: &BTreeMap<NodeId, String>,
) -> Result<(), ReplicationError> {
    for &(partition, ref need) in listed {
        if need.is_met_by(have) {
            continue;
        }
        let replicas = need.replicas();
        let mut missing = missing.clone();
        missing.retain(|id, _| replicas.contains(id));
        for id in replicas.iter().filter(|id| !have.contains(*id)) {
            missing
                .entry(id.clone())
                .or_insert_with(|| "no answer in time".into());
        }
        return Err(ReplicationError::QuorumNotMet {
            partition,
            needed: need.groups.first().map_or(0, |g| g.need),
            available: replicas.len() - missing.len(),
            missing,
        });
    }
    Ok(())
}
