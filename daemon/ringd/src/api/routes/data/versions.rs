//! `/api/v1/versions`: the history of keys, and its purge.

use std::collections::HashMap;

use axum::{Extension, Json, body::Body, extract::State, http::HeaderMap};
use jiff::{SignedDuration, Timestamp};
use ringd_base::{list::with_commas, time::timestamp_of_ms};
use ringd_node::{
    SharedNode,
    access::tokens::Need,
    queries::versions::{
        self, KeyFound, Page,
        found::{Found, Known, Window},
    },
};
use ringd_replication::coordinator::{ListRequest, value_of};
use ringmaster_shared::{
    api::versions::{
        ChangeKind, KeyHistory, KeyVersion, Keys, PastState, PurgeQuery, PurgeResponse,
        ROWS_DEFAULT, VersionsQuery, VersionsResponse,
    },
    clock::Hlc,
    error::ErrorCode,
    event::AdminCommand,
    json_text::JsonText,
    key::KEY_MAX_BYTES,
    version::Value,
};
use serde_json::json;

use super::{key, service::DataService, value};
use crate::api::{
    error::{ApiError, ApiResult, running, unwritable},
    middleware::login::{self, Permit},
    query::{Query, page_size},
    routes::{audit::log_request, usage::slot},
    state::SharedApi,
};

/// The logical part of a timestamp becomes nanoseconds, so that a time can name any version of a key.
fn time_of(hlc: Hlc) -> Timestamp {
    timestamp_of_ms(hlc.unix_ms()) + SignedDuration::from_nanos((hlc.0 & 0xffff).cast_signed())
}

/// The last timestamp up to this time.
fn hlc_of(time: Timestamp) -> Hlc {
    let nanos = time.as_nanosecond().max(0).cast_unsigned();
    let logical = u16::try_from(nanos % 1_000_000).unwrap_or(u16::MAX);
    Hlc::from_parts((nanos / 1_000_000) as u64, logical)
}

fn check(keys: &Keys) -> ApiResult<()> {
    match keys {
        Keys::Key(text) => key::parse(text).map(drop),
        Keys::Prefix(text) if text.len() > KEY_MAX_BYTES => Err(ApiError::bad_request(format!(
            "prefix may have {KEY_MAX_BYTES} bytes, like a key"
        ))),
        Keys::Prefix(_) => Ok(()),
    }
}

/// The changes of a key, or of the keys with a prefix, with their times and clients.
#[utoipa::path(get, path = "/api/v1/versions", operation_id = "versions", tag = "data", security(("token" = ["read"])),
    params(("key" = Option<String>, Query, description = "One key"),
           ("prefix" = Option<String>, Query, description = "Instead of key: the keys with this prefix that have changed, also deleted ones"),
           ("since" = Option<String>, Query, format = DateTime, description = "Only changes after this time, and as `before` the version of that time"),
           ("until" = Option<String>, Query, format = DateTime, description = "Only versions up to this time"),
           ("after" = Option<String>, Query, description = "`next` of the previous page"),
           ("latest" = Option<bool>, Query, description = "The keys that changed last, in place of a page in byte order"),
           ("stored" = Option<bool>, Query, description = "With prefix: examine the keys that have a value, which needs no history"),
           ("limit" = Option<usize>, Query, description = "Keys in the page: 1 to 1000, 50 by default"),
           ("versions" = Option<usize>, Query, description = "Versions of each key: 1 to 1000, 50 by default"),
           ("values" = Option<bool>, Query, description = "With the values; needs the permission to write the keys")),
    responses((status = 200, body = VersionsResponse)))]
pub async fn versions(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(query): Query<VersionsQuery>,
) -> ApiResult<Json<VersionsResponse>> {
    let keys = match (query.key, query.prefix) {
        (Some(key), None) => Keys::Key(key),
        (None, Some(prefix)) => Keys::Prefix(prefix),
        _ => {
            return Err(ApiError::bad_request(
                "query string: give either key or prefix",
            ));
        }
    };
    check(&keys)?;
    if query.stored && (query.latest || matches!(keys, Keys::Key(_))) {
        return Err(ApiError::bad_request(
            "query string: stored needs prefix, and excludes latest",
        ));
    }
    let need = match &keys {
        Keys::Key(key) => Need::Read(key),
        Keys::Prefix(prefix) => Need::List(prefix),
    };
    login::check(permit.as_deref(), need)?;
    if query.values {
        login::check(permit.as_deref(), Need::Write(keys.prefix()))?;
    }
    let too_many = |_| ApiError::bad_request("query string: versions must be 1 to 1000");
    let window = Window {
        since: query.since.map(hlc_of),
        until: query.until.map(hlc_of),
        versions: page_size(query.versions.or(Some(ROWS_DEFAULT))).map_err(too_many)?,
        has_values: query.values,
    };
    let page = Page {
        since: window.since,
        after: query.after,
        is_latest: query.latest,
        rows: page_size(query.limit.or(Some(ROWS_DEFAULT)))?,
    };
    let (service, running, _slot) = (DataService::open(&node)?, running(&node)?, slot(&api)?);
    let (mut listed, mut listed_until) = (None, None);
    if query.stored {
        let request = ListRequest {
            prefix: keys.prefix().to_owned(),
            after: page.after.clone(),
            limit: page.rows,
            ..ListRequest::default()
        };
        let listing = service.list(&request).await?;
        (listed, listed_until) = (Some(listing.keys), listing.after);
    }
    let history = versions::of_cluster(&node, &running, &keys, page, listed, window).await;
    let is_listed =
        |key: &&KeyFound| matches!(keys, Keys::Key(_)) || !key.found.versions.is_empty();
    let complete_since = history.coverage.complete_since;
    let each = history.keys.iter().filter(is_listed);
    let each = each.map(|key| key_history(&service, key, &window, complete_since));
    let response = VersionsResponse {
        keys: each.collect::<ApiResult<_>>()?,
        next: history.next.map(|key| key.to_string()).or(listed_until),
        coverage: history.coverage,
    };
    Ok(Json(response))
}

fn key_history(
    service: &DataService,
    KeyFound {
        key,
        current,
        found,
    }: &KeyFound,
    window: &Window,
    complete_since: Option<Timestamp>,
) -> ApiResult<KeyHistory> {
    let authors: HashMap<_, _> = found.authors.iter().map(|a| (&a.dot, a)).collect();
    let shown = |Known { version, .. }: &Known, change| {
        let (sibling, authors) = (&version.sibling, authors.get(&version.sibling.dot));
        let value = sibling.value.as_ref().filter(|_| window.has_values);
        let mut siblings = current.iter().flat_map(|record| &record.siblings);
        ApiResult::Ok(KeyVersion {
            at: time_of(sibling.hlc),
            change,
            unchanged: false,
            node_id: sibling.dot.actor.node.clone(),
            clients: authors.map(|a| a.clients.clone()).unwrap_or_default(),
            outcome_unknown: authors.is_some_and(|a| !a.is_acknowledged),
            current: siblings
                .any(|s| s.dot == sibling.dot && s.value.is_some() == sibling.value.is_some()),
            purged: version.is_purged,
            value: value.map(json).transpose()?,
            raw: sibling.value.as_ref().and_then(value::raw_field),
            expires_at: sibling
                .deadline()
                .or(sibling.expired_at)
                .map(timestamp_of_ms),
        })
    };
    let count = found.shown(window);
    let earlier = found
        .versions
        .iter()
        .skip(1)
        .chain(&found.before)
        .map(Some)
        .chain([None]);
    let pairs = found.versions.iter().zip(earlier).take(count);
    let is_acknowledged = |known: &Known| {
        authors
            .get(&known.version.sibling.dot)
            .map(|a| a.is_acknowledged)
    };
    let versions = pairs.map(|(known, earlier)| {
        let change = change(known, earlier, complete_since);
        // the write before it may not have taken effect
        let is_certain = earlier.and_then(is_acknowledged) != Some(false);
        let unchanged = match change {
            ChangeKind::Changed => {
                earlier.is_some_and(|earlier| known.has_value_of(earlier, window))
            }
            // the delete of a value with a TTL has no authors, and the journals lack that value
            ChangeKind::Deleted => {
                is_acknowledged(known).is_some()
                    && of_put(known, earlier, complete_since) == ChangeKind::Created
            }
            _ => false,
        };
        Ok(KeyVersion {
            unchanged: unchanged && is_certain,
            ..shown(known, change)?
        })
    });
    Ok(KeyHistory {
        key: key.to_string(),
        context: current
            .as_ref()
            .map(|record| service.token(key, &record.clock)),
        exists: current.as_deref().and_then(value_of).is_some(),
        versions: versions.collect::<ApiResult<_>>()?,
        more: count < found.versions.len(),
        state_before: window
            .since
            .map(|since| past_state(found, since, complete_since)),
        before: found
            .before
            .as_ref()
            .map(|before| shown(before, change(before, None, None)))
            .transpose()?,
    })
}

fn json(value: &Value) -> ApiResult<JsonText> {
    serde_json::from_str(value::shown(value)?.get()).map_err(unwritable)
}

fn past_state(found: &Found, since: Hlc, complete_since: Option<Timestamp>) -> PastState {
    let deadline = found.before.as_ref().and_then(Known::deadline);
    match &found.before {
        _ if deadline.is_some_and(|deadline| deadline > since.unix_ms()) => PastState::Expiring,
        Some(before) if before.has_value() && deadline.is_none() => PastState::Present,
        None if complete_since.is_none_or(|complete| time_of(since) < complete) => {
            PastState::Unknown
        }
        // no journal has the values with a TTL that came before that one
        _ if found
            .first
            .is_some_and(|(_, may_follow_ttl)| may_follow_ttl) =>
        {
            PastState::Expiring
        }
        _ => PastState::Absent,
    }
}

fn change(known: &Known, earlier: Option<&Known>, complete_since: Option<Timestamp>) -> ChangeKind {
    match (known.has_value(), known.deadline()) {
        (true, _) => of_put(known, earlier, complete_since),
        (false, Some(_)) => ChangeKind::Expired,
        (false, None) => ChangeKind::Deleted,
    }
}

/// What a write of a value does in the place of `known`. While history is complete, it has every replaced value. So a
/// write without an earlier version has created its key.
fn of_put(known: &Known, earlier: Option<&Known>, complete_since: Option<Timestamp>) -> ChangeKind {
    let hlc = known.version.sibling.hlc;
    match earlier.filter(|earlier| earlier.may_have_lasted(hlc)) {
        Some(earlier)
            if earlier.has_value() && earlier.deadline().is_none_or(|at| at > hlc.unix_ms()) =>
        {
            ChangeKind::Changed
        }
        None if complete_since.is_none_or(|since| {
            time_of(hlc) < since || earlier.is_some_and(|earlier| time_of(earlier.seen) >= since)
        }) =>
        {
            ChangeKind::Written
        }
        _ => ChangeKind::Created,
    }
}

/// Removes the earlier values of a key or prefix from the journals of all members, and deletes the plans of the change
/// sets that may have them. Times and clients stay.
#[utoipa::path(post, path = "/api/v1/versions/purge", operation_id = "purge_versions", tag = "admin", security(("token" = ["operate"])), request_body = Keys,
    params(("keep_current" = Option<bool>, Query, description = "Only the values that were replaced or deleted; a revert can still restore the current ones later")),
    responses((status = 200, description = "No member has the values any more", body = PurgeResponse),
              (status = 504, description = "Some members may still have them; `details` has the fields of the other response")))]
pub async fn purge(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    Query(query): Query<PurgeQuery>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<PurgeResponse>> {
    let keys = api.orders.json(&headers, body).await?;
    check(&keys)?;
    let running = running(&node)?;
    // without the name, because every token may read events
    let what = match keys {
        Keys::Key(_) => "purge the history of a key",
        Keys::Prefix(_) => "purge the history of a prefix",
    };
    log_request(&node, AdminCommand::PurgeHistory, what);
    let journals = versions::purge(&node, &running, keys.clone(), query.keep_current);
    let (mut response, plans) = tokio::join!(journals, running.change_sets.purge(&keys));
    match plans {
        Ok(plans) => response.change_sets = plans,
        Err(error) => {
            let why = format!("cannot delete the plans of change sets: {error}");
            response.purged.remove(&node.facts.id);
            response.failed.entry(node.facts.id.clone()).or_insert(why);
        }
    }
    if response.failed.is_empty() {
        return Ok(Json(response));
    }
    let message = format!(
        "the values may still be on {}; purge again",
        with_commas(response.failed.keys())
    );
    let error = ApiError::new(ErrorCode::DeadlineExceeded, message).details(json!(response));
    Err(error.detail("outcome", "unknown"))
}
