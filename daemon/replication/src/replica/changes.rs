//! Serves the requests of watches: which keys changed, and which versions a prefix has.
//!
//! Both count towards the read quorum of a watch, so they are refused when a read would be.

use std::{sync::Arc, time::Duration};

use ringd_rpc::frames::{KeyFilter, Response};
use ringd_storage::{ChangeCursor, Changes};
use ringmaster_shared::{
    id::{Epoch, PartitionId},
    key::Key,
};

use super::{KEYS_MAX, LocalReplica, refusals::ReplicaRefusal};

const HOLD_MAX: Duration = Duration::from_secs(4);

impl LocalReplica {
    /// It waits without an epoch guard, which would delay a ring change.
    pub(super) async fn changes(
        &self,
        epoch: Epoch,
        caller: u64,
        cursor: Option<ChangeCursor>,
        filter: Arc<KeyFilter>,
        hold_ms: u32,
    ) -> Result<Response, ReplicaRefusal> {
        self.must_serve_reads(epoch)?;
        self.watched.note(caller, &filter);
        let hold = Duration::from_millis(hold_ms.into()).min(HOLD_MAX);
        let wants = Arc::new(move |key: &Key| filter.matches(key));
        let Changes { cursor, changed } = self.store.changes(caller, cursor, wants, hold).await?;
        self.must_serve_reads(epoch)?;
        Ok(Response::Changes { cursor, changed })
    }

    pub(super) async fn scan_versions(
        &self,
        epoch: Epoch,
        partitions: Vec<PartitionId>,
        prefix: String,
        after: Option<Key>,
        limit: u32,
    ) -> Result<Response, ReplicaRefusal> {
        let _guard = self.topology.guard(epoch)?;
        self.must_have_data()?;
        let limit = (limit as usize).min(KEYS_MAX);
        self.off_thread(move |store| {
            let versions = store.versions(&partitions, &prefix, after.as_ref(), limit)?;
            Ok(Response::Versions { versions })
        })
        .await
    }

    fn must_serve_reads(&self, epoch: Epoch) -> Result<(), ReplicaRefusal> {
        self.must_replicate()?;
        drop(self.topology.guard(epoch)?);
        self.must_have_data()
    }
}
