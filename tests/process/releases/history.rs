//! Key history during an upgrade, and through a rollback.

use ringmaster_shared::api::versions::{Gap, VersionsResponse};
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::{Cluster, id},
    command::{endpoints, ringmaster, succeeds},
    released::{LATEST, Release, V0_6_0, V0_7_0},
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

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn latest_release_and_this_one_read_the_journals_of_each_other() {
    share_journals(LATEST).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn an_earlier_release_shares_the_journals_but_keeps_no_current_value_in_a_purge() {
    share_journals(V0_7_0).await;
}

async fn share_journals(release: Release) {
    let (mut cluster, old) = (Cluster::empty(), release.programs().ringd);
    cluster.set_program(&old);
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:");
    cluster.form(3).await;
    let all = endpoints(&cluster);
    let run = async |node: usize, line: &str| {
        succeeds(&all[node..=node], &line.split(' ').collect::<Vec<_>>()).await
    };
    run(0, "put c:secret hunter2 --consistency all").await;
    run(0, "history c:secret --purge --yes").await;
    run(0, "put c:k 0").await;
    let programs = [
        (0, binaries().ringd.clone()),
        (1, binaries().ringd.clone()),
        (0, old.clone()),
        (1, old),
    ];
    for (step, (node, program)) in (1..).zip(programs) {
        cluster.nodes[node].stop().await;
        cluster.nodes[node].set_program(program);
        cluster.run(node, &[]).await;
        cluster.agree().await;
        run(node, &format!("put c:k {step}")).await;
        run(node, &format!("put c:secret {step}")).await;
        for asked in 0..3 {
            let found = run(asked, "history c:k --output=json").await.json();
            let changes = found["changes"].as_array().expect("a list");
            let has_author =
                |change: &serde_json::Value| change["clients"][0]["agent"] == "ringmaster";
            assert!(
                changes.len() == step + 1 && changes.iter().all(has_author),
                "{found}"
            );
            assert_eq!(
                changes[step]["change"], "created",
                "it is still complete: {found}"
            );
            assert!(
                !run(asked, "history c:secret --diff")
                    .await
                    .out
                    .contains("hunter2")
            );
        }
        if step == 2 && release == V0_7_0 {
            let purge = ringmaster(
                &all,
                &["history", "c:other", "--purge", "--keep-current", "--yes"],
            )
            .await;
            assert!(
                purge.code == Some(1) && purge.out.contains("node-3: not purged, its release"),
                "{purge:?}"
            );
        }
    }
    run(2, "revert c:k --yes").await;
    cluster.reads(0, "c:k", &json!(3)).await;
}
