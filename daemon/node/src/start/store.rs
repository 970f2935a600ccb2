//! Opens the store. A loss of its data is recorded in the identity file before the store is used.

use std::time::Duration;

use ringd_base::{failure::Failure, identity::ClusterMerge, plural::plural, time::unix_ms};
use ringd_replication::{
    clock::HybridClock, settings::RepairSettings, transfer::dropping::drop_old_copies,
};
use ringd_storage::{Store, StoreConfig};
use ringmaster_shared::{event::EventCode, key::PARTITION_COUNT_DEFAULT};

use crate::{
    SharedNode,
    config::cache_size,
    data_dir::{STORE_DIR, blocking, mark_data_lost, on_disk, set_store_aside},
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

/// A store whose disk was missing at an earlier start, while the node copied its data to another one.
async fn set_outdated_store_aside(node: &SharedNode) -> Result<(), Failure> {
    let found = Store::marked_id(&node.config.data_dir.join(STORE_DIR));
    if found.is_none()
        || node
            .identity
            .store_id()
            .is_none_or(|own| found == Some(own))
    {
        return Ok(());
    }
    let moved = set_store_aside(node).await?;
    let message = format!(
        "this store is older than the one that {} used last; set it aside in {}",
        node.facts.id,
        moved.display()
    );
    node.warn(EventCode::StorageRecovered, message);
    Ok(())
}

/// Opens the store, unless the previous generation or the check before a merge has done so.
pub(crate) async fn isolated_store(node: &SharedNode) -> Result<Store, Failure> {
    if let Stage::Isolated(store) = &*node.stage() {
        return Ok(store.clone());
    }
    let starting = "the store to open".to_owned();
    node.control
        .update(|facts| facts.waiting_for = Some(starting));
    let store = open_store(node).await?;
    node.enter(Stage::Isolated(store.clone()));
    Ok(store)
}

pub async fn open_store(node: &SharedNode) -> Result<Store, Failure> {
    set_outdated_store_aside(node).await?;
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
        trusts_last_entry: node.identity.keeps_last_entry(),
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
        mark_data_lost(node, "its stored data could not be used").await?;
    } else if report.empty && node.identity.had_store() {
        mark_data_lost(node, "its store was wiped").await?;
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
    // in this order, so that the next start after a crash still detects the loss
    let new = report.lost_data || report.empty;
    let opened = store.clone();
    on_disk(node, move |identity| {
        let id = identity.own_store(new)?;
        anyhow::Ok(opened.mark_in_use(&id)?)
    })
    .await?;
    Ok(store)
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
