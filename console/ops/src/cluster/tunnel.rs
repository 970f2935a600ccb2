//! A console that reaches its nodes only at forwarded ports, as through `ssh -L` or `kubectl port-forward`.

use std::collections::BTreeSet;

use ringmaster_shared::{id::NodeId, member::MemberStatus};

use super::Cluster;

impl Cluster {
    /// Whether nodes answer, but none at its advertised address.
    pub fn uses_tunnel(&self) -> bool {
        let answering = || self.nodes.values().filter(|n| !n.answers_at.is_empty());
        answering().next().is_some() && answering().all(|n| n.stand_in().is_some())
    }

    /// Whether some node answers, but not at its advertised address.
    pub fn has_stand_in(&self) -> bool {
        self.nodes.values().any(|node| node.stand_in().is_some())
    }

    /// The live members and those of `nodes` that have never answered through the tunnel. Empty if there are enough
    /// silent endpoints, which may be their forwarded ports.
    pub fn without_endpoint(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let needed: BTreeSet<&NodeId> = nodes.iter().chain(self.beyond_tunnel()).collect();
        let unseen = needed
            .into_iter()
            .filter(|id| self.last_status(id).is_none());
        let unseen: Vec<NodeId> = unseen.cloned().collect();
        if self.uses_tunnel() && unseen.len() > self.silent_endpoints {
            unseen
        } else {
            Vec::new()
        }
    }

    /// The live members that do not answer, if no advertised address works from here. That says nothing about them.
    pub fn beyond_tunnel(&self) -> Vec<&NodeId> {
        if !self.uses_tunnel() {
            return Vec::new();
        }
        let is_beyond = |id: &&NodeId| {
            let error = self.error_of(id);
            error.is_some_and(|error| error.cause.of_access().is_none())
                && self.gossip_status(id) == Some(MemberStatus::Alive)
        };
        self.nodes.keys().filter(is_beyond).collect()
    }
}
