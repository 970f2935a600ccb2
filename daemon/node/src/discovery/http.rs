//! One HTTP request to a registry.
//!
//! Every request has a deadline, its own connection, and a maximum response size. Text from a registry is
//! escaped before it is put into a message. Proxies and redirects are not followed, so credentials go only to
//! the configured address.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    HeaderMap, Method, Request, StatusCode,
    client::conn::http1,
    header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue},
    rt::{Read, Write},
};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::{net::TcpStream, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Problem, tls::Tls};

/// From the connection attempt to the end of the response.
const DEADLINE: Duration = Duration::from_secs(3);
/// About a thousand Consul services.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Longer messages of a registry are truncated.
const MESSAGE_CHARS_MAX: usize = 200;

pub struct Client {
    pub tls: Option<Tls>,
}

pub struct Call<'a> {
    pub method: Method,
    /// Escaped, with the query.
    pub path: &'a str,
    pub credentials: Option<(HeaderName, HeaderValue)>,
    pub body: String,
}

pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Client {
    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Returns responses of any status.
    pub async fn send(&self, address: &str, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let answer = timeout(DEADLINE, self.exchange(address, call)).await;
        let seconds = DEADLINE.as_secs();
        answer.map_err(|_| unreachable(address, &format!("no answer within {seconds} s")))?
    }

    async fn exchange(&self, address: &str, call: Call<'_>) -> Result<HttpResponse, Problem> {
        let request = request(address, call)?;
        let tcp = TcpStream::connect(address)
            .await
            .map_err(|e| unreachable(address, &plain(&e)))?;
        match &self.tls {
            None => talk(address, TokioIo::new(tcp), request).await,
            Some(tls) => {
                let stream = tls.connect(address, tcp).await;
                let stream = stream.map_err(|why| unreachable(address, &why))?;
                talk(address, TokioIo::new(stream), request).await
            }
        }
    }
}

fn request(address: &str, call: Call<'_>) -> Result<Request<Full<Bytes>>, Problem> {
    let mut request = Request::builder()
        .method(call.method)
        .uri(call.path)
        .header(HOST, address)
        .header(CONTENT_TYPE, "application/json");
    if let Some((name, value)) = call.credentials {
        request = request.header(name, value);
    }
    let request = request.body(Full::new(Bytes::from(call.body)));
    request.map_err(|e| unreachable(address, &e))
}

async fn talk(
    address: &str,
    stream: impl Read + Write + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<HttpResponse, Problem> {
    let broken = |error: hyper::Error| unreachable(address, &error);
    let (mut sender, connection) = http1::handshake(stream).await.map_err(broken)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(connection));
    let (head, body) = sender
        .send_request(request)
        .await
        .map_err(broken)?
        .into_parts();
    let body = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => {
            let why = format!("it is larger than {BODY_BYTES_MAX} bytes");
            return Err(Problem::BadAnswer(why));
        }
        Err(error) => return Err(unreachable(address, &error)),
    };
    Ok(HttpResponse {
        status: head.status,
        headers: head.headers,
        body,
    })
}

impl HttpResponse {
    /// Turns a failure status into an error with the registry's message.
    pub fn accepted(self) -> Result<Self, Problem> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(self.refusal(&self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn refusal(&self, message: &str) -> Problem {
        Problem::Refused {
            status: self.status.as_u16(),
            message: printable(message),
        }
    }

    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(&self.body)
            .map_err(|e| Problem::BadAnswer(printable(&e.to_string())))
    }
}

/// A header value that is hidden in logs. `None` if the text is invalid in a header.
pub fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// One line with control and invisible characters escaped, truncated.
pub fn printable(text: &str) -> String {
    let text = text.trim();
    let mut line = String::new();
    for c in text.chars().take(MESSAGE_CHARS_MAX) {
        match c {
            '"' | '\'' | '\\' => line.push(c),
            '\n' | '\t' => line.push(' '),
            _ => line.extend(c.escape_debug()),
        }
    }
    if text.chars().nth(MESSAGE_CHARS_MAX).is_some() {
        line.push('…');
    }
    line
}

fn unreachable(address: &str, why: &dyn std::fmt::Display) -> Problem {
    Problem::Unreachable(format!("{address}: {why}"))
}

fn plain(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".into(),
        _ => error.to_string(),
    }
}
