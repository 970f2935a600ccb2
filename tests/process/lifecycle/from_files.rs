//! Nodes that run from config files, and the commands that restart them.

use std::{fs, path::Path};

use serde_json::json;
use test_support::{
    binaries::{binaries, write_program},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::Node,
    restarts::KEYS,
};

pub const SINGLE: &[&str] = &["restart", "node-1", "--yes"];
pub const STANDBY: &[&str] = &["standby", "node-1", "--yes"];
pub const ROLLING: &[&str] = &["restart", "--rolling", "--pause", "0s", "--yes"];
pub const CLEAN: &[&str] = &["restart", "--clean", "--yes"];

/// Nodes that take all their settings from files. The first has no seed.
pub async fn start(count: usize) -> Cluster {
    start_with(count, &binaries().ringd).await
}

pub async fn start_with(count: usize, ringd: &Path) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.install(&binaries().ringd);
    cluster.prepare(count);
    install(&cluster, ringd);
    edit(&cluster, |_| String::new());
    for i in 0..count {
        cluster.run(i, &[]).await;
    }
    cluster.all_agree().await;
    cluster.seed_keys(KEYS).await;
    cluster
}

/// Makes the nodes' binary a script that replaces their flags with their config file, and then runs `ringd`.
pub fn install(cluster: &Cluster, ringd: &Path) {
    let script = format!(
        r#"#!/bin/bash
for flag; do [[ $flag == --data-dir=* ]] && set -- --config "${{flag#--data-dir=}}.toml"; done
hook=${{!#}}.hook
[[ -e $hook ]] && . "$hook"
exec -a "$0" '{}' "$@"
"#,
        ringd.display()
    );
    write_program(script, cluster.nodes[0].program());
}

/// Writes the file of each node: its usual settings, overridden by `changes`.
pub fn edit(cluster: &Cluster, changes: impl Fn(&Node) -> String) {
    for node in &cluster.nodes {
        let (dir, mut text) = (node.data_dir(), changes(node));
        for (key, value) in [
            ("node_id", node.id.clone()),
            ("port", node.port.to_string()),
            ("data_dir", dir.display().to_string()),
            ("seed_node", cluster.nodes[0].address()),
        ] {
            if !text.lines().any(|line| line.split(' ').next() == Some(key)) {
                text.extend([format!("\n{key} = '{value}'")]);
            }
        }
        fs::create_dir_all(dir.parent().expect("a parent")).expect("created");
        fs::write(dir.with_extension("toml"), text).expect("written");
    }
}

pub fn other_directory(node: &Node) -> String {
    format!("data_dir = '{}.new'", node.data_dir().display())
}

pub async fn write(api: &Api, key: &str) {
    let reply = api.put(key, &json!(1)).await.expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

pub async fn succeeds(cluster: &Cluster, command: &[&str]) {
    let ended = ringmaster(&endpoints(cluster), command).await;
    assert_eq!(ended.code, Some(0), "{command:?}: {ended:?}");
}

pub async fn fails(cluster: &Cluster, command: &[&str], why: &str) {
    let ended = ringmaster(&endpoints(cluster), command).await;
    let names_reason = ended.out.contains(why) || ended.err.contains(why);
    assert!(
        ended.code != Some(0) && names_reason,
        "{command:?}, {why}: {ended:?}"
    );
}

/// No node may stop.
pub async fn refuses(cluster: &Cluster, commands: &[&[&str]], why: &str) {
    let before = cluster.statuses().await;
    for command in commands {
        fails(cluster, command, why).await;
    }
    for (old, new) in before.iter().zip(cluster.statuses().await) {
        assert_eq!(new.node.generation, old.node.generation, "{why}");
    }
}
