//! Sends requests for the keys `.` and `..` without a URL library.
//!
//! URL libraries resolve the segments `.`, `..`, `%2E` and `%2E%2E` before they send a request. The daemon takes the
//! path literally, so these keys need it unchanged. Such requests are rare, so each has its own connection.

use http_body_util::Full;
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    client::conn::http1,
    header::{HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;

use crate::connection::Stream;

/// Whether a URL library would change this path.
pub fn is_needed(path: &str) -> bool {
    path.split('/').any(|part| matches!(part, "%2E" | "%2E%2E"))
}

/// Sends a request to `endpoint`, to which `stream` is connected.
pub async fn send(
    endpoint: &str,
    stream: Box<dyn Stream>,
    request: Request<Bytes>,
) -> hyper::Result<Response<Incoming>> {
    let mut request = request.map(Full::new);
    if let Some(path) = request.uri().path_and_query().cloned() {
        *request.uri_mut() = path.into();
    }
    if let Ok(host) = HeaderValue::from_str(endpoint) {
        request.headers_mut().insert(HOST, host);
    }
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // ends with the response
    tokio::spawn(connection);
    sender.send_request(request).await
}
