//! The persisted steps of merging into another cluster.
//!
//! Promises: each step is one synced write of the whole file, so a crash leaves either the step
//! before or the step after. Once the node has left its old cluster, nothing of it (topology, votes,
//! members, actor) is left to act on. `membership::merge` in crate `node` decides when to take which step.

use std::{collections::BTreeMap, net::SocketAddr};

use ringmaster_shared::id::ClusterId;
use serde::{Deserialize, Serialize};

use super::{IdentityError, IdentityStore, RememberedMember, choose_remembered};

/// The clusters of a merge, and how to reach the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeRoute {
    pub from: ClusterId,
    /// The same as `from` for a node that rejoins the cluster that removed it.
    pub into: ClusterId,
    /// `host:port` of the first nodes of `into` to contact.
    pub through: Vec<String>,
    /// What the names in `through` stood for last, because the node forgets its remembered members.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resolved: BTreeMap<String, Vec<SocketAddr>>,
    /// Of both clusters; the store cannot be opened with another one.
    pub partition_count: u16,
}

/// The progress of a merge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterMerge {
    /// Requested by the operator; nothing has changed yet.
    Ordered { seeds: Vec<String> },
    /// The node has left its cluster and copies its data into the other.
    Pushing(MergeRoute),
    /// A quorum of the other cluster has all data; the store can be wiped.
    Emptying(MergeRoute),
    /// Wiped, but not admitted yet.
    Joining(MergeRoute),
}

impl ClusterMerge {
    pub fn route(&self) -> Option<&MergeRoute> {
        match self {
            Self::Ordered { .. } => None,
            Self::Pushing(route) | Self::Emptying(route) | Self::Joining(route) => Some(route),
        }
    }
}

impl IdentityStore {
    pub fn adopting(&self) -> Option<ClusterMerge> {
        self.state().adopting.clone()
    }

    /// The cluster this node belonged to before it merged into the current one.
    pub fn previous_cluster(&self) -> Option<ClusterId> {
        self.state().previous_cluster.clone()
    }

    /// Schedules a merge for the next start. Refused once the node has left its cluster: that is final.
    pub fn schedule_merge(&self, seeds: Vec<String>) -> Result<(), IdentityError> {
        self.update(|state| match &state.adopting {
            None | Some(ClusterMerge::Ordered { .. }) => {
                state.adopting = Some(ClusterMerge::Ordered { seeds });
                Ok(())
            }
            Some(_) => Err(IdentityError::AlreadyMerging),
        })?
    }

    /// Cancels a merge that has not begun.
    pub fn cancel_merge(&self) -> Result<(), IdentityError> {
        self.update(|state| {
            if matches!(state.adopting, Some(ClusterMerge::Ordered { .. })) {
                state.adopting = None;
            }
        })
    }

    /// Leaves the old cluster for good: drops its ID, topology, votes and members, and the actor.
    pub fn leave_cluster(&self, route: MergeRoute) -> Result<(), IdentityError> {
        self.update_as_new_actor(|state| {
            let last = state.topology.take().map_or(0, |ring| ring.epoch);
            state.cluster_id = None;
            state.successor = None;
            state.acceptor = None;
            state.filled_epoch = 0;
            // to the other cluster this is a new node
            state.was_member = false;
            state.was_leaving = false;
            // earlier votes stay binding only in a cluster that the node rejoins
            state.abstain_through = if route.from == route.into {
                state.abstain_through.max(last)
            } else {
                0
            };
            state.remembered.clear();
            state.adopting = Some(ClusterMerge::Pushing(route));
        })
    }

    /// Restarts the copy with another target; only before the store is wiped.
    pub fn change_merge_target(&self, route: MergeRoute) -> Result<(), IdentityError> {
        self.update(|state| {
            if matches!(state.adopting, Some(ClusterMerge::Pushing(_))) {
                state.adopting = Some(ClusterMerge::Pushing(route));
            }
        })
    }

    /// A quorum of the other cluster has all data. The node will send its join request to `members`.
    pub fn pushed(&self, members: Vec<String>) -> Result<(), IdentityError> {
        self.update(|state| {
            if let Some(ClusterMerge::Pushing(route)) = &state.adopting {
                let mut route = route.clone();
                if !members.is_empty() {
                    route.through = members;
                }
                state.adopting = Some(ClusterMerge::Emptying(route));
            }
        })
    }

    /// The store was wiped; the node joins the other cluster as a new one.
    pub fn mark_wiped(&self, remembered: Vec<RememberedMember>) -> Result<(), IdentityError> {
        let remembered = choose_remembered(remembered, &self.inner.node_id);
        let Some(ClusterMerge::Emptying(route)) = self.adopting() else {
            return Ok(());
        };
        // after a crash between the two writes the store is wiped once more
        self.set_cluster(route.into)?;
        self.update(|state| {
            if let Some(ClusterMerge::Emptying(route)) = state.adopting.clone() {
                state.remembered = remembered;
                state.had_store = false;
                state.needs_refill = false;
                state.adopting = Some(ClusterMerge::Joining(route));
            }
        })
    }

    /// The node was admitted. Returns the route of the merge, if there was one.
    pub fn finish_merge(&self) -> Result<Option<MergeRoute>, IdentityError> {
        let Some(ClusterMerge::Joining(route)) = self.adopting() else {
            return Ok(None);
        };
        self.update(|state| {
            state.adopting = None;
            if route.from != route.into {
                state.previous_cluster = Some(route.from.clone());
            }
        })?;
        Ok(Some(route))
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        id::NodeId,
        topology::{RingMember, Topology},
    };
    use tempfile::TempDir;

    use super::*;

    fn cluster(digit: char) -> ClusterId {
        let text = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a11x".replace('x', &digit.to_string());
        ClusterId::new(&text).expect("valid")
    }

    fn open(dir: &TempDir) -> IdentityStore {
        IdentityStore::open(dir.path(), &NodeId::new("node-1").expect("valid")).expect("opens")
    }

    fn route() -> MergeRoute {
        MergeRoute {
            from: cluster('1'),
            into: cluster('2'),
            through: vec!["localhost:8082".into()],
            resolved: [].into(),
            partition_count: 256,
        }
    }

    /// A member of cluster 1 that voted, abstained, and issued dots.
    fn member(dir: &TempDir) -> IdentityStore {
        let store = open(dir);
        let founder = RingMember {
            id: store.node_id().clone(),
            address: "localhost:8081".into(),
            zone: "default".into(),
        };
        store.set_cluster(cluster('1')).expect("writes");
        let topology = Topology::initial(cluster('1'), founder, 3, 256);
        store.save_topology(&topology).expect("writes");
        store
            .save_acceptor(&super::super::AcceptorState::fresh(1))
            .expect("writes");
        store.mark_acceptor_state_lost().expect("writes");
        store.limit_abstention(7).expect("writes");
        store.limit_abstention(3).expect("limited already");
        store.set_had_store().expect("writes");
        store.next_dots(1).expect("a dot");
        store
    }

    #[test]
    fn each_step_survives_a_restart() {
        let dir = TempDir::new().expect("temp dir");
        let store = member(&dir);
        let actor = store.actor();
        store
            .schedule_merge(vec!["localhost:8082".into()])
            .expect("writes");
        drop(store);

        let store = open(&dir);
        assert!(matches!(
            store.adopting(),
            Some(ClusterMerge::Ordered { .. })
        ));
        assert_eq!(store.cluster_id(), Some(cluster('1')), "unchanged so far");
        assert!(store.topology().is_some() && store.acceptor().is_some());
        store.leave_cluster(route()).expect("writes");
        drop(store);

        let store = open(&dir);
        assert_eq!(store.adopting(), Some(ClusterMerge::Pushing(route())));
        assert!(store.cluster_id().is_none() && store.topology().is_none());
        assert!(store.acceptor().is_none() && store.remembered().is_empty());
        assert_eq!(store.abstains_through(), 0);
        assert!(store.actor().epoch > actor.epoch);
        assert!(
            store.had_store(),
            "until it is wiped on purpose, an empty store means data loss"
        );
        assert!(
            store.schedule_merge(Vec::new()).is_err(),
            "leaving a cluster is final"
        );
        store.cancel_merge().expect("writes");
        assert!(store.adopting().is_some());
        store.pushed(vec!["localhost:8083".into()]).expect("writes");
        drop(store);

        let store = open(&dir);
        let Some(ClusterMerge::Emptying(route)) = store.adopting() else {
            panic!("{:?}", store.adopting());
        };
        assert_eq!(route.through, ["localhost:8083"]);
        let peer = RememberedMember::new(
            NodeId::new("node-2").expect("valid"),
            "localhost:8082".into(),
        );
        store.mark_wiped(vec![peer]).expect("writes");
        drop(store);

        let store = open(&dir);
        assert!(matches!(store.adopting(), Some(ClusterMerge::Joining(_))));
        assert_eq!(
            store.cluster_id(),
            Some(cluster('2')),
            "must not found a cluster"
        );
        assert_eq!(store.remembered().len(), 1);
        assert!(!store.had_store() && !store.needs_refill());
        assert_eq!(store.finish_merge().expect("writes"), Some(route));
        assert_eq!(store.finish_merge().expect("writes"), None);
        assert_eq!(store.previous_cluster(), Some(cluster('1')));
        assert!(store.adopting().is_none());
    }

    #[test]
    fn steps_are_not_skipped() {
        let dir = TempDir::new().expect("temp dir");
        let store = member(&dir);
        store.pushed(Vec::new()).expect("writes");
        store.mark_wiped(Vec::new()).expect("writes");
        store.change_merge_target(route()).expect("writes");
        assert_eq!(store.finish_merge().expect("writes"), None);
        assert!(store.adopting().is_none() && store.topology().is_some());
        store.schedule_merge(Vec::new()).expect("writes");
        store.cancel_merge().expect("writes");
        assert!(store.adopting().is_none());
    }

    #[test]
    fn votes_stay_binding_when_the_node_rejoins_its_cluster() {
        let dir = TempDir::new().expect("temp dir");
        let store = member(&dir);
        let back = MergeRoute {
            into: cluster('1'),
            ..route()
        };
        store.leave_cluster(back).expect("writes");
        assert_eq!(store.abstains_through(), 7);
        store.pushed(Vec::new()).expect("writes");
        store.mark_wiped(Vec::new()).expect("writes");
        assert!(store.finish_merge().expect("writes").is_some());
        assert_eq!(store.previous_cluster(), None);

        // without a lost data directory, the last topology limits the votes there can be
        let dir = TempDir::new().expect("temp dir");
        let store = member(&dir);
        store.vote_again().expect("writes");
        let back = MergeRoute {
            into: cluster('1'),
            ..route()
        };
        store.leave_cluster(back).expect("writes");
        assert_eq!(store.abstains_through(), 1);
    }
}
