//! New certificates, CAs and tokens, without a restart.

use std::{fs, path::Path};

use reqwest::Method;
use ringmaster_shared::event::EventCode;
use ringmaster_shared::{api::watch::WatchEvent, error::ErrorCode};
use test_support::{
    access::{AccessFiles, client},
    client::Api,
    cluster::Cluster,
    load::{GENTLE, Load},
    wait::{GENEROUS, eventually, same},
};

const NODES: usize = 3;

/// Replaces files of a node one after the other, as a person would.
fn replace(files: &AccessFiles, n: usize, from: &[(&str, &str)]) {
    for (source, name) in from {
        let to = files.path(&format!("certs/node-{n}/{name}"));
        let source = files.path(source);
        // keeps the mode
        fs::copy(source, to.with_extension("new")).expect("copied");
        fs::rename(to.with_extension("new"), to).expect("renamed");
    }
}

async fn loaded(cluster: &Cluster, times: usize) {
    for i in 0..NODES {
        let api = cluster.api(i);
        eventually("new certificates are in use", GENEROUS, async || {
            let loaded = api.events(&[EventCode::CertificateLoaded]).await?;
            same("times", &loaded.len(), &times)
        })
        .await;
    }
}

fn join(files: &AccessFiles, cas: &[&str], to: &str) {
    let all: String = cas
        .iter()
        .map(|ca| fs::read_to_string(files.path(ca)).expect("read"))
        .collect();
    fs::write(files.path(to), all).expect("written");
}

#[tokio::test]
async fn the_ca_is_replaced_without_a_failed_request() {
    let files = AccessFiles::create(NODES);
    files.issue("new", NODES);
    join(&files, &["certs/ca.crt", "new/ca.crt"], "both.crt");
    fs::copy(files.path("both.crt"), files.path("certs/ca.crt")).expect("copied");
    let cluster = Cluster::start_secure(NODES, &files).await;
    let apis = cluster.apis();
    let load = Load::start(&apis, GENTLE);

    for n in 1..=NODES {
        replace(&files, n, &[("both.crt", "ca.crt")]);
    }
    loaded(&cluster, 1).await;
    for n in 1..=NODES {
        let (certificate, key) = (
            format!("new/node-{n}/tls.crt"),
            format!("new/node-{n}/tls.key"),
        );
        replace(&files, n, &[(&certificate, "tls.crt"), (&key, "tls.key")]);
    }
    loaded(&cluster, 2).await;
    for n in 1..=NODES {
        replace(&files, n, &[("new/ca.crt", "ca.crt")]);
    }
    loaded(&cluster, 3).await;
    load.end_without_loss().await;

    let only_new = client(&files.path("new/ca.crt"), Some(files.path("admin.token")));
    let api = Api::secure(only_new, cluster.nodes[0].port);
    assert_eq!(
        api.status().await.expect("trusted").replication.alive_nodes,
        NODES
    );
}

/// Writes the tokens file without the token of this name.
pub fn remove_token(file: &Path, name: &str) {
    let text = fs::read_to_string(file).expect("read");
    let header = format!("[{name}]");
    let mut tables: Vec<&str> = text.split_inclusive("\n\n").collect();
    tables.retain(|table| !table.trim_start().starts_with(&header));
    fs::write(file, tables.concat()).expect("written");
    assert!(!fs::read_to_string(file).expect("read").contains(&header));
}

#[tokio::test]
async fn tokens_are_added_and_removed_while_the_node_runs() {
    let files = AccessFiles::create(1);
    files.add_token("old", &["--read", "*"]);
    let cluster = Cluster::start_secure(1, &files).await;
    let port = cluster.nodes[0].port;
    let read = async |token: &str| {
        let api = Api::secure(files.client(Some(token)), port);
        let reply = api.send(Method::GET, "/api/v1/data/k", None).await;
        reply.expect("response")
    };
    let reads = async |token: &str| read(token).await.status;
    assert_eq!(reads("old").await, 404);
    let watching = Api::secure(files.client(Some("old")), port);
    let mut stream = watching.synced_stream("prefix=").await;
    remove_token(&files.path("tokens.toml"), "old");
    files.add_token("new", &["--read", "*"]);
    eventually("the new tokens are in use", GENEROUS, async || {
        same(
            "status",
            &[reads("old").await, reads("new").await],
            &[401, 404],
        )
    })
    .await;
    let refused = read("old").await.error().error;
    assert!(refused.contains("unknown to this node"), "{refused}");
    let is_revoked = |event: &_| {
        matches!(
            event,
            WatchEvent::Error {
                code: ErrorCode::NotAuthenticated,
                ..
            }
        )
    };
    stream.until(is_revoked).await;
    assert_eq!(stream.next().await, None);
}
