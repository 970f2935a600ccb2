//! Serves the requests about several keys. Each key gets the answer of its single request, but the epoch is checked
//! once, and the records are synced together.

use std::sync::Arc;

use ringd_rpc::frames::{BatchAnswer, Held, KeyAnswer, RefusalCode, Response};
use ringd_topology::EpochGuard;
use ringmaster_shared::{api::data::BATCH_MAX, clock::Hlc, id::Epoch, key::Key, version::Record};

use super::{
    LocalReplica,
    refusals::{ReplicaRefusal, refusal},
    weight,
};

/// Bytes of records in the answer to a batch. The other keys are skipped, which bounds the memory of a batch.
pub const BATCH_ANSWER_BYTES: usize = 1024 * 1024;

impl From<ReplicaRefusal> for BatchAnswer {
    fn from(ReplicaRefusal(response): ReplicaRefusal) -> Self {
        (*response).into()
    }
}

impl LocalReplica {
    pub(super) fn read_batch(
        &self,
        epoch: Epoch,
        keys: &[Key],
        whole: bool,
    ) -> Result<Response, ReplicaRefusal> {
        must_be_bounded(keys.len())?;
        self.must_replicate()?;
        let guard = self.topology.guard(epoch)?;
        self.must_have_data()?;
        let mut bytes = 0;
        let answer = |key| {
            if bytes > BATCH_ANSWER_BYTES {
                return BatchAnswer::Skipped;
            }
            let held = match self.held(&guard, key, whole) {
                Ok(held) => held,
                Err(refusal) => return refusal.into(),
            };
            if let Held::Record(Some(record)) = &held {
                bytes += weight(record);
            }
            if bytes > BATCH_ANSWER_BYTES {
                return BatchAnswer::Skipped;
            }
            self.respond(KeyAnswer::Read(held)).into()
        };
        let answers = keys.iter().map(answer).collect();
        Ok(Response::Batch { answers })
    }

    fn held(&self, guard: &EpochGuard, key: &Key, whole: bool) -> Result<Held, ReplicaRefusal> {
        self.must_hold(guard, guard.topology.partition_of(key))?;
        Ok(if whole {
            Held::Record(self.store.get(key)?)
        } else {
            Held::Version(self.store.version(key)?)
        })
    }

    pub(super) async fn write_batch(
        &self,
        epoch: Epoch,
        entries: Vec<(Key, Arc<Record>)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        must_be_bounded(entries.len())?;
        self.must_know_topology()?;
        // held until the records are synced, so that the epoch cannot settle before
        let guard = self.topology.guard(epoch)?;
        let mut answers = vec![BatchAnswer::Done; entries.len()];
        let (mut places, mut accepted) = (Vec::new(), Vec::with_capacity(entries.len()));
        for (at, (key, record)) in entries.into_iter().enumerate() {
            let held = self.must_hold(&guard, guard.topology.partition_of(&key));
            if let Err(refusal) = held.and_then(|()| self.must_not_be_far_ahead(record.max_hlc())) {
                answers[at] = refusal.into();
                continue;
            }
            places.push(at);
            accepted.push((key, Arc::unwrap_or_clone(record)));
        }
        let merged = self.store.merge_each(accepted, issued).await;
        for (at, result) in places.into_iter().zip(merged) {
            if let Err(error) = result {
                answers[at] = ReplicaRefusal::from(error).into();
            }
        }
        Ok(Response::Batch { answers })
    }
}

fn must_be_bounded(keys: usize) -> Result<(), ReplicaRefusal> {
    if keys > BATCH_MAX {
        let why = format!("a batch may have {BATCH_MAX} keys");
        return Err(refusal(RefusalCode::BadRequest, why));
    }
    Ok(())
}
