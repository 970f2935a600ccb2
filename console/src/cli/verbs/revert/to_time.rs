//! The reverts that need key history: to a time, of the latest change of a key, and of a client's changes in a period.

use std::{fs::File, path::Path};

use anyhow::Context;
use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{
    Client,
    history::{ChangeKind, Keys, Skip},
};
use ringmaster_data::{
    bulk::cluster_time,
    change_sets::{self, PlannedKeys, title},
    history::{self, authors_text, just_before, time_text},
    plan::{self, Deployed, Outdated, Summary},
    revert::{
        Preview,
        period::Period,
        selection,
        times::{Towards, align},
        to_time::{self, Wanted},
    },
};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::change_sets::ChangeSet,
    time::{Moment, TimeFormat},
};

use super::{
    PlanFile, apply_command, print_diff,
    report::{self, Document},
    report_only_a_plan,
};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
        moment,
        verbs::history::{including, of_reading, prefix_hint, revert_command},
    },
    exit::{self, Exit},
    output::{Output, report},
};

pub async fn run(client: &Client, common: &Common, args: &RevertArgs) -> Result<Exit> {
    let (output, times) = (args.output.output, &args.output.output.times());
    let now = cluster_time(client).await.map_err(of_reading)?;
    let listed = change_sets::list(client, args.keys().prefix(), None).await?;
    let sets = &listed.change_sets;
    let (mut wanted, heading) = wanted(client, args, sets, now).await?;
    if args.yes {
        ensure_fixed(client, args, &wanted)?;
    }
    let mut knows_deploys = true;
    if let Keys::Prefix(_) = wanted.keys {
        wanted.deployed = Some(Deployed::of(&listed));
        if !wanted.deletes {
            let keys = to_time::deployed_since(client, sets, wanted.to).await?;
            knows_deploys = keys.is_some();
            wanted.deployed_keys = keys.unwrap_or_default();
        }
    }
    let plan = PlanFile::create(common, args)?;
    let preview = to_time::preview(client, &wanted, plan.file.as_file(), OBSERVER).await;
    let preview = preview.map_err(of_reading)?;
    let summary = wanted.summary(&preview);
    check(client, &preview, &wanted, args.incomplete, times).await?;
    if let Some(key) = preview.created.keys.first().filter(|_| !knows_deploys) {
        return Err(CliError::refused(format!(
            "a later change set may have created keys such as {key:?}, and its plan is gone or hidden from this token; \
             --delete deletes all keys that had no value then"
        )));
    }
    let ago = format::age(format::between(wanted.to, now));
    output.lines(report::preview_lines(
        format!("{heading}, {ago} ago"),
        &preview,
    ));
    if args.diff {
        print_diff(client, plan.file.as_file(), output).await?;
    }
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
        let plan = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let exit = apply(client, (&plan, path, summary), document, output).await?;
        discard_if_temporary(path);
        return Ok(exit);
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

/// Refuses a command line with which a retry would undo other changes.
fn ensure_fixed(client: &Client, args: &RevertArgs, wanted: &Wanted) -> Result<()> {
    let given = [&args.before, &args.to, &args.from, &args.until];
    let mut given = given.into_iter().flatten().peekable();
    let why = if given.peek().is_none() {
        "a retry would undo the revert"
    } else if given.any(Moment::is_age) {
        "an age would mean a later time in a retry"
    } else {
        return Ok(());
    };
    let full = |time| args.output.output.times().full(time, 9);
    let flags = match &wanted.period {
        Some(period) => vec![
            ("--client", period.client.clone()),
            ("--from", full(period.first)),
            ("--until", full(period.last)),
        ],
        None => vec![("--before", full(wanted.to + SignedDuration::from_nanos(1)))],
    };
    let switches = [
        ("--delete", wanted.deletes && wanted.period.is_none()),
        ("--incomplete", args.incomplete),
    ];
    let switches = switches.into_iter().filter(|(_, is_set)| *is_set);
    let flags: Vec<(&str, &str)> = flags
        .iter()
        .map(|(flag, value)| (*flag, &**value))
        .collect();
    let mut arguments = history::revert_arguments(&wanted.keys, &flags);
    arguments.splice(0..0, switches.map(|(flag, _)| flag.to_owned()));
    Err(CliError::Ambiguous(
        format!("--yes needs a fixed time, because {why}. Nothing was changed; add --yes to this:"),
        vec![revert_command(client, arguments, None)],
    ))
}

/// A time never splits a change set of a prefix. That of a key moves only to the end, as `history` prints the beginning.
fn aligned(sets: &[ChangeSet], keys: &Keys, time: Timestamp, towards: Towards) -> Timestamp {
    if matches!(keys, Keys::Key(_)) && towards == Towards::Beginning {
        return time;
    }
    let (time, split) = align(sets, time, towards);
    for set in split {
        let verb = if towards == Towards::End {
            "keeps"
        } else {
            "undoes"
        };
        report!(
            "that time is within {}, so the revert {verb} all of it",
            title(set)
        );
    }
    time
}

/// With the first line of the plan.
async fn wanted(
    client: &Client,
    args: &RevertArgs,
    sets: &[ChangeSet],
    now: Timestamp,
) -> Result<(Wanted, String)> {
    let (keys, times) = (args.keys(), &args.output.output.times());
    let since = |to, deletes| Wanted {
        keys: keys.clone(),
        to,
        deletes: deletes || args.delete,
        deployed_keys: PlannedKeys::default(),
        deployed: None,
        period: None,
    };
    let first = |given| -> Result<Timestamp> {
        Ok(aligned(
            sets,
            &keys,
            moment::read(given, now)?.time,
            Towards::Beginning,
        ))
    };
    let last = |given| -> Result<Timestamp> {
        Ok(aligned(sets, &keys, including(given, now)?, Towards::End))
    };
    let back_to = |to| (since(to, false), format!("back to {}", shown(to, times)));
    if let Some(to) = &args.to {
        if to.decimals() == 3 {
            report!("--to keeps the change of that time; --before undoes it, too");
        }
        return Ok(back_to(last(to)?));
    }
    if let Some(before) = &args.before {
        return Ok(back_to(just_before(first(before)?)));
    }
    if let (Some(from), Some(name)) = (&args.from, &args.client) {
        let from = first(from)?;
        let until = args.until.as_ref().map(last);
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
    let (latest, coverage) = selection::latest_change(client, &keys).await?;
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
    (plan, path, summary): (&File, &Path, Summary),
    document: Document<'_>,
    output: Output,
) -> Result<Exit> {
    // not the same command, which would also undo the changes that follow the preview
    let mut unfinished = Unfinished(Some(apply_command(client, path)));
    let applied = to_time::apply(client, plan, summary.steps, OBSERVER).await;
    if applied.as_ref().is_err_and(anyhow::Error::is::<Outdated>) {
        unfinished.0 = None;
        discard_if_temporary(path);
    }
    let applied = applied.map_err(CliError::of_bulk)?;
    unfinished.0 = None;
    let exit = report::applied(&applied, summary, &document, output);
    exit.inspect_err(|_| discard_if_temporary(path))
}

/// It holds values.
fn discard_if_temporary(path: &Path) {
    if plan::is_temporary(path) {
        drop(std::fs::remove_file(path));
    }
}
