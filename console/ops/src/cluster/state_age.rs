//! Since when a member is in the state that the console shows for it.

use jiff::Timestamp;
use ringmaster_shared::{
    api::membership::{MemberInfo, MembersResponse},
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

/// A node of 0.2.0 or earlier dates its own status from its start, also in the last report before it ends. That
/// report is the time of the stop.
pub(super) fn date_own_stop(members: &mut MembersResponse) {
    let own = members.cluster_members.get_mut(&members.current_node);
    if let Some(own) = own.filter(|own| !own.status.is_reachable()) {
        own.status_since = own.last_seen;
    }
}
