//! A store gets its first deadline or anchor only when the data directory has the format that older versions refuse.
//!
//! Requests with an epoch ensure that by themselves. Hints and fetched records have none, and can reach a node
//! before the topology that accepts their format.

use ringmaster_shared::version::Record;

use super::LocalReplica;

impl LocalReplica {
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
