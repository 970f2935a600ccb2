//! Serves one page of a listing.

use ringd_rpc::frames::Response;
use ringmaster_shared::id::{Epoch, PartitionId};

use super::{KEYS_MAX, LocalReplica, refusals::ReplicaRefusal};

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
}
