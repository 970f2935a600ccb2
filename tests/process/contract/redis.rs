//! The Redis port as a part of the node: its values, limits, failures, lifecycle and reports.

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{api::top::TopResponse, event::EventCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    raw,
    redis::{Redis, Resp, encode},
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};

async fn cluster_with(nodes: usize, variable: &str, value: &str) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env(variable, value);
    cluster.form(nodes).await;
    cluster
}

#[tokio::test]
async fn both_protocols_see_the_same_values_and_deadlines() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut redis, api) = (cluster.redis(0).await, cluster.api(1));
    assert_eq!(redis.call("SET text \"é\" EX 9000").await, Resp::ok());
    let read: Value = api.get("/api/v1/data/text").await.expect("read");
    assert_eq!(read["value"], "\"é\"");
    assert!(read["ttl"].as_f64() > Some(8000.0), "{read}");

    cluster.write(2, "object", &json!({"n": 1}), GENEROUS).await;
    assert_eq!(
        redis.call("GETEX object EX 9000").await,
        Resp::bulk(r#"{"n":1}"#)
    );
    assert_eq!(
        api.value("object").await.expect("read"),
        Some(json!({"n": 1}))
    );

    assert_eq!(redis.call("PEXPIRE text 1").await, Resp::Integer(1));
    eventually("the value expires", GENEROUS, async || {
        same("count", &redis.call("INCR text").await, &Resp::Integer(1))
    })
    .await;
}

#[tokio::test]
async fn a_scan_continues_at_any_node_and_finds_each_key_once() {
    let cluster = Cluster::start_with_redis(4).await;
    let mut clients = join_all((0..4).map(|i| cluster.redis(i))).await;
    let keys: Vec<_> = (100..400).map(|n| format!("s:{n}")).collect();
    for key in keys.iter().map(String::as_str).chain(["s:x", "t:100"]) {
        assert_eq!(clients[0].call(&format!("SET {key} v")).await, Resp::ok());
    }
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for page in 0.. {
        let reply = clients[page % 4]
            .call(&format!("SCAN {cursor} MATCH s:[0-9]*"))
            .await;
        let Resp::Array(parts) = &reply else {
            panic!("{reply:?}")
        };
        let Resp::Array(listed) = &parts[1] else {
            panic!("{reply:?}")
        };
        assert!(listed.len() < 100);
        found.extend(listed.iter().filter_map(Resp::text).map(str::to_owned));
        cursor = parts[0].text().expect("a cursor").to_owned();
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    assert_eq!(found, keys);
    let twice = [keys.join(" "), keys.join(" ")].join(" ");
    for (command, count) in [("EXISTS", 600), ("DEL", 300), ("EXISTS", 0)] {
        assert_eq!(
            clients[1].call(&format!("{command} {twice}")).await,
            Resp::Integer(count)
        );
    }
}

#[tokio::test]
async fn without_a_quorum_nothing_is_stored_and_the_connection_stays() {
    let mut cluster = Cluster::start_with_redis(3).await;
    let mut redis = cluster.redis(0).await;
    assert_eq!(redis.call("INCR k").await, Resp::Integer(1));
    for node in &mut cluster.nodes[1..] {
        node.stop().await;
    }
    for command in [
        "GET k",
        "INCR k",
        "SET k 7",
        "SET k 7 EX 90",
        "DEL k j",
        "SCAN 0",
    ] {
        let reply = redis.call(command).await;
        assert!(reply.is_error("TRYAGAIN"), "{command}: {reply:?}");
    }
    redis.write(&b"INCR k\r\n".repeat(3)).await.expect("sent");
    for _ in 0..3 {
        assert!(redis.read().await.expect("a reply").is_error("TRYAGAIN"));
    }
    cluster.run(1, &[]).await;
    eventually("the quorum is back", GENEROUS, async || {
        same("value", &redis.call("GET k").await, &Resp::bulk("1"))
    })
    .await;
}

#[tokio::test]
async fn a_drain_answers_the_running_commands_and_closes_the_port_until_it_ends() {
    let mut cluster = cluster_with(2, "RINGD_LIMITS_REQUEST_TIMEOUT", "60s").await;
    let (api, mut busy, mut idle) = (
        cluster.api(0),
        cluster.redis(0).await,
        cluster.redis(0).await,
    );
    cluster.nodes[1].pause();
    let pipeline = b"INCR k\r\nINCR k\r\nINCR later\r\n";
    busy.write(pipeline).await.expect("sent");
    eventually("the command runs", GENEROUS, async || {
        same(
            "running",
            &api.metric_sum("ringd_admission_under_way").await?,
            &1.0,
        )
    })
    .await;
    api.order("drain", Lifecycle::Draining).await;
    assert!(idle.closes().await);
    cluster.nodes[1].resume();
    assert!(api.redis().await.is_err());
    let taken = TcpListener::bind(cluster.nodes[0].redis_address()).await;
    assert!(taken.is_err(), "another program could take the port");
    for count in [1, 2] {
        assert_eq!(busy.read().await.expect("a reply"), Resp::Integer(count));
    }
    assert!(busy.closes().await);
    api.order("resume", Lifecycle::Serving).await;
    assert_eq!(
        cluster.redis(0).await.call("MGET k later").await,
        Resp::Array(vec![Resp::bulk("2"), Resp::Nil])
    );
    api.restart().await;
    assert_eq!(
        cluster.redis(0).await.call("PING").await.text(),
        Some("PONG")
    );
}

#[tokio::test]
async fn a_paused_node_drops_the_write_of_a_client_that_has_left() {
    let mut cluster = Cluster::start_with_redis(3).await;
    let mut stream = TcpStream::connect(cluster.nodes[0].redis_address())
        .await
        .expect("connected");
    cluster.nodes[0].pause();
    stream
        .write_all(b"SET session old\r\n")
        .await
        .expect("sent");
    stream.shutdown().await.expect("closed");
    let (mut other, api) = (cluster.redis(1).await, cluster.api(1));
    assert_eq!(other.call("SET session new").await, Resp::ok());
    eventually("the others notice the pause", GENEROUS, async || {
        let dead = api.events(&[EventCode::MemberDead]).await?;
        holds(!dead.is_empty(), "not marked dead")
    })
    .await;
    cluster.nodes[0].resume();
    let reply = Redis::over(stream).read().await.expect("a reply");
    assert!(reply.is_error("TRYAGAIN the node was delayed"), "{reply:?}");
    assert_eq!(other.call("GET session").await, Resp::bulk("new"));
}

#[tokio::test]
async fn a_web_page_sends_no_command_and_a_large_value_is_refused() {
    let cluster = cluster_with(1, "RINGD_LIMITS_VALUE_BYTES", "100000").await;
    let port = cluster.nodes[0].redis_port.expect("a port");
    let reply = raw::exchange(port, b"POST / HTTP/1.1\r\nHost: x\r\n\r\nSET k v\r\n", true).await;
    assert!(reply.starts_with(b"-ERR Protocol error: this is the Redis port"));
    let mut redis = cluster.redis(0).await;
    let largest = "\"".repeat(100_000);
    assert!(
        redis
            .call(&format!("SET k {largest}x"))
            .await
            .is_error("ERR the value has 100001 bytes")
    );
    assert_eq!(redis.call(&format!("SET k {largest} GET")).await, Resp::Nil);
    assert_eq!(redis.call("GET k").await, Resp::bulk(largest));
    assert!(
        redis
            .call(&format!("MGET{}", " k".repeat(200)))
            .await
            .is_error("ERR the reply would have")
    );
}

#[tokio::test]
async fn open_transactions_share_the_memory_for_bodies() {
    let cluster = cluster_with(1, "RINGD_LIMITS_BODY_BYTES_TOTAL", "32MiB").await;
    let large = encode(&["ECHO", &"x".repeat(12 << 20)]);
    let queue = async || {
        let mut redis = cluster.redis(0).await;
        redis.call("MULTI").await;
        redis.write(&large).await?;
        same("reply", &redis.read().await?.text(), &Some("QUEUED"))?;
        anyhow::Ok(redis)
    };
    let (mut first, _second) = (queue().await.expect("room"), queue().await.expect("room"));
    assert!(queue().await.is_err());
    first.call("DISCARD").await;
    first.call("PING").await;
    queue().await.expect("room");
}

#[tokio::test]
async fn a_large_request_must_arrive_in_time() {
    let cluster = cluster_with(1, "RINGD_LIMITS_BODY_TIMEOUT", "200ms").await;
    let mut redis = cluster.redis(0).await;
    redis
        .write(&encode(&["ECHO", &"x".repeat(90_000)])[..80_000])
        .await
        .expect("sent");
    assert!(
        redis
            .read()
            .await
            .expect("a reply")
            .is_error("ERR the rest of the request")
    );
    assert!(redis.closes().await);
}

#[tokio::test]
async fn top_and_the_metrics_count_commands() {
    let cluster = Cluster::start_with_redis(1).await;
    let (mut redis, api) = (cluster.redis(0).await, cluster.api(0));
    redis.call("CLIENT SETNAME shop").await;
    eventually("the client has its key", GENEROUS, async || {
        redis.call("INCR rate:7").await;
        let top: TopResponse = api.get("/api/v1/top?agent=shop").await?;
        holds(
            top.total.writes > 0.0 && top.keys[0].key == "rate:7",
            format!("{top:?}"),
        )
    })
    .await;
    let metrics = api
        .send(Method::GET, "/metrics", None)
        .await
        .expect("a response")
        .text();
    assert!(
        metrics.contains(r#"ringd_http_requests_total{method="INCR",route="redis",code="200"}"#)
    );
}

#[tokio::test]
async fn a_taken_port_stops_the_start() {
    let mut cluster = Cluster::start_with_redis(1).await;
    cluster.prepare(1);
    cluster.nodes[1].redis_port = cluster.nodes[0].redis_port;
    cluster.nodes[1].start(&[]);
    cluster.nodes[1].exits_with(1).await;
    assert!(
        cluster.nodes[1]
            .log()
            .contains("choose another --redis-port")
    );
}

#[tokio::test]
async fn a_pipeline_larger_than_the_socket_buffers_is_received_before_any_reply_is_read() {
    let cluster = Cluster::start_with_redis(1).await;
    let (mut redis, text) = (cluster.redis(0).await, "x".repeat(1 << 20));
    redis
        .write(&encode(&["ECHO", &text]).repeat(30))
        .await
        .expect("sent");
    for _ in 0..30 {
        assert!(redis.read().await.expect("a reply").text() == Some(&text));
    }
}

#[tokio::test]
async fn a_delete_of_many_keys_is_admitted_once() {
    let cluster = cluster_with(1, "RINGD_LIMITS_REQUESTS", "4").await;
    let mut redis = cluster.redis(0).await;
    redis.call("SET k v").await;
    assert_eq!(
        redis.call("DEL a b c d e f g h i j k").await,
        Resp::Integer(1)
    );
}

#[tokio::test]
async fn pipelines_through_all_nodes_count_each_increment_once_and_in_order() {
    let cluster = cluster_with(3, "RINGD_LIMITS_REQUEST_TIMEOUT", "20s").await;
    let client = async |at| {
        let (mut redis, mut counts) = (cluster.redis(at).await, Vec::new());
        redis.write(&b"INCR k\r\n".repeat(200)).await.expect("sent");
        for _ in 0..200 {
            match redis.read().await.expect("a reply") {
                Resp::Integer(count) => counts.push(count),
                other => panic!("{other:?}"),
            }
        }
        assert!(counts.is_sorted(), "{counts:?}");
        counts
    };
    let mut counts = join_all((0..3).map(client)).await.concat();
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=600));
}

#[tokio::test]
async fn a_pipeline_continues_after_a_command_that_is_too_large_to_share_an_election() {
    let cluster = Cluster::start_with_redis(1).await;
    let (mut redis, large) = (cluster.redis(0).await, "x".repeat(20_000));
    redis.call(&format!("SET k {large}")).await;
    let pipeline = b"EXPIRE k 900\r\nSET k 1 XX GET\r\nINCR k\r\nINCR k\r\nGET k\r\n";
    redis.write(pipeline).await.expect("sent");
    let count = Resp::Integer;
    for expected in [
        count(1),
        Resp::bulk(&large),
        count(2),
        count(3),
        Resp::bulk("3"),
    ] {
        assert!(redis.read().await.expect("a reply") == expected);
    }
}
