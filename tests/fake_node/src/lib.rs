//! A fake node on a real socket. It answers REST requests with a script, or with a list of prepared
//! replies, after which it closes its port. It may use TLS.

use std::sync::Arc;

use ringmaster_shared::error::{ErrorBody, ErrorCode};
use serde::Serialize;
use serde_json::{Value, json};
use test_base::port::free_port;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
    sync::{Mutex, mpsc},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

/// A connection, encrypted or not.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The reply to one request.
#[derive(Debug, Clone)]
pub enum Reply {
    /// The status and the body.
    Answer(u16, String),
    /// The node reads the request and dies.
    Dies,
    /// Status 200 and a body that a [`Feed`] writes.
    Stream(Arc<Mutex<mpsc::UnboundedReceiver<String>>>),
}

/// The body of a [`Reply::Stream`]. The node closes the connection when it is dropped.
pub struct Feed(mpsc::UnboundedSender<String>);

impl Feed {
    pub fn text(&self, text: &str) {
        // the client may have closed the connection
        let _ = self.0.send(text.to_owned());
    }

    /// Sends each as a line.
    pub fn events(&self, events: &[Value]) {
        for event in events {
            self.text(&format!("{event}\n"));
        }
    }

    /// Returns when the client has closed the connection.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

/// A response that begins with these events, and stays open for more.
pub fn stream(events: &[Value]) -> (Reply, Feed) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let feed = Feed(sender);
    feed.events(events);
    (Reply::Stream(Arc::new(Mutex::new(receiver))), feed)
}

impl Reply {
    pub fn json(status: u16, body: &impl Serialize) -> Self {
        Self::Answer(status, serde_json::to_string(body).expect("serializes"))
    }

    pub fn text(status: u16, body: &str) -> Self {
        Self::Answer(status, body.to_owned())
    }

    /// An error body with these details.
    pub fn refusal(status: u16, code: &str, details: &Value) -> Self {
        let body = json!({"error": "no.", "code": code, "details": details});
        Self::json(status, &body)
    }
}

pub fn ok(body: &impl Serialize) -> Reply {
    Reply::json(200, body)
}

pub fn refused(code: ErrorCode, why: &str) -> Reply {
    let body = ErrorBody {
        error: why.to_owned(),
        code,
        details: Value::Null,
        request_id: "r".to_owned(),
    };
    Reply::json(code.http_status(), &body)
}

/// An `OpenAPI` document that has the status and these routes for GET.
pub fn document(paths: &[&str]) -> Reply {
    let paths = paths.iter().chain(&["/api/v1/status"]);
    let paths: Value = paths.map(|path| (*path, json!({"get": {}}))).collect();
    ok(&json!({ "paths": paths }))
}

/// Boxed, so that the server is compiled once and not for each test.
type Script = Box<dyn FnMut(&str, &Value) -> Reply + Send>;

/// Handles one request at a time, beside its open streams; stops when dropped.
pub struct FakeNode {
    pub address: String,
    server: JoinSet<Vec<String>>,
}

impl FakeNode {
    /// `script` gets the method and path (`POST /api/v1/ring/plan`) and the body of each request.
    pub async fn start(script: impl FnMut(&str, &Value) -> Reply + Send + 'static) -> Self {
        Self::scripted(Box::new(script)).await
    }

    async fn scripted(mut script: Script) -> Self {
        let (mut node, listener) = Self::bound().await;
        node.server.spawn(async move {
            loop {
                let reply = |asked: &str| {
                    let (head, body) = asked.split_once("\r\n\r\n").expect("a head");
                    let (request, _) = head.split_once(" HTTP/").expect("a request line");
                    script(request, &serde_json::from_str(body).unwrap_or_default())
                };
                one(&listener, reply).await;
            }
        });
        node
    }

    /// Answers one request with each reply.
    pub async fn prepared(replies: Vec<Reply>) -> Self {
        Self::prepared_with(None, replies).await
    }

    pub async fn prepared_with(tls: Option<TlsAcceptor>, replies: Vec<Reply>) -> Self {
        let (mut node, mut listener) = Self::bound().await;
        listener.tls = tls;
        node.server.spawn(async move {
            let mut asked = Vec::new();
            for reply in replies {
                asked.push(one(&listener, |_| reply).await);
            }
            asked
        });
        node
    }

    async fn bound() -> (Self, Listener) {
        let address = nobody();
        let listener = TcpListener::bind(&address).await.expect("a free port");
        let node = Self {
            address,
            server: JoinSet::new(),
        };
        let tls = None;
        (node, Listener { tcp: listener, tls })
    }

    /// The received requests, head and body, after the last prepared reply.
    pub async fn asked(mut self) -> Vec<String> {
        let asked = self.server.join_next().await.expect("it was started");
        asked.expect("answered")
    }
}

struct Listener {
    tcp: TcpListener,
    tls: Option<TlsAcceptor>,
}

impl Listener {
    /// `None` if the client refuses the certificate.
    async fn accept(&self) -> Option<Box<dyn Stream>> {
        let (tcp, _) = self.tcp.accept().await.expect("asked");
        match &self.tls {
            None => Some(Box::new(tcp)),
            Some(tls) => Some(Box::new(tls.accept(tcp).await.ok()?)),
        }
    }
}

/// An address that refuses connections, and that no other test gets.
pub fn nobody() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Answers one request. Health checks are answered, too, but do not count.
async fn one(listener: &Listener, reply: impl FnOnce(&str) -> Reply) -> String {
    loop {
        let Some(mut stream) = listener.accept().await else {
            continue;
        };
        let Some(asked) = question(&mut stream).await else {
            continue;
        };
        if asked.starts_with("GET /healthz ") {
            answer(&mut stream, 200, "ok\n").await;
            continue;
        }
        match reply(&asked) {
            Reply::Answer(status, body) => answer(&mut stream, status, &body).await,
            Reply::Stream(parts) => drop(tokio::spawn(async move {
                feed(stream, &mut *parts.lock().await).await;
            })),
            Reply::Dies => {}
        }
        return asked;
    }
}

async fn feed(mut stream: Box<dyn Stream>, parts: &mut mpsc::UnboundedReceiver<String>) {
    let mut next = Some("HTTP/1.1 200 Test\r\nConnection: close\r\n\r\n".to_owned());
    while let Some(part) = next
        && stream.write_all(part.as_bytes()).await.is_ok()
    {
        next = tokio::select! {
            part = parts.recv() => part,
            _closed = stream.read_u8() => None,
        };
    }
    parts.close();
}

async fn answer(stream: &mut Box<dyn Stream>, status: u16, body: &str) {
    let length = body.len();
    let text = format!(
        "HTTP/1.1 {status} Test\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    );
    // the client may have closed the connection
    let _ = stream.write_all(text.as_bytes()).await;
    let _ = stream.shutdown().await;
}

async fn question(stream: &mut Box<dyn Stream>) -> Option<String> {
    let mut asked = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&asked).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let head = head.to_lowercase();
            let length = head.lines().find_map(|l| l.strip_prefix("content-length:"));
            let length: usize = length.map_or(0, |n| n.trim().parse().expect("a length"));
            if body.len() >= length {
                return Some(text);
            }
        }
        if stream.read_buf(&mut asked).await.ok()? == 0 {
            return None;
        }
    }
}
