//! Passes the requests of one HTTP connection to the current generation, or holds them during a clean restart.
//!
//! They wait in front of the router, where they keep no generation alive.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::Uri,
    response::Response,
};
use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{
    api::{HEADER_FORWARDED_BY, watch::WATCH_PATH},
    error::ErrorCode,
};
use tokio::time::{Instant, timeout};
use tower::Service;

use super::{
    backend::Backends,
    client_connection::{Discarded, REPEATED_IN, SENDING_HALF, WAITED, sending_half::SendingHalf},
    refused,
};
use crate::api::{
    error::ApiError,
    routes::data::{service::abandoned, wait},
};

const BATCHES: &str = "/api/v1/batch/";
/// Prefixes of the paths that wait. Without `/readyz`, a load balancer would take all nodes out.
const HELD: [&str; 7] = [
    "/api/v1/data",
    "/api/v1/change-sets",
    BATCHES,
    "/api/v1/records",
    "/api/v1/locks",
    WATCH_PATH,
    "/readyz",
];
/// A batch takes several admission slots, so its turn counts like that of a value of at least this size.
const BATCH_BYTES_MIN: usize = 256 * 1024;
/// A large request keeps the other held ones waiting for at most so long, because its upload may be slow.
const LARGE_TURN: Duration = Duration::from_millis(200);

pub struct Dispatcher {
    backends: Arc<Backends>,
    pub client: SendingHalf,
    /// Whether a request or a stream uses a generation.
    is_busy: AtomicBool,
}

impl Dispatcher {
    pub fn new(backends: Arc<Backends>, client: SendingHalf) -> Self {
        Self {
            backends,
            client,
            is_busy: AtomicBool::new(false),
        }
    }

    /// Returns when the connection has to close, because it delays the next generation.
    pub async fn must_close(&self) {
        loop {
            self.backends.stragglers.notified().await;
            if self.is_busy.load(Relaxed) {
                return;
            }
        }
    }

    pub async fn answer(&self, request: Request) -> Response {
        self.is_busy.store(false, Relaxed);
        let mut pass = None;
        if is_for_clients(request.uri().path()) {
            // both are rare, so boxed: their state would enlarge the future of every request
            if is_watch(request.uri()) && request.method().is_safe() {
                return Box::pin(self.watch(request)).await;
            }
            pass = self.backends.hold.try_pass();
            // the restart waits for the node that forwards, and that node for this response
            if pass.is_none() && !request.headers().contains_key(HEADER_FORWARDED_BY) {
                return Box::pin(self.hold(request)).await;
            }
        }
        let response = self.route(request).await;
        drop(pass);
        response
    }

    async fn hold(&self, request: Request) -> Response {
        let arrived = Instant::now();
        let mut bytes = request.body().size_hint().lower() as usize;
        if request.uri().path().starts_with(BATCHES) {
            bytes = bytes.max(BATCH_BYTES_MIN);
        }
        self.client.mark_delayed();
        let is_write = !request.method().is_safe();
        let mut pass = tokio::select! {
            biased;
            // the client may have written the key again, and this write would undo that
            () = self.client.closed(), if is_write => return refused(&request, abandoned()),
            pass = self.backends.hold.wait(arrived, bytes) => pass,
        };
        let mut response = pin!(WAITED.scope(arrived.elapsed(), self.route(request)));
        if bytes > LARGE_BYTES {
            if let Ok(response) = timeout(LARGE_TURN, &mut response).await {
                return response;
            }
            pass.end_turn();
        }
        response.await
    }

    /// A watch may last for minutes, so no restart waits for it. One that has no response yet continues in the next
    /// generation.
    async fn watch(&self, request: Request) -> Response {
        let (hold, arrived) = (&self.backends.hold, Instant::now());
        let (head, _) = request.into_parts();
        loop {
            if hold.is_active() {
                self.client.mark_delayed();
                drop(hold.wait(Instant::now(), 0).await);
            }
            let request = Request::from_parts(head.clone(), Body::empty());
            let attempt = WAITED.scope(arrived.elapsed(), self.route(request));
            // a hold that lasts beyond the wait is overdue
            let response = if hold.is_active() {
                attempt.await
            } else {
                REPEATED_IN.scope(hold.clone(), attempt).await
            };
            if response.extensions().get::<Discarded>().is_none() {
                self.is_busy.store(head.uri.path() == WATCH_PATH, Relaxed);
                return response;
            }
        }
    }

    async fn route(&self, request: Request) -> Response {
        let Some(mut routes) = self.backends.get(|backend| backend.routes.clone()).await else {
            let why = "this node is restarting; ask another node or try again";
            let refusal = ApiError::new(ErrorCode::NotServing, why).retry_after(1);
            return refused(&request, refusal);
        };
        self.is_busy.store(true, Relaxed);
        let Ok(response) = SENDING_HALF
            .scope(self.client.clone(), routes.call(request))
            .await;
        self.is_busy.store(false, Relaxed);
        response
    }
}

/// Whether the path is for clients, and not for operators. Only these wait in a clean restart.
pub fn is_for_clients(path: &str) -> bool {
    // the purge below that path is for operators
    HELD.iter().any(|prefix| path.starts_with(prefix)) || path == "/api/v1/versions"
}

/// A stream or a blocking read, which ends when its client closes the connection.
pub fn is_watch(uri: &Uri) -> bool {
    uri.path() == WATCH_PATH || wait::is_requested(uri)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_routes_for_keys_are_held_and_no_route_of_operators() {
        let for_keys = crate::api::data_keys().into_openapi().paths.paths;
        for path in crate::api::public().into_openapi().paths.paths.keys() {
            let waits = for_keys.contains_key(path) || [WATCH_PATH, "/readyz"].contains(&&**path);
            assert_eq!(is_for_clients(path), waits, "{path}");
        }
    }
}
