//! A flood is found in the past, and stopped by a limit.

use jiff::Timestamp;
use reqwest::Method;
use ringmaster_shared::{api::top::TopResponse, event::EventCode};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    dashboard::{is_well, open, quits},
    redis::Resp,
    wait::{GENEROUS, eventually, holds, same},
};

async fn of_flood(api: &Api, method: Method, path: &str, body: Option<Value>) -> Reply {
    let (path, agent) = (format!("/api/v1/{path}"), [("user-agent", "flood/1.0")]);
    let reply = api.send_with(method, &path, &agent, body.as_ref()).await;
    reply.expect("a response")
}

async fn flood_gets(api: &Api, status: u16) {
    eventually("the flood's status", GENEROUS, async || {
        same(
            "status",
            &of_flood(api, Method::GET, "data/hot", None).await.status,
            &status,
        )
    })
    .await;
}

#[tokio::test]
async fn a_block_holds_on_both_ports_of_every_node_spares_locks_and_ends() {
    let mut cluster = Cluster::start_with_redis(3).await;
    let (all, api) = (endpoints(&cluster), cluster.api(2));
    cluster.write(0, "hot", &json!(1), GENEROUS).await;
    let mut redis = cluster.redis(1).await;
    redis.call("CLIENT SETNAME flood").await;
    assert_eq!(redis.call("SET lock me PX 600000").await, Resp::ok());

    succeeds(
        &all[..1],
        &["limit", "add", "--agent", "flood", "--rate", "0"],
    )
    .await;
    for node in cluster.apis() {
        flood_gets(&node, 429).await;
    }
    let put = of_flood(&api, Method::PUT, "data/hot", Some(json!({"value": 2}))).await;
    assert!(
        put.error().error.contains("limited agent flood"),
        "{}",
        put.text()
    );
    assert!(put.headers.contains_key("retry-after"));
    redis
        .write(b"INCR n\r\nINCR n\r\nGET hot\r\n")
        .await
        .expect("sent");
    for _ in 0..3 {
        let reply = redis.read().await.expect("a reply");
        assert!(reply.is_error("TRYAGAIN an operator"), "{reply:?}");
    }
    let renewal = of_flood(
        &api,
        Method::POST,
        "data/lock/renew",
        Some(json!({"ttl": 700})),
    )
    .await;
    assert_eq!(renewal.status, 200, "{}", renewal.text());
    assert_eq!(redis.call("PEXPIRE lock 800000").await, Resp::Integer(1));
    cluster.reads(0, "hot", &json!(1)).await;
    assert_eq!(
        api.status().await.expect("a status").replication.failures,
        None
    );
    let orders = cluster.api(0).events(&[EventCode::OrderReceived]).await;
    assert!(format!("{orders:?}").contains("limit agent flood to no requests"));

    cluster.nodes[2].kill9();
    cluster.run(2, &[]).await;
    // until it serves, it forwards requests to the others
    cluster.agree().await;
    flood_gets(&api, 429).await;
    succeeds(&all[2..], &["limit", "remove", "--agent", "flood"]).await;
    for node in cluster.apis() {
        flood_gets(&node, 200).await;
    }
    let again = ringmaster(&all, &["limit", "remove", "--agent", "flood"]).await;
    assert_eq!(again.code, Some(4), "{again:?}");

    succeeds(&all, &["limit", "add", "--prefix", "ho", "--rate", "0"]).await;
    let batch = |key| Some(json!({"keys": [key]}));
    flood_gets(&api, 429).await;
    assert_eq!(
        of_flood(&api, Method::POST, "batch/get", batch("hot"))
            .await
            .status,
        429
    );
    assert_eq!(
        of_flood(&api, Method::POST, "batch/get", batch("cold"))
            .await
            .status,
        200
    );
    succeeds(
        &all,
        &[
            "limit", "add", "--prefix", "ho", "--rate", "0", "--for", "1s",
        ],
    )
    .await;
    flood_gets(&api, 200).await;
}

#[tokio::test]
async fn top_names_a_client_and_key_after_their_requests_have_left_the_present() {
    let cluster = Cluster::start(2).await;
    let api = cluster.api(1);
    // it is in the same ten seconds as at least one of the requests
    of_flood(&api, Method::GET, "data/hot", None).await;
    let at = Timestamp::now().to_string();
    of_flood(&api, Method::GET, "data/hot", None).await;
    for has_key in [true, false] {
        eventually("the present", GENEROUS, async || {
            let top: TopResponse = api.get("/api/v1/top").await?;
            same(
                "has the key",
                &top.keys.iter().any(|row| row.key == "hot"),
                &has_key,
            )
        })
        .await;
    }
    eventually("the past has both", GENEROUS, async || {
        let past = succeeds(&endpoints(&cluster)[..1], &["top", "--at", &at]).await;
        holds(
            past.out.contains("hot") && past.out.contains("flood"),
            format!("{past:?}"),
        )
    })
    .await;
    let too_old = ringmaster(&endpoints(&cluster), &["top", "--at", "2h"]).await;
    assert!(too_old.err.contains("only the last hour"), "{too_old:?}");
}

#[tokio::test]
async fn the_menu_backs_up_without_leaving_the_console() {
    let cluster = Cluster::start(3).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_str().expect("UTF-8");
    let mut console = open(&endpoints(&cluster));
    console.wait_for("the cluster", GENEROUS, |screen| is_well(screen, 3));
    console.press(":back up");
    console.wait_for("the menu", GENEROUS, |screen| {
        screen.contains("$ ringmaster backup DIR")
    });
    console.press(&format!("\r{path}\r"));
    console.wait_for("its end", GENEROUS, |screen| {
        screen.contains(" done ") && screen.contains("1 key")
    });
    console.press("\r");
    console.wait_for("the dashboard", GENEROUS, |screen| is_well(screen, 3));
    quits(&mut console);
    succeeds(&[], &["verify", path]).await;
}
