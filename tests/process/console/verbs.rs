//! Output and exit codes of the commands for scripts.

use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    port::free_port,
    wait::{GENEROUS, eventually, same},
};

async fn ok_json(all: &[String], args: &[&str]) -> Value {
    let args: Vec<&str> = args.iter().copied().chain(["--output", "json"]).collect();
    succeeds(all, &args).await.json()
}

/// The command must fail with `why` on standard error and nothing on standard output.
async fn fails(all: &[String], args: &[&str], code: i32, why: &str) {
    let ended = ringmaster(all, args).await;
    assert_eq!(ended.code, Some(code), "{args:?}: {ended:?}");
    assert!(ended.err.contains(why), "{args:?}: {ended:?}");
    assert!(!ended.err.contains("panicked"), "{args:?}: {ended:?}");
    assert_eq!(ended.out, "", "{args:?}");
}

#[tokio::test]
async fn output_and_exit_codes() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    tables(&all).await;
    documents(&cluster, &all).await;
    data(&cluster, &all).await;
    misuse(&all).await;

    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 2).await;
    let members = ringmaster(&all, &["members"]).await;
    assert_eq!(members.code, Some(1), "{members:?}");
    assert!(members.out.contains("2 of 3 alive"), "{members:?}");
    let check = ringmaster(&all, &["check", "--output", "json"]).await;
    assert_eq!(check.code, Some(1), "{check:?}");
    assert_eq!(check.json()["ok"], false);
    assert!(check.out.contains("node-3"), "{check:?}");
    succeeds(&all, &["status"]).await;
    succeeds(&all, &["quorum"]).await;
    succeeds(&all, &["put", "with:two", "enough"]).await;
    // the first endpoint is down, so the console uses the next one
    let reversed: Vec<String> = all.iter().rev().cloned().collect();
    succeeds(&reversed, &["get", "with:two"]).await;

    cluster.nodes[1].kill9();
    cluster.sees_alive(0, 1).await;
    for verb in ["status", "quorum", "members", "check"] {
        let ended = ringmaster(&all, &[verb]).await;
        assert_eq!(ended.code, Some(1), "{verb}: {ended:?}");
    }
    fails(&all[..1], &["put", "k", "v"], 1, "replicas").await;
    fails(&all[..1], &["get", "with:two"], 3, "replicas").await;
    cluster.nodes[0].kill9();
    let verbs: [&[&str]; 8] = [
        &["status"],
        &["members"],
        &["ring"],
        &["quorum"],
        &["check"],
        &["get", "k"],
        &["put", "k", "v"],
        &["restart", "--clean", "--yes"],
    ];
    for verb in verbs {
        fails(&all, verb, 3, "does not answer").await;
    }
}

async fn tables(all: &[String]) {
    let status = succeeds(all, &["status"]).await.out;
    assert!(
        status.contains("node-1") && status.contains("healthy"),
        "{status}"
    );
    assert!(status.contains("3 of 3 alive"), "{status}");
    let members = succeeds(all, &["members"]).await.out;
    assert!(members.starts_with("NODE"), "{members}");
    assert_eq!(members.matches("serving").count(), 3, "{members}");
    let ring = succeeds(all, &["ring"]).await.out;
    assert!(
        ring.contains("OWNS %") && ring.contains("256 partitions"),
        "{ring}"
    );
    let located = succeeds(all, &["ring", "user:42"]).await.out;
    assert!(located.contains("user:42 hashes to"), "{located}");
    let quorum = succeeds(all, &["quorum"]).await.out;
    assert!(quorum.contains("256 with all replicas"), "{quorum}");
    let check = succeeds(all, &["check"]).await.out;
    assert!(
        check.contains("views_agree") && !check.contains("FAILED"),
        "{check}"
    );
}

async fn documents(cluster: &Cluster, all: &[String]) {
    let status = ok_json(all, &["status"]).await;
    assert_eq!(status["node"]["id"], "node-1");
    assert_eq!(status["replication"]["quorum_available"], true);
    let members = ok_json(all, &["members"]).await;
    assert_eq!(members["alive_members"], 3);
    let ring = ok_json(all, &["ring"]).await;
    let rest = cluster.api(0).ring().await.expect("response");
    assert_eq!(ring["digest"], json!(rest.digest));
    let located = ok_json(all, &["ring", "user:42"]).await;
    assert_eq!(located["replicas"].as_array().map(Vec::len), Some(3));
    let quorum = ok_json(all, &["quorum"]).await;
    assert_eq!(quorum["partitions"]["all_replicas"], 256);
    assert_eq!(quorum["would_lose"].as_array().map(Vec::len), Some(3));
    let check = ok_json(all, &["check"]).await;
    assert_eq!(check["ok"], true);
}

async fn data(cluster: &Cluster, all: &[String]) {
    let written = ok_json(all, &["put", "dir/a key", "{\"n\": 1}"]).await;
    assert_eq!(written["value"], json!({"n": 1}));
    let read = ok_json(all, &["get", "dir/a key"]).await;
    assert_eq!(read["value"], json!({"n": 1}));
    let context = read["context"].as_str().expect("a context").to_owned();
    succeeds(all, &["put", "dir/a key", "text", "--context", &context]).await;
    let read = succeeds(all, &["get", "dir/a key", "--consistency", "all"]).await;
    assert_eq!(read.out, "text\n");
    succeeds(all, &["put", "negative", "-5"]).await;
    let api = cluster.api(1);
    eventually("negative", GENEROUS, async || {
        let found = api.value("negative").await?;
        same("the value", &found, &Some(json!(-5)))
    })
    .await;
    let gone = succeeds(all, &["del", "dir/a key"]).await;
    assert!(gone.out.contains("dir/a key: synced on"), "{gone:?}");
    let again = succeeds(all, &["del", "dir/a key"]).await;
    assert_eq!(again.out, "dir/a key: did not exist\n");
    succeeds(all, &["put", "present", "1"]).await;
    let both = succeeds(all, &["del", "absent", "present"]).await.out;
    let results = |text| both.matches(text).count();
    assert_eq!([results("did not exist"), results("synced on")], [1, 1]);
    fails(all, &["get", "dir/a key"], 1, "not found").await;

    succeeds(all, &["put", "dir/1", "1"]).await;
    succeeds(all, &["put", "dir/2", "2"]).await;
    let first = ok_json(all, &["list", "dir/", "--limit", "1"]).await;
    assert_eq!(first["keys"], json!(["dir/1"]));
    let cursor = first["cursor"].as_str().expect("a cursor");
    let rest = succeeds(all, &["list", "dir/", "--cursor", cursor]).await;
    assert_eq!(rest.out, "dir/2\n");
    fails(
        all,
        &["del", "dir/1", "dir/2", "--context", "c"],
        2,
        "one key",
    )
    .await;
    succeeds(all, &["del", "dir/1", "dir/2"]).await;
    assert_eq!(succeeds(all, &["list", "dir/"]).await.out, "");
}

async fn misuse(all: &[String]) {
    fails(all, &["frobnicate"], 2, "frobnicate").await;
    fails(all, &["restart"], 2, "--clean").await;
    fails(all, &["status", "--output", "yaml"], 2, "yaml").await;
    let long = "k".repeat(2000);
    fails(all, &["get", &long], 2, "1024").await;
    let unused = [format!("localhost:{}", free_port())];
    fails(&unused, &["status"], 3, &unused[0]).await;
    fails(all, &["--read-only", "del", "negative"], 4, "read-only").await;
}
