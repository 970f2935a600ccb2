//! Messages between nodes while a cluster forms: which node may found it, and which of two clusters
//! is kept. The rules are in `node/membership/formation/rules.rs` and `auto_merge.rs`.

use ringd_base::identity::FoundingClaim;
use ringmaster_shared::id::{ClusterId, Generation, NodeId};
use serde::{Deserialize, Serialize};

use crate::frames::MemberState;

/// Longer address lists are truncated.
pub const ADDRESSES_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FormationRequest {
    /// Asks for the receiver's [`Standing`].
    Standing,
    /// Asks the receiver to support this founding claim, and no other one until the founder
    /// withdraws it.
    Support { claim: FoundingClaim, from: Signed },
    /// Asks the receiver to merge its cluster, which must hold no data, into the cluster of these
    /// seeds.
    Merge { seeds: Vec<String>, from: Signed },
    /// Asks whether a UDP datagram with this number has arrived.
    Heard { number: u64 },
    /// Asks whether the receiver reaches the sender's address, as it would test before admitting it.
    Reaches { from: Signed },
}

/// The sender, with a proof that it holds a gossip key, as in a join request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Signed {
    pub member: MemberState,
    pub proof: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FormationResponse {
    Standing(Box<Standing>),
    Agreed,
    Declined { reason: String },
}

/// A node's cluster membership and founding state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub node_id: NodeId,
    pub generation: Generation,
    pub cluster_id: Option<ClusterId>,
    /// The node is the only member of its cluster and stores no data.
    pub vacant: bool,
    /// The node's seeds, configured or discovered, without itself.
    pub seeds: Vec<String>,
    /// The founding claim that the node supports.
    pub claim: Option<FoundingClaim>,
}
