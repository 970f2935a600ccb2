//! Sends HTTP requests over pooled connections.
//!
//! The client does not use reqwest itself: the TLS features that it would need there can make a program's own
//! `reqwest::Client::new()` panic. See `docs/adr/0012-client-forces-no-features.md`.

use std::{fmt, io, time::Duration};

use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{Request, Response, Uri, body::Bytes};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{
        self,
        connect::{Connect, HttpConnector},
    },
    rt::{TokioExecutor, TokioTimer},
};
use tokio_rustls::rustls::ClientConfig;
use tower::{ServiceExt, service_fn};
use tower_http::follow_redirect::{
    FollowRedirect,
    policy::{Action, Attempt, FilterCredentials, Limited, PolicyExt, clone_body_fn, redirect_fn},
};

use crate::connection::{CONNECT_TIMEOUT, ConnectError, within_connect_timeout};

pub const REDIRECTS_MAX: usize = 10;
/// Idle connections kept for each node.
pub const IDLE_MAX: usize = 64;
/// Less than the 15 s after which a node may close them: a request must not meet a closing connection.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between the TCP probes of a silent connection. It ends when it has been unconfirmed for twice as long.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub type Body = BoxBody<Bytes, io::Error>;
pub type Sending<'a> = BoxFuture<'a, Result<Response<Body>, SendError>>;

pub enum SendError {
    /// The node has not got the request.
    NotSent(ConnectError),
    Interrupted(ConnectError),
}

/// An HTTP client. It uses no proxy from the environment, and repeats no request: `retry.rs` alone decides that.
pub trait Pool: fmt::Debug + Send + Sync {
    fn send(&self, request: Request<Bytes>) -> Sending<'_>;
}

/// Whether to follow a redirect. Others would turn a write into a read, whose response looks like a success.
pub fn keeps_method(status: u16) -> bool {
    matches!(status, 307 | 308)
}

/// The client's own pool. It sends each path literally.
pub fn own(tls: ClientConfig) -> impl Pool {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE));
    let https = HttpsConnector::from((tcp, tls));
    let connect = move |uri: Uri| Box::pin(within_connect_timeout(https.clone().oneshot(uri)));
    legacy::Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(IDLE_MAX)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_timer(TokioTimer::new())
        .build(service_fn(connect))
}

impl<C: Connect + Clone + Send + Sync + 'static> Pool for legacy::Client<C, Full<Bytes>> {
    fn send(&self, request: Request<Bytes>) -> Sending<'_> {
        let follow = |attempt: &Attempt<'_>| {
            let is_followed = keeps_method(attempt.status().as_u16());
            Ok(if is_followed {
                Action::Follow
            } else {
                Action::Stop
            })
        };
        let policy = redirect_fn(follow)
            .and::<_, Full<Bytes>, legacy::Error>(Limited::new(REDIRECTS_MAX))
            .and::<_, Full<Bytes>, legacy::Error>(FilterCredentials::new())
            .and::<_, Full<Bytes>, legacy::Error>(clone_body_fn(|body: &Full<Bytes>| {
                Some(body.clone())
            }));
        let sending =
            FollowRedirect::with_policy(self.clone(), policy).oneshot(request.map(Full::new));
        Box::pin(async {
            match sending.await {
                Ok(response) => Ok(response.map(|body| body.map_err(io::Error::other).boxed())),
                Err(error) if error.is_connect() => Err(SendError::NotSent(error.into())),
                Err(error) => Err(SendError::Interrupted(error.into())),
            }
        })
    }
}
