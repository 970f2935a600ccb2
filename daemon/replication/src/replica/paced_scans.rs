//! Serves the scans of other nodes at this node's pace. The node that copies a partition may have no clients, while
//! this one has many.

use ringd_base::jobs::{Job, Step};
use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    id::{Epoch, PartitionId},
    key::Key,
};

use super::LocalReplica;

/// A partition's last page with fewer records costs no more than a client's request.
const TRIVIAL_RECORDS: usize = 32;

impl LocalReplica {
    /// As [`Self::serve`] with [`Request::Scan`], as a step of [`Job::Scans`].
    pub async fn serve_paced_scan(
        &self,
        epoch: Epoch,
        partition: PartitionId,
        after: Option<Key>,
        max_bytes: u32,
    ) -> Response {
        let step = self.jobs.step(Job::Scans).await;
        let request = Request::Scan {
            partition,
            after,
            max_bytes: max_bytes.min(self.jobs.step_bytes()),
        };
        let response = self.serve(epoch, request).await;
        if let Response::Page { entries, next, .. } = &response {
            exempt_if_trivial(step, entries.len(), next.as_ref());
        }
        response
    }
}

/// Ends the step of a page, so that the many small partitions of a small store cause no pauses.
pub fn exempt_if_trivial(step: Step, records: usize, next: Option<&Key>) {
    if records < TRIVIAL_RECORDS && next.is_none() {
        step.was_trivial();
    }
}
