//! Full disks: writes are rejected with a clear message, reads and deletes continue, nodes start on a full
//! disk, and writes resume when space is free. Each node has its own small file system; skipped if
//! mounting is not permitted.

use std::{collections::BTreeMap, fs};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{api::watch::WatchEvent, error::ErrorCode, event::EventCode};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::Cluster,
    command::{self, endpoints, succeeds},
    disk::{MIB, SmallDisk},
    redis::Resp,
    wait::{GENEROUS, eventually, holds, same},
};

async fn all_read(api: &Api, written: &BTreeMap<String, Value>) {
    for (key, value) in written {
        let found = api.value(key).await.expect("readable");
        assert_eq!(found.as_ref(), Some(value), "{key}");
    }
}

/// Three nodes, each on a disk of 32 MiB that is read-only below 6.
async fn on_small_disks() -> (Cluster, Vec<SmallDisk>) {
    start_on_small_disks(Cluster::empty()).await
}

fn set_small_limits(cluster: &mut Cluster) {
    for (name, bytes) in [
        ("RINGD_STORAGE_SEGMENT_BYTES", MIB / 4),
        ("RINGD_STORAGE_CACHE_BYTES", 2 * MIB),
        ("RINGD_STORAGE_RESERVE_BYTES", 4 * MIB),
        ("RINGD_STORAGE_MIN_FREE_BYTES", 6 * MIB),
    ] {
        cluster.set_env(name, &bytes.to_string());
    }
}

async fn start_on_small_disks(mut cluster: Cluster) -> (Cluster, Vec<SmallDisk>) {
    set_small_limits(&mut cluster);
    cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "1s");
    let mut disks = Vec::new();
    for i in 0..3 {
        disks.push(SmallDisk::mount(cluster.data_dir(i), 32));
        let seeds = cluster.first_seed();
        cluster.add(&seeds).await;
    }
    cluster.agree().await;
    (cluster, disks)
}

#[tokio::test]
#[ignore = "needs root"]
async fn two_full_disks_refuse_values_without_effect_and_take_deletes() {
    let (cluster, disks) = on_small_disks().await;
    let (apis, all) = (cluster.apis(), endpoints(&cluster));
    let keys = ["plain", "conditional", "kept"].map(str::to_owned);
    for key in &keys {
        cluster.write(0, key, &json!(1), GENEROUS).await;
    }
    cluster.replicas_converge(0, &keys).await;
    for i in 0..2 {
        disks[i].fill(3 * MIB);
        apis[i].becomes_read_only(true).await;
    }
    let import = r#"echo '{"key": "new", "value": 1}' | ringmaster import -"#;
    let plan = command::bash(&cluster, import).spawn().expect("a shell");
    let plan = command::wait(plan).await;
    assert_eq!(plan.code, Some(1), "the plan foresees it: {plan:?}");
    // the first write of each coordinator, which has had no refusal yet
    let body = json!({"value": 2});
    let create = [("if-none-match", "*")];
    let writes = [("kept", &[][..]), ("new", &create), ("kept", &[])];
    for (api, (key, headers)) in apis.iter().zip(writes) {
        let path = format!("/api/v1/data/{key}");
        let reply = api.send_with(Method::PUT, &path, headers, Some(&body));
        let error = reply.await.expect("response").error();
        assert_eq!(error.code, ErrorCode::ReadOnly, "{error:?}");
    }
    for api in &apis {
        let found = api.value("kept?consistency=all").await.expect("readable");
        assert_eq!(found, Some(json!(1)));
        assert_eq!(api.value("new").await.expect("readable"), None);
    }

    succeeds(&all, &["del", "plain"]).await;
    let read = apis[0].read("conditional").await.expect("response");
    let tag = [("if-match", read.headers["etag"].to_str().expect("text"))];
    let reply = apis[0].send_with(Method::DELETE, "/api/v1/data/conditional", &tag, None);
    let reply = reply.await.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    for api in &apis {
        eventually("the tombstones are collected", GENEROUS, async || {
            let storage = api.status().await?.storage;
            same(
                "keys and tombstones",
                &(storage.key_count, storage.tombstones),
                &(1, 0),
            )
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_disk_gets_the_deletes_that_it_missed() {
    let (mut cluster, disks) = on_small_disks().await;
    cluster.write(1, "deleted", &json!(1), GENEROUS).await;
    cluster.replicas_converge(1, &["deleted".to_owned()]).await;
    disks[0].fill(3 * MIB);
    assert!(cluster.nodes[0].stop().await.success());
    // its hint comes first, and is refused
    cluster.write(1, "added", &json!(1), GENEROUS).await;
    succeeds(&endpoints(&cluster)[1..2], &["del", "deleted"]).await;
    cluster.run(0, &[]).await;
    cluster.agree().await;
    // tombstone GC waits for the hint of the delete
    eventually("the key is gone", GENEROUS, async || {
        let storage = cluster.api(0).status().await?.storage;
        let found = (storage.key_count, storage.tombstones);
        same("keys and tombstones", &found, &(0, 0))
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn deleting_large_values_makes_full_disks_writable() {
    let (cluster, disks) = on_small_disks().await;
    let (apis, value) = (cluster.apis(), json!("x".repeat(500_000)));
    let mut keys = Vec::new();
    eventually("the disks stay full", GENEROUS, async || {
        loop {
            keys.push(format!("k{}", keys.len()));
            if apis[0].put(&keys[keys.len() - 1], &value).await?.status != 200 {
                break;
            }
        }
        let mut writable = 0;
        for (api, disk) in apis.iter().zip(&disks) {
            // two full disks stop all values, so the third may stay just above its limit
            if !api.status().await?.storage.read_only {
                disk.fill(5 * MIB);
                writable += 1;
            }
        }
        same("writable disks", &writable, &0)
    })
    .await;
    let mut del = vec!["del"];
    del.extend(keys.iter().map(String::as_str));
    succeeds(&endpoints(&cluster), &del).await;
    for api in &apis {
        api.becomes_read_only(false).await;
    }
    cluster.write(0, "again", &value, GENEROUS).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disks_stop_only_writes() {
    let (mut cluster, disks) = on_small_disks().await;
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
    apis[2].becomes_read_only(true).await;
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
        api.becomes_read_only(true).await;
    }
    let (create, body) = ([("if-none-match", "*")], json!({ "value": 1 }));
    let reply = apis[0].send_with(Method::PUT, "/api/v1/data/new", &create, Some(&body));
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
    apis[2].becomes_read_only(true).await;
    all_read(&apis[2], &written).await;

    for disk in &disks {
        disk.clear();
    }
    for (i, api) in apis.iter().enumerate() {
        api.becomes_read_only(false).await;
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

#[tokio::test]
#[ignore = "needs root"]
async fn a_due_value_that_full_disks_cannot_expire_fails_no_prefix() {
    let (mut cluster, dir) = (Cluster::empty(), tempfile::tempdir().expect("temp dir"));
    let clock = dir.path().join("clock");
    cluster.set_env("RINGD_TEST_CLOCK_FILE", &clock.to_string_lossy());
    let (cluster, disks) = start_on_small_disks(cluster).await;
    let (apis, all) = (cluster.apis(), endpoints(&cluster));
    cluster.write(0, "app-config", &json!(1), GENEROUS).await;
    eventually("a ttl is accepted", GENEROUS, async || {
        let reply = apis[0].put_expiring("app-session", 600).await?;
        holds(reply.status == 200, reply.text())
    })
    .await;
    let keys = ["app-config", "app-session"].map(str::to_owned);
    cluster.replicas_converge(0, &keys).await;
    // too little for deletes, and so for an expiry
    for i in 0..2 {
        disks[i].fill(MIB / 8);
        apis[i].becomes_read_only(true).await;
    }
    fs::write(&clock, "1200000").expect("the deadline passes on all nodes");

    let mut streams = Vec::new();
    for api in &apis {
        eventually("the expiry is refused", GENEROUS, async || {
            let reply = api.read("app-session").await?;
            let is_refused = reply.status == 503 && reply.error().code == ErrorCode::ReadOnly;
            holds(is_refused, reply.text())
        })
        .await;
        let listing: Value = api.get("/api/v1/data?prefix=app").await.expect("listed");
        assert_eq!(listing["keys"], json!(["app-config"]));
        let mut stream = api.stream("prefix=app", None).await.expect("a stream");
        let events = stream.until_synced().await;
        let is_put = |event: &&WatchEvent| matches!(event, WatchEvent::Put { .. });
        assert_eq!(events.iter().filter(is_put).count(), 2, "{events:?}");
        streams.push(stream);
    }
    let exported = succeeds(&all, &["export", "app"]).await.out;
    assert!(exported.contains("app-config") && !exported.contains("app-session"));

    disks[..2].iter().for_each(SmallDisk::clear);
    for mut stream in streams {
        let is_expiry =
            |event: &_| matches!(event, WatchEvent::Delete { key } if key == "app-session");
        stream.until(is_expiry).await;
    }
}

/// The store has a disk of its own, so only `identity.json` lacks space.
#[tokio::test]
#[ignore = "needs root"]
async fn promises_and_dots_need_no_free_space() {
    let mut cluster = Cluster::empty();
    set_small_limits(&mut cluster);
    let disk = SmallDisk::mount(cluster.data_dir(0), 4);
    let _store = SmallDisk::mount(cluster.data_dir(0).join("store"), 32);
    cluster.form(1).await;
    disk.fill(0);
    let (api, create, body) = (
        cluster.api(0),
        [("if-none-match", "*")],
        json!({"value": 1}),
    );
    let reply = api.send_with(Method::PUT, "/api/v1/data/k", &create, Some(&body));
    let reply = reply.await.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disks_refuse_the_values_of_redis_clients_and_take_their_deletes() {
    let (cluster, disks) = start_on_small_disks(Cluster::empty().with_redis()).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    cluster.replicas_converge(0, &["k".to_owned()]).await;
    for (disk, api) in disks.iter().zip(cluster.apis()).take(2) {
        disk.fill(3 * MIB);
        api.becomes_read_only(true).await;
    }
    let mut redis = cluster.redis(2).await;
    for command in ["INCR k", "SET k 2", "EXPIRE k 90"] {
        let reply = redis.call(command).await;
        assert!(
            reply.is_error("TRYAGAIN not written"),
            "{command}: {reply:?}"
        );
    }
    assert_eq!(redis.call("GETDEL k").await.text(), Some("1"));
    assert_eq!(cluster.api(0).value("k").await.expect("read"), None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_lock_has_one_holder_while_disks_fill_up_and_can_be_released() {
    let (cluster, disks) = start_on_small_disks(Cluster::empty().with_redis()).await;
    let (apis, locks) = (cluster.apis(), (0..12).map(|n| format!("lock{n}")));
    let locks: Vec<String> = locks.collect();
    let take = async |api: &Api, lock: &str| {
        let (path, body) = (
            format!("/api/v1/data/{lock}"),
            json!({"value": 1, "ttl": 3600}),
        );
        let reply = api.send_with(Method::PUT, &path, &[("if-none-match", "*")], Some(&body));
        let reply = reply.await.expect("response");
        (
            reply.status,
            reply.json::<Value>().expect("JSON")["fence"].as_u64(),
        )
    };
    let mut fences = Vec::new();
    for lock in &locks {
        fences.push(take(&apis[0], lock).await.1.expect("taken"));
    }
    // some of these elections are open when the disks fill up
    let extend = async |(n, lock): (usize, &String)| {
        let mut redis = cluster.redis(n % 3).await;
        while !redis
            .call(&format!("EXPIRE {lock} 3600"))
            .await
            .is_error("TRYAGAIN not written")
        {}
    };
    let fill = async {
        for (disk, api) in disks.iter().zip(&apis) {
            eventually("the disk is full", GENEROUS, async || {
                disk.fill(4 * MIB);
                holds(api.status().await?.storage.read_only, "writable")
            })
            .await;
        }
    };
    tokio::join!(join_all(locks.iter().enumerate().map(extend)), fill);

    let mut redis = cluster.redis(1).await;
    for lock in &locks {
        assert!(matches!(take(&apis[2], lock).await, (412 | 503, None)));
        assert_eq!(redis.call(&format!("DEL {lock}")).await, Resp::Integer(1));
    }
    disks.iter().for_each(SmallDisk::clear);
    for (lock, before) in locks.iter().zip(fences) {
        eventually("the lock is free", GENEROUS, async || {
            let (status, fence) = take(&apis[2], lock).await;
            holds(fence > Some(before), format!("{status}, {fence:?}"))
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_join_waits_for_a_full_disk_while_clients_go_on() {
    let (mut cluster, _disks) = on_small_disks().await;
    cluster.seed_keys(60).await;
    let (api, disk) = (cluster.api(0), SmallDisk::mount(cluster.data_dir(3), 32));
    let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
    let joiner = cluster.add(&flags).await;
    disk.fill(3 * MIB);
    cluster.api(joiner).becomes_read_only(true).await;
    let join = json!({"change": {"type": "join", "nodes": [cluster.nodes[joiner].id]}});
    eventually("the join has begun", GENEROUS, async || {
        let plan: Value = api
            .send(Method::POST, "/api/v1/ring/plan", Some(&join))
            .await?
            .json()?;
        let id = json!({"plan_id": plan["plan_id"]});
        api.send(Method::POST, "/api/v1/ring/apply", Some(&id))
            .await?;
        holds(api.ring().await?.transition.is_some(), plan.to_string())
    })
    .await;

    let written: BTreeMap<_, _> = (0..20).map(|n| (format!("during{n}"), json!(n))).collect();
    for (key, value) in &written {
        cluster.write(1, key, value, GENEROUS).await;
    }
    cluster.reads_seeded_keys(2).await;
    assert!(api.ring().await.expect("a ring").transition.is_some());
    disk.clear();
    cluster.agree().await;
    cluster.nodes[0].kill9();
    cluster.reads_seeded_keys(joiner).await;
    all_read(&cluster.api(joiner), &written).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_change_that_does_not_fit_is_refused_and_pauses_if_it_is_forced() {
    let mut cluster = Cluster::empty();
    set_small_limits(&mut cluster);
    let disks = [0, 1, 2, 3].map(|i| SmallDisk::mount(cluster.data_dir(i), 96));
    cluster.form(4).await;
    let value = json!("x".repeat(100_000));
    for n in 0..300 {
        cluster.write(0, &format!("k{n}"), &value, GENEROUS).await;
    }
    // each would get about 7 MB, and writes stop below 6
    disks[..3].iter().for_each(|disk| disk.fill(13 * MIB));
    let all = endpoints(&cluster);
    let is_refused = async |verb: &str| {
        let plan = command::ringmaster(&all, &[verb, "node-4"]).await;
        let names_all =
            ["MB on node-1", "MB on node-2", "MB on node-3"].map(|n| plan.err.contains(n));
        holds(
            plan.code == Some(4) && names_all == [true; 3],
            format!("{plan:?}"),
        )
    };
    eventually("leave is refused", GENEROUS, async || {
        is_refused("leave").await
    })
    .await;
    let doctor = command::ringmaster(&all, &["doctor"]).await;
    assert!(doctor.out.contains("NO_ROOM_TO_REMOVE"), "{doctor:?}");
    cluster.nodes[3].kill9();
    cluster.sees_dead(0, "node-4").await;
    eventually("remove is refused", GENEROUS, async || {
        is_refused("remove").await
    })
    .await;

    let forced = ["remove", "node-4", "--yes", "--force", "--timeout", "1s"];
    command::ringmaster(&all, &forced).await;
    eventually("the copies pause", GENEROUS, async || {
        let doctor = command::ringmaster(&all, &["doctor"]).await;
        let waits = "waits for disk space on node-1, node-2 and node-3";
        holds(doctor.out.contains(waits), doctor.out)
    })
    .await;
    let jobs = command::ringmaster(&all, &["jobs"]).await;
    assert!(jobs.out.contains("the disk of this node"), "{jobs:?}");
    for n in 0..20 {
        let reply = cluster.api(n % 3).put(&format!("new{n}"), &json!(n)).await;
        assert_eq!(reply.expect("response").status, 200);
    }
    for node in &cluster.nodes[..3] {
        assert_eq!(node.logged(EventCode::DiskNearlyFull), [""; 0]);
    }
    disks[..3].iter().for_each(SmallDisk::clear);
    cluster.retire(3);
    cluster.agree().await;
    cluster.reads(2, "k299", &value).await;
}
