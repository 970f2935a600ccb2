//! What applications do to the cluster: the words for the reports of `top` and `sizes`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::top::{Absence, ClientId, LoggedRequest, Operation},
    error::ErrorCode,
    id::NodeId,
};

use crate::format::{bytes, count, names, printable, share, whole};

/// From this many keys or bytes, the size of a request explains its time.
const MANY_KEYS: u64 = 100;
const MANY_BYTES: u64 = 100_000;

/// `BATCH GET`, or the command of a Redis client.
pub fn operation_name(request: &LoggedRequest) -> String {
    let command = request.request_id.strip_prefix("redis:");
    printable(command.unwrap_or(match request.operation {
        Operation::Get => "GET",
        Operation::Put => "PUT",
        Operation::Delete => "DELETE",
        Operation::Renew => "RENEW",
        Operation::List => "LIST",
        Operation::BatchGet => "BATCH GET",
        Operation::BatchPut => "BATCH PUT",
        Operation::BatchDelete => "BATCH DELETE",
        Operation::BatchRenew => "BATCH RENEW",
        Operation::Records => "RECORDS",
        Operation::Watch => "WATCH",
        Operation::Unknown => "OTHER",
    }))
}

/// Why a request was slow or refused, in a few words: `waited for node-4`, `value too large`, `1,000 keys`.
pub fn cause(request: &LoggedRequest) -> String {
    if request.error.is_some() || request.status >= 400 {
        return refusal(request);
    }
    if was_queued(request) {
        "waited for other writes of the key".to_owned()
    } else if !request.waited_for.is_empty() {
        format!("waited for {}", names(&request.waited_for))
    } else if request.keys >= MANY_KEYS {
        format!("{} keys", count(request.keys))
    } else if request.bytes >= MANY_BYTES {
        format!("{} of data", bytes(request.bytes))
    } else {
        format!("slow on {}", request.node)
    }
}

fn was_queued(request: &LoggedRequest) -> bool {
    request.queued_ms > 0 && request.queued_ms >= request.took_ms / 2
}

/// Whether the client has caused the delay, by a large request or by many writes of one key, and not a replica.
pub(crate) fn is_costly(request: &LoggedRequest) -> bool {
    let is_large = request.keys >= MANY_KEYS || request.bytes >= MANY_BYTES;
    was_queued(request) || (is_large && request.waited_for.is_empty())
}

fn refusal(request: &LoggedRequest) -> String {
    use ErrorCode as E;
    use Operation::{Put, Renew};
    if let Some(lacks) = &request.lacks {
        return format!("unsupported: {}", printable(lacks));
    }
    let words = match request.error {
        Some(E::QuorumNotMet | E::DeadlineExceeded) if !request.waited_for.is_empty() => {
            return format!("no response from {}", names(&request.waited_for));
        }
        Some(E::QuorumNotMet) => "no quorum",
        Some(E::DeadlineExceeded) if was_queued(request) => {
            "timed out behind other writes of the key"
        }
        Some(E::DeadlineExceeded) => "timed out",
        Some(E::TooLarge) if matches!(request.operation, Put | Renew) => "value too large",
        Some(E::TooLarge | E::UriTooLong | E::HeadTooLarge) => "request too large",
        Some(E::NotAuthenticated) => "no valid token",
        Some(E::NotAllowed) if request.operation.is_write() => "no write access",
        Some(E::NotAllowed) => "no read access",
        Some(E::TooBusy) if request.limited => "limited",
        Some(E::TooBusy) => "overloaded",
        Some(E::ReadOnly) => "disk full",
        Some(E::StorageUnavailable) => "storage failed",
        Some(E::NotServing) => "node not serving",
        Some(E::Conflict) => "conflict with another write",
        Some(E::RequestTimeout) => "client sent too slowly",
        Some(E::BadKey) => "invalid key",
        Some(E::BadBody | E::UnsupportedMediaType) => "invalid body",
        Some(E::BadContext) => "invalid context",
        Some(E::BadRequest) => "invalid request",
        Some(E::WrongCluster) => "meant for another cluster",
        Some(E::Internal) => "internal error",
        _ => "refused",
    };
    words.to_owned()
}

/// `without node-3 (unreachable) and node-4 (too old)`; `None` if all members have reported.
pub fn missing_note(missing: &BTreeMap<NodeId, Absence>) -> Option<String> {
    let group = |absence, why| {
        let ids = missing.iter().filter(|(_, a)| **a == absence);
        let ids: Vec<_> = ids.map(|(id, _)| id).collect();
        (!ids.is_empty()).then(|| format!("{} ({why})", names(&ids)))
    };
    let groups = [
        group(Absence::Unreachable, "unreachable"),
        group(Absence::TooOld, "too old"),
        group(Absence::Restarted, "restarted since"),
    ];
    let groups: Vec<_> = groups.into_iter().flatten().collect();
    (!groups.is_empty()).then(|| format!("without {}", groups.join(" and ")))
}

/// `web at 10.0.1.11`, or the address alone.
pub fn client_name(client: &ClientId) -> String {
    let (name, address) = (printable(client.name()), printable(&client.address));
    if name == address {
        name
    } else {
        format!("{name} at {address}")
    }
}

/// `1,204`, `0.3`, `0`.
pub fn rate(per_second: f64) -> String {
    if per_second <= 0.0 || per_second >= 9.95 {
        count(whole(per_second))
    } else {
        format!("{:.1}", per_second.max(0.1))
    }
}

/// [`share`] of figures that are not whole, or `<1%`: many small rows must not add up to more than the total.
pub fn share_of(part: f64, total: f64) -> String {
    const PARTS: usize = 1_000_000;
    if part > 0.0 && part < total / 100.0 {
        return "<1%".to_owned();
    }
    let parts = whole(part / total * PARTS as f64);
    share(
        usize::try_from(parts).map_or(PARTS, |n| n.min(PARTS)),
        PARTS,
    )
}
