use std::sync::{Arc, Mutex};

use fake_node::{FakeNode, Reply, ok, refused};
use futures_util::{TryStreamExt, stream};
use ringmaster_client::{Error, ErrorCode, ErrorKind, Outcome, admin::KeyAnswer};
use serde_json::{Value, json};

use crate::{client, patient, read};

type Requests = Arc<Mutex<Vec<Vec<String>>>>;

/// A node that answers each key of a batch. `answer` gets the numbers of the request and of the key in it, and the key.
/// A read of a single key gets its name as the value.
async fn node(
    answer: impl Fn(usize, usize, &str) -> Option<(u16, Value)> + Send + 'static,
) -> (FakeNode, Requests) {
    let requests = Requests::default();
    let log = requests.clone();
    let node = FakeNode::start(move |request, body| {
        if let Some(key) = request.strip_prefix("GET /api/v1/data/") {
            return read(&json!(key));
        }
        let items = body["keys"]
            .as_array()
            .or(body["entries"].as_array())
            .expect("a batch");
        let key = |item: &Value| {
            item.as_str()
                .or(item["key"].as_str())
                .expect("a key")
                .to_owned()
        };
        let keys: Vec<String> = items.iter().map(key).collect();
        let mut log = log.lock().expect("no panic");
        let result = |(n, key): (usize, &String)| {
            let (status, answer) = answer(log.len(), n, key)?;
            Some(json!({"key": key, "status": status, "answer": answer}))
        };
        let results: Option<Vec<Value>> = keys.iter().enumerate().map(result).collect();
        log.push(keys);
        results.map_or(Reply::Dies, |results| {
            ok(&json!({"results": results, "succeeded": 0, "failed": 0}))
        })
    });
    (node.await, requests)
}

fn good(key: &str) -> (u16, Value) {
    (200, json!({"value": key, "context": key}))
}

fn bad(code: ErrorCode, outcome: &str) -> (u16, Value) {
    (
        code.http_status(),
        json!({"error": "no", "code": code, "details": {"outcome": outcome}}),
    )
}

fn sizes(requests: &Requests) -> Vec<usize> {
    requests
        .lock()
        .expect("no panic")
        .iter()
        .map(Vec::len)
        .collect()
}

#[tokio::test]
async fn a_batch_splits_by_keys_and_by_bytes_and_keeps_its_order() {
    let (node, requests) = node(|_, _, key| Some(good(key))).await;
    let client = client(&[&node.address]);
    let keys: Vec<String> = (0..600).map(|n| format!("k{n}")).collect();
    let written = client.put_many(keys.iter().zip(0..)).await;
    assert!(
        written
            .into_iter()
            .map(|context| context.expect("written").to_string())
            .eq(keys)
    );
    let large = "x".repeat(1_500_000);
    assert!(
        client
            .put_many(["a", "b", "c"].map(|key| (key, &large)))
            .await
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(client.get_many::<Value>([""; 0]).await, []);
    assert_eq!(sizes(&requests), [256, 256, 88, 2, 1]);
}

#[tokio::test]
async fn keys_for_which_a_response_has_no_room_are_read_again() {
    let answer = |_, n, key: &str| {
        Some(if n >= 3 || key == "k4" {
            bad(ErrorCode::TooLarge, "none")
        } else {
            good(key)
        })
    };
    let (node, _) = node(answer).await;
    let keys: Vec<String> = (0..10).map(|n| format!("k{n}")).collect();
    let entries = client(&[&node.address]).get_many::<String>(&keys).await;
    assert!(
        entries
            .into_iter()
            .map(|entry| entry.expect("read").expect("a value").value)
            .eq(keys)
    );
}

#[tokio::test]
async fn only_writes_that_stored_nothing_and_have_no_successor_are_repeated() {
    let (node, requests) = node(|request, n, key| {
        Some(match (request, n) {
            (0, 0 | 1) => bad(ErrorCode::TooBusy, "none"),
            (0, 2) => bad(ErrorCode::DeadlineExceeded, "unknown"),
            (0, 3) => bad(ErrorCode::BadKey, "none"),
            _ => good(key),
        })
    })
    .await;
    let entries = ["busy", "twice", "late", "", "twice"].map(|key| (key, 1));
    let written = patient(&[&node.address]).put_many(entries).await;
    let outcomes: Vec<_> = written
        .into_iter()
        .map(|w| w.err().map(|error| error.outcome()))
        .collect();
    let not_stored = Some(Outcome::NotStored);
    assert_eq!(
        outcomes,
        [None, not_stored, Some(Outcome::Unknown), not_stored, None]
    );
    assert_eq!(requests.lock().expect("no panic")[1..], [["busy"]]);
}

#[tokio::test]
async fn after_a_lost_response_each_key_has_its_own_outcome() {
    let (node, requests) = node(|request, _, key| (request == 0).then(|| good(key))).await;
    let entries = (0..600).map(|n| (format!("k{n}"), n));
    let written = patient(&[&node.address]).put_many(entries).await;
    assert_eq!(
        written[512].as_ref().err().map(Error::kind),
        Some(ErrorKind::NotSent)
    );
    let outcomes: Vec<_> = written
        .into_iter()
        .map(|w| w.err().map(|error| error.outcome()))
        .collect();
    let want = [
        vec![None; 256],
        vec![Some(Outcome::Unknown); 256],
        vec![Some(Outcome::NotStored); 88],
    ];
    assert_eq!(outcomes, want.concat());
    assert_eq!(sizes(&requests), [256, 256]);
}

#[tokio::test]
async fn keys_without_a_quorum_are_repeated_at_the_next_node() {
    let (cut_off, _) =
        node(|request, _, _| (request < 2).then(|| bad(ErrorCode::QuorumNotMet, "none"))).await;
    let (other, _) = node(|_, _, key| Some(good(key))).await;
    let client = patient(&[&cut_off.address, &other.address]);
    assert_eq!(
        client
            .put_many([("k", 1)])
            .await
            .remove(0)
            .expect("written")
            .as_str(),
        "k"
    );
}

#[tokio::test]
async fn a_value_that_fits_into_no_request_fails_alone() {
    let node = FakeNode::start(|_, body| match body["entries"][0]["key"].as_str() {
        Some("huge") => refused(ErrorCode::TooLarge, "the body is too large"),
        key => ok(&json!({"results": [{"key": key, "status": 200, "answer": {"context": "c"}}], "succeeded": 1, "failed": 0})),
    })
    .await;
    let entries = [("huge", "x".repeat(4_200_000)), ("small", String::new())];
    let written = client(&[&node.address]).put_many(entries).await;
    assert!(
        written[0]
            .as_ref()
            .is_err_and(|error| error.is(ErrorCode::TooLarge))
    );
    assert!(written[1].is_ok(), "{written:?}");
}

#[tokio::test]
async fn the_requests_for_a_listing_follow_the_size_of_its_values() {
    let large = "x".repeat(600_000);
    let (node, requests) = node(move |_, n, key| {
        Some(match key.as_bytes()[0] {
            b'a' => good(key),
            _ if n >= 4 => bad(ErrorCode::TooLarge, "none"),
            _ => (200, json!({"value": large})),
        })
    })
    .await;
    let small = (0..1000).map(|n| format!("a{n}"));
    let keys: Vec<String> = small.chain((0..20).map(|n| format!("b{n}"))).collect();
    let pages = stream::iter(keys.chunks(300).map(|page| Ok(page.to_vec())));
    let client = client(&[&node.address]);
    let read: Vec<Vec<_>> = client.read_pages(pages).try_collect().await.expect("read");
    assert!(read.iter().flatten().map(|(key, _)| key).eq(&keys));
    let is_read = |(_, answer): &(String, KeyAnswer)| matches!(answer, KeyAnswer::Answered(Ok(_)));
    assert!(read.iter().flatten().all(is_read));
    let sizes = sizes(&requests);
    assert!(sizes.contains(&256), "{sizes:?}");
    assert!(
        sizes.iter().rev().take(3).all(|keys| *keys <= 3),
        "{sizes:?}"
    );
}
