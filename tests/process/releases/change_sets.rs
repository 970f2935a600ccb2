//! Deploys during an upgrade, through a rollback, and through the next upgrade.

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, endpoints, spawn_with, wait},
    released::LATEST,
};

#[track_caller]
fn announces_refusal(preview: &Ended) {
    let expected = "would be refused: change sets need";
    assert!(preview.err.contains(expected), "{preview:?}");
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn change_sets_wait_for_the_last_node_and_survive_a_rollback() {
    let (mut cluster, old, new) = (Cluster::empty(), LATEST.programs(), binaries());
    cluster.set_program(&old.ringd);
    cluster.set_env("RINGD_HISTORY_PREFIXES", "to/");
    cluster.form(3).await;
    let (all, dir) = (
        endpoints(&cluster),
        tempfile::tempdir().expect("a directory"),
    );
    let run = async |console, node: usize, code, line: &str| -> Ended {
        let words: Vec<&str> = line.split(' ').collect();
        let state = [("XDG_STATE_HOME", dir.path().to_str().expect("UTF-8"))];
        let ended = wait(spawn_with(console, &all[node..=node], &words, &state)).await;
        assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
        ended
    };
    let mut switch = async |node: usize, program: &std::path::Path| {
        cluster.nodes[node].stop().await;
        cluster.nodes[node].set_program(program.to_owned());
        cluster.run(node, &[]).await;
        cluster.agree().await;
    };
    let sync = "sync --prefix to/ --from-prefix from/ --yes";
    let (console, released) = (&*new.ringmaster, &*old.ringmaster);
    for node in 0..3 {
        run(console, 0, 0, &format!("put from/k {node}")).await;
        for asked in [0, 2] {
            let refused = run(console, asked, 4, sync).await;
            assert!(
                refused.err.contains("use the console of 0.9.0"),
                "{refused:?}"
            );
        }
        announces_refusal(&run(console, 2, 0, sync.trim_end_matches(" --yes")).await);
        let before = jiff::Timestamp::now();
        run(released, 0, 0, sync).await;
        let revert = format!("revert --prefix to/ --before {before} --delete --incomplete");
        announces_refusal(&run(console, 2, 0, &format!("{revert} --dry-run")).await);
        let refused = run(console, 0, 4, &format!("{revert} --yes")).await;
        assert!(
            refused.err.contains("use the console of 0.9.0"),
            "{refused:?}"
        );
        switch(node, &new.ringd).await;
    }
    run(console, 0, 0, "put from/k bad").await;
    run(console, 0, 0, &format!("{sync} --change-set job")).await;

    let preview = run(console, 0, 0, "revert --change-set job").await;
    assert!(!preview.err.contains("refused"), "{preview:?}");

    switch(2, &old.ringd).await;
    announces_refusal(&run(console, 0, 0, "revert --change-set job").await);
    for asked in [0, 2] {
        let refused = run(console, asked, 4, "revert --change-set job --yes").await;
        assert!(
            refused.err.contains("use the console of 0.9.0"),
            "{refused:?}"
        );
    }
    assert_eq!(run(console, 0, 0, "list").await.out, "from/k\nto/k\n");
    // that node shows the hidden keys, and its backup must still restore
    let backups = dir.path().join("backups").display().to_string();
    run(released, 2, 0, &format!("backup {backups}")).await;
    switch(2, &new.ringd).await;
    run(console, 2, 0, &format!("restore {backups} --yes")).await;
    run(console, 2, 0, "revert --change-set job --yes").await;
    assert_eq!(
        run(console, 2, 0, "list --values").await.out,
        "from/k\t\"bad\"\nto/k\t2\n"
    );
}
