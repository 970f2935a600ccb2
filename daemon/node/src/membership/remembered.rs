//! Persists the member list, so that the next start finds its cluster without a seed.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::identity::RememberedMember;
use ringd_gossip::{MemberView, Members};
use ringd_rpc::names;
use ringmaster_shared::{id::NodeId, member::MemberStatus, topology::Topology};
use tokio::time::{sleep, timeout};

use crate::{data_dir::on_disk, membership::LocalMember, stage::Running};

/// Changes of the member list within this time are written together.
const REMEMBER_AFTER: Duration = Duration::from_secs(1);
/// How often the addresses of the members' names are compared with those written.
const COMPARE_NAMES_EVERY: Duration = Duration::from_secs(30);

pub async fn persist(node: &LocalMember, running: &Running) {
    let mut lists = running.gossip.watch();
    let known = |m: &RememberedMember| (m.id.clone(), m.address.clone(), m.resolved.clone());
    let mut written: BTreeSet<_> = node.identity.remembered().iter().map(known).collect();
    loop {
        let members = remembered(node, &lists.borrow_and_update().clone());
        let now: BTreeSet<_> = members.iter().map(known).collect();
        if now != written {
            if let Err(why) =
                on_disk(&node.identity, move |identity| identity.remember(members)).await
            {
                tracing::warn!("cannot write the member list: {why}");
            }
            written = now;
        }
        if let Ok(Err(_)) = timeout(COMPARE_NAMES_EVERY, lists.changed()).await {
            return;
        }
        sleep(REMEMBER_AFTER).await;
    }
}

fn remembered(node: &LocalMember, members: &Members) -> Vec<RememberedMember> {
    let seen = members
        .iter()
        .map(|m| &m.state)
        .filter(|m| m.id != node.facts.id && m.status != MemberStatus::Left)
        .map(|m| RememberedMember {
            resolved: names::last(&m.address),
            ..RememberedMember::new(m.id.clone(), m.address.clone())
        });
    let ring = node.topology.current();
    let mut before = node.identity.remembered();
    before.retain(|m| is_unseen(&m.id, members, ring.as_deref()));
    seen.chain(before).collect()
}

/// Whether a member of the ring is missing in the list, because gossip has not found it since the start.
/// What is known of it is kept.
pub fn is_unseen(id: &NodeId, members: &[MemberView], ring: Option<&Topology>) -> bool {
    let seen = members.iter().any(|m| m.state.id == *id);
    !seen && ring.is_none_or(|ring| ring.contains(id))
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::{member_view, topology};
    use ringmaster_shared::member::Lifecycle;
    use test_base::ids::id;

    use super::*;

    #[test]
    fn only_members_of_the_ring_can_be_unseen() {
        let ring = topology(&["a", "b", "c"]);
        let members = [member_view("b", MemberStatus::Dead, Lifecycle::Serving)];
        let unseen = |name: &str| is_unseen(&id(name), &members, Some(&ring));
        assert!(unseen("c"), "gossip has not found it yet");
        assert!(!unseen("b"));
        assert!(!unseen("d"), "it left the ring");
        assert!(is_unseen(&id("d"), &members, None), "no ring is known");
    }
}
