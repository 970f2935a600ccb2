//! HTTP connections: accepted up to a limit, closed when the client sends nothing or reads nothing.

mod connection_slots;
mod entrance;
mod next_head;
mod redis_port;
mod refusals;
mod refused_nodes;
mod stalling;

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, StatusCode, Uri, Version, header},
    response::Response,
};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use ringd_node::admission::CALLER;
use ringd_node::status::metrics::Metrics;
use ringd_rpc::{
    accept::PEER_PATH,
    tls::{Accepted, Tls},
};
use ringmaster_shared::{
    api::{HEADER_REQUEST_ID, watch::WATCH_PATH},
    error::ErrorCode,
};
use tokio::{
    io::AsyncWrite,
    net::{TcpListener, TcpStream},
};
use tokio_util::{io::InspectReader, sync::CancellationToken, task::TaskTracker};
use tower::{Service, util::BoxCloneSyncService};

use super::{
    client_connection::{
        CONNECTED_FROM, SENDING_HALF,
        sending_half::{Half, SendingHalf},
    },
    data::{wait, watch},
    error::ApiError,
};
use connection_slots::ConnectionSlots;
use entrance::Entrance;
use next_head::HeadTimer;
use refusals::Refusals;
use refused_nodes::RefusedNodes;
use stalling::Stalling;

pub use connection_slots::ConnectionSlot;

/// Pause after a failed accept: file descriptors are used up, and some will be free again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Largest head of a request, bytes.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// A client that reads nothing of its response for this long is disconnected.
const WRITE_STALL: Duration = Duration::from_secs(30);

/// This request is cancelled when its client disconnects, because it makes the node leave its cluster.
const ENDS_WITH_CLIENT: &str = "/api/v1/admin/adopt";

/// Answers the requests that the server admits. Always ready.
pub type Routes = BoxCloneSyncService<Request, Response, Infallible>;

/// Limits on connections.
#[derive(Debug, Clone)]
pub struct ServerLimits {
    /// Connections of clients.
    pub clients: usize,
    /// Further connections that have not sent a request yet.
    pub newcomers: usize,
    pub header_timeout: Duration,
}

/// What the server takes from the node.
pub struct ServerParts<'a> {
    pub metrics: &'a Arc<Metrics>,
    /// `None`: connections are not encrypted.
    pub tls: Option<Tls>,
}

/// A running server.
pub struct Server {
    acceptor: Acceptor,
}

impl Server {
    /// Serves at once on all of `listeners`, until `stop`.
    pub fn start(
        listeners: Vec<TcpListener>,
        router: Routes,
        limits: &ServerLimits,
        parts: ServerParts<'_>,
        stop: CancellationToken,
    ) -> Self {
        let acceptor = Acceptor {
            router,
            places: ConnectionSlots::new(limits.clients, limits.newcomers, parts.metrics.clone()),
            header_timeout: limits.header_timeout,
            metrics: parts.metrics.clone(),
            tls: parts.tls,
            refused_nodes: Arc::default(),
            connections: TaskTracker::new(),
            stop,
        };
        for listener in listeners {
            let accepting = acceptor.clone().accept(listener, Acceptor::serve);
            acceptor.connections.spawn(accepting);
        }
        Self { acceptor }
    }

    /// Lets requests in flight end, then closes all connections; waits no longer than `most`.
    pub async fn close(self, most: Duration) {
        let Acceptor {
            connections, stop, ..
        } = self.acceptor;
        stop.cancel();
        connections.close();
        // the rest is aborted when the runtime ends
        let _ = tokio::time::timeout(most, connections.wait()).await;
    }
}

#[derive(Clone)]
struct Acceptor {
    router: Routes,
    places: Arc<ConnectionSlots>,
    header_timeout: Duration,
    metrics: Arc<Metrics>,
    tls: Option<Tls>,
    refused_nodes: Arc<RefusedNodes>,
    connections: TaskTracker,
    stop: CancellationToken,
}

impl Acceptor {
    async fn accept<F: Future<Output = ()> + Send + 'static>(
        self,
        listener: TcpListener,
        serve: impl Fn(Self, TcpStream, SocketAddr, ConnectionSlot) -> F,
    ) {
        let mut failing = false;
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    failing = false;
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!("{from}: {error}");
                        continue;
                    }
                    let place = tokio::select! {
                        () = self.stop.cancelled() => return,
                        place = self.places.enter() => place,
                    };
                    let Some(place) = place else { return };
                    let serving = serve(self.clone(), stream, from, place);
                    let serving = CALLER.scope(std::cell::Cell::default(), serving);
                    self.connections
                        .spawn(CONNECTED_FROM.scope(from.ip(), serving));
                }
                Err(error) if is_of_one_connection(&error) => {}
                Err(error) => {
                    // logged once, because it is retried ten times a second
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!("cannot accept connections for now: {error}");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(self, stream: TcpStream, from: SocketAddr, place: ConnectionSlot) {
        let _open = self.metrics.connection_guard();
        let Some(tls) = self.tls.clone() else {
            let (reads, writes) = stream.into_split();
            let entrance = Entrance::Open;
            return self
                .exchange(Half::Tcp(reads), writes, entrance, from, place)
                .await;
        };
        let accepted = tokio::select! {
            accepted = tokio::time::timeout(self.header_timeout, tls.accept(stream)) => accepted,
            () = place.dropped() => return,
            () = self.stop.cancelled() => return,
        };
        match accepted {
            Ok(Ok(Accepted::Plain(stream))) => {
                let (reads, writes) = stream.into_split();
                let entrance = if tls.is_enforced() {
                    Entrance::Probes
                } else {
                    Entrance::Open
                };
                self.exchange(Half::Tcp(reads), writes, entrance, from, place)
                    .await;
            }
            Ok(Ok(Accepted::Client(stream))) => {
                let (reads, writes) = tokio::io::split(stream);
                let reads = Half::Tls(reads, None);
                self.exchange(reads, writes, Entrance::Clients, from, place)
                    .await;
            }
            Ok(Ok(Accepted::Node(stream, admitted))) => {
                let (reads, writes) = tokio::io::split(stream);
                let reads = Half::Tls(reads, None);
                let entrance = Entrance::Nodes(admitted);
                self.exchange(reads, writes, entrance, from, place).await;
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.refused_nodes.report(from.ip(), &error);
            }
            Ok(Err(error)) => tracing::debug!("{from}: no TLS: {error}"),
            Err(_) => tracing::debug!("{from}: sent no whole TLS handshake in time"),
        }
    }

    /// Answers the requests of one connection.
    async fn exchange(
        self,
        reads: Half,
        writes: impl AsyncWrite + Send + Unpin + 'static,
        entrance: Entrance,
        from: SocketAddr,
        place: ConnectionSlot,
    ) {
        let writes = Refusals::new(Stalling::new(writes, WRITE_STALL));
        let reads = SendingHalf::new(reads);
        let client = reads.clone();
        let received = Arc::new(AtomicBool::new(false));
        let timer_received = received.clone();
        let reads = InspectReader::new(reads, move |_| received.store(true, Ordering::Relaxed));
        let stream = tokio::io::join(reads, writes);
        let place = Arc::new(place);
        let timer = HeadTimer {
            slot: place.clone(),
            received: timer_received,
            header_timeout: self.header_timeout,
        };
        let (router, slot, has_tls) = (self.router, place.clone(), self.tls.is_some());
        let entrance = Arc::new(entrance);
        let proved = Arc::clone(&entrance);
        let has_request = Arc::new(AtomicBool::new(false));
        let requested = has_request.clone();
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            requested.store(true, Ordering::Relaxed);
            let (router, slot, client) = (router.clone(), slot.clone(), client.clone());
            let refusal = entrance
                .refusal(&request)
                .or_else(|| host_refusal(&request));
            let ends = entrance.ends_after(&request);
            let request = if has_tls {
                entrance.mark(request, from)
            } else {
                request
            };
            async move {
                if let Some(refusal) = refusal {
                    return Ok(refused(refusal));
                }
                if request.uri().path() != ENDS_WITH_CLIENT {
                    let mut answer = answer(router, slot, &client, request).await?;
                    if ends {
                        let close = HeaderValue::from_static("close");
                        answer.headers_mut().insert(header::CONNECTION, close);
                    }
                    return Ok(answer);
                }
                // boxed, so that every other request needs less memory
                let answered = Box::pin(answer(router, slot, &client, request));
                tokio::select! {
                    biased;
                    answer = answered => answer,
                    () = client.closed() => Err(io::ErrorKind::ConnectionAborted.into()),
                }
            }
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(timer)
            .header_read_timeout(self.header_timeout)
            .max_buf_size(HEAD_BYTES_MAX)
            // A client may close its sending half after the request, as `nc -N` does. One that is
            // gone looks the same, so its request goes on to its own deadline.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        tokio::pin!(connection);
        let ended = tokio::select! {
            biased;
            () = proved.revoked() => return,
            // before the stop, so that a request that has arrived is answered
            ended = connection.as_mut() => ended,
            () = place.dropped() => {
                tracing::debug!("all connections are in use; dropped {from}, which was idle");
                return;
            }
            () = self.stop.cancelled() => {
                // hyper would wait for the rest of a first head that has begun
                if !has_request.load(Ordering::Relaxed) {
                    return;
                }
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!("connection of {from} ended: {error}");
        }
    }
}

async fn answer(
    mut router: Routes,
    place: Arc<ConnectionSlot>,
    client: &SendingHalf,
    mut request: hyper::Request<Incoming>,
) -> io::Result<Response> {
    let mut is_over_limit = false;
    if request.uri().path() != PEER_PATH {
        is_over_limit = !place.admit_client();
        if is_over_limit && !is_for_operators(request.uri().path()) {
            return Ok(too_many_connections(&request));
        }
        // a live feed keeps both after the upgrade
        if request.headers().contains_key(header::UPGRADE) {
            request.extensions_mut().insert(client.clone());
            request.extensions_mut().insert(place);
        } else if is_watch(request.uri()) {
            request.extensions_mut().insert(client.clone());
        }
    }
    let answering = router.call(request.map(Body::new));
    let Ok(mut answer) = SENDING_HALF.scope(client.clone(), answering).await;
    if is_over_limit {
        let close = HeaderValue::from_static("close");
        answer.headers_mut().insert(header::CONNECTION, close);
    }
    if answer.status() == StatusCode::NOT_MODIFIED {
        // it is 0, and a cache would take it for the length of the value (RFC 9110, 8.6)
        answer.headers_mut().remove(header::CONTENT_LENGTH);
    }
    Ok(answer)
}

/// A stream or a blocking read, which ends when its client closes the connection.
fn is_watch(uri: &Uri) -> bool {
    uri.path() == WATCH_PATH || wait::is_requested(uri)
}

/// These are answered in the slot of a newcomer, so that an operator can see, drain and restart a node whose clients
/// hold all connections.
fn is_for_operators(path: &str) -> bool {
    path == "/api/v1/status" || path.starts_with("/api/v1/admin/")
}

/// A proxy and this node could read two `Host` headers differently (RFC 9112, 3.2). Nodes of released versions send
/// none.
fn host_refusal<B>(request: &hyper::Request<B>) -> Option<ApiError> {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    let is_valid = match request.version() {
        Version::HTTP_11 => hosts == 1 || request.uri().path() == PEER_PATH,
        _ => hosts <= 1,
    };
    let why = "a request has one Host header";
    (!is_valid).then(|| ApiError::bad_request(why))
}

fn too_many_connections<B>(request: &hyper::Request<B>) -> Response {
    let why = "all client connections of this node are in use; try again shortly";
    let refusal = ApiError::new(ErrorCode::TooBusy, why).retry_after(1);
    if request.uri().path() == WATCH_PATH
        && let Some(mut event) = watch::refusal_as_event(request.headers(), &refusal)
    {
        let headers = event.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        return event;
    }
    let mut response = refused(refusal);
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// A refusal before the router, which ends the connection.
fn refused(refusal: ApiError) -> Response {
    let request_id = uuid::Uuid::new_v4().simple().to_string();
    let mut response = refusal.close().render(&request_id);
    if let Ok(id) = HeaderValue::from_str(&request_id) {
        response.headers_mut().insert(HEADER_REQUEST_ID, id);
    }
    response
}

/// Errors of one connection, after which the next accept can succeed.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::get};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    struct Running {
        address: SocketAddr,
        server: Server,
    }

    async fn start(clients: usize) -> Running {
        start_with(&ServerLimits {
            clients,
            newcomers: 1,
            header_timeout: Duration::from_millis(200),
        })
        .await
    }

    async fn start_with(limits: &ServerLimits) -> Running {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let slow = async || {
            tokio::time::sleep(Duration::from_millis(50)).await;
            "slow"
        };
        let router = Router::new()
            .route("/", get(async || "hello"))
            .route("/slow", get(slow))
            .route(ENDS_WITH_CLIENT, get(std::future::pending::<&str>));
        let metrics = Arc::default();
        let stop = CancellationToken::new();
        let parts = ServerParts {
            metrics: &metrics,
            tls: None,
        };
        let server = Server::start(vec![listener], Routes::new(router), limits, parts, stop);
        Running { address, server }
    }

    async fn received(stream: &mut TcpStream) -> String {
        let mut all = Vec::new();
        let read = stream.read_to_end(&mut all);
        let ended = tokio::time::timeout(Duration::from_secs(20), read).await;
        ended.expect("the server ends the connection").ok();
        String::from_utf8_lossy(&all).into_owned()
    }

    #[tokio::test]
    async fn a_client_that_sends_no_request_is_disconnected() {
        let running = start(8).await;
        for half in ["", "GET / HTTP/1.1\r\nHost: x\r\n"] {
            let mut stream = TcpStream::connect(running.address).await.expect("open");
            stream.write_all(half.as_bytes()).await.expect("sent");
            let answer = received(&mut stream).await;
            assert!(!answer.contains("200 OK"), "{answer}");
        }
        let mut stream = TcpStream::connect(running.address).await.expect("open");
        stream.write_all(b"nonsense\r\n\r\n").await.expect("sent");
        assert!(received(&mut stream).await.starts_with("HTTP/1.1 400"));
    }

    #[tokio::test]
    async fn a_client_that_closes_its_sending_half_is_answered() {
        let running = start(8).await;
        let mut stream = TcpStream::connect(running.address).await.expect("open");
        let request = b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        stream.shutdown().await.expect("half closed");
        let answer = received(&mut stream).await;
        assert!(answer.ends_with("slow"), "{answer:?}");
        // except for the request that must not outlive its client
        let mut stream = TcpStream::connect(running.address).await.expect("open");
        let request = format!("GET {ENDS_WITH_CLIENT} HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        stream.shutdown().await.expect("half closed");
        assert_eq!(received(&mut stream).await, "");
    }

    /// Sends a request and reads the start of its answer.
    async fn exchange(address: SocketAddr, path: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(address).await.expect("open");
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.expect("an answer");
        (stream, String::from_utf8_lossy(&start).into_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_outlives_those_of_load_balancers() {
        let running = start(8).await;
        for (next, shortest, longest) in [("", 601, 700), ("GET / HTTP/1.1\r\n", 0, 1)] {
            let (mut stream, answer) = exchange(running.address, "/").await;
            assert_eq!(answer, "HTTP/1.1 200");
            stream.write_all(next.as_bytes()).await.expect("sent");
            let begun = tokio::time::Instant::now();
            stream.read_to_end(&mut Vec::new()).await.ok();
            let open = begun.elapsed().as_secs();
            assert!((shortest..=longest).contains(&open), "{next:?}: {open} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_makes_room_for_a_new_client() {
        let running = start(1).await;
        let (mut idle, _) = exchange(running.address, "/").await;
        let (_, refused) = exchange(running.address, "/").await;
        assert_eq!(refused, "HTTP/1.1 503", "the other may be about to send");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (_open, answer) = exchange(running.address, "/").await;
        assert_eq!(answer, "HTTP/1.1 200");
        assert!(received(&mut idle).await.ends_with("hello"));
    }

    #[tokio::test]
    async fn connections_without_a_request_do_not_delay_the_stop() {
        const NEVER: Duration = Duration::from_secs(3600);
        let limits = ServerLimits {
            clients: 8,
            newcomers: 8,
            header_timeout: NEVER,
        };
        let running = start_with(&limits).await;
        let mut open = Vec::new();
        for sent in ["", "GET / HT"] {
            let new = TcpStream::connect(running.address).await.expect("open");
            let (used, _) = exchange(running.address, "/").await;
            for mut stream in [new, used] {
                stream.write_all(sent.as_bytes()).await.expect("sent");
                open.push(stream);
            }
        }
        // the server reads the incomplete heads during this request
        exchange(running.address, "/slow").await;
        let closed = tokio::time::timeout(Duration::from_secs(20), running.server.close(NEVER));
        closed.await.expect("no connection is waited for");
    }

    #[tokio::test]
    async fn connections_are_limited_and_closed_on_stop() {
        let running = start(1).await;
        let mut first = TcpStream::connect(running.address).await.expect("open");
        first
            .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .expect("sent");
        let mut start_of_answer = [0_u8; 15];
        first
            .read_exact(&mut start_of_answer)
            .await
            .expect("an answer");
        assert_eq!(&start_of_answer, b"HTTP/1.1 200 OK");

        let mut second = TcpStream::connect(running.address).await.expect("open");
        let request = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
        second.write_all(request).await.expect("sent");
        let refusal = received(&mut second).await;
        assert!(refusal.starts_with("HTTP/1.1 503"), "{refusal}");
        let (head, body) = refusal.split_once("\r\n\r\n").expect("head and body");
        assert!(
            head.contains(&format!("content-length: {}", body.len())),
            "{refusal}"
        );
        assert!(body.contains("TOO_BUSY"));

        running.server.close(Duration::from_secs(5)).await;
        let rest = received(&mut first).await;
        assert!(rest.ends_with("hello"), "closed after the answer: {rest:?}");
    }
}
