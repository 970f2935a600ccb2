//! The REST API, the live feed and the Redis port.
//!
//! [`server`] owns connections and their limits. An HTTP request then passes the [`middleware`] to its handler in
//! [`mod@routes`]. Every response passes [`framing`], which adds the request id and the epoch, renders
//! [errors](error::ApiError) and counts it. Reads and writes of one key take a [`shortcut`] past the router.

mod accept;
#[cfg(test)]
mod admission_tests;
mod body;
mod error;
mod middleware;
mod query;
pub mod redis;
mod routes;
pub mod server;
mod state;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use ringd_node::{SharedNode, peer_server::PeerServer};
use ringd_rpc::{accept::PEER_PATH, peers::handshake::add_identity_headers};
use utoipa::openapi::OpenApi;
use utoipa_axum::{router::OpenApiRouter, routes};

use self::routes::{
    admin, background, data, databases, events, feed, keys, limits, log, membership, observations,
    openapi, paths, procedure, ring, status, tokens, usage,
};
use error::not_serving;
use middleware::{browser_guard, forwarding::Forwarder, framing, login, recording, shortcut};
use query::{NoParameters, Query};
use server::{Backend, Routes};

pub use state::ApiState;

/// Serves both ports for one generation.
pub fn backend(state: ApiState) -> Backend {
    let has_redis = state.node.config.redis_port.is_some();
    Backend {
        tls: state.node.access.tls.clone(),
        redis: has_redis.then(|| redis::RedisApi::new(state.clone())),
        routes: router(state),
    }
}

/// All paths of one node.
#[expect(
    clippy::disallowed_methods,
    reason = "these two are not for clients, so the OpenAPI document leaves them out"
)]
pub fn router(state: ApiState) -> Routes {
    let node = &state.node;
    let (public, document) = public().split_for_parts();
    let routes = public
        // for a clearer error than that of an unknown path
        .route(
            "/api/v1/data/",
            get(data::empty_key)
                .put(data::empty_key)
                .delete(data::empty_key),
        )
        .route(PEER_PATH, any(peer));
    let frame = Arc::new(framing::Frame {
        metrics: node.metrics.clone(),
        epoch: {
            let node = node.clone();
            Box::new(move || node.epoch())
        },
        refusal_wait: {
            let admission = node.admission.clone();
            Box::new(move || admission.refusal_wait())
        },
        recording: recording::Recording {
            node: node.facts.id.clone(),
            recorder: node.recorder.clone(),
        },
        guard: browser_guard::BrowserGuard::new(&node.config),
        login: Some(login::Login::new(node.clone(), &document)),
        forwarder: Some(Forwarder::new(state.clone(), data_keys().get_openapi())),
    });
    let all = framing::wrap(routes.with_state(state.clone()), frame.clone());
    shortcut::in_front_of(all, frame, state)
}

/// All paths for clients, with their part of the `OpenAPI` document.
fn public() -> OpenApiRouter<ApiState> {
    OpenApiRouter::with_openapi(openapi::outline())
        .merge(operating())
        .merge(membership_and_ring())
        .merge(data_keys())
        .routes(routes!(data::watch::watch))
        .routes(routes!(feed::connect))
}

fn operating() -> OpenApiRouter<ApiState> {
    OpenApiRouter::default()
        .routes(routes!(status::healthz))
        .routes(routes!(status::readyz))
        .routes(routes!(status::metrics))
        .routes(routes!(status::status))
        .routes(routes!(status::cluster))
        .routes(routes!(status::history))
        .routes(routes!(status::figures))
        .routes(routes!(usage::top))
        .routes(routes!(usage::sizes))
        .routes(routes!(limits::list_limits, limits::change_limit))
        .routes(routes!(tokens::list_tokens))
        .routes(routes!(document))
        .routes(routes!(events::events))
        .routes(routes!(log::log))
        .routes(routes!(background::repair))
        .routes(routes!(background::background))
        .routes(routes!(paths::paths))
        .routes(routes!(admin::drain))
        .routes(routes!(admin::resume))
        .routes(routes!(admin::restart))
        .routes(routes!(admin::quiesce))
        .routes(routes!(admin::standby))
        .routes(routes!(admin::start))
        .routes(routes!(procedure::lease))
        .routes(routes!(admin::adopt))
        .routes(routes!(admin::refill))
        .routes(routes!(admin::clear_gossip))
        .routes(routes!(data::versions::purge))
}

fn membership_and_ring() -> OpenApiRouter<ApiState> {
    OpenApiRouter::default()
        .routes(routes!(membership::members))
        .routes(routes!(membership::gossip_status))
        .routes(routes!(membership::rumors))
        .routes(routes!(membership::join))
        .routes(routes!(ring::leave))
        .routes(routes!(observations::observations))
        .routes(routes!(keys::list, keys::change))
        .routes(routes!(ring::ring))
        .routes(routes!(ring::locate))
        .routes(routes!(ring::plan))
        .routes(routes!(ring::apply))
        .routes(routes!(databases::enable))
}

/// A node that does not serve forwards requests for these.
fn data_keys() -> OpenApiRouter<ApiState> {
    OpenApiRouter::default()
        .routes(routes!(data::list::list))
        .routes(routes!(data::read, data::write, data::delete))
        .routes(routes!(data::post_form::put))
        .routes(routes!(data::post_form::delete))
        .routes(routes!(data::renew::renew))
        .routes(routes!(data::replicas))
        .routes(routes!(data::records::records))
        .routes(routes!(data::batch::get))
        .routes(routes!(data::batch::put))
        .routes(routes!(data::batch::delete))
        .routes(routes!(data::batch::renew))
        .routes(routes!(usage::locks))
        .routes(routes!(data::versions::versions))
        .routes(routes!(data::change_sets::list, data::change_sets::begin))
        .routes(routes!(data::change_sets::upload, data::change_sets::part))
        .routes(routes!(data::change_sets::commit))
        .routes(routes!(data::change_sets::abort))
}

/// `GET /api/v1/openapi.json`.
#[utoipa::path(get, path = "/api/v1/openapi.json", tag = "health", security(("token" = ["observe"])),
    responses((status = 200, description = "This document", body = serde_json::Value)))]
pub async fn document(_: Query<NoParameters>) -> Json<OpenApi> {
    Json(openapi::finished(public().into_openapi()))
}

/// Other nodes connect here; they are answered once the store is open.
async fn peer(State(node): State<SharedNode>, request: Request) -> Response {
    ringd_node::membership::missing::note_call(&node, request.headers());
    let Some(server) = PeerServer::of(&node) else {
        let mut answer = not_serving(&node).into_response();
        let cluster = node.identity.cluster_id();
        add_identity_headers(answer.headers_mut(), &node.facts.id, cluster.as_ref());
        return answer;
    };
    let mut answer = server.upgrade(request).await;
    if answer.status() == StatusCode::METHOD_NOT_ALLOWED {
        let get = HeaderValue::from_static("GET");
        answer.headers_mut().insert(header::ALLOW, get);
    }
    answer
}
