//! Whether a node can move from one cluster to another. Pure.
//!
//! Each process takes one step and restarts, so that nothing of the old cluster (ring, connections,
//! members) stays in memory:
//!
//! ```text
//! [ORDERED] -> ask seeds -> PUSHING -> push records -> EMPTYING -> wipe store -> JOINING -> join
//! ```
//!
//! Capitals are the states of `identity::ClusterMerge`, each a synced write. A crash before PUSHING leaves
//! the node in its old cluster; after it, the next start resumes at the same step, with or without the
//! flag. Pushing begins again from the start, because pushing a record twice changes nothing.

use ringd_base::identity::MergeRoute;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::{ClusterId, NodeId},
    topology::Topology,
};

use crate::distinct::distinct;

/// The node that would merge.
#[derive(Debug, Clone)]
pub struct Us<'a> {
    pub id: &'a NodeId,
    pub address: &'a str,
    /// Its cluster, or the one that it has left.
    pub cluster: &'a ClusterId,
    pub topology: Option<&'a Topology>,
    pub partition_count: u16,
    /// It has left its old cluster.
    pub left_cluster: bool,
}

/// What a seed reported.
#[derive(Debug, Clone)]
pub struct Seen {
    pub seed: String,
    pub topology: Topology,
    pub members: Vec<MemberState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The seed belongs to this node's own cluster, and this node is a member of it.
    Nothing(String),
    Go(MergeRoute),
    /// Not now.
    Wait(String),
    Refuse(String),
}

pub fn judge(us: &Us, seen: &Seen) -> Verdict {
    let theirs = &seen.topology;
    let same = theirs.cluster_id == *us.cluster;
    if same && !us.left_cluster && is_member(us, theirs) {
        return Verdict::Nothing(format!(
            "{} belongs to this node's own cluster {}: there is nothing to adopt",
            seen.seed, us.cluster
        ));
    }
    if theirs.partition_count() != us.partition_count {
        return Verdict::Refuse(format!(
            "cluster {} has {} partitions and this node's cluster {} has {}, so they cannot be merged: copy the keys through the API instead",
            theirs.cluster_id,
            theirs.partition_count(),
            us.cluster,
            us.partition_count
        ));
    }
    let namesake = seen
        .members
        .iter()
        .find(|m| m.id == *us.id && m.status.is_reachable());
    if let Some(other) = namesake {
        // this node owns its port, so a member at its address is its previous process
        if other.address == us.address || same {
            return Verdict::Wait(format!(
                "cluster {} still considers the previous process of {} alive",
                theirs.cluster_id, us.id
            ));
        }
        return Verdict::Refuse(format!(
            "cluster {} already has a {} at {}, and two nodes may not share an id; this one stays in its own cluster {}. Stop the other node or remove it from the ring, then try again",
            theirs.cluster_id, us.id, other.address, us.cluster
        ));
    }
    Verdict::Go(MergeRoute {
        from: us.cluster.clone(),
        into: theirs.cluster_id.clone(),
        through: through(seen, us.id),
        resolved: [].into(),
        partition_count: us.partition_count,
    })
}

/// Whether this node is in the ring of its own cluster, or still joins it.
fn is_member(us: &Us, theirs: &Topology) -> bool {
    let Some(ours) = us.topology else {
        return true; // interrupted while joining: it joins as usual
    };
    // a seed at an older epoch does not know this node yet
    theirs.contains(us.id) || (ours.epoch > theirs.epoch && ours.contains(us.id))
}

/// The seed that answered, then the other members, reachable ones first.
fn through(seen: &Seen, me: &NodeId) -> Vec<String> {
    let reachable = seen.members.iter().filter(|m| m.status.is_reachable());
    let gossiped = reachable.map(|m| (&m.id, &m.address));
    let listed = seen.topology.members.iter().map(|m| (&m.id, &m.address));
    let others = gossiped.chain(listed).filter(|(id, _)| *id != me);
    let others = others.map(|(_, address)| address);
    let mut all = distinct([&seen.seed].into_iter().chain(others).cloned());
    all.truncate(THROUGH_MAX);
    all
}

/// Addresses remembered of the other cluster.
const THROUGH_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        member::{Lifecycle, Load, MemberStatus, RingStamp},
        topology::RingMember,
    };

    use super::*;

    const OURS: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    const THEIRS: &str = "1b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn cluster(text: &str) -> ClusterId {
        ClusterId::new(text).expect("valid")
    }

    fn topology(of: &str, epoch: u64, names: &[&str]) -> Topology {
        let member = |name: &&str| RingMember {
            id: id(name),
            address: format!("{name}:1"),
            zone: "z".into(),
        };
        Topology {
            epoch,
            members: names.iter().map(member).collect(),
            ..Topology::initial(cluster(of), member(&names[0]), 3, 256)
        }
    }

    fn member(name: &str, address: &str, status: MemberStatus) -> MemberState {
        MemberState {
            id: id(name),
            address: address.into(),
            zone: "z".into(),
            version: "0".into(),
            status,
            lifecycle: Lifecycle::Serving,
            generation: 5,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        }
    }

    fn seen(topology: Topology, members: Vec<MemberState>) -> Seen {
        Seen {
            seed: "a:1".into(),
            topology,
            members,
        }
    }

    fn verdict(ours: Option<&Topology>, partitions: u16, on_the_way: bool, seen: &Seen) -> Verdict {
        let (id, cluster) = (id("me"), cluster(OURS));
        let us = Us {
            id: &id,
            address: "me:1",
            cluster: &cluster,
            topology: ours,
            partition_count: partitions,
            left_cluster: on_the_way,
        };
        judge(&us, seen)
    }

    #[test]
    fn a_node_does_not_merge_into_its_own_cluster_unless_removed() {
        let mine = topology(OURS, 5, &["a", "me"]);
        let cases = [
            // the seed's ring, this node's ring, whether there is nothing to adopt
            (topology(OURS, 5, &["a", "me"]), Some(&mine), true),
            (topology(OURS, 9, &["a", "me"]), Some(&mine), true),
            // the seed is at an older epoch
            (topology(OURS, 4, &["a"]), Some(&mine), true),
            // interrupted while joining
            (topology(OURS, 4, &["a"]), None, true),
            // this node was removed
            (topology(OURS, 8, &["a"]), Some(&mine), false),
        ];
        for (theirs, ours, nothing) in cases {
            let found = verdict(ours, 256, false, &seen(theirs.clone(), Vec::new()));
            assert_eq!(
                matches!(found, Verdict::Nothing(_)),
                nothing,
                "{theirs:?} {found:?}"
            );
        }
        // a node that has left its cluster may push back into it
        let back = seen(topology(OURS, 5, &["a"]), Vec::new());
        let Verdict::Go(route) = verdict(None, 256, true, &back) else {
            panic!("it is adoptable");
        };
        assert_eq!(route.from, route.into);
    }

    #[test]
    fn a_duplicate_id_or_another_partition_count_prevents_a_merge() {
        let mine = topology(OURS, 5, &["me"]);
        let theirs = topology(THEIRS, 3, &["a", "b"]);
        let members = vec![
            member("a", "a:2", MemberStatus::Alive),
            member("b", "b:1", MemberStatus::Dead),
            member("me", "x:1", MemberStatus::Dead),
        ];
        let Verdict::Go(route) = verdict(Some(&mine), 256, false, &seen(theirs.clone(), members))
        else {
            panic!("nothing prevents the merge");
        };
        assert_eq!(route.into, cluster(THEIRS));
        assert_eq!(route.through, ["a:1", "a:2", "b:1"]);

        let with_namesake_at = |address: &str| {
            let members = vec![member("me", address, MemberStatus::Suspected)];
            verdict(Some(&mine), 256, false, &seen(theirs.clone(), members))
        };
        let Verdict::Refuse(why) = with_namesake_at("x:1") else {
            panic!("another node has this id");
        };
        assert!(why.contains("x:1") && why.contains(OURS) && why.contains(THEIRS));
        assert!(matches!(with_namesake_at("me:1"), Verdict::Wait(_)));

        let Verdict::Refuse(why) = verdict(Some(&mine), 64, false, &seen(theirs, Vec::new()))
        else {
            panic!("the partition counts differ");
        };
        assert!(why.contains("256") && why.contains("64"));
    }
}
