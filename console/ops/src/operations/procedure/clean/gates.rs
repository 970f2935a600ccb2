//! The gates of a clean restart, evaluated from the status and the membership views of the nodes.

use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::Plan;
use crate::{
    cluster::{restart::is_progressing, state::describe_state},
    operations::procedure::Gate,
};

/// No node is stopping: it would accept no orders.
pub fn none_stops(statuses: &[(NodeId, Result<StatusResponse, String>)]) -> Gate {
    for (id, status) in statuses {
        match status {
            Err(why) => return Gate::Waiting(format!("{id}: {why}")),
            Ok(s) if s.node.lifecycle == Lifecycle::Draining => return Gate::not_yet(id, s),
            Ok(_) => {}
        }
    }
    Gate::Met("no node is stopping".to_owned())
}

/// Every node serves.
pub fn all_serve(statuses: &[(NodeId, Result<StatusResponse, String>)]) -> Gate {
    let unmet = statuses.iter().find_map(|(id, status)| match status {
        Err(why) => Some(Gate::Waiting(format!("{id}: {why}"))),
        Ok(s) => (s.node.lifecycle != Lifecycle::Serving).then(|| Gate::not_yet(id, s)),
    });
    unmet.unwrap_or_else(|| Gate::Met(format!("all {} serve", statuses.len())))
}

/// The barrier: every node is in standby.
pub fn barrier(statuses: &[(NodeId, Result<StatusResponse, String>)]) -> Gate {
    let mut standing = Vec::new();
    let mut waiting = Vec::new();
    let mut working = false;
    for (id, status) in statuses {
        match status {
            Ok(s) if s.node.lifecycle == Lifecycle::Standby => standing.push(id.to_string()),
            Ok(s) => {
                working |= is_progressing(s);
                waiting.push(format!("{id} is {}", describe_state(s)));
            }
            Err(why) => waiting.push(format!("{id}: {why}")),
        }
    }
    if waiting.is_empty() {
        Gate::Met(format!("{} in standby", standing.join(", ")))
    } else {
        Gate::unmet(working, waiting.join("; "))
    }
}

/// The nodes that have reached the barrier.
pub fn in_standby(statuses: &[(NodeId, Result<StatusResponse, String>)]) -> Vec<NodeId> {
    let is_in_standby = |s: &StatusResponse| s.node.lifecycle == Lifecycle::Standby;
    let standing = statuses
        .iter()
        .filter(|(_, s)| s.as_ref().is_ok_and(is_in_standby));
    standing.map(|(id, _)| id.clone()).collect()
}

/// Reports nodes that entered standby without their cluster, because they lost their data directory
/// during the restart. Started alone, such a node would found a second cluster.
pub fn lost_data_directory(
    plan: &Plan,
    statuses: &[(NodeId, Result<StatusResponse, String>)],
) -> Option<String> {
    let lost = statuses.iter().filter_map(|(id, status)| {
        let status = status.as_ref().ok()?;
        (status.cluster.cluster_id != plan.cluster_id).then(|| id.to_string())
    });
    let lost: Vec<String> = lost.collect();
    (!lost.is_empty()).then(|| {
        format!(
            "{} entered standby without its cluster: its --data-dir was lost or changed during the restart",
            lost.join(", ")
        )
    })
}

/// Whether the node accepts client requests.
fn is_up(lifecycle: Lifecycle) -> bool {
    matches!(lifecycle, Lifecycle::Serving | Lifecycle::Recovering)
}

/// Whether the node has opened its store and takes part in gossip. It may still wait for a quorum, or for its data.
fn gossips(status: &StatusResponse) -> bool {
    let lifecycle = status.node.lifecycle;
    is_up(lifecycle) || (lifecycle == Lifecycle::Joining && status.gossip.is_some())
}

/// The state of a node that [`gossips`], for a step that is done.
fn running_state(status: &StatusResponse) -> &'static str {
    match status.node.lifecycle {
        Lifecycle::Joining => "running",
        lifecycle => lifecycle.as_str(),
    }
}

/// The bootstrap node runs, and still has its cluster and its ring.
pub fn bootstrapped(plan: &Plan, status: &Result<StatusResponse, String>) -> Gate {
    let id = &plan.bootstrap().id;
    match status {
        Err(why) => Gate::Waiting(format!("{id}: {why}")),
        Ok(s) if !gossips(s) => Gate::not_yet(id, s),
        Ok(s) if s.cluster.cluster_id != plan.cluster_id => Gate::Waiting(format!(
            "{id} came back in cluster {}",
            s.cluster.cluster_id
        )),
        Ok(s) if s.cluster.ring_epoch < plan.epoch => Gate::Waiting(format!(
            "{id} is at epoch {}, not {}",
            s.cluster.ring_epoch, plan.epoch
        )),
        Ok(s) => Gate::Met(format!(
            "{id} {}, epoch {}",
            running_state(s),
            s.cluster.ring_epoch
        )),
    }
}

/// A node that got the order to start runs.
pub fn started(id: &NodeId, status: &Result<StatusResponse, String>) -> Gate {
    match status {
        Err(why) => Gate::Waiting(format!("{id}: {why}")),
        Ok(s) if !gossips(s) => Gate::not_yet(id, s),
        Ok(s) => Gate::Met(format!("{id} {}", running_state(s))),
    }
}

/// Every started node sees the started nodes, all alive, with one digest. Members that the restart runs
/// `without` may have returned, and new nodes may have joined.
pub fn agreed(
    started: &[NodeId],
    without: &[NodeId],
    views: &[(NodeId, Result<MembersResponse, String>)],
) -> Gate {
    // a node that died will not agree, so the restart ends without waiting for the timeout
    for (silent, view) in views {
        let Err(why) = view else { continue };
        let mut seen = views
            .iter()
            .filter_map(|(_, view)| view.as_ref().ok()?.cluster_members.get(silent));
        if seen.any(|member| member.status == MemberStatus::Dead) {
            return Gate::Failed(format!("{silent} was marked dead after its start: {why}"));
        }
    }
    let mut digests: Vec<&str> = Vec::new();
    for (id, view) in views {
        let view = match view {
            Ok(view) => view,
            Err(why) => return Gate::Waiting(format!("{id}: {why}")),
        };
        for other in started {
            match view.cluster_members.get(other) {
                None => return Gate::Waiting(format!("{id} does not know {other} yet")),
                Some(m) if m.status != MemberStatus::Alive => {
                    let status = m.status.as_str();
                    return Gate::Waiting(format!("{id} sees {other} as {status}"));
                }
                Some(_) => {}
            }
        }
        let mut others = view
            .cluster_members
            .iter()
            .filter(|(_, m)| !m.status.is_reachable());
        if let Some((extra, _)) = others.find(|(k, _)| !started.contains(k) && !without.contains(k))
        {
            return Gate::Waiting(format!("{id} lists {extra}, which was not started"));
        }
        digests.push(&view.membership_digest);
    }
    match digests.first() {
        Some(first) if digests.iter().all(|d| d == first) => Gate::Met(format!(
            "{} of {} views agree, digest {}",
            digests.len(),
            started.len(),
            &first[..first.len().min(8)]
        )),
        _ => Gate::Waiting("the views differ".to_owned()),
    }
}

/// The last gate: each of these nodes sees all of them accept client requests.
pub fn seen_up(views: &[(NodeId, Result<MembersResponse, String>)]) -> Gate {
    for (id, view) in views {
        let members = match view {
            Ok(view) => &view.cluster_members,
            Err(why) => return Gate::Waiting(format!("{id}: {why}")),
        };
        let mut restarted = views.iter().filter_map(|(id, _)| members.get_key_value(id));
        if let Some((other, m)) = restarted.find(|(_, m)| !is_up(m.lifecycle)) {
            let why = format!("{id} sees {other} still {}", m.lifecycle.as_str());
            // none of them is going down: they have just been started
            return Gate::unmet(m.lifecycle == Lifecycle::Joining, why);
        }
    }
    Gate::Met(format!("all {} see each other serve", views.len()))
}

/// After the last start: no node is still joining or recovering, all are at one epoch that is not older than before, and
/// every partition has a quorum if the plan expects that.
pub fn verified(plan: &Plan, statuses: &[(NodeId, Result<StatusResponse, String>)]) -> Gate {
    // checked first: while a node recovers its data, the others may have no quorum
    for (id, status) in statuses {
        if let Ok(status) = status
            && is_progressing(status)
        {
            return Gate::not_yet(id, status);
        }
    }
    let mut epochs = Vec::new();
    for (id, status) in statuses {
        match status {
            Err(why) => return Gate::Waiting(format!("{id}: {why}")),
            Ok(s) if plan.has_quorum && !s.replication.quorum_available => {
                return Gate::Waiting(format!("{id} has no quorum yet"));
            }
            Ok(s) => epochs.push((s.cluster.ring_epoch, s.cluster.ring_digest.clone())),
        }
    }
    match epochs.first() {
        Some(first) if first.0 >= plan.epoch && epochs.iter().all(|e| e == first) => {
            let quorum = if plan.has_quorum {
                ", quorum available"
            } else {
                ""
            };
            Gate::Met(format!("epoch {} on all {}{quorum}", first.0, epochs.len()))
        }
        _ => Gate::Waiting("not all members are at the same epoch".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::health::WaitingCause;

    use super::*;
    use crate::operations::progress::CleanOptions;
    use crate::{
        fixture::procedure::{id, members, snapshot, status},
        operations::procedure::clean::plan,
    };

    #[test]
    fn the_barrier_needs_every_node() {
        let stands = |n: &str| (id(n), Ok(status(n, Lifecycle::Standby, 5)));
        let serves = |n: &str| (id(n), Ok(status(n, Lifecycle::Serving, 5)));
        assert!(matches!(barrier(&[stands("a"), stands("b")]), Gate::Met(_)));
        assert_eq!(
            barrier(&[stands("a"), serves("b")]),
            Gate::Waiting("b is serving".into())
        );
        let gone = (id("b"), Err("connection refused".to_owned()));
        assert!(matches!(barrier(&[stands("a"), gone]), Gate::Waiting(_)));
        let mut down = status("b", Lifecycle::Draining, 5);
        down.node.waiting_for = Some("it is about to stop".into());
        down.node.waiting_cause = Some(WaitingCause::Stopping);
        assert_eq!(
            barrier(&[stands("a"), (id("b"), Ok(down))]),
            Gate::Working("b is draining before it stops".into())
        );
    }

    #[test]
    fn a_node_that_opens_its_store_is_working() {
        let plan = plan(
            &snapshot(&["a", "b"], &[5, 5]).cluster(),
            &CleanOptions::default(),
            None,
        )
        .expect("a plan");
        let mut opens = status("a", Lifecycle::Joining, 5);
        opens.node.waiting_for = Some("the store to open".into());
        let opens = Ok(opens);
        let want = Gate::Working("a is joining, waiting for the store to open".into());
        assert_eq!(started(&id("a"), &opens), want);
        assert_eq!(bootstrapped(&plan, &opens), want);
        assert_eq!(verified(&plan, &[(id("a"), opens)]), want);
        let held = Ok(status("a", Lifecycle::Standby, 5));
        let want = Gate::Waiting("a is standby".into());
        assert_eq!(started(&id("a"), &held), want);
        let serves = Ok(status("a", Lifecycle::Serving, 5));
        assert!(matches!(started(&id("a"), &serves), Gate::Met(_)));
        let silent = Err("connection refused".to_owned());
        assert!(matches!(started(&id("a"), &silent), Gate::Waiting(_)));
    }

    #[test]
    fn a_node_that_dies_after_its_start_ends_the_restart_at_once() {
        let gate = |status| {
            let seen = [
                ("a", MemberStatus::Alive, Lifecycle::Serving),
                ("b", status, Lifecycle::Serving),
            ];
            let views = [
                (id("a"), Ok(members("a", &seen))),
                (id("b"), Err("refused".to_owned())),
            ];
            agreed(&[id("a"), id("b")], &[], &views)
        };
        assert!(matches!(gate(MemberStatus::Alive), Gate::Waiting(_)));
        assert!(matches!(gate(MemberStatus::Dead), Gate::Failed(_)));
    }

    #[test]
    fn a_node_that_waits_for_a_quorum_delays_only_the_end() {
        let plan = plan(
            &snapshot(&["a", "b"], &[5, 5]).cluster(),
            &CleanOptions::default(),
            None,
        )
        .expect("a plan");
        let mut waits = status("a", Lifecycle::Joining, 5);
        waits.gossip.get_or_insert_default();
        let waits = Ok(waits);
        let want = Gate::Met("a running, epoch 5".into());
        assert_eq!(bootstrapped(&plan, &waits), want);
        assert_eq!(started(&id("a"), &waits), Gate::Met("a running".into()));
        let views = |a| {
            let alive = MemberStatus::Alive;
            let both = [("a", alive, a), ("b", alive, Lifecycle::Serving)];
            ["a", "b"].map(|who| (id(who), Ok(members(who, &both))))
        };
        let joining = views(Lifecycle::Joining);
        let gate = agreed(&[id("a"), id("b")], &[], &joining);
        assert!(matches!(gate, Gate::Met(_)), "{gate:?}");

        let gate = verified(&plan, &[(id("a"), waits)]);
        assert!(matches!(gate, Gate::Working(_)), "{gate:?}");
        let want = Gate::Working("a sees a still joining".into());
        assert_eq!(seen_up(&joining), want);
        assert!(matches!(seen_up(&views(Lifecycle::Serving)), Gate::Met(_)));
    }

    /// It needs the others to recover, so only the last gate waits for it.
    #[test]
    fn a_recovering_node_does_not_delay_the_others() {
        let plan = plan(
            &snapshot(&["a", "b"], &[5, 5]).cluster(),
            &CleanOptions::default(),
            None,
        )
        .expect("a plan");
        let mut recovering = status("a", Lifecycle::Recovering, 5);
        recovering.node.waiting_for = Some("its data to be copied back".into());
        let mut poor = status("b", Lifecycle::Serving, 5);
        poor.replication.quorum_available = false;
        let recovering = Ok(recovering);
        let met = |gate: Gate, words: &str| assert_eq!(gate, Gate::Met(words.into()));
        met(bootstrapped(&plan, &recovering), "a recovering, epoch 5");
        met(started(&id("a"), &recovering), "a recovering");
        let both = [
            ("a", MemberStatus::Alive, Lifecycle::Recovering),
            ("b", MemberStatus::Alive, Lifecycle::Serving),
        ];
        let ids = [id("a"), id("b")];
        let views = ["a", "b"].map(|who| (id(who), Ok(members(who, &both))));
        assert!(matches!(agreed(&ids, &[], &views), Gate::Met(_)));
        let want = Gate::Working("a is recovering, waiting for its data to be copied back".into());
        let end = [(id("b"), Ok(poor)), (id("a"), recovering)];
        assert_eq!(verified(&plan, &end), want);
    }

    #[test]
    fn a_node_that_lost_its_data_directory_is_reported() {
        let plan = plan(
            &snapshot(&["a", "b"], &[5, 5]).cluster(),
            &CleanOptions::default(),
            None,
        )
        .expect("a plan");
        let stands = |n: &str| (id(n), Ok(status(n, Lifecycle::Standby, 5)));
        assert_eq!(
            lost_data_directory(&plan, &[stands("a"), stands("b")]),
            None
        );
        let mut empty = stands("a");
        empty.1.as_mut().expect("stands").cluster.cluster_id.clear();
        let why = lost_data_directory(&plan, &[empty, stands("b")]).expect("a message");
        assert!(
            why.starts_with("a entered standby without its cluster"),
            "{why}"
        );
    }

    #[test]
    fn views_must_name_the_started_nodes_and_no_dead_stranger() {
        let alive = |n| (n, MemberStatus::Alive, Lifecycle::Serving);
        let started = [id("a"), id("b")];
        let view = |who: &str, all: &[_]| (id(who), Ok(members(who, all)));
        let good = [alive("a"), alive("b")];
        for all in [&good[..], &[alive("a"), alive("b"), alive("newcomer")]] {
            let gate = agreed(&started, &[], &[view("a", all), view("b", all)]);
            assert!(matches!(gate, Gate::Met(_)), "{gate:?}");
        }
        let cases = [
            (vec![alive("a")], "does not know b"),
            (
                vec![alive("a"), ("b", MemberStatus::Dead, Lifecycle::Serving)],
                "as dead",
            ),
            (
                vec![
                    alive("a"),
                    alive("b"),
                    ("ghost", MemberStatus::Dead, Lifecycle::Serving),
                ],
                "lists ghost",
            ),
        ];
        for (members, want) in cases {
            let gate = agreed(&started, &[], &[view("a", &good), view("b", &members)]);
            assert!(gate.why().is_some_and(|why| why.contains(want)), "{gate:?}");
        }
    }

    #[test]
    fn the_end_needs_one_epoch_and_quorum() {
        let plan = plan(
            &snapshot(&["a", "b"], &[5, 5]).cluster(),
            &CleanOptions::default(),
            None,
        )
        .expect("a plan");
        let at = |n: &str, e| (id(n), Ok(status(n, Lifecycle::Serving, e)));
        assert!(matches!(
            verified(&plan, &[at("a", 5), at("b", 5)]),
            Gate::Met(_)
        ));
        assert!(matches!(
            verified(&plan, &[at("a", 5), at("b", 6)]),
            Gate::Waiting(_)
        ));
        assert!(matches!(
            verified(&plan, &[at("a", 4), at("b", 4)]),
            Gate::Waiting(_)
        ));
        assert!(matches!(
            bootstrapped(&plan, &at("a", 4).1),
            Gate::Waiting(_)
        ));
        assert!(matches!(bootstrapped(&plan, &at("a", 5).1), Gate::Met(_)));
    }
}
