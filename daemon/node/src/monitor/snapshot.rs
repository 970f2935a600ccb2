//! Reads the state of all parts at one moment, for the views and the load history.

use jiff::Timestamp;
use ringd_base::time::unix_ms;
use ringd_storage::{Store, StoreStats};
use ringmaster_shared::{load_history::LoadSample, member::Load};

use crate::{
    Node,
    config::warnings,
    control::inspect,
    lifecycle::preflight,
    status::{
        metrics::rates::Summary,
        paths::unlisted,
        uniform,
        view::{self, NodeSnapshot, StoreSnapshot, Views},
    },
};

impl Node {
    /// A snapshot of all parts.
    pub fn snapshot(&self) -> NodeSnapshot {
        let topology = self.topology.current();
        let cluster = topology.as_ref().map(|t| t.cluster_id.clone());
        let stage = self.stage();
        let running = stage.running();
        let repair = running.map(|r| r.coordinator.repair_status());
        let repair = repair.unwrap_or_default();
        let members = running.map(|r| r.gossip.members());
        let failed_paths = members
            .as_ref()
            .map(|m| self.observed.paths.lock().failed(m));
        let unlisted = members
            .as_ref()
            .map(|m| unlisted::unreached(self, &self.observed.paths, m));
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
                lost_at: self.identity.lost_at(),
                fallback: repair.fallback,
                dirty: repair.dirty,
                tombstones_wait_for: repair.tombstones_wait_for,
                stalled: self.observed.backlogs.lock().stalled(),
                full_in_seconds: self.observed.disk_trend.lock().full_in_seconds(),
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
            stalled_change_sets: (self.running())
                .map(|running| running.change_sets.stalled())
                .unwrap_or_default(),
            limits: self.recorder.limits.active(self.recorder.limits.now()),
            gossip: running.map(|r| r.gossip.health()),
            procedure: self.leases.status(),
            failed_paths: failed_paths.unwrap_or_default(),
            unlisted: unlisted.unwrap_or_default(),
            pauses: self.observed.pauses.lock().recent(),
            usage: self.observed.usage.lock().latest(),
            processes: self.observed.processes.borrow().clone(),
            refused_per_s: self.metrics.rates.summary(unix_ms() / 1000).refused_per_s,
            failures: self.metrics.rates.failures(unix_ms() / 1000),
            program_replaced: self.program.is_replaced(),
            restart_missed: self.leases.missed_restart(&self.facts.id),
            restart_cancelled: self.leases.was_cancelled(),
            restart_failure: self.restarted.failure.clone(),
            duplicate_at: self.observed.duplicate.address(),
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
            start_obstacle: self.observed.start_obstacle.lock().clone(),
            data_dir: Some(self.start.data_dir.clone()),
            access: self.access.snapshot(&self.config),
            uniform: uniform::of(&self.config, &self.access, self.encryption.as_ref()),
        }
    }

    pub fn views(&self) -> Views {
        let look = self.snapshot();
        let mut history = self.observed.history.lock();
        view::build(&self.facts, &look, &mut history)
    }

    /// Records the load in the history, unless this second has its sample.
    pub(crate) fn sample_load(&self, now_s: u64) {
        if !self.observed.load_log.lock().is_due(now_s) {
            return;
        }
        let (rates, stats) = (self.metrics.rates.summary(now_s), self.store_stats());
        let load = self.load_from(rates, &stats);
        let sample = LoadSample::new(&load, rates.refused_per_s, stats.recent_sync_us)
            .with_usage(self.observed.usage.lock().read());
        let hints = self.stage().store().map(Store::pending_hints);
        let in_second = |second| self.metrics.rates.in_second(second);
        let mut log = self.observed.load_log.lock();
        log.record(now_s, sample, hints.as_ref(), in_second);
    }

    /// The load summary of the seconds before `now_s`.
    pub fn load(&self, now_s: u64) -> Load {
        self.load_from(self.metrics.rates.summary(now_s), &self.store_stats())
    }

    fn load_from(&self, rates: Summary, stats: &StoreStats) -> Load {
        Load {
            puts_per_s: rates.puts_per_s,
            gets_per_s: rates.gets_per_s,
            p99_us: rates.p99_us,
            ..self.stored_load(stats)
        }
    }
}
