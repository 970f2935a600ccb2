//! `ringmaster top`: one report of what applications do to the cluster.

use jiff::Timestamp;
use ringmaster_client::{Client, admin::time_left};
use ringmaster_ops::data::bulk::cluster_time;
use ringmaster_ops::{
    cluster::{
        locks::Held,
        top::{cause, client_name, missing_note, operation_name, rate, share_of},
    },
    collect::top::Report,
    format::{age, between, bytes, count, event_time, key_line, whole},
};
use ringmaster_shared::api::top::{Load, TopResponse, WINDOW_SECONDS};

use super::list::{held_json, note_hidden_locks};
use crate::{
    cli::{
        args::TopArgs,
        error::Result,
        table::{
            Align::{self, Left, Right},
            Table,
        },
    },
    exit::{self, Exit},
    output::report,
};

/// Stands for the keys that the token may not read.
pub(super) const OTHER: &str = "(other)";
const LOAD_COLUMNS: [&str; 6] = [
    "REQ/s",
    "READS/s",
    "WRITES/s",
    "REFUSED/s",
    "TRAFFIC",
    "SHARE",
];

pub async fn run(client: &Client, args: &TopArgs) -> Result<Exit> {
    let now = cluster_time(client).await.unwrap_or(Timestamp::now());
    let query = args.query(now);
    let Report { top, locks } = Report::take(client, &query).await?;
    if let Some(note) = missing_note(&top.missing) {
        report!("the report is {note}");
    }
    let mut document = serde_json::to_value(&top).map_err(anyhow::Error::from)?;
    let mut held = Vec::new();
    match locks {
        None => {}
        Some(Err(error)) => report!("cannot list the locks: {error}"),
        Some(Ok(locks)) => {
            if locks.is_partial {
                report!("locks may be missing, because too few replicas have responded");
                document["locks_partial"] = true.into();
            }
            note_hidden_locks(client, &args.prefix).await;
            if locks.has_more {
                report!("there are more locks; `ringmaster list --locks` shows all");
            }
            held = locks.held;
            let with_waiters = held.iter().map(|(lock, waiters)| {
                let mut lock = held_json(lock);
                lock["waiters"] = (*waiters).into();
                lock
            });
            document["locks"] = with_waiters.collect();
        }
    }
    let mut text = lines(&top, &held, &args.prefix, now);
    if let Some(at) = query.at {
        let start = at
            - std::time::Duration::from_secs(
                at.as_second().cast_unsigned() % WINDOW_SECONDS as u64,
            );
        text[0] = format!("{WINDOW_SECONDS} s from {start:.0}: {}", totals(&top));
    }
    args.output.output.print(&document, text)?;
    Ok(exit::OK)
}

/// The name of a row of folders. The requested prefix stands for the keys in no folder below it.
pub(super) fn folder_name(folder: &str, requested: &str) -> String {
    match folder {
        "" => "(no folder)".to_owned(),
        _ if folder == requested => format!("{} (no subfolder)", key_line(folder)),
        _ => key_line(folder).into_owned(),
    }
}

fn totals(top: &TopResponse) -> String {
    let [requests, _, _, refused, traffic, _] = figures(top, top.total);
    format!("{requests} requests/s, {refused} refused/s, {traffic}")
}

fn lines(top: &TopResponse, locks: &[(Held, u64)], prefix: &str, now: Timestamp) -> Vec<String> {
    let mut lines = vec![format!("last {WINDOW_SECONDS} s: {}", totals(top))];
    lines.extend(
        top.limits
            .iter()
            .map(|limit| ringmaster_ops::operations::limits::sentence(limit, now)),
    );
    let tables = [
        prefixes(top, prefix),
        keys(top),
        clients(top),
        lock_table(locks, now),
        logged_requests(top, now),
    ];
    for table in tables.iter().map(Table::lines).filter(|t| t.len() > 1) {
        lines.push(String::new());
        lines.extend(table);
    }
    lines
}

fn load_table(names: &[&'static str], further: &[&'static str]) -> Table {
    let names = names.iter().map(|name| (*name, Left));
    let figures = LOAD_COLUMNS
        .iter()
        .chain(further)
        .map(|name| (*name, Right));
    let columns: Vec<(_, Align)> = names.chain(figures).collect();
    Table::new(&columns)
}

/// The cells of [`LOAD_COLUMNS`].
fn figures(top: &TopResponse, load: Load) -> [String; 6] {
    let mark = |n: f64| if top.estimated && n > 0.0 { "~" } else { "" };
    let per_second = |n| format!("{}{}", mark(n), rate(n));
    [
        per_second(load.requests),
        per_second(load.reads),
        per_second(load.writes),
        per_second(load.refused),
        format!("{}{}/s", mark(load.bytes), bytes(whole(load.bytes))),
        share_of(load.weight(), top.total.weight()),
    ]
}

fn prefixes(top: &TopResponse, prefix: &str) -> Table {
    let mut table = load_table(&["PREFIX"], &[]);
    let rows = top.prefixes.iter();
    let rows = rows.map(|row| (folder_name(&row.prefix, prefix), row.load));
    let other = (top.other.requests > 0.0).then(|| (OTHER.to_owned(), top.other));
    for (name, load) in rows.chain(other) {
        table.row([name].into_iter().chain(figures(top, load)));
    }
    table
}

fn keys(top: &TopResponse) -> Table {
    let mut table = load_table(&["HOT KEY"], &[]);
    for row in &top.keys {
        let name = match (row.listing, row.key.as_str()) {
            (true, "") => "(listing of all keys)".to_owned(),
            (true, prefix) => format!("{} (listing)", key_line(prefix)),
            (false, key) => key_line(key).into_owned(),
        };
        table.row([name].into_iter().chain(figures(top, row.load)));
    }
    table
}

fn clients(top: &TopResponse) -> Table {
    let mut table = load_table(&["TOKEN", "ADDRESS", "AGENT"], &["WATCHES"]);
    for row in &top.clients {
        let id = &row.client;
        let names = [&id.token, &id.address, &id.agent];
        let names = names.map(|name| if name.is_empty() { "-" } else { name }.to_owned());
        let cells = names.into_iter().chain(figures(top, row.load));
        table.row(cells.chain([count(row.watches)]));
    }
    table
}

fn lock_table(locks: &[(Held, u64)], now: Timestamp) -> Table {
    let mut table = Table::new(&[
        ("LOCK", Left),
        ("HOLDER", Left),
        ("HELD", Right),
        ("TTL", Right),
        ("WAITERS", Right),
    ]);
    for (lock, waiters) in locks {
        table.row([
            key_line(&lock.key).into_owned(),
            lock.claim.holder.clone(),
            age(between(lock.claim.since, now)),
            lock.ttl
                .map_or("none".to_owned(), |ttl| age(time_left(ttl))),
            count(*waiters),
        ]);
    }
    table
}

fn logged_requests(top: &TopResponse, now: Timestamp) -> Table {
    let mut table = Table::new(&[
        ("SLOW OR REFUSED", Left),
        ("NODE", Left),
        ("REQUEST", Left),
        ("CLIENT", Left),
        ("COUNT", Right),
        ("STATUS", Right),
        ("TOOK", Right),
        ("CAUSE", Left),
    ]);
    for request in &top.requests {
        let key = request.key.as_deref().map(key_line).unwrap_or_default();
        table.row([
            event_time(request.at, now),
            request.node.to_string(),
            format!("{} {key}", operation_name(request)),
            client_name(&request.client),
            count(request.repeats + 1),
            request.status.to_string(),
            format!("{} ms", count(request.took_ms)),
            cause(request),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use crate::ops_fixture::{usage, utc};
    use fake_node::{FakeNode, document, refused};
    use ringmaster_shared::error::ErrorCode;

    use super::*;
    use crate::cli::verbs::tests::exit_code;

    #[test]
    fn a_report_has_the_lists_with_rows_and_shows_names_as_text() {
        let mut top = usage::top(&[("web", "user:\x1b[2J", 1500.0), ("", "cart:1", 0.5)]);
        top.estimated = true;
        top.requests.push(usage::request("web", "user:1"));
        let text = lines(&top, &[], "", utc()).join("\n");
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "last 10 s: ~1,501 requests/s, 0 refused/s, 0 B/s PREFIX",
            r#""user:\u001b[2J" ~1,500 ~1,500 0 0 0 B/s 99%"#,
            "- 10.0.1.11 curl ~0.5",
            "node-1 GET user:1 web at 10.0.1.11 1 200 340 ms slow on node-1",
        ] {
            assert!(words.contains(part), "{part}\n{text}");
        }
        assert!(!text.contains("LOCK") && !text.contains('\x1b'), "{text}");
    }

    #[tokio::test]
    async fn an_old_node_fails_both_reports() {
        let node = FakeNode::start(|request, _| match request {
            "GET /healthz" => fake_node::ok(&serde_json::json!({})),
            _ if request.contains("openapi") => document(&[]),
            _ => refused(ErrorCode::NotFound, "no such path"),
        })
        .await;
        for line in ["top --once", "du"] {
            let exit = exit_code(std::slice::from_ref(&node.address), line).await;
            assert_ne!(exit, exit::OK, "{line}");
        }
    }
}
