//! Commands for the background jobs of a node.

use axum::{Json, extract::State, http::StatusCode};
use ringd_node::SharedNode;
use ringmaster_shared::{
    api::{
        admin::RepairResponse,
        background::{BackgroundOrder, BackgroundStatus, SHARE_RANGE},
    },
    event::AdminCommand,
};

use super::{admin_body::AdminBody, audit::log_request};
use crate::api::{
    error::{ApiError, ApiResult, running},
    query::{NoParameters, Query},
};

/// Compares all partitions with the other replicas now.
#[utoipa::path(post, path = "/api/v1/repair", tag = "operating", security(("token" = ["operate"])),
    responses((status = 202, body = RepairResponse), (status = 503, description = "The store is not open yet")))]
pub async fn repair(
    State(node): State<SharedNode>,
    _: Query<NoParameters>,
) -> ApiResult<(StatusCode, Json<RepairResponse>)> {
    let coordinator = &running(&node)?.coordinator;
    log_request(&node, AdminCommand::Repair, "repair");
    let run = coordinator.repair_now();
    let message = match run {
        Some(_) => "a repair round has begun",
        None => "a repair round is already running",
    };
    let body = RepairResponse {
        started: run.is_some(),
        message: message.to_owned(),
        run,
    };
    Ok((StatusCode::ACCEPTED, Json(body)))
}

/// Sets the share of the time that background jobs get beside clients, until the process ends.
#[utoipa::path(post, path = "/api/v1/admin/background", tag = "operating", security(("token" = ["operate"])), request_body = BackgroundOrder,
    responses((status = 200, body = BackgroundStatus)))]
pub async fn background(
    State(node): State<SharedNode>,
    AdminBody(BackgroundOrder { share }): AdminBody<BackgroundOrder>,
) -> ApiResult<Json<BackgroundStatus>> {
    if !SHARE_RANGE.contains(&share) {
        return Err(ApiError::bad_request("share: must be 1 to 100 (percent)"));
    }
    let summary = format!("background share {share} %");
    log_request(&node, AdminCommand::SetBackgroundShare, &summary);
    node.jobs.set_share(share);
    Ok(Json(node.jobs.status()))
}
