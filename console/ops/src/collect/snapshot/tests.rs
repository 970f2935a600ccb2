use ringmaster_shared::member::Lifecycle;

use super::{
    visibility::{best_view, rank_endpoints},
    *,
};
use crate::fixture::procedure::{CLUSTER, heard, id, no_answer, snapshot};

const OTHER: &str = "d32d7c1e-2f43-4a52-9f7e-3c1de9c0a222";

#[test]
fn silent_and_joining_nodes_are_no_split() {
    let mut one = snapshot(&["a", "b", "c"], &[5, 5, 5]);
    assert_eq!(one.cluster().several_clusters_message(), None);
    one.answers[1].view = Err(no_answer());
    one.answers
        .extend([heard("a:1", "a", CLUSTER), heard("d:1", "d", "")]);
    assert_eq!(one.cluster().several_clusters_message(), None);
}

#[test]
fn a_split_names_every_cluster_and_its_endpoints() {
    let mut two = snapshot(&["a"], &[5]);
    two.answers
        .extend([heard("a:1", "a", CLUSTER), heard("b:1", "b", OTHER)]);
    let why = two
        .cluster()
        .several_clusters_message()
        .expect("two clusters");
    for part in [
        "2 clusters",
        &format!("{CLUSTER} at a:1 (a)"),
        &format!("{OTHER} at b:1 (b)"),
        "docs/operations/merge.md",
    ] {
        assert!(why.contains(part), "no {part}: {why}");
    }
    // a member of another cluster counts, even if it was not named
    let mut inner = snapshot(&["a", "b"], &[5, 5]);
    if let Ok(view) = &mut inner.answers[1].view {
        view.status.cluster.cluster_id = OTHER.into();
    }
    let why = inner
        .cluster()
        .several_clusters_message()
        .expect("two clusters");
    assert!(why.contains(&format!("{OTHER} at b:1 (b)")), "{why}");
}

#[test]
fn the_newest_ring_counts_and_of_equals_the_first() {
    let refused = || Answer {
        address: "d:1".to_owned(),
        is_endpoint: true,
        view: Err(no_answer()),
    };
    let mut answers = snapshot(&["a", "b", "c"], &[0, 7, 7]).answers;
    answers.insert(0, refused());
    let all = Snapshot::of(answers);
    assert_eq!(all.newest().expect("an answer").status.node.id, id("b"));
    let none = Snapshot::of(vec![refused()]);
    assert!(none.newest().expect_err("no answer").is_unreachable());
}

#[test]
fn a_member_counts_only_with_its_node_id_and_its_cluster() {
    let foreign = |who| {
        format!(
            "b:1: the address belongs to {who} of cluster {OTHER}, not to b of cluster {CLUSTER}"
        )
    };
    for (who, cluster, refusal) in [
        ("b", CLUSTER, None),
        // it has lost its data directory
        ("b", "", None),
        (
            "z",
            CLUSTER,
            Some("b:1: the address belongs to z, not to b".to_owned()),
        ),
        ("b", OTHER, Some(foreign("b"))),
        ("z", OTHER, Some(foreign("z"))),
    ] {
        let mut two = snapshot(&["a", "b"], &[5, 5]);
        two.answers[1].view = heard("b:1", who, cluster).view;
        let error = two.view_of(&two.targets[1]).err();
        assert_eq!(error.map(|error| error.to_string()), refusal);
        assert_eq!(two.status_of(&id("b")).is_some(), refusal.is_none());
        assert_eq!(two.answering().count(), 1 + usize::from(refusal.is_none()));
        assert_eq!(two.foreign([&id("b")]).is_some(), cluster == OTHER);
    }
}

#[test]
fn a_foreign_node_with_a_newer_ring_does_not_choose_the_cluster() {
    let all = ["a", "b", "c"];
    // the ring of the foreign node, the number of endpoints, and whether they are forwarded ports
    for (theirs, endpoints, is_forwarded) in [
        (&all[..1], 2, false),
        (&all[..], 3, false),
        (&all[..1], 3, true),
    ] {
        let mut answers = snapshot(&all, &[5, 5, 5]).answers;
        answers.truncate(endpoints);
        answers[0] = snapshot(theirs, &[9]).answers.remove(0);
        let foreign = answers[0].view.as_mut().expect("a view");
        (
            foreign.status.cluster.cluster_id,
            foreign.members.cluster_id,
        ) = (OTHER.into(), OTHER.into());
        for answer in answers.iter_mut().filter(|_| is_forwarded) {
            answer.address.push('9');
        }
        let both = Snapshot::of(answers.clone());
        assert_eq!((both.cluster_id.as_str(), both.targets.len()), (CLUSTER, 3));
        assert_eq!(both.newest().expect("a view").status.node.id, id("b"));
        let foreign = both.foreign_answers();
        assert_eq!(
            foreign
                .iter()
                .map(ClientError::endpoint)
                .collect::<Vec<_>>(),
            [&answers[0].address]
        );
        let replaced = Snapshot::of_cluster(CLUSTER.to_owned(), answers[..1].to_vec());
        assert!(replaced.newest().expect_err("none of ours").is_foreign());
    }
}

#[test]
fn of_clusters_with_as_many_endpoints_members_count_before_keys_and_keys_before_the_ring() {
    // the members and the keys of each cluster; the other one has the newer ring
    for (own, other, chosen) in [
        ((2, 0), (1, 9), CLUSTER),
        ((1, 9), (1, 0), CLUSTER),
        ((1, 1), (1, 9), OTHER),
    ] {
        let sides = [("a", CLUSTER, 5, own), ("b", OTHER, 9, other)];
        let answers = sides.map(|(who, cluster, epoch, (members, keys))| {
            let mut answer = snapshot(&[who], &[epoch]).answers.remove(0);
            let view = answer.view.as_mut().expect("a view");
            view.members.cluster_id = cluster.into();
            view.status.cluster.cluster_id = cluster.into();
            view.status.replication.total_nodes = members;
            (
                view.status.storage.key_count,
                view.status.storage.tombstones,
            ) = (keys, 0);
            answer
        });
        assert_eq!(named_cluster(&answers), chosen, "{own:?}, {other:?}");
    }
}

/// The view of a node in this lifecycle, with or without gossip.
fn view(who: &str, lifecycle: Lifecycle, gossips: bool) -> ClusterResponse {
    let view = snapshot(&[who], &[7]).answers.remove(0).view;
    let mut view = view.expect("a view");
    view.status.node.lifecycle = lifecycle;
    view.status.gossip = gossips.then(Default::default);
    view
}

#[test]
fn of_equal_rings_the_node_that_sees_most_counts() {
    use Lifecycle::{Draining, Joining, Recovering, Serving, Standby};
    let held = || view("held", Standby, false);
    let cases = [
        (vec![held(), view("b", Serving, true)], "b"),
        (
            vec![view("a", Joining, false), view("b", Recovering, true)],
            "b",
        ),
        (
            vec![view("a", Draining, true), view("b", Serving, true)],
            "b",
        ),
        // a joining node that copies its data knows the others
        (vec![held(), view("b", Joining, true)], "b"),
        (vec![held(), view("a", Standby, false)], "held"),
    ];
    for (views, best) in cases {
        let found = newest_of(views.iter()).expect("an answer");
        assert_eq!(found.status.node.id, id(best));
    }
}

#[tokio::test]
async fn a_node_that_sees_only_itself_is_the_last_choice() {
    use fake_node::{FakeNode, nobody, ok};

    let node = async |view: ClusterResponse| {
        let answers = move |request: &str, _: &_| match request {
            "GET /api/v1/status" => ok(&view.status),
            _ => ok(&view),
        };
        FakeNode::start(answers).await
    };
    let held = node(view("held", Lifecycle::Standby, false)).await;
    let going = node(view("going", Lifecycle::Draining, true)).await;
    let serves = node(view("serves", Lifecycle::Serving, true)).await;
    let [held, going, serves] = [&held, &going, &serves].map(|n| n.address.clone());
    let silent = nobody();
    let cases = [
        (vec![&held, &silent, &serves, &going], "serves"),
        (vec![&held, &going, &silent], "going"),
        (vec![&silent, &held], "held"),
    ];
    for (endpoints, best) in cases {
        let endpoints: Vec<String> = endpoints.into_iter().cloned().collect();
        let client = crate::fixture::client(&endpoints);
        let answer = best_view(&client).await.expect("an answer");
        assert_eq!(answer.status.node.id, id(best));
        let order = rank_endpoints(&client).await.endpoints().to_vec();
        let first = client.node(&order[0]).status().await.expect("a status");
        assert_eq!((first.node.id, order.len()), (id(best), endpoints.len()));
    }
    let nobody = best_view(&crate::fixture::client(&[silent])).await;
    assert!(nobody.expect_err("silence").is_unreachable());
}

#[test]
fn a_silent_member_may_run_or_have_ended() {
    let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
    let loses = |snapshot: &Snapshot| {
        let cluster = snapshot.cluster();
        let effect = cluster.reach().expect("a ring").effect_of_stop(&[id("a")]);
        effect.lost.all > 0
    };
    assert!(!loses(&three));
    three.answers[2].view = Err(no_answer());
    assert!(loses(&three), "c may have ended");
    three.answers[1].view = Err(no_answer());
    assert!(
        !loses(&three),
        "b and c both run, or there is nothing to lose"
    );
    let view = three.answers[0].view.as_mut().expect("a view");
    let member = view.members.cluster_members.get_mut(&id("c"));
    member.expect("a member").status = ringmaster_shared::member::MemberStatus::Dead;
    assert!(loses(&three), "b may run");
}
