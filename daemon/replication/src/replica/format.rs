//! A store gets its first deadline only when the data directory has the format that older versions refuse.
//!
//! Requests with an epoch ensure that by themselves. Hints and fetched records have none, and can reach a node
//! before the topology that accepts deadlines.

use ringmaster_shared::version::Record;

use super::LocalReplica;

impl LocalReplica {
    /// Fails with the reason if one of the records has to wait for a later topology.
    pub(crate) fn may_store<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Result<(), &'static str> {
        let has_deadline = |record: &Record| record.earliest_deadline().is_some();
        if self.identity.may_hold_deadlines() || !records.into_iter().any(has_deadline) {
            return Ok(());
        }
        Err("this node is not yet at the epoch that accepts deadlines")
    }
}
