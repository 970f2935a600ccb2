//! A killed process is marked dead without waiting for a suspicion to expire.

use test_support::cluster::Cluster;

#[tokio::test]
async fn a_killed_process_is_marked_dead_without_a_suspicion_timeout() {
    // a suspicion would outlast the test
    let patient = [("RINGD_GOSSIP_SUSPICION_MULT", "100")];
    let mut cluster = Cluster::start_with(3, &patient).await;
    cluster.nodes[2].kill9();
    for by in [0, 1] {
        cluster.sees_dead(by, "node-3").await;
    }
}
