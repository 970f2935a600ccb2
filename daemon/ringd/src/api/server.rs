//! HTTP connections: accepted up to a limit, closed when the client sends nothing or reads nothing.

mod backend;
pub mod client_connection;
mod connection_slots;
mod dispatch;
mod entrance;
mod next_head;
mod redis_port;
mod refusals;
mod refused_nodes;
mod slow_clients;
mod stalling;

use std::{
    cell::Cell,
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, StatusCode, Version, header},
    response::Response,
};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use ringd_node::{
    admission::CALLER,
    lifecycle::hold::Hold,
    status::metrics::{Metrics, connections::Holder},
};
use ringd_replication::coordinator::authors::AUTHOR;
use ringd_rpc::{
    accept::PEER_PATH,
    small_packets::{SmallPackets, Socket},
    tls::Accepted,
};
use ringmaster_shared::{
    api::{
        HEADER_ENCODED_SLASH, HEADER_REQUEST_ID,
        limits::agent_name,
        top::{CONSOLE_AGENT, DASHBOARD_AGENT},
        watch::WATCH_PATH,
    },
    error::ErrorCode,
};
use tokio::{
    io::AsyncWrite,
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::{Instant, sleep_until},
};
use tokio_util::{io::InspectReader, sync::CancellationToken, task::TaskTracker};
use tower::util::BoxCloneSyncService;

use super::{
    error::ApiError,
    middleware::recording::log_unrouted,
    routes::data::watch,
    server::client_connection::{
        CONNECTED_FROM, READ_AHEAD_TIME,
        sending_half::{Half, SendingHalf},
        shared_tls::SharedTls,
    },
};
use backend::Backends;
use connection_slots::ConnectionSlots;
use dispatch::{Dispatcher, is_for_clients, is_watch};
use entrance::Entrance;
use next_head::HeadTimer;
use refusals::Refusals;
use refused_nodes::RefusedNodes;
use slow_clients::SlowClients;
use stalling::Stalling;

pub use backend::Backend;
pub use connection_slots::ConnectionSlot;

/// Pause after a failed accept: file descriptors are used up, and some will be free again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Largest head of a request, bytes.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// A client that reads nothing of its response for this long is disconnected.
const WRITE_STALL: Duration = Duration::from_secs(30);
/// Before a restart, a connection is closed only after so much silence, because its next request may be on its way. It is
/// not a whole second, the interval of many clients.
const SILENCE: Duration = Duration::from_millis(1200);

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

/// The process that takes over the listeners.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Successor {
    Serving,
    /// It refuses requests, so waiting for those of kept-alive connections would only lengthen an outage.
    InStandby,
}

/// What is known of a connection when it is accepted.
struct Arrival {
    from: SocketAddr,
    place: ConnectionSlot,
    /// It may have waited in the queue of the listener, for this process to start.
    is_backlog: bool,
}

/// A running server. Each connection has a clone.
#[derive(Clone)]
pub struct Server {
    backends: Arc<Backends>,
    places: Arc<ConnectionSlots>,
    header_timeout: Duration,
    metrics: Arc<Metrics>,
    successor: Arc<OnceLock<Successor>>,
    winding_down: CancellationToken,
    /// The connections that [`Server::wind_down`] waits for.
    in_use: TaskTracker,
    slow_clients: SlowClients,
    refused_nodes: Arc<RefusedNodes>,
    connections: TaskTracker,
    stop: CancellationToken,
}

impl Server {
    /// Accepts connections at once. Their requests wait for [`Self::attach`].
    pub fn start(
        listeners: Vec<TcpListener>,
        limits: &ServerLimits,
        metrics: Arc<Metrics>,
        hold: Arc<Hold>,
    ) -> Self {
        let stop = CancellationToken::new();
        let server = Self {
            backends: Arc::new(Backends {
                current: tokio::sync::watch::Sender::new(None),
                hold,
                stragglers: Notify::new(),
                stop: stop.clone(),
            }),
            places: ConnectionSlots::new(limits.clients, limits.newcomers, metrics.clone()),
            header_timeout: limits.header_timeout,
            metrics,
            successor: Arc::default(),
            winding_down: stop.child_token(),
            in_use: TaskTracker::new(),
            slow_clients: SlowClients::new(),
            refused_nodes: Arc::default(),
            connections: TaskTracker::new(),
            stop,
        };
        for listener in listeners {
            let accepting = server.clone().accept(listener, Self::serve);
            server.connections.spawn(accepting);
        }
        server
    }

    pub fn attach(&self, backend: Backend) {
        self.backends.current.send_replace(Some(backend));
    }

    /// All requests wait for the next backend.
    pub fn detach(&self) {
        let old = self.backends.current.send_replace(None);
        if let Some(redis) = old.and_then(|old| old.redis) {
            redis.detached.cancel();
        }
    }

    /// Closes the connections that still use the detached backend.
    pub fn disconnect_stragglers(&self) {
        self.backends.stragglers.notify_waiters();
    }

    /// From now on, each response ends its connection.
    pub fn expect(&self, successor: Successor) {
        self.successor.get_or_init(|| successor);
    }

    /// Waits until the present connections have ended or fallen silent. Otherwise [`Self::close`] waits for that, while
    /// new connections queue.
    pub async fn wind_down(&self) {
        self.winding_down.cancel();
        self.in_use.close();
        self.in_use.wait().await;
    }

    /// After [`Self::wind_down`]: waits for slow uploads and downloads, so that [`Self::close`] need not.
    pub async fn wait_for_slow_clients(&self, deadline: Instant) {
        self.slow_clients.wait(deadline).await;
    }

    /// Lets requests in flight end, then closes all connections; waits no longer than `most`.
    pub async fn close(&self, most: Duration) {
        self.stop.cancel();
        self.connections.close();
        // the rest is aborted when the runtime ends
        let _ = tokio::time::timeout(most, self.connections.wait()).await;
    }

    async fn accept<F: Future<Output = ()> + Send + 'static>(
        self,
        listener: TcpListener,
        serve: impl Fn(Self, TcpStream, Arrival) -> F,
    ) {
        let mut failing = false;
        // an inherited listener has queued connections since the previous process stopped
        let mut is_backlog = true;
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
                () = tokio::time::sleep(READ_AHEAD_TIME), if is_backlog => {
                    is_backlog = false;
                    continue;
                }
            };
            match accepted {
                Ok((stream, from)) => {
                    failing = false;
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!("{from}: {error}");
                        continue;
                    }
                    let place = tokio::select! {
                        biased;
                        place = self.places.enter() => place,
                        () = self.stop.cancelled() => return,
                    };
                    let Some(place) = place else { return };
                    let serving = serve(
                        self.clone(),
                        stream,
                        Arrival {
                            from,
                            place,
                            is_backlog,
                        },
                    );
                    let serving = CALLER.scope(Cell::default(), AUTHOR.scope(None.into(), serving));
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

    /// Returns when the server has stopped, and expects no further request on a connection. Before a TLS handshake has
    /// ended, there is no `client`. The result says whether the node has waited for this client in vain.
    async fn closing(
        &self,
        client: Option<&SendingHalf>,
        last_request: impl Fn() -> Option<Instant>,
    ) -> bool {
        let opened = Instant::now();
        let silence = || async {
            match (self.successor.get(), last_request()) {
                (None, _) | (Some(Successor::InStandby), Some(_)) => {}
                (Some(_), last) => sleep_until(last.unwrap_or(opened) + SILENCE).await,
            }
        };
        let in_use = (!self.winding_down.is_cancelled()).then(|| self.in_use.token());
        self.winding_down.cancelled().await;
        let until_stop = async {
            if let Some(_in_use) = in_use {
                silence().await;
            }
            self.stop.cancelled().await;
        };
        let is_slow = AtomicBool::new(false);
        match client {
            // boxed, so that a connection needs less memory
            Some(client) => tokio::select! {
                () = until_stop => {}
                () = Box::pin(self.slow_clients.follow(client, &is_slow)) => {}
            },
            None => until_stop.await,
        }
        silence().await;
        is_slow.into_inner()
    }

    /// Returns when a client has kept the connections waiting for too long that queue for the next process.
    async fn delays_successor(&self, client: &SendingHalf) {
        if self.successor.get() != Some(&Successor::Serving) {
            return std::future::pending().await;
        }
        self.slow_clients.until_stalled(client).await;
    }

    async fn serve(self, stream: TcpStream, arrival: Arrival) {
        let from = arrival.from;
        let _open = self.metrics.connection_guard();
        let Some(tls) = self.backends.get(|backend| backend.tls.clone()).await else {
            return;
        };
        let Some(tls) = tls else {
            return self.exchange_plain(stream, None, arrival).await;
        };
        let accepted = tokio::select! {
            accepted = tokio::time::timeout(self.header_timeout, tls.accept(stream)) => accepted,
            () = arrival.place.dropped() => return,
            _ = self.closing(None, || None) => return,
        };
        let plain = if tls.is_enforced() {
            Entrance::Probes
        } else {
            Entrance::Open
        };
        // the connection may outlive the generation of these certificates
        drop(tls);
        let (stream, entrance) = match accepted {
            Ok(Ok(Accepted::Plain(stream))) => {
                return self.exchange_plain(stream, Some(plain), arrival).await;
            }
            Ok(Ok(Accepted::Client(stream))) => (stream, Entrance::Clients),
            Ok(Ok(Accepted::Node(stream, admitted))) => (stream, Entrance::Nodes(admitted)),
            Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return self.refused_nodes.report(from.ip(), &error);
            }
            Ok(Err(error)) => return tracing::debug!("{from}: no TLS: {error}"),
            Err(_) => return tracing::debug!("{from}: sent no whole TLS handshake in time"),
        };
        let small_packets = stream.get_ref().0.small_packets.clone();
        let stream = SharedTls::new(*stream);
        self.exchange(
            Half::Tls(stream.clone(), None),
            stream,
            small_packets,
            Some(entrance),
            arrival,
        )
        .await;
    }

    fn exchange_plain(
        self,
        stream: TcpStream,
        entrance: Option<Entrance>,
        arrival: Arrival,
    ) -> impl Future<Output = ()> {
        let (reads, writes) = stream.into_split();
        let writes = Socket::new(writes);
        let small_packets = writes.small_packets.clone();
        self.exchange(Half::Tcp(reads), writes, small_packets, entrance, arrival)
    }

    /// Answers the requests of one connection. A node without TLS has no `entrance`.
    async fn exchange(
        self,
        reads: Half,
        writes: impl AsyncWrite + Send + Unpin + 'static,
        small_packets: SmallPackets,
        entrance: Option<Entrance>,
        arrival: Arrival,
    ) {
        let Arrival {
            from,
            place,
            is_backlog,
        } = arrival;
        let writes = Refusals::new(Stalling::new(writes, WRITE_STALL));
        let reads = SendingHalf::new(reads);
        if is_backlog {
            reads.mark_delayed();
        }
        let dispatcher = &Dispatcher::new(self.backends.clone(), reads.clone());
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
        let (slot, has_tls, successor) = (&place, entrance.is_some(), &*self.successor);
        let entrance = &entrance.unwrap_or(Entrance::Open);
        let last_request = &Mutex::new(None);
        let service = service_fn(move |mut request: hyper::Request<Incoming>| {
            let is_handshake = request.uri().path() == PEER_PATH;
            small_packets.set(is_handshake);
            if is_handshake {
                request.extensions_mut().insert(small_packets.clone());
            }
            let now = Instant::now();
            *last_request.lock() = Some(now);
            dispatcher.client.begin_request(now);
            let refusal = entrance
                .refusal(&request)
                .or_else(|| host_refusal(&request))
                .or_else(|| decoded_key_refusal(&request));
            let ends = entrance.ends_after(&request);
            let request = if has_tls {
                entrance.mark(request, from)
            } else {
                request
            };
            async move {
                if let Some(refusal) = refusal {
                    return Ok(refused(&request, refusal));
                }
                if request.uri().path() != ENDS_WITH_CLIENT {
                    let mut answer = answer(dispatcher, slot, request).await?;
                    let is_upgrade = answer.status() == StatusCode::SWITCHING_PROTOCOLS;
                    if ends || (successor.get().is_some() && !is_upgrade) {
                        let close = HeaderValue::from_static("close");
                        answer.headers_mut().insert(header::CONNECTION, close);
                    }
                    return Ok(answer);
                }
                // boxed, so that every other request needs less memory
                let answered = Box::pin(answer(dispatcher, slot, request));
                tokio::select! {
                    biased;
                    answer = answered => answer,
                    () = dispatcher.client.closed() => Err(io::ErrorKind::ConnectionAborted.into()),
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
            () = entrance.revoked() => return,
            // before the stop, so that a request that has arrived is answered
            ended = connection.as_mut() => ended,
            () = place.dropped() => {
                tracing::debug!("all connections are in use; dropped {from}, which was idle");
                return;
            }
            () = dispatcher.must_close() => return,
            is_overdue = self.closing(Some(&dispatcher.client), || *last_request.lock()) => {
                // hyper would wait for the rest of a first head that has begun
                if last_request.lock().is_none() || is_overdue {
                    return;
                }
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = connection => ended,
                    () = Box::pin(self.delays_successor(&dispatcher.client)) => return,
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!("connection of {from} ended: {error}");
        }
    }
}

async fn answer(
    dispatcher: &Dispatcher,
    place: &Arc<ConnectionSlot>,
    mut request: hyper::Request<Incoming>,
) -> io::Result<Response> {
    let mut is_over_limit = false;
    if request.uri().path() != PEER_PATH {
        let holder = || Holder {
            address: CONNECTED_FROM.get().to_canonical(),
            program: agent_of(&request).to_owned(),
        };
        is_over_limit = !place.admit_client(holder);
        if is_over_limit && !is_for_operators(&request) {
            if is_for_clients(request.uri().path()) {
                place.count_refusal();
            }
            return Ok(too_many_connections(&request));
        }
        if is_over_limit {
            place.protect();
        }
        // a live feed keeps both after the upgrade
        if request.headers().contains_key(header::UPGRADE) {
            request.extensions_mut().insert(dispatcher.client.clone());
            request.extensions_mut().insert(place.clone());
        } else if is_watch(request.uri()) {
            request.extensions_mut().insert(dispatcher.client.clone());
        }
    }
    let mut answer = dispatcher.answer(request.map(Body::new)).await;
    dispatcher.client.end_request();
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

/// These are answered in the slot of a newcomer, so that an operator can see, back up and restart a node whose clients
/// hold all connections. A stream would keep that slot. The console's name grants nothing else, so it needs no proof.
fn is_for_operators<B>(request: &hyper::Request<B>) -> bool {
    let is_stream = request.headers().contains_key(header::UPGRADE) || is_watch(request.uri());
    let is_of_console = [CONSOLE_AGENT, DASHBOARD_AGENT].contains(&agent_of(request));
    !is_stream && (is_of_console || !is_for_clients(request.uri().path()))
}

fn agent_of<B>(request: &hyper::Request<B>) -> &str {
    let agent = request.headers().get(header::USER_AGENT);
    agent.map_or("", |text| agent_name(text.as_bytes()))
}

/// A proxy and this node could read two `Host` headers differently (RFC 9112, 3.2). The handshake of a peer has
/// its own checks.
fn host_refusal<B>(request: &hyper::Request<B>) -> Option<ApiError> {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    let is_valid = match request.version() {
        Version::HTTP_11 => hosts == 1 || request.uri().path() == PEER_PATH,
        _ => hosts <= 1,
    };
    let why = "a request has one Host header";
    (!is_valid).then(|| ApiError::bad_request(why))
}

fn decoded_key_refusal<B>(request: &hyper::Request<B>) -> Option<ApiError> {
    let is_decoded = request.headers().contains_key(HEADER_ENCODED_SLASH)
        && !request.uri().path().to_ascii_uppercase().contains("%2F");
    let why = "a proxy has decoded the %2F in the key; see \"A path prefix\" in docs/operations/load-balancer.md";
    is_decoded.then(|| ApiError::bad_request(why))
}

pub const NO_CONNECTION: &str = "all client connections of this node are in use";

fn too_many_connections<B>(request: &hyper::Request<B>) -> Response {
    let why = format!("{NO_CONNECTION}; try again shortly");
    let refusal = ApiError::new(ErrorCode::TooBusy, why).retry_after(1);
    let refusal = refusal.because(NO_CONNECTION);
    if request.uri().path() == WATCH_PATH
        && let Some(mut event) = watch::refusal_as_event(request.headers(), &refusal)
    {
        log_unrouted(request, &refusal, "");
        let headers = event.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        return event;
    }
    refused(
        request,
        refusal.with_status(StatusCode::SERVICE_UNAVAILABLE),
    )
}

/// A refusal before the router, which ends the connection.
fn refused<B>(request: &hyper::Request<B>, refusal: ApiError) -> Response {
    let request_id = uuid::Uuid::new_v4().simple().to_string();
    log_unrouted(request, &refusal, &request_id);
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
mod tests;
