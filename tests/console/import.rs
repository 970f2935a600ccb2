//! `ringmaster import` with what etcd and Consul export.

use std::{fs, process::Command};

use anyhow::Context;
use test_support::{
    cluster::Cluster,
    command::{endpoints, succeeds},
    registry,
    wait::{GENEROUS, eventually},
};

/// Runs a tool of a registry until it succeeds, because the registry may still start.
async fn tool(program: &str, args: &[&str]) -> Vec<u8> {
    let what = format!("{program} {}", args.join(" "));
    eventually(&what, GENEROUS, async || {
        let ended = Command::new(program).args(args).output().expect("it runs");
        let is_done = ended.status.success();
        is_done
            .then_some(ended.stdout)
            .with_context(|| String::from_utf8_lossy(&ended.stderr).into_owned())
    })
    .await
}

/// Imports a file into a new cluster; returns its export.
async fn imported(content: &[u8]) -> String {
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("keys.json");
    fs::write(&file, content).expect("written");
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    succeeds(&all, &["import", file.to_str().expect("UTF-8"), "--yes"]).await;
    succeeds(&all, &["export", "app/"]).await.out
}

const CONF: &str = r#"{"key":"app/conf","value":{"a":1}}"#;

#[tokio::test]
async fn keys_of_etcd_are_imported() {
    let Some(etcd) = registry::etcd(None) else {
        return;
    };
    let endpoint = format!("--endpoints={}", etcd.address());
    for (key, value) in [
        ("app/conf", r#"{"a": 1}"#),
        ("app/empty", ""),
        ("app/long", "12345678901234567890123"),
        ("app/text", "two\nlines"),
    ] {
        tool("etcdctl", &[&endpoint, "put", key, value]).await;
    }
    let keys = tool("etcdctl", &[&endpoint, "get", "", "--prefix", "-w", "json"]).await;
    let wants = [
        CONF,
        r#"{"key":"app/empty","value":""}"#,
        r#"{"key":"app/long","value":12345678901234567890123}"#,
        r#"{"key":"app/text","value":"two\nlines"}"#,
    ];
    assert_eq!(imported(&keys).await, wants.join("\n") + "\n");
}

#[tokio::test]
async fn keys_of_consul_are_imported() {
    let Some(consul) = registry::consul("") else {
        return;
    };
    let address = format!("-http-addr={}", consul.address());
    for (key, value) in [
        ("app/", ""),
        ("app/conf", r#"{"a": 1}"#),
        ("app/text", "hello"),
    ] {
        tool("consul", &["kv", "put", &address, key, value]).await;
    }
    let keys = tool("consul", &["kv", "export", &address]).await;
    let wants = [CONF, r#"{"key":"app/text","value":"hello"}"#];
    assert_eq!(imported(&keys).await, wants.join("\n") + "\n");
}
