//! `ringmaster history`: the changes of a key or prefix, and the purge of their values.

use jiff::Timestamp;
use ringmaster_client::{Client, history::Keys};
use ringmaster_ops::{
    data::{
        bulk::cluster_time,
        history::{self, Change, Wanted, diff, time_text},
    },
    format::{self, key_line},
};

use crate::{
    cli::{
        args::{HistoryArgs, Past},
        error::{CliError, Result},
        table::Table,
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(client: &Client, args: &HistoryArgs) -> Result<Exit> {
    if args.purge {
        return purge(client, args).await;
    }
    let wanted = Wanted {
        keys: args.keys(),
        since: time_of(client, args.since.as_ref()).await?,
        until: time_of(client, args.until.as_ref()).await?,
        limit: args.limit,
        has_values: args.diff,
    };
    let found = history::changes(client, &wanted).await?;
    args.output
        .output
        .print(&found, lines(&found.changes, &wanted))?;
    match found.changes.last() {
        None => report!("no change is known{}", prefix_hint(&wanted.keys)),
        Some(last) if found.more => {
            report!(
                "there are earlier changes; --until {} continues",
                history::time_before(last.version.at)
            );
        }
        Some(_) => {}
    }
    if history::is_off(&found.coverage) && matches!(wanted.keys, Keys::Key(_)) {
        report!(
            "history is not enabled for this key, so only its last write is known; to enable it, add a prefix of it to history.prefixes on all nodes"
        );
    } else {
        report!("{}", history::completeness(&found.coverage));
    }
    Ok(exit::OK)
}

pub async fn time_of(client: &Client, past: Option<&Past>) -> Result<Option<Timestamp>> {
    let Some(past) = past else { return Ok(None) };
    let now = cluster_time(client).await.map_err(of_reading)?;
    past.at(now).map(Some)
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

fn lines(changes: &[Change], wanted: &Wanted) -> Vec<String> {
    if changes.is_empty() {
        return Vec::new();
    }
    let mut table = Table::of(changes)
        .left("TIME", |change| time_text(change.version.at))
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
            .then(|| diff::lines(change))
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
        report!(
            "a purge removes every value of {which} from the history of all nodes, so that `revert` cannot restore them"
        );
        report!("times and clients stay, and so do current values, backups and commit logs");
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let done = client.purge_history(&keys).await.map_err(CliError::Order)?;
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
