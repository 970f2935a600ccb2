//! The plan and the gates of a rolling restart: whether the next node may restart, and when it is back.
//! Pure.
//!
//! A node is back when every *peer* sees its new process serving and has no hints pending for it
//! (`scylla-operator#1077`: the next node was stopped too early).

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse, ring::ClusterResponse},
    id::{Generation, NodeId},
    member::{Lifecycle, MemberStatus},
    quorum::partition_counts,
};

use super::{Gate, Refusal, findings::obstacle, not_serving, preflight};
use crate::{
    cluster::{
        Cluster, Target,
        change::transition,
        natural,
        restart::{awaits_restart, is_progressing},
        state::describe_state,
    },
    collect::Snapshot,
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

/// Makes the plan, or returns why there is none. `only_outdated`: for nodes that [await a
/// restart](awaits_restart).
pub fn plan(cluster: &Cluster, only_outdated: bool) -> Result<Plan, Refusal> {
    preflight(cluster, None)?;
    let mut roster = cluster.roster();
    if cluster.statuses().next().is_none() {
        return Err(Refusal(match roster.first() {
            Some((_, Err(why))) => format!("no member answers: {why}"),
            _ => cluster.no_cluster_message(),
        }));
    }
    roster.retain(|(_, own)| !only_outdated || own.is_ok_and(|own| awaits_restart(&own.node)));
    if roster.is_empty() {
        let why =
            "every node that answers runs the binary on its disk, and no restart was interrupted";
        return Err(Refusal(why.to_owned()));
    }
    roster.sort_by(|(a, _), (b, _)| natural(&a.id, &b.id));
    let plan = Plan {
        order: roster.into_iter().map(|(target, _)| target).collect(),
    };
    if let Some(why) = unsettled(cluster).as_ref().and_then(Gate::why) {
        return Err(Refusal(why.to_owned()));
    }
    if let Some(finding) = obstacle(cluster) {
        return Err(Refusal(finding.title));
    }
    // the restart waits for pending hints, but not for space on a disk
    let mut hints = pending_hints(cluster.statuses());
    if let Some((from, to, n)) = hints.find(|(_, to, _)| cluster.is_read_only(to)) {
        let hints = format::plural(n as usize, "hint");
        return Err(Refusal(format!(
            "{to} is read-only and cannot take the {hints} that {from} has for it; free space on its \
             disk first"
        )));
    }
    for target in &plan.order {
        if let Some(why) = keeps_quorum(cluster, &target.id).why() {
            return Err(Refusal(why.to_owned()));
        }
    }
    Ok(plan)
}

/// Whether `node` may be restarted now.
pub fn may_restart(cluster: &Cluster, node: &NodeId) -> Gate {
    if let Some(gate) = unsettled(cluster) {
        return gate;
    }
    if let Some(cut) = cluster.cut_path_message(&[]) {
        return Gate::Waiting(cut);
    }
    if let Some(finding) = obstacle(cluster) {
        return Gate::Waiting(finding.title);
    }
    if let Some((from, to, n)) = pending_hints(cluster.statuses()).next() {
        let hints = format::plural(n as usize, "hint");
        return Gate::Working(format!("{from} still has {hints} pending for {to}"));
    }
    keeps_quorum(cluster, node)
}

/// The node that has hints, the node that they are for, and their number.
fn pending_hints<'a>(
    statuses: impl Iterator<Item = &'a StatusResponse>,
) -> impl Iterator<Item = (&'a NodeId, &'a NodeId, u64)> {
    statuses.flat_map(|status| {
        let pending = status.storage.hints_owed.iter().filter(|(_, n)| **n > 0);
        pending.map(|(to, n)| (&status.node.id, to, *n))
    })
}

/// Why the cluster is not at rest; `None` if every member serves and sees the others, without a ring change.
fn unsettled(cluster: &Cluster) -> Option<Gate> {
    let roster = cluster.roster();
    let of_member = roster
        .iter()
        .find_map(|(Target { id, .. }, own)| match own {
            Err(why) => Some(Gate::Waiting(format!("{id} must answer first: {why}"))),
            Ok(_) if transition(cluster).is_some() => {
                Some(Gate::Waiting("a ring change is under way".to_owned()))
            }
            Ok(own) => not_serving(id, own),
        });
    let not_alive = |list: &MembersResponse| {
        let viewer = &list.current_node;
        roster.iter().find_map(
            |(Target { id, .. }, _)| match list.cluster_members.get(id) {
                Some(m) if m.status == MemberStatus::Alive => None,
                Some(m) => Some(format!("{viewer} sees {id} as {}", m.status.as_str())),
                None => Some(format!("{viewer} does not list {id}")),
            },
        )
    };
    of_member.or_else(|| {
        cluster
            .member_lists()
            .find_map(not_alive)
            .map(Gate::Waiting)
    })
}

/// Whether every partition keeps its quorum while only `node` is away.
fn keeps_quorum(cluster: &Cluster, node: &NodeId) -> Gate {
    let members = cluster.targets().into_iter().map(|target| target.id);
    let others: BTreeSet<NodeId> = members.filter(|id| id != node).collect();
    let Some(reach) = cluster.reach() else {
        return Gate::Waiting("no member shows a ring".to_owned());
    };
    let counts = partition_counts(reach.topology(), &others);
    if counts.unavailable > 0 {
        return Gate::Waiting(format!(
            "without {node}, {} of {} partitions would have no quorum; use a clean restart, or add nodes first",
            counts.unavailable, counts.total
        ));
    }
    let lost = reach.effect_of_stop(std::slice::from_ref(node)).lost;
    if lost.all > 0 {
        return Gate::Waiting(format!(
            "without {node}, {} of {} partitions would have no quorum, because some nodes do not reach each other",
            lost.all, counts.total
        ));
    }
    let unwritable = lost.writes;
    if unwritable > 0 {
        let full = cluster.statuses().filter(|s| s.storage.read_only);
        let full: Vec<&NodeId> = full.map(|s| &s.node.id).collect();
        return Gate::Waiting(format!(
            "without {node}, {unwritable} of {} partitions would take no writes, because {} cannot write \
             either; free space there first",
            counts.total,
            format::names(&full)
        ));
    }
    Gate::Met(format!(
        "without {node} all {} partitions keep a quorum",
        counts.total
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
