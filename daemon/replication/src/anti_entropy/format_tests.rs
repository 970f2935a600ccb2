//! Neither a hint nor a pull brings a deadline to a replica that has not reached the epoch which accepts them.

use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{clock::Hlc, topology::Topology};

use super::compare::Comparison;
use crate::testing::{
    id, key,
    lab::{PARTITIONS, PassiveCluster, settled},
    number, record,
};

#[tokio::test]
async fn a_deadline_waits_for_the_topology_that_accepts_it() {
    let names = ["a", "b"];
    let lab = PassiveCluster::start(&settled(1, &names), &names);
    let (behind, ahead) = (lab.node("a"), lab.node("b"));
    let accepting = Topology {
        accepts_deadlines: true,
        ..settled(2, &names)
    };
    let mut expiring = record("b", 1, 1000);
    expiring.siblings[0].value = Some(number(1).until(5000));
    let entry = |name| vec![(key(name), expiring.clone())];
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
        let mut comparison = Comparison::new(behind, &peer, epoch, behind.issued());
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
