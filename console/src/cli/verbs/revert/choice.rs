//! What a revert undoes: everything since a time, the latest change of a key, or a series.

use jiff::Timestamp;
use ringmaster_client::{
    Client,
    history::{ChangeKind, KeyVersion, Keys},
};
use ringmaster_ops::{
    data::history::{
        self, CHANGES_MAX, authors_text, just_before,
        revert::Wanted,
        series::{self, Series},
        time_text,
    },
    format,
};
use ringmaster_shared::time::BareTime;

use crate::{
    cli::{
        args::RevertArgs,
        error::{CliError, Result},
        moment,
        verbs::history::{including, prefix_hint},
    },
    output::report,
};

/// Also returns the line that names the change, if the operator has pointed at one.
pub async fn of(
    client: &Client,
    args: &RevertArgs,
    now: Timestamp,
) -> Result<(Wanted, Option<String>)> {
    let since = |to, deletes| Wanted {
        keys: args.keys(),
        to,
        deletes: deletes || args.delete,
        series: None,
    };
    if let Some(to) = &args.to {
        if to.decimals() == 3 {
            report!("--to keeps the change of that time; --before undoes it, too");
        }
        return Ok((since(including(to, now)?, false), None));
    }
    if let Some(before) = &args.before {
        let time = moment::read(before, now, BareTime::Utc)?.time;
        return Ok((since(just_before(time), false), None));
    }
    let (keys, change) = (args.keys(), pointed_at(client, args, now).await?);
    let (by, at) = (authors_text(&change.clients), time_text(change.at));
    if matches!(keys, Keys::Key(_)) && args.series.is_none() && args.client.is_none() {
        let wanted = since(just_before(change.at), change.change == ChangeKind::Created);
        return Ok((wanted, Some(format!("undo the change by {by} at {at}"))));
    }
    let instead = "--before TIME undoes the changes of all clients since a time";
    if change.clients.is_empty() {
        return Err(CliError::refused(format!(
            "the client of the change at {at} is unknown; {instead}"
        )));
    }
    let Some(series) = Series::around(client, &keys, &change).await? else {
        return Err(CliError::refused(format!(
            "{by} is still writing these keys; stop it first, or {instead}"
        )));
    };
    let changes = format::plural(series.changes as usize, "change");
    let took = format::age(format::between(series.first, series.last));
    let line = format!(
        "undo {changes} by {by} in {took} from {}",
        time_text(series.first)
    );
    let wanted = since(just_before(series.first), true);
    Ok((
        Wanted {
            series: Some(series),
            ..wanted
        },
        Some(line),
    ))
}

/// The change at the time of `--series`, or else the latest one.
async fn pointed_at(client: &Client, args: &RevertArgs, now: Timestamp) -> Result<KeyVersion> {
    let reading = args
        .series
        .as_ref()
        .map(|at| moment::read(at, now, BareTime::Utc))
        .transpose()?;
    let (keys, period) = (
        args.keys(),
        reading.map(|reading| (reading.time, reading.end)),
    );
    let found = series::latest(client, &keys, period, args.client.as_deref()).await?;
    if history::is_off(&found.coverage) && !args.incomplete {
        return Err(CliError::refused(
            history::why_off(client, &keys, &found.coverage).await,
        ));
    }
    let mut versions = found.changes.into_iter().map(|change| change.version);
    let Some(latest) = versions.next() else {
        let by = args
            .client
            .as_ref()
            .map(|name| format!(" by {name:?}"))
            .unwrap_or_default();
        return Err(CliError::refused(match period {
            _ if found.more => format!(
                "none of the latest {CHANGES_MAX} changes is one{by} to undo; give the time of one with --series"
            ),
            Some((time, _)) => format!(
                "no change{by} is known at {}; give a time that `history` prints",
                time_text(time)
            ),
            None => format!(
                "no change{by} is known{}; {}",
                prefix_hint(&keys),
                history::completeness(&found.coverage)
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
