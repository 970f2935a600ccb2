//! Measures what a clean restart costs clients: nodes report how long they held requests, and the first test write that
//! succeeds ends an outage.

use ringmaster_client::admin::Node;
use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use super::Runner;
use crate::{
    cluster::{Target, restart::holds_requests},
    collect::collector::ask_each,
};

impl Runner {
    /// Records the holds of the nodes. One that has stopped without a hold has a new process, whatever the plan said.
    pub(super) fn note_holds(&mut self, statuses: &[(NodeId, Result<StatusResponse, String>)]) {
        for StatusResponse { node, .. } in statuses.iter().flat_map(|(_, status)| status) {
            // otherwise a hold that has ended is that of an earlier restart
            let has_quiesced =
                self.stopped.is_some() && self.quiesced.iter().any(|t| t.id == node.id);
            match (&node.clean_restart, self.stopped) {
                (Some(hold), _) if hold.holds_requests || (has_quiesced && hold.waited_ms > 0) => {
                    self.record.requests_were_held(hold);
                    if hold.unfinished_requests > 0 {
                        self.with_slow_requests.insert(node.id.clone());
                    }
                }
                (_, Some(stopped)) => self.record.writes_are_refused(stopped),
                (_, None) => {}
            }
        }
    }

    /// Looks at the nodes once. Returns whether writes are neither held nor refused any more.
    pub(super) async fn watch_writes(&mut self, started: &[Target]) -> bool {
        let statuses = ask_each(&self.client, started, Node::status).await;
        self.note_holds(&statuses);
        let mut is_held = false;
        for (target, (_, status)) in started.iter().zip(statuses) {
            let Ok(status) = status else { continue };
            is_held |= holds_requests(&status);
            // a node that waits for a quorum would hold the write, and with it the gate
            if self.record.are_writes_refused()
                && status.replication.quorum_available
                // a full disk has refused writes before the restart too
                && (status.storage.read_only || self.canary.write(&self.client, target).await.is_ok())
            {
                self.record.writes_pass();
            }
        }
        !is_held && !self.record.are_writes_refused()
    }
}
