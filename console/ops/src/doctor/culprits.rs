//! Names the client, key or prefix behind an overload, slow requests or a full disk.
//!
//! The names are only evidence: no finding or verdict depends on them. A name must dominate the figures, and the
//! figures must be from the time of the problem; otherwise the finding names none.

use ringmaster_shared::{
    api::{
        health::StorageStatus,
        top::{Load, LoggedRequest, TopResponse, WINDOW_SECONDS},
    },
    error::ErrorCode,
    id::NodeId,
    member::Lifecycle,
};

use super::{Finding, case::Case, code::Code};
use crate::{
    cluster::{
        Cluster,
        top::{cause, client_name, is_costly, missing_note, operation_name, rate, share_of},
    },
    format::{bytes, count, key_line, plural, whole},
};

/// Slow requests count for as long as a node reports its failures.
const RECENT_MS: u64 = 30_000;
const SLOW_REQUESTS_MIN: u64 = 3;
/// Less data does not fill a disk; another program does.
const FILLS_BYTES_MIN: f64 = 50e6;

/// The reports that may explain some findings, and the locks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Inquiry {
    pub top: bool,
    pub sizes: bool,
    pub locks: bool,
}

impl Inquiry {
    pub fn of(cluster: &Cluster, findings: &[Finding]) -> Self {
        let serves = cluster.status.iter().any(|viewer| {
            viewer.value.replication.quorum_available
                && viewer.value.node.lifecycle == Lifecycle::Serving
        });
        let has = |codes: &[Code]| findings.iter().any(|f| codes.contains(&f.code));
        Self {
            top: has(&[Code::Overloaded, Code::NodeSlow, Code::RequestsRefused]),
            sizes: has(&[Code::StorageReadOnly, Code::DiskNearlyFull]),
            // otherwise the node would refuse the request, and count it as that of a client
            locks: serves && !has(&[Code::QuorumLost]),
        }
    }
}

fn top<'a>(case: &Case<'a>) -> Option<&'a TopResponse> {
    case.cluster.top.as_ref()?.fresh(case.now_ms)
}

/// The row with at least half of `total`, and twice as much as each other row and the `unnamed` part.
fn dominant<T>(rows: &[T], weight: impl Fn(&T) -> f64, unnamed: f64, total: f64) -> Option<&T> {
    let first = rows.iter().find(|row| weight(row) * 2.0 >= total)?;
    let others = rows.iter().filter(|row| !std::ptr::eq(*row, first));
    let second = others.map(&weight).fold(unnamed, f64::max);
    (total > 0.0 && weight(first) >= 2.0 * second).then_some(first)
}

/// The causes of the load, while one of `nodes` is still refusing requests as too many.
pub(super) fn of_overload(case: &Case, nodes: &[&NodeId]) -> Vec<String> {
    let Some(top) = top(case) else {
        return Vec::new();
    };
    let refusals = top.requests.iter().filter(|request| {
        request.error == Some(ErrorCode::TooBusy)
            && !request.limited
            && nodes.contains(&&request.node)
            && case.ms_since(request.at) <= WINDOW_SECONDS as u64 * 1000
    });
    let refusals: Vec<_> = refusals.collect();
    if refusals.is_empty() {
        return Vec::new();
    }
    let (total, other) = (top.total.weight(), top.other.weight());
    // a load without refusals goes through other nodes
    let client = dominant(&top.clients, |row| row.load.weight(), 0.0, total)
        .filter(|row| refusals.iter().any(|request| request.client == row.client))
        .map(|row| (format!("client {}", client_name(&row.client)), row.load));
    let key = dominant(&top.keys, |row| row.load.weight(), other, total).map(|row| {
        let name = match (row.listing, row.key.as_str()) {
            (true, "") => "listing all keys".to_owned(),
            (true, prefix) => format!("listing {}", key_line(prefix)),
            (false, key) => format!("key {}", key_line(key)),
        };
        (name, row.load)
    });
    let prefix = dominant(&top.prefixes, |row| row.load.weight(), other, total)
        .filter(|row| !row.prefix.is_empty())
        .map(|row| (format!("prefix {}", key_line(&row.prefix)), row.load));
    let keys = key.or(prefix).filter(|(_, load)| load.refused > 0.0);
    let missing = missing_note(&top.missing).map_or(String::new(), |note| format!(", {note}"));
    let mark = if top.estimated { "~" } else { "" };
    let sentence = |(name, load): (String, Load)| {
        format!(
            "{name} causes {} of the load: {mark}{} requests/s, {mark}{}/s{missing}",
            share_of(load.weight(), total),
            rate(load.requests),
            bytes(whole(load.bytes)),
        )
    };
    client.into_iter().chain(keys).map(sentence).collect()
}

/// The costly requests of one client, if they are two thirds of those that were slow or timed out at `nodes`.
pub(super) fn of_slow_requests(case: &Case, nodes: &[&NodeId]) -> Option<String> {
    let slow = top(case)?.requests.iter().filter(|request| {
        matches!(request.error, None | Some(ErrorCode::DeadlineExceeded))
            && nodes.contains(&&request.node)
            && case.ms_since(request.at) <= RECENT_MS
    });
    let slow: Vec<_> = slow.collect();
    let times = |request: &&LoggedRequest| request.repeats + 1;
    let all: u64 = slow.iter().map(times).sum();
    let costly = || slow.iter().filter(|request| is_costly(request));
    costly().find_map(|example| {
        let alike = costly().filter(|request| {
            (&request.client, request.operation) == (&example.client, example.operation)
        });
        let alike: u64 = alike.map(times).sum();
        let key = example.key.as_deref().filter(|key| !key.is_empty());
        let key = key.map_or(String::new(), |key| format!(" {}", key_line(key)));
        (alike >= SLOW_REQUESTS_MIN && alike * 3 >= all * 2).then(|| {
            format!(
                "client {} sent {} of the last {} slow requests, such as {}{key} ({} ms: {})",
                client_name(&example.client),
                count(alike),
                count(all),
                operation_name(example),
                count(example.took_ms),
                cause(example),
            )
        })
    })
}

/// The prefix with most of the data, if deleting it would free much space on this disk.
pub(super) fn of_full_disk(case: &Case, storage: &StorageStatus) -> Option<String> {
    let sizes = case.cluster.sizes.as_ref()?.fresh(case.now_ms)?;
    let (total, other) = (sizes.total.bytes as f64, sizes.other.bytes as f64);
    let row = dominant(&sizes.prefixes, |row| row.size.bytes as f64, other, total)?;
    let size = row.size;
    let stored_here = (storage.key_count as f64 / sizes.total.keys as f64).min(1.0);
    let here = size.bytes as f64 * stored_here;
    let is_store_large = storage.bytes_on_disk >= storage.disk_free_bytes.unwrap_or(0) / 2;
    if row.prefix.is_empty() || here < FILLS_BYTES_MIN || !is_store_large {
        return None;
    }
    let mark = if size.estimated { "~" } else { "" };
    Some(format!(
        "prefix {} has {} of the data: {mark}{} in {mark}{}, {} with a TTL",
        key_line(&row.prefix),
        share_of(size.bytes as f64, total),
        bytes(size.bytes),
        plural(usize::try_from(size.keys).unwrap_or(usize::MAX), "key"),
        share_of(size.expiring as f64, size.keys as f64),
    ))
}
