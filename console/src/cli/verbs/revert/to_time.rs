//! The reverts that need key history: to a time, of the latest change of a key, and of a client's changes in a period.

use std::{fs::File, path::Path};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_client::{
    Client,
    history::{ChangeKind, Keys, Skip},
};
use ringmaster_data::{
    bulk::cluster_time,
    history::{self, authors_text, just_before, time_text},
    revert::{
        Preview,
        period::Period,
        plan::{self, Summary},
        selection,
        to_time::{self, Outdated, Wanted},
    },
};
use ringmaster_ops::format;
use ringmaster_shared::time::TimeFormat;

use super::{
    PlanFile, apply_command,
    report::{self, Document},
    report_only_a_plan,
};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
        moment,
        verbs::history::{including, of_reading, prefix_hint},
    },
    exit::{self, Exit},
    output::{Output, report},
};

pub async fn run(client: &Client, common: &Common, args: &RevertArgs) -> Result<Exit> {
    let (output, times) = (args.output.output, &args.output.output.times());
    let now = cluster_time(client).await.map_err(of_reading)?;
    let (wanted, heading) = wanted(client, args, now).await?;
    let plan = PlanFile::create(common, args)?;
    let preview = to_time::preview(client, &wanted, plan.file.as_file(), OBSERVER).await;
    let preview = preview.map_err(of_reading)?;
    let summary = wanted.summary(&preview);
    check(client, &preview, &wanted, args.incomplete, times).await?;
    let ago = format::age(format::between(wanted.to, now));
    output.lines(report::preview_lines(
        format!("{heading}, {ago} ago"),
        &preview,
    ));
    let path = plan.save(!common.dry_run && (args.yes || summary.steps > 0))?;
    if summary.steps == 0 {
        let is_equal = preview.skipped.is_empty() && preview.created.count == 0;
        match report::shortfall(summary, 0, 0) {
            Some(why) if !args.yes => {
                report!("the plan changes no key, and --yes would be refused: {why}");
            }
            None if is_equal && wanted.period.is_some() => {
                report!("the keys that this client has changed are as they were before");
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
        report_only_a_plan(&apply_command(client, &path));
    } else if summary.steps > 0 {
        report!(
            "this is only the plan, and --dry-run does not save it; without that flag, --yes applies it"
        );
    }
    Ok(exit::OK)
}

/// With the first line of the plan.
async fn wanted(client: &Client, args: &RevertArgs, now: Timestamp) -> Result<(Wanted, String)> {
    let (keys, times) = (args.keys(), &args.output.output.times());
    let since = |to, deletes| Wanted {
        keys: keys.clone(),
        to,
        deletes: deletes || args.delete,
        period: None,
    };
    let back_to = |to| (since(to, false), format!("back to {}", shown(to, times)));
    if let Some(to) = &args.to {
        if to.decimals() == 3 {
            report!("--to keeps the change of that time; --before undoes it, too");
        }
        return Ok(back_to(including(to, now)?));
    }
    if let Some(before) = &args.before {
        return Ok(back_to(just_before(moment::read(before, now)?.time)));
    }
    if let (Some(from), Some(name)) = (&args.from, &args.client) {
        let from = moment::read(from, now)?.time;
        let until = args.until.as_ref().map(|until| including(until, now));
        let period = period(client, &keys, name, (from, until.unwrap_or(Ok(now))?)).await?;
        let changes = format::plural(period.changes as usize, "change");
        let heading = format!(
            "undo {changes} by {} from {}",
            format::printable(name),
            time_text(from, times)
        );
        let period = Some(period);
        return Ok((
            Wanted {
                period,
                ..since(just_before(from), true)
            },
            heading,
        ));
    }
    if args.client.is_some() {
        return Err(CliError::usage(
            "for one key, --client needs --from TIME; `ringmaster history KEY` shows the times and clients of its changes",
        ));
    }
    let (latest, coverage) = selection::latest_change(client, &keys, None, None).await?;
    if history::is_off(&coverage) && !args.incomplete {
        return Err(CliError::refused(
            history::why_off(client, &keys, &coverage).await,
        ));
    }
    let Some(change) = latest.map(|latest| latest.version) else {
        let (hint, why) = (prefix_hint(&keys), history::completeness(&coverage, times));
        return Err(CliError::refused(format!(
            "no change is known{hint}; {why}"
        )));
    };
    let (by, at) = (authors_text(&change.clients), time_text(change.at, times));
    let wanted = since(just_before(change.at), change.change == ChangeKind::Created);
    Ok((wanted, format!("undo the change by {by} at {at}")))
}

/// A time between two versions of one millisecond needs all its digits.
fn shown(time: Timestamp, times: &TimeFormat) -> String {
    match time.subsec_nanosecond() % 1_000_000 {
        ..=0xffff if time.subsec_nanosecond() > 0 => times.full(time, 9),
        _ => time_text(time, times),
    }
}

async fn period(
    client: &Client,
    keys: &Keys,
    name: &str,
    (from, until): (Timestamp, Timestamp),
) -> Result<Period> {
    if until < from {
        return Err(CliError::usage("--until is earlier than --from"));
    }
    let period = Period::read(client, keys, name, (from, until)).await?;
    if period.changes == 0 {
        return Err(CliError::refused(format!(
            "no change by {name:?} is known in that period{}",
            prefix_hint(keys)
        )));
    }
    Ok(period)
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
    let Some(coverage) = preview
        .coverage
        .as_ref()
        .filter(|_| wanted.summary(preview).is_incomplete)
    else {
        return Ok(());
    };
    let mut why = history::completeness(coverage, times);
    if coverage.complete_since.is_some() {
        why = format!(
            "{why}, which is after {}: {}",
            time_text(wanted.to, times),
            history::gaps(coverage)
        );
    }
    if !may_be_incomplete && history::is_off(coverage) {
        let why = history::why_off(client, &wanted.keys, coverage).await;
        return Err(CliError::refused(format!(
            "{why}; without history, revert a change set by its name, or restore a backup"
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

/// Has the command that applies a plan again, and prints it unless the revert comes to its end.
struct Unfinished(Option<String>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(command) = &self.0 {
            report!("to apply the same plan again, run: {command}");
        }
    }
}

pub async fn apply(
    client: &Client,
    (path, summary): (&Path, Summary),
    document: Document<'_>,
    output: Output,
) -> Result<Exit> {
    let plan = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    // not the same command: by then, an age such as `10m` means a later time
    let mut unfinished = Unfinished(Some(apply_command(client, path)));
    let applied = to_time::apply(client, &plan, summary.steps, OBSERVER).await;
    if applied.as_ref().is_err_and(anyhow::Error::is::<Outdated>) {
        unfinished.0 = None;
        plan::discard_if_temporary(path);
        return Err(CliError::refused(Outdated.to_string()));
    }
    let applied = applied.map_err(CliError::of_bulk)?;
    unfinished.0 = None;
    plan::discard_if_temporary(path);
    report::applied(&applied, summary, &document, output)
}
