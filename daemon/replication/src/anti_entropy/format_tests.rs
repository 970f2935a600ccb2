//! Neither a hint nor a pull brings a deadline or an anchor to a replica that has not reached the epoch which accepts it.

use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    clock::Hlc,
    topology::Topology,
    version::{Record, RecordFormat},
};

use super::compare::Comparison;
use crate::{
    passive_cluster::PassiveCluster,
    testing::{
        id, key,
        lab::{PARTITIONS, settled},
        number, record,
    },
};

#[tokio::test]
async fn a_deadline_waits_for_the_topology_that_accepts_it() {
    let mut expiring = record("b", 1, 1000);
    expiring.siblings[0].value = Some(number(1).until(5000));
    waits_for_its_format(expiring).await;
}

#[tokio::test]
async fn an_anchor_waits_for_the_topology_that_accepts_it() {
    let mut elected = record("b", 1, 1000);
    elected.siblings[0].anchor = Some(elected.siblings[0].anchor_for_next());
    waits_for_its_format(elected).await;
}

async fn waits_for_its_format(record: Record) {
    let has_anchor = record.format() == RecordFormat::Anchors;
    let names = ["a", "b"];
    let before = Topology {
        accepts_deadlines: has_anchor,
        ..settled(1, &names)
    };
    let lab = PassiveCluster::start(&before, &names);
    let (behind, ahead) = (lab.node("a"), lab.node("b"));
    let accepting = Topology {
        accepts_deadlines: true,
        accepts_anchors: has_anchor,
        ..settled(2, &names)
    };
    let entry = |name| vec![(key(name), record.clone())];
    ahead
        .replica
        .topology
        .adopt(accepting.clone())
        .await
        .expect("adopts");
    ahead
        .replica
        .store
        .merge_many(entry("pulled"))
        .await
        .expect("stored");

    let all: Vec<u16> = (0..PARTITIONS).collect();
    for (epoch, is_stored) in [(1, false), (2, true)] {
        let peer = id("b");
        let mut comparison = Comparison::new(behind, &peer, epoch);
        let compared = comparison.run(&all).await;
        assert_eq!(compared.is_ok(), is_stored, "{compared:?}");
        let hint = Request::Merge {
            entries: entry("hinted"),
            issued: Hlc::default(),
        };
        // a refusal, so that the sender keeps the hint
        let answer = behind.replica.serve(0, hint).await;
        assert_eq!(
            matches!(answer, Response::Refused { .. }),
            !is_stored,
            "{answer:?}"
        );
        for name in ["pulled", "hinted"] {
            let stored = behind.replica.store.get(&key(name)).expect("read");
            assert_eq!(stored.is_some(), is_stored, "{name}");
        }
        behind
            .replica
            .topology
            .adopt(accepting.clone())
            .await
            .expect("adopts");
    }
}
