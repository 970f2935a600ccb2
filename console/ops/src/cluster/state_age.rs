//! Since when a member is in the state that the console shows for it.

use jiff::Timestamp;
use ringmaster_shared::{
    api::membership::MemberInfo,
    member::{Lifecycle, MemberStatus},
};

/// `None` if that is not known. Gossip dates a member's status, but not its lifecycle. The two agree only
/// for the lifecycles in which a process starts. A node that restarts forgets since when a member is dead.
pub fn state_since(member: &MemberInfo) -> Option<Timestamp> {
    use Lifecycle::{Candidate, Joining, Standby};
    let is_first = matches!(member.lifecycle, Joining | Candidate | Standby);
    let is_dated =
        (member.status != MemberStatus::Alive || is_first) && !super::members::is_unseen(member);
    is_dated.then_some(member.status_since)
}
