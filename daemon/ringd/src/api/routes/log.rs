//! `GET /api/v1/log`. Answers in every lifecycle, because it needs no other part of the node.

use axum::{Json, extract::State};
use ringd_node::SharedNode;
use ringmaster_shared::api::log::LogResponse;
use serde::Deserialize;

use crate::{
    api::{
        error::ApiResult,
        query::{Query, page_size},
    },
    logging,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Page {
    after: Option<u64>,
    limit: Option<usize>,
}

/// The latest log lines of this node, oldest first.
#[utoipa::path(get, path = "/api/v1/log", tag = "operating", security(("token" = ["observe"])),
    params(("after" = Option<u64>, Query, description = "The first lines after this number, instead of the latest ones"),
           ("limit" = Option<usize>, Query, description = "1 to 1000, 100 by default")),
    responses((status = 200, body = LogResponse)))]
pub async fn log(
    State(node): State<SharedNode>,
    Query(page): Query<Page>,
) -> ApiResult<Json<LogResponse>> {
    Ok(Json(LogResponse {
        node_id: node.facts.id.clone(),
        generation: node.facts.generation,
        lines: logging::latest_lines(page.after, page_size(page.limit)?),
    }))
}
