//! A ring shrinks while a member runs a release that copies nothing for that.

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    released::V0_7_0,
};

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn the_plan_of_an_earlier_release_or_this_one_names_the_risk_once() {
    let mut cluster = Cluster::empty();
    cluster.set_program(&V0_7_0.programs().ringd);
    cluster.form(2).await;
    cluster.set_program(&binaries().ringd);
    cluster.add(&cluster.first_seed()).await;
    cluster.agree().await;
    cluster.seed_keys(20).await;
    let all = endpoints(&cluster);
    for planner in all.chunks(1) {
        let plan = ringmaster(planner, &["leave", "node-1"]).await;
        let risks = plan.out.matches("first upgrade node-1, node-2");
        assert_eq!(risks.count(), 1, "{plan:?}");
    }
    for node in ["node-1", "node-2"] {
        succeeds(&all[2..], &["repair", "--wait"]).await;
        succeeds(&all[2..], &["leave", node, "--yes"]).await;
    }
    cluster.reads_seeded_keys(2).await;
}
