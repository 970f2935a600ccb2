//! Plain writes, conditional writes and contexts on one key, with the real driver and real stores.

use std::time::Duration;

use ringmaster_shared::{api::data::Consistency, member::MemberStatus, version::Sibling};

use crate::{
    coordinator::{Condition, WriteRequest},
    settings::RepairSettings,
    testing::{
        alone, dot, found, key,
        lab::{PATIENCE, TestCluster, Wire, plain, settled, until},
        number,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];

#[tokio::test]
async fn a_conditional_write_that_lost_against_a_delete_is_collected_with_it() {
    let settings = RepairSettings {
        tombstone_grace: Duration::from_secs(2),
        ..RepairSettings::default()
    };
    let lab = TestCluster::start_with(&settled(1, &THREE), &THREE, settings);
    let session = lab.put("a", "k", 1).await.expect("written");
    let update = WriteRequest {
        condition: Condition::Exactly(session.context),
        ..plain("k", Some(number(2)))
    };
    lab.node("b").coordinator.write(update).await.expect("won");
    // a delete that has seen only the first value
    let mut hlc = session.record.max_hlc();
    hlc.0 += 1;
    let logout = session
        .record
        .merge(&alone(Sibling::new(dot("x", 1), hlc, None)));
    for node in lab.nodes.values() {
        let stored = node
            .replica
            .store
            .merge_issued(key("k"), logout.clone(), hlc);
        stored.await.expect("stored");
    }
    let read = lab.get("c", "k").await.expect("read");
    assert!(found(&read.record).is_none() && read.record.is_deleted());
    // one drop is enough: anti-entropy may return a tombstone while the others drop it
    let is_dropped = || lab.stored("k").values().any(|stored| *stored == 0);
    until("a replica has dropped the record", is_dropped).await;
}

#[tokio::test]
async fn a_delete_with_a_context_keeps_a_conditional_write_that_it_has_not_seen() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    let seen = lab.put("a", "k", 1).await.expect("written").context;
    let update = WriteRequest {
        condition: Condition::Present,
        ..plain("k", Some(number(2)))
    };
    lab.node("b").coordinator.write(update).await.expect("won");
    lab.write("c", "k", None, Some(seen))
        .await
        .expect("deleted");
    lab.converge(&["k"]).await;
    let record = lab.get("a", "k").await.expect("read").record;
    let values: Vec<_> = record.by_rank().iter().map(|s| s.value.clone()).collect();
    assert_eq!(values, [None, Some(number(2))]);
}

#[tokio::test]
async fn a_write_with_a_context_needs_only_one_replica_if_the_client_says_so() {
    let lab = TestCluster::start(&settled(1, &THREE), &THREE);
    lab.put("a", "cart", 1).await.expect("written");
    lab.converge(&["cart"]).await;
    for name in ["b", "c"] {
        lab.wire(name, Wire::Cut);
        lab.gossip(name, MemberStatus::Dead);
    }
    let node = lab.node("a");
    let before = node.replica.identity.actor();
    // more than the changes of the actor that a node allows itself
    let mut actors = Vec::new();
    for n in 2..50 {
        let read = node
            .coordinator
            .read(key("cart"), Consistency::One, PATIENCE);
        let request = WriteRequest {
            context: Some(read.await.expect("read").record.clock.clone()),
            consistency: Consistency::One,
            ..plain("cart", Some(number(n)))
        };
        let written = node.coordinator.write(request).await.expect("written");
        assert_eq!(
            (written.record.siblings.len(), written.quorum_achieved),
            (1, false)
        );
        actors.push(node.replica.identity.actor());
    }
    assert!(actors[0] != before && actors.iter().all(|actor| *actor == actors[0]));
}
