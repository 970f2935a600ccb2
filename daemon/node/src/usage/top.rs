//! The load of the cluster: the report of one member, and the sum of all.

use std::{cmp::Reverse, collections::BTreeMap};

use jiff::Timestamp;
use ringd_base::time::unix_ms;
use ringmaster_shared::api::top::{
    Absence, ClientId, ClientLoad, KeyLoad, Load, LoggedRequest, PrefixLoad, TopResponse,
    WINDOW_SECONDS, WatchKind, Watchers,
};
use serde::{Deserialize, Serialize};

use super::{Disclosure, Recorder, Scope, load};
use crate::facts::NodeFacts;

pub use super::load::ClientFilter;

/// What a report is about. Part of the protocol between nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Selection {
    pub scope: Scope,
    pub clients: ClientFilter,
    pub rows: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

pub(crate) fn of_past(
    recorder: &Recorder,
    facts: &NodeFacts,
    asked: &Selection,
    at: Timestamp,
) -> TopResponse {
    let period = recorder.past.lock().at(at.as_second().cast_unsigned());
    if at < facts.start_time {
        let missing = [(facts.id.clone(), Absence::Restarted)].into();
        return TopResponse {
            missing,
            ..TopResponse::default()
        };
    }
    let mut report = of_member(recorder, asked);
    let Some(period) = period else {
        return report;
    };
    let end_s = period.unix_s + 1;
    // the process was paused at that time
    if at.as_second().cast_unsigned() + 2 * (WINDOW_SECONDS as u64) < end_s {
        return TopResponse::default();
    }
    let within = end_s.saturating_sub(WINDOW_SECONDS as u64)..end_s;
    report
        .requests
        .retain(|request| within.contains(&request.at.as_second().cast_unsigned()));
    let mut rates = load::rates(&[period], end_s, (&asked.scope, &asked.clients), asked.rows);
    for row in &mut rates.clients {
        row.history.fill(row.load.requests);
    }
    TopResponse {
        requests: report.requests,
        ..rates
    }
}

pub(crate) fn of_member(recorder: &Recorder, asked: &Selection) -> TopResponse {
    let (scope, clients, rows) = (&asked.scope, &asked.clients, asked.rows);
    let now_s = unix_ms() / 1000;
    let seconds = recorder.sample.lock().window(now_s);
    let mut report = load::rates(&seconds, now_s, (scope, clients), rows);
    // the key as the client may see it, if the report is about it
    let shown = |key: Option<&str>, client: &ClientId| match scope.disclosure(key) {
        _ if !clients.matches_id(client) => None,
        Disclosure::Named(key) => Some(Some(key.to_owned())),
        Disclosure::Anonymous => Some(None),
        Disclosure::Excluded => None,
    };
    for (watched, count) in recorder.watchers.counts() {
        let (key, kind, client) = &*watched;
        if let Some(key) = shown(Some(key), client) {
            report.clients.push(ClientLoad {
                watches: count,
                ..idle(client.clone())
            });
            report.watches.push(Watchers {
                key,
                kind: *kind,
                client: client.clone(),
                count,
            });
        }
    }
    let logged = |request: &LoggedRequest| {
        Some(LoggedRequest {
            key: shown(request.key.as_deref(), &request.client)?,
            ..request.clone()
        })
    };
    report.requests = recorder.log.lock().entries().filter_map(logged).collect();
    merged([report], rows)
}

fn idle(client: ClientId) -> ClientLoad {
    ClientLoad {
        client,
        load: Load::default(),
        watches: 0,
        history: vec![0.0; WINDOW_SECONDS],
    }
}

/// Adds up equal rows, and keeps the first `rows` of each list.
pub(crate) fn merged(reports: impl IntoIterator<Item = TopResponse>, rows: usize) -> TopResponse {
    let mut sum = TopResponse::default();
    let mut prefixes: BTreeMap<String, Load> = BTreeMap::new();
    let mut keys: BTreeMap<(String, bool), Load> = BTreeMap::new();
    let mut clients: BTreeMap<ClientId, ClientLoad> = BTreeMap::new();
    let mut watches: BTreeMap<(Option<String>, WatchKind, ClientId), u64> = BTreeMap::new();
    for report in reports {
        sum.missing.extend(report.missing);
        sum.estimated |= report.estimated;
        sum.total += report.total;
        sum.other += report.other;
        sum.requests.extend(report.requests);
        for row in report.prefixes {
            *prefixes.entry(row.prefix).or_default() += row.load;
        }
        for row in report.keys {
            *keys.entry((row.key, row.listing)).or_default() += row.load;
        }
        for row in report.clients {
            let entry = clients.entry(row.client);
            let client = entry.or_insert_with_key(|id| idle(id.clone()));
            client.load += row.load;
            client.watches += row.watches;
            for (sum, requests) in client.history.iter_mut().zip(row.history) {
                *sum += requests;
            }
        }
        for row in report.watches {
            *watches.entry((row.key, row.kind, row.client)).or_default() += row.count;
        }
    }
    let prefix = |(prefix, load)| PrefixLoad { prefix, load };
    sum.prefixes = heaviest(prefixes.into_iter().map(prefix), rows, |row| &mut row.load);
    let key = |((key, listing), load)| KeyLoad { key, listing, load };
    sum.keys = heaviest(keys.into_iter().map(key), rows, |row| &mut row.load);
    let mut clients: Vec<_> = clients.into_values().collect();
    // the order among clients without requests
    clients.sort_by_key(|client| Reverse(client.watches));
    sum.clients = heaviest(clients, rows, |row| &mut row.load);
    for requests in sum.clients.iter_mut().flat_map(|row| &mut row.history) {
        *requests = requests.round();
    }
    let watch_row = |((key, kind, client), count)| Watchers {
        key,
        kind,
        client,
        count,
    };
    sum.watches = watches.into_iter().map(watch_row).collect();
    sum.watches.sort_by_key(|row| Reverse(row.count));
    sum.watches.truncate(rows);
    sum.requests.sort_by_key(|request| Reverse(request.at));
    sum.requests.truncate(rows);
    (sum.total, sum.other) = (rounded(sum.total), rounded(sum.other));
    sum
}

fn heaviest<T>(
    all: impl IntoIterator<Item = T>,
    rows: usize,
    load_of: impl Fn(&mut T) -> &mut Load,
) -> Vec<T> {
    let weighed = all.into_iter().map(|mut row| {
        let load = load_of(&mut row);
        *load = rounded(*load);
        (load.weight(), row)
    });
    let mut all: Vec<_> = weighed.collect();
    all.sort_by(|a, b| b.0.total_cmp(&a.0));
    all.into_iter().take(rows).map(|(_, row)| row).collect()
}

/// Without the digits that only sums of floats produce.
fn rounded(load: Load) -> Load {
    let round = |rate: f64| (rate * 1e4).round() / 1e4;
    Load {
        requests: round(load.requests),
        reads: round(load.reads),
        writes: round(load.writes),
        refused: round(load.refused),
        bytes: round(load.bytes),
    }
}
