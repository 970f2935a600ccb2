//! A store gets its first deadline or anchor only when the data directory has the format that older versions refuse.
//!
//! Hints and fetched records have no epoch, and can reach a node before the topology that accepts their format. A node
//! that merges into this cluster can send records of any format.

use ringd_rpc::frames::RefusalCode;
use ringmaster_shared::version::Record;

use super::{
    LocalReplica,
    refusals::{ReplicaRefusal, refusal},
};

impl LocalReplica {
    pub(super) fn must_accept_format(&self, record: &Record) -> Result<(), ReplicaRefusal> {
        self.may_store([record])
            .map_err(|why| refusal(RefusalCode::NotServing, why))
    }

    /// Fails with the reason if one of the records has to wait for a later topology.
    pub(crate) fn may_store<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Result<(), &'static str> {
        let accepted = self.identity.record_format();
        if records.into_iter().all(|r| r.format() <= accepted) {
            return Ok(());
        }
        Err("this node is not yet at the epoch that accepts the record's data format")
    }
}
