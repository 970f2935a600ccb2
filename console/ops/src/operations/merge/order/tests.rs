use super::*;
use crate::fixture::{
    self, id,
    merge::{OTHER, losing, step_of},
};

#[test]
fn a_node_has_merged_when_it_serves_in_the_other_cluster() {
    let status = losing("x").0;
    let (step, before) = (step_of("x"), status.node.generation);
    let at =
        |status: &StatusResponse| merge_state(&Ok(status.clone()), fixture::CLUSTER, &step, before);
    let is_waiting = |said: MergeState| matches!(said, MergeState::Waiting(_));
    assert!(is_waiting(at(&status)), "still in the old one");
    let mut moved = status.clone();
    moved.cluster.cluster_id = fixture::CLUSTER.to_owned();
    moved.node.generation += 2;
    assert_eq!(at(&moved), MergeState::Merged);
    moved.node.lifecycle = Lifecycle::Joining;
    assert_eq!(at(&moved), MergeState::Waiting("x is joining".to_owned()));
    moved.node.id = id("z");
    assert!(is_waiting(at(&moved)), "another node answers there");
}

#[test]
fn a_node_that_restarts_into_its_old_cluster_has_declined() {
    let status = losing("x").0;
    let (step, before) = (step_of("x"), status.node.generation);
    let cases = [
        (0, Lifecycle::Serving, OTHER, false),
        (0, Lifecycle::Draining, OTHER, false),
        (1, Lifecycle::Joining, OTHER, false),
        (1, Lifecycle::Serving, OTHER, true),
        (1, Lifecycle::Recovering, OTHER, true),
        (1, Lifecycle::Joining, "", false),
        (1, Lifecycle::Serving, fixture::CLUSTER, false),
    ];
    for (restarts, lifecycle, cluster, declined) in cases {
        let mut status = status.clone();
        status.node.generation += restarts;
        status.node.lifecycle = lifecycle;
        cluster.clone_into(&mut status.cluster.cluster_id);
        let said = merge_state(&Ok(status), fixture::CLUSTER, &step, before);
        assert_eq!(
            said == MergeState::Declined,
            declined,
            "{restarts} {lifecycle:?}: {said:?}"
        );
    }
}

#[test]
fn only_a_node_that_left_its_cluster_is_certain_to_continue() {
    let status = losing("x").0;
    let step = step_of("x");
    let next = |status: &StatusResponse| what_next(&Ok(status.clone()), &step);
    let continues = |said: &str| said.contains("continues automatically");
    let mut left = status.clone();
    left.cluster.cluster_id.clear();
    assert!(continues(&next(&left)));
    assert!(
        next(&status).contains("status --endpoint x:1"),
        "{}",
        next(&status)
    );
    let silent = what_next(&Err(ClientError::no_endpoint()), &step);
    assert!(
        !continues(&next(&status)) && !continues(&silent),
        "{silent}"
    );
}
