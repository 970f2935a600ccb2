//! `/api/v1/versions`: what the history of a key shows.

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::api::versions::{
    ChangeKind::{Changed, Created, Deleted, Written},
    Gap, KeyHistory, VersionsResponse,
};
use serde_json::{Value, json};
use test_support::{client::Api, cluster::Cluster};

async fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:,d:");
    cluster.form(nodes).await;
    cluster
}

async fn page(api: &Api, query: &str) -> VersionsResponse {
    api.get(&format!("/api/v1/versions?{query}"))
        .await
        .expect("a history")
}

async fn of_key(api: &Api, key: &str) -> KeyHistory {
    page(api, &format!("key={key}&values=true&versions=1000"))
        .await
        .keys
        .remove(0)
}

async fn send(api: &Api, method: Method, path: &str, headers: &[(&str, &str)], body: Value) -> u16 {
    let (path, body) = (
        format!("/api/v1/{path}"),
        Some(body).filter(|body| !body.is_null()),
    );
    let reply = api.send_with(method, &path, headers, body.as_ref()).await;
    reply.expect("a response").status
}

#[tokio::test]
async fn every_way_to_write_records_its_author() {
    let cluster = cluster(4).await;
    let (api, asked) = (cluster.api(0), cluster.api(1));
    let (agent, entries) = (
        ("user-agent", "deploy/1.0"),
        |key: &str| json!({"entries": [{"key": key, "value": 1}, {"key": "c:2", "value": 1}]}),
    );
    let (one, absent, present) = (
        json!({"value": 1}),
        ("if-none-match", "*"),
        ("if-match", "*"),
    );
    let requests = [
        (Method::PUT, "data/c:a", vec![agent], one.clone(), Created),
        (
            Method::PUT,
            "data/c:a",
            vec![agent, present],
            one.clone(),
            Changed,
        ),
        (
            Method::PUT,
            "data/c:a?ttl=600",
            vec![agent],
            one.clone(),
            Changed,
        ),
        (
            Method::POST,
            "batch/put",
            vec![agent],
            entries("c:a"),
            Changed,
        ),
        (
            Method::DELETE,
            "data/c:a",
            vec![agent],
            Value::Null,
            Deleted,
        ),
        (
            Method::PUT,
            "data/c:a",
            vec![agent, absent],
            one.clone(),
            Created,
        ),
        (
            Method::POST,
            "batch/delete",
            vec![agent],
            json!({"entries": [{"key": "c:a"}, {"key": "c:2"}]}),
            Deleted,
        ),
        (
            Method::POST,
            "batch/put?if_absent=true",
            vec![agent],
            entries("c:a"),
            Created,
        ),
        (
            Method::DELETE,
            "data/c:a",
            vec![agent, present],
            Value::Null,
            Deleted,
        ),
    ];
    for (count, (method, path, headers, body, change)) in (1..).zip(requests) {
        assert_eq!(
            send(&api, method, path, &headers, body).await,
            200,
            "{path}"
        );
        let versions = of_key(&asked, "c:a").await.versions;
        let (last, client) = (&versions[0], versions[0].clients.first().expect(path));
        assert_eq!(
            (versions.len(), last.change, last.node_id.as_str()),
            (count, change, "node-1"),
            "{path}"
        );
        assert_eq!(
            (&*client.agent, &*client.address),
            ("deploy", "127.0.0.1"),
            "{path}"
        );
    }
    assert_eq!(
        send(&api, Method::PUT, "data/c:a", &[present], one).await,
        412
    );
    assert_eq!(
        of_key(&asked, "c:a").await.versions.len(),
        9,
        "a refusal is no change"
    );

    let mut redis = cluster.redis(2).await;
    redis.call("CLIENT SETNAME shop").await;
    let commands = [
        "SET d:k 1",
        "INCR d:k",
        "DECRBY d:k 5",
        "GETSET d:k 5",
        "GETDEL d:k",
        "SETNX d:k 1",
        "MSET d:k 2 d:x 2",
        "DEL d:k d:y",
        "RENAME d:x d:k",
        "UNLINK d:k",
        "HSET d:k f 1",
        "HINCRBY d:k f 1",
        "HDEL d:k f",
        "ZADD d:k 1 m",
        "EVAL return(redis.call('del',KEYS[1])) 1 d:k",
    ];
    for (count, command) in (1..).zip(commands) {
        let reply = redis.call(command).await;
        let versions = of_key(&asked, "d:k").await.versions;
        let agents: Vec<_> = versions[0]
            .clients
            .iter()
            .map(|client| &client.agent)
            .collect();
        assert_eq!(
            (versions.len(), agents),
            (count, vec![&"shop".to_owned()]),
            "{command}: {reply:?}"
        );
    }
    redis
        .write(b"INCR d:piped\r\nINCR d:piped\r\nINCR d:piped\r\n")
        .await
        .expect("sent");
    for _ in 0..3 {
        redis.read().await.expect("a reply");
    }
    let piped = of_key(&asked, "d:piped").await.versions;
    assert!(
        !piped.is_empty()
            && piped
                .iter()
                .all(|version| version.clients[0].agent == "shop")
    );
}

#[tokio::test]
async fn combined_writes_name_all_their_clients_and_sessions_leave_no_trace() {
    let cluster = cluster(3).await;
    let api = cluster.api(0);
    let write = async |n: usize| {
        send(
            &api,
            Method::PUT,
            "data/c:hot",
            &[("user-agent", &format!("app{n}"))],
            json!({"value": n}),
        )
        .await
    };
    assert_eq!(join_all((0..40).map(write)).await, [200; 40]);
    let versions = of_key(&api, "c:hot").await.versions;
    assert_eq!(
        versions
            .iter()
            .map(|version| version.clients.len())
            .sum::<usize>(),
        40
    );

    for _ in 0..2 {
        assert_eq!(
            api.put_expiring("d:session", 600)
                .await
                .expect("sent")
                .status,
            200
        );
    }
    cluster.replicas_converge(0, &["d:session".into()]).await;
    assert_eq!(
        send(&api, Method::DELETE, "data/d:session", &[], Value::Null).await,
        200
    );
    assert_eq!(page(&api, "prefix=d:").await.keys, []);

    let blank = api
        .read("c:both")
        .await
        .expect("sent")
        .json::<Value>()
        .expect("JSON");
    for value in ["a", "b"] {
        let body = json!({"value": value, "context": blank["details"]["context"]});
        assert_eq!(send(&api, Method::PUT, "data/c:both", &[], body).await, 200);
    }
    let siblings = of_key(&api, "c:both").await.versions;
    assert_eq!(
        siblings.iter().filter(|version| version.current).count(),
        2,
        "{blank}"
    );

    api.put("other", &json!(1)).await.expect("sent");
    let other = page(&api, "key=other").await;
    let (version, coverage) = (&other.keys[0].versions[0], other.coverage);
    assert_eq!(
        (version.change, &version.value, version.clients.len()),
        (Written, &None, 0)
    );
    assert!(
        coverage.complete_since.is_none()
            && coverage.missing.values().all(|gap| *gap == Gap::NotCovered)
    );
}

#[tokio::test]
async fn pages_and_times_select_each_version_once() {
    let cluster = cluster(1).await;
    let api = cluster.api(0);
    let large = "x".repeat(900_000);
    for round in 0..7 {
        for key in ["c:3", "c:1", "c:2"] {
            api.put(key, &json!(format!("{round}{large}")))
                .await
                .expect("sent");
        }
    }
    let names = |page: &VersionsResponse| {
        page.keys
            .iter()
            .map(|key| key.key.clone())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let first = page(&api, "prefix=c:&limit=2").await;
    assert_eq!(
        (names(&first), first.next.as_deref()),
        ("c:1 c:2".into(), Some("c:2"))
    );
    let rest = page(&api, "prefix=c:&after=c:2").await;
    assert_eq!((names(&rest), rest.next), ("c:3".into(), None));
    assert_eq!(
        names(&page(&api, "prefix=c:&latest=true").await),
        "c:2 c:1 c:3"
    );
    let heavy = page(&api, "prefix=c:&values=true").await;
    assert_eq!(
        (names(&heavy), heavy.next.as_deref(), heavy.keys[0].more),
        ("c:1".into(), Some("c:1"), true)
    );

    let times: Vec<_> = first.keys[0]
        .versions
        .iter()
        .map(|version| version.at)
        .collect();
    let part = page(
        &api,
        &format!("key=c:1&since={}&until={}&versions=2", times[5], times[1]),
    )
    .await
    .keys
    .remove(0);
    assert_eq!(
        part.versions
            .iter()
            .map(|version| version.at)
            .collect::<Vec<_>>(),
        times[1..3]
    );
    assert_eq!(
        (part.more, part.before.map(|version| version.at)),
        (true, Some(times[5]))
    );
    for wrong in [
        "",
        "key=a&prefix=a",
        "key=",
        "key=a&versions=0",
        "prefix=&limit=1001",
        "key=a&since=10m",
    ] {
        assert_eq!(
            send(
                &api,
                Method::GET,
                &format!("versions?{wrong}"),
                &[],
                Value::Null
            )
            .await,
            400,
            "{wrong}"
        );
    }
}
