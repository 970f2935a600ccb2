//! Creates, prunes and verifies backups, and exports keys. A backup has the keys of one cluster only.

use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_client::{Client, admin::Node};
use ringmaster_ops::format;
use tokio::task::{block_in_place, spawn_blocking};

use super::{
    copy,
    policy::Keep,
    retention::{self, Created, Draft, Losses},
};
use crate::{
    archive::{self, Backup, Catalog, Choice, Origin},
    bulk::{Cluster, Connected, Extent, Observer, Page},
};

#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Read at most so many bytes each second.
    pub rate: Option<u64>,
    /// List what cannot be read in the manifest, instead of failing.
    pub incomplete: bool,
    /// Trust the backup, whatever keys it lacks.
    pub new_baseline: bool,
}

pub async fn create(
    client: &Client,
    catalog: &Catalog,
    options: Options,
    observer: Observer,
) -> anyhow::Result<Created> {
    loop {
        let Connected {
            cluster,
            id,
            status,
        } = Cluster::connect(client, observer.notice).await?;
        let origin = Origin {
            cluster_id: id.clone(),
            cluster_time: cluster.differing_time(&status).await?,
            started: Timestamp::now(),
        };
        let dir = catalog.dir().to_owned();
        let open = move || Draft::begin(&dir, origin, options.new_baseline);
        let mut draft = spawn_blocking(open).await??;
        let missing = copy::all_keys(&cluster, &mut draft, options, observer).await?;
        // the nodes may have been merged into another cluster, with other keys
        if cluster.is_still(&id).await? {
            let losses = reported_losses(client).await;
            return block_in_place(|| draft.finish(missing, losses));
        }
        (observer.notice)("the nodes have joined another cluster; beginning again");
    }
}

/// A backup copies what the members serve, so it cannot show a loss itself.
async fn reported_losses(client: &Client) -> Result<Losses, String> {
    let figures = client
        .read(Node::figures)
        .await
        .map_err(|error| error.to_string())?;
    let mut losses = Losses::default();
    // a member that is down has its last known figures
    for (id, own) in figures.members {
        losses
            .current
            .extend(own.loss.map(|loss| format!("{id} serves although {loss}")));
        losses
            .past
            .extend(own.lost_at.map(|at| format!("{id} {at}")));
    }
    Ok(losses)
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
    let cluster = Cluster::connect(client, observer.notice).await?.cluster;
    let exported = cluster.each_page(Extent::whole(prefix), each).await;
    exported.context("the export is incomplete")
}

/// Removes the cluster's backups that `keep` does not ask for. `new` is the regular backup that was just made.
pub async fn prune(
    catalog: &Catalog,
    new: &Backup,
    keep: Keep,
    observer: Observer,
) -> anyhow::Result<()> {
    let (dir, new) = (catalog.dir().to_owned(), new.clone());
    let prune = move || retention::prune(&dir, &new, keep, Timestamp::now(), observer.notice);
    spawn_blocking(prune).await?
}

/// Reads all files of the chosen backup. The error about a damaged one names the older ones.
pub async fn verify(choice: &Choice, observer: Observer) -> anyhow::Result<()> {
    let backup = choice.backup.clone();
    let total = backup.manifest.all_files().map(|file| file.keys).sum();
    let verify = move || archive::verify(&backup, observer.counting("verified", total));
    let verified = spawn_blocking(verify).await?;
    match &choice.older {
        Some(older) => verified.with_context(|| format!("use an older backup ({older})")),
        None => verified,
    }
}

/// Why a backup does not count as younger than `max`, if so.
pub fn age_fault(backup: &Backup, max: Duration, now: Timestamp) -> Option<String> {
    let (name, started) = (backup.name(), backup.manifest.origin.started);
    if archive::is_in_future(started, now) {
        let ahead = format::age(format::between(now, started));
        return Some(format!(
            "{name} is dated {ahead} in the future; correct the clock, and make a new backup"
        ));
    }
    let age = format::between(started, now);
    (age > max).then(|| format!("the latest backup is {} old", format::age(age)))
}
