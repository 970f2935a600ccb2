//! Watchers that read nothing, are too many or ask for too much stay within the limits, and block no write.
//! `bench --watch-limits` measures the large forms.

use reqwest::Method;
use ringmaster_shared::{api::watch::WatchEvent, error::ErrorCode};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::Cluster,
    stream::NoStream,
    wait::{GENEROUS, eventually, holds},
};

const VALUE_BYTES: usize = 256 * 1024;
/// Room for 16 values.
const SMALL_MEMORY: [(&str, &str); 1] = [("RINGD_LIMITS_WATCH_BYTES", "4MiB")];

fn large(n: usize) -> Value {
    format!("{n} {}", "x".repeat(VALUE_BYTES)).into()
}

async fn put(api: &Api, key: &str, value: &Value) {
    let reply = api.put(key, value).await.expect("a response");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn cached_values(api: &Api) -> f64 {
    let bytes = api.metric_sum("ringd_watch_cache_bytes").await;
    bytes.expect("the metric") / VALUE_BYTES as f64
}

/// It is the status of the response, or the last event if the node has sent one before.
async fn first_error(api: &Api, query: &str) -> (ErrorCode, String) {
    let mut stream = match api.stream(query, None).await {
        Err(NoStream::Refused(reply)) => return (reply.error().code, reply.error().error),
        other => other.expect("a response"),
    };
    let is_end = |e: &WatchEvent| matches!(e, WatchEvent::Error { .. } | WatchEvent::Synced { .. });
    match stream.until(is_end).await.pop() {
        Some(WatchEvent::Error { code, error }) => (code, error),
        other => panic!("no error, but {other:?}"),
    }
}

fn puts(events: &[WatchEvent]) -> usize {
    let is_put = |event: &&WatchEvent| matches!(event, WatchEvent::Put { .. });
    events.iter().filter(is_put).count()
}

#[tokio::test]
async fn a_watcher_that_reads_nothing_skips_values_and_holds_no_memory() {
    // far more than the buffers of a connection take
    const WRITES: usize = 64;
    let cluster = Cluster::start_with(1, &SMALL_MEMORY).await;
    let api = cluster.api(0);
    let mut stalled = api.synced_stream("key=k").await;
    // it makes the node produce an event for each write
    let mut reading = api.synced_stream("key=k").await;
    for n in 1..=WRITES {
        put(&api, "k", &large(n)).await;
        reading.until_value(&large(n)).await;
        let held = cached_values(&api).await;
        assert!((1.0..5.0).contains(&held), "{held} values after {n} writes");
    }
    let received = puts(&stalled.until_value(&large(WRITES)).await);
    assert!(received < WRITES * 3 / 4, "{received} values were queued");
}

#[tokio::test]
async fn watchers_beyond_the_limit_get_429_until_one_leaves() {
    let cluster = Cluster::start_with(1, &[("RINGD_LIMITS_WATCHERS", "20")]).await;
    let api = cluster.api(0);
    let mut streams = Vec::new();
    for _ in 0..20 {
        streams.push(api.synced_stream("prefix=k").await);
    }
    let stream = api.refused_stream("key=k").await;
    let read = api.send(Method::GET, "/api/v1/data/k?wait=1", None).await;
    for error in [stream, read.expect("a response").error()] {
        assert_eq!(error.code, ErrorCode::TooBusy, "{error:?}");
        assert!(error.error.contains("limits.watchers"), "{error:?}");
    }
    put(&api, "k", &json!(1)).await;
    for stream in &mut streams {
        stream.until_value(&json!(1)).await;
    }
    streams.pop();
    api.counts_watchers(19).await;
    api.synced_stream("key=k").await;
}

#[tokio::test]
async fn a_prefix_beyond_the_memory_limit_ends_with_too_large_and_others_go_on() {
    const KEYS: usize = 24;
    let cluster = Cluster::start_with(1, &SMALL_MEMORY).await;
    let api = cluster.api(0);
    let mut small = api.synced_stream("key=small").await;
    for n in 0..KEYS {
        put(&api, &format!("large-{n}"), &large(n)).await;
    }
    let (code, error) = first_error(&api, "prefix=large-").await;
    assert_eq!(code, ErrorCode::TooLarge, "{error}");
    assert!(error.contains("values=false"), "{error}");
    // another thread frees the cache
    eventually("its memory is freed", GENEROUS, async || {
        let held = cached_values(&api).await;
        holds(held < 1.0, format!("{held} values are cached"))
    })
    .await;

    let keys_only = api.stream("prefix=large-&values=false", None).await;
    assert_eq!(
        puts(&keys_only.expect("a stream").until_synced().await),
        KEYS
    );
    put(&api, "small", &json!(1)).await;
    small.until_value(&json!(1)).await;
}
