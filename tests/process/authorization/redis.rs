//! TLS and tokens on the Redis port.

use std::{fs, sync::Arc};

use test_support::{
    access::AccessFiles,
    client::provider,
    cluster::Cluster,
    redis::{Redis, Resp},
    restarts::ByHand,
    wait::{GENEROUS, eventually, holds},
};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject},
    },
};

use super::renewal::remove_token;

pub async fn connect(
    cluster: &Cluster,
    files: &AccessFiles,
) -> anyhow::Result<Redis<TlsStream<TcpStream>>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(files.path("certs/ca.crt"))?)?;
    let config = ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let tcp = TcpStream::connect(cluster.nodes[0].redis_address()).await?;
    let stream = TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into()?, tcp);
    Ok(Redis::over(stream.await?))
}

#[tokio::test]
async fn a_redis_client_needs_tls_and_a_token_that_allows_each_key() {
    let files = AccessFiles::create(1);
    files.add_token(
        "shop",
        &[
            "--write",
            "ours:",
            "--read",
            "shown:",
            "--write",
            "redis-db:2:",
        ],
    );
    let mut cluster = Cluster::empty().with_redis();
    cluster.form_secure(1, &files).await;
    let token = fs::read_to_string(files.path("shop.token")).expect("read");
    let auth = format!("AUTH anyone {}", token.trim());

    let mut plain = cluster.redis(0).await;
    assert!(plain.call(&auth).await.is_error("ERR TLS is required"));
    assert!(plain.closes().await);
    let large = format!("SET ours:1 {}", "x".repeat(5000));
    let mut stranger = connect(&cluster, &files).await.expect("connected");
    assert!(stranger.call("AUTH wrong").await.is_error("WRONGPASS"));
    assert!(stranger.call("GET ours:1").await.is_error("NOAUTH"));
    assert!(stranger.call(&large).await.is_error("NOAUTH"));

    let mut redis = connect(&cluster, &files).await.expect("connected");
    for allowed in [
        &auth,
        &large,
        "MGET ours:1 shown:1",
        "SCAN 0 MATCH shown:*",
        "EVAL return 1 ours:1",
    ] {
        assert!(!redis.call(allowed).await.is_error(""), "{allowed}");
    }
    for refused in [
        "GET other",
        "INCR shown:1",
        "HSET shown:1 a 1",
        "RENAME ours:1 shown:1",
        "MSET ours:1 v shown:1 v",
        "WATCH other",
        "DBSIZE",
        "DEL ours:1 shown:1",
        "MGET ours:1 other",
        "SCAN 0",
        "SCAN 0 MATCH ours*",
        "EVAL return 1 shown:1",
    ] {
        assert!(redis.call(refused).await.is_error("NOPERM"), "{refused}");
    }
    assert!(
        redis
            .call("EVAL return(redis.call('get','other')) 1 ours:1")
            .await
            .is_error("ERR")
    );
    for (database, is_allowed) in [("SELECT 1", false), ("SELECT 2", true), ("SELECT 0", true)] {
        redis.call(database).await;
        assert_eq!(
            redis.call("HGET ours:2 a").await == Resp::Nil,
            is_allowed,
            "{database}"
        );
    }
    redis.call("UNWATCH").await;
    redis.call("MULTI").await;
    redis.call("PERSIST shown:1").await;
    assert!(redis.call("EXEC").await.is_error("NOPERM"));
    assert_eq!(redis.call("EXISTS ours:1 shown:1").await, Resp::Integer(1));

    remove_token(&files.path("tokens.toml"), "shop");
    eventually("the connection loses its token", GENEROUS, async || {
        holds(
            redis.call("GET ours:1").await.is_error("NOAUTH"),
            "it still reads",
        )
    })
    .await;
}

/// The replies are more than the sockets hold, so the write waits until the client reads.
#[tokio::test]
async fn a_pipelined_command_that_still_waits_loses_its_token() {
    let files = AccessFiles::create(1);
    files.add_token("shop", &["--write", "*"]);
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_REDIS_OVERLAP", "true");
    cluster.form_secure(1, &files).await;
    let token = fs::read_to_string(files.path("shop.token")).expect("read");
    let (auth, large) = (format!("AUTH {}", token.trim()), "x".repeat(1_000_000));
    let mut slow = connect(&cluster, &files).await.expect("connected");
    slow.call(&auth).await;
    assert_eq!(slow.call(&format!("SET k {large}")).await, Resp::ok());
    let pipeline = "GET k\r\n".repeat(30) + "SET k late\r\n";
    slow.write(pipeline.as_bytes()).await.expect("sent");
    assert!(slow.read().await.expect("a reply").text() == Some(&large));

    remove_token(&files.path("tokens.toml"), "shop");
    let mut other = connect(&cluster, &files).await.expect("connected");
    eventually("the token is refused", GENEROUS, async || {
        holds(
            other.call(&auth).await.is_error("WRONGPASS"),
            "it still logs in",
        )
    })
    .await;
    for _ in 1..30 {
        slow.read().await.expect("a reply");
    }
    assert!(slow.read().await.expect("a reply").is_error("NOAUTH"));
}

#[tokio::test]
async fn encrypted_connections_outlive_a_clean_restart_with_their_tokens() {
    let files = AccessFiles::create(1);
    let names = ["kept", "removed"];
    for name in names {
        files.add_token(name, &["--write", "k"]);
    }
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "60s");
    cluster.form_secure(1, &files).await;
    let mut clients = Vec::new();
    for name in names {
        let token = fs::read_to_string(files.path(&format!("{name}.token"))).expect("read");
        let mut redis = connect(&cluster, &files).await.expect("connected");
        assert_eq!(
            redis.call(&format!("AUTH {}", token.trim())).await,
            Resp::ok()
        );
        clients.push(redis);
    }
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let api = cluster.api(0);
    let put = tokio::spawn(async move { api.put("k2", &1.into()).await });
    for redis in &mut clients {
        redis.write(b"SET k 1\r\n").await.expect("sent");
    }
    remove_token(&files.path("tokens.toml"), "removed");
    restart.standby().await;
    restart.start().await;
    assert_eq!(put.await.expect("it ran").expect("a response").status, 200);
    assert_eq!(clients[0].read().await.expect("a reply"), Resp::ok());
    assert!(clients[1].read().await.expect("a reply").is_error("NOAUTH"));
}
