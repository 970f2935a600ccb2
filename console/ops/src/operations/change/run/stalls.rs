//! Reads from the nodes' events why a ring change does not advance. Only the node that drives it knows that.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use ringmaster_client::{
    Client,
    admin::{EventMark, Identity},
};
use ringmaster_shared::event::{Event, EventCode};
use tokio::time::Instant;

const READ_EVERY: Duration = Duration::from_secs(2);

pub struct Stalls {
    /// By the address of the node.
    marks: BTreeMap<String, EventMark>,
    reported: BTreeSet<String>,
    next_read: Instant,
}

impl Stalls {
    pub fn new() -> Self {
        Self {
            marks: BTreeMap::new(),
            reported: BTreeSet::new(),
            next_read: Instant::now() + READ_EVERY,
        }
    }

    /// The messages that it has not returned yet. Asks the nodes only if that is due.
    pub async fn read(&mut self, client: &Client, cluster: &str, nodes: &[String]) -> Vec<String> {
        if Instant::now() < self.next_read {
            return Vec::new();
        }
        let mark = |at| self.marks.get(at).copied().unwrap_or_default();
        let logs = nodes.iter().map(|at| {
            client
                .node(at)
                .expecting(Identity::of_cluster(cluster))
                .new_events(mark(at))
        });
        let logs = join_all(logs).await;
        self.next_read = Instant::now() + READ_EVERY;
        let mut new = Vec::new();
        for (at, log) in nodes.iter().zip(logs) {
            let Ok((events, mark)) = log else { continue };
            self.marks.insert(at.clone(), mark);
            new.extend(latest_stall(events).filter(|why| self.reported.insert(why.clone())));
        }
        new
    }
}

/// `None` if a change has begun or ended since.
fn latest_stall(events: Vec<Event>) -> Option<String> {
    use EventCode::{RingChangeStalled, RingChangeStarted, RingChanged};
    let is_of_ring =
        |e: &Event| matches!(e.code, RingChangeStalled | RingChangeStarted | RingChanged);
    let latest = events.into_iter().rfind(is_of_ring)?;
    (latest.code == RingChangeStalled).then_some(latest.message)
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, ok};
    use ringmaster_shared::event::Severity;
    use serde_json::json;

    use super::*;
    use crate::fixture;

    #[tokio::test]
    async fn only_a_stall_of_the_current_change_is_reported_once() {
        use EventCode::{MemberDead, RingChangeStalled as Stalled, RingChangeStarted as Started};
        for (codes, reports) in [
            ([Started, Stalled, MemberDead], 1),
            ([Stalled, Started, MemberDead], 0),
        ] {
            let events =
                codes.map(|code| fixture::event(1, code, Severity::Warning, "node-1", "why"));
            let page =
                json!({"current_node": "node-1", "events": events, "next": 3, "truncated": false});
            let status = fixture::cluster(3).status.expect("a status").value;
            let node = FakeNode::start(move |request, _| match request {
                "GET /api/v1/status" => ok(&status),
                _ => ok(&page),
            })
            .await;
            let (nodes, mut stalls) = ([node.address.clone(), fake_node::nobody()], Stalls::new());
            for count in [reports, 0] {
                stalls.next_read = Instant::now();
                assert_eq!(
                    stalls
                        .read(&fixture::client(&[]), fixture::CLUSTER, &nodes)
                        .await,
                    vec!["why"; count]
                );
            }
        }
    }
}
