//! `ringmaster backup`: saves all keys of a cluster, and removes old backups.

use ringmaster_client::Client;
use ringmaster_ops::{
    archive::{self, Backup, Catalog},
    backup, format,
};
use serde_json::json;

use crate::{
    cli::{args::BackupArgs, error::Result, long_work::OBSERVER},
    exit::{self, Exit},
    output::{Output, report},
};

pub async fn run(client: &Client, args: &BackupArgs) -> Result<Exit> {
    let catalog = Catalog::lock(&args.dir)?;
    let new = backup::create(client, &catalog, args.rate, args.incomplete, OBSERVER).await?;
    let mut exit = exit::OK;
    if let Some(gaps) = new.manifest.gaps() {
        report!("{} is incomplete: {gaps}", new.path.display());
        exit = exit::FAILED;
    } else if let Some(keep) = args.keep
        && let Some(larger) = backup::prune(&catalog, &new, keep.into()).await?
    {
        report!(
            "kept all old backups: this one has {}, {} has {}. If that is right, remove the larger ones by hand",
            format::plural(new.manifest.keys as usize, "key"),
            archive::name(&larger.path),
            format::count(larger.manifest.keys)
        );
        exit = exit::FAILED;
    }
    print(&new, args.output.output)?;
    Ok(exit)
}

pub(super) fn print(Backup { path, manifest }: &Backup, output: Output) -> anyhow::Result<()> {
    let keys = format::plural(manifest.keys as usize, "key");
    let bytes = format::bytes(manifest.bytes());
    let line = format!("{}: {keys}, {bytes}", path.display());
    output.print(&json!({"path": path, "manifest": manifest}), [line])
}
