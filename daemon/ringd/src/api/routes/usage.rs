//! `GET /api/v1/top`, `/sizes` and `/locks`: what applications do to the cluster.
//!
//! They take no admission slot, because an operator needs them most during an overload, but a slot for reports.

use std::time::{Duration, Instant};

use axum::{Extension, Json, extract::State};
use futures_util::{StreamExt, stream};
use ringd_base::time::timestamp_of_ms;
use ringd_node::{
    Node, SharedNode,
    access::tokens::Need,
    queries,
    usage::{self, Scope, top::ClientFilter},
};
use ringd_replication::coordinator::SINGLES_AT_ONCE;
use ringmaster_shared::{
    api::{
        contents::{LocksResponse, SizesResponse},
        data::{Consistency, ReadResponse},
        top::{PAST_SECONDS, ROWS_DEFAULT, TopQuery, TopResponse},
    },
    error::ErrorCode,
    key::{KEY_MAX_BYTES, Key},
    version::Value,
};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::SemaphorePermit;

use super::data::{self, service::DataService};
use crate::api::{
    error::{ApiError, ApiResult, not_serving, running},
    middleware::login::{self, Permit},
    query::{Query, page_size},
    state::SharedApi,
};

/// For the reads of a page of locks. A screen waits for it, so a lock without a quorum is soon left out.
const READ_TIME: Duration = Duration::from_secs(2);
/// A page of locks ends after the value that exceeds this.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SizesQuery {
    prefix: String,
    limit: Option<usize>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LocksQuery {
    prefix: String,
    after: Option<String>,
    limit: Option<usize>,
}

fn scope(prefix: String, permit: Option<&Permit>) -> ApiResult<Scope> {
    if prefix.len() > KEY_MAX_BYTES {
        return Err(ApiError::bad_request(format!(
            "query string: prefix may have {KEY_MAX_BYTES} bytes, like a key"
        )));
    }
    let readable = permit.and_then(Permit::readable_prefixes);
    let overlaps = |other: &String| other.starts_with(&prefix) || prefix.starts_with(other);
    if !prefix.is_empty()
        && readable
            .as_ref()
            .is_some_and(|all| !all.iter().any(overlaps))
    {
        login::check(permit, Need::List(&prefix))?;
    }
    Ok(Scope { prefix, readable })
}

pub fn slot(api: &SharedApi) -> ApiResult<SemaphorePermit<'_>> {
    let why = "too many reports of load, sizes, locks and history are requested at once";
    let slot = api.reports.try_acquire();
    slot.map_err(|_| ApiError::new(ErrorCode::TooBusy, why).retry_after(1))
}

fn rows(limit: Option<usize>) -> ApiResult<usize> {
    page_size(limit.or(Some(ROWS_DEFAULT)))
}

/// The load of the last ten seconds by prefix, key and client; watchers; slow and refused requests.
#[utoipa::path(get, path = "/api/v1/top", tag = "usage", security(("token" = ["observe"])),
    params(("prefix" = Option<String>, Query, description = "Only requests for keys with this prefix"),
           ("token" = Option<String>, Query, description = "Only clients with the token of this name; empty for those without"),
           ("address" = Option<String>, Query, description = "Only clients at this IP address"),
           ("agent" = Option<String>, Query, description = "Only clients whose User-Agent begins with this product"),
           ("at" = Option<String>, Query, description = "The ten seconds around this time of the last hour, from a smaller sample"),
           ("limit" = Option<usize>, Query, description = "Rows of each list: 1 to 1000, 50 by default")),
    responses((status = 200, body = TopResponse)))]
pub async fn top(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(query): Query<TopQuery>,
) -> ApiResult<Json<TopResponse>> {
    let clients = ClientFilter::of(&query)
        .map_err(|_| ApiError::bad_request("query string: address must be an IP address"))?;
    let now = timestamp_of_ms(node.cluster_time_ms().await);
    let kept = now - Duration::from_secs(PAST_SECONDS + 10)..now + Duration::from_secs(10);
    if query.at.is_some_and(|at| !kept.contains(&at)) {
        return Err(ApiError::bad_request(
            "query string: at: the nodes keep only the last hour",
        ));
    }
    let asked = usage::top::Selection {
        scope: scope(query.prefix, permit.as_deref())?,
        clients,
        rows: rows(query.limit)?,
        at: query.at,
    };
    let (running, _slot) = (running(&node)?, slot(&api)?);
    Ok(Json(queries::top::of_cluster(&node, &running, asked).await))
}

/// The keys and bytes of each folder, from a sample.
#[utoipa::path(get, path = "/api/v1/sizes", tag = "usage", security(("token" = ["observe"])),
    params(("prefix" = Option<String>, Query, description = "The folders below this prefix"),
           ("limit" = Option<usize>, Query, description = "Rows of each list: 1 to 1000, 50 by default")),
    responses((status = 200, body = SizesResponse)))]
pub async fn sizes(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(query): Query<SizesQuery>,
) -> ApiResult<Json<SizesResponse>> {
    let (scope, rows) = (scope(query.prefix, permit.as_deref())?, rows(query.limit)?);
    let (running, _slot) = (running(&node)?, slot(&api)?);
    let ring = node.topology.current().ok_or_else(|| not_serving(&node))?;
    let report = queries::sizes::of_cluster(&node, (&running, &ring), scope, rows).await;
    report.map(Json).map_err(|missing| {
        ApiError::new(
            ErrorCode::TooBusy,
            "no member has reported its sizes in time",
        )
        .details(json!({"missing": missing}))
        .retry_after(5)
    })
}

/// The keys whose value is a lock of the client library or of `ringmaster lock`.
#[utoipa::path(get, path = "/api/v1/locks", tag = "usage", security(("token" = ["observe"])),
    params(("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
           ("after" = Option<String>, Query, description = "`next` of the previous page"),
           ("limit" = Option<usize>, Query, description = "1 to 1000, 50 by default")),
    responses((status = 200, body = LocksResponse)))]
pub async fn locks(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(query): Query<LocksQuery>,
) -> ApiResult<Json<LocksResponse>> {
    let (scope, rows) = (scope(query.prefix, permit.as_deref())?, rows(query.limit)?);
    let (running, _slot) = (running(&node)?, slot(&api)?);
    let ring = node.topology.current().ok_or_else(|| not_serving(&node))?;
    let found =
        queries::locks::of_cluster(&node, (&running, &ring), scope, query.after, rows).await;
    let last = found.keys.last().filter(|_| found.has_more);
    let mut page = LocksResponse {
        locks: Vec::new(),
        next: last.map(ToString::to_string),
        partial: found.is_partial,
        missing: found.missing,
    };
    let began = Instant::now();
    let left = || READ_TIME.saturating_sub(began.elapsed());
    let reads = stream::iter(found.keys).map(|key| read(&node, key, left()));
    let mut reads = reads.buffered(SINGLES_AT_ONCE);
    let mut bytes = 0;
    while let Some(read) = reads.next().await {
        match read {
            Ok(None) => {}
            Ok(Some((lock, size))) => {
                bytes += size;
                let key = lock.key.clone();
                page.locks.push(lock);
                if bytes > PAGE_BYTES {
                    page.next = Some(key);
                    break;
                }
            }
            Err(_) => page.partial = true,
        }
    }
    Ok(Json(page))
}

/// A quorum read that counts as no client's load, with the bytes of its values; `None` if the key is no lock.
async fn read(node: &Node, key: Key, time: Duration) -> ApiResult<Option<(ReadResponse, usize)>> {
    let service = DataService::open(node)?;
    let reading = service
        .coordinator()
        .read(key.clone(), Consistency::Quorum, time);
    let outcome = reading.await?;
    if !queries::locks::is_lock(&outcome.record) {
        return Ok(None);
    }
    let values = outcome.record.siblings.iter().flat_map(|s| &s.value);
    let bytes = values.map(Value::len).sum();
    Ok(data::read_response(&service, &key, &outcome)?.map(|lock| (lock, bytes)))
}
