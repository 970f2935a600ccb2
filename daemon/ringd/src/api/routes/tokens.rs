//! `GET /api/v1/tokens`. No route changes a token: each node reads them from its file.

use axum::{Json, extract::State};
use ringd_node::{SharedNode, queries::tokens};
use ringmaster_shared::api::tokens::TokensResponse;

use super::usage::slot;
use crate::api::{
    error::{ApiResult, not_serving, running},
    query::{NoParameters, Query},
    state::SharedApi,
};

/// The tokens of all members: their names, permissions and last use.
#[utoipa::path(get, path = "/api/v1/tokens", tag = "operating", security(("token" = ["operate"])),
    responses((status = 200, body = TokensResponse)))]
pub async fn list_tokens(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    _: Query<NoParameters>,
) -> ApiResult<Json<TokensResponse>> {
    let (running, _slot) = (running(&node)?, slot(&api)?);
    let ring = node.topology.current().ok_or_else(|| not_serving(&node))?;
    Ok(Json(tokens::of_cluster(&node, &running, &ring).await))
}
