//! The Top screen with real nodes.

use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    dashboard::{is_well, open, quits},
    wait::GENEROUS,
};

const LOCK: &str = r#"{"holder":"deploy@ci","pid":7,"command":"migrate","since":"2020-01-05T10:30:00Z","id":"00112233aabbccdd"}"#;

#[tokio::test]
async fn the_screen_finds_a_hot_key_and_releases_a_forgotten_lock() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    succeeds(&all, &["put", "config/app/flags", "4711"]).await;
    succeeds(&all, &["put", "lock:migrate", LOCK]).await;
    // rates cover only the last seconds, so the load lasts as long as the test
    let reader = all.clone();
    let load = tokio::spawn(async move {
        loop {
            ringmaster(&reader[1..], &["get", "config/app/flags"]).await;
        }
    });
    let mut console = open(&all);
    let operator = tokio::task::spawn_blocking(move || {
        console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
        console.press("9");
        console.wait_for("the load and the lock", GENEROUS, |s| {
            s.contains("config/app/flags") && s.contains("▲ none")
        });
        console.press("xx");
        console.wait_for("the question", GENEROUS, |s| {
            s.contains(r#""lock:migrate" is a lock held by deploy@ci"#)
        });
        console.press("lock:migrate\r");
        console.wait_for("the release", GENEROUS, |s| s.contains("No lock is held."));
        quits(&mut console);
    });
    let outcome = operator.await;
    load.abort();
    outcome.expect("the operator succeeds");
    let read = ringmaster(&all, &["get", "lock:migrate"]).await;
    assert_eq!(read.code, Some(1), "{read:?}");
}
