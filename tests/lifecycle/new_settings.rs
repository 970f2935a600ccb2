//! Every setting, changed on all nodes, with every kind of restart: the exit code is true, and no node or key is lost.

use std::{collections::HashMap, fs, net::TcpListener, path::PathBuf};

use reqwest::Method;
use ringmaster_shared::{member::Lifecycle, settings::SETTINGS};
use serde_json::json;
use test_support::{
    binaries::{binaries, write_program},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::{Node, copy_dir},
    port::free_port,
    restarts::{ByHand, KEYS, same_cluster_with_data},
    wait::{GENEROUS, eventually, same},
};

const SINGLE: &[&str] = &["restart", "node-1", "--yes"];
const STANDBY: &[&str] = &["standby", "node-1", "--yes"];
const ROLLING: &[&str] = &["restart", "--rolling", "--pause", "0s", "--yes"];
const CLEAN: &[&str] = &["restart", "--clean", "--yes"];
const ALL: &[&[&str]] = &[SINGLE, STANDBY, ROLLING, CLEAN];

/// Any restart applies these.
const ORDINARY: &str = r#"
redis_overlap = true
zone = "other"
allowed_hosts = "ring.example.com"
join = "manual"
existing_cluster = true
wait_after_leave = true
replication_factor = 2
log_format = "json"
log_level = "warn"
limits.connections = 900
limits.requests = 100
limits.feeds = 10
limits.watchers = 100
limits.watch_bytes = "64MiB"
limits.threads = 3
limits.background_share = 20
limits.value_bytes = "2MiB"
limits.body_bytes_total = "128MiB"
limits.header_timeout = "20s"
limits.body_timeout = "40s"
limits.request_timeout = "7s"
limits.drain_timeout = "12s"
storage.cache_bytes = "70MiB"
storage.segment_bytes = "2MiB"
storage.hint_bytes = "32MiB"
storage.reserve_bytes = "2MiB"
storage.min_free_bytes = "16MiB"
storage.hint_max_age = "60m"
storage.tombstone_grace = "20m"
gossip.interval = "150ms"
gossip.fanout = 2
gossip.probe_interval = "2s"
gossip.probe_timeout = "900ms"
gossip.indirect_probes = 2
gossip.suspicion_mult = 5
gossip.suspicion_max_mult = 5
gossip.awareness_max = 4
gossip.retransmit_mult = 5
gossip.push_pull_interval = "10s"
gossip.reconnect_interval = "2s"
gossip.packet_bytes = 1200
"#;

/// These have their own cases below.
const SPECIAL: &str =
    "node_id port redis_port data_dir bind advertise seed_node seed_nodes adopt copy";
/// The manual has a procedure for each of these, which other tests follow.
const BY_PROCEDURE: &str = "discovery_service tls_dir tokens_file enforce_access \
    gossip.keyring_file gossip.verify_incoming gossip.verify_outgoing";

#[test]
fn every_setting_has_a_case() {
    let all = format!("{ORDINARY} {SPECIAL} {BY_PROCEDURE}");
    for key in SETTINGS.iter().map(|setting| setting.key) {
        assert!(all.split_whitespace().any(|word| word == key), "{key}");
    }
}

/// Nodes that take all their settings from files. The first has no seed.
async fn start(count: usize) -> Cluster {
    let mut cluster = Cluster::empty();
    let ringd = binaries().ringd.display();
    let script = format!(
        r#"#!/bin/bash
[[ $3 == --data-dir=* ]] && set -- --config "${{3#--data-dir=}}.toml"
hook=${{!#}}.hook
[[ -e $hook ]] && . "$hook"
exec -a "$0" '{ringd}' "$@"
"#
    );
    let program = cluster.install(&binaries().ringd);
    write_program(script, &program);
    cluster.prepare(count);
    edit(&cluster, |_| String::new());
    for i in 0..count {
        cluster.run(i, &[]).await;
    }
    cluster.all_agree().await;
    cluster.seed_keys(KEYS).await;
    cluster
}

/// Writes the file of each node: its usual settings, overridden by `changes`.
fn edit(cluster: &Cluster, changes: impl Fn(&Node) -> String) {
    for node in &cluster.nodes {
        let (dir, mut text) = (node.data_dir(), changes(node));
        for (key, value) in [
            ("node_id", node.id.clone()),
            ("port", node.port.to_string()),
            ("data_dir", dir.display().to_string()),
            ("seed_node", cluster.nodes[0].address()),
        ] {
            if !text.lines().any(|line| line.starts_with(key)) {
                text.extend([format!("\n{key} = '{value}'")]);
            }
        }
        fs::create_dir_all(dir.parent().expect("a parent")).expect("created");
        fs::write(dir.with_extension("toml"), text).expect("written");
    }
}

fn other_directory(node: &Node) -> String {
    format!("data_dir = '{}.new'", node.data_dir().display())
}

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

async fn write(api: &Api, key: &str) {
    let reply = api.put(key, &json!(1)).await.expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn succeeds(cluster: &Cluster, command: &[&str]) {
    let ended = ringmaster(&endpoints(cluster), command).await;
    assert_eq!(ended.code, Some(0), "{command:?}: {ended:?}");
}

async fn fails(cluster: &Cluster, command: &[&str], why: &str) {
    let ended = ringmaster(&endpoints(cluster), command).await;
    let names_reason = ended.out.contains(why) || ended.err.contains(why);
    assert!(
        ended.code != Some(0) && names_reason,
        "{command:?}, {why}: {ended:?}"
    );
}

/// No node may stop.
async fn refuses(cluster: &Cluster, commands: &[&[&str]], why: &str) {
    let before = cluster.statuses().await;
    for command in commands {
        fails(cluster, command, why).await;
    }
    for (old, new) in before.iter().zip(cluster.statuses().await) {
        assert_eq!(new.node.generation, old.node.generation, "{why}");
    }
}

#[tokio::test]
async fn every_restart_applies_ordinary_settings() {
    for command in [SINGLE, ROLLING, CLEAN] {
        let mut cluster = start(3).await;
        let before = cluster.statuses().await;
        let seeds = endpoints(&cluster).join(",");
        edit(&cluster, |node| {
            let (port, redis) = (node.port, free_port());
            format!(
                "{ORDINARY}redis_port = {redis}\nadvertise = '127.0.0.1:{port}'\nseed_nodes = '{seeds}'\nadopt = true"
            )
        });
        succeeds(&cluster, command).await;
        cluster.agree().await;
        let after = cluster.statuses().await;
        let changed = after.iter().filter(|s| s.node.redis_port.is_some());
        assert_eq!(changed.count(), if command == SINGLE { 1 } else { 3 });
        same_cluster_with_data(&cluster, &before).await;
    }
}

#[tokio::test]
async fn no_node_stops_for_settings_that_would_lose_it() {
    let cluster = start(3).await;
    let port = free_port();
    let _taken = [("127.0.0.1", port), ("127.0.0.2", cluster.nodes[0].port)]
        .map(|at| TcpListener::bind(at).expect("a port"));
    for (change, why) in [
        ("unknown = 1", "unknown key"),
        ("node_id = 'other'", "could not start again"),
        ("bind = '127.0.0.2'", "cannot listen on port"),
        (&format!("port = {port}"), "cannot listen on port"),
        (&format!("redis_port = {port}"), "cannot listen on port"),
        ("copy = 'trial'", "out of its cluster"),
    ] {
        edit(&cluster, |_| change.to_owned());
        refuses(&cluster, ALL, why).await;
    }
    edit(&cluster, other_directory);
    refuses(&cluster, ALL, "data_dir would be empty").await;
    // node-2 has a seed now, but would have none
    edit(&cluster, |node| other_directory(node) + "\nseed_node = []");
    refuses(
        &cluster,
        &[&["restart", "node-2", "--yes"]],
        "data_dir would be empty",
    )
    .await;
}

#[tokio::test]
async fn only_a_single_restart_changes_the_address() {
    for count in [1, 3] {
        let mut cluster = start(count).await;
        let before = cluster.statuses().await;
        let port = free_port();
        for change in ["bind = '127.0.0.2'".to_owned(), format!("port = {port}")] {
            edit(&cluster, |_| change.clone() + "\nseed_node = []");
            refuses(&cluster, &[CLEAN], "its address would change").await;
            if count > 1 {
                refuses(&cluster, &[ROLLING], "its address would change").await;
            }
        }
        succeeds(&cluster, SINGLE).await;
        cluster.nodes[0].port = port;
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
        let ports: HashMap<_, _> = cluster.nodes.iter().map(|n| (&n.id, free_port())).collect();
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
    edit(&cluster, other_directory);
    let pause = Pause::before(Run::CheckOfOrder, &cluster.nodes[0]);
    let end_standby = pause.during(start_and_write(&cluster));
    let api = cluster.api(0);
    let (before, ()) = tokio::join!(api.begin_restart(), end_standby);
    let after = api.restarted(&before).await;
    assert_eq!(api.value("late").await.expect("read"), Some(json!(1)));
    assert!(after.restart_failure.is_some(), "{after:?}");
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

/// As after an unmount, or when nodes of 0.5.0 restart with a new binary and a wrong `data_dir`.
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
    cluster.nodes[0].exits_with(2).await;
    for node in &cluster.nodes[1..] {
        node.prints("check its data_dir").await;
    }
    edit(&cluster, other_directory);
    for node in &mut cluster.nodes[1..] {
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
