//! TLS and tokens.

use std::{cell::Cell, fs};

use ringmaster_client::admin::NODE_NAME;
use serde_json::{Value, json};
use test_support::{access::AccessFiles, cluster::Cluster};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use crate::{
    cases::open,
    driver::{self, Handle, Language},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn a_burst_with_tls_in_node_shares_its_connections() {
    // on a busy machine, reads time out and take new connections
    assert!(connections_of_a_burst(&driver::start(Language::Node)).await < 1000);
}

/// Reads 2,500 times at once, and returns how many connections that has opened. No read may fail.
pub async fn connections_of_a_burst(driver: &Handle) -> usize {
    let files = AccessFiles::create(1);
    let cluster = Cluster::start_secure(1, &files).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoints = [listener.local_addr().expect("bound").to_string()];
    let (node, opened) = (("127.0.0.1", cluster.nodes[0].port), Cell::new(0));
    let forward = async {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            opened.set(opened.get() + 1);
            connections.spawn(async move {
                let mut node = TcpStream::connect(node).await?;
                client.set_nodelay(true).and(node.set_nodelay(true))?;
                copy_bidirectional(&mut client, &mut node).await
            });
        }
    };
    let settings =
        json!({"ca_file": files.path("certs/ca.crt"), "token_file": files.path("admin.token")});
    let client = open(driver, &endpoints, settings).await;
    let burst = json!({"count": 2500, "command": {"op": "get", "key": "a"}});
    let outcomes = tokio::select! {
        outcomes = client.ok("burst", burst) => outcomes,
        () = forward => panic!("cannot accept a connection"),
    };
    eprintln!(
        "{}: {outcomes} on {} connections",
        driver.name(),
        opened.get()
    );
    assert_eq!(outcomes, json!({"ok": 2500}));
    opened.get()
}

pub async fn tls_and_tokens(language: Language) {
    let files = AccessFiles::create(1);
    files.add_token("app", &["--write", "app/"]);
    files.issue("other", 1);
    let cluster = Cluster::start_secure(1, &files).await;
    let endpoints = [format!("127.0.0.1:{}", cluster.nodes[0].port)];
    let driver = driver::start(language);
    let (ca, token_file) = (files.path("certs/ca.crt"), files.path("app.token"));
    let token = fs::read_to_string(&token_file).expect("a token");
    let put = |key: &str| json!({"key": key, "value": 1});
    let client = async |settings: Value| open(&driver, &endpoints, settings).await;

    let app = client(json!({"ca_file": ca, "token": token.trim()})).await;
    app.ok("put", put("app/a")).await;
    let map = app.create("live_map", json!({"key": "app/"})).await;
    assert_eq!(map.ask("state").await["values"], json!({"app/a": 1}));
    let lock = json!({"key": "app/lock", "ttl": 600});
    app.create("lock", lock).await.ask("release").await;
    assert!(app.fails("put", put("other")).await.is("NOT_ALLOWED"));

    // the node refuses it while the client is still sending
    let large = json!({"key": "other", "value": "v".repeat(1_000_000)});
    for _ in 0..30 {
        let failure = app.fails("put", large.clone()).await;
        assert!(failure.is("NOT_ALLOWED"), "{failure:?}");
    }

    let other_ca = files.path("other/ca.crt");
    for (settings, code) in [
        (json!({}), Some("NOT_ALLOWED")),
        (json!({"ca_file": ca}), Some("NOT_AUTHENTICATED")),
        (
            json!({"ca_file": other_ca, "token_file": token_file, "retry_for": 0}),
            None,
        ),
    ] {
        let failure = client(settings).await.fails("put", put("app/b")).await;
        assert_eq!((failure.code.as_deref(), &*failure.outcome), (code, "none"));
        assert!(!failure.message.contains(token.trim()));
    }

    // the Rust client has no such option, because it accepts every node of the CA
    if language != Language::Rust {
        let named = |name| json!({"ca_file": ca, "token_file": token_file, "server_name": name, "retry_for": 600});
        client(named(NODE_NAME)).await.ok("put", put("app/a")).await;
        let impostor = client(named("other.internal")).await;
        let failure = impostor.fails("put", put("app/a")).await;
        assert!(failure.message.contains("other.internal"), "{failure:?}");
    }

    let in_clear = json!({"endpoints": endpoints, "token": token.trim()});
    let refusal = driver.fails("open", in_clear).await;
    assert!(refusal.message.contains("TLS"), "{refusal:?}");

    // a new CA needs no new client, and a damaged file changes nothing
    let changing = files.path("changing.crt");
    fs::copy(&other_ca, &changing).expect("copied");
    let settings = json!({"ca_file": changing, "token_file": token_file, "retry_for": 0});
    let trusting = client(settings.clone()).await;
    trusting.fails("put", put("app/c")).await;
    fs::copy(&ca, &changing).expect("copied");
    trusting.ok("put", put("app/c")).await;
    let (kept, revoked) = (client(settings.clone()).await, client(settings).await);
    fs::write(&changing, "-----BEGIN CERT").expect("written");
    kept.ok("put", put("app/c")).await;
    fs::copy(&other_ca, &changing).expect("copied");
    revoked.fails("put", put("app/c")).await;

    // a new token needs no new client
    fs::write(&token_file, "revoked\n").expect("written");
    let rotating = client(json!({"ca_file": ca, "token_file": token_file})).await;
    let failure = rotating.fails("put", put("app/c")).await;
    assert!(failure.is("NOT_AUTHENTICATED"), "{failure:?}");
    fs::write(&token_file, &token).expect("written");
    rotating.ok("put", put("app/c")).await;
}
