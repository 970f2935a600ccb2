//! `/api/v1/data`: keys and values.

pub mod batch;
pub mod change_sets;
mod conditions;
pub mod key;
mod lifetime;
pub mod list;
pub mod post_form;
pub mod records;
pub mod renew;
pub mod service;
mod value;
pub mod versions;
pub mod wait;
pub mod watch;

use std::time::{Duration, Instant};

use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header, request::Parts},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use ringd_node::SharedNode;
use ringd_replication::coordinator::{Condition, ReadOutcome, WriteRequest, value_of};
use ringmaster_shared::{
    api::data::{
        Consistency, DeleteRequest, PutRequest, ReadResponse, ReplicasResponse, WriteResponse,
    },
    error::ErrorCode,
    key::Key,
    time,
    version::Value,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::{
    conditions::Form,
    lifetime::{Lifetime, TimeLeft, check_keep_ttl, deadline_of, given_once},
    service::DataService,
};
use super::openapi::RawBytes;
use crate::api::{
    accept,
    body::{self, Media},
    error::{ApiError, ApiResult, unwritable},
    middleware::recording::note_delay,
    query::{NoParameters, Query},
    state::SharedApi,
};

/// Bytes allowed for the context and the white space around a value.
const ENVELOPE_BYTES: usize = 64 * 1024;

/// The largest JSON body with one value. Raw bytes are a third longer in base64.
fn put_body_max(value_bytes: usize) -> usize {
    value_bytes.div_ceil(3) * 4 + ENVELOPE_BYTES
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Level {
    consistency: Consistency,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReadOptions {
    consistency: Consistency,
    #[serde(deserialize_with = "time::optional_seconds_field")]
    wait: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WriteOptions {
    consistency: Consistency,
    #[serde(deserialize_with = "time::optional_seconds_field")]
    ttl: Option<f64>,
    #[serde(deserialize_with = "time::optional_timestamp_field")]
    expires_at: Option<Timestamp>,
    keep_ttl: bool,
}

/// Reads one key.
#[utoipa::path(get, path = "/api/v1/data/{key}", tag = "data", security(("token" = ["read"])),
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("wait" = Option<f64>, Query, description = "Seconds, 1 to 300, or a duration such as 2m: answer only when the key does not match If-None-Match; without that header, when it has a value"),
           ("If-Match" = Option<String>, Header, description = "ETags of earlier answers: 412 unless one of them is current"),
           ("If-None-Match" = Option<String>, Header, description = "ETags of earlier answers: 304 if one of them is current")),
    responses(
        (status = 200, description = "The value; as raw bytes for a client that prefers application/octet-stream",
            content((ReadResponse = "application/json"), (inline(RawBytes) = "application/octet-stream")),
            headers(("etag" = String, description = "Identifies the version and the form"),
                    ("x-ring-context" = String, description = "The context, with raw bytes"),
                    ("x-ring-siblings" = String, description = "With raw bytes: how many siblings there are, if several"),
                    ("x-ring-ttl" = String, description = "With raw bytes that expire: the seconds that are left"),
                    ("x-ring-expires-at" = String, description = "With raw bytes that expire: the deadline"),
                    ("vary" = String), ("cache-control" = String))),
        (status = 304, description = "The version is one of those in If-None-Match",
            headers(("etag" = String), ("x-ring-ttl" = String), ("x-ring-expires-at" = String))),
        (status = 404, description = "No such key"),
        (status = 412, description = "The version is none of those in If-Match")))]
pub async fn read(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    Query(options): Query<ReadOptions>,
    request: Request,
) -> ApiResult<Response> {
    // extracting `HeaderMap` would copy all headers
    let (parts, _) = request.into_parts();
    let key = key::from_path(parts.uri.path())?;
    let service = DataService::open(&node)?;
    if let Some(seconds) = options.wait {
        // rare, so boxed: its state would enlarge the future of every read
        let waiting = wait::read(&service, &api, &key, &parts, seconds, options.consistency);
        return Box::pin(waiting).await;
    }
    let began = Instant::now();
    let outcome = service.read(&key, options.consistency).await?;
    let mut answer = read_answer(&service, &key, &parts.headers, &outcome).into_response();
    note_delay(&mut answer, began, outcome.responded.last(), Duration::ZERO);
    api.answers.answer(answer).await
}

/// The body of a read in JSON; `None` if the key has no value.
pub fn read_response(
    service: &DataService,
    key: &Key,
    outcome: &ReadOutcome,
) -> ApiResult<Option<ReadResponse>> {
    let Some(head) = value_of(&outcome.record) else {
        return Ok(None);
    };
    let token = service.token(key, &outcome.record.clock);
    let answer = value::read_answer(key, token, outcome, head, |value| service.time_left(value))?;
    let body = serde_json::to_string(&answer).and_then(|text| serde_json::from_str(&text));
    body.map_err(unwritable)
}

fn read_answer(
    service: &DataService,
    key: &Key,
    headers: &HeaderMap,
    outcome: &ReadOutcome,
) -> ApiResult<Response> {
    let Some(head) = value_of(&outcome.record) else {
        return Err(absent(service, key, outcome));
    };
    let token = service.token(key, &outcome.record.clock);
    let siblings = outcome.record.siblings.len();
    let prefers_raw = || accept::prefers(headers, "application/octet-stream", "application/json");
    let raw = (head.is_raw() && prefers_raw()).then(|| head.bytes());
    let form = raw.map_or(Form::Json, |_| Form::Raw);
    if !conditions::is_expected(headers, &token)? {
        return Err(another_version(&token));
    }
    if conditions::is_known(headers, &token, form)? {
        let answer = StatusCode::NOT_MODIFIED.into_response();
        let answer = conditions::mark_read(answer, &token, siblings, form);
        return Ok(TimeLeft::in_headers(service.time_left(head), answer));
    }
    let answer = if let Some(bytes) = raw {
        let kind = HeaderValue::from_static("application/octet-stream");
        let answer = ([(header::CONTENT_TYPE, kind)], bytes.clone()).into_response();
        TimeLeft::in_headers(service.time_left(head), answer)
    } else {
        value::read_answer(key, token.clone(), outcome, head, |value| {
            service.time_left(value)
        })?
        .response()?
    };
    Ok(conditions::mark_read(answer, &token, siblings, form))
}

fn another_version(context: &str) -> ApiError {
    let why = "the key has another version than If-Match names";
    ApiError::new(ErrorCode::PreconditionFailed, why).details(json!({"context": context}))
}

fn absent(service: &DataService, key: &Key, outcome: &ReadOutcome) -> ApiError {
    #[derive(Serialize)]
    struct Details<'a, R, S> {
        key: &'a Key,
        read_result: R,
        /// Also of a key that was never written: clients that write it at the same moment with this context
        /// leave siblings, and none replaces what the other has written.
        context: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        siblings: Option<S>,
    }
    // a delete may have won over a concurrent write, which must stay visible
    let has_values = !outcome.record.is_deleted();
    let why = if has_values {
        "the key was deleted, but a concurrent write is still there: see details.siblings"
    } else {
        "key not found"
    };
    ApiError::new(ErrorCode::KeyNotFound, why).exact_details(&Details {
        key,
        read_result: value::read_result(outcome),
        context: service.token(key, &outcome.record.clock),
        siblings: has_values
            .then(|| value::siblings(&outcome.record, |value| service.time_left(value))),
    })
}

/// Writes one key; the response is sent when a quorum has it on disk.
#[utoipa::path(put, path = "/api/v1/data/{key}", tag = "data", security(("token" = ["write"])),
    request_body(content((PutRequest = "application/json"), (inline(RawBytes) = "application/octet-stream"))),
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("ttl" = Option<f64>, Query, description = "Seconds after which the value expires, unless they are in the body"),
           ("expires_at" = Option<String>, Query, format = DateTime, description = "Instead of ttl: the deadline that a read returned"),
           ("keep_ttl" = Option<bool>, Query, description = "Instead of both: keep the deadline of the value that this one replaces; without a condition, it implies If-Match: *"),
           ("If-Match" = Option<String>, Header, description = "An ETag: writes only if the key still has exactly this version; *: only if it has a value"),
           ("If-None-Match" = Option<String>, Header, description = "*: writes only if the key is absent"),
           ("X-Ring-Context" = Option<String>, Header, description = "The context of raw bytes"),
           ("X-Ring-TTL" = Option<String>, Header, description = "As ttl, unless the request has a deadline elsewhere"),
           ("X-Ring-Expires-At" = Option<String>, Header, description = "As expires_at, unless the body or the query has a deadline")),
    responses(
        (status = 200, description = "Stored by a quorum", body = WriteResponse,
            headers(("etag" = String, description = "The context of the answer, as a tag"))),
        (status = 409, description = "Too many siblings"),
        (status = 412, description = "The condition is not met; this request stored nothing")))]
pub async fn write(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    Query(options): Query<WriteOptions>,
    request: Request,
) -> ApiResult<Response> {
    let (Parts { uri, headers, .. }, body) = request.into_parts();
    let key = key::from_path(uri.path())?;
    let media = body::media_type(&headers)?;
    let max_bytes = node.config.limits.value_bytes;
    let body_max = match media {
        Media::Json => put_body_max(max_bytes),
        Media::Raw => max_bytes,
    };
    let bodies = &api.bodies;
    let body = bodies.if_room(&node.admission, &headers, body).await?;
    let held = bodies.read(&headers, body, body_max).await?;
    // after the body was read, because the connection could not be reused otherwise
    let service = DataService::open_to_write(&node)?;
    let put = match media {
        Media::Json => value::parse_put(&held.bytes, max_bytes)?,
        Media::Raw => value::Put {
            value: Value::Raw(held.bytes.clone()),
            context: None,
            lifetime: None,
            keep_ttl: false,
        },
    };
    let in_body = put.context.as_deref();
    let mut order = order(&service, key, &headers, in_body, options.consistency)?;
    let in_query = Lifetime::parse(options.ttl, options.expires_at)?;
    let mut lifetime = given_once(put.lifetime, in_query)?;
    order.keeps_deadline = put.keep_ttl || options.keep_ttl;
    if order.keeps_deadline {
        check_keep_ttl(lifetime, order.consistency)?;
        // a session that has just expired would otherwise return for ever
        if order.condition == Condition::Always {
            order.condition = Condition::Present;
        }
    } else if lifetime.is_none() {
        lifetime = Lifetime::in_headers(&headers)?;
    }
    order.value = Some(put.value);
    if let Some(lifetime) = lifetime {
        lifetime.apply(service.coordinator(), &mut order)?;
    }
    let answer = carry_out(&service, order).await?;
    held.answer(answer).await
}

/// Deletes one key; succeeds if it is absent.
#[utoipa::path(delete, path = "/api/v1/data/{key}", tag = "data", security(("token" = ["write"])), request_body = Option<DeleteRequest>,
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("If-Match" = Option<String>, Header, description = "An ETag: deletes only if the key still has exactly this version; *: only if it has a value"),
           ("X-Ring-Context" = Option<String>, Header, description = "The context, unless it is in the body")),
    responses(
        (status = 200, description = "Deleted by a quorum", body = WriteResponse,
            headers(("etag" = String, description = "The context of the answer, as a tag"))),
        (status = 409, description = "Too many siblings"),
        (status = 412, description = "The condition is not met; this request deleted nothing")))]
pub async fn delete(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    uri: Uri,
    Query(level): Query<Level>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let key = key::from_path(uri.path())?;
    let delete: DeleteRequest = api.bodies.optional_json(&headers, body).await?;
    let service = DataService::open_to_write(&node)?;
    let in_body = delete.context.as_deref();
    let order = order(&service, key, &headers, in_body, level.consistency)?;
    if order.condition == Condition::Absent {
        return Err(ApiError::bad_request(
            "If-None-Match makes no sense for a delete: there would be nothing to delete",
        ));
    }
    carry_out(&service, order).await
}

/// A write without its value, with the condition and the context from its headers.
fn order(
    service: &DataService,
    key: Key,
    headers: &HeaderMap,
    in_body: Option<&str>,
    consistency: Consistency,
) -> ApiResult<WriteRequest> {
    let (condition, context) = conditions::of_write(service, &key, headers, in_body)?;
    Ok(WriteRequest {
        context,
        condition,
        consistency,
        ..WriteRequest::plain(key, None, service.timeout())
    })
}

async fn carry_out(service: &DataService<'_>, order: WriteRequest) -> ApiResult<Response> {
    let (key, mut value) = (order.key.clone(), order.value.clone());
    let (keeps_deadline, ttl) = (order.keeps_deadline, order.ttl);
    let began = Instant::now();
    let outcome = service.write(order).await?;
    let deadline = if keeps_deadline {
        outcome.record.presence().deadline()
    } else {
        deadline_of(ttl, &outcome)
    };
    if let Some(deadline) = deadline {
        value = value.map(|value| value.until(deadline));
    }
    let token = service.token(&key, &outcome.context);
    let left = value.as_ref().and_then(|value| service.time_left(value));
    let mut answer =
        value::write_answer(&key, token.clone(), &outcome, value.as_ref(), left)?.response()?;
    note_delay(&mut answer, began, outcome.slowest.as_ref(), outcome.waited);
    // the ETag that a read in the same form returns
    let form = match value {
        Some(value) if value.is_raw() => Form::Raw,
        _ => Form::Json,
    };
    Ok(conditions::mark(answer, &token, form))
}

/// The versions that each replica has of a key, without the values.
#[utoipa::path(get, path = "/api/v1/data/{key}/replicas", tag = "data", security(("token" = ["read"])),
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F")),
    responses((status = 200, body = ReplicasResponse)))]
pub async fn replicas(
    State(node): State<SharedNode>,
    uri: Uri,
    _: Query<NoParameters>,
) -> ApiResult<Json<ReplicasResponse>> {
    let key = key::from_path(uri.path())?;
    let service = DataService::open(&node)?;
    let _slot = service.admission_slot()?;
    let timeout = node.config.limits.request_timeout;
    let (partition, replicas) = service.coordinator().replicas(&key, timeout).await;
    Ok(Json(ReplicasResponse {
        key: key.to_string(),
        partition,
        replicas,
    }))
}

pub async fn empty_key() -> ApiError {
    key::empty()
}
