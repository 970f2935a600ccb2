//! `ringmaster backup`: saves all keys of a cluster, and removes old backups.

use ringmaster_client::{Client, Error as ClientError};
use ringmaster_data::{
    archive::{Backup, Catalog},
    backup::{self, Created, Keep, Options, Suspicion},
};
use ringmaster_ops::format;
use serde_json::json;

use crate::{
    cli::{args::BackupArgs, error::Result, long_work::OBSERVER},
    exit::{self, Exit},
    output::{Output, report},
};

pub async fn run(client: &Client, args: &BackupArgs) -> Result<Exit> {
    let catalog = Catalog::lock(&args.dir)?;
    let options = Options {
        rate: args.rate,
        incomplete: args.incomplete,
        new_baseline: args.new_baseline,
    };
    let created = backup::create(client, &catalog, options, OBSERVER).await;
    let Created { backup, suspicion } = created.map_err(|error| {
        let is_forbidden = |cause: &ClientError| cause.status() == Some(403);
        if error.chain().filter_map(|cause| cause.downcast_ref()).any(is_forbidden) {
            return error.context("a backup needs a token that reads all keys; `ringmaster export PREFIX` saves one prefix");
        }
        error
    })?;
    print(&backup, args.output.output)?;
    for loss in &backup.manifest.losses {
        report!("warning: {loss}, so this backup may lack keys; see `ringmaster doctor`");
    }
    if let Some(gaps) = backup.manifest.gaps() {
        report!("{} is incomplete: {gaps}", backup.path.display());
        return Ok(exit::FAILED);
    }
    let keep = Keep {
        last: args.keep.unwrap_or(0),
        daily: args.keep_daily.unwrap_or(0),
        weekly: args.keep_weekly.unwrap_or(0),
    };
    match (suspicion, (keep != Keep::default()).then_some(keep)) {
        (None, None) => return Ok(exit::OK),
        (None, Some(keep)) => {
            backup::prune(&catalog, &backup, keep, OBSERVER).await?;
            return Ok(exit::OK);
        }
        (Some(Suspicion::Shrunk(why)), None) => {
            report!("warning: this backup is much smaller than an earlier one: {why}");
            return Ok(exit::OK);
        }
        (Some(Suspicion::Unknown(why)), keep) => {
            report!(
                "cannot ask the members whether they have lost data ({why}); kept all old backups"
            );
            return Ok(exit::ok_if(keep.is_none()));
        }
        // it fails, because the directory grows until the operator decides
        (Some(Suspicion::Shrunk(why)), Some(_)) => {
            report!("kept all old backups, because this one is much smaller: {why}");
            report!("if the keys were deleted by mistake, restore that earlier backup");
        }
        (Some(Suspicion::Lost(why)), _) => {
            let dir = format::shell_word(&args.dir.to_string_lossy());
            report!("this backup is suspect: {why}; kept all old backups");
            report!(
                "if the keys were lost, restore them into this cluster: `restore {dir}`, with a token that may write"
            );
        }
    }
    if backup.manifest.losses.is_empty() {
        report!("if the cluster is right as it is, repeat this backup once with --new-baseline");
    } else {
        report!("backups stay suspect until you end that finding, as `ringmaster doctor` shows");
    }
    Ok(exit::FAILED)
}

pub(super) fn print(Backup { path, manifest }: &Backup, output: Output) -> anyhow::Result<()> {
    let keys = format::plural(manifest.keys as usize, "key");
    let bytes = format::bytes(manifest.bytes());
    let line = format!("{}: {keys}, {bytes}", path.display());
    output.print(&json!({"path": path, "manifest": manifest}), [line])
}
