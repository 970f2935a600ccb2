//! Other processes and data directories with this node's ID: replaced disks, copies, backups.
//!
//! Guarantees: a process that runs at the address and with the data directory that its topology lists goes
//! on, unless the members have accepted a copy as its move. An outdated data directory serves nothing: its node copies the data
//! anew, or exits with 2 if the member runs elsewhere, because no restart can change that.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ringd_base::{
    failure::Failure,
    identity::{IdentityStore, Successor},
};
use ringd_gossip::{GossipHandle, GossipNotice};
use ringd_rpc::peers::Peers;
use ringmaster_shared::{
    event::EventCode,
    id::{Generation, NodeId},
    topology::Topology,
};
use tokio::time::timeout;

use super::{LocalMember, forks};
use crate::{
    data_dir::{blocking, on_disk, set_store_aside, verdict_at},
    lifecycle::{exit_reasons::outdated, judge::Expected, state::Order},
    stage::{Running, Started},
};

/// For an answer at the address where the cluster last knew this node.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// A node that is set back misses at most the writes of this time without being noticed.
const INTRODUCE_EVERY: Duration = Duration::from_secs(10);
/// Between two generations that this process takes against another one.
const PAUSE: Duration = Duration::from_secs(1);
/// A replaced node learns within this time that it is outdated, and stops. What still contradicts then is
/// an exact copy, with the same address.
const CONTEST_MAX: Duration = Duration::from_secs(20);

/// Whether another process with this node's ID answers at the address where the cluster knows it.
pub async fn answers_at(node: &LocalMember, address: &str) -> bool {
    node_at(node, address).await.as_ref() == Some(&node.facts.id)
}

/// The node of this cluster that answers there. It needs no open store on this side.
pub async fn node_at(node: &LocalMember, address: &str) -> Option<NodeId> {
    let peers = Peers::new(node.local_peer());
    if let Some(cluster) = node.identity.cluster_id() {
        peers.set_cluster(cluster);
    }
    let visit = peers.visit(address, ANSWER_TIME).await.ok()?;
    Some(visit.peer().node_id.clone())
}

/// Has the next process set the store aside, and take a new data directory ID.
pub async fn mark_outdated(node: &LocalMember) -> Result<Started, Failure> {
    let successor = Successor {
        directory: node.identity.directory(),
        address: node.facts.address.clone(),
        epoch: node.epoch(),
    };
    on_disk(&node.identity, move |identity| {
        identity.set_successor(successor)
    })
    .await?;
    let why = "its data directory is outdated".to_owned();
    Ok(Started::Again { why })
}

/// Sets the outdated store aside. The next process recovers its data.
pub async fn set_aside(node: &LocalMember) -> Result<Started, Failure> {
    let (dir, identity) = (node.config.data_dir.clone(), node.identity.recorded());
    let judging = move || verdict_at(&dir, &identity, &Expected::default());
    let verdict = blocking("judging the store", judging).await?;
    let moved =
        set_store_aside(&node.config.data_dir, verdict, node.identity.needs_refill()).await?;
    on_disk(&node.identity, IdentityStore::become_empty).await?;
    let why = format!(
        "this data directory is outdated: it misses writes that {} acknowledged. Its store was set \
         aside in {}, and the data is copied from the other replicas",
        node.facts.id,
        moved.display()
    );
    node.warn(EventCode::StorageRecovered, why.clone());
    Ok(Started::Again { why })
}

/// Reports to the voters from time to time how far this node's log is on disk. They refuse it when it returns
/// with less.
pub(crate) async fn keep_introducing(node: &LocalMember, running: &Running) {
    let mut reported = None;
    loop {
        let lsn = running.store.last_lsn();
        if reported.replace(lsn) != Some(lsn) {
            introduce(node, &running.peers).await;
        }
        tokio::time::sleep(INTRODUCE_EVERY).await;
    }
}

pub async fn introduce(node: &LocalMember, peers: &Peers) {
    let Some(ring) = node.topology.current() else {
        return;
    };
    let voters = ring.voters().into_iter().filter(|id| *id != node.facts.id);
    // a failed introduction is repeated with the next write
    let introduce = |id| async move { timeout(ANSWER_TIME, peers.introduce(&id)).await };
    join_all(voters.map(introduce)).await;
}

/// Whether the ring lists `id` at this address.
pub(super) fn is_at_home(ring: Option<&Topology>, id: &NodeId, address: &str) -> bool {
    let listed = ring.and_then(|ring| ring.member(id));
    listed.is_some_and(|member| member.address == address)
}

/// Records that the store was set back to an earlier state, as another node knows. `was_at_home`: when this process
/// started. If the others know the node elsewhere by then, it was moved, and this is the directory that it left.
async fn await_set_back(node: &LocalMember, peers: &Peers, was_at_home: bool) {
    let mut set_back = peers.set_back();
    let known = set_back.wait_for(Option::is_some).await;
    let Ok(known) = known.map(|known| known.clone()) else {
        return std::future::pending().await;
    };
    let elsewhere = known
        .and_then(|known| known.listed_at)
        .filter(|_| was_at_home);
    let successor = Successor {
        directory: node.identity.directory(),
        address: elsewhere.unwrap_or_else(|| node.facts.address.clone()),
        epoch: node.epoch(),
    };
    let written = on_disk(&node.identity, move |identity| {
        identity.set_successor(successor)
    });
    if let Err(why) = written.await {
        tracing::error!("cannot record that the store was set back: {why}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether the ring lists this node at its address.
pub(crate) fn is_listed(node: &LocalMember) -> bool {
    let ring = node.topology.current();
    is_at_home(ring.as_deref(), &node.facts.id, &node.facts.address)
}

/// Waits until another data directory has taken the place of this node's, or its store was set back.
/// Returns the order to restart or stop. `was_at_home`: [`is_listed`] at the start.
pub(crate) async fn watch_directory(
    node: &LocalMember,
    peers: &Peers,
    was_at_home: bool,
) -> Option<Order> {
    let mut rings = node.topology.watch();
    let successor = loop {
        rings.mark_unchanged();
        if let Some(successor) = node.identity.successor() {
            break successor;
        }
        tokio::select! {
            changed = rings.changed() => changed.ok()?,
            () = await_set_back(node, peers, was_at_home) => {}
        }
    };
    if successor.address == node.facts.address {
        let why = "its data directory is outdated".to_owned();
        return Some(Order::Restart { why, adopt: None });
    }
    let failure = outdated(&node.facts.id, &successor);
    node.error(EventCode::DuplicateNodeId, failure.to_string());
    Some(Order::Fail(failure))
}

/// A contest with another process that uses this node's ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Contest {
    /// The other one was there first: it answered the start of this process with the next generation.
    started_later: bool,
    lasts: Duration,
}

/// Whether this process takes a later generation and goes on. Otherwise it stops.
fn goes_on(ring: Option<&Topology>, id: &NodeId, address: &str, contest: Contest) -> bool {
    is_at_home(ring, id, address) && !(contest.started_later && contest.lasts > CONTEST_MAX)
}

/// Decides which of two processes with this node's ID continues. Returns the order to stop if it is the other one.
pub(crate) async fn resolve_contests(node: &LocalMember, running: &Running) -> Option<Order> {
    let gossip = &running.gossip;
    let mut notices = gossip.notices();
    let mut first: Option<(Instant, bool)> = None;
    loop {
        let notice = notices.borrow_and_update().clone();
        if let Some(GossipNotice::Superseded {
            address,
            generation,
        }) = notice
        {
            let answers_this = generation == gossip.generation() + 1;
            let (since, started_later) = *first.get_or_insert((Instant::now(), answers_this));
            let contest = Contest {
                started_later,
                lasts: since.elapsed(),
            };
            let facts = &node.facts;
            let ring = node.topology.current();
            if !goes_on(ring.as_deref(), &facts.id, &facts.address, contest)
                || forks::has_moved_away(node, &running.peers).await
            {
                return Some(stop(node, &address, generation));
            }
            outrank(node, gossip, &address, generation).await;
        }
        notices.changed().await.ok()?;
    }
}

async fn outrank(node: &LocalMember, gossip: &GossipHandle, address: &str, generation: Generation) {
    tracing::warn!(
        "another ringd at {address} was started as {}; it is a copy or outdated, and this process goes on",
        node.facts.id
    );
    if let Err(why) = on_disk(&node.identity, move |identity| {
        identity.start_above(generation)
    })
    .await
    {
        tracing::error!("cannot take a later generation: {why}");
        return;
    }
    gossip.outrank(generation).await;
    tokio::time::sleep(PAUSE).await;
}

fn stop(node: &LocalMember, address: &str, generation: Generation) -> Order {
    let message = format!(
        "another ringd at {address} runs as {} (generation {generation}), and the cluster knows that one; two nodes may not share an id, so this one stops",
        node.facts.id
    );
    node.error(EventCode::DuplicateNodeId, message.clone());
    Order::Fail(Failure::Usage(message))
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;
    use test_base::ids::id;

    use super::*;

    #[test]
    fn the_process_at_the_listed_address_goes_on() {
        let ring = topology(&["a", "b"]);
        let home = ring.members[0].address.clone();
        let contest = |started_later, seconds| Contest {
            started_later,
            lasts: Duration::from_secs(seconds),
        };
        let cases = [
            (home.as_str(), contest(false, 0), true),
            (&home, contest(false, 3600), true),
            // the rebuilt node, until the old one knows of it
            (&home, contest(true, 1), true),
            // an exact copy
            (&home, contest(true, 30), false),
            ("elsewhere:1", contest(false, 0), false),
        ];
        for (address, contest, wants) in cases {
            let found = goes_on(Some(&ring), &id("a"), address, contest);
            assert_eq!(found, wants, "{address} {contest:?}");
        }
        assert!(
            !goes_on(None, &id("a"), &home, contest(false, 0)),
            "no ring"
        );
    }
}
