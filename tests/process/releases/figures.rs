//! The figures of all members in a cluster that is being upgraded.

use ringmaster_shared::api::figures::FiguresResponse;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::{Cluster, id},
    released::Release,
    wait::{GENEROUS, eventually, same},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(an_upgraded_node_counts_its_old_keys_and_leaves_out_older_members);

async fn an_upgraded_node_counts_its_old_keys_and_leaves_out_older_members(
    _: Release,
    programs: &Binaries,
) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    cluster.seed_keys(25).await;
    cluster.nodes[2].stop().await;
    cluster.nodes[2].set_program(binaries().ringd.clone());
    cluster.run(2, &cluster.seed(0)).await;
    cluster.agree().await;
    let api = cluster.api(2);
    eventually("it counts the keys", GENEROUS, async || {
        let figures: FiguresResponse = api.get("/api/v1/figures").await?;
        let members: Vec<_> = figures.members.into_keys().collect();
        same(
            "keys and members",
            &(figures.keys, members),
            &(Some(25), vec![id(2)]),
        )
    })
    .await;
    cluster.reads_seeded_keys(2).await;
}
