//! Lists keys, and shows what each replica holds of one key.
//!
//! A listing asks a read quorum of each partition for its lowest keys (`pages`), and merges the answers (`join`).
//! Where replicas disagree about a key, or it may be due, it is read with a quorum.
//! - A key written before the listing began is found; a key deleted before is not.
//! - A due value is never listed. If full disks refuse its expiry, a renewal that is still open may bring it back.
//! - Keys written or deleted during the listing may or may not appear. Pages are not one snapshot.
//! - Each record that it returns is the result of a quorum read during the request (`values`).
//!
//! `walk` groups the keys into folders. Replicas know nothing of folders, so those of every release take part.

mod join;
mod pages;
mod values;
mod walk;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{TryFutureExt, future::try_join_all};
use jiff::Timestamp;
use ringd_base::time::timestamp_of_ms;
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    api::data::{Consistency, ReplicaView},
    id::{NodeId, PartitionId},
    key::Key,
    member::Lifecycle,
    quorum::QuorumRequirement,
    topology::{Access, Topology},
    version::{Record, RecordVersion},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Coordinator, Inner, ReplicationError,
    driver::{gather::Reader, reading, replica_selector::Quorums},
    interrupted,
    protocol::quorum::QuorumTracker,
};
use crate::reach;
pub use walk::{ListRequest, Listing, end_of_folder};
use {
    join::join,
    pages::{Listed, Query, Unreachable},
    values::Records,
    walk::{Step, Walk},
};

impl Coordinator {
    /// Lists keys and folders of all partitions in byte order; needs a read quorum of each partition.
    pub async fn list(
        &self,
        request: &ListRequest,
        timeout: Duration,
    ) -> Result<Listing, ReplicationError> {
        let (inner, _slot) = (&self.inner, self.inner.admit()?);
        let began = Instant::now();
        let deadline = began + timeout;
        let (mut walk, mut deadlines) = (Walk::new(request), BTreeMap::new());
        let (mut is_partial, mut unresponsive) = (false, Unreachable::new());
        let mut records = Records::default();
        // gossip may not know of a cut, so half of the time is left for the replicas that respond
        let mut may_lower = request.allows_stale || request.allows_partial;
        loop {
            match walk.step() {
                Step::Done => break,
                // a short page is better than a timeout
                _ if walk.has_advanced() && began.elapsed() > timeout / 2 => break,
                Step::List { .. } if walk.has_advanced() && records.fill_a_page() => break,
                Step::List { after, limit } => {
                    let quorums = inner.selector.quorums(inner.topology()?);
                    let (topology, needs) = (&quorums.topology, &quorums.needs);
                    let listed = inner.listed_partitions(&quorums, request, &unresponsive);
                    let is_stale = request.allows_stale
                        && (listed.iter()).any(|(p, need)| *need != needs[usize::from(*p)].read);
                    let first_deadline = if may_lower {
                        deadline.min(Instant::now() + timeout / 2)
                    } else {
                        deadline
                    };
                    let query = Query {
                        prefix: &request.prefix,
                        after: after.as_deref(),
                        limit,
                        values: request.values,
                    };
                    let pages =
                        inner.pages(&quorums, &listed, query, &mut unresponsive, first_deadline);
                    let pages = match pages.await {
                        Err(_) if std::mem::take(&mut may_lower) => {
                            // without them nothing could be listed, so they get the other half
                            if inner
                                .available_partitions(&quorums, request, &unresponsive)
                                .is_empty()
                            {
                                unresponsive.clear();
                            }
                            continue;
                        }
                        pages => pages?,
                    };
                    if let Some(pages) = pages {
                        is_partial |=
                            is_stale || listed.len() < usize::from(topology.partition_count());
                        let mut joined = join(&pages, |key| {
                            &needs[usize::from(topology.partition_of(key))]
                        });
                        if !is_stale && joined.keys.iter().any(|key| key.deadline.is_some()) {
                            joined.dispute_due(inner.estimate_time(deadline).await?);
                        }
                        let mut keys = Vec::with_capacity(joined.keys.len());
                        for listed in joined.keys {
                            deadlines.extend(listed.deadline.map(|at| (listed.key.clone(), at)));
                            if let Some(record) = listed.record {
                                records.add(&listed.key, record);
                            }
                            keys.push((listed.key, listed.is_agreed));
                        }
                        walk.listed(keys, joined.more);
                    }
                }
                Step::Check(keys) => {
                    let quorum_deadline = if unresponsive.is_empty() {
                        deadline
                    } else {
                        deadline.min(Instant::now() + timeout / 8)
                    };
                    let checks = keys.iter().map(|key| {
                        let deadlines = (quorum_deadline, deadline);
                        let read = inner.current(key.clone(), request.allows_stale, deadlines);
                        read.map_ok(|record| record.presence())
                    });
                    let found = try_join_all(checks).await?;
                    walk.checked(&found.iter().map(|p| p.has_value()).collect::<Vec<_>>());
                    for (key, presence) in keys.into_iter().zip(found) {
                        deadlines.remove(&key);
                        deadlines.extend(presence.deadline().map(|at| (key, at)));
                    }
                }
            }
        }
        if !walk.has_advanced() {
            return Err(ReplicationError::Deadline {
                needed: 1,
                answered: 0,
                missing: BTreeMap::new(),
                may_have_written: false,
            });
        }
        let mut listing = walk.finish();
        listing.is_partial = is_partial;
        for folder in &mut listing.folders {
            folder.at_least |= is_partial && request.counts;
        }
        if request.values {
            let limits = (began + timeout / 2, deadline);
            inner.add_records(&mut listing, records, limits).await?;
            let listed = listing.keys.iter().zip(&listing.records);
            let deadline = |(key, record): (&Key, &Arc<Record>)| {
                Some((record.presence().deadline()?, key.clone()))
            };
            deadlines = listed
                .filter_map(deadline)
                .map(|(at, key)| (key, at))
                .collect();
        }
        if listing.keys.iter().any(|key| deadlines.contains_key(key)) {
            listing.deadlines = listing
                .keys
                .iter()
                .map(|key| deadlines.remove(key))
                .collect();
        }
        if request.sizes {
            listing.sizes = inner.sizes(&listing.keys, deadline).await?;
        }
        Ok(listing)
    }

    /// The state of the key on each replica; during a ring change, on the old and the new ones.
    pub async fn replicas(&self, key: &Key, timeout: Duration) -> (PartitionId, Vec<ReplicaView>) {
        let inner = &self.inner;
        let Ok(topology) = inner.topology() else {
            return (0, Vec::new());
        };
        let partition = topology.partition_of(key);
        let off = inner.unreachable_members(&topology);
        let deadline = Instant::now() + timeout;
        let views = topology.all_replicas(partition).into_iter().map(|id| {
            let off = off.get(&id).cloned();
            let request = Request::ReadVersion { key: key.clone() };
            let epoch = topology.epoch;
            async move {
                if let Some(why) = off {
                    return view(id, Err(why));
                }
                let ask = inner
                    .ctx
                    .client
                    .ask(&id, Class::Data, epoch, request, deadline);
                let Ok(answer) = timeout_at(deadline, ask).await else {
                    return view(id, Err("no answer in time".to_owned()));
                };
                let version = expect_response!(answer.map(Response::bare), Response::Version { version } => version);
                view(id, version.map_err(String::from))
            }
        });
        let views = futures_util::future::join_all(views).await;
        (partition, views)
    }
}

impl Inner {
    /// If the request allows less than a quorum, those that are available; otherwise, or without any, all.
    fn listed_partitions(
        &self,
        quorums: &Quorums,
        request: &ListRequest,
        unresponsive: &Unreachable,
    ) -> Box<Listed> {
        let allows_less = request.allows_partial || request.allows_stale;
        let available =
            allows_less.then(|| self.available_partitions(quorums, request, unresponsive));
        let available = available.filter(|available| !available.is_empty());
        available.unwrap_or_else(|| requested_partitions(quorums, request).collect())
    }

    fn available_partitions(
        &self,
        quorums: &Quorums,
        request: &ListRequest,
        unresponsive: &Unreachable,
    ) -> Box<Listed> {
        let topology = &quorums.topology;
        let unreachable = self.unreachable_members(topology);
        let ids = topology.members.iter().map(|member| member.id.clone());
        let has_data = |id: &NodeId| {
            self.ctx
                .client
                .member(id)
                .is_none_or(|m| m.state.lifecycle != Lifecycle::Recovering)
        };
        let reachable: Vec<_> = ids
            .filter(|id| !unreachable.contains_key(id) && !unresponsive.contains_key(id))
            .filter(has_data)
            .collect();
        let lowered = requested_partitions(quorums, request).map(|(p, need)| {
            let is_lowered = request.allows_stale && !need.is_met_by(&reachable);
            (p, if is_lowered { need.one() } else { need })
        });
        lowered
            .filter(|(_, need)| need.is_met_by(&reachable))
            .collect()
    }

    /// Reads a disputed key with a quorum, which also repairs or expires it. A stale listing waits for that only until
    /// `quorum_deadline`.
    async fn current(
        self: &Arc<Self>,
        key: Key,
        allows_stale: bool,
        (quorum_deadline, deadline): (Instant, Instant),
    ) -> Result<Arc<Record>, ReplicationError> {
        let wait_until = if allows_stale {
            quorum_deadline
        } else {
            deadline
        };
        match self.read(&key, Consistency::Quorum, wait_until).await {
            Ok(outcome) => Ok(outcome.record),
            Err(ReplicationError::QuorumNotMet { .. } | ReplicationError::Deadline { .. })
                if allows_stale =>
            {
                let outcome = Box::pin(self.read(&key, Consistency::One, deadline)).await?;
                Ok(outcome.record)
            }
            Err(ReplicationError::ReadOnly { .. }) => {
                // rare, so boxed: its state would enlarge the future of every check
                Box::pin(self.current_without_expiry(key, deadline)).await
            }
            Err(error) => Err(error),
        }
    }

    /// For a key whose expiry full disks may have refused: a due value counts as absent.
    async fn current_without_expiry(
        self: &Arc<Self>,
        key: Key,
        deadline: Instant,
    ) -> Result<Arc<Record>, ReplicationError> {
        // first, so that the read finds every renewal that was acknowledged by this time
        let now = self.ask_time(deadline).await?.earlier;
        let mut results = reading::read(self, &[key], Consistency::Quorum, None, deadline).await?;
        let outcome = results.pop().flatten().ok_or_else(interrupted)??;
        Ok(outcome.record.expired(now).map_or(outcome.record, Arc::new))
    }

    /// The bytes of each key's winning value, in one query. A replica sends one page of records, so a size is unknown
    /// unless a read quorum has sent the key.
    async fn sizes(
        &self,
        keys: &[Key],
        deadline: Instant,
    ) -> Result<Vec<Option<u64>>, ReplicationError> {
        let topology = self.topology()?;
        let need = |key: &Key| topology.requirement(topology.partition_of(key), Access::Read);
        let mut groups = Vec::new();
        let mut wanted: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
        for key in keys {
            let need = need(key);
            for id in need.replicas() {
                wanted.entry(id).or_default().push(key.clone());
            }
            groups.extend_from_slice(&need.groups);
        }
        let replicas: Vec<NodeId> = wanted.keys().cloned().collect();
        let reach = self.unreachable_members(&topology).into_iter().collect();
        let mut responses =
            QuorumTracker::open(QuorumRequirement::from_iter(groups), &replicas, &reach);
        let request = |id: &NodeId| Request::FetchRecords {
            keys: wanted[id].clone(),
        };
        let records = |answer| expect_response!(answer, Response::Records { entries } => entries);
        let answers = self.gather(
            &mut responses,
            Reader::Listing,
            topology.epoch,
            deadline,
            request,
            records,
        );
        let mut merged: BTreeMap<Key, (Record, Vec<NodeId>)> = BTreeMap::new();
        for (id, entries) in answers.await?.unwrap_or_default() {
            for (key, record) in entries {
                let (newest, senders) = merged.entry(key).or_default();
                *newest = newest.merge(&record);
                senders.push(id.clone());
            }
        }
        let size = |key: &Key| {
            let (record, senders) = merged.get(key)?;
            let value = record.winner()?.value.as_ref()?;
            need(key).is_met_by(senders).then_some(value.len() as u64)
        };
        Ok(keys.iter().map(size).collect())
    }

    /// Unreachable ring members, with the reason.
    pub(super) fn unreachable_members(&self, topology: &Topology) -> BTreeMap<NodeId, String> {
        let ids: Vec<NodeId> = topology.members.iter().map(|m| m.id.clone()).collect();
        reach::unreachable(
            &self.ctx.client.network.members(),
            (self.ctx.me(), self.ctx.replica.lifecycle.get()),
            &ids,
            Timestamp::now(),
        )
    }
}

fn requested_partitions(
    quorums: &Quorums,
    request: &ListRequest,
) -> impl Iterator<Item = (PartitionId, QuorumRequirement)> {
    let is_wanted = |p: &_| {
        request
            .partitions
            .as_ref()
            .is_none_or(|range| range.contains(p))
    };
    let all = (0..quorums.topology.partition_count()).filter(is_wanted);
    all.map(|p| (p, quorums.needs[usize::from(p)].read.clone()))
}

fn view(node_id: NodeId, said: Result<Option<RecordVersion>, String>) -> ReplicaView {
    let (version, error) = match said {
        Ok(version) => (version, None),
        Err(why) => (None, Some(why)),
    };
    ReplicaView {
        node_id,
        error,
        fingerprint: version.as_ref().map(|v| format!("{:016x}", v.fingerprint)),
        written_at: version.as_ref().map(|v| timestamp_of_ms(v.hlc.unix_ms())),
        present: version.is_some_and(|v| v.presence.has_value()),
    }
}
