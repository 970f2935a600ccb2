//! Requests and connections in each step of a clean restart, on one node.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use test_support::{
    binaries::{binaries, write_program},
    callers::Http,
    cluster::Cluster,
    raw::{self, start_incomplete_request},
    redis::Resp,
    restarts::ByHand,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

async fn node(settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    for (name, value) in settings {
        cluster.set_env(name, value);
    }
    cluster.form(1).await;
    cluster
}

/// No held request becomes overdue in a test.
const PATIENT: (&str, &str) = ("RINGD_LIMITS_REQUEST_TIMEOUT", "60s");

async fn put(cluster: &Cluster, key: &str) -> Http {
    let mut http = Http::connect(&cluster.nodes[0].address())
        .await
        .expect("open");
    http.send_put(key).await.expect("sent");
    http
}

#[tokio::test]
async fn a_burst_of_held_writes_passes_admission_control_and_stalled_uploads() {
    let cluster = node(&[
        PATIENT,
        ("RINGD_LIMITS_REQUESTS", "16"),
        ("RINGD_LIMITS_BODY_TIMEOUT", "60s"),
    ])
    .await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let mut stalled = Vec::new();
    for length in ["content-length: 1000000", "transfer-encoding: chunked"] {
        let head = format!(
            "PUT /api/v1/data/slow HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\n{length}\r\n\r\n"
        );
        let mut upload = TcpStream::connect(cluster.nodes[0].address())
            .await
            .expect("open");
        upload.write_all(head.as_bytes()).await.expect("sent");
        stalled.push(upload);
    }
    let mut waiting = Vec::new();
    for n in 0..200 {
        if n == 100 {
            restart.standby().await;
        }
        waiting.push(put(&cluster, &format!("k{n}")).await);
    }
    assert_eq!(cluster.statuses().await[0].storage.key_count, 0);
    restart.start().await;
    for mut http in waiting {
        assert!(
            http.success().await.expect("stored"),
            "the connection stays"
        );
    }
}

#[tokio::test]
async fn a_redis_session_keeps_its_transaction_and_a_half_sent_command() {
    let cluster = node(&[PATIENT]).await;
    let mut redis = cluster.redis(0).await;
    for command in ["SELECT 2", "SET k 1", "WATCH k", "MULTI"] {
        assert_eq!(redis.call(command).await, Resp::ok(), "{command}");
    }
    redis.write(b"*2\r\n$4\r\nINCR\r\n").await.expect("sent");
    let restart = ByHand::quiesce(cluster.api(0)).await;
    restart.standby().await;
    redis.write(b"$1\r\nk\r\nEXEC\r\n").await.expect("sent");
    let mut newcomer = cluster.redis(0).await;
    newcomer.write(b"INCR n\r\nINCR n\r\n").await.expect("sent");
    restart.start().await;
    assert_eq!(
        redis.read().await.expect("a reply"),
        Resp::Status("QUEUED".into())
    );
    assert_eq!(
        redis.read().await.expect("a reply"),
        Resp::Array(vec![Resp::Integer(2)])
    );
    assert_eq!(redis.call("GET k").await, Resp::bulk("2"));
    for n in [1, 2] {
        assert_eq!(newcomer.read().await.expect("a reply"), Resp::Integer(n));
    }
}

#[tokio::test]
async fn the_write_of_a_client_that_has_closed_is_dropped() {
    let cluster = node(&[PATIENT]).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let mut http = put(&cluster, "k").await;
    http.close_sending_half().await;
    assert!(http.success().await.is_err());
    let mut tcp = TcpStream::connect(cluster.nodes[0].redis_address())
        .await
        .expect("open");
    tcp.write_all(b"GET k\r\nSET k old\r\n")
        .await
        .expect("sent");
    tcp.shutdown().await.expect("closed");
    restart.standby().await;
    restart.start().await;
    let mut redis = test_support::redis::Redis::over(tcp);
    assert_eq!(redis.read().await.expect("a reply"), Resp::Nil);
    assert!(redis.read().await.expect("a reply").is_error("TRYAGAIN"));
    assert_eq!(cluster.api(0).value("k").await.expect("read"), None);
}

/// Whether a write is stored whose client has closed the connection behind more than the node has read.
async fn stores_write_behind_unread_bytes(settings: &[(&str, &str)]) -> Vec<bool> {
    let cluster = node(settings).await;
    let (http, redis) = (cluster.nodes[0].address(), cluster.nodes[0].redis_address());
    let put = |key: &str, bytes: usize| {
        format!(
            "PUT /api/v1/data/{key} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {bytes}\r\n\r\n{:bytes$}",
            r#"{"value":1}"#
        )
    };
    let get = "GET /api/v1/data/other HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let pipeline = |key: &str, count| {
        format!("SET {key} 1\r\n") + &format!("ECHO {:x<1000}\r\n", "").repeat(count)
    };
    let clients = [
        ("first", &http, put("first", 11) + &put("other", 30_000)),
        (
            "behind-a-read",
            &http,
            get.to_owned() + &put("behind-a-read", 11),
        ),
        ("pipelined", &redis, pipeline("pipelined", 80)),
        // the client's kernel still has the end of it
        ("long", &redis, pipeline("long", 300)),
    ];
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let mut connections = Vec::new();
    for (_, address, bytes) in &clients {
        let mut tcp = TcpStream::connect(address).await.expect("open");
        tcp.write_all(bytes.as_bytes()).await.expect("sent");
        tcp.shutdown().await.expect("closed");
        connections.push(tcp);
    }
    restart.standby().await;
    restart.start().await;
    let mut stored = Vec::new();
    for ((key, ..), mut tcp) in clients.iter().zip(connections) {
        // a reset ends it too
        let _ = tcp.read_to_end(&mut Vec::new()).await;
        stored.push(cluster.api(0).value(key).await.expect("read").is_some());
    }
    stored
}

#[tokio::test]
async fn unread_bytes_hide_no_closed_connection() {
    assert_eq!(
        stores_write_behind_unread_bytes(&[PATIENT]).await,
        [false; 4]
    );
}

#[tokio::test]
#[cfg(debug_assertions)]
async fn without_a_look_at_the_socket_they_would() {
    let stored =
        stores_write_behind_unread_bytes(&[PATIENT, ("RINGD_BREAK", "closed-connection")]).await;
    assert_eq!(stored[..2], [true; 2]);
}

#[tokio::test]
async fn a_write_after_a_held_request_may_close_its_sending_half() {
    let cluster = node(&[PATIENT]).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let mut clients = Vec::new();
    for n in 0..30 {
        let mut http = put(&cluster, &format!("k{n}")).await;
        clients.push(tokio::spawn(async move {
            http.success().await?;
            http.send_put("later").await?;
            http.close_sending_half().await;
            http.success().await
        }));
    }
    restart.standby().await;
    restart.start().await;
    for client in clients {
        if let Err(refusal) = client.await.expect("no panic") {
            // a busy machine can pause the node, which then has to refuse
            let status = cluster.statuses().await.remove(0);
            assert!(status.node.pauses.is_some(), "{refusal:?}");
        }
    }
}

/// Sends each kind of write, with more bytes than the server reads with a head, and closes the sending halves.
async fn abandon_writes(cluster: &Cluster) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for (method, path, body) in [
        ("PUT", "data/k", r#"{"value":1}"#),
        ("DELETE", "data/k", "{}"),
        ("POST", "data/k/renew", r#"{"ttl":1}"#),
        ("POST", "batch/put", r#"{"items":[{"key":"k","value":1}]}"#),
        ("POST", "batch/delete", r#"{"items":[{"key":"k"}]}"#),
        ("POST", "batch/renew", r#"{"items":[{"key":"k","ttl":1}]}"#),
    ] {
        let request = format!(
            "{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: 30000\r\n\r\n{body:30000}"
        );
        let mut tcp = TcpStream::connect(cluster.nodes[0].address())
            .await
            .expect("open");
        tcp.write_all(request.as_bytes()).await.expect("sent");
        tcp.shutdown().await.expect("closed");
        connections.push(tcp);
    }
    connections
}

async fn assert_dropped(connections: Vec<TcpStream>) {
    for mut tcp in connections {
        let mut response = Vec::new();
        tcp.read_to_end(&mut response).await.expect("read");
        let error = raw::parse(&response).expect("a response").error();
        assert!(error.error.contains("the node was delayed"), "{error:?}");
    }
}

#[tokio::test]
async fn abandoned_writes_with_an_unread_body_are_dropped() {
    let cluster = node(&[PATIENT]).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let writes = abandon_writes(&cluster).await;
    restart.standby().await;
    restart.start().await;
    assert_dropped(writes).await;
}

#[tokio::test]
async fn abandoned_writes_that_wait_for_a_start_are_dropped() {
    let mut cluster = Cluster::empty();
    cluster.set_env(PATIENT.0, PATIENT.1);
    cluster.prepare(2);
    cluster.run(0, &cluster.seed(1)).await;
    assert_dropped(abandon_writes(&cluster).await).await;
}

#[tokio::test]
async fn abandoned_writes_in_the_queue_of_an_inherited_listener_are_dropped() {
    let mut cluster = Cluster::empty();
    let program = cluster.install(&binaries().ringd);
    cluster.form(1).await;
    let script = format!(
        "#!/bin/bash\nif [ $LISTEN_FDS ]; then echo between processes >&2; until [ -e \"$0.go\" ]; do sleep 0.05; done; fi\n\
         exec -a \"$0\" '{}' \"$@\"\n",
        binaries().ringd.display()
    );
    write_program(script, &program);
    let api = cluster.api(0);
    tokio::join!(api.restart(), async {
        cluster.nodes[0].prints("between processes").await;
        let writes = abandon_writes(&cluster).await;
        std::fs::write(format!("{}.go", program.display()), "").expect("written");
        assert_dropped(writes).await;
    });
}

#[tokio::test]
async fn an_overdue_request_is_refused_and_keeps_its_connection() {
    let cluster = node(&[("RINGD_LIMITS_REQUEST_TIMEOUT", "2s")]).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    restart.standby().await;
    let (mut http, mut redis) = (put(&cluster, "k").await, cluster.redis(0).await);
    assert!(redis.call("SET k 1").await.is_error("TRYAGAIN"));
    let refusal = http.success().await.expect_err("refused").to_string();
    assert!(refusal.contains("NOT_SERVING"), "{refusal}");
    restart.start().await;
    assert_eq!(redis.call("GET k").await, Resp::Nil);
    let status = cluster.statuses().await.remove(0).node.clean_restart;
    assert!(status.is_some_and(|own| own.waited_ms == 1600 && own.overdue_ms > 0));
}

#[tokio::test]
async fn a_hold_needs_a_lease_and_ends_with_it() {
    let cluster = node(&[PATIENT]).await;
    let alone = cluster
        .api(0)
        .send(Method::POST, "/api/v1/admin/quiesce", None)
        .await;
    assert_eq!(alone.expect("a response").status, 409);
    for (action, stops) in [("end", false), ("renew", false), ("renew", true)] {
        let restart = ByHand::quiesce(cluster.api(0)).await;
        let mut http = put(&cluster, "k").await;
        if stops {
            restart.standby().await;
        }
        restart.lease(action, 1).await;
        http.success().await.expect("stored");
        let status = cluster.statuses().await.remove(0).node.clean_restart;
        assert!(status.is_some_and(|own| !own.holds_requests), "{action}");
    }
}

#[tokio::test]
async fn a_signal_in_standby_refuses_the_held_requests_and_closes_the_store() {
    let mut cluster = node(&[PATIENT]).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    let (mut http, mut redis) = (put(&cluster, "k").await, cluster.redis(0).await);
    redis.write(b"SET k 1\r\n").await.expect("sent");
    restart.standby().await;
    assert!(cluster.nodes[0].stop().await.success());
    let refusal = http.success().await.expect_err("refused").to_string();
    assert!(refusal.contains("NOT_SERVING"), "{refusal}");
    assert!(redis.read().await.expect("a reply").is_error("TRYAGAIN"));
    assert!(cluster.nodes[0].log().contains("the store is closed"));
}

#[tokio::test]
async fn a_blocking_read_continues_in_the_next_generation() {
    let cluster = node(&[PATIENT]).await;
    let api = cluster.api(0);
    let read = api.request(Method::GET, "/api/v1/data/k?wait=200");
    let read = tokio::spawn(read.timeout(Duration::from_secs(220)).send());
    api.counts_watchers(1).await;
    let restart = ByHand::quiesce(cluster.api(0)).await;
    restart.standby().await;
    restart.start().await;
    api.put("k", &json!(1)).await.expect("stored");
    assert_eq!(
        read.await.expect("it ran").expect("a response").status(),
        200
    );
}

#[tokio::test]
async fn clients_that_send_or_read_nothing_do_not_force_a_new_process() {
    let cluster = node(&[]).await;
    let (node, large) = (&cluster.nodes[0], "x".repeat(500_000));
    let mut redis = cluster.redis(0).await;
    for n in 0..30 {
        let stored = redis.send(&["SET", &format!("k{n}"), &large]).await;
        assert_eq!(stored.expect("a reply"), Resp::ok());
    }
    let _upload = start_incomplete_request(node).await;
    let _watch = node.api().stream("prefix=", None).await;
    redis.write(&b"GET k1\r\n".repeat(100)).await.expect("sent");
    let restart = ByHand::quiesce(cluster.api(0)).await;
    restart.standby().await;
    restart.start().await;
    assert!(
        !node.log().contains("the store is closed"),
        "{}",
        node.log()
    );
}
