//! A member's part in tombstone GC: it answers the checks, and drops what the collector names.

use std::collections::BTreeMap;

use ringd_base::{identity::LogPosition, time::unix_ms};
use ringd_rpc::frames::{RefusalCode, Response};
use ringd_storage::StorageError;
use ringd_topology::EpochGuard;
use ringmaster_shared::{
    clock::Hlc,
    id::{Epoch, NodeId, PartitionId},
    key::Key,
};

use super::{
    KEYS_MAX, LocalReplica,
    refusals::{ReplicaRefusal, refusal},
    rules::{self, KeyFacts},
};

impl LocalReplica {
    /// Answers a check of tombstones that another member wants to drop. During a cluster merge, the answer has no states.
    pub(super) async fn check_tombstones(
        &self,
        epoch: Epoch,
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
    ) -> Result<Response, ReplicaRefusal> {
        let guard = self.settled_guard(epoch)?;
        self.must_have_data()?;
        if !self.clock.is_checked() {
            return Err(refusal(
                RefusalCode::TooBusy,
                "this node has not compared its clock with others yet",
            ));
        }
        let is_replica = guard.topology.is_replica(partition, &self.node_id);
        let (clock, grace_ms) = (self.clock.clone(), self.grace_ms);
        let own_writes = self.own_writes.clone();
        let answered = if self.incoming_merge.keeps_tombstones(grace_ms) {
            0
        } else {
            KEYS_MAX
        };
        let answer = self
            .off_thread(move |store| {
                let state = |(key, fingerprint): &(Key, u64)| {
                    let facts = KeyFacts {
                        is_writing: own_writes.is_locked(key),
                        has_hint: store.is_hinted(key)?,
                        is_replica,
                        has_proposal: store.has_proposal(key),
                        fingerprint: if is_replica {
                            store.fingerprint(key)?
                        } else {
                            None
                        },
                    };
                    Ok(facts.tombstone_state(*fingerprint))
                };
                let states = keys.iter().take(answered).map(state);
                let states = states.collect::<Result<_, StorageError>>()?;
                let clock = clock.next(store.highest_gc_watermark());
                Ok(Response::Tombstones {
                    states,
                    clock,
                    grace_ms,
                })
            })
            .await;
        drop(guard);
        answer
    }

    pub(super) async fn drop_tombstones(
        &self,
        epoch: Epoch,
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
        watermark: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        let guard = self.settled_guard(epoch)?;
        self.must_have_data()?;
        self.must_hold(&guard, partition)?;
        if watermark.unix_ms() > unix_ms() {
            // the watermark would refuse writes that begin here now
            return Err(refusal(
                RefusalCode::TooBusy,
                "the GC watermark is ahead of this node's clock",
            ));
        }
        // in order and each once, so that two drops cannot wait for each other
        let keys: BTreeMap<Key, u64> = keys.into_iter().collect();
        let (mut going, mut locks) = (Vec::new(), Vec::new());
        for (key, fingerprint) in keys {
            // or a proposal that is being synced would be missed
            locks.push(self.promises.lock(&key).await?);
            if rules::may_drop_tombstone(self.store.has_proposal(&key)) {
                going.push((key, fingerprint));
            }
        }
        self.store
            .forget_tombstones(partition, going, watermark)
            .await?;
        drop(guard);
        Ok(Response::Done)
    }

    pub(super) fn log_position(&self) -> Result<Response, ReplicaRefusal> {
        let position = self.identity.log_position(self.store.last_lsn());
        let position = position.ok_or(StorageError::Closed)?;
        Ok(Response::LogPosition(position))
    }

    pub(super) async fn save_positions(
        &self,
        epoch: Epoch,
        positions: Vec<(NodeId, LogPosition)>,
    ) -> Result<Response, ReplicaRefusal> {
        drop(self.settled_guard(epoch)?);
        let turn = self.identity.turn().await;
        let saved = turn.write(move |identity| identity.save_stored_tombstones(positions));
        let failed = |error| refusal(RefusalCode::TooBusy, format!("{error}"));
        saved.await.map(|()| Response::Done).map_err(failed)
    }

    /// Requires exactly this epoch, without a ring change in progress.
    fn settled_guard(&self, epoch: Epoch) -> Result<EpochGuard, ReplicaRefusal> {
        let guard = self.topology.guard(epoch)?;
        if guard.topology.transition.is_some() {
            return Err(refusal(
                RefusalCode::TooBusy,
                "a ring change is in progress",
            ));
        }
        Ok(guard)
    }
}
