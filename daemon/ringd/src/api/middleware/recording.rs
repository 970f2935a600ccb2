//! Records each request for keys: its client, its keys, and why it was slow or refused. Failures also go to the log.
//!
//! The node that coordinates a request records it. Handlers add what only they know as extensions of their response.

use std::{
    borrow::Cow,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::HttpBody,
    extract::{Query, Request},
    http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header, request::Parts},
    response::Response,
};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use ringd_base::time::unix_ms;
use ringd_node::{
    access::tokens::Token,
    admission::{Caller, set_caller},
    usage::{Access, Client, Recorder, limits::Kind},
};
use ringd_replication::coordinator::authors::set_author;
use ringd_rpc::accept::PEER_PATH;
use ringmaster_shared::{
    api::{
        HEADER_COORDINATOR,
        limits::agent_name,
        top::{ClientId, DASHBOARD_AGENT, LoggedRequest, Operation, SLOW_MS},
    },
    error::ErrorCode,
    id::NodeId,
};
use serde::Deserialize;

use super::login::{NO_ROUTE, Permit};
use crate::{
    api::{
        error::{ApiError, ApiResult},
        routes::{data::key, limits},
        server::client_connection::CONNECTED_FROM,
    },
    logging::failures::{self, Cause, FailedRequest},
};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const COORDINATOR: HeaderName = HeaderName::from_static(HEADER_COORDINATOR);
const SLOW: Duration = Duration::from_millis(SLOW_MS);

/// An extension of a response: how long its client asked the node to wait. That is no latency.
#[derive(Clone, Copy)]
pub struct Waited(pub Duration);

/// An extension of a response: the keys of a batch, each with its error.
#[derive(Clone)]
pub struct BatchKeys(pub Vec<(String, Option<ErrorCode>)>);

/// An extension of a response: the error in its stream, although its status is 200.
#[derive(Clone)]
pub struct StreamedError(pub ApiError);

/// An extension of a response: the keys that a listing has read.
#[derive(Clone, Copy)]
pub struct Listed(pub u64);

/// An extension of a response: what a slow read or write waited for.
#[derive(Clone, Default)]
pub struct Delay {
    pub replica: Option<NodeId>,
    pub queued: Duration,
}

impl Delay {
    /// `None` for an operation that was not slow. It was `queued` behind other writes of its key for a part of its time.
    pub fn of(took: Duration, slowest: Option<&NodeId>, queued: Duration) -> Option<Self> {
        (took > SLOW).then(|| Self {
            replica: slowest.filter(|_| queued < took / 2).cloned(),
            queued,
        })
    }
}

pub fn note_delay(
    response: &mut Response,
    began: Instant,
    slowest: Option<&NodeId>,
    queued: Duration,
) {
    if let Some(delay) = Delay::of(began.elapsed(), slowest, queued) {
        response.extensions_mut().insert(delay);
    }
}

/// The client of a request that a handler has.
pub fn client_of(request: &Parts) -> ClientId {
    client_in(&request.headers, request.extensions.get()).id()
}

pub fn client_in<'a>(headers: &'a HeaderMap, permit: Option<&'a Permit>) -> Client<'a> {
    let token = permit.and_then(Permit::token);
    Client {
        token: token.map_or("", |token| &token.name),
        address: address(headers),
        agent: agent(headers.get(header::USER_AGENT)),
    }
}

/// Names the client in the headers of a request that this node forwards.
pub fn name_client(headers: &mut HeaderMap) {
    let address = address(headers).to_string();
    if let Ok(address) = HeaderValue::from_str(&address) {
        headers.insert(FORWARDED_FOR, address);
    }
}

/// The last proxy has added the last address.
fn address(headers: &HeaderMap) -> IpAddr {
    let forwarded = headers.get_all(FORWARDED_FOR).iter().next_back();
    let forwarded = forwarded.and_then(|list| {
        let last = list.to_str().ok()?.rsplit(',').next()?.trim();
        let with_port = || last.parse().ok().map(|socket: SocketAddr| socket.ip());
        last.parse().ok().or_else(with_port)
    });
    let connected = || CONNECTED_FROM.try_with(|address| *address).ok();
    let address = forwarded.or_else(connected);
    address.map_or(Ipv4Addr::UNSPECIFIED.into(), |a: IpAddr| a.to_canonical())
}

fn agent(header: Option<&HeaderValue>) -> &str {
    header.map_or("", |text| agent_name(text.as_bytes()))
}

fn operation(method: &Method, route: &str) -> Option<Operation> {
    Some(match route.strip_prefix("/api/v1/")? {
        "data/{key}" => match *method {
            Method::GET | Method::HEAD => Operation::Get,
            Method::PUT => Operation::Put,
            Method::DELETE => Operation::Delete,
            _ => return None,
        },
        "data/{key}/put" => Operation::Put,
        "data/{key}/delete" => Operation::Delete,
        "data/{key}/renew" => Operation::Renew,
        "data" => Operation::List,
        "batch/get" => Operation::BatchGet,
        "batch/put" => Operation::BatchPut,
        "change-sets/{id}/parts/{part}" if method == Method::POST => Operation::BatchPut,
        "batch/delete" => Operation::BatchDelete,
        "batch/renew" => Operation::BatchRenew,
        "records" => Operation::Records,
        "watch" => Operation::Watch,
        _ => return None,
    })
}

/// A missing key, a failed condition and a write that became a sibling are results, not refusals.
fn is_refusal(code: ErrorCode) -> bool {
    use ErrorCode::{Conflict, KeyNotFound, PreconditionFailed};
    !matches!(code, KeyNotFound | PreconditionFailed | Conflict)
}

/// The client of a request, kept beyond the request itself.
pub struct Sender {
    token: Option<Arc<Token>>,
    address: IpAddr,
    agent: Option<HeaderValue>,
}

impl Sender {
    pub fn of(headers: &HeaderMap, token: Option<&Arc<Token>>) -> Self {
        Self {
            token: token.cloned(),
            address: address(headers),
            agent: headers.get(header::USER_AGENT).cloned(),
        }
    }

    fn client(&self) -> Client<'_> {
        Client {
            token: self.token.as_ref().map_or("", |token| &token.name),
            address: self.address,
            agent: agent(self.agent.as_ref()),
        }
    }

    /// For a failure that [`Recording`] does not see.
    pub fn log_failure(&self, operation: &str, error: &ApiError, request_id: &str) {
        failures::log(&FailedRequest {
            cause: error.cause(),
            client: self.client(),
            operation,
            request_id,
            missing: &[],
        });
    }
}

/// Nodes and health checks are no clients, so their failures are not logged.
pub fn is_of_client(path: &str) -> bool {
    ![PEER_PATH, "/healthz", "/readyz"].contains(&path)
}

/// Logs a refusal before the router, where neither the route nor the token is known.
pub fn log_unrouted<B>(request: &Request<B>, error: &ApiError, request_id: &str) {
    let path = request.uri().path();
    let route = if key::matches_route(path) {
        key::ROUTE
    } else {
        path
    };
    let operation = operation(request.method(), route).map_or(NO_ROUTE, <&str>::from);
    if is_of_client(path) {
        Sender::of(request.headers(), None).log_failure(operation, error, request_id);
    }
}

/// Where a node records its requests.
pub struct Recording {
    pub node: NodeId,
    pub recorder: Arc<Recorder>,
}

/// What is kept of a request while its handler runs.
pub struct Arrival {
    operation: Operation,
    uri: Uri,
    sender: Sender,
    body_bytes: u64,
}

impl Arrival {
    /// `None` for a request that is not about keys.
    pub fn of(request: &Request, route: &str, token: Option<&Arc<Token>>) -> Option<Self> {
        Some(Self {
            operation: operation(request.method(), route)?,
            uri: request.uri().clone(),
            sender: Sender::of(request.headers(), token),
            body_bytes: request.body().size_hint().lower(),
        })
    }

    /// Names its client for admission control and key history, and counts it against the operators' limits.
    pub fn admit(
        &self,
        recorder: &Recorder,
        headers: &HeaderMap,
        permit: Option<&Permit>,
    ) -> ApiResult<()> {
        let may_keep_lock = match self.operation {
            Operation::Renew | Operation::BatchRenew => true,
            Operation::Delete => headers.contains_key(header::IF_MATCH),
            _ => false,
        };
        let client = self.sender.client();
        set_caller(Caller::of(client, may_keep_lock));
        if self.operation.is_write() {
            set_author(client.token, client.address, client.agent);
        }
        if !recorder.limits.has_any() {
            return Ok(());
        }
        let key = self.key();
        let keys = (self.operation.is_write(), key.as_deref().into_iter());
        let kind = Kind {
            may_keep_lock,
            only_prefixes: false,
        };
        limits::admit(recorder, permit, client, keys, kind)
    }

    /// The key or prefix in the URI.
    fn key(&self) -> Option<Cow<'_, str>> {
        #[derive(Deserialize)]
        struct Named {
            key: Option<String>,
            #[serde(default)]
            prefix: String,
        }
        if matches!(self.operation, Operation::List | Operation::Watch) {
            let Query(named) = Query::<Named>::try_from_uri(&self.uri).ok()?;
            return Some(named.key.unwrap_or(named.prefix).into());
        }
        let segment = key::segment(self.uri.path())?;
        percent_decode_str(segment).decode_utf8().ok()
    }
}

impl Recording {
    /// `response` still has its [`ApiError`].
    pub fn record(&self, request: &Arrival, response: &Response, id: &str, took: Duration) {
        let (operation, extensions) = (request.operation, response.extensions());
        let streamed = || extensions.get().map(|StreamedError(error)| error);
        let error = extensions.get::<ApiError>().or_else(streamed);
        let is_passed_on = response.headers().contains_key(COORDINATOR);
        if is_passed_on || error.is_some_and(|error| !error.reaches_client()) {
            return;
        }
        let client = request.sender.client();
        let mut refusal = error.map(ApiError::code).filter(|code| is_refusal(*code));
        // a body that no handler has read may have been announced, and never sent
        let has_read_body =
            refusal.is_none() && (operation.is_write() || operation == Operation::BatchGet);
        let received = if has_read_body { request.body_bytes } else { 0 };
        let sent = response.body().size_hint().lower();
        let mut key = request.key();
        let mut keys = extensions.get().map_or(1, |Listed(keys)| *keys);
        let bytes = received.saturating_add(sent);
        let whole = Access::of(operation, key.as_deref(), refusal.is_some(), keys, bytes);
        let now_s = unix_ms() / 1000;
        let count = |accesses: &mut dyn Iterator<Item = Access<'_>>| {
            if client.agent != DASHBOARD_AGENT || operation.is_write() {
                self.recorder.count(now_s, client, accesses);
            }
        };
        if let Some(BatchKeys(batch)) = extensions.get().filter(|BatchKeys(b)| !b.is_empty()) {
            let mut accesses = batch.iter().map(|(key, error)| Access {
                is_refused: error.is_some_and(is_refusal),
                ..whole.part(key, batch.len())
            });
            count(&mut accesses);
            let refused = batch.iter().find(|(_, e)| e.is_some_and(is_refusal));
            refusal = refused.and_then(|(_, error)| *error);
            key = Some(refused.unwrap_or(&batch[0]).0.as_str().into());
            keys = batch.len() as u64;
        } else {
            count(&mut std::iter::once(whole));
        }
        // the node itself slows backups down
        let is_slow = took > SLOW && operation != Operation::Records;
        if is_slow || refusal.is_some() {
            let delay = extensions.get::<Delay>().cloned().unwrap_or_default();
            let missing = error.map(ApiError::missing_replicas).unwrap_or_default();
            if let Some(code) = refusal {
                failures::log(&FailedRequest {
                    cause: error.map_or(Cause::from(code), ApiError::cause),
                    client,
                    operation: operation.into(),
                    request_id: id,
                    missing: &missing,
                });
            }
            self.recorder.log(LoggedRequest {
                at: Timestamp::now(),
                node: self.node.clone(),
                request_id: id.to_owned(),
                operation,
                key: key.map(Cow::into_owned),
                client: client.id(),
                took_ms: took.as_millis() as u64,
                status: refusal.map_or(response.status().as_u16(), ErrorCode::http_status),
                error: refusal,
                lacks: None,
                limited: error.is_some_and(ApiError::is_limited),
                keys,
                bytes: request.body_bytes.saturating_add(sent),
                waited_for: delay.replica.into_iter().chain(missing).collect(),
                queued_ms: delay.queued.as_millis() as u64,
                repeats: 0,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::limits::AGENT_BYTES_MAX;

    use super::*;

    #[test]
    fn every_route_for_keys_is_recorded() {
        let document = crate::api::data_keys().into_openapi();
        let routes = document.paths.paths.keys().map(String::as_str);
        let unrecorded: Vec<_> = routes
            .filter(|route| operation(&Method::GET, route).is_none())
            .collect();
        // only operators ask these
        assert_eq!(
            unrecorded,
            [
                "/api/v1/change-sets",
                "/api/v1/change-sets/{id}/abort",
                "/api/v1/change-sets/{id}/commit",
                "/api/v1/change-sets/{id}/parts/{part}",
                "/api/v1/data/{key}/replicas",
                "/api/v1/locks",
                "/api/v1/versions"
            ]
        );
    }

    #[test]
    fn a_client_is_named_by_its_last_proxy_and_its_first_product() {
        for (forwarded, expected) in [
            ("1.2.3.4, 10.0.0.7", "10.0.0.7"),
            ("10.0.0.7:4711", "10.0.0.7"),
            ("::ffff:10.0.0.7", "10.0.0.7"),
            ("2001:db8::1", "2001:db8::1"),
            ("unknown", "127.0.0.1"),
        ] {
            let headers =
                HeaderMap::from_iter([(FORWARDED_FOR, HeaderValue::from_static(forwarded))]);
            let found = CONNECTED_FROM.sync_scope([127, 0, 0, 1].into(), || address(&headers));
            assert_eq!(found.to_string(), expected);
        }
        let long = "x".repeat(100);
        for (header, expected) in [
            (&b"curl/8.5.0"[..], "curl"),
            (b"billing worker", "billing"),
            (b"caf\xc3\xa9", "caf"),
            (long.as_bytes(), &long[..AGENT_BYTES_MAX]),
        ] {
            let header = HeaderValue::from_bytes(header).expect("valid");
            assert_eq!(agent(Some(&header)), expected);
        }
    }
}
