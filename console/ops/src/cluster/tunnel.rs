//! A console that reaches its nodes only at forwarded ports, as through `ssh -L` or `kubectl port-forward`.

use ringmaster_shared::{id::NodeId, member::MemberStatus};

use super::{Cluster, NodeRecord};

impl Cluster {
    /// The live members that do not answer, if no advertised address works from here. That says nothing about them.
    pub fn beyond_tunnel(&self) -> Vec<&NodeId> {
        let is_forwarded = |node: &NodeRecord| {
            let own = node.status.as_ref();
            own.is_some_and(|own| own.value.node.address != node.address)
        };
        let mut answering = self
            .nodes
            .values()
            .filter(|node| node.error.is_none() && node.status.is_some())
            .peekable();
        if answering.peek().is_none() || !answering.all(is_forwarded) {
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
