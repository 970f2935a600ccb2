//! `ringmaster verify`: fails if a backup is damaged, incomplete or too old, or if the latest ones are suspect.
//! It also lists the backups of a directory.

use std::path::Path;

use jiff::Timestamp;
use ringmaster_data::{
    archive::{self, Choice, Row},
    backup::{age_fault, verify},
};
use ringmaster_ops::format;
use ringmaster_shared::id::ClusterId;

use super::backup::print;
use crate::{
    cli::{
        args::{Common, Naming, Rank, VerifyArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
        table::Table,
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(common: &Common, args: &VerifyArgs) -> Result<Exit> {
    let now = Timestamp::now();
    if args.list {
        return list(args, now);
    }
    let cluster = match &common.naming {
        Some(naming) => named_cluster(naming, &args.dir, now).await?,
        None => None,
    };
    let choice = Choice::of(&args.dir, cluster.as_ref(), now)?;
    verify(&choice, OBSERVER).await?;
    let backup = &choice.backup;
    print(backup, args.output.output)?;
    for warning in &choice.warnings {
        report!("{warning}");
    }
    if let Some(larger) = &choice.larger {
        report!("warning: {larger}");
    }
    let max_age = args.max_age;
    let (suspects, gaps) = (choice.suspects.as_ref(), backup.manifest.gaps());
    let faults = [
        suspects.map(|why| {
            format!("{why}. Restore the keys, or accept the loss: as `doctor` shows if a node reports it, or else with `backup --new-baseline`")
        }),
        max_age.and_then(|max| age_fault(backup, max, now)),
        gaps.map(|gaps| format!("it is incomplete: {gaps}")),
    ];
    for fault in faults.iter().flatten() {
        report!("{fault}");
    }
    Ok(exit::ok_if(faults.iter().all(Option::is_none)))
}

fn list(args: &VerifyArgs, now: Timestamp) -> Result<Exit> {
    let rows = archive::overview(&args.dir, now)?;
    if rows.is_empty() {
        let dir = args.dir.display();
        return Err(CliError::failed(format!(
            "{dir} contains no backup; name the directory that holds the backups"
        )));
    }
    let (output, times) = (args.output.output, args.output.output.times());
    let known = |row: &Row, text: fn(&archive::Manifest) -> String| {
        row.manifest.as_ref().map_or_else(|| "-".to_owned(), text)
    };
    let table = Table::of(&rows)
        .left("BACKUP", |row| {
            row.path.file_name().unwrap_or_default().to_string_lossy()
        })
        .left("TIME", |row| times.full(row.time, 0))
        .left("CLUSTER", |row| {
            known(row, |m| m.origin.cluster_id.to_string())
        })
        .right("KEYS", |row| known(row, |m| format::count(m.keys)))
        .right("SIZE", |row| known(row, |m| format::bytes(m.bytes())))
        .left("STATE", |row| row.state);
    output.print(&serde_json::json!({"backups": rows}), table.lines())?;
    Ok(exit::OK)
}

/// The cluster for which `restore` would choose a backup. Only a shared directory makes it ask the nodes.
async fn named_cluster(naming: &Naming, dir: &Path, now: Timestamp) -> Result<Option<ClusterId>> {
    let Naming { origin, cluster } = naming;
    let id = match cluster {
        Err(why) if origin.rank == Rank::Flag => return Err(CliError::usage(why)),
        _ if !Choice::is_shared(dir, now) => return Ok(None),
        Ok(named) => named.cluster_id().await,
        Err(_) => None,
    };
    if id.is_none() && origin.rank > Rank::Default {
        return Err(CliError::usage(format!(
            "{} has backups of several clusters, and that of {} does not respond; name one backup in it",
            dir.display(),
            origin.name
        )));
    }
    Ok(id.and_then(|id| ClusterId::new(&id).ok()))
}
