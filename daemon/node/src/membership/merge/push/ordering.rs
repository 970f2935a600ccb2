//! Keeps the order of each key's writes across a cluster merge: which sibling wins, which fencing token is next, and
//! that a delete there outlasts the copies that follow.

use std::{convert::Infallible, time::Duration};

use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    key::Key,
    quorum::QuorumRequirement,
    topology::{Access, Topology},
    version::{Record, VersionVector},
};
use tokio::time::sleep;

use super::record_pusher::{RecordPusher, WriteError};
use crate::membership::LocalMember;

/// Often enough for any `storage.tombstone_grace` of a second or more.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(3);

impl RecordPusher {
    /// Returns when a write quorum of every partition refuses the rounds that this node may have promised, has noted the
    /// merge in its key history, and keeps its tombstones.
    pub(super) async fn announce(&self, node: &LocalMember) {
        let round = node.identity.ballot_bound();
        if round > 0 || self.total > 0 {
            self.until_done(node, || self.promise_all(round)).await;
        }
    }

    /// Makes the other cluster keep its tombstones while the push advances. A stuck push does not stop its GC for ever.
    pub(super) async fn keep_announcing(&self) -> Infallible {
        let mut announced = 0;
        loop {
            sleep(ANNOUNCE_EVERY).await;
            let pushed = self.pushed();
            if std::mem::replace(&mut announced, pushed) < pushed {
                // a failure is harmless, because each member that received it postpones GC
                let _ = self.promise_all(0).await;
            }
        }
    }

    async fn promise_all(&self, round: u64) -> Result<(), WriteError> {
        let topology = self.topology();
        let partitions = 0..topology.partition_count();
        let groups =
            partitions.flat_map(|p| topology.requirement(p, Access::Write).groups.to_vec());
        let need: QuorumRequirement = groups.collect();
        let request = Request::PromiseAll { round };
        self.ask(&topology, &need, &request, 0).await.map(drop)
    }

    /// The record as the other cluster has to store it.
    pub(super) async fn ranked(
        &self,
        topology: &Topology,
        key: &Key,
        record: &Record,
    ) -> Result<Record, WriteError> {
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
