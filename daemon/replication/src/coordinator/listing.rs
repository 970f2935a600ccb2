//! Lists keys, and shows what each replica holds of one key.
//!
//! A listing asks all reachable replicas for their lowest keys and merges the answers, once each
//! partition has a read quorum. Where replicas disagree about a key, or it may be due, it is read with a quorum.
//! - A key written before the listing began is found; a key deleted before is not.
//! - A due value is never listed. If full disks refuse its expiry, a renewal that is still open may bring it back.
//! - Keys written or deleted during the listing may or may not appear. Pages are not one snapshot.
//!
//! `walk` groups the keys into folders. Replicas know nothing of folders, so those of every release take part.

mod walk;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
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
    version::{Presence, Record, RecordVersion},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Coordinator, Inner, ReplicationError,
    driver::{gather::WithoutQuorum::AwaitAll, reading},
    interrupted,
    protocol::quorum::QuorumTracker,
};
use crate::reach;
pub use walk::{ListRequest, Listing, end_of_folder};
use walk::{Step, Walk};

/// The lowest keys of one node, and whether it may have more.
struct Page {
    /// With the deadlines of their values.
    keys: Vec<(Key, Option<u64>)>,
    full: bool,
}

/// Partitions, each with the replicas that must answer for it.
type Listed = [(PartitionId, QuorumRequirement)];
/// The members that a listing does not ask, each with the reason.
type Unreachable = BTreeMap<NodeId, String>;
type Pages = BTreeMap<NodeId, Page>;

/// The complete part of the merged answers.
#[derive(Debug, PartialEq, Eq)]
struct Joined {
    /// In byte order; `true` when all replicas that answered have the key, with the same deadline.
    keys: Vec<(Key, bool)>,
    deadlines: BTreeMap<Key, u64>,
    /// More keys may follow.
    more: bool,
}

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
        // gossip may not know of a cut, so half of the time is left for the replicas that respond
        let mut may_lower = request.allows_stale || request.allows_partial;
        loop {
            match walk.step() {
                Step::Done => break,
                // a short page is better than a timeout
                _ if walk.has_advanced() && began.elapsed() > timeout / 2 => break,
                Step::List { after, limit } => {
                    let (topology, prefix) = (inner.topology()?, &request.prefix);
                    let listed = inner.listed_partitions(&topology, request, &unresponsive);
                    let is_stale = listed
                        .iter()
                        .any(|(p, need)| *need != topology.requirement(*p, Access::Read));
                    let first_deadline = if may_lower {
                        deadline.min(Instant::now() + timeout / 2)
                    } else {
                        deadline
                    };
                    let range = (prefix.as_str(), after.as_deref(), limit);
                    let pages =
                        inner.pages(&topology, &listed, range, &mut unresponsive, first_deadline);
                    let pages = match pages.await {
                        Err(_) if std::mem::take(&mut may_lower) => {
                            // without them nothing could be listed, so they get the other half
                            if inner
                                .available_partitions(&topology, request, &unresponsive)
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
                        let replicas: Vec<_> = (0..topology.partition_count())
                            .map(|p| topology.requirement(p, Access::Read).replicas())
                            .collect();
                        let mut joined = join(&pages, |key, node| {
                            replicas[usize::from(topology.partition_of(key))].contains(node)
                        });
                        if !joined.deadlines.is_empty() {
                            if !is_stale {
                                joined.dispute_due(inner.estimate_time(deadline).await?);
                            }
                            deadlines.append(&mut joined.deadlines);
                        }
                        walk.listed(joined.keys, joined.more);
                    }
                }
                Step::Check(keys) => {
                    let quorum_deadline = if unresponsive.is_empty() {
                        deadline
                    } else {
                        deadline.min(Instant::now() + timeout / 8)
                    };
                    let checks = keys.iter().map(|key| {
                        inner.presence(
                            key.clone(),
                            request.allows_stale,
                            (quorum_deadline, deadline),
                        )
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
        topology: &Topology,
        request: &ListRequest,
        unresponsive: &Unreachable,
    ) -> Box<Listed> {
        let allows_less = request.allows_partial || request.allows_stale;
        let available =
            allows_less.then(|| self.available_partitions(topology, request, unresponsive));
        let available = available.filter(|available| !available.is_empty());
        available.unwrap_or_else(|| requested_partitions(topology, request).collect())
    }

    fn available_partitions(
        &self,
        topology: &Topology,
        request: &ListRequest,
        unresponsive: &Unreachable,
    ) -> Box<Listed> {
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
        let lowered = requested_partitions(topology, request).map(|(p, need)| {
            let is_lowered = request.allows_stale && !need.is_met_by(&reachable);
            (p, if is_lowered { need.one() } else { need })
        });
        lowered
            .filter(|(_, need)| need.is_met_by(&reachable))
            .collect()
    }

    /// Asks every reachable replica; fails unless each of the `listed` partitions gets a read quorum. `None` if the
    /// topology has changed. It skips those in `unresponsive`; after a failure, it adds those that have not answered.
    async fn pages(
        &self,
        topology: &Topology,
        listed: &Listed,
        (prefix, after, limit): (&str, Option<&str>, usize),
        unresponsive: &mut Unreachable,
        deadline: Instant,
    ) -> Result<Option<Pages>, ReplicationError> {
        let mut groups = Vec::new();
        let mut partitions: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for &(partition, ref need) in listed {
            for id in need.replicas() {
                partitions.entry(id).or_default().push(partition);
            }
            groups.extend_from_slice(&need.groups);
        }
        let replicas: Vec<NodeId> = partitions.keys().cloned().collect();
        let reach = unresponsive
            .clone()
            .into_iter()
            .chain(self.unreachable_members(topology))
            .collect();
        let mut responses =
            QuorumTracker::open(QuorumRequirement::from_iter(groups), &replicas, &reach);
        require_quorums(listed, responses.waiting(), responses.missing())?;
        let request = |id: &NodeId| Request::ListKeys {
            partitions: partitions[id].clone(),
            prefix: prefix.to_owned(),
            after: after.map(str::to_owned),
            limit: limit as u32,
        };
        let page = |answer| {
            let keys = match answer {
                Ok(Response::KeysWithDeadlines { keys }) => keys,
                answer => {
                    expect_response!(answer, Response::Keys { keys } => keys.into_iter().map(|key| (key, None)).collect())?
                }
            };
            let full = keys.len() >= limit;
            Ok(Page { keys, full })
        };
        let pages = self.gather(
            &mut responses,
            AwaitAll,
            topology.epoch,
            deadline,
            request,
            page,
        );
        let Some(pages) = pages.await? else {
            return Ok(None);
        };
        require_quorums(listed, responses.responders(), responses.missing()).inspect_err(|_| {
            let others = replicas
                .iter()
                .filter(|id| !responses.responders().contains(id) && *id != self.ctx.me());
            let why = |id| {
                responses
                    .missing()
                    .get(id)
                    .map_or("no answer in time", String::as_str)
            };
            unresponsive.extend(others.map(|id| (id.clone(), why(id).to_owned())));
        })?;
        Ok(Some(pages.into_iter().collect()))
    }

    /// Reads a disputed key with a quorum, which also repairs or expires it. A stale listing waits for that only until
    /// `quorum_deadline`.
    async fn presence(
        self: &Arc<Self>,
        key: Key,
        allows_stale: bool,
        (quorum_deadline, deadline): (Instant, Instant),
    ) -> Result<Presence, ReplicationError> {
        let wait_until = if allows_stale {
            quorum_deadline
        } else {
            deadline
        };
        match self.read(&key, Consistency::Quorum, wait_until).await {
            Ok(outcome) => Ok(outcome.record.presence()),
            Err(ReplicationError::QuorumNotMet { .. } | ReplicationError::Deadline { .. })
                if allows_stale =>
            {
                let outcome = Box::pin(self.read(&key, Consistency::One, deadline)).await?;
                Ok(outcome.record.presence())
            }
            Err(ReplicationError::ReadOnly { .. }) => {
                // rare, so boxed: its state would enlarge the future of every check
                Box::pin(self.presence_without_expiry(key, deadline)).await
            }
            Err(error) => Err(error),
        }
    }

    /// For a key whose expiry full disks may have refused: a due value counts as absent.
    async fn presence_without_expiry(
        self: &Arc<Self>,
        key: Key,
        deadline: Instant,
    ) -> Result<Presence, ReplicationError> {
        // first, so that the read finds every renewal that was acknowledged by this time
        let now = self.ask_time(deadline).await?.earlier;
        let mut results = reading::read(self, &[key], Consistency::Quorum, None, deadline).await?;
        let outcome = results.pop().flatten().ok_or_else(interrupted)??;
        Ok(match outcome.record.presence() {
            Presence::Until(at) if at <= now => Presence::Absent,
            presence => presence,
        })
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
            AwaitAll,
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
    topology: &Topology,
    request: &ListRequest,
) -> impl Iterator<Item = (PartitionId, QuorumRequirement)> {
    let is_wanted = |p: &_| {
        request
            .partitions
            .as_ref()
            .is_none_or(|range| range.contains(p))
    };
    let all = (0..topology.partition_count()).filter(is_wanted);
    all.map(|p| (p, topology.requirement(p, Access::Read)))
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

/// Merges the pages up to the smallest last key of a full page: beyond it that node may hold keys
/// that it did not send.
fn join(pages: &Pages, is_replica: impl Fn(&Key, &NodeId) -> bool) -> Joined {
    let horizon = pages
        .values()
        .filter(|page| page.full)
        .filter_map(|page| page.keys.last())
        .map(|(key, _)| key)
        .min();
    let mut holders: BTreeMap<&Key, BTreeMap<&NodeId, Option<u64>>> = BTreeMap::new();
    for (node, page) in pages {
        for (key, deadline) in &page.keys {
            if horizon.is_none_or(|h| key <= h) {
                holders.entry(key).or_default().insert(node, *deadline);
            }
        }
    }
    let (mut keys, mut deadlines) = (Vec::with_capacity(holders.len()), BTreeMap::new());
    for (key, have) in holders {
        let deadline = have.values().copied().max().flatten();
        let mut replicas = pages.keys().filter(|node| is_replica(key, node));
        keys.push((
            key.clone(),
            replicas.all(|node| have.get(node) == Some(&deadline)),
        ));
        deadlines.extend(deadline.map(|at| (key.clone(), at)));
    }
    Joined {
        keys,
        deadlines,
        more: horizon.is_some(),
    }
}

impl Joined {
    fn dispute_due(&mut self, now: u64) {
        for (key, is_agreed) in &mut self.keys {
            *is_agreed &= self.deadlines.get(key).is_none_or(|at| *at > now);
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn page(keys: &[&str], full: bool) -> Page {
        Page {
            keys: keys
                .iter()
                .map(|k| (Key::new(k).expect("valid"), None))
                .collect(),
            full,
        }
    }

    fn joined(pages: &[(&str, Page)]) -> (Vec<(String, bool)>, bool) {
        let pages = pages
            .iter()
            .map(|(n, p)| {
                let page = Page {
                    keys: p.keys.clone(),
                    full: p.full,
                };
                (NodeId::new(n).expect("valid"), page)
            })
            .collect();
        let joined = join(&pages, |_, _| true);
        let keys = joined.keys.into_iter();
        (
            keys.map(|(k, sure)| (k.to_string(), sure)).collect(),
            joined.more,
        )
    }

    #[test]
    fn a_key_is_read_if_its_deadline_differs_or_may_have_passed() {
        let with = |deadlines: [Option<u64>; 4]| {
            let mut page = page(&["a", "b", "c", "d"], false);
            for (entry, deadline) in page.keys.iter_mut().zip(deadlines) {
                entry.1 = deadline;
            }
            page
        };
        let x = with([Some(9), Some(10), Some(20), None]);
        let y = with([Some(9), Some(10), Some(30), Some(20)]);
        let pages = [("x", x), ("y", y)].map(|(node, page)| (crate::testing::id(node), page));
        let mut joined = join(&pages.into(), |_, _| true);
        joined.dispute_due(9);
        let agreed: Vec<bool> = joined.keys.iter().map(|(_, agreed)| *agreed).collect();
        assert_eq!(agreed, [false, true, false, false]);
    }

    #[test]
    fn pages_are_merged_as_far_as_they_are_complete() {
        let yes = |k: &str| (k.to_owned(), true);
        let no = |k: &str| (k.to_owned(), false);
        let same = [
            ("x", page(&["a", "b"], false)),
            ("y", page(&["a", "b"], false)),
        ];
        assert_eq!(joined(&same), (vec![yes("a"), yes("b")], false));

        let differ = [("x", page(&["a", "c"], false)), ("y", page(&["a"], false))];
        assert_eq!(joined(&differ), (vec![yes("a"), no("c")], false));

        // y stopped at b and may hold more keys after it
        let cut = [
            ("x", page(&["c", "d"], true)),
            ("y", page(&["a", "b"], true)),
        ];
        assert_eq!(joined(&cut), (vec![no("a"), no("b")], true));
    }
}
