//! Changed settings that would lose a node or its data, and edits that race with a restart.

use std::{collections::HashMap, fs, net::TcpListener, path::PathBuf};

use reqwest::Method;
use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::{Node, copy_dir},
    port::free_port,
    restarts::{ByHand, same_cluster_with_data},
    wait::{GENEROUS, eventually, same},
};

use super::from_files::{
    CLEAN, ROLLING, SINGLE, STANDBY, edit, fails, other_directory, refuses, start, succeeds, write,
};

const ALL: &[&[&str]] = &[SINGLE, STANDBY, ROLLING, CLEAN];

/// The runs of a node's binary during one restart, in their order.
#[derive(Debug, Clone, Copy)]
enum Run {
    CheckOfOrder = 1,
    CheckAfterShutdown,
    NewProcess,
}

/// Makes `node` execute `script` before that run of its next restart. Returns the file that `$hook` names.
fn set_hook(node: &Node, run: Run, script: &str) -> PathBuf {
    let (hook, run) = (node.data_dir().with_extension("toml.hook"), run as u8);
    let text = format!(
        r#"echo >>"$hook.runs"; if (($(wc -l <"$hook.runs") == {run})); then {script}; fi"#
    );
    fs::write(&hook, text).expect("written");
    hook
}

/// Holds a restart at a chosen point, so that a test decides the order of a race.
struct Pause(PathBuf);

impl Pause {
    fn before(run: Run, node: &Node) -> Self {
        let waits = r#": >"$hook.waits"; while [[ -e $hook ]]; do sleep 0.01; done"#;
        Self(set_hook(node, run, waits))
    }

    /// Runs `action` once the node has paused, and then lets the node continue.
    async fn during<T>(self, action: impl Future<Output = T>) -> T {
        eventually("the node pauses", GENEROUS, async || {
            Ok(self.0.with_extension("hook.waits").metadata()?)
        })
        .await;
        let result = action.await;
        fs::remove_file(&self.0).expect("removed");
        result
    }
}

/// A free port by node ID. Nodes test their new ports at the same time, so they cannot share one.
fn new_ports(cluster: &Cluster) -> HashMap<String, u16> {
    let ids = cluster.nodes.iter().map(|node| node.id.clone());
    ids.map(|id| (id, free_port())).collect()
}

/// Puts the first node into standby, and copies its data to [`other_directory`].
async fn copy_in_standby(cluster: &Cluster) {
    succeeds(cluster, STANDBY).await;
    let dir = cluster.data_dir(0);
    copy_dir(&dir, &dir.with_extension("new"));
}

/// Ends the standby of the first node, and writes a key that its copy lacks.
async fn start_and_write(cluster: &Cluster) {
    let api = cluster.api(0);
    api.order("start", Lifecycle::Serving).await;
    write(&api, "late").await;
}

#[tokio::test]
async fn no_node_stops_for_settings_that_would_lose_it() {
    let cluster = start(3).await;
    let port = free_port();
    let _taken = [("127.0.0.1", port), ("127.0.0.2", cluster.nodes[0].port)]
        .map(|at| TcpListener::bind(at).expect("a port"));
    for (change, why) in [
        ("unknown = 1", "unknown key"),
        ("node_id = 'other'", "would not be able to start"),
        ("bind = '127.0.0.2'", "cannot listen on port"),
        (&format!("port = {port}"), "cannot listen on port"),
        (&format!("redis_port = {port}"), "cannot listen on port"),
        ("copy = 'trial'", "out of its cluster"),
    ] {
        edit(&cluster, |_| change.to_owned());
        refuses(&cluster, ALL, why).await;
    }
    edit(&cluster, other_directory);
    refuses(&cluster, &[CLEAN], "data_dir would be empty").await;
}

#[tokio::test]
async fn only_a_single_restart_changes_the_address() {
    for count in [1, 3] {
        let mut cluster = start(count).await;
        let before = cluster.statuses().await;
        let ports = new_ports(&cluster);
        let new_bind = |_: &Node| "bind = '127.0.0.2'".to_owned();
        let new_port = |node: &Node| format!("port = {}", ports[&node.id]);
        for change in [&new_bind as &dyn Fn(&Node) -> String, &new_port] {
            edit(&cluster, |node| change(node) + "\nseed_node = []");
            refuses(&cluster, &[CLEAN], "its address would change").await;
            if count > 1 {
                refuses(&cluster, &[ROLLING], "its address would change").await;
            }
        }
        succeeds(&cluster, SINGLE).await;
        cluster.nodes[0].port = ports["node-1"];
        same_cluster_with_data(&cluster, &before).await;
    }
}

#[tokio::test]
async fn a_standby_names_the_new_address_at_which_the_node_starts() {
    let mut cluster = start(3).await;
    let before = cluster.statuses().await;
    let port = free_port();
    edit(&cluster, |_| format!("port = {port}\nseed_node = []"));
    let standby = ringmaster(&endpoints(&cluster), STANDBY).await;
    cluster.nodes[0].port = port;
    let new = cluster.nodes[0].address();
    let names_command = standby.out.contains(&format!("ringmaster -e {new} start"));
    assert!(standby.code == Some(0) && names_command, "{standby:?}");
    let started = ringmaster(&[new], &["start"]).await;
    assert_eq!(started.code, Some(0), "{started:?}");
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_start_fails_if_its_standby_kept_the_old_settings() {
    let cluster = start(1).await;
    set_hook(&cluster.nodes[0], Run::CheckAfterShutdown, "exit 1");
    succeeds(&cluster, STANDBY).await;
    fails(&cluster, &["start"], "kept the old binary and settings").await;
    cluster.reads_seeded_keys(0).await;
}

#[tokio::test]
async fn nodes_that_lose_the_race_for_a_redis_port_serve_without_it() {
    for (run, why) in [
        (Run::CheckAfterShutdown, "kept the old binary and settings"),
        (Run::NewProcess, "its Redis port is closed"),
    ] {
        let cluster = start(3).await;
        let before = cluster.statuses().await;
        let ports = new_ports(&cluster);
        edit(&cluster, |node| format!("redis_port = {}", ports[&node.id]));
        let has_redis = async || -> Vec<bool> {
            let all = cluster.statuses().await;
            all.iter().map(|s| s.node.redis_port.is_some()).collect()
        };
        let [take_first, take_third] = [&cluster.nodes[0], &cluster.nodes[2]].map(|node| {
            let at = ("127.0.0.1", ports[&node.id]);
            Pause::before(run, node).during(async move { TcpListener::bind(at).expect("a port") })
        });
        let all = endpoints(&cluster);
        let (ended, _first, _third) = tokio::join!(ringmaster(&all, CLEAN), take_first, take_third);
        let failure = ended.err.lines().last().unwrap_or_default();
        assert!(
            ended.code == Some(1) && failure.contains(why),
            "{run:?}: {ended:?}"
        );
        assert_eq!(has_redis().await, [false, true, false], "{run:?}");
        let is_named = ["node-1", "node-2", "node-3"].map(|id| failure.contains(id));
        assert_eq!(is_named, [true, false, true], "{failure}");
        same_cluster_with_data(&cluster, &before).await;

        edit(&cluster, |_| format!("redis_port = {}", free_port()));
        succeeds(&cluster, ROLLING).await;
        assert_eq!(has_redis().await, [true; 3], "{run:?}");
    }
}

#[tokio::test]
async fn a_lone_node_takes_a_copy_of_its_directory_only_in_standby() {
    let cluster = start(1).await;
    let before = cluster.statuses().await;
    copy_in_standby(&cluster).await;
    edit(&cluster, other_directory);
    succeeds(&cluster, SINGLE).await;
    same_cluster_with_data(&cluster, &before).await;
    write(&cluster.api(0), "late").await;

    edit(&cluster, |_| String::new());
    refuses(
        &cluster,
        &[SINGLE, STANDBY, CLEAN],
        "lacks the latest writes",
    )
    .await;
    let mut other = Cluster::empty();
    other.prepare(2);
    other.run(1, &[]).await;
    other.nodes[1].serves().await;
    let order = json!({"seeds": [other.nodes[1].address()]});
    let merge = cluster.api(0).request(Method::POST, "/api/v1/admin/adopt");
    let response = merge.json(&order).send().await.expect("a response");
    let text = response.text().await.expect("a body");
    assert!(text.contains("lacks the latest writes"), "{text}");

    edit(&cluster, other_directory);
    succeeds(&cluster, STANDBY).await;
    edit(&cluster, |_| String::new());
    refuses(&cluster, &[SINGLE], "lacks the latest writes").await;
    edit(&cluster, other_directory);
    fs::remove_dir_all(cluster.data_dir(0).with_extension("new")).expect("removed");
    refuses(&cluster, &[SINGLE], "data_dir would be empty").await;
}

#[tokio::test]
async fn a_copy_is_not_used_if_the_standby_ends_during_the_check() {
    let cluster = start(1).await;
    copy_in_standby(&cluster).await;
    let pause = Pause::before(Run::CheckOfOrder, &cluster.nodes[0]);
    let end_standby = pause.during(async {
        start_and_write(&cluster).await;
        edit(&cluster, other_directory);
    });
    tokio::join!(
        fails(&cluster, SINGLE, "lacks the latest writes"),
        end_standby
    );
    assert_eq!(
        cluster.api(0).value("late").await.expect("read"),
        Some(json!(1))
    );
}

#[tokio::test]
async fn an_automatic_merge_takes_no_copy_that_an_earlier_check_accepted() {
    let (cluster, mut other) = (start(1).await, Cluster::empty());
    other.prepare(2);
    other.run(1, &[]).await;
    other.nodes[1].serves().await;
    // a lone node without data would merge into the first cluster instead
    write(&other.api(1), "own").await;
    other.nodes[1].stop().await;
    let adopts = format!("adopt = true\nseed_node = '{}'\n", other.nodes[1].address());
    edit(&cluster, |_| adopts.clone());
    copy_in_standby(&cluster).await;
    edit(&cluster, |node| adopts.clone() + &other_directory(node));
    let (api, order) = (cluster.api(0), json!({"check_only": true}));
    let check = api.send(Method::POST, "/api/v1/admin/restart", Some(&order));
    assert_eq!(check.await.expect("a response").status, 200);
    start_and_write(&cluster).await;

    other.nodes[1].start(&[]);
    eventually("the merge brings the key", GENEROUS, async || {
        same("late", &other.api(1).value("late").await?, &Some(json!(1)))
    })
    .await;
}

#[tokio::test]
async fn a_directory_that_changes_after_the_check_is_not_used() {
    let cluster = start(1).await;
    let before = cluster.statuses().await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    edit(&cluster, other_directory);
    restart.standby().await;
    restart.start().await;
    same_cluster_with_data(&cluster, &before).await;
    assert!(cluster.statuses().await[0].node.restart_failure.is_some());
}

/// As after an unmount.
#[tokio::test]
async fn nodes_that_return_without_data_found_no_cluster() {
    let mut cluster = start(3).await;
    let before = cluster.statuses().await;
    let mut restarts = Vec::new();
    for api in cluster.apis() {
        restarts.push(ByHand::quiesce(api).await);
    }
    for dir in cluster.nodes.iter().map(Node::data_dir) {
        fs::rename(&dir, dir.with_extension("new")).expect("moved");
    }
    for restart in &restarts {
        restart.standby().await;
    }
    for restart in &restarts {
        restart.lease("end", 1).await;
    }
    for node in &cluster.nodes {
        node.prints("check its data_dir").await;
    }
    edit(&cluster, other_directory);
    for node in &mut cluster.nodes {
        node.stop().await;
    }
    for node in &mut cluster.nodes {
        node.start(&[]);
    }
    for api in cluster.apis() {
        api.becomes(Lifecycle::Serving).await;
    }
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}
