//! Whether this node reaches the others, before an operator relies on it.

use axum::{Json, extract::State};
use ringd_node::SharedNode;
use ringmaster_shared::api::admin::PathsResponse;

use crate::api::query::{NoParameters, Query};

/// Probes the path to every member, with a small and a large message. The status has the results afterwards.
#[utoipa::path(post, path = "/api/v1/admin/paths", tag = "operating", security(("token" = ["observe"])),
    responses((status = 200, body = PathsResponse)))]
pub async fn paths(State(node): State<SharedNode>, _: Query<NoParameters>) -> Json<PathsResponse> {
    let unreached = node.probe_paths().await;
    Json(PathsResponse { unreached })
}
