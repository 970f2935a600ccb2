//! The time by which a restore judges deadlines. One wrong clock, of a node or of this machine, does not change it.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use ringmaster_client::admin::Node;
use ringmaster_shared::api::{health::StatusResponse, ring::RingResponse};

use super::Cluster;
use crate::snapshot::clusters;

/// A node whose clock is this close to the console's is believed without asking the others.
const AGREEMENT: Duration = Duration::from_secs(3);

/// A reading of a clock, continued by the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    time: Timestamp,
    read: Instant,
}

impl Clock {
    pub fn at(time: Timestamp) -> Self {
        let read = Instant::now();
        Self { time, read }
    }

    /// Nodes report whole seconds. Rounded up, the time is never behind, so no due value counts as live.
    fn of(status: &StatusResponse) -> Self {
        let time = Timestamp::from_second(status.timestamp.saturating_add(1));
        Self::at(time.unwrap_or(Timestamp::MAX))
    }

    pub fn now(self) -> Timestamp {
        let elapsed = SignedDuration::try_from(self.read.elapsed()).unwrap_or_default();
        self.time.checked_add(elapsed).unwrap_or(Timestamp::MAX)
    }

    /// How far the clock of this machine is off, if that is more than the readings can explain.
    pub fn own_error(self) -> Option<Duration> {
        let error = self.now().duration_since(Timestamp::now()).unsigned_abs();
        (error > AGREEMENT).then_some(error)
    }
}

impl Cluster {
    pub async fn ring(&self) -> anyhow::Result<RingResponse> {
        Ok(self.patient.read(Node::ring).await?)
    }

    pub async fn clock(&self, ring: &RingResponse) -> anyhow::Result<Clock> {
        let status = self.patient.read(Node::status).await?;
        let first = Clock::of(&status);
        if first.own_error().is_none() {
            return Ok(first);
        }
        // the console may reach the nodes only at its endpoints, or have only one of them
        let members = ring.nodes.iter().map(|node| &node.address);
        let quick = &self.client.with_timeout(clusters::TIMEOUT);
        let cluster = &status.cluster.cluster_id;
        let ask = |address| async move {
            let status = quick.node(String::as_str(address)).status().await.ok()?;
            let clock = Clock::of(&status);
            (status.cluster.cluster_id == *cluster).then_some((status.node.id, clock))
        };
        let others = join_all(members.chain(quick.endpoints()).map(ask)).await;
        let mut nodes = vec![(status.node.id.clone(), first)];
        for (id, clock) in others.into_iter().flatten() {
            if nodes.iter().all(|(known, _)| *known != id) {
                nodes.push((id, clock));
            }
        }
        let nodes = nodes.into_iter().map(|(_, clock)| clock).collect();
        Ok(median(nodes, Clock::at(Timestamp::now())))
    }
}

/// The console's `own` clock only breaks a tie.
fn median(mut nodes: Vec<Clock>, own: Clock) -> Clock {
    nodes.extend(nodes.len().is_multiple_of(2).then_some(own));
    nodes.sort_by_cached_key(|clock| clock.now());
    nodes[nodes.len() / 2]
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, ok};
    use ringmaster_shared::{api::ring::ring_response, member::Lifecycle};

    use super::*;
    use crate::{fixture, procedure::fixture::status};

    /// The clock of this machine is years ahead of the nodes', and that of its only endpoint is years behind.
    #[tokio::test]
    async fn the_other_members_are_asked_when_the_endpoint_disagrees() {
        const RIGHT: i64 = 1_000_000_000;
        let mut ring = ring_response(&fixture::topology(3));
        let mut nodes = Vec::new();
        for (member, timestamp) in ring.nodes.iter_mut().zip([0, RIGHT, RIGHT]) {
            let status = StatusResponse {
                timestamp,
                ..status(member.id.as_str(), Lifecycle::Serving, 5)
            };
            let node = FakeNode::start(move |_, _| ok(&status)).await;
            member.address.clone_from(&node.address);
            nodes.push(node);
        }
        let cluster = Cluster::new(&fixture::client(&[nodes[0].address.clone()]), |_| {});
        let clock = cluster.clock(&ring).await.expect("read");
        assert_eq!(clock.time.as_second(), RIGHT + 1);
        assert!(clock.own_error().is_some());
    }

    #[test]
    fn one_wrong_clock_is_outvoted() {
        const RIGHT: i64 = 1_000_000;
        let clock = |second| Clock::at(Timestamp::from_second(second).expect("a time"));
        for wrong in [0, 2 * RIGHT] {
            for (nodes, own) in [
                (&[RIGHT][..], wrong),
                (&[RIGHT, RIGHT], wrong),
                (&[wrong, RIGHT], RIGHT),
                (&[wrong, RIGHT, RIGHT], wrong),
            ] {
                let chosen = median(nodes.iter().copied().map(clock).collect(), clock(own));
                assert_eq!(chosen.time.as_second(), RIGHT, "{nodes:?} and {own}");
            }
        }
    }
}
