//! Older nodes get one refusal, before a node stops or a file changes. Both ways that it names work.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use reqwest::Method;
use ringmaster_shared::release;
use test_support::{
    binaries::{binaries, install},
    cluster::Cluster,
    command::{Ended, endpoints, ringmaster, spawn_with, wait},
    released::{LATEST, TOO_OLD},
    restarts::KEYS,
    wait::{GENEROUS, eventually, holds},
};

const RESTART: [&str; 3] = ["restart", "--rolling", "--yes"];

fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in dir.read_dir().expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.insert(path.clone(), std::fs::read(path).expect("readable"));
        }
    }
    files
}

/// Stops the node, and starts it with today's binary, which must exit with this advice and change no file.
async fn refuses_to_start(cluster: &mut Cluster, index: usize, advice: &str) {
    let node = &mut cluster.nodes[index];
    assert!(node.stop().await.success());
    let before = files_in(&node.data_dir());
    node.set_program(binaries().ringd.clone());
    node.clear_log();
    node.start(&[]);
    node.exits_with(1).await;
    assert!(node.log().contains(advice), "{}", node.log());
    assert!(files_in(&node.data_dir()) == before, "a file has changed");
}

/// Runs a rolling restart that must restart no node.
async fn refused_restart(cluster: &Cluster, console: &Path) -> Ended {
    let generations = async || {
        let statuses = cluster.statuses().await.into_iter();
        statuses
            .map(|status| status.node.generation)
            .collect::<Vec<_>>()
    };
    let before = generations().await;
    let ended = wait(spawn_with(console, &endpoints(cluster), &RESTART, &[])).await;
    assert_ne!(ended.code, Some(0), "{ended:?}");
    assert_eq!(generations().await, before, "{ended:?}");
    ended
}

fn prints(ended: &Ended, text: &str) -> bool {
    let words = ended
        .out
        .split_whitespace()
        .chain(ended.err.split_whitespace());
    words.collect::<Vec<_>>().join(" ").contains(text)
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn no_node_starts_beside_an_older_cluster() {
    let (old, advice) = (TOO_OLD.programs(), release::upgrade_advice());
    let mut cluster = Cluster::empty();
    let installed = cluster.install(&old.ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    install(&binaries().ringd, &installed);

    let by_old = refused_restart(&cluster, &old.ringmaster).await;
    assert!(prints(&by_old, &advice), "{by_old:?}");
    let by_new = refused_restart(&cluster, &binaries().ringmaster).await;
    assert!(
        by_new.code == Some(4) && prints(&by_new, &advice),
        "{by_new:?}"
    );

    // a new node sends no join request
    let joiner = cluster.add(&cluster.seed(0)).await;
    cluster.nodes[joiner].prints(&advice).await;
    assert!(!cluster.nodes[0].log().contains("node-4"));
    cluster.nodes[joiner].kill9();
    cluster.retire(joiner);

    refuses_to_start(&mut cluster, 2, &advice).await;
    for node in &mut cluster.nodes[..2] {
        assert!(node.stop().await.success());
    }
    for node in &mut cluster.nodes[..3] {
        node.start(&[]);
    }
    cluster.agree().await;
    cluster.reads_seeded_keys(2).await;
}

/// The seed runs the latest release, which serves beside the older node.
#[tokio::test]
#[ignore = "needs the released binaries"]
async fn no_node_starts_while_the_upgrade_before_is_unfinished() {
    let mut cluster = Cluster::empty();
    cluster.set_program(&LATEST.programs().ringd);
    cluster.form(2).await;
    cluster.set_program(&TOO_OLD.programs().ringd);
    cluster.add(&cluster.seed(0)).await;
    cluster.agree().await;
    refuses_to_start(&mut cluster, 1, &release::upgrade_advice()).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn an_upgraded_cluster_refuses_an_older_binary_and_an_older_node() {
    let old = TOO_OLD.programs();
    let mut cluster = Cluster::empty();
    let installed = cluster.install(&binaries().ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    install(&old.ringd, &installed);
    let ended = refused_restart(&cluster, &binaries().ringmaster).await;
    assert!(prints(&ended, "can go back only to"), "{ended:?}");

    // without a seed, it sends no join request
    assert!(cluster.nodes[0].stop().await.success());
    cluster.run(0, &[]).await;
    cluster.sees_quorum(0, false).await;
    let ready = cluster.api(0).send(Method::GET, "/readyz", None).await;
    assert_eq!(ready.expect("a response").status, 503);
    let others = &endpoints(&cluster)[1..];
    eventually("the doctor names only the old node", GENEROUS, async || {
        let doctor = ringmaster(others, &["doctor"]).await;
        let is_named = prints(&doctor, "Stop node-1, and then start with");
        holds(is_named && !prints(&doctor, "PATH_CUT"), doctor.out)
    })
    .await;
    let waited = ringmaster(others, &["wait", "--members=3", "--timeout=1"]).await;
    assert_ne!(waited.code, Some(0), "{waited:?}");
    cluster.reads_seeded_keys(1).await;

    assert!(cluster.nodes[0].stop().await.success());
    cluster.nodes[0].clear_log();
    cluster.run(0, &cluster.seed(1)).await;
    cluster.nodes[0].prints("[TOO_OLD]").await;
}
