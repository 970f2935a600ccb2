//! Deleted keys stay deleted after tombstone GC, also if a replica with the old value was down for
//! longer than every timeout.

use anyhow::bail;
use reqwest::Method;
use ringmaster_shared::{
    api::{data::ReplicasResponse, health::StorageStatus},
    event::EventCode,
};
use serde_json::json;
use test_support::{
    client::Api,
    cluster::Cluster,
    wait::{GENEROUS, eventually},
};

const KEYS: usize = 24;
/// One in this many deleted keys is written again while the replica is down.
const REWRITTEN: usize = 6;

/// Short timeouts, so that hints and tombstones expire within about a second.
const SHORT_TIMEOUTS: [(&str, &str); 2] = [
    ("RINGD_STORAGE_TOMBSTONE_GRACE", "1s"),
    ("RINGD_STORAGE_HINT_MAX_AGE", "1s"),
];

#[derive(Debug, Clone, Copy)]
enum Absence {
    Killed,
    Paused,
}

fn key(i: usize) -> String {
    format!("deleted-{i}")
}

fn is_rewritten(i: usize) -> bool {
    i.is_multiple_of(REWRITTEN)
}

/// Number of keys that stay deleted.
fn deleted_count() -> u64 {
    (0..KEYS).filter(|i| !is_rewritten(*i)).count() as u64
}

async fn request(api: &Api, method: Method, i: usize) -> u16 {
    let path = format!("/api/v1/data/{}?consistency=quorum", key(i));
    let reply = api.send(method, &path, None).await;
    reply.expect("response").status
}

async fn storage(api: &Api) -> anyhow::Result<StorageStatus> {
    let status = api.status().await?;
    Ok(status.storage)
}

/// Writes all keys on all three nodes.
async fn populate(cluster: &Cluster) {
    for i in 0..KEYS {
        let reply = cluster
            .api(i % 3)
            .put(&key(i), &json!({"version": 1}))
            .await;
        assert_eq!(reply.expect("response").status, 200);
    }
    eventually("all replicas have all keys", GENEROUS, async || {
        for i in 0..KEYS {
            let path = format!("/api/v1/data/{}/replicas", key(i));
            let answer: ReplicasResponse = cluster.api(0).get(&path).await?;
            if !answer.replicas.iter().all(|r| r.present) {
                bail!("{} is missing somewhere: {answer:?}", key(i));
            }
        }
        Ok(())
    })
    .await;
}

/// Deletes all keys through the two running nodes, and writes some of them again.
async fn delete(cluster: &Cluster) {
    for i in 0..KEYS {
        let api = cluster.api(i % 2);
        eventually(
            "a delete is acknowledged",
            GENEROUS,
            async || match request(&api, Method::DELETE, i).await {
                200 | 404 => Ok(()),
                status => bail!("status {status}"),
            },
        )
        .await;
        if is_rewritten(i) {
            let limit = GENEROUS;
            cluster
                .write(i % 2, &key(i), &json!({"version": 2}), limit)
                .await;
        }
    }
}

/// Stops node 3, deletes all keys, and waits until all hints are dropped. `kept` says whether the
/// tombstones must wait for node 3. Then starts it again.
async fn delete_during_absence(cluster: &mut Cluster, absence: Absence, kept: bool) {
    populate(cluster).await;
    match absence {
        Absence::Killed => cluster.nodes[2].kill9(),
        Absence::Paused => cluster.nodes[2].pause(),
    }
    cluster.sees_alive(0, 2).await;
    cluster.sees_alive(1, 2).await;
    delete(cluster).await;
    for at in [0, 1] {
        let api = cluster.api(at);
        eventually("the hints are dropped", GENEROUS, async || {
            let storage = storage(&api).await?;
            let dirty = storage.dirty_partitions.values().sum::<u64>() > 0;
            if storage.hints_owed.values().all(|n| *n == 0) && dirty {
                return Ok(());
            }
            bail!("{storage:?}")
        })
        .await;
    }
    if kept {
        tombstones_wait(cluster).await;
    } else {
        // except those that node 3 is responsible for
        eventually("tombstones are garbage-collected", GENEROUS, async || {
            for at in [0, 1] {
                let tombstones = storage(&cluster.api(at)).await?.tombstones;
                if tombstones > deleted_count() / 2 {
                    bail!("node {} holds {tombstones}", at + 1);
                }
            }
            Ok(())
        })
        .await;
    }
    match absence {
        Absence::Killed => cluster.nodes[2].start(&[]),
        Absence::Paused => cluster.nodes[2].resume(),
    }
    cluster.agree().await;
}

/// Checks that status and events name node 3, and that all tombstones are kept.
async fn tombstones_wait(cluster: &Cluster) {
    eventually("the tombstones wait for node 3", GENEROUS, async || {
        let mut named = Vec::new();
        for at in [0, 1] {
            named.extend(storage(&cluster.api(at)).await?.tombstones_wait_for);
        }
        let name = &cluster.nodes[2].id;
        if !named.is_empty() && named.iter().all(|id| id.as_str() == name) {
            return Ok(());
        }
        bail!("waits for {named:?}")
    })
    .await;
    // the event comes after another grace period, so the tombstones are older than two of them
    eventually("the event", GENEROUS, async || {
        for at in [0, 1] {
            if !cluster.nodes[at]
                .logged(EventCode::TombstonesBlocked)
                .is_empty()
            {
                return Ok(());
            }
        }
        bail!("no event")
    })
    .await;
    for at in [0, 1] {
        let tombstones = storage(&cluster.api(at))
            .await
            .expect("response")
            .tombstones;
        assert_eq!(tombstones, deleted_count(), "at node {}", at + 1);
    }
}

async fn tombstones_are_gone(cluster: &Cluster, at: &[usize]) {
    eventually(
        "the tombstones are garbage-collected",
        GENEROUS,
        async || {
            for at in at {
                let storage = storage(&cluster.api(*at)).await?;
                if storage.tombstones != 0 || !storage.tombstones_wait_for.is_empty() {
                    bail!("node {}: {storage:?}", at + 1);
                }
            }
            Ok(())
        },
    )
    .await;
}

/// Deleted keys that can be read, or that have a value on a replica.
async fn resurrected(cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    for i in (0..KEYS).filter(|i| !is_rewritten(*i)) {
        for at in 0..3 {
            let path = format!("/api/v1/data/{}?consistency=all", key(i));
            let reply = cluster.api(at).send(Method::GET, &path, None).await;
            match reply.expect("response").status {
                404 => {}
                200 => found.push(format!("{} through node {}", key(i), at + 1)),
                status => panic!("{}: status {status}", key(i)),
            }
        }
        let path = format!("/api/v1/data/{}/replicas", key(i));
        let answer: ReplicasResponse = cluster.api(i % 3).get(&path).await.expect("response");
        for replica in answer.replicas {
            assert_eq!(replica.error, None);
            if replica.present {
                found.push(format!("{} on {}", key(i), replica.node_id));
            }
        }
    }
    found
}

async fn deleted_keys_stay_deleted(absence: Absence) {
    let mut cluster = Cluster::start_with(3, &SHORT_TIMEOUTS).await;
    delete_during_absence(&mut cluster, absence, true).await;
    tombstones_are_gone(&cluster, &[0, 1, 2]).await;
    eventually("the dirty partitions are compared", GENEROUS, async || {
        for at in [0, 1] {
            let storage = storage(&cluster.api(at)).await?;
            if !storage.dirty_partitions.is_empty() {
                bail!("{storage:?}");
            }
        }
        Ok(())
    })
    .await;
    assert_eq!(resurrected(&cluster).await, Vec::<String>::new());
    for i in (0..KEYS).filter(|i| is_rewritten(*i)) {
        for at in 0..3 {
            cluster.reads(at, &key(i), &json!({"version": 2})).await;
        }
    }
    // the key can be written again after the GC
    cluster
        .write(2, &key(1), &json!({"version": 3}), GENEROUS)
        .await;
    cluster.reads(0, &key(1), &json!({"version": 3})).await;
}

#[tokio::test]
async fn deleted_keys_stay_deleted_after_a_long_failure() {
    deleted_keys_stay_deleted(Absence::Killed).await;
}

#[tokio::test]
async fn deleted_keys_stay_deleted_after_a_long_pause() {
    deleted_keys_stay_deleted(Absence::Paused).await;
}

/// With broken nodes that delete old tombstones without confirmation, the check must fail.
#[tokio::test]
async fn tombstone_gc_by_age_alone_is_detected() {
    let mut environment = SHORT_TIMEOUTS.to_vec();
    environment.push(("RINGD_BREAK", "gc-without-acks"));
    let mut cluster = Cluster::start_with(3, &environment).await;
    delete_during_absence(&mut cluster, Absence::Killed, false).await;
    eventually("a deleted key returns", GENEROUS, async || {
        let found = resurrected(&cluster).await;
        if found.is_empty() {
            bail!("none does");
        }
        Ok(())
    })
    .await;
}
