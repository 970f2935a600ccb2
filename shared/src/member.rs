//! Membership types of gossip.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use xxhash_rust::xxh3::Xxh3;

use crate::id::{Epoch, Generation, Incarnation, NodeId};

/// Status of a member according to the failure detector. It never causes data to move.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum MemberStatus {
    /// Responds to probes.
    Alive,
    /// Did not respond to direct and indirect probes; marked dead unless it refutes this.
    Suspected,
    /// Did not refute the suspicion within the timeout.
    Dead,
    /// Stopped on purpose; expected to return.
    Stopped,
    /// Left the ring permanently.
    Left,
}

impl MemberStatus {
    /// Whether nodes send it requests.
    pub fn is_reachable(self) -> bool {
        matches!(self, Self::Alive | Self::Suspected)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspected => "suspected",
            Self::Dead => "dead",
            Self::Stopped => "stopped",
            Self::Left => "left",
        }
    }
}

/// Prefix of `waiting_for` on a node that drains in order to stop. Consoles read the purpose of the stop after it.
pub const STOPPING_REASON: &str = "it is about to stop";
/// In the `waiting_for` of a node that has left the ring with all its data handed over: before it stops, and after
/// each later start.
pub const HAS_LEFT: [&str; 2] = [
    "load balancers to notice that it has left",
    "all its data was handed over",
];

/// The `waiting_for` of a node that the ring has dropped, until it has stopped.
pub const IS_NO_MEMBER: &str = "it is no longer a member of the ring";

/// Lifecycle state of a node, reported by itself.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Lifecycle {
    /// Known to the members but not in the ring: an operator must add it (`--join manual`).
    Candidate,
    /// Not in the ring yet: waits for a seed or for its data.
    Joining,
    /// Lost its data and re-replicates it; does not count towards read quorums.
    Recovering,
    /// Fully operational.
    Serving,
    /// Completes running requests and accepts no new ones from clients.
    Draining,
    /// Only its port responds; waits for a request to start.
    Standby,
    /// Stopped on purpose.
    Stopped,
}

impl Lifecycle {
    /// Whether replica reads and writes may be sent to it.
    pub fn replicates(self) -> bool {
        matches!(
            self,
            Self::Candidate | Self::Joining | Self::Recovering | Self::Serving | Self::Draining
        )
    }

    /// Whether its responses count towards a quorum: it replicates and has not lost its data.
    pub fn counts_for_quorum(self) -> bool {
        self.replicates() && self != Self::Recovering
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Candidate => "candidate",
            Self::Joining => "joining",
            Self::Recovering => "recovering",
            Self::Serving => "serving",
            Self::Draining => "draining",
            Self::Standby => "standby",
            Self::Stopped => "stopped",
        }
    }
}

/// Load summary of a node, distributed with gossip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Load {
    /// Keys with a value on this node.
    pub keys: u64,
    /// Bytes of data on disk, without what is only reserved. Ring changes are planned with it.
    pub bytes_on_disk: u64,
    /// Client writes per second that this node coordinated recently.
    pub puts_per_s: u32,
    /// The same for client reads.
    pub gets_per_s: u32,
    /// 99th percentile latency of client requests, microseconds; 0 without requests.
    pub p99_us: u32,
    /// Pending hints for other nodes.
    pub hints: u32,
}

/// The properties of a member that [`membership_digest`] covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DigestEntry<'a> {
    pub id: &'a NodeId,
    pub address: &'a str,
    pub generation: Generation,
    pub status: MemberStatus,
}

/// Sixteen hex digits, equal on two nodes with the same view of all members. Ignores members that
/// left, and the order of `entries`.
pub fn membership_digest<'a>(entries: impl IntoIterator<Item = DigestEntry<'a>>) -> String {
    let mut entries: Vec<_> = entries
        .into_iter()
        .filter(|e| e.status != MemberStatus::Left)
        .collect();
    entries.sort_by(|a, b| a.id.cmp(b.id));
    let mut hasher = Xxh3::new();
    for e in entries {
        hasher.update(e.id.as_str().as_bytes());
        hasher.update(&[0]);
        hasher.update(e.address.as_bytes());
        hasher.update(&[0]);
        hasher.update(&e.generation.to_le_bytes());
        hasher.update(e.status.as_str().as_bytes());
    }
    format!("{:016x}", hasher.digest())
}

/// Precedence of claims about a node: the later generation wins, then the later refutation.
pub type Freshness = (Generation, Incarnation);

/// The topology of a node, as reported in gossip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStamp {
    pub epoch: Epoch,
    pub digest: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_content_only() {
        let (a, b) = (
            NodeId::new("a").expect("valid"),
            NodeId::new("b").expect("valid"),
        );
        let entry = |id, status| DigestEntry {
            id,
            address: "h:1",
            generation: 5,
            status,
        };
        let one = membership_digest([
            entry(&a, MemberStatus::Alive),
            entry(&b, MemberStatus::Alive),
        ]);
        let two = membership_digest([
            entry(&b, MemberStatus::Alive),
            entry(&a, MemberStatus::Alive),
        ]);
        let three = membership_digest([
            entry(&a, MemberStatus::Alive),
            entry(&b, MemberStatus::Dead),
        ]);
        let left = membership_digest([
            entry(&a, MemberStatus::Alive),
            entry(&b, MemberStatus::Left),
        ]);
        assert_eq!(one, two);
        assert_ne!(one, three);
        assert_eq!(left, membership_digest([entry(&a, MemberStatus::Alive)]));
    }
}
