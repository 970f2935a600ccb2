//! Bootstrap, recovery, and service during ring changes.

use ringd_base::jobs::Job;
use ringd_rpc::frames::{RefusalCode, Request, Response};
use ringmaster_shared::{
    clock::{Hlc, MAX_DRIFT_MS},
    event::EventCode,
    placement,
    topology::{Step, Topology, Transition},
};

use crate::{
    testing::{
        alone, dot, head, id, key,
        lab::{TestCluster, Wire, ring_member, settled, until},
        sibling,
    },
    transfer,
};

const FOUR: [&str; 4] = ["a", "b", "c", "d"];
const KEYS: u64 = 120;

/// The first step of `d` joining a, b and c.
pub(crate) fn joining(epoch: u64, step: Step) -> Topology {
    let before = settled(1, &["a", "b", "c"]);
    let wanted: Vec<_> = FOUR.map(ring_member).to_vec();
    let plan = placement::plan(&before, &wanted);
    Topology {
        epoch,
        members: plan.members,
        table: plan.current,
        transition: Some(Transition {
            step,
            kind: ringmaster_shared::topology::ChangeKind::Join,
            leaving: vec![],
            joining: vec![id("d")],
            target: plan.target,
        }),
        ..before
    }
}

fn finished(epoch: u64) -> Topology {
    let change = joining(epoch, Step::Dual);
    let table = change.transition.map(|t| t.target).expect("a change");
    Topology {
        table,
        transition: None,
        ..joining(epoch, Step::Dual)
    }
}

/// Checks that quorum reads through these nodes return what was written.
async fn all_readable(lab: &TestCluster, at: &[&str], offset: u64) {
    for n in 0..KEYS {
        let node = at[n as usize % at.len()];
        let read = lab.get(node, &format!("k{n}")).await.expect("read");
        assert_eq!(head(&read.record), n + offset, "k{n} through {node}");
    }
}

#[tokio::test]
async fn a_new_node_is_bootstrapped_from_a_quorum_and_then_serves() {
    let lab = TestCluster::with_jobs(&settled(1, &["a", "b", "c"]), &FOUR, Job::ALL);
    // each write misses one of the old replicas in turn, so that none of them has everything
    let mut victims = ["a", "b", "c"].iter().cycle();
    for n in 0..KEYS {
        let victim = victims.next().expect("endless");
        let at = if *victim == "a" { "b" } else { "a" };
        lab.wire(victim, Wire::Cut);
        lab.put(at, &format!("k{n}"), n + 1).await.expect("written");
        lab.wire(victim, Wire::Up);
    }
    let filling = joining(2, Step::Filling);
    let gained = filling.partitions_gained_by(&id("d"));
    assert!(!gained.is_empty());
    lab.adopt_everywhere(&filling, &FOUR).await;
    // writes continue during the bootstrap
    lab.put("d", "k5", 1005).await.expect("written");
    let d = &lab.node("d").replica;
    until("d is bootstrapped", || d.identity.filled_epoch() == 2).await;
    let reported = || {
        let events = lab.node("d").events.newest(100);
        events.iter().any(|e| e.code == EventCode::PartitionsFilled)
    };
    until("it is reported", reported).await;
    for n in 0..KEYS {
        let k = key(&format!("k{n}"));
        if gained.contains(&filling.partition_of(&k)) {
            let record = d.store.get(&k).expect("readable").expect("copied");
            assert_eq!(head(&record), if n == 5 { 1005 } else { n + 1 });
        }
    }
    lab.put("a", "k5", 6).await.expect("written");
    lab.adopt_everywhere(&joining(3, Step::Dual), &FOUR).await;
    all_readable(&lab, &FOUR, 1).await;
    let done = finished(4);
    lab.adopt_everywhere(&done, &FOUR).await;
    all_readable(&lab, &FOUR, 1).await;
}

#[tokio::test]
async fn operations_continue_during_a_ring_change() {
    let lab = TestCluster::with_jobs(&settled(1, &["a", "b", "c"]), &FOUR, Job::ALL);
    for n in 0..KEYS {
        lab.put("a", &format!("k{n}"), n + 1)
            .await
            .expect("written");
    }
    let steps = async {
        for (topology, first) in [
            (joining(2, Step::Filling), "b"),
            (joining(3, Step::Dual), "c"),
            (finished(4), "d"),
        ] {
            // one node adopts it first, and operations spread it to the others
            lab.adopt_everywhere(&topology, &[first]).await;
            lab.adopt_everywhere(&topology, &FOUR).await;
            let d = &lab.node("d").replica;
            until("d is bootstrapped", || d.identity.filled_epoch() >= 2).await;
        }
    };
    let work = async {
        for n in 0..KEYS {
            let at = FOUR[n as usize % 4];
            let k = format!("k{n}");
            lab.put(at, &k, n + 1001).await.expect("written");
            let read = lab.get(FOUR[(n as usize + 1) % 4], &k).await.expect("read");
            assert_eq!(head(&read.record), n + 1001);
        }
    };
    tokio::join!(steps, work);
    all_readable(&lab, &FOUR, 1001).await;
}

#[tokio::test]
async fn a_node_that_lost_its_data_recovers_it_before_it_serves_reads() {
    let names = ["a", "b", "c"];
    let lab = TestCluster::with_jobs(&settled(1, &names), &names, Job::ALL);
    for n in 0..KEYS {
        lab.put("b", &format!("k{n}"), n + 1)
            .await
            .expect("written");
    }
    let a = &lab.node("a").replica;
    // without sources, so that recovery cannot start
    lab.wire("b", Wire::Cut);
    lab.wire("c", Wire::Cut);
    a.identity.mark_data_lost().expect("noted");
    for partition in 0..crate::testing::lab::PARTITIONS {
        a.store.drop_partition(partition).await.expect("lost");
    }
    for request in [
        Request::ReadRecord { key: key("k1") },
        Request::ReadVersion { key: key("k1") },
    ] {
        let answer = a.serve(1, request).await;
        assert!(matches!(
            answer,
            Response::Refused {
                code: RefusalCode::Recovering,
                ..
            }
        ));
    }
    lab.wire("b", Wire::Up);
    lab.wire("c", Wire::Up);
    // at this epoch, a write that a had acknowledged may still be on its way to the others
    for n in 0..KEYS {
        let k = format!("k{n}");
        lab.put("b", &k, n + 1).await.expect("written");
    }
    assert!(a.identity.needs_refill());
    assert_eq!(a.identity.lost_through(), 1);
    lab.adopt_everywhere(&settled(2, &names), &names).await;
    until("a has recovered", || !a.identity.needs_refill()).await;
    for n in 0..KEYS {
        let record = a.store.get(&key(&format!("k{n}"))).expect("readable");
        assert_eq!(record.map(|r| head(&r)), Some(n + 1));
    }
}

/// `b` and `c` join `a`, the first node of a cluster.
fn first_join(epoch: u64, step: Option<Step>) -> Topology {
    let before = settled(1, &["a"]);
    let wanted: Vec<_> = ["a", "b", "c"].map(ring_member).to_vec();
    let plan = placement::plan(&before, &wanted);
    let transition = |step| Transition {
        step,
        kind: ringmaster_shared::topology::ChangeKind::Join,
        leaving: vec![],
        joining: vec![id("b"), id("c")],
        target: plan.target.clone(),
    };
    Topology {
        epoch,
        members: plan.members.clone(),
        table: if step.is_some() {
            plan.current.clone()
        } else {
            plan.target.clone()
        },
        transition: step.map(transition),
        ..before
    }
}

/// It is the only current replica, but the joining nodes have every write that it acknowledged.
#[tokio::test]
async fn the_first_node_of_a_cluster_recovers_from_joining_nodes() {
    let names = ["a", "b", "c"];
    for step in [Step::Filling, Step::Dual] {
        let lab = TestCluster::with_jobs(&first_join(3, Some(step)), &names, Job::ALL);
        let a = &lab.node("a").replica;
        if step == Step::Dual {
            for joined in ["b", "c"] {
                let identity = &lab.node(joined).replica.identity;
                identity.set_filled_epoch(2).expect("noted");
            }
        }
        lab.wire("c", Wire::Cut);
        for n in 0..KEYS {
            let written = lab.put("b", &format!("k{n}"), n + 1).await;
            written.expect("by a and b");
        }
        lab.wire("b", Wire::Cut);
        a.identity.mark_data_lost().expect("noted");
        for partition in 0..crate::testing::lab::PARTITIONS {
            a.store.drop_partition(partition).await.expect("lost");
        }
        lab.wire("b", Wire::Up);
        lab.wire("c", Wire::Up);
        let next = (step == Step::Filling).then_some(step);
        lab.adopt_everywhere(&first_join(4, next), &names).await;
        until("a has recovered", || !a.identity.needs_refill()).await;
        for n in 0..KEYS {
            let record = a.store.get(&key(&format!("k{n}"))).expect("readable");
            assert_eq!(record.map(|r| head(&r)), Some(n + 1), "{step:?}");
        }
    }
}

/// It may have been admitted at an earlier epoch than its previous process had settled.
#[tokio::test]
async fn a_node_that_lost_its_data_directory_refuses_writes_until_it_knows_its_epoch() {
    let names = ["a", "b", "c"];
    let lab = TestCluster::with_jobs(&settled(1, &names), &names, Job::ALL);
    let a = &lab.node("a").replica;
    a.identity.mark_acceptor_state_lost().expect("noted");
    let write = || Request::Write {
        key: key("k"),
        record: alone(sibling(dot("b", 1), 1000, 1)),
        issued: Hlc(u64::MAX),
    };
    let refused = a.serve(1, write()).await;
    assert!(matches!(
        refused,
        Response::Refused {
            code: RefusalCode::NotServing,
            ..
        }
    ));
    let written = lab.put("b", "k", 2).await.expect("stored by the others");
    assert!(!written.successful.contains(&id("a")));

    // a read that finds b and c different repairs one of them, and does not count on a
    a.identity.mark_data_lost().expect("noted");
    let ahead = Request::Write {
        key: key("apart"),
        record: alone(sibling(dot("b", 9), 1000, 1)),
        issued: Hlc(u64::MAX),
    };
    lab.node("b").replica.serve(1, ahead).await;
    for through in ["a", "b"] {
        let read = lab
            .get(through, "apart")
            .await
            .expect("read from the others");
        assert!(!read.responded.contains(&id("a")), "{read:?}");
    }
    let is_refused = async || matches!(a.serve(1, write()).await, Response::Refused { .. });
    a.identity.limit_abstention(1).expect("noted");
    assert!(
        is_refused().await,
        "the others may still count its old directory"
    );
    assert!(a.identity.mark_recovered(1).expect("noted"));
    assert!(!is_refused().await);
}

/// It would refuse all writes for days, and a watermark is never lowered.
#[tokio::test]
async fn a_watermark_from_the_far_future_is_not_adopted() {
    let names = ["a", "b", "c"];
    let topology = settled(1, &names);
    let lab = TestCluster::with_jobs(&topology, &names, Job::ALL);
    let partition = topology.partition_of(&key("k"));
    let years = ringd_base::time::unix_ms() + 2 * MAX_DRIFT_MS;
    let watermarks = vec![(partition, Hlc::from_parts(years, 0))];
    let b = &lab.node("b").replica;
    b.store
        .raise_gc_watermarks(watermarks)
        .await
        .expect("raised");
    let a = lab.node("a");
    a.replica.identity.mark_data_lost().expect("noted");
    lab.adopt_everywhere(&settled(2, &names), &names).await;
    until("a reports it", || {
        let events = a.events.newest(1000);
        let mut skews = events.iter().filter(|e| e.code == EventCode::ClockSkew);
        skews.any(|e| e.subject == Some(id("b")))
    })
    .await;
    assert!(a.replica.store.highest_gc_watermark().unix_ms() < years);
    assert!(a.replica.identity.needs_refill(), "it recovered from b");
}

#[tokio::test]
async fn partitions_that_moved_away_are_dropped_after_the_ring_change() {
    let lab = TestCluster::with_jobs(&settled(1, &["a", "b", "c"]), &FOUR, Job::ALL);
    for n in 0..KEYS {
        lab.put("a", &format!("k{n}"), n + 1)
            .await
            .expect("written");
    }
    for topology in [joining(2, Step::Filling), joining(3, Step::Dual)] {
        lab.adopt_everywhere(&topology, &FOUR).await;
        let d = &lab.node("d").replica;
        until("d is bootstrapped", || d.identity.filled_epoch() >= 2).await;
    }
    let done = finished(4);
    lab.adopt_everywhere(&done, &FOUR).await;
    let mut forgotten = 0;
    for (node_id, node) in &lab.nodes {
        let gone: Vec<u16> = (0..done.partition_count())
            .filter(|p| !done.is_replica(*p, node_id))
            .filter(|p| node.replica.store.digest_root(*p) != 0)
            .collect();
        forgotten += gone.len();
        transfer::dropping::drop_moved_partitions(&node.replica, &done, gone.clone())
            .await
            .expect("forgotten");
        for partition in gone {
            assert_eq!(node.replica.store.digest_root(partition), 0);
        }
    }
    assert!(forgotten > 0, "the change moved nothing that held data");
    all_readable(&lab, &FOUR, 1).await;
}
