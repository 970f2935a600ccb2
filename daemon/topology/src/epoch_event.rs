//! The event that this node logs when it enters a later epoch. Pure.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::{list, plural::plural};
use ringmaster_shared::{
    event::{Details, RingUpdate},
    id::NodeId,
    topology::{ChangeKind, RingMember, Step, Topology, Transition},
};

use super::transition;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochEvent {
    pub details: Details,
    /// Set if the event is about a single node.
    pub subject: Option<NodeId>,
    pub message: String,
}

/// The difference between two topologies, which need not be consecutive. `took`: the duration of the
/// change that ended.
pub fn describe_change(
    before: &Topology,
    next: &Topology,
    took: Option<Duration>,
) -> Option<EpochEvent> {
    if let Some(change) = &next.transition {
        return started(before, next, change);
    }
    if let Some(change) = &before.transition
        && is_unchanged(before, next)
    {
        let update = update_of(next, change, format!("{} was aborted", named(change)));
        let rest = ", by an operator or because a node that gains partitions was down too long or \
                    lost its data; the ring is unchanged";
        return Some(news(Details::RingChangeAborted, update, rest));
    }
    let joined: Vec<NodeId> = difference(settled(next), &settled(before));
    let left: Vec<NodeId> = difference(settled(before), &settled(next));
    let moved = moved_between(before, next);
    let rebalanced = before
        .transition
        .as_ref()
        .is_some_and(|t| t.kind == ChangeKind::Rebalance);
    let replicas = Some(next.replication_factor).filter(|new| *new != before.replication_factor);
    if joined.is_empty() && left.is_empty() && moved == 0 && !rebalanced && replicas.is_none() {
        return Some(members_updated(before, next));
    }
    let took = took.map_or_else(String::new, |t| format!(" in {:.1} s", t.as_secs_f64()));
    let (kind, summary) = outcome(before, &joined, &left, replicas);
    let update = RingUpdate {
        epoch: next.epoch,
        kind: Some(kind),
        summary,
        joining: joined,
        leaving: left,
        updated: Vec::new(),
        partitions: Some(moved),
        replicas,
    };
    let rest = format!(", {} moved{took}", plural(moved, "partition"));
    Some(news(Details::RingChanged, update, &rest))
}

/// The first step of a change is reported, also when it restarts; the second step is not.
fn started(before: &Topology, next: &Topology, change: &Transition) -> Option<EpochEvent> {
    let restarted = next.repeats_step_of(before);
    if change.step == Step::Dual || before.transition.is_some() && !restarted {
        return None;
    }
    let moving = transition::moving(next).count();
    let update = RingUpdate {
        partitions: Some(moving),
        ..update_of(next, change, intent(change))
    };
    let rest = format!(
        ", {} are being handed over{}",
        plural(moving, "partition"),
        if restarted {
            "; the change restarts because a member lost its data"
        } else {
            ""
        },
    );
    Some(news(Details::RingChangeStarted, update, &rest))
}

fn update_of(next: &Topology, change: &Transition, summary: String) -> RingUpdate {
    RingUpdate {
        epoch: next.epoch,
        kind: Some(change.kind.public()),
        replicas: change.new_factor(),
        summary,
        joining: change.joining.clone(),
        leaving: change.leaving.clone(),
        ..RingUpdate::default()
    }
}

/// `node-4 joins`; no full stop.
pub fn intent(change: &Transition) -> String {
    let (joining, leaving) = (&change.joining, &change.leaving);
    match change.kind {
        ChangeKind::Join => sentence(joining, "joins", "join"),
        ChangeKind::Leave => sentence(leaving, "is leaving", "are leaving"),
        ChangeKind::Remove => sentence(leaving, "is being removed", "are being removed"),
        ChangeKind::Replace => format!(
            "{} {}",
            sentence(joining, "replaces", "replace"),
            names(leaving)
        ),
        ChangeKind::Rebalance => "the ring is being rebalanced".to_owned(),
        ChangeKind::Replicas => format!("each key gets {}", new_replicas(change)),
    }
}

/// `the join of node-4`.
fn named(change: &Transition) -> String {
    let (joining, leaving) = (names(&change.joining), names(&change.leaving));
    match change.kind {
        ChangeKind::Join => format!("the join of {joining}"),
        ChangeKind::Leave => format!("the leave of {leaving}"),
        ChangeKind::Remove => format!("the removal of {leaving}"),
        ChangeKind::Replace => format!("the replacement of {leaving} by {joining}"),
        ChangeKind::Rebalance => "the rebalancing".to_owned(),
        ChangeKind::Replicas => format!("the change to {}", new_replicas(change)),
    }
}

fn new_replicas(change: &Transition) -> String {
    plural(change.new_factor().unwrap_or(0), "replica")
}

/// `node-4 joined`, from the difference between the members.
fn outcome(
    before: &Topology,
    joined: &[NodeId],
    left: &[NodeId],
    new_factor: Option<u8>,
) -> (ChangeKind, String) {
    let kind = before.transition.as_ref().map(|t| t.kind);
    match (kind, joined, left) {
        (_, [], []) => {
            let summary = new_factor.map(|count| format!("the replication factor is {count}"));
            (
                ChangeKind::Rebalance,
                summary.unwrap_or_else(|| "the ring was rebalanced".to_owned()),
            )
        }
        (Some(kind @ ChangeKind::Replace), [new], [old]) => (kind, format!("{new} replaced {old}")),
        (Some(kind @ ChangeKind::Remove), [], left) => {
            (kind, sentence(left, "was removed", "were removed"))
        }
        (_, [], left) => (ChangeKind::Leave, sentence(left, "left", "left")),
        (_, joined, left) => {
            let parts: Vec<String> = [(joined, "joined"), (left, "left")]
                .into_iter()
                .filter(|(ids, _)| !ids.is_empty())
                .map(|(ids, verb)| sentence(ids, verb, verb))
                .collect();
            (ChangeKind::Join, parts.join(", "))
        }
    }
}

/// Whether members and replicas are the same, so that the change between the two was aborted.
fn is_unchanged(before: &Topology, next: &Topology) -> bool {
    let holders = |t: &Topology, p| t.replicas(p);
    let mut all = 0..next.partition_count();
    settled(before) == settled(next)
        && before.partition_count() == next.partition_count()
        && all.all(|p| holders(before, p) == holders(next, p))
}

/// No member and no replica has changed.
fn members_updated(before: &Topology, next: &Topology) -> EpochEvent {
    let differs = |what: fn(&RingMember) -> &str| -> Vec<NodeId> {
        let members = next.members.iter();
        members
            .filter(|m| before.member(&m.id).is_some_and(|b| what(b) != what(m)))
            .map(|m| m.id.clone())
            .collect()
    };
    let (moved, rezoned) = (differs(|m| &m.address), differs(|m| &m.zone));
    let mut changes: Vec<String> = [
        (&moved, "has a new address", "have new addresses"),
        (&rezoned, "is in a new zone", "are in new zones"),
    ]
    .into_iter()
    .filter(|(ids, ..)| !ids.is_empty())
    .map(|(ids, one, many)| sentence(ids, one, many))
    .collect();
    if next.has_redis_databases && !before.has_redis_databases {
        changes.push("the Redis port keeps databases apart".to_owned());
    }
    let summary = if changes.is_empty() {
        "nothing moved".to_owned()
    } else {
        changes.join(", ")
    };
    let more = if rezoned.is_empty() {
        ""
    } else {
        "; no data moves automatically, rebalance to spread replicas over the zones"
    };
    let mut updated = moved;
    updated.extend(rezoned);
    updated.dedup();
    let update = RingUpdate {
        epoch: next.epoch,
        summary,
        updated,
        ..RingUpdate::default()
    };
    news(Details::RingChanged, update, more)
}

/// `rest` follows the summary in the message.
fn news(details: fn(RingUpdate) -> Details, update: RingUpdate, rest: &str) -> EpochEvent {
    let subject = match update.nodes().collect::<Vec<_>>()[..] {
        [one] => Some(one.clone()),
        _ => None,
    };
    EpochEvent {
        subject,
        message: format!("epoch {}: {}{rest}", update.epoch, update.summary),
        details: details(update),
    }
}

fn settled(topology: &Topology) -> BTreeSet<NodeId> {
    topology.settled_members().map(|m| m.id.clone()).collect()
}

fn difference(of: BTreeSet<NodeId>, without: &BTreeSet<NodeId>) -> Vec<NodeId> {
    of.into_iter().filter(|id| !without.contains(id)).collect()
}

/// Partitions whose sets of replicas differ.
fn moved_between(before: &Topology, next: &Topology) -> usize {
    let set = |t: &Topology, p| -> BTreeSet<NodeId> { t.replicas(p).into_iter().collect() };
    let all = 0..next.partition_count();
    all.filter(|p| set(before, *p) != set(next, *p)).count()
}

fn sentence(ids: &[NodeId], one: &str, many: &str) -> String {
    let verb = if ids.len() > 1 { many } else { one };
    format!("{} {verb}", names(ids))
}

fn names(ids: &[NodeId]) -> String {
    list::with_and(ids, "no node")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{id, member, topology},
        steps,
    };

    fn filling(from: &Topology, joiner: &str) -> Topology {
        steps::joining(from, vec![member(joiner)], &[])
    }

    fn done(from: &Topology) -> Topology {
        steps::finished(from, from.transition.as_ref().expect("a change"))
    }

    #[test]
    fn start_end_and_abort_of_each_change_are_described() {
        let old = topology(3, &["n1", "n2", "n3", "n4"]);
        let gone = id("n2");
        let mut skewed = old.clone();
        skewed.table = vec![vec![0, 1, 2]; 16];
        let cases = [
            (
                &old,
                steps::without_member(&old, ChangeKind::Leave, &gone, &[]),
                "epoch 4: n2 is leaving, 12 partitions are being handed over",
                "epoch 5: n2 left, 12 partitions moved",
                "the leave of n2 was aborted",
            ),
            (
                &old,
                steps::without_member(&old, ChangeKind::Remove, &gone, &[]),
                "epoch 4: n2 is being removed, 12 partitions are being handed over",
                "epoch 5: n2 was removed, 12 partitions moved",
                "the removal of n2 was aborted",
            ),
            (
                &old,
                steps::replacing(&old, &gone, &member("n9")),
                "epoch 4: n9 replaces n2, 12 partitions are being handed over",
                "epoch 5: n9 replaced n2, 12 partitions moved",
                "the replacement of n2 by n9 was aborted",
            ),
            (
                &skewed,
                steps::rebalancing(&skewed),
                "epoch 4: the ring is being rebalanced, 12 partitions are being handed over",
                "epoch 5: the ring was rebalanced, 12 partitions moved",
                "the rebalancing was aborted",
            ),
        ];
        for (old, begun, start, end, aborted) in cases {
            assert!(begun.is_well_formed(), "{begun:?}");
            let event = describe_change(old, &begun, None).expect("an event");
            assert_eq!(event.message, start);
            let done = done(&begun);
            assert!(done.is_well_formed());
            let event = describe_change(&begun, &done, None).expect("an event");
            assert_eq!(event.message, end);
            let kind = begun.transition.as_ref().map(|change| change.kind);
            assert!(matches!(event.details, Details::RingChanged(u) if u.kind == kind));
            let back = steps::reverted(&begun, begun.transition.as_ref().expect("a change"));
            assert_eq!((&back.members, &back.table), (&old.members, &old.table));
            let event = describe_change(&begun, &back, None).expect("an event");
            assert!(matches!(event.details, Details::RingChangeAborted(u) if u.kind == kind));
            assert!(event.message.contains(aborted), "{}", event.message);
        }
    }

    #[test]
    fn a_join_is_reported_at_its_start_and_end() {
        let old = topology(3, &["n1", "n2", "n3"]);
        let filling = filling(&old, "n4");
        let started = describe_change(&old, &filling, None).expect("an event");
        assert!(matches!(started.details, Details::RingChangeStarted(_)));
        assert_eq!(
            started.message,
            "epoch 4: n4 joins, 12 partitions are being handed over"
        );

        let mut dual = filling.clone();
        dual.epoch += 1;
        dual.transition.as_mut().expect("a change").step = Step::Dual;
        assert_eq!(describe_change(&filling, &dual, None), None);

        let mut done = dual.clone();
        done.epoch += 1;
        done.table = done.transition.take().expect("a change").target;
        let took = Some(Duration::from_millis(840));
        let want = EpochEvent {
            details: Details::RingChanged(RingUpdate {
                epoch: 6,
                kind: Some(ChangeKind::Join),
                summary: "n4 joined".into(),
                joining: vec![id("n4")],
                partitions: Some(12),
                ..RingUpdate::default()
            }),
            subject: Some(id("n4")),
            message: "epoch 6: n4 joined, 12 partitions moved in 0.8 s".into(),
        };
        assert_eq!(describe_change(&dual, &done, took), Some(want.clone()));
        assert_eq!(
            describe_change(&old, &done, took),
            Some(want),
            "steps may be missed"
        );

        let mut back = old.clone();
        back.epoch = 6;
        let aborted = describe_change(&dual, &back, None).expect("an event");
        assert!(matches!(aborted.details, Details::RingChangeAborted(_)));
        assert!(
            aborted.message.contains("the join of n4 was aborted"),
            "{}",
            aborted.message
        );
    }

    #[test]
    fn new_addresses_and_zones_are_reported() {
        let old = topology(3, &["n1", "n2"]);
        let mut next = old.clone();
        next.epoch = 4;
        next.members[1].address = "elsewhere:1".into();
        let event = describe_change(&old, &next, None).expect("an event");
        assert_eq!(event.message, "epoch 4: n2 has a new address");
        next.members[0].zone = "east".into();
        let event = describe_change(&old, &next, None).expect("an event");
        assert!(
            event
                .message
                .starts_with("epoch 4: n2 has a new address, n1 is in a new zone;"),
            "{}",
            event.message
        );
    }

    #[test]
    fn names_are_joined_into_a_list() {
        let ids = ["a", "b", "c"].map(id);
        assert_eq!(sentence(&ids[..1], "joins", "join"), "a joins");
        assert_eq!(sentence(&ids[..2], "joins", "join"), "a and b join");
        assert_eq!(sentence(&ids, "joins", "join"), "a, b and c join");
    }
}
