//! The shell recipes that react to changes, while their node is killed.

use std::fs;

use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{bash, wait},
    markdown::blocks_in,
    program::Program,
    wait::{GENEROUS, eventually, holds, same},
};

const PAGE: &str = include_str!("../../../docs/using/recipes.md");
const LOCKS: &str = include_str!("../../../docs/using/locks.md");
/// Logs its configuration at each SIGHUP.
const SERVICE: &str = "trap 'cat app.conf - <<<\"\" >> loaded' HUP
    echo $$ > app.pid
    while :; do sleep 600 & wait $!; done";

#[tokio::test]
async fn a_service_is_reloaded_at_each_change() {
    let mut cluster = Cluster::start(3).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| dir.path().join(name);
    let start = |script: &str, log: &str| {
        let mut shell = bash(&cluster, script);
        Program::start_group(shell.current_dir(&dir).as_std_mut(), &path(log))
    };
    let has_loaded = async |configurations: &[&str]| {
        eventually("a reload", GENEROUS, async || {
            let loaded = fs::read_to_string(path("loaded"))?;
            same("loaded", &loaded, &(configurations.join("\n") + "\n"))
        })
        .await;
    };
    let versions = ["true", "null", "1234567890123456789", "a: b", "a = 1\n"];
    run(&cluster, "ringmaster put config/app true").await;
    let _service = start(SERVICE, "service.log");
    eventually("the service runs", GENEROUS, async || {
        holds(!fs::read(path("app.pid"))?.is_empty(), "no process ID")
    })
    .await;
    let _recipe = start(blocks_in(PAGE, "Reload a service")[0], "recipe.log");
    has_loaded(&versions[..1]).await;

    let failed = cluster.node_with_watcher().await;
    cluster.nodes[failed].kill9();
    for (i, version) in versions.iter().enumerate().skip(1) {
        let raw = if version.ends_with('\n') { "--raw" } else { "" };
        let put = format!("until ringmaster put {raw} config/app '{version}'; do sleep 0.1; done");
        run(&cluster, &put).await;
        has_loaded(&versions[..=i]).await;
        // keeps the file, and reloads nothing
        run(&cluster, "ringmaster del config/app").await;
    }
}

async fn run(cluster: &Cluster, script: &str) -> String {
    let node = format!("http://{}", cluster.nodes[0].address());
    let ended = wait(
        bash(cluster, script)
            .env("N", node)
            .spawn()
            .expect("bash starts"),
    )
    .await;
    assert_eq!(ended.code, Some(0), "{script}: {ended:?}");
    ended.out
}

#[tokio::test]
async fn functions_return_the_stored_value() {
    let cluster = Cluster::start(1).await;
    let counters = blocks_in(LOCKS, "Counters, locks and sequences in bash")[0];
    let functions = [blocks_in(PAGE, "Wait for a key")[0], counters].concat();
    for (value, call, printed) in [
        ("false", "wait_for k", "false\n"),
        ("--raw bytes", "wait_for k", "bytes"),
        ("1234567890123456789", "wait_for k", "1234567890123456789\n"),
        ("1234567890123456789", "count k", "1234567890123456790\n"),
        ("false", "count k; echo $?; count new", "2\n1\n"),
    ] {
        let script = format!("{functions}\nringmaster put k {value} >&2; {call}");
        assert_eq!(run(&cluster, &script).await, printed);
    }
}

#[tokio::test]
async fn a_script_waits_for_a_key_across_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let function = blocks_in(PAGE, "Wait for a key")[0];
    let script = format!("{function}\nwait_for 'services/d b'; wait_for 'services/d b'");
    let node = format!("http://{}", cluster.nodes[0].address());
    let shell = bash(&cluster, &script).env("N", node).spawn();
    cluster.api(0).counts_watchers(1).await;
    cluster.nodes[0].kill9();
    cluster.run(0, &[]).await;
    cluster.api(0).counts_watchers(1).await;
    let address = json!("10.0.0.7:5432");
    cluster
        .write(0, "services%2Fd%20b", &address, GENEROUS)
        .await;
    let ended = wait(shell.expect("bash starts")).await;
    assert_eq!(ended.out, "10.0.0.7:5432\n".repeat(2), "{ended:?}");
}
