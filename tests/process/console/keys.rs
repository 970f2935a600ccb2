//! Gossip encryption keys: nodes without a valid key cannot join, keys are rotated and encryption
//! is enabled without downtime.

use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use ringmaster_shared::event::EventCode;
use serde_json::{Value, json};
use test_support::{
    cluster::{Cluster, id},
    command::{endpoints, ringmaster},
    wait::GENEROUS,
};

const KEYRING: &str = "RINGD_GOSSIP_KEYRING_FILE";

/// Generates a key and stores it in a file.
async fn new_key(dir: &Path, name: &str) -> (PathBuf, String) {
    let made = ringmaster(&[], &["keyring", "generate"]).await;
    assert_eq!(made.code, Some(0), "{made:?}");
    let path = dir.join(name);
    std::fs::write(&path, &made.out).expect("written");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("set");
    (path, made.out.trim().to_owned())
}

/// Runs a `keys` command with JSON output and checks its exit code.
async fn keys(all: &[String], args: &[&str], code: i32) -> Value {
    let args: Vec<&str> = ["keyring"]
        .into_iter()
        .chain(args.iter().copied())
        .chain(["--output", "json"])
        .collect();
    let ended = ringmaster(all, &args).await;
    assert_eq!(ended.code, Some(code), "{args:?}: {ended:?}");
    ended.json()
}

fn outcome<'a>(answer: &'a Value, node: &str) -> &'a str {
    let nodes = answer["nodes"].as_array().expect("a list");
    let node = nodes.iter().find(|n| n["node_id"] == node);
    node.and_then(|n| n["outcome"].as_str())
        .expect("an outcome")
}

/// Starts a node with this keyring. It must not join, and both sides must report why.
async fn cannot_join(cluster: &mut Cluster, keyring: &str, why: &str) {
    let seeds = cluster.seed(0);
    let node = cluster
        .add_wrapped(&seeds, Vec::new(), &[(KEYRING, keyring)])
        .await;
    cluster.nodes[node].prints(why).await;
    let events = cluster.api(0).events(&[EventCode::KeyMismatch]).await;
    let reported = events
        .expect("response")
        .iter()
        .any(|e| e.message.contains(why));
    assert!(reported, "node-1 must report it too: {why}");
    let members = cluster.api(0).members().await.expect("response");
    assert!(
        !members
            .cluster_members
            .contains_key(&cluster.nodes[node].id.parse().expect("a node id"))
    );
    cluster.nodes[node].kill9();
    cluster.nodes.pop();
}

#[tokio::test]
async fn keys_are_rotated_without_downtime() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old_file, old) = new_key(dir.path(), "old").await;
    let (new_file, new) = new_key(dir.path(), "new").await;
    let (other_file, _) = new_key(dir.path(), "other").await;
    let text = |path: &Path| path.display().to_string();
    let mut cluster = Cluster::start_with(3, &[(KEYRING, &text(&old_file))]).await;
    let all = endpoints(&cluster);

    cannot_join(&mut cluster, "", "has no key").await;
    cannot_join(&mut cluster, &text(&other_file), "does not hold").await;

    let listed = keys(&all, &["list"], 0).await;
    let old_name = listed["nodes"][0]["keyring"]["primary"].as_str();
    let old_name = old_name.expect("a fingerprint").to_owned();
    let early = ringmaster(&all, &["keyring", "use", "--key-file", &text(&new_file)]).await;
    assert_eq!(early.code, Some(4), "{early:?}");
    assert!(
        early
            .err
            .contains("not installed on node-1, node-2, node-3"),
        "{early:?}"
    );

    // one node is down during the rotation
    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 2).await;
    cluster.sees_alive(1, 2).await;
    // the unreachable node may have other keys, so the nodes do not agree
    let listed = keys(&all, &["list"], 1).await;
    assert_eq!(listed["agreed"], false, "{listed}");
    let install = ["install", "--key-file", &text(&new_file)];
    let installed = keys(&all, &install, 1).await;
    assert_eq!(outcome(&installed, "node-2"), "done");
    assert_eq!(outcome(&installed, "node-3"), "unreachable");
    let name = installed["fingerprint"].as_str().expect("a fingerprint");
    let used = keys(&all, &["use", name], 1).await;
    assert_eq!(outcome(&used, "node-1"), "done");
    let held = ringmaster(&all, &["keyring", "remove", name]).await;
    assert_eq!(
        held.code,
        Some(4),
        "the primary cannot be removed: {held:?}"
    );

    // it returns with the old key, which the others still accept
    let seed = cluster.seed(0);
    cluster.run(2, &seed).await;
    cluster.agree().await;
    let listed = ringmaster(&all, &["keyring", "list"]).await;
    assert_eq!(listed.code, Some(1), "{listed:?}");
    assert!(listed.out.contains("have different keys"), "{listed:?}");
    let installed = keys(&all, &install, 0).await;
    assert_eq!(outcome(&installed, "node-1"), "already");
    assert_eq!(outcome(&installed, "node-3"), "done");
    keys(&all, &["use", name], 0).await;

    // the keys survive a restart, although the configured file still has the old one
    assert!(cluster.nodes[1].stop().await.success());
    let kept = cluster.data_dir(1).join("keyring");
    let mode = std::fs::metadata(&kept).expect("kept").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    cluster.run(1, &seed).await;
    cluster.agree().await;
    let both = keys(&all, &["list"], 0).await;

    let refused = ringmaster(&all, &["keyring", "remove", &old_name]).await;
    let why = format!("{} does not begin with the primary key", text(&old_file));
    assert!(
        refused.code == Some(1) && refused.out.contains(&why),
        "{refused:?}"
    );
    assert_eq!(keys(&all, &["list"], 0).await["nodes"], both["nodes"]);
    std::fs::copy(&new_file, &old_file).expect("copied");
    keys(&all, &["remove", &old_name], 0).await;
    let listed = keys(&all, &["list"], 0).await;
    for node in listed["nodes"].as_array().expect("a list") {
        assert_eq!(node["keyring"]["keys"], json!([name]), "{listed}");
    }
    cluster
        .write(1, "after", &json!("rotation"), GENEROUS)
        .await;
    cluster.agree().await;

    // the configured file suffices to rejoin
    assert!(cluster.nodes[1].stop().await.success());
    std::fs::remove_file(&kept).expect("removed");
    cluster.run(1, &seed).await;
    cluster.agree().await;
    keys(&all, &["list"], 0).await;

    for (i, node) in cluster.nodes.iter().enumerate() {
        let log = node.log();
        assert!(!log.contains(&old) && !log.contains(&new), "{}", node.id);
        let suspected = cluster.api(i).events(&[EventCode::MemberSuspected]).await;
        let mut wrong = suspected.expect("response");
        wrong.retain(|e| e.subject != Some(id(2)));
        assert!(wrong.is_empty(), "only node-3 was killed: {wrong:?}");
    }
}

#[tokio::test]
async fn encryption_is_enabled_without_downtime() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, _) = new_key(dir.path(), "keys").await;
    let keyring = format!("--gossip-keyring-file={}", file.display());
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let listed = ringmaster(&all, &["keyring", "list"]).await;
    assert!(listed.out.contains("gossip is not encrypted"), "{listed:?}");
    let steps: [&[&str]; 3] = [
        &[
            "--gossip-verify-incoming=false",
            "--gossip-verify-outgoing=false",
        ],
        &["--gossip-verify-incoming=false"],
        &[],
    ];
    for (n, step) in steps.into_iter().enumerate() {
        for i in 0..3 {
            assert!(cluster.nodes[i].stop().await.success());
            let other = (i + 1) % 3;
            let value = json!(format!("step {n}, without node-{}", i + 1));
            cluster.write(other, "news", &value, GENEROUS).await;
            let mut flags = cluster.seed(other);
            flags.push(keyring.clone());
            flags.extend(step.iter().map(|flag| (*flag).to_owned()));
            cluster.run(i, &flags).await;
            cluster.agree().await;
            cluster.reads(i, "news", &value).await;
            for node in 0..3 {
                let codes = [
                    EventCode::MemberSuspected,
                    EventCode::MemberDead,
                    EventCode::KeyMismatch,
                ];
                let wrong = cluster.api(node).events(&codes).await.expect("response");
                assert!(wrong.is_empty(), "step {n}, node-{}: {wrong:?}", i + 1);
            }
        }
    }
    let listed = keys(&all, &["list"], 0).await;
    for node in listed["nodes"].as_array().expect("a list") {
        let ring = &node["keyring"];
        assert_eq!(ring["verify_incoming"], true, "{listed}");
        assert_eq!(ring["verify_outgoing"], true, "{listed}");
    }
    cannot_join(&mut cluster, "", "has no key").await;
}
