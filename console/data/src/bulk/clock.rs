//! The time by which a restore judges deadlines. One wrong clock, of a node or of this machine, does not change it.
//!
//! Only the clocks of members count. The console may run on the machine of one, so its clock confirms nothing.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use ringmaster_client::{Client, admin::Node};
use ringmaster_ops::collect::snapshot::clusters;
use ringmaster_shared::api::{health::StatusResponse, ring::RingResponse};

use super::Cluster;

/// Readings of correct clocks differ by no more.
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

    /// The clock of this machine if it agrees with this reading, because that has only whole seconds.
    #[must_use]
    pub fn refined(self) -> Self {
        let own = Timestamp::now();
        if self.now().duration_since(own).as_secs() == 0 {
            Self::at(own)
        } else {
            self
        }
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

    /// The nodes' time, if the clock of this machine contradicts it. `status` was just read.
    pub async fn differing_time(
        &self,
        status: &StatusResponse,
    ) -> anyhow::Result<Option<Timestamp>> {
        if Clock::of(status).own_error().is_none() {
            return Ok(None);
        }
        let clock = self.clock(&self.ring().await?).await?;
        Ok(clock.own_error().map(|_| clock.now()))
    }

    pub async fn clock(&self, ring: &RingResponse) -> anyhow::Result<Clock> {
        let status = self.patient.read(Node::status).await?;
        let first = Clock::of(&status);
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
        Ok(median(nodes))
    }
}

/// For times that a subcommand shows or asks about. It asks further nodes only if the first contradicts this machine.
pub async fn cluster_time(client: &Client) -> anyhow::Result<Timestamp> {
    let mut clock = Clock::of(&client.read(Node::status).await?);
    if clock.own_error().is_some() {
        let cluster = Cluster::new(client, |_| {});
        clock = cluster.clock(&cluster.ring().await?).await?;
    }
    Ok(clock.refined().now())
}

/// Of two, the earlier one: in the cluster too, a value is due only when two clocks have reached its deadline.
fn median(mut nodes: Vec<Clock>) -> Clock {
    nodes.sort_by_cached_key(|clock| clock.now());
    nodes[(nodes.len() - 1) / 2]
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, nobody, ok};
    use ringmaster_shared::{api::ring::ring_response, member::Lifecycle};

    use super::*;
    use crate::fixture::{self, procedure::status};

    const RIGHT: i64 = 1_000_000_000;

    /// Of members with these clocks. The first one is the only endpoint, and those without a clock are down.
    async fn clock_of(timestamps: &[i64]) -> Clock {
        let mut ring = ring_response(&fixture::topology(3));
        let mut nodes = Vec::new();
        for member in &mut ring.nodes {
            member.address = nobody();
        }
        for (member, &timestamp) in ring.nodes.iter_mut().zip(timestamps) {
            let status = StatusResponse {
                timestamp,
                ..status(member.id.as_str(), Lifecycle::Serving, 5)
            };
            let node = FakeNode::start(move |_, _| ok(&status)).await;
            member.address.clone_from(&node.address);
            nodes.push(node);
        }
        let cluster = Cluster::new(&fixture::client(&[nodes[0].address.clone()]), |_| {});
        cluster.clock(&ring).await.expect("read")
    }

    #[tokio::test]
    async fn one_wrong_clock_is_outvoted() {
        for timestamps in [[0, RIGHT, RIGHT], [RIGHT, 2 * RIGHT, RIGHT]] {
            let clock = clock_of(&timestamps).await;
            assert_eq!(clock.time.as_second(), RIGHT + 1, "{timestamps:?}");
        }
    }

    /// The clock of this machine is years ahead.
    #[tokio::test]
    async fn the_console_does_not_confirm_the_clock_of_its_own_machine() {
        let here = Timestamp::now().as_second();
        for timestamps in [
            &[here, RIGHT, RIGHT][..],
            &[here, RIGHT],
            &[RIGHT, here],
            &[RIGHT],
        ] {
            let clock = clock_of(timestamps).await;
            assert_eq!(clock.time.as_second(), RIGHT + 1, "{timestamps:?}");
            assert!(clock.own_error().is_some());
        }
    }
}
