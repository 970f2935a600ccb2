//! Backups, exports and their way back keep deadlines, and write nothing that is due.

use std::{fs, path::Path, time::Duration};

use ringmaster_client::Client;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{endpoints, succeeds},
    wait::{GENEROUS, eventually, holds},
};

const HOUR: Duration = Duration::from_secs(3_600);
const PAST: &str = "2020-01-01T00:00:00Z";

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// The lines of an export, by key.
async fn exported(all: &[String], prefix: &str) -> Vec<Value> {
    let out = succeeds(all, &["export", prefix]).await.out;
    let parse = |line| serde_json::from_str(line).expect("JSON");
    let mut lines: Vec<Value> = out.lines().map(parse).collect();
    lines.sort_by_key(|line| line["key"].to_string());
    lines
}

/// The report of a command that has to succeed.
async fn report(all: &[String], args: &[&str]) -> Value {
    succeeds(all, &[args, &["-o", "json"]].concat())
        .await
        .json()
}

#[tokio::test]
async fn every_value_is_restored_with_its_deadline() {
    let (lost, new) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let all = endpoints(&lost);
    let client = Client::new(&all).expect("a client");
    client.put("k:json", &1).ttl(HOUR).await.expect("written");
    let raw = client.put_bytes("k:raw", [0, 255]).ttl(2 * HOUR);
    raw.await.expect("written");
    client.put("k:stays", &2).await.expect("written");
    let none = client.get_siblings::<u8>("k:two").await.expect("read");
    let sibling = |value: &u8| client.put("k:two", value).superseding(&none.context);
    sibling(&3).await.expect("written");
    sibling(&4).ttl(3 * HOUR).await.expect("written");

    let lines = exported(&all, "").await;
    assert_eq!(exported(&all, "k:").await, lines, "listed and read");
    let siblings = &lines[3]["siblings"];
    let values = [&lines[0], &lines[1], &lines[2], &siblings[0], &siblings[1]];
    let expire = values.map(|value| value["expires_at"].is_string());
    assert_eq!(expire, [true, true, false, true, false], "{lines:?}");

    let dir = tempfile::tempdir().expect("temp dir");
    let saved = report(&all, &["backup", text(dir.path())]).await;
    let (path, manifest) = (saved["path"].as_str().expect("a path"), &saved["manifest"]);
    assert_eq!([&manifest["format"], &manifest["expiring"]], [2, 3]);
    let all = endpoints(&new);
    // as after an interruption
    succeeds(&all, &["restore", path, "--prefix", "k:r", "--yes"]).await;
    let done = succeeds(&all, &["restore", path, "--yes", "-o", "json"]).await;
    let counts = ["added", "equal", "expired"].map(|name| done.json()[name].clone());
    assert_eq!(counts, [3, 1, 0], "{done:?}");
    assert_eq!(exported(&all, "").await, lines);

    // a renewal is no difference, and a lost deadline is one
    let client = Client::new(&all).expect("a client");
    let renewed = client.renew("k:raw", 9 * HOUR).await.expect("renewed");
    client.put("k:json", &1).await.expect("written");
    let done = report(&all, &["restore", path, "--overwrite", "--yes"]).await;
    assert_eq!([&done["replaced"], &done["equal"]], [1, 3], "{done}");
    assert_eq!(exported(&all, "k:j").await, lines[..1]);
    let raw = client.get_bytes("k:raw").await.expect("read");
    assert_eq!(raw.and_then(|raw| raw.expires_at), Some(renewed.expires_at));
}

#[tokio::test]
async fn a_due_value_changes_no_key_and_the_way_back_keeps_deadlines() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let client = Client::new(&all).expect("a client");
    client.put("exists", &1).await.expect("written");
    client.put("session", &1).ttl(HOUR).await.expect("written");
    let before = exported(&all, "").await;
    let (due, stays) = (json!({"value": 2, "expires_at": PAST}), json!({"value": 3}));
    let lines = [
        json!({"key": "absent", "base64": "AA==", "expires_at": PAST}),
        json!({"key": "exists", "value": 2, "expires_at": PAST}),
        json!({"key": "hidden", "siblings": [due, stays]}),
        json!({"key": "live", "value": 2, "expires_at": before[1]["expires_at"]}),
        json!({"key": "session", "siblings": [stays, due]}),
    ];
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("keys.jsonl");
    fs::write(&file, lines.each_ref().map(Value::to_string).join("\n")).expect("written");
    let undo_dir = text(dir.path());
    let import = ["import", text(&file), "--overwrite", "--undo-dir", undo_dir];
    let plan = succeeds(&all, &import).await;
    assert_eq!(plan.out, "equal    0\nmissing  1\ndiffer   1\nexpired  3\n");
    let done = report(&all, &[&import[..], &["--yes"]].concat()).await;
    let counts = [&done["added"], &done["replaced"], &done["expired"]];
    assert_eq!(counts, [1, 1, 3], "{done}");
    let session = json!({"key": "session", "value": 3});
    let expected = [before[0].clone(), lines[3].clone(), session];
    assert_eq!(exported(&all, "").await, expected);

    let undo = done["undo"].as_str().expect("a path");
    succeeds(&all, &["restore", undo, "--overwrite", "--yes"]).await;
    assert_eq!(exported(&all, "").await, before);
}

#[tokio::test]
async fn a_key_that_has_expired_since_the_backup_is_neither_restored_nor_deleted() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let client = Client::new(&all).expect("a client");
    let dir = tempfile::tempdir().expect("temp dir");
    let path = text(dir.path());
    let mut ttl = Duration::from_secs(1);
    eventually("a backup has both keys", GENEROUS, async || {
        // until the keys outlast a backup, however slow the machine is
        ttl *= 2;
        for key in ["gone", "written again"] {
            client.put(key, &1).ttl(ttl).await?;
        }
        let saved = report(&all, &["backup", path]).await;
        holds(saved["manifest"]["keys"] == 2, saved.to_string())
    })
    .await;
    eventually("both have expired", GENEROUS, async || {
        let left = exported(&all, "").await;
        holds(left.is_empty(), format!("{left:?}"))
    })
    .await;

    succeeds(&all, &["verify", path]).await;
    succeeds(&all, &["put", "written again", "2"]).await;
    let exact = ["restore", path, "--overwrite", "--delete", "--yes"];
    let done = report(&all, &exact).await;
    assert_eq!([&done["expired"], &done["deleted"]], [2, 0], "{done}");
    let expected = [json!({"key": "written again", "value": 2})];
    assert_eq!(exported(&all, "").await, expected);
}
