//! Plans by example: the result of each change, its obstacles and its risks.

use ringmaster_shared::member::{Load, RingStamp};

use super::*;
use crate::fixture::{id, other_cluster, topology};

fn state(name: &str, status: MemberStatus, lifecycle: Lifecycle) -> MemberState {
    MemberState {
        id: id(name),
        address: format!("{name}:1"),
        zone: "default".into(),
        version: String::new(),
        status,
        lifecycle,
        generation: 1,
        incarnation: 0,
        ring: RingStamp::default(),
        load: Load {
            bytes_on_disk: 16_000,
            ..Load::default()
        },
    }
}

/// A settled cluster in which all members are serving.
struct Case {
    ring: Topology,
    members: Vec<MemberState>,
    room: BTreeMap<NodeId, u64>,
    read_only: Vec<NodeId>,
}

impl Case {
    fn new(names: &[&str]) -> Self {
        let serving = |n: &&str| state(n, MemberStatus::Alive, Lifecycle::Serving);
        Self {
            ring: topology(5, names),
            members: names.iter().map(serving).collect(),
            room: BTreeMap::new(),
            read_only: Vec::new(),
        }
    }

    fn candidate(mut self, name: &str) -> Self {
        let waits = state(name, MemberStatus::Alive, Lifecycle::Candidate);
        self.members.push(waits);
        self
    }

    fn with(mut self, name: &str, status: MemberStatus) -> Self {
        let at = self.members.iter().position(|m| m.id == id(name));
        self.members[at.expect("a member")].status = status;
        self
    }

    fn dead(self, name: &str) -> Self {
        self.with(name, MemberStatus::Dead)
    }

    fn input(&self) -> PlanInput<'_> {
        PlanInput {
            topology: &self.ring,
            members: &self.members,
            room: &self.room,
            read_only: &self.read_only,
        }
    }

    fn plan(&self, change: &Change) -> Plan {
        plan(&self.input(), change)
    }

    /// The only obstacle.
    fn obstacle(&self, change: &Change) -> String {
        let obstacles = self.plan(change).response.obstacles;
        assert_eq!(obstacles.len(), 1, "{obstacles:?}");
        obstacles[0].clone()
    }

    fn under_way(&self, change: &Change) -> Self {
        let plan = self.plan(change);
        assert_eq!(plan.response.obstacles, Vec::<String>::new());
        Self {
            ring: plan.next.expect("a change"),
            members: self.members.clone(),
            room: self.room.clone(),
            read_only: self.read_only.clone(),
        }
    }
}

fn leave(name: &str) -> Change {
    Change::Leave { node: id(name) }
}

fn remove(name: &str) -> Change {
    Change::Remove { node: id(name) }
}

fn replace(dead: &str, with: &str) -> Change {
    Change::Replace {
        dead: id(dead),
        with: id(with),
    }
}

fn join(names: &[&str]) -> Change {
    Change::Join {
        nodes: names.iter().map(|n| id(n)).collect(),
    }
}

#[test]
fn each_change_is_planned() {
    let four = || Case::new(&["a", "b", "c", "d"]);
    let cases: [(Case, Change, ChangeKind, &str, &str); 4] = [
        (
            Case::new(&["a", "b", "c"]).candidate("d"),
            join(&["d"]),
            ChangeKind::Join,
            "d",
            "",
        ),
        (four(), leave("b"), ChangeKind::Leave, "", "b"),
        (four().dead("b"), remove("b"), ChangeKind::Remove, "", "b"),
        (
            four().dead("b").candidate("e"),
            replace("b", "e"),
            ChangeKind::Replace,
            "e",
            "b",
        ),
    ];
    for (case, change, kind, joins, leaves) in cases {
        let Plan { response, next } = case.plan(&change);
        assert_eq!(response.obstacles, Vec::<String>::new(), "{change:?}");
        let next = next.expect("a change");
        assert!(next.is_well_formed(), "{change:?}");
        assert_eq!(
            next.voters(),
            case.ring.voters(),
            "the voters change at the end"
        );
        let t = next.transition.as_ref().expect("a change");
        assert_eq!(t.kind, kind);
        let names = |ids: &[NodeId]| ids.iter().map(ToString::to_string).collect::<String>();
        assert_eq!(
            (names(&t.joining), names(&t.leaving)),
            (joins.into(), leaves.into())
        );
        assert_eq!(response.partitions_moved, 12);
        assert_eq!(response.copies.values().sum::<usize>(), 12);
        assert!(
            response.summary.contains("12 partitions"),
            "{}",
            response.summary
        );
        assert!(response.bytes_moved > 0);
        assert_eq!(response.after.iter().map(|s| s.replicas).sum::<usize>(), 48);
        assert!(!response.after.iter().any(|s| s.node_id.as_str() == leaves));
        assert!(!response.before.iter().any(|s| s.node_id.as_str() == joins));
        assert_eq!((response.table.len(), response.target.len()), (16, 16));
    }
    // the new node replaces exactly the dead one
    let plan = four()
        .dead("b")
        .candidate("e")
        .plan(&replace("b", "e"))
        .response;
    let at = |name: &str| {
        plan.members
            .iter()
            .position(|m| *m == id(name))
            .map(|i| i as u16)
    };
    for (old, new) in plan.table.iter().zip(&plan.target) {
        let swapped: Vec<u16> = old
            .iter()
            .map(|i| {
                if Some(*i) == at("b") {
                    at("e").expect("there")
                } else {
                    *i
                }
            })
            .collect();
        assert_eq!(*new, swapped);
    }
}

#[test]
fn a_balanced_ring_is_not_rebalanced() {
    let balanced = Case::new(&["a", "b", "c", "d"]);
    let why = balanced.obstacle(&Change::Rebalance {});
    assert!(why.contains("nothing to move"), "{why}");
    let mut zones = Case::new(&["a", "b", "c", "d"]);
    for (m, zone) in zones.ring.members.iter_mut().zip(["x", "x", "y", "z"]) {
        m.zone = zone.into();
    }
    let plan = zones.plan(&Change::Rebalance {});
    assert!(plan.response.partitions_moved > 0);
    let next = plan.next.expect("a change");
    let zone_of = |i: &u16| next.members[usize::from(*i)].zone.clone();
    for row in target(&next) {
        let zones: std::collections::BTreeSet<String> = row.iter().map(zone_of).collect();
        assert_eq!(zones.len(), 3, "each partition is in all zones");
    }
}

#[test]
fn obstacles_are_described() {
    let three = || Case::new(&["a", "b", "c"]);
    let cases = [
        (
            three(),
            leave("x"),
            "x is not a member of the ring (members: a, b, c)",
        ),
        (Case::new(&["a"]), leave("a"), "the last one cannot leave"),
        (three().dead("b"), leave("b"), "start it, or remove it"),
        (three(), remove("b"), "b answers: use leave"),
        (
            three().with("b", MemberStatus::Suspected),
            remove("b"),
            "only suspected",
        ),
        (
            three(),
            join(&["d"]),
            "d is not seen: start it with --join manual",
        ),
        (three(), join(&["b"]), "b is a member of the ring already"),
        (three().candidate("d"), join(&["d", "d"]), "named twice"),
        (three(), join(&[]), "name the nodes"),
        (three().candidate("d"), replace("b", "d"), "b answers"),
        (three().dead("b"), replace("b", "d"), "d is not seen"),
        (
            three().dead("b"),
            replace("b", "c"),
            "c is a member of the ring already",
        ),
        (three(), Change::Cancel {}, "nothing to cancel"),
        (
            three().candidate("d").under_way(&join(&["d"])),
            leave("b"),
            "a change is under way (d joins)",
        ),
        (
            three().under_way(&leave("c")),
            Change::Rebalance {},
            "c is leaving",
        ),
    ];
    for (case, change, want) in cases {
        let why = case.obstacle(&change);
        assert!(why.contains(want), "{change:?}: {why}");
        assert_eq!(case.plan(&change).next, None);
    }
}

#[test]
fn a_change_that_could_not_finish_has_obstacles() {
    // no majority of the voters
    let two = Case::new(&["a", "b"]).dead("b");
    let obstacles = two.plan(&remove("b")).response.obstacles;
    assert!(
        obstacles[0].contains("1 of its 2 voters answer, 2 are needed"),
        "{obstacles:?}"
    );
    assert!(
        obstacles.iter().any(|o| o.contains("lost their quorum")),
        "{obstacles:?}"
    );
    // of the two remaining members one is down
    let three = Case::new(&["a", "b", "c"]).dead("b");
    let obstacles = three.plan(&leave("c")).response.obstacles;
    assert!(
        obstacles
            .iter()
            .any(|o| o.contains("could not be written: start b first")),
        "{obstacles:?}"
    );
    // with two of three replicas down there is no quorum to copy from
    let six = Case::new(&["a", "b", "c", "d", "e", "f"])
        .dead("a")
        .dead("b");
    let obstacles = six.plan(&remove("a")).response.obstacles;
    assert!(
        obstacles.iter().any(|o| o.contains("lost their quorum")),
        "{obstacles:?}"
    );
    // members that are down gain no partitions
    assert!(
        !obstacles.iter().any(|o| o.contains("b would take over")),
        "{obstacles:?}"
    );
    // a member that lost its data is no source
    let mut refilled = Case::new(&["a", "b", "c", "d"]).dead("d");
    refilled.members[0].lifecycle = Lifecycle::Recovering;
    let obstacles = refilled.plan(&remove("d")).response.obstacles;
    assert!(
        obstacles.iter().any(|o| o.contains("lost their quorum")),
        "{obstacles:?}"
    );
}

#[test]
fn risks_are_described() {
    let risks = |case: &Case, change: &Change| case.plan(change).response.risks.join(" | ");
    let three = Case::new(&["a", "b", "c"]);
    let text = risks(&three, &leave("c"));
    assert!(
        text.contains("from 3 to 2 members") && text.contains("one failure stops"),
        "{text}"
    );
    let text = risks(&Case::new(&["a", "b"]), &leave("b"));
    assert!(text.contains("the only copy"), "{text}");
    let text = risks(&three.after(&replicas(1)), &leave("c"));
    assert!(!text.contains("single member"), "{text}");
    assert_eq!(risks(&Case::new(&["a", "b", "c", "d"]), &leave("d")), "");

    let mut five = Case::new(&["a", "b", "c", "d", "e"]).with("e", MemberStatus::Stopped);
    five.members[0].load.hints = 7;
    five.members[1].load.bytes_on_disk = 1 << 34;
    let text = risks(&five, &remove("e"));
    for part in ["e announced its shutdown", "GB is copied"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(
        !text.contains("hints"),
        "they are for the removed member: {text}"
    );
    let text = risks(&five.dead("d"), &remove("e"));
    assert!(text.contains("pending on a (7)"), "{text}");
}

#[test]
fn a_change_that_puts_replicas_into_one_zone_is_a_risk() {
    let risks = |case: &Case, change: &Change| case.plan(change).response.risks.join(" | ");
    let mut zoned = Case::new(&["a", "b", "c", "d", "e", "f"]);
    for (n, member) in zoned.ring.members.iter_mut().enumerate() {
        member.zone = ["x", "y", "z"][n % 3].into();
    }
    zoned.ring = steps::rebalancing(&zoned.ring);
    let target = zoned.ring.transition.take().expect("a change").target;
    zoned.ring.table = target;
    assert_eq!(risks(&zoned, &leave("f")), "");
    // f is the other node of the zone, and gains nothing while it is down
    let text = risks(&zoned.dead("f"), &leave("c"));
    assert!(text.contains("would lose their quorum with zone"), "{text}");
    assert!(text.contains("a rebalance can spread"), "{text}");
}

#[test]
fn cancelling_restores_the_current_ring() {
    let case = Case::new(&["a", "b", "c"]).candidate("d");
    for step in [false, true] {
        let mut under_way = case.under_way(&join(&["d"]));
        if step {
            let t = under_way.ring.transition.clone().expect("a change");
            under_way.ring = steps::reading_both(&under_way.ring, &t);
        }
        let plan = under_way.plan(&Change::Cancel {});
        assert_eq!(plan.response.obstacles, Vec::<String>::new());
        assert!(
            plan.response.summary.contains("d joins"),
            "{}",
            plan.response.summary
        );
        let back = plan.next.expect("a change");
        assert_eq!(
            (&back.members, &back.table),
            (&case.ring.members, &case.ring.table)
        );
        assert_eq!(back.epoch, under_way.ring.epoch + 1);
    }
}

#[test]
fn a_plan_is_resumed_only_while_it_is_valid() {
    let case = Case::new(&["a", "b", "c", "d"]).candidate("e");
    let made = case.plan(&leave("b")).response.plan_id;
    let (again, next) = resume(&case.input(), &made).expect("it is still valid");
    assert_eq!(again.response.plan_id, made);
    assert_eq!(Some(next), case.plan(&leave("b")).next);

    for bad in [
        "",
        "plan",
        &made[1..],
        &format!("{made}A"),
        &"A".repeat(1 << 18),
    ] {
        assert_eq!(resume(&case.input(), bad), Err(PlanError::Damaged));
    }
    let mut foreign = Case::new(&["a", "b", "c", "d"]);
    foreign.ring.cluster_id = other_cluster();
    assert!(matches!(
        resume(&foreign.input(), &made),
        Err(PlanError::OtherCluster { .. })
    ));
    let mut later = Case::new(&["a", "b", "c", "d"]);
    later.ring.epoch = 6;
    assert_eq!(
        resume(&later.input(), &made),
        Err(PlanError::Outdated {
            planned: 5,
            current: 6
        })
    );
    let gone = Case::new(&["a", "b", "c", "d"]).dead("b");
    assert!(matches!(
        resume(&gone.input(), &made),
        Err(PlanError::Obstacles(_))
    ));
    // the candidate has restarted in another zone
    let join_plan = case.plan(&join(&["e"])).response.plan_id;
    let mut moved = Case::new(&["a", "b", "c", "d"]).candidate("e");
    moved.members[4].zone = "west".into();
    assert_eq!(
        resume(&moved.input(), &join_plan),
        Err(PlanError::Different)
    );
}

#[test]
fn missing_disk_space_is_an_obstacle_that_can_be_overridden() {
    let mut case = Case::new(&["a", "b", "c", "d"]).candidate("e");
    case.room = ["a", "b", "e"].map(|name| (id(name), 1_000_000)).into();
    let leave = Change::Leave { node: id("d") };
    assert_eq!(case.plan(&leave).response.obstacles, [""; 0]);
    case.room.extend([(id("b"), 1_000), (id("e"), 0)]);
    let plan = case.plan(&leave).response;
    assert_eq!(plan.obstacles, plan.overridable);
    let [lack] = &plan.obstacles[..] else {
        panic!("{plan:?}");
    };
    assert!(lack.contains("kB on b:"), "only b, c is unknown: {lack}");
    let (dead, with) = (id("d"), id("e"));
    let replace = case
        .dead("d")
        .plan(&Change::Replace { dead, with })
        .response;
    assert_eq!(replace.obstacles, [""; 0]);
    assert!(replace.risks[0].contains("kB on e:"), "{:?}", replace.risks);
}

#[test]
fn a_shrink_copies_unless_it_removes_one_of_three() {
    let names = |plan: &Plan, text: &str| plan.response.risks.iter().any(|r| r.contains(text));
    let three = Case::new(&["a", "b", "c"]);
    let plan = three.plan(&leave("a"));
    assert!(plan.response.summary.contains("copy what they lack"));
    assert!(!names(&plan, "single disk"));
    let removal = three.dead("c").plan(&Change::Remove { node: id("c") });
    assert!(removal.response.summary.contains("nothing is copied"));
    assert!(names(&removal, "single disk"));
}

#[test]
fn no_change_begins_while_an_older_node_runs() {
    let mut case = Case::new(&FIVE);
    case.members[2].version = "0.8.0".into();
    for change in [leave("a"), replicas(5)] {
        let obstacles = case.plan(&change).response.obstacles;
        assert_eq!(obstacles, [release::refusal("c", "0.8.0")]);
    }
    let removal = case.dead("c").plan(&Change::Remove { node: id("c") });
    assert_eq!(removal.response.obstacles, [""; 0]);
}

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

fn replicas(count: u8) -> Change {
    Change::Replicas { count }
}

impl Case {
    fn after(&self, change: &Change) -> Self {
        let mut case = self.under_way(change);
        if let Some(transition) = &case.ring.transition {
            case.ring = steps::finished(&case.ring, transition);
        }
        assert!(case.ring.is_well_formed());
        case
    }
}

#[test]
fn a_new_factor_names_copies_space_quorum_and_failures() {
    let three = Case::new(&FIVE);
    let up = three.plan(&replicas(5)).response;
    assert_eq!(
        up.summary,
        "each key gets 5 replicas, not 3: 32 copies are made (about 53.3 kB); then a request needs 3 replicas, and 2 \
         nodes may fail"
    );
    assert!(
        matches!(&up.risks[..], [one] if one.contains("round trip")),
        "{up:?}"
    );
    assert_eq!(
        three
            .under_way(&replicas(5))
            .after(&Change::Cancel {})
            .ring
            .replication_factor,
        3
    );

    let five = three.after(&replicas(5));
    let down = five.plan(&replicas(3)).response;
    assert_eq!(
        down.summary,
        "each key gets 3 replicas, not 5: 32 copies are dropped (about 32.0 kB); then a request needs 2 replicas, and 1 \
         node may fail"
    );
    assert_eq!(
        down.risks[0],
        "from the start of the change, 1 node may fail or restart, not 2"
    );
    assert!(five.plan(&replicas(4)).response.risks[1].contains("prefer an odd number"));
    assert!(five.plan(&replicas(1)).response.risks[0].contains("single disk"));
}

#[test]
fn a_lower_factor_that_depends_on_a_full_disk_needs_force() {
    let mut five = Case::new(&FIVE).after(&replicas(5));
    five.room.insert(id("c"), 0);
    assert_eq!(
        five.plan(&replicas(3)).response.obstacles,
        Vec::<String>::new()
    );
    let overridable = five.plan(&replicas(1)).response.overridable;
    assert!(overridable[0].contains("full disk of c"), "{overridable:?}");
}

#[test]
fn a_change_that_takes_the_write_quorum_from_a_partition_needs_force() {
    let remove = |name| Change::Remove { node: id(name) };
    let three = || Case::new(&["a", "b", "c"]);
    for (mut case, read_only, change, needs_force) in [
        (three(), "b", leave("c"), true),
        (three(), "b", replicas(2), true),
        (three(), "c", leave("c"), false),
        (Case::new(&FIVE), "b", leave("c"), false),
        (Case::new(&FIVE).dead("e"), "b", replicas(5), false),
        // no partition takes writes before
        (three().dead("c"), "b", remove("c"), false),
    ] {
        case.read_only.push(id(read_only));
        let plan = case.plan(&change).response;
        let is_named = |why: &String| why.contains(&format!("full disk of {read_only}"));
        let found = [&plan.overridable, &plan.obstacles].map(|all| all.iter().any(is_named));
        assert_eq!(found, [needs_force; 2], "{change:?}: {:?}", plan.obstacles);
    }
}

#[test]
fn a_leave_names_the_failure_that_five_replicas_would_have_survived() {
    let risks = Case::new(&FIVE)
        .after(&replicas(5))
        .plan(&leave("e"))
        .response
        .risks;
    assert_eq!(
        risks,
        ["afterwards there are 4 copies of each key, so 1 node may fail, not 2"]
    );
}

#[test]
fn each_factor_gives_a_balanced_ring_from_each_other() {
    for (old, new) in (1..=5).flat_map(|old| (1..=5).map(move |new| (old, new))) {
        let mut case = Case::new(&FIVE);
        for count in [old, new] {
            if count != case.ring.replication_factor {
                case = case.after(&replicas(count));
            }
        }
        assert!(
            case.ring
                .table
                .iter()
                .all(|row| row.len() == usize::from(new))
        );
        assert!(
            case.obstacle(&Change::Rebalance {})
                .contains("nothing to move")
        );
    }
}

#[test]
fn a_factor_that_changes_no_row_is_one_epoch() {
    let mut three = Case::new(&FIVE[..3]);
    three.ring.replication_factor = 5;
    let plan = three.plan(&replicas(3));
    assert_eq!(
        plan.response.summary,
        "the replication factor changes from 5 to 3; each key keeps its 3 replicas"
    );
    let next = plan.next.expect("possible");
    assert_eq!(
        (next.epoch, next.replication_factor, next.transition),
        (6, 3, None)
    );
}

#[test]
fn a_new_factor_needs_enough_members() {
    for (case, count, want) in [
        (Case::new(&FIVE), 0, "1 to 9"),
        (Case::new(&FIVE), 10, "1 to 9"),
        (Case::new(&FIVE), 3, "is 3 already"),
        (Case::new(&FIVE[..3]), 5, "first add 2 nodes"),
        (Case::new(&FIVE[..4]).candidate("e"), 5, "first add 1 node"),
        (Case::new(&FIVE).dead("c"), 1, "c is dead"),
        (
            Case::new(&FIVE).under_way(&replicas(5)),
            3,
            "under way (each key gets 5 replicas)",
        ),
    ] {
        let why = case.obstacle(&replicas(count));
        assert!(why.contains(want), "{count}: {why}");
    }
}

#[test]
fn a_zone_with_most_members_is_a_risk_that_no_rebalance_removes() {
    let mut case = Case::new(&FIVE);
    for (member, zone) in case.ring.members.iter_mut().zip(["x", "x", "x", "y", "z"]) {
        member.zone = zone.into();
    }
    let risks = case
        .after(&Change::Rebalance {})
        .plan(&replicas(5))
        .response
        .risks;
    assert!(
        risks
            .iter()
            .any(|risk| risk.ends_with("too few nodes for the replicas")),
        "{risks:?}"
    );
}
