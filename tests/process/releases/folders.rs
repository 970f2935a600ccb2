//! One upgraded node lists folders from replicas of a release; the console says that the others cannot.

use serde_json::{Value, json};
use test_support::{
    binaries::{Binaries, binaries},
    cluster::Cluster,
    command::{endpoints, ringmaster},
    released::Release,
    wait::{GENEROUS, eventually},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(its_replicas_take_part);

async fn its_replicas_take_part(_: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    let seed = cluster.seed(0);
    assert!(cluster.nodes[2].stop().await.success());
    cluster.nodes[2].set_program(binaries().ringd.clone());
    cluster.nodes[2].start(&seed);
    cluster.agree().await;
    for key in ["a%2F1", "a%2F2", "b", "c%2F1"] {
        cluster.write(0, key, &json!(1234), GENEROUS).await;
    }

    // the first page ends behind a folder, at a position that is longer than any key
    let (endpoints, api) = (endpoints(&cluster), cluster.api(2));
    let first = ringmaster(
        &endpoints[2..],
        &["list", "-d", "/", "--limit", "1", "--output", "json"],
    )
    .await;
    let first = first.json();
    assert_eq!(first["folders"], json!([{"prefix": "a/"}]));
    let cursor = first["cursor"].as_str().expect("a cursor");
    let path = format!("/api/v1/data?delimiter=/&counts=true&sizes=true&cursor={cursor}");
    let expected = json!({"keys": ["b"], "sizes": [4], "folders": [{"prefix": "c/", "count": 1}]});
    eventually("the second page", GENEROUS, async || {
        let page: Value = api.get(&path).await?;
        anyhow::ensure!(page == expected, "{page}");
        Ok(())
    })
    .await;

    let mixed = ringmaster(&endpoints, &["list", "-d", "/"]).await;
    assert_eq!(mixed.out, "a/\nb\nc/\n", "{mixed:?}");
    let refused = ringmaster(&endpoints[..1], &["list", "-d", "/"]).await;
    assert_ne!(refused.code, Some(0));
    assert!(
        refused
            .err
            .contains("cannot list folders; upgrade the node"),
        "{refused:?}"
    );
}
