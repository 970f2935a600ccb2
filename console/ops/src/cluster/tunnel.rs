//! A console that reaches its nodes only at forwarded ports, as through `ssh -L` or `kubectl port-forward`.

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

    /// Whether the console would not reach `id` even if it ran. An endpoint that is silent may be its forwarded port.
    pub fn lacks_endpoint(&self, id: &NodeId) -> bool {
        self.uses_tunnel() && !self.has_silent_endpoint && self.last_status(id).is_none()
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
