//! `ringmaster sync`: prints how a prefix differs from its source, and with `--yes` makes it equal.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
};

use anyhow::Context;
use ringmaster_client::Client;
use ringmaster_data::{
    bulk::Cluster,
    change_sets::{self, Draft},
    live,
    plan::{self, Deployed},
    sync::{Change, Folder, Source, Summary, Syncer, Wanted},
};
use ringmaster_ops::{
    collect::connect,
    format::{self, count, key_line},
};
use ringmaster_shared::api::change_sets::{BeginRequest, ChangeSet};
use serde_json::json;

use super::{
    history::undo_command,
    restore::{named, report_locks, report_refused},
};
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
    let request = wanted.folder.request(args.change_set.clone(), args.no_undo);
    if let Some(path) = &args.apply {
        let applied = apply_plan(client, &request, path, args).await;
        drop(fs::remove_file(path));
        return applied.map_err(CliError::of_bulk);
    }
    if args.undo_dir.is_some() {
        report!(
            "--undo-dir has no effect, because the cluster keeps the earlier values; remove it"
        );
    }
    let source = source(client, common, args)?;
    let work = async {
        let destination = Cluster::connect(client, notice).await?;
        let (cluster, mut draft) = (destination.cluster.clone(), None);
        if args.yes {
            draft = Some(Draft::begin(&cluster, &request, OBSERVER).await?);
        }
        let syncer = Syncer::new(destination, source, wanted, OBSERVER).await?;
        match draft {
            Some(draft) => apply(client, &syncer, draft, args).await,
            None => preview(cluster.patient(), &syncer, args).await,
        }
    };
    Box::pin(work).await.map_err(CliError::of_bulk)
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

async fn preview(client: &Client, syncer: &Syncer, args: &SyncArgs) -> anyhow::Result<Exit> {
    let listed = change_sets::list(client, &args.prefix, None).await?;
    // a check runs often, and replaces nothing
    let sets = if args.check {
        &[]
    } else {
        &listed.change_sets[..]
    };
    let written = live::written_since(client, &args.prefix, sets).await?;
    let (file, mut edits) = (
        args.plan.as_ref().map(File::create).transpose()?,
        BTreeSet::new(),
    );
    let each = |change: Change| {
        let is_edit = written.iter().any(|since| since.keys.contains(change.key));
        edits.extend(is_edit.then(|| change.key.to_owned()));
        print_change(change, args.diff, args.output.output);
    };
    let file = file.as_ref().map(|file| (file, Deployed::of(&listed)));
    let plan = syncer.preview(file, each).await?;
    match args.output.output {
        Output::Table => print_lines([format!("equal    {}", count(plan.equal))]),
        Output::Json => {
            let mut document = json!(plan);
            document["replaces_edits"] = json!(edits);
            print_text(&format!("{document}\n"));
        }
    }
    if !edits.is_empty() {
        let keys = format::plural(edits.len(), "key");
        report!(
            "it replaces {keys} that clients have written since the live deploy: {}",
            named(&edits)
        );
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
    mut draft: Draft,
    args: &SyncArgs,
) -> anyhow::Result<Exit> {
    let each = |change: Change| {
        if args.diff {
            print_change(change, true, args.output.output);
        }
    };
    let file = tempfile::tempfile().context(plan::NO_ROOM)?;
    let planned = syncer.prepare(&file, each).await?;
    warn_of_expiring(&planned);
    if planned.has_changes() && !args.no_undo {
        draft.set_undo_advice(undo_advice(client, draft.set()));
    }
    let set = plan::commit(&file, draft).await?;
    Ok(report_done(client, &planned.after(&set), &set, args))
}

async fn apply_plan(
    client: &Client,
    request: &BeginRequest,
    path: &Path,
    args: &SyncArgs,
) -> anyhow::Result<Exit> {
    let (file, connected) = (File::open(path)?, Cluster::connect(client, notice).await?);
    plan::check(&file)?.0.ensure_for(connected.id.as_str())?;
    let (Some(set), equal) = plan::apply(&connected.cluster, &file, request, OBSERVER).await?
    else {
        notice("there is nothing to do");
        return Ok(exit::OK);
    };
    let done = Summary {
        equal,
        ..Summary::default()
    };
    Ok(report_done(client, &done.after(&set), &set, args))
}

fn undo_advice(client: &Client, set: &ChangeSet) -> String {
    format!("to undo it: {}", undo_command(client, set))
}

fn report_done(client: &Client, done: &Summary, set: &ChangeSet, args: &SyncArgs) -> Exit {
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
        document["change_set"] = json!(set.id);
        print_text(&format!("{document}\n"));
    }
    report_left_alone(done, "left");
    report!(
        "{}: {}",
        change_sets::title(set),
        change_sets::counts_text(set)
    );
    if set.has_plan {
        report!("{}", undo_advice(client, set));
    }
    exit::ok_if(done.is_complete())
}

pub(super) fn print_change(change: Change, has_diff: bool, output: Output) {
    long_work::clear();
    let diff = has_diff.then(|| change.diff(&output.times()));
    let diff = diff
        .into_iter()
        .flatten()
        .map(|(mark, line)| format!("{} {line}", mark.sign()));
    let (action, key) = (change.action.to_string(), change.key);
    if output == Output::Json {
        let mut document = json!({"key": key, "action": action});
        if has_diff {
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
            "warning: this sync deletes {keys} with a TTL, such as {first}; --exclude spares keys"
        );
    }
}

fn report_left_alone(summary: &Summary, verb: &str) {
    report_locks(&summary.locks, verb);
    if summary.expired > 0 {
        let keys = format::plural(summary.expired as usize, "key");
        report!("{verb} out {keys} whose deadline has passed");
    }
    if summary.spared > 0 {
        let keys = format::plural(summary.spared as usize, "key");
        report!("{verb} {keys} with a TTL alone, which no file can describe");
    }
    if !summary.blocked.is_empty() {
        let keys = named(&summary.blocked);
        report!("cannot replace a lock with a value of the source: {keys}; rename one of them");
    }
    if summary.changed > 0 {
        let keys = format::plural(summary.changed as usize, "key");
        let named = named(&summary.changed_keys.iter().cloned().collect());
        report!(
            "left {keys} alone that clients changed after the comparison: {named}; run it again to compare anew"
        );
    }
    report_refused(&summary.refused);
}
