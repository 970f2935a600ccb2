//! An incident in a file: collected from a cluster with a dead node, and shown when no node runs any more.

use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use test_support::{
    binaries::binaries,
    cluster::{Cluster, FAST_DETECTION},
    command::{bash, bundle_text, endpoints, ringmaster},
    dashboard::{COLUMNS, ROWS, quits},
    port::free_port,
    pty::Terminal,
    wait::GENEROUS,
};

const KEY: &str = "customer-4711";
const VALUE: &str = "value-of-a-customer";

#[tokio::test]
async fn a_colleague_sees_the_incident() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    cluster.write(0, KEY, &json!(VALUE), GENEROUS).await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 2).await;

    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("incident.json.gz");
    let path = file.to_str().expect("UTF-8");
    let saved = ringmaster(&all, &["bundle", path]).await;
    assert_eq!(saved.code, Some(0), "{saved:?}");
    assert_eq!(saved.out.trim_end(), path);
    let silent = format!("{} does not answer: ", all[2]);
    assert!(saved.err.contains(&silent), "{saved:?}");
    let mode = file.metadata().expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let again = ringmaster(&all, &["bundle", path]).await;
    assert_eq!((again.code, &*again.out), (Some(4), ""), "{again:?}");
    let left = dir.path().read_dir().expect("a directory").count();
    assert_eq!(left, 1, "no other file is left");

    let piped = format!("ringmaster bundle - > {path}.piped");
    let piped = bash(&cluster, &piped).status().await.expect("bash runs");
    assert!(piped.success());
    assert!(bundle_text(&file.with_extension("gz.piped")).contains("MEMBER_"));

    let named = dir.path().join("named.json.gz");
    let with_names = ["bundle", "--key-names", named.to_str().expect("UTF-8")];
    let saved = ringmaster(&all, &with_names).await;
    assert_eq!(saved.code, Some(0), "{saved:?}");
    let text = bundle_text(&named);
    assert!(text.contains(KEY) && !text.contains(VALUE), "{saved:?}");

    let text = bundle_text(&file);
    assert!(!text.contains(KEY) && !text.contains(VALUE));
    let content: Value = serde_json::from_str(&text).expect("JSON");
    let findings = content["findings"].as_array().expect("findings");
    assert!(findings.iter().any(|f| f["code"] == "MEMBER_DEAD"));
    for node in content["nodes"].as_array().expect("nodes") {
        let is_dead = node["address"] == all[2].as_str();
        for part in ["cluster", "history", "metrics"] {
            assert_eq!(node[part].is_null(), is_dead, "{part} of {node}");
        }
    }

    for node in &mut cluster.nodes {
        node.kill9();
    }
    let mut console = Terminal::spawn(&binaries().ringmaster, &["open", path], ROWS, COLUMNS);
    console.wait_for("the dead node", GENEROUS, |s| {
        let row = |l: &str| l.contains("node-3") && l.contains("dead");
        s.contains("FILE of 20") && s.lines().any(row) && s.contains("2 of 3 serve")
    });
    console.press("8");
    console.wait_for("its finding", GENEROUS, |s| s.contains("node-3 is dead"));
    console.press("6/code:member_dead\r");
    console.wait_for("its last events", GENEROUS, |s| {
        s.contains("node-3 died") && s.contains("MEMBER_DEAD")
    });
    console.press(&format!(":get {KEY}\r"));
    let refused = "refused: this is a file";
    console.wait_for("a refusal", GENEROUS, |s| s.contains(refused));
    console.press_until("\x1b", "no prompt", GENEROUS, |s| !s.contains(refused));
    quits(&mut console);
}

#[tokio::test]
async fn without_nodes_there_is_no_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("incident.json.gz");
    let path = path.to_str().expect("UTF-8");
    let nobody = [format!("localhost:{}", free_port())];
    let failed = ringmaster(&nobody, &["bundle", path]).await;
    assert_eq!((failed.code, &*failed.out), (Some(3), ""), "{failed:?}");
    let opened = ringmaster(&[], &["open", path]).await;
    assert_eq!(opened.code, Some(1), "{opened:?}");
    assert!(opened.err.contains("cannot open"), "{opened:?}");
}
