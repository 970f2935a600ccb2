//! Full disks: writes are rejected with a clear message, reads continue, nodes start on a full
//! disk, and writes resume when space is free. Each node has its own small file system; skipped if
//! mounting is not permitted.

use std::collections::BTreeMap;

use ringmaster_shared::{error::ErrorCode, event::EventCode};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::Cluster,
    disk::{MIB, SmallDisk},
    wait::{GENEROUS, eventually, holds, same},
};

async fn sees_read_only(api: &Api, want: bool) {
    eventually("read_only", GENEROUS, async || {
        let status = api.status().await?;
        same("read_only", &status.storage.read_only, &want)?;
        same(
            "there is a reason",
            &status.storage.read_only_reason.is_some(),
            &want,
        )
    })
    .await;
}

async fn all_read(api: &Api, written: &BTreeMap<String, Value>) {
    for (key, value) in written {
        let found = api.value(key).await.expect("readable");
        assert_eq!(found.as_ref(), Some(value), "{key}");
    }
}

#[tokio::test]
async fn full_disks_stop_only_writes() {
    let mut cluster = Cluster::empty().await;
    for (name, bytes) in [
        ("RINGD_STORAGE_SEGMENT_BYTES", MIB / 4),
        ("RINGD_STORAGE_CACHE_BYTES", 2 * MIB),
        ("RINGD_STORAGE_RESERVE_BYTES", 4 * MIB),
        ("RINGD_STORAGE_MIN_FREE_BYTES", 6 * MIB),
    ] {
        cluster.set_env(name, &bytes.to_string());
    }
    let mut disks = Vec::new();
    for i in 0..3 {
        let Some(disk) = SmallDisk::mount(cluster.data_dir(i), 32) else {
            return;
        };
        disks.push(disk);
        let seeds = cluster.first_seed();
        cluster.add(&seeds).await;
    }
    cluster.agree().await;
    let apis = cluster.apis();
    let mut written = BTreeMap::new();
    for n in 0..60 {
        let (key, value) = (format!("k{n}"), json!("x".repeat(100 * n)));
        let reply = apis[n % 3].put(&key, &value).await.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        written.insert(key, value);
    }

    // one full disk of three: the others are a quorum
    disks[2].fill(3 * MIB);
    sees_read_only(&apis[2], true).await;
    for (i, api) in apis.iter().enumerate() {
        let (key, value) = (format!("one-full-{i}"), json!(i));
        cluster.write(i, &key, &value, GENEROUS).await;
        written.insert(key, value);
        all_read(api, &written).await;
    }

    // with another node down, a read cannot copy what the full disk missed
    cluster.nodes[1].kill9();
    eventually("the read is refused", GENEROUS, async || {
        let error = apis[0].read("one-full-0").await?.error();
        same("code", &error.code, &ErrorCode::ReadOnly)?;
        let names_way_out = error.error.contains("consistency=one");
        holds(names_way_out, error.error)
    })
    .await;
    let reply = apis[0].read("one-full-0?consistency=one").await;
    assert_eq!(reply.expect("response").status, 200);
    cluster.run(1, &[]).await;
    cluster.agree().await;

    // all disks full: writes fail at once with a message, reads work
    for disk in &disks[..2] {
        disk.fill(3 * MIB);
    }
    for api in &apis {
        sees_read_only(api, true).await;
    }
    let (create, body) = ([("if-none-match", "*")], json!({ "value": 1 }));
    let reply = apis[0].send_with(
        reqwest::Method::PUT,
        "/api/v1/data/new",
        &create,
        Some(&body),
    );
    let error = reply.await.expect("response").error();
    assert_eq!(error.code, ErrorCode::ReadOnly, "{error:?}");
    for api in &apis {
        let reply = api.put("k1", &json!("no")).await.expect("response");
        let error = reply.error();
        assert_eq!(error.code, ErrorCode::ReadOnly, "{error:?}");
        assert!(error.error.contains("nearly full"), "{error:?}");
        assert!(reply.headers.contains_key("retry-after"), "{error:?}");
        all_read(api, &written).await;
        let problems = api.status().await.expect("response").cluster.problems;
        assert!(
            problems.iter().any(|p| p.code == "STORAGE_READ_ONLY"),
            "{problems:?}"
        );
    }

    // a start on a completely full disk
    disks[2].fill(0);
    cluster.nodes[2].kill9();
    disks[2].fill(0);
    cluster.run(2, &[]).await;
    cluster.agree().await;
    sees_read_only(&apis[2], true).await;
    all_read(&apis[2], &written).await;

    for disk in &disks {
        disk.clear();
    }
    for (i, api) in apis.iter().enumerate() {
        sees_read_only(api, false).await;
        let (key, value) = (format!("again-{i}"), json!(i));
        cluster.write(i, &key, &value, GENEROUS).await;
        written.insert(key, value);
    }
    for node in &mut cluster.nodes {
        node.logs(EventCode::DiskNearlyFull).await;
        node.logs(EventCode::DiskWritable).await;
        node.kill9();
    }
    for node in &mut cluster.nodes {
        node.start(&[]);
    }
    cluster.agree().await;
    for api in &apis {
        all_read(api, &written).await;
    }
}
