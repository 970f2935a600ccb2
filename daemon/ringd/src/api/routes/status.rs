//! Health, status, metrics, and the combined view of the cluster.

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use ringd_node::{
    SharedNode,
    queries::figures::of_cluster,
    status::metrics::{scrape::Scrape, text_format},
};
use ringd_replication::watch::Watches;
use ringmaster_shared::{
    api::{
        figures::FiguresResponse, health::StatusResponse, history::HistoryResponse,
        ring::ClusterResponse,
    },
    error::ErrorCode,
    member::Lifecycle,
};

use crate::api::{
    accept,
    error::{ApiError, ApiResult, not_in},
    middleware::login::Permit,
    query::NoQuery,
    state::SharedApi,
};

/// The process answers.
#[utoipa::path(get, path = "/healthz", tag = "health", security(()),
    responses((status = 200, description = "The process answers", body = String)))]
pub async fn healthz(_: NoQuery) -> &'static str {
    "ok\n"
}

/// Serving in a formed cluster, with a quorum for some keys, reached by the members, and not draining.
#[utoipa::path(get, path = "/readyz", tag = "health", security(()),
    responses((status = 200, description = "Requests may be sent here", body = String),
              (status = 503, description = "The node does not serve")))]
pub async fn readyz(State(node): State<SharedNode>, _: NoQuery) -> ApiResult<&'static str> {
    if node.lifecycle.get() != Lifecycle::Serving {
        let mut state = node.lifecycle.state();
        if node.access.is_enforced() {
            // it may name addresses, and this path needs no token
            state.waiting_for = None;
        }
        return Err(not_in(&node, &state));
    }
    if node.lacks_all_quorums() {
        let message = "this node reaches no quorum for any key; ask another node";
        return Err(ApiError::new(ErrorCode::QuorumNotMet, message).retry_after(1));
    }
    let message = if ringd_node::membership::departure::is_leaving(&node) {
        "this node is leaving the ring; ask another node"
    } else if node.is_avoided() {
        "the disk of this node is stuck; ask another node"
    } else if node.awaits_replicas() {
        "the cluster is forming, and not all replicas are in the ring yet"
    } else if node.awaits_members() {
        "this node has just started, and not all members reach it by its advertised name yet; ask another node"
    } else {
        return Ok("ready\n");
    };
    Err(ApiError::new(ErrorCode::NotServing, message).retry_after(1))
}

const OPENMETRICS: &str = "application/openmetrics-text";
const TEXT: &str = "text/plain";

/// For Prometheus: `OpenMetrics` if the client prefers it, else the older text format 0.0.4.
#[utoipa::path(get, path = "/metrics", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, description = "All metrics", content(
        (String = "application/openmetrics-text"), (String = "text/plain")))))]
pub async fn metrics(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    headers: HeaderMap,
    _: NoQuery,
) -> Response {
    let running = node.running();
    let repair = running.as_ref().map(|r| r.coordinator.repair_status());
    let expiries = running.as_ref().map(|r| r.coordinator.expiry_stats());
    let scrape = Scrape {
        metrics: node.metrics.clone(),
        status: node.views().status,
        store: node.store_stats(),
        repair: repair.unwrap_or_default(),
        expiries: expiries.unwrap_or_default(),
        gossip: running.map(|r| r.gossip.status()),
        pressure: node.admission.pressure(),
        watches: api.watches.get().map(Watches::stats).unwrap_or_default(),
        dropped_log_lines: crate::logging::dropped_lines(),
    };
    let text = scrape.render();
    let (media_type, version, text) = if accept::prefers(&headers, OPENMETRICS, TEXT) {
        (OPENMETRICS, "1.0.0", text)
    } else {
        (TEXT, "0.0.4", text_format::from_openmetrics(&text))
    };
    let kind = format!("{media_type}; version={version}; charset=utf-8");
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

/// The node, its storage, its replication and the cluster as it sees it.
#[utoipa::path(get, path = "/api/v1/status", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, body = StatusResponse)))]
pub async fn status(
    State(node): State<SharedNode>,
    permit: Option<Extension<Permit>>,
    _: NoQuery,
) -> Json<StatusResponse> {
    node.watch_paths();
    let mut status = with_token(node.views().status, permit.as_deref());
    if let Some(running) = node.running() {
        status.replication.replica_latency_us = running.coordinator.replica_latency_us();
        status.replication.replica_fastest_us = running.coordinator.replica_fastest_us();
    }
    Json(status)
}

/// The load of this node in the last hour.
#[utoipa::path(get, path = "/api/v1/history", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, body = HistoryResponse)))]
pub async fn history(State(node): State<SharedNode>, _: NoQuery) -> Json<HistoryResponse> {
    Json(node.load_history())
}

/// The figures of all members, and the number of distinct keys.
#[utoipa::path(get, path = "/api/v1/figures", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, body = FiguresResponse)))]
pub async fn figures(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    _: NoQuery,
) -> Response {
    Json(&*api.figures.recent(of_cluster(&node)).await).into_response()
}

/// Status, members and ring in one answer.
#[utoipa::path(get, path = "/api/v1/cluster", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, body = ClusterResponse)))]
pub async fn cluster(
    State(node): State<SharedNode>,
    permit: Option<Extension<Permit>>,
    _: NoQuery,
) -> Json<ClusterResponse> {
    node.watch_paths();
    let views = node.views();
    Json(ClusterResponse {
        status: with_token(views.status, permit.as_deref()),
        members: views.members,
        ring: (*views.ring).clone(),
    })
}

fn with_token(mut status: StatusResponse, permit: Option<&Permit>) -> StatusResponse {
    if let Some(access) = &mut status.access {
        let token = permit.and_then(Permit::token);
        access.token = token.map(|token| token.name.clone());
        access.rights = token.filter(|_| access.enforced).map(|t| t.rights.clone());
    }
    status
}
