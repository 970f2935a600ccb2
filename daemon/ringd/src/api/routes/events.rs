//! `GET /api/v1/events`.

use axum::{Json, extract::State};
use ringd_node::SharedNode;
use ringmaster_shared::api::admin::EventsResponse;
use serde::Deserialize;

use crate::api::{
    error::ApiResult,
    query::{Query, page_size},
};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Page {
    since: u64,
    limit: Option<usize>,
}

/// Events of this node, oldest first.
#[utoipa::path(get, path = "/api/v1/events", tag = "operating", security(("token" = ["observe"])),
    params(("since" = Option<u64>, Query, description = "Only events after this number"),
           ("limit" = Option<usize>, Query, description = "1 to 1000, 100 by default")),
    responses((status = 200, body = EventsResponse)))]
pub async fn events(
    State(node): State<SharedNode>,
    Query(page): Query<Page>,
) -> ApiResult<Json<EventsResponse>> {
    let page = node.events.since(page.since, page_size(page.limit)?);
    Ok(Json(EventsResponse {
        current_node: node.facts.id.clone(),
        events: page.events,
        next: page.next,
        truncated: page.truncated,
    }))
}
