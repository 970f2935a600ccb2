//! Several nodes in one process, with real topology handles and identity files. Gossip, network and data are
//! simulated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    path::Path,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use rand::{Rng, SeedableRng, rngs::StdRng};
use ringd_base::{events::Events, identity::IdentityStore};
use ringd_gossip::{MemberView, Members};
use ringd_rpc::{
    frames::{MemberState, RefusalCode, Request, Response},
    peers::PeerError,
};
use ringmaster_shared::{
    api::ring::Change,
    event::{Event, EventCode},
    id::{ClusterId, DirectoryId, Epoch, NodeId},
    member::{Lifecycle, Load, MemberStatus, RingStamp},
    topology::{Step, Topology},
};
use tempfile::TempDir;
use tokio::{sync::watch, task::AbortHandle, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    TopologyHandle,
    driver::{
        Driver, Environment,
        ballots::{BallotOutcome, Proposing},
    },
    fixture::{PARTITIONS, cluster, id, member},
    plan::{self, PlanInput},
};

mod data;
mod machines;
mod node;

pub(super) use data::{Checks, Filling};
pub(super) use machines::Machines;

/// A handle with its own data directory and a known cluster ID, without a driver.
pub(super) fn quiet_handle(name: &str, cluster: &ClusterId) -> (TopologyHandle, TempDir) {
    let dir = temp_dir();
    let identity = IdentityStore::open(dir.path(), &id(name)).expect("opens");
    identity.set_cluster(cluster.clone()).expect("writes");
    let handle = TopologyHandle::new(identity, Events::new(id(name))).expect("starts");
    (handle, dir)
}

/// In memory if possible, where a sync is cheap.
fn temp_dir() -> TempDir {
    let in_memory = TempDir::new_in("/dev/shm");
    in_memory.or_else(|_| TempDir::new()).expect("temp dir")
}

struct Node {
    /// `None` while it is down.
    handle: Option<TopologyHandle>,
    events: Events,
    stop: CancellationToken,
    tasks: Vec<AbortHandle>,
    dir: TempDir,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Node>,
    gossip: BTreeMap<NodeId, MemberState>,
    views: BTreeMap<NodeId, watch::Sender<Members>>,
    down: BTreeSet<NodeId>,
    held: BTreeSet<NodeId>,
    /// These nodes see each other as dead.
    blind: BTreeSet<NodeId>,
    loss: Option<(StdRng, f64)>,
    lost: usize,
    /// Stopped because they were removed from the ring.
    departed: BTreeSet<NodeId>,
    data: data::Data,
    /// The data directory that each node lost last, and what its store held.
    replaced: BTreeMap<NodeId, (TempDir, data::Store)>,
    /// The digests of all topologies that any node had, by epoch.
    history: BTreeMap<Epoch, BTreeSet<u64>>,
}

#[derive(Clone, Default)]
pub(super) struct Cluster {
    state: Arc<Mutex<State>>,
}

/// One node's connection to the cluster.
#[derive(Clone)]
pub(super) struct SimulatedNode {
    me: NodeId,
    cluster: Cluster,
}

fn is_locked(data_dir: &Path) -> bool {
    let lock = File::open(data_dir.join("lock")).expect("made by the previous process");
    lock.try_lock().is_err()
}

fn view_of(state: MemberState) -> MemberView {
    MemberView {
        state: state.into(),
        last_seen: Timestamp::UNIX_EPOCH,
        status_since: Timestamp::UNIX_EPOCH,
        heartbeat_seq: 0,
        evidence: ringd_gossip::Evidence::default(),
    }
}

impl Cluster {
    pub(super) fn founded(name: &str) -> Self {
        let cluster = Self::default();
        cluster.boot(name, Lifecycle::Serving, Some(true));
        cluster
    }

    /// The topology lists no data directories.
    pub(super) fn founded_without_directories(name: &str) -> Self {
        let cluster = Self::default();
        cluster.boot(name, Lifecycle::Serving, Some(false));
        cluster
    }

    /// Starts a new node that joins automatically.
    pub(super) fn start(&self, name: &str) {
        self.boot(name, Lifecycle::Joining, None);
    }

    /// Starts a new node that waits for an operator's plan.
    pub(super) fn start_candidate(&self, name: &str) {
        self.boot(name, Lifecycle::Candidate, None);
    }

    /// `founds`: whether the first topology lists the founder's data directory.
    fn boot(&self, name: &str, lifecycle: Lifecycle, founds: Option<bool>) {
        let (handle, dir) = quiet_handle(name, &cluster());
        if let Some(is_listed) = founds {
            let mut first = Topology::initial(cluster(), member(name), 3, PARTITIONS);
            if is_listed {
                let directory = handle.inner.identity.directory();
                first.directories.insert(id(name), directory);
            }
            handle
                .inner
                .install_locked(&mut None, first)
                .expect("founds");
        }
        let state = MemberState {
            id: id(name),
            address: member(name).address,
            zone: "default".into(),
            version: String::new(),
            status: MemberStatus::Alive,
            lifecycle,
            generation: 1,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        };
        {
            let mut world = self.lock();
            world.gossip.insert(id(name), state);
            world
                .views
                .insert(id(name), watch::Sender::new(Members::default()));
            let node = Node {
                events: handle.inner.events.clone(),
                handle: Some(handle),
                stop: CancellationToken::new(),
                tasks: Vec::new(),
                dir,
            };
            world.nodes.insert(id(name), node);
        }
        self.spread();
        self.run(name);
    }

    fn run(&self, name: &str) {
        let seat = SimulatedNode {
            me: id(name),
            cluster: self.clone(),
        };
        let handle = self.handle(name);
        let stop = CancellationToken::new();
        let tasks = vec![
            tokio::spawn(Driver::new(handle.clone(), seat.clone(), stop.clone()).run())
                .abort_handle(),
            tokio::spawn(seat.clone().fill(handle.clone())).abort_handle(),
            tokio::spawn(seat.record(handle)).abort_handle(),
        ];
        let mut world = self.lock();
        let node = world.nodes.get_mut(&id(name)).expect("booted");
        node.stop = stop;
        node.tasks = tasks;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn handle(&self, name: &str) -> TopologyHandle {
        let handle = self.handle_of(&id(name));
        handle.expect("the node is up")
    }

    fn handle_of(&self, node: &NodeId) -> Option<TopologyHandle> {
        self.lock().nodes.get(node)?.handle.clone()
    }

    pub(super) fn events(&self, name: &str) -> Vec<Event> {
        self.lock().nodes[&id(name)].events.newest(1000)
    }

    /// Kills the node; the others see it as dead.
    pub(super) fn crash(&self, name: &str) {
        {
            let mut world = self.lock();
            world.down.insert(id(name));
            let node = world.nodes.get_mut(&id(name)).expect("booted");
            node.stop.cancel();
            node.tasks.iter().for_each(AbortHandle::abort);
            node.handle = None;
        }
        self.edit(name, |state| state.status = MemberStatus::Dead);
    }

    /// Restarts the node from its data directory.
    pub(super) async fn revive(&self, name: &str) {
        let (path, events) = {
            let world = self.lock();
            let node = &world.nodes[&id(name)];
            (node.dir.path().to_owned(), node.events.clone())
        };
        // an unfinished request of the previous process may still hold the directory lock; `open` would wait
        // for it in real time, in which no simulated request ends
        while is_locked(&path) {
            sleep(Duration::from_millis(5)).await;
        }
        let identity = IdentityStore::open(&path, &id(name)).expect("opens");
        let handle = TopologyHandle::new(identity, events).expect("starts");
        {
            let mut world = self.lock();
            world.down.remove(&id(name));
            world.nodes.get_mut(&id(name)).expect("booted").handle = Some(handle);
        }
        self.edit(name, |state| state.status = MemberStatus::Alive);
        self.run(name);
    }

    /// Restarts the node with an empty data directory. `seed` admits it with its topology, as in
    /// `node::entry`.
    pub(super) async fn restart_wiped(&self, name: &str, seed: &str) {
        let ring = self.handle(seed).current().expect("the seed has a ring");
        assert!(ring.contains(&id(name)), "the node is a member");
        let (handle, dir) = quiet_handle(name, &cluster());
        let identity = handle.inner.identity.clone();
        identity.mark_acceptor_state_lost().expect("writes");
        identity.mark_data_lost().expect("writes");
        handle.install((*ring).clone()).await.expect("enters");
        {
            let mut world = self.lock();
            world.down.remove(&id(name));
            let node = world.nodes.get_mut(&id(name)).expect("booted");
            node.events = handle.inner.events.clone();
            node.handle = Some(handle);
            let lost = std::mem::replace(&mut node.dir, dir);
            let store = world.data.lost_store(&id(name));
            world.replaced.insert(id(name), (lost, store));
        }
        self.edit(name, |state| state.status = MemberStatus::Alive);
        self.run(name);
    }

    /// Restarts the node with the data directory that it lost last; returns whether there is one.
    pub(super) async fn restart_with_old_directory(&self, name: &str) -> bool {
        let Some((dir, store)) = self.lock().replaced.remove(&id(name)) else {
            return false;
        };
        self.crash(name);
        // until no request of the previous process can read the restored store
        sleep(Duration::from_millis(100)).await;
        {
            let mut world = self.lock();
            world.nodes.get_mut(&id(name)).expect("booted").dir = dir;
            world.data.restore(&id(name), store);
        }
        self.revive(name).await;
        true
    }

    pub(super) fn up(&self) -> Vec<NodeId> {
        let world = self.lock();
        let up = world.nodes.keys().filter(|id| !world.down.contains(*id));
        up.cloned().collect()
    }

    /// The number of running candidates.
    pub(super) fn candidates(&self) -> usize {
        let world = self.lock();
        let up = world
            .gossip
            .values()
            .filter(|m| !world.down.contains(&m.id));
        up.filter(|m| m.lifecycle == Lifecycle::Candidate).count()
    }

    pub(super) fn is_down(&self, node: &NodeId) -> bool {
        self.lock().down.contains(node)
    }

    pub(super) fn has_departed(&self, node: &NodeId) -> bool {
        self.lock().departed.contains(node)
    }

    /// Plans and applies a change through this node; returns whether it was committed.
    pub(super) async fn order(&self, through: &NodeId, change: &Change) -> bool {
        let Some(handle) = self.handle_of(through) else {
            return false;
        };
        let Some(ring) = handle.current() else {
            return false;
        };
        let seat = SimulatedNode {
            me: through.clone(),
            cluster: self.clone(),
        };
        let members: Vec<MemberState> = seat.members().iter().map(|m| (*m.state).clone()).collect();
        let plan = plan::plan(
            &PlanInput {
                topology: &ring,
                members: &members,
                room: &std::collections::BTreeMap::new(),
                read_only: &[],
            },
            change,
        );
        let Some(next) = plan.next.filter(|_| plan.response.obstacles.is_empty()) else {
            return false;
        };
        match self.proposing(through.as_str()).decide(&ring, &next).await {
            BallotOutcome::Decided(decided) => *decided == next,
            _ => false,
        }
    }

    /// A proposer of this node, beside its driver.
    pub(super) fn proposing(&self, name: &str) -> Proposing<SimulatedNode> {
        Proposing {
            handle: self.handle(name),
            environment: SimulatedNode {
                me: id(name),
                cluster: self.clone(),
            },
            stop: CancellationToken::new(),
        }
    }

    pub(super) fn pause_bootstrap(&self, name: &str) {
        self.lock().held.insert(id(name));
    }

    pub(super) fn resume_bootstrap(&self, name: &str) {
        self.lock().held.remove(&id(name));
    }

    pub(super) fn lose_messages(&self, seed: u64, share: f64) {
        self.lock().loss = Some((StdRng::seed_from_u64(seed), share));
    }

    pub(super) fn lost(&self) -> usize {
        self.lock().lost
    }

    pub(super) fn blind_to_each_other(&self, names: &[&str]) {
        self.lock().blind = names.iter().map(|n| id(n)).collect();
        self.spread();
    }

    /// The gossip state of a node.
    pub(super) fn gossip_state(&self, name: &str) -> MemberState {
        self.lock().gossip[&id(name)].clone()
    }

    /// Changes the gossip state of a node.
    pub(super) fn edit(&self, name: &str, edit: impl FnOnce(&mut MemberState)) {
        edit(self.lock().gossip.get_mut(&id(name)).expect("known"));
        self.spread();
    }

    /// Publishes the gossip state to all nodes at once.
    fn spread(&self) {
        let world = self.lock();
        for (viewer, view) in &world.views {
            let members: Vec<MemberView> = world
                .gossip
                .values()
                .filter(|state| state.status != MemberStatus::Left)
                .map(|state| {
                    let mut state = state.clone();
                    let blind = world.blind.contains(viewer) && world.blind.contains(&state.id);
                    if blind && state.id != *viewer {
                        state.status = MemberStatus::Dead;
                    }
                    view_of(state)
                })
                .collect();
            view.send_if_modified(|now| {
                let changed = **now != members;
                *now = Arc::new(members);
                changed
            });
        }
    }

    pub(super) async fn until(
        &self,
        name: &str,
        within: Duration,
        condition: impl Fn(&Topology) -> bool,
    ) {
        let handle = self.handle(name);
        let mut watch = handle.watch();
        let reached = watch.wait_for(|t| t.as_ref().is_some_and(|t| condition(t)));
        let in_time = tokio::time::timeout(within, reached).await.is_ok();
        assert!(
            in_time,
            "{name} is at {:?}, {:#?}",
            handle.current(),
            self.events(name)
        );
    }

    pub(super) async fn until_events(&self, name: &str, code: EventCode, count: usize) {
        let reached = async {
            while self.events(name).iter().filter(|e| e.code == code).count() < count {
                sleep(Duration::from_millis(50)).await;
            }
        };
        let in_time = tokio::time::timeout(Duration::from_secs(20), reached)
            .await
            .is_ok();
        assert!(in_time, "{:#?}", self.events(name));
    }

    /// Waits until every running node has a topology of so many members without a change under way.
    pub(super) async fn until_settled_with(&self, members: usize, within: Duration) {
        let up: Vec<NodeId> = {
            let world = self.lock();
            world
                .nodes
                .keys()
                .filter(|n| !world.down.contains(n))
                .cloned()
                .collect()
        };
        for name in up {
            self.until(name.as_str(), within, |t| {
                t.transition.is_none() && t.members.len() == members
            })
            .await;
        }
    }

    /// Whether any node ever had this topology.
    pub(super) fn had_topology(&self, ring: &Topology) -> bool {
        let world = self.lock();
        let digests = world.history.get(&ring.epoch);
        digests.is_some_and(|digests| digests.contains(&ring.digest()))
    }

    pub(super) fn assert_one_content_per_epoch(&self) {
        let world = self.lock();
        assert!(!world.history.is_empty());
        for (epoch, digests) in &world.history {
            assert_eq!(digests.len(), 1, "epoch {epoch} has two topologies");
        }
    }
}
