//! `ringmaster sync`: prints how a prefix differs from its source, and with `--yes` makes it equal.

use std::path::Path;

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::connect,
    data::{
        backup::undo,
        sync::{self, Change, Folder, Source, Summary, Syncer, Wanted},
    },
    format::{self, count, key_line},
};
use serde_json::json;

use super::restore::{named, report_locks, report_refused, report_undo};
use crate::{
    cli::{
        args::{Common, SyncArgs},
        error::{CliError, Result},
        long_work::{self, OBSERVER},
    },
    exit::{self, Exit},
    output::{Output, notice, print_lines, print_text, report},
};

pub async fn run(client: &Client, common: &Common, args: &SyncArgs) -> Result<Exit> {
    let wanted = Wanted {
        folder: Folder::new(&args.prefix).map_err(CliError::usage)?,
        exclusions: args.exclusions().map_err(CliError::usage)?,
        delete: args.delete,
        only_compares: args.check,
    };
    let source = source(client, common, args)?;
    // also for a plan, which fails where the run would
    let undo_dir = (!args.check).then(|| undo::named_or_state_directory(args.undo_dir.as_deref()));
    let undo_dir = undo_dir.transpose().map_err(refused)?;
    let work = async {
        let syncer = Syncer::new(client, source, wanted, OBSERVER).await?;
        match undo_dir.filter(|_| args.yes) {
            Some(undo_dir) => apply(client, &syncer, &undo_dir, args).await,
            None => plan(&syncer, args).await,
        }
    };
    work.await.map_err(|error| {
        if sync::is_refusal(&error) {
            refused(error)
        } else {
            error.into()
        }
    })
}

fn refused(error: impl Into<anyhow::Error>) -> CliError {
    CliError::refused(format!("{:#}", error.into()))
}

fn source(client: &Client, common: &Common, args: &SyncArgs) -> Result<Source> {
    if let Some(dir) = args.from_dir.clone() {
        return Ok(Source::Files { dir, raw: args.raw });
    }
    let prefix = args.from_prefix.as_ref().unwrap_or(&args.prefix);
    let named = args.source_cluster(common.config.as_deref());
    let client = match named.map_err(CliError::usage)? {
        Some(named) => connect::client(&named.endpoints, &named.access).map_err(CliError::usage)?,
        None => client.clone(),
    };
    Ok(Source::Keys {
        client: Box::new(client),
        folder: Folder::new(prefix).map_err(CliError::usage)?,
    })
}

async fn plan(syncer: &Syncer, args: &SyncArgs) -> anyhow::Result<Exit> {
    let plan = syncer.plan(|change| print_change(change, args)).await?;
    match args.output.output {
        Output::Table => print_lines([format!("equal    {}", count(plan.equal))]),
        Output::Json => print_text(&format!("{}\n", json!(plan))),
    }
    report_left_alone(&plan, "it leaves");
    warn_of_expiring(&plan);
    if plan.extra > 0 {
        let keys = format::plural(plan.extra as usize, "key");
        report!("the source lacks {keys} of the prefix; only with --delete is that a difference");
    }
    if plan.has_changes() {
        let [add, replace, delete] = [plan.added, plan.replaced, plan.deleted].map(count);
        report!("{add} to add, {replace} to replace, {delete} to delete");
    }
    if args.check {
        return Ok(if plan.has_drift() {
            exit::DRIFT
        } else {
            exit::OK
        });
    }
    if plan.has_changes() {
        report!("this is only the plan, nothing was changed; --yes applies it");
    } else if plan.is_complete() {
        notice("there is nothing to do");
    }
    Ok(exit::ok_if(plan.is_complete()))
}

async fn apply(
    client: &Client,
    syncer: &Syncer,
    undo_dir: &Path,
    args: &SyncArgs,
) -> anyhow::Result<Exit> {
    let each = |change: Change| {
        if args.diff {
            print_change(change, args);
        }
    };
    let prepared = syncer.prepare(undo_dir, each).await?;
    warn_of_expiring(&prepared.plan);
    let undo = prepared.undo().map(|undo| &undo.path);
    if let Some(undo) = undo {
        report_undo(client, undo);
    }
    let done = syncer.apply(&prepared).await?;
    let mut counts = vec![
        ("added", done.added),
        ("equal", done.equal),
        ("replaced", done.replaced),
    ];
    counts.extend(args.delete.then_some(("deleted", done.deleted)));
    let output = args.output.output;
    output.lines((counts.iter()).map(|(word, keys)| format!("{word:<10}{}", count(*keys))));
    if output == Output::Json {
        let mut document = json!(done);
        document["undo"] = json!(undo.map(|path| path.to_string_lossy()));
        print_text(&format!("{document}\n"));
    }
    report_left_alone(&done, "left");
    if done.extra > 0 {
        let keys = format::plural(done.extra as usize, "key");
        report!("did not delete {keys}, because deletes wait until every value is written");
    }
    Ok(exit::ok_if(done.is_complete()))
}

fn print_change(change: Change, args: &SyncArgs) {
    long_work::clear();
    let diff = args.diff.then(|| change.diff(&args.output.output.times()));
    let diff = diff
        .into_iter()
        .flatten()
        .map(|(mark, line)| format!("{} {line}", mark.sign()));
    let (action, key) = (change.action.to_string(), change.key);
    if args.output.output == Output::Json {
        let mut document = json!({"key": key, "action": action});
        if args.diff {
            document["diff"] = diff.collect();
        }
        return print_text(&format!("{document}\n"));
    }
    print_lines([format!("{action:<7}  {}", key_line(key))]);
    print_lines(diff.map(|line| format!("  {line}")));
}

fn warn_of_expiring(plan: &Summary) {
    if let Some((count, first)) = &plan.expiring {
        let (keys, first) = (format::plural(*count as usize, "key"), key_line(first));
        report!(
            "warning: this sync deletes {keys} with a TTL, such as {first}, which `revert` cannot restore; --exclude spares keys"
        );
    }
}

fn report_left_alone(summary: &Summary, verb: &str) {
    report_locks(&summary.locks, verb);
    if summary.expired > 0 {
        let keys = format::plural(summary.expired as usize, "key");
        report!("{verb} out {keys} whose deadline has passed");
    }
    if !summary.blocked.is_empty() {
        let keys = named(&summary.blocked);
        report!("cannot replace a lock with a value of the source: {keys}; rename one of them");
    }
    if summary.changed > 0 {
        let keys = format::plural(summary.changed as usize, "key");
        report!(
            "left {keys} alone that clients changed after the comparison; run it again to compare anew"
        );
    }
    report_refused(&summary.refused);
}
