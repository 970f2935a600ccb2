//! Machines that may hold copies of each other's data directories, so that several processes run as one member.
//!
//! Identity files, topology drivers and the checks of the handshake are real. Each process has its own member list, in which
//! the later generation wins. A starting process does not ask its former address, as if it could not reach it.

use ringd_base::identity::LogPosition;
use ringd_rpc::{
    lineage::{ForkGuard, Lineage, Start},
    written::{Written, WrittenMarks},
};

use super::*;
use crate::fixture::topology;

/// An acknowledged write, by its number.
type Write = usize;

struct Machine {
    id: NodeId,
    address: String,
    zone: String,
    dir: TempDir,
    store: BTreeSet<Write>,
    process: Option<Process>,
}

struct Process {
    handle: TopologyHandle,
    generation: u64,
    forks: ForkGuard,
    marks: WrittenMarks,
    /// The generation and machine of each member.
    members: BTreeMap<NodeId, (u64, usize)>,
    stamp: RingStamp,
    view: watch::Sender<Members>,
    driver: AbortHandle,
}

#[derive(Default)]
struct World {
    machines: Vec<Machine>,
    /// These reach only each other.
    cut_off: BTreeSet<usize>,
    /// For each write, those that its quorum had. Two writes that do not know of each other are from diverged copies.
    pasts: Vec<BTreeSet<Write>>,
    starts: u32,
    refusals: usize,
    has_snapshot: bool,
}

#[derive(Clone, Default)]
pub struct Machines(Arc<Mutex<World>>);

impl World {
    fn process(&self, machine: usize) -> Option<&Process> {
        self.machines[machine].process.as_ref()
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        let is_linked = self.cut_off.contains(&from) == self.cut_off.contains(&to);
        is_linked && self.process(from).is_some() && self.process(to).is_some()
    }

    /// The checks of `ringd_rpc::accept::handshake` and `peers::handshake`, in their order.
    fn connect(&mut self, from: usize, to: usize) -> bool {
        let ends = self.process(from).zip(self.process(to));
        let Some((client, server)) = ends.filter(|_| self.reaches(from, to)) else {
            return false;
        };
        let (caller, responder) = (&self.machines[from], &self.machines[to]);
        let own_histories = || [client, server].map(|p| json(&p.forks)["own"].clone());
        let before = own_histories();
        let position = LogPosition {
            store: client.handle.inner.identity.directory(),
            lsn: caller.store.len() as u64,
            generation: client.generation,
        };
        let written = Written {
            position,
            past: ringd_rpc::written::Past::default(),
        };
        let hello = client.forks.lineage();
        let has_forked = server.forks.check(&caller.id, &hello).is_err();
        if !has_forked && !server.marks.accept(&caller.id, Some(&written)) {
            return false;
        }
        let is_accepted = server.forks.accept(&caller.id, &hello).is_ok();
        let is_open = (client.forks.accept(&responder.id, &server.forks.lineage())).is_ok();
        self.has_snapshot |= before != own_histories();
        self.refusals += usize::from(!is_open);
        is_accepted && is_open
    }

    fn push_pull(&mut self, from: usize, to: usize) {
        if self.machines[from].id == self.machines[to].id || !self.connect(from, to) {
            return;
        }
        for (giver, taker) in [(from, to), (to, from)] {
            let store = self.machines[giver].store.clone();
            let members = self.process(giver).expect("runs").members.clone();
            let taker = &mut self.machines[taker];
            taker.store.extend(store);
            let known = &mut taker.process.as_mut().expect("runs").members;
            for (id, theirs) in members.into_iter().filter(|(id, _)| *id != taker.id) {
                let ours = known.entry(id).or_insert(theirs);
                *ours = theirs.max(*ours);
            }
        }
    }

    fn publish_views(&self) {
        for (viewer, machine) in self.machines.iter().enumerate() {
            let Some(process) = &machine.process else {
                continue;
            };
            let view = |&(generation, at): &(u64, usize)| {
                let member = &self.machines[at];
                let running = member.process.as_ref().filter(|p| {
                    let is_refused = process.forks.refuses(&member.id, generation);
                    p.generation == generation && self.reaches(viewer, at) && !is_refused
                });
                let state = MemberState {
                    id: member.id.clone(),
                    address: member.address.clone(),
                    zone: member.zone.clone(),
                    version: String::new(),
                    status: running.map_or(MemberStatus::Dead, |_| MemberStatus::Alive),
                    lifecycle: Lifecycle::Serving,
                    generation,
                    incarnation: 0,
                    ring: running.map(|p| p.stamp).unwrap_or_default(),
                    load: Load::default(),
                };
                view_of(state)
            };
            let members: Vec<MemberView> = process.members.values().map(view).collect();
            process.view.send_if_modified(|now| {
                let changed = **now != members;
                *now = Arc::new(members);
                changed
            });
        }
    }
}

fn json(forks: &ForkGuard) -> serde_json::Value {
    serde_json::to_value(forks.lineage()).expect("JSON")
}

impl Machines {
    /// Members `a`, `b` and `c` on machines 0 to 2. They have run and stopped.
    pub async fn three() -> Self {
        let names = ["a", "b", "c"];
        let disks = names.map(|name| quiet_handle(name, &cluster()));
        let mut ring = topology(3, &names);
        let identities = disks.iter().map(|(handle, _)| &handle.inner.identity);
        ring.directories = identities
            .map(|i| (i.node_id().clone(), i.directory()))
            .collect();
        let this = Self::default();
        for (name, (handle, dir)) in names.into_iter().zip(disks) {
            handle.inner.identity.save_topology(&ring).expect("writes");
            this.0.lock().machines.push(Machine {
                id: id(name),
                address: member(name).address,
                zone: member(name).zone,
                dir,
                store: BTreeSet::new(),
                process: None,
            });
        }
        this.start(&[0, 1, 2]).await;
        this.gossip_among(&[0, 1, 2]);
        assert!(this.write(0));
        this.stop(&[0, 1, 2]);
        this
    }

    async fn unlocked_dir(&self, machine: usize) -> std::path::PathBuf {
        let path = self.0.lock().machines[machine].dir.path().to_owned();
        while path.join("lock").exists() && is_locked(&path) {
            sleep(Duration::from_millis(5)).await;
        }
        path
    }

    /// Copies the data directory of a stopped machine to a new machine, and returns that.
    pub async fn copy(&self, original: usize) -> usize {
        let (from, dir) = (self.unlocked_dir(original).await, temp_dir());
        let name = "identity.json";
        std::fs::copy(from.join(name), dir.path().join(name)).expect("copies");
        let machines = &mut self.0.lock().machines;
        let copy = Machine {
            id: machines[original].id.clone(),
            address: format!("machine-{}:1", machines.len()),
            zone: machines[original].zone.clone(),
            dir,
            store: machines[original].store.clone(),
            process: None,
        };
        machines.push(copy);
        machines.len() - 1
    }

    pub fn swap_addresses(&self, one: usize, other: usize) {
        let machines = &mut self.0.lock().machines;
        let address = machines[one].address.clone();
        machines[one].address = std::mem::replace(&mut machines[other].address, address);
    }

    /// Makes the members commit an epoch.
    pub fn set_zone(&self, machine: usize, zone: &str) {
        let mut world = self.0.lock();
        zone.clone_into(&mut world.machines[machine].zone);
        world.publish_views();
    }

    pub async fn start(&self, machines: &[usize]) {
        for &at in machines {
            let path = self.unlocked_dir(at).await;
            let mut world = self.0.lock();
            world.starts += 1;
            let (starts, machine) = (world.starts, &mut world.machines[at]);
            let identity = IdentityStore::open(&path, &machine.id).expect("opens");
            let start = Start {
                directory: identity.directory(),
                address: &machine.address,
                generation: u64::from(starts),
                lsn: machine.store.len() as u64,
                random: starts,
            };
            let stored = serde_json::from_value(identity.lineage()).ok();
            let events = Events::new(machine.id.clone());
            let handle = TopologyHandle::new(identity, events).expect("starts");
            let view = watch::Sender::new(Members::default());
            let seat = Seat {
                machine: at,
                view: view.subscribe(),
                all: self.clone(),
            };
            let driver = Driver::new(handle.clone(), seat, CancellationToken::new());
            machine.process = Some(Process {
                handle,
                generation: start.generation,
                forks: ForkGuard::new(Lineage::at_start(stored, start), start.lsn),
                marks: WrittenMarks::default(),
                members: [(machine.id.clone(), (start.generation, at))].into(),
                stamp: RingStamp::default(),
                view,
                driver: tokio::spawn(driver.run()).abort_handle(),
            });
            world.publish_views();
        }
    }

    pub fn stop(&self, machines: &[usize]) {
        let mut world = self.0.lock();
        for &at in machines {
            let process = world.machines[at].process.take().expect("runs");
            process.driver.abort();
            let identity = &process.handle.inner.identity;
            identity.save_lineage(json(&process.forks)).expect("writes");
        }
        world.publish_views();
    }

    pub fn cut_off(&self, machines: &[usize]) {
        let mut world = self.0.lock();
        world.cut_off = machines.iter().copied().collect();
        world.publish_views();
    }

    /// Each of these machines exchanges members and records with each other one, as if its seeds named them all.
    pub fn gossip_among(&self, machines: &[usize]) {
        let mut world = self.0.lock();
        for &from in machines {
            for &to in machines {
                world.push_pull(from, to);
            }
        }
        world.publish_views();
    }

    /// A quorum write with this coordinator. Returns whether it was acknowledged.
    pub fn write(&self, coordinator: usize) -> bool {
        let mut world = self.0.lock();
        let members = world.process(coordinator).map(|p| p.members.clone());
        let mut quorum: Vec<usize> = members.iter().flatten().map(|(_, (_, at))| *at).collect();
        quorum.retain(|&at| at == coordinator || world.connect(coordinator, at));
        // the second round, which stores the record
        quorum.retain(|&at| at == coordinator || world.connect(coordinator, at));
        if quorum.len() < 2 {
            return false;
        }
        let stores = quorum.iter().flat_map(|&at| &world.machines[at].store);
        let mut past: BTreeSet<Write> = stores.copied().collect();
        past.insert(world.pasts.len());
        for at in quorum {
            world.machines[at].store.clone_from(&past);
        }
        world.pasts.push(past);
        true
    }

    /// A machine that holds writes of two diverged copies of the cluster.
    pub fn mixed(&self) -> Option<usize> {
        let world = self.0.lock();
        world.machines.iter().position(|machine| {
            let latest = machine.store.last().map(|write| &world.pasts[*write]);
            latest.is_some_and(|past| !machine.store.is_subset(past))
        })
    }

    /// Whether two acknowledged writes do not know of each other.
    pub fn has_diverged(&self) -> bool {
        let world = self.0.lock();
        !world.pasts.windows(2).all(|w| w[0].is_subset(&w[1]))
    }

    /// Whether a copy was accepted although its original had run since. It may lack writes, like any snapshot.
    pub fn has_snapshot(&self) -> bool {
        self.0.lock().has_snapshot
    }

    pub fn refusals(&self) -> usize {
        self.0.lock().refusals
    }

    pub fn is_running(&self, machine: usize) -> bool {
        self.0.lock().process(machine).is_some()
    }

    pub fn ring(&self, machine: usize) -> Arc<Topology> {
        let ring = self
            .0
            .lock()
            .process(machine)
            .expect("runs")
            .handle
            .current();
        ring.expect("a topology")
    }

    /// Waits until the topologies of these machines list their addresses and zones.
    pub async fn until_listed(&self, machines: &[usize]) {
        self.gossip_among(machines);
        let is_listed = |ring: &Topology, at: usize| {
            let machine = &self.0.lock().machines[at];
            let listed = ring.member(&machine.id).expect("a member");
            listed.address == machine.address && listed.zone == machine.zone
        };
        for &viewer in machines {
            let mut rings = self.0.lock().process(viewer).expect("runs").handle.watch();
            let all = |ring: &Arc<Topology>| machines.iter().all(|&at| is_listed(ring, at));
            let listed = rings.wait_for(|ring| ring.as_ref().is_some_and(all));
            let in_time = tokio::time::timeout(Duration::from_secs(120), listed).await;
            assert!(in_time.is_ok(), "{viewer}: {:?}", self.ring(viewer).members);
        }
    }
}

/// One process's connection to the others.
#[derive(Clone)]
struct Seat {
    machine: usize,
    view: watch::Receiver<Members>,
    all: Machines,
}

impl Environment for Seat {
    fn members(&self) -> Members {
        self.view.borrow().clone()
    }

    fn watch_members(&self) -> watch::Receiver<Members> {
        self.view.clone()
    }

    fn publish(&self, ring: RingStamp) {
        let mut world = self.all.0.lock();
        if let Some(process) = &mut world.machines[self.machine].process {
            process.stamp = ring;
        }
        world.publish_views();
    }

    fn mark_left(&self, _: &NodeId) {}

    fn directory_of(&self, _: &NodeId) -> Option<DirectoryId> {
        None
    }

    async fn call(
        &self,
        node: &NodeId,
        _epoch: Epoch,
        request: Request,
        _timeout: Duration,
    ) -> Result<Response, PeerError> {
        sleep(Duration::from_millis(1)).await;
        let target = {
            let mut world = self.all.0.lock();
            let member = world
                .process(self.machine)
                .and_then(|p| p.members.get(node));
            let at = member.map(|(_, at)| *at);
            let at = at.filter(|&at| world.connect(self.machine, at));
            at.and_then(|at| Some(world.process(at)?.handle.clone()))
        };
        let address = node.to_string();
        let target = target.ok_or(PeerError::Refused { address })?;
        Ok(SimulatedNode::answer(&target, request).await)
    }
}
