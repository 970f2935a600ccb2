//! Key history during an upgrade, and through a rollback.

use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, succeeds},
    released::LATEST,
};

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn latest_release_and_this_one_read_the_journals_of_each_other() {
    let (mut cluster, old) = (Cluster::empty(), LATEST.programs().ringd);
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
        if step == 2 {
            run(0, "history c:other --purge --keep-current --yes").await;
        }
    }
    let changes = run(2, "history c:k --output=json").await.json();
    let time = changes["changes"][0]["at"].as_str().expect("a time");
    run(2, &format!("revert c:k --before {time} --yes")).await;
    cluster.reads(0, "c:k", &json!(3)).await;
}
