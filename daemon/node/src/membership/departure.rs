//! The end of a membership: the ring goes on without this node, so the node stops.
//!
//! Guarantees: the process exits with the reason, with code 0 after a requested leave and 1 when the node
//! was removed or replaced while it was down. Before it exits it sends the new ring to the members. Its
//! data directory does not start as a member again: the start exits with 2 or waits, so that no supervisor repeats it.

use std::time::Duration;

use futures_util::future::join_all;
use ringd_base::{failure::Failure, identity::Departure};
use ringd_rpc::{frames::Request, peers::Class};
use ringmaster_shared::{api::health::WaitingCause, event::EventCode, topology::Topology};

use crate::{
    lifecycle::{
        exit_reasons::{REJOIN, REJOIN_AFTER_LEAVE, sentence},
        state::Order,
    },
    membership::LocalMember,
    stage::Running,
};

/// For sending the new ring to each member; gossip reaches those that miss it.
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A readiness probe needs about this long to take a pod out of its service.
const LINGER: Duration = Duration::from_secs(15);

/// For a removed node that waits: in Kubernetes one pod cannot get a flag of its own.
const REJOIN_BY_ORDER: &str = "to join again with its data, send it POST /api/v1/admin/adopt with a seed; keep its \
                               data directory: writes that reached only this node are nowhere else";

/// Instead of the [refusal](crate::lifecycle::exit_reasons::departed), for a supervisor that restarts after every exit. Only an order or a signal ends it.
pub(crate) async fn wait<T>(node: &LocalMember, departure: &Departure) -> T {
    let id = &node.facts.id;
    let rejoin = if departure.as_asked {
        REJOIN_AFTER_LEAVE
    } else {
        REJOIN_BY_ORDER
    };
    let why = format!("{}; {rejoin}", sentence(id, departure));
    let waits = format!("an operator: {why}");
    let cause = if departure.as_asked {
        WaitingCause::Left
    } else {
        WaitingCause::NoMember
    };
    node.control.update(|facts| facts.wait_for(cause, waits));
    node.warn(EventCode::MemberLeft, why);
    std::future::pending().await
}

/// Whether the node waits after its removal. It may hold the only copy of writes, which a merge saves.
pub fn waits_after_removal(node: &LocalMember) -> bool {
    let departure = node.identity.departure();
    node.config.wait_after_leave && departure.is_some_and(|departure| !departure.as_asked)
}

/// Whether the node is handing over its data, and will stop afterwards.
pub fn is_leaving(node: &LocalMember) -> bool {
    let ring = node.topology.current();
    let change = ring.as_ref().and_then(|ring| ring.transition.as_ref());
    change.is_some_and(|change| change.leaving.contains(&node.facts.id))
}

/// Waits until the node is out of the ring, and returns the order to stop.
pub(crate) async fn watch(node: &LocalMember, running: &Running) -> Option<Order> {
    let mut rings = node.topology.watch();
    loop {
        let ring = rings.borrow_and_update().clone();
        if let (Some(departure), Some(ring)) = (node.identity.departure(), ring) {
            push_ring(running, &ring).await;
            return Some(end(node, &departure).await);
        }
        rings.changed().await.ok()?;
    }
}

async fn end(node: &LocalMember, departure: &Departure) -> Order {
    let id = &node.facts.id;
    let reason = sentence(id, departure);
    if departure.as_asked {
        let why = reason.clone();
        node.info(EventCode::MemberLeft, reason);
        if node.config.wait_after_leave {
            node.control.update(|facts| facts.lingers = true);
            tokio::time::sleep(LINGER).await;
        }
        Order::Stop { why }
    } else {
        node.error(EventCode::MemberLeft, reason.clone());
        Order::Fail(Failure::Failed(format!(
            "{reason}; an operator removed or replaced it while it was down; {REJOIN}"
        )))
    }
}

/// Sends the ring to all reachable members, in case this node is among the first to have it.
async fn push_ring(running: &Running, ring: &Topology) {
    let (members, peers) = (running.gossip.members(), &running.peers);
    let states = members.iter().map(|m| &m.state);
    let reachable = states.filter(|m| m.status.is_reachable() && ring.contains(&m.id));
    let calls = reachable.map(|m| {
        let topology = ring.clone();
        let push = Request::PushTopology { topology };
        peers.call(&m.id, Class::Control, ring.epoch, push, PUSH_TIMEOUT)
    });
    join_all(calls).await;
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;
    use ringd_base::identity::IdentityStore;
    use ringmaster_shared::topology::{ChangeKind, RingMember, Step, Transition};
    use tempfile::TempDir;
    use test_base::ids::id;

    use super::*;
    use crate::lifecycle::exit_reasons::departed;

    /// A ring that `b` is leaving by a change of this `kind`, and the ring after the change.
    fn departing(kind: ChangeKind) -> (Topology, Topology) {
        let mut ring = topology(&["a", "b"]);
        ring.table = vec![vec![0, 1]; ring.table.len()];
        let mut done = topology(&["a"]);
        done.table = vec![vec![0]; ring.table.len()];
        done.epoch = ring.epoch + 2;
        ring.transition = Some(Transition {
            kind,
            step: Step::Dual,
            joining: vec![],
            leaving: vec![id("b")],
            target: done.table.clone(),
        });
        ring.epoch += 1;
        (ring, done)
    }

    #[test]
    fn the_data_directory_records_that_its_node_is_out_and_how() {
        for (kind, as_asked) in [(ChangeKind::Leave, true), (ChangeKind::Remove, false)] {
            let dir = TempDir::new().expect("temp dir");
            let open = || IdentityStore::open(dir.path(), &id("b")).expect("opens");
            let (ring, done) = departing(kind);
            let identity = open();
            identity
                .set_cluster(ring.cluster_id.clone())
                .expect("writes");
            // a node that waits to join has not departed
            let mut before = done.clone();
            before.epoch = 1;
            identity.save_topology(&before).expect("writes");
            assert_eq!(identity.departure(), None);
            identity.save_topology(&ring).expect("writes");
            assert_eq!(identity.departure(), None);
            identity.save_topology(&done).expect("writes");
            drop(identity);
            let identity = open();
            let departure = identity.departure().expect("it has departed");
            assert_eq!(
                (departure.epoch, departure.as_asked),
                (done.epoch, as_asked)
            );
            let why = departed(&id("b"), &departure).to_string();
            assert!(
                why.contains("b ") && why.contains("empty --data-dir"),
                "{why}"
            );
        }
    }

    /// A node whose join was aborted can join again.
    #[test]
    fn an_aborted_join_is_not_a_departure() {
        let dir = TempDir::new().expect("temp dir");
        let identity = IdentityStore::open(dir.path(), &id("b")).expect("opens");
        let mut ring = topology(&["a"]);
        ring.table = vec![vec![0]; ring.table.len()];
        let mut during_join = ring.clone();
        during_join.members.push(RingMember {
            id: id("b"),
            ..ring.members[0].clone()
        });
        during_join.epoch += 1;
        during_join.transition = Some(Transition {
            kind: ChangeKind::Join,
            step: Step::Filling,
            joining: vec![id("b")],
            leaving: vec![],
            target: vec![vec![0, 1]; ring.table.len()],
        });
        identity
            .set_cluster(ring.cluster_id.clone())
            .expect("writes");
        identity.save_topology(&during_join).expect("writes");
        ring.epoch += 2;
        identity.save_topology(&ring).expect("writes");
        assert_eq!(identity.departure(), None);
    }
}
