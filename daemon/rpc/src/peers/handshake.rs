//! Opens a stream to `host:port`: resolve, connect, request the HTTP upgrade, check the identity of
//! the other node.
//!
//! Every address of a name gets a full handshake, because `localhost` can be this node on one
//! address family and another program on the other. A name may also resolve to all nodes of a
//! cluster, so the node connects to itself only if no other node answers.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    client::conn::http1,
    header::{CONNECTION, HOST, HeaderMap, HeaderValue, UPGRADE},
    upgrade::Upgraded,
};
use hyper_util::rt::TokioIo;
use ringd_base::time::unix_ms;
use ringmaster_shared::{
    api::{
        HEADER_REQUEST_ID,
        health::{PathFault, ProcessInfo},
    },
    error::ErrorBody,
    id::{ClusterId, DirectoryId, NodeId},
    release,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::{LocalPeer, PeerError, RemotePeer};
use crate::{
    accept::PEER_PATH,
    frames::PROTOCOL,
    lineage::{ForkGuard, Lineage},
    names,
    small_packets::{SmallPackets, Socket},
    tls,
    written::Written,
};

/// The cluster of the sender or responder; absent while it has none.
pub const HEADER_CLUSTER: &str = "x-ring-cluster";
/// The node ID of the sender or responder.
pub const HEADER_NODE: &str = "x-ring-node";
pub const HEADER_GENERATION: &str = "x-ring-generation";
/// The node that the sender wants to reach.
pub const HEADER_TARGET: &str = "x-ring-target";
/// The data directory of the sender or responder.
pub const HEADER_DIRECTORY: &str = "x-ring-directory";
/// The wall clock of the responder, Unix ms.
pub const HEADER_TIME: &str = "x-ring-time";
/// How far the log of the sender or responder is on disk; see `written`.
pub const HEADER_WRITTEN: &str = "x-ring-written";
/// The [`Lineage`] of the sender or responder, in JSON.
pub const HEADER_LINEAGE: &str = "x-ring-lineage";
/// How the process of the responder was started, in JSON.
pub const HEADER_PROCESS: &str = "x-ring-process";
/// The version of the sender or responder.
pub const HEADER_VERSION: &str = "x-ring-version";
/// In a refusal: the store of the sender was set back. The address at which the ring lists the sender, if it is a
/// member, and empty otherwise.
pub const HEADER_SET_BACK: &str = "x-ring-set-back";

/// A process with longer flags is not described to others.
const PROCESS_BYTES_MAX: usize = 8 * 1024;
/// Maximum size of an error body.
const REFUSAL_BYTES_MAX: usize = 16 * 1024;

pub type Stream = TokioIo<Upgraded>;

/// The client's identity, and the node that it expects.
#[derive(Debug, Clone)]
pub struct Hello {
    pub local: LocalPeer,
    pub cluster: Option<ClusterId>,
    pub target: Option<NodeId>,
    pub written: Option<Written>,
    /// `None` for a connection that carries no gossip, votes or records of this cluster.
    pub forks: Option<ForkGuard>,
}

impl Hello {
    /// Lineages are compared only within a cluster: one made with `--copy` has the same data directory IDs.
    fn fork_guard(&self) -> Option<&ForkGuard> {
        self.cluster.as_ref().and(self.forks.as_ref())
    }

    /// Whether the node has reached itself without a specific target.
    fn is_self(&self, peer: &RemotePeer) -> bool {
        self.target.is_none() && peer.node_id == self.local.node_id
    }
}

/// Connects to the first address of `host:port` that completes the handshake. `each` is the timeout
/// per address; the caller limits the total.
pub async fn connect(
    address: &str,
    hello: &Hello,
    each: Duration,
) -> Result<(Stream, RemotePeer), PeerError> {
    let resolved = names::lookup(address, each).await;
    let resolved = resolved.map_err(|why| PeerError::unreachable(address, PathFault::Name, why))?;
    connect_any(address, resolved, hello, each).await
}

/// Connects to the first of `resolved` that completes the handshake; to this node itself only if no
/// other does.
pub(super) async fn connect_any(
    address: &str,
    resolved: Vec<SocketAddr>,
    hello: &Hello,
    each: Duration,
) -> Result<(Stream, RemotePeer), PeerError> {
    let mut failure = PeerError::unreachable(address, PathFault::Name, "the name has no address");
    let mut own_connection = None;
    let mut all_refused = !resolved.is_empty();
    for socket_address in resolved {
        // until TCP has connected
        let mut cause = PathFault::Blocked;
        let attempt = async {
            let tcp = tcp(address, socket_address).await?;
            cause = PathFault::Silent;
            connect_one(address, tcp, socket_address, hello).await
        };
        let error = match timeout(each, attempt).await {
            Ok(Ok(connected)) if hello.is_self(&connected.1) => {
                own_connection = own_connection.or(Some(connected));
                continue;
            }
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) => error,
            Err(_) => {
                let why = format!("no answer within {} ms", each.as_millis());
                PeerError::unreachable(address, cause, why)
            }
        };
        all_refused &= matches!(error, PeerError::Refused { .. });
        // a wrong answer is more informative than an unreachable address
        if failure.is_unreachable() {
            failure = error;
        }
    }
    if matches!(failure, PeerError::Refused { .. }) && !all_refused {
        failure = PeerError::unreachable(address, PathFault::Refused, "connection refused");
    }
    own_connection.ok_or(failure)
}

/// Uses TLS if this node has certificates. Falls back to plain TCP while TLS is not enforced.
async fn connect_one(
    address: &str,
    first: TcpStream,
    socket_address: SocketAddr,
    hello: &Hello,
) -> Result<(Stream, RemotePeer), PeerError> {
    let Some(tls) = hello
        .local
        .tls
        .as_ref()
        .filter(|tls| tls.should_use_tls(address))
    else {
        let connected = introduce_plain(address, first, hello).await;
        if let (Some(tls), Err(_)) = (&hello.local.tls, &connected) {
            // it may require TLS by now
            tls.forget_plain(address);
        }
        return connected;
    };
    let encrypted = async {
        let stream = tls.connect(first).await;
        let stream = stream.map_err(|error| io_error(address, &error))?;
        let small_packets = stream.get_ref().0.small_packets.clone();
        introduce(address, stream, small_packets, hello).await
    };
    match encrypted.await {
        Err(PeerError::Tls { why, .. }) if !tls.is_enforced() => {
            let tcp = tcp(address, socket_address).await?;
            let connected = introduce_plain(address, tcp, hello).await?;
            tls.note_plain(address, why);
            Ok(connected)
        }
        Ok(connected) => {
            tls.forget_plain(address);
            Ok(connected)
        }
        failed => failed,
    }
}

async fn tcp(address: &str, socket_address: SocketAddr) -> Result<TcpStream, PeerError> {
    let connected = TcpStream::connect(socket_address).await;
    let stream = connected.map_err(|error| io_error(address, &error))?;
    let nodelay = stream.set_nodelay(true);
    nodelay.map_err(|error| io_error(address, &error))?;
    Ok(stream)
}

async fn introduce_plain(
    address: &str,
    tcp: TcpStream,
    hello: &Hello,
) -> Result<(Stream, RemotePeer), PeerError> {
    let socket = Socket::for_handshake(tcp);
    let small_packets = socket.small_packets.clone();
    introduce(address, socket, small_packets, hello).await
}

/// Upgrades a connection to the protocol between nodes.
async fn introduce(
    address: &str,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    small_packets: SmallPackets,
    hello: &Hello,
) -> Result<(Stream, RemotePeer), PeerError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|e| handshake_error(address, &e))?;
    // aborts the connection if the handshake is cancelled; finished once the stream is upgraded
    let _driver = AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades()));
    let request = upgrade_request(address, hello)?;
    let response = sender
        .send_request(request)
        .await
        .map_err(|e| handshake_error(address, &e))?;
    match check_response(address, hello, response.status(), response.headers()) {
        Ok(peer) => {
            let upgraded = hyper::upgrade::on(response)
                .await
                .map_err(|e| handshake_error(address, &e))?;
            small_packets.set(false);
            Ok((TokioIo::new(upgraded), peer))
        }
        Err(mut error) => {
            if let PeerError::Protocol { why, .. } = &mut error {
                if let Some(message) = error_message(response).await {
                    *why = format!("{why}: {message}");
                }
            } else if let PeerError::Unreachable { why, .. } = &mut error
                && let Some(message) = error_message(response).await
            {
                *why = message;
            }
            Err(error)
        }
    }
}

fn upgrade_request(address: &str, hello: &Hello) -> Result<Request<Empty<Bytes>>, PeerError> {
    let mut builder = Request::builder()
        .method(Method::GET)
        .uri(PEER_PATH)
        .header(HOST, address)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, PROTOCOL)
        .header(HEADER_NODE, hello.local.node_id.as_str())
        .header(HEADER_VERSION, release::CURRENT)
        .header(HEADER_GENERATION, hello.local.generation);
    if let Some(cluster) = &hello.cluster {
        builder = builder.header(HEADER_CLUSTER, cluster.as_str());
    }
    if let Some(target) = &hello.target {
        builder = builder.header(HEADER_TARGET, target.as_str());
    }
    if let Some(directory) = hello.local.directory {
        builder = builder.header(HEADER_DIRECTORY, directory.to_string());
    }
    if let Some(written) = &hello.written {
        builder = builder.header(HEADER_WRITTEN, written.to_string());
    }
    if let (Some(forks), Some(headers)) = (hello.fork_guard(), builder.headers_mut()) {
        add_lineage_header(headers, forks);
    }
    builder
        .body(Empty::new())
        .map_err(|_| PeerError::unreachable(address, PathFault::Name, "invalid address"))
}

/// Checks the status and headers of the response; returns the other node's identity.
fn check_response(
    address: &str,
    hello: &Hello,
    status: StatusCode,
    headers: &HeaderMap,
) -> Result<RemotePeer, PeerError> {
    let protocol = |why: String| PeerError::Protocol {
        address: address.to_owned(),
        why,
    };
    let Some(peer) = peer_of(headers) else {
        // the connection limit refuses requests before the router adds the node's ID
        if status == StatusCode::SERVICE_UNAVAILABLE && headers.contains_key(HEADER_REQUEST_ID) {
            let why = format!("not accepting connections ({status})");
            return Err(PeerError::unreachable(address, PathFault::Refused, why));
        }
        // of a node that requires TLS; the message says so
        if status == StatusCode::FORBIDDEN {
            let why = format!("refuses nodes ({status})");
            return Err(PeerError::unreachable(address, PathFault::Tls, why));
        }
        return Err(protocol(format!(
            "not a ringd node: HTTP {status} without the header {HEADER_NODE}"
        )));
    };
    if let (Some(ours), Some(theirs)) = (&hello.cluster, &peer.cluster_id)
        && ours != theirs
    {
        return Err(PeerError::WrongCluster {
            address: address.to_owned(),
            theirs: theirs.to_string(),
            ours: ours.to_string(),
        });
    }
    if let Some(wanted) = &hello.target
        && *wanted != peer.node_id
    {
        return Err(PeerError::WrongNode {
            address: address.to_owned(),
            found: peer.node_id,
            wanted: wanted.clone(),
        });
    }
    // an older node may refuse this one first, because it misses the headers of its own release
    let is_answer_to_upgrade = matches!(
        status,
        StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED
    );
    if is_answer_to_upgrade && let Some(why) = older_release(&peer.node_id, headers) {
        let address = address.to_owned();
        return Err(PeerError::TooOld { address, why });
    }
    if let (Some(forks), Some(theirs)) = (hello.fork_guard(), lineage_of(headers)) {
        let accepted = forks.accept(&peer.node_id, &theirs);
        accepted
            .map_err(|why| PeerError::unreachable(address, PathFault::Rejected, why.to_string()))?;
    }
    if let Some(listed_at) = headers.get(HEADER_SET_BACK) {
        let listed_at = listed_at.to_str().ok().filter(|at| !at.is_empty());
        return Err(PeerError::SetBack {
            address: address.to_owned(),
            listed_at: listed_at.map(str::to_owned),
        });
    }
    let upgrade = headers.get(UPGRADE).and_then(|v| v.to_str().ok());
    match (status, upgrade) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(PROTOCOL)) => Ok(peer),
        (StatusCode::SWITCHING_PROTOCOLS, other) => Err(protocol(format!(
            "upgraded to {} instead of {PROTOCOL}",
            other.unwrap_or("nothing")
        ))),
        // the node is starting, in standby or stopping; its error message gives the details
        (status @ (StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS), _) => {
            let why = format!("{} is not accepting connections ({status})", peer.node_id);
            Err(PeerError::unreachable(address, PathFault::Refused, why))
        }
        (status, _) => Err(protocol(format!("upgrade refused with HTTP {status}"))),
    }
}

fn peer_of(headers: &HeaderMap) -> Option<RemotePeer> {
    let text = |name: &str| headers.get(name).and_then(|v| v.to_str().ok());
    Some(RemotePeer {
        node_id: NodeId::new(text(HEADER_NODE)?).ok()?,
        cluster_id: match text(HEADER_CLUSTER) {
            Some(id) => Some(ClusterId::new(id).ok()?),
            None => None,
        },
        directory: text(HEADER_DIRECTORY).and_then(|id| id.parse().ok()),
        unix_ms: text(HEADER_TIME).and_then(|ms| ms.parse().ok()),
        written: text(HEADER_WRITTEN).and_then(|written| written.parse().ok()),
        process: process_of(headers),
    })
}

/// The refusal of a node whose request or response shows that it is too old.
pub(crate) fn older_release(node: &NodeId, headers: &HeaderMap) -> Option<String> {
    let Some(version) = headers.get(HEADER_VERSION) else {
        return Some(release::refusal(node, "a release before 0.10.0"));
    };
    let version = String::from_utf8_lossy(version.as_bytes());
    release::is_too_old(&version).then(|| release::refusal(node, &version))
}

pub(crate) fn lineage_of(headers: &HeaderMap) -> Option<Lineage> {
    serde_json::from_slice(headers.get(HEADER_LINEAGE)?.as_bytes()).ok()
}

pub(crate) fn add_lineage_header(headers: &mut HeaderMap, forks: &ForkGuard) {
    let text = serde_json::to_vec(&forks.lineage()).unwrap_or_default();
    if let Ok(value) = HeaderValue::from_bytes(&text) {
        headers.insert(HEADER_LINEAGE, value);
    }
}

fn process_of(headers: &HeaderMap) -> Option<Box<ProcessInfo>> {
    let process = headers.get(HEADER_PROCESS)?.as_bytes();
    if process.len() > PROCESS_BYTES_MAX {
        return None;
    }
    serde_json::from_slice(process).ok()
}

pub(crate) fn add_process_header(headers: &mut HeaderMap, process: &ProcessInfo) {
    let text = serde_json::to_vec(process).unwrap_or_default();
    if text.len() <= PROCESS_BYTES_MAX
        && let Ok(value) = HeaderValue::from_bytes(&text)
    {
        headers.insert(HEADER_PROCESS, value);
    }
}

/// Adds this node's identity to a handshake response.
pub fn add_identity_headers(headers: &mut HeaderMap, node: &NodeId, cluster: Option<&ClusterId>) {
    insert_id(headers, HEADER_NODE, node.as_str());
    insert_id(headers, HEADER_VERSION, release::CURRENT);
    if let Some(cluster) = cluster {
        insert_id(headers, HEADER_CLUSTER, cluster.as_str());
    }
}

/// The headers of an accepted handshake.
pub(crate) fn add_state_headers(
    headers: &mut HeaderMap,
    directory: DirectoryId,
    written: Option<&Written>,
) {
    insert_id(headers, HEADER_DIRECTORY, &directory.to_string());
    if let Some(written) = written {
        insert_id(headers, HEADER_WRITTEN, &written.to_string());
    }
    headers.insert(HEADER_TIME, unix_ms().into());
}

fn insert_id(headers: &mut HeaderMap, name: &'static str, id: &str) {
    // always valid: IDs consist of letters, digits and a few signs
    if let Ok(value) = HeaderValue::from_str(id) {
        headers.insert(name, value);
    }
}

/// The error message in a refusal by ringd.
async fn error_message(response: Response<Incoming>) -> Option<String> {
    let body = Limited::new(response.into_body(), REFUSAL_BYTES_MAX);
    let body = body.collect().await.ok()?.to_bytes();
    let body: ErrorBody = serde_json::from_slice(&body).ok()?;
    Some(body.error)
}

fn handshake_error(address: &str, error: &hyper::Error) -> PeerError {
    let address = address.to_owned();
    // a node that refuses the certificate says so only now
    if let Some(why) = tls::cause(error) {
        return PeerError::Tls { address, why };
    }
    if error.is_parse() {
        let why = "not a ringd node: the response is not HTTP".into();
        return PeerError::Protocol { address, why };
    }
    let why = "connection closed during the handshake";
    PeerError::unreachable(&address, PathFault::Refused, why)
}

fn io_error(address: &str, error: &std::io::Error) -> PeerError {
    let address = address.to_owned();
    if let Some(why) = tls::cause(error) {
        return PeerError::Tls { address, why };
    }
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => PeerError::Refused { address },
        _ => PeerError::unreachable(&address, PathFault::Blocked, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    const THEIRS: &str = "1b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";

    type Case<'a> = (u16, &'a [(&'static str, &'a str)], fn(&PeerError) -> bool);

    fn checked(status: u16, headers: &[(&'static str, &str)]) -> Result<RemotePeer, PeerError> {
        let hello = Hello {
            local: LocalPeer {
                node_id: NodeId::new("node-1").expect("valid"),
                generation: 1,
                directory: None,
                tls: None,
            },
            cluster: Some(ClusterId::new(OURS).expect("valid")),
            target: Some(NodeId::new("node-2").expect("valid")),
            written: None,
            forks: None,
        };
        let mut map = HeaderMap::new();
        insert_id(&mut map, HEADER_VERSION, release::CURRENT);
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_str(value).expect("valid"));
        }
        let status = StatusCode::from_u16(status).expect("valid");
        check_response("h:1", &hello, status, &map)
    }

    #[test]
    fn status_and_headers_identify_the_peer() {
        let good = [
            (HEADER_NODE, "node-2"),
            (HEADER_CLUSTER, OURS),
            ("upgrade", PROTOCOL),
        ];
        let peer = checked(101, &good).expect("the right one");
        assert_eq!(peer.node_id.as_str(), "node-2");
        // a node without a cluster is accepted
        assert!(checked(101, &[(HEADER_NODE, "node-2"), ("upgrade", PROTOCOL)]).is_ok());

        let cases: [Case; 8] = [
            (404, &[], |e| matches!(e, PeerError::Protocol { .. })),
            (101, &[("upgrade", PROTOCOL)], |e| {
                matches!(e, PeerError::Protocol { .. })
            }),
            (101, &[(HEADER_NODE, "node-2"), ("upgrade", "h2c")], |e| {
                matches!(e, PeerError::Protocol { .. })
            }),
            (
                421,
                &[(HEADER_NODE, "node-2"), (HEADER_CLUSTER, THEIRS)],
                |e| matches!(e, PeerError::WrongCluster { .. }),
            ),
            (
                101,
                &[(HEADER_NODE, "node-3"), ("upgrade", PROTOCOL)],
                |e| matches!(e, PeerError::WrongNode { .. }),
            ),
            // a ringd that accepts no connections, and another program
            (503, &[(HEADER_NODE, "node-2")], |e| {
                matches!(e, PeerError::Unreachable { .. })
            }),
            (503, &[], |e| matches!(e, PeerError::Protocol { .. })),
            // a ringd at its connection limit
            (503, &[(HEADER_REQUEST_ID, "1")], |e| {
                matches!(e, PeerError::Unreachable { .. })
            }),
        ];
        for (status, headers, want) in cases {
            let error = checked(status, headers).expect_err("not the right one");
            assert!(want(&error), "{status} {headers:?} gave {error}");
        }
    }
}
