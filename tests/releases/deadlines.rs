//! The epoch that accepts deadlines: when it comes, and what it means for the programs of the releases.

use ringmaster_shared::event::EventCode;
use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::copy_dir,
    released::{Release, V0_2_0, refuses_deadlines},
    restarts::KEYS,
    wait::{GENEROUS, eventually, holds, same},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(they_are_accepted_after_the_upgrade_and_close_the_way_back);

/// Takes the hour after an upgrade away.
const NO_HOUR: (&str, &str) = ("RINGD_BREAK", "way-back");
const TOO_OLD: &str = "upgrade it to 0.3.0 or later";

async fn writes_expiring(api: &Api, key: &str, ttl: u64) {
    eventually("a write with a ttl", GENEROUS, async || {
        let reply = api.put_expiring(key, ttl).await?;
        holds(reply.status == 200, reply.text())
    })
    .await;
}

async fn accepts_deadlines(api: &Api) {
    eventually("deadlines are accepted", GENEROUS, async || {
        holds(api.ring().await?.accepts_deadlines, "not yet")
    })
    .await;
}

/// Stops a node, and starts it with these programs.
async fn switch(cluster: &mut Cluster, i: usize, programs: &Binaries) {
    assert!(cluster.nodes[i].stop().await.success());
    cluster.nodes[i].set_program(programs.ringd.clone());
    cluster.nodes[i].start(&[]);
}

/// The values and contexts of the seeded keys.
async fn versions(cluster: &Cluster) -> Vec<[Value; 2]> {
    let (api, mut all) = (cluster.api(0), Vec::new());
    for (key, _) in cluster.seeded_keys() {
        let path = format!("/api/v1/data/{key}?consistency=all");
        let read: Value = eventually(&key, GENEROUS, async || api.get(&path).await).await;
        assert!(read.get("ttl").is_none(), "{read}");
        all.push([read["value"].clone(), read["context"].clone()]);
    }
    all
}

async fn they_are_accepted_after_the_upgrade_and_close_the_way_back(_: Release, old: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_env(NO_HOUR.0, NO_HOUR.1);
    cluster.install(&old.ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    let (apis, before) = (cluster.apis(), versions(&cluster).await);

    cluster.install(&binaries().ringd);
    for (upgraded, next) in apis.iter().enumerate() {
        for api in &apis[..upgraded] {
            refuses_deadlines(api).await;
        }
        for api in &apis[upgraded..] {
            let reply = api.put_expiring("refused", 60).await;
            assert_eq!(reply.expect("response").status, 400);
        }
        next.restart().await;
        cluster.agree().await;
    }
    for api in &apis {
        accepts_deadlines(api).await;
    }
    writes_expiring(&apis[0], "brief", 1).await;
    writes_expiring(&apis[1], "lasting", 3600).await;

    let joiner = cluster.prepare(1);
    let seed = cluster.seed(0);
    cluster.nodes[joiner].set_program(old.ringd.clone());
    cluster.nodes[joiner].start(&seed);
    cluster.nodes[joiner]
        .prints("does not support: upgrade it")
        .await;
    cluster.retire(joiner);

    cluster.install(&old.ringd);
    let members = &endpoints(&cluster)[..3];
    // the console refuses for another reason until gossip has spread the new epoch
    eventually("the nodes refuse the old program", GENEROUS, async || {
        let back = ringmaster(members, &["restart", "--rolling", "--yes"]).await;
        assert_ne!(back.code, Some(0), "{back:?}");
        holds(back.err.contains("format 4"), back.err)
    })
    .await;
    switch(&mut cluster, 2, old).await;
    cluster.nodes[2].exits_with(1).await;
    cluster.nodes[2].prints("by a newer ringd (format 4").await;
    cluster.nodes[2].set_program(binaries().ringd.clone());
    cluster.nodes[2].start(&[]);
    cluster.agree().await;

    assert_eq!(versions(&cluster).await, before);
    cluster.reads(2, "lasting", &json!(1)).await;
    for gone in ["brief", "refused"] {
        eventually(gone, GENEROUS, async || {
            same("value", &apis[2].value(gone).await?, &None)
        })
        .await;
    }
}

/// The node gets the data directory that it had before that epoch, as if it had gone back at the last moment.
#[tokio::test]
#[ignore = "needs the released binaries"]
async fn a_member_that_went_back_just_before_serves_nothing_until_it_is_upgraded() {
    let old = V0_2_0.programs();
    let mut cluster = Cluster::empty();
    cluster.set_program(&old.ringd);
    cluster.form(3).await;
    let identity = cluster.data_dir(2).join("identity.json");
    let earlier = cluster.data_dir(2).with_extension("identity");
    for i in 0..3 {
        cluster.nodes[i].set_env(NO_HOUR.0, NO_HOUR.1);
        assert!(cluster.nodes[i].stop().await.success());
    }
    copy_dir(&identity, &earlier);
    for node in &mut cluster.nodes {
        node.set_program(binaries().ringd.clone());
        node.start(&[]);
    }
    for api in cluster.apis() {
        accepts_deadlines(&api).await;
    }
    assert!(cluster.nodes[2].stop().await.success());
    copy_dir(&earlier, &identity);
    cluster.nodes[2].set_program(old.ringd.clone());
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    cluster.nodes[2].prints(TOO_OLD).await;

    writes_expiring(&cluster.api(0), "lasting", 3600).await;
    cluster.write(1, "plain", &json!(2), GENEROUS).await;
    for key in ["lasting", "plain"] {
        let stale = cluster.api(2).read(key).await.expect("response");
        assert!(stale.status >= 500, "{}", stale.text());
    }

    switch(&mut cluster, 2, binaries()).await;
    cluster.agree().await;
    let keys = ["lasting", "plain"].map(String::from);
    cluster.replicas_converge(2, &keys).await;
}

/// The first node has no seeds, so it founds a cluster that accepts deadlines when it starts without its data.
#[tokio::test]
#[ignore = "needs the released binaries"]
async fn an_upgraded_node_that_lost_its_disk_returns_to_a_cluster_of_0_2_0() {
    let old = V0_2_0.programs();
    let mut cluster = Cluster::empty();
    cluster.set_program(&old.ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    assert!(cluster.nodes[0].stop().await.success());
    cluster.nodes[0].delete_data("");
    cluster.nodes[0].set_program(binaries().ringd.clone());
    cluster.nodes[0].start(&[]);
    cluster.nodes[0].logs(EventCode::ClusterAdopted).await;
    cluster.all_agree().await;
    cluster.reads_seeded_keys(0).await;
    refuses_deadlines(&cluster.api(0)).await;

    switch(&mut cluster, 0, &old).await;
    cluster.all_agree().await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn values_with_deadlines_do_not_merge_into_a_cluster_of_0_2_0() {
    let old = V0_2_0.programs();
    let mut cluster = Cluster::start(1).await;
    cluster.set_program(&old.ringd);
    let kept = cluster.add(&[]).await;
    cluster.write(kept, "theirs", &json!(1), GENEROUS).await;
    cluster.write(0, "ours", &json!(2), GENEROUS).await;
    let api = cluster.api(0);
    writes_expiring(&api, "session", 3600).await;
    let all = endpoints(&cluster);
    let adopt = [
        "adopt",
        "--endpoints",
        &all[0],
        "--into",
        &all[kept],
        "--yes",
    ];
    let reason = "accepts no deadlines";

    let refused = ringmaster(&[], &adopt).await;
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert!(refused.err.contains(reason), "{refused:?}");
    assert!(cluster.nodes[0].stop().await.success());
    let flags = [cluster.seed(kept), vec!["--adopt".to_owned()]].concat();
    cluster.nodes[0].start(&flags);
    cluster.nodes[0].exits_with(1).await;
    cluster.nodes[0].prints(reason).await;
    cluster.run(0, &[]).await;
    cluster.reads(0, "session", &json!(1)).await;
    assert_eq!(cluster.api(kept).value("ours").await.expect("read"), None);

    cluster.write(0, "session", &json!(3), GENEROUS).await;
    assert!(cluster.nodes[0].stop().await.success());
    cluster.nodes[0].start(&flags);
    cluster.all_agree().await;
    for (key, value) in [("theirs", 1), ("ours", 2), ("session", 3)] {
        cluster.reads(kept, key, &json!(value)).await;
    }
}
