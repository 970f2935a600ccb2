//! Every node that responds also coordinates requests: while it joins, while it is drained, and
//! during a rolling restart.

use std::time::Instant;

use reqwest::Method;
use ringmaster_shared::{error::ErrorCode, member::Lifecycle};
use rustix::process::Signal;
use serde_json::json;
use test_support::{
    client::Api,
    cluster::Cluster,
    lifecycle::PATIENT,
    load::{Load, STEADY, restart},
    raw,
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Restarts per node.
const ROUNDS: usize = 2;

/// Writes and reads a key through one node. Both must succeed at the first attempt.
async fn writes_and_reads(api: &Api, key: &str) {
    let written = api.put(key, &json!(key)).await.expect("response");
    assert_eq!(written.status, 200, "PUT {key}: {}", written.text());
    let found = api.value(key).await;
    assert_eq!(found.expect("response"), Some(json!(key)), "GET {key}");
}

#[tokio::test]
async fn a_node_coordinates_as_soon_as_it_responds() {
    let mut cluster = Cluster::empty();
    for i in 0..3 {
        let seeds = cluster.first_seed();
        // returns when the node responds
        cluster.add(&seeds).await;
        writes_and_reads(&cluster.api(i), &format!("first-{i}")).await;
    }
    cluster.sees_alive(0, 3).await;
    for i in 0..3 {
        writes_and_reads(&cluster.api(i), &format!("second-{i}")).await;
        for j in 0..3 {
            let found = cluster.api(i).value(&format!("first-{j}")).await;
            assert_eq!(found.expect("response"), Some(json!(format!("first-{j}"))));
        }
    }
}

#[tokio::test]
async fn a_drained_node_forwards_requests_to_a_serving_one() {
    let cluster = Cluster::start(3).await;
    let drain = async |i: usize| {
        let api = cluster.api(i);
        let reply = api.send(Method::POST, "/api/v1/admin/drain", None);
        assert_eq!(reply.await.expect("response").status, 200);
    };
    let seen_draining = async |by: usize, node: usize| {
        let (api, id) = (cluster.api(by), &cluster.nodes[node].id);
        eventually("the drain is known", GENEROUS, async || {
            let members = api.members().await?;
            let mut all = members.cluster_members.iter();
            let member = all.find(|(name, _)| name.as_str() == id).map(|(_, m)| m);
            let lifecycle = member.map(|m| m.lifecycle);
            same("lifecycle", &lifecycle, &Some(Lifecycle::Draining))
        })
        .await;
    };
    drain(0).await;
    let api = cluster.api(0);
    writes_and_reads(&api, "drained").await;

    // forwarding preserves the request and the response
    let path = "/api/v1/data/a%2Fb";
    let headers = [("if-none-match", "*"), ("x-request-id", "mine")];
    let body = json!({"value": 1});
    let put = async || {
        api.send_with(Method::PUT, path, &headers, Some(&body))
            .await
    };
    let first = put().await.expect("response");
    assert_eq!(first.status, 200, "{}", first.text());
    assert_eq!(first.headers["x-request-id"], "mine");
    assert!(first.headers.contains_key("etag"));
    let second = put().await.expect("response").error();
    assert_eq!(second.code, ErrorCode::PreconditionFailed);
    assert_eq!(second.request_id, "mine");
    let batch = json!({"keys": ["drained", "a/b"]});
    let read = api.send(Method::POST, "/api/v1/batch/get", Some(&batch));
    let read: serde_json::Value = read.await.expect("response").json().expect("JSON");
    assert_eq!(read["succeeded"], 2, "{read}");
    let ready = api.send(Method::GET, "/readyz", None).await;
    assert_eq!(ready.expect("response").status, 503);

    // no serving node is left
    drain(1).await;
    drain(2).await;
    seen_draining(0, 1).await;
    seen_draining(0, 2).await;
    let refused = api.put("k", &json!(1)).await.expect("response").error();
    assert_eq!(refused.code, ErrorCode::NotServing);
    assert!(refused.error.contains("drained by"), "{}", refused.error);
}

/// Sends the head of a request, and waits until the node has accepted it and asks for the body.
async fn accepted(port: u16, request: &str, body: &str) -> TcpStream {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    let stream = TcpStream::connect(("127.0.0.1", port)).await;
    let mut stream = stream.expect("it listens");
    let head = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nexpect: 100-continue\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.expect("sent");
    let mut answer = [0; CONTINUE.len()];
    stream.read_exact(&mut answer).await.expect("an answer");
    assert_eq!(answer, CONTINUE);
    stream
}

/// Sends the body of an [`accepted`] request.
async fn finish(mut stream: TcpStream, body: &str) -> serde_json::Value {
    stream.write_all(body.as_bytes()).await.expect("sent");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("an answer");
    let reply = raw::parse(&answer).expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json().expect("JSON")
}

#[tokio::test]
async fn a_node_that_begins_to_drain_finishes_the_requests_that_it_accepted() {
    let mut cluster = Cluster::start_with(3, &PATIENT).await;
    for (i, order) in ["drain", "restart", "signal"].into_iter().enumerate() {
        cluster.agree().await;
        let (api, port) = (cluster.api(i), cluster.nodes[i].port);
        let put = json!({"value": order}).to_string();
        let batch = json!({"entries": [{"key": "batch", "value": order}]}).to_string();
        let putting = accepted(port, "PUT /api/v1/data/single", &put).await;
        let batching = accepted(port, "POST /api/v1/batch/put", &batch).await;
        if order == "signal" {
            api.signal(Signal::INT).await;
        } else {
            let path = format!("/api/v1/admin/{order}");
            let reply = api.send(Method::POST, &path, None).await;
            assert!(reply.expect("response").status < 300, "{order}");
        }
        api.becomes(Lifecycle::Draining).await;
        finish(putting, &put).await;
        assert_eq!(finish(batching, &batch).await["succeeded"], 1, "{order}");
        for key in ["single", "batch"] {
            cluster.reads((i + 1) % 3, key, &json!(order)).await;
        }
        if order == "drain" {
            let reply = api.send(Method::POST, "/api/v1/admin/resume", None).await;
            assert_eq!(reply.expect("response").status, 200);
        }
    }
}

#[tokio::test]
async fn a_node_that_stops_answers_the_requests_that_it_cannot_forward() {
    let slow = [
        ("RINGD_GOSSIP_PROBE_INTERVAL", "60s"),
        ("RINGD_GOSSIP_PROBE_TIMEOUT", "30s"),
        ("RINGD_LIMITS_REQUEST_TIMEOUT", "60s"),
    ];
    let mut cluster = Cluster::start_with(2, &slow).await;
    let api = cluster.api(0);
    api.order("drain", Lifecycle::Draining).await;
    // node-1 considers it alive, and keeps trying it
    cluster.nodes[1].kill9();
    let stop = async {
        forwards_a_request(&api).await;
        api.signal(Signal::TERM).await;
    };
    let value = json!(1);
    let (reply, ()) = tokio::join!(api.put("k", &value), stop);
    assert_eq!(reply.expect("response").error().code, ErrorCode::NotServing);
    cluster.nodes[0].exits_with(0).await;
}

#[tokio::test]
async fn a_node_that_stops_awaits_the_requests_that_it_has_forwarded() {
    let slow = [
        ("RINGD_GOSSIP_PROBE_INTERVAL", "60s"),
        ("RINGD_GOSSIP_PROBE_TIMEOUT", "30s"),
        ("RINGD_LIMITS_REQUEST_TIMEOUT", "10s"),
        ("RINGD_LIMITS_DRAIN_TIMEOUT", "60s"),
    ];
    let mut cluster = Cluster::start_with(2, &slow).await;
    let api = cluster.api(0);
    api.order("drain", Lifecycle::Draining).await;
    cluster.nodes[1].pause();
    let stop = async {
        forwards_a_request(&api).await;
        api.signal(Signal::TERM).await;
    };
    let value = json!(1);
    let (reply, ()) = tokio::join!(api.put("k", &value), stop);
    assert_eq!(reply.expect("response").status, 504);
    cluster.nodes[0].exits_with(0).await;
}

async fn forwards_a_request(api: &Api) {
    eventually("the request waits", GENEROUS, async || {
        let metrics = api.send(Method::GET, "/metrics", None).await?.text();
        let waits = metrics.contains("ringd_http_requests_elsewhere 1");
        holds(waits, "no request is forwarded")
    })
    .await;
}

#[tokio::test]
async fn a_restarted_node_is_ready_only_once_it_found_a_quorum() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..ROUNDS {
        for i in 0..3 {
            cluster.nodes[i].stop().await;
            cluster.nodes[i].start(&[]);
            let api = cluster.api(i);
            let begun = Instant::now();
            // polled without a pause, as the first moment matters
            while !matches!(api.send(Method::GET, "/readyz", None).await, Ok(r) if r.status == 200)
            {
                assert!(begun.elapsed() < GENEROUS, "it is not ready");
            }
            writes_and_reads(&api, &format!("restarted-{i}-{round}")).await;
            cluster.agree().await;
        }
    }
}

#[tokio::test]
async fn a_rolling_restart_loses_no_request() {
    let cluster = Cluster::start(3).await;
    let apis = cluster.apis();
    let load = Load::start(&apis, STEADY);
    for _ in 0..ROUNDS {
        for api in &apis {
            restart(api, &[&load]).await;
        }
    }
    load.end_without_loss().await;
}
