//! Batches through an upgraded node reach the replicas of a release, and the console deletes through both.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    cluster::Cluster,
    command::{endpoints, ringmaster},
    released::Release,
    wait::{GENEROUS, eventually},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(its_replicas_get_single_requests);

async fn its_replicas_get_single_requests(_: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    let seed = cluster.seed(0);
    for node in &mut cluster.nodes[1..] {
        assert!(node.stop().await.success());
        node.set_program(binaries().ringd.clone());
        node.start(&seed);
    }
    cluster.agree().await;

    // `all` needs the node of the release
    let keys: Vec<String> = (0..40).map(|n| format!("k{n:02}")).collect();
    let entries: Vec<Value> = keys
        .iter()
        .map(|key| json!({"key": key, "value": 1}))
        .collect();
    for (verb, body) in [
        ("put", json!({"entries": entries})),
        ("get", json!({"keys": keys})),
    ] {
        let (api, path) = (
            cluster.api(2),
            format!("/api/v1/batch/{verb}?consistency=all"),
        );
        eventually(verb, GENEROUS, async || {
            let answer: Value = api.send(Method::POST, &path, Some(&body)).await?.json()?;
            anyhow::ensure!(answer["succeeded"] == 40, "{answer}");
            Ok(())
        })
        .await;
    }

    let endpoints = endpoints(&cluster);
    for (through, prefix) in [(0, "k0"), (2, "k1")] {
        let endpoint = &endpoints[through..=through];
        let deleted = ringmaster(endpoint, &["del", "--prefix", prefix, "--yes"]).await;
        assert_eq!(deleted.out, "deleted 10 keys\n", "{deleted:?}");
    }
    let deleted = ringmaster(&endpoints[..1], &["del", "k20", "k21"]).await;
    assert_eq!(deleted.code, Some(0), "{deleted:?}");
    let left = ringmaster(&endpoints, &["list"]).await;
    assert!(left.out.lines().eq(&keys[22..]), "{left:?}");
}
