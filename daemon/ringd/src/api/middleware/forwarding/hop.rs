//! Forwards one client request to another node. Each request has its own connection, so that a failure
//! to connect proves that nothing was sent.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, client::conn::http1};
use hyper_util::rt::TokioIo;
use ringd_rpc::{
    names,
    peers::handshake::{self, Hello},
    tls::{self, Tls},
};
use ringmaster_shared::{
    api::{HEADER_COORDINATOR, HEADER_FORWARDED_BY},
    error::{ErrorBody, ErrorCode},
    id::NodeId,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use crate::api::{error::ApiError, middleware::recording};

/// For connecting to a node.
const CONNECT: Duration = Duration::from_secs(1);
/// Largest answer, bytes: a batch, or a key with all its siblings.
const ANSWER_MAX: usize = 64 * 1024 * 1024;
/// Headers about one connection, and those that the first node has checked.
const NOT_FORWARDED: [HeaderName; 9] = [
    header::HOST,
    header::ORIGIN,
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::TRANSFER_ENCODING,
    header::EXPECT,
    header::TE,
    header::TRAILER,
    header::UPGRADE,
];

/// A node that may serve.
#[derive(Debug, Clone)]
pub struct Target {
    pub id: NodeId,
    pub address: String,
    /// It may be down.
    pub is_suspect: bool,
    /// The handshake that the node has to pass first if its address was read from disk: by now the
    /// address may belong to another cluster.
    pub proof: Option<Hello>,
    /// The certificates to connect with.
    pub tls: Option<Tls>,
}

/// The outcome of a forwarded request.
#[derive(Debug)]
pub enum Hop {
    Answered(Response),
    /// The request was not carried out, so another node can be tried.
    DidNothing(String),
    /// It may have been carried out.
    Unknown(String),
}

/// The client's request, with its ID and marked as forwarded.
pub fn request(target: &Target, me: &NodeId, parts: &Parts, body: Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = parts.method.clone();
    // unchanged, because a path that is decoded and encoded again may name another key
    if let Some(path) = parts.uri.path_and_query() {
        *request.uri_mut() = path.clone().into();
    }
    let headers = request.headers_mut();
    *headers = parts.headers.clone();
    for name in NOT_FORWARDED {
        headers.remove(name);
    }
    recording::name_client(headers);
    // addresses and IDs hold no character that a header may not have
    if let Ok(host) = HeaderValue::from_str(&target.address) {
        headers.insert(header::HOST, host);
    }
    if let Ok(me) = HeaderValue::from_str(me.as_str()) {
        headers.insert(HEADER_FORWARDED_BY, me);
    }
    request
}

/// `is_wanted` is asked last, when only sending remains.
pub async fn send(
    target: &Target,
    mut request: Request<Full<Bytes>>,
    patience: Duration,
    is_wanted: impl Fn() -> bool,
) -> Hop {
    if let Some(hello) = &target.proof
        && let Err(error) = handshake::connect(&target.address, hello, CONNECT).await
    {
        return Hop::DidNothing(error.to_string());
    }
    let mut connected = match timeout(CONNECT, connect(target)).await {
        Ok(Ok(connected)) => connected,
        Ok(Err(why)) => return Hop::DidNothing(why),
        Err(_) => return Hop::DidNothing("it does not accept the connection".to_owned()),
    };
    if !is_wanted() {
        return Hop::DidNothing("its client has left".to_owned());
    }
    if !connected.is_encrypted {
        request.headers_mut().remove(header::AUTHORIZATION);
    }
    let exchange = async {
        let answer = connected.sender.send_request(request).await?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_MAX).collect().await?.to_bytes();
        Ok::<_, axum::BoxError>((head, body))
    };
    let (mut head, body) = match timeout(patience, exchange).await {
        Ok(Ok(answer)) => answer,
        // a node that refuses the certificate says so only now, and has read nothing
        Ok(Err(error)) if let Some(why) = tls::refusal(error.as_ref()) => {
            return Hop::DidNothing(why);
        }
        Ok(Err(error)) => return Hop::Unknown(error.to_string()),
        Err(_) => return Hop::Unknown("no answer in time".to_owned()),
    };
    if let Some(why) = refused(head.status, &body) {
        return Hop::DidNothing(why);
    }
    for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
        head.headers.remove(name);
    }
    if let Ok(coordinator) = HeaderValue::from_str(target.id.as_str()) {
        head.headers.insert(HEADER_COORDINATOR, coordinator);
    }
    Hop::Answered(Response::from_parts(head, Body::from(body)))
}

struct Connected {
    sender: http1::SendRequest<Full<Bytes>>,
    is_encrypted: bool,
    _driver: AbortOnDropHandle<()>,
}

async fn connect(target: &Target) -> Result<Connected, String> {
    let address = &target.address;
    let Some(tls) = target
        .tls
        .as_ref()
        .filter(|tls| tls.should_use_tls(address))
    else {
        return start(tcp(address).await?, false).await;
    };
    match tls.connect(tcp(address).await?).await {
        Ok(stream) => {
            stream.get_ref().0.small_packets.set(false);
            start(stream, true).await
        }
        Err(error) => {
            let why = tls::cause(&error).ok_or_else(|| error.to_string())?;
            if tls.is_enforced() {
                return Err(format!("no TLS: {why}"));
            }
            tls.note_plain(address, why);
            start(tcp(address).await?, false).await
        }
    }
}

async fn tcp(address: &str) -> Result<TcpStream, String> {
    let resolved = names::lookup(address, CONNECT / 2).await?;
    let stream = TcpStream::connect(&resolved[..]).await;
    let stream = stream.map_err(|e| e.to_string())?;
    stream.set_nodelay(true).map_err(|e| e.to_string())?;
    Ok(stream)
}

async fn start(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    is_encrypted: bool,
) -> Result<Connected, String> {
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = handshake.map_err(|e| e.to_string())?;
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!("the connection of a forwarded request failed: {error}");
        }
    });
    Ok(Connected {
        sender,
        is_encrypted,
        _driver: AbortOnDropHandle::new(driver),
    })
}

/// Why the node accepted no request at all, if so. Every other refusal goes to the client.
fn refused(status: StatusCode, body: &[u8]) -> Option<String> {
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return None;
    }
    let body: ErrorBody = serde_json::from_slice(body).ok()?;
    // with this status, TOO_BUSY is about connections
    matches!(body.code, ErrorCode::NotServing | ErrorCode::TooBusy).then_some(body.error)
}

/// The error for a write whose forwarded request got no answer.
pub fn unknown(target: &Target, why: &str) -> ApiError {
    let sentence = format!(
        "the request was forwarded to {}, which did not answer ({why}); whether the write took place is not known",
        target.id
    );
    ApiError::new(ErrorCode::DeadlineExceeded, sentence)
        .details(serde_json::json!({"outcome": "unknown", "node_id": target.id}))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    const NOT_SERVING: &str = r#"{"error": "it drains", "code": "NOT_SERVING"}"#;
    const NO_QUORUM: &str = r#"{"error": "no quorum", "code": "QUORUM_NOT_MET"}"#;

    /// Sends a request to a server that replies with these bytes once it has the whole request.
    async fn hop(answer: &str) -> (Hop, String) {
        let answer = answer.to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = Target {
            id: NodeId::new("node-2").expect("valid"),
            address: listener.local_addr().expect("bound").to_string(),
            is_suspect: false,
            proof: None,
            tls: None,
        };
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut received = Vec::new();
            while !received.ends_with(b"value") {
                assert_ne!(stream.read_buf(&mut received).await.expect("read"), 0);
            }
            stream.write_all(answer.as_bytes()).await.expect("written");
            String::from_utf8(received).expect("text")
        });
        let client = Request::put("/api/v1/data/%2E%2E?consistency=all")
            .header("host", "ring.example.net")
            .header("origin", "http://ring.example.net")
            .header("x-request-id", "mine")
            .header("content-length", "99")
            .body(());
        let (parts, ()) = client.expect("valid").into_parts();
        let me = NodeId::new("node-1").expect("valid");
        let request = request(&target, &me, &parts, Bytes::from_static(b"value"));
        let hop = send(&target, request, Duration::from_secs(20), || true).await;
        (hop, server.await.expect("it ran"))
    }

    fn answer(status: &str, body: &str) -> String {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\netag: \"x\"\r\n\r\n{body}")
    }

    #[tokio::test]
    async fn a_request_is_forwarded_unchanged_and_marked() {
        let (hop, received) = hop(&answer("200 OK", "stored")).await;
        let Hop::Answered(response) = hop else {
            panic!("{hop:?}")
        };
        assert_eq!(response.headers().get("etag").expect("kept"), "\"x\"");
        let first = "PUT /api/v1/data/%2E%2E?consistency=all HTTP/1.1\r\n";
        assert!(received.starts_with(first), "{received}");
        for line in [
            "x-request-id: mine",
            "sec-ringmaster-forwarded-by: node-1",
            "content-length: 5",
        ] {
            assert!(
                received.contains(&format!("{line}\r\n")),
                "{line}: {received}"
            );
        }
        assert!(!received.contains("ring.example.net"), "{received}");
    }

    #[tokio::test]
    async fn only_a_node_that_refused_the_request_did_nothing() {
        let kind = |hop: &Hop| match hop {
            Hop::Answered(_) => "answered",
            Hop::DidNothing(_) => "did nothing",
            Hop::Unknown(_) => "unknown",
        };
        let cases = [
            (
                answer("503 Service Unavailable", NOT_SERVING),
                "did nothing",
            ),
            (answer("503 Service Unavailable", NO_QUORUM), "answered"),
            (answer("429 Too Many Requests", "{}"), "answered"),
            // the connection ends before and within the response
            (String::new(), "unknown"),
            (
                "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nst".into(),
                "unknown",
            ),
        ];
        for (answer, want) in cases {
            let (hop, _) = hop(&answer).await;
            assert_eq!(kind(&hop), want, "{answer:?} gave {hop:?}");
        }
        let unreachable = Target {
            id: NodeId::new("node-2").expect("valid"),
            address: "127.0.0.1:1".to_owned(),
            is_suspect: false,
            proof: None,
            tls: None,
        };
        let request = Request::new(Full::new(Bytes::new()));
        let hop = send(&unreachable, request, Duration::from_secs(20), || true).await;
        assert_eq!(kind(&hop), "did nothing", "{hop:?}");
    }
}
