//! Key history during an upgrade, and through a rollback.

use ringmaster_shared::api::versions::{Gap, VersionsResponse};
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::{Cluster, id},
    command::{endpoints, ringmaster},
    released::V0_6_0,
    wait::GENEROUS,
};

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn earlier_release_members_of_0_6_0_count_as_missing() {
    let (mut cluster, old) = (Cluster::empty(), V0_6_0.programs().ringd);
    cluster.set_program(&old);
    cluster.form(3).await;
    let refused = ringmaster(&endpoints(&cluster), &["history", "k"]).await;
    assert!(
        refused.err.contains("cannot keep the history of keys"),
        "{refused:?}"
    );
    let switch = async |cluster: &mut Cluster, n: usize, is_new: bool| {
        cluster.nodes[n].stop().await;
        cluster.nodes[n].set_program(if is_new {
            binaries().ringd.clone()
        } else {
            old.clone()
        });
        cluster
            .run(
                n,
                &Vec::from_iter(is_new.then(|| "--history-prefixes=k".to_owned())),
            )
            .await;
        cluster.agree().await;
    };
    let history = async |cluster: &Cluster| -> VersionsResponse {
        cluster
            .api(0)
            .get("/api/v1/versions?key=k")
            .await
            .expect("a history")
    };
    switch(&mut cluster, 0, true).await;
    let coverage = history(&cluster).await.coverage;
    assert_eq!(
        (coverage.complete_since, coverage.missing),
        (None, [(id(1), Gap::TooOld), (id(2), Gap::TooOld)].into())
    );

    switch(&mut cluster, 1, true).await;
    for n in [0, 2] {
        cluster.write(n, "k", &json!(n), GENEROUS).await;
    }
    let found = history(&cluster).await;
    let versions = &found.keys[0].versions;
    assert_eq!(
        versions
            .iter()
            .map(|version| version.clients.len())
            .collect::<Vec<_>>(),
        [0, 1]
    );
    assert!(
        found
            .coverage
            .complete_since
            .is_some_and(|since| since < versions[1].at),
        "{found:?}"
    );

    // even if the operator forgets to delete the journal
    switch(&mut cluster, 1, false).await;
    cluster.write(1, "k", &json!("rolled back"), GENEROUS).await;
    cluster.replicas_converge(1, &["k".into()]).await;
    switch(&mut cluster, 1, true).await;
    let found = history(&cluster).await;
    assert!(
        found.coverage.complete_since > Some(found.keys[0].versions[0].at),
        "{found:?}"
    );
}
