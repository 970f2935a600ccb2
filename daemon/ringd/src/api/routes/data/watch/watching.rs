//! What streams and blocking reads share: how they begin, what interrupts them, and their errors.

use std::future::pending;

use axum::http::Extensions;
use ringd_node::{Node, access::last_use::OpenStream};
use ringd_replication::watch::{Digest, Lag, Subject, Watcher, Watches};
use ringmaster_shared::error::ErrorCode;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::events;
use crate::api::{
    error::{ApiError, ApiResult, not_serving},
    middleware::login::Permit,
    routes::data::service::{DataService, serves},
    server::client_connection::sending_half::SendingHalf,
    state::Api,
};

pub fn open(
    service: &DataService,
    api: &Api,
    subject: Subject,
    known: Option<Digest>,
) -> ApiResult<Watcher> {
    let node = service.node();
    let topology = node.topology.current().filter(|_| serves(node));
    let topology = topology.ok_or_else(|| not_serving(node))?;
    let watches = api.watches.get_or_init(|| {
        let (ledger, cluster) = (
            service.change_sets().ledger().clone(),
            service.cluster().clone(),
        );
        let encode = move |key: &_, record: &_, has_values| {
            events::of_key(&cluster, key, record, has_values)
        };
        Watches::start(
            ledger,
            topology,
            node.config.limits.watches,
            Box::new(encode),
        )
    });
    let refused = |why: _| ApiError::new(ErrorCode::TooBusy, format!("{why}")).retry_after(1);
    watches.watch(subject, known).map_err(refused)
}

pub fn lag_error(lag: &Lag) -> ApiError {
    match lag {
        Lag::NoQuorum { missing, .. } => ApiError::new(ErrorCode::QuorumNotMet, lag.to_string())
            .details(json!({"missing": missing}))
            .retry_after(1),
        Lag::Reading { .. } => ApiError::new(ErrorCode::DeadlineExceeded, lag.to_string()),
    }
}

pub fn too_large() -> ApiError {
    let why = "the watched keys do not fit into this node's memory for watches (limits.watch_bytes); \
               watch a longer prefix, or use values=false or initial=false";
    ApiError::new(ErrorCode::TooLarge, why)
}

pub struct Interruptions {
    revoked: Option<CancellationToken>,
    _uses_token: Option<OpenStream>,
    client: Option<SendingHalf>,
}

impl Interruptions {
    pub fn new(request: &Extensions) -> Self {
        let token = request.get::<Permit>().and_then(Permit::token);
        Self {
            revoked: token.map(|token| token.revoked.clone()),
            _uses_token: token.map(|token| token.last_use.open_stream()),
            client: request.get().cloned(),
        }
    }

    /// Returns when the node stops serving, or the client's token stops being valid.
    pub async fn error(&self, node: &Node) -> ApiError {
        let mut states = node.lifecycle.watch();
        while serves(node) {
            tokio::select! {
                _ = states.changed() => {}
                () = or_never(self.revoked.as_ref().map(CancellationToken::cancelled)) => {
                    let why = "the token was removed or changed, or has expired";
                    return ApiError::new(ErrorCode::NotAuthenticated, why);
                }
            }
        }
        not_serving(node)
    }

    pub async fn client_closed(&self) {
        or_never(self.client.as_ref().map(SendingHalf::closed)).await;
    }
}

async fn or_never(event: Option<impl Future<Output = ()>>) {
    match event {
        Some(event) => event.await,
        None => pending().await,
    }
}
