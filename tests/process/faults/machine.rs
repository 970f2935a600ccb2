//! A node and the machine under it: its working directory, its memory and its disk.

use std::{fs, path::Path};

use ringmaster_shared::settings::SETTINGS;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    disk::SmallDisk,
    node::copy_dir,
    process,
    wait::{GENEROUS, eventually, holds},
};

fn check(working_dir: &Path, flag: &str) -> String {
    let mut command = process::command(&binaries().ringd);
    let ended = command
        .current_dir(working_dir)
        .args(["--check", "--node-id=node-1", flag])
        .output()
        .expect("it runs");
    String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
}

#[tokio::test]
async fn a_config_file_means_one_data_directory_and_an_old_one_stays_in_use() {
    let mut cluster = Cluster::start(1).await;
    cluster.nodes[0].stop().await;
    let [home, elsewhere, old] = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let (file, data) = (home.path().join("ringd.toml"), home.path().join("data"));
    fs::write(&file, "data_dir = \"data\"").expect("written");
    let flag = format!("--config={}", file.display());
    let beside = format!("data directory {}\n", data.display());
    assert!(
        check(elsewhere.path(), &flag).contains(&beside),
        "a new node"
    );

    copy_dir(&cluster.data_dir(0), &old.path().join("data"));
    assert!(check(old.path(), &flag).contains("data depends on the working directory"));

    copy_dir(&cluster.data_dir(0), &data);
    fs::create_dir(elsewhere.path().join("data")).expect("created");
    assert!(
        check(elsewhere.path(), &flag).contains(&beside),
        "beside an unrelated directory"
    );
    assert!(check(old.path(), &flag).contains("hold data of this node"));
}

#[test]
#[ignore = "needs root"]
fn each_size_that_exceeds_the_machine_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("disk");
    let _disk = SmallDisk::mount(path.clone(), 512);
    // hints are dropped before the disk is full
    for setting in SETTINGS
        .iter()
        .filter(|s| s.value_name == "BYTES" && s.key != "storage.hint_bytes")
    {
        let text = check(&path, &format!("--{}=1024GiB", setting.flag()));
        assert!(
            text.contains(setting.key) || text.contains(&setting.flag()),
            "{}: {text}",
            setting.key
        );
    }
    assert!(!check(&path, "--port=1").contains("warning"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_wiped_node_names_a_full_disk_and_recovers_without_a_margin() {
    let sizes = [
        ("RINGD_STORAGE_SEGMENT_BYTES", "1MiB"),
        ("RINGD_STORAGE_MIN_FREE_BYTES", "40MiB"),
        ("RINGD_STORAGE_RESERVE_BYTES", "2MiB"),
    ];
    let mut cluster = Cluster::start_with(3, &sizes).await;
    for n in 0..300 {
        cluster
            .write(
                0,
                &format!("page-{n}"),
                &json!("x".repeat(100_000)),
                GENEROUS,
            )
            .await;
    }
    cluster.nodes[2].kill9();
    let disk = SmallDisk::mount(cluster.data_dir(2), 56);
    cluster.run(2, &cluster.seed(0)).await;
    eventually("it names the disk", GENEROUS, async || {
        let waits = cluster
            .api(2)
            .status()
            .await?
            .node
            .waiting_for
            .unwrap_or_default();
        holds(waits.contains("disk"), waits)
    })
    .await;
    disk.resize(95);
    cluster.nodes[2].serves().await;
    cluster.nodes[2].kill9();
}

/// The control of a check that all process tests run.
#[tokio::test]
async fn a_sync_on_a_request_thread_ends_a_debug_build() {
    let cluster = Cluster::start_with(1, &[("RINGD_BREAK", "sync-off-thread")]).await;
    // the first election saves a bound on the rounds
    let create = cluster
        .api(0)
        .request(reqwest::Method::PUT, "/api/v1/data/first");
    let create = create
        .header("if-none-match", "*")
        .json(&json!({"value": 1}));
    assert!(create.send().await.is_err());
    cluster.nodes[0]
        .prints("a thread that serves requests waits for a sync")
        .await;
}
