//! Whether the members reach this process by its advertised name.
//!
//! A pod gets a new IP address at each start, and DNS has the old one for a while. The node can then use the members,
//! but they cannot use it. If it were ready, the next node would be stopped, and the last one left without a quorum.
//! So `/readyz` waits for the members, once after each start. An advertised IP address needs no wait: gossip carries it.

use std::{collections::HashSet, time::Duration};

use parking_lot::Mutex;
use ringd_base::list;
use ringd_gossip::view_diff;
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    address::{DNS_CACHE_MAX, is_dns_name},
    id::NodeId,
    member::MemberStatus,
};
use tokio::time::{sleep, timeout};

use super::paths::{Paths, reachable};
use crate::{membership::LocalMember, stage::Running, survey};

/// Without a limit, one member with a broken resolver would keep every node that restarts from being ready.
const WAIT_MAX: Duration = DNS_CACHE_MAX;
const SURVEY_PAUSE: Duration = Duration::from_millis(200);
const ANSWER_TIME: Duration = Duration::from_secs(2);

pub(crate) enum Reached {
    /// With the members that have connected to this process.
    Awaited(HashSet<NodeId>),
    Done,
}

impl Reached {
    pub fn at_start(advertised: &str) -> Self {
        if is_dns_name(advertised) {
            Self::Awaited(HashSet::new())
        } else {
            Self::Done
        }
    }

    pub fn connected(&mut self, member: NodeId) {
        if let Self::Awaited(connected) = self {
            connected.insert(member);
        }
    }

    fn has_connected(&self, member: &NodeId) -> bool {
        matches!(self, Self::Awaited(connected) if connected.contains(member))
    }

    pub fn is_awaited(&self) -> bool {
        matches!(self, Self::Awaited(_))
    }
}

/// Waits until every running member has connected to this process and considers it alive.
pub(crate) async fn wait(
    node: &LocalMember,
    running: &Running,
    reached: &Mutex<Reached>,
    paths: &Mutex<Paths>,
) {
    if !reached.lock().is_awaited() {
        return;
    }
    let mut confirmed = HashSet::from([node.facts.id.clone()]);
    let all_confirm = async {
        loop {
            // Each member probes a process that is new to it, so none has to be asked to connect.
            let mut due = unconfirmed(paths, running, &confirmed);
            due.retain(|id| reached.lock().has_connected(id));
            let answers = survey::all(due, |id| confirm(node, running, id)).await;
            confirmed.extend(answers.into_iter().flatten());
            // a node without a quorum may not have found the members yet
            if !reachable::lacks_all_quorums(node, paths)
                && unconfirmed(paths, running, &confirmed).is_empty()
            {
                return;
            }
            sleep(SURVEY_PAUSE).await;
        }
    };
    let is_late = timeout(WAIT_MAX, all_confirm).await.is_err();
    let missing = unconfirmed(paths, running, &confirmed);
    if is_late && !missing.is_empty() {
        tracing::warn!(
            "{} did not reach this node at {} within {} s; /readyz stops waiting. Check DNS and firewalls with `ringmaster check`",
            list::with_commas(&missing),
            node.facts.address,
            WAIT_MAX.as_secs()
        );
    }
    *reached.lock() = Reached::Done;
}

/// A member that this node cannot reach either is not awaited: it would keep all nodes that restart from being ready.
fn unconfirmed(
    paths: &Mutex<Paths>,
    running: &Running,
    confirmed: &HashSet<NodeId>,
) -> Vec<NodeId> {
    let members = reachable::members(paths, running).into_iter();
    members.filter(|id| !confirmed.contains(id)).collect()
}

/// The member, if it considers this process alive. It may have marked it dead while DNS had the old address.
async fn confirm(node: &LocalMember, running: &Running, member: NodeId) -> Option<NodeId> {
    let marks = view_diff::digest_of(&running.gossip.members());
    let request = Request::Observe { marks };
    let peers = &running.peers;
    let answer = peers.call(&member, Class::Control, 0, request, ANSWER_TIME);
    let Ok(Response::Observed { sighting }) = answer.await else {
        return None;
    };
    let is_alive = match sighting.seen.iter().find(|seen| seen.id == node.facts.id) {
        Some(seen) => {
            seen.status == MemberStatus::Alive && seen.generation == running.gossip.generation()
        }
        // in a large cluster, the answer leaves out what both see alike
        None => sighting.left_out == 0,
    };
    is_alive.then_some(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_can_be_outdated() {
        for fixed in ["10.0.0.1:8081", "[::1]:8081", "localhost:8081"] {
            assert!(!Reached::at_start(fixed).is_awaited(), "{fixed}");
        }
        assert!(Reached::at_start("ringd-0.ringd-nodes:8081").is_awaited());
    }
}
