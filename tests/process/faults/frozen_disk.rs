//! One node of three has a frozen file system, as during a snapshot: its reads work, and its writes wait.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    binaries::workspace,
    client::Api,
    cluster::Cluster,
    command::{Ended, bash, endpoints, ringmaster, succeeds as console_succeeds, wait},
    disk::MIB,
    process::{self, require_root},
    wait::{GENEROUS, eventually, holds},
};

const FROZEN: usize = 2;
const OPERATIONS: &str = "tests/process/redis/states/operations";
/// Without `/readyz`, which fails once the disk counts as stuck.
const HEALTH: [&str; 3] = ["/healthz", "/metrics", "/api/v1/status"];
/// Beside the requests of [`OPERATIONS`].
const PATHS: [&str; 18] = [
    "/api/v1/cluster",
    "/api/v1/data/large",
    "/api/v1/data/large/replicas",
    "/api/v1/data/large?consistency=one",
    "/api/v1/events",
    "/api/v1/figures",
    "/api/v1/gossip/keys",
    "/api/v1/history",
    "/api/v1/limits",
    "/api/v1/locks",
    "/api/v1/log",
    "/api/v1/observations",
    "/api/v1/ring",
    "/api/v1/sizes",
    "/api/v1/top",
    "/gossip/members",
    "/gossip/rumors",
    "/gossip/status",
];
const SCRIPTS: [&str; 5] = [
    // it may report pending hints and the limit of a row, but must not blame the network
    r#"ringmaster doctor --output json | jq -en 'input | all(.findings[].code | debug; test("UNREACHABLE|PATH|MESSAGES|QUORUM") | not)'"#,
    "ringmaster quorum",
    "ringmaster export | grep -c large",
    // only the coordinator has the client of a write
    "ringmaster put $K 1 && ringmaster history --prefix $K --output json | grep admin",
    "coproc { exec ringmaster watch $K; }; trap 'kill $COPROC_PID' EXIT; read <&$COPROC
     ringmaster put $K watched && grep -m1 watched <&$COPROC",
];

/// An ext4 file system on a loop device of its own. Drop it before its node, which cannot end while it is frozen.
struct Volume(PathBuf);

fn succeeds(program: &str, flag: &str, paths: &[&Path]) -> bool {
    let ended = process::command(program).arg(flag).args(paths).output();
    ended.is_ok_and(|ended| ended.status.success())
}

impl Volume {
    fn mount(cluster: &mut Cluster, node: usize) -> Self {
        require_root();
        for name in ["SEGMENT", "RESERVE", "MIN_FREE"] {
            cluster.set_env(&format!("RINGD_STORAGE_{name}_BYTES"), "4MiB");
        }
        let path = cluster.data_dir(node);
        let image = path.with_extension("image");
        fs::create_dir_all(&path).expect("created");
        let file = File::create(&image).expect("created");
        file.set_len(500 * MIB).expect("sparse");
        assert!(succeeds("mkfs.ext4", "-q", &[&image]));
        assert!(succeeds("mount", "-oloop", &[&image, &path]));
        Self(path)
    }

    /// A path that cannot lead to another file system.
    fn inside(&self) -> PathBuf {
        self.0.join("lost+found")
    }

    fn freeze(&self) {
        let thaw = File::options().write(true).open("/run/thaw");
        let mut thaw = thaw.expect("the test runs under tests/isolate");
        writeln!(thaw, "{}", self.inside().display()).expect("written");
        assert!(succeeds("fsfreeze", "-f", &[&self.inside()]));
    }

    fn thaw(&self) -> bool {
        succeeds("fsfreeze", "-u", &[&self.inside()])
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.thaw();
        succeeds("umount", "-l", &[&self.0]);
    }
}

async fn run(
    cluster: &Cluster,
    files: &AccessFiles,
    node: usize,
    key: &str,
    script: &str,
) -> Ended {
    let token = |name| fs::read_to_string(files.path(name)).expect("a token");
    let (admin, redis) = (token("admin.token"), cluster.nodes[node].redis_address());
    let url = format!("https://{}", cluster.nodes[node].address());
    let mut shell = bash(cluster, script);
    shell
        .current_dir(workspace())
        .envs(["HTTP", "ALL_HTTP", "RINGMASTER_ENDPOINTS"].map(|name| (name, &url)))
        .env("K", format!("t:{key}:{node}"))
        .env(
            "REDIS",
            format!("rediss://default:{}@{redis}", admin.trim()),
        )
        // limits do not apply to an operator
        .env("TOKEN", token("app.token").trim())
        .env("RINGMASTER_CA_FILE", files.path("certs/ca.crt"))
        .env("RINGMASTER_TOKEN_FILE", files.path("admin.token"));
    let ended = wait(shell.spawn().expect("bash starts")).await;
    assert_eq!(ended.code, Some(0), "node {node}: {script}: {ended:?}");
    ended
}

async fn serves(api: &Api, paths: &[&str]) {
    for path in paths {
        let reply = api.send(Method::GET, path, None).await.expect(path);
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    }
}

async fn put(api: &Api, key: &str, value: &Value) {
    let reply = api.put(key, value).await.expect("a response");
    assert_eq!(reply.status, 200, "{key}: {}", reply.text());
}

#[tokio::test]
#[ignore = "needs root and redis-cli"]
async fn a_frozen_disk_stops_no_request_and_no_health_check() {
    // TLS, tokens and encrypted gossip
    let files = AccessFiles::create(3);
    files.add_token("app", &["--write", "t:"]);
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "*");
    cluster.set_env("RINGD_REDIS_OVERLAP", "true");
    let volume = Volume::mount(&mut cluster, FROZEN);
    cluster.form_secure(3, &files).await;
    let run = async |node, key: &str, script: &str| run(&cluster, &files, node, key, script).await;
    let rows = run(0, "", &format!("{OPERATIONS} rows")).await.out;
    // an import needs a real Redis, and sends the same requests as other rows
    let rows: Vec<_> = rows
        .lines()
        .filter(|row| !row.ends_with("import"))
        .collect();
    assert!(rows.len() > 20, "{rows:?}");
    // through another node, so that the frozen one coordinates its first write while it is frozen
    for node in [FROZEN, 1] {
        let each = rows.join(" ");
        let script =
            format!("for row in {each}; do K=t:$row:{node} {OPERATIONS} prepare || exit; done");
        run(0, "", &script).await;
    }
    let large = |text: &str| json!(text.repeat(100_000));
    put(&cluster.api(0), "large?consistency=all", &large("a")).await;

    volume.freeze();
    for node in [FROZEN, 1] {
        let api = cluster.api(node);
        put(&api, "large", &large("b")).await;
        for row in &rows {
            serves(&api, &HEALTH).await;
            run(node, row, &format!("{OPERATIONS} {row}")).await;
        }
        serves(&api, &PATHS).await;
        for script in SCRIPTS {
            run(node, "script", script).await;
        }
    }
    assert!(volume.thaw());
    cluster.replicas_converge(0, &["large".to_owned()]).await;
}

/// sled evicts pages that it has not written yet, and reading one of them waits for that write.
#[tokio::test]
#[ignore = "needs root"]
async fn a_frozen_disk_stops_no_read_of_a_table_that_exceeds_its_cache() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_STORAGE_CACHE_BYTES", "1MiB");
    let volume = Volume::mount(&mut cluster, FROZEN);
    cluster.form(3).await;
    let api = cluster.api(FROZEN);
    let keys: Vec<_> = (0..10_000).map(|n| format!("k{n}")).collect();
    // the second values are too large for the memtable
    for (keys, bytes) in [(&keys[..], 300), (&keys[..20], 5000)] {
        for batch in keys.chunks(100) {
            let entry = |key| json!({"key": key, "value": "x".repeat(bytes)});
            let body = json!({"entries": batch.iter().map(entry).collect::<Vec<_>>()});
            let reply = api.send(
                Method::POST,
                "/api/v1/batch/put?consistency=all",
                Some(&body),
            );
            assert_eq!(reply.await.expect("a response").status, 200);
        }
    }

    // it stays in the memtable, so its next write does not read sled
    put(&api, "last?consistency=all", &json!(0)).await;
    volume.freeze();
    put(&api, "last", &json!(1)).await;
    eventually("the node notices the stall", GENEROUS, async || {
        let waited = api.metric_sum("ringd_storage_write_wait_seconds").await?;
        holds(waited >= 0.5, "not yet")
    })
    .await;
    for node in [0, 1, FROZEN] {
        for batch in keys.chunks(100) {
            // makes the frozen replica read, which may refuse
            let body = json!({"keys": batch});
            let reply = api.send(
                Method::POST,
                "/api/v1/batch/get?consistency=all",
                Some(&body),
            );
            assert_ne!(reply.await.expect("a response").status, 400);
            let values = cluster.api(node).values(batch).await.expect("readable");
            assert!(values.iter().all(Option::is_some));
        }
        serves(&api, &HEALTH).await;
        serves(&cluster.api(node), &["/api/v1/data?prefix=k1"]).await;
    }
    assert!(volume.thaw());
    cluster.replicas_converge(0, &keys[..20]).await;
}

async fn readiness_becomes(api: &Api, status: u16) {
    eventually("/readyz changes", GENEROUS, async || {
        let reply = api.send(Method::GET, "/readyz", None).await?;
        holds(reply.status == status, reply.text())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn every_decision_knows_of_a_stuck_disk() {
    let mut cluster = Cluster::empty();
    let volumes = [1, FROZEN].map(|node| Volume::mount(&mut cluster, node));
    cluster.form(3).await;
    // the stuck node first
    let all: Vec<_> = endpoints(&cluster).into_iter().rev().collect();
    let (healthy, frozen) = (cluster.api(0), cluster.api(FROZEN));

    volumes[1].freeze();
    put(&healthy, "k", &json!(1)).await;
    readiness_becomes(&frozen, 503).await;
    serves(&frozen, &HEALTH).await;
    assert!(
        frozen
            .metric_sum("ringd_storage_stuck")
            .await
            .expect("metrics")
            > 0.0
    );
    let (check, doctor) = (
        ringmaster(&all, &["check"]).await,
        ringmaster(&all, &["doctor"]).await,
    );
    assert_eq!(check.code, Some(1), "{check:?}");
    let directory = cluster.data_dir(FROZEN).display().to_string();
    let names_disk = doctor.out.contains("DISK_STUCK") && doctor.out.contains(&directory);
    assert!(
        names_disk && !doctor.out.contains("ree space"),
        "{}",
        doctor.out
    );
    console_succeeds(&all, &["lock", "nightly", "--", "true"]).await;
    for plan in [&["node-1"][..], &["--rolling"], &["--clean"]] {
        let refused = ringmaster(&all, &[&["restart"], plan, &["--yes"]].concat()).await;
        assert_eq!(refused.code, Some(4), "{plan:?}: {refused:?}");
    }
    console_succeeds(&all, &["restart", "node-3", "--dry-run"]).await;

    // as on shared storage: a load balancer must keep some node
    volumes[0].freeze();
    assert_eq!(
        healthy
            .put("k", &json!(2))
            .await
            .expect("a response")
            .status,
        504
    );
    cluster.nodes[1]
        .logs(ringmaster_shared::event::EventCode::DiskStuck)
        .await;
    for api in cluster.apis() {
        readiness_becomes(&api, 200).await;
    }
    for command in [&["status"][..], &["wait", "--quorum", "--timeout", "1"]] {
        let ended = ringmaster(&all, command).await;
        assert_ne!(ended.code, Some(0), "{ended:?}");
    }

    assert!(volumes.iter().all(Volume::thaw));
    console_succeeds(&all, &["wait"]).await;
    cluster.replicas_converge(0, &["k".to_owned()]).await;
}
