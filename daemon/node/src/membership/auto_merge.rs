//! Merges two clusters when a seed of this node, or the address of a member of its ring, belongs to
//! another one.
//!
//! Guarantees: a cluster of one node without data ends, and its node joins the other cluster; a node
//! with data never leaves its cluster by itself. Of two such clusters exactly one ends: [`course`] gives
//! the same result on both sides. The merge takes the steps of [`crate::membership::merge`], so a key that a client
//! writes at the last moment is copied too.

use std::time::Duration;

use ringd_gossip::Members;
use ringd_rpc::{
    frames::{FormationRequest, Standing},
    peers::Peers,
};
use ringmaster_shared::{id::NodeId, topology::Topology};
use tokio::{sync::watch, time::timeout};

use crate::{
    lifecycle::state::Order,
    membership::{
        LocalMember, SETTLE_MS,
        formation::{agreed, formation, signed, standing},
        merge,
    },
    stage::Running,
};

/// What happens to the two clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeDecision {
    /// This node joins the other cluster.
    MergeOurs,
    /// The other node is asked to join this one's cluster.
    MergeTheirs,
    /// Both hold data: an operator decides.
    Apart,
}

/// One of the two nodes.
#[derive(Debug, Clone, Copy)]
pub struct Side<'a> {
    pub id: &'a NodeId,
    /// The only member of its cluster, without data.
    pub vacant: bool,
    /// It has seeds, so it may be about to join one of them itself.
    pub has_seeds: bool,
}

impl<'a> Side<'a> {
    fn of(standing: &'a Standing) -> Self {
        Self {
            id: &standing.node_id,
            vacant: standing.vacant,
            has_seeds: !standing.seeds.is_empty(),
        }
    }
}

/// `us` has `them` as a seed, or as a member of its ring.
pub fn course(us: Side, them: Side) -> MergeDecision {
    match (us.vacant, them.vacant) {
        (true, false) => MergeDecision::MergeOurs,
        (false, false) => MergeDecision::Apart,
        // a node without seeds stays where it is, as a bootstrap node is meant to; of two with seeds
        // the lower id stays, so that they do not change places
        (true, true) if !them.has_seeds || them.id < us.id => MergeDecision::MergeOurs,
        (_, true) => MergeDecision::MergeTheirs,
    }
}

/// Decides which cluster continues. An address that is not a seed counts only if a member of this node's ring
/// answers there: it has lost its data directory.
///
/// `None` if the other node does not report its state: it is starting or stopping, or is too old.
pub async fn compare_clusters(
    node: &LocalMember,
    running: &Running,
    address: &str,
    is_seed: bool,
) -> Option<MergeDecision> {
    let Some(ring) = node.topology.current() else {
        return Some(MergeDecision::Apart);
    };
    let ours = super::standing::own(&running.replica, Some(&running.gossip), &node.seeds);
    let theirs = standing(&outside_peers(node), address).await.ok()?;
    let id = &theirs.node_id;
    Some(match course(Side::of(&ours), Side::of(&theirs)) {
        _ if !is_seed && !ring.contains(id) => MergeDecision::Apart,
        MergeDecision::MergeTheirs
            if has_namesake(running.gossip.watch(), &ring, id, address).await =>
        {
            MergeDecision::Apart
        }
        decision => decision,
    })
}

/// Without a cluster id, or the other node would refuse the connection.
fn outside_peers(node: &LocalMember) -> Peers {
    Peers::new(node.local_peer())
}

/// Asks the node at `address` to end its cluster and join this one. It restarts, or says why not.
pub async fn merge_theirs(node: &LocalMember, address: &str) -> Result<(), String> {
    let request = FormationRequest::Merge {
        seeds: vec![node.facts.address.clone()],
        from: signed(node),
    };
    agreed(
        address,
        formation(&outside_peers(node), address, request).await?,
    )
}

/// Whether a reachable member elsewhere has the id of the node at `address`, so that this cluster cannot
/// admit that node. After a start, gossip needs a moment to find the members of the ring.
async fn has_namesake(
    mut members: watch::Receiver<Members>,
    ring: &Topology,
    id: &NodeId,
    address: &str,
) -> bool {
    if ring.member(id).is_some_and(|m| m.address != address) {
        let found = members.wait_for(|members| members.iter().any(|m| m.state.id == *id));
        let _ = timeout(Duration::from_millis(SETTLE_MS), found).await;
    }
    let members = members.borrow();
    members
        .iter()
        .any(|m| m.state.id == *id && m.state.status.is_reachable() && m.state.address != address)
}

/// The order that restarts this node to join the cluster of `address`; its own cluster holds no data and ends. If the
/// other cluster would never admit it, the node stays: it would come back unchanged, and try again
/// forever.
pub async fn merge_ours(node: &LocalMember, address: &str) -> Result<Order, String> {
    let seeds = vec![address.to_owned()];
    if let Some(why) = merge::refused(node, &seeds).await {
        return Err(why);
    }
    let why = format!("it is alone and holds no data: it joins the cluster of {address}");
    let adopt = Some(seeds);
    Ok(Order::Restart { why, adopt })
}

/// Handles a node of another cluster that gossip has found at the address of a seed or a member.
/// Returns an order if this node has to merge into that cluster.
pub async fn meet_by_gossip(node: &LocalMember, running: &Running, address: &str) -> Option<Order> {
    let is_seed = node.seeds.borrow().iter().any(|seed| seed == address);
    match compare_clusters(node, running, address, is_seed).await {
        Some(MergeDecision::MergeOurs) => match merge_ours(node, address).await {
            Ok(order) => return Some(order),
            Err(why) => tracing::debug!("no merge: {why}"),
        },
        Some(MergeDecision::MergeTheirs) => match merge_theirs(node, address).await {
            Ok(()) => tracing::info!(
                "{address} founded a cluster of its own and holds no data; it joins this one"
            ),
            Err(why) => tracing::debug!("no merge yet: {why}"),
        },
        Some(MergeDecision::Apart) | None => {}
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::fixtures::gossip::{member_view, topology};
    use ringmaster_shared::member::{Lifecycle, MemberStatus};
    use test_base::ids::id;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_that_gossip_has_yet_to_find_keeps_its_id() {
        let ring = topology(&["a", "b"]);
        let (sender, members) = watch::channel(Members::default());
        let finds = async {
            tokio::task::yield_now().await;
            let a = member_view("a", MemberStatus::Alive, Lifecycle::Serving);
            sender.send_replace(Arc::new(vec![a]));
        };
        let a = id("a");
        let (taken, ()) = tokio::join!(has_namesake(members, &ring, &a, "other:1"), finds);
        assert!(taken);

        // a member that lost its data and address returns
        let (_sender, members) = watch::channel(Members::default());
        assert!(!has_namesake(members.clone(), &ring, &a, "other:1").await);
        let began = Instant::now();
        assert!(!has_namesake(members, &ring, &a, "a:1").await);
        assert_eq!(began.elapsed(), Duration::ZERO, "nothing is awaited");
    }

    #[test]
    fn exactly_one_of_two_clusters_ends_unless_both_hold_data() {
        let (a, b) = (
            NodeId::new("a").expect("valid"),
            NodeId::new("b").expect("valid"),
        );
        let bits = || [false, true].into_iter();
        for (a_vacant, b_vacant) in bits().flat_map(|x| bits().map(move |y| (x, y))) {
            let a_side = |has_seeds| Side {
                id: &a,
                vacant: a_vacant,
                has_seeds,
            };
            let b_side = |has_seeds| Side {
                id: &b,
                vacant: b_vacant,
                has_seeds,
            };
            // each has the other as a seed
            let of_a = course(a_side(true), b_side(true));
            let of_b = course(b_side(true), a_side(true));
            let wants = match (a_vacant, b_vacant) {
                (false, false) => (MergeDecision::Apart, MergeDecision::Apart),
                (true, false) => (MergeDecision::MergeOurs, MergeDecision::MergeTheirs),
                (false | true, true) => (MergeDecision::MergeTheirs, MergeDecision::MergeOurs),
            };
            assert_eq!((of_a, of_b), wants, "{a_vacant} {b_vacant}");
            // the bootstrap node has no seed and stays, whatever its id
            if a_vacant && b_vacant {
                assert_eq!(
                    course(a_side(true), b_side(false)),
                    MergeDecision::MergeOurs
                );
                assert_eq!(
                    course(b_side(true), a_side(false)),
                    MergeDecision::MergeOurs
                );
            }
        }
    }
}
