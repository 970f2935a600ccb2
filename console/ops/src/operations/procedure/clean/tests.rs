use ringmaster_shared::{api::ring::ClusterResponse, member::MemberStatus};

use ringmaster_shared::member::Lifecycle;

use super::*;
use crate::collect::Snapshot;
use crate::fixture::procedure::{CLUSTER, cut, heard, id, members, no_answer, snapshot};

fn plan(snapshot: &Snapshot, own: Option<&str>) -> Result<Plan, Refusal> {
    super::plan(&snapshot.cluster(), &CleanOptions::default(), own)
}

#[test]
fn the_newest_ring_bootstraps_then_the_lowest_id() {
    let same = plan(&snapshot(&["a", "b", "c"], &[5, 5, 5]), None).expect("a plan");
    assert_eq!(same.bootstrap().id, id("a"));
    let newer = plan(&snapshot(&["a", "b", "c"], &[5, 6, 6]), None).expect("a plan");
    let order: Vec<&str> = newer.order.iter().map(|t| t.id.as_str()).collect();
    assert_eq!((order, newer.epoch), (vec!["b", "a", "c"], 6));
    assert_eq!(newer.steps()[4], "start c at the same time, with seed b:1");
    assert_eq!(newer.notes.len(), 1);
}

#[test]
fn a_cut_path_refuses_it() {
    let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
    cut(&mut three, "b", "a");
    let why = plan(&three, None).expect_err("refused").0;
    assert!(
        why.starts_with("b does not reach a at a:1 over TCP"),
        "{why}"
    );
    assert!(
        plan(&three, Some("own")).is_ok(),
        "the nodes are restarting"
    );
}

type Edit = fn(&mut ClusterResponse);

#[test]
fn it_is_refused_if_a_member_is_missing_changing_or_foreign() {
    let mut split = snapshot(&["a"], &[5]);
    split
        .answers
        .extend([heard("z:1", "z", &CLUSTER.replace('0', "1"))]);
    let why = plan(&split, None).expect_err("refused").0;
    assert!(why.contains("z:1 (z)"), "{why}");

    let mut missing = snapshot(&["a", "b"], &[5, 5]);
    missing.answers[1].view = Err(no_answer());
    let why = plan(&missing, None).expect_err("refused").0;
    assert!(why.contains("no answer from b ("), "{why}");

    let edits: [(Edit, &str); 4] = [
        (
            |v| v.status.cluster.cluster_id = CLUSTER.replace('0', "1"),
            "ringmaster adopt",
        ),
        (|v| v.status.cluster.cluster_id.clear(), "b does not belong"),
        (
            |v| v.status.node.lifecycle = Lifecycle::Draining,
            "b is not serving but draining; first run `ringmaster resume b`",
        ),
        (
            |v| {
                v.ring.epoch += 1;
                v.ring.transition = Some(ringmaster_shared::api::ring::TransitionInfo {
                    kind: ringmaster_shared::topology::ChangeKind::Join,
                    step: ringmaster_shared::topology::Step::Filling,
                    joining: vec![],
                    leaving: vec![],
                    moving: 1,
                    replicas: None,
                    target: v.ring.table.clone(),
                });
            },
            "ring change",
        ),
    ];
    for (edit, want) in edits {
        let mut bad = snapshot(&["a", "b"], &[5, 5]);
        if let Ok(view) = &mut bad.answers[1].view {
            edit(view);
        }
        let why = plan(&bad, None).expect_err("refused").0;
        assert!(why.contains(want), "{why}");
    }
}

#[test]
fn it_is_refused_while_a_node_outside_the_ring_is_up() {
    let with = |status, lifecycle| {
        let mut s = snapshot(&["a", "b"], &[5, 5]);
        let stranger = members("b", &[("e", status, lifecycle)]);
        // one view is enough
        if let Ok(view) = &mut s.answers[1].view {
            let all = &mut view.members.cluster_members;
            all.extend(stranger.cluster_members);
        }
        plan(&s, None)
    };
    let alive = MemberStatus::Alive;
    let cases = [
        (alive, Lifecycle::Candidate, "e is a candidate: stop it"),
        (
            MemberStatus::Suspected,
            Lifecycle::Candidate,
            "e is a candidate: stop it",
        ),
        (alive, Lifecycle::Joining, "e is joining: stop it first"),
        (
            alive,
            Lifecycle::Draining,
            "e is draining and not in the ring",
        ),
    ];
    for (status, lifecycle, want) in cases {
        let why = with(status, lifecycle).expect_err("refused").0;
        assert!(why.contains(want), "{why}");
        assert!(why.contains("every node down"), "{why}");
    }
    for gone in [
        MemberStatus::Dead,
        MemberStatus::Stopped,
        MemberStatus::Left,
    ] {
        assert!(with(gone, Lifecycle::Candidate).is_ok(), "{gone:?}");
    }
}

#[test]
fn a_member_that_the_others_reach_is_not_left_out() {
    let mut two = snapshot(&["a", "b"], &[5, 5]);
    two.answers[1].view = Err(no_answer());
    let own = &mut two.answers[0].view.as_mut().expect("it answers").status;
    own.gossip.get_or_insert_default();
    let options = CleanOptions {
        without: vec![id("b")],
        ..CleanOptions::default()
    };
    let why = super::plan(&two.cluster(), &options, None)
        .expect_err("a reaches it")
        .0;
    assert!(
        why.starts_with("cannot leave out b: the other members reach it"),
        "{why}"
    );
    assert_eq!(needed(&two.cluster(), &CleanOptions::default()).without, []);
    cut(&mut two, "a", "b");
    assert!(super::plan(&two.cluster(), &options, None).is_ok());
}

#[test]
fn exactly_the_silent_members_are_left_out() {
    let mut three = snapshot(&["a", "b", "c"], &[5, 5, 6]);
    three.answers[0].view = Err(no_answer());
    let without = |snapshot: &Snapshot, names: &[&str]| {
        let without = names.iter().map(|name| id(name)).collect();
        let options = CleanOptions {
            without,
            ..CleanOptions::default()
        };
        super::plan(&snapshot.cluster(), &options, None)
    };
    assert_eq!(
        needed(&three.cluster(), &CleanOptions::default()).without,
        [id("a")]
    );
    let plan = without(&three, &["a"]).expect("a plan");
    let order: Vec<&str> = plan.order.iter().map(|t| t.id.as_str()).collect();
    assert_eq!((order, plan.has_quorum), (vec!["c", "b"], true));
    for (names, why) in [
        (["a", "b"], "b: it answers"),
        (["a", "z"], "z: it is no member"),
    ] {
        let refusal = without(&three, &names).expect_err("refused").0;
        assert!(refusal.contains(why), "{refusal}");
    }
    three.answers[1].view = Err(no_answer());
    assert!(without(&three, &["a"]).is_err());
    let alone = without(&three, &["a", "b"]).expect("a plan");
    assert!(
        alone.effects()[0].contains("no restart can cure"),
        "{alone:?}"
    );
    assert!(!alone.steps().concat().contains("quorum"), "{alone:?}");
}

#[test]
fn the_plan_states_the_wait_over_a_slow_link() {
    for (round_trip_ms, stated) in [
        (1, None),
        (100, Some("about 0.5 s;")),
        (900, Some("about 4.5 s, and may fail")),
    ] {
        let mut cluster = snapshot(&["a", "b"], &[5, 5]).cluster();
        let far = cluster.nodes.get_mut(&id("b")).expect("a node");
        far.fastest_ms = Some(round_trip_ms);
        let mut plan = super::plan(&cluster, &CleanOptions::default(), None).expect("a plan");
        plan.holding.clone_from(&plan.order);
        let effects = plan.effects().concat();
        assert_eq!(effects.contains("ms away"), stated.is_some(), "{effects}");
        assert!(
            stated.is_none_or(|wait| effects.contains(wait)),
            "{effects}"
        );
    }
}

#[test]
fn with_full_disks_the_plan_promises_no_write() {
    let mut full = snapshot(&["a", "b"], &[5, 5]);
    for answer in &mut full.answers {
        answer
            .view
            .as_mut()
            .expect("a view")
            .status
            .storage
            .read_only = true;
    }
    let plan = super::plan(&full.cluster(), &CleanOptions::default(), None).expect("a plan");
    assert!(!plan.steps().concat().contains("a write"), "{plan:?}");
    assert!(plan.effects()[0].contains("full disks"), "{plan:?}");
}
