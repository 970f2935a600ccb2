//! Requests the status of every node: at intervals, and at once when the feed reports a change.

use std::time::Duration;

use ringmaster_client::admin::{EventMark, ObservationScope};
use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse},
    event::Event,
    load_history::STEP_S,
};
use tokio::time::sleep;

use super::{Driver, Gone, Update};
use crate::{
    cluster::{FailureCause, NodeReport, Report, same_address},
    collect::link::{
        Input, LARGE_FROM,
        ask::{Wanted, ask},
    },
};

/// Interval of status requests to a node, in a cluster of up to [`NODES_AT_FULL_PACE`].
const ASK_INTERVAL_MS: u64 = 2_000;
/// How often the console looks which requests are due.
pub(super) const ASK_TICK_MS: u64 = ASK_INTERVAL_MS / 4;
/// In larger clusters the interval grows, so that the load stays the same.
const NODES_AT_FULL_PACE: u64 = 20;

impl<M: From<Update>> Driver<M> {
    /// Requests the status of the members whose state has changed, and in a small cluster of all: each status has
    /// its node's view of the others. Otherwise a frame would mix the moments before and after the change.
    pub(super) fn ask_changed(&mut self, members: &MembersResponse) {
        let members = members.cluster_members.values();
        let now = members.map(|m| (m.address.clone(), (m.status, m.lifecycle, m.generation)));
        let before = std::mem::replace(&mut self.states, now.collect());
        let is_small = self.states.len() as u64 <= NODES_AT_FULL_PACE;
        let mut is_due = false;
        for (changed, was) in before {
            if self.states.get(&changed).is_some_and(|is| *is != was) {
                self.asked_ms
                    .retain(|at, _| !is_small && !same_address(at, &changed));
                is_due = true;
            }
        }
        if is_due {
            self.ask_nodes();
        }
    }

    /// Requests the status of all nodes when a restart ends, because their last ones still report it.
    pub(super) fn ask_after_restart(&mut self, status: &StatusResponse) {
        let is_restarting = status.node.procedure.is_some();
        if std::mem::replace(&mut self.is_restarting, is_restarting) && !is_restarting {
            self.asked_ms.clear();
            self.ask_nodes();
        }
    }

    /// Requests the status of every node that is due, and the membership views from the connected one.
    pub(super) fn ask_nodes(&mut self) {
        let addresses = self.link.addresses();
        let now_ms = self.now_ms();
        let interval_ms = ask_interval_ms(addresses.len());
        self.asked_ms.retain(|a, _| addresses.contains(a));
        self.event_marks.retain(|a, _| addresses.contains(a));
        self.without_gap.retain(|a| addresses.contains(a));
        self.cluster_ids.others.retain(|a, _| addresses.contains(a));
        let current = self.link.endpoint().map(str::to_owned);
        let observed = if addresses.len() < LARGE_FROM {
            ObservationScope::All
        } else {
            ObservationScope::Trouble
        };
        for address in addresses {
            let last = self.asked_ms.get(&address);
            let is_first = last.is_none();
            let late_ms = last.map_or(0, |at| now_ms.saturating_sub(at + interval_ms));
            if late_ms > STEP_S * 1000 {
                // this program was suspended
                self.without_gap.remove(&address);
            }
            let due = last.is_none_or(|at| now_ms >= at + interval_ms);
            if !due || !self.asking.insert(address.clone()) {
                continue;
            }
            // a node whose pauses are in step with the requests would seem fast
            let shift = rand::random_range(0..=interval_ms / 2);
            let asked_ms = (now_ms + interval_ms / 4).saturating_sub(shift);
            self.asked_ms.insert(address.clone(), asked_ms);
            let delay = if is_first {
                0
            } else {
                rand::random_range(0..ASK_TICK_MS)
            };
            let mark = self.event_marks.get(&address).copied().unwrap_or_default();
            let observe = (current.as_ref() == Some(&address)).then_some(observed);
            let wanted = Wanted {
                cluster_ids: self.cluster_ids.clone(),
                mark,
                observe,
                history: !self.without_gap.contains(&address),
            };
            let (client, seen) = (self.client.clone(), self.seen.clone());
            self.tasks.spawn(async move {
                sleep(Duration::from_millis(delay)).await;
                ask(client, address, wanted, interval_ms, seen).await;
            });
        }
    }

    pub(super) async fn asked(
        &mut self,
        report: NodeReport,
        events: Option<(Vec<Event>, EventMark)>,
    ) -> Result<(), Gone> {
        let address = report.address.clone();
        self.asking.remove(&address);
        let status = report.result.as_ref();
        let id = status.map(|status| status.cluster.cluster_id.as_str());
        self.cluster_ids.record(&address, id.ok());
        let result = id.map_err(Clone::clone);
        let result = result.and_then(|id| self.cluster_ids.check(id));
        if result.is_err() {
            self.without_gap.remove(&address);
        }
        if let Some((events, mark)) = events.filter(|_| result.is_ok()) {
            self.event_marks.insert(address.clone(), mark);
            if !events.is_empty() {
                self.send(Update::Report(Report::Events(events))).await?;
            }
        }
        let result = result.map_err(|why| (why, report.cause.unwrap_or(FailureCause::Other)));
        self.send(Update::Report(Report::Node(Box::new(report))))
            .await?;
        self.input(Input::Asked { address, result }).await
    }
}

fn ask_interval_ms(nodes: usize) -> u64 {
    ASK_INTERVAL_MS * (nodes as u64).div_ceil(NODES_AT_FULL_PACE).max(1)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use ringmaster_shared::{
        feed::{Frame, FrameBody, Snapshot},
        member::Lifecycle,
    };
    use tokio::sync::mpsc;

    use super::*;
    use crate::{collect::link::driver::SEEN_QUEUE, fixture};

    #[tokio::test]
    async fn a_node_is_asked_at_once_when_the_feed_reports_another_lifecycle() {
        let address = fake_node::nobody();
        let (out, _updates) = mpsc::channel::<Update>(SEEN_QUEUE);
        let (seen, _reports) = mpsc::channel(SEEN_QUEUE);
        let client = fixture::client(std::slice::from_ref(&address));
        let mut driver = Driver::new(&client, Instant::now(), out, seen);
        assert!(driver.input(Input::Tick).await.is_ok());
        let feed = *driver.feeds.keys().next().expect("a feed is opened");
        let cluster = fixture::cluster(1);
        for (seq, (lifecycle, is_asked)) in (1..).zip([
            (Lifecycle::Draining, false),
            (Lifecycle::Draining, false),
            (Lifecycle::Serving, true),
        ]) {
            // never due by itself
            driver.asked_ms.insert(address.clone(), u64::MAX / 2);
            let mut members = cluster.members.clone().expect("members").value;
            for member in members.cluster_members.values_mut() {
                (member.address, member.lifecycle) = (address.clone(), lifecycle);
            }
            let body = FrameBody::Snapshot(Box::new(Snapshot {
                status: cluster.status.clone().expect("a status").value,
                members,
                ring: cluster.ring.clone().expect("a ring").value,
                events: Vec::new(),
            }));
            let time = fixture::utc();
            let frame = Box::new(Frame { seq, time, body });
            assert!(driver.frame(feed, frame).await.is_ok());
            assert_eq!(driver.asking.contains(&address), is_asked, "frame {seq}");
        }
    }
}
