//! Nodes open the data directories of all releases, and the console opens their backup and bundle.
//!
//! Each `format-N.tar.xz` contains the data of three nodes, of which node-3 had missed the last 40 writes.
//! In format 1, node-1 was stopped and the others were killed. A later release with the same format has
//! `format-N-by-VERSION.tar.xz`. Each `files-VERSION.tar.xz` has a backup and a bundle of that version's cluster.
//!
//! The nodes of `format-6-in-change-set.tar.xz` ran 0.10.0, and were killed while they applied a change set.
//! `files-in-change-set.tar.xz` has an undo backup and two revert plans for that cluster.

use std::path::Path;

use anyhow::Context;
use reqwest::Method;
use ringmaster_shared::{
    api::data::{ReadResponse, ReplicasResponse},
    json_text::JsonText,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    binaries::binaries,
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    dashboard::{COLUMNS, ROWS},
    node::Node,
    process,
    pty::Terminal,
    redis::Resp,
    wait::{GENEROUS, eventually, same},
};

/// The flags of the original nodes, for small disks.
const SMALL: [&str; 3] = [
    "--storage-reserve-bytes=1048576",
    "--storage-segment-bytes=1048576",
    "--storage-min-free-bytes=1048576",
];

fn unpack(archive: &str) -> TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("process/contract/released_data");
    let mut tar = process::command("tar");
    tar.arg("-xJf")
        .arg(archives.join(archive))
        .arg("-C")
        .arg(root.path());
    let status = tar.status().expect("tar runs; this test also needs xz");
    assert!(status.success(), "tar: {status}");
    root
}

async fn check_values(api: &Api) {
    for n in 0..300 {
        let found = api.value(&format!("user:{n:03}")).await.expect("a quorum");
        let stored = json!({"n": n, "text": format!("value {n}")});
        // every tenth key was deleted
        let expected = (n % 10 != 0).then_some(stored);
        assert_eq!(found, expected, "user:{n:03}");
    }
    for n in 0..40 {
        let found = api.value(&format!("missed:{n:02}")).await;
        assert_eq!(found.expect("a quorum"), Some(json!(n)), "missed:{n:02}");
    }
    let both: ReadResponse = api.get("/api/v1/data/both").await.expect("a quorum");
    let siblings = both.siblings.expect("two concurrent versions");
    let mut values: Vec<_> = siblings.into_iter().filter_map(|s| s.value).collect();
    values.sort_by_key(JsonText::plain);
    assert_eq!(values, [json!("left"), json!("right")]);

    let accept = [("accept", "application/octet-stream")];
    let path = "/api/v1/data/raw:100k";
    let raw = api.send_with(Method::GET, path, &accept, None).await;
    let bytes = (0..100_000_u32).map(|i| ((7 * i + i / 256) % 256) as u8);
    assert!(raw.expect("an answer").body == bytes.collect::<Vec<_>>());
}

/// `counter` was written by conditional writes, and the next one must succeed.
pub async fn check_counter(api: &Api) {
    let path = "/api/v1/data/counter";
    let read: ReadResponse = api.get(path).await.expect("a quorum");
    assert_eq!((read.value.to_value(), read.siblings), (json!(5), None));
    let (headers, body) = ([("if-match", read.context.as_str())], json!({"value": 6}));
    for status in [200, 412] {
        let sent = api.send_with(Method::PUT, path, &headers, Some(&body));
        let reply = sent.await.expect("an answer");
        assert_eq!(reply.status, status, "{}", reply.text());
    }
    assert_eq!(
        api.value("counter").await.expect("a quorum"),
        Some(json!(6))
    );
}

/// `session:long` was renewed for nine years when its archive was made, and the deadline of `session:short` has passed.
async fn check_sessions(api: &Api) {
    let long: Value = api
        .get("/api/v1/data/session:long")
        .await
        .expect("a quorum");
    let deadline = long["expires_at"].as_str().unwrap_or_default();
    assert!(("2035-12-01".."2036-01-09").contains(&deadline), "{long}");
    assert_eq!(api.value("session:short").await.expect("a quorum"), None);
}

/// Redis clients wrote these keys.
async fn check_redis_keys(cluster: &Cluster) {
    let mut redis = cluster.redis(2).await;
    for (command, reply) in [
        ("HLEN cart", Resp::Integer(2)),
        ("HGET cart apples", Resp::bulk("3")),
        ("HGET cart pears", Resp::bulk("4")),
        ("ZCARD hits", Resp::Integer(2)),
        ("ZSCORE hits first", Resp::bulk("1.5")),
        ("ZSCORE hits second", Resp::bulk("2")),
        ("HINCRBY cart apples 1", Resp::Integer(4)),
        ("SELECT 1", Resp::ok()),
        ("GET cart", Resp::bulk("other")),
    ] {
        assert_eq!(redis.call(command).await, reply, "{command}");
    }
}

/// Looks at the replicas, because a read would repair them.
async fn missed_writes_arrive(api: &Api) {
    for n in 0..40 {
        let path = format!("/api/v1/data/missed:{n:02}/replicas");
        eventually(&path, GENEROUS, async || {
            let found: ReplicasResponse = api.get(&path).await?;
            let holders = found.replicas.iter().filter(|replica| replica.present);
            same("replicas with the value", &holders.count(), &3)
        })
        .await;
    }
}

/// Takes a lock with a TTL, and returns its fencing token.
pub async fn take_lock(api: &Api, key: &str) -> anyhow::Result<u64> {
    let (path, body) = (
        format!("/api/v1/data/{key}"),
        json!({"value": 1, "ttl": 3600}),
    );
    let headers = [("if-none-match", "*")];
    let reply = api.send_with(Method::PUT, &path, &headers, Some(&body));
    let reply: Value = reply.await?.json()?;
    reply["fence"]
        .as_u64()
        .with_context(|| format!("no fencing token: {reply}"))
}

/// Each node gives a fencing token, and takes a plain write with a TTL.
async fn check_tokens_and_ttls(cluster: &Cluster) {
    for (id, api) in cluster.named_apis() {
        let ring: Value = api.get("/api/v1/ring").await.expect("a ring");
        // a console of 0.10.0 refuses restarts and restores without it
        assert_eq!(ring["accepts_format_6"], true, "on {id}");
        let lock = take_lock(&api, &format!("lock:{id}")).await;
        lock.expect("a conditional write");
        let key = format!("expiring:{id}");
        let reply = api.put_expiring(&key, 3600).await.expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.text());
        let read: Value = api
            .get(&format!("/api/v1/data/{key}"))
            .await
            .expect("a quorum");
        assert!(read["ttl"].is_number(), "{read}");
    }
}

/// The content of a node's `identity.json`.
pub fn identity_file(node: &Node) -> anyhow::Result<Value> {
    let text = std::fs::read(node.data_dir().join("identity.json"))?;
    Ok(serde_json::from_slice(&text)?)
}

/// No route shows this list.
async fn all_directories_are_listed(cluster: &Cluster) {
    eventually("the ring lists all directories", GENEROUS, async || {
        let (mut directories, mut lists) = (json!({}), Vec::new());
        for node in &cluster.nodes {
            let identity = identity_file(node)?["identity"].take();
            directories[&node.id] = identity["directory"].clone();
            lists.push(identity["topology"]["directories"].clone());
        }
        lists
            .iter()
            .try_for_each(|list| same("directories", list, &directories))
    })
    .await;
}

/// Nodes with the directories of an archive, which are not started.
pub fn unpack_nodes(archive: &str) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    let archive = unpack(archive);
    cluster.prepare(archive.path().read_dir().expect("unpacked").count());
    for node in &cluster.nodes {
        let data = node.data_dir();
        std::fs::create_dir_all(data.parent().expect("below the root")).expect("it is created");
        std::fs::rename(archive.path().join(&node.id), data).expect("on one file system");
    }
    cluster
}

/// Starts a node of [`unpack_nodes`].
pub fn start(cluster: &mut Cluster, node: usize, flags: &[&str]) {
    let own = SMALL.iter().chain(flags).map(|&flag| flag.to_owned());
    // the ports are new, so the stored addresses are invalid
    let flags: Vec<_> = own.chain(cluster.seeds(&cluster.members())).collect();
    cluster.nodes[node].start(&flags);
}

/// The nodes form one ring, have all keys of the archive, and give all guarantees.
pub async fn check_cluster(cluster: &mut Cluster) {
    cluster.agree().await;
    missed_writes_arrive(&cluster.api(2)).await;
    for api in cluster.apis() {
        check_values(&api).await;
    }
    check_tokens_and_ttls(cluster).await;
    all_directories_are_listed(cluster).await;
}

/// Starts three nodes on the directories of an archive, and checks their data.
async fn open(archive: &str) -> Cluster {
    open_with(archive, &[]).await
}

async fn open_with(archive: &str, flags: &[&str]) -> Cluster {
    let mut cluster = unpack_nodes(archive);
    (0..3).for_each(|node| start(&mut cluster, node, flags));
    check_cluster(&mut cluster).await;
    cluster
}

#[tokio::test]
async fn data_directories_of_format_1_are_complete() {
    open("format-1.tar.xz").await;
}

#[tokio::test]
async fn data_directories_of_format_2_are_complete() {
    open("format-2.tar.xz").await;
}

#[tokio::test]
async fn data_directories_of_format_3_are_complete() {
    let cluster = open("format-3.tar.xz").await;
    check_counter(&cluster.api(2)).await;
}

#[tokio::test]
async fn data_directories_of_format_4_are_complete() {
    let cluster = open("format-4.tar.xz").await;
    check_counter(&cluster.api(2)).await;
    check_sessions(&cluster.api(2)).await;
}

#[tokio::test]
async fn data_directories_of_format_5_are_complete() {
    let cluster = open("format-5.tar.xz").await;
    check_counter(&cluster.api(2)).await;
    check_sessions(&cluster.api(2)).await;
}

#[tokio::test]
async fn data_directories_of_format_6_are_complete() {
    open_format_6("format-6.tar.xz", &[]).await;
}

/// Its log frames have a trailer, which those of 0.5.0 lack.
#[tokio::test]
async fn data_directories_of_0_6_0_are_complete() {
    open_format_6("format-6-by-0.6.0.tar.xz", &[]).await;
}

#[tokio::test]
async fn data_directories_of_0_7_0_are_complete_with_their_key_history() {
    open_with_history("format-6-by-0.7.0.tar.xz").await;
}

#[tokio::test]
async fn data_directories_of_0_8_0_are_complete_with_their_key_history() {
    open_with_history("format-6-by-0.8.0.tar.xz").await;
}

#[tokio::test]
async fn data_directories_of_0_9_0_are_complete_with_their_key_history() {
    open_with_history("format-6-by-0.9.0.tar.xz").await;
}

#[tokio::test]
async fn data_directories_of_0_10_0_are_complete_with_their_change_sets() {
    let cluster = open_with_history("format-6-by-0.10.0.tar.xz").await;
    let all = endpoints(&cluster);
    check(&all, "config/", "a=2 c=2").await;
    for (name, keys) in [("third", "a=2 c=2"), ("second", "a=1 b=1")] {
        succeeds(&all, &["revert", "--change-set", name, "--yes"]).await;
        check(&all, "config/", keys).await;
    }
}

#[tokio::test]
async fn an_unfinished_change_set_an_undo_backup_and_plans_of_0_10_0_take_effect() {
    let mut cluster = unpack_nodes("format-6-in-change-set.tar.xz");
    let flags = ["--history-prefixes=timed/", "--history-max-age=3650d"];
    (0..3).for_each(|node| start(&mut cluster, node, &flags));
    cluster.agree().await;
    let (all, files) = (endpoints(&cluster), unpack("files-in-change-set.tar.xz"));
    let file = |name: &str| files.path().join(name).display().to_string();

    let undo = file("undo/undo-2027-01-10T104632Z");
    succeeds(&all, &["restore", &undo, "--overwrite", "--yes"]).await;
    check(&all, "plain/", "a=1 b=1").await;
    succeeds(&all, &["revert", "--apply", &file("to-a-time.jsonl")]).await;
    check(&all, "timed/", "a=1 b=1").await;
    succeeds(&all, &["revert", "--apply", &file("of-a-change-set.jsonl")]).await;
    check(&all, "named/", "a=1").await;

    eventually("the change set is complete", GENEROUS, async || {
        let listed = ringmaster(&all, &["list", "many/", "--values"]).await;
        same("keys", &listed.out.lines().count(), &3000)
    })
    .await;
    succeeds(&all, &["revert", "--change-set", "unfinished", "--yes"]).await;
    check(&all, "many/", "").await;
}

async fn check(all: &[String], prefix: &str, expected: &str) {
    let listed = succeeds(all, &["list", prefix, "--values"]).await.out;
    let listed = listed.replace(prefix, "").replace('\t', "=");
    assert_eq!(listed.trim_end().replace('\n', " "), expected);
}

async fn open_with_history(archive: &str) -> Cluster {
    let flags = ["--history-prefixes=user:", "--history-max-age=3650d"];
    let cluster = open_format_6(archive, &flags).await;
    let ended = ringmaster(&endpoints(&cluster), &["history", "user:010", "--diff"]).await;
    for text in ["value 10", "delete", "Python-urllib"] {
        assert!(ended.out.contains(text), "{text}: {ended:?}");
    }
    cluster
}

async fn open_format_6(archive: &str, flags: &[&str]) -> Cluster {
    let cluster = open_with(archive, flags).await;
    check_counter(&cluster.api(2)).await;
    check_sessions(&cluster.api(2)).await;
    check_redis_keys(&cluster).await;
    cluster
}

#[tokio::test]
async fn the_backup_of_0_2_0_restores() {
    restore("files-0.2.0.tar.xz").await;
}

#[tokio::test]
async fn the_backup_of_0_3_0_restores() {
    let cluster = restore("files-0.3.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
}

#[tokio::test]
async fn the_backup_of_0_4_0_restores() {
    let cluster = restore("files-0.4.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
}

#[tokio::test]
async fn the_backup_of_0_5_0_restores() {
    let cluster = restore("files-0.5.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
}

#[tokio::test]
async fn the_backup_of_0_6_0_restores() {
    let cluster = restore("files-0.6.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
}

#[tokio::test]
async fn the_backup_of_0_7_0_restores() {
    let cluster = restore("files-0.7.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
}

#[tokio::test]
async fn the_backup_of_0_8_0_restores() {
    let cluster = restore("files-0.8.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
}

#[tokio::test]
async fn the_backup_of_0_9_0_restores() {
    let cluster = restore("files-0.9.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
}

#[tokio::test]
async fn the_backup_of_0_10_0_restores() {
    let cluster = restore("files-0.10.0.tar.xz").await;
    check_sessions(&cluster.api(0)).await;
    check_redis_keys(&cluster).await;
    check(&endpoints(&cluster), "config/", "a=2 c=2").await;
}

async fn restore(archive: &str) -> Cluster {
    let files = unpack(archive);
    let backups = files.path().join("backups").display().to_string();
    let cluster = Cluster::start_with_redis(3).await;
    for args in [&["verify", &backups][..], &["restore", &backups, "--yes"]] {
        let ended = ringmaster(&endpoints(&cluster), args).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    check_values(&cluster.api(1)).await;
    check_counter(&cluster.api(2)).await;
    cluster
}

#[test]
fn the_released_bundles_open() {
    open_bundle("files-0.2.0.tar.xz");
    open_bundle("files-0.3.0.tar.xz");
    open_bundle("files-0.4.0.tar.xz");
    open_bundle("files-0.5.0.tar.xz");
    open_bundle("files-0.6.0.tar.xz");
    open_bundle("files-0.7.0.tar.xz");
    open_bundle("files-0.8.0.tar.xz");
    open_bundle("files-0.9.0.tar.xz");
    open_bundle("files-0.10.0.tar.xz");
}

fn open_bundle(archive: &str) {
    let files = unpack(archive);
    let bundle = files.path().join("bundle").display().to_string();
    let mut console = Terminal::spawn(&binaries().ringmaster, &["open", &bundle], ROWS, COLUMNS);
    console.wait_for("the cluster", GENEROUS, |s| s.contains("2 of 3 serve"));
    console.press("8");
    console.wait_for("its finding", GENEROUS, |s| s.contains("node-3 is dead"));
    console.press("6/code:member_dead\r");
    console.wait_for("its events", GENEROUS, |s| {
        s.contains("node-3 died") && s.contains("MEMBER_DEAD")
    });
    console.press("Q");
    assert_eq!(console.wait_exit(GENEROUS), Some(0));
}
