//! Whether this node reaches the others, before an operator relies on it.

use axum::{Json, extract::State};
use ringd_node::{SharedNode, membership::processes};
use ringmaster_shared::api::admin::PathsResponse;

use super::query::{NoParameters, Query};

/// Connects to every member, for at most three seconds. The status reports a cut path only after some
/// seconds, when requests have failed.
#[utoipa::path(post, path = "/api/v1/admin/paths", tag = "operating", security(("token" = ["operate"])),
    responses((status = 200, body = PathsResponse)))]
pub async fn paths(State(node): State<SharedNode>, _: Query<NoParameters>) -> Json<PathsResponse> {
    let unreached = processes::try_paths(&node).await;
    Json(PathsResponse { unreached })
}
