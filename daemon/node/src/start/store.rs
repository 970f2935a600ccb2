//! Opens the store as its [`judge`] decides. A loss of its data is recorded in the identity file before the store is used.

use std::time::Duration;

use ringd_base::{failure::Failure, identity::ClusterMerge, list, plural::plural, time::unix_ms};
use ringd_replication::{
    clock::HybridClock,
    settings::RepairSettings,
    transfer::{dropping::drop_old_copies, loss},
};
use ringd_storage::{Contents, Store, StoreConfig};
use ringmaster_shared::{
    api::health::WaitingCause,
    event::EventCode,
    key::{Key, PARTITION_COUNT_DEFAULT},
};

use crate::{
    SharedNode,
    config::cache_size,
    data_dir::{STORE_DIR, blocking, dismiss_loss, mark_data_lost, on_disk, set_store_aside},
    lifecycle::judge::{Lack, Occasion, Outcome, Verdict, judge, outcome},
    stage::Stage,
};

/// Of the current ring or, during a merge, of the old cluster whose records are still stored.
fn partition_count(node: &SharedNode) -> u16 {
    if let Some(topology) = node.topology.current() {
        return topology.partition_count();
    }
    let adopting = node.identity.adopting();
    let route = adopting.as_ref().and_then(ClusterMerge::route);
    route.map_or(PARTITION_COUNT_DEFAULT, |r| r.partition_count)
}

/// After so long without writes, the store prepares for a quick start after a crash.
const STORE_QUIET: Duration = Duration::from_secs(10);

/// The status names so many keys of lost values. The log has all.
const NAMED_KEYS_MAX: usize = 10;
const REPAIR_POLL: Duration = Duration::from_millis(200);

/// Opens the store, unless the previous generation or the check before a merge has done so.
pub(crate) async fn isolated_store(node: &SharedNode) -> Result<Store, Failure> {
    if let Stage::Isolated(store) = &*node.stage() {
        return Ok(store.clone());
    }
    let starting = "the store to open".to_owned();
    node.control
        .update(|facts| facts.wait_for(WaitingCause::Other, starting));
    let store = open_store(node).await?;
    node.enter(Stage::Isolated(store.clone()));
    Ok(store)
}

pub async fn open_store(node: &SharedNode) -> Result<Store, Failure> {
    let dir = node.config.data_dir.join(STORE_DIR);
    let contents = blocking("examining the store", move || Contents::of(&dir)).await?;
    let contents = contents.map_err(|e| Failure::Failed(e.to_string()))?;
    let identity = node.identity.recorded();
    let verdict = judge(&identity, Some(&contents), &node.restarted.expected);
    let re_replicates =
        outcome(verdict, Occasion::Opening, identity.is_replicated) == Outcome::ReReplicate;
    // before the store opens, which overwrites the evidence
    match verdict {
        Verdict::Current | Verdict::Empty | Verdict::Damaged => {}
        _ if re_replicates => set_aside(node, verdict).await?,
        // the open table knows these exactly
        Verdict::Incomplete(Lack::LargeValues(_) | Lack::Files) => {}
        _ => record_loss(node, format!("its store {verdict}")).await?,
    }
    if let Some(id) = contents.id.clone().filter(|_| !re_replicates) {
        on_disk(&node.identity, move |identity| {
            identity.take_back_store(&id)
        })
        .await?;
    }
    let has_lost_end = verdict == Verdict::Incomplete(Lack::EndOfLog);
    let cache_bytes = node.config.storage.cache_bytes;
    let config = StoreConfig {
        dir: node.config.data_dir.join(STORE_DIR),
        partition_count: partition_count(node),
        segment_bytes: node.config.storage.segment_bytes,
        cache_bytes: cache_bytes.unwrap_or_else(cache_size::default_bytes),
        hint_bytes_max: node.config.storage.hint_bytes_max,
        reserve_bytes: node.config.storage.reserve_bytes,
        min_free_bytes: node.config.storage.min_free_bytes,
        quiet: STORE_QUIET,
        jobs: node.jobs.clone(),
        history: node.config.history.clone(),
        accepts_lost_end: has_lost_end && !re_replicates,
    };
    let opened = blocking("opening the store", move || Store::open(config)).await?;
    let (store, report) = opened.map_err(|e| Failure::Failed(e.to_string()))?;
    for aside in &report.set_aside {
        let message = format!("set aside unusable data: {aside}");
        node.warn(EventCode::StorageRecovered, message);
    }
    if report.replayed > 0 || report.torn_bytes > 0 {
        let message = format!(
            "replayed {} of the commit log, truncated {} of an incomplete one",
            plural(report.replayed, "record"),
            plural(report.torn_bytes, "byte")
        );
        node.info(EventCode::StorageRecovered, message);
    }
    attach(node, &store, HybridClock::default());
    if report.lost_data {
        mark_data_lost(
            &node.identity,
            &node.events,
            "its stored data could not be used",
        )
        .await?;
    } else if verdict == Verdict::Empty && identity.had_store {
        mark_data_lost(&node.identity, &node.events, "its store was wiped").await?;
    }
    if report.lost_data || report.empty {
        // the tombstone GC watermarks were lost as well, and delayed writes may arrive before the data
        // is back. Not earlier: a store with entries does not count as wiped
        let count = node.topology.current().map_or(0, |t| t.partition_count());
        let watermark = repair_settings(node).initial_gc_watermark(unix_ms());
        let watermarks = (0..count).map(|p| (p, watermark)).collect();
        let raised = store.raise_gc_watermarks(watermarks).await;
        raised.map_err(|e| Failure::Failed(e.to_string()))?;
    }
    if !node.identity.needs_refill() {
        // another release may have ended the recovery
        let opened = store.clone();
        drop(blocking("discarding a fallback", move || opened.discard_fallback()).await?);
    }
    // in this order, so that the next start after a crash still detects the loss
    let new = report.lost_data || report.empty;
    let opened = store.clone();
    on_disk(&node.identity, move |identity| {
        let id = identity.own_store(new)?;
        anyhow::Ok(opened.mark_in_use(&id)?)
    })
    .await?;
    if report.was_table_ahead && !has_lost_end {
        record_loss(
            node,
            format!("its store {}", Verdict::Incomplete(Lack::EndOfLog)),
        )
        .await?;
    }
    let missing = contents.closed.and_then(|closed| closed.missing_values);
    if missing != Some(0) {
        report_lost_values(node, &store, missing.is_some()).await?;
    }
    Ok(store)
}

async fn set_aside(node: &SharedNode, verdict: Verdict) -> Result<(), Failure> {
    let was_recovering = node.identity.needs_refill();
    mark_data_lost(
        &node.identity,
        &node.events,
        &format!("its store {verdict}"),
    )
    .await?;
    let moved = set_store_aside(&node.config.data_dir, verdict, was_recovering).await?;
    node.warn(
        EventCode::StorageRecovered,
        format!("set the store aside in {}", moved.display()),
    );
    Ok(())
}

/// For a store that is served.
async fn record_loss(node: &SharedNode, what: String) -> Result<(), Failure> {
    node.error(
        EventCode::StorageRecovered,
        loss::message(&node.facts.id, &what),
    );
    on_disk(&node.identity, move |identity| loss::record(identity, what)).await
}

/// After a crash, only the open table can tell which large values are missing.
async fn report_lost_values(
    node: &SharedNode,
    store: &Store,
    may_scan: bool,
) -> Result<(), Failure> {
    let searched = store.clone();
    // the store itself reports a table that it cannot read
    let find = move || searched.keys_of_lost_values(may_scan).unwrap_or_default();
    let keys = blocking("checking the large values", find).await?;
    if keys.is_empty() {
        return Ok(());
    }
    let names = keys.iter().map(|key| format!("{:?}", key.as_str()));
    for name in names.clone() {
        tracing::warn!("the file with the value of {name} is missing or incomplete");
    }
    let first = list::with_commas(names.take(NAMED_KEYS_MAX));
    let more = if keys.len() > NAMED_KEYS_MAX {
        ", and more in its log"
    } else {
        ""
    };
    let verdict = Verdict::Incomplete(Lack::LargeValues(keys.len()));
    let what = format!("its store {verdict} ({first}{more})");
    record_loss(node, what.clone()).await?;
    if outcome(
        verdict,
        Occasion::Opening,
        node.identity.recorded().is_replicated,
    ) == Outcome::ServeAndRepair
    {
        node.spawn_worker(
            "lost_values",
            repair(node.clone(), store.clone(), keys, what),
        );
    }
    Ok(())
}

/// Dismisses the loss of these values once the other replicas have supplied them.
async fn repair(node: SharedNode, store: Store, keys: Vec<Key>, what: String) {
    // a failed read starts the repair of its record
    let read = store.off_thread(move |store| {
        for key in &keys {
            drop(store.get(key));
        }
    });
    drop(read.await);
    while store.damaged() > 0 {
        tokio::time::sleep(REPAIR_POLL).await;
    }
    if node.identity.loss() == Some(what) && dismiss_loss(&node.identity).await.is_ok() {
        node.info(
            EventCode::StorageRecovered,
            "the store has all its large values again".to_owned(),
        );
    }
}

/// Has the node drop its old copy of a partition before it gains that again. `clock` dates the GC watermark.
pub fn attach(node: &SharedNode, store: &Store, clock: HybridClock) {
    node.topology
        .before_gaining(drop_old_copies(store.clone(), repair_settings(node), clock));
}

pub fn repair_settings(node: &SharedNode) -> RepairSettings {
    RepairSettings {
        tombstone_grace: node.config.storage.tombstone_grace,
        hint_max_age: node.config.storage.hint_max_age,
        ..RepairSettings::default()
    }
}
