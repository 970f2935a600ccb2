//! `ringmaster restore` and `import`: bring keys into a cluster.
//!
//! Whatever is replaced or deleted is saved first, in a complete backup. Only the versions in it are replaced, so a
//! write that a client makes later is left alone.

mod steps;

use std::path::Path;

use anyhow::ensure;
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{
    archive::{Backup, Input, Origin, Rules, Skipped},
    bulk::{Cluster, Saved, Tally},
    format,
};
use ringmaster_shared::id::ClusterId;
use serde_json::json;
use tokio::task::block_in_place;

use super::backup::check;
use crate::{
    cli::{
        args::{ImportArgs, RestoreArgs},
        error::{CliError, Result},
        long_work::off_thread,
    },
    exit::{self, Exit},
    output::{Output, print_lines, report},
};

use steps::{Difference, Plan, Undo, compare, delete, write};

/// Refused keys that are named.
const NAMED: usize = 20;

pub async fn run(client: &Client, args: &RestoreArgs) -> Result<Exit> {
    let cluster = Cluster::new(client, |why| report!("{why}"));
    let backup = Backup::find(&args.dir)?;
    let id = cluster.id().await?;
    describe(&backup, &id)?;
    let is_whole = backup.manifest.missing.is_empty();
    if args.delete && !is_whole {
        return Err(CliError::refused(
            "--delete would delete the keys that this backup could not read",
        ));
    }
    let is_other = backup.manifest.origin.cluster_id != id;
    if is_other && (args.delete || args.overwrite) && backup.path != args.dir {
        return Err(CliError::refused(
            "the latest backup is of another cluster; to use it, name its own directory",
        ));
    }
    check(&backup).await?;
    let dir = backup.path.parent().unwrap_or(Path::new(".")).to_owned();
    let plan = Plan {
        prefix: args.prefix.clone(),
        overwrite: args.overwrite,
        compare_all: true,
        delete: args.delete,
        list: args.list.then_some(args.output.output),
        yes: args.yes,
    };
    let input = Input::Backup(backup);
    let exit = carry_out(&cluster, &input, &plan, &dir, args.output.output).await?;
    Ok(if is_whole { exit } else { exit::FAILED })
}

/// The latest backup may be younger than the mistake that it is to undo, so others are named.
fn describe(backup: &Backup, cluster: &ClusterId) -> anyhow::Result<()> {
    let manifest = &backup.manifest;
    let age = format::between(manifest.origin.started, Timestamp::now());
    let of = match &manifest.origin.cluster_id {
        id if id == cluster => "this cluster".to_owned(),
        other => format!("another cluster, {other},"),
    };
    report!(
        "{} has {} keys of {of} and is {} old",
        backup.path.display(),
        format::count(manifest.keys),
        format::age(age)
    );
    let older = backup.older()?;
    if !older.is_empty() {
        report!("older backups: {}", older.join(", "));
    }
    if let Some(gaps) = manifest.gaps() {
        report!("it is incomplete: {gaps}");
    }
    Ok(())
}

pub async fn import(client: &Client, args: &ImportArgs) -> Result<Exit> {
    let rules = Rules {
        raw: args.raw,
        with_leases: args.with_leases,
    };
    let file = args.file.clone();
    let (input, skipped) = off_thread(move || Input::read(&file, rules)).await?;
    let is_whole = report_skipped(&skipped);
    let cluster = Cluster::new(client, |why| report!("{why}"));
    let plan = Plan {
        overwrite: args.overwrite,
        yes: args.yes,
        ..Plan::default()
    };
    let exit = carry_out(&cluster, &input, &plan, Path::new("."), args.output.output).await?;
    Ok(if is_whole { exit } else { exit::FAILED })
}

/// Returns whether everything that can be imported was.
fn report_skipped(skipped: &Skipped) -> bool {
    let count = |n: u64| format::plural(usize::try_from(n).unwrap_or(usize::MAX), "key");
    if skipped.leases > 0 {
        let keys = count(skipped.leases);
        report!(
            "left out {keys} with a lease, which would never expire; --with-leases imports them"
        );
    }
    if skipped.folders > 0 {
        report!(
            "left out {} that only name a folder",
            count(skipped.folders)
        );
    }
    if skipped.is_part {
        report!("the file says that there are more keys: export them without a limit");
    }
    for key in skipped.keys.iter().take(NAMED) {
        report!("left out {key:?}, because it is not UTF-8");
    }
    if skipped.keys.len() > NAMED {
        report!(
            "left out {} that are not UTF-8",
            count(skipped.keys.len() as u64)
        );
    }
    skipped.keys.is_empty() && !skipped.is_part
}

/// Fills a cluster that has just been created.
pub async fn fill(client: &Client, dir: &Path) -> anyhow::Result<u64> {
    let cluster = Cluster::new(client, |why| report!("{why}"));
    let backup = Backup::find(dir)?;
    check(&backup).await?;
    let id = cluster.id().await?;
    let tally = write(&cluster, &id, &Input::Backup(backup), "", &Saved::default()).await?;
    ensure!(
        tally.refused.is_empty(),
        "refused: {}",
        tally.refused.join("; ")
    );
    Ok(tally.added)
}

async fn carry_out(
    cluster: &Cluster,
    input: &Input,
    plan: &Plan,
    undo_dir: &Path,
    output: Output,
) -> Result<Exit> {
    let id = cluster.id().await?;
    if !plan.prefix.is_empty() {
        let (mut entries, prefix) = (input.entries()?, plan.prefix.clone());
        let mut has = move || entries.any(|entry| entry.is_ok_and(|e| e.key.starts_with(&prefix)));
        let has = off_thread(move || Ok(has())).await?;
        if !has {
            return Err(CliError::failed(format!(
                "the backup has no key that begins with {:?}",
                plan.prefix
            )));
        }
    }
    let replaces = plan.overwrite || plan.delete;
    if !plan.yes {
        let difference = compare(cluster, input, plan, None).await?;
        if plan.list.is_some() {
            return Ok(exit::OK);
        }
        return show_difference(&difference, plan, output);
    }
    let mut tally = Tally::default();
    let mut saved = Saved::default();
    let mut undo_path = None;
    if replaces {
        let origin = Origin {
            cluster_id: id.clone(),
            started: Timestamp::now(),
        };
        let mut undo = Undo {
            writer: None,
            saved,
        };
        compare(cluster, input, plan, Some((undo_dir, &mut undo))).await?;
        saved = undo.saved;
        if let Some(writer) = undo.writer {
            let (path, manifest) = block_in_place(|| writer.finish(origin, Vec::new()))?;
            let keys = format::plural(manifest.keys as usize, "key");
            report!(
                "backed up {keys} that will be replaced or deleted to {}",
                path.display()
            );
            undo_path = Some(path);
        }
    }
    if let Some(path) = undo_path.as_ref().filter(|_| plan.delete) {
        tally += delete(cluster, input, plan, path, &saved).await?;
    }
    let mut written = write(cluster, &id, input, &plan.prefix, &saved).await?;
    if plan.overwrite {
        // all others were saved
        written.changed = std::mem::take(&mut written.kept);
    }
    tally += written;
    show(&tally, plan, undo_path.as_deref(), output)
}

fn show_difference(difference: &Difference, plan: &Plan, output: Output) -> Result<Exit> {
    let Difference {
        equal,
        missing,
        differ,
        new,
    } = *difference;
    if output == Output::Json {
        output.json(&json!({"equal": equal, "missing": missing, "differ": differ, "new": new}))?;
        return Ok(exit::OK);
    }
    let count = format::count;
    let mut lines = vec![
        format!("equal    {}", count(equal)),
        format!("missing  {}", count(missing)),
        format!("differ   {}", count(differ)),
    ];
    lines.extend(new.map(|new| format!("new      {}", count(new))));
    print_lines(lines);
    let mut will = vec![("write", missing)];
    will.extend(plan.overwrite.then_some(("replace", differ)));
    will.extend(new.filter(|_| plan.delete).map(|new| ("delete", new)));
    will.retain(|(_, keys)| *keys > 0);
    let will: Vec<String> = will
        .iter()
        .map(|(verb, keys)| format!("{verb} {}", count(*keys)))
        .collect();
    if !will.is_empty() {
        report!("with --yes it will {} keys", will.join(", "));
    } else if differ == 0 {
        report!("there is nothing to do");
    }
    if differ > 0 && !plan.overwrite {
        report!(
            "{} keys have other values; --overwrite replaces them",
            count(differ)
        );
    }
    Ok(exit::OK)
}

fn show(tally: &Tally, plan: &Plan, undo: Option<&Path>, output: Output) -> Result<Exit> {
    if output == Output::Json {
        output.json(&json!({
            "equal": tally.equal, "added": tally.added, "replaced": tally.replaced,
            "deleted": tally.deleted, "kept": tally.kept, "changed": tally.changed, "refused": tally.refused, "undo": undo,
        }))?;
    } else {
        let count = format::count;
        let mut lines = vec![
            format!("added     {}", count(tally.added)),
            format!("equal     {}", count(tally.equal)),
        ];
        if plan.overwrite {
            lines.push(format!("replaced  {}", count(tally.replaced)));
        }
        if plan.delete {
            lines.push(format!("deleted   {}", count(tally.deleted)));
        }
        print_lines(lines);
    }
    if tally.kept > 0 {
        let kept = format::count(tally.kept);
        report!("left {kept} keys alone that have other values; --overwrite replaces them");
    }
    if tally.changed > 0 {
        let changed = format::count(tally.changed);
        report!("left {changed} keys alone that clients changed in the meantime");
    }
    if let Some(undo) = undo {
        let undo = format::shell_word(&undo.to_string_lossy());
        report!("to go back: ringmaster restore {undo} --overwrite --yes");
    }
    for why in tally.refused.iter().take(NAMED) {
        report!("refused {why}");
    }
    if tally.refused.is_empty() {
        return Ok(exit::OK);
    }
    report!(
        "{} keys were refused",
        format::count(tally.refused.len() as u64)
    );
    Ok(exit::FAILED)
}
