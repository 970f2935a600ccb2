//! Sends HTTP requests over pooled connections.
//!
//! The client does not use reqwest itself: the TLS features that it would need there can make a program's own
//! `reqwest::Client::new()` panic. See `docs/adr/0012-client-forces-no-features.md`.

use std::{
    fmt, io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{
    Request, Response, Uri,
    body::Bytes,
    header::{AUTHORIZATION, LOCATION},
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{
        self,
        connect::{Connect, HttpConnector},
    },
    rt::{TokioExecutor, TokioTimer},
};
use tokio::time::Instant;
use tokio_rustls::rustls::ClientConfig;
use tower::{ServiceExt, service_fn};
use url::Url;

use crate::connection::{CONNECT_TIMEOUT, ConnectError, within_connect_timeout};

const REDIRECTS_MAX: usize = 10;
/// Idle connections kept for each node.
const IDLE_MAX: usize = 64;
/// Less than the 15 s after which a node may close them: a request must not meet a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between the TCP probes of a silent connection. It ends when it has been unconfirmed for twice as long.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub type Body = BoxBody<Bytes, io::Error>;
pub type Sending<'a> = BoxFuture<'a, Result<Response<Body>, SendError>>;

pub enum SendError {
    /// The node has not got the request.
    NotSent(ConnectError),
    Interrupted(ConnectError),
}

/// An HTTP client. It uses no proxy from the environment, follows no redirect, and repeats no request.
pub trait Pool: fmt::Debug + Send + Sync {
    fn send(&self, request: Request<Bytes>) -> Sending<'_>;
}

/// The pool in use. Hyper cannot close the idle connections of a pool, so a new pool replaces it.
#[derive(Debug)]
pub struct Pools {
    tls: ClientConfig,
    /// With the time of its creation.
    current: Mutex<(Arc<dyn Pool>, Instant)>,
}

impl Pools {
    pub fn new(tls: ClientConfig) -> Self {
        let pool: Arc<dyn Pool> = Arc::new(new(tls.clone()));
        let current = Mutex::new((pool, Instant::now()));
        Self { tls, current }
    }

    pub fn current(&self) -> Arc<dyn Pool> {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.0.clone()
    }

    /// Replaces the pool that was in use at this time. Its requests continue.
    pub fn replace(&self, used: Instant) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1 <= used {
            *current = (Arc::new(new(self.tls.clone())), Instant::now());
        }
    }
}

/// Sends a request, and follows redirects. The token goes only to the first origin.
pub async fn send_following(
    pool: &dyn Pool,
    mut request: Request<Bytes>,
) -> Result<Response<Body>, SendError> {
    for _ in 0..REDIRECTS_MAX {
        let response = pool.send(request.clone()).await?;
        let Some((target, is_same_origin)) = redirect(request.uri(), &response) else {
            return Ok(response);
        };
        if !is_same_origin {
            request.headers_mut().remove(AUTHORIZATION);
        }
        *request.uri_mut() = target;
    }
    pool.send(request).await
}

fn redirect(from: &Uri, response: &Response<Body>) -> Option<(Uri, bool)> {
    // others would turn a write into a read, whose response looks like a success
    let keeps_method = matches!(response.status().as_u16(), 307 | 308);
    let location = keeps_method.then(|| response.headers().get(LOCATION))??;
    let from = Url::parse(&from.to_string()).ok()?;
    let to = from.join(location.to_str().ok()?).ok()?;
    let target = to.as_str().parse().ok()?;
    matches!(to.scheme(), "http" | "https").then(|| (target, to.origin() == from.origin()))
}

/// It sends each path literally.
fn new(tls: ClientConfig) -> impl Pool {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(3));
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
        let sending = self.request(request.map(Full::new));
        Box::pin(async {
            match sending.await {
                Ok(response) => Ok(response.map(|body| body.map_err(io::Error::other).boxed())),
                Err(error) if error.is_connect() => Err(SendError::NotSent(error.into())),
                Err(error) => Err(SendError::Interrupted(error.into())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// Redirects to these locations in turn, and notes each URL and whether it got the token.
    #[derive(Debug)]
    struct Redirecting(Vec<&'static str>, Mutex<Vec<(String, bool)>>);

    impl Pool for Redirecting {
        fn send(&self, request: Request<Bytes>) -> Sending<'_> {
            let mut seen = self.1.lock().expect("no panic");
            let response = match self.0.get(seen.len()) {
                Some(location) => Response::builder().status(307).header(LOCATION, *location),
                None => Response::builder(),
            };
            let has_token = request.headers().contains_key(AUTHORIZATION);
            seen.push((request.uri().to_string(), has_token));
            Box::pin(async { Ok(response.body(Body::default()).expect("valid")) })
        }
    }

    async fn requests(locations: Vec<&'static str>) -> Vec<(String, bool)> {
        let request = Request::get("https://a:443/k").header(AUTHORIZATION, "Bearer x");
        let pool = Redirecting(locations, Mutex::default());
        let sent = send_following(&pool, request.body(Bytes::new()).expect("valid")).await;
        assert!(sent.is_ok());
        pool.1.into_inner().expect("no panic")
    }

    #[tokio::test]
    async fn the_token_stays_behind_once_a_redirect_has_left_its_origin() {
        let expected = [
            ("https://a:443/k", true),
            ("https://a/x", true),
            ("http://b/x", false),
            ("http://b/y", false),
        ];
        let seen = requests(vec!["/x", "http://b/x", "y"]).await;
        assert_eq!(seen, expected.map(|(url, token)| (url.to_owned(), token)));
    }

    #[tokio::test]
    async fn redirects_are_limited_and_stay_with_http() {
        assert_eq!(requests(vec!["/x"; 100]).await.len(), 1 + REDIRECTS_MAX);
        assert_eq!(requests(vec!["ftp://a/x"]).await.len(), 1);
    }
}
