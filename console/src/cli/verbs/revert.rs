//! `ringmaster revert`: the preview and its plan, and the application of a plan.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow};
use jiff::Timestamp;
use ringmaster_client::{Client, admin::Node, history::Skip};
use ringmaster_ops::{
    data::history::{
        self,
        revert::{self, Applied, Count, Preview, Summary, Wanted},
    },
    doctor::fix::connection_flags,
    format::{self, key_line},
};
use serde::Serialize;
use tempfile::NamedTempFile;

use super::history::{of_reading, prefix_hint, time_of};
use crate::{
    cli::{
        args::RevertArgs,
        error::{CliError, Result},
        long_work::OBSERVER,
    },
    exit::{self, Exit},
    output::{Output, report},
};

/// Keys that a table names in each group.
const NAMED: usize = 10;

#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    preview: Option<&'a Preview>,
    plan: Option<&'a Path>,
    applied: Option<&'a Applied>,
}

pub async fn run(client: &Client, args: &RevertArgs) -> Result<Exit> {
    let output = args.output.output;
    if let Some(path) = &args.apply {
        let refuse = |why: anyhow::Error| CliError::refused(format!("{}: {why:#}", path.display()));
        let plan = File::open(path).map_err(|error| refuse(error.into()))?;
        let (cluster, summary) = revert::check(&plan).map_err(refuse)?;
        let here = client.read(Node::status).await?.cluster.cluster_id;
        if here != cluster {
            return Err(refuse(anyhow!(
                "it is for cluster {cluster}, and the endpoint belongs to {here}"
            )));
        }
        return apply(client, (path, summary), None, output).await;
    }
    let wanted = Wanted {
        keys: args.keys(),
        to: time_of(client, args.to.as_ref()).await?.unwrap_or_default(),
        deletes: args.delete,
    };
    let place = args.plan.as_deref().map(std::path::absolute).transpose();
    let place = place.context("cannot find the working directory")?;
    let plan = revert::new_plan(place.as_deref().and_then(Path::parent))?;
    let preview = revert::preview(client, &wanted, plan.as_file(), OBSERVER).await;
    let preview = preview.map_err(of_reading)?;
    check(&preview, &wanted, args.incomplete)?;
    output.lines(lines(&preview, &wanted));
    let path = save(
        plan,
        args.plan.as_deref(),
        args.yes || preview.summary().steps > 0,
    )?;
    if preview.summary().steps == 0 && preview.skipped.is_empty() && preview.created.count == 0 {
        report!(
            "nothing differs from that time{}",
            prefix_hint(&wanted.keys)
        );
    } else if preview.summary().steps == 0 && preview.summary().lost > 0 && !args.yes {
        report!("the plan changes no key; --yes would be refused, because it has to skip keys");
    } else if preview.summary().steps == 0 {
        report!("the plan changes no key");
    }
    if let Some(path) = path.as_deref().filter(|_| args.yes) {
        return apply(client, (path, preview.summary()), Some(&preview), output).await;
    }
    output.json(&Document {
        preview: Some(&preview),
        plan: path.as_deref(),
        applied: None,
    })?;
    if let Some(path) = path.filter(|_| preview.summary().steps > 0) {
        let command = command(client, &path);
        report!("this is only the plan, nothing was changed; to apply it: {command}");
    }
    Ok(exit::OK)
}

fn command(client: &Client, plan: &Path) -> String {
    let endpoints = format::shell_word(&client.endpoints().join(","));
    let flags = connection_flags(Some(&endpoints), client.access()).join(" ");
    let plan = format::shell_word(&plan.to_string_lossy());
    format!("ringmaster revert --apply {plan} {flags}")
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
    let is_plan = || File::open(place).is_ok_and(|old| revert::check(&old).is_ok());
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

fn check(preview: &Preview, wanted: &Wanted, may_be_incomplete: bool) -> Result<()> {
    if let Some(unreadable) = preview.skipped.get(&Skip::Unreadable) {
        let keys = format::plural(unreadable.count as usize, "key");
        return Err(CliError::refused(format!(
            "{keys} cannot be read, such as {:?}; run `ringmaster doctor`",
            unreadable.keys[0]
        )));
    }
    if preview.is_complete(wanted.to) {
        return Ok(());
    }
    let mut why = history::completeness(&preview.coverage);
    if preview.coverage.complete_since.is_some() {
        why = format!(
            "{why}, which is after {:.3}: {}",
            wanted.to,
            history::gaps(&preview.coverage)
        );
    }
    if !may_be_incomplete && history::is_off(&preview.coverage) {
        return Err(CliError::refused(history::gaps(&preview.coverage)));
    }
    if !may_be_incomplete {
        return Err(CliError::refused(format!(
            "{why}; --incomplete reverts what it has"
        )));
    }
    report!("warning: {why}");
    Ok(())
}

/// A time between two versions of one millisecond needs all its digits.
fn shown(time: Timestamp) -> String {
    match time.subsec_nanosecond() % 1_000_000 {
        ..=0xffff if time.subsec_nanosecond() > 0 => format!("{time:.9}"),
        _ => history::time_text(time),
    }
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

fn lines(preview: &Preview, wanted: &Wanted) -> Vec<String> {
    let mut lines = vec![format!("back to {}", shown(wanted.to))];
    lines.extend(group(&preview.restore, |keys| format!("restore {keys}")));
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
    preview: Option<&Preview>,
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
    if revert::is_temporary(path) {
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
            preview,
            plan: None,
            applied: Some(&applied),
        },
        lines,
    )?;
    let left = applied.changed.count + summary.lost;
    let why = format!("{} could not be reverted", keys(left));
    match (left, written) {
        (0, _) => Ok(exit::OK),
        (_, 0) => Err(CliError::refused(why)),
        _ => Err(CliError::failed(why)),
    }
}
