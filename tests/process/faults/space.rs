//! Disk space of small values returns by itself.

use std::ops::Range;

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

const KEYS: usize = 400;

/// Small enough to be stored in sled's file.
fn value(n: usize) -> Value {
    json!(format!("{n:x>50000}"))
}

async fn write_all(cluster: &Cluster) {
    for n in 0..KEYS {
        cluster
            .write(0, &format!("k{n}"), &value(n), GENEROUS)
            .await;
    }
}

async fn reads(cluster: &Cluster, keys: Range<usize>) {
    for n in keys {
        cluster.reads(0, &format!("k{n}"), &value(n)).await;
    }
}

fn table_bytes(cluster: &Cluster) -> u64 {
    let file = cluster.data_dir(0).join("store/table/db");
    file.metadata().expect("sled's file").len()
}

async fn halves(cluster: &Cluster, full: u64) {
    cluster.nodes[0].prints("compacted the table from").await;
    eventually("the table has half its size", GENEROUS, async || {
        let bytes = table_bytes(cluster);
        anyhow::ensure!(bytes < full / 2, "{bytes} of {full} bytes");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn after_partitions_have_moved_away() {
    let mut cluster = Cluster::start_with(1, &[("RINGD_REPLICATION_FACTOR", "1")]).await;
    write_all(&cluster).await;
    let full = table_bytes(&cluster);
    for _ in 0..3 {
        cluster.add(&cluster.first_seed()).await;
    }
    halves(&cluster, full).await;
    reads(&cluster, 0..40).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn after_mass_deletes_in_a_directory_that_a_release_wrote_and_opens_again() {
    let (mut cluster, release) = (Cluster::empty(), LATEST.programs());
    cluster.set_program(&release.ringd);
    cluster.form(1).await;
    write_all(&cluster).await;
    let full = table_bytes(&cluster);
    let restart = async |cluster: &mut Cluster, program| {
        assert!(cluster.nodes[0].stop().await.success());
        cluster.nodes[0].set_program(program);
        cluster.nodes[0].start(&[]);
        cluster.nodes[0].serves().await;
    };

    restart(&mut cluster, binaries().ringd.clone()).await;
    for n in 40..KEYS {
        let (api, path) = (cluster.api(0), format!("/api/v1/data/k{n}"));
        let reply = api.send(Method::DELETE, &path, None).await;
        assert_eq!(reply.expect("response").status, 200);
    }
    halves(&cluster, full).await;

    restart(&mut cluster, release.ringd.clone()).await;
    reads(&cluster, 0..40).await;
    let status = cluster.api(0).status().await.expect("a status");
    assert_eq!(status.storage.key_count, 40);
}

#[tokio::test]
async fn a_leave_that_would_stop_all_writes_beside_a_full_disk_needs_force() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[1].stop().await;
    cluster.nodes[1].set_env("RINGD_STORAGE_MIN_FREE_BYTES", "1TiB");
    cluster.run(1, &[]).await;
    cluster.all_agree().await;
    let all = test_support::command::endpoints(&cluster);
    let leave =
        async |flag| test_support::command::ringmaster(&all, &["leave", "node-3", flag]).await;
    eventually("the plan names the full disk", GENEROUS, async || {
        let plan = leave("--output=json").await;
        holds(plan.out.contains("full disk of node-2"), plan.out)
    })
    .await;
    assert_eq!(leave("--yes").await.code, Some(4));
    cluster
        .write(0, "key", &serde_json::json!(1), GENEROUS)
        .await;
    let forced = leave("--force").await;
    assert_eq!(forced.code, Some(0), "{forced:?}");
}
