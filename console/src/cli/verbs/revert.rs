//! `ringmaster revert`: the preview and its plan, and the application of a plan.

mod choice;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow};
use ringmaster_client::{
    Client,
    admin::Node,
    history::{Keys, Skip},
};
use ringmaster_ops::{
    data::{
        bulk::cluster_time,
        history::{
            self,
            plan::{self, Summary},
            revert::{self, Applied, Count, Preview, Wanted},
            series::{JOB_PAUSE, Left, Series},
        },
    },
    format::{self, key_line},
};
use ringmaster_shared::time::TimeFormat;
use serde::Serialize;
use tempfile::NamedTempFile;

use self::choice::Choice;
use super::history::{of_reading, prefix_hint, revert_command};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
    },
    exit::{self, Exit},
    output::{Output, report},
};

/// Keys that a table names in each group.
const NAMED: usize = 10;

#[derive(Default, Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    preview: Option<&'a Preview>,
    #[serde(skip_serializing_if = "Option::is_none")]
    series: Option<&'a Series>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<&'a Remainder>,
    plan: Option<&'a Path>,
    applied: Option<&'a Applied>,
}

/// What the undo of a series leaves of its job.
#[derive(Serialize)]
struct Remainder {
    #[serde(flatten)]
    left: Left,
    /// Shows the plan that also undoes the changes of the same client.
    command: Option<String>,
}

impl Remainder {
    fn of(client: &Client, keys: &Keys, left: Left, times: &TimeFormat) -> Self {
        let [from, until] = [left.from, left.until].map(|at| history::time_text(at, times));
        let flags = [
            ("--client", &*left.client),
            ("--from", &from),
            ("--until", &until),
        ];
        let arguments = history::revert_arguments(keys, &flags);
        let command = (left.changes > 0).then(|| revert_command(client, arguments, None));
        Self { left, command }
    }

    fn warn(&self) {
        let near = format!("within {} minutes of this series", JOB_PAUSE.as_mins());
        let changes = |count: u64| format::plural(count as usize, "change");
        if let Some(command) = &self.command {
            report!(
                "warning: this leaves {} that {} made {near}; if that was the same job, see the plan for all of it: {command}",
                changes(self.left.changes),
                self.left.client
            );
        }
        if self.left.unattributed > 0 {
            report!(
                "warning: this leaves {} of an unknown client {near}; see `history`, and --before TIME undoes the changes of all clients",
                changes(self.left.unattributed)
            );
        }
    }
}

pub async fn run(client: &Client, common: &Common, args: &RevertArgs) -> Result<Exit> {
    let output = args.output.output;
    if let Some(path) = &args.apply {
        let refuse = |why: anyhow::Error| CliError::refused(format!("{}: {why:#}", path.display()));
        let plan = File::open(path).map_err(|error| refuse(error.into()))?;
        let (head, summary) = plan::check(&plan).map_err(refuse)?;
        let (cluster, here) = (
            head.cluster_id,
            client.read(Node::status).await?.cluster.cluster_id,
        );
        if here != cluster {
            return Err(refuse(anyhow!(
                "it is for cluster {cluster}, and the endpoint belongs to {here}"
            )));
        }
        return apply(client, (path, summary), Document::default(), output).await;
    }
    let now = cluster_time(client).await.map_err(of_reading)?;
    let Choice {
        wanted,
        heading,
        left,
    } = choice::of(client, args, now).await?;
    let named = args.plan.as_deref().filter(|_| !common.dry_run);
    let place = named.map(std::path::absolute).transpose();
    let place = place.context("cannot find the working directory")?;
    let plan = plan::create(place.as_deref().and_then(Path::parent))?;
    let preview = revert::preview(client, &wanted, plan.as_file(), OBSERVER).await;
    let preview = preview.map_err(of_reading)?;
    let summary = preview.summary(&wanted);
    let times = &output.times();
    check(client, &preview, &wanted, args.incomplete, times).await?;
    let ago = format::age(format::between(wanted.to, now));
    output.lines(
        [format!("{heading}, {ago} ago")]
            .into_iter()
            .chain(lines(&preview)),
    );
    let left = left.map(|left| Remainder::of(client, &wanted.keys, left, times));
    if let Some(left) = &left {
        left.warn();
    }
    let is_needed = !common.dry_run && (args.yes || summary.steps > 0);
    let path = save(plan, named, is_needed)?;
    if summary.steps == 0 {
        let is_equal = preview.skipped.is_empty() && preview.created.count == 0;
        match shortfall(summary, 0, 0) {
            Some(why) if !args.yes => {
                report!("the plan changes no key, and --yes would be refused: {why}");
            }
            None if is_equal && wanted.series.is_some() => {
                report!("the keys of this series are as they were before it");
            }
            None if is_equal => report!(
                "nothing differs from that time{}; values with a TTL are not compared",
                prefix_hint(&wanted.keys)
            ),
            _ => report!("the plan changes no key"),
        }
    }
    let document = Document {
        preview: Some(&preview),
        series: wanted.series.as_ref(),
        left: left.as_ref(),
        ..Document::default()
    };
    if let Some(path) = path.as_deref().filter(|_| args.yes) {
        return apply(client, (path, summary), document, output).await;
    }
    output.json(&Document {
        plan: path.as_deref(),
        ..document
    })?;
    if let Some(path) = path.filter(|_| summary.steps > 0) {
        let command = command(client, &path);
        report!("this is only the plan, nothing was changed; to apply it: {command}");
    } else if summary.steps > 0 {
        report!(
            "this is only the plan, and --dry-run does not save it; without that flag, --yes applies it"
        );
    }
    Ok(exit::OK)
}

fn command(client: &Client, plan: &Path) -> String {
    revert_command(
        client,
        vec!["--apply".to_owned(), plan.to_string_lossy().into_owned()],
        None,
    )
}

/// Why a revert is no success, if so many keys have changed since its preview, and so many are back.
fn shortfall(summary: Summary, changed: u64, back: u64) -> Option<String> {
    let at_least = if summary.is_incomplete {
        "at least "
    } else {
        ""
    };
    match (changed + summary.lost, summary.unattributed) {
        (0, 0) => (summary.is_incomplete && back == 0)
            .then(|| "the history has nothing to put back, but it is incomplete, so keys may still differ; a backup may have their values".to_owned()),
        (0, unknown) => Some(format!(
            "the client of {} at that time is unknown, so the series may have more; `history` shows them",
            format::plural(unknown as usize, "change")
        )),
        (keys, _) => Some(format!("{at_least}{} could not be reverted", format::plural(keys as usize, "key"))),
    }
}

/// Has the way to revert the rest, and prints it if a signal ends the revert early.
struct Unfinished(Option<String>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(rest) = &self.0 {
            report!("what was reverted so far stays; {rest}");
        }
    }
}

fn save(plan: NamedTempFile, place: Option<&Path>, is_needed: bool) -> Result<Option<PathBuf>> {
    let Some(place) = place else {
        return Ok(is_needed
            .then(|| plan.keep().context("cannot keep the plan"))
            .transpose()?
            .map(|(_, path)| path));
    };
    let is_plan = || File::open(place).is_ok_and(|old| plan::check(&old).is_ok());
    // the rename would replace a link, and not its target
    let is_free = fs::symlink_metadata(place)
        .ok()
        .is_none_or(|old| old.is_file() && (old.len() == 0 || is_plan()));
    if !is_free {
        let why = format!("{} exists, and is not a revert plan", place.display());
        return Err(CliError::refused(why));
    }
    plan.persist(place)
        .with_context(|| format!("cannot write {}", place.display()))?;
    Ok(Some(place.to_owned()))
}

async fn check(
    client: &Client,
    preview: &Preview,
    wanted: &Wanted,
    may_be_incomplete: bool,
    times: &TimeFormat,
) -> Result<()> {
    if let Some(unreadable) = preview.skipped.get(&Skip::Unreadable) {
        let keys = format::plural(unreadable.count as usize, "key");
        return Err(CliError::refused(format!(
            "{keys} cannot be read, such as {:?}; run `ringmaster doctor`",
            unreadable.keys[0]
        )));
    }
    if !preview.summary(wanted).is_incomplete {
        return Ok(());
    }
    let mut why = history::completeness(&preview.coverage, times);
    if preview.coverage.complete_since.is_some() {
        why = format!(
            "{why}, which is after {}: {}",
            history::time_text(wanted.needed_since(), times),
            history::gaps(&preview.coverage)
        );
    }
    if !may_be_incomplete && history::is_off(&preview.coverage) {
        let why = history::why_off(client, &wanted.keys, &preview.coverage).await;
        return Err(CliError::refused(format!(
            "{why}; without history, restore a backup, or the undo backup of a sync"
        )));
    }
    if !may_be_incomplete {
        return Err(CliError::refused(format!(
            "{why}; --incomplete reverts what it has"
        )));
    }
    report!("warning: {why}");
    Ok(())
}

fn group(count: &Count, heading: impl FnOnce(String) -> String) -> Vec<String> {
    if count.count == 0 {
        return Vec::new();
    }
    let mut lines = vec![heading(format::plural(count.count as usize, "key"))];
    lines.extend(
        count
            .keys
            .iter()
            .take(NAMED)
            .map(|key| format!("  {}", key_line(key))),
    );
    let more = count.count.saturating_sub(NAMED as u64);
    lines.extend((more > 0).then(|| format!("  and {} more", format::count(more))));
    lines
}

fn lines(preview: &Preview) -> Vec<String> {
    let mut lines = group(&preview.restore, |keys| format!("restore {keys}"));
    lines.extend(group(&preview.delete, |keys| {
        format!("delete {keys} that had no value then")
    }));
    lines.extend(group(&preview.created, |keys| {
        format!("keep {keys} that had no value then; --delete deletes those")
    }));
    for (why, count) in &preview.skipped {
        let why = match why {
            Skip::Lock => "locks belong to running processes",
            Skip::Expiring => "the value had a TTL, if there was one",
            Skip::Unknown => "the history does not have the value of that time",
            Skip::ChangedLater => "changed again since then, by another client or a later series",
            Skip::Purged => "the value was purged",
            _ => "the write of that value failed; to restore it anyway, give its time",
        };
        lines.extend(group(count, |keys| format!("skip {keys}: {why}")));
    }
    lines
}

async fn apply(
    client: &Client,
    (path, summary): (&Path, Summary),
    document: Document<'_>,
    output: Output,
) -> Result<Exit> {
    let mut applied = Applied::default();
    let plan = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    // not the same command: by then, an age such as `10m` means a later time
    let rest = format!("for the rest, run: {}", command(client, path));
    let mut unfinished = Unfinished(Some(rest));
    let ended = revert::apply(client, &plan, summary.steps, OBSERVER, &mut applied).await;
    let keys = |count: u64| format::plural(count as usize, "key");
    let written = applied.restored + applied.deleted;
    let rest = unfinished.0.take().unwrap_or_default();
    if let Err(error) = ended {
        let done = keys(written);
        return Err(CliError::failed(format!(
            "{error:#}; at least {done} reverted; {rest}"
        )));
    }
    // it holds values
    if plan::is_temporary(path) {
        drop(fs::remove_file(path));
    }
    let mut lines = vec![format!("restored {}", keys(applied.restored))];
    lines.extend((applied.deleted > 0).then(|| format!("deleted {}", keys(applied.deleted))));
    lines.extend((applied.already > 0).then(|| {
        format!(
            "left {} that had the earlier state already",
            keys(applied.already)
        )
    }));
    lines.extend(group(&applied.changed, |keys| {
        format!("skipped {keys} that changed after the preview, or may have; preview again to revert those")
    }));
    output.print(
        &Document {
            applied: Some(&applied),
            ..document
        },
        lines,
    )?;
    match shortfall(summary, applied.changed.count, written + applied.already) {
        None if summary.is_incomplete => {
            report!("warning: the history is incomplete, so further keys may still differ");
            Ok(exit::OK)
        }
        None => Ok(exit::OK),
        Some(why) if written == 0 => Err(CliError::refused(why)),
        Some(why) => Err(CliError::failed(why)),
    }
}
