//! Finds the process that starts on a data directory which a move has left behind.
//!
//! After a move of all nodes, the old directories know only each other, and form a quorum. So each moved node keeps
//! visiting its former address. The process there stops, unless it has stored anything since the move: then the operator
//! may have gone back to it, and both only report each other.

use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use ringd_base::{failure::Failure, identity::Move};
use ringd_rpc::{
    frames::{Request, Response},
    peers::Peers,
};
use ringd_storage::Store;
use ringmaster_shared::{event::EventCode, id::Epoch};
use tokio::time::{Instant, sleep};

use super::{LocalMember, duplicates};
use crate::{
    data_dir::on_disk,
    lifecycle::{exit_reasons, state::Order},
};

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

fn report(node: &LocalMember, duplicate: &Duplicate, address: String) {
    if duplicate.address().is_none() {
        let id = &node.facts.id;
        let message = format!(
            "another ringd serves as {id} at {address}, with a copy of this data directory; see `ringmaster doctor`"
        );
        node.error(EventCode::DuplicateNodeId, message);
    }
    *duplicate.0.lock() = Some((address, Instant::now()));
}

/// Records a start at another address than the ring lists, before the store changes.
pub(crate) async fn record(
    node: &LocalMember,
    store: &Store,
    listed_at: Option<String>,
) -> Result<(), Failure> {
    let Some(from) = listed_at.filter(|at| !at.is_empty() && *at != node.facts.address) else {
        return Ok(());
    };
    let lsn = store.last_lsn();
    on_disk(&node.identity, move |identity| {
        identity.add_move(Move { from, lsn })
    })
    .await
}

pub(crate) async fn watch(
    node: &LocalMember,
    duplicate: &Duplicate,
    has_all_quorums: impl Fn() -> bool,
) {
    while !node.identity.moves().is_empty() {
        // until the ring has the new address, this process may be the copy
        if duplicates::is_listed(node) {
            let moves = node.identity.moves().into_iter();
            join_all(moves.map(|left| visit(node, duplicate, left, &has_all_quorums))).await;
        }
        sleep(VISIT_EVERY).await;
    }
}

/// `None` if a step has failed; the next visit repeats it.
async fn visit(
    node: &LocalMember,
    duplicate: &Duplicate,
    Move { from: former, lsn }: Move,
    has_all_quorums: &impl Fn() -> bool,
) -> Option<()> {
    // at first without a cluster ID, which a node of another cluster would report
    let peers = Peers::new(node.local_peer());
    let there = peers.visit(&former, ANSWER_TIME).await.ok()?.peer().clone();
    let position = there.written.map(|written| written.position);
    let is_this_process = position.is_some_and(|at| at.generation == node.facts.generation);
    if there.node_id != node.facts.id
        || there.cluster_id != node.identity.cluster_id()
        || is_this_process
    {
        return on_disk(&node.identity, move |identity| {
            identity.forget_move(&former)
        })
        .await
        .ok();
    }
    let is_same_store = position.map(|at| at.store.to_string()) == node.identity.store_id();
    let request = Request::Moved {
        address: node.facts.address.clone(),
        epoch: node.epoch(),
        lsn: (is_same_store && has_all_quorums()).then_some(lsn),
    };
    peers.set_cluster(there.cluster_id?);
    let visit = peers.visit(&former, ANSWER_TIME).await.ok()?;
    if !matches!(visit.call(&request, ANSWER_TIME).await, Ok(Response::Done)) {
        report(node, duplicate, former);
    }
    Some(())
}

/// The response to [`Request::Moved`], and the order to stop if this process is the copy.
pub(crate) async fn respond(
    node: &LocalMember,
    duplicate: &Duplicate,
    address: String,
    epoch: Epoch,
    lsn: Option<u64>,
) -> (Response, Option<Order>) {
    let own_lsn = node.stage().store().map(Store::last_lsn);
    if epoch <= node.epoch() || lsn < own_lsn {
        report(node, duplicate, address);
        let reason = "this data directory may be the later one".to_owned();
        return (Response::NotReady { reason }, None);
    }
    let failure = exit_reasons::copied(&node.config, &address);
    node.error(EventCode::DuplicateNodeId, failure.to_string());
    if let Err(why) = on_disk(&node.identity, move |identity| {
        identity.set_moved_to(address)
    })
    .await
    {
        tracing::warn!("cannot record where this node has moved: {why}");
    }
    (Response::Done, Some(Order::Fail(failure)))
}
