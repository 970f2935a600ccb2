use ringmaster_shared::api::ring::ring_response;

use super::*;
use crate::fixture::procedure::{CLUSTER, id, members, no_answer, snapshot, topology};

const OTHER: &str = "d32d7c1e-2f43-4a52-9f7e-3c1de9c0a222";

/// The answers of a healthy cluster of three, changed.
fn answers(change: impl FnOnce(&mut Vec<Answer>)) -> Snapshot {
    let mut answers = snapshot(&["a", "b", "c"], &[5, 5, 5]).answers;
    change(&mut answers);
    Snapshot::of(answers)
}

fn view(answers: &mut [Answer], i: usize) -> &mut ClusterResponse {
    answers[i].view.as_mut().expect("it answers")
}

fn silent(answers: &mut [Answer], i: usize) {
    answers[i].view = Err(no_answer());
}

/// Node `i` considers these alone alive.
fn sees_only(answers: &mut [Answer], i: usize, alive: &[&str]) {
    let all = ["a", "b", "c"].map(|name| {
        let status = if alive.contains(&name) {
            MemberStatus::Alive
        } else {
            MemberStatus::Suspected
        };
        (name, status, Lifecycle::Serving)
    });
    view(answers, i).members = members("x", &all);
}

type Change = fn(&mut Vec<Answer>);
/// The first reason for each goal: all members, three members, two members, a quorum.
type Missing = [Option<&'static str>; 4];

const READY: Option<&str> = None;

#[test]
fn what_is_missing_for_each_goal() {
    let cases: [(&str, Change, Missing); 11] = [
        ("healthy", |_| {}, [READY; 4]),
        (
            "one member is away",
            |a| {
                silent(a, 2);
                sees_only(a, 0, &["a", "b"]);
                sees_only(a, 1, &["a", "b"]);
            },
            [
                Some("c at c:1: no endpoint was given"),
                Some("2 of 3 members serve"),
                READY,
                READY,
            ],
        ),
        (
            // the others have not noticed yet
            "two members have just died",
            |a| {
                silent(a, 1);
                silent(a, 2);
            },
            [
                Some("b at b:1: no endpoint was given"),
                Some("1 of 3 members serve"),
                Some("1 of 2 members serve"),
                Some(
                    "a considers a quorum alive, but for 4 of 4 partitions no quorum answers here",
                ),
            ],
        ),
        (
            "one node does not consider another one alive",
            |a| sees_only(a, 1, &["a", "b"]),
            [
                Some("b does not consider c alive yet"),
                Some("b does not consider c alive yet"),
                READY,
                READY,
            ],
        ),
        (
            "one node reaches no other",
            |a| sees_only(a, 1, &["b"]),
            [Some("b reaches no quorum for 4 of 4 partitions"); 4],
        ),
        (
            "a member is still starting",
            |a| view(a, 2).status.node.lifecycle = Lifecycle::Recovering,
            [
                Some("c is recovering"),
                Some("2 of 3 members serve"),
                READY,
                READY,
            ],
        ),
        (
            "a member does not know the newest ring",
            |a| view(a, 2).ring = ring_response(&topology(&["a", "b"], 4)),
            [
                Some("c is at epoch 4, not 5"),
                Some("2 of 3 members serve"),
                READY,
                READY,
            ],
        ),
        (
            "a member takes no writes",
            |a| view(a, 2).status.storage.read_only = true,
            [
                Some("c is read-only: disk full"),
                Some("2 of 3 members serve"),
                READY,
                READY,
            ],
        ),
        (
            "a fourth node is joining",
            |a| {
                let mut fourth = a[0].clone();
                fourth.address = "d:1".to_owned();
                a.push(fourth);
                let status = &mut view(a, 3).status;
                status.node.id = id("d");
                status.node.lifecycle = Lifecycle::Joining;
                status.node.waiting_for = Some("its data".to_owned());
            },
            [
                Some("d is joining, waiting for its data"),
                READY,
                READY,
                READY,
            ],
        ),
        (
            "the endpoints belong to two clusters",
            |a| view(a, 2).status.cluster.cluster_id = OTHER.to_owned(),
            [Some("the endpoints belong to 2 clusters"); 4],
        ),
        (
            "no node answers",
            |a| (0..3).for_each(|i| silent(a, i)),
            [Some("a:1: no endpoint was given"); 4],
        ),
    ];
    let goals = [
        Goal::AllMembers,
        Goal::Members(3),
        Goal::Members(2),
        Goal::Quorum,
    ];
    for (name, change, expected) in cases {
        let answers = answers(change);
        for (goal, expected) in goals.into_iter().zip(expected) {
            let found = readiness(&answers, goal);
            let first = found.missing.first();
            let same = match (first, expected) {
                (Some(first), Some(expected)) => first.starts_with(expected),
                (first, expected) => first.is_none() && expected.is_none(),
            };
            assert!(same, "{name}, {goal:?}: {found:?}");
        }
    }
}

#[test]
fn a_member_counts_wherever_it_answers() {
    // with forwarded ports, the advertised address may be unreachable from here
    let forwarded = answers(|a| {
        a[2].address = "localhost:8083".to_owned();
        a.push(Answer {
            address: "c:1".to_owned(),
            is_endpoint: false,
            view: Err(no_answer()),
        });
    });
    let found = readiness(&forwarded, Goal::AllMembers);
    assert!(found.is_ready(), "{found:?}");
    assert_eq!((found.members, found.serving, found.epoch), (3, 3, 5));
    assert_eq!(found.cluster_id, CLUSTER);
}

#[test]
fn a_node_without_a_ring_says_what_it_waits_for() {
    let mut alone = answers(|a| a.truncate(1));
    let own = view(&mut alone.answers, 0);
    own.status.cluster.cluster_id = String::new();
    own.status.node.lifecycle = Lifecycle::Joining;
    own.status.node.waiting_for = Some("a seed".to_owned());
    let found = readiness(&alone, Goal::Quorum);
    assert_eq!(found.missing, ["a is joining, waiting for a seed"]);
}

#[test]
fn long_lists_are_cut() {
    let mut found = Readiness::default();
    assert!(found.is_ready());
    found.missing = ["a", "b", "c", "d", "e", "f"].map(str::to_owned).to_vec();
    assert_eq!(found.why(), "a; b; c; d; and 2 more");
}
