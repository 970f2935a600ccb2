//! An in-process cluster with a simulated network.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_base::{
    events::Events, identity::IdentityStore, jobs::Job, jobs::Jobs, lifecycle::LifecycleHandle,
};
use ringd_gossip::{MemberView, Members};
use ringd_rpc::{
    frames::{FRAME_BYTES_MAX, MemberState, Request, Response},
    peers::{Class, PeerError},
};
use ringd_storage::{Store, StoreConfig};
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    api::data::Consistency,
    api::health::PathFault,
    id::{ClusterId, Epoch, NodeId},
    member::{Lifecycle, Load, MemberStatus, RingStamp},
    placement,
    topology::{RingMember, Topology},
    version::{Value, VersionVector},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    clock::HybridClock,
    context::ReplicationContext,
    coordinator::{Coordinator, ReadOutcome, ReplicationError, WriteOutcome, WriteRequest},
    incoming_hints::IncomingHints,
    network::{Call, Network},
    promises::Promises,
    replica::LocalReplica,
    settings::RepairSettings,
    testing::{id, key, number},
    traffic::wire_bytes,
    transfer,
    watched_keys::WatchedKeys,
};

pub const PARTITIONS: u16 = 16;
/// Timeout of each wait; generous for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// How the network treats requests to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wire {
    Up,
    /// Refused at once.
    Cut,
    /// Never answered, as by a stopped process.
    Stalled,
    /// Delayed until the wire is set to another state.
    Held,
    /// Writes are never answered; other requests pass.
    WritesStalled,
    /// To a node of a release that knows no batches.
    NoBatches,
    /// To a node of 0.3.0, which knows batches but no groups.
    NoGroups,
}

/// Picks requests by their receiver and their content.
pub type Rule = fn(&str, &Request) -> bool;

pub struct Wires {
    /// The requests that are delayed, whatever their wire.
    holding: watch::Sender<Rule>,
    /// How many the rules have delayed so far.
    held: AtomicUsize,
    /// Reads and writes of keys that have reached a node; a batch counts once.
    carried: AtomicUsize,
    nodes: Mutex<BTreeMap<NodeId, (LocalReplica, Wire)>>,
    changes: watch::Sender<()>,
    members: watch::Sender<Members>,
}

impl Wires {
    fn attach(&self, replica: &LocalReplica) {
        let mut nodes = self.nodes.lock();
        nodes.insert(replica.node_id.clone(), (replica.clone(), Wire::Up));
    }

    fn target(&self, node: &NodeId) -> Option<(LocalReplica, Wire)> {
        let nodes = self.nodes.lock();
        nodes.get(node).cloned()
    }

    /// The wire to `node`, once it is not [`Wire::Held`].
    async fn wire_to(&self, node: &NodeId) -> Option<(LocalReplica, Wire)> {
        let mut changes = self.changes.subscribe();
        loop {
            match self.target(node) {
                Some((_, Wire::Held)) => changes.changed().await.ok()?,
                other => return other,
            }
        }
    }

    async fn carry(
        &self,
        node: NodeId,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        let address = format!("{node}:1");
        let unreachable = |why: &str| PeerError::Unreachable {
            cause: PathFault::Blocked,
            address: address.clone(),
            why: why.to_owned(),
        };
        let is_held = |rule: &Rule| rule(node.as_str(), &request);
        if is_held(&self.holding.borrow()) {
            self.held.fetch_add(1, Ordering::Relaxed);
            let mut rules = self.holding.subscribe();
            drop(rules.wait_for(|rule| !is_held(rule)).await);
        }
        let (replica, wire) = self
            .wire_to(&node)
            .await
            .ok_or_else(|| unreachable("no such node"))?;
        if wire_bytes(&request) > FRAME_BYTES_MAX as u64 {
            return Err(PeerError::Protocol {
                address,
                why: "a frame is over the limit".to_owned(),
            });
        }
        let stalled = match wire {
            Wire::NoBatches if request.batch_len().is_some() => {
                return Err(PeerError::Unsupported { address });
            }
            Wire::NoGroups if request.is_group() => return Err(PeerError::Unsupported { address }),
            Wire::Up | Wire::Held | Wire::NoBatches | Wire::NoGroups => false,
            Wire::Cut => return Err(unreachable("cut")),
            Wire::Stalled => true,
            Wire::WritesStalled => is_write(&request),
        };
        if stalled {
            tokio::time::sleep(timeout).await;
            return Err(PeerError::Timeout {
                address,
                waited_ms: timeout.as_millis() as u64,
            });
        }
        if is_write(&request) || is_read(&request) {
            self.carried.fetch_add(1, Ordering::Relaxed);
        }
        // a task of its own: the replica continues when the caller stops waiting
        let work = tokio::spawn(async move {
            match request {
                Request::PushTopology { topology } => {
                    let adopted = replica.topology.adopt(topology).await;
                    adopted.map(|_| Response::Done).expect("a good topology")
                }
                request => replica.serve(epoch, request).await,
            }
        });
        work.await.map_err(|error| unreachable(&error.to_string()))
    }
}

pub fn is_write(request: &Request) -> bool {
    use Request::{Write, WriteBatch, WriteGroup};
    matches!(
        request,
        Write { .. } | WriteBatch { .. } | WriteGroup { .. }
    )
}

pub fn is_read(request: &Request) -> bool {
    use Request::{ReadBatch, ReadRecord, ReadVersion};
    matches!(
        request,
        ReadVersion { .. } | ReadRecord { .. } | ReadBatch { .. }
    )
}

struct TestNetwork(Arc<Wires>);

impl Network for TestNetwork {
    fn members(&self) -> Members {
        self.0.members.borrow().clone()
    }

    fn watch(&self) -> watch::Receiver<Members> {
        self.0.members.subscribe()
    }

    fn call(
        &self,
        node: &NodeId,
        _class: Class,
        epoch: Epoch,
        request: &Request,
        timeout: Duration,
    ) -> Call {
        let (wires, node, request) = (self.0.clone(), node.clone(), request.clone());
        Call::Boxed(Box::pin(async move {
            wires.carry(node, epoch, request, timeout).await
        }))
    }
}

pub struct TestNode {
    pub replica: LocalReplica,
    pub coordinator: Coordinator,
    pub events: Events,
    pub stop: CancellationToken,
}

pub struct TestCluster {
    pub nodes: BTreeMap<NodeId, TestNode>,
    wires: Arc<Wires>,
    settings: RepairSettings,
    stop: CancellationToken,
    /// Removed with the lab.
    dir: tempfile::TempDir,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

pub fn ring_member(name: &str) -> RingMember {
    RingMember {
        id: id(name),
        address: format!("{name}:1"),
        zone: "default".into(),
    }
}

pub fn cluster() -> ClusterId {
    ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid")
}

/// A topology of these members without a ring change.
pub fn settled(epoch: Epoch, names: &[&str]) -> Topology {
    let members: Vec<RingMember> = names.iter().map(|n| ring_member(n)).collect();
    let mut founded = Topology::initial(cluster(), members[0].clone(), 3, PARTITIONS);
    let placement = placement::plan(&founded, &members);
    founded.epoch = epoch;
    founded.members = placement.members;
    founded.table = placement.target;
    founded
}

fn member_view(name: &NodeId, status: MemberStatus, generation: u64) -> MemberView {
    MemberView {
        state: Arc::new(MemberState {
            id: name.clone(),
            address: format!("{name}:1"),
            zone: "default".into(),
            version: "test".into(),
            status,
            lifecycle: Lifecycle::Serving,
            generation,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        }),
        last_seen: Timestamp::now(),
        status_since: Timestamp::now(),
        heartbeat_seq: 0,
        evidence: ringd_gossip::Evidence::default(),
    }
}

fn open_replica(
    root: &Path,
    name: &str,
    topology: &Topology,
    settings: RepairSettings,
) -> (LocalReplica, Events) {
    let node_id = id(name);
    let dir = root.join(name);
    let identity = IdentityStore::open(&dir, &node_id).expect("identity");
    identity.set_cluster(cluster()).expect("cluster");
    identity.save_topology(topology).expect("topology");
    let events = Events::new(node_id.clone());
    let (store, _) = Store::open(StoreConfig {
        hint_bytes_max: 64 << 20,
        ..StoreConfig::for_tests(&dir, PARTITIONS)
    })
    .expect("store");
    let promises = Promises::of_this_node(&identity);
    let replica = LocalReplica {
        node_id,
        topology: TopologyHandle::new(identity.clone(), events.clone()).expect("handle"),
        identity,
        store,
        lifecycle: LifecycleHandle::new(Lifecycle::Serving),
        clock: HybridClock::default(),
        promises,
        incoming_hints: IncomingHints::default(),
        watched: WatchedKeys::default(),
        jobs: Jobs::default(),
        own_writes: Arc::default(),
        grace_ms: settings.grace_ms(),
    };
    let forget = transfer::dropping::drop_old_copies(replica.store.clone(), settings);
    replica.topology.before_gaining(forget);
    (replica, events)
}

/// Nodes that serve requests but run no background workers.
pub struct PassiveCluster {
    pub nodes: BTreeMap<NodeId, ReplicationContext>,
    _dir: tempfile::TempDir,
}

impl PassiveCluster {
    pub fn start(topology: &Topology, names: &[&str]) -> Self {
        let root = tempfile::tempdir().expect("temp dir");
        let settings = RepairSettings::default();
        let wires = wires(names);
        let mut nodes = BTreeMap::new();
        for name in names {
            let (replica, events) = open_replica(root.path(), name, topology, settings);
            wires.attach(&replica);
            let network = Arc::new(TestNetwork(wires.clone()));
            let stop = CancellationToken::new();
            nodes.insert(
                id(name),
                ReplicationContext::new(replica, network, events, settings, stop),
            );
        }
        Self { nodes, _dir: root }
    }

    pub fn node(&self, name: &str) -> &ReplicationContext {
        &self.nodes[&id(name)]
    }
}

fn wires(names: &[&str]) -> Arc<Wires> {
    let members: Vec<MemberView> = names
        .iter()
        .map(|n| member_view(&id(n), MemberStatus::Alive, 1))
        .collect();
    let (sender, _) = watch::channel(Arc::new(members));
    Arc::new(Wires {
        holding: watch::Sender::new(|_, _| false),
        held: AtomicUsize::new(0),
        carried: AtomicUsize::new(0),
        nodes: Mutex::default(),
        changes: watch::Sender::new(()),
        members: sender,
    })
}

impl TestCluster {
    /// Starts these nodes with `topology`, of which some may not be members yet.
    /// They run no background jobs, so no timer changes what a test has set up.
    pub fn start(topology: &Topology, names: &[&str]) -> Self {
        Self::with_jobs(topology, names, &[])
    }

    pub fn with_jobs(topology: &Topology, names: &[&str], jobs: &'static [Job]) -> Self {
        let settings = RepairSettings {
            jobs,
            ..RepairSettings::default()
        };
        Self::start_with(topology, names, settings)
    }

    pub fn start_with(topology: &Topology, names: &[&str], settings: RepairSettings) -> Self {
        let root = tempfile::tempdir().expect("temp dir");
        let mut lab = Self {
            nodes: BTreeMap::new(),
            wires: wires(names),
            settings,
            stop: CancellationToken::new(),
            dir: root,
        };
        for name in names {
            let (replica, events) = open_replica(lab.dir.path(), name, topology, settings);
            lab.run(replica, events);
        }
        lab
    }

    fn run(&mut self, replica: LocalReplica, events: Events) {
        self.wires.attach(&replica);
        let network = Arc::new(TestNetwork(self.wires.clone()));
        let stop = self.stop.child_token();
        let coordinator = Coordinator::start(
            replica.clone(),
            network,
            events.clone(),
            self.settings,
            stop.clone(),
        );
        let node = TestNode {
            replica,
            coordinator,
            events,
            stop,
        };
        self.nodes.insert(node.replica.node_id.clone(), node);
    }

    /// Replaces what a node has in memory, apart from its store. Its clock is then ahead by `skew_ms`.
    pub fn restart(&mut self, name: &str, skew_ms: i64) {
        let before = self.nodes.remove(&id(name)).expect("a node");
        before.stop.cancel();
        let replica = LocalReplica {
            clock: HybridClock::new(skew_ms),
            promises: Promises::of_this_node(&before.replica.identity),
            ..before.replica
        };
        self.run(replica, before.events);
    }

    /// Delays the requests between nodes that `rule` picks, until another rule does not pick them.
    pub fn hold(&self, rule: Rule) {
        self.wires.holding.send_replace(rule);
    }

    /// The number of requests that were delayed so far.
    pub fn held(&self) -> usize {
        self.wires.held.load(Ordering::Relaxed)
    }

    /// The number of reads and writes that went from one node to another so far.
    pub fn carried(&self) -> usize {
        self.wires.carried.load(Ordering::Relaxed)
    }

    pub fn node(&self, name: &str) -> &TestNode {
        &self.nodes[&id(name)]
    }

    pub fn wire(&self, name: &str, wire: Wire) {
        let mut nodes = self.wires.nodes.lock();
        nodes.get_mut(&id(name)).expect("a node").1 = wire;
        drop(nodes);
        self.wires.changes.send_replace(());
    }

    /// Sets the status of a node in gossip. A node that returns has a new generation.
    pub fn gossip(&self, name: &str, status: MemberStatus) {
        self.wires.members.send_modify(|members| {
            let mut list = (**members).clone();
            let view = list.iter_mut().find(|m| m.state.id == id(name));
            let view = view.expect("a member");
            if status == MemberStatus::Alive && view.state.status != status {
                Arc::make_mut(&mut view.state).generation += 1;
            }
            Arc::make_mut(&mut view.state).status = status;
            *members = Arc::new(list);
        });
    }

    pub async fn adopt_everywhere(&self, topology: &Topology, names: &[&str]) {
        for name in names {
            let handle = &self.node(name).replica.topology;
            handle.adopt(topology.clone()).await.expect("adopted");
        }
    }

    /// Moves all nodes to an epoch with elections, deadlines and anchors.
    pub async fn use_latest_format(&self) {
        let any = self.nodes.values().next().expect("nodes");
        let mut topology = (*any.replica.topology.current().expect("a topology")).clone();
        topology.epoch += 1;
        (topology.accepts_deadlines, topology.accepts_anchors) = (true, true);
        for (id, node) in &self.nodes {
            let directory = node.replica.identity.directory();
            topology.directories.insert(id.clone(), directory);
        }
        let names: Vec<&str> = self.nodes.keys().map(NodeId::as_str).collect();
        self.adopt_everywhere(&topology, &names).await;
    }

    pub async fn put(&self, at: &str, k: &str, n: u64) -> Result<WriteOutcome, ReplicationError> {
        self.write(at, k, Some(number(n)), None).await
    }

    pub async fn write(
        &self,
        at: &str,
        k: &str,
        value: Option<Value>,
        context: Option<VersionVector>,
    ) -> Result<WriteOutcome, ReplicationError> {
        let request = WriteRequest {
            context,
            ..plain(k, value)
        };
        self.node(at).coordinator.write(request).await
    }

    pub async fn get(&self, at: &str, k: &str) -> Result<ReadOutcome, ReplicationError> {
        let timeout = Duration::from_secs(10);
        let coordinator = &self.node(at).coordinator;
        coordinator.read(key(k), Consistency::Quorum, timeout).await
    }

    /// Fingerprints of a key's record on each of its replicas, 0 where there is none.
    pub fn stored(&self, k: &str) -> BTreeMap<NodeId, u64> {
        let any = self.nodes.values().next().expect("nodes");
        let topology = any.replica.topology.current().expect("a topology");
        let partition = topology.partition_of(&key(k));
        let replicas = topology.all_replicas(partition).into_iter();
        replicas
            .map(|id| {
                let record = self.nodes[&id].replica.store.get(&key(k));
                let record = record.expect("readable");
                (id, record.map_or(0, |r| r.fingerprint()))
            })
            .collect()
    }

    /// Waits until all replicas of each key hold the same record.
    pub async fn converge(&self, keys: &[&str]) {
        let same = || {
            keys.iter().all(|k| {
                let distinct: BTreeSet<u64> = self.stored(k).into_values().collect();
                distinct.len() == 1 && !distinct.contains(&0)
            })
        };
        until("the replicas are equal", same).await;
    }
}

/// A write without context or condition.
pub fn plain(k: &str, value: Option<Value>) -> WriteRequest {
    WriteRequest::plain(key(k), value, PATIENCE)
}

pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !condition() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out waiting until {what}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
