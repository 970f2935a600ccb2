//! The epochs that accept a new data format: when they come, and what they mean for the binaries of the releases.

use reqwest::Method;
use ringmaster_shared::{api::data::WriteResponse, event::EventCode};
use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::copy_dir,
    released::{Release, V0_2_0, V0_3_0, refuses_deadlines},
    restarts::KEYS,
    wait::{GENEROUS, eventually, holds, same},
    with_releases,
};

// the releases with an older format than today's
with_releases!(the_latest_format_is_used_after_the_upgrade_and_ends_rollbacks:
    earlier_release_604e5a4 FIRST, earlier_release_7b37152 SECOND, earlier_release_e74669e V0_2_0,
    earlier_release_97328c3 V0_3_0, earlier_release_e7772f5 V0_4_0);

/// Takes the hour after an upgrade away.
pub const NO_HOUR: (&str, &str) = ("RINGD_BREAK", "way-back");
const TOO_OLD: &str = "upgrade it to 0.5.0 or later";

async fn writes_expiring(api: &Api, key: &str, ttl: u64) {
    eventually("a write with a ttl", GENEROUS, async || {
        let reply = api.put_expiring(key, ttl).await?;
        holds(reply.status == 200, reply.text())
    })
    .await;
}

/// Returns the value's tag.
async fn put_if(api: &Api, key: &str, condition: (&str, &str), value: u64) -> String {
    let (path, body) = (format!("/api/v1/data/{key}"), json!({"value": value}));
    let headers = [condition];
    let reply = api
        .send_with(Method::PUT, &path, &headers, Some(&body))
        .await;
    let reply = reply.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json::<WriteResponse>().expect("written").context
}

pub async fn uses_latest_format(api: &Api) {
    eventually("the latest format is accepted", GENEROUS, async || {
        let ring = api.ring().await?;
        holds(
            ring.accepts_deadlines && ring.accepts_anchors && ring.accepts_format_6,
            "not yet",
        )
    })
    .await;
}

/// Stops a node, and starts it with these programs.
pub async fn switch(cluster: &mut Cluster, i: usize, programs: &Binaries) {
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

async fn the_latest_format_is_used_after_the_upgrade_and_ends_rollbacks(
    release: Release,
    old: &Binaries,
) {
    let mut cluster = Cluster::empty();
    cluster.set_env(NO_HOUR.0, NO_HOUR.1);
    cluster.install(&old.ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    let (apis, before) = (cluster.apis(), versions(&cluster).await);

    let mut tag = put_if(&apis[0], "counter", ("if-none-match", "*"), 0).await;

    cluster.install(&binaries().ringd);
    for (upgraded, next) in apis.iter().enumerate() {
        for (n, api) in apis.iter().enumerate() {
            assert!(!api.ring().await.expect("a ring").accepts_format_6);
            tag = put_if(api, "counter", ("if-match", &tag), 1).await;
            match (release.has_deadlines, n < upgraded) {
                (true, _) => writes_expiring(api, "brief", 1).await,
                (false, true) => refuses_deadlines(api).await,
                (false, false) => {
                    let reply = api.put_expiring("refused", 60).await;
                    assert_eq!(reply.expect("response").status, 400);
                }
            }
        }
        next.restart().await;
        cluster.agree().await;
    }
    for api in &apis {
        uses_latest_format(api).await;
    }
    writes_expiring(&apis[0], "brief", 1).await;
    writes_expiring(&apis[1], "lasting", 3600).await;
    tag = put_if(&apis[2], "counter", ("if-match", &tag), 2).await;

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
    eventually("the nodes refuse the old binary", GENEROUS, async || {
        let back = ringmaster(members, &["restart", "--rolling", "--yes"]).await;
        assert_ne!(back.code, Some(0), "{back:?}");
        holds(back.err.contains("format 6"), back.err)
    })
    .await;
    switch(&mut cluster, 2, old).await;
    cluster.nodes[2].exits_with(1).await;
    cluster.nodes[2].prints("by a newer ringd (format 6").await;
    cluster.nodes[2].set_program(binaries().ringd.clone());
    cluster.nodes[2].start(&[]);
    cluster.agree().await;

    assert_eq!(versions(&cluster).await, before);
    cluster.reads(2, "lasting", &json!(1)).await;
    put_if(&apis[2], "counter", ("if-match", &tag), 3).await;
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
async fn earlier_release_a_member_that_went_back_just_before_serves_nothing_until_it_is_upgraded() {
    let old = V0_3_0.programs();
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
        uses_latest_format(&api).await;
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
async fn earlier_release_an_upgraded_node_that_lost_its_disk_returns_to_a_cluster_of_0_2_0() {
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
async fn earlier_release_values_with_deadlines_do_not_merge_into_a_cluster_of_0_2_0() {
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

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn earlier_release_a_merge_into_a_cluster_of_0_3_0_leaves_no_anchor() {
    let old = V0_3_0.programs();
    let mut cluster = Cluster::start(1).await;
    cluster.set_program(&old.ringd);
    let kept = cluster.add(&[]).await;
    let api = cluster.api(0);
    let tag = put_if(&api, "counter", ("if-none-match", "*"), 1).await;
    put_if(&api, "counter", ("if-match", &tag), 2).await;
    writes_expiring(&api, "brief", 1).await;
    eventually("it expires", GENEROUS, async || {
        same("value", &api.value("brief").await?, &None)
    })
    .await;

    assert!(cluster.nodes[0].stop().await.success());
    let flags = [cluster.seed(kept), vec!["--adopt".to_owned()]].concat();
    cluster.nodes[0].start(&flags);
    cluster.all_agree().await;
    switch(&mut cluster, 0, &old).await;
    cluster.all_agree().await;
    cluster.reads(0, "counter", &json!(2)).await;
}
