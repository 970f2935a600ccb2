//! A node loses a store that no replica has, and the operator follows the advice.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use reqwest::Method;
use ringmaster_shared::event::EventCode;
use serde_json::{Value, json};
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    process,
    wait::{GENEROUS, eventually, holds},
};

const ALL_KINDS: &str = r#"{"key":"number","value":12345678901234567890123.10}
{"key":"a\u0000\"\n","value":{"b":1,"b":2}}
{"key":"photo","base64":"AP8="}
{"key":"looks raw","value":{"base64":"AP8="}}
{"key":"user","value":{"name":"Ada"},"type":"hash"}
{"key":"scores","value":{"m":0.5},"type":"zset"}
{"key":"cart","siblings":[{"value":["tea"]},{"value":["milk"]}]}
{"key":"deleted","value":1}
"#;

fn salvage(dirs: &[&Path]) -> Output {
    let mut ringd = process::command(&binaries().ringd);
    for dir in dirs {
        ringd.arg("--salvage").arg(dir);
    }
    ringd.output().expect("ringd runs")
}

fn by_key(lines: &str) -> BTreeMap<String, String> {
    let key = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["key"].to_string();
    lines
        .lines()
        .map(|line| (key(line), line.to_owned()))
        .collect()
}

async fn import(cluster: &Cluster, lines: &[u8]) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, lines).expect("written");
    let path = file.path().to_str().expect("UTF-8");
    succeeds(&endpoints(cluster), &["import", path, "--yes"]).await;
}

async fn export(cluster: &Cluster) -> BTreeMap<String, String> {
    by_key(&succeeds(&endpoints(cluster), &["export"]).await.out)
}

/// Flips a bit in the frame that has this text.
fn damage_log(data_dir: &Path, text: &str) {
    let segment = data_dir.join("store/log/00000000000000000001.log");
    let mut bytes = fs::read(&segment).expect("readable");
    let at = bytes
        .windows(text.len())
        .position(|found| found == text.as_bytes());
    bytes[at.expect("it is in the log")] ^= 1;
    fs::write(segment, bytes).expect("written");
}

async fn doctor_has(cluster: &Cluster, code: &str, wanted: bool) -> String {
    eventually("the doctor's findings", GENEROUS, async || {
        let doctor = ringmaster(&endpoints(cluster), &["doctor"]).await;
        holds(doctor.out.contains(code) == wanted, &doctor.out).map(|()| doctor.out)
    })
    .await
}

#[tokio::test]
async fn a_backup_after_a_loss_neither_removes_nor_hides_the_one_before() {
    let mut cluster = Cluster::start(1).await;
    let (all, backups) = (
        endpoints(&cluster),
        tempfile::tempdir().expect("a directory"),
    );
    let dir = backups.path().to_str().expect("UTF-8");
    let nightly = async || ringmaster(&all, &["backup", dir, "--keep", "1"]).await;
    cluster
        .write(0, "lost", &json!("in the damaged frame"), GENEROUS)
        .await;
    cluster.write(0, "kept", &json!(1), GENEROUS).await;
    assert_eq!(nightly().await.code, Some(0));
    cluster.nodes[0].kill9();
    damage_log(&cluster.data_dir(0), "in the damaged frame");
    cluster.run(0, &[]).await;
    cluster.nodes[0].serves().await;
    doctor_has(&cluster, "DATA_SET_ASIDE", true).await;
    // with as many keys as before, the count shows nothing
    cluster.write(0, "kept", &json!(2), GENEROUS).await;
    cluster.write(0, "new", &json!(3), GENEROUS).await;

    let after = nightly().await;
    assert!(
        after.code == Some(1) && after.err.contains("node-1 serves although"),
        "{after:?}"
    );
    assert_eq!(ringmaster(&all, &["verify", dir]).await.code, Some(1));
    let restored = succeeds(&all, &["restore", dir, "--yes"]).await;
    assert!(restored.err.contains("follows a loss"), "{restored:?}");
    assert_eq!(export(&cluster).await.len(), 3);

    fs::remove_dir_all(cluster.data_dir(0).join("store/set-aside/1")).expect("removed");
    eventually("a backup succeeds", GENEROUS, async || {
        let ended = nightly().await;
        holds(ended.code == Some(0), ended.err)
    })
    .await;
    succeeds(&all, &["verify", dir]).await;

    let states = async || {
        let listed = succeeds(&all, &["verify", dir, "--list", "-o", "json"]).await;
        let listed = listed.json()["backups"].take();
        let listed = listed.as_array().expect("backups").iter();
        listed.map(|row| row["state"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(nightly().await.code, Some(0));
    assert_eq!(states().await, ["before_loss", "complete"]);
    succeeds(&all, &["backup", dir, "--keep", "1", "--new-baseline"]).await;
    assert_eq!(states().await, ["complete"]);
}

#[tokio::test]
async fn a_lone_node_gets_back_every_key_but_those_of_the_damaged_frame() {
    let mut cluster = Cluster::start(1).await;
    let (api, dir) = (cluster.api(0), cluster.data_dir(0));
    import(&cluster, ALL_KINDS.as_bytes()).await;
    cluster
        .write(0, "large", &json!("x".repeat(100_000)), GENEROUS)
        .await;
    let expiring = api.put_expiring("session", 3600).await;
    assert_eq!(expiring.expect("response").status, 200);
    let mut wanted = export(&cluster).await;
    cluster
        .write(0, "damaged", &json!("in the damaged frame"), GENEROUS)
        .await;
    let deleted = api.send(Method::DELETE, "/api/v1/data/deleted", None).await;
    assert_eq!(deleted.expect("response").status, 200);
    wanted.remove("\"deleted\"");
    cluster.nodes[0].kill9();
    damage_log(&dir, "in the damaged frame");
    cluster.run(0, &[]).await;
    cluster.nodes[0].serves().await;
    // the finding outlasts the process that has lost the data
    assert!(cluster.nodes[0].stop().await.success());
    cluster.run(0, &[]).await;

    let aside = dir.join("store/set-aside/1");
    let command = format!("ringd --salvage {} > salvaged.jsonl", aside.display());
    for advice in [
        doctor_has(&cluster, "DATA_SET_ASIDE", true).await,
        cluster.nodes[0].log(),
    ] {
        assert!(
            advice.contains(&command) && advice.contains("outdated"),
            "{advice}"
        );
    }
    let salvaged = salvage(&[&aside]);
    let report = String::from_utf8_lossy(&salvaged.stderr);
    assert!(
        salvaged.status.success() && report.contains("could not read 1 log entry ("),
        "{report}"
    );
    assert_eq!(salvage(&[&dir]).stdout, salvaged.stdout);
    let mut lines = by_key(&String::from_utf8_lossy(&salvaged.stdout));
    // the flusher may have moved it to the table
    lines.remove("\"damaged\"");
    assert_eq!(lines, wanted, "the lines of an export");

    import(&cluster, &salvaged.stdout).await;
    let mut imported = export(&cluster).await;
    imported.remove("\"damaged\"");
    assert_eq!(imported, wanted);
    fs::remove_dir_all(aside).expect("removed");
    doctor_has(&cluster, "DATA_SET_ASIDE", false).await;
}

#[tokio::test]
async fn a_salvage_is_advised_only_if_no_replica_has_the_data() {
    let mut cluster = Cluster::start(3).await;
    let seeds = cluster.seeds(&[0, 1, 2]);
    let dirs = [0, 1, 2].map(|i| cluster.data_dir(i));
    let lose_logs = async |cluster: &mut Cluster, nodes: &[usize], keys: [&str; 3]| {
        for key in keys {
            cluster
                .write(0, &format!("{key}?consistency=all"), &json!(key), GENEROUS)
                .await;
        }
        for i in nodes {
            cluster.nodes[*i].kill9();
        }
        for i in nodes {
            damage_log(&dirs[*i], keys[*i]);
            cluster.nodes[*i].start(&seeds);
        }
    };
    lose_logs(&mut cluster, &[0], ["first-a", "first-b", "first-c"]).await;
    cluster.nodes[0].logs(EventCode::StorageRecovered).await;
    cluster.agree().await;
    let doctor = ringmaster(&endpoints(&cluster), &["doctor"]).await;
    assert!(!(doctor.out + &cluster.nodes[0].log()).contains("--salvage"));

    let keys = ["second-a", "second-b", "second-c"];
    lose_logs(&mut cluster, &[0, 1, 2], keys).await;
    doctor_has(&cluster, "ringd --salvage", true).await;
    // each replica has lost another key
    let salvaged = salvage(&dirs.each_ref().map(PathBuf::as_path));
    assert_eq!(by_key(&String::from_utf8_lossy(&salvaged.stdout)).len(), 6);
}

#[tokio::test]
async fn a_store_without_its_identity_is_set_aside_before_its_node_joins_as_a_new_one() {
    let mut cluster = Cluster::start(1).await;
    let other = cluster.add(&[]).await;
    cluster.write(other, "only-here", &json!(1), GENEROUS).await;
    assert!(cluster.nodes[other].stop().await.success());
    let dir = cluster.data_dir(other);
    fs::remove_file(dir.join("identity.json")).expect("removed");
    cluster.run(other, &cluster.seed(0)).await;
    cluster.agree().await;
    assert!(cluster.nodes[other].log().contains("ringd --salvage"));
    import(&cluster, &salvage(&[&dir]).stdout).await;
    cluster.reads(0, "only-here", &json!(1)).await;
}

#[test]
fn a_directory_without_a_store_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    for dir in [dir.path(), &dir.path().join("missing")] {
        let refused = salvage(&[dir]);
        assert_eq!(
            (refused.status.code(), refused.stdout.len()),
            (Some(2), 0),
            "{refused:?}"
        );
    }
    assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 0);
}
