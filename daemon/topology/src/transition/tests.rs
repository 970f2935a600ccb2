//! The rules by example, and complete changes step by step.

use ringmaster_shared::topology::ChangeKind;

use super::*;
use crate::fixture::{id, topology};

const LONG: Duration = Duration::from_secs(60);

fn sighting(name: &str, lifecycle: Lifecycle) -> ObservedMember {
    ObservedMember {
        id: id(name),
        address: format!("{name}:1"),
        zone: "default".into(),
        status: MemberStatus::Alive,
        lifecycle,
        since: LONG,
    }
}

fn serving(names: &[&str]) -> Vec<ObservedMember> {
    names
        .iter()
        .map(|n| sighting(n, Lifecycle::Serving))
        .collect()
}

/// The cluster as one driver sees it.
struct Case {
    me: NodeId,
    topology: Topology,
    sightings: Vec<ObservedMember>,
    progress: BTreeMap<NodeId, Progress>,
    in_epoch: Duration,
}

impl Case {
    fn new(names: &[&str], joiner: Option<&str>) -> Self {
        let mut sightings = serving(names);
        sightings.extend(joiner.map(|j| sighting(j, Lifecycle::Joining)));
        Self {
            me: id(names[0]),
            topology: topology(7, names),
            sightings,
            progress: BTreeMap::new(),
            in_epoch: Duration::from_secs(1),
        }
    }

    /// The same cluster during a join.
    fn in_step(names: &[&str], joiner: &str, step: Step) -> Self {
        let mut case = Self::new(names, Some(joiner));
        case.topology = case.proposed(ChangePurpose::Join);
        if step == Step::Dual {
            case.all_answer(true);
            case.topology = case.proposed(ChangePurpose::ReadFromBoth);
        }
        case.progress.clear();
        case
    }

    fn decide(&self) -> Decision {
        decide(&Situation {
            me: &self.me,
            topology: &self.topology,
            sightings: &self.sightings,
            progress: &self.progress,
            in_epoch: self.in_epoch,
        })
    }

    fn proposed(&self, want: ChangePurpose) -> Topology {
        match self.decide() {
            Decision::Propose { next, purpose } if purpose == want => {
                assert!(next.is_well_formed());
                assert_eq!(next.epoch, self.topology.epoch + 1);
                *next
            }
            other => panic!("wanted {want:?}, got {other:?}"),
        }
    }

    fn awaited(&self) -> Vec<String> {
        match self.decide() {
            Decision::Await(whom) => whom.iter().map(ToString::to_string).collect(),
            other => panic!("wanted to wait, got {other:?}"),
        }
    }

    fn answer(&mut self, name: &str, settled: Epoch, filled: bool) {
        self.progress.insert(id(name), Progress { settled, filled });
    }

    fn all_answer(&mut self, filled: bool) {
        for m in self.topology.members.clone() {
            self.answer(m.id.as_str(), self.topology.epoch, filled);
        }
    }

    fn see(&mut self, name: &str) -> &mut ObservedMember {
        self.sightings
            .iter_mut()
            .find(|s| s.id == id(name))
            .expect("known")
    }
}

#[test]
fn a_settled_cluster_needs_nothing() {
    assert_eq!(Case::new(&["a", "b", "c"], None).decide(), Decision::Idle);
}

#[test]
fn a_join_goes_through_its_steps() {
    let mut case = Case::new(&["a", "b", "c"], Some("d"));
    let filling = case.proposed(ChangePurpose::Join);
    assert_eq!(
        filling.table, case.topology.table,
        "the current replicas stay"
    );
    assert!(filling.is_joining(&id("d")) && filling.members.len() == 4);
    assert_eq!(filling.voters(), case.topology.voters());

    case.topology = filling;
    case.all_answer(true);
    let dual = case.proposed(ChangePurpose::ReadFromBoth);
    assert_eq!(dual.transition.as_ref().map(|t| t.step), Some(Step::Dual));

    case.topology = dual;
    assert_eq!(
        case.awaited(),
        ["a", "b", "c", "d"],
        "progress of the old epoch does not count"
    );
    case.all_answer(true);
    let done = case.proposed(ChangePurpose::Finish);
    assert_eq!(done.transition, None);
    assert!(!done.replicas(0).is_empty() && done.voters().len() == 4);
    assert_eq!(
        done.table,
        case.topology.transition.expect("a change").target
    );
}

#[test]
fn joining_nodes_are_batched_for_a_limited_time() {
    let ms = Duration::from_millis;
    let mut case = Case::new(&["a"], Some("b"));
    case.sightings.push(sighting("c", Lifecycle::Joining));
    let table = [
        // b since, c since, wait
        (ms(100), ms(0), Some(JOIN_QUIET)),
        (ms(500), ms(300), Some(ms(100))),
        (ms(1400), ms(0), Some(ms(100))),
        (ms(500), ms(400), None),
        (ms(1500), ms(10), None),
    ];
    for (b, c, wait) in table {
        case.see("b").since = b;
        case.see("c").since = c;
        match (case.decide(), wait) {
            (Decision::Later(left), Some(want)) => assert_eq!(left, want),
            (Decision::Propose { next, .. }, None) => assert_eq!(next.members.len(), 3),
            (other, _) => panic!("{b:?} {c:?}: {other:?}"),
        }
    }
}

#[test]
fn only_alive_joining_nodes_are_admitted() {
    let cases = [
        (MemberStatus::Suspected, Lifecycle::Joining),
        (MemberStatus::Dead, Lifecycle::Joining),
        (MemberStatus::Stopped, Lifecycle::Stopped),
        (MemberStatus::Alive, Lifecycle::Standby),
    ];
    for (status, lifecycle) in cases {
        let mut case = Case::new(&["a"], Some("b"));
        case.see("b").status = status;
        case.see("b").lifecycle = lifecycle;
        assert_eq!(case.decide(), Decision::Idle, "{status:?} {lifecycle:?}");
    }
}

#[test]
fn the_next_member_proposes_if_the_first_does_not() {
    let mut case = Case::new(&["a", "b", "c"], Some("d"));
    case.me = id("b");
    case.see("d").since = JOIN_QUIET;
    assert_eq!(
        case.decide(),
        Decision::Later(PROPOSER_DELAY.saturating_sub(JOIN_QUIET))
    );
    case.see("d").since = PROPOSER_DELAY;
    case.proposed(ChangePurpose::Join);
    case.see("d").since = JOIN_QUIET;
    case.see("a").lifecycle = Lifecycle::Draining;
    case.proposed(ChangePurpose::Join);
    case.see("b").lifecycle = Lifecycle::Draining;
    assert_eq!(
        case.decide(),
        Decision::Idle,
        "a draining member does not propose"
    );
    case.me = id("d");
    assert_eq!(
        case.decide(),
        Decision::Idle,
        "a non-member does not propose"
    );
}

#[test]
fn filling_waits_for_a_quorum_of_old_replicas_and_all_gainers() {
    let mut case = Case::in_step(&["a", "b", "c"], "d", Step::Filling);
    let epoch = case.topology.epoch;
    assert_eq!(case.awaited(), ["a", "b", "c", "d"]);
    case.answer("a", epoch, false);
    case.answer("b", epoch - 1, true);
    case.answer("d", epoch, true);
    assert_eq!(case.awaited(), ["b", "c"], "one of three is no quorum");
    case.answer("c", epoch, false);
    case.answer("d", epoch, false);
    assert_eq!(case.awaited(), ["d"], "settled but not bootstrapped");
    case.answer("d", epoch - 1, true);
    assert_eq!(case.awaited(), ["d"], "bootstrapped but not settled");
    case.answer("d", epoch, true);
    case.proposed(ChangePurpose::ReadFromBoth);
}

#[test]
fn dual_waits_for_a_quorum_of_old_and_new_replicas() {
    let mut case = Case::in_step(&["a"], "b", Step::Dual);
    let epoch = case.topology.epoch;
    case.answer("a", epoch, true);
    assert_eq!(case.awaited(), ["b"], "both new replicas are needed");
    case.answer("b", epoch, true);
    case.proposed(ChangePurpose::Finish);

    let mut case = Case::in_step(&["a", "b", "c"], "d", Step::Dual);
    let epoch = case.topology.epoch;
    case.answer("a", epoch, true);
    case.answer("d", epoch, true);
    assert!(
        !case.awaited().is_empty(),
        "a quorum of the new, not of the old"
    );
    case.answer("b", epoch, true);
    case.answer("c", epoch, true);
    case.proposed(ChangePurpose::Finish);
}

/// The others have its data, so it can recover after the change.
#[test]
fn a_change_finishes_although_one_replica_lost_its_data() {
    let cases: [(&[&str], &str, &[&str]); 3] = [
        (&["a", "b", "c"], "d", &["a", "b", "d"]),
        // whichever of the two it is, the other has everything
        (&["a"], "b", &["a", "b"]),
        (&["a", "b"], "c", &["a", "c"]),
    ];
    for (names, joiner, losers) in cases {
        let mut case = Case::in_step(names, joiner, Step::Dual);
        for lost in losers {
            case.all_answer(true);
            case.answer(lost, case.topology.epoch, false);
            case.proposed(ChangePurpose::Finish);
        }
    }
}

#[test]
fn a_change_is_reverted_if_only_the_old_replicas_have_all_data() {
    let mut case = Case::in_step(&["a", "b", "c"], "d", Step::Dual);
    let before = topology(7, &["a", "b", "c"]);
    let assert_reverted = |case: &Case| {
        let back = case.proposed(ChangePurpose::Revert);
        assert_eq!(
            (&back.members, &back.table),
            (&before.members, &before.table)
        );
    };
    case.all_answer(true);
    case.answer("d", case.topology.epoch, false);
    case.progress.remove(&id("c"));
    assert_eq!(case.awaited(), ["c"], "it may still respond");
    case.in_epoch = GAINER_DOWN_MAX;
    assert_eq!(case.awaited(), ["c"]);
    case.in_epoch += Duration::from_millis(1);
    assert_reverted(&case);
    case.in_epoch = ABORT_GRACE;
    case.see("c").status = MemberStatus::Dead;
    assert_reverted(&case);
    case.see("c").since = GAINER_DOWN_MAX;
    assert_eq!(case.awaited(), ["c"], "it may come back");
    case.answer("c", case.topology.epoch, true);
    case.proposed(ChangePurpose::Finish);
    // the old replicas lack data as well, so the copies on the new ones are kept
    for lost in ["b", "c"] {
        case.answer(lost, case.topology.epoch, false);
    }
    case.proposed(ChangePurpose::Finish);
}

#[test]
fn a_leaver_may_have_the_last_intact_copy() {
    for (names, lost) in [(&["a", "b", "c"][..], "b"), (&["a", "b"], "b")] {
        let begin = |t: &Topology| steps::without_member(t, ChangeKind::Leave, &id("a"), &[]);
        let mut case = under_way(names, None, begin);
        assert!(gainers(&case.topology).is_empty());
        case.all_answer(true);
        case.topology = case.proposed(ChangePurpose::ReadFromBoth);
        case.all_answer(true);
        case.proposed(ChangePurpose::Finish);
        case.answer(lost, case.topology.epoch, false);
        case.proposed(ChangePurpose::Revert);
    }
}

#[test]
fn a_shrink_is_aborted_if_too_few_remaining_replicas_are_up() {
    let begin = |t: &Topology| steps::without_member(t, ChangeKind::Leave, &id("a"), &[]);
    let mut case = under_way(&["a", "b", "c"], None, begin);
    case.all_answer(true);
    case.answer("c", case.topology.epoch, false);
    case.in_epoch = LONG;
    assert_eq!(case.awaited(), ["c"]);
    case.see("c").status = MemberStatus::Dead;
    case.proposed(ChangePurpose::Abort);
}

#[test]
fn a_shrink_from_five_does_not_wait_for_one_dead_replica() {
    let mut case = Case::new(&["a", "b", "c", "d", "e"], None);
    case.topology.replication_factor = 5;
    case.topology.table.fill((0..5).collect());
    case.topology = steps::without_member(&case.topology, ChangeKind::Remove, &id("e"), &[]);
    case.in_epoch = LONG;
    for dead in ["d", "e"] {
        case.see(dead).status = MemberStatus::Dead;
    }
    for name in ["a", "b", "c"] {
        assert!(case.awaited().contains(&name.to_owned()));
        case.answer(name, case.topology.epoch, true);
    }
    case.proposed(ChangePurpose::ReadFromBoth);
}

#[test]
fn a_higher_factor_waits_for_a_dead_node_that_was_the_only_replica() {
    for (old, new) in [(1, 3), (3, 5)] {
        let mut case = Case::new(&["a", "b", "c", "d", "e"], None);
        case.topology.replication_factor = old;
        case.topology.table = (0..5)
            .map(|first| (first..first + u16::from(old)).map(|n| n % 5).collect())
            .take(4)
            .collect();
        case.topology = steps::with_factor(&case.topology, new);
        case.in_epoch = LONG;
        case.see("c").status = MemberStatus::Dead;
        assert!(gainers(&case.topology).contains(&id("c")));
        assert_eq!(matches!(case.decide(), Decision::Await(_)), old == 1);
    }
}

#[test]
fn a_lower_factor_holds_from_the_last_epoch_unless_a_remaining_quorum_lost_its_data() {
    for (old, new, survived) in [(3, 1, 0), (5, 3, 1)] {
        let mut case = Case::new(&["a", "b", "c", "d", "e"], None);
        case.topology.replication_factor = old;
        case.topology.table = vec![(0..old.into()).collect()];
        case.topology = steps::with_factor(&case.topology, new);
        case.all_answer(true);
        case.topology = case.proposed(ChangePurpose::ReadFromBoth);
        assert_eq!(case.topology.replication_factor, old);
        case.all_answer(true);
        let remaining = case.topology.target_replicas(0).expect("it changes");
        for id in &remaining[..survived] {
            case.answer(id.as_str(), case.topology.epoch, false);
        }
        assert_eq!(case.proposed(ChangePurpose::Finish).replication_factor, new);
        case.answer(remaining[survived].as_str(), case.topology.epoch, false);
        assert_eq!(case.proposed(ChangePurpose::Revert).replication_factor, old);
    }
}

#[test]
fn a_join_is_aborted_if_the_joining_node_stays_down() {
    for step in [Step::Filling, Step::Dual] {
        let mut case = Case::in_step(&["a", "c"], "b", step);
        let old = topology(7, &["a", "c"]);
        case.in_epoch = LONG;
        case.see("b").status = MemberStatus::Dead;
        case.see("b").since = GAINER_DOWN_MAX;
        case.awaited();
        case.see("b").since = GAINER_DOWN_MAX + Duration::from_millis(1);
        let back = case.proposed(ChangePurpose::Abort);
        assert_eq!(
            (&back.members, &back.table),
            (&old.members, &old.table),
            "{step:?}"
        );
        assert_eq!(back.transition, None);

        case.in_epoch = Duration::from_secs(1);
        case.awaited();
        case.in_epoch = LONG;
        case.sightings.retain(|s| s.id != id("b"));
        case.proposed(ChangePurpose::Abort);
        case.all_answer(true);
        assert!(
            !matches!(
                case.decide(),
                Decision::Propose {
                    purpose: ChangePurpose::Abort,
                    ..
                }
            ),
            "a change that can finish is not aborted"
        );
    }
}

#[test]
fn a_join_does_not_start_if_a_dead_member_would_gain() {
    // three nodes and replication factor 3: only the joining node gains
    let mut case = Case::new(&["a", "b"], Some("c"));
    case.see("b").status = MemberStatus::Dead;
    case.proposed(ChangePurpose::Join);
    // the dead member is the only one in its zone, so it would gain replicas
    let mut case = Case::new(&["a", "b", "c", "d"], Some("e"));
    case.topology.members[3].zone = "other".into();
    case.see("d").status = MemberStatus::Dead;
    assert_eq!(case.decide(), Decision::Blocked(BTreeSet::from([id("d")])));
}

#[test]
fn a_new_address_is_recorded() {
    let mut case = Case::new(&["a", "b"], Some("c"));
    case.see("b").address = "elsewhere:9".into();
    case.see("b").since = ADDRESS_QUIET / 2;
    assert_eq!(case.decide(), Decision::Later(ADDRESS_QUIET / 2));
    case.see("b").since = LONG;
    let next = case.proposed(ChangePurpose::UpdateMembers);
    assert_eq!(
        next.member(&id("b")).expect("member").address,
        "elsewhere:9"
    );
    assert_eq!(
        (next.table, next.transition),
        (case.topology.table.clone(), None)
    );
    case.see("b").status = MemberStatus::Dead;
    case.proposed(ChangePurpose::Join);
}

/// A case during an operator's change.
fn under_way(names: &[&str], candidate: Option<&str>, begin: fn(&Topology) -> Topology) -> Case {
    let mut case = Case::new(names, None);
    let waits = candidate.map(|c| sighting(c, Lifecycle::Candidate));
    case.sightings.extend(waits);
    case.topology = begin(&case.topology);
    assert!(case.topology.is_well_formed());
    case
}

#[test]
fn every_kind_of_change_goes_through_the_same_steps() {
    type Begin = fn(&Topology) -> Topology;
    /// Members, candidate, first step, members afterwards.
    type Example = (
        &'static [&'static str],
        Option<&'static str>,
        Begin,
        &'static [&'static str],
    );
    let cases: [Example; 5] = [
        (
            &["a", "b", "c", "d"],
            None,
            |t| steps::without_member(t, ChangeKind::Leave, &id("b"), &[]),
            &["a", "c", "d"],
        ),
        (
            &["a", "b", "c"],
            None,
            |t| steps::without_member(t, ChangeKind::Leave, &id("a"), &[]),
            &["b", "c"],
        ),
        (
            &["a", "b", "c", "d"],
            None,
            |t| steps::without_member(t, ChangeKind::Remove, &id("b"), &[]),
            &["a", "c", "d"],
        ),
        (
            &["a", "b", "c"],
            Some("d"),
            |t| steps::replacing(t, &id("b"), &topology(1, &["d"]).members[0]),
            &["a", "c", "d"],
        ),
        (
            &["a", "b", "c", "d"],
            None,
            |t| {
                let mut zoned = t.clone();
                for (m, zone) in zoned.members.iter_mut().zip(["x", "x", "y", "z"]) {
                    m.zone = zone.into();
                }
                steps::rebalancing(&zoned)
            },
            &["a", "b", "c", "d"],
        ),
    ];
    for (names, candidate, begin, after) in cases {
        let mut case = under_way(names, candidate, begin);
        let change = case.topology.transition.clone().expect("a change");
        let dead = matches!(change.kind, ChangeKind::Remove | ChangeKind::Replace);
        for step in [ChangePurpose::ReadFromBoth, ChangePurpose::Finish] {
            case.progress.clear();
            case.awaited();
            case.all_answer(true);
            if dead {
                // the removed member does not respond, but the old replicas have a quorum without it
                case.progress.remove(&id("b"));
            }
            let voters = case.topology.voters();
            assert_eq!(voters.len(), names.len(), "a leaver votes until the end");
            case.topology = case.proposed(step);
        }
        let members: Vec<&str> = case
            .topology
            .members
            .iter()
            .map(|m| m.id.as_str())
            .collect();
        assert_eq!(members, after, "{change:?}");
        assert_eq!(case.topology.voters().len(), after.len());
        let rows = 0..case.topology.partition_count();
        for p in rows {
            assert_eq!(case.topology.replicas(p).len(), after.len().min(3));
        }
    }
}

#[test]
fn a_leave_continues_if_the_leaver_drives_it_and_dies() {
    let begin = |t: &Topology| steps::without_member(t, ChangeKind::Leave, &id("a"), &[]);
    let mut case = under_way(&["a", "b", "c", "d"], None, begin);
    case.all_answer(true);
    case.proposed(ChangePurpose::ReadFromBoth);
    // the next member continues without a response of the dead leaver
    case.me = id("b");
    case.see("a").status = MemberStatus::Dead;
    case.progress.remove(&id("a"));
    case.in_epoch = LONG;
    case.topology = case.proposed(ChangePurpose::ReadFromBoth);
    case.progress.clear();
    case.all_answer(true);
    case.progress.remove(&id("a"));
    case.proposed(ChangePurpose::Finish);
    // but not without a quorum of the old replicas
    case.progress.remove(&id("b"));
    case.progress.remove(&id("c"));
    case.awaited();
}

#[test]
fn a_leave_is_aborted_if_a_gaining_member_stays_down() {
    let begin = |t: &Topology| steps::without_member(t, ChangeKind::Leave, &id("d"), &[]);
    let mut case = under_way(&["a", "b", "c", "d"], None, begin);
    case.in_epoch = LONG;
    case.see("b").status = MemberStatus::Dead;
    case.see("b").since = LONG;
    let back = case.proposed(ChangePurpose::Abort);
    let before = topology(7, &["a", "b", "c", "d"]);
    assert_eq!((back.members, back.table), (before.members, before.table));
    // a dead leaver is no reason to abort
    case.see("b").status = MemberStatus::Alive;
    case.see("d").status = MemberStatus::Dead;
    case.see("d").since = LONG;
    case.awaited();
}

#[test]
fn a_new_zone_is_recorded_and_moves_no_data() {
    let mut case = Case::new(&["a", "b"], None);
    case.see("b").zone = "west".into();
    let next = case.proposed(ChangePurpose::UpdateMembers);
    assert_eq!(next.member(&id("b")).expect("member").zone, "west");
    assert_eq!(next.table, case.topology.table);
}

#[test]
fn a_candidate_is_not_admitted_automatically() {
    let mut case = Case::new(&["a"], Some("b"));
    case.see("b").lifecycle = Lifecycle::Candidate;
    assert_eq!(case.decide(), Decision::Idle);
}
