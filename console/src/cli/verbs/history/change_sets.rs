//! The change sets in `ringmaster history`: their table, and the keys of one of them.

use std::{collections::BTreeSet, pin::pin};

use futures_util::TryStreamExt;
use ringmaster_client::Client;
use ringmaster_data::{
    change_sets::{self, NO_PLAN, counts_text, label, state_text, title},
    history::{self, Changes, Wanted, time_text},
    live::{self, WrittenSince},
    sync::Change,
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::{api::change_sets::ChangeSet, time::TimeFormat};

use super::{of_reading, offer, undo_command};
use crate::{
    cli::{
        args::HistoryArgs,
        error::{CliError, Result},
        table::{Table, or_dash},
        verbs::{restore::named, sync::print_change},
    },
    exit::{self, Exit},
    output::{is_closed, report},
};

/// Without keys, `history` lists all change sets, or those of one name.
pub async fn run(client: &Client, args: &HistoryArgs) -> Result<Exit> {
    let (output, name) = (args.output.output, args.change_set.as_deref());
    let found = change_sets::recent(client, args.keys().prefix(), name, args.limit).await?;
    let sets = &found.change_sets;
    output.print(&found, lines(sets, &output.times()))?;
    if found.more {
        report!("there are earlier change sets; --limit shows more");
    }
    let Some(name) = name else {
        if sets.is_empty() {
            report!(
                "no change set is known; `history KEY` and `history --prefix PREFIX` show single changes"
            );
        }
        return Ok(exit::OK);
    };
    if sets.is_empty() {
        return Err(CliError::failed(format!(
            "no change set that this token may read has the name or ID {name:?}"
        )));
    }
    for set in sets.iter().filter(|set| set.keys > 0) {
        if !set.counts.skipped_keys.is_empty() {
            let keys: Vec<_> = set
                .counts
                .skipped_keys
                .iter()
                .map(|key| format::shell_word(key))
                .collect();
            report!(
                "change set {} has skipped keys that clients changed first: {}",
                set.id,
                keys.join(", ")
            );
        }
        if args.diff && set.has_plan {
            output.lines([String::new(), format!("change set {}", set.id)]);
            print_plan(client, set, args).await?;
        } else if args.diff {
            report!(
                "the cluster does not have the values of change set {}: {NO_PLAN}",
                set.id
            );
        }
    }
    let mut prefixes = BTreeSet::new();
    for set in sets.iter().filter(|set| set.is_in_effect()) {
        offer_undo(client, prefixes.insert(&set.prefix).then_some(set));
    }
    Ok(exit::OK)
}

async fn print_plan(client: &Client, set: &ChangeSet, args: &HistoryArgs) -> Result<()> {
    let mut parts = pin!(change_sets::plans(client, &[set]));
    while !is_closed()
        && let Some((_, entries)) = parts.try_next().await?
    {
        for entry in entries {
            let [old, new] = [entry.old, entry.new].map(|value| value.map(change_sets::value));
            let change = Change::between(&entry.key, old.as_slice(), new.as_slice());
            print_change(change, true, args.output.output);
        }
    }
    Ok(())
}

pub fn offer_undo(client: &Client, set: Option<&ChangeSet>) {
    if let Some(set) = set.filter(|set| set.has_plan) {
        let kind = if set.is_revert { "the revert in " } else { "" };
        let what = format!(
            "to undo {kind}{} of {} (without --yes, it only shows the plan):",
            title(set),
            format::shell_word(&set.prefix)
        );
        offer(&what, &undo_command(client, set));
    }
}

/// Only for the present state of a prefix whose change sets are known.
pub async fn written_since(
    client: &Client,
    wanted: &Wanted,
    found: &Changes,
) -> Result<Vec<WrittenSince>> {
    let has_live = found.change_sets.iter().any(|set| set.is_live);
    if !has_live || wanted.until.is_some() || history::is_outage(&found.coverage) {
        return Ok(Vec::new());
    }
    let prefix = wanted.keys.prefix();
    let mut sets = change_sets::recent(client, prefix, None, usize::MAX)
        .await?
        .change_sets;
    for set in &mut sets {
        set.is_live &= found.change_sets.iter().any(|shown| shown.id == set.id);
    }
    live::written_since(client, prefix, &sets)
        .await
        .map_err(of_reading)
}

pub fn report_written(written: &[WrittenSince], sets: &[ChangeSet]) {
    for since in written {
        let Some(set) = sets.iter().find(|set| set.id == since.change_set) else {
            continue;
        };
        report!(
            "clients have written {}{} since {} of {}: {}",
            if since.more { "at least " } else { "" },
            format::plural(since.keys.len(), "key"),
            title(set),
            format::shell_word(&set.prefix),
            named(&since.keys)
        );
    }
}

pub fn lines(sets: &[ChangeSet], times: &TimeFormat) -> Vec<String> {
    if sets.is_empty() {
        return Vec::new();
    }
    Table::of(sets)
        .left("TIME", |set| time_text(set.began_at, times))
        .left("CHANGE SET", |set| label(set, sets))
        .left("ID", |set| &set.id)
        .left("STATE", state_text)
        .left("TOKEN", |set| {
            or_dash(Some(&set.client.token).filter(|token| !token.is_empty()))
        })
        .left("PREFIX", |set| {
            if set.is_hidden {
                "-".into()
            } else if set.prefix.is_empty() {
                "*".into()
            } else {
                key_line(&set.prefix)
            }
        })
        .left("KEYS", counts_text)
        .lines()
}
