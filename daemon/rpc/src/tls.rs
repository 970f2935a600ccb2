//! TLS on the port of a node, for clients and between nodes.
//!
//! - A connection whose client names [`NODE_PROTOCOL`] is one between nodes. Both sides need a certificate
//!   that the other side's [`NodeVerifier`] accepts.
//! - Other clients show no certificate.
//! - New certificates apply to new connections. A node whose CA was removed is disconnected.

mod certificates;
mod explain;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use ringmaster_pki::{NodeVerifier, node_name};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::{
    LazyConfigAcceptor, TlsConnector, client,
    rustls::{
        pki_types::{CertificateDer, UnixTime},
        server::Acceptor,
    },
    server,
};
use tokio_util::sync::CancellationToken;

use crate::small_packets::Socket;

pub use certificates::{Certificates, NODE_PROTOCOL, TlsFileError, TlsFiles};
pub use explain::{cause, refusal};

/// The first byte of each TLS connection; no HTTP request begins with it.
const HANDSHAKE: u8 = 0x16;
/// How long a refused client may take to read the reason.
const LINGER: Duration = Duration::from_secs(1);
/// A node that did not accept TLS is asked again after this.
const PLAIN_FOR: Duration = Duration::from_secs(60);
/// An address without a connection for this long is not reported any more.
const REPORTED_FOR: Duration = Duration::from_secs(150);

/// The certificates in use, shared by all connections of this node; cheap to clone.
#[derive(Clone)]
pub struct Tls(Arc<Inner>);

struct Inner {
    enforced: bool,
    current: ArcSwap<Certificates>,
    /// Connections of other nodes that are open.
    admitted: Mutex<Vec<Weak<Admitted>>>,
    /// Nodes that are connected to without TLS, by address.
    plain: Mutex<BTreeMap<String, PlainNode>>,
}

/// A connection may outlive these certificates in a clean restart, and the next ones could not revoke it.
impl Drop for Inner {
    fn drop(&mut self) {
        for admitted in self.admitted.get_mut().iter().filter_map(Weak::upgrade) {
            admitted.revoked.cancel();
        }
    }
}

/// A node that accepted no TLS while it was not enforced.
#[derive(Debug, Clone)]
struct PlainNode {
    why: String,
    /// The latest connection without TLS.
    connected: Instant,
    /// Its connections were closed, so that TLS is tried again.
    retried: bool,
}

/// A node that showed a certificate, for as long as its connection is open.
#[derive(Debug)]
pub struct Admitted {
    certificate: CertificateDer<'static>,
    /// Cancelled when its certificate is not accepted any more.
    pub revoked: CancellationToken,
}

/// A new connection, by what its client is.
pub enum Accepted {
    Plain(TcpStream),
    Client(Box<server::TlsStream<Socket>>),
    /// Its socket still sends small packets.
    Node(Box<server::TlsStream<Socket>>, Arc<Admitted>),
}

impl Admitted {
    pub fn new(certificate: CertificateDer<'static>) -> Self {
        Self {
            certificate,
            revoked: CancellationToken::new(),
        }
    }

    fn revoke_unless_accepted(&self, verifier: &NodeVerifier) {
        if verifier.check(&self.certificate, UnixTime::now()).is_err() {
            self.revoked.cancel();
        }
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// With `enforced`, other nodes are never connected to without TLS.
    pub fn new(certificates: Certificates, enforced: bool) -> Self {
        Self(Arc::new(Inner {
            enforced,
            current: ArcSwap::from_pointee(certificates),
            admitted: Mutex::default(),
            plain: Mutex::default(),
        }))
    }

    pub fn is_enforced(&self) -> bool {
        self.0.enforced
    }

    pub fn certificates(&self) -> Arc<Certificates> {
        self.0.current.load_full()
    }

    /// Uses other certificates from now on, and disconnects nodes that they do not accept.
    pub fn replace(&self, certificates: Certificates) {
        self.0.current.store(Arc::new(certificates));
        let verifier = &self.certificates().verifier;
        self.0.plain.lock().clear();
        for admitted in self.0.admitted.lock().iter().filter_map(Weak::upgrade) {
            admitted.revoke_unless_accepted(verifier);
        }
    }

    /// Waits for the first byte of the client. An error explains a node that was refused.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<Accepted> {
        let mut first = [0];
        if tcp.peek(&mut first).await? == 0 || first[0] != HANDSHAKE {
            return Ok(Accepted::Plain(tcp));
        }
        let certificates = self.certificates();
        let socket = Socket::new(tcp);
        let small_packets = socket.small_packets.clone();
        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let is_node = {
            let mut protocols = hello.client_hello().alpn().into_iter().flatten();
            protocols.any(|protocol| protocol == NODE_PROTOCOL)
        };
        if !is_node {
            let stream = hello.into_stream(Arc::clone(&certificates.for_clients));
            return Ok(Accepted::Client(Box::new(stream.await?)));
        }
        small_packets.set(true);
        let stream = hello.into_stream(Arc::clone(&certificates.for_nodes));
        let stream = match stream.into_fallible().await {
            Ok(stream) => stream,
            Err((error, tcp)) => {
                end_gently(tcp).await;
                let why = explain::cause(&error).unwrap_or_else(|| error.to_string());
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
        };
        let shown = stream.get_ref().1.peer_certificates();
        let certificate = shown.and_then(<[_]>::first).cloned();
        // the verifier requires one
        let certificate = certificate.ok_or(io::ErrorKind::PermissionDenied)?;
        let admitted = Arc::new(Admitted::new(certificate));
        let mut all = self.0.admitted.lock();
        all.retain(|open| open.strong_count() > 0);
        all.push(Arc::downgrade(&admitted));
        drop(all);
        // its CA may have been removed during the handshake
        admitted.revoke_unless_accepted(&self.certificates().verifier);
        Ok(Accepted::Node(Box::new(stream), admitted))
    }

    /// Connects to another node as a node. The caller turns small packets off when its handshake has ended.
    pub async fn connect(&self, tcp: TcpStream) -> io::Result<client::TlsStream<Socket>> {
        let config = Arc::clone(&self.certificates().to_nodes);
        let socket = Socket::for_handshake(tcp);
        TlsConnector::from(config)
            .connect(node_name(), socket)
            .await
    }

    /// Whether to connect to this address with TLS.
    pub fn should_use_tls(&self, address: &str) -> bool {
        let plain = self.0.plain.lock();
        let known = plain.get(address);
        self.0.enforced || known.is_none_or(|node| node.connected.elapsed() >= PLAIN_FOR)
    }

    /// Records that a node was reached only without TLS.
    pub fn note_plain(&self, address: &str, why: String) {
        let node = PlainNode {
            why,
            connected: Instant::now(),
            retried: false,
        };
        self.0.plain.lock().insert(address.to_owned(), node);
    }

    /// Connects with TLS the next time.
    pub fn forget_plain(&self, address: &str) {
        self.0.plain.lock().remove(address);
    }

    /// Whether to open new connections, because nodes without TLS may accept it by now.
    pub fn retries(&self) -> bool {
        let mut plain = self.0.plain.lock();
        let due = |node: &&mut PlainNode| !node.retried && node.connected.elapsed() >= PLAIN_FOR;
        let due = plain.values_mut().filter(due);
        due.map(|node| node.retried = true).count() > 0
    }

    /// The addresses of nodes that are connected to without TLS, and why.
    pub fn plain_nodes(&self) -> BTreeMap<String, String> {
        let mut plain = self.0.plain.lock();
        plain.retain(|_, node| node.connected.elapsed() < REPORTED_FOR);
        let nodes = plain.iter();
        nodes
            .map(|(address, node)| (address.clone(), node.why.clone()))
            .collect()
    }
}

/// Lets the client read why it was refused: with unread data in the socket, closing it would discard the
/// alert.
async fn end_gently(mut tcp: Socket) {
    let _ = tcp.shutdown().await;
    let mut rest = [0; 1024];
    let read = async { while let Ok(1..) = tcp.read(&mut rest).await {} };
    let _ = timeout(LINGER, read).await;
}
