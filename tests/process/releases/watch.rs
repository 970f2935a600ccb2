//! Watches work during an upgrade, as soon as each partition has a quorum of new nodes.

use reqwest::Method;
use ringmaster_shared::error::ErrorCode;
use serde_json::json;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::Cluster,
    released::Release,
    wait::{GENEROUS, eventually},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(watches_need_a_quorum_of_new_nodes);

async fn upgrade(cluster: &mut Cluster, index: usize) {
    let seeds = cluster.seed(0);
    let node = &mut cluster.nodes[index];
    assert!(node.stop().await.success());
    node.set_program(binaries().ringd.clone());
    node.start(&seeds);
    cluster.agree().await;
}

async fn watches_need_a_quorum_of_new_nodes(_: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let api = cluster.api(2);

    upgrade(&mut cluster, 2).await;
    let (of_key, of_prefix, read) = tokio::join!(
        api.refused_stream("key=k"),
        api.refused_stream("prefix=k"),
        api.send(Method::GET, "/api/v1/data/absent?wait=1", None),
    );
    for error in [of_key, of_prefix, read.expect("a response").error()] {
        assert_eq!(error.code, ErrorCode::QuorumNotMet, "{error:?}");
    }

    upgrade(&mut cluster, 1).await;
    let mut streams = Vec::new();
    for query in ["key=k", "prefix=k"] {
        let mut stream = eventually("the node accepts a stream", GENEROUS, async || {
            Ok(api.stream(query, None).await?)
        })
        .await;
        stream.until_value(&json!(1)).await;
        stream.until_synced().await;
        streams.push(stream);
    }
    // the node of the release coordinates this write
    cluster.write(0, "k", &json!(2), GENEROUS).await;
    for stream in &mut streams {
        stream.until_value(&json!(2)).await;
        stream.until_synced().await;
    }
}
