//! Stores this node's [`Lineage`], and acts on the forks that handshakes find.
//!
//! Guarantees: a process is in the history on disk before its first handshake. A refusal stops only a process that has met
//! no other node, on a data directory that a move has left behind and that has stored nothing since. If the members list
//! the node at the address of that process, it re-replicates instead.

use std::time::Duration;

use futures_util::future::join_all;
use ringd_base::failure::Failure;
use ringd_rpc::{
    frames::{Request, Response},
    lineage::{ForkGuard, Forked, Lineage, Start},
    peers::Peers,
};
use ringd_storage::Store;
use ringmaster_shared::event::EventCode;
use tokio::time::timeout;

use super::{
    LocalMember,
    duplicates::{introduce, is_at_home, mark_outdated},
};
use crate::{
    data_dir::on_disk,
    lifecycle::state::Order,
    stage::{Running, Started},
};

/// For a handshake that another step waits for. Well below the time after which a copy's address is committed.
const ANSWER_TIME: Duration = Duration::from_millis(300);
/// For the ring of a node that has just refused this one.
const RING_TIME: Duration = Duration::from_secs(2);

fn stored(node: &LocalMember) -> Option<Lineage> {
    serde_json::from_value(node.identity.lineage()).ok()
}

async fn save(node: &LocalMember, lineage: &Lineage) -> Result<(), Failure> {
    let json = serde_json::to_value(lineage).unwrap_or_default();
    on_disk(&node.identity, move |identity| identity.save_lineage(json)).await
}

/// Adds this process to the history of its data directory.
pub(crate) async fn record_start(node: &LocalMember, store: &Store) -> Result<(), Failure> {
    let start = Start {
        directory: node.identity.directory(),
        address: &node.facts.address,
        generation: node.facts.generation,
        lsn: store.last_lsn(),
        random: rand::random(),
    };
    // a node without a topology has no data of any copy
    let stored = stored(node).filter(|_| node.topology.current().is_some());
    let json = serde_json::to_value(Lineage::at_start(stored, start)).unwrap_or_default();
    let lsn = start.lsn;
    on_disk(&node.identity, move |identity| {
        identity.save_start(lsn, json)
    })
    .await
}

/// `None` before [`record_start`].
pub(crate) fn guard(node: &LocalMember, store: &Store) -> Option<ForkGuard> {
    Some(ForkGuard::new(stored(node)?, store.last_lsn()))
}

/// Takes the lineage of the seed that admitted this node, before gossip can reach a seed of another copy.
pub(crate) async fn follow_seed(peers: &Peers, seed: &str) {
    // after a failure, the first push/pull decides
    let _ = peers.visit(seed, ANSWER_TIME).await;
}

/// Asks the voters whether they have accepted a copy of this data directory as its move.
pub(crate) async fn has_moved_away(node: &LocalMember, peers: &Peers) -> bool {
    let _ = timeout(ANSWER_TIME, introduce(node, peers)).await;
    let forks = peers.fork_guard();
    forks.is_some_and(|forks| forks.watch().borrow().moved_away_at.is_some())
}

/// Writes the lineage whenever a handshake has extended it. Handshakes do not wait for the disk.
pub(crate) async fn keep_stored(node: &LocalMember, running: &Running) {
    let Some(mut standing) = running.peers.fork_guard().map(|forks| forks.watch()) else {
        return;
    };
    loop {
        let lineage = standing.borrow_and_update().lineage.clone();
        if let Err(why) = save(node, &lineage).await {
            tracing::warn!("cannot write the histories of the members: {why}");
        }
        if standing.changed().await.is_err() {
            return;
        }
    }
}

/// Reports each refused process, and passes the lineage on. Returns an order if a move has left this node behind.
pub(crate) async fn watch(node: &LocalMember, running: &Running) -> Option<Order> {
    let mut standing = running.peers.fork_guard()?.watch();
    let (mut reported, mut passed_on) = (Vec::new(), standing.borrow().lineage.clone());
    loop {
        let now = standing.borrow_and_update().clone();
        if now.is_left_behind() {
            if is_listed_by(node, now.refused.values()).await
                && let Ok(Started::Again { why }) = mark_outdated(node).await
            {
                return Some(Order::Restart { why, adopt: None });
            }
            let failure = left_behind(node);
            node.error(EventCode::DuplicateNodeId, failure.to_string());
            return Some(Order::Fail(failure));
        }
        for forked in now.refused.values().filter(|f| !reported.contains(*f)) {
            let message = format!("{forked}; this node refuses it. See `ringmaster doctor`");
            node.error(EventCode::DuplicateNodeId, message);
        }
        reported = now.refused.into_values().collect();
        // open connections exchange no lineages, so only a new handshake shows that a voter has met the other copy
        if passed_on != now.lineage {
            passed_on = now.lineage;
            introduce(node, &running.peers).await;
        }
        standing.changed().await.ok()?;
    }
}

/// Whether one of these nodes has a later ring that lists this one at its address, and has other replicas of its keys.
async fn is_listed_by(node: &LocalMember, others: impl Iterator<Item = &Forked>) -> bool {
    // without a lineage, so the ring is only read
    let peers = Peers::new(node.local_peer());
    if let Some(cluster) = node.identity.cluster_id() {
        peers.set_cluster(cluster);
    }
    let asked =
        others.map(|other| peers.call_address(&other.address, Request::FetchTopology, RING_TIME));
    join_all(asked).await.into_iter().any(|answer| {
        let Ok((
            _,
            Response::Topology {
                topology: Some(ring),
            },
        )) = answer
        else {
            return false;
        };
        ring.epoch > node.epoch()
            && ring.replication_factor > 1
            && is_at_home(Some(&ring), &node.facts.id, &node.facts.address)
    })
}

fn left_behind(node: &LocalMember) -> Failure {
    Failure::Usage(format!(
        "{} was moved to another address, so {} is a copy or outdated. To move the node back, copy its current data \
         directory here, or start with an empty --data-dir. To go back with all nodes, stop the moved ones first",
        node.facts.id,
        node.config.data_dir.display()
    ))
}
