//! `ringmaster history`: the changes of a key or prefix, and the purge of their values.

mod change_sets;

use jiff::Timestamp;
use ringmaster_client::{Client, history::Keys};
use ringmaster_data::{
    bulk::cluster_time,
    history::{self, Change, Changes, Wanted, diff, has_effect, time_text},
    live::WrittenSince,
};
use ringmaster_ops::{
    doctor::fix::connection_flags,
    format::{self, key_line},
};
use ringmaster_shared::{
    api::change_sets::ChangeSet,
    folder::DELIMITERS,
    time::{Moment, TimeFormat},
};
use serde::Serialize;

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

#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    found: &'a Changes,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    written_since: &'a [WrittenSince],
}

pub async fn run(client: &Client, args: &HistoryArgs) -> Result<Exit> {
    if args.purge {
        return purge(client, args).await;
    }
    if args.lists_change_sets() {
        return change_sets::run(client, args).await;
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
    let mut found = history::with_change_sets(client, &wanted).await?;
    if let (Keys::Key(name), [], Output::Table) =
        (&wanted.keys, &found.changes[..], args.output.output)
        && DELIMITERS.iter().any(|end| name.ends_with(end))
    {
        report!("no change of the key {name:?} is known, so it is read as --prefix");
        wanted.keys = Keys::Prefix(name.clone());
        found = history::with_change_sets(client, &wanted).await?;
    }
    let (output, times) = (args.output.output, &args.output.output.times());
    let tables = [
        change_sets::lines(&found.change_sets, times),
        lines(&found.changes, &wanted, times),
    ];
    let tables: Vec<_> = tables
        .into_iter()
        .filter(|table| !table.is_empty())
        .collect();
    let written = change_sets::written_since(client, &wanted, &found).await?;
    let document = Document {
        found: &found,
        written_since: &written,
    };
    output.print(&document, tables.join(&String::new()))?;
    change_sets::report_written(&written, &found.change_sets);
    if let Some(why) = &found.change_sets_error {
        report!("the change sets cannot be listed: {why}");
    }
    match found.changes.last() {
        None if !found.change_sets.is_empty() => {}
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
            let what = if found.change_sets.is_empty() {
                "history"
            } else {
                "history of single changes"
            };
            report!("the {what} is incomplete: {why}");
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
    let latest = changes.next().filter(|change| {
        found.follows_change_sets(change)
            && change
                .previous
                .as_ref()
                .is_none_or(|previous| !previous.purged)
    });
    if let Some(change) = latest {
        let what = match wanted.until {
            Some(_) => "the last of these changes, and all later ones of its key",
            None => "the latest change",
        };
        // without --yes: pasted later, it would also undo what has followed
        let command = revert_command(client, change.undo_arguments(times), None);
        offer(&format!("to see the plan that undoes {what}:"), &command);
    }
    change_sets::offer_undo(client, found.change_sets.iter().find(|set| set.is_live));
}

fn offer(what: &str, command: &str) {
    report!("{what}");
    to_stderr(format_args!("  {command}"));
}

/// The command that undoes a change set.
pub fn undo_command(client: &Client, set: &ChangeSet) -> String {
    revert_command(
        client,
        vec!["--change-set".to_owned(), set.id.clone()],
        Some("--yes"),
    )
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
        report!(
            "it also deletes the plans of the change sets that may have such values, so that they cannot be reverted"
        );
        report!("times and clients stay, and so do backups and commit logs");
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let done = if args.keep_current {
        client.write(|node| node.purge_replaced(&keys)).await
    } else {
        client.purge_history(&keys).await
    };
    let done = match done {
        Ok(done) => done,
        // an incomplete purge has its result in the details
        Err(error) => {
            serde_json::from_value(error.details().clone()).map_err(|_| CliError::Order(error))?
        }
    };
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
    let plans = (done.change_sets > 0).then(|| {
        format!(
            "deleted the plans of {}",
            format::plural(done.change_sets as usize, "change set")
        )
    });
    args.output
        .output
        .print(&done, purged.chain(plans).chain(failed))?;
    if done.failed.is_empty() {
        if done.change_sets == 0 && done.purged.values().all(|entries| *entries == 0) {
            report!("no journal had a value{}", prefix_hint(&keys));
        }
        return Ok(exit::OK);
    }
    let names = format::names(&done.failed.keys().collect::<Vec<_>>());
    Err(CliError::failed(format!(
        "the values may still be on {names}; purge again, and check the result"
    )))
}
