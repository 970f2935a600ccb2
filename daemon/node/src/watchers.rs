//! Small tasks that pass changes from one part to another. Each ends with the node's stop token.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use ringd_base::{
    failure::Failure,
    identity::RememberedMember,
    lifecycle::facts::{ProcessPhase, RingPlace},
    time,
};
use ringd_gossip::{MemberView, Members};
use ringd_rpc::names;
use ringd_storage::Store;
use ringmaster_shared::{
    api::procedure::ProcedureStatus,
    event::EventCode,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::Topology,
};
use tokio::time::sleep;

use crate::{
    SharedNode,
    membership::{departure, duplicates, processes},
    restart::orders::Order,
    running::Running,
    status::{
        health::{QuorumChange, QuorumSummary, QuorumWatch},
        view::{Views, same_members, same_status},
        wrong_clock,
    },
};

/// Poll interval while the live feed has readers.
const BOARD_EVERY: Duration = Duration::from_millis(250);
/// How often the views are built without readers, to watch the quorum and the age of problems.
const ALONE_EVERY: Duration = Duration::from_secs(1);
/// How old times on the feed may get when nothing else changes.
const BOARD_AGE_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A lease with less time left when it was last seen has expired.
const LEASE_EXPIRES_MS: u64 = 1_500;
const LOAD_EVERY: Duration = Duration::from_secs(2);
/// Changes of the member list within this time are written together.
const REMEMBER_AFTER: Duration = Duration::from_secs(1);
/// How often the addresses of the members' names are compared with those written.
const COMPARE_NAMES_EVERY: Duration = Duration::from_secs(30);

/// Polls the state that has no notification of its own. One task for all of it, so that an idle node
/// rarely wakes up.
struct Poller {
    node: SharedNode,
    quorum: QuorumWatch,
    /// When the views were built, and when they were last published.
    built: Option<Instant>,
    shown: Instant,
    loaded: Instant,
    failure_reported: bool,
    /// A full disk was reported, and its end was not yet.
    full_disk_reported: bool,
    read_only_times: u64,
    /// The restart that this node took part in a moment ago.
    restart: Option<ProcedureStatus>,
}

/// Feeds the live feed, reports a lost and regained quorum and a failed store, and gives gossip the
/// load.
pub fn spawn_poller(node: &SharedNode) {
    let mut poller = Poller {
        node: node.clone(),
        quorum: QuorumWatch::default(),
        built: None,
        shown: Instant::now(),
        loaded: Instant::now(),
        failure_reported: false,
        full_disk_reported: false,
        read_only_times: 0,
        restart: None,
    };
    let stop = node.stop.clone();
    tokio::spawn(async move {
        loop {
            let pause = poller.poll();
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(pause) => {}
            }
        }
    });
}

impl Poller {
    /// Polls everything; returns the pause until the next time.
    fn poll(&mut self) -> Duration {
        let read = self.node.published_views.receiver_count() > 0;
        // a timer that fires a little early must not cost a whole interval
        let is_due = |at: Instant, every: Duration| at.elapsed() + LOOK_EVERY / 2 >= every;
        self.storage();
        self.space();
        self.restart();
        let gossip = self.node.gossip.get();
        if gossip.is_some() {
            // nothing else notifies of the end of a bootstrap
            update_place(&self.node);
        }
        if is_due(self.loaded, LOAD_EVERY) {
            self.loaded = Instant::now();
            let load = self.node.sample_load(time::unix_ms() / 1000);
            if let Some(gossip) = gossip {
                gossip.set_load(load);
                self.clock();
            }
        }
        if read || self.built.is_none_or(|at| is_due(at, ALONE_EVERY)) {
            self.built = Some(Instant::now());
            self.board();
        }
        if read { BOARD_EVERY } else { LOOK_EVERY }
    }

    fn board(&mut self) {
        let node = &self.node;
        let mut views = node.views();
        // without gossip no other node is known, and a stopping node does not count itself
        let leaving = node.control.facts().phase == ProcessPhase::Stopping;
        if node.gossip.get().is_some() && !leaving {
            let change = self.quorum.observe(time::unix_ms(), views.quorum.counts);
            log_quorum(node, change, &views.quorum);
        }
        views.aged = self.shown.elapsed() >= BOARD_AGE_MAX;
        if views.aged || differ(&node.published_views.borrow(), &views) {
            self.shown = Instant::now();
            node.published_views.send_replace(Arc::new(views));
        }
    }

    /// A node whose clock is far off is not ready, and does not count for the quorum.
    fn clock(&self) {
        let node = &self.node;
        let (Some(peers), Some(ring)) = (node.peers.get(), node.topology.current()) else {
            return;
        };
        let wrong = wrong_clock::judge(&ring, &node.facts.id, &peers.clocks_ahead());
        let before = node.control.facts().wrong_clock;
        if wrong == before {
            return;
        }
        if let Some(how) = wrong.as_ref().filter(|_| before.is_none()) {
            let message = format!(
                "the clock of {} is wrong: {how}. Correct it; the node then serves again",
                node.facts.id
            );
            let id = Some(&node.facts.id);
            node.events.error(EventCode::ClockSkew, id, message);
        }
        node.control.update(|facts| facts.wrong_clock = wrong);
    }

    /// A failed store stops the node, because it cannot persist writes.
    fn storage(&mut self) {
        let Some(why) = self.node.store.get().and_then(Store::poisoned) else {
            return;
        };
        if std::mem::replace(&mut self.failure_reported, true) {
            return;
        }
        let message = format!("the storage engine stopped: {why}");
        self.node.control.update(|facts| {
            facts.broken = Some(message.clone());
        });
        self.node.events.error(
            EventCode::StoragePoisoned,
            Some(&self.node.facts.id),
            message.clone(),
        );
        let failure = Failure::Failed(message);
        // a full queue holds orders that end this node as well
        let _ = self.node.orders.try_send(Order::Fail(failure));
    }

    /// Reports a restart whose console is gone. One that ends gives back its lease early.
    fn restart(&mut self) {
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
    fn space(&mut self) {
        let Some(store) = self.node.store.get() else {
            return;
        };
        let (events, id) = (&self.node.events, Some(&self.node.facts.id));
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
            events.error(EventCode::DiskNearlyFull, id, message);
            self.full_disk_reported = true;
        }
        if read_only.is_none() && std::mem::take(&mut self.full_disk_reported) {
            let message = "the disk has space again; writes are accepted".to_owned();
            events.info(EventCode::DiskWritable, id, message);
        }
    }
}

fn differ(a: &Views, b: &Views) -> bool {
    !(same_status(&a.status, &b.status) && same_members(&a.members, &b.members) && a.ring == b.ring)
}

fn log_quorum(node: &SharedNode, change: Option<QuorumChange>, quorum: &QuorumSummary) {
    match change {
        Some(QuorumChange::Lost) => {
            let message = quorum.sentence();
            node.events.error(EventCode::QuorumLost, None, message);
        }
        Some(QuorumChange::Regained { after_ms }) => {
            let seconds = after_ms as f64 / 1000.0;
            let message = format!("quorum regained for all partitions after {seconds:.1} s");
            node.events.info(EventCode::QuorumRegained, None, message);
        }
        None => {}
    }
}

/// Reports each change of the lifecycle to gossip and to the events. That the node serves is an event
/// once every key has a quorum: until then its requests fail, and [`log_quorum`] says why.
pub fn spawn_lifecycle(node: &SharedNode) {
    let node = node.clone();
    tokio::spawn(async move {
        let mut states = node.lifecycle.watch();
        let mut gossiped: Option<Lifecycle> = None;
        let mut logged: Option<Lifecycle> = None;
        loop {
            let state = states.borrow_and_update().clone();
            if gossiped != Some(state.lifecycle) {
                if let Some(gossip) = node.gossip.get() {
                    gossip.set_lifecycle(state.lifecycle);
                }
                gossiped = Some(state.lifecycle);
            }
            let changed = logged != Some(state.lifecycle);
            let is_early = changed
                && state.lifecycle == Lifecycle::Serving
                && node.views().quorum.counts.unavailable > 0;
            if changed && !is_early {
                // the steps of the shutdown are logged where they are taken, in order
                if node.control.facts().phase != ProcessPhase::Stopping {
                    let message = state.sentence(&node.facts.id);
                    node.events
                        .info(EventCode::LifecycleChanged, Some(&node.facts.id), message);
                }
                logged = Some(state.lifecycle);
            }
            tokio::select! {
                () = node.stop.cancelled() => return,
                () = sleep(BOARD_EVERY), if is_early => {}
                changed = states.changed() => if changed.is_err() { return },
            }
        }
    });
}

/// Updates the place of this node in the current ring.
pub fn update_place(node: &SharedNode) {
    let place = match node.topology.current() {
        _ if node.identity.departure().is_some() => RingPlace::Departed,
        Some(t) if t.is_joining(&node.facts.id) => RingPlace::Joining,
        Some(t) if t.contains(&node.facts.id) => RingPlace::Settled,
        _ => RingPlace::Outside,
    };
    let needs_refill = node.identity.needs_refill();
    node.control.update(|facts| {
        facts.place = place;
        facts.needs_refill = needs_refill;
    });
}

/// Starts the tasks that need a running node.
pub fn spawn_running(running: &Running) {
    // the lifecycle may have changed between the start of gossip and now
    running.gossip.set_lifecycle(running.lifecycle.get());
    spawn_ring(running);
    departure::spawn(running);
    duplicates::spawn_directory_watch(running);
    duplicates::spawn_introductions(running);
    duplicates::spawn_contests(running);
    spawn_remember(running);
    processes::spawn(running);
}

fn spawn_ring(running: &Running) {
    let Running { node, gossip, .. } = running.clone();
    tokio::spawn(async move {
        let mut rings = node.topology.watch();
        let mut stamp = None;
        loop {
            let now = node.ring_stamp();
            if stamp != Some(now) {
                gossip.set_ring(now);
                stamp = Some(now);
            }
            update_place(&node);
            tokio::select! {
                () = node.stop.cancelled() => return,
                changed = rings.changed() => if changed.is_err() { return },
            }
        }
    });
}

/// Persists the member list for the next start.
fn spawn_remember(running: &Running) {
    let (node, mut lists) = (running.node.clone(), running.gossip.watch());
    tokio::spawn(async move {
        let known = |m: &RememberedMember| (m.id.clone(), m.address.clone(), m.resolved.clone());
        let mut written: BTreeSet<_> = node.identity.remembered().iter().map(known).collect();
        loop {
            let members = remembered(&node, &lists.borrow_and_update().clone());
            let now: BTreeSet<_> = members.iter().map(known).collect();
            if now != written {
                write_remembered(&node, members).await;
                written = now;
            }
            tokio::select! {
                () = node.stop.cancelled() => return,
                () = sleep(COMPARE_NAMES_EVERY) => {}
                changed = lists.changed() => if changed.is_err() { return },
            }
            tokio::select! {
                () = node.stop.cancelled() => return,
                () = sleep(REMEMBER_AFTER) => {}
            }
        }
    });
}

fn remembered(node: &SharedNode, members: &Members) -> Vec<RememberedMember> {
    let seen = members
        .iter()
        .map(|m| &m.state)
        .filter(|m| m.id != node.facts.id && m.status != MemberStatus::Left)
        .map(|m| RememberedMember {
            resolved: names::last(&m.address),
            ..RememberedMember::new(m.id.clone(), m.address.clone())
        });
    let ring = node.topology.current();
    let mut before = node.identity.remembered();
    before.retain(|m| is_unseen(&m.id, members, ring.as_deref()));
    seen.chain(before).collect()
}

/// Whether a member of the ring is missing in the list, because gossip has not found it since the start.
/// What is known of it is kept.
pub fn is_unseen(id: &NodeId, members: &[MemberView], ring: Option<&Topology>) -> bool {
    let seen = members.iter().any(|m| m.state.id == *id);
    !seen && ring.is_none_or(|ring| ring.contains(id))
}

async fn write_remembered(node: &SharedNode, members: Vec<RememberedMember>) {
    let identity = node.identity.clone();
    let written = tokio::task::spawn_blocking(move || identity.remember(members)).await;
    match written {
        Ok(Ok(())) => {}
        Ok(Err(e)) => tracing::warn!("cannot write the member list: {e:#}"),
        Err(e) => tracing::warn!("cannot write the member list: {e}"),
    }
}

#[cfg(test)]
mod tests {
    use ringd_gossip::testing::{id, member_view, topology};

    use super::*;

    #[test]
    fn only_members_of_the_ring_can_be_unseen() {
        let ring = topology(&["a", "b", "c"]);
        let members = [member_view("b", MemberStatus::Dead, Lifecycle::Serving)];
        let unseen = |name: &str| is_unseen(&id(name), &members, Some(&ring));
        assert!(unseen("c"), "gossip has not found it yet");
        assert!(!unseen("b"));
        assert!(!unseen("d"), "it left the ring");
        assert!(is_unseen(&id("d"), &members, None), "no ring is known");
    }
}
