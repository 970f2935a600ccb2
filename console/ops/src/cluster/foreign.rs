//! Nodes of other clusters. Their responses never count as those of a member, even with its ID and at its address.

use ringmaster_client::admin::Identity;
use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use super::{Cluster, FailureCause, Known, NodeError, same_address};
use crate::format;

impl Cluster {
    /// Whether this is the status of a node of another cluster.
    pub fn is_foreign(&self, status: &StatusResponse) -> bool {
        Identity::of_cluster(self.listed_cluster_id()).excludes_cluster(&status.cluster.cluster_id)
    }

    /// The address of a node to which the members do not lead: it is foreign, or has moved in standby, where it does not gossip.
    pub fn own_endpoint(&self, status: &StatusResponse) -> Option<String> {
        let listed = self.target(&status.node.id);
        let has_moved =
            listed.is_some_and(|listed| !same_address(&listed.advertised, &status.node.address));
        (self.is_foreign(status) || has_moved).then(|| status.node.address.clone())
    }

    /// Whether a node of another cluster has the address of this member, or runs with its flags on its host.
    pub fn is_displaced(&self, id: &NodeId) -> bool {
        let address = self
            .target(id)
            .map(|target| target.advertised)
            .unwrap_or_default();
        let flags = self
            .member(id)
            .and_then(|member| Some(&member.process.as_ref()?.start_flags));
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let is_in_its_place = |at: &str, other: &StatusResponse| {
            let has_its_flags = other.node.id == *id && flags == Some(&other.node.start_flags);
            same_address(at, &address) || (has_its_flags && host(at) == host(&address))
        };
        let mut all = self.answers_of_all_clusters(self.picture_ms()).into_iter();
        all.any(|(at, other)| self.is_foreign(other) && is_in_its_place(at, other))
    }

    /// The cluster ID of the member list; empty without one.
    pub(super) fn listed_cluster_id(&self) -> &str {
        self.members.as_ref().map_or("", |m| &m.value.cluster_id)
    }

    /// Keeps a foreign node with the ID of a member apart from that member.
    pub(super) fn add_namesake(&mut self, address: String, status: Known<StatusResponse>) {
        let theirs = &status.value.cluster.cluster_id;
        if let Some(member) = self.nodes.get_mut(&status.value.node.id) {
            // an earlier response may have arrived before the member list
            member
                .status
                .take_if(|own| own.value.cluster.cluster_id == *theirs);
        }
        self.outsiders.insert(address, status);
    }

    /// A foreign node has responded at `address`, so the members that advertise it have not.
    pub(super) fn displace_members(
        &mut self,
        address: &str,
        foreign: &StatusResponse,
        now_ms: u64,
    ) {
        let is_there = |id: &&NodeId| same_address(&self.nodes[*id].address, address);
        let there = self
            .nodes
            .keys()
            .filter(|id| self.is_listed(id))
            .filter(is_there);
        let displaced: Vec<_> = there.filter_map(|id| self.target(id)).collect();
        // short IDs, as in the dashboard's header, so that the error fits into one line
        let theirs = format::cluster_id(&foreign.cluster.cluster_id);
        for member in displaced {
            let expected = Identity {
                cluster: format::cluster_id(&member.cluster),
                ..member.identity()
            };
            let checked = expected.check(address, &foreign.node.id, theirs);
            if let (Err(error), Some(node)) = (checked, self.nodes.get_mut(&member.id)) {
                node.fail(NodeError {
                    message: error.why().to_owned(),
                    cause: FailureCause::Other,
                    since_ms: now_ms,
                });
            }
        }
    }
}
