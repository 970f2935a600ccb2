//! The REST client of the dashboard, the verbs and the procedures.
//!
//! Every call has a deadline, and every response a size limit. A call returns the typed body, the
//! daemon's error, or the reason why there is no valid response. `client/routes.rs` has a method for each route; `client/failover.rs` selects one of several nodes;
//! `client/connection.rs` opens the connections, with or without TLS; `client/feature.rs` recognises what a node of an
//! earlier release lacks.

mod access;
mod connection;
mod error;
mod failover;
mod feature;
mod literal_path;
mod raw;
mod routes;
pub mod tls;
mod token;

pub use access::Access;
pub use connection::{ConnectError, Stream};
pub use error::{ClientError, SideEffect};
pub use raw::Content;
pub use routes::{Condition, EventMark, ObservationScope, keys_path, nothing_read};

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    time::Duration,
};

use anyhow::ensure;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::{
    Method, Response,
    body::{Body, Bytes},
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ringmaster_shared::{
    api::HEADER_CONSOLE,
    error::{ErrorBody, ErrorCode},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use tls::Tls;
use token::Token;

/// Default deadline of a call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Deadline of calls for which the daemon waits for other nodes (data, plans). Longer than the
/// daemon's own deadline, so that its error arrives first.
pub const PATIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// Deadline for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest response accepted; a ring of 1,024 partitions is far smaller.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Idle connections kept for each node.
const IDLE_MAX: usize = 4;
/// Less than the 15 s after which a node may close them: a request must not meet a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const JSON: &str = "application/json";
const PROGRAM: &str = concat!("ringmaster/", env!("CARGO_PKG_VERSION"));
/// In the message with which a node refuses a request without TLS.
const TLS_REQUIRED: &str = "TLS is required";
/// In the error of a node that got no token.
const TOKEN_REQUIRED: &str = "requires a valid token";
/// Why a node that did not refuse the connection is unreachable.
pub const NO_ANSWER: &str = "no answer in time";

/// Everything but unreserved characters is encoded, `/` included.
const KEY_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b':');

/// Cheap to clone; the clones share their connections.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    tls: Option<Tls>,
    access: Access,
    token: Option<Token>,
    deadline: Duration,
}

impl Client {
    /// Without TLS.
    pub fn new() -> anyhow::Result<Self> {
        Self::with(&Access::default())
    }

    /// Reads the files. An error is a mistake of the operator.
    pub fn with(access: &Access) -> anyhow::Result<Self> {
        if let Some(file) = &access.token_file {
            ensure!(
                access.uses_tls(),
                "the token in {} is not sent without TLS: name the CA with --ca-file, or write https:// before the \
                 endpoint",
                file.display()
            );
        }
        let token = access.token_file.as_deref().map(Token::new);
        let tls = access.uses_tls();
        let tls = tls.then(|| Tls::new(access.ca_file.as_deref()));
        let tls = tls.transpose()?;
        let config = match &tls {
            Some(tls) => tls.config(),
            None => Tls::unused()?,
        };
        let http = reqwest::Client::builder()
            // Proxies from the environment are not meant for cluster traffic.
            .no_proxy()
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .tls_backend_preconfigured(config)
            .build()?;
        Ok(Self {
            http,
            tls,
            access: access.clone(),
            token: token.transpose()?,
            deadline: CALL_TIMEOUT,
        })
    }

    pub fn access(&self) -> &Access {
        &self.access
    }

    /// The value of `Authorization`, if there is a token.
    pub fn authorization(&self) -> Option<HeaderValue> {
        self.token.as_ref().map(Token::header)
    }

    /// A connection of its own, for the live feed.
    pub async fn connect(&self, endpoint: &str) -> Result<Box<dyn Stream>, ConnectError> {
        connection::connect(endpoint, self.tls.as_ref()).await
    }

    /// The same client with another deadline for each call.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self {
            deadline,
            ..self.clone()
        }
    }

    pub async fn get<T: DeserializeOwned>(
        &self,
        endpoint: &str,
        path: &str,
    ) -> Result<T, ClientError> {
        let answer = self.exchange(endpoint, Request::get(path)).await?;
        read(endpoint, &answer)
    }

    pub async fn call<B: Serialize, T: DeserializeOwned>(
        &self,
        method: Method,
        endpoint: &str,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        self.call_if(method, endpoint, path, None, body).await
    }

    /// A call with an optional condition: a header and its value.
    pub async fn call_if<B: Serialize, T: DeserializeOwned>(
        &self,
        method: Method,
        endpoint: &str,
        path: &str,
        condition: Option<(&'static str, &str)>,
        body: &B,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).map_err(|e| ClientError::Unreachable {
            endpoint: endpoint.to_owned(),
            why: format!("cannot serialize the request: {e}"),
            not_sent: true,
        })?;
        let mut headers = vec![(CONTENT_TYPE.as_str(), JSON)];
        headers.extend(condition);
        let request = Request {
            method,
            path,
            headers,
            body: body.into(),
        };
        read(endpoint, &self.exchange(endpoint, request).await?)
    }

    pub async fn post<B: Serialize, T: DeserializeOwned>(
        &self,
        endpoint: &str,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        self.call(Method::POST, endpoint, path, body).await
    }

    /// The raw response, whatever its status. A request whose token was refused had no effect, and is repeated with
    /// a new one.
    async fn exchange(&self, endpoint: &str, request: Request<'_>) -> Result<Answer, ClientError> {
        let used = self.authorization();
        let answer = self.send(endpoint, &request, used.clone()).await?;
        if answer.status != ErrorCode::NotAuthenticated.http_status() {
            return Ok(answer);
        }
        let new = self.token.as_ref().zip(used);
        match new.and_then(|(token, used)| token.instead_of(&used)) {
            Some(new) => self.send(endpoint, &request, Some(new)).await,
            None => Ok(answer),
        }
    }

    async fn send(
        &self,
        endpoint: &str,
        request: &Request<'_>,
        authorization: Option<HeaderValue>,
    ) -> Result<Answer, ClientError> {
        let unreachable = |why: String, not_sent| ClientError::Unreachable {
            endpoint: endpoint.to_owned(),
            why,
            not_sent,
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let request = request.to(scheme, endpoint, authorization);
        let request = request.map_err(|e| unreachable(e.to_string(), true))?;
        let exchange = async {
            if literal_path::is_needed(request.uri().path()) {
                let stream = self.connect(endpoint).await;
                let stream = stream.map_err(|e| unreachable(reason(e.as_ref()), true))?;
                let answer = literal_path::send(endpoint, stream, request).await;
                return collect(
                    endpoint,
                    answer.map_err(|e| unreachable(reason(&e), false))?,
                )
                .await;
            }
            let request = reqwest::Request::try_from(request);
            let request = request.map_err(|e| unreachable(reason(&e), true))?;
            let answer = self.http.execute(request).await;
            let answer = answer.map_err(|e| match &self.tls {
                Some(tls) if e.is_connect() => unreachable(tls.explain(endpoint, &e), true),
                _ => unreachable(reason(&e), e.is_connect()),
            })?;
            collect(endpoint, Response::<reqwest::Body>::from(answer)).await
        };
        let answer = timeout(self.deadline, exchange).await;
        answer.unwrap_or_else(|_| Err(unreachable(NO_ANSWER.to_owned(), false)))
    }
}

/// Reads a whole response.
async fn collect<B>(endpoint: &str, answer: Response<B>) -> Result<Answer, ClientError>
where
    B: Body<Data = Bytes, Error: Into<ConnectError>>,
{
    let (status, headers) = (answer.status().as_u16(), answer.headers().clone());
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
    match body.collect().await {
        Ok(body) => Ok(Answer {
            status,
            headers,
            body: body.to_bytes(),
        }),
        Err(e) if e.is::<LengthLimitError>() => Err(ClientError::Protocol {
            endpoint: endpoint.to_owned(),
            status,
            why: "the answer is too large".to_owned(),
        }),
        Err(e) => Err(ClientError::Unreachable {
            endpoint: endpoint.to_owned(),
            why: reason(e.as_ref()),
            not_sent: false,
        }),
    }
}

#[derive(Debug)]
struct Request<'a> {
    method: Method,
    path: &'a str,
    headers: Vec<(&'static str, &'a str)>,
    body: Bytes,
}

impl<'a> Request<'a> {
    fn get(path: &'a str) -> Self {
        Self {
            method: Method::GET,
            path,
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    fn to(
        &self,
        scheme: &str,
        endpoint: &str,
        authorization: Option<HeaderValue>,
    ) -> hyper::http::Result<hyper::Request<Bytes>> {
        let mut built = hyper::Request::builder()
            .method(&self.method)
            .uri(format!("{scheme}://{endpoint}{}", self.path))
            .header(HEADER_CONSOLE, "1")
            .header(USER_AGENT, PROGRAM);
        for (name, value) in &self.headers {
            built = built.header(*name, *value);
        }
        if let Some(value) = authorization {
            built = built.header(AUTHORIZATION, value);
        }
        built.body(self.body.clone())
    }
}

#[derive(Debug)]
struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

/// The typed body, or the daemon's own error.
fn read<T: DeserializeOwned>(endpoint: &str, answer: &Answer) -> Result<T, ClientError> {
    let (status, bytes) = (answer.status, &answer.body);
    let protocol = |why: String| ClientError::Protocol {
        endpoint: endpoint.to_owned(),
        status,
        why,
    };
    if (200..300).contains(&status) {
        return serde_json::from_slice(bytes)
            .map_err(|e| protocol(format!("unexpected answer: {e}")));
    }
    match serde_json::from_slice::<ErrorBody>(bytes) {
        Ok(mut body) => {
            body.error.push_str(match body.code {
                ErrorCode::NotAllowed if body.error.contains(TLS_REQUIRED) => {
                    "; give that CA to ringmaster with --ca-file"
                }
                ErrorCode::NotAuthenticated if body.error.contains(TOKEN_REQUIRED) => {
                    "; ringmaster reads it from --token-file"
                }
                _ => "",
            });
            Err(ClientError::Refused {
                endpoint: endpoint.to_owned(),
                status,
                body: Box::new(body),
            })
        }
        Err(_) => Err(protocol(format!("answered HTTP {status}"))),
    }
}

/// The path of a key's resource.
pub fn data_path(key: &str) -> String {
    let encoded = match key {
        // unencoded they would be path navigation
        "." | ".." => key.replace('.', "%2E"),
        _ => encode(key),
    };
    format!("/api/v1/data/{encoded}")
}

/// Percent-encodes a key or a query value.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, KEY_SET).to_string()
}

/// Why a connection or an exchange failed.
pub fn reason(error: &(dyn StdError + 'static)) -> String {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let is_late = |error: &(dyn StdError + 'static)| {
        let io = error.downcast_ref::<io::Error>();
        let http = error.downcast_ref::<reqwest::Error>();
        io.is_some_and(|error| error.kind() == ErrorKind::TimedOut)
            || http.is_some_and(reqwest::Error::is_timeout)
    };
    if causes.any(is_late) {
        NO_ANSWER.to_owned()
    } else {
        innermost(error)
    }
}

/// The last cause of an error, which says what happened ("connection refused").
pub fn innermost(error: &dyn StdError) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    let text = last.to_string();
    match text.split_once(" (os error") {
        Some((plain, _)) => plain.to_lowercase(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::error::ErrorCode;
    use serde_json::json;

    use super::*;
    use crate::fixture::server::{FakeNode, Reply, nobody};

    /// The client's error for one response.
    async fn fails_with(reply: Reply) -> ClientError {
        let node = FakeNode::prepared(vec![reply]).await;
        let client = Client::new().expect("client");
        let answer = client.get::<serde_json::Value>(&node.address, "/").await;
        node.asked().await;
        answer.expect_err("refused")
    }

    async fn refused_by(status: u16, body: &str) -> ClientError {
        fails_with(Reply::text(status, body)).await
    }

    #[tokio::test]
    async fn the_effect_of_a_failed_write_follows_from_its_error() {
        let refusal = Reply::refusal;
        let cases = [
            (Reply::Dies, SideEffect::Unknown, false),
            (Reply::text(200, "<html>"), SideEffect::Unknown, false),
            (Reply::text(502, "<html>"), SideEffect::Unknown, false),
            (Reply::text(404, "<html>"), SideEffect::Nothing, false),
            (
                refusal(409, "CONFLICT", &json!({"outcome": "stored"})),
                SideEffect::Stored,
                false,
            ),
            (
                refusal(409, "CONFLICT", &json!({"outcome": "none"})),
                SideEffect::Nothing,
                false,
            ),
            (
                refusal(504, "DEADLINE_EXCEEDED", &json!({"outcome": "unknown"})),
                SideEffect::Unknown,
                false,
            ),
            (
                refusal(500, "INTERNAL", &json!({})),
                SideEffect::Unknown,
                false,
            ),
            (
                refusal(503, "NOT_SERVING", &json!({})),
                SideEffect::Nothing,
                true,
            ),
            (
                refusal(503, "QUORUM_NOT_MET", &json!({})),
                SideEffect::Nothing,
                true,
            ),
        ];
        for (reply, left, elsewhere) in cases {
            let error = fails_with(reply).await;
            assert_eq!(
                (error.side_effect(), error.had_no_effect()),
                (left, elsewhere),
                "{error:?}"
            );
        }
        let client = Client::new().expect("client");
        let closed = client.get::<serde_json::Value>(&nobody(), "/").await;
        let closed = closed.expect_err("closed");
        assert_eq!(
            (closed.side_effect(), closed.had_no_effect()),
            (SideEffect::Nothing, true)
        );
    }

    #[tokio::test]
    async fn refusals_are_read_from_the_one_error_body() {
        let body = r#"{"error":"2 of 3 replicas are away.","code":"QUORUM_NOT_MET","details":{"missing":2}}"#;
        let error = refused_by(503, body).await;
        assert!(error.is(ErrorCode::QuorumNotMet), "{error:?}");
        assert!(!error.is_unreachable() && !error.is_refused_connection());
        assert_eq!(error.why(), "2 of 3 replicas are away.");
        let ClientError::Refused { status, body, .. } = error else {
            panic!("{error:?}");
        };
        assert_eq!((status, &body.details["missing"]), (503, &2.into()));
    }

    #[tokio::test]
    async fn an_error_page_of_a_proxy_is_a_protocol_error() {
        let error = refused_by(502, "<html>no upstream</html>").await;
        let ClientError::Protocol { status, .. } = error else {
            panic!("{error:?}");
        };
        assert_eq!((status, error.why()), (502, "answered HTTP 502"));
    }

    #[test]
    fn keys_are_encoded_for_the_path() {
        let cases = [
            ("test:cluster", "test:cluster"),
            ("a/b c?ä", "a%2Fb%20c%3F%C3%A4"),
            ("#%", "%23%25"),
            (".", "%2E"),
            ("..", "%2E%2E"),
            ("...", "..."),
            ("a..", "a.."),
            ("%2E%2E", "%252E%252E"),
        ];
        for (key, want) in cases {
            assert_eq!(data_path(key), format!("/api/v1/data/{want}"));
        }
    }

    #[tokio::test]
    async fn keys_of_dots_reach_the_node_unchanged() {
        let client = Client::new().expect("client");
        for (key, path) in [
            (".", "/api/v1/data/%2E"),
            ("..", "/api/v1/data/%2E%2E"),
            ("...", "/api/v1/data/..."),
            ("a/..", "/api/v1/data/a%2F.."),
        ] {
            let fine = || Reply::text(200, r#"{"n": 1}"#);
            let missing = r#"{"error":"key not found","code":"KEY_NOT_FOUND"}"#;
            let missing = Reply::text(404, missing);
            let node = FakeNode::prepared(vec![fine(), fine(), missing, Reply::Dies]).await;
            let at = &node.address;
            let path_is = data_path(key);
            let read: serde_json::Value = client.get(at, &path_is).await.expect("read");
            assert_eq!(read, json!({"n": 1}));
            let asked = format!("{path_is}?consistency=all");
            let condition = Some(("if-none-match", "*"));
            let body = json!({"value": 7});
            let put =
                client.call_if::<_, serde_json::Value>(Method::PUT, at, &asked, condition, &body);
            put.await.expect("written");
            let gone = client.get::<serde_json::Value>(at, &path_is).await;
            assert!(gone.expect_err("missing").is(ErrorCode::KeyNotFound));
            let died = client.get::<serde_json::Value>(at, &path_is).await;
            let died = died.expect_err("died");
            assert!(died.is_unreachable() && !died.had_no_effect(), "{died:?}");
            let asked = node.asked().await;
            assert!(
                asked[0].starts_with(&format!("GET {path} HTTP/1.1\r\n")),
                "{asked:?}"
            );
            let line = format!("PUT {path}?consistency=all HTTP/1.1\r\n");
            assert!(asked[1].starts_with(&line), "{asked:?}");
            assert!(
                asked[1].to_lowercase().contains("if-none-match: *\r\n"),
                "{asked:?}"
            );
            assert!(asked[1].ends_with(r#"{"value":7}"#), "{asked:?}");
        }
        let path = data_path("..");
        let closed = client.get::<serde_json::Value>(&nobody(), &path).await;
        let closed = closed.expect_err("closed");
        assert!(closed.had_no_effect());
        assert_eq!(closed.why(), "connection refused");
    }

    #[tokio::test]
    async fn a_refused_connection_has_a_short_reason() {
        let endpoint = nobody();
        let client = Client::new().expect("client");
        let error = client
            .get::<serde_json::Value>(&endpoint, "/")
            .await
            .expect_err("closed");
        assert!(error.is_refused_connection());
        assert_eq!(
            error.to_string(),
            format!("{endpoint} does not answer: connection refused")
        );
        assert_eq!(error.why(), "connection refused");
    }
}
