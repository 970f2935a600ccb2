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
    /// Records the holds of nodes that have stopped. One without a hold has a new process, whatever the plan said.
    pub(super) fn note_holds(&mut self, statuses: &[(NodeId, Result<StatusResponse, String>)]) {
        let Some(stopped) = self.stopped else { return };
        for status in statuses.iter().flat_map(|(_, status)| status) {
            let hold = status.node.clean_restart.as_ref();
            match hold.filter(|hold| hold.waited_ms > 0 && self.quiesced.contains(&status.node.id))
            {
                Some(hold) => self.record.requests_were_held(hold),
                None => self.record.writes_are_refused(stopped),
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
                && self.canary.write(&self.client, target).await.is_ok()
            {
                self.record.writes_pass();
            }
        }
        !is_held && !self.record.are_writes_refused()
    }
}
