//! Serves one page of a listing.

use ringd_rpc::frames::Response;
use ringd_storage::ListQuery;
use ringmaster_shared::id::{Epoch, PartitionId};

use super::{KEYS_MAX, LocalReplica, PAGE_BYTES_MAX, refusals::ReplicaRefusal};

impl LocalReplica {
    pub(super) async fn list(
        &self,
        epoch: Epoch,
        partitions: Vec<PartitionId>,
        prefix: String,
        after: Option<String>,
        limit: u32,
    ) -> Result<Response, ReplicaRefusal> {
        // a listing is a read: a replica that dropped partitions or lost its data must not return an empty page
        let _guard = self.topology.guard(epoch)?;
        self.must_have_data()?;
        let limit = (limit as usize).min(KEYS_MAX);
        self.off_thread(move |store| {
            let keys = store.list(&partitions, &prefix, after.as_deref(), limit)?;
            if keys.iter().any(|(_, deadline)| deadline.is_some()) {
                return Ok(Response::KeysWithDeadlines { keys });
            }
            let keys = keys.into_iter().map(|(key, _)| key).collect();
            Ok(Response::Keys { keys })
        })
        .await
    }

    /// As [`Self::list`], with fingerprints, and with the records of the partitions in `whole`.
    pub(super) async fn list_records(
        &self,
        epoch: Epoch,
        (partitions, mut whole): (Vec<PartitionId>, Vec<PartitionId>),
        (prefix, after): (String, Option<String>),
        (limit, max_bytes): (u32, u32),
    ) -> Result<Response, ReplicaRefusal> {
        let _guard = self.topology.guard(epoch)?;
        self.must_have_data()?;
        whole.sort_unstable();
        self.off_thread(move |store| {
            let (keys, more) = store.list_records(ListQuery {
                partitions: &partitions,
                whole: &whole,
                prefix: &prefix,
                after: after.as_deref(),
                limit: (limit as usize).min(KEYS_MAX),
                max_bytes: u64::from(max_bytes).min(PAGE_BYTES_MAX as u64),
            })?;
            Ok(Response::Listed { keys, more })
        })
        .await
    }
}
