//! Sends the console's requests with reqwest.

use std::io;

use http_body_util::BodyExt;
use hyper::{Request, Response, body::Bytes};
use ringmaster_client::admin::{CONNECT_TIMEOUT, IDLE_MAX, IDLE_TIMEOUT, Pool, SendError, Sending};
use tokio_rustls::rustls::ClientConfig;

#[derive(Debug)]
struct Reqwest(reqwest::Client);

pub fn new(tls: ClientConfig) -> anyhow::Result<Box<dyn Pool>> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .retry(reqwest::retry::never())
        .redirect(reqwest::redirect::Policy::none())
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(IDLE_MAX)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .tls_backend_preconfigured(tls);
    Ok(Box::new(Reqwest(client.build()?)))
}

impl Pool for Reqwest {
    fn send(&self, request: Request<Bytes>) -> Sending<'_> {
        Box::pin(async {
            let request =
                reqwest::Request::try_from(request).map_err(|e| SendError::NotSent(e.into()))?;
            let response = self.0.execute(request).await.map_err(failure)?;
            Ok(Response::from(response).map(|body| body.map_err(io::Error::other).boxed()))
        })
    }
}

fn failure(error: reqwest::Error) -> SendError {
    let kind = if error.is_connect() {
        SendError::NotSent
    } else {
        SendError::Interrupted
    };
    if error.is_timeout() {
        // the client knows a timeout only in this form
        return kind(io::Error::from(io::ErrorKind::TimedOut).into());
    }
    kind(error.into())
}
