//! Compares partitions with one peer, from the digest roots down to the records.
//!
//! Every request carries the epoch in which the comparison began, and every merge a timestamp
//! issued before its records were read. So a value read before its tombstone was collected cannot be merged
//! afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringd_base::jobs::Job;
use ringd_rpc::{
    UnexpectedResponse, expect_response,
    frames::{Request, Response},
};
use ringd_storage::{BRANCHES, StorageError, Store};
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::time::Instant;

use crate::{
    context::ReplicationContext,
    hints::split_into_messages,
    replica::fits_frame,
    replica_client::AskError,
    traffic::{Traffic, wire_bytes},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Total time spent on failing partitions before the rest is left to the next run.
const WASTED_MAX: Duration = Duration::from_secs(20);
/// Records per request.
const FETCH_KEYS: usize = 128;
/// Leaves per request for versions. Each request scans the partition's heads once on both sides.
const LEAVES_AT_ONCE: usize = 256;

/// What one comparison exchanged.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tally {
    /// Partitions in which records were exchanged.
    pub partitions: usize,
    pub pulled: usize,
    pub pushed: usize,
    pub traffic: Traffic,
}

pub(super) struct Comparison<'a> {
    ctx: &'a ReplicationContext,
    peer: &'a NodeId,
    epoch: Epoch,
    /// Renewed for each partition, so that GC watermarks do not overtake a long comparison.
    issued: Hlc,
    /// Partitions that the run compares with other peers afterwards, for its progress.
    pub later: usize,
    pub tally: Tally,
    /// A record that could not be read or stored on either side; the others are still exchanged.
    unreadable: Option<String>,
    /// Partitions without a difference, before or after the exchange.
    pub clean: BTreeSet<PartitionId>,
}

impl<'a> Comparison<'a> {
    pub fn new(ctx: &'a ReplicationContext, peer: &'a NodeId, epoch: Epoch) -> Self {
        Self {
            ctx,
            peer,
            epoch,
            issued: ctx.issued(),
            later: 0,
            tally: Tally::default(),
            unreadable: None,
            clean: BTreeSet::new(),
        }
    }

    /// Compares these partitions, in this order, and exchanges what differs.
    pub async fn run(&mut self, partitions: &[PartitionId]) -> Result<(), String> {
        let differing = self.roots(partitions).await?;
        let (mut failure, mut wasted) = (None, Duration::ZERO);
        for (done, partition) in differing.iter().enumerate() {
            let left = (differing.len() - done + self.later) as u64;
            let jobs = self.ctx.jobs();
            jobs.advance(Job::AntiEntropy, u64::from(done > 0), Some(left));
            let (pulled, pushed) = (self.tally.pulled, self.tally.pushed);
            let began = Instant::now();
            if let Err(why) = self.partition(*partition).await {
                // one failing partition must not block the others
                wasted += began.elapsed();
                failure = Some(why);
                if wasted > WASTED_MAX || !self.is_current() {
                    break;
                }
            }
            if (pulled, pushed) != (self.tally.pulled, self.tally.pushed) {
                self.tally.partitions += 1;
            }
        }
        if !differing.is_empty() {
            self.roots(&differing).await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Whether this node is still at the epoch of the comparison.
    fn is_current(&self) -> bool {
        let now = self.ctx.replica.topology.current();
        now.is_some_and(|topology| topology.epoch == self.epoch)
    }

    /// Returns the partitions whose roots differ and notes the others as clean.
    async fn roots(&mut self, partitions: &[PartitionId]) -> Result<Vec<PartitionId>, String> {
        let request = Request::DigestRoots {
            partitions: partitions.to_vec(),
        };
        let theirs = expect_response!(self.ask(request).await, Response::Roots { roots } => roots)?;
        let wanted = partitions.to_vec();
        let first = partitions.first().copied().unwrap_or_default();
        let ours: Vec<u64> = off_thread(self.ctx, first, move |store| {
            Ok(wanted.iter().map(|p| store.digest_root(*p)).collect())
        })
        .await?;
        let differing = different(&ours, &theirs);
        let compared = ours.len().min(theirs.len());
        let same = (0..compared).filter(|at| !differing.contains(at));
        self.clean.extend(same.map(|at| partitions[at]));
        Ok(differing.into_iter().map(|at| partitions[at]).collect())
    }

    async fn partition(&mut self, partition: PartitionId) -> Result<(), String> {
        (self.unreadable, self.issued) = (None, self.ctx.issued());
        let step = self.ctx.jobs().step(Job::AntiEntropy).await;
        let leaves = self.leaves(partition).await?;
        drop(step);
        for leaves in leaves.chunks(LEAVES_AT_ONCE) {
            let step = self.ctx.jobs().step(Job::AntiEntropy).await;
            let request = Request::LeavesVersions {
                partition,
                leaves: leaves.to_vec(),
            };
            let answer = self.ask(request).await;
            let theirs = expect_response!(answer, Response::Versions { versions } => versions)?;
            let wanted: BTreeSet<u16> = leaves.iter().copied().collect();
            let read = move |store: &Store| store.leaves_versions(partition, &wanted);
            let ours = off_thread(self.ctx, partition, read).await?;
            let plan = Exchange::of(&ours, theirs);
            drop(step);
            self.pull(&plan.pull).await?;
            self.push(partition, &plan).await?;
        }
        self.unreadable.take().map_or(Ok(()), Err)
    }

    /// The differing leaves of a partition.
    async fn leaves(&mut self, partition: PartitionId) -> Result<Vec<u16>, String> {
        let request = Request::DigestBranches { partition };
        let theirs =
            expect_response!(self.ask(request).await, Response::Leaves { leaves } => leaves)?;
        let store = &self.ctx.replica.store;
        let branches = different(&store.digest_branches(partition), &theirs);
        let branches: Vec<u16> = branches.into_iter().map(|b| b as u16).collect();
        if branches.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::DigestLeaves {
            partition,
            branches: branches.clone(),
        };
        let theirs =
            expect_response!(self.ask(request).await, Response::Leaves { leaves } => leaves)?;
        let mut leaves = Vec::new();
        for (branch, theirs) in branches.into_iter().zip(theirs.chunks(BRANCHES)) {
            let ours = store.digest_leaves(partition, branch);
            let first = branch * BRANCHES as u16;
            let differing = different(&ours, theirs).into_iter();
            leaves.extend(differing.map(|at| first + at as u16));
        }
        Ok(leaves)
    }

    async fn pull(&mut self, keys: &[Key]) -> Result<(), String> {
        for chunk in keys.chunks(FETCH_KEYS) {
            let mut rest = chunk;
            // a response ends when it is full: request the keys after its last one again
            while !rest.is_empty() {
                let _step = self.ctx.jobs().step(Job::AntiEntropy).await;
                let request = Request::FetchRecords {
                    keys: rest.to_vec(),
                };
                let answer = self.ask(request).await;
                let mut entries =
                    expect_response!(answer, Response::Records { entries } => entries)?;
                let Some((last, _)) = entries.last() else {
                    break;
                };
                let at = rest.iter().position(|key| key == last);
                rest = &rest[at.ok_or(UnexpectedResponse)? + 1..];
                entries
                    .retain(|(_, record)| !self.ctx.is_too_far_ahead(self.peer, record.max_hlc()));
                let store = &self.ctx.replica.store;
                let merged = store.merge_many_issued(entries, self.issued).await;
                match merged {
                    Ok(merged) => self.tally.pulled += merged.changed,
                    Err(error @ StorageError::Read { .. }) => {
                        self.unreadable = Some(error.to_string());
                    }
                    Err(error) => return Err(error.to_string()),
                }
            }
        }
        Ok(())
    }

    async fn push(&mut self, partition: PartitionId, plan: &Exchange) -> Result<(), String> {
        for chunk in plan.push.chunks(FETCH_KEYS) {
            let _step = self.ctx.jobs().step(Job::AntiEntropy).await;
            let wanted = chunk.to_vec();
            let (mut entries, unreadable) = off_thread(self.ctx, partition, move |store| {
                let mut entries: Vec<(Key, Record)> = Vec::new();
                let mut unreadable = None;
                for (key, there) in wanted {
                    match store.get(&key) {
                        Ok(Some(record)) if record.fingerprint() != there => {
                            entries.push((key, record));
                        }
                        Ok(_) => {}
                        Err(error @ StorageError::Read { .. }) => unreadable = Some(error),
                        Err(error) => return Err(error),
                    }
                }
                Ok((entries, unreadable))
            })
            .await?;
            if let Some(error) = unreadable {
                // lost bodies are repaired while running, other damage only at a restart
                if self.ctx.replica.store.damaged() > 0 {
                    self.ctx.report_damaged();
                } else {
                    self.ctx.report_unreadable(partition, &error);
                }
                self.unreadable = Some(error.to_string());
            }
            entries.retain(|(key, record)| {
                let fits = fits_frame(key, record);
                if !fits {
                    self.ctx.report_too_large(key, record);
                }
                fits
            });
            for part in split_into_messages(entries) {
                let request = Request::Merge {
                    entries: part,
                    issued: self.issued,
                };
                let answer = self.ask(request).await;
                match expect_response!(answer, Response::Merged { changed } => changed) {
                    Ok(changed) => self.tally.pushed += changed as usize,
                    // the number of merged records is unknown
                    Err(error) if error.is_storage_error() => self.unreadable = Some(error.why()),
                    Err(error) => return Err(error.why()),
                }
            }
        }
        Ok(())
    }

    async fn ask(&mut self, request: Request) -> Result<Response, AskError> {
        let (client, sent) = (&self.ctx.client, wire_bytes(&request));
        let asked = client.ask_for_repair(self.peer, self.epoch, request, CALL_TIMEOUT);
        let answer = asked.await;
        let received = answer.as_ref().map_or(0, wire_bytes);
        self.tally.traffic.add(sent, received);
        answer
    }
}

/// Those of these partitions, which this node does not hold, whose digest is the same on `target` and
/// on all other replicas.
pub(super) async fn equal_on_all_replicas(
    ctx: &ReplicationContext,
    topology: &Topology,
    target: &NodeId,
    partitions: &[PartitionId],
) -> Result<Vec<PartitionId>, String> {
    let mut same: BTreeSet<PartitionId> = partitions.iter().copied().collect();
    let mut others: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
    for partition in partitions {
        for id in topology.all_replicas(*partition) {
            if id != *target {
                others.entry(id).or_default().push(*partition);
            }
        }
    }
    let theirs = roots_of(ctx, topology.epoch, target, partitions.to_vec()).await?;
    let theirs: BTreeMap<PartitionId, u64> = partitions.iter().copied().zip(theirs).collect();
    for (other, partitions) in others {
        let roots = roots_of(ctx, topology.epoch, &other, partitions.clone()).await?;
        if roots.len() != partitions.len() {
            return Err(UnexpectedResponse.into());
        }
        for (partition, root) in partitions.iter().zip(roots) {
            if theirs.get(partition) != Some(&root) {
                same.remove(partition);
            }
        }
    }
    Ok(same.into_iter().collect())
}

async fn roots_of(
    ctx: &ReplicationContext,
    epoch: Epoch,
    node: &NodeId,
    partitions: Vec<PartitionId>,
) -> Result<Vec<u64>, AskError> {
    let request = Request::DigestRoots { partitions };
    let asked = ctx
        .client
        .ask_for_repair(node, epoch, request, CALL_TIMEOUT);
    expect_response!(asked.await, Response::Roots { roots } => roots)
}

/// Positions at which two digests differ, up to the length of the shorter one.
fn different(ours: &[u64], theirs: &[u64]) -> Vec<usize> {
    let pairs = ours.iter().zip(theirs).enumerate();
    pairs
        .filter(|(_, (a, b))| a != b)
        .map(|(at, _)| at)
        .collect()
}

/// The keys to exchange after comparing some leaves.
#[derive(Debug, Default, PartialEq, Eq)]
struct Exchange {
    /// Keys of the peer that are missing or different here.
    pull: Vec<Key>,
    /// Local keys that are missing or different at the peer, with the peer's fingerprint (0 if
    /// missing): after the pull the records may already be equal.
    push: Vec<(Key, u64)>,
}

impl Exchange {
    fn of(ours: &[(Key, u64)], theirs: Vec<(Key, u64)>) -> Self {
        let mine: BTreeMap<&Key, u64> = ours.iter().map(|(k, f)| (k, *f)).collect();
        let theirs: BTreeMap<Key, u64> = theirs.into_iter().collect();
        let mut exchange = Self::default();
        for (key, fingerprint) in &mine {
            let there = theirs.get(*key).copied().unwrap_or(0);
            if there != *fingerprint {
                exchange.push.push(((*key).clone(), there));
            }
        }
        for (key, fingerprint) in theirs {
            if mine.get(&key) != Some(&fingerprint) {
                exchange.pull.push(key);
            }
        }
        exchange
    }
}

async fn off_thread<T, F>(
    ctx: &ReplicationContext,
    partition: PartitionId,
    read: F,
) -> Result<T, String>
where
    T: Send + 'static,
    F: FnOnce(&Store) -> Result<T, StorageError> + Send + 'static,
{
    let store = ctx.replica.store.clone();
    let read = tokio::task::spawn_blocking(move || read(&store)).await;
    read.map_err(|error| error.to_string())?.map_err(|error| {
        ctx.report_unreadable(partition, &error);
        error.to_string()
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn versions(list: &[(u8, u64)]) -> Vec<(Key, u64)> {
        let mut map = BTreeMap::new();
        for (k, f) in list {
            map.insert(Key::new(&format!("k{k}")).expect("valid"), f + 1);
        }
        map.into_iter().collect()
    }

    proptest! {
        #[test]
        fn exactly_the_difference_is_exchanged(
            ours in prop::collection::vec((0_u8..12, 0_u64..3), 0..12),
            theirs in prop::collection::vec((0_u8..12, 0_u64..3), 0..12),
        ) {
            let (ours, theirs) = (versions(&ours), versions(&theirs));
            let plan = Exchange::of(&ours, theirs.clone());
            for entry in &ours {
                let pushed = plan.push.iter().any(|(k, _)| *k == entry.0);
                prop_assert_eq!(pushed, !theirs.contains(entry));
            }
            for entry in &theirs {
                prop_assert_eq!(plan.pull.contains(&entry.0), !ours.contains(entry));
            }
            let mirrored = Exchange::of(&theirs, ours);
            let pushed: Vec<&Key> = plan.push.iter().map(|(k, _)| k).collect();
            prop_assert_eq!(pushed, mirrored.pull.iter().collect::<Vec<_>>());
        }
    }
}
