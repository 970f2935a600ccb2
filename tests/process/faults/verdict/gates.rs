//! Orders that would cost a quorum are refused, also if no request has met the cut yet.

use test_support::{
    cluster::{Cluster, FAST_PROBES},
    command::{endpoints, ringmaster},
    network::Traffic,
};

/// node-3 is what keeps a quorum for each of the others.
#[tokio::test]
#[ignore = "needs root"]
async fn a_standby_is_refused_right_after_a_cut() {
    let mut cluster = Cluster::in_namespaces(3, &[]).await;
    cluster.network().cut(0, 1, Traffic::Tcp);
    let all = endpoints(&cluster);
    let refused = ringmaster(&all, &["standby", "node-3", "--yes"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(
        refused.err.contains("would lose their quorum"),
        "{refused:?}"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_candidate_that_a_member_does_not_reach_is_not_joined() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_PROBES).await;
    let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
    let candidate = cluster.add(&flags).await;
    for member in 0..3 {
        cluster.sees_alive(member, 4).await;
    }
    cluster.network().cut(1, candidate, Traffic::Tcp);
    let refused = ringmaster(&endpoints(&cluster)[..3], &["join", "node-4", "--yes"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(
        refused.err.contains("node-2 does not reach node-4"),
        "{refused:?}"
    );
}
