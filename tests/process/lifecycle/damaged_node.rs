//! Clean restart while one node has a damaged store or lost its data directory.

use std::{fs::OpenOptions, os::unix::fs::FileExt, path::Path};

use test_support::{
    command::{endpoints, ringmaster},
    restarts::{restarted_with_data, same_cluster_with_data, start_with_keys},
};

/// Zeroes the table, and inverts some bytes in the log, so that neither can make up for the other.
fn damage(data_dir: &Path) {
    const AT: u64 = 200;
    let table = data_dir.join("store/table/db");
    let table = OpenOptions::new().write(true).open(table).expect("opened");
    let zeros = vec![0; table.metadata().expect("its length").len() as usize];
    table.write_all_at(&zeros, 0).expect("written");
    let log = std::fs::read_dir(data_dir.join("store/log")).expect("a log");
    let mut segments: Vec<_> = log
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .collect();
    segments.sort();
    let first = segments.first().expect("a segment");
    let mut options = OpenOptions::new();
    let segment = options.read(true).write(true).open(first).expect("opened");
    let mut bytes = [0; 16];
    segment.read_exact_at(&mut bytes, AT).expect("read");
    let other = bytes.map(|b| !b);
    segment.write_all_at(&other, AT).expect("written");
}

/// Damages the bootstrap node first, then another one. Only a new process reads the log again.
#[tokio::test]
async fn a_clean_restart_succeeds_with_a_damaged_store() {
    let mut cluster = start_with_keys().await;
    let all = endpoints(&cluster);
    for victim in [0, 1] {
        let before = cluster.statuses().await;
        damage(&cluster.data_dir(victim));
        let done = ringmaster(
            &all,
            &["restart", "--clean", "--processes", "--yes", "-o", "json"],
        )
        .await;
        assert_eq!(done.code, Some(0), "{done:?}");
        let report = done.json();
        let steps = report["steps"].as_array().expect("steps");
        let title = ["bootstrap node-1", "start node-2"][victim];
        let step = steps.iter().find(|s| s["title"] == title);
        assert_eq!(step.expect(title)["state"], "done", "{report}");
        let log = cluster.nodes[victim].log();
        assert!(
            log.contains("starts empty"),
            "the damage had no effect: {log}"
        );
        restarted_with_data(&mut cluster, &before).await;
    }
}

/// The bootstrap node has no seeds, so without its data it could found another cluster.
#[tokio::test]
async fn a_bootstrap_node_without_data_founds_no_cluster() {
    let mut cluster = start_with_keys().await;
    let all = endpoints(&cluster);
    let before = cluster.statuses().await;
    let data = cluster.data_dir(0);
    std::fs::rename(&data, data.with_extension("lost")).expect("moved");
    let ended = ringmaster(&all, &["restart", "--clean", "--yes"]).await;
    assert_eq!(ended.code, Some(4), "{ended:?}");
    assert!(ended.err.contains("restart this node alone"), "{ended:?}");
    let ended = ringmaster(&all, &["restart", "node-1", "--yes"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}
