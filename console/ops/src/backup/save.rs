//! Creates, prunes and verifies backups, and exports keys. A backup has the keys of one cluster only.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use ringmaster_client::Client;
use tokio::{
    sync::mpsc,
    task::{block_in_place, spawn_blocking},
};

use super::observer::Observer;
use crate::{
    archive::{self, Backup, Catalog, Entry, Origin},
    bulk::{Cluster, Extent, Page},
};

/// Reasons for missing keys that the manifest lists.
const MISSING_MAX: usize = 1000;

/// Reads at most `rate` bytes each second. With `incomplete`, the manifest lists what cannot be read.
pub async fn create(
    client: &Client,
    catalog: &Catalog,
    rate: Option<u64>,
    incomplete: bool,
    observer: Observer,
) -> anyhow::Result<Backup> {
    let cluster = Cluster::new(client, observer.notice);
    loop {
        let origin = Origin {
            cluster_id: cluster.id().await?,
            started: Timestamp::now(),
        };
        let mut writer = catalog.create()?;
        let (mut meter, mut missing) = ((observer.begin)("saved"), Vec::new());
        let (began, mut bytes) = (Instant::now(), 0);
        let save = async |page: Page| {
            block_in_place(|| page.entries.iter().try_for_each(|entry| writer.add(entry)))?;
            meter(writer.keys(), page.done);
            missing.extend(page.missing);
            missing.truncate(MISSING_MAX);
            bytes += page.entries.iter().map(Entry::bytes).sum::<usize>();
            if let Some(rate) = rate {
                let due = Duration::from_secs_f64(bytes as f64 / rate as f64);
                tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
            }
            anyhow::Ok(true)
        };
        read(&cluster, "", incomplete, save).await?;
        drop(meter);
        // the nodes may have been merged into another cluster, with other keys
        if cluster.id().await? == origin.cluster_id {
            let (path, manifest) = block_in_place(|| writer.finish(origin, missing))?;
            return Ok(Backup { path, manifest });
        }
        (observer.notice)("the nodes have joined another cluster; beginning again");
    }
}

/// Passes the keys with a prefix to `write` as lines, until it returns false.
pub async fn export(
    client: &Client,
    prefix: &str,
    observer: Observer,
    write: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let each = async |page: Page| {
        let mut text = String::new();
        for entry in &page.entries {
            text += &(entry.to_line()? + "\n");
        }
        Ok(block_in_place(|| write(&text)))
    };
    let cluster = Cluster::new(client, observer.notice);
    let exported = read(&cluster, prefix, false, each).await;
    exported.context("the export is incomplete")
}

/// Passes all pages to `each`, until it returns false.
async fn read(
    cluster: &Cluster,
    prefix: &str,
    incomplete: bool,
    mut each: impl AsyncFnMut(Page) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let prefix = prefix.to_owned();
    let extent = Extent { prefix, incomplete };
    let (out, mut pages) = mpsc::channel(1);
    let consume = async {
        while let Some(page) = pages.recv().await {
            if !each(page).await? {
                break;
            }
        }
        drop(pages);
        Ok(())
    };
    // an error of `each` ends the reading
    tokio::try_join!(consume, cluster.read_all(extent, out))?;
    Ok(())
}

/// Keeps the latest `keep` backups of the cluster. If `new` has less than half the keys of another one, the cluster may
/// have lost data: then nothing is removed, and the largest backup is returned.
pub async fn prune(catalog: &Catalog, new: &Backup, keep: usize) -> anyhow::Result<Option<Backup>> {
    let backups = catalog.of_cluster(&new.manifest)?;
    let largest = backups.iter().max_by_key(|backup| backup.manifest.keys);
    let larger = largest.filter(|largest| new.manifest.keys < largest.manifest.keys / 2);
    if larger.is_some() {
        return Ok(larger.cloned());
    }
    spawn_blocking(move || archive::remove_old(&backups, keep)).await??;
    Ok(None)
}

/// Compares all files with their checksums.
pub async fn verify(backup: &Backup, observer: Observer) -> anyhow::Result<()> {
    let (backup, total) = (backup.clone(), backup.manifest.keys);
    spawn_blocking(move || archive::verify(&backup, observer.counting("verified", total))).await?
}

/// Verifies the backup in `dir`, or the latest of those in it. The error about a damaged one names the older ones.
pub async fn verify_latest(dir: &Path, observer: Observer) -> anyhow::Result<Backup> {
    let backup = Backup::find(dir)?;
    let Err(damage) = verify(&backup, observer).await else {
        return Ok(backup);
    };
    let older = backup.older()?;
    ensure!(!older.is_empty(), damage);
    Err(damage.context(format!("use an older backup ({})", older.join(", "))))
}
