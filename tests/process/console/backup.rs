//! `ringmaster backup`, `verify`, `restore` and `export` with real clusters.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::{Value, json};
use test_support::{
    client::{Api, http},
    cluster::Cluster,
    command::{endpoints, interrupt, ringmaster, spawn, succeeds, wait},
    disk::SmallDisk,
    process,
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

async fn export(all: &[String]) -> String {
    succeeds(all, &["export"]).await.out
}

async fn put(api: &Api, key: &str, body: &Value) {
    let path = format!("/api/v1/data/{}", encoded(key));
    let reply = api.send(Method::PUT, &path, Some(body)).await;
    let reply = reply.expect("an answer");
    assert_eq!(reply.status, 200, "{key:?}: {}", reply.text());
}

async fn put_raw(address: &str, key: &str, bytes: Vec<u8>) {
    let url = format!("http://{address}/api/v1/data/{}", encoded(key));
    let put = http()
        .put(url)
        .header("content-type", "application/octet-stream");
    let reply = put.body(bytes).send().await.expect("an answer");
    assert_eq!(reply.status(), 200, "{key:?}");
}

fn encoded(key: &str) -> String {
    let bytes: Vec<String> = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
    bytes.concat()
}

/// Two writes with the same context leave siblings.
async fn put_siblings(api: &Api, key: &str, values: [&Value; 2]) {
    put(api, key, &json!({"value": 0})).await;
    let path = format!("/api/v1/data/{}", encoded(key));
    let read: ReadResponse = api.get(&path).await.expect("a value");
    for value in values {
        put(api, key, &json!({"value": value, "context": read.context})).await;
    }
}

/// Values of every kind, under keys that need care.
async fn fill((api, address): (&Api, &str), count: usize) {
    let mut random = StdRng::seed_from_u64(29);
    let texts = ["", "a\nb", "\"\\", "\u{0}\u{7f}\u{1b}[31m", "ä €\u{1f600}"];
    for n in 0..count {
        let text = texts[n % texts.len()];
        let key = format!("{}/{n}/{text}", random.random_range(0..9));
        match n % 7 {
            0 => {
                let bytes = (0..random.random_range(0..300))
                    .map(|_| random.random())
                    .collect();
                put_raw(address, &key, bytes).await;
            }
            1 => put_siblings(api, &key, [&json!(text), &json!({"n": n})]).await,
            // it looks like raw bytes
            2 => put(api, &key, &json!({"value": {"base64": "AP8="}})).await,
            3 => put(api, &key, &json!({"value": null})).await,
            _ => put(api, &key, &json!({"value": {"n": n, "text": text}})).await,
        }
    }
    put(api, "deleted", &json!({"value": 1})).await;
    let deleted = api.send(Method::DELETE, "/api/v1/data/deleted", None).await;
    assert_eq!(deleted.expect("an answer").status, 200);
    // too large for one answer to several keys
    for n in 0..20 {
        let large = "x".repeat(1_000_000);
        put(api, &format!("large/{n}"), &json!({"value": large})).await;
    }
}

/// Shows the first lines that differ, as far as they fit.
fn same(found: &str, wants: &str) {
    assert_eq!(found.lines().count(), wants.lines().count());
    for (found, wants) in found.lines().zip(wants.lines()) {
        let is_same = found == wants;
        let start = |line: &str| line.chars().take(300).collect::<String>();
        assert!(is_same, "\n{}\ninstead of\n{}", start(found), start(wants));
    }
}

/// The backups in a directory.
fn backups(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("it exists");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn a_restored_cluster_of_another_size_has_an_equal_export() {
    let original = Cluster::start(3).await;
    let from = endpoints(&original);
    fill((&original.api(0), &from[0]), 140).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let dir = dir.path().join("ring");
    let path = dir.to_str().expect("UTF-8");
    let saved = succeeds(&from, &["backup", path, "-o", "json"])
        .await
        .json();
    assert_eq!(saved["manifest"]["keys"], 160, "{saved}");
    succeeds(&from, &["verify", path, "--max-age", "1h"]).await;

    let copy = Cluster::start(1).await;
    let to = endpoints(&copy);
    let plan = succeeds(&to, &["restore", path, "-o", "json"]).await.json();
    assert_eq!(
        plan,
        json!({"equal": 0, "missing": 160, "differ": 0, "new": 0})
    );
    let done = succeeds(&to, &["restore", path, "--yes", "-o", "json"])
        .await
        .json();
    assert_eq!(
        (&done["added"], &done["kept"]),
        (&json!(160), &json!(0)),
        "{done}"
    );
    let wants = export(&from).await;
    same(&export(&to).await, &wants);
    let again = succeeds(&to, &["restore", path, "-o", "json"]).await.json();
    assert_eq!(
        again,
        json!({"equal": 160, "missing": 0, "differ": 0, "new": 0})
    );

    // the export is an import
    let third = Cluster::start(1).await;
    let file = dir.join("export.jsonl");
    fs::write(&file, &wants).expect("written");
    let file = file.to_str().expect("UTF-8");
    let imported = succeeds(&endpoints(&third), &["import", file, "--yes", "-o", "json"]).await;
    assert_eq!(imported.json()["added"], 160);
    same(&export(&endpoints(&third)).await, &wants);
    // and a part of it is listed key by key
    let some = succeeds(&from, &["export", "large/1"]).await.out;
    let large = wants
        .lines()
        .filter(|line| line.contains(r#"{"key":"large/1"#));
    let (mut some, mut large): (Vec<_>, Vec<_>) = (some.lines().collect(), large.collect());
    some.sort_unstable();
    large.sort_unstable();
    assert_eq!(some.len(), 11);
    assert!(some == large, "the exports differ");
}

#[tokio::test]
async fn a_mistake_is_undone_and_so_is_the_undoing() {
    let cluster = Cluster::start(3).await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    for n in 0..30 {
        put(&api, &format!("user:{n}"), &json!({"value": n})).await;
    }
    put(&api, "other", &json!({"value": "old"})).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().to_str().expect("UTF-8");
    succeeds(&all, &["backup", path]).await;
    // the mistake
    for n in 0..10 {
        put(&api, &format!("user:{n}"), &json!({"value": "wrong"})).await;
    }
    for n in 10..20 {
        let path = format!("/api/v1/data/user:{n}");
        let deleted = api.send(Method::DELETE, &path, None).await;
        assert_eq!(deleted.expect("an answer").status, 200);
    }
    put(&api, "user:new", &json!({"value": 1})).await;
    put(&api, "other", &json!({"value": "new"})).await;

    let users = ["restore", path, "--prefix", "user:", "-o", "json"];
    let plan = succeeds(&all, &users).await.json();
    assert_eq!(
        plan,
        json!({"equal": 10, "missing": 10, "differ": 10, "new": 1})
    );
    let by_key = ["restore", path, "--prefix", "user:", "--list"];
    let named = succeeds(&all, &by_key).await.out;
    let mut named: Vec<&str> = named.lines().collect();
    named.sort_unstable();
    let differ = (0..10).map(|n| format!("differ   user:{n}"));
    let missing = (10..20).map(|n| format!("missing  user:{n}"));
    let changed: Vec<String> = differ.chain(missing).collect();
    assert_eq!(
        named,
        [&changed[..], &["new      user:new".to_owned()]].concat()
    );
    let one = json!({"key": "user:new", "difference": "new"}).to_string();
    let as_json = succeeds(&all, &[&by_key[..], &["-o", "json"]].concat()).await;
    assert!(as_json.out.lines().any(|line| line == one), "{as_json:?}");
    let missing = succeeds(&all, &[&users[..], &["--yes"]].concat())
        .await
        .json();
    assert_eq!(
        (&missing["added"], &missing["kept"]),
        (&json!(10), &json!(10))
    );
    assert_eq!(
        api.value("user:0").await.expect("a value"),
        Some(json!("wrong"))
    );
    let before = export(&all).await;
    let whole = [&users[..], &["--overwrite", "--delete", "--yes"]].concat();
    let done = succeeds(&all, &whole).await.json();
    assert_eq!(
        (&done["replaced"], &done["deleted"]),
        (&json!(10), &json!(1)),
        "{done}"
    );
    assert_eq!(api.value("user:0").await.expect("a value"), Some(json!(0)));
    assert_eq!(api.value("user:new").await.expect("an answer"), None);
    assert_eq!(
        api.value("other").await.expect("a value"),
        Some(json!("new"))
    );

    // what it replaced or deleted is a backup, which the latest one does not include
    let undo = done["undo"].as_str().expect("a path");
    succeeds(&all, &["restore", undo, "--overwrite", "--yes"]).await;
    same(&export(&all).await, &before);
    let latest = succeeds(&all, &["verify", path, "-o", "json"]).await.json();
    assert_eq!(latest["manifest"]["keys"], 31);
}

#[tokio::test]
async fn old_backups_go_and_damaged_ones_are_noticed() {
    let cluster = Cluster::start(1).await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    for n in 0..9 {
        put(&api, &format!("k{n}"), &json!({"value": n})).await;
    }
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().to_str().expect("UTF-8");
    for _ in 0..3 {
        succeeds(&all, &["backup", path, "--keep", "2"]).await;
    }
    let kept = backups(dir.path());
    assert_eq!(kept.len(), 2, "{kept:?}");
    // a backup that lost most keys removes no other one
    for n in 0..6 {
        let path = format!("/api/v1/data/k{n}");
        let deleted = api.send(Method::DELETE, &path, None).await;
        assert_eq!(deleted.expect("an answer").status, 200);
    }
    let small = ringmaster(&all, &["backup", path, "--keep", "1"]).await;
    assert_eq!(small.code, Some(1), "{small:?}");
    assert!(small.err.contains("kept all old backups"), "{small:?}");
    // not even on the next day
    let small = ringmaster(&all, &["backup", path, "--keep", "1"]).await;
    assert_eq!(small.code, Some(1), "{small:?}");
    assert_eq!(backups(dir.path()).len(), 4);
    let warned = succeeds(&all, &["verify", path]).await;
    assert!(warned.err.contains("twice as many keys (9)"), "{warned:?}");
    let refused = ringmaster(&all, &["restore", path, "--yes"]).await;
    let larger = format!("name {}", kept[1].display());
    assert!(
        refused.code == Some(4) && refused.err.contains(&larger),
        "{refused:?}"
    );
    let listed = succeeds(&all, &["verify", path, "--list"]).await.out;
    let states = listed.lines().filter_map(|line| line.rsplit(' ').next());
    let expected = ["STATE", "complete", "loss", "smaller", "smaller"];
    assert_eq!(states.collect::<Vec<_>>(), expected, "{listed}");
    succeeds(&all, &["backup", path, "--keep", "2", "--new-baseline"]).await;
    succeeds(&all, &["verify", path]).await;

    // one with gaps says so
    let gaps = backups(dir.path()).pop().expect("a backup");
    let manifest = gaps.join("manifest.json");
    let text = fs::read_to_string(&manifest).expect("readable");
    let text = text.replace(
        "\"files\"",
        "\"missing\": [\"partition 7: why\"], \"files\"",
    );
    fs::write(&manifest, text).expect("written");
    let restore = ["restore", gaps.to_str().expect("UTF-8"), "--yes"];
    let partly = ringmaster(&all, &restore).await;
    assert_eq!(partly.code, Some(1), "{partly:?}");
    assert!(partly.err.contains("partition 7: why"), "{partly:?}");
    let refused = ringmaster(&all, &[&restore[..], &["--delete"]].concat()).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    fs::remove_dir_all(gaps).expect("removed");
    succeeds(&all, &["backup", path, "--new-baseline"]).await;

    let late = ringmaster(&all, &["verify", path, "--max-age", "1ms"]).await;
    assert_eq!(late.code, Some(1), "{late:?}");
    let latest = backups(dir.path()).pop().expect("a backup");
    let file = latest.join("00001.jsonl.gz");
    let bytes = fs::read(&file).expect("readable");
    for damaged in [&bytes[..bytes.len() - 9], &[&bytes[..], b"x"].concat()] {
        fs::write(&file, damaged).expect("written");
        let found = ringmaster(&all, &["verify", path]).await;
        assert_eq!(found.code, Some(1), "{found:?}");
        assert!(found.err.contains("00001.jsonl.gz is damaged"), "{found:?}");
        let listed = succeeds(&all, &["verify", path, "--list"]).await;
        assert!(listed.out.ends_with(" damaged\n"), "{listed:?}");
        let refused = ringmaster(&all, &["restore", path, "--yes"]).await;
        assert_eq!(refused.code, Some(1), "{refused:?}");
    }
    let none = ringmaster(&all, &["verify", "/"]).await;
    assert_eq!(none.code, Some(1), "{none:?}");
}

/// Waits until a command has begun to write a backup.
async fn begins(dir: &Path) {
    eventually("a backup has begun", GENEROUS, async || {
        let mut all = backups(dir).into_iter();
        let begun = all.find(|path| path.extension().is_some_and(|e| e == "partial"));
        begun.map(drop).context("no backup")
    })
    .await;
}

#[tokio::test]
async fn an_interrupted_run_leaves_nothing_that_counts() {
    let cluster = Cluster::start(1).await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    put(&api, "k", &json!({"value": "x".repeat(10_000)})).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().to_str().expect("UTF-8");
    // reads the value for longer than this test lasts
    let slow = ["backup", path, "--rate", "1B"];
    let first = spawn(&all, &slow);
    begins(dir.path()).await;
    let second = ringmaster(&all, &slow).await;
    assert_eq!(second.code, Some(1), "{second:?}");
    let holder = format!("process {}", first.id().expect("it runs"));
    assert!(second.err.contains(&holder), "{second:?}");
    interrupt(&first);
    assert_eq!(wait(first).await.signal, Some(2));
    assert_eq!(backups(dir.path()).len(), 0);

    let mut killed = spawn(&all, &slow);
    begins(dir.path()).await;
    killed.kill().await.expect("killed");
    let none = ringmaster(&all, &["verify", path]).await;
    assert_eq!(none.code, Some(1), "{none:?}");
    succeeds(&all, &["backup", path]).await;
    let left = backups(dir.path());
    assert_eq!(left.len(), 1, "{left:?}");
    let none = ringmaster(&[], &["backup", path, "-e", "localhost:1"]).await;
    assert_eq!(none.code, Some(3), "{none:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_disk_leaves_earlier_backups_alone() {
    let root = tempfile::tempdir().expect("temp dir");
    let disk = SmallDisk::mount(root.path().join("disk"), 2);
    let cluster = Cluster::start(1).await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    let path = disk.path.to_str().expect("UTF-8");
    put(&api, "k", &json!({"value": 1})).await;
    succeeds(&all, &["backup", path]).await;
    let mut random = StdRng::seed_from_u64(30);
    for n in 0..4 {
        let bytes = (0..1_000_000).map(|_| random.random()).collect();
        put_raw(&all[0], &format!("noise/{n}"), bytes).await;
    }
    let full = ringmaster(&all, &["backup", path, "--keep", "1"]).await;
    assert_eq!(full.code, Some(1), "{full:?}");
    assert!(full.err.contains("No space left on device"), "{full:?}");
    assert_eq!(backups(&disk.path).len(), 1);
    succeeds(&all, &["verify", path]).await;
}

/// Between two writes of a client, so that the nodes have processor time to start.
const PACE: Duration = Duration::from_millis(20);

/// A client that writes ever larger numbers under its own keys, through any node.
async fn count_up(client: usize, apis: Vec<Api>, acknowledged: Arc<Acknowledged>) {
    for n in 0_u64.. {
        if acknowledged.is_over.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("count:{client}:{}", n % 40);
        let api = &apis[usize::try_from(n).unwrap_or(0) % apis.len()];
        if api
            .put(&key, &json!(n))
            .await
            .is_ok_and(|reply| reply.status == 200)
        {
            let mut values = acknowledged.values.lock().expect("no panic");
            values.insert(key, n);
        }
        sleep(PACE).await;
    }
}

#[derive(Default)]
struct Acknowledged {
    values: Mutex<BTreeMap<String, u64>>,
    is_over: AtomicBool,
}

impl Acknowledged {
    /// Waits for further writes.
    async fn grow(&self, writes: u64) {
        let sum = || self.values.lock().expect("no panic").values().sum::<u64>();
        // each replaces a number that is smaller by forty
        let enough = sum() + 40 * writes;
        eventually("further writes", GENEROUS, async || {
            let is_enough = sum() >= enough;
            holds(is_enough, "too few")
        })
        .await;
    }
}

/// The numbers in the latest backup.
fn numbers(dir: &Path) -> BTreeMap<String, u64> {
    let latest = backups(dir).pop().expect("a backup");
    let file = latest.join("00001.jsonl.gz");
    let text = process::command("zcat")
        .arg(file)
        .output()
        .expect("zcat runs")
        .stdout;
    let lines = text
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty());
    let lines = lines.map(|line| {
        let line: Value = serde_json::from_slice(line).expect("JSON");
        let key = line["key"].as_str().expect("a key").to_owned();
        // unknown outcomes may leave siblings
        let siblings = line["siblings"].as_array().cloned().unwrap_or_default();
        let values = siblings.iter().chain([&line]);
        let number = values.filter_map(|value| value["value"].as_u64()).max();
        (key, number.expect("a number"))
    });
    lines.collect()
}

#[tokio::test]
async fn a_backup_has_every_write_acknowledged_before_it_began() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let apis = cluster.apis();
    let acknowledged = Arc::new(Acknowledged::default());
    let clients = (0..4).map(|n| count_up(n, apis.clone(), acknowledged.clone()));
    let clients: Vec<_> = clients.map(tokio::spawn).collect();
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().to_str().expect("UTF-8");
    for round in 0..4 {
        // one node misses writes, and is asked first when it has returned
        let (behind, killed) = (round % 3, (round + 1) % 3);
        cluster.nodes[behind].kill9();
        acknowledged.grow(200).await;
        cluster.nodes[behind].start(&[]);
        cluster.nodes[behind].serves().await;
        let before = acknowledged.values.lock().expect("no panic").clone();
        let mut first = all.clone();
        first.rotate_left(behind);
        let backup = spawn(&first, &["backup", path]);
        if round == 3 {
            let seed = cluster.seed(0);
            cluster.add(&seed).await;
        } else {
            cluster.nodes[killed].kill9();
            cluster.nodes[killed].start(&[]);
        }
        let ended = wait(backup).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let saved = numbers(dir.path());
        for (key, number) in before {
            let found = saved.get(&key).copied();
            assert!(
                found >= Some(number),
                "{key}: {found:?}, but {number} was acknowledged"
            );
        }
        cluster.agree().await;
    }
    acknowledged.is_over.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.expect("no panic");
    }
}

#[tokio::test]
async fn an_interrupted_restore_is_run_again() {
    let original = Cluster::start(1).await;
    let from = endpoints(&original);
    let lines: Vec<String> = (0..4_000)
        .map(|n| json!({"key": format!("k{n}"), "value": n}).to_string())
        .collect();
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("keys.jsonl");
    fs::write(&file, lines.join("\n")).expect("written");
    let file = file.to_str().expect("UTF-8");
    succeeds(&from, &["import", file, "--yes"]).await;
    let dir = dir.path().join("ring");
    let path = dir.to_str().expect("UTF-8");
    succeeds(&from, &["backup", path]).await;

    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let some = async || {
        let listed = ringmaster(&all, &["list", "--limit", "1"]).await;
        holds(!listed.out.is_empty(), listed.err)
    };
    let restore = ["restore", path, "--yes"];
    let mut first = spawn(&all, &restore);
    eventually("the restore has begun", GENEROUS, some).await;
    let ended = first.try_wait().expect("its state");
    assert!(ended.is_none(), "too early: {ended:?}; use more keys");
    first.kill().await.expect("killed");
    let second = spawn(&all, &restore);
    cluster.nodes[0].kill9();
    cluster.nodes[0].start(&[]);
    let second = wait(second).await;
    assert_eq!(second.code, Some(0), "{second:?}");
    same(&export(&all).await, &export(&from).await);
}
