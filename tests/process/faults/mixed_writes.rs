//! Plain and conditional writes that race for one key through two nodes take effect in one order.

use futures_util::future::join;
use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    wait::{GENEROUS, eventually},
};

const RACES: usize = 40;

/// A method and its `If-Match`.
type Request<'a> = (Method, Option<&'a str>);

/// Creates a key, and returns the tag of a read.
async fn create(cluster: &Cluster, key: &str) -> String {
    cluster.write(0, key, &json!("created"), GENEROUS).await;
    let (api, path) = (cluster.api(0), format!("/api/v1/data/{key}"));
    let read: ReadResponse = eventually("a read", GENEROUS, async || api.get(&path).await).await;
    read.context
}

/// Sends both requests at once, through nodes that change with `number`. Returns their statuses.
async fn race(cluster: &Cluster, number: usize, key: &str, [a, b]: [Request<'_>; 2]) -> (u16, u16) {
    let send = async |node: usize, (method, tag): Request<'_>| {
        let (api, path) = (cluster.api(node % 3), format!("/api/v1/data/{key}"));
        let body = (method == Method::PUT).then(|| json!({"value": "updated"}));
        let header = tag.map(|tag| ("if-match", tag));
        let reply = api.send_with(method, &path, header.as_slice(), body.as_ref());
        reply.await.expect("response").status
    };
    join(send(number, a), send(number + 1, b)).await
}

/// Counts the races with an acknowledged logout, and those of them after which the session still exists.
async fn log_out_during_updates(cluster: &Cluster, name: &str, condition: Option<&str>) -> Tally {
    let mut tally = Tally::default();
    for number in 0..RACES {
        let key = format!("{name}-{number}");
        let tag = create(cluster, &key).await;
        let requests = [
            (Method::DELETE, condition),
            (Method::PUT, Some(tag.as_str())),
        ];
        if let (200, _) = race(cluster, number, &key, requests).await {
            let api = cluster.api((number + 2) % 3);
            let value = eventually("a read", GENEROUS, async || api.value(&key).await).await;
            tally.examined += 1;
            tally.wrong += usize::from(value.is_some());
        }
    }
    tally
}

/// Counts the races in which both deletes were decided, and those of them without exactly one winner.
async fn use_tokens_twice(cluster: &Cluster) -> Tally {
    let mut tally = Tally::default();
    for number in 0..RACES {
        let key = format!("token-{number}");
        create(cluster, &key).await;
        let delete = (Method::DELETE, Some("*"));
        if let (a @ (200 | 412), b @ (200 | 412)) =
            race(cluster, number, &key, [delete.clone(), delete]).await
        {
            tally.examined += 1;
            tally.wrong += usize::from(a == b);
        }
    }
    tally
}

#[derive(Debug, Default)]
struct Tally {
    examined: usize,
    wrong: usize,
}

#[tokio::test]
async fn no_update_undoes_a_logout_and_a_token_is_deleted_once() {
    let cluster = Cluster::start(3).await;
    let tallies = [
        (
            "logout by DELETE",
            log_out_during_updates(&cluster, "plain", None).await,
        ),
        (
            "logout with If-Match: *",
            log_out_during_updates(&cluster, "any", Some("*")).await,
        ),
        (
            "two deletes with If-Match: *",
            use_tokens_twice(&cluster).await,
        ),
    ];
    eprintln!("{tallies:?}");
    let holds = |(_, tally): &(_, Tally)| tally.examined > 0 && tally.wrong == 0;
    assert!(tallies.iter().all(holds), "{tallies:?}");
}
