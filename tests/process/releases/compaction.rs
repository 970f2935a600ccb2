//! A crash during a compaction, a rollback to a release without compaction, and the next upgrade lose nothing.

use std::fs;

use serde_json::json;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::Cluster,
    released::{Release, V0_3_0},
    wait::GENEROUS,
    with_releases,
};

// the first build of 0.1.0 allows no rollback
with_releases!(a_stale_copy_of_the_table_is_not_installed: earlier_release_7b37152 SECOND, earlier_release_e74669e V0_2_0);

async fn a_stale_copy_of_the_table_is_not_installed(_: Release, old: &Binaries) {
    let mut cluster = Cluster::empty();
    // the log is too short to rebuild the table
    cluster.set_env("RINGD_STORAGE_SEGMENT_BYTES", "262144");
    cluster.set_program(&old.ringd);
    cluster.form(1).await;
    cluster.seed_keys(20).await;
    assert!(cluster.nodes[0].stop().await.success());
    let store = cluster.data_dir(0).join("store");
    // like the copy of a compaction, this file has seen no restart
    let copy = fs::read(store.join("table/db")).expect("readable");

    cluster.nodes[0].set_program(V0_3_0.programs().ringd);
    cluster.run(0, &[]).await;
    cluster.reads_seeded_keys(0).await;
    cluster.nodes[0].kill9();
    let successor = store.join("table/db.new");
    fs::write(&successor, copy).expect("written");

    cluster.nodes[0].set_program(old.ringd.clone());
    cluster.run(0, &[]).await;
    let (keys, value) = (["a", "b", "c", "d", "e"], json!("x".repeat(150_000)));
    for key in keys {
        cluster.write(0, key, &value, GENEROUS).await;
    }
    assert!(cluster.nodes[0].stop().await.success());
    assert!(successor.exists());

    cluster.nodes[0].set_program(binaries().ringd.clone());
    cluster.run(0, &[]).await;
    cluster.nodes[0].serves().await;
    assert!(!store.join("set-aside").exists() && !successor.exists());
    cluster.reads_seeded_keys(0).await;
    for key in keys {
        cluster.reads(0, key, &value).await;
    }
}
