//! HTTP requests as raw bytes, for invalid requests.

use std::time::Duration;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{client::Reply, node::Node};

/// Longer than any timeout of the nodes for clients.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Sends `bytes`, optionally shuts down the sending side, and reads until the node closes the
/// connection. Empty if there was no response. Panics if the node never closes the connection.
pub async fn exchange(port: u16, bytes: &[u8], close: bool) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))
        .await
        .expect("the node listens");
    // the node may close the connection before it has read everything
    let _ = stream.write_all(bytes).await;
    if close {
        let _ = stream.shutdown().await;
    }
    let mut answer = Vec::new();
    let read = timeout(TIMEOUT, stream.read_to_end(&mut answer)).await;
    assert!(read.is_ok(), "the node never closes the connection");
    answer
}

/// Sends a request with `Connection: close` and the correct length.
pub async fn request(port: u16, method: &str, path: &str, headers: &str, body: &[u8]) -> Reply {
    let mut bytes = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-length: {}\r\n{headers}\r\n",
        body.len()
    )
    .into_bytes();
    bytes.extend_from_slice(body);
    let answer = exchange(port, &bytes, false).await;
    parse(&answer).unwrap_or_else(|| {
        let answer = String::from_utf8_lossy(&answer);
        panic!("{method} {path} got an invalid response: {answer:?}")
    })
}

/// Parses a response that is not chunked.
pub fn parse(bytes: &[u8]) -> Option<Reply> {
    let end = bytes.windows(4).position(|w| w == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&bytes[..end]).ok()?;
    let mut lines = head.split("\r\n");
    let mut first = lines.next()?.split(' ');
    let status = first
        .next()
        .filter(|version| version.starts_with("HTTP/1."))
        .and_then(|_| first.next()?.parse().ok())?;
    let mut headers = HeaderMap::new();
    for line in lines {
        let (name, value) = line.split_once(':')?;
        headers.append(
            HeaderName::from_bytes(name.as_bytes()).ok()?,
            HeaderValue::from_str(value.trim()).ok()?,
        );
    }
    Some(Reply {
        status,
        headers,
        body: bytes[end + 4..].to_vec(),
    })
}

/// Starts an incomplete request, which delays a graceful stop until the connection is dropped.
pub async fn start_incomplete_request(node: &Node) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port))
        .await
        .expect("it listens");
    let half = b"PUT /api/v1/data/half HTTP/1.1\r\nhost: h\r\n\
        content-type: application/json\r\ncontent-length: 12\r\n\r\n{\"val";
    stream.write_all(half).await.expect("sent");
    node.api().has_requests(2).await;
    stream
}
