//! `ringmaster backup`, `verify` and `export`: read a whole cluster, or a whole backup.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{
    archive::{self, Backup, Catalog, Entry, Manifest, Origin, Writer},
    bulk::{Cluster, Extent, Page},
    format,
};
use serde_json::json;
use tokio::{sync::mpsc, task::block_in_place};

use crate::{
    cli::{
        args::{BackupArgs, ExportArgs, VerifyArgs},
        error::Result,
        long_work::{Progress, off_thread},
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_text, report},
};

/// Reasons for missing keys that the manifest lists.
const MISSING_MAX: usize = 1000;

pub async fn run(client: &Client, args: &BackupArgs) -> Result<Exit> {
    let cluster = Cluster::new(client, |why| report!("{why}"));
    let catalog = Catalog::lock(&args.dir)?;
    let (path, manifest) = loop {
        let origin = Origin {
            cluster_id: cluster.id().await?,
            started: Timestamp::now(),
        };
        let mut writer = catalog.create()?;
        let missing = save(&cluster, args, &mut writer).await?;
        // the nodes may have been merged into another cluster, with other keys
        if cluster.id().await? == origin.cluster_id {
            break block_in_place(|| writer.finish(origin, missing))?;
        }
        report!("the nodes have joined another cluster; beginning again");
    };
    let mut exit = exit::OK;
    if let Some(gaps) = manifest.gaps() {
        report!("{} is incomplete: {gaps}", path.display());
        exit = exit::FAILED;
    } else if let Some(keep) = args.keep
        && !remove_old(&catalog, &manifest, usize::from(keep)).await?
    {
        exit = exit::FAILED;
    }
    print(&path, &manifest, args.output.output)?;
    Ok(exit)
}

/// Returns why keys are missing, which is possible only with `--incomplete`.
async fn save(
    cluster: &Cluster,
    args: &BackupArgs,
    writer: &mut Writer,
) -> anyhow::Result<Vec<String>> {
    let extent = Extent {
        prefix: String::new(),
        incomplete: args.incomplete,
    };
    let (mut progress, mut missing) = (Progress::new("saved"), Vec::new());
    let (began, mut bytes) = (Instant::now(), 0);
    let each = async |page: Page| {
        block_in_place(|| page.entries.iter().try_for_each(|entry| writer.add(entry)))?;
        progress.at(writer.keys(), page.done);
        missing.extend(page.missing);
        missing.truncate(MISSING_MAX);
        bytes += page.entries.iter().map(Entry::bytes).sum::<usize>();
        if let Some(rate) = args.rate {
            let due = Duration::from_secs_f64(bytes as f64 / rate as f64);
            tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
        }
        anyhow::Ok(true)
    };
    read(cluster, extent, each).await?;
    Ok(missing)
}

/// Passes all pages to `each`, until it returns false.
async fn read(
    cluster: &Cluster,
    extent: Extent,
    mut each: impl AsyncFnMut(Page) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let (out, mut pages) = mpsc::channel(1);
    let take = async {
        while let Some(page) = pages.recv().await {
            if !each(page).await? {
                break;
            }
        }
        drop(pages);
        Ok(())
    };
    // an error of `each` ends the reading
    tokio::try_join!(take, cluster.read_all(extent, out))?;
    Ok(())
}

/// Returns false if the new backup looks wrong; then nothing is removed.
async fn remove_old(catalog: &Catalog, new: &Manifest, keep: usize) -> anyhow::Result<bool> {
    let backups = catalog.of_cluster(new)?;
    let largest = backups.iter().max_by_key(|backup| backup.manifest.keys);
    if let Some(largest) = largest.filter(|largest| new.keys < largest.manifest.keys / 2) {
        report!(
            "kept all old backups: this one has {} keys, {} has {}. If that is right, remove the larger ones by hand",
            format::count(new.keys),
            archive::name(&largest.path),
            format::count(largest.manifest.keys)
        );
        return Ok(false);
    }
    off_thread(move || archive::remove_old(&backups, keep)).await?;
    Ok(true)
}

fn print(path: &Path, manifest: &Manifest, output: Output) -> anyhow::Result<()> {
    let document = json!({"path": path, "manifest": manifest});
    output.print(
        &document,
        [format!(
            "{}: {} keys, {}",
            path.display(),
            format::count(manifest.keys),
            format::bytes(manifest.bytes())
        )],
    )
}

pub async fn verify(args: &VerifyArgs) -> Result<Exit> {
    let backup = Backup::find(&args.dir)?;
    if let Err(damage) = check(&backup).await {
        let older = backup.older()?;
        if older.is_empty() {
            return Err(damage.into());
        }
        return Err(damage
            .context(format!("use an older backup ({})", older.join(", ")))
            .into());
    }
    print(&backup.path, &backup.manifest, args.output.output)?;
    let mut exit = exit::OK;
    let age = format::between(backup.manifest.origin.started, Timestamp::now());
    if let Some(most) = args.max_age
        && age > most.unsigned_abs()
    {
        report!("the latest backup is {} old", format::age(age));
        exit = exit::FAILED;
    }
    if let Some(gaps) = backup.manifest.gaps() {
        report!("it is incomplete: {gaps}");
        exit = exit::FAILED;
    }
    Ok(exit)
}

/// Reads all files.
pub async fn check(backup: &Backup) -> anyhow::Result<()> {
    let backup = backup.clone();
    let verify = move || {
        let mut progress = Progress::new("verified");
        let total = backup.manifest.keys;
        archive::verify(&backup, |keys| progress.of(keys, total))
    };
    off_thread(verify).await
}

pub async fn export(client: &Client, args: &ExportArgs) -> Result<Exit> {
    let extent = Extent {
        prefix: args.prefix.clone(),
        incomplete: false,
    };
    let each = async |page: Page| {
        let mut text = String::new();
        for entry in &page.entries {
            text += &(entry.to_line()? + "\n");
        }
        block_in_place(|| print_text(&text));
        Ok(!is_closed())
    };
    let cluster = Cluster::new(client, |why| report!("{why}"));
    read(&cluster, extent, each)
        .await
        .context("the export is incomplete")?;
    Ok(exit::OK)
}
