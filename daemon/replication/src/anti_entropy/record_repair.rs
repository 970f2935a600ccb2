//! Repairs damaged local records by fetching each from the other replicas.
//!
//! Comparisons would repair most of them, because a damaged record has another fingerprint. But moving
//! partitions are not compared, and there a damaged record blocks scans of its node, and so the ring
//! change.
//!
//! - Each run continues where the last one ended, so that unrecoverable records do not block others.
//!   While records are being repaired, the next run starts at once.
//! - No acknowledged write is dropped: the store replaces a damaged record only by an identical one, or
//!   by one that has seen all its versions. A record that no replica can restore stays damaged, fails
//!   its reads, and is reported.
//!
//! Damage is found by reads, not here.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::jobs::Job;
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
};
use ringd_storage::StorageError;
use ringmaster_shared::{id::NodeId, key::Key, topology::Topology, version::Record};

use crate::context::{ReplicationContext, UnrepairedRecords};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Records per run.
const KEYS_MAX: usize = 1000;

/// Progress across runs.
pub(super) struct RecordRepair {
    /// Records per run.
    limit: usize,
    /// The next run starts after this key; `None`: at the first.
    after: Option<Key>,
}

impl Default for RecordRepair {
    fn default() -> Self {
        Self::of(KEYS_MAX)
    }
}

/// Why no replica could restore a record.
struct NotRepaired {
    why: String,
    /// A replica that may have it did not respond.
    away: bool,
}

impl From<String> for NotRepaired {
    fn from(why: String) -> Self {
        Self { why, away: true }
    }
}

impl RecordRepair {
    pub fn of(limit: usize) -> Self {
        Self { limit, after: None }
    }

    /// Repairs damaged records of partitions that this node holds. Returns `true` if some were repaired
    /// and more remain.
    pub async fn run(&mut self, ctx: &ReplicationContext, topology: &Topology) -> bool {
        let store = &ctx.replica.store;
        let before = store.damaged();
        if before == 0 {
            return false;
        }
        // nodes that failed once are skipped for the rest of the run
        let mut failed = BTreeSet::new();
        let mut left: Option<UnrepairedRecords> = None;
        let mut repaired = 0_usize;
        for key in self.next(ctx, topology) {
            let _step = ctx.jobs().step(Job::AntiEntropy).await;
            match repair(ctx, topology, &key, &mut failed).await {
                Ok(()) => repaired += 1,
                Err(NotRepaired { why, away }) => {
                    let left = left.get_or_insert_with(|| UnrepairedRecords::new(key, why));
                    if away {
                        left.waiting += 1;
                    } else {
                        left.nowhere += 1;
                    }
                }
            }
        }
        if repaired > 0 {
            tracing::info!(
                records = repaired,
                "repaired damaged records from other replicas"
            );
        }
        if let Some(left) = left {
            ctx.report_unrepaired(&left);
        }
        // require progress: a noted record that does not exist any more would cause endless runs
        repaired > 0 && (1..before).contains(&store.damaged())
    }

    /// The next damaged keys, starting over after the last.
    fn next(&mut self, ctx: &ReplicationContext, topology: &Topology) -> Vec<Key> {
        let held = |key: &Key| topology.is_replica(topology.partition_of(key), ctx.me());
        let limit = self.limit;
        let read = |after| ctx.replica.store.damaged_keys(after, limit, held);
        let after = self.after.take();
        let mut keys = read(after.as_ref());
        if keys.is_empty() && after.is_some() {
            keys = read(None);
        }
        self.after = keys.last().filter(|_| keys.len() == limit).cloned();
        keys
    }
}

/// Tries the merge of all replicas' records first, which has seen the most, and then each by itself,
/// which may be identical to the damaged one.
async fn repair(
    ctx: &ReplicationContext,
    topology: &Topology,
    key: &Key,
    failed: &mut BTreeSet<NodeId>,
) -> Result<(), NotRepaired> {
    // must precede the first read (see `compare`)
    let issued = ctx.issued();
    let mut others = topology.all_replicas(topology.partition_of(key));
    others.retain(|id| id != ctx.me());
    if others.is_empty() {
        return Err(NotRepaired {
            why: "there is no other replica".to_owned(),
            away: false,
        });
    }
    let mut away = false;
    let mut found: Vec<Record> = Vec::new();
    let mut answers = Vec::new();
    for id in others {
        if failed.contains(&id) || !ctx.client.is_reachable(&id) {
            answers.push(format!("{id} is unreachable"));
            away = true;
            continue;
        }
        match fetch(ctx, topology, &id, key).await {
            Ok(Some(record)) => {
                answers.push(format!("{id} has only a part of it"));
                found.push(record);
            }
            Ok(None) => answers.push(format!("{id} returned no record")),
            Err(why) => {
                answers.push(format!("{id}: {why}"));
                failed.insert(id);
                away = true;
            }
        }
    }
    let all = found.iter().fold(Record::default(), |all, r| all.merge(r));
    for record in std::iter::once(all).chain(found) {
        let store = &ctx.replica.store;
        let merged = store.merge_issued(key.clone(), record, issued).await;
        match merged {
            Ok(_) => return Ok(()),
            Err(StorageError::Read { .. }) => {}
            Err(error) => return Err(error.to_string().into()),
        }
    }
    let why = answers.join(", ");
    Err(NotRepaired { why, away })
}

async fn fetch(
    ctx: &ReplicationContext,
    topology: &Topology,
    from: &NodeId,
    key: &Key,
) -> Result<Option<Record>, String> {
    let request = Request::FetchRecords {
        keys: vec![key.clone()],
    };
    let asked = ctx
        .client
        .ask_for_repair(from, topology.epoch, request, CALL_TIMEOUT);
    let entries = expect_response!(asked.await, Response::Records { entries } => entries)?;
    let mut records = entries.into_iter().filter(|(k, _)| k == key);
    let record = records.next().map(|(_, record)| record);
    Ok(record.filter(|r| !ctx.is_too_far_ahead(from, r.max_hlc())))
}
