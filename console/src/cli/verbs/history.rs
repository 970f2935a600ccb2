//! `ringmaster history`: the changes of a key or prefix, and the purge of their values.

use jiff::Timestamp;
use ringmaster_client::{Client, history::Keys};
use ringmaster_ops::{
    data::{
        bulk::cluster_time,
        history::{
            self, Change, Changes, Wanted, authors_text, diff, has_effect, series::is_unattributed,
            time_text,
        },
    },
    doctor::fix::connection_flags,
    format::{self, key_line},
};
use ringmaster_shared::{
    folder::DELIMITERS,
    time::{Moment, TimeFormat},
};

use crate::{
    cli::{
        args::HistoryArgs,
        error::{CliError, Result},
        moment,
        table::Table,
    },
    exit::{self, Exit},
    output::{Output, report, to_stderr},
};

/// The listing of a prefix offers to undo the latest series of so many clients.
const CLIENTS_OFFERED: usize = 3;

pub async fn run(client: &Client, args: &HistoryArgs) -> Result<Exit> {
    if args.purge {
        return purge(client, args).await;
    }
    let mut wanted = Wanted {
        keys: args.keys(),
        since: None,
        until: None,
        limit: args.limit,
        has_values: args.diff,
    };
    if args.since.is_some() || args.until.is_some() {
        let now = cluster_time(client).await.map_err(of_reading)?;
        let time = |given: Option<&Moment>| given.map(|given| including(given, now)).transpose();
        (wanted.since, wanted.until) = (time(args.since.as_ref())?, time(args.until.as_ref())?);
    }
    let mut found = history::changes(client, &wanted).await?;
    if let (Keys::Key(name), [], Output::Table) =
        (&wanted.keys, &found.changes[..], args.output.output)
        && DELIMITERS.iter().any(|end| name.ends_with(end))
    {
        report!("no change of the key {name:?} is known, so it is read as --prefix");
        wanted.keys = Keys::Prefix(name.clone());
        found = history::changes(client, &wanted).await?;
    }
    let (output, times) = (args.output.output, &args.output.output.times());
    output.print(&found, lines(&found.changes, &wanted, times))?;
    match found.changes.last() {
        None => report!("no change is known{}", prefix_hint(&wanted.keys)),
        Some(last) if found.more => {
            let until = times.full(history::just_before(last.version.at), 9);
            report!("there are earlier changes; --until {until} continues");
        }
        Some(_) => {}
    }
    if history::is_outage(&found.coverage) {
        report!(
            "the history is incomplete: {}",
            history::gaps(&found.coverage)
        );
        return Ok(exit::UNREACHABLE);
    }
    match &wanted.keys {
        _ if !history::is_off(&found.coverage) => {
            report!("{}", history::completeness(&found.coverage, times));
        }
        Keys::Key(_) => report!(
            "history is not enabled for this key, so only its last write is known; to enable it, add a prefix of it to history.prefixes on all nodes"
        ),
        keys @ Keys::Prefix(_) => {
            let why = history::why_off(client, keys, &found.coverage).await;
            report!("the history is incomplete: {why}");
        }
    }
    offer_undo(client, &found, &wanted, times);
    Ok(exit::OK)
}

/// The last time that a moment includes. `history` prints milliseconds, and a version may come later in its millisecond.
pub fn including(given: &Moment, now: Timestamp) -> Result<Timestamp> {
    let reading = moment::read(given, now)?;
    Ok(if given.decimals() == 3 {
        reading.end
    } else {
        reading.time
    })
}

/// Prints the commands that undo the latest changes of the listing.
fn offer_undo(client: &Client, found: &Changes, wanted: &Wanted, times: &TimeFormat) {
    let offer = |what: &str, arguments: Vec<String>| {
        report!("to undo {what} (without --yes, it only shows the plan):");
        to_stderr(format_args!(
            "  {}",
            revert_command(client, arguments, Some("--yes"))
        ));
    };
    let is_known = |change: &&Change| {
        found
            .coverage
            .complete_since
            .is_some_and(|since| since < change.version.at)
    };
    let mut changes = found
        .changes
        .iter()
        .filter(is_known)
        .filter(|change| has_effect(&change.version));
    let Keys::Prefix(prefix) = &wanted.keys else {
        let what = if wanted.until.is_some() {
            "the last of these changes, and all later ones"
        } else {
            "the latest change"
        };
        return changes
            .next()
            .filter(|change| {
                change
                    .previous
                    .as_ref()
                    .is_none_or(|previous| !previous.purged)
            })
            .map_or((), |change| offer(what, change.undo_arguments(times)));
    };
    let (mut offered, mut doubt) = (Vec::new(), "");
    for change in changes {
        let clients = &change.version.clients;
        if is_unattributed(&change.version) {
            doubt = ", but not the later changes of an unknown client";
        }
        if offered.len() < CLIENTS_OFFERED
            && !offered.contains(&clients)
            && let Some(arguments) = change.series_arguments(prefix, times)
        {
            offered.push(clients);
            offer(
                &format!(
                    "the last series of changes by {}{doubt}",
                    authors_text(clients)
                ),
                arguments,
            );
        }
    }
}

/// For a shell, with the flags that reach this cluster.
pub fn revert_command(client: &Client, mut arguments: Vec<String>, flag: Option<&str>) -> String {
    for word in &mut arguments {
        *word = format::shell_word(word);
    }
    let endpoints = format::shell_word(&client.endpoints().join(","));
    let flags = flag
        .map(str::to_owned)
        .into_iter()
        .chain(connection_flags(Some(&endpoints), client.access()));
    // only a key can follow `--`
    let end = arguments
        .iter()
        .position(|word| word == "--")
        .unwrap_or(arguments.len());
    arguments.splice(end..end, flags);
    format!("ringmaster revert {}", arguments.join(" "))
}

/// Keeps the exit code of a failed request.
pub fn of_reading(error: anyhow::Error) -> CliError {
    error
        .downcast()
        .map_or_else(CliError::Other, CliError::Read)
}

/// For an empty result, whose cause may be a forgotten `--prefix`.
pub fn prefix_hint(keys: &Keys) -> &'static str {
    match keys {
        Keys::Key(_) => " for exactly this key; --prefix selects all keys that begin with it",
        Keys::Prefix(_) => "",
    }
}

fn lines(changes: &[Change], wanted: &Wanted, times: &TimeFormat) -> Vec<String> {
    if changes.is_empty() {
        return Vec::new();
    }
    let mut table = Table::of(changes)
        .left("TIME", |change| time_text(change.version.at, times))
        .left("CHANGE", Change::kind)
        .left("TOKEN", |change| change.clients(|client| &client.token))
        .left("CLIENT", |change| change.clients(|client| &client.agent))
        .left("ADDRESS", |change| change.clients(|client| &client.address))
        .left("NODE", |change| &change.version.node_id);
    if let Keys::Prefix(_) = wanted.keys {
        table = table.left("KEY", |change| key_line(&change.key));
    }
    let mut rows = table.lines().into_iter();
    let mut lines = Vec::from_iter(rows.next());
    for (row, change) in rows.zip(changes) {
        lines.push(row);
        let diff = wanted
            .has_values
            .then(|| diff::lines(change, times))
            .into_iter()
            .flatten();
        lines.extend(diff.map(|(mark, line)| format!("  {} {line}", mark.sign())));
    }
    lines
}

async fn purge(client: &Client, args: &HistoryArgs) -> Result<Exit> {
    let keys = args.keys();
    if !args.yes {
        let which = match &keys {
            Keys::Key(key) => format!("the key {key:?}"),
            Keys::Prefix(prefix) => format!("all keys that begin with {prefix:?}"),
        };
        let values = if args.keep_current {
            "the replaced and deleted values"
        } else {
            "every value"
        };
        report!(
            "a purge removes {values} of {which} from the history of all nodes, so that `revert` cannot restore them"
        );
        if !args.keep_current {
            report!(
                "current values stay in the store, but after their next change or delete, `revert` cannot restore them either; --keep-current spares them"
            );
        }
        report!("times and clients stay, and so do backups and commit logs");
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let done = if args.keep_current {
        client.write(|node| node.purge_replaced(&keys)).await
    } else {
        client.purge_history(&keys).await
    };
    let done = done.map_err(CliError::Order)?;
    let purged = done.purged.iter().map(|(id, entries)| {
        format!(
            "{id}: purged {}",
            format::plural_of(*entries as usize, "entry", "entries")
        )
    });
    let failed = done
        .failed
        .iter()
        .map(|(id, why)| format!("{id}: not purged, {why}"));
    args.output.output.print(&done, purged.chain(failed))?;
    if done.purged.values().all(|entries| *entries == 0) {
        report!("no journal that answered had a value{}", prefix_hint(&keys));
    }
    if done.failed.is_empty() {
        return Ok(exit::OK);
    }
    let names = format::names(&done.failed.keys().collect::<Vec<_>>());
    Err(CliError::failed(format!(
        "the values may still be on {names}; purge again, and check the result"
    )))
}
