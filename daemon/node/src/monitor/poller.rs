//! Polls the state that has no notification of its own. One task for all of it, so that an idle node rarely
//! wakes up.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use ringd_base::{failure::Failure, lifecycle::facts::ProcessPhase, time};
use ringd_storage::Store;
use ringmaster_shared::{
    api::procedure::ProcedureStatus,
    event::{Details, EventCode, Severity},
};
use tokio::time::sleep;

use super::announce::update_place;
use crate::{
    SharedNode,
    lifecycle::state::Order,
    stage::Running,
    status::{
        backlog, disk_trend,
        health::{QuorumChange, QuorumSummary, QuorumWatch},
        view::{Views, same_members, same_status},
        wrong_clock,
    },
};

/// Poll interval while the live feed has readers.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);
/// How often the views are built without readers, to watch the quorum and the age of problems.
const IDLE_BUILD_INTERVAL: Duration = Duration::from_secs(1);
/// How old times on the feed may get when nothing else changes.
const PUBLISHED_AGE_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A lease with less time left when it was last seen has expired.
const LEASE_EXPIRES_MS: u64 = 1_500;
const LOAD_INTERVAL: Duration = Duration::from_secs(2);

struct Poller {
    node: SharedNode,
    quorum: QuorumWatch,
    /// When the views were built, and when they were last published.
    built: Option<Instant>,
    shown: Instant,
    loaded: Instant,
    disk_sampled: Instant,
    failure_reported: bool,
    /// A full disk was reported, and its end was not yet.
    full_disk_reported: bool,
    read_only_times: u64,
    /// The restart that this node took part in a moment ago.
    restart: Option<ProcedureStatus>,
}

/// Feeds the live feed, reports a lost and regained quorum and a failed store, and gives gossip the
/// load.
pub async fn run(node: SharedNode) {
    let mut poller = Poller {
        // the store may come from the previous generation
        read_only_times: node.stage().store().map_or(0, Store::times_read_only),
        node,
        quorum: QuorumWatch::default(),
        built: None,
        shown: Instant::now(),
        loaded: Instant::now(),
        disk_sampled: Instant::now(),
        failure_reported: false,
        full_disk_reported: false,
        restart: None,
    };
    loop {
        let interval = poller.poll();
        // after the poll, because the process may be paused in that too
        (poller.node.observed.pauses.lock()).set_timer(Instant::now(), interval);
        sleep(interval).await;
    }
}

impl Poller {
    /// Polls everything; returns the pause until the next time.
    fn poll(&mut self) -> Duration {
        let read = self.node.published_views.receiver_count() > 0;
        // a timer that fires a little early must not cost a whole interval
        let is_due = |at: Instant, every: Duration| at.elapsed() + POLL_INTERVAL / 2 >= every;
        let stage = self.node.stage();
        if let Some(store) = stage.store() {
            self.stop_if_poisoned(store);
            self.report_disk_space(store);
            if is_due(self.disk_sampled, disk_trend::SAMPLE_INTERVAL)
                && let Some(free) = store.stats().disk_free_bytes
            {
                self.disk_sampled = Instant::now();
                let writable = free.saturating_sub(self.node.config.storage.min_free_bytes);
                self.node.observed.disk_trend.lock().add(writable);
            }
        }
        self.report_abandoned_restart();
        if read {
            self.node.watch_paths();
        }
        if stage.running().is_some() {
            // nothing else notifies of the end of a bootstrap
            update_place(&self.node);
        }
        let now_s = time::unix_ms() / 1000;
        self.node.sample_load(now_s);
        if is_due(self.loaded, LOAD_INTERVAL) {
            self.loaded = Instant::now();
            if let Some(running) = stage.running() {
                running.gossip.set_load(self.node.load(now_s));
                self.check_clock(running);
                backlog::sample(
                    &self.node,
                    &self.node.observed.paths,
                    &self.node.observed.backlogs,
                );
            }
        }
        if read || self.built.is_none_or(|at| is_due(at, IDLE_BUILD_INTERVAL)) {
            self.built = Some(Instant::now());
            self.publish();
        }
        if read {
            PUBLISH_INTERVAL
        } else {
            POLL_INTERVAL
        }
    }

    fn publish(&mut self) {
        let node = &self.node;
        let mut views = node.views();
        // without gossip no other node is known, and a stopping node does not count itself
        let leaving = node.control.facts().phase == ProcessPhase::Stopping;
        if node.running().is_some() && !leaving {
            let change = self.quorum.observe(time::unix_ms(), views.quorum.counts);
            log_quorum(node, change, &views.quorum);
        }
        views.aged = self.shown.elapsed() >= PUBLISHED_AGE_MAX;
        if views.aged || differ(&node.published_views.borrow(), &views) {
            self.shown = Instant::now();
            node.published_views.send_replace(Arc::new(views));
        }
    }

    /// A node whose clock is far off is not ready, and does not count for the quorum.
    fn check_clock(&self, running: &Running) {
        let node = &self.node;
        let Some(ring) = node.topology.current() else {
            return;
        };
        let wrong =
            wrong_clock::offset_message(&ring, &node.facts.id, &running.peers.clocks_ahead());
        let before = node.control.facts().wrong_clock;
        if wrong == before {
            return;
        }
        if let Some(how) = wrong.as_ref().filter(|_| before.is_none()) {
            let message = format!(
                "the clock of {} is wrong: {how}. Correct it; the node then serves again",
                node.facts.id
            );
            node.error(EventCode::ClockSkew, message);
        }
        node.control.update(|facts| facts.wrong_clock = wrong);
    }

    /// A failed store stops the node, because it cannot persist writes.
    fn stop_if_poisoned(&mut self, store: &Store) {
        let Some(why) = store.poisoned() else {
            return;
        };
        if std::mem::replace(&mut self.failure_reported, true) {
            return;
        }
        let message = format!("the storage engine stopped: {why}");
        self.node.control.update(|facts| {
            facts.broken = Some(message.clone());
        });
        self.node.error(EventCode::StoragePoisoned, message.clone());
        self.node.order(Order::Fail(Failure::Failed(message)));
    }

    /// A finished restart releases its lease, so an expired lease means a lost console.
    fn report_abandoned_restart(&mut self) {
        let now = self.node.leases.status();
        let before = std::mem::replace(&mut self.restart, now);
        let (None, Some(before)) = (&self.restart, before) else {
            return;
        };
        if before.lease_ms <= LEASE_EXPIRES_MS {
            let procedure = &before.procedure;
            let message = format!(
                "the {} by {} has ended without its console, at step {} ({})",
                procedure.kind, procedure.operator, procedure.step, procedure.title
            );
            let events = &self.node.events;
            events.warn(EventCode::RestartAbandoned, None, message);
        }
    }

    /// Reports when the disk is too full for writes, and when it has space again.
    fn report_disk_space(&mut self, store: &Store) {
        // read first, so that a change between the two lines is reported the next time
        let times = store.times_read_only();
        let read_only = store.read_only();
        if std::mem::replace(&mut self.read_only_times, times) != times {
            let message = match &read_only {
                Some(why) => format!("this node does not accept writes: {why}"),
                None => {
                    "this node did not accept writes for a moment: the disk was nearly full".into()
                }
            };
            self.node.error(EventCode::DiskNearlyFull, message);
            self.full_disk_reported = true;
        }
        if read_only.is_none() && std::mem::take(&mut self.full_disk_reported) {
            let message = "the disk has space again; writes are accepted".to_owned();
            self.node.info(EventCode::DiskWritable, message);
        }
    }
}

fn differ(a: &Views, b: &Views) -> bool {
    !(same_status(&a.status, &b.status) && same_members(&a.members, &b.members) && a.ring == b.ring)
}

fn log_quorum(node: &SharedNode, change: Option<QuorumChange>, quorum: &QuorumSummary) {
    match change {
        Some(QuorumChange::Lost) => {
            let (details, message) = (Details::QuorumLost(quorum.loss()), quorum.sentence());
            node.events.report(&details, Severity::Error, None, message);
        }
        Some(QuorumChange::Regained { after_ms }) => {
            let seconds = after_ms as f64 / 1000.0;
            let message = format!("quorum regained for all partitions after {seconds:.1} s");
            node.events.info(EventCode::QuorumRegained, None, message);
        }
        None => {}
    }
}
