//! The shell recipes that react to changes, while their node is killed.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{bash, wait},
    markdown::blocks_in,
    program::Program,
    wait::{GENEROUS, eventually, holds, same},
};

const PAGE: &str = include_str!("../../docs/using/recipes.md");
/// Logs its configuration at each SIGHUP.
const SERVICE: &str = "trap 'jq -c . app.json >> loaded' HUP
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
    let has_loaded = async |configurations: &[Value]| {
        let lines: Vec<String> = configurations.iter().map(|c| format!("{c}\n")).collect();
        eventually("a reload", GENEROUS, async || {
            same(
                "loaded",
                &fs::read_to_string(path("loaded"))?,
                &lines.concat(),
            )
        })
        .await;
    };
    let versions = [1, 2, 3].map(|workers| json!({"workers": workers}));
    cluster
        .write(0, "config%2Fapp", &versions[0], GENEROUS)
        .await;
    let _service = start(SERVICE, "service.log");
    eventually("the service runs", GENEROUS, async || {
        holds(!fs::read(path("app.pid"))?.is_empty(), "no process ID")
    })
    .await;
    let _recipe = start(blocks_in(PAGE, "Reload a service")[0], "recipe.log");
    has_loaded(&versions[..1]).await;

    let failed = cluster.node_with_watcher().await;
    let other = (failed + 1) % 3;
    cluster.nodes[failed].kill9();
    cluster
        .write(other, "config%2Fapp", &versions[1], GENEROUS)
        .await;
    has_loaded(&versions[..2]).await;

    let api = cluster.api(other);
    let deleted = api.send(Method::DELETE, "/api/v1/data/config%2Fapp", None);
    assert_eq!(deleted.await.expect("a response").status, 200);
    eventually("the command runs for the delete", GENEROUS, async || {
        Ok(fs::metadata(path("app.json.new"))?)
    })
    .await;
    cluster
        .write(other, "config%2Fapp", &versions[2], GENEROUS)
        .await;
    has_loaded(&versions).await;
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
