//! `/gossip/*`.

use axum::{Json, extract::State};
use ringd_node::SharedNode;
use ringmaster_shared::{
    api::membership::{
        GossipStatus, GossipStatusResponse, JoinRequest, JoinResponse, MembersResponse,
        RumorsResponse,
    },
    event::AdminCommand,
};

use super::{admin_body::AdminBody, audit::log_request};
use crate::api::{
    error::{ApiError, ApiResult, running},
    query::NoQuery,
};

/// All members as this node sees them.
#[utoipa::path(get, path = "/gossip/members", tag = "membership", security(("token" = ["observe"])),
    responses((status = 200, body = MembersResponse)))]
pub async fn members(State(node): State<SharedNode>, _: NoQuery) -> Json<MembersResponse> {
    Json(node.views().members)
}

/// The state of the gossip engine.
#[utoipa::path(get, path = "/gossip/status", tag = "membership", security(("token" = ["observe"])),
    responses((status = 200, body = GossipStatusResponse)))]
pub async fn gossip_status(
    State(node): State<SharedNode>,
    _: NoQuery,
) -> Json<GossipStatusResponse> {
    Json(match node.running() {
        Some(running) => GossipStatusResponse {
            gossip_status: running.gossip.status(),
            config: running.gossip.config_info(),
        },
        // the engine is not running: standby, or no cluster yet
        None => GossipStatusResponse {
            gossip_status: GossipStatus::silent(node.facts.id.clone()),
            config: node.config.gossip.in_words(1),
        },
    })
}

/// The updates that are being spread.
#[utoipa::path(get, path = "/gossip/rumors", tag = "membership", security(("token" = ["observe"])),
    responses((status = 200, body = RumorsResponse)))]
pub async fn rumors(State(node): State<SharedNode>, _: NoQuery) -> Json<RumorsResponse> {
    Json(RumorsResponse {
        current_node: node.facts.id.clone(),
        rumors: node
            .running()
            .map(|running| running.gossip.rumors())
            .unwrap_or_default(),
    })
}

/// Contacts an address and exchanges member lists with the node there.
#[utoipa::path(post, path = "/gossip/join", tag = "membership", security(("token" = ["operate"])), request_body = JoinRequest,
    responses((status = 200, body = JoinResponse), (status = 409, description = "No node answers there, or not the right one"),
              (status = 503, description = "Gossip does not run")))]
pub async fn join(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<JoinRequest>,
) -> ApiResult<Json<JoinResponse>> {
    let address = ringd_base::address::check_address(&order.address)
        .map_err(|why| ApiError::bad_request(format!("address: {why}")))?;
    let gossip = &running(&node)?.gossip;
    let summary = format!("exchange members with {address}");
    log_request(&node, AdminCommand::ExchangeMembers, &summary);
    let found = gossip.contact(&address).await.map_err(|e| {
        ApiError::conflict(format!("cannot exchange members with {address}: {e:#}"))
    })?;
    if let Some(wanted) = order.node_id.filter(|wanted| *wanted != found) {
        return Err(ApiError::conflict(format!(
            "{address} is {found}, not {wanted}"
        )));
    }
    Ok(Json(JoinResponse {
        contacted: address,
        node_id: found,
        total_members: gossip.members().len(),
    }))
}
