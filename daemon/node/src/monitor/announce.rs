//! Passes each change of this node's lifecycle and ring on to gossip and to the events.

use std::{sync::Arc, time::Duration};

use ringd_base::{
    jobs::Job,
    lifecycle::facts::{ProcessPhase, RingPlace},
};
use ringmaster_shared::{
    event::{Details, Severity},
    member::Lifecycle,
};
use tokio::time::sleep;

use crate::{SharedNode, stage::Running};

/// Poll interval of a node that serves, until every key has a quorum.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// That the node serves is an event once every key has a quorum. Until then its requests fail, and the poller
/// reports the lost quorum.
pub async fn lifecycle(node: SharedNode) {
    let mut states = node.lifecycle.watch();
    let mut logged: Option<Lifecycle> = None;
    loop {
        let state = states.borrow_and_update().clone();
        let changed = logged != Some(state.lifecycle);
        let is_early = changed
            && state.lifecycle == Lifecycle::Serving
            && node.views().quorum.counts.unavailable > 0;
        if changed && !is_early {
            // the steps of the shutdown are logged where they are taken, in order
            if node.control.facts().phase != ProcessPhase::Stopping {
                let message = state.sentence(&node.facts.id);
                let (lifecycle, id) = (state.lifecycle, Some(&node.facts.id));
                let details = Details::LifecycleChanged { lifecycle };
                node.events.report(&details, Severity::Info, id, message);
            }
            logged = Some(state.lifecycle);
        }
        tokio::select! {
            () = sleep(QUORUM_POLL_INTERVAL), if is_early => {}
            changed = states.changed() => if changed.is_err() { return },
        }
    }
}

/// No other task may set the lifecycle in gossip: a delayed one would replace a later state for good.
pub async fn lifecycle_in_gossip(node: SharedNode, running: Arc<Running>) {
    let mut states = node.lifecycle.watch();
    loop {
        let lifecycle = states.borrow_and_update().lifecycle;
        running.gossip.set_lifecycle(lifecycle);
        if states.changed().await.is_err() {
            return;
        }
    }
}

pub async fn ring(node: SharedNode, running: Arc<Running>) {
    let mut rings = node.topology.watch();
    let mut stamp = None;
    loop {
        let now = node.ring_stamp();
        if stamp.replace(now) != Some(now) {
            running.gossip.set_ring(now);
        }
        update_place(&node);
        if rings.changed().await.is_err() {
            return;
        }
    }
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
    let transfer_error = node.jobs.error(Job::Transfer);
    node.control.update(|facts| {
        facts.place = place;
        facts.needs_refill = needs_refill;
        facts.transfer_error = transfer_error;
    });
}
