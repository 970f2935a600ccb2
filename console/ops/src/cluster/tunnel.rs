//! A console that reaches its nodes only at forwarded ports, as through `ssh -L` or `kubectl port-forward`.

use ringmaster_shared::{id::NodeId, member::MemberStatus};

use super::{Cluster, NodeRecord};

impl Cluster {
    /// The live members that do not answer, if no advertised address works from here. That says nothing about them.
    pub fn beyond_tunnel(&self) -> Vec<&NodeId> {
        let mut answering = self
            .nodes
            .values()
            .filter(|node| !node.answers_at.is_empty())
            .peekable();
        if answering.peek().is_none() || !answering.all(|node| node.stand_in().is_some()) {
            return Vec::new();
        }
        let is_beyond = |(id, node): &(&NodeId, &NodeRecord)| {
            let error = node.error.as_ref();
            error.is_some_and(|error| error.cause.of_access().is_none())
                && self
                    .member(id)
                    .is_some_and(|m| m.status == MemberStatus::Alive)
        };
        self.nodes
            .iter()
            .filter(is_beyond)
            .map(|(id, _)| id)
            .collect()
    }
}
