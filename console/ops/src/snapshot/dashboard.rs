//! The snapshot that the dashboard yields without a request, for the preview of a restart. A runner takes its own before it acts.

use ringmaster_shared::{api::ring::ClusterResponse, id::NodeId};

use super::{Answer, NoView, Snapshot, members_of};
use crate::cluster::{Cluster, NodeRecord};

impl Cluster {
    /// Each node's own status, with the members and the ring of the connected node. `None` until the ring is known.
    pub fn snapshot(&self, now_ms: u64) -> Option<Snapshot> {
        let members = &self.members.as_ref()?.value;
        let ring = &self.ring.as_ref()?.value;
        if ring.table.is_empty() {
            return None;
        }
        let view = |node: &NodeRecord| -> Result<ClusterResponse, NoView> {
            if let Some(error) = &node.error {
                return Err(error.message.as_str().into());
            }
            let status = node.status.as_ref().ok_or("it has not answered yet")?;
            if status.is_stale(now_ms) {
                return Err("its last answer is too old".into());
            }
            let own = &status.value.cluster;
            let (mut members, mut ring) = (members.clone(), ring.clone());
            members.membership_digest.clone_from(&own.membership_digest);
            ring.epoch = own.ring_epoch;
            ring.digest.clone_from(&own.ring_digest);
            Ok(ClusterResponse {
                status: status.value.clone(),
                members,
                ring,
            })
        };
        let mut targets = members_of(ring, members);
        for target in &mut targets {
            if let Some(endpoint) = self.nodes.get(&target.id).and_then(NodeRecord::stand_in) {
                endpoint.clone_into(&mut target.address);
            }
        }
        let answer = |(id, node): (&NodeId, &NodeRecord)| {
            let (member, view) = (targets.iter().find(|t| t.id == *id), view(node));
            (member.is_some() || view.is_ok()).then(|| Answer {
                address: member.map_or(&node.address, |m| &m.address).clone(),
                is_endpoint: true,
                view,
            })
        };
        Some(Snapshot {
            answers: self.nodes.iter().filter_map(answer).collect(),
            targets,
            failed_paths: Vec::new(),
        })
    }
}
