//! What one generation of a node has until it stops. The parts that come later are in its [`Stage`](crate::stage::Stage).

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use arc_swap::ArcSwap;
use jiff::Timestamp;
use ringd_base::{
    events::Events,
    failure::Failure,
    identity::IdentityStore,
    jobs::Jobs,
    lifecycle::{Control, LifecycleHandle},
};
use ringd_gossip::encryption::Encryption;
use ringd_topology::TopologyHandle;
use ringmaster_shared::api::{health::UnreachedMember, history::HistoryResponse};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    ProcessParts,
    access::Access,
    admission::{Admission, Bounds},
    config::{Config, JoinMode},
    container,
    facts::NodeFacts,
    lifecycle::{
        binary::{self, BinaryFile},
        hold::Hold,
        lease::Leases,
        start_report::Start,
        state::State,
        state_cell::StateCell,
    },
    membership::LocalMember,
    redis::RedisState,
    status::{
        formed,
        health::history::HealthHistory,
        load_log,
        metrics::Metrics,
        observations::Observations,
        paths::{prober, reachable},
        uniform,
        view::{self, NodeSnapshot, Views},
    },
    usage::Recorder,
};

pub type SharedNode = Arc<Node>;

/// Only the folders above this file take a `Node`. Those below take the parts that they use.
pub struct Node {
    pub member: LocalMember,
    pub access: Access,
    pub state: StateCell,
    pub lifecycle: LifecycleHandle,
    /// The restart procedure this node takes part in.
    pub leases: Leases,
    pub hold: Arc<Hold>,
    pub jobs: Jobs,
    pub metrics: Arc<Metrics>,
    /// Of what clients do on this node.
    pub recorder: Arc<Recorder>,
    pub redis: RedisState,
    /// How this generation has started, for a comparison with the next start.
    pub start: Start,
    /// Of data requests.
    pub admission: Arc<Admission>,
    /// The latest views, published at most four times a second.
    pub published_views: watch::Sender<Arc<Views>>,
    pub(crate) observed: Observations,
    pub(crate) program: Arc<BinaryFile>,
    /// Ends background work and feeds.
    pub stop: CancellationToken,
}

impl Deref for Node {
    type Target = LocalMember;

    fn deref(&self) -> &LocalMember {
        &self.member
    }
}

impl Node {
    /// Resident, as last measured.
    pub fn memory_bytes(&self) -> Option<u64> {
        self.observed
            .usage
            .lock()
            .latest()
            .map(|usage| usage.memory_bytes)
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
        let mut history = HealthHistory::default();
        let first = view::build(&facts, &look, &mut history);
        let member = LocalMember {
            facts,
            missed_by: watch::Sender::new(None),
            config,
            identity,
            topology,
            control,
            events,
            encryption,
            tls: access.tls.clone(),
            seeds: Arc::new(watch::Sender::new(Vec::new())),
            restarted: process.restarted.clone(),
            stage: ArcSwap::default(),
        };
        Ok(Arc::new(Self {
            observed: Observations::at_start(&member, history),
            start: Start::of(&member.config),
            member,
            access,
            state: StateCell::new(state, process.restarted.seeds.clone()),
            lifecycle,
            leases: Leases::default(),
            hold: process.hold.clone(),
            jobs,
            metrics: process.metrics.clone(),
            recorder: process.recorder.clone(),
            redis: RedisState::new(process.scripts.clone()),
            admission,
            published_views: watch::Sender::new(Arc::new(first)),
            program,
            stop: CancellationToken::new(),
        }))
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

    /// An operator looks at this node, so it keeps its knowledge of the paths to the members current.
    pub fn watch_paths(&self) {
        self.observed.paths.lock().watch(Instant::now());
    }

    /// See [`reachable::lacks_all_quorums`].
    pub fn lacks_all_quorums(&self) -> bool {
        reachable::lacks_all_quorums(self, &self.observed.paths)
    }

    /// Whether its store is stuck, and other nodes can serve clients better.
    pub fn is_avoided(&self) -> bool {
        self.observed.is_avoided.load(Ordering::Relaxed)
    }

    /// Whether some members have not reached this process by its advertised name yet.
    pub fn awaits_members(&self) -> bool {
        self.observed.reached.lock().is_awaited()
    }

    /// Unix milliseconds. Once the node runs, one wrong clock does not change it.
    pub async fn cluster_time_ms(&self) -> u64 {
        match self.running() {
            Some(running) => running.coordinator.checked_time().await,
            None => ringd_base::time::unix_ms(),
        }
    }

    /// Whether this process was paused a moment ago.
    pub fn was_paused(&self) -> bool {
        self.observed.pauses.lock().has_just_resumed(Instant::now())
    }

    /// [`Self::was_paused`], for a task that must not keep the node alive.
    pub fn pause_check(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let pauses = Arc::clone(&self.observed.pauses);
        move || pauses.lock().has_just_resumed(Instant::now())
    }

    /// Whether the cluster is new, and nodes that will hold replicas are not in the ring yet.
    pub fn awaits_replicas(&self) -> bool {
        self.observed.is_forming.load(Ordering::Relaxed) && formed::incomplete_ring(self).is_some()
    }

    /// For a process that ends.
    pub async fn save_load_history(&self) {
        load_log::save_at_end(self, &self.observed.load_log).await;
    }

    /// See [`prober::probe_all`].
    pub async fn probe_paths(&self) -> Vec<UnreachedMember> {
        prober::probe_all(self, &self.observed.paths).await
    }

    pub fn load_history(&self) -> HistoryResponse {
        self.observed.load_log.lock().response(&self.facts.id)
    }
}
