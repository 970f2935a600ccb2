//! The last replica of a shrinking ring gets the records, proposals and promises that it has missed.

use ringd_base::{jobs::Job, time::unix_ms};
use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    clock::Hlc,
    placement,
    proposal::{Proposal, WriteBallot},
    topology::{ChangeKind, Step, Topology, Transition},
};

use crate::testing::{
    head, id, key,
    lab::{TestCluster, Wire, settled, until},
};

const THREE: [&str; 3] = ["a", "b", "c"];

/// Takes the first of `names` out of the ring.
async fn shrink(lab: &TestCluster, kind: ChangeKind, names: &[&str]) {
    let before = lab.node("c").replica.topology.current().expect("a ring");
    let change = Transition {
        kind,
        step: Step::Filling,
        joining: Vec::new(),
        leaving: vec![id(names[0])],
        target: placement::plan(&before, &before.members[1..]).target,
    };
    let mut ring = Topology::clone(&before);
    (ring.epoch, ring.transition) = (before.epoch + 1, Some(change));
    lab.adopt_everywhere(&ring, names).await;
    for name in &names[1..] {
        let topology = &lab.node(name).replica.topology;
        until("it is bootstrapped", || topology.progress(ring.epoch).1).await;
    }
    let after = settled(ring.epoch + 2, &names[1..]);
    lab.adopt_everywhere(&after, &names[1..]).await;
}

#[tokio::test]
async fn the_last_replica_has_every_write_proposal_and_promise() {
    for first in [ChangeKind::Leave, ChangeKind::Remove] {
        let lab = TestCluster::with_jobs(&settled(1, &THREE), &THREE, &[Job::Transfer]);
        lab.wire("c", Wire::Cut);
        lab.put("a", "written", 7).await.expect("written");
        let stored = lab.node("a").replica.store.get(&key("written"));
        let record = stored.expect("readable").expect("stored");
        let ballot = WriteBallot {
            round: unix_ms() + 3_600_000,
            tie: 1,
        };
        let proposal = Proposal { ballot, record };
        for name in ["a", "b"] {
            let (key, proposal, issued) = (key("proposed"), proposal.clone(), Hlc(u64::MAX));
            let request = Request::Propose {
                key,
                proposal,
                issued,
            };
            assert_eq!(
                lab.node(name).replica.serve(1, request).await,
                Response::Done
            );
        }
        lab.wire("c", Wire::Up);

        shrink(&lab, first, &THREE).await;
        let last = &lab.node("c").replica;
        assert_eq!(
            last.store.has_proposal(&key("proposed")),
            first == ChangeKind::Leave
        );
        shrink(&lab, ChangeKind::Leave, &THREE[1..]).await;

        assert_eq!(
            head(&lab.get("c", "written").await.expect("read").record),
            7
        );
        assert_eq!(
            last.store.proposal(&key("proposed")).expect("readable"),
            Some(proposal)
        );
        assert!(last.promises.latest() >= ballot.round);
    }
}
