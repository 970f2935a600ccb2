//! `ringmaster restore`: counts the differences between a backup and the cluster, and with `--yes` writes the keys.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_data::{
    archive::{Backup, Choice, Input, is_in_future},
    backup::verify,
    bulk::{Cluster, Connected, Tally},
    pipeline::{Compared, Verdict},
    restore::{Plan, Restore, Selection, undo},
};
use ringmaster_ops::{cluster::release::Unsupported, doctor::fix::connection_flags, format};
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
    let cluster = Cluster::connect(client, notice).await?;
    let choice = Choice::of(&args.dir, Some(&cluster.id), Timestamp::now())?;
    describe(&choice, &cluster.id);
    let selection = if args.keys.is_empty() {
        Selection::Prefix(args.prefix.as_deref().unwrap_or_default().to_owned())
    } else {
        Selection::Keys(args.keys.iter().cloned().collect())
    };
    let plan = Plan {
        selection,
        overwrite: args.overwrite,
        compare_all: true,
        delete: args.delete,
        skip_expiring: args.skip_expiring,
        ..Plan::default()
    };
    if let Some(why) = plan.refusal(&choice, &cluster.id) {
        return Err(CliError::refused(why));
    }
    let undo_dir = undo_directory(&plan, args.undo_dir.as_deref(), &choice.backup.parent())?;
    verify(&choice, OBSERVER).await?;
    let (backup, output) = (choice.backup, args.output.output);
    let is_whole = backup.manifest.missing.is_empty();
    let restore = begin(cluster, Input::Backup(backup.into()), plan).await?;
    if args.yes {
        apply(client, &restore, undo_dir.as_deref(), output).await?;
    } else if args.list {
        let each = |Compared { verdict, key, .. }: &Compared| match verdict {
            Verdict::Add => print_key("missing", key, output),
            Verdict::Replace | Verdict::Unexpected => print_key("differ", key, output),
            Verdict::Delete => print_key("new", key, output),
            Verdict::Equal | Verdict::Locked => {}
        };
        let difference = restore.preview(each).await?;
        for key in &difference.left_alone.locks {
            print_key("lock", key, output);
        }
        difference.ensure_allowed()?;
        fail_if_refused(&difference.left_alone, "would be")?;
    } else {
        preview(&restore, undo_dir.as_deref(), output).await?;
    }
    Ok(exit::ok_if(is_whole))
}

pub(super) async fn begin(cluster: Connected, input: Input, plan: Plan) -> Result<Restore> {
    match Restore::new(cluster, input, plan, OBSERVER).await {
        Err(error) if error.is::<Unsupported>() => Err(CliError::refused(error)),
        restore => Ok(restore?),
    }
}

/// `None` if the plan only adds keys.
pub(super) fn undo_directory(
    plan: &Plan,
    named: Option<&Path>,
    usual: &Path,
) -> anyhow::Result<Option<PathBuf>> {
    let dir = plan.is_destructive().then(|| undo::directory(named, usual));
    dir.transpose()
}

fn print_key(difference: &str, key: &str, output: Output) {
    long_work::clear();
    print_text(&match output {
        Output::Table => format!(
            "{difference:<7}  {}\n",
            ringmaster_ops::format::key_line(key)
        ),
        Output::Json => format!("{}\n", json!({"key": key, "difference": difference})),
    });
}

/// The latest backup may be younger than the mistake that it is to undo, so others are named.
fn describe(choice: &Choice, cluster: &ClusterId) {
    let Backup { path, manifest } = &choice.backup;
    let (started, now) = (manifest.origin.started, Timestamp::now());
    let age = if is_in_future(started, now) {
        "dated in the future".to_owned()
    } else {
        format!("{} old", format::age(format::between(started, now)))
    };
    let of = match &manifest.origin.cluster_id {
        id if id == cluster => "this cluster".to_owned(),
        other => format!("another cluster, {other},"),
    };
    let keys = format::plural(manifest.keys as usize, "key");
    report!("{} has {keys} of {of} and is {age}", path.display());
    match &choice.suspects {
        Some(suspects) => report!("chose it because {suspects}"),
        None if choice.is_named => {}
        None => report!("chose it because it is the latest backup of that cluster"),
    }
    for warning in &choice.warnings {
        report!("{warning}");
    }
    if let Some(older) = &choice.older {
        report!("older backups: {older}");
    }
    if let Some(gaps) = manifest.gaps() {
        report!("it is incomplete: {gaps}");
    }
}

pub(super) async fn preview(
    restore: &Restore,
    undo_dir: Option<&Path>,
    output: Output,
) -> Result<()> {
    let (plan, difference) = (&restore.plan, restore.preview(|_| {}).await?);
    let (equal, missing) = (difference.equal, difference.missing);
    let (differ, new) = (difference.differ, difference.new);
    let count = format::count;
    let mut lines = vec![
        format!("equal    {}", count(equal)),
        format!("missing  {}", count(missing)),
        format!("differ   {}", count(differ)),
    ];
    lines.extend(new.map(|new| format!("new      {}", count(new))));
    let mut document = json!({"equal": equal, "missing": missing, "differ": differ, "new": new});
    let left_alone = &difference.left_alone;
    if left_alone.expired > 0 {
        lines.push(format!("{}  {}", skipped(plan), count(left_alone.expired)));
        document["expired"] = json!(left_alone.expired);
    }
    if !left_alone.locks.is_empty() {
        document["locks"] = json!(left_alone.locks);
    }
    if !left_alone.refused.is_empty() {
        document["refused"] = json!(left_alone.refused);
    }
    output.print(&document, lines)?;
    difference.ensure_allowed()?;
    report_locks(&left_alone.locks, "it will leave");
    if output == Output::Json {
        return fail_if_refused(left_alone, "would be");
    }
    let mut will = vec![("write", missing)];
    will.extend(plan.overwrite.then_some(("replace", differ)));
    will.extend(new.filter(|_| restore.deletes()).map(|new| ("delete", new)));
    will.retain(|(_, keys)| *keys > 0);
    let will: Vec<String> = will
        .iter()
        .map(|(verb, keys)| format!("{verb} {}", format::plural(*keys as usize, "key")))
        .collect();
    if !will.is_empty() {
        report!("with --yes it will {}", will.join(", "));
        if let Some(dir) = undo_dir {
            report!("it will first write an undo backup to {}", dir.display());
        }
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
    fail_if_refused(left_alone, "would be")
}

pub(super) async fn apply(
    client: &Client,
    restore: &Restore,
    undo_dir: Option<&Path>,
    output: Output,
) -> Result<()> {
    let prepared = restore.prepare(undo_dir).await?;
    let undo = prepared.undo.backup.as_ref().map(|undo| &undo.path);
    if let Some(undo) = undo {
        report_undo(client, undo);
    }
    let (plan, tally) = (&restore.plan, restore.apply(&prepared).await?);
    let document = json!({
        "equal": tally.equal, "added": tally.added, "replaced": tally.replaced, "deleted": tally.deleted,
        "kept": tally.kept, "changed": tally.changed, "refused": tally.refused, "undo": undo,
        "locks": tally.locks, "expired": tally.expired,
    });
    let count = format::count;
    let mut lines = vec![
        format!("added     {}", count(tally.added)),
        format!("equal     {}", count(tally.equal)),
    ];
    if plan.overwrite {
        lines.push(format!("replaced  {}", count(tally.replaced)));
    }
    if restore.deletes() {
        lines.push(format!("deleted   {}", count(tally.deleted)));
    }
    if tally.expired > 0 {
        lines.push(format!("{}   {}", skipped(plan), count(tally.expired)));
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
    report_locks(&tally.locks, "left");
    let left = tally.kept + tally.changed + tally.expired + tally.locks.len() as u64;
    if left > 0 && matches!(plan.selection, Selection::Keys(_)) {
        report_refused(&tally.refused);
        let keys = format::plural_of(left as usize, "named key was", "named keys were");
        return Err(CliError::failed(format!("{keys} not restored")));
    }
    fail_if_refused(
        &tally,
        if tally.refused.len() == 1 {
            "was"
        } else {
            "were"
        },
    )
}

/// The word for the keys that count as due.
fn skipped(plan: &Plan) -> &'static str {
    if plan.skip_expiring {
        "skipped"
    } else {
        "expired"
    }
}

/// Belongs before the first change, because the command matters most after a failure.
pub(super) fn report_undo(client: &Client, undo: &Path) {
    report!("{}", undo_advice(client, undo));
}

fn undo_advice(client: &Client, undo: &Path) -> String {
    let undo = format::shell_word(&undo.to_string_lossy());
    let endpoints = format::shell_word(&client.endpoints().join(","));
    let flags = connection_flags(Some(&endpoints), client.access()).join(" ");
    format!("to go back: ringmaster restore {undo} --overwrite --yes {flags}")
}

pub(super) fn report_locks(locks: &BTreeSet<String>, verb: &str) {
    if !locks.is_empty() {
        let (count, named) = (format::plural(locks.len(), "lock"), named(locks));
        report!("{verb} {count} alone, because locks belong to running processes: {named}");
    }
}

/// The first of the keys.
pub(super) fn named(keys: &BTreeSet<String>) -> String {
    let named = keys.iter().take(NAMED);
    let mut named: Vec<String> = named.map(|key| format::shell_word(key)).collect();
    named.extend((keys.len() > NAMED).then(|| "more with --output json".to_owned()));
    named.join(", ")
}

pub(super) fn report_refused(reasons: &[String]) {
    for why in reasons.iter().take(NAMED) {
        report!("refused {why}");
    }
}

fn fail_if_refused(tally: &Tally, verb: &str) -> Result<()> {
    report_refused(&tally.refused);
    if tally.refused.is_empty() {
        return Ok(());
    }
    let keys = format::plural(tally.refused.len(), "key");
    Err(CliError::failed(format!("{keys} {verb} refused")))
}
