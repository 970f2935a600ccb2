//! The plan and the gates of a rolling restart: whether the next node may restart, and when it is back.
//! Pure.
//!
//! A node is back when every *peer* sees its new process serving and has no hints pending for it
//! (`scylla-operator#1077`: the next node was stopped too early).

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::{health::StatusResponse, ring::ClusterResponse},
    id::{Generation, NodeId},
    member::{Lifecycle, MemberStatus},
};

use super::{Gate, Refusal};
use crate::{
    cluster::{Cluster, Target, natural, restart::is_progressing, state::describe_state},
    collect::Snapshot,
    doctor::needs::{Need, OperationKind, Request, Unmet, checks::pending_hints, outdated},
    format,
    operations::progress::lanes::Stage,
};

/// What the restart of a node with a small store takes.
const NODE_TIME: Duration = Duration::from_secs(1);
/// The default time from one node's return to the next one's stop.
pub const PAUSE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// In this order, one at a time.
    pub order: Vec<Target>,
}

impl Plan {
    /// One sentence a step.
    pub fn steps(&self) -> Vec<String> {
        let step = |target: &Target| format!("restart {}", target.id);
        self.order.iter().map(step).collect()
    }

    /// What clients will notice.
    pub fn effects(&self, pause: Duration) -> Vec<String> {
        let nodes = self.order.len() as u32;
        let expected = pause
            .saturating_mul(nodes.saturating_sub(1))
            .saturating_add(NODE_TIME * nodes);
        vec![
            "one node at a time, only while every partition keeps its quorum without it".to_owned(),
            "the next follows when every peer sees it serving, its hints are delivered and a canary passes".to_owned(),
            format!(
                "{} between nodes; a client that retries once within it sees no failed request",
                describe_pause(pause)
            ),
            format!("about {} in all; longer with large stores or many hints", format::age(expected)),
        ]
    }
}

pub(super) fn describe_pause(pause: Duration) -> String {
    format!("a pause of {} s", pause.as_secs_f64())
}

/// Makes the plan, or returns why there is none. `only_outdated`: for the nodes that are [`outdated`].
pub fn plan(cluster: &Cluster, only_outdated: bool) -> Result<Plan, Refusal> {
    let mut order = cluster.targets();
    let waiting = outdated(cluster);
    order.retain(|target| !only_outdated || waiting.contains(&target.id));
    order.sort_by(|a, b| natural(&a.id, &b.id));
    let nodes = order.iter().map(|target| target.id.clone());
    let request = Request::new(OperationKind::RollingRestart, nodes);
    // with nothing to restart, it matters only that the answers are those of one cluster
    let matters = |unmet: &Unmet| {
        !order.is_empty()
            || matches!(
                unmet.need,
                Need::NoOtherRestart | Need::OneCluster | Need::Ring
            )
    };
    if let Some(unmet) = request.unmet(cluster).find(matters) {
        return Err(Refusal(unmet.refusal(cluster)));
    }
    if order.is_empty() {
        let why =
            "every node that answers runs the binary on its disk, and no restart was interrupted";
        return Err(Refusal(why.to_owned()));
    }
    Ok(Plan { order })
}

/// Whether `node` may be restarted now, in a procedure that has its lease.
pub fn may_restart(cluster: &Cluster, node: &NodeId) -> Gate {
    let request = Request::new(OperationKind::RollingRestart, [node.clone()]);
    // the node itself refuses an address that has changed since the plan
    let matters = |unmet: &Unmet| !matches!(unmet.need, Need::NoOtherRestart | Need::SameAddress);
    if let Some(unmet) = request.unmet(cluster).find(matters) {
        return Gate::unmet(
            unmet.need == Need::Serving && unmet.is_passing,
            unmet.refusal(cluster),
        );
    }
    if let Some((from, to, n)) = pending_hints(cluster.statuses()).next() {
        let hints = format::plural(n as usize, "hint");
        return Gate::Working(format!("{from} still has {hints} pending for {to}"));
    }
    let total = cluster.partition_counts().map_or(0, |counts| counts.total);
    Gate::Met(format!(
        "without {node} all {total} partitions keep a quorum"
    ))
}

/// Whether `node` is back from its restart, for itself and for every peer.
pub fn is_back(snapshot: &Snapshot, node: &NodeId, old: Generation) -> Gate {
    // its own status comes first: the others only see that it is down
    if let Some(gate) = not_back(snapshot, node, old) {
        return gate;
    }
    for (target, view) in snapshot.members() {
        let view = match view {
            Ok(view) => view,
            Err(why) => return Gate::Waiting(format!("{}: {why}", target.id)),
        };
        let Some(m) = view.members.cluster_members.get(node) else {
            return Gate::Waiting(format!("{} does not list {node}", target.id));
        };
        if m.generation <= old {
            return Gate::Waiting(format!("{} has not seen the restart of {node}", target.id));
        }
        if seen_serving(view, node).is_none() {
            let what = if m.status == MemberStatus::Alive {
                m.lifecycle.as_str()
            } else {
                m.status.as_str()
            };
            return Gate::Waiting(format!("{} sees {node} as {what}", target.id));
        }
        if let Some(n) = view.status.storage.hints_owed.get(node).filter(|n| **n > 0) {
            let hints = format::plural(*n as usize, "hint");
            return Gate::Working(format!("{} has {hints} pending for {node}", target.id));
        }
    }
    let digests: BTreeSet<&str> = snapshot
        .answering()
        .map(|(_, v)| v.members.membership_digest.as_str())
        .collect();
    if digests.len() > 1 {
        return Gate::Waiting("the views differ".to_owned());
    }
    Gate::Met(format!(
        "{node} serving, seen by all {}",
        snapshot.targets.len()
    ))
}

/// The generation of `node`, if this view has it alive and serving.
pub(super) fn seen_serving(view: &ClusterResponse, node: &NodeId) -> Option<Generation> {
    let member = view.members.cluster_members.get(node)?;
    let serves = member.status == MemberStatus::Alive && member.lifecycle == Lifecycle::Serving;
    serves.then_some(member.generation)
}

/// How far `node` has come since its order to restart.
pub fn stage(snapshot: &Snapshot, node: &NodeId, old: Generation) -> Stage {
    let sees_it = |view: &ClusterResponse| seen_serving(view, node).is_some_and(|new| new > old);
    match snapshot.status_of(node).map(|status| &status.node) {
        Some(own) if own.generation <= old => Stage::Stop,
        Some(own) if own.lifecycle == Lifecycle::Serving => {
            let has_hints = pending_hints(snapshot.statuses()).any(|(_, to, _)| to == node);
            if has_hints && snapshot.members().all(|(_, view)| view.is_ok_and(sees_it)) {
                Stage::Hints
            } else {
                Stage::Seen
            }
        }
        _ => Stage::Start,
    }
}

/// Why `node` is not back by its own status; `None` once its new process serves.
pub(super) fn not_back(snapshot: &Snapshot, node: &NodeId, old: Generation) -> Option<Gate> {
    let status = match snapshot.view_of(snapshot.target(node)?) {
        Ok(view) => &view.status,
        Err(why) => {
            return Some(Gate::Waiting(format!(
                "{node} is restarting, or its process has ended ({why})"
            )));
        }
    };
    let lifecycle = status.node.lifecycle;
    if status.node.generation <= old {
        let why = format!(
            "{node} has not restarted yet, it is {}",
            describe_state(status)
        );
        return Some(Gate::unmet(is_progressing(status), why));
    }
    if lifecycle != Lifecycle::Serving {
        return Some(Gate::not_yet(node, status));
    }
    restart_failure([status]).map(Gate::Failed)
}

/// Names the nodes whose restart could not apply their binary or settings, with the reason of the first.
pub(super) fn restart_failure<'a>(
    statuses: impl IntoIterator<Item = &'a StatusResponse>,
) -> Option<String> {
    let mut failures = statuses
        .into_iter()
        .filter_map(|s| Some((&s.node.id, s.node.restart_failure.as_ref()?)));
    let (first, why) = failures.next()?;
    let reason = format!("{first} serves, but {why}");
    let mut failed = vec![first];
    failed.extend(failures.map(|(id, _)| id));
    if failed.len() == 1 {
        return Some(reason);
    }
    Some(format!(
        "the restart is incomplete on {} (`ringmaster doctor` has each reason): {reason}",
        format::names(&failed)
    ))
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::health::WaitingCause;

    use super::*;
    use crate::fixture::procedure::{CLUSTER, cut, heard, id, no_answer, snapshot};

    fn plan(snapshot: &Snapshot, only_outdated: bool) -> Result<Plan, Refusal> {
        super::plan(&snapshot.cluster(), only_outdated)
    }

    fn may_restart(snapshot: &Snapshot, node: &NodeId) -> Gate {
        super::may_restart(&snapshot.cluster(), node)
    }

    #[test]
    fn a_node_stops_until_a_new_process_answers() {
        let three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        let own = three.status_of(&id("b")).expect("it answers");
        let generation = own.node.generation;
        assert_eq!(stage(&three, &id("b"), generation), Stage::Stop);
        assert_eq!(stage(&three, &id("b"), generation - 1), Stage::Seen);
        assert_eq!(stage(&three, &id("silent"), generation), Stage::Start);
    }

    #[test]
    fn a_node_may_restart_only_if_quorum_holds_without_it() {
        let three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        assert!(matches!(may_restart(&three, &id("b")), Gate::Met(_)));
        let two = snapshot(&["a", "b"], &[5, 5]);
        let why = plan(&two, false).expect_err("quorum of two is two").0;
        assert!(why.contains("would have no quorum"), "{why}");
    }

    /// An upgrade whose console ended after the first node.
    #[test]
    fn an_interrupted_upgrade_continues_with_the_rest() {
        let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        assert!(plan(&three, true).is_err(), "nothing is left");
        for view in three.answers[1..].iter_mut().flat_map(|a| &mut a.view) {
            view.status.node.program_replaced = true;
        }
        let plan = plan(&three, true).expect("a plan");
        let order: Vec<&str> = plan.order.iter().map(|t| t.id.as_str()).collect();
        assert_eq!(order, ["b", "c"]);
    }

    #[test]
    fn the_reason_why_no_member_answers_is_named() {
        let mut two = snapshot(&["a", "b"], &[5, 5]);
        for answer in &mut two.answers {
            answer.view = Err(no_answer());
        }
        two.answers.push(heard("balancer:1", "a", CLUSTER));
        let why = plan(&two, false).expect_err("refused").0;
        let want = format!("no member answers: {}", no_answer());
        assert_eq!(why, want);
    }

    #[test]
    fn a_cut_path_refuses_it() {
        let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        cut(&mut three, "a", "b");
        let why = plan(&three, false).expect_err("refused").0;
        assert!(
            why.starts_with("a does not reach b at b:1 over TCP"),
            "{why}"
        );
        assert_eq!(may_restart(&three, &id("c")), Gate::Waiting(why));
    }

    #[test]
    fn it_is_refused_if_the_endpoints_belong_to_two_clusters() {
        let mut split = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        assert!(plan(&split, false).is_ok());
        split.answers.extend([heard("z:1", "z", "another")]);
        let why = plan(&split, false).expect_err("two clusters").0;
        assert!(why.contains("another at z:1 (z)"), "{why}");
        let mut nobody = snapshot(&[], &[]);
        nobody.answers.extend([heard("z:1", "z", "")]);
        let why = plan(&nobody, false).expect_err("no ring").0;
        assert!(why.contains("z:1 (z) is serving"), "{why}");
    }

    #[test]
    fn pending_hints_and_missing_nodes_delay_it() {
        let mut pending = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        if let Ok(v) = &mut pending.answers[2].view {
            v.status.storage.hints_owed.insert(id("a"), 7);
        }
        assert_eq!(
            may_restart(&pending, &id("b")),
            Gate::Working("c still has 7 hints pending for a".into())
        );
        assert!(plan(&pending, false).is_ok(), "the restart waits for them");
        if let Ok(v) = &mut pending.answers[0].view {
            v.status.storage.read_only = true;
        }
        let why = plan(&pending, false).expect_err("its disk is full").0;
        assert!(why.starts_with("a is read-only"), "{why}");

        let mut dead = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        if let Ok(v) = &mut dead.answers[0].view {
            let m = v.members.cluster_members.get_mut(&id("c")).expect("c");
            m.status = MemberStatus::Suspected;
        }
        assert_eq!(
            may_restart(&dead, &id("b")),
            Gate::Waiting("a sees c as suspected".into())
        );

        let mut silent = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        silent.answers[1].view = Err(no_answer());
        assert!(matches!(may_restart(&silent, &id("a")), Gate::Waiting(_)));
    }

    /// Reads would continue, but two of three replicas have to take a write.
    #[test]
    fn no_node_restarts_while_writes_depend_on_it() {
        let mut full = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        if let Ok(v) = &mut full.answers[2].view {
            v.status.storage.read_only = true;
        }
        let Gate::Waiting(why) = may_restart(&full, &id("a")) else {
            panic!("only b would take writes");
        };
        assert!(
            why.contains("4 of 4 partitions would take no writes, because c cannot"),
            "{why}"
        );
        assert!(matches!(may_restart(&full, &id("c")), Gate::Met(_)));
        assert!(plan(&full, false).is_err());
    }

    #[test]
    fn what_the_doctor_finds_holds_it_up() {
        let mut forked = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        for view in forked.answers.iter_mut().flat_map(|a| &mut a.view) {
            let c = view.members.cluster_members.get_mut(&id("c")).expect("c");
            c.ring_digest = "another ring".into();
        }
        let want = "Two different rings have the same epoch";
        assert_eq!(may_restart(&forked, &id("a")), Gate::Waiting(want.into()));
        assert_eq!(plan(&forked, false), Err(Refusal(want.into())));
        // a restart cures it
        let mut outdated = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        for view in outdated.answers.iter_mut().flat_map(|a| &mut a.view) {
            view.status.node.program_replaced = true;
        }
        assert!(matches!(may_restart(&outdated, &id("a")), Gate::Met(_)));
    }

    #[test]
    fn nodes_that_take_no_writes_are_no_grave_finding() {
        let mut full = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        for view in full.answers[1..].iter_mut().flat_map(|a| &mut a.view) {
            view.status.storage.read_only = true;
        }
        assert!(full.cluster().read_only_partitions() > 0);
        assert!(matches!(may_restart(&full, &id("b")), Gate::Met(_)));
    }

    #[test]
    fn a_drained_node_must_be_resumed_first() {
        let mut drained = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        if let Ok(v) = &mut drained.answers[2].view {
            v.status.node.lifecycle = Lifecycle::Draining;
            v.status.node.waiting_for = Some("drained by an operator (backup)".into());
        }
        let Gate::Waiting(why) = may_restart(&drained, &id("b")) else {
            panic!("it waits for an operator");
        };
        for part in [
            "c is not serving but draining: drained by",
            "ringmaster resume",
        ] {
            assert!(why.contains(part), "no {part}: {why}");
        }
    }

    #[test]
    fn back_needs_every_peer() {
        let mut s = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        assert!(
            matches!(is_back(&s, &id("b"), 1), Gate::Waiting(_)),
            "same generation"
        );
        assert!(matches!(is_back(&s, &id("b"), 0), Gate::Met(_)));
        if let Ok(v) = &mut s.answers[2].view {
            let m = v.members.cluster_members.get_mut(&id("b")).expect("b");
            m.lifecycle = Lifecycle::Joining;
        }
        assert_eq!(
            is_back(&s, &id("b"), 0),
            Gate::Waiting("c sees b as joining".into())
        );
    }
    #[test]
    fn a_stopping_or_starting_node_is_working() {
        let with = |generation, lifecycle, waits: Option<&str>| {
            let mut s = snapshot(&["a", "b", "c"], &[5, 5, 5]);
            if let Ok(v) = &mut s.answers[1].view {
                v.status.node.generation = generation;
                v.status.node.lifecycle = lifecycle;
                v.status.node.waiting_for = waits.map(str::to_owned);
                v.status.node.waiting_cause =
                    (lifecycle == Lifecycle::Draining).then_some(WaitingCause::Stopping);
            }
            // the others only see that it is down
            for view in s.answers.iter_mut().flat_map(|a| &mut a.view) {
                let m = view.members.cluster_members.get_mut(&id("b")).expect("b");
                m.status = MemberStatus::Stopped;
            }
            is_back(&s, &id("b"), 1)
        };
        let down = with(1, Lifecycle::Draining, Some("it is about to stop"));
        let want = "b has not restarted yet, it is draining before it stops";
        assert_eq!(down, Gate::Working(want.into()));
        let opens = with(2, Lifecycle::Joining, Some("the store to open"));
        let want = "b is joining, waiting for the store to open";
        assert_eq!(opens, Gate::Working(want.into()));
        let refilled = with(2, Lifecycle::Recovering, None);
        assert_eq!(refilled, Gate::Working("b is recovering".into()));
        // it did not get the order, or got another one
        assert!(matches!(
            with(1, Lifecycle::Serving, None),
            Gate::Waiting(_)
        ));
        assert!(matches!(
            with(2, Lifecycle::Standby, None),
            Gate::Waiting(_)
        ));
    }
}
