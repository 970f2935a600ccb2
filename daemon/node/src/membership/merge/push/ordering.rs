//! Keeps the order of each key's writes across a cluster merge: which sibling wins, and which fencing token is next.

use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    key::Key,
    quorum::QuorumRequirement,
    topology::{Access, Topology},
    version::{Record, VersionVector},
};

use super::record_pusher::{RecordPusher, WriteError};
use crate::SharedNode;

impl RecordPusher {
    /// Returns when a write quorum of every partition refuses the rounds that this node may have promised, and has
    /// noted the merge in its key history. A cluster without anchors may have members that do not know the request.
    pub(super) async fn push_promises(&self, node: &SharedNode) {
        let round = node.identity.ballot_bound();
        let promise = || async {
            let topology = self.topology();
            if !topology.accepts_anchors || (round == 0 && self.total == 0) {
                return Ok(());
            }
            let partitions = 0..topology.partition_count();
            let groups =
                partitions.flat_map(|p| topology.requirement(p, Access::Write).groups.to_vec());
            let need: QuorumRequirement = groups.collect();
            let request = Request::PromiseAll { round };
            self.ask(&topology, &need, &request, 0).await.map(drop)
        };
        self.until_done(node, promise).await;
    }

    /// The record as the other cluster has to store it.
    pub(super) async fn ranked(
        &self,
        topology: &Topology,
        key: &Key,
        record: &Record,
    ) -> Result<Record, WriteError> {
        if !topology.accepts_anchors {
            return Ok(record.without_anchors());
        }
        if self.is_former_member() {
            return Ok(record.clone());
        }
        let need = topology.requirement(topology.partition_of(key), Access::Write);
        let request = Request::ReadVersion { key: key.clone() };
        let mut known = VersionVector::default();
        for response in self.ask(topology, &need, &request, 0).await? {
            if let Response::Version {
                version: Some(version),
            } = response
            {
                known.join(&version.clock);
            }
        }
        if record.clock.covers_writes_of(&known) {
            return Ok(record.clone());
        }
        let request = Request::ReadRecord { key: key.clone() };
        let mut theirs = Record::default();
        for response in self.ask(topology, &need, &request, 0).await? {
            if let Response::Record {
                record: Some(record),
            } = response
            {
                theirs = theirs.merge(&record);
            }
        }
        Ok(record.ranked_against(&theirs))
    }
}
