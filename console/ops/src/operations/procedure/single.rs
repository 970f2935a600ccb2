//! Waits until an admin command has had its effect on a single node. Other members may be down in the meantime.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use ringmaster_client::{Client, admin::REPORT_SILENCE_AFTER};
use ringmaster_shared::{
    api::{
        health::{StatusResponse, WaitingCause},
        ring::ClusterResponse,
    },
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    Gate,
    gate_timeout::GateTimeout,
    rolling::{not_back, seen_serving},
    runner::poll_pause,
};
use crate::{
    cluster::{paths::takes_part, state::describe_state},
    collect::{Collector, Probes, Snapshot},
    operations::order::{NodeOrder, NodeResult},
};

/// A peer that has not seen an effect by then is cut off, which is no failure of the command.
pub(crate) const SEEN_WITHIN: Duration = Duration::from_secs(10);
const NEW_ADDRESS_PROBED_FOR: Duration = Duration::from_secs(2);

/// Returns the state of the node once the next command can rely on it, or why it has not reached that. `None` for an
/// order whose response already shows its effect. `before` was taken before the order. `report` gets the reason if
/// the wait lasts some seconds, and again when that changes.
pub async fn wait_for_effect(
    client: &Client,
    before: &Snapshot,
    sent: &NodeResult,
    order: &NodeOrder,
    report: impl Fn(&str),
) -> Option<Result<String, String>> {
    let node = &sent.node_id;
    let lifecycle = before.status_of(node).map(|status| status.node.lifecycle);
    let waits = matches!(lifecycle, Some(Lifecycle::Standby | Lifecycle::Joining));
    let has_cluster = before
        .status_of(node)
        .is_some_and(|own| !own.cluster.cluster_id.is_empty());
    let gate: fn(&Snapshot, &Snapshot, &NodeId, Duration) -> Gate = match order {
        NodeOrder::Restart => |before, now, node, waited| {
            still_waits(before, now, node, waited).unwrap_or_else(|| is_back(before, now, node))
        },
        NodeOrder::Standby { .. } => |before, now, node, _| is_in_standby(before, now, node),
        NodeOrder::Start if waits => |_, now, node, waited| has_started(now, node, waited),
        // it returns to its own cluster, whichever the seed belongs to
        NodeOrder::Seed(_) if waits && has_cluster => {
            |_, now, node, waited| has_started(now, node, waited)
        }
        NodeOrder::Seed(_) if lifecycle != Some(Lifecycle::Serving) => {
            |_, now, node, waited| has_joined(now, node, waited)
        }
        _ => return None,
    };
    let mut addresses: Vec<String> = before.answering().map(|(t, _)| t.address.clone()).collect();
    let is_new = |(_, view): &(&str, &ClusterResponse)| {
        view.status.node.id == *node && view.status.cluster.cluster_id.is_empty()
    };
    addresses.extend(
        before
            .all_views()
            .filter(is_new)
            .map(|(at, _)| at.to_owned()),
    );
    addresses.extend(sent.moves_to.clone());
    let mut members = before.targets.clone();
    if let [only] = &mut members[..] {
        // with a new seed in its settings, it may merge into another cluster when it starts
        only.cluster.clear();
    }
    let collector = Collector::new(&client.with_endpoints(&addresses)).expecting(&members);
    let (began, mut timeout) = (Instant::now(), GateTimeout::new(Duration::ZERO));
    let (mut new_address, mut reported) = (NewAddress::default(), Reported::default());
    loop {
        let mut now = collector.endpoints().await;
        now.targets.clone_from(&members);
        if let Some(new) = &sent.moves_to
            && now.answer_at(new).is_some_and(|answer| answer.view.is_ok())
            && let Some(target) = now.targets.iter_mut().find(|target| target.id == *node)
        {
            target.address.clone_from(new);
        }
        let mut gate = gate(before, &now, node, began.elapsed());
        let known = before.target(node).map(|target| &target.advertised);
        let has_moved = now
            .status_of(node)
            .is_some_and(|own| takes_part(own.node.lifecycle) && Some(&own.node.address) != known);
        if has_moved && matches!(order, NodeOrder::Restart | NodeOrder::Start) {
            collector.probe_paths(&mut now, Probes::All).await;
            let is_met = matches!(gate, Gate::Met(_));
            gate = new_address.gate(&now, node, is_met).unwrap_or(gate);
        }
        if let Gate::Met(state) = gate {
            return Some(Ok(match (order, &sent.moves_to) {
                // a node in standby does not gossip, so the other endpoints still report its old address
                (NodeOrder::Standby { .. }, Some(new)) => {
                    format!("{state}; it has moved, so start it with `ringmaster -e {new} start`")
                }
                _ => state,
            }));
        }
        if let Some(why) = timeout.ends(&gate, began.elapsed()) {
            return Some(Err(why));
        }
        if let Some(why) = gate.why()
            && reported.is_due(why, began.elapsed())
        {
            report(why);
        }
        tokio::time::sleep(poll_pause(began)).await;
    }
}

/// The last reason for a wait that the operator has read, and when.
#[derive(Default)]
struct Reported(String, Duration);

impl Reported {
    /// If so, the reason counts as reported.
    fn is_due(&mut self, why: &str, waited: Duration) -> bool {
        let is_due = why != self.0 && waited >= self.1 + REPORT_SILENCE_AFTER;
        if is_due {
            *self = Self(why.to_owned(), waited);
        }
        is_due
    }
}

/// The members hear a node's gossip even if its new address leads nowhere. They then mark it dead and alive by turns,
/// and probe it only while they consider it alive, so one look proves nothing.
#[derive(Default)]
struct NewAddress {
    /// When the node first seemed to be back.
    met_at: Option<Instant>,
    /// The members whose probe of it has failed.
    failed: BTreeSet<NodeId>,
}

impl NewAddress {
    /// `None` if the address gives no reason to wait or to fail.
    fn gate(&mut self, now: &Snapshot, node: &NodeId, is_met: bool) -> Option<Gate> {
        let address = &now.status_of(node)?.node.address;
        let cuts = now.failed_paths.iter();
        let cuts = cuts.filter(|cut| cut.to == *node && cut.address == *address);
        self.failed.extend(cuts.map(|cut| cut.from.clone()));
        let peers = now
            .answering()
            .filter(|(peer, view)| peer.id != *node && takes_part(view.status.node.lifecycle));
        let peers: Vec<_> = peers.map(|(peer, _)| &peer.id).collect();
        if peers.is_empty() {
            return None;
        }
        if peers.iter().all(|peer| self.failed.contains(*peer)) {
            return Some(Gate::Failed(format!(
                "runs, but no member reaches it at {address}; correct advertise or open that port, and restart it again"
            )));
        }
        let is_early = is_met
            && self.met_at.get_or_insert_with(Instant::now).elapsed() < NEW_ADDRESS_PROBED_FOR;
        is_early.then(|| Gate::Waiting(format!("the members probe {address}")))
    }
}

const REFUSES_KEYS: &str = "refuses keys until its cluster is merged; see `ringmaster doctor`";

fn refuses_keys(own: &StatusResponse) -> bool {
    own.node.waiting_cause == Some(WaitingCause::SecondCluster)
}

/// A node that waited for an operator or for other replicas does so again, so it will not serve soon.
fn still_waits(before: &Snapshot, now: &Snapshot, node: &NodeId, waited: Duration) -> Option<Gate> {
    let (old, new) = (before.status_of(node)?, now.status_of(node)?);
    if refuses_keys(new) && new.node.generation > old.node.generation {
        return Some(Gate::Met(format!("restarted, and {REFUSES_KEYS}")));
    }
    let is_recovering = [old, new]
        .iter()
        .all(|own| own.node.lifecycle == Lifecycle::Recovering);
    let copied = |own: &StatusResponse| {
        own.replication
            .copying
            .map_or(0, |progress| progress.copied)
    };
    let is_stuck = is_recovering && new.node.generation > old.node.generation && copied(new) == 0;
    (is_stuck && waited >= SEEN_WITHIN)
        .then(|| Gate::Met(format!("restarted, and is still {}", describe_state(new))))
}

/// Its new process serves, also in the view of the peers that considered it alive. The next restart depends on that view.
fn is_back(before: &Snapshot, now: &Snapshot, node: &NodeId) -> Gate {
    let old = before.status_of(node).map_or(0, |s| s.node.generation);
    if let Some(gate) = not_back(now, node, old) {
        return gate;
    }
    let is_alive = |view: &ClusterResponse| {
        let member = view.members.cluster_members.get(node);
        member.is_some_and(|m| m.status == MemberStatus::Alive)
    };
    for (peer, view) in now.answering() {
        let saw_it = before.view_of(peer).is_ok_and(is_alive);
        let sees_it = seen_serving(view, node).is_some_and(|new| new > old);
        if saw_it && !sees_it {
            return Gate::Waiting(format!("{} does not see {node} serving", peer.id));
        }
    }
    Gate::Met("restarted, and serves again".to_owned())
}

/// The process that had the store open has ended. A short hold time may be over already.
fn is_in_standby(before: &Snapshot, now: &Snapshot, node: &NodeId) -> Gate {
    let old = before.status_of(node).map_or(0, |s| s.node.generation);
    match now.status_of(node) {
        Some(status) if status.node.lifecycle == Lifecycle::Standby => {
            Gate::Met("is in standby, with its store closed".to_owned())
        }
        Some(status) if status.node.generation > old => {
            Gate::Met("its standby has ended".to_owned())
        }
        _ => {
            not_back(now, node, old).unwrap_or_else(|| Gate::Waiting(format!("{node} is unknown")))
        }
    }
}

/// A seed has admitted the node. It copies its data afterwards, which may take long.
fn has_joined(now: &Snapshot, node: &NodeId, waited: Duration) -> Gate {
    let own = now
        .all_views()
        .map(|(_, view)| &view.status)
        .filter(|own| own.node.id == *node);
    let why = match own.min_by_key(|own| own.cluster.cluster_id.len()) {
        Some(own) if !own.cluster.cluster_id.is_empty() => {
            return Gate::Met(
                "has joined the cluster of its seed; correct the seeds in its settings too"
                    .to_owned(),
            );
        }
        Some(own) => format!(
            "has the seed and keeps trying it, but is {}",
            describe_state(own)
        ),
        None => "has the seed, but does not answer".to_owned(),
    };
    if waited < SEEN_WITHIN {
        Gate::Waiting(format!("{node} {why}"))
    } else {
        Gate::Failed(why)
    }
}

/// A node that recovers its data may need others that a script starts next, so it counts as started.
fn has_started(now: &Snapshot, node: &NodeId, waited: Duration) -> Gate {
    if now.status_of(node).is_some_and(refuses_keys) {
        return Gate::Met(format!("has started, and {REFUSES_KEYS}"));
    }
    if now
        .status_of(node)
        .is_some_and(|s| s.node.lifecycle == Lifecycle::Recovering)
    {
        return Gate::Met("has started, and is recovering its data".to_owned());
    }
    if let Some(gate) = not_back(now, node, 0) {
        return gate;
    }
    let is_unaware = |view: &ClusterResponse| {
        view.status.node.lifecycle == Lifecycle::Serving && seen_serving(view, node).is_none()
    };
    match now.answering().find(|(_, view)| is_unaware(view)) {
        Some((peer, _)) if waited < SEEN_WITHIN => {
            Gate::Waiting(format!("{} does not see {node} serving", peer.id))
        }
        _ => Gate::Met("has started, and serves".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::procedure::{id, no_answer, snapshot};

    #[test]
    fn a_node_is_back_when_the_peers_that_answer_see_its_new_process() {
        let (before, a) = (snapshot(&["a", "b", "c"], &[5, 5, 5]), id("a"));
        let mut now = before.clone();
        now.answers[2].view = Err(no_answer());
        for viewer in 0..2 {
            assert!(is_back(&before, &now, &a).why().is_some());
            let view = now.answers[viewer].view.as_mut().expect("it answers");
            view.status.node.generation += 1;
            let member = view.members.cluster_members.get_mut(&a).expect("listed");
            member.generation = view.status.node.generation;
        }
        assert_eq!(is_back(&before, &now, &a).why(), None);
    }

    #[test]
    fn a_wait_reports_each_new_reason_after_some_seconds() {
        let reasons = [
            "store", "store", "seed", "seed", "seed", "ring", "copies", "copies",
        ];
        let mut reported = Reported::default();
        let mut lines = (0..).zip(reasons).collect::<Vec<_>>();
        lines.retain(|(n, why)| reported.is_due(why, REPORT_SILENCE_AFTER / 2 * *n));
        assert_eq!(lines, [(2, "seed"), (5, "ring"), (7, "copies")]);
    }

    #[test]
    fn a_start_and_a_restart_wait_for_a_node_that_is_joining() {
        let [before, now] = [0, 1].map(|restarts| {
            let mut snapshot = snapshot(&["a", "b", "c"], &[5, 5, 5]);
            let view = snapshot.answers[0].view.as_mut().expect("it answers");
            view.status.node.lifecycle = Lifecycle::Joining;
            view.status.node.waiting_for = Some("a seed to answer: b:8081".to_owned());
            view.status.node.generation += restarts;
            snapshot
        });
        let (a, waited) = (id("a"), SEEN_WITHIN * 9);
        assert!(matches!(has_started(&now, &a, waited), Gate::Working(_)));
        assert!(still_waits(&before, &now, &a, waited).is_none());
    }
}
