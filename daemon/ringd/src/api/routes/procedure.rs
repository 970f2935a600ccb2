//! The lease of a restart procedure on this node. `daemon/node/src/lifecycle/lease.rs` decides what it allows.

use std::time::{Duration, Instant};

use axum::{Json, extract::State, http::HeaderMap};
use ringd_base::events::Cause;
use ringd_node::{Node, SharedNode, lifecycle::lease::LeaseRefusal};
use ringmaster_shared::{
    api::procedure::{
        HEADER_PROCEDURE, LEASE_SECONDS_MAX, LeaseAction, LeaseOrder, LeaseResponse, Procedure,
    },
    event::{AdminCommand, LastStep},
};

use super::{
    admin_body::AdminBody,
    audit::{log_request_of, reason},
};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::login,
};

/// Longest id of a procedure, bytes.
const ID_MAX: usize = 64;

/// Begins, renews or ends the lease that the console of a restart procedure holds on this node.
#[utoipa::path(post, path = "/api/v1/admin/procedure", tag = "operating", security(("token" = ["operate"])), request_body = LeaseOrder,
    responses((status = 200, body = LeaseResponse), (status = 409, description = "Another procedure holds the lease, or this one has expired")))]
pub async fn lease(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<LeaseOrder>,
) -> ApiResult<Json<LeaseResponse>> {
    let id = &order.procedure.id;
    if id.is_empty() || id.len() > ID_MAX || !id.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(ApiError::bad_request(format!(
            "procedure.id: must be 1 to {ID_MAX} printable ASCII characters without spaces"
        )));
    }
    if !(1..=LEASE_SECONDS_MAX).contains(&order.lease_seconds) {
        return Err(ApiError::bad_request(format!(
            "lease_seconds: must be from 1 to {LEASE_SECONDS_MAX}"
        )));
    }
    let procedure = Procedure {
        operator: reason(Some(&order.procedure.operator)),
        title: reason(Some(&order.procedure.title)),
        ..order.procedure
    };
    let (event, operator) = (
        event_of(order.action, &procedure),
        procedure.operator.clone(),
    );
    let id = procedure.id.clone();
    let status = node.leases.order(LeaseOrder { procedure, ..order });
    let procedure = status.map_err(|refusal| refused(&node, &refusal))?;
    match node.leases.status() {
        Some(held) if held.procedure.id == id => {
            let cause = Cause {
                procedure: Some(id.clone()),
                token: login::token_name(),
            };
            let until = Instant::now() + Duration::from_millis(held.lease_ms);
            node.events.causes().restart_until(cause, until);
        }
        Some(_) => {}
        None => node.events.causes().end_restart(),
    }
    if let Some((command, summary)) = event {
        log_request_of(&node, command, &summary, Some(id), Some(operator));
    }
    Ok(Json(LeaseResponse {
        node_id: node.facts.id.clone(),
        procedure,
    }))
}

/// The command and its summary. Renewals are not reported.
fn event_of(action: LeaseAction, procedure: &Procedure) -> Option<(AdminCommand, String)> {
    let (kind, operator, title) = (procedure.kind, &procedure.operator, &procedure.title);
    match action {
        LeaseAction::Begin => {
            let summary = format!("take part in a {kind} by {operator}");
            Some((AdminCommand::BeginRestart { kind }, summary))
        }
        LeaseAction::End => {
            let last_step = Some(LastStep {
                title: title.clone(),
                verified: procedure.is_verifying(),
            });
            let summary = format!("end of the {kind} by {operator}, after: {title}");
            Some((AdminCommand::EndRestart { kind, last_step }, summary))
        }
        LeaseAction::Renew => None,
    }
}

/// Refuses a request that does not belong to the procedure this node takes part in. Returns whether it
/// belongs to one.
pub(super) fn admit(node: &Node, headers: &HeaderMap) -> ApiResult<bool> {
    let id = headers.get(HEADER_PROCEDURE);
    // a header that is not text cannot match any id
    let id = id.map(|id| id.to_str().unwrap_or("?"));
    node.leases
        .admit(id)
        .map_err(|refusal| refused(node, &refusal))?;
    Ok(id.is_some())
}

fn refused(node: &Node, refusal: &LeaseRefusal) -> ApiError {
    let message = format!("{} {refusal}", node.facts.id);
    let error = ApiError::conflict(message);
    match refusal {
        LeaseRefusal::Held(holder) => error.detail("procedure", serde_json::json!(holder)),
        LeaseRefusal::Expired => error,
    }
}
