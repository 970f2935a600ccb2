//! `POST /api/v1/data/{key}/put` and `/delete`: conditional writes in a form that no proxy repeats.
//!
//! A proxy repeats a PUT or DELETE whose node has died. If the first one was stored, the second gets 412, and its
//! client applies the change again. This form also refuses a request that has lost its condition.

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, Uri, header},
    response::Response,
};
use ringd_node::SharedNode;
use ringmaster_shared::api::data::{Consistency, DeleteRequest, PutRequest, WriteResponse};

use super::{Level, WriteOptions};
use crate::api::{
    error::{ApiError, ApiResult},
    query::Query,
    routes::openapi::RawBytes,
    state::SharedApi,
};

/// Writes one key if its condition holds. Unlike a PUT, proxies do not repeat it.
#[utoipa::path(post, path = "/api/v1/data/{key}/put", operation_id = "conditional_write", tag = "data", security(("token" = ["write"])),
    request_body(content((PutRequest = "application/json"), (inline(RawBytes) = "application/octet-stream"))),
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("ttl" = Option<f64>, Query, description = "As in a PUT"),
           ("expires_at" = Option<String>, Query, format = DateTime, description = "As in a PUT"),
           ("keep_ttl" = Option<bool>, Query, description = "As in a PUT"),
           ("If-Match" = Option<String>, Header, description = "As in a PUT; this or If-None-Match is required"),
           ("If-None-Match" = Option<String>, Header, description = "As in a PUT; this or If-Match is required"),
           ("X-Ring-Context" = Option<String>, Header, description = "As in a PUT"),
           ("X-Ring-TTL" = Option<String>, Header, description = "As in a PUT"),
           ("X-Ring-Expires-At" = Option<String>, Header, description = "As in a PUT")),
    responses(
        (status = 200, description = "Stored by a quorum", body = WriteResponse,
            headers(("etag" = String, description = "The context of the answer, as a tag"))),
        (status = 409, description = "Too many siblings"),
        (status = 412, description = "The condition is not met; this request stored nothing")))]
pub async fn put(
    node: State<SharedNode>,
    api: State<SharedApi>,
    options: Query<WriteOptions>,
    request: Request,
) -> ApiResult<Response> {
    require_condition(request.headers())?;
    super::write(node, api, options, request).await
}

/// Deletes one key if its condition holds. Unlike a DELETE, proxies do not repeat it.
#[utoipa::path(post, path = "/api/v1/data/{key}/delete", operation_id = "conditional_delete", tag = "data", security(("token" = ["write"])),
    request_body = Option<DeleteRequest>,
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("If-Match" = String, Header, description = "As in a DELETE"),
           ("X-Ring-Context" = Option<String>, Header, description = "As in a DELETE")),
    responses(
        (status = 200, description = "Deleted by a quorum", body = WriteResponse,
            headers(("etag" = String, description = "The context of the answer, as a tag"))),
        (status = 409, description = "Too many siblings"),
        (status = 412, description = "The condition is not met; this request deleted nothing")))]
pub async fn delete(
    node: State<SharedNode>,
    api: State<SharedApi>,
    uri: Uri,
    level: Query<Level>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    require_condition(&headers)?;
    super::delete(node, api, uri, level, headers, body).await
}

/// curl omits a header whose value is empty, as it is in a script after a failed read.
fn require_condition(headers: &HeaderMap) -> ApiResult<()> {
    if headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH) {
        return Ok(());
    }
    Err(ApiError::bad_request(
        "a conditional write needs If-Match or If-None-Match, and this request has neither; nothing was stored",
    ))
}
