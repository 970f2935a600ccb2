//! Connections to other nodes: long-lived, pipelined, opened by HTTP upgrade.
//!
//! The pool keeps at most one connection per node and [`Class`], opened on demand.
//! - Every call ends by its timeout.
//! - No request is sent twice; retries are up to the caller.
//! - A connection to the wrong node, cluster or copy of the cluster is never used.

mod connection;
mod error;
pub mod handshake;
mod pool;
mod probe;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use rand::Rng;
use ringd_base::identity::IdentityStore;
use ringd_base::time::unix_ms;
use ringmaster_shared::{
    api::health::{PathFault, ProcessInfo},
    id::{ClusterId, DirectoryId, Epoch, Generation, NodeId},
};
use rustc_hash::FxHashMap;
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use self::{connection::Connection, handshake::Hello, pool::Slot};
use super::{
    frames::{Request, Response},
    lineage::ForkGuard,
    tls::Tls,
    written::{Written, WrittenMarks},
};

pub use self::{
    connection::{Fault, Pending},
    error::{PeerError, SetBack},
    probe::{Pooled, ProbeFailure},
};

/// Attempts of one call when each connection closes before the request is queued.
const CONNECTIONS_PER_CALL: usize = 3;

/// Looks up the addresses of nodes.
pub trait AddressBook: Send + Sync + 'static {
    fn address_of(&self, node: &NodeId) -> Option<String>;

    /// Whether `address` is the node's current one; checked before each call.
    fn is_at(&self, node: &NodeId, address: &str) -> bool {
        self.address_of(node).as_deref() == Some(address)
    }
}

/// Connection classes, so that urgent requests do not wait behind bulk traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// Gossip, topology, probes.
    Control,
    /// Quorum reads and writes.
    Data,
    /// Quorum writes of large records, which would delay small requests.
    Large,
    /// Hints, repair, transfers and listings.
    Bulk,
    /// The long polls of watches.
    Watch,
}

#[derive(Debug, Clone)]
pub struct LocalPeer {
    pub node_id: NodeId,
    pub generation: Generation,
    /// `None` only in tests of connections.
    pub directory: Option<DirectoryId>,
    /// The certificates to connect with.
    pub tls: Option<Tls>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemotePeer {
    pub node_id: NodeId,
    pub cluster_id: Option<ClusterId>,
    pub directory: Option<DirectoryId>,
    /// Its wall clock during the handshake.
    pub unix_ms: Option<u64>,
    pub written: Option<Written>,
    pub process: Option<Box<ProcessInfo>>,
}

/// Describes this node's store, for a handshake with the given member.
type OwnWritten = Box<dyn Fn(Option<&NodeId>) -> Option<Written> + Send + Sync>;

/// A connection without requests, which ends with the process of the other node.
pub struct IdleConnection(Connection);

impl IdleConnection {
    pub fn is_open(&self) -> bool {
        self.0.is_open()
    }
}

/// Bounds of the pool and its connections.
#[derive(Debug, Clone, Copy)]
pub struct PeerLimits {
    /// Timeout of connect and handshake for one address.
    pub connect: Duration,
    /// Timeout for all addresses of a name together.
    pub attempt: Duration,
    /// After a failed attempt, calls fail immediately for this long plus up to 100 % jitter, so
    /// that nodes do not all reconnect at the same moment.
    pub backoff: Duration,
    /// A connection that receives nothing for this long while requests are pending is closed.
    pub silence: Duration,
    /// An unused connection is closed after this; shorter than the server's idle timeout.
    pub idle: Duration,
    /// Maximum number of pending requests on one connection.
    pub in_flight: usize,
    /// Maximum size of the send queue of one connection.
    pub bytes_in_flight: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            attempt: Duration::from_secs(5),
            backoff: Duration::from_millis(100),
            silence: Duration::from_secs(5),
            idle: Duration::from_secs(40),
            in_flight: 8192,
            bytes_in_flight: 128 * 1024 * 1024,
        }
    }
}

/// The connection pool; cheap to clone.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
}

struct Inner {
    local: LocalPeer,
    limits: PeerLimits,
    cluster: RwLock<Option<ClusterId>>,
    book: RwLock<Option<Arc<dyn AddressBook>>>,
    slots: Mutex<FxHashMap<(NodeId, Class), Arc<Slot>>>,
    /// What each member said in its last handshake, and when.
    greetings: Mutex<HashMap<NodeId, (RemotePeer, Instant)>>,
    /// Members to which the pool could not connect, until [`Peers::take_failing`].
    not_connected: Mutex<HashSet<NodeId>>,
    written: RwLock<Option<OwnWritten>>,
    marks: Arc<WrittenMarks>,
    forks: RwLock<Option<ForkGuard>>,
    /// Another node refused this one because its store was set back.
    set_back: watch::Sender<Option<SetBack>>,
    /// Request IDs are unique across connections.
    next_id: AtomicU64,
}

impl Peers {
    pub fn new(local: LocalPeer) -> Self {
        Self::with_limits(local, PeerLimits::default())
    }

    /// Fails pending and later calls. An attempt to connect may continue, but keeps no part of the node alive.
    pub fn close(&self) {
        *self.inner.book.write() = None;
        *self.inner.written.write() = None;
        self.inner.marks.set_identity(None);
        for (_, slot) in self.inner.slots.lock().drain() {
            slot.clear();
        }
    }

    pub fn with_limits(local: LocalPeer, limits: PeerLimits) -> Self {
        Self {
            inner: Arc::new(Inner {
                local,
                limits,
                cluster: RwLock::new(None),
                book: RwLock::new(None),
                slots: Mutex::default(),
                greetings: Mutex::default(),
                not_connected: Mutex::default(),
                written: RwLock::default(),
                marks: Arc::default(),
                forks: RwLock::default(),
                set_back: watch::Sender::new(None),
                next_id: AtomicU64::new(1),
            }),
        }
    }

    /// Sets this node's cluster and closes connections that were opened without it.
    pub fn set_cluster(&self, cluster_id: ClusterId) {
        let mut cluster = self.inner.cluster.write();
        if cluster.as_ref() == Some(&cluster_id) {
            return;
        }
        *cluster = Some(cluster_id);
        drop(cluster);
        let slots = std::mem::take(&mut *self.inner.slots.lock());
        for slot in slots.values() {
            slot.clear();
        }
    }

    /// Opens new connections from now on. Requests in flight end on the old ones.
    pub fn reconnect(&self) {
        self.inner.slots.lock().clear();
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.inner.cluster.read().clone()
    }

    /// The data directory of a member; `None` before the first connection.
    pub fn directory_of(&self, node: &NodeId) -> Option<DirectoryId> {
        self.inner.greetings.lock().get(node)?.0.directory
    }

    /// Has handshakes report this node's log position, and check those of the members.
    pub fn set_store(
        &self,
        identity: IdentityStore,
        last_lsn: impl Fn() -> u64 + Send + Sync + 'static,
    ) {
        self.inner.marks.set_identity(Some(identity.clone()));
        let own = move |to: Option<&NodeId>| Written::of(&identity, last_lsn(), to);
        *self.inner.written.write() = Some(Box::new(own));
    }

    /// What other members have written; shared with the server.
    pub fn marks(&self) -> Arc<WrittenMarks> {
        Arc::clone(&self.inner.marks)
    }

    pub fn set_fork_guard(&self, forks: Option<ForkGuard>) {
        *self.inner.forks.write() = forks;
    }

    pub fn fork_guard(&self) -> Option<ForkGuard> {
        self.inner.forks.read().clone()
    }

    /// Set when this node's store turns out to be set back.
    pub fn set_back(&self) -> watch::Receiver<Option<SetBack>> {
        self.inner.set_back.subscribe()
    }

    fn note_set_back(&self, error: Option<&PeerError>) {
        if let Some(PeerError::SetBack { listed_at, .. }) = error {
            let listed_at = listed_at.clone();
            self.inner
                .set_back
                .send_replace(Some(SetBack { listed_at }));
        }
    }

    /// Tells a member how far this node's log is on disk, by a handshake alone.
    pub async fn introduce(&self, node: &NodeId) -> Result<(), PeerError> {
        self.open_unpooled(node).await.map(drop)
    }

    /// As [`Self::introduce`], but keeps the connection.
    pub async fn connect_idle(&self, node: &NodeId) -> Result<IdleConnection, PeerError> {
        self.open_unpooled(node).await.map(IdleConnection)
    }

    async fn open_unpooled(&self, node: &NodeId) -> Result<Connection, PeerError> {
        let (address, limits) = (self.address_of(node)?, self.inner.limits);
        let opened = open(address, self.hello(Some(node)), limits, limits.connect).await;
        self.check_handshake(node, opened)
    }

    /// Takes what a handshake tells about both stores.
    fn check_handshake(
        &self,
        node: &NodeId,
        opened: Result<Connection, PeerError>,
    ) -> Result<Connection, PeerError> {
        self.note_set_back(opened.as_ref().err());
        let connection = opened?;
        let peer = connection.peer().clone();
        if !self.inner.marks.accept(node, peer.written.as_ref()) {
            let why = format!("the data of {node} was set back to an earlier state");
            let address = connection.address();
            return Err(PeerError::unreachable(address, PathFault::Rejected, why));
        }
        self.inner
            .greetings
            .lock()
            .insert(node.clone(), (peer, Instant::now()));
        Ok(connection)
    }

    /// How the process of a member was started, as it said in its latest handshake.
    pub fn process_of(&self, node: &NodeId) -> Option<ProcessInfo> {
        self.inner
            .greetings
            .lock()
            .get(node)?
            .0
            .process
            .as_deref()
            .cloned()
    }

    /// How far the wall clocks of the members are ahead of this one, in ms; of those that were connected to.
    pub fn clocks_ahead(&self) -> HashMap<NodeId, i64> {
        let now = unix_ms().cast_signed();
        let greetings = self.inner.greetings.lock();
        let ahead = greetings.iter().filter_map(|(id, (peer, at))| {
            let since = i64::try_from(at.elapsed().as_millis()).ok()?;
            Some((id.clone(), peer.unix_ms?.cast_signed() + since - now))
        });
        ahead.collect()
    }

    pub fn set_address_book(&self, book: Arc<dyn AddressBook>) {
        let mut current = self.inner.book.write();
        *current = Some(book);
    }

    /// Sends a request over a connection that is open already; `None` when there is none. The
    /// result has no timeout of its own.
    pub fn begin(
        &self,
        node: &NodeId,
        class: Class,
        epoch: Epoch,
        request: &Request,
        timeout: Duration,
    ) -> Option<Result<Pending, PeerError>> {
        let connection = self.slot(node, class).ready()?;
        let book = self.inner.book.read();
        if !book.as_ref()?.is_at(node, connection.address()) {
            return None;
        }
        drop(book);
        match connection.send(self.next_id(), epoch, millis(timeout), request) {
            Ok(pending) => Some(Ok(pending)),
            Err(Fault::Closed) => None,
            Err(other) => Some(Err(fault(other, connection.address(), timeout))),
        }
    }

    /// Sends a request to a member; connects if needed. A lost connection is not retried.
    pub async fn call(
        &self,
        node: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        let address = self.address_of(node)?;
        let deadline = Instant::now() + timeout;
        let slot = self.slot(node, class);
        for _ in 0..CONNECTIONS_PER_CALL {
            let connecting = self.connection(&slot, node, &address);
            let connection = match timeout_at(deadline, connecting).await {
                Ok(connection) => connection?,
                Err(_) => return Err(fault(Fault::Timeout, &address, timeout)),
            };
            let ask = (epoch, &request, timeout);
            match self.exchange(&connection, ask, deadline).await {
                Ok(response) => return Ok(response),
                // closed since the pool returned it; nothing was sent
                Err(Fault::Closed) => {}
                Err(other) => return Err(fault(other, &address, timeout)),
            }
        }
        Err(fault(Fault::Closed, &address, timeout))
    }

    async fn exchange(
        &self,
        connection: &Connection,
        (epoch, request, timeout): (Epoch, &Request, Duration),
        deadline: Instant,
    ) -> Result<Response, Fault> {
        let pending = connection.send(self.next_id(), epoch, millis(timeout), request)?;
        match timeout_at(deadline, pending).await {
            Ok(answer) => answer,
            Err(_) => Err(Fault::Timeout),
        }
    }

    /// Sends one request to the node at `host:port`, over a connection of its own. For seeds, and
    /// for members at new addresses.
    pub async fn call_address(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<(RemotePeer, Response), PeerError> {
        let deadline = Instant::now() + timeout;
        let visit = self.visit(address, timeout).await?;
        let response = visit.call(&request, deadline - Instant::now()).await?;
        Ok((visit.peer().clone(), response))
    }

    /// Opens a connection to the node at `host:port`, outside the pool. It closes when dropped.
    pub async fn visit(&self, address: &str, timeout: Duration) -> Result<Visit, PeerError> {
        let each = self.inner.limits.connect.min(timeout);
        let connecting = open(
            address.to_owned(),
            self.hello(None),
            self.inner.limits,
            each,
        );
        let connected = tokio::time::timeout(timeout, connecting).await;
        let opened = connected.map_err(|_| fault(Fault::Timeout, address, timeout))?;
        self.note_set_back(opened.as_ref().err());
        Ok(Visit {
            peers: self.clone(),
            connection: opened?,
        })
    }

    fn address_of(&self, node: &NodeId) -> Result<String, PeerError> {
        let book = self.inner.book.read().clone();
        book.and_then(|book| book.address_of(node))
            .ok_or_else(|| PeerError::UnknownAddress { node: node.clone() })
    }

    fn next_id(&self) -> u64 {
        self.inner.next_id.fetch_add(1, Ordering::Relaxed)
    }

    async fn connection(
        &self,
        slot: &Arc<Slot>,
        node: &NodeId,
        address: &str,
    ) -> Result<Connection, PeerError> {
        let limits = self.inner.limits;
        let (this, hello) = (self.clone(), self.hello(Some(node)));
        let (node, to) = (node.clone(), address.to_owned());
        let connect = || async move {
            let opened = open(to, hello, limits, limits.connect).await;
            let checked = this.check_handshake(&node, opened);
            if checked.is_err() {
                this.inner.not_connected.lock().insert(node);
            }
            checked
        };
        let backoff = limits.backoff.mul_f64(rand::rng().random_range(1.0..2.0));
        slot.connection(address, connect, backoff).await
    }

    fn hello(&self, target: Option<&NodeId>) -> Hello {
        Hello {
            local: self.inner.local.clone(),
            cluster: self.cluster(),
            target: target.cloned(),
            written: {
                let written = self.inner.written.read();
                written.as_ref().and_then(|own| own(target))
            },
            forks: self.fork_guard(),
        }
    }

    fn slot(&self, node: &NodeId, class: Class) -> Arc<Slot> {
        let mut slots = self.inner.slots.lock();
        Arc::clone(slots.entry((node.clone(), class)).or_default())
    }
}

/// A connection to an address, outside the pool.
pub struct Visit {
    peers: Peers,
    connection: Connection,
}

impl Visit {
    pub fn peer(&self) -> &RemotePeer {
        self.connection.peer()
    }

    /// Returns when the connection has ended.
    pub async fn closed(&self) {
        self.connection.closed().await;
    }

    pub async fn call(&self, request: &Request, timeout: Duration) -> Result<Response, PeerError> {
        let deadline = Instant::now() + timeout;
        let ask = (0, request, timeout);
        let answer = self.peers.exchange(&self.connection, ask, deadline).await;
        answer.map_err(|f| fault(f, self.connection.address(), timeout))
    }
}

async fn open(
    address: String,
    hello: Hello,
    limits: PeerLimits,
    each: Duration,
) -> Result<Connection, PeerError> {
    let connecting = handshake::connect(&address, &hello, each);
    match timeout(limits.attempt.max(each), connecting).await {
        Ok(Ok((stream, peer))) => Ok(Connection::start(stream, address, peer, limits)),
        Ok(Err(error)) => Err(error),
        Err(_) => {
            let ms = limits.attempt.as_millis();
            let why = format!("none of its addresses answered within {ms} ms");
            Err(PeerError::unreachable(&address, PathFault::Blocked, why))
        }
    }
}

fn millis(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)
}

/// Converts the fault of a call to `address` with the timeout `waited`.
pub fn fault(fault: Fault, address: &str, waited: Duration) -> PeerError {
    let address = address.to_owned();
    match fault {
        Fault::Frame(error) => PeerError::Protocol {
            address,
            why: format!("cannot send the request: {error}"),
        },
        Fault::Closed | Fault::Lost => PeerError::Lost { address },
        Fault::Full => PeerError::Full { address },
        Fault::Timeout => PeerError::Timeout {
            address,
            waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX),
        },
    }
}
