//! What a revert undoes: everything since a time, the latest change of a key, or a series.

use jiff::Timestamp;
use ringmaster_client::{
    Client,
    history::{ChangeKind, KeyVersion, Keys},
};
use ringmaster_ops::{
    data::history::{
        self, authors_text, just_before,
        revert::Wanted,
        selection,
        series::{Left, Series},
        time_text,
    },
    format,
};
use ringmaster_shared::time::TimeFormat;

use crate::{
    cli::{
        args::RevertArgs,
        error::{CliError, Result},
        moment,
        verbs::history::{including, prefix_hint},
    },
    output::report,
};

pub struct Choice {
    pub wanted: Wanted,
    /// The first line of the plan.
    pub heading: String,
    pub left: Option<Left>,
}

pub async fn of(client: &Client, args: &RevertArgs, now: Timestamp) -> Result<Choice> {
    let (keys, times) = (args.keys(), &args.output.output.times());
    let since = |to, deletes, heading| Choice {
        wanted: Wanted {
            keys: keys.clone(),
            to,
            deletes: deletes || args.delete,
            series: None,
        },
        heading,
        left: None,
    };
    let back_to = |to| since(to, false, format!("back to {}", shown(to, times)));
    if let Some(to) = &args.to {
        if to.decimals() == 3 {
            report!("--to keeps the change of that time; --before undoes it, too");
        }
        return Ok(back_to(including(to, now)?));
    }
    if let Some(before) = &args.before {
        let time = moment::read(before, now)?.time;
        return Ok(back_to(just_before(time)));
    }
    let mut series = if let (Some(from), Some(name)) = (&args.from, &args.client) {
        let from = moment::read(from, now)?.time;
        let until = args.until.as_ref().map(|until| including(until, now));
        of_period(client, &keys, name, (from, until.unwrap_or(Ok(now))?)).await?
    } else {
        let change = pointed_at(client, args, now).await?;
        if matches!(keys, Keys::Key(_)) && args.series.is_none() && args.client.is_none() {
            let (by, at) = (authors_text(&change.clients), time_text(change.at, times));
            let heading = format!("undo the change by {by} at {at}");
            let is_created = change.change == ChangeKind::Created;
            return Ok(since(just_before(change.at), is_created, heading));
        }
        let series = around(client, &keys, &change, args.client.as_deref(), times).await?;
        if let (None, Some(name)) = (&args.series, &args.client) {
            ensure_latest(client, &keys, (&series, name), now, times).await?;
        }
        series
    };
    let left = series.survey(client, &keys).await?;
    let heading = format!(
        "undo {} by {} in {} from {}",
        format::plural(series.changes as usize, "change"),
        authors_text(&series.clients),
        format::age(format::between(series.first, series.last)),
        time_text(series.first, times)
    );
    let mut choice = since(just_before(series.first), true, heading);
    (choice.wanted.series, choice.left) = (Some(series), left);
    Ok(choice)
}

/// A time between two versions of one millisecond needs all its digits.
fn shown(time: Timestamp, times: &TimeFormat) -> String {
    match time.subsec_nanosecond() % 1_000_000 {
        ..=0xffff if time.subsec_nanosecond() > 0 => times.full(time, 9),
        _ => time_text(time, times),
    }
}

async fn around(
    client: &Client,
    keys: &Keys,
    change: &KeyVersion,
    client_name: Option<&str>,
    times: &TimeFormat,
) -> Result<Series> {
    let instead = "--before TIME undoes the changes of all clients since a time";
    if change.clients.is_empty() {
        let at = time_text(change.at, times);
        return Err(CliError::refused(format!(
            "the client of the change at {at} is unknown; {instead}"
        )));
    }
    let series = Series::around(client, keys, change, client_name).await?;
    series.ok_or_else(|| {
        let by = authors_text(&change.clients);
        CliError::refused(format!(
            "{by} is still writing these keys; stop it first, or {instead}"
        ))
    })
}

/// A deploy whose coordinator has died has no known client, and the series before it is the good one.
async fn ensure_latest(
    client: &Client,
    keys: &Keys,
    (series, name): (&Series, &str),
    now: Timestamp,
    times: &TimeFormat,
) -> Result<()> {
    let Some(unknown) = selection::possible_successor(client, keys, (series, name), now).await?
    else {
        return Ok(());
    };
    let by = authors_text(&series.clients);
    let [unknown, known] = [unknown, series.last].map(|at| time_text(at, times));
    Err(CliError::refused(format!(
        "the client of the change at {unknown} is unknown, and may be {by}; --before {unknown} undoes that change \
         and all later ones, and --series {known} undoes the earlier series of {by}"
    )))
}

async fn of_period(
    client: &Client,
    keys: &Keys,
    name: &str,
    (from, until): (Timestamp, Timestamp),
) -> Result<Series> {
    if until < from {
        return Err(CliError::usage("--until is earlier than --from"));
    }
    let series = Series::within(client, keys, name, (from, until)).await?;
    if series.changes == 0 {
        return Err(CliError::refused(format!(
            "no change by {name:?} is known in that period{}",
            prefix_hint(keys)
        )));
    }
    Ok(series)
}

/// The change at the time of `--series`, or else the latest one.
async fn pointed_at(client: &Client, args: &RevertArgs, now: Timestamp) -> Result<KeyVersion> {
    let times = &args.output.output.times();
    let reading = args
        .series
        .as_ref()
        .map(|at| moment::read(at, now))
        .transpose()?;
    let (keys, period) = (
        args.keys(),
        reading.map(|reading| (reading.time, reading.end)),
    );
    let name = args.client.as_deref();
    let (versions, coverage) = if let Some(period) = period {
        selection::within(client, &keys, period, name).await?
    } else {
        let (latest, coverage) = selection::latest(client, &keys, name).await?;
        (Vec::from_iter(latest), coverage)
    };
    if history::is_off(&coverage) && !args.incomplete {
        return Err(CliError::refused(
            history::why_off(client, &keys, &coverage).await,
        ));
    }
    let mut versions = versions.into_iter();
    let Some(latest) = versions.next() else {
        let by = name.map(|name| format!(" by {name:?}")).unwrap_or_default();
        return Err(CliError::refused(match period {
            Some((time, _)) => format!(
                "no change{by} is known at {}; give a time that `history` prints",
                time_text(time, times)
            ),
            None => format!(
                "no change{by} is known{}; {}",
                prefix_hint(&keys),
                history::completeness(&coverage, times)
            ),
        }));
    };
    let is_open = period.is_some() && args.client.is_none();
    match versions.find(|other| is_open && other.clients != latest.clients) {
        Some(other) => Err(CliError::refused(format!(
            "both {} and {} changed keys at that time; name one with --client",
            authors_text(&latest.clients),
            authors_text(&other.clients)
        ))),
        None => Ok(latest),
    }
}
