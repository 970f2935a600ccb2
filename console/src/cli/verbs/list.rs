//! `ringmaster list`: the keys and folders with a prefix, page by page; or their values, locks or siblings.

use anyhow::Context;
use ringmaster_client::{
    Claim, Client, ErrorCode,
    admin::{BULK_PAGE, ListQuery, PATIENT_TIMEOUT},
};
use ringmaster_data::{archive::Entry, search, siblings};
use ringmaster_ops::{
    cluster::locks::Held,
    collect::{connect, holders},
    format::{key_line, printable},
};
use ringmaster_shared::{api::data::ListResponse, time::TimeFormat};
use serde_json::json;

use crate::{
    cli::{args::ListArgs, error::Result, long_work::OBSERVER, table::Table},
    exit::{self, Exit},
    output::{Output, is_closed, notice, print_text_lines, report},
};

pub async fn run(client: &Client, args: &ListArgs) -> Result<Exit> {
    if args.locks {
        return locks(client, args).await;
    }
    if args.siblings {
        return with_siblings(client, args).await;
    }
    let client = client.with_timeout(PATIENT_TIMEOUT);
    if args.values || args.contains.is_some() {
        return with_values(&client, args).await;
    }
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut cursor = args.cursor.clone();
    let (mut keys, mut folders) = (Vec::new(), Vec::new());
    let (mut lost_quorum, mut is_partial) = (None, false);
    let mut is_empty = cursor.is_none();
    while left > 0 {
        let query = ListQuery {
            prefix: &args.prefix,
            delimiters: &args.delimiter,
            counts: args.counts,
            sizes: false,
            partial: lost_quorum.is_some(),
            limit: left.min(BULK_PAGE),
            cursor: cursor.as_deref(),
        };
        let page = match client.read(|node| node.list(query)).await {
            Ok(page) => page,
            Err(error) if error.is(ErrorCode::QuorumNotMet) && lost_quorum.is_none() => {
                lost_quorum = Some(error);
                continue;
            }
            Err(error) => return Err(lost_quorum.unwrap_or(error).into()),
        };
        is_partial |= page.partial;
        is_empty &= page.keys.is_empty() && page.folders.is_empty();
        left = left.saturating_sub((page.keys.len() + page.folders.len()) as u64);
        if args.output.output == Output::Json {
            keys.extend(page.keys);
            folders.extend(page.folders);
        } else {
            print_lines(&page);
        }
        cursor = page.cursor;
        if cursor.is_none() || is_closed() {
            break;
        }
    }
    let mut document = json!({"keys": keys, "cursor": cursor});
    if !args.delimiter.is_empty() {
        document["folders"] = json!(folders);
    }
    if is_partial {
        document["partial"] = true.into();
    }
    args.output.output.json(&document)?;
    if let Some(error) = lost_quorum.filter(|_| is_partial) {
        report!(
            "the list lacks the keys that have no quorum: {}",
            error.why()
        );
        return Ok(exit::UNREACHABLE);
    }
    if let Some(meant) = subcommand_for(&args.prefix).filter(|_| is_empty) {
        report!(
            "tip: no key begins with {:?}; you may mean `ringmaster {meant}`",
            &*args.prefix
        );
    }
    Ok(exit::OK)
}

/// The subcommand that lists what a prefix seems to name.
fn subcommand_for(prefix: &str) -> Option<&'static str> {
    Some(match prefix {
        "nodes" | "members" => "members",
        "tokens" => "token list",
        "locks" => "list --locks",
        "limits" => "limit list",
        "keys" => "list",
        _ => return None,
    })
}

/// Keys and folders together, in byte order.
fn print_lines(page: &ListResponse) {
    let folders = page.folders.iter().map(|folder| {
        let bound = if folder.at_least { "+" } else { "" };
        let count = folder.count.map(|count| format!("\t{count}{bound}"));
        (&folder.prefix, count.unwrap_or_default())
    });
    let keys = page.keys.iter().map(|key| (key, String::new()));
    let mut lines: Vec<_> = keys.chain(folders).collect();
    lines.sort();
    print_text_lines(lines.iter().map(|(name, count)| match count.as_str() {
        "" => key_line(name),
        count => key_line(name) + count,
    }));
}

fn limit(args: &ListArgs) -> usize {
    usize::try_from(args.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX)
}

async fn with_values(client: &Client, args: &ListArgs) -> Result<Exit> {
    // without retries, so that an outage or a wrong token fails at once
    client.read(|node| node.keys(&args.prefix, 1, None)).await?;
    let mut left = limit(args);
    let print = |entries: &[Entry]| {
        let entries = &entries[..entries.len().min(left)];
        let mut lines = Vec::with_capacity(entries.len());
        for entry in entries {
            let key = key_line(&entry.key);
            match (args.output.output, args.values) {
                (Output::Json, true) => lines.push(entry.to_line()?),
                (Output::Json, false) => lines.push(json!({"key": entry.key}).to_string()),
                (Output::Table, false) => lines.push(key.into_owned()),
                (Output::Table, true) => lines.extend(entry.values.iter().map(|value| {
                    [
                        &key,
                        "\t",
                        &printable(search::one_line(&value.content).as_str()),
                    ]
                    .concat()
                })),
            }
        }
        print_text_lines(lines);
        left -= entries.len();
        Ok(left > 0 && !is_closed())
    };
    let text = args.contains.as_deref();
    search::entries(client, &args.prefix, text, notice, print).await?;
    Ok(exit::OK)
}

async fn with_siblings(client: &Client, args: &ListArgs) -> Result<Exit> {
    let keys = siblings::list(client, &args.prefix, limit(args), OBSERVER).await;
    let keys = keys.context("cannot list the keys that have siblings")?;
    let output = args.output.output;
    if output == Output::Table {
        print_text_lines(keys.iter().map(|key| key_line(key)));
    }
    output.json(&json!({"keys": keys}))?;
    Ok(exit::OK)
}

async fn locks(client: &Client, args: &ListArgs) -> Result<Exit> {
    let found = holders::list(client, &args.prefix, args.cursor.clone(), limit(args)).await?;
    note_hidden_locks(client, &args.prefix).await;
    let locks = found.iter().map(held_json);
    let document = json!({"locks": locks.collect::<Vec<_>>()});
    let times = args.output.output.times();
    let table = Table::of(&found)
        .left("LOCK", |lock| key_line(&lock.key))
        .left("HOLDER", |lock| &lock.claim.holder)
        .left("PID", |lock| lock.claim.pid)
        .left("SINCE", |lock| match times {
            TimeFormat::Script => lock.claim.since.to_string(),
            TimeFormat::Local(_) => times.full(lock.claim.since, 0),
        })
        .left("COMMAND", |lock| &lock.claim.command);
    args.output.output.print(&document, table.lines())?;
    Ok(exit::OK)
}

/// Nodes leave out the locks that the token may not read.
pub(super) async fn note_hidden_locks(client: &Client, prefix: &str) {
    if let Some((name, rights)) = connect::token(client).await
        && !rights.may_read(prefix)
    {
        report!("locks may be missing, because the token of {name} may not read all keys");
    }
}

pub(super) fn held_json(held: &Held) -> serde_json::Value {
    let mut lock = lock_json(&(held.key.clone(), held.claim.clone()));
    lock["ttl"] = held.ttl.into();
    lock
}

pub(super) fn lock_json((key, lock): &(String, Claim)) -> serde_json::Value {
    json!({
        "key": key, "holder": lock.holder, "pid": lock.pid,
        "command": lock.command, "since": lock.since,
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};
    use std::sync::{Arc, Mutex};

    use fake_node::{FakeNode, ok};

    use super::*;

    #[tokio::test]
    async fn pages_are_read_to_the_end_or_the_limit() {
        for (limit, requests) in [(None, 2), (Some(3), 2), (Some(2), 1)] {
            let asked = Arc::new(Mutex::new(Vec::new()));
            let log = Arc::clone(&asked);
            let node = FakeNode::start(move |request, _| {
                log.lock().expect("one thread").push(request.to_owned());
                if request.contains("&cursor=c1") {
                    return ok(&json!({"keys": ["a/3"]}));
                }
                ok(&json!({"keys": ["a/1", "a/2"], "cursor": "c1"}))
            })
            .await;
            let command = ListArgs::augment_args(clap::Command::new("list"));
            let parsed = ListArgs::from_arg_matches(&command.get_matches_from(["list", "a/"]));
            let wanted = ListArgs {
                limit,
                ..parsed.expect("valid")
            };
            let client = crate::ops_fixture::client(std::slice::from_ref(&node.address));
            let exit = run(&client, &wanted).await;
            assert_eq!(exit.expect("listed"), exit::OK);
            let asked = asked.lock().expect("one thread");
            assert_eq!(asked.len(), requests, "{limit:?}: {asked:?}");
            assert!(asked[0].contains("prefix=a%2F&limit="), "{asked:?}");
        }
    }
}
