//! `ringmaster restore`: counts the differences between a backup and the cluster, and with `--yes` writes the keys.

use std::path::Path;

use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{
    archive::{Backup, Input},
    backup::{
        restore::{Plan, Restore},
        verify,
    },
    bulk::Cluster,
    format,
};
use ringmaster_shared::id::ClusterId;
use serde_json::json;

use crate::{
    cli::{
        args::RestoreArgs,
        error::{CliError, Result},
        long_work::{self, OBSERVER},
    },
    exit::{self, Exit},
    output::{Output, notice, print_text, report},
};

/// Keys that are named, of those that were refused or left out.
pub(super) const NAMED: usize = 20;

pub async fn run(client: &Client, args: &RestoreArgs) -> Result<Exit> {
    let cluster = Cluster::new(client, notice);
    let backup = Backup::find(&args.dir)?;
    let id = cluster.id().await?;
    describe(&backup, &id)?;
    let plan = Plan {
        prefix: args.prefix.clone(),
        overwrite: args.overwrite,
        compare_all: true,
        delete: args.delete,
    };
    if let Some(why) = plan.refusal(&backup, &args.dir, &id) {
        return Err(CliError::refused(why));
    }
    verify(&backup, OBSERVER).await?;
    let (is_whole, output) = (backup.manifest.missing.is_empty(), args.output.output);
    let dir = backup.path.parent().unwrap_or(Path::new(".")).to_owned();
    let restore = Restore::new(cluster, Input::Backup(backup), plan, OBSERVER).await?;
    if args.yes {
        apply(&restore, &dir, output).await?;
    } else if args.list {
        restore
            .preview(|difference, key| print_key(difference, key, output))
            .await?;
    } else {
        preview(&restore, output).await?;
    }
    Ok(exit::ok_if(is_whole))
}

fn print_key(difference: &str, key: &str, output: Output) {
    long_work::clear();
    print_text(&match output {
        Output::Table => format!(
            "{difference:<7}  {}\n",
            ringmaster_ops::key_lines::line(key)
        ),
        Output::Json => format!("{}\n", json!({"key": key, "difference": difference})),
    });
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
        "{} has {} of {of} and is {} old",
        backup.path.display(),
        format::plural(manifest.keys as usize, "key"),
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

pub(super) async fn preview(restore: &Restore, output: Output) -> Result<()> {
    let (plan, difference) = (&restore.plan, restore.preview(|_, _| {}).await?);
    let (equal, missing) = (difference.equal, difference.missing);
    let (differ, new) = (difference.differ, difference.new);
    let count = format::count;
    let mut lines = vec![
        format!("equal    {}", count(equal)),
        format!("missing  {}", count(missing)),
        format!("differ   {}", count(differ)),
    ];
    lines.extend(new.map(|new| format!("new      {}", count(new))));
    let document = json!({"equal": equal, "missing": missing, "differ": differ, "new": new});
    output.print(&document, lines)?;
    if output == Output::Json {
        return Ok(());
    }
    let mut will = vec![("write", missing)];
    will.extend(plan.overwrite.then_some(("replace", differ)));
    will.extend(new.filter(|_| plan.delete).map(|new| ("delete", new)));
    will.retain(|(_, keys)| *keys > 0);
    let will: Vec<String> = will
        .iter()
        .map(|(verb, keys)| format!("{verb} {}", format::plural(*keys as usize, "key")))
        .collect();
    if !will.is_empty() {
        report!("with --yes it will {}", will.join(", "));
    } else if differ == 0 {
        report!("there is nothing to do");
    }
    if differ > 0 && !plan.overwrite {
        report!(
            "{}; --overwrite replaces existing values",
            format::plural_of(
                differ as usize,
                "key has another value",
                "keys have other values"
            )
        );
    }
    Ok(())
}

pub(super) async fn apply(restore: &Restore, undo_dir: &Path, output: Output) -> Result<()> {
    let (plan, (tally, undo)) = (&restore.plan, restore.apply(undo_dir).await?);
    let document = json!({
        "equal": tally.equal, "added": tally.added, "replaced": tally.replaced, "deleted": tally.deleted,
        "kept": tally.kept, "changed": tally.changed, "refused": tally.refused, "undo": undo,
    });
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
    output.print(&document, lines)?;
    if tally.kept > 0 {
        let kept = format::plural(tally.kept as usize, "key");
        report!("left {kept} with other values alone; --overwrite replaces existing values");
    }
    if tally.changed > 0 {
        let changed = format::plural(tally.changed as usize, "key");
        report!("left {changed} alone that clients changed in the meantime");
    }
    if let Some(undo) = undo {
        let undo = format::shell_word(&undo.to_string_lossy());
        report!("to go back: ringmaster restore {undo} --overwrite --yes");
    }
    for why in tally.refused.iter().take(NAMED) {
        report!("refused {why}");
    }
    if tally.refused.is_empty() {
        return Ok(());
    }
    let refused = format::plural_of(tally.refused.len(), "key was", "keys were");
    Err(CliError::failed(format!("{refused} refused")))
}
