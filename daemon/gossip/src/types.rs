//! Types of the gossip interface: claims about members, this node's view of them, and its own
//! health.

use std::sync::Arc;

use jiff::Timestamp;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::id::{Generation, NodeId};

use super::report;

/// A member as this node sees it, itself included.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberView {
    pub state: Arc<MemberState>,
    pub last_seen: Timestamp,
    pub status_since: Timestamp,
    /// Messages received from it in this generation.
    pub heartbeat_seq: u64,
    pub evidence: Evidence,
}

impl MemberView {
    /// Why it is suspected or dead, as a sentence.
    pub fn reason(&self) -> Option<String> {
        let doubts = &self.evidence;
        report::reason(self.state.status, &doubts.accusers, doubts.silent_ms)
    }
}

/// Evidence against a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Nodes that got no answer from it, while it is suspected or dead.
    pub accusers: Vec<NodeId>,
    /// How long it had been silent when its status changed; 0 if unknown.
    pub silent_ms: u64,
    /// It answers over TCP, but not over UDP.
    pub udp_blocked: bool,
    /// Its answers over UDP reach this node only through others.
    pub only_relayed: bool,
}

/// A sign that the fault may lie with this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthSign {
    /// A probe got no answer, not even nacks from the nodes asked for an indirect probe.
    MissedAcks,
    /// Other nodes suspected this node or marked it dead.
    RefutedSuspicion,
    /// This node was paused or starved: its own timers fired late.
    Stalled,
}

impl HealthSign {
    pub const ALL: [Self; 3] = [Self::MissedAcks, Self::RefutedSuspicion, Self::Stalled];
}

/// This node's local health (Lifeguard).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthView {
    /// 0 is healthy; a probe takes `score + 1` intervals.
    pub score: u32,
    pub score_max: u32,
    /// What raised the score since it was last 0, the most frequent first.
    pub reasons: Vec<HealthReason>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthReason {
    pub sign: HealthSign,
    /// How often; for missed answers, the number of answers missed.
    pub times: u64,
}

/// What gossip asks of the node, beyond the member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipNotice {
    /// Another live process uses this node's id with a later generation: one of them must stop.
    Superseded {
        address: String,
        generation: Generation,
    },
}

/// Sorted by id.
pub type Members = Arc<Vec<MemberView>>;
