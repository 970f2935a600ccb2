//! Topology handles and drivers of several nodes in a simulated network that loses messages, partitions
//! nodes and records the topologies of each. Time is paused.

mod campaign;
mod copies;
mod data_loss;
mod simulated;
mod unadmitted;

use std::time::Duration;

use ringmaster_shared::{
    event::EventCode,
    member::{Lifecycle, MemberStatus},
    topology::Step,
};

use super::fixture::{cluster, id, other_cluster, topology};
use super::*;
use simulated::{Cluster, quiet_handle};

const SOON: Duration = Duration::from_secs(20);

/// A settled cluster of three members.
async fn three() -> Cluster {
    let cluster = Cluster::founded("n1");
    cluster.start("n2");
    cluster.start("n3");
    cluster.until_settled_with(3, SOON).await;
    cluster
}

/// A ballot of another node.
fn ballot(round: u64) -> Ballot {
    Ballot {
        round,
        node: id("b"),
        generation: 1,
    }
}

fn prepare(base: &Topology, round: u64) -> RegisterRequest {
    RegisterRequest::Prepare {
        base: base.clone(),
        ballot: ballot(round),
    }
}

#[tokio::test(start_paused = true)]
async fn only_later_topologies_are_adopted() {
    let (handle, _dir) = quiet_handle("a", &cluster());
    assert!(handle.current().is_none());
    assert!(handle.adopt(topology(3, &["a", "b"])).await.expect("first"));
    assert!(!handle.adopt(topology(3, &["a", "b"])).await.expect("same"));
    assert!(!handle.adopt(topology(2, &["a"])).await.expect("older"));
    assert_eq!(handle.settled_epoch(), 3);
    assert_eq!(
        handle.inner.identity.topology(),
        Some(topology(3, &["a", "b"]))
    );

    assert!(
        !handle
            .adopt(topology(3, &["a", "c"]))
            .await
            .expect("ours is kept")
    );
    assert_eq!(handle.inner.events.newest(1)[0].code, EventCode::RingFork);
    let mut foreign = topology(9, &["a"]);
    foreign.cluster_id = other_cluster();
    assert!(handle.adopt(foreign).await.is_err());
    let mut malformed = topology(9, &["a"]);
    malformed.table[0].clear();
    assert!(handle.adopt(malformed).await.is_err());
    assert_eq!(*handle.current().expect("one"), topology(3, &["a", "b"]));
}

#[tokio::test(start_paused = true)]
async fn adopting_waits_for_requests_of_earlier_epochs() {
    let (handle, _dir) = quiet_handle("a", &cluster());
    handle.adopt(topology(1, &["a"])).await.expect("adopts");
    let guard = handle.guard(1).expect("current");
    let adopting = tokio::spawn({
        let handle = handle.clone();
        async move { handle.adopt(topology(2, &["a"])).await }
    });
    handle
        .watch()
        .wait_for(|t| t.as_ref().is_some_and(|t| t.epoch == 2))
        .await
        .expect("swaps");
    assert!(matches!(
        handle.guard(1),
        Err(EpochMismatch::CallerBehind(_))
    ));
    assert_eq!((handle.settled_epoch(), adopting.is_finished()), (1, false));
    assert_eq!(
        handle.progress(2),
        (1, true),
        "a member that gains nothing counts as bootstrapped"
    );
    drop(guard);
    assert!(adopting.await.expect("no panic").expect("adopts"));
    assert_eq!(handle.settled_epoch(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_acceptor_votes_only_on_its_epoch_and_persists_its_votes() {
    let (handle, dir) = quiet_handle("a", &cluster());
    let base = topology(4, &["a", "b", "c"]);
    let mut value = base.clone();
    value.epoch = 5;
    let accept = |round, value: &Topology| RegisterRequest::Accept {
        base_epoch: 4,
        ballot: ballot(round),
        value: value.clone(),
    };
    assert_eq!(
        handle.register(accept(1, &value)).await,
        RegisterReply::Behind { epoch: 0 }
    );
    let fresh = RegisterReply::Promised { accepted: None };
    assert_eq!(
        handle.register(prepare(&base, 2)).await,
        fresh,
        "the base is adopted first"
    );
    assert_eq!(handle.current().expect("one").epoch, 4);
    let mut other = base.clone();
    other.members[0].address = "x:1".into();
    assert_eq!(
        handle.register(prepare(&other, 3)).await,
        RegisterReply::Behind { epoch: 4 },
        "another topology of the same epoch"
    );
    let mut wrong = value.clone();
    wrong.epoch = 6;
    assert_eq!(
        handle.register(accept(2, &wrong)).await,
        RegisterReply::Behind { epoch: 4 }
    );
    assert_eq!(
        handle.register(accept(2, &value)).await,
        RegisterReply::Accepted
    );

    // promises survive a restart
    let (identity, events) = (handle.inner.identity.clone(), handle.inner.events.clone());
    drop(handle);
    let generation = identity.generation();
    drop(identity);
    let identity = IdentityStore::open(dir.path(), &id("a")).expect("opens");
    assert!(identity.generation() > generation);
    let handle = TopologyHandle::new(identity, events).expect("starts");
    let rejected = RegisterReply::Rejected {
        promised: ballot(2),
    };
    assert_eq!(handle.register(prepare(&base, 1)).await, rejected);
    let accepted = Some((ballot(2), value.clone()));
    assert_eq!(
        handle.register(prepare(&base, 7)).await,
        RegisterReply::Promised { accepted }
    );

    assert!(
        handle
            .adopt(value.clone())
            .await
            .expect("decided elsewhere")
    );
    assert_eq!(
        handle.promised().await,
        None,
        "promises end with their epoch"
    );
    assert_eq!(
        handle.register(prepare(&base, 9)).await,
        RegisterReply::Newer(value)
    );
}

#[tokio::test(start_paused = true)]
async fn a_cluster_grows_from_one_to_four_members() {
    let cluster = Cluster::founded("n1");
    for (joiner, members) in [("n2", 2), ("n3", 3), ("n4", 4)] {
        let began = tokio::time::Instant::now();
        cluster.start(joiner);
        cluster.until_settled_with(members, SOON).await;
        assert!(
            began.elapsed() < Duration::from_secs(2),
            "{joiner}: {:?}",
            began.elapsed()
        );
    }
    let done = cluster.handle("n4").current().expect("one");
    assert_eq!((done.epoch, done.voters().len()), (10, 4));
    cluster.until_events("n1", EventCode::RingChanged, 3).await;
    cluster.until_events("n2", EventCode::RingChanged, 3).await;
    let codes: Vec<EventCode> = cluster.events("n1").iter().map(|e| e.code).collect();
    let each = [EventCode::RingChangeStarted, EventCode::RingChanged];
    assert_eq!(codes, each.repeat(3));
    let last = cluster.events("n2").pop().expect("an event");
    assert!(
        last.message
            .contains("epoch 10: n4 joined, 12 partitions moved in"),
        "{}",
        last.message
    );
    cluster.assert_one_content_per_epoch();
}

#[tokio::test(start_paused = true)]
async fn nodes_that_start_together_join_together() {
    let cluster = three().await;
    assert_eq!(cluster.handle("n1").current().expect("one").epoch, 4);
    cluster.assert_one_content_per_epoch();
}

#[tokio::test(start_paused = true)]
async fn another_member_continues_when_the_proposer_crashes() {
    let cluster = three().await;
    // delays the bootstrap, so that the crash happens during it
    cluster.pause_bootstrap("n4");
    cluster.start("n4");
    cluster.until("n2", SOON, |t| t.transition.is_some()).await;
    let behind = cluster.handle("n1").current().expect("one").epoch;
    cluster.crash("n1");
    cluster.resume_bootstrap("n4");
    cluster.until_settled_with(4, SOON).await;
    assert!(
        cluster
            .handle("n2")
            .current()
            .expect("one")
            .contains(&id("n1")),
        "a crash moves no data"
    );
    // the crashed node catches up after its restart
    cluster.revive("n1").await;
    let now = cluster.handle("n2").current().expect("one").epoch;
    assert!(behind < now);
    cluster.until("n1", SOON, |t| t.epoch >= now).await;
    cluster.assert_one_content_per_epoch();
}

#[tokio::test(start_paused = true)]
async fn the_join_of_a_dead_node_is_aborted_and_may_be_retried() {
    let cluster = Cluster::founded("n1");
    cluster.start("n2");
    cluster.until_settled_with(2, SOON).await;
    let before = cluster.handle("n1").current().expect("one");
    cluster.pause_bootstrap("n3");
    cluster.start("n3");
    cluster.until("n1", SOON, |t| t.transition.is_some()).await;
    cluster.crash("n3");
    let began = tokio::time::Instant::now();
    cluster
        .until("n1", Duration::from_secs(60), |t| t.transition.is_none())
        .await;
    assert!(began.elapsed() > transition::GAINER_DOWN_MAX);
    let after = cluster.handle("n1").current().expect("one");
    assert_eq!(
        (&after.members, &after.table),
        (&before.members, &before.table)
    );
    cluster.until("n2", SOON, |t| t.epoch == after.epoch).await;
    cluster
        .until_events("n1", EventCode::RingChangeAborted, 1)
        .await;
    let codes: Vec<EventCode> = cluster.events("n1").iter().map(|e| e.code).collect();
    assert!(codes.contains(&EventCode::RingChangeStalled), "{codes:?}");
    assert_eq!(codes.last(), Some(&EventCode::RingChangeAborted));

    cluster.resume_bootstrap("n3");
    cluster.revive("n3").await;
    cluster.until_settled_with(3, SOON).await;
    cluster.assert_one_content_per_epoch();
}

#[tokio::test(start_paused = true)]
async fn a_minority_cannot_change_the_ring() {
    let cluster = three().await;
    let before = cluster.handle("n1").current().expect("one");
    cluster.crash("n2");
    cluster.crash("n3");
    cluster.start("n4");
    cluster
        .until_events("n1", EventCode::RingChangeStalled, 1)
        .await;
    assert_eq!(cluster.handle("n1").current().expect("one"), before);
    cluster.revive("n3").await;
    cluster.until_settled_with(4, SOON).await;
    cluster.assert_one_content_per_epoch();
}

/// Each node believes that it is the only proposer, and the network loses messages.
#[tokio::test(start_paused = true)]
async fn competing_proposers_agree() {
    for seed in 0..6 {
        let cluster = three().await;
        cluster.lose_messages(seed, 0.25);
        cluster.blind_to_each_other(&["n1", "n2", "n3"]);
        cluster.start("n4");
        cluster.start("n5");
        cluster
            .until("n3", Duration::from_secs(600), |t| {
                t.transition.is_none() && t.members.len() == 5
            })
            .await;
        assert!(cluster.lost() > 0, "no message was lost");
        cluster.assert_one_content_per_epoch();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_address_is_committed() {
    let cluster = Cluster::founded("n1");
    cluster.start("n2");
    cluster.until_settled_with(2, SOON).await;
    cluster.edit("n2", |state| state.address = "n2:9999".into());
    cluster
        .until("n1", SOON, |t| t.members[1].address == "n2:9999")
        .await;
    cluster.edit("n2", |state| state.lifecycle = Lifecycle::Draining);
    cluster.edit("n1", |state| state.status = MemberStatus::Alive);
    cluster
        .until("n2", SOON, |t| t.members[1].address == "n2:9999")
        .await;
    assert!(
        cluster
            .handle("n2")
            .current()
            .is_some_and(|t| t.transition.is_none())
    );
    cluster.assert_one_content_per_epoch();
}

#[tokio::test(start_paused = true)]
async fn a_request_of_an_earlier_epoch_blocks_the_next_step() {
    let cluster = Cluster::founded("n1");
    let guard = cluster.handle("n1").guard(1).expect("current");
    cluster.start("n2");
    cluster
        .until_events("n1", EventCode::RingChangeStalled, 1)
        .await;
    let now = cluster.handle("n1").current().expect("one");
    assert_eq!(now.transition.as_ref().map(|t| t.step), Some(Step::Filling));
    drop(guard);
    cluster.until_settled_with(2, SOON).await;
    cluster.assert_one_content_per_epoch();
}

/// As after a migration from data format 1 or 2.
#[tokio::test(start_paused = true)]
async fn a_ring_without_data_directories_lists_them_once() {
    let cluster = Cluster::founded_without_directories("n1");
    cluster
        .until("n1", SOON, |t| t.directories.len() == 1)
        .await;
    tokio::time::sleep(SOON).await;
    assert_eq!(cluster.handle("n1").current().expect("one").epoch, 2);
    cluster.assert_one_content_per_epoch();
}
