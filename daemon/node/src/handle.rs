//! What one generation of a node has until it stops. The parts that come later are in its [`Stage`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use arc_swap::ArcSwap;
use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_base::{
    events::Events,
    failure::Failure,
    identity::IdentityStore,
    jobs::Jobs,
    lifecycle::{Control, LifecycleHandle, facts::introduced},
    time::unix_ms,
};
use ringd_gossip::encryption::Encryption;
use ringd_replication::is_reachable;
use ringd_rpc::{frames::MemberState, peers::LocalPeer};
use ringd_storage::{Store, StoreStats};
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    api::{health::ProcessInfo, history::HistoryResponse},
    id::{Epoch, NodeId},
    load_history::LoadSample,
    member::{Load, MemberStatus, RingStamp},
    quorum::partition_counts,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    ProcessParts, Restarted,
    access::Access,
    admission::{Admission, Bounds},
    config::{Config, JoinMode, warnings},
    container,
    control::{driver, inspect},
    facts::NodeFacts,
    lifecycle::{
        binary::{self, BinaryFile},
        hold::Hold,
        lease::Leases,
        preflight,
        start_report::Start,
        state::{Input, Order, State},
        state_cell::StateCell,
    },
    membership::former_address::Duplicate,
    redis::RedisState,
    stage::{Running, Stage},
    status::{
        backlog::Backlogs,
        disk_trend::DiskTrend,
        formed,
        health::history::HealthHistory,
        known_figures::KnownFigures,
        load_log::LoadLog,
        metrics::{Metrics, rates::Summary},
        paths::{FailedPath, Paths, unlisted},
        pauses::PauseLog,
        reached::Reached,
        uniform,
        usage::UsageMeter,
        view::{self, NodeSnapshot, StoreSnapshot, Views},
    },
    usage::Recorder,
};

pub type SharedNode = Arc<Node>;

pub struct Node {
    pub facts: NodeFacts,
    pub config: Config,
    pub identity: IdentityStore,
    /// The gossip encryption keys, if configured.
    pub encryption: Option<Encryption>,
    pub access: Access,
    pub topology: TopologyHandle,
    pub control: Control,
    pub lifecycle: LifecycleHandle,
    /// The restart procedure this node takes part in.
    pub leases: Leases,
    pub hold: Arc<Hold>,
    pub events: Events,
    pub jobs: Jobs,
    pub metrics: Arc<Metrics>,
    /// Of what clients do on this node.
    pub recorder: Arc<Recorder>,
    pub redis: RedisState,
    pub state: StateCell,
    /// See [`crate::control::next_start`].
    pub(crate) start_obstacle: Mutex<Option<String>>,
    /// How this generation has started, for a comparison with the next start.
    pub start: Start,
    /// Of data requests.
    pub admission: Arc<Admission>,
    /// The seeds in use, without this node.
    pub seeds: Arc<watch::Sender<Vec<String>>>,
    stage: ArcSwap<Stage>,
    /// The latest views, published at most four times a second.
    pub published_views: watch::Sender<Arc<Views>>,
    history: Mutex<HealthHistory>,
    pub(crate) backlogs: Mutex<Backlogs>,
    pub(crate) disk_trend: Mutex<DiskTrend>,
    pub(crate) load_log: Mutex<LoadLog>,
    usage: Mutex<UsageMeter>,
    pub(crate) figures: Mutex<KnownFigures>,
    pub(crate) paths: Mutex<Paths>,
    pub(crate) pauses: Mutex<PauseLog>,
    pub(crate) duplicate: Duplicate,
    pub(crate) reached: Mutex<Reached>,
    /// From a first start with seeds until [`formed::wait`] ends.
    pub(crate) is_forming: AtomicBool,
    /// How the other members were started, as far as this node knows.
    pub processes: watch::Sender<Arc<BTreeMap<NodeId, ProcessInfo>>>,
    pub(crate) program: Arc<BinaryFile>,
    pub(crate) restarted: Restarted,
    /// Ends background work and feeds.
    pub stop: CancellationToken,
}

impl Node {
    /// Resident, as last measured.
    pub fn memory_bytes(&self) -> Option<u64> {
        self.usage.lock().latest().map(|usage| usage.memory_bytes)
    }

    pub fn new(
        config: Config,
        identity: IdentityStore,
        encryption: Option<Encryption>,
        access: Access,
        state: State,
        process: &ProcessParts,
    ) -> Result<SharedNode, Failure> {
        let program = process.program.clone();
        let facts = NodeFacts {
            id: config.node_id.clone(),
            address: config.advertise.clone(),
            redis_port: config.redis_port,
            zone: config.zone.clone(),
            generation: identity.generation(),
            start_time: Timestamp::now(),
            replication_factor: config.replication_factor,
            start_flags: config.start_flags.clone(),
            unit: binary::systemd_unit(),
            container: config.is_in_image.then(container::of_this_process),
            program: program.path(),
            build: process.build,
        };
        let events = Events::stored(config.node_id.clone(), &config.data_dir);
        let topology = TopologyHandle::new(identity.clone(), events.clone())
            .map_err(|e| Failure::Failed(format!("{e:#}")))?;
        let control = Control::new(state.phase());
        control.update(|facts| facts.waits_for_plan = config.join == JoinMode::Manual);
        let lifecycle = control.lifecycle();
        let limits = &config.limits;
        let bounds = Bounds {
            requests: limits.requests,
            bytes: limits.body_bytes_total,
            value_bytes: limits.value_bytes,
            timeout: limits.request_timeout,
        };
        let jobs = process.jobs.clone();
        jobs.reset(limits.background_share);
        let admission = Admission::new(bounds, events.clone());
        let look = NodeSnapshot {
            now: facts.start_time,
            cluster_id: identity.cluster_id(),
            lifecycle: lifecycle.state(),
            topology: topology.current(),
            background: jobs.status(),
            access: access.snapshot(&config),
            uniform: uniform::of(&config, &access, encryption.as_ref()),
            ..NodeSnapshot::default()
        };
        let load_log = LoadLog::open(&config.data_dir, &config.node_id);
        let processes = Arc::new(identity.processes());
        let mut history = HealthHistory::default();
        let first = view::build(&facts, &look, &mut history);
        let has_seeds = !config.other_seeds().is_empty() || config.discovery.is_some();
        Ok(Arc::new(Self {
            is_forming: AtomicBool::new(has_seeds && topology.current().is_none()),
            reached: Mutex::new(Reached::at_start(&facts.address)),
            start_obstacle: Mutex::default(),
            state: StateCell::new(state, process.restarted.seeds.clone()),
            start: Start::of(&config),
            facts,
            config,
            identity,
            encryption,
            access,
            topology,
            control,
            lifecycle,
            leases: Leases::default(),
            events,
            jobs,
            hold: process.hold.clone(),
            restarted: process.restarted.clone(),
            metrics: process.metrics.clone(),
            admission,
            seeds: Arc::new(watch::Sender::new(Vec::new())),
            stage: ArcSwap::default(),
            published_views: watch::Sender::new(Arc::new(first)),
            history: Mutex::new(history),
            backlogs: Mutex::default(),
            disk_trend: Mutex::default(),
            load_log: Mutex::new(load_log),
            usage: Mutex::default(),
            figures: Mutex::default(),
            recorder: process.recorder.clone(),
            redis: RedisState::new(process.scripts.clone()),
            paths: Mutex::default(),
            pauses: Mutex::default(),
            duplicate: Duplicate::default(),
            processes: watch::Sender::new(processes),
            program,
            stop: CancellationToken::new(),
        }))
    }

    pub fn stage(&self) -> Arc<Stage> {
        self.stage.load_full()
    }

    /// `None` until the node belongs to a cluster.
    pub fn running(&self) -> Option<Arc<Running>> {
        self.stage.load().running().cloned()
    }

    pub fn enter(&self, stage: Stage) {
        self.stage.store(Arc::new(stage));
    }

    /// Runs `task` under the supervisor. It is dropped at whatever it awaits when the node stops.
    pub(crate) fn spawn_worker(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.stop.clone().run_until_cancelled_owned(task);
        self.jobs
            .spawn_worker(name, async { task.await.unwrap_or_default() });
    }

    pub fn order(&self, order: Order) {
        driver::notify(self, Input::Order(order));
    }

    /// A snapshot of all parts.
    pub fn snapshot(&self) -> NodeSnapshot {
        let topology = self.topology.current();
        let cluster = topology.as_ref().map(|t| t.cluster_id.clone());
        let stage = self.stage();
        let running = stage.running();
        let repair = running.map(|r| r.coordinator.repair_status());
        let repair = repair.unwrap_or_default();
        let members = running.map(|r| r.gossip.members());
        let failed_paths = members.as_ref().map(|m| self.paths.lock().failed(m));
        let unlisted = members.as_ref().map(|m| unlisted::unreached(self, m));
        let factor = topology.as_ref().map(|ring| ring.replication_factor);
        let factor = factor.and_then(|n| warnings::replication_factor(&self.config, n));
        NodeSnapshot {
            now: Timestamp::now(),
            cluster_id: cluster.or_else(|| self.identity.cluster_id()),
            lifecycle: self.lifecycle.state(),
            topology,
            members,
            store: stage.store().map(|s| StoreSnapshot {
                stats: s.stats(),
                pending_hints: s.pending_hints(),
                poisoned: s.poisoned(),
                loss: self.identity.loss(),
                fallback: repair.fallback,
                dirty: repair.dirty,
                tombstones_wait_for: repair.tombstones_wait_for,
                stalled: self.backlogs.lock().stalled(),
                full_in_seconds: self.disk_trend.lock().full_in_seconds(),
            }),
            refill_blocked: repair.refill_blocked,
            copying: repair.copying,
            votes_forgotten: self.topology.acceptor_state_lost(),
            overloaded: self.admission.pressure().overloaded,
            connections_full: self.metrics.clients.describe_if_full(unix_ms()),
            background: self.jobs.status(),
            redis_refusals: self.redis.refusals(
                self.topology
                    .current()
                    .is_some_and(|t| t.has_redis_databases),
            ),
            redis_queues: self.redis.queues(),
            limits: self.recorder.limits.active(self.recorder.limits.now()),
            gossip: running.map(|r| r.gossip.health()),
            procedure: self.leases.status(),
            failed_paths: failed_paths.unwrap_or_default(),
            unlisted: unlisted.unwrap_or_default(),
            pauses: self.pauses.lock().recent(),
            usage: self.usage.lock().latest(),
            processes: self.processes.borrow().clone(),
            refused_per_s: self.metrics.rates.summary(unix_ms() / 1000).refused_per_s,
            failures: self.metrics.rates.failures(unix_ms() / 1000),
            program_replaced: self.program.is_replaced(),
            restart_missed: self.leases.missed_restart(&self.facts.id),
            restart_cancelled: self.leases.was_cancelled(),
            restart_failure: self.restarted.failure.clone(),
            duplicate_at: self.duplicate.address(),
            clock_lead: running
                .map(|r| r.coordinator.clock_lead())
                .unwrap_or_default(),
            clean_restart: Some(
                self.hold
                    .status(preflight::new_process(inspect::changes(self))),
            ),
            setting_warnings: factor
                .into_iter()
                .chain(warnings::all(&self.config).iter().cloned())
                .chain(self.restarted.failure.clone())
                .collect(),
            config_file: inspect::config_file(self),
            start_obstacle: self.start_obstacle.lock().clone(),
            data_dir: Some(self.start.data_dir.clone()),
            access: self.access.snapshot(&self.config),
            uniform: uniform::of(&self.config, &self.access, self.encryption.as_ref()),
        }
    }

    pub fn views(&self) -> Views {
        let look = self.snapshot();
        let mut history = self.history.lock();
        view::build(&self.facts, &look, &mut history)
    }

    /// An operator looks at this node, so it keeps its knowledge of the paths to the members current.
    pub fn watch_paths(&self) {
        self.paths.lock().watch(Instant::now());
    }

    /// Whether this node is cut off from the quorums of all keys. Suspected members may still answer, and so may those
    /// that only some requests miss: a load balancer must not turn a partial outage into a total one.
    pub fn lacks_all_quorums(&self) -> bool {
        let (Some(topology), Some(running)) = (self.topology.current(), self.running()) else {
            return false;
        };
        partition_counts(&topology, &self.reachable_members(&running)).quorum == 0
    }

    /// The members that gossip considers running, and that at least some requests of this node reach.
    pub(crate) fn reachable_members(&self, running: &Running) -> BTreeSet<NodeId> {
        let members = running.gossip.members();
        let failed = self.paths.lock().failed(&members);
        let is_cut = |id| failed.get(id).is_some_and(FailedPath::stops_all_requests);
        let reachable = members.iter();
        let reachable = reachable.filter(|m| is_reachable(m) && !is_cut(&m.state.id));
        reachable.map(|m| m.state.id.clone()).collect()
    }

    /// Whether some members have not reached this process by its advertised name yet.
    pub fn awaits_members(&self) -> bool {
        self.reached.lock().is_awaited()
    }

    /// Unix milliseconds. Once the node runs, one wrong clock does not change it.
    pub async fn cluster_time_ms(&self) -> u64 {
        match self.running() {
            Some(running) => running.coordinator.checked_time().await,
            None => ringd_base::time::unix_ms(),
        }
    }

    /// Whether this process was paused a moment ago, for at least so long.
    pub fn was_paused(&self, least: std::time::Duration) -> bool {
        self.pauses.lock().has_just_resumed(least, Instant::now())
    }

    /// Whether the cluster is new, and nodes that will hold replicas are not in the ring yet.
    pub fn awaits_replicas(&self) -> bool {
        self.is_forming.load(Ordering::Relaxed) && formed::incomplete_ring(self).is_some()
    }

    /// 0 before any topology is known.
    pub fn epoch(&self) -> Epoch {
        self.topology.current().map_or(0, |t| t.epoch)
    }

    pub fn ring_stamp(&self) -> RingStamp {
        self.topology
            .current()
            .map_or_else(RingStamp::default, |t| RingStamp {
                epoch: t.epoch,
                digest: t.digest(),
            })
    }

    /// This node as a member, for gossip and join requests.
    pub fn member_state(&self) -> MemberState {
        // gossip may have raised the generation, and members refuse a lower one
        let raised = self.running().map(|r| r.gossip.generation());
        MemberState {
            id: self.facts.id.clone(),
            address: self.facts.address.clone(),
            zone: self.facts.zone.clone(),
            version: self.facts.build.version.to_owned(),
            status: MemberStatus::Alive,
            lifecycle: introduced(&self.control.facts()),
            generation: raised.unwrap_or(self.facts.generation),
            incarnation: 0,
            ring: self.ring_stamp(),
            load: self.load(0),
        }
    }

    /// How this node introduces itself to others.
    pub fn local_peer(&self) -> LocalPeer {
        LocalPeer {
            node_id: self.facts.id.clone(),
            generation: self.facts.generation,
            directory: Some(self.identity.directory()),
            tls: self.access.tls.clone(),
        }
    }

    /// Records the load in the history, unless this second has its sample.
    pub(crate) fn sample_load(&self, now_s: u64) {
        if !self.load_log.lock().is_due(now_s) {
            return;
        }
        let (rates, stats) = (self.metrics.rates.summary(now_s), self.store_stats());
        let load = self.load_from(rates, &stats);
        let sample = LoadSample::new(&load, rates.refused_per_s, stats.recent_sync_us)
            .with_usage(self.usage.lock().read());
        let hints = self.stage().store().map(Store::pending_hints);
        let in_second = |second| self.metrics.rates.in_second(second);
        let mut log = self.load_log.lock();
        log.record(now_s, sample, hints.as_ref(), in_second);
    }

    pub fn load_history(&self) -> HistoryResponse {
        self.load_log.lock().response(&self.facts.id)
    }

    /// The load summary of the seconds before `now_s`.
    pub fn load(&self, now_s: u64) -> Load {
        self.load_from(self.metrics.rates.summary(now_s), &self.store_stats())
    }

    /// All zero until the store is open.
    pub fn store_stats(&self) -> StoreStats {
        self.stage().store().map(Store::stats).unwrap_or_default()
    }

    fn load_from(&self, rates: Summary, stats: &StoreStats) -> Load {
        let hints: u64 = self
            .stage()
            .store()
            .map_or(0, |s| s.pending_hints().values().sum());
        Load {
            keys: stats.keys,
            bytes_on_disk: stats.data_bytes,
            puts_per_s: rates.puts_per_s,
            gets_per_s: rates.gets_per_s,
            p99_us: rates.p99_us,
            hints: u32::try_from(hints).unwrap_or(u32::MAX),
        }
    }
}
