//! `ringmaster restore` on a bad day: which backup and cluster it takes, what it leaves alone, and its way back.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::symlink,
    path::Path,
};

use futures_util::future::join_all;
use proptest::{
    collection::btree_map,
    prelude::*,
    sample::select,
    test_runner::{Config, TestRunner},
};
use ringmaster_client::Client;
use ringmaster_shared::api::watch::WatchEvent;
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, endpoints, ringmaster, ringmaster_with, spawn_with, succeeds, wait},
    disk::SmallDisk,
    process,
    wait::{GENEROUS, eventually, same},
};

type Keys = BTreeMap<String, Value>;

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn client(all: &[String]) -> Client {
    Client::new(all).expect("a client")
}

async fn keys(all: &[String]) -> Keys {
    let names = succeeds(all, &["list"]).await.out;
    let values = client(all).get_many::<Value>(names.lines()).await;
    let values = values
        .into_iter()
        .map(|read| read.expect("read").expect("listed").value);
    names.lines().map(str::to_owned).zip(values).collect()
}

async fn put(all: &[String], keys: impl IntoIterator<Item = (impl AsRef<str>, Value)>) {
    for written in client(all).put_many(keys).await {
        written.expect("written");
    }
}

/// Returns the path of the new backup.
async fn back_up(all: &[String], dir: &Path) -> String {
    let saved = succeeds(all, &["backup", text(dir), "-o", "json"]).await;
    saved.json()["path"].as_str().expect("a path").to_owned()
}

/// Runs a line of the shell in `dir`, in which `ringmaster` is today's console.
async fn shell(dir: &Path, line: &str) -> Ended {
    let script = format!(r#"cd "$1" && ringmaster() {{ "$0" "$@"; }} && {line}"#);
    let args = ["-c", &script, text(&binaries().ringmaster), text(dir)];
    wait(spawn_with(Path::new("sh"), &[], &args, &[])).await
}

/// Runs the printed way back, if there is one.
async fn go_back(done: &Ended) {
    let mut lines = done.err.lines();
    if let Some((_, line)) = lines.find_map(|line| line.split_once("to go back: ")) {
        let back = shell(Path::new("/"), line).await;
        assert_eq!(back.code, Some(0), "{back:?}");
    }
}

#[tokio::test]
async fn the_data_is_restored_after_the_nightly_job_has_saved_an_empty_cluster() {
    let dir = tempfile::tempdir().expect("temp dir");
    let path = text(dir.path());
    let nightly = async |all: &[String]| {
        let backup = ringmaster(all, &["backup", path, "--keep", "1"]).await;
        let verify = ringmaster(all, &["verify", path, "--max-age", "26h"]).await;
        assert_eq!(backup.code, verify.code, "{backup:?} {verify:?}");
        backup
    };
    let lost = Cluster::start(1).await;
    let all = endpoints(&lost);
    assert_eq!(nightly(&all).await.code, Some(0), "no keys yet");
    put(&all, (0..5).map(|n| (format!("k{n}"), json!(n)))).await;
    assert_eq!(nightly(&all).await.code, Some(0));
    let mut expected = keys(&all).await;

    let new = Cluster::start(1).await;
    let all = endpoints(&new);
    assert_eq!(nightly(&all).await.code, Some(1));
    put(&all, (0..6).map(|n| (format!("since{n}"), json!(n)))).await;
    assert_eq!(nightly(&all).await.code, Some(1));
    expected.extend(keys(&all).await);
    let exact = ringmaster(&all, &["restore", path, "--delete", "--yes"]).await;
    assert_eq!(exact.code, Some(4), "{exact:?}");
    let done = succeeds(&all, &["restore", path, "--yes"]).await;
    let reason = "chose it because 2 newer backups lack most keys";
    assert!(done.err.contains(reason), "{done:?}");
    assert_eq!(keys(&all).await, expected);
    let next = nightly(&all).await;
    assert_eq!(next.code, Some(0), "{next:?}");
    assert!(next.err.contains("1 backup of former clusters"), "{next:?}");
}

#[tokio::test]
async fn a_backup_is_named_in_any_way() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let root = tempfile::tempdir().expect("temp dir");
    let dir = root.path().join("ring");
    put(&all, [("k", json!("saved"))]).await;
    let (older, backup) = (back_up(&all, &dir).await, back_up(&all, &dir).await);
    let name = |path: &str| path.rsplit('/').next().expect("a name").to_owned();
    symlink(&backup, root.path().join("latest")).expect("linked");
    let ways = [
        (dir.as_path(), name(&backup)),
        (&dir, name(&backup) + "/"),
        (&dir, ".".to_owned()),
        (Path::new(&backup), ".".to_owned()),
        (root.path(), "latest".to_owned()),
    ];
    for (from, way) in &ways {
        put(&all, [("k", json!("wrong"))]).await;
        let line = format!(
            "ringmaster restore {way} --overwrite --yes -o json -e {}",
            all[0]
        );
        let done = shell(from, &line).await;
        assert_eq!(done.code, Some(0), "{way}: {done:?}");
        let undo = done.json()["undo"].as_str().expect("a path").to_owned();
        let beside = dir.canonicalize().expect("it exists");
        assert_eq!(Path::new(&undo).parent(), Some(beside.as_path()), "{way}");
        let exact = ringmaster(&all, &["restore", &undo, "--delete"]).await;
        assert_eq!(exact.code, Some(4), "{exact:?}");
    }
    fs::write(Path::new(&backup).join("00001.jsonl.gz"), "x").expect("written");
    for (from, way) in &ways {
        let found = shell(from, &format!("ringmaster verify {way}")).await;
        let advice = format!("use an older backup ({})", name(&older));
        assert!(found.err.contains(&advice), "{way}: {found:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_undo_backup_of_read_only_backups_goes_elsewhere() {
    let root = tempfile::tempdir().expect("temp dir");
    let disk = SmallDisk::mount(root.path().join("disk"), 2);
    let cluster = Cluster::start(1).await;
    let (all, path) = (endpoints(&cluster), text(&disk.path));
    put(&all, [("k", json!("saved"))]).await;
    back_up(&all, &disk.path).await;
    let remounted = process::command("mount")
        .args(["-o", "remount,ro", path])
        .status();
    assert!(remounted.expect("mount runs").success());
    put(&all, [("k", json!("wrong"))]).await;

    let plan = ["restore", path, "--overwrite"];
    let nowhere = ringmaster_with(&all, &plan, &[("XDG_STATE_HOME", path)]).await;
    assert_eq!(nowhere.code, Some(1), "{nowhere:?}");
    assert!(nowhere.err.contains("--undo-dir"), "{nowhere:?}");
    let (run, state) = ([&plan[..], &["--yes"]].concat(), text(root.path()));
    let done = ringmaster_with(&all, &run, &[("XDG_STATE_HOME", state)]).await;
    assert_eq!(keys(&all).await["k"], "saved", "{done:?}");
    go_back(&done).await;
    assert_eq!(keys(&all).await["k"], "wrong");
}

#[tokio::test]
async fn a_plan_fails_where_the_run_would() {
    let files = AccessFiles::create(1);
    files.add_token("shop", &["--read", "*", "--write", "a"]);
    let cluster = Cluster::start_secure(1, &files).await;
    let (all, ca) = (endpoints(&cluster), files.path("certs/ca.crt"));
    let run = async |token: &str, args: &[&str]| {
        let token = files.path(&format!("{token}.token"));
        let access = ["--ca-file", text(&ca), "--token-file", text(&token)];
        ringmaster(&all, &[args, &access[..]].concat()).await
    };
    let (file, dir) = (files.path("keys.jsonl"), files.path("backups"));
    let (import, dir) = (["import", text(&file)], text(&dir));
    let write = |second: Value| {
        let first = json!({"key": "a", "value": 1});
        fs::write(&file, format!("{first}\n{second}")).expect("written");
    };
    let fails_alike = async |token: &str, args: &[&str], why: &str| {
        for args in [args, &[args, &["--yes"]].concat()] {
            let ended = run(token, args).await;
            let is_refused = ended.code == Some(1) && ended.err.contains(why);
            assert!(is_refused, "{args:?}: {ended:?}");
        }
    };

    write(json!({"key": "k", "value": 1}));
    let allowed = run("admin", &import).await;
    assert!(allowed.out.contains("missing  2"), "{allowed:?}");
    assert_eq!(allowed.code, Some(0), "{allowed:?}");
    let read_only = run("admin", &[&import[..], &["--read-only"]].concat()).await;
    let warning = "the change itself would be refused";
    assert!(read_only.err.contains(warning), "{read_only:?}");
    assert_eq!(run("admin", &["list"]).await.out, "", "plans store nothing");
    fails_alike("shop", &import, "write").await;
    write(json!({"key": "k", "value": "x".repeat(2_000_000)}));
    fails_alike("admin", &import, "are allowed").await;
    write(json!({"key": "k", "value": 1, "expires_at": "9999-01-01T00:00:00Z"}));
    fails_alike("admin", &import, "ten years").await;

    run("admin", &["put", "k", "1"]).await;
    run("admin", &["backup", dir]).await;
    fails_alike("shop", &["del", "--prefix=k"], "write").await;
    assert_eq!(run("shop", &["del", "--prefix=a"]).await.code, Some(0));
    run("admin", &["put", "new", "1"]).await;
    fails_alike("shop", &["restore", dir, "--delete"], "write").await;
    let listed = run("shop", &["restore", dir, "--delete", "--list"]).await;
    assert_eq!(listed.code, Some(1), "{listed:?}");
}

#[tokio::test]
async fn locks_are_neither_restored_nor_deleted() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let (console, path) = (text(&binaries().ringmaster), text(dir.path()));
    let under = async |lock: &str, args: &[&str]| {
        let command = [&["lock", lock, "--", console], args, &["-e", &all[0]]].concat();
        // `lock` fails if another client deletes its key
        succeeds(&all, &command).await
    };
    put(&all, [("k", json!(1)), ("ringmaster:canary", json!("t"))]).await;
    under("nightly", &["backup", path]).await;
    succeeds(&all, &["del", "k", "ringmaster:canary"]).await;
    let done = under(
        "job",
        &["restore", path, "--overwrite", "--delete", "--yes"],
    )
    .await;
    let named = "job, nightly, ringmaster:canary";
    assert!(done.err.contains(named), "{done:?}");
    assert_eq!(keys(&all).await, Keys::from([("k".to_owned(), json!(1))]));
}

#[tokio::test]
async fn a_first_endpoint_that_is_of_no_use_is_passed_over() {
    let mut cluster = Cluster::start(2).await;
    let own = endpoints(&cluster);
    put(&own, [("k", json!(1))]).await;
    let mut other = Cluster::start(1).await;
    // its seed never responds
    cluster.prepare(2);
    let seed = cluster.seed(3);
    cluster.nodes[2].start(&seed);
    assert!(cluster.nodes[2].responds().await);
    let dir = tempfile::tempdir().expect("temp dir");
    let path = text(dir.path());
    let (unjoined, foreign) = (cluster.nodes[2].address(), other.nodes[0].address());
    for (first, is_frozen) in [(&unjoined, false), (&foreign, false), (&foreign, true)] {
        if is_frozen {
            other.nodes[0].pause();
        }
        let all = [std::slice::from_ref(first), &own].concat();
        succeeds(&all, &["backup", path]).await;
        succeeds(&own, &["del", "k"]).await;
        let restored = succeeds(&all, &["restore", path, "--yes"]).await;
        let export = succeeds(&all, &["export"]).await;
        assert_eq!(export.out, "{\"key\":\"k\",\"value\":1}\n", "{export:?}");
        // a request that times out is reported
        assert!(!(restored.err + &export.err).contains("trying again"));
    }
    other.nodes[0].resume();
}

#[tokio::test]
async fn a_restore_overwrites_no_create_of_a_client() {
    let (cluster, dir) = (
        Cluster::start(3).await,
        tempfile::tempdir().expect("temp dir"),
    );
    let (all, names) = (endpoints(&cluster), (0..200).map(|n| format!("k{n:03}")));
    let names: Vec<String> = names.collect();
    put(&all, names.iter().map(|name| (name, json!("backup")))).await;
    let backup = back_up(&all, dir.path()).await;
    succeeds(&all, &["del", "--prefix", "k", "--yes"]).await;

    // They keep creating and deleting their keys, so that the restore meets a create however late it comes.
    let is_over = std::cell::Cell::new(false);
    let race = async |(n, name): (usize, &String)| {
        let client = client(&all[n % 3..=n % 3]);
        while !is_over.get() && client.put(name, &"client").if_absent().await.is_ok() {
            let read = client.get::<Value>(name).await.expect("read");
            assert_eq!(read.expect("created").value, "client", "{name}");
            client.delete(name).await.expect("deleted");
        }
    };
    let restore = async {
        succeeds(&all[..1], &["restore", &backup, "--yes"]).await;
        is_over.set(true);
    };
    tokio::join!(
        join_all(names.iter().step_by(10).enumerate().map(race)),
        restore
    );
    assert!(keys(&all).await.len() >= 180);
}

#[tokio::test]
async fn watchers_get_restored_keys_whose_tombstones_were_collected() {
    let cluster = Cluster::start_with(3, &[("RINGD_STORAGE_TOMBSTONE_GRACE", "1s")]).await;
    let (all, dir) = (endpoints(&cluster), tempfile::tempdir().expect("temp dir"));
    let saved: Keys = (0..20).map(|n| (format!("k{n:02}"), json!(n))).collect();
    put(&all, saved.clone()).await;
    let backup = back_up(&all, dir.path()).await;
    let mut stream = cluster.api(1).synced_stream("prefix=k").await;
    let all_collected = async || {
        eventually("the tombstones are collected", GENEROUS, async || {
            let statuses = cluster.statuses().await;
            same(
                "tombstones",
                &statuses.iter().map(|s| s.storage.tombstones).sum(),
                &0,
            )
        })
        .await;
    };
    // the first half is collected, and the second still has its tombstones
    succeeds(&all, &["del", "--prefix", "k0", "--yes"]).await;
    all_collected().await;
    succeeds(&all, &["del", "--prefix", "k1", "--yes"]).await;
    let mut missing = BTreeSet::new();
    while missing.len() < saved.len() {
        let events = stream
            .until(|event| matches!(event, WatchEvent::Delete { .. }))
            .await;
        if let Some(WatchEvent::Delete { key }) = events.last() {
            missing.insert(key.clone());
        }
    }

    succeeds(&all, &["restore", &backup, "--yes"]).await;
    while !missing.is_empty() {
        let events = stream
            .until(|event| matches!(event, WatchEvent::Put { .. } | WatchEvent::Delete { .. }))
            .await;
        match events.last() {
            Some(WatchEvent::Put { key, .. }) => missing.remove(key),
            other => panic!("{other:?} after the restore"),
        };
    }
    put(&all, [("later", json!(1))]).await;
    succeeds(&all, &["del", "later"]).await;
    all_collected().await;
    assert_eq!(keys(&all).await, saved);
}

fn lock() -> Value {
    json!({"holder": "a@b", "pid": 7, "command": "true", "since": "2026-12-22T03:00:00Z", "id": "00112233aabbccdd"})
}

fn any_keys() -> impl Strategy<Value = Keys> {
    let names = ["a", "a:1", "a:2", "a:3", "a:4", "ab", "b:1", "b:2"].map(str::to_owned);
    let values = vec![json!(1), json!(2), json!({"holder": "me"}), lock()];
    btree_map(select(names.to_vec()), select(values), 2..7)
}

async fn set(all: &[String], wanted: &Keys) {
    for key in keys(all).await.keys() {
        client(all).delete(key).await.expect("deleted");
    }
    put(all, wanted.clone()).await;
}

#[test]
fn a_restore_touches_only_its_own_keys_and_its_way_back_is_exact() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let cluster = runtime.block_on(Cluster::start(1));
    let all = endpoints(&cluster);
    let commands = select(vec![
        "restore . --overwrite",
        "restore . --delete",
        "restore . --overwrite --delete",
        "restore . --overwrite --prefix a:",
        "restore . --overwrite --delete --prefix a:",
        "import export --overwrite",
    ]);
    let check = async |mut saved: Keys, before: Keys, command: &str| {
        // a prefix without a key in the backup is refused
        saved.entry("a:1".to_owned()).or_insert(json!(1));
        let dir = tempfile::tempdir().expect("temp dir");
        set(&all, &saved).await;
        let save = if command.starts_with("import") {
            "export >export"
        } else {
            "backup ."
        };
        shell(dir.path(), &format!("ringmaster {save} -e {}", all[0])).await;
        set(&all, &before).await;
        let line = format!("ringmaster {command} --yes -e {}", all[0]);
        let done = shell(dir.path(), &line).await;
        assert_eq!(done.code, Some(0), "{done:?}");

        let mut expected = before.clone();
        let prefix = command
            .split_once("--prefix ")
            .map_or("", |(_, prefix)| prefix);
        for key in saved.keys().chain(before.keys()) {
            let (old, new) = (before.get(key), saved.get(key));
            if !key.starts_with(prefix) || [old, new].contains(&Some(&lock())) {
                continue;
            }
            match new {
                Some(new) if old.is_none() || command.contains("--overwrite") => {
                    expected.insert(key.clone(), new.clone());
                }
                None if command.contains("--delete") => drop(expected.remove(key)),
                _ => {}
            }
        }
        assert_eq!(keys(&all).await, expected);

        // a client writes one of the added keys, and a key of its own
        let added = expected.keys().find(|key| !before.contains_key(*key));
        let since = added.filter(|key| *key != "a:1").map(String::as_str);
        let since = since.into_iter().chain(["a:client"]);
        let since: Keys = since.map(|key| (key.to_owned(), json!("client"))).collect();
        put(&all, since.clone()).await;
        go_back(&done).await;
        assert_eq!(keys(&all).await, before.into_iter().chain(since).collect());
    };
    let mut runner = TestRunner::new(Config {
        cases: 12,
        max_shrink_iters: 30,
        failure_persistence: None,
        ..Config::default()
    });
    let cases = (any_keys(), any_keys(), commands);
    let ran = runner.run(&cases, |(saved, before, command)| {
        runtime.block_on(check(saved, before, command));
        Ok(())
    });
    ran.expect("all cases pass");
}
