//! A write does not begin after its request has timed out, and the cutoffs of elections fail none that is on time.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::json;
use test_support::{
    client::Api,
    cluster::Cluster,
    raw,
    redis::Resp,
    wait::{GENEROUS, eventually, holds},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, sleep_until},
};

#[tokio::test]
async fn a_node_that_resumes_after_the_timeout_of_a_write_does_not_store_it() {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "3s");
    cluster.form(3).await;
    let (api, mut redis) = (cluster.api(0), cluster.redis(0).await);
    let mut unread = TcpStream::connect(cluster.nodes[0].address())
        .await
        .expect("connected");

    // both requests wait for a second clock
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    redis
        .write(b"SET redis old EX 600\r\n")
        .await
        .expect("sent");
    let mut http = tokio::spawn(async move { api.put_expiring("http", 600).await });
    let api = cluster.api(0);
    let early = tokio::select! {
        () = api.has_requests(3) => None,
        // on a very slow machine
        reply = &mut http => Some(reply),
    };
    cluster.nodes[0].pause();
    let paused = Instant::now();
    let put = "PUT /api/v1/data/unread HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
               Content-Length: 11\r\n\r\n{\"value\":1}";
    unread.write_all(put.as_bytes()).await.expect("sent");
    unread.shutdown().await.expect("closed");
    cluster.nodes[1].resume();
    cluster.nodes[2].resume();
    let keys = ["redis", "http", "unread"];
    for key in keys {
        cluster.write(1, key, &json!("new"), GENEROUS).await;
    }
    // the node measures its pause from its next timer
    sleep_until(paused + TIMEOUT + Duration::from_secs(1)).await;
    cluster.nodes[0].resume();

    let reply = redis.read().await.expect("a reply");
    assert!(reply.is_error("TRYAGAIN"), "{reply:?}");
    let reply = match early {
        Some(reply) => reply,
        None => http.await,
    };
    let error = reply.expect("no panic").expect("response").error();
    assert!(error.error.contains("nothing was changed"), "{error:?}");
    let mut response = Vec::new();
    unread.read_to_end(&mut response).await.expect("read");
    let error = raw::parse(&response).expect("response").error();
    assert!(error.error.contains("the node was delayed"), "{error:?}");
    for key in keys {
        cluster.reads(1, key, &json!("new")).await;
    }
}

#[tokio::test]
async fn a_write_whose_client_has_gone_replaces_no_later_one_after_a_short_pause() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "60s");
    cluster.form(3).await;
    let connecting = TcpStream::connect(cluster.nodes[0].address());
    let mut unread = connecting.await.expect("connected");
    cluster.nodes[0].pause();
    let paused = Instant::now();
    let put =
        "PUT /api/v1/data/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 11\r\n\r\n{\"value\":1}";
    unread.write_all(put.as_bytes()).await.expect("sent");
    unread.shutdown().await.expect("closed");
    cluster.write(1, "k", &json!("later"), GENEROUS).await;
    // the node measures its pause from its next timer
    sleep_until(paused + Duration::from_millis(1500)).await;
    cluster.nodes[0].resume();

    let mut response = Vec::new();
    unread.read_to_end(&mut response).await.expect("read");
    let reply = raw::parse(&response).expect("a response");
    assert!(reply.text().contains("was delayed"), "{}", reply.text());
    cluster.reads(1, "k", &json!("later")).await;
}

#[tokio::test]
async fn a_write_that_had_begun_before_a_pause_replaces_no_later_one_either() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "60s");
    // or the node would refuse at once
    cluster.set_env("RINGD_GOSSIP_SUSPICION_MULT", "50");
    cluster.form(3).await;
    let (http, redis) = (cluster.nodes[0].address(), cluster.nodes[0].redis_address());
    let put =
        "PUT /api/v1/data/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 11\r\n\r\n{\"value\":1}";
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    let mut clients = Vec::new();
    for (address, request) in [(&http, put), (&redis, "SET r old\r\n")] {
        let mut client = TcpStream::connect(address).await.expect("connected");
        client.write_all(request.as_bytes()).await.expect("sent");
        clients.push(client);
    }
    let api = cluster.api(0);
    eventually("both writes wait for a quorum", GENEROUS, async || {
        let running = api.metric_sum("ringd_admission_under_way").await?;
        holds(running >= 2.0, running)
    })
    .await;
    cluster.nodes[0].pause();
    let paused = Instant::now();
    for client in &mut clients {
        client.shutdown().await.expect("closed");
    }
    cluster.nodes[1].resume();
    cluster.nodes[2].resume();
    for key in ["k", "r"] {
        cluster.write(1, key, &json!("later"), GENEROUS).await;
    }
    // the node measures its pause from its next timer
    sleep_until(paused + Duration::from_millis(1500)).await;
    cluster.nodes[0].resume();

    for mut client in clients {
        client.read_to_end(&mut Vec::new()).await.expect("read");
    }
    for key in ["k", "r"] {
        cluster.reads(1, key, &json!("later")).await;
    }
}

#[tokio::test]
async fn a_pipeline_that_has_stalled_for_a_timeout_ends_with_its_client() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "500ms");
    // or the node would refuse at once
    cluster.set_env("RINGD_GOSSIP_SUSPICION_MULT", "50");
    cluster.form(2).await;
    let mut stream = TcpStream::connect(cluster.nodes[0].redis_address())
        .await
        .expect("connected");
    cluster.nodes[1].pause();
    stream
        .write_all(b"SET a 1\r\nSET b 1\r\nSET c 1\r\n")
        .await
        .expect("sent");
    stream.shutdown().await.expect("closed");
    let mut replies = String::new();
    stream.read_to_string(&mut replies).await.expect("read");
    let last = replies.lines().last().unwrap_or_default();
    assert!(
        last.starts_with("-TRYAGAIN the node was delayed"),
        "{replies}"
    );
}

#[tokio::test]
async fn a_command_that_sets_the_same_value_is_stored() {
    let cluster = Cluster::start_with_redis(1).await;
    let (api, mut redis) = (cluster.api(0), cluster.redis(0).await);
    let context = async || {
        let read: ReadResponse = api.get("/api/v1/data/k").await.expect("read");
        read.context
    };
    redis.call("SET k 1").await;
    for (command, is_stored) in [
        ("SET k 1 XX", true),
        ("SET k 1 KEEPTTL", true),
        ("INCRBY k 0", true),
        ("SET k 1 NX", false),
        ("PERSIST k", false),
    ] {
        let before = context().await;
        redis.call(command).await;
        assert_eq!(context().await != before, is_stored, "{command}");
    }
}

/// Writes one key through this node until `is_over`, and counts the successes.
async fn keep_writing(
    api: &Api,
    headers: &[(&str, &str)],
    written: &AtomicUsize,
    is_over: &AtomicBool,
) {
    let body = json!({"value": 1});
    while !is_over.load(Relaxed) {
        let began = Instant::now();
        match api
            .send_with(Method::PUT, "/api/v1/data/hot", headers, Some(&body))
            .await
        {
            Ok(reply) if reply.status == 200 => drop(written.fetch_add(1, Relaxed)),
            Ok(reply) if reply.text().contains("stored it too late") => {
                assert!(
                    began.elapsed() > Duration::from_millis(1400),
                    "{}",
                    reply.text()
                );
            }
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}

#[tokio::test]
async fn elections_overtake_no_prompt_write_while_nodes_restart_and_join() {
    let mut cluster = Cluster::start(3).await;
    let (apis, is_over) = (cluster.apis(), AtomicBool::new(false));
    let written = [AtomicUsize::new(0), AtomicUsize::new(0)];
    let kinds = [(&[][..], &written[0]), (&[("if-match", "*")], &written[1])];
    let clients = apis
        .iter()
        .flat_map(|api| kinds.map(|(headers, count)| keep_writing(api, headers, count, &is_over)));
    let both_go_on = async || {
        let before = written.each_ref().map(|count| count.load(Relaxed));
        eventually("both kinds of writes succeed", GENEROUS, async || {
            let mut counts = written.iter().zip(before);
            holds(
                counts.all(|(count, before)| count.load(Relaxed) > before + 5),
                "too few",
            )
        })
        .await;
    };
    let faults = async {
        for node in [0, 1, 2, 0, 1, 2] {
            both_go_on().await;
            cluster.nodes[node].kill9();
            let seed = cluster.seed((node + 1) % 3);
            cluster.run(node, &seed).await;
        }
        cluster.add(&cluster.seed(0)).await;
        cluster.agree().await;
        both_go_on().await;
        is_over.store(true, Relaxed);
    };
    tokio::join!(join_all(clients), faults);
}

#[tokio::test]
async fn a_count_that_has_raced_an_expiring_value_leaves_nothing_after_a_delete() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut counting, mut setting) = (cluster.redis(0).await, cluster.redis(1).await);
    for key in (0..20).map(|n| format!("count{n}")) {
        let (increment, set) = (format!("INCR {key}"), format!("SET {key} 0 PX 1"));
        let replies = tokio::join!(counting.call(&increment), setting.call(&set));
        assert!(
            matches!(replies.0, Resp::Integer(_)) && replies.1 == Resp::ok(),
            "{replies:?}"
        );
        eventually("no value stays", GENEROUS, async || {
            counting.call(&format!("DEL {key}")).await;
            let reply = cluster.api(2).read(&key).await?;
            holds(
                reply.status == 404 && !reply.text().contains("siblings"),
                reply.text(),
            )
        })
        .await;
    }
}
