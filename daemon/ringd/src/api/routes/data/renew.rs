//! `POST /api/v1/data/{key}/renew`: moves the deadline of a value, and keeps its context.

use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, Uri},
    response::{IntoResponse, Response},
};
use ringd_node::SharedNode;
use ringd_replication::coordinator::Condition;
use ringmaster_shared::{
    api::expiry::{RenewRequest, RenewResponse},
    key::Key,
    time,
};
use serde::{Deserialize, Serialize};

use super::{
    conditions, key,
    lifetime::{TimeLeft, given_once, milliseconds, parse_ttl},
    service::DataService,
};
use crate::api::{
    error::{ApiError, ApiResult},
    query::Query,
    state::SharedApi,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RenewOptions {
    #[serde(default, deserialize_with = "time::optional_seconds_field")]
    ttl: Option<f64>,
}

/// `RenewResponse`, with its times as in all other answers.
#[derive(Serialize)]
pub struct RenewAnswer {
    key: Key,
    #[serde(flatten)]
    left: TimeLeft,
    context: String,
    fence: u64,
}

/// Lets a value that expires live at least so long from now on. Its context stays the same.
#[utoipa::path(post, path = "/api/v1/data/{key}/renew", tag = "data", security(("token" = ["write"])), request_body = Option<RenewRequest>,
    params(("key" = String, Path, description = "Percent-encoded; a '/' is %2F"),
           ("ttl" = Option<f64>, Query, description = "Seconds, unless they are in the body"),
           ("If-Match" = Option<String>, Header, description = "An ETag: renews only if the key still has exactly this version")),
    responses(
        (status = 200, description = "Renewed by a quorum", body = RenewResponse),
        (status = 404, description = "The key has no value"),
        (status = 409, description = "The value has no deadline, or the cluster accepts none yet"),
        (status = 412, description = "The key has another version")))]
pub async fn renew(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    uri: Uri,
    Query(options): Query<RenewOptions>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let key = key::from_path(uri.path())?;
    let in_body: Option<RenewRequest> = api.bodies.optional_json(&headers, body).await?;
    let seconds = given_once(in_body.map(|request| request.ttl), options.ttl)?;
    let seconds =
        seconds.ok_or_else(|| ApiError::bad_request("a renewal needs a ttl, such as ?ttl=60"))?;
    let ttl = parse_ttl(seconds)?;
    let service = DataService::open_to_write(&node)?;
    let condition = match conditions::of_write(&service, &key, &headers, None)? {
        (Condition::Always | Condition::Present, None) => Condition::Present,
        (exactly @ Condition::Exactly(_), None) => exactly,
        _ => {
            return Err(ApiError::bad_request(
                "the only condition of a renewal is If-Match",
            ));
        }
    };
    Ok(Json(renewed(&service, key, condition, ttl).await?).into_response())
}

pub async fn renewed(
    service: &DataService<'_>,
    key: Key,
    condition: Condition,
    ttl: Duration,
) -> ApiResult<RenewAnswer> {
    let outcome = service
        .renew(&key, condition, milliseconds(ttl.as_nanos()))
        .await?;
    let result = outcome.record.presence().deadline().zip(outcome.fence);
    let (deadline, fence) = result.ok_or_else(|| {
        ApiError::internal("a bug in ringd: a renewal has ended without a deadline")
    })?;
    Ok(RenewAnswer {
        left: TimeLeft::until(service.coordinator(), deadline),
        context: service.token(&key, &outcome.record.clock),
        key,
        fence,
    })
}
