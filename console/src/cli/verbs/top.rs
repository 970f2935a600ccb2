//! `ringmaster top`: one report of what applications do to the cluster.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_client::{Client, admin::time_left};
use ringmaster_data::bulk::cluster_time;
use ringmaster_ops::{
    cluster::{
        locks::Held,
        top::{cause, client_name, missing_note, operation_name, rate, share_of},
    },
    collect::top::Report,
    format::{age, between, bytes, count, key_line, whole},
};
use ringmaster_shared::{
    api::top::{Load, TopResponse, WINDOW_SECONDS},
    time::{Moment, TimeFormat},
};

use super::list::{held_json, note_hidden_locks};
use crate::{
    cli::{args::TopArgs, error::Result, moment, table::Table},
    exit::{self, Exit},
    output::report,
};

/// Stands for the keys that the token may not read.
pub(super) const OTHER: &str = "(other)";

pub async fn run(client: &Client, args: &TopArgs) -> Result<Exit> {
    let now = cluster_time(client).await.unwrap_or(Timestamp::now());
    let at = args.at.as_ref().map(|at| time_of(at, now)).transpose()?;
    let query = args.query(at);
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
    let times = args.output.output.times();
    let mut text = lines(&top, &held, &args.prefix, now, &times);
    if let Some(at) = query.at {
        let start =
            at - Duration::from_secs(at.as_second().cast_unsigned() % WINDOW_SECONDS as u64);
        let start = times.full(start, 0);
        text[0] = format!("{WINDOW_SECONDS} s from {start}: {}", totals(&top));
    }
    args.output.output.print(&document, text)?;
    Ok(exit::OK)
}

fn time_of(at: &Moment, now: Timestamp) -> Result<Timestamp> {
    let reading = moment::read(at, now)?;
    // the dashboard names a period by the time of day at its end
    let is_end = !reading.is_age && !at.has_date();
    Ok(reading.time - Duration::from_secs(is_end.into()))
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
    let requests = per_second(top, top.total.requests);
    let refused = per_second(top, top.total.refused);
    let traffic = traffic(top, top.total.bytes);
    format!("{requests} requests/s, {refused} refused/s, {traffic}")
}

fn lines(
    top: &TopResponse,
    locks: &[(Held, u64)],
    prefix: &str,
    now: Timestamp,
    times: &TimeFormat,
) -> Vec<String> {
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
        logged_requests(top, now, times),
    ];
    for table in tables.into_iter().filter(|t| t.len() > 1) {
        lines.push(String::new());
        lines.extend(table);
    }
    lines
}

fn mark(top: &TopResponse, n: f64) -> &'static str {
    if top.estimated && n > 0.0 { "~" } else { "" }
}

fn per_second(top: &TopResponse, n: f64) -> String {
    format!("{}{}", mark(top, n), rate(n))
}

fn traffic(top: &TopResponse, n: f64) -> String {
    format!("{}{}/s", mark(top, n), bytes(whole(n)))
}

fn with_load<'a, T>(table: Table<'a, T>, top: &TopResponse, load: fn(&T) -> Load) -> Table<'a, T> {
    table
        .right("REQ/s", |r| per_second(top, load(r).requests))
        .right("READS/s", |r| per_second(top, load(r).reads))
        .right("WRITES/s", |r| per_second(top, load(r).writes))
        .right("REFUSED/s", |r| per_second(top, load(r).refused))
        .right("TRAFFIC", |r| traffic(top, load(r).bytes))
        .right("SHARE", |r| share_of(load(r).weight(), top.total.weight()))
}

fn prefixes(top: &TopResponse, prefix: &str) -> Vec<String> {
    let rows = top.prefixes.iter();
    let rows = rows.map(|row| (folder_name(&row.prefix, prefix), row.load));
    let other = (top.other.requests > 0.0).then(|| (OTHER.to_owned(), top.other));
    let rows: Vec<_> = rows.chain(other).collect();
    let table = Table::of(&rows).left("PREFIX", |(name, _)| name);
    with_load(table, top, |(_, load)| *load).lines()
}

fn keys(top: &TopResponse) -> Vec<String> {
    let table = Table::of(&top.keys).left("HOT KEY", |row| match (row.listing, row.key.as_str()) {
        (true, "") => "(listing of all keys)".to_owned(),
        (true, prefix) => format!("{} (listing)", key_line(prefix)),
        (false, key) => key_line(key).into_owned(),
    });
    with_load(table, top, |row| row.load).lines()
}

fn clients(top: &TopResponse) -> Vec<String> {
    let name = |name: &str| if name.is_empty() { "-" } else { name }.to_owned();
    let table = Table::of(&top.clients)
        .left("TOKEN", |row| name(&row.client.token))
        .left("ADDRESS", |row| name(&row.client.address))
        .left("AGENT", |row| name(&row.client.agent));
    let table = with_load(table, top, |row| row.load);
    table.right("WATCHES", |row| count(row.watches)).lines()
}

fn lock_table(locks: &[(Held, u64)], now: Timestamp) -> Vec<String> {
    let left = |ttl| age(time_left(ttl));
    Table::of(locks)
        .left("LOCK", |(lock, _)| key_line(&lock.key))
        .left("HOLDER", |(lock, _)| &lock.claim.holder)
        .right("HELD", |(lock, _)| age(between(lock.claim.since, now)))
        .right("TTL", |(lock, _)| lock.ttl.map_or("none".to_owned(), left))
        .right("WAITERS", |(_, waiters)| count(*waiters))
        .lines()
}

fn logged_requests(top: &TopResponse, now: Timestamp, times: &TimeFormat) -> Vec<String> {
    Table::of(&top.requests)
        .left("SLOW OR REFUSED", |request| times.recent(request.at, now))
        .left("NODE", |request| &request.node)
        .left("REQUEST", |request| {
            let key = request.key.as_deref().map(key_line).unwrap_or_default();
            format!("{} {key}", operation_name(request))
        })
        .left("CLIENT", |request| client_name(&request.client))
        .right("COUNT", |request| count(request.repeats + 1))
        .right("STATUS", |request| request.status)
        .right("TOOK", |request| format!("{} ms", count(request.took_ms)))
        .left("CAUSE", cause)
        .lines()
}

#[cfg(test)]
mod tests {
    use crate::ops_fixture::{usage, utc};

    use super::*;

    #[test]
    fn a_report_has_the_lists_with_rows_and_shows_names_as_text() {
        let mut top = usage::top(&[("web", "user:\x1b[2J", 1500.0), ("", "cart:1", 0.5)]);
        top.estimated = true;
        top.requests.push(usage::request("web", "user:1"));
        let text = lines(&top, &[], "", utc(), &TimeFormat::Script).join("\n");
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
}
