//! Finds the process that starts on a data directory which a move has left behind.
//!
//! After a move of all nodes, the old directories know only each other, and form a quorum. So each moved node keeps
//! visiting its former address. The process there stops, unless it has stored more than the moved one: then the operator
//! may have gone back to it, and both only report each other.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringd_base::identity::IdentityStore;
use ringd_rpc::{
    frames::{Request, Response},
    peers::Peers,
};
use ringmaster_shared::{event::EventCode, id::Epoch};
use tokio::time::{Instant, sleep};

use super::duplicates;
use crate::{SharedNode, data_dir::on_disk, restart::orders::Order, stage::Running};

const VISIT_EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// For so long after a visit, the other process counts as running.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// Another process that serves with this node's ID.
#[derive(Default)]
pub struct Duplicate(Mutex<Option<(String, Instant)>>);

impl Duplicate {
    pub fn address(&self) -> Option<String> {
        let (address, seen) = self.0.lock().clone()?;
        (seen.elapsed() < REPORTED_FOR).then_some(address)
    }
}

fn report(node: &SharedNode, address: String) {
    if node.duplicate.address().is_none() {
        let id = &node.facts.id;
        let message = format!(
            "another ringd serves as {id} at {address}, with a copy of this data directory; see `ringmaster doctor`"
        );
        node.events
            .error(EventCode::DuplicateNodeId, Some(id), message);
    }
    *node.duplicate.0.lock() = Some((address, Instant::now()));
}

pub(crate) async fn watch(node: SharedNode, running: Arc<Running>) {
    let mut rings = node.topology.watch();
    loop {
        if let Some(former) = node.identity.moved_from() {
            visit(&node, &running, former).await;
            sleep(VISIT_EVERY).await;
        } else if rings.changed().await.is_err() {
            return;
        }
    }
}

/// `None` if a step has failed; the next visit repeats it.
async fn visit(node: &SharedNode, running: &Running, former: String) -> Option<()> {
    // at first without a cluster ID, which a node of another cluster would report
    let peers = Peers::new(node.local_peer());
    let there = peers.visit(&former, ANSWER_TIME).await.ok()?.peer().clone();
    let is_this_process = there
        .written
        .is_some_and(|w| w.generation == node.facts.generation);
    if there.node_id != node.facts.id
        || there.cluster_id != node.identity.cluster_id()
        || is_this_process
    {
        return on_disk(node, IdentityStore::forget_moved_from).await.ok();
    }
    let is_same_store = there.written.map(|w| w.store.to_string()) == node.identity.store_id();
    let request = Request::Moved {
        address: node.facts.address.clone(),
        epoch: node.epoch(),
        lsn: is_same_store.then(|| running.store.last_lsn()),
    };
    peers.set_cluster(there.cluster_id?);
    let visit = peers.visit(&former, ANSWER_TIME).await.ok()?;
    if !matches!(visit.call(&request, ANSWER_TIME).await, Ok(Response::Done)) {
        report(node, former);
    }
    Some(())
}

/// Answers [`Request::Moved`].
pub(crate) async fn respond(
    node: SharedNode,
    address: String,
    epoch: Epoch,
    lsn: Option<u64>,
) -> Response {
    let own_lsn = node.stage().store().map(ringd_storage::Store::last_lsn);
    if epoch <= node.epoch() || lsn < own_lsn {
        report(&node, address);
        let reason = "this data directory may be the later one".to_owned();
        return Response::NotReady { reason };
    }
    let failure = duplicates::copied(&node, &address);
    node.events.error(
        EventCode::DuplicateNodeId,
        Some(&node.facts.id),
        failure.to_string(),
    );
    if let Err(why) = on_disk(&node, move |identity| identity.set_moved_to(address)).await {
        tracing::warn!("cannot record where this node has moved: {why}");
    }
    node.order(Order::Fail(failure)).await;
    Response::Done
}
