//! Lists keys, and shows what each replica holds of one key.
//!
//! A listing asks all reachable replicas for their lowest keys and merges the answers, once each
//! partition has a read quorum. Where replicas disagree about a key, it is read with a quorum.
//! - A key written before the listing began is found; a key deleted before is not.
//! - Keys written or deleted during the listing may or may not appear. Pages are not one snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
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
    quorum::QuorumRequirement,
    topology::{Access, Topology},
    version::RecordVersion,
};
use tokio::time::{Instant, timeout_at};

use super::{Inner, ReplicationError, drive, gather::WithoutQuorum::AwaitAll, round::Round};
use crate::{reach, replica::KEYS_MAX};

/// Concurrent quorum reads of keys about which replicas disagree.
const CHECKS_AT_ONCE: usize = 8;
/// Rounds of one listing, each after a topology change or a page of deleted keys. After the last
/// one it returns what it has, with the start of the next page.
const PAGES_MAX: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// In byte order.
    pub keys: Vec<Key>,
    /// The start of the next page, if there may be one. A page can be short or empty without being
    /// the last: deleted keys are skipped.
    pub after: Option<String>,
}

/// The lowest keys of one node, and whether it may have more.
struct Page {
    keys: Vec<Key>,
    full: bool,
}

type Pages = BTreeMap<NodeId, Page>;

/// The complete part of the merged answers.
#[derive(Debug, PartialEq, Eq)]
struct Joined {
    /// In byte order; `true` when all replicas that answered have the key.
    keys: Vec<(Key, bool)>,
    /// More keys may follow.
    more: bool,
}

impl Inner {
    pub(super) async fn list(
        self: &Arc<Self>,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Listing, ReplicationError> {
        let limit = limit.clamp(1, KEYS_MAX);
        let deadline = Instant::now() + timeout;
        let mut after = after.map(str::to_owned);
        let (mut found, mut more, mut progress) = (Vec::new(), true, false);
        for _ in 0..PAGES_MAX {
            let topology = self.topology()?;
            let pages = self.pages(&topology, prefix, after.as_deref(), limit, deadline);
            let Some(pages) = pages.await? else {
                continue;
            };
            let joined = join(&pages, limit, |key, node| {
                let need = topology.requirement(topology.partition_of(key), Access::Read);
                need.replicas().contains(node)
            });
            progress = true;
            let Some((last, _)) = joined.keys.last() else {
                more = false;
                break;
            };
            (after, more) = (Some(last.as_str().to_owned()), joined.more);
            found.extend(self.checked(joined.keys, deadline).await?);
            if found.len() >= limit || !more {
                break;
            }
        }
        if !progress {
            return Err(ReplicationError::Deadline {
                needed: 1,
                answered: 0,
                missing: BTreeMap::new(),
                may_have_written: false,
            });
        }
        Ok(page(found, limit, after.filter(|_| more)))
    }

    /// Asks every reachable replica; fails unless each partition gets a read quorum. `None` if the topology has
    /// changed.
    async fn pages(
        &self,
        topology: &Topology,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Option<Pages>, ReplicationError> {
        let mut groups = Vec::new();
        let mut partitions: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for partition in 0..topology.partition_count() {
            let need = topology.requirement(partition, Access::Read);
            for id in need.replicas() {
                partitions.entry(id).or_default().push(partition);
            }
            groups.extend(need.groups);
        }
        let replicas: Vec<NodeId> = partitions.keys().cloned().collect();
        let reach = self.off(topology).into_iter().collect();
        let mut round = Round::open(QuorumRequirement { groups }, &replicas, &reach);
        require_quorums(topology, round.waiting(), round.missing())?;
        let request = |id: &NodeId| Request::ListKeys {
            partitions: partitions[id].clone(),
            prefix: prefix.to_owned(),
            after: after.map(str::to_owned),
            limit: limit as u32,
        };
        let page = |answer| expect_response!(answer, Response::Keys { keys } => Page { full: keys.len() >= limit, keys });
        let pages = self.gather(
            &mut round,
            AwaitAll,
            topology.epoch,
            deadline,
            request,
            page,
        );
        let Some(pages) = pages.await? else {
            return Ok(None);
        };
        require_quorums(topology, round.responders(), round.missing())?;
        Ok(Some(pages.into_iter().collect()))
    }

    /// Reads disputed keys with a quorum, which also repairs them, and drops the deleted ones.
    async fn checked(
        self: &Arc<Self>,
        keys: Vec<(Key, bool)>,
        deadline: Instant,
    ) -> Result<Vec<Key>, ReplicationError> {
        let checks = keys.into_iter().map(|(key, sure)| async move {
            if sure {
                return Ok(Some(key));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let read = drive::read(self.clone(), key.clone(), Consistency::Quorum, left);
            let outcome = read.await?;
            let present = outcome.record.winner().is_some_and(|s| s.value.is_some());
            Ok(present.then_some(key))
        });
        let kept: Vec<Result<Option<Key>, ReplicationError>> = stream::iter(checks)
            .buffered(CHECKS_AT_ONCE)
            .collect()
            .await;
        kept.into_iter().filter_map(Result::transpose).collect()
    }

    pub(super) async fn replicas(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> (PartitionId, Vec<ReplicaView>) {
        let Ok(topology) = self.topology() else {
            return (0, Vec::new());
        };
        let partition = topology.partition_of(key);
        let off = self.off(&topology);
        let deadline = Instant::now() + timeout;
        let views = topology.all_replicas(partition).into_iter().map(|id| {
            let off = off.get(&id).cloned();
            let request = Request::ReadVersion { key: key.clone() };
            let epoch = topology.epoch;
            async move {
                if let Some(why) = off {
                    return view(id, Err(why));
                }
                let ask = self
                    .ctx
                    .client
                    .ask(&id, Class::Data, epoch, request, deadline);
                let Ok(answer) = timeout_at(deadline, ask).await else {
                    return view(id, Err("no answer in time".to_owned()));
                };
                let version = expect_response!(answer, Response::Version { version } => version);
                view(id, version.map_err(String::from))
            }
        });
        let views = futures_util::future::join_all(views).await;
        (partition, views)
    }

    /// Unreachable ring members, with the reason.
    fn off(&self, topology: &Topology) -> BTreeMap<NodeId, String> {
        let ids: Vec<NodeId> = topology.members.iter().map(|m| m.id.clone()).collect();
        reach::unreachable(
            &self.ctx.client.network.members(),
            (self.ctx.me(), self.ctx.replica.lifecycle.get()),
            &ids,
            Timestamp::now(),
        )
    }
}

/// The first `limit` keys. `after` is where the search stopped, if more keys may follow.
fn page(mut keys: Vec<Key>, limit: usize, after: Option<String>) -> Listing {
    let cut = keys.len() > limit;
    keys.truncate(limit);
    let last = keys.last().map(|key| key.as_str().to_owned());
    let after = if cut { last } else { after };
    Listing { keys, after }
}

/// Whether `have` is a read quorum of every partition.
fn require_quorums(
    topology: &Topology,
    have: &[NodeId],
    missing: &BTreeMap<NodeId, String>,
) -> Result<(), ReplicationError> {
    for partition in 0..topology.partition_count() {
        let need = topology.requirement(partition, Access::Read);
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
fn join(pages: &Pages, limit: usize, is_replica: impl Fn(&Key, &NodeId) -> bool) -> Joined {
    let horizon = pages
        .values()
        .filter(|page| page.full)
        .filter_map(|page| page.keys.last())
        .min()
        .cloned();
    let mut holders: BTreeMap<&Key, BTreeSet<&NodeId>> = BTreeMap::new();
    for (node, page) in pages {
        for key in &page.keys {
            if horizon.as_ref().is_none_or(|h| key <= h) {
                holders.entry(key).or_default().insert(node);
            }
        }
    }
    let more = horizon.is_some() || holders.len() > limit;
    let keys = holders
        .into_iter()
        .take(limit)
        .map(|(key, have)| {
            let mut replicas = pages.keys().filter(|node| is_replica(key, node));
            (key.clone(), replicas.all(|node| have.contains(node)))
        })
        .collect();
    Joined { keys, more }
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
        present: version.is_some_and(|v| v.present),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(keys: &[&str], full: bool) -> Page {
        Page {
            keys: keys.iter().map(|k| Key::new(k).expect("valid")).collect(),
            full,
        }
    }

    fn joined(pages: &[(&str, Page)], limit: usize) -> (Vec<(String, bool)>, bool) {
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
        let joined = join(&pages, limit, |_, _| true);
        let keys = joined.keys.into_iter();
        (
            keys.map(|(k, sure)| (k.to_string(), sure)).collect(),
            joined.more,
        )
    }

    #[test]
    fn a_page_has_the_start_of_the_next_one() {
        let keys = |names: &[&str]| -> Vec<Key> {
            names.iter().map(|k| Key::new(k).expect("valid")).collect()
        };
        let next = |names: &[&str], after: Option<&str>| {
            let listing = super::page(keys(names), 2, after.map(str::to_owned));
            assert!(listing.keys.len() <= 2);
            listing.after
        };
        assert_eq!(next(&["a", "b"], None), None);
        assert_eq!(next(&["a"], Some("c")), Some("c".into()));
        assert_eq!(next(&[], Some("c")), Some("c".into()), "only deleted keys");
        assert_eq!(
            next(&["a", "b", "c"], Some("d")),
            Some("b".into()),
            "c is on the next page"
        );
        assert_eq!(next(&["a", "b", "c"], None), Some("b".into()));
    }

    #[test]
    fn pages_are_merged_as_far_as_they_are_complete() {
        let yes = |k: &str| (k.to_owned(), true);
        let no = |k: &str| (k.to_owned(), false);
        let same = [
            ("x", page(&["a", "b"], false)),
            ("y", page(&["a", "b"], false)),
        ];
        assert_eq!(joined(&same, 2), (vec![yes("a"), yes("b")], false));

        let differ = [("x", page(&["a", "c"], false)), ("y", page(&["a"], false))];
        assert_eq!(joined(&differ, 9), (vec![yes("a"), no("c")], false));

        // y stopped at b and may hold more keys after it
        let cut = [
            ("x", page(&["c", "d"], true)),
            ("y", page(&["a", "b"], true)),
        ];
        assert_eq!(joined(&cut, 2), (vec![no("a"), no("b")], true));

        let long = [("x", page(&["a", "b", "c"], false))];
        assert_eq!(joined(&long, 2), (vec![yes("a"), yes("b")], true));
    }
}
